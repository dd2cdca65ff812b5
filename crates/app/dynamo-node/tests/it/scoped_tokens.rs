//! A token with `buckets` learns nothing of other buckets, not even their names.

use dynamo_messages::{BucketSize, Reply, Request};
use dynamo_node::access::{BucketScope, Credential, Permission};
use dynamo_types::Bucket;

use crate::cluster::{Cluster, token};
use crate::fake_node::{FakeNode, settings};
use crate::http_client::{page_as, request_as};

#[test]
fn lists_overview_and_page_name_only_the_buckets_of_the_token() {
    let principals = [
        ("all", "permissions = ['read', 'write', 'admin']"),
        ("shop", "permissions = ['read']\nbuckets = ['carts']"),
        ("monitor", "permissions = ['monitor']"),
    ];
    let cluster = Cluster::create_alone("", &principals).run_all();
    let ask = |name, route, body| request_as(&token(name), cluster.http(1), route, body);
    for target in ["/v1/buckets/carts", "/v1/buckets/wages", "/v1/kv/carts/k", "/v1/kv/wages/k"] {
        assert!(ask("all", ("PUT", target), "{}").status < 300, "{target}");
    }
    let names = |text: &str| ["carts", "wages"].map(|bucket| text.contains(bucket));
    for target in ["/v1/buckets", "/v1/buckets?all=true", "/v1/overview"] {
        assert_eq!(names(&ask("all", ("GET", target), "").text()), [true, true], "{target}");
        assert_eq!(names(&ask("shop", ("GET", target), "").text()), [true, false], "{target}");
    }
    let page = |name| names(&page_as(&token(name), cluster.http(1), "refresh").unwrap());
    assert_eq!(["all", "shop", "monitor"].map(page), [[true, true], [true, false], [false, false]]);
    assert_eq!(names(&ask("monitor", ("GET", "/metrics"), "").text()), [false, false]);

    for (target, status) in [
        ("/v1/kv/c%61rts/k", 200),
        ("/v1/kv/w%61ges/k", 403),
        ("/v1/kv/carts%2F..%2Fwages/k", 403),
        ("/v1/kv/carts/../wages/k", 404),
        ("/v1/kv//wages/k", 403),
    ] {
        assert_eq!(ask("shop", ("GET", target), "").status, status, "{target}");
    }
}

#[test]
fn the_end_of_a_page_of_buckets_names_no_other_bucket() {
    let scope = BucketScope::parse(&["c", "g"]).unwrap();
    let mut settings = settings();
    let credential = Credential::new("shop".into(), b"shop", [Permission::Read].into());
    settings.http.credentials = vec![credential.limited_to(scope)];
    // The buckets `a` to `j`, two on a page.
    let node = FakeNode::start_with(&settings, Vec::new(), |request| {
        let Request::BucketSizes { after, .. } = request else {
            return Some(Reply::Buckets(Vec::new()));
        };
        let all = ('a'..='j').map(|name| Bucket::new(name.to_string()).unwrap());
        let size = |bucket| BucketSize { bucket, keys: 1, bytes: 1, is_exact: true };
        let sizes: Vec<_> = all.filter(|b| Some(b) > after.as_ref()).take(2).map(size).collect();
        let next = sizes.get(1).map(|last| last.bucket.clone());
        Some(Reply::BucketSizes { sizes, next })
    });
    let page = |after: &str| {
        let target = format!("/v1/buckets?all=true{after}");
        let page = request_as("shop", node.address, ("GET", &target), "").json();
        let names = page["buckets"].as_array().unwrap().iter().map(|b| b["bucket"].to_string());
        format!("{} {}", names.collect::<String>(), page["next"]).replace('"', "")
    };
    assert_eq!(["", "&after=c", "&after=g"].map(page), ["c c", "g g", " null"]);
    let first = request_as("shop", node.address, ("GET", "/v1/buckets?all=true"), "").json();
    assert_eq!(page(&format!("&cursor={}", first["cursor"].as_str().unwrap())), "g g");
}

//! The overview of real nodes, and who may see the page.

use dynamo_node::access::{Credential, Permission};

use crate::cluster::{Cluster, until};
use crate::fake_node::{FakeNode, settings};
use crate::http_client::{get, request};

#[test]
fn every_node_shows_the_writes_that_others_keep_and_counts_the_rounds_for_its_clients() {
    let mut cluster = Cluster::start(4);
    cluster.kill(4);
    for key in 0..20 {
        let target = format!("/v1/kv/b/{key}");
        until("a put", || request(cluster.http(1), "PUT", &target, &[], Some(b"v")).status == 204);
    }
    until("node 2 shows the hints of all nodes", || {
        let overview = get(cluster.http(2), "/v1/overview").json();
        let kept: u64 = (1..=3).map(|n| cluster.metric(n, "dynamo_hints")).sum();
        overview["verdict"]["title"] == "node-4 is down"
            && kept > 0
            && overview["nodes"][3]["hints"] == kept
    });
    let rounds = [1, 2, 3].map(|n| cluster.metric(n, "dynamo_overview_rounds_total") > 0);
    assert_eq!(rounds, [false, true, false]);
}

#[test]
fn the_cookie_opens_the_page_and_no_other_route() {
    let mut settings = settings();
    let all = [Permission::Read, Permission::Write, Permission::Admin].into();
    settings.http.credentials = vec![Credential::new("admin".into(), b"0123456789+abcdef", all)];
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    assert!(String::from_utf8_lossy(&get(node.address, "/?q=b/k").body).contains("Sign in to see"));

    let sign_in = |form: &[u8]| request(node.address, "POST", "/sign-in", &[], Some(form));
    for form in [&b""[..], b"token=wrong", b"token=%", b"\xff"] {
        let refused = sign_in(form);
        assert_eq!((refused.status, refused.header("set-cookie")), (403, None));
    }
    let accepted = sign_in(b"token=0123456789%2Babcdef");
    let cookie = [("cookie", accepted.header("set-cookie").unwrap())];
    let status = |method, target| request(node.address, method, target, &cookie, None).status;
    assert_eq!(status("GET", "/"), 503, "the request reaches the fake node, which refuses it");
    for (method, target) in
        [("GET", "/v1/kv/b/k"), ("GET", "/v1/overview"), ("POST", "/v1/cluster/cancel")]
    {
        assert_eq!(status(method, target), 401, "{target}");
    }
}

#[test]
fn a_returning_node_is_reported_as_catching_up_with_its_share_of_the_data() {
    let mut cluster = Cluster::start(3);
    assert!(cluster.terminate(3).success());
    for key in 0..100 {
        let (target, value) = (format!("/v1/kv/b/{key}"), vec![0; 100_000]);
        until("a put", || {
            request(cluster.http(1), "PUT", &target, &[], Some(&value)).status == 204
        });
    }
    let mut command = cluster.command(3);
    command.arg("--set=repair.bytes_per_second_max=64KiB");
    cluster.run_command(3, command);
    until("node 3 is catching up", || {
        let overview = get(cluster.http(1), "/v1/overview").json();
        let (detail, fill) =
            (overview["verdict"]["detail"].as_str().unwrap(), &overview["fills"][0]);
        assert!(!detail.contains("Every key has"), "{overview}");
        detail.starts_with("node-3 is catching up")
            && fill["is_catching_up"] == true
            && fill["percent"].as_u64().is_some_and(|percent| percent < 50)
    });
}

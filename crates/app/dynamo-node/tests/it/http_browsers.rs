//! A web page cannot use an operator's browser to reach the node.

use dynamo_messages::Reply;

use crate::fake_node::{FakeNode, object, settings};
use crate::http_client::{get, request};

#[test]
fn only_requests_of_the_nodes_own_origin_reach_the_state_machine() {
    let (asked, requests) = std::sync::mpsc::channel();
    let node = FakeNode::start(move |request| {
        asked.send(request).unwrap();
        Some(Reply::Cancelled { moves: 0 })
    });
    let post = |headers: &[(&str, &str)]| {
        request(node.address, "POST", "/v1/cluster/cancel", headers, None)
    };
    let host = ("host", "localhost:8101");
    for origin in ["http://other.test", "null", "", "http://localhost:3000", "http://localhost"] {
        let headers = [host, ("origin", origin), ("sec-fetch-site", "same-site")];
        assert_eq!(post(&headers).problem(), "foreign-origin", "{origin}");
    }
    for name in ["other.test", "other"] {
        assert_eq!(
            post(&[("host", name), ("origin", &format!("http://{name}"))]).problem(),
            "unknown-host"
        );
    }
    assert_eq!(requests.try_iter().count(), 0);
    for headers in [
        &[host][..],
        &[host, ("origin", "http://localhost:8101")],
        &[("host", "[::1]"), ("origin", "http://[::1]")],
        &[("host", "db.test:443"), ("origin", "https://db.test")],
        &[host, ("origin", "https://proxy.test"), ("sec-fetch-site", "same-origin")],
    ] {
        assert_eq!(post(headers).status, 200, "{headers:?}");
    }
}

#[test]
fn a_node_without_tokens_answers_only_to_names_that_it_knows() {
    let mut settings = settings();
    settings.http.hosts = vec!["balancer.test".into()];
    let node = FakeNode::start_with(&settings, Vec::new(), |_| Some(object(1, 1)));
    let get = |target, host| request(node.address, "GET", target, &[("host", host)], None);
    for host in
        ["127.0.0.1:1", "[::1]:1", "localhost.", "DB.test:80", "balancer.test", "dynamo:8100"]
    {
        assert_eq!(get("/v1/kv/b/k", host).status, 200, "{host}");
    }
    for host in ["other.test", "127.0.0.1.other.test", "localhost.other.test", "x.db.test:8101"] {
        assert_eq!(get("/v1/kv/b/k", host).problem(), "unknown-host", "{host}");
        assert_eq!(get("/metrics", host).problem(), "unknown-host", "{host}");
        assert_eq!(get("/readyz", host).status, 200, "{host}");
    }
}

#[test]
fn a_stored_page_gets_an_origin_of_its_own_and_no_response_is_sniffed() {
    let node = FakeNode::start(|_| Some(object(1, 1)));
    let page = get(node.address, "/v1/kv/b/k");
    assert_eq!(page.header("content-type"), Some("text/html"));
    assert_eq!(page.header("content-security-policy"), Some("sandbox allow-scripts"));
    for target in ["/v1/kv/b/k", "/metrics", "/v1/nothing", "not a path"] {
        assert_eq!(
            get(node.address, target).header("x-content-type-options"),
            Some("nosniff"),
            "{target}"
        );
    }
}

//! Every bad request gets a problem with a stable name, and other clients are served meanwhile.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use dynamo_messages::{Failure, Invalid, ListPage, Reply, Request};

use crate::cluster::until;
use crate::fake_node::{FakeNode, object, settings};
use crate::http_client::{Connection, get, request};

/// A fake node that would accept every request.
fn willing() -> FakeNode {
    FakeNode::start(|_| Some(Reply::Page(ListPage { keys: Vec::new(), more: false })))
}

fn head(line: &str, headers: &str) -> Vec<u8> {
    format!("{line} HTTP/1.1\r\nhost: x\r\n{headers}\r\n").into_bytes()
}

#[test]
fn every_bad_request_gets_its_problem() {
    let node = willing();
    let long_key = format!("GET /v1/kv/b/{}", "k".repeat(1025));
    let long_line = format!("GET /{}", "k".repeat(70_000));
    let large_head = format!("x: {}\r\n", "y".repeat(200_000));
    let many_headers = "x: y\r\n".repeat(150);
    let many_contexts = "dynamo-context: AAAA\r\n".repeat(17);
    let long_context = format!("dynamo-context: {}\r\n", "A".repeat(4097));
    let long_type = format!("content-type: {}\r\n", "a".repeat(256));
    let put = "PUT /v1/kv/b/k";
    for (bytes, status, problem) in [
        (head("GET /nothing", ""), 404, "not-found"),
        (head("GET /v1/kv", ""), 404, "not-found"),
        (head("GET /v1/kv/", ""), 404, "not-found"),
        (head("GET /v1/nothing/b/k", ""), 404, "not-found"),
        (head("GET /v1/kv/b/", ""), 400, "invalid-key"),
        (head("GET /v1/kv//k", ""), 400, "invalid-bucket"),
        (head("GET /v1/kv/b!/k", ""), 400, "invalid-bucket"),
        (head(&format!("GET /v1/kv/{}/k", "b".repeat(65)), ""), 400, "invalid-bucket"),
        (head("GET /v1/kv/b/%zz", ""), 400, "invalid-key"),
        (head(&long_key, ""), 400, "invalid-key"),
        (head("GET /v1/kv/b/k?r=0", ""), 400, "invalid-parameter"),
        (head("GET /v1/kv/b/k?r=4", ""), 400, "invalid-parameter"),
        (head("GET /v1/kv/b/k?rr=1", ""), 400, "invalid-parameter"),
        (head("GET /v1/kv/b/k?limit=1", ""), 400, "invalid-parameter"),
        (head("GET /v1/kv/b/k?quorum=sloppy", ""), 400, "invalid-parameter"),
        (head("GET /v1/kv/b/k?timeout_ms=0", ""), 400, "invalid-parameter"),
        (head("GET /v1/kv/b?limit=1001", ""), 400, "invalid-parameter"),
        (head("GET /v1/kv/b?after=", ""), 400, "invalid-parameter"),
        (head("GET /v1/cluster?x=1", ""), 400, "invalid-parameter"),
        (head(put, &many_contexts), 400, "invalid-context"),
        (head(put, &long_context), 400, "invalid-context"),
        (head(put, &long_type), 400, "invalid-header"),
        (head(put, "idempotency-key: \r\n"), 400, "invalid-header"),
        (head(put, "idempotency-key: a\r\nidempotency-key: b\r\n"), 400, "invalid-header"),
        (head("POST /v1/kv/b/k", ""), 405, "method-not-allowed"),
        (head("PUT /v1/kv/b", ""), 405, "method-not-allowed"),
        (head("POST /v1/buckets/b", ""), 405, "method-not-allowed"),
        (head("PUT /v1/cluster", ""), 405, "method-not-allowed"),
        (head("PUT /v1/buckets/b", "content-length: 7\r\n\r\n{\"n\":5}"), 400, "invalid-settings"),
        (head("GET /v1/cluster/plan", ""), 405, "method-not-allowed"),
        (head("POST /v1/transfers", ""), 405, "method-not-allowed"),
        (head("GET /v1/transfers?x=1", ""), 400, "invalid-parameter"),
        (head("POST /v1/cluster/plan", "content-length: 0\r\n"), 400, "invalid-change"),
        (
            head("POST /v1/cluster/cancel", "content-length: 7\r\n\r\n{\"x\":3}"),
            400,
            "invalid-change",
        ),
        (head(put, "content-length: 3000000\r\n\r\n"), 413, "value-too-large"),
        (head(put, "content-length: x\r\n"), 400, "malformed-request"),
        (head(put, "transfer-encoding: chunked\r\n\r\nzz\r\n"), 400, "malformed-request"),
        (
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n".to_vec(),
            400,
            "malformed-request",
        ),
        (b"GET\r\n\r\n".to_vec(), 400, "malformed-request"),
        (b"GET / HTTP/3.7\r\n\r\n".to_vec(), 400, "malformed-request"),
        (head(&long_line, ""), 414, "uri-too-long"),
        (head("GET /v1/cluster", &large_head), 431, "headers-too-large"),
        (head("GET /v1/cluster", &many_headers), 431, "headers-too-large"),
    ] {
        let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(120)]).into_owned();
        let mut connection = Connection::open(node.address);
        connection.send(&bytes);
        if problem == "value-too-large" {
            connection.send(vec![0; 3_000_000]);
        }
        let response = connection.response();
        assert_eq!((response.status, response.problem().as_str()), (status, problem), "{shown}");
        if status == 405 {
            let allowed = if shown.starts_with("GET") { "POST" } else { "GET" };
            let allow = response.header("allow").unwrap_or_default();
            assert!(allow.contains(allowed), "{shown}: {allow}");
        }
    }
    assert_eq!(get(node.address, "/healthz").status, 200, "the server is unharmed");
}

#[test]
fn a_problem_quotes_a_long_input_only_in_part() {
    let node = willing();
    let (text, name) = ("\u{7f}".repeat(1 << 20), "x".repeat(30_000));
    for (method, target, body, advice) in [
        ("POST", "/v1/get/b".into(), format!(r#"{{"keys": "{text}"}}"#), "expected a sequence"),
        (
            "POST",
            "/v1/write/b".into(),
            format!(r#"{{"operations": [{{"op": "{text}"}}]}}"#),
            "`put`",
        ),
        ("POST", "/v1/kv/@b/k".into(), format!(r#"{{"{text}": 1}}"#), "expected `commands`"),
        ("GET", format!("/{name}"), String::new(), "no route matches"),
        ("GET", format!("/v1/kv/b/k?{name}=1&{name}=1"), String::new(), "is given twice"),
        ("GET", format!("/v1/kv/b/k?{}=1", "%01".repeat(10_000)), String::new(), "parameter"),
    ] {
        let response = request(node.address, method, &target, &[], Some(body.as_bytes()));
        assert!(response.body.len() < 5000, "{advice}: {} bytes", response.body.len());
        assert!(response.text().contains(advice), "{}", response.text());
    }
}

#[test]
fn every_failure_of_the_machine_has_its_status_and_figures() {
    let invalid = |reason| Failure::Invalid { reason, detail: "because".to_owned() };
    for (failure, status, problem, figure) in [
        (invalid(Invalid::Option), 400, "invalid-parameter", None),
        (invalid(Invalid::Context), 400, "invalid-context", None),
        (invalid(Invalid::Settings), 400, "invalid-settings", None),
        (invalid(Invalid::ValueTooLarge), 413, "value-too-large", None),
        (invalid(Invalid::RequestIdReused), 422, "request-id-reused", None),
        (invalid(Invalid::TooManySiblings), 409, "too-many-siblings", None),
        (invalid(Invalid::Unsupported), 501, "unsupported", None),
        (
            Failure::NotEnoughReplicas { reached: 1, needed: 2 },
            503,
            "not-enough-replicas",
            Some(("needed", 2)),
        ),
        (
            Failure::OutcomeUnknown { reached: 1, needed: 2 },
            504,
            "outcome-unknown",
            Some(("reached", 1)),
        ),
        (
            Failure::Overloaded { retry_after_ms: 1500 },
            503,
            "overloaded",
            Some(("retry_after_ms", 1500)),
        ),
        (Failure::StorageFull, 507, "storage-full", None),
        (Failure::StorageFailed, 503, "storage-failed", None),
    ] {
        let answer = failure.clone();
        let node = FakeNode::start(move |_| Some(Reply::Failed(answer.clone())));
        for method in ["GET", "DELETE"] {
            let response = request(node.address, method, "/v1/kv/b/k", &[], None);
            let found = (response.status, response.problem());
            assert_eq!(found, (status, problem.to_owned()), "{failure:?}");
            if let Some((name, value)) = figure {
                assert_eq!(response.json()[name], value, "{failure:?}");
            }
            let retry_after = matches!(failure, Failure::Overloaded { .. }).then_some("2");
            assert_eq!(response.header("retry-after"), retry_after, "{failure:?}");
        }
    }
}

#[test]
fn a_half_sent_head_is_timed_out_and_holds_nobody_up() {
    let mut settings = settings();
    settings.http.header_timeout = Duration::from_millis(300);
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    let mut slow = Connection::open(node.address);
    slow.send("GET /v1/cluster HTTP/1.1\r\nhost: x");
    assert_eq!(get(node.address, "/healthz").status, 200);
    let response = slow.response();
    assert_eq!((response.status, response.problem().as_str()), (408, "request-timeout"));

    let mut slow = Connection::open(node.address);
    assert_eq!(slow.request("GET", "/healthz", &[], None).status, 200);
    slow.send("GET /v1/cluster HTTP/1.1\r\nhost: x");
    assert_eq!(slow.response().problem(), "request-timeout", "also after a whole request");
}

#[test]
fn a_connection_without_a_request_just_ends() {
    let mut settings = settings();
    settings.http.idle_timeout = Duration::from_millis(300);
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    let quiet = Connection::open(node.address);
    let mut used = Connection::open(node.address);
    assert_eq!(used.request("GET", "/healthz", &[], None).status, 200);
    assert_eq!((quiet.read_to_end(), used.read_to_end()), (0, 0));
}

#[test]
fn a_client_that_does_not_read_its_responses_is_disconnected() {
    let mut settings = settings();
    settings.http.body_timeout = Duration::from_millis(300);
    settings.http.body_rate_min = 16 << 20;
    settings.http.connections_max = 1;
    let large = 16 << 20;
    let node = FakeNode::start_with(&settings, Vec::new(), move |_| Some(object(1, large)));
    let mut deaf = Connection::open(node.address);
    deaf.send(head("GET /v1/kv/b/k", ""));
    // The server cuts off the client that does not read, and another client gets its place.
    until("somebody else is served", || get(node.address, "/v1/nothing").status == 404);
    assert!(deaf.read_to_end() < large);
}

#[test]
fn a_reader_above_the_minimum_rate_gets_its_whole_response_although_writes_stall() {
    let mut settings = settings();
    settings.http.body_timeout = Duration::from_millis(200);
    let large = 16 << 20;
    let node = FakeNode::start_with(&settings, Vec::new(), move |_| Some(object(1, large)));
    let mut slow = Connection::open(node.address);
    slow.send(head("GET /v1/kv/b/k", ""));
    assert_eq!(slow.peek_status(), 200);
    // Each of these uploads is refused after the timeout, and the reader pauses meanwhile.
    for _ in 0..2 {
        let mut silent = Connection::open(node.address);
        silent.send(head("PUT /v1/kv/b/k", "content-length: 1\r\n"));
        assert_eq!(silent.response().status, 408);
    }
    assert_eq!(slow.response().body.len(), large);
}

#[test]
fn a_stalled_reader_is_disconnected_once_another_request_needs_its_memory() {
    let mut settings = settings();
    settings.bytes_in_flight_max = 1 << 20;
    settings.http.body_timeout = Duration::from_millis(200);
    settings.http.body_rate_min = 1;
    let large = 16 << 20;
    let node = FakeNode::start_with(&settings, Vec::new(), move |_| Some(object(1, large)));
    let mut stalled = Connection::open(node.address);
    stalled.send(head("GET /v1/kv/b/k", ""));
    assert_eq!(stalled.peek_status(), 200);
    // The reader outlasts the timeout before the memory is needed.
    let mut silent = Connection::open(node.address);
    silent.send(head("PUT /v1/kv/b/k", "content-length: 1\r\n"));
    assert_eq!(silent.response().status, 408);
    until("another client is served", || {
        let mut other = Connection::open(node.address);
        other.send(head("GET /v1/kv/b/k", ""));
        other.peek_status() == 200
    });
    assert!(stalled.read_to_end() < large);
}

#[test]
fn a_half_sent_body_is_timed_out_and_holds_nobody_up() {
    let mut settings = settings();
    settings.http.body_timeout = Duration::from_millis(300);
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    let mut slow = Connection::open(node.address);
    slow.send("PUT /v1/kv/b/k HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\nhalf");
    assert_eq!(get(node.address, "/healthz").status, 200);
    let response = slow.response();
    assert_eq!((response.status, response.problem().as_str()), (408, "request-timeout"));

    let mut broken = Connection::open(node.address);
    broken.send("PUT /v1/kv/b/k HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\nhalf");
    drop(broken);
    assert_eq!(get(node.address, "/healthz").status, 200);
}

#[test]
fn beyond_the_bounds_requests_are_refused_before_their_body_is_read() {
    let mut settings = settings();
    settings.http.requests_max = 1;
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    let mut first = Connection::open(node.address);
    first.send(head("GET /v1/kv/b/k", ""));
    // The first request is in progress once the server refuses a second one.
    let refused = loop {
        let mut second = Connection::open(node.address);
        second.send(head("PUT /v1/kv/b/k", "content-length: 1000000\r\n"));
        if let response @ crate::http_client::Response { status: 503, .. } = second.response() {
            break response;
        }
    };
    assert_eq!(refused.problem(), "overloaded");
    assert!(refused.header("retry-after").is_some());
    assert_eq!(get(node.address, "/healthz").status, 200, "health is not counted");
    assert_eq!(get(node.address, "/metrics").status, 200);
}

#[test]
fn a_response_says_whether_the_unread_body_ends_the_connection() {
    let node = willing();
    for (line, header, status) in [
        ("PUT /v1/kv/b/k", "origin: http://other\r\n", 403),
        ("PUT /v1/kv/b/k?x=1", "", 400),
        ("GET /healthz", "", 200),
    ] {
        let head = head(line, &format!("{header}content-length: 4\r\n"));
        let mut connection = Connection::open(node.address);
        connection.send([&head[..], b"body"].concat());
        let whole = connection.response();
        assert_eq!((whole.status, whole.header("connection")), (status, None));
        connection.send(head);
        assert_eq!(connection.response().header("connection"), Some("close"));
    }
}

#[test]
fn a_large_response_is_complete_although_the_body_of_its_request_is_never_read() {
    let large = 16 << 20;
    let node = FakeNode::start_with(&settings(), Vec::new(), move |_| Some(object(1, large)));
    let mut connection = Connection::open(node.address);
    connection.send(head("GET /v1/kv/b/k", "content-length: 4\r\n"));
    assert_eq!(connection.response().body.len(), large);
}

#[test]
fn connections_beyond_the_limit_are_refused_with_a_problem() {
    let mut settings = settings();
    settings.http.connections_max = 1;
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    let mut only = Connection::open(node.address);
    assert_eq!(only.request("GET", "/healthz", &[], None).status, 200);
    let mut second = Connection::open(node.address);
    let response = second.response();
    assert_eq!((response.status, response.problem().as_str()), (503, "overloaded"));
    assert_eq!(only.request("GET", "/healthz", &[], None).status, 200);
}

#[test]
fn a_stopping_server_finishes_what_is_under_way() {
    let (asked, was_asked) = std::sync::mpsc::channel();
    let (answer, answers) = std::sync::mpsc::channel();
    let node = FakeNode::start(move |_| {
        asked.send(()).unwrap();
        answers.recv().unwrap()
    });
    let address = node.address;
    let client = std::thread::spawn(move || get(address, "/v1/kv/b"));
    was_asked.recv().unwrap();
    node.state.begin_stopping();
    answer.send(Some(Reply::Page(ListPage { keys: Vec::new(), more: false }))).unwrap();
    node.stop();
    assert_eq!(client.join().unwrap().status, 200);
    assert!(Connection::try_open(address).is_err(), "nothing listens any more");
}

#[test]
fn a_stopping_server_refuses_the_requests_that_are_on_their_way() {
    let (asked, was_asked) = std::sync::mpsc::channel();
    let (answer, answers) = std::sync::mpsc::channel();
    let node = FakeNode::start(move |_| {
        asked.send(()).unwrap();
        answers.recv().unwrap()
    });
    let [mut busy, mut prompt, mut late] = [(); 3].map(|()| {
        let mut connection = Connection::open(node.address);
        assert_eq!(connection.request("GET", "/healthz", &[], None).status, 200);
        connection
    });
    busy.send(head("GET /v1/kv/b/k", ""));
    // The fake blocks the server's thread until it answers, so this connection stays in the backlog.
    was_asked.recv().unwrap();
    let mut unaccepted = Connection::open(node.address);
    let put = head("PUT /v1/kv/b/k", "content-length: 0\r\n");
    unaccepted.send(&put);
    node.begin_stop();
    answer.send(Some(object(1, 1))).unwrap();
    assert_eq!(busy.response().status, 200);
    let assert_refused = |mut connection: Connection| {
        let response = connection.response();
        assert_eq!(response.problem(), "stopping");
        assert_eq!(response.header("connection"), Some("close"));
        assert_eq!(connection.read_to_end(), 0);
    };
    assert_refused(unaccepted);
    prompt.send(&put);
    assert_refused(prompt);
    // This request crosses the end of its connection.
    assert_eq!(late.peek_status(), 503);
    late.send(&put);
    assert_refused(late);
    drop((busy, answer));
    node.stop();
    assert!(was_asked.try_recv().is_err(), "a refused request has reached the node");
}

#[test]
fn a_stopping_server_does_not_wait_for_a_client_that_keeps_sending() {
    let mut settings = settings();
    settings.shutdown_grace = Duration::from_secs(100);
    settings.http.body_timeout = Duration::from_secs(100);
    settings.http.header_timeout = Duration::from_secs(100);
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    let mut sender = TcpStream::connect(node.address).unwrap();
    sender.write_all(b"GET /").unwrap();
    node.begin_stop();
    until("the server has closed the connection", || sender.write_all(b"x").is_err());
}

#[test]
fn a_node_that_ends_before_it_answers_leaves_the_outcome_of_a_put_unknown() {
    let mut grace = settings();
    grace.shutdown_grace = Duration::from_secs(10);
    let node = FakeNode::start_with(&grace, Vec::new(), |request| match request {
        // The panic drops the answer, like an event loop that dies.
        Request::Mutate(_) => panic!("the fake dies here"),
        _ => None,
    });
    let response = request(node.address, "PUT", "/v1/kv/b/k", &[], Some(b"v"));
    assert_eq!((response.status, response.problem().as_str()), (504, "outcome-unknown"));
    let response = get(node.address, "/v1/kv/b/k");
    assert_eq!((response.status, response.problem().as_str()), (503, "stopping"));
}

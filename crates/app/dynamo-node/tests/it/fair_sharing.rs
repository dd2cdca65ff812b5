//! One application takes all that a limit allows, and another is still served.

use std::net::SocketAddr;
use std::sync::mpsc;

use dynamo_node::access::{Credential, Permission};
use dynamo_node::settings::Settings;

use crate::cluster::{Cluster, token, until};
use crate::fake_node::{FakeNode, object, settings};
use crate::http_client::{Connection, Response, request_as};

/// A server with the principals `noisy` and `quiet`. It never answers a get of the key `slow`, but reports it.
fn start(change: impl FnOnce(&mut Settings)) -> (FakeNode, mpsc::Receiver<()>) {
    let mut settings = settings();
    let credential = |name: &str| {
        let permissions = [Permission::Read, Permission::Write].into();
        Credential::new(name.into(), token(name).as_bytes(), permissions)
    };
    settings.http.credentials = ["noisy", "quiet"].map(credential).into();
    settings.shutdown_grace = std::time::Duration::from_millis(100);
    change(&mut settings);
    let (waits, is_waiting) = mpsc::channel();
    let node = FakeNode::start_with(&settings, Vec::new(), move |request| {
        if request.object().unwrap().key.as_bytes() != "slow" {
            return Some(object(1, 1));
        }
        waits.send(()).unwrap();
        None
    });
    (node, is_waiting)
}

fn send(connection: &mut Connection, principal: &str, line: &str, headers: &str) {
    let token = token(principal);
    let head = format!("{line} HTTP/1.1\r\nhost: test\r\nauthorization: Bearer {token}\r\n");
    connection.send(format!("{head}{headers}\r\n"));
}

/// Opens a connection, and sends a GET on it.
fn ask(node: SocketAddr, principal: &str, target: &str) -> Connection {
    let mut connection = Connection::open(node);
    send(&mut connection, principal, &format!("GET {target}"), "");
    connection
}

fn get_on(connection: &mut Connection, principal: &str) -> Response {
    send(connection, principal, "GET /v1/kv/b/k", "");
    connection.response()
}

#[test]
fn idle_connections_of_one_application_make_room_for_another() {
    let (node, _) = start(|settings| settings.http.connections_max = 4);
    let connect = |principal| {
        let mut connection = Connection::open(node.address);
        let status = get_on(&mut connection, principal).status;
        (connection, status)
    };
    let mut noisy = ["noisy"; 5].map(connect);
    assert_eq!(noisy.each_ref().map(|(_, status)| *status), [200, 200, 200, 200, 503]);
    assert_eq!(connect("stranger").1, 503);
    assert_eq!(get_on(&mut noisy[0].0, "noisy").status, 200);

    let mut quiet = ["quiet"; 3].map(connect);
    assert_eq!(quiet.each_ref().map(|(_, status)| *status), [200, 200, 503]);
    assert_eq!(get_on(&mut quiet[0].0, "quiet").status, 200, "the connection stays open");
    // The two that were idle longest are closed, with a response for a request that may be in transit.
    for (connection, _) in &mut noisy[1..3] {
        assert_eq!(connection.response().problem(), "overloaded");
    }
    for index in [0, 3] {
        assert_eq!(get_on(&mut noisy[index].0, "noisy").status, 200);
    }
}

#[test]
fn silent_connections_beyond_the_limit_do_not_keep_another_application_out() {
    let (node, _) = start(|settings| settings.http.connections_max = 50);
    let _silent = [(); 120].map(|()| Connection::open(node.address));
    assert_eq!(get_on(&mut Connection::open(node.address), "quiet").status, 200);
}

#[test]
fn requests_in_progress_of_one_application_leave_room_for_another() {
    let (node, is_waiting) = start(|settings| settings.http.requests_max = 16);
    let _flood = [(); 16].map(|()| ask(node.address, "noisy", "/v1/kv/b/slow"));
    assert_eq!(is_waiting.iter().take(16).count(), 16);
    assert_eq!(ask(node.address, "noisy", "/v1/kv/b/k").response().problem(), "overloaded");
    assert_eq!(ask(node.address, "quiet", "/v1/kv/b/k").response().status, 200);
}

#[test]
fn stalled_uploads_of_one_application_leave_memory_for_another() {
    let (node, _) = start(|settings| settings.bytes_in_flight_max = 4 << 20);
    let upload = |principal, bytes: usize| {
        let mut connection = Connection::open(node.address);
        let headers = format!("content-length: {bytes}\r\nexpect: 100-continue\r\n");
        send(&mut connection, principal, "PUT /v1/kv/b/k", &headers);
        (connection.peek_status(), connection)
    };
    let flood = [1 << 20; 4].map(|bytes| upload("noisy", bytes));
    assert_eq!(flood.each_ref().map(|(status, _)| *status), [100; 4]);
    assert_eq!(["noisy", "quiet"].map(|principal| upload(principal, 100 << 10).0), [503, 100]);
}

#[test]
fn long_polls_of_one_application_leave_room_for_another() {
    let all = "permissions = ['read', 'write', 'admin']";
    let cluster = Cluster::create_alone("", &[("noisy", all), ("quiet", all)]).run_all();
    let node = cluster.http(1);
    let call = |principal, request, body| request_as(&token(principal), node, request, body);
    assert_eq!(call("quiet", ("PUT", "/v1/buckets/b"), r#"{"changes_ms": 3600000}"#).status, 200);
    let page = call("quiet", ("GET", "/v1/changes/b"), "").json();
    let poll = format!("/v1/changes/b?cursor={}", page["cursor"].as_str().unwrap());
    let (long, short) = (format!("{poll}&wait_ms=50000"), format!("{poll}&wait_ms=1"));
    // A short poll may take the slot of a long one that arrives meanwhile, so the flood goes on until it is complete.
    let mut flood = Vec::from_iter((0..255).map(|_| ask(node, "noisy", &long)));
    until("the flood has all slots", || {
        flood.push(ask(node, "noisy", &long));
        // The limit on connections answers 503 too, with another text.
        call("noisy", ("GET", &short), "").text().contains("cannot serve this change feed now")
    });
    assert_eq!(call("quiet", ("GET", &short), "").status, 200);
}

//! What a node serves as soon as it has started.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use dynamo_test_node::TestNode;
use dynamo_test_node::client::{Bucket, Key, Retention};
use tokio::task::JoinSet;

/// Blocks the test's thread until the node has answered and closed the connection.
fn exchange(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn http(node: &TestNode, method: &str, path: &str, body: &str) -> String {
    let (host, length) = (node.http_address(), body.len());
    let headers = format!("Host: {host}\r\nContent-Length: {length}\r\nConnection: close");
    exchange(host, &format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}"))
}

/// Writes to each kind of bucket and through each listener, and checks that the keys were empty.
pub(crate) async fn exercise(node: &TestNode, number: i64) {
    let (client, key, value) = (node.client(), Key::new("k").unwrap(), format!("value-{number}"));
    // Nothing retries these two requests, so they fail if `start` returns too early.
    let response = http(node, "PUT", "/v1/kv/:first/k", &value);
    assert!(response.starts_with("HTTP/1.1 20"), "{response}");
    let response = exchange(node.redis_address(), "INCR visits\r\nQUIT\r\n");
    assert_eq!(response, ":1\r\n+OK\r\n");

    for name in [":locks", "carts"] {
        let bucket = Bucket::parse(name).unwrap();
        assert_eq!(client.get(&bucket, &key).await.unwrap().siblings, []);
        client.put(&bucket, &key, value.clone()).await.unwrap();
        let response = http(node, "GET", &format!("/v1/kv/{name}/k"), "");
        assert!(response.ends_with(&value), "{response}");
        assert_eq!(client.list(&bucket).next_page().await.unwrap(), Some(vec![key.clone()]));
    }
    for name in ["@:stock", "@views"] {
        let counter = client.typed(&Bucket::parse(name).unwrap(), &key);
        assert_eq!(counter.increment(number).await.unwrap(), number);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_nodes_run_side_by_side() {
    let start = |number| async move {
        let node = TestNode::start().await.unwrap();
        exercise(&node, number).await;
        (number, node)
    };
    let nodes = (1..=10).map(start).collect::<JoinSet<_>>().join_all().await;
    // Each iteration stops one node while the remaining ones still serve.
    for (number, node) in nodes {
        let response = http(&node, "GET", "/v1/kv/carts/k", "");
        assert!(response.ends_with(&format!("value-{number}")), "{response}");
        let directory = node.directory().to_owned();
        assert!(directory.exists());
        drop(node);
        assert!(!directory.exists());
    }
}

#[tokio::test]
async fn a_node_advertises_the_ports_that_it_was_assigned() {
    let node = TestNode::start().await.unwrap();
    let member = node.client().cluster().await.unwrap().members.remove(0);
    assert_eq!(member.http_address, node.http_address().to_string());
    let file = std::fs::read_to_string(node.client_file()).unwrap();
    assert!(file.contains(&format!("seeds = [\"{}\"]", member.address)), "{file}");
    let in_use = std::net::UdpSocket::bind(&member.address).unwrap_err();
    assert_eq!(in_use.kind(), std::io::ErrorKind::AddrInUse);
}

#[tokio::test]
async fn the_client_can_enable_and_read_a_change_feed() {
    let node = TestNode::start().await.unwrap();
    let (client, hour) = (node.client(), Retention::new(Duration::from_secs(3600)).unwrap());
    let (bucket, key) = (Bucket::new("carts").unwrap(), Key::new("alice").unwrap());
    client.keep_changes(&bucket, Some(hour)).await.unwrap();
    let mut changes = client.changes(&bucket);
    assert_eq!(changes.next_page().await.unwrap().keys, []);
    client.put(&bucket, &key, "milk").await.unwrap();
    assert_eq!(changes.wait(Duration::from_secs(30)).next_page().await.unwrap().keys, [key]);
}

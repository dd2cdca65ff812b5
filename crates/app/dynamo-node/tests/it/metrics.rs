//! What a real node exports at `/metrics`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use dynamo_messages::{Failure, Reply};

use crate::cluster::{Cluster, until};
use crate::fake_node::FakeNode;
use crate::http_client::{Connection, get, request};

#[test]
fn every_metric_has_its_own_help_and_the_alerts_use_only_metrics_that_exist() {
    let cluster = Cluster::start(3);
    let mut page = String::new();
    until("the node has compared clocks", || {
        page = String::from_utf8(get(cluster.http(1), "/metrics").body).unwrap();
        page.contains("dynamo_clock_offset_seconds")
    });
    let (mut names, mut texts) = (BTreeSet::new(), BTreeSet::new());
    for (name, help) in
        page.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '))
    {
        assert!(help.ends_with('.') && texts.insert(help) && names.insert(name), "{name}: {help}");
    }
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/monitoring/alerts.yml");
    let rules = std::fs::read_to_string(rules).unwrap();
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    // `dynamo_cluster` is a target label.
    for used in words.filter(|word| word.starts_with("dynamo_") && *word != "dynamo_cluster") {
        assert!(
            names.contains(used.trim_end_matches("_bucket").trim_end_matches("_count")),
            "{used}"
        );
    }
}

#[test]
fn a_large_record_counts_as_read_memory_until_its_response_ends() {
    // Three nodes read the record from their disks, and the fourth from a replica.
    let mut cluster = Cluster::create(4);
    for number in 1..=4 {
        let mut command = cluster.command(number);
        command.env("DYNAMO_LIMITS_VALUE_BYTES_MAX", "16MiB").env("DYNAMO_HTTP_BODY_TIMEOUT", "1h");
        // A busy machine must not make the nodes resend the value or drop their links.
        for timeout in ["QUIC_IDLE_TIMEOUT", "TIMING_HOP_TIMEOUT", "TIMING_STAND_IN_DELAY"] {
            command.env(format!("DYNAMO_{timeout}"), "60s");
        }
        cluster.run_command(number, command);
    }
    (1..=4).for_each(|number| cluster.wait_ready(number));
    let target = "/v1/kv/b/k?w=3&timeout_ms=15000";
    // The value exceeds the socket buffers, so the node keeps it while the client does not read.
    assert_eq!(request(cluster.http(1), "PUT", target, &[], Some(&vec![0; 8 << 20])).status, 204);
    for number in 1..=4 {
        let held = || cluster.metric(number, "dynamo_read_memory_bytes");
        let mut slow = Connection::open(cluster.http(number));
        slow.send(format!("GET {target} HTTP/1.1\r\n\r\n"));
        assert_eq!(slow.peek_status(), 200);
        assert!(held() >= 8 << 20, "node {number}");
        drop(slow);
        until("the memory is free", || held() == 0);
    }
}

/// The requests with these outcomes that `dynamo_request_seconds` has counted.
pub(crate) fn counted(node: SocketAddr, operation: &str, protocol: &str, outcomes: &[&str]) -> u64 {
    let page = String::from_utf8(get(node, "/metrics").body).unwrap();
    let count = |outcome| {
        let labels =
            format!(r#"operation="{operation}",protocol="{protocol}",outcome="{outcome}""#);
        let series = format!("dynamo_request_seconds_count{{{labels}}} ");
        page.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse::<u64>().unwrap()
    };
    outcomes.iter().map(count).sum()
}

/// A cluster whose node 1 waits in vain for the two others, because it still has links to them.
pub(crate) fn in_outage() -> Cluster {
    let mut cluster = Cluster::create(3);
    for number in 1..=3 {
        let mut command = cluster.command(number);
        command.env("DYNAMO_QUIC_IDLE_TIMEOUT", "60s");
        cluster.run_command(number, command);
    }
    cluster.wait_ready(1);
    (2..=3).for_each(|number| cluster.kill(number));
    cluster
}

#[test]
fn requests_that_http_clients_give_up_in_an_outage_count_as_failures() {
    let cluster = in_outage();
    let node = cluster.http(1);
    for line in ["GET /v1/kv/b/k", "PUT /v1/kv/b/k", "DELETE /v1/kv/b/k", "GET /v1/kv/b"] {
        Connection::open(node).send(format!("{line} HTTP/1.1\r\nContent-Length: 0\r\n\r\n"));
    }
    until("all four requests are counted", || {
        ["get", "list"].iter().all(|read| counted(node, read, "http", &["failed"]) == 1)
            && ["put", "delete"]
                .iter()
                .all(|write| counted(node, write, "http", &["failed", "unknown"]) == 1)
    });
    assert_eq!(cluster.metric(1, "dynamo_http_requests_in_flight"), 0);
}

#[test]
fn an_upload_that_its_client_gives_up_is_invalid_and_never_reaches_the_node() {
    let node = FakeNode::start(|_| Some(Reply::Failed(Failure::StorageFull)));
    for rest in ["Content-Length: 9\r\n\r\nhalf", "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n"]
    {
        Connection::open(node.address).send(format!("PUT /v1/kv/b/k HTTP/1.1\r\n{rest}"));
    }
    let puts = |outcomes| counted(node.address, "put", "http", outcomes);
    until("both uploads are counted", || puts(&["invalid", "failed"]) == 2);
    assert_eq!(puts(&["failed"]), 0);
}

//! What a real node exports at `/metrics`.

use std::collections::BTreeSet;

use crate::cluster::{Cluster, until};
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
    for used in words.filter(|word| word.starts_with("dynamo_")) {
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

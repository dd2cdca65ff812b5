//! `dynamo bucket advise` on real nodes. `cargo xtask drill advise` checks its figures.

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{get, request};

/// Why the command gives no advice, if it fails.
fn refusal(cluster: &Cluster) -> Option<String> {
    try_dynamo(cluster, ["bucket", "advise", "b"]).err().map(|error| error.to_string())
}

#[test]
fn advice_needs_an_sla_enough_requests_and_a_choice_that_meets_it() {
    let mut cluster = Cluster::start(3);
    let says = |words: &str| refusal(&cluster).is_some_and(|why| why.contains(words));
    assert!(says("b has no SLA"));
    dynamo(&cluster, "bucket set b --sla-percentile 90 --sla-within-ms 3600000".split(' '));
    until("the node that is asked knows the SLA", || says("too few measurements"));

    let mut keys = 0..;
    until("there are enough samples", || {
        for key in keys.by_ref().take(60) {
            let (node, target) = (cluster.http(key % 3 + 1), format!("/v1/kv/b/{key}?{PATIENT}"));
            assert_eq!(request(node, "PUT", &target, &[], Some(b"v")).status, 204);
            assert_eq!(get(node, &target).status, 200);
        }
        refusal(&cluster).is_none()
    });

    dynamo(&cluster, "bucket set b --sla-within-ms 0.001".split(' '));
    until("no choice is quick enough", || says("no choice meets the SLA of b"));

    dynamo(&cluster, "bucket set b -w 3 --sla-within-ms 3600000".split(' '));
    cluster.kill(3);
    until("refused puts leave no room for advice", || {
        for _ in 0..50 {
            request(cluster.http(1), "PUT", "/v1/kv/b/k?timeout_ms=10", &[], Some(b"v"));
        }
        refusal(&cluster).is_some_and(|why| why.contains("failed in the last minute"))
    });
}

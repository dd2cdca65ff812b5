//! Repair costs what was missed, and follows the configured rate.

use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_protocol::{AntiEntropyCounters, RepairRates};
use dynamo_simulator::script::Script;
use dynamo_types::PartitionCount;

use super::SECOND;

const MINUTE: Duration = Duration::from_secs(60);

/// Three nodes, which have no fallbacks, with so many keys in one partition.
fn cluster(keys: usize, value: &str) -> (Script, Vec<HostIndex>) {
    let mut script = Script::lockstep_with(3, 3, |options| {
        options.partitions = PartitionCount::new(1).unwrap();
        options.limits.value_bytes_max = value.len();
    });
    script.wait(3 * SECOND);
    let hosts = script.hosts();
    for key in 0..keys {
        script.write(hosts[0], &format!("old {key}"), value, &[]);
    }
    script.await_rest(MINUTE);
    (script, hosts)
}

fn total(script: &Script, count: fn(AntiEntropyCounters) -> u64) -> u64 {
    script.serving().into_iter().map(|host| count(script.node(host).anti_entropy())).sum()
}

#[test]
fn a_node_that_has_missed_writes_catches_up_without_a_scan() {
    let (mut script, hosts) = cluster(100, "v");
    script.isolate(hosts[2], true);
    script.wait(10 * SECOND);
    let keys = Vec::from_iter((0..20).map(|key| format!("new {key}")));
    for key in &keys {
        script.write(hosts[0], key, "v", &[]);
    }
    // The keys must outlast the checkpoints at which they would be forgotten in a healthy cluster.
    script.wait(MINUTE);
    script.isolate(hosts[2], false);
    script.wait(MINUTE);
    assert!(keys.iter().all(|key| script.has_row(hosts[2], key)));
    assert_eq!(total(&script, |it| it.leaves), 0);
    assert!((20..=40).contains(&script.records_sent()), "each peer sends each key at most once");
}

/// The cap delays each page for longer than a session may be silent.
#[test]
fn a_capped_refill_keeps_its_rate_and_its_session_until_the_cap_is_lifted() {
    let (mut script, hosts) = cluster(40, &"x".repeat(30_000));
    let set_cap = |script: &mut Script, host, max| {
        let mut rates = RepairRates::default();
        rates.bytes_per_second_max = max;
        script.call(host, |node, now| node.set_repair_rates(now, rates));
    };
    // Nine records fill a page, so the sources read one page per minute.
    hosts[..2].iter().for_each(|host| set_cap(&mut script, *host, Some(4_500)));
    script.lose_disks(&[hosts[2]]);
    script.wait(30 * SECOND);
    let failed = total(&script, |it| it.sessions_failed);
    script.wait(2 * MINUTE);
    assert_eq!(total(&script, |it| it.sessions_failed), failed);
    let rows = script.object_rows(hosts[2]);
    assert!((18..=32).contains(&rows), "{rows} records came; the cap allows 23 and one page");
    hosts[..2].iter().for_each(|host| set_cap(&mut script, *host, None));
    script.wait(10 * SECOND);
    assert_eq!((script.object_rows(hosts[2]), script.incomplete_partitions(hosts[2])), (40, 0));
}

//! Repair costs what was missed, and follows the configured rate.

use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::Request;
use dynamo_protocol::{AntiEntropyCounters, RepairRates};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script, Traffic};
use dynamo_types::{Bucket, Format, PartitionCount};

use super::{HOUR, SECOND, node};
use crate::steps::{committed, stored};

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

fn set_cap(script: &mut Script, host: HostIndex, max: Option<u64>) {
    let mut rates = RepairRates::default();
    rates.bytes_per_second_max = max;
    script.call(host, |node, now| node.set_repair_rates(now, rates));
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

/// The group's only leaf has more rows than one scan returns.
#[test]
fn the_replicas_of_a_large_group_agree_after_restarts_and_a_lost_disk() {
    let count = PartitionCount::new(16).unwrap();
    let mut script = Script::lockstep_with(3, 3, |options| options.partitions = count);
    script.wait(3 * SECOND);
    let hosts = script.hosts();
    for key in 0..4300 {
        if key == 4200 {
            script.isolate(hosts[2], true);
            script.wait(10 * SECOND);
        }
        let mut put = script.mutation(&format!("group/{key}"), Some("v"), &[]);
        put.name.bucket = Bucket::parse("+a").unwrap();
        stored(&script.request(hosts[0], Request::Mutate(put)));
    }
    // The restarts lose the keys of the missed writes, so only a scan can find them.
    hosts[..2].iter().for_each(|host| script.restart(*host));
    script.isolate(hosts[2], false);
    script.wait(MINUTE);
    assert!(total(&script, |it| it.leaves) > 0);
    assert_eq!(script.object_rows(hosts[2]), 4300);
    script.lose_disks(&[hosts[1]]);
    script.wait(MINUTE);
    assert_eq!((script.object_rows(hosts[1]), script.incomplete_partitions(hosts[1])), (4300, 0));
}

/// The cap delays each page for longer than a session may be silent.
#[test]
fn a_capped_refill_keeps_its_rate_and_its_session_until_the_cap_is_lifted() {
    let (mut script, hosts) = cluster(40, &"x".repeat(30_000));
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

/// Each hint takes four seconds at the cap, and half a second without it. Only one side has the cap.
#[test]
fn the_cap_of_either_side_limits_hints_until_it_is_lifted() {
    const BYTES: usize = 70_000;
    for is_receiver_capped in [false, true] {
        let mut script = Script::lockstep_with(5, 3, |options| {
            options.partitions = PartitionCount::new(1).unwrap();
            options.limits.value_bytes_max = BYTES;
            options.hint_bytes_max = 1 << 30;
        });
        script.wait(3 * SECOND);
        let (mut others, fallbacks) = script.replicas_of("k");
        let away = others.remove(0);
        others.extend(&fallbacks);
        let hints = |script: &Script| -> u64 {
            fallbacks.iter().flat_map(|at| script.node(*at).hints()).map(|(_, it)| it.rows).sum()
        };
        script.isolate(away, true);
        script.wait(10 * SECOND);
        for key in 0..60 {
            script.write(others[0], &format!("k{key}"), &"x".repeat(BYTES), &[]);
        }
        script.wait(3 * SECOND);
        assert_eq!(hints(&script), 60);

        let capped = if is_receiver_capped { Vec::from([away]) } else { others };
        capped.iter().for_each(|host| set_cap(&mut script, *host, Some(BYTES as u64 / 4)));
        script.isolate(away, false);
        script.wait(20 * SECOND);
        let delivered = 60 - hints(&script);
        assert!(
            (1..=15).contains(&delivered),
            "{delivered} hints came; the cap allows 5 and a window"
        );
        if is_receiver_capped {
            assert!(script.object_rows(away) <= 25, "anti-entropy shares the cap");
        }
        capped.iter().for_each(|host| set_cap(&mut script, *host, None));
        script.wait(40 * SECOND);
        assert_eq!((hints(&script), script.object_rows(away)), (0, 60));
    }
}

#[test]
fn read_repair_stays_within_the_cap() {
    let (mut script, hosts) = cluster(0, &"x".repeat(70_000));
    script.isolate(hosts[2], true);
    script.wait(10 * SECOND);
    let keys = Vec::from_iter((0..20).map(|key| format!("k{key}")));
    for key in &keys {
        script.write(hosts[0], key, &"x".repeat(70_000), &[]);
    }
    hosts.iter().for_each(|host| set_cap(&mut script, *host, Some(1_000)));
    script.isolate(hosts[2], false);
    script.wait(10 * SECOND);
    for key in &keys {
        assert_eq!(script.read(hosts[2], key).values.len(), 1);
    }
    assert_eq!(script.counters(hosts[2]).read_repairs_sent, 1);
}

/// The GC watermark does not wait for orphaned data, so a delay could bring deleted keys back.
#[test]
fn orphaned_data_does_not_wait_for_the_cap() {
    // Two pages, of which the first takes minutes at the cap.
    const KEYS: usize = 20;
    let mut script = Script::lockstep_with(4, 3, |options| {
        options.founders = 3;
        options.partitions = PartitionCount::new(1).unwrap();
        options.limits.value_bytes_max = 70_000;
    });
    script.wait(3 * SECOND);
    let [a, b, c, joining] = [1, 2, 3, 4].map(node);
    for key in 0..KEYS {
        script.write(a, &format!("k{key}"), &"x".repeat(70_000), &[]);
    }
    // Without votes, the transfer stays undecided and can be cancelled.
    let links = [a, b, c, joining].into_iter().flat_map(|from| [a, b, c].map(|to| (from, to)));
    let votes = links.map(|(from, to)| (from, to, Traffic::Reconfigurations));
    script.faults().lost_messages.extend(votes);
    committed(&script.change(a, &[script::join(joining), script::leave(c)]));
    assert!(script.wait_for(MINUTE, SECOND / 10, |script| script.object_rows(joining) == KEYS));
    set_cap(&mut script, joining, Some(1_000));
    script.cancel(a);
    let has_offered = |it: &Script| it.counters(joining).leftovers_offered >= 3 * KEYS as u64;
    assert!(script.wait_for(2 * MINUTE, SECOND / 10, has_offered));
}

/// A replica returns after `meanwhile` has run for each fallback. The fallbacks have a cap at which
/// its hints would take over 16 hours.
fn capped_backlog(programs: Programs, meanwhile: fn(&mut Script, HostIndex)) -> Script {
    let mut script = Script::lockstep_with(5, 3, |options| {
        options.partitions = PartitionCount::new(1).unwrap();
        options.limits.value_bytes_max = 70_000;
        (options.hint_bytes_max, options.programs) = (1 << 30, programs);
    });
    script.wait(3 * SECOND);
    let (replicas, fallbacks) = script.replicas_of("k");
    script.isolate(replicas[0], true);
    script.wait(10 * SECOND);
    for key in 0..200 {
        script.write(replicas[1], &format!("k{key}"), &"x".repeat(70_000), &[]);
    }
    script.wait(3 * SECOND);
    for host in fallbacks {
        meanwhile(&mut script, host);
        script.wait(10 * SECOND);
        set_cap(&mut script, host, Some(1));
    }
    assert!(has_hints(&script));
    script.isolate(replicas[0], false);
    script
}

fn has_hints(script: &Script) -> bool {
    script.hosts().into_iter().any(|host| script.hints(host) > 0)
}

/// In format 6, the GC watermark waits for hints for only one settling period.
#[test]
fn hints_do_not_wait_for_the_cap_in_a_format_without_backlogs() {
    let mut script = capped_backlog(Programs::Old(Format(6)), |_, _| {});
    assert!(script.wait_for(2 * MINUTE, SECOND, |script| !has_hints(script)));
}

/// The GC watermark waits for a single fallback for only a day.
#[test]
fn hints_wait_for_the_cap_for_half_a_day_at_most() {
    let mut script = capped_backlog(Programs::New, |_, _| {});
    // Running nodes would cause millions of events in these hours.
    for (paused, is_held_back) in [(11 * HOUR, true), (HOUR, false)] {
        script.hosts().into_iter().for_each(|host| script.pause(host));
        script.wait(paused);
        script.hosts().into_iter().for_each(|host| script.resume(host));
        script.wait(3 * MINUTE);
        assert_eq!(has_hints(&script), is_held_back);
    }
}

#[test]
fn hints_from_before_a_restart_do_not_wait_for_the_cap() {
    let mut script = capped_backlog(Programs::New, Script::restart);
    assert!(script.wait_for(2 * MINUTE, SECOND, |script| !has_hints(script)));
}

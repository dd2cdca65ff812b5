//! Partitions are transferred while clients are at work, and no other fault happens. The first
//! tests replay known bugs of other systems, under the names that those bugs have.

use core::time::Duration;
use std::collections::BTreeSet;

use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::{ClusterChange, Options, Reply};
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::{Script, join, leave, reweight};

use crate::steps::{
    AT_REST, COLLECTED, Chains, all_are_there, committed, keys, milliseconds, put_all,
    rows_are_where_they_belong, shown, stages, stored, strict, value_of,
};

const KEY: &str = "cart";

/// Known bug: after a cluster adds a node, keys are missing.
#[test]
fn rebalance_keeps_every_key() {
    let mut script = Script::with_spares(4, 1);
    let (hosts, new) = (script.hosts(), HostIndex(4));
    let keys = keys("key", 300);
    put_all(&mut script, &hosts[..4], &keys);
    assert_eq!(script.object_rows(new), 0);
    committed(&script.change(hosts[0], &[join(new)]));
    script.await_rest(AT_REST);
    assert_eq!(script.status(hosts[0], new), MemberStatus::Active);
    assert!(script.object_rows(new) > 0, "it got its share");
    all_are_there(&mut script, &keys);
    rows_are_where_they_belong(&script, &keys);
}

/// Known bug: two nodes join and two leave under load, and recently acknowledged puts are lost.
#[test]
fn acknowledged_puts_survive_many_transfers() {
    let mut script = Script::with_spares(4, 2);
    let hosts = script.hosts();
    let mut chains = Chains::begin(&mut script, hosts[0], &keys("chain", 40), Options::default());
    let changes = [join(hosts[4]), join(hosts[5]), leave(hosts[0]), leave(hosts[1])];
    committed(&script.change(hosts[2], &changes));
    let before = chains.acknowledged;
    while script.unrest(&hosts).is_some() {
        assert!(script.elapsed() < AT_REST, "{:?}", script.unrest(&hosts));
        for at in script.serving() {
            let reply = chains.put(&mut script, at);
            let is_out = script.status(at, at) == MemberStatus::Removed;
            assert!(is_out || matches!(reply, Reply::Stored { .. }), "{at}: {reply:?}");
        }
    }
    assert!(chains.acknowledged > before + 200, "{} puts were made", chains.acknowledged);
    assert_eq!(script.serving(), hosts[2..]);
    chains.all_are_there(&mut script);
    assert_eq!((script.object_rows(hosts[0]), script.object_rows(hosts[1])), (0, 0));
}

/// Known bug: requests follow the new ring before the data arrives, so existing keys are not found.
#[test]
fn a_joining_node_answers_no_get_before_it_has_the_data() {
    let mut script = Script::with_spares(4, 1);
    let (hosts, new) = (script.hosts(), HostIndex(4));
    let keys = keys("key", 120);
    put_all(&mut script, &hosts[..4], &keys);
    // A slow disk delays the new node's data.
    script.slow_disk(new, 40);
    committed(&script.change(hosts[0], &[join(new)]));
    let mut seen = BTreeSet::new();
    let mut reads = 0;
    while script.unrest(&hosts).is_some() {
        for key in keys.iter().skip(reads % 7).step_by(7) {
            let at = hosts[reads % 5];
            seen.extend(stages(&script, at));
            for r in [Some(1), None, Some(3)] {
                let values = shown(&script.get(at, key, r));
                assert_eq!(values, Some(Vec::from([value_of(key)])), "{key} at {at}, r={r:?}");
            }
            reads += 1;
        }
        assert!(script.elapsed() < AT_REST, "{:?}", script.unrest(&hosts));
    }
    assert!(seen.contains("Fenced") && seen.contains("Committed"), "reads saw only {seen:?}");
    assert!(script.object_rows(new) > 0);
}

/// Known bug: a quorum of the old ring and one of the new ring have no node in common.
#[test]
fn a_get_sees_the_last_write_throughout_a_transfer() {
    for slow in [1, 30] {
        let mut script = Script::with_spares(4, 2);
        let hosts = script.hosts();
        let mut chains = Chains::begin(&mut script, hosts[0], &keys("chain", 24), strict());
        script.slow_disk(hosts[4], slow);
        let changes = [join(hosts[4]), join(hosts[5]), leave(hosts[0]), leave(hosts[1])];
        committed(&script.change(hosts[3], &changes));
        let mut seen = BTreeSet::new();
        let (mut turn, mut moment) = (0, 0);
        while script.unrest(&hosts).is_some() {
            let serving = script.serving();
            let (writer, reader) =
                (serving[turn % serving.len()], serving[(turn + 2) % serving.len()]);
            seen.extend(stages(&script, writer));
            if let Reply::Stored { .. } = chains.put(&mut script, writer) {
                let (key, _) = chains.last();
                let values = shown(&script.get_with(reader, &key, strict()));
                // A leaving node may have been removed at this moment, and then serves no requests.
                if script.status(reader, reader) != MemberStatus::Removed {
                    let values = values.unwrap_or_else(|| panic!("{reader} cannot read {key}"));
                    chains.judge(&key, &values);
                }
            }
            turn += 1;
            moment = (moment + 1) % 5;
            script.wait(milliseconds(moment));
            assert!(script.elapsed() < AT_REST, "{:?}", script.unrest(&hosts));
        }
        assert!(seen.contains("Fenced") && seen.contains("Committed"), "puts saw only {seen:?}");
        assert!(chains.acknowledged * 10 > turn * 9, "{} of {turn}", chains.acknowledged);
        chains.all_are_there(&mut script);
    }
}

/// Known bug: overlapping reconfigurations lose writes.
#[test]
fn changes_in_quick_succession_lose_nothing() {
    for pause in [0, 10, 40, 150, 700] {
        let mut script = Script::with_spares(4, 2);
        let hosts = script.hosts();
        let all = keys("chain", 30);
        let mut chains = Chains::begin(&mut script, hosts[0], &all, Options::default());
        let pause = milliseconds(pause);
        commit_with_retries(&mut script, hosts[0], &[join(hosts[4])]);
        chains.put_for(&mut script, pause);
        commit_with_retries(&mut script, hosts[2], &[reweight(hosts[1], 4)]);
        chains.put_for(&mut script, pause);
        script.cancel(hosts[3]);
        chains.put_for(&mut script, pause);
        // A node that has not heard of the previous change may refuse this one. Then no transfer
        // begins.
        script.change(hosts[1], &[join(hosts[5]), leave(hosts[0])]);
        chains.put_for(&mut script, pause);
        script.cancel(hosts[2]);
        script.change(hosts[3], &[reweight(hosts[1], 1)]);
        chains.put_for(&mut script, pause);
        script.change(hosts[2], &[reweight(hosts[3], 3), reweight(hosts[2], 1)]);
        chains.put_for(&mut script, Duration::from_secs(1));
        commit_with_retries(&mut script, hosts[1], &[]);
        script.await_rest(AT_REST);
        chains.all_are_there(&mut script);
        rows_are_where_they_belong(&script, &all);
        assert!(chains.acknowledged > 100, "{} puts", chains.acknowledged);
    }
}

/// Commits a change. If the cluster changes between plan and commit, plans again, as an operator
/// would.
fn commit_with_retries(script: &mut Script, at: HostIndex, changes: &[ClusterChange]) {
    let mut reply = script.change(at, changes);
    for _ in 0..20 {
        if matches!(reply, Reply::Failed(_)) {
            script.wait(milliseconds(3));
            reply = script.change(at, changes);
        }
    }
    committed(&reply);
}

/// Known bug: a put that is forwarded during a transfer is coordinated twice, and becomes its own
/// sibling.
#[test]
fn a_put_that_is_forwarded_during_a_transfer_makes_one_version() {
    let mut during = 0;
    for delay in [0, 5, 15, 40, 120, 400] {
        for silent in 0..3 {
            let mut script = Script::with_spares(5, 1);
            let hosts = script.replicas_first(KEY);
            let (leaver, outsider) = (hosts[0], hosts[3]);
            script.slow_disk(HostIndex(5), 20);
            let first = script.write(outsider, KEY, "bread", &[]);
            committed(&script.change(outsider, &[join(HostIndex(5)), leave(leaver)]));
            script.wait(milliseconds(delay));
            let stage = script.register(outsider, script.partition_of(KEY)).stage();
            during += usize::from(stage.is_some());
            // The paused replica may get the put first. The forwarding node then tries the next
            // one, and the paused replica later wakes up to an old request.
            script.pause(hosts[silent]);
            script.write(outsider, KEY, "milk", &[&first]);
            script.resume(hosts[silent]);
            script.await_rest(AT_REST);
            for at in script.serving() {
                assert_eq!(script.read(at, KEY).values, ["milk"], "{delay} ms, {silent}, {at}");
            }
        }
    }
    assert!(during >= 6, "only {during} puts met a transfer");
}

/// Known bug: only one side collects a delete that was made during a transfer. The value returns,
/// and is repaired for ever.
#[test]
fn a_delete_during_a_transfer_is_collected_in_both_sets() {
    let mut during = 0;
    for delay in [0, 3, 10, 30, 80, 200, 600] {
        let mut script = Script::with_spares(4, 1);
        let hosts = script.replicas_first(KEY);
        let (leaver, new) = (hosts[0], HostIndex(4));
        script.slow_disk(new, 20);
        let seen = script.write(hosts[1], KEY, "milk", &[]);
        committed(&script.change(hosts[1], &[join(new), leave(leaver)]));
        script.wait(milliseconds(delay));
        let stage = script.register(hosts[1], script.partition_of(KEY)).stage();
        during += usize::from(stage.is_some());
        script.delete(hosts[2], KEY, &[&seen]);
        script.await_rest(AT_REST);
        script.wait(COLLECTED * 2);
        assert_eq!(script.holders(KEY), [], "after {delay} ms the tombstone was not collected");
        let written = script.object_rows_written();
        script.wait(COLLECTED);
        assert_eq!(script.object_rows_written(), written, "traffic falls silent");
        for at in script.serving() {
            assert!(script.read(at, KEY).values.is_empty(), "it is back at {at}");
        }
        assert_eq!(script.holders(KEY), []);
    }
    assert!(during >= 3, "only {during} deletes met a transfer");
}

/// Known bug: where the ring wraps around, one node holds two replicas of a partition.
#[test]
fn n_distinct_nodes_incl_wraparound() {
    let mut script = Script::with_spares(4, 3);
    let hosts = script.hosts();
    let keys = keys("key", 60);
    put_all(&mut script, &hosts[..4], &keys);
    let changes = [
        Vec::from([join(hosts[4])]),
        Vec::from([leave(hosts[1])]),
        Vec::from([join(hosts[5]), join(hosts[6])]),
        Vec::from([leave(hosts[0]), leave(hosts[4])]),
        Vec::from([leave(hosts[3])]),
    ];
    for change in changes {
        let at = script.serving()[1];
        committed(&script.change(at, &change));
        script.await_rest(AT_REST);
        for by in script.serving() {
            for partition in script.partitions() {
                let set: BTreeSet<HostIndex> =
                    script.replica_set(by, partition).into_iter().collect();
                assert_eq!(set.len(), 3, "{partition} after {change:?}");
                for host in set {
                    let status = script.status(by, host);
                    assert_eq!(status, MemberStatus::Active, "{host} has {partition}");
                }
            }
        }
        rows_are_where_they_belong(&script, &keys);
    }
    let edges: BTreeSet<_> = keys.iter().map(|key| script.partition_of(key)).collect();
    assert_eq!(edges.len(), script.partitions().len(), "the keys cover the wraparound too");
    all_are_there(&mut script, &keys);
}

/// A transfer sends each record once: the joining node gets it from one member. Comparing with the
/// other members, the leaving one included, finds no difference, and the leaving node learns that
/// every member has all its data.
#[test]
fn at_rest_a_transfer_sends_each_record_once() {
    let mut script = Script::with_spares(3, 1);
    let (hosts, new) = (script.hosts(), HostIndex(3));
    let keys = keys("key", 600);
    put_all(&mut script, &hosts[..3], &keys);
    script.wait(Duration::from_secs(30));
    let before = script.records_sent();
    committed(&script.change(hosts[0], &[join(new)]));
    script.await_rest(AT_REST);
    let sent = usize::try_from(script.records_sent() - before).expect("a few hundred");
    assert_eq!(sent, script.object_rows(new));
    let offered: u64 = hosts.iter().map(|host| script.counters(*host).leftovers_offered).sum();
    assert_eq!(offered, 0);
    let wiped: u64 = hosts.iter().map(|host| script.counters(*host).copies_wiped).sum();
    assert!(wiped > 0, "something moved");
}

/// A load balancer needs some time to notice that a node is no longer ready.
#[test]
fn a_leaving_node_serves_until_clients_had_time_to_go() {
    let mut script = Script::new(4);
    let hosts = script.hosts();
    let (leaver, other) = (hosts[0], hosts[1]);
    committed(&script.change(other, &[leave(leaver)]));
    assert!(script.wait_for(AT_REST, milliseconds(10), |script| script.node(leaver).is_retiring()));
    let (told, mut context) = (script.elapsed(), String::new());
    while script.status(leaver, leaver) == MemberStatus::Leaving {
        let seen = (!context.is_empty()).then_some(context.as_str());
        context = script.write(leaver, KEY, "milk", seen.as_slice());
    }
    let served = script.elapsed() - told;
    // Twice the request timeout, minus a small delay of the observation.
    assert!(served > milliseconds(1_900), "clients had {served:?}");
    script.await_rest(AT_REST);
    assert_eq!(script.status(other, leaver), MemberStatus::Removed);
}

/// A plan states the bytes that partitions really take: after puts, after smaller values over them,
/// after collected deletes, and after a restart.
#[test]
fn a_plan_states_the_bytes_that_partitions_have() {
    let mut script = Script::with_spares(3, 1);
    let (hosts, new) = (script.hosts(), HostIndex(3));
    let keys = keys("key", 300);
    let planned = |script: &mut Script| {
        let Reply::Plan(view) = script.plan(hosts[0], &[join(new)]) else { panic!("no plan") };
        let partitions = script.partitions().len() as u64;
        (
            view.bytes / u64::from(view.copies_moved) * partitions,
            script.object_bytes(hosts[0]) as u64,
        )
    };
    let agrees = |(planned, held): (u64, u64)| {
        // Each replica also stores a few bytes of its own with a record.
        assert!(planned.abs_diff(held) * 20 <= held, "{planned} bytes planned, {held} held");
    };
    for key in &keys {
        let context = script.write(hosts[0], key, &"x".repeat(900), &[]);
        match key.as_bytes()[key.len() - 1] % 3 {
            0 => stored(&script.put(hosts[0], key, "x", &[&context])),
            1 => stored(&script.mutate(hosts[0], key, None, &[&context], Options::default())),
            _ => context,
        };
    }
    agrees(planned(&mut script));
    script.wait(COLLECTED);
    assert!(script.object_rows(hosts[0]) < keys.len(), "deletes were collected");
    agrees(planned(&mut script));
    script.crash(hosts[0], Crash::Power);
    script.wait(COLLECTED);
    agrees(planned(&mut script));
}

/// Writes during a transfer reach the new replicas by themselves. So the transfer sends no more
/// records than planned and none twice, although a leaving node's copies are stale by the time that
/// they are compared.
#[test]
fn under_load_a_transfer_sends_no_more_records_than_planned() {
    let mut script = Script::with_spares(3, 1);
    let (hosts, new) = (script.hosts(), HostIndex(3));
    let (still, written) = (keys("still", 1_000), keys("written", 200));
    put_all(&mut script, &hosts[..3], &still);
    let mut chains = Chains::begin(&mut script, hosts[0], &written, Options::default());
    script.wait(Duration::from_secs(32));
    for change in [join(new), leave(hosts[1])] {
        let rows = |script: &Script| hosts.iter().map(|host| script.object_rows(*host)).collect();
        let (before, sent_before): (Vec<usize>, u64) = (rows(&script), script.records_sent());
        let puts_before = chains.acknowledged;
        committed(&script.change(hosts[0], &[change]));
        while script.unrest(&hosts).is_some() {
            assert!(script.elapsed() < AT_REST, "{:?}", script.unrest(&hosts));
            let serving = script.serving();
            chains.put(&mut script, serving[chains.acknowledged % serving.len()]);
        }
        let puts = chains.acknowledged - puts_before;
        assert!(puts > written.len(), "{puts} puts during the transfer");
        let gained = rows(&script)
            .into_iter()
            .zip(before)
            .map(|(now, then): (usize, usize)| now.saturating_sub(then) as u64);
        let (planned, sent) = (gained.sum::<u64>(), script.records_sent() - sent_before);
        assert!(sent <= planned, "{sent} records were sent, {planned} were to move");
    }
    chains.all_are_there(&mut script);
}

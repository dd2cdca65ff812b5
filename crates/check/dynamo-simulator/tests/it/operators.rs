//! What an operator can rely on during and after a fault: refused removals, force, the estimate of
//! a plan, and the comparison of copies.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_messages::{Failure, PeerMessage, Reply};
use dynamo_register::{Register, Request};
use dynamo_simulator::script::{Script, join, remove};

use crate::steps::{AT_REST, SETTLED, all_are_there, committed, keys, milliseconds, put_all};
use crate::steps::{shown, value_of};

#[test]
fn only_a_side_with_a_majority_of_the_members_removes_one() {
    for (nodes, is_removed) in [(4, false), (5, true)] {
        let mut script = Script::new(nodes);
        let hosts = script.hosts();
        script.split(&hosts[..2], true);
        script.wait(SETTLED);
        let refused = script.change(hosts[0], &[remove(hosts[2])]);
        assert!(format!("{refused:?}").contains("no majority"), "{refused:?}");
        let reply = script.change(hosts[2], &[remove(hosts[0])]);
        assert_eq!(matches!(reply, Reply::Plan(_)), is_removed, "{reply:?}");
    }
}

/// The node that has kept its disk sees no stuck transfer in most partitions.
#[test]
fn one_force_at_any_node_mends_two_lost_disks_at_once() {
    for at in 0..3 {
        let mut script = Script::new(3);
        let (hosts, keys) = (script.hosts(), keys("k", 40));
        put_all(&mut script, &hosts, &keys);
        script.wait(SETTLED);
        script.lose_disks(&hosts[1..]);
        let are_back = |script: &Script| hosts.iter().all(|host| script.runs(*host));
        assert!(script.wait_for(AT_REST, milliseconds(100), are_back));
        script.wait(Duration::from_secs(5));
        committed(&script.force(hosts[at], &[]));
        script.await_rest(AT_REST);
        all_are_there(&mut script, &keys);
    }
}

/// The nodes that have joined since the genesis do not even know each other at first.
#[test]
fn one_force_suffices_while_the_nodes_with_lost_disks_are_still_starting() {
    for joined in [0, 2] {
        let mut script = Script::with_spares(3, joined);
        let (hosts, keys) = (script.hosts(), keys("k", 40));
        let first = hosts[0];
        script.wait(SETTLED);
        committed(&script.change(first, &Vec::from_iter(hosts[3..].iter().copied().map(join))));
        script.await_rest(AT_REST);
        put_all(&mut script, &hosts, &keys);
        script.wait(SETTLED);
        let lost = &hosts[hosts.len() - 2..];
        script.lose_disks(lost);
        let are_back = |script: &Script| hosts.iter().all(|host| script.runs(*host));
        assert!(script.wait_for(AT_REST, milliseconds(100), are_back));
        script.wait(Duration::from_secs(1));
        assert!(lost.iter().any(|host| script.node(*host).is_starting()));
        committed(&script.force(first, &[]));
        let is_filled = |it: &Script| hosts.iter().all(|at| it.incomplete_partitions(*at) == 0);
        assert!(script.wait_for(AT_REST, milliseconds(100), is_filled));
        all_are_there(&mut script, &keys);
    }
}

#[test]
fn force_is_refused_while_nodes_with_lost_disks_need_a_replica_that_is_down() {
    for (lost, wait) in [(1, SETTLED * 2), (2, SETTLED * 2), (1, AT_REST), (2, AT_REST)] {
        let mut script = Script::new(3);
        let hosts = script.hosts();
        script.wait(SETTLED);
        script.isolate(hosts[2], true);
        script.lose_disks(&hosts[..lost]);
        script.wait(wait);
        let reply = script.force(hosts[1], &[]);
        assert!(format!("{reply:?}").contains("does not reach"), "{lost} lost: {reply:?}");
    }
}

#[test]
fn force_changes_nothing_while_a_majority_remembers_its_votes() {
    let mut script = Script::new(3);
    let hosts = script.hosts();
    script.lose_disks(&hosts[2..]);
    script.wait(SETTLED);
    committed(&script.force(hosts[0], &[]));
    assert_eq!(script.counters(hosts[0]).moves_forced, 0);
}

#[test]
fn a_join_may_be_repeated_during_its_transfers_and_after_them() {
    let mut script = Script::with_spares(3, 2);
    let hosts = script.hosts();
    let keys = keys("k", 50);
    put_all(&mut script, &hosts[..1], &keys);
    let (first, both) = ([join(hosts[3])], [join(hosts[3]), join(hosts[4])]);
    let Reply::Plan(plan) = script.plan(hosts[0], &first) else { panic!("no plan") };
    for _ in 0..20 {
        committed(&script.commit(hosts[0], &first, plan.plan));
        script.wait(Duration::from_millis(200));
    }
    script.await_rest(AT_REST);
    committed(&script.commit(hosts[0], &first, plan.plan));
    assert_eq!(script.node(hosts[0]).unsettled_partitions(), 0);
    assert!(matches!(script.commit(hosts[0], &both, plan.plan), Reply::Failed(_)));
    all_are_there(&mut script, &keys);
}

#[test]
fn a_member_estimates_data_that_was_just_written_and_a_new_node_makes_no_plan() {
    let mut script = Script::with_spares(3, 1);
    let hosts = script.hosts();
    put_all(&mut script, &hosts[..1], &keys("k", 200));
    let elsewhere = Reply::Failed(Failure::NotEnoughReplicas { reached: 0, needed: 1 });
    assert_eq!(script.plan(hosts[3], &[join(hosts[3])]), elsewhere);
    let Reply::Plan(plan) = script.plan(hosts[0], &[join(hosts[3])]) else { panic!("no plan") };
    assert_eq!(script.commit(hosts[3], &[join(hosts[3])], plan.plan), elsewhere);
    committed(&script.commit(hosts[0], &[join(hosts[3])], plan.plan));
    script.await_rest(AT_REST);
    let moved = script.object_bytes(hosts[3]) as u64;
    assert!((moved / 2..=moved * 2).contains(&plan.bytes), "{} for {moved}", plan.bytes);
}

#[test]
fn without_hints_a_returning_node_counts_as_compared_only_once_it_has_every_write() {
    let mut script = Script::new(3);
    let (hosts, keys) = (script.hosts(), keys("k", 200));
    script.wait(SETTLED);
    script.isolate(hosts[2], true);
    script.wait(SETTLED);
    put_all(&mut script, &hosts[..2], &keys);
    script.wait(Duration::from_secs(120));
    script.isolate(hosts[2], false);
    let compares = |script: &Script| script.uncompared_partitions(hosts[2]) > 0;
    assert!(script.wait_for(SETTLED, milliseconds(1), compares));
    // Less than the pause of a regular comparison.
    assert!(script.wait_for(Duration::from_secs(2), milliseconds(1), |script| !compares(script)));
    assert!(keys.iter().all(|key| script.holders(key) == hosts));
}

#[test]
fn members_without_any_complete_copy_replace_the_dead_node_that_they_wait_for() {
    let mut script = Script::with_spares(3, 1);
    let (hosts, keys) = (script.hosts(), keys("k", 40));
    let (dead, new) = (hosts[2], hosts[3]);
    put_all(&mut script, &hosts[..3], &keys);
    script.wait(SETTLED);
    script.pause(dead);
    hosts[..2].iter().for_each(|host| script.restart_after_loss(*host));
    script.wait(SETTLED * 2);
    for host in &hosts[..2] {
        assert_eq!(script.incomplete_partitions(*host), script.partitions().len());
    }
    committed(&script.change(hosts[0], &[join(new)]));
    committed(&script.force(hosts[0], &[dead]));
    // No majority could tell the two in which epoch they last voted, so they sit out the forced one.
    script.wait(SETTLED);
    committed(&script.force(hosts[0], &[]));
    script.await_rest(AT_REST);
    for key in &keys {
        assert_eq!(script.read(new, key).values, [value_of(key)]);
    }
}

#[test]
fn a_node_that_announces_a_known_epoch_does_not_count_as_forgetful() {
    let mut script = Script::lockstep(3, 3);
    let (hosts, partition) = (script.hosts(), script.partitions()[0]);
    let before = script.register(hosts[0], partition);
    let after = Register::force(&[before], before.current, &BTreeSet::new()).unwrap().register;
    for from in [hosts[1], hosts[2], hosts[1]] {
        let bytes = Request::Learn(after).encode();
        script.receive(hosts[0], from, PeerMessage::RegisterRequest { partition, bytes });
    }
    assert_eq!(script.register(hosts[0], partition), after);
    committed(&script.force(hosts[0], &[]));
    assert_eq!(script.counters(hosts[0]).moves_forced, 0);
}

#[test]
fn a_replica_that_misses_a_put_over_a_living_link_counts_as_uncompared_until_it_has_it() {
    let mut script = Script::lockstep(3, 3);
    let hosts = script.hosts();
    let uncompared =
        |script: &Script| hosts.iter().map(|at| script.uncompared_partitions(*at)).sum::<usize>();
    script.wait(SETTLED);
    script.write(hosts[0], "everywhere", "v", &[]);
    assert_eq!(uncompared(&script), 0);
    script.faults().full_queues.insert(hosts[2]);
    script.write(hosts[0], "missed", "v", &[]);
    script.faults().full_queues.clear();
    assert_eq!((uncompared(&script), script.has_row(hosts[2], "missed")), (1, false));
    assert!(script.wait_for(AT_REST, milliseconds(100), |script| uncompared(script) == 0));
    assert_eq!(script.holders("missed"), hosts);
}

fn one_key_in_each_partition(script: &Script) -> Vec<String> {
    let many = keys("k", script.partitions().len() * 16).into_iter();
    let by_partition: BTreeMap<_, _> = many.map(|key| (script.partition_of(&key), key)).collect();
    by_partition.into_values().collect()
}

#[test]
fn all_of_1024_partitions_agree_within_ten_seconds_after_a_cut_between_distant_nodes() {
    let mut script = Script::far_apart(1024, milliseconds(40));
    let (hosts, keys) = (script.hosts(), one_key_in_each_partition(&script));
    script.isolate(hosts[2], true);
    script.wait(SETTLED);
    put_all(&mut script, &hosts[..2], &keys);
    script.isolate(hosts[2], false);
    let is_linked = |script: &Script| script.uncompared_partitions(hosts[2]) > 0;
    assert!(script.wait_for(SETTLED, milliseconds(10), is_linked));
    let linked_at = script.elapsed();
    let agree = |script: &Script| hosts.iter().all(|at| script.uncompared_partitions(*at) == 0);
    assert!(script.wait_for(AT_REST, milliseconds(100), agree));
    let took = script.elapsed() - linked_at;
    println!("the copies agree after {took:?}");
    assert_eq!(script.object_rows(hosts[2]), keys.len());
    assert!(took < Duration::from_secs(10));
}

/// The slow disk stores the forced configurations last, and its node refuses exchanges until then.
#[test]
fn a_refill_that_a_force_interrupts_waits_for_no_round_of_anti_entropy() {
    let mut script = Script::far_apart(256, milliseconds(40));
    let (hosts, keys) = (script.hosts(), one_key_in_each_partition(&script));
    put_all(&mut script, &hosts, &keys);
    script.slow_disk(hosts[0], 30);
    script.lose_disks(&hosts[1..]);
    let are_back = |script: &Script| hosts.iter().all(|host| script.runs(*host));
    assert!(script.wait_for(AT_REST, milliseconds(100), are_back));
    script.wait(Duration::from_secs(2));
    assert!(script.incomplete_partitions(hosts[1]) > 0);
    committed(&script.force(hosts[0], &[]));
    let forced_at = script.elapsed();
    let is_filled = |script: &Script| hosts.iter().all(|at| script.incomplete_partitions(*at) == 0);
    for key in keys.iter().cycle() {
        if is_filled(&script) || script.elapsed() > forced_at + AT_REST {
            break;
        }
        let values = shown(&script.get(hosts[0], key, None));
        assert!(values.is_none_or(|values| values == [value_of(key)]));
        script.wait(milliseconds(5));
    }
    let took = script.elapsed() - forced_at;
    println!("the copies are complete after {took:?}");
    assert!(took < Duration::from_secs(2));
    all_are_there(&mut script, &keys);
}

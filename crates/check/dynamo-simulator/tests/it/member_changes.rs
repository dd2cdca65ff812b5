//! Histories of membership that break weaker rules than protocol rule 8, replayed with whole nodes:
//! force, refusals, removals, delayed leaves.

use core::time::Duration;
use std::collections::BTreeSet;

use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::{ClusterChange, Failure, LeftOverView, Reply};
use dynamo_register::Stage;
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::{Script, join, leave, remove, reweight};

use crate::steps::{
    AT_REST, COLLECTED, SETTLED, all_are_there, committed, keys, keys_beside, milliseconds,
    one_copy, put_all, rows_are_where_they_belong, stored, strict, value_of,
};

const KEY: &str = "cart";

/// Operators force transfers on both sides of a network split, and give up different nodes.
/// Afterwards, everything that either side acknowledged is there, and so is the data that only the
/// given-up nodes had.
#[test]
fn history_21_double_force_then_heal() {
    for second_gives_up_more in [true, false] {
        let mut script = Script::new(7);
        let hosts = script.replicas_first(KEY);
        // Two of this key's three replicas die. Other keys lose one or none.
        let (dead, left) = (hosts[..2].to_vec(), &hosts[2..]);
        let (one, two) = (&left[..3], &left[3..]);
        let keys = keys("key", 40);
        put_all(&mut script, &hosts, &keys);
        script.wait(Duration::from_secs(2));
        // Before they die, the two acknowledge a put that no other node ever sees.
        let last = keys_beside(&script, KEY, 1).pop().expect("one");
        script.split(&dead, true);
        script.wait(SETTLED);
        stored(&script.mutate(dead[0], &last, Some("unseen"), &[], strict()));
        for host in &dead {
            script.pause(*host);
        }
        script.split(&dead, false);
        script.split(one, true);
        script.wait(SETTLED);
        // One side also gives up a running node of the other side.
        let alive = if second_gives_up_more { one[1] } else { two[0] };
        let more = [dead.clone(), Vec::from([alive])].concat();
        let (by_one, by_two) = if second_gives_up_more { (&dead, &more) } else { (&more, &dead) };
        committed(&script.force(one[0], by_one));
        committed(&script.force(two[1], by_two));
        let partition = script.partition_of(KEY);
        let forced = [one[0], two[1]].map(|host| script.register(host, partition));
        assert!(forced.iter().all(|register| register.epoch.force.is_some()), "{forced:?}");
        assert_ne!(forced[0].current, forced[1].current, "two sets under one number");
        let mut written: Vec<(String, String)> = Vec::new();
        let mut of_sides = [0, 0];
        for round in 0..3 {
            script.wait(Duration::from_secs(3));
            for key in keys.iter().take(12).chain([&last]) {
                for (side, at) in [(0, one[round % 3]), (1, two[round % 2])] {
                    let value = format!("{key} {round} {at}");
                    let reply = script.mutate(at, key, Some(&value), &[], one_copy());
                    if let Reply::Stored { .. } = reply {
                        written.push((key.clone(), value));
                        of_sides[side] += 1;
                    }
                }
            }
        }
        assert!(of_sides.iter().all(|count| *count >= 30), "each side wrote: {of_sides:?}");
        script.split(one, false);
        script.wait(SETTLED);
        script.await_rest(AT_REST * 2);
        for host in &dead {
            script.resume(*host);
        }
        script.wait(SETTLED);
        script.await_rest(AT_REST * 2);
        script.wait(COLLECTED);
        written.push((last, "unseen".to_owned()));
        let serving = script.serving();
        assert_eq!(serving.len(), 4, "{serving:?}");
        for at in &serving {
            for (key, value) in &written {
                let values = script.read(*at, key).values;
                assert!(values.contains(value), "{at}: {value} is missing in {values:?}");
            }
            for key in &keys {
                assert!(script.read(*at, key).values.contains(&value_of(key)), "{key} at {at}");
            }
        }
        rows_are_where_they_belong(&script, &keys);
        for host in more {
            assert_eq!(script.status(serving[0], host), MemberStatus::Removed);
            assert_eq!(script.object_rows(host), 0);
        }
    }
}

/// The only surviving member has lost a value whose dot lies in its horizon. The given-up nodes
/// still have the value. When they return, the new members accept it, because they have never seen
/// it.
#[test]
fn data_of_given_up_nodes_is_accepted_though_the_horizon_of_a_damaged_survivor_spans_it() {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    let (given_up, survivor, other) = ([hosts[0], hosts[2]], hosts[1], hosts[3]);
    let beside = keys_beside(&script, KEY, 1);
    let context = script.write(hosts[0], KEY, "first", &[]);
    put_all(&mut script, &hosts[..1], &beside);
    // This put's context spans all counters up to its own, including that of the value beside it.
    let context = script.write(hosts[0], KEY, "second", &[&context]);
    stored(&script.mutate(hosts[0], KEY, None, &[&context], strict()));
    script.wait(COLLECTED);
    assert_eq!(script.holders(KEY), [], "the tombstone was collected");
    script.split(&given_up, true);
    assert!(script.damage(survivor, &beside[0]));
    script.wait(COLLECTED);
    assert!(script.incomplete_partitions(survivor) > 0, "its scrub found it");
    for host in given_up {
        script.pause(host);
    }
    committed(&script.force(other, &given_up));
    script.await_rest_of(&[survivor, other, hosts[4]], AT_REST * 2);
    script.wait(COLLECTED);
    assert_eq!(script.incomplete_partitions(survivor), 0);
    for host in given_up {
        script.resume(host);
    }
    script.split(&given_up, false);
    script.wait(COLLECTED);
    all_are_there(&mut script, &beside);
}

/// The joining nodes had copied everything, including deletes, when the last nodes died that could
/// decide the transfer. After a force, the joining nodes hold the partition alone. They still know
/// what was deleted, and refuse it from a removed node that was paused all the time.
#[test]
fn deletes_that_joining_nodes_copied_outlive_a_force() -> Result<(), String> {
    let mut script = Script::with_spares(3, 4);
    let hosts = script.replicas_first(KEY);
    let (asleep, successor, new) = (hosts[2], hosts[3], &hosts[4..]);
    let old = [hosts[0], hosts[1], successor];
    let partition = script.partition_of(KEY);
    let context = script.write(old[0], KEY, "deleted", &[]);
    script.wait(SETTLED);
    assert!(script.has_row(asleep, KEY));
    script.pause(asleep);
    script.wait(SETTLED);
    committed(&script.change(old[0], &[remove(asleep), join(successor)]));
    script.await_rest_of(&old, AT_REST);
    stored(&script.mutate(old[0], KEY, None, &[&context], strict()));
    script.wait(COLLECTED);
    assert_eq!(script.holders(KEY), [asleep], "the tombstone was collected");
    let mut changes: Vec<ClusterChange> = new.iter().copied().map(join).collect();
    changes.extend(old.map(leave));
    committed(&script.change(old[0], &changes));
    // The deciding nodes disappear at the moment when the new copies are complete and the decision
    // is still open.
    let filled = script.wait_for(AT_REST, milliseconds(1), |script| {
        let stages = hosts.iter().map(|host| script.register(*host, partition).stage());
        stages.max() == Some(Some(Stage::Synced))
    });
    assert!(filled, "{:?}", script.unrest(&hosts));
    for host in old {
        script.pause(host);
    }
    script.wait(SETTLED);
    committed(&script.force(new[0], &old));
    script.await_rest_of(new, AT_REST);
    script.resume(asleep);
    script.wait(COLLECTED);
    for host in new {
        let values = script.read(*host, KEY).values;
        if !values.is_empty() {
            return Err(format!("{host} shows {values:?}, which was deleted"));
        }
    }
    Ok(())
}

/// A replica set always has N members. A change that would leave fewer nodes is refused with an
/// explanation, and nothing changes.
#[test]
fn history_22_leave_below_n_refused() {
    let mut script = Script::with_spares(4, 1);
    let hosts = script.hosts();
    let keys = keys("key", 20);
    put_all(&mut script, &hosts[..4], &keys);
    let refuses = |script: &mut Script, change: &[ClusterChange]| {
        let known: Vec<_> = hosts.iter().map(|host| script.status(hosts[1], *host)).collect();
        for reply in [script.plan(hosts[1], change), script.commit(hosts[1], change, 0)] {
            match reply {
                Reply::Failed(Failure::Invalid { detail, .. }) => {
                    assert!(detail.contains('3'), "it does not say how many: {detail}");
                }
                other => panic!("{change:?} is answered {other:?}"),
            }
        }
        script.wait(Duration::from_secs(3));
        assert_eq!(script.unrest(&hosts), None);
        let after: Vec<_> = hosts.iter().map(|host| script.status(hosts[1], *host)).collect();
        assert_eq!(known, after, "nothing changed");
    };
    refuses(&mut script, &[leave(hosts[0]), leave(hosts[1])]);
    committed(&script.change(hosts[1], &[leave(hosts[0])]));
    script.await_rest(AT_REST);
    refuses(&mut script, &[leave(hosts[2])]);
    refuses(&mut script, &[remove(hosts[2])]);
    all_are_there(&mut script, &keys);
    // With one more node, the change is possible.
    committed(&script.change(hosts[1], &[join(hosts[4]), leave(hosts[2])]));
    script.await_rest(AT_REST);
    assert_eq!(script.serving(), [hosts[1], hosts[3], hosts[4]]);
    all_are_there(&mut script, &keys);
}

/// During a network split, one side replaces a node, and the other side commits a later plan
/// without the new node. When the old node leaves, the cluster must count the new one, because it
/// was admitted. Otherwise too few nodes would remain.
#[test]
fn a_node_admitted_by_a_superseded_plan_becomes_a_member() {
    let mut script = Script::with_spares(3, 1);
    let hosts = script.hosts();
    let [one, other, old, new] = hosts[..] else { panic!("four nodes") };
    let keys = keys("key", 20);
    put_all(&mut script, &hosts[..3], &keys);
    script.split(&[one, new], true);
    script.wait(SETTLED);
    committed(&script.change(one, &[join(new), leave(old)]));
    for weight in [2, 1] {
        committed(&script.change(other, &[reweight(other, weight)]));
    }
    script.wait(SETTLED);
    script.split(&[one, new], false);
    script.wait(SETTLED);
    script.await_rest(AT_REST);
    assert_eq!(script.serving(), [one, other, new]);
    assert_eq!(script.status(other, new), MemberStatus::Active);
    all_are_there(&mut script, &keys);
}

/// The joining node hears only of the plan after the cancel, and not of the cancel itself.
#[test]
fn a_node_admitted_by_a_cancelled_plan_stays_joining() {
    let mut script = Script::with_spares(4, 1);
    let hosts = script.hosts();
    let [one, other, .., new] = hosts[..] else { panic!("five nodes") };
    committed(&script.change(one, &[join(new)]));
    // The joining node has heard of the plan, and no partition's transfer to it is decided.
    let has_heard =
        |script: &Script| script.partitions().iter().any(|id| script.next_set(new, *id).is_some());
    assert!(script.wait_for(SETTLED, milliseconds(1) / 20, has_heard));
    script.split(&[new], true);
    script.cancel(one);
    script.wait(SETTLED);
    committed(&script.change(other, &[reweight(other, 2)]));
    script.wait(SETTLED);
    script.split(&[new], false);
    script.wait(SETTLED);
    assert_eq!(script.status(one, new), MemberStatus::Joining);
    committed(&script.change(other, &[join(new)]));
    script.await_rest(AT_REST);
    assert_eq!(script.status(one, new), MemberStatus::Active);
}

/// One side of a split removes a node, while the other side changes the node's details later and
/// more often.
#[test]
fn history_23_removed_stays_removed() {
    let mut script = Script::with_spares(6, 1);
    let hosts = script.hosts();
    let removed = hosts[5];
    let keys = keys("key", 30);
    put_all(&mut script, &hosts[..6], &keys);
    let other_side = [hosts[4], removed, hosts[6]];
    script.split(&other_side, true);
    script.wait(SETTLED);
    committed(&script.change(hosts[0], &[remove(removed)]));
    for weight in [7, 2, 5, 3] {
        committed(&script.change(hosts[4], &[reweight(removed, weight)]));
        script.wait(Duration::from_secs(2));
    }
    assert_eq!(script.status(hosts[4], removed), MemberStatus::Active);
    script.split(&other_side, false);
    script.wait(SETTLED);
    script.await_rest(AT_REST);
    for crash in [false, true] {
        if crash {
            script.crash(removed, Crash::Process);
            script.wait(SETTLED);
            script.await_rest(AT_REST);
        }
        for by in script.hosts() {
            assert_eq!(script.status(by, removed), MemberStatus::Removed, "in the eyes of {by}");
            for partition in script.partitions() {
                assert!(!script.replica_set(by, partition).contains(&removed), "{by}");
            }
        }
    }
    all_are_there(&mut script, &keys);
    rows_are_where_they_belong(&script, &keys);
}

/// A leaving node keeps hints for a dead node, and leaves without waiting for that node to return.
#[test]
fn history_24_leaver_with_hints_for_a_dead_node() {
    let mut left = 0;
    for (dead, leaver) in (0..8).flat_map(|dead| (0..8).map(move |leaver| (dead, leaver))) {
        let mut script = Script::with_spares(8, 1);
        let hosts = script.hosts();
        let (dead, leaver, new) = (hosts[dead], hosts[leaver], hosts[8]);
        let at = hosts.iter().copied().find(|host| ![dead, leaver].contains(host)).expect("more");
        // Skip pairs that share a partition: there the dead node is also a member of the new set,
        // which delays the leave. This test is about hints alone.
        let sets = |script: &Script| -> Vec<Vec<HostIndex>> {
            script.partitions().into_iter().map(|id| script.replica_set(at, id)).collect()
        };
        if sets(&script).iter().any(|set| set.contains(&dead) && set.contains(&leaver)) {
            continue;
        }
        let keys: Vec<String> = keys("key", 80);
        script.pause(dead);
        script.wait(SETTLED);
        put_all(&mut script, &[at], &keys);
        script.wait(Duration::from_secs(1));
        let kept = keys.iter().filter(|key| script.hints_of(leaver, key).contains(&dead)).count();
        if kept == 0 {
            continue;
        }
        committed(&script.change(at, &[join(new), leave(leaver)]));
        let gone = script.wait_for(AT_REST, milliseconds(100), |script| {
            script.status(at, leaver) == MemberStatus::Removed
        });
        if !gone {
            let has_dead =
                sets(&script).iter().any(|set| set.contains(&dead) && set.contains(&new));
            let view = script.transfers(at);
            assert!(!view.transfers.is_empty() && has_dead, "held up by nothing: {view:?}");
            continue;
        }
        left += 1;
        assert_eq!((script.hints(leaver), script.object_rows(leaver)), (0, 0));
        // The hints are not lost with the leaving node: the dead node gets their data from the
        // others.
        script.isolate(leaver, true);
        script.resume(dead);
        script.wait(COLLECTED);
        for at in script.serving().into_iter().filter(|at| *at != leaver) {
            for key in &keys {
                assert_eq!(script.read(at, key).values, [value_of(key)], "{key} at {at}");
            }
        }
        for key in &keys {
            let set = script.replica_set(at, script.partition_of(key));
            assert!(!set.contains(&dead) || script.has_row(dead, key), "{key} is not at {dead}");
        }
    }
    assert!(left > 0, "no node left");
}

/// A dead new member delays a leave. The transfers name the dead member, and the leave ends when it
/// is replaced.
#[test]
fn history_24_a_dead_new_member_holds_a_leave_up_until_it_is_replaced() {
    let mut script = Script::with_spares(4, 2);
    let hosts = script.replicas_first(KEY);
    let (leaver, at) = (hosts[0], hosts[1]);
    let partition = script.partition_of(KEY);
    let keys = keys_beside(&script, KEY, 60);
    put_all(&mut script, &hosts[..4], &keys);
    let (new, spare) = (HostIndex(4), HostIndex(5));
    script.slow_disk(leaver, 300);
    committed(&script.change(at, &[join(new), leave(leaver)]));
    let decided = script.wait_for(AT_REST, milliseconds(1), |script| {
        script.register(at, partition).stage() >= Some(Stage::Decided)
    });
    assert!(decided, "{:?}", script.unrest(&hosts));
    let joined = script.next_set(at, partition).expect("a transfer");
    let dead = *joined.iter().find(|host| !hosts[..3].contains(host)).expect("a joiner");
    script.pause(dead);
    script.wait(AT_REST);
    assert_eq!(script.status(at, leaver), MemberStatus::Leaving, "nobody compared with {dead}");
    assert!(keys.iter().all(|key| script.has_row(leaver, key)), "it has dropped nothing");
    let view = script.transfers(at);
    let named: BTreeSet<HostIndex> = view
        .transfers
        .iter()
        .flat_map(|t| &t.waiting)
        .map(|(node, _)| script.host_of(*node))
        .collect();
    assert!(named.contains(&dead), "transfers do not name {dead}: {view:?}");
    assert!(view.leaving.iter().any(|node| script.host_of(*node) == leaver));
    committed(&script.change(at, &[remove(dead), join(spare)]));
    let gone = script.wait_for(AT_REST, milliseconds(100), |script| {
        script.status(at, leaver) == MemberStatus::Removed
    });
    assert!(gone, "{:?}", script.unrest(&[at]));
    script.await_rest(AT_REST);
    all_are_there(&mut script, &keys);
    rows_are_where_they_belong_but_for(&script, &keys, dead);
}

/// Like `rows_are_where_they_belong`, but ignores the dead node's disk.
fn rows_are_where_they_belong_but_for(script: &Script, keys: &[String], dead: HostIndex) {
    for key in keys {
        let mut holders = script.holders(key);
        holders.retain(|host| *host != dead);
        let set = script.replica_set(script.serving()[0], script.partition_of(key));
        let (holders, set): (BTreeSet<_>, BTreeSet<_>) =
            (holders.into_iter().collect(), set.into_iter().collect());
        assert_eq!(holders, set, "{key}");
    }
}

/// After a cancelled transfer, the joining node keeps its copies until every member has taken them
/// over, and reports which members it waits for.
#[test]
fn transfers_name_the_members_that_orphaned_data_waits_for() {
    let mut script = Script::with_spares(3, 1);
    let hosts = script.replicas_first(KEY);
    let (at, down, new) = (hosts[0], hosts[2], HostIndex(3));
    let keys = keys_beside(&script, KEY, 100);
    put_all(&mut script, &[at], &keys);
    script.slow_disk(new, 30);
    committed(&script.change(at, &[join(new), leave(hosts[1])]));
    let copied = |script: &Script| script.object_rows(new) >= 50;
    assert!(script.wait_for(AT_REST, milliseconds(1), copied));
    script.isolate(down, true);
    script.cancel(at);
    script.wait(COLLECTED);
    assert_eq!(script.transfers(at).left_over, LeftOverView::default());
    let left_over = script.transfers(new).left_over;
    assert!(left_over.partitions > 0 && script.object_rows(new) >= 50);
    let waits_for = left_over.untaken.iter().map(|(node, count)| (script.host_of(*node), *count));
    assert_eq!(Vec::from_iter(waits_for), [(down, left_over.partitions)]);
    script.isolate(down, false);
    script.await_rest(AT_REST);
    assert_eq!(script.object_rows(new), 0);
    assert_eq!(script.transfers(new).left_over, LeftOverView::default());
}

/// A join is committed at a node that is cut off. The others, the joining node among them, make later
/// plans of their own.
#[test]
fn history_48_a_joiner_that_never_heard_of_its_plan_becomes_a_member() {
    let mut script = Script::with_spares(4, 1);
    let [one, other, .., new] = script.hosts()[..] else { panic!("five nodes") };
    script.isolate(one, true);
    script.wait(SETTLED);
    committed(&script.change(one, &[join(new)]));
    for _ in 0..2 {
        committed(&script.change(other, &[]));
    }
    script.isolate(one, false);
    script.wait(SETTLED * 2);
    assert_eq!(script.status(other, new), MemberStatus::Active);
}

//! What an operator can rely on during and after a fault: refused removals, force, the estimate of
//! a plan, and the comparison of copies.

use core::time::Duration;

use dynamo_messages::{Failure, Reply};
use dynamo_simulator::script::{Script, join, remove};

use crate::steps::{AT_REST, SETTLED, all_are_there, committed, keys, milliseconds, put_all};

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
    // One second until the roots are compared, and no pause after that.
    assert!(script.wait_for(Duration::from_secs(2), milliseconds(1), |script| !compares(script)));
    assert!(keys.iter().all(|key| script.holders(key) == hosts));
}

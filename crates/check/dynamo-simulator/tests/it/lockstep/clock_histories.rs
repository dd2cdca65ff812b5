//! Histories in which one node's wall clock is wrong. Versions expire by the median of all clocks
//! (protocol rule 5).

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::Reply;
use dynamo_protocol::{Column, rows};
use dynamo_simulator::script::Script;
use dynamo_types::{BucketSettings, Profile, Replication};

use super::{DAY, HOUR, MINUTE, node, row_keys};
use crate::steps::{one_copy, stored};

/// Five nodes with a bucket of sessions, which last this long.
fn cluster(expiry: Duration) -> Script {
    cluster_of(5, 3, expiry)
}

fn cluster_of(nodes: u8, n: u8, expiry: Duration) -> Script {
    let mut script = Script::lockstep(nodes, n);
    let mut settings = BucketSettings::of_profile(Profile::Timestamp, Replication::new(n).unwrap());
    settings.expiry = Some(expiry);
    script.set_bucket(settings);
    script.wait(2 * MINUTE);
    script
}

/// Sessions last half an hour, and one node's clock is an hour behind, as after a pause of its
/// machine. By that clock, the node would make sessions that have expired already.
#[test]
fn history_44_a_session_that_a_node_with_a_slow_clock_acknowledged_is_there() {
    let (mut script, slow) = cluster_with_a_slow_clock();
    let (replicas, _) = script.replicas_of("k");
    script.write(slow, "k", "logged in", &[]);
    script.wait(28 * MINUTE);
    for at in (1..=5).map(node) {
        assert_eq!(script.read(at, "k").values, ["logged in"], "at {at}");
    }
    script.wait(5 * MINUTE);
    assert!((1..=5).all(|at| script.read(node(at), "k").values.is_empty()), "it has expired");
    assert!(!replicas.iter().any(|at| script.has_row(*at, "k")));
    let offset = script.node(slow).clock_offset(script.id(slow)).unwrap();
    assert!((offset.0 + 3_600_000_000).abs() < 10_000, "it is off by {offset} s");
}

/// A replica whose clock is a day ahead must not take a living value for an expired one: it would
/// drop the only copy that is left after the other disks were replaced.
#[test]
fn history_45_a_value_outlives_two_disks_beside_a_clock_that_is_a_day_ahead() {
    let mut script = cluster(10 * MINUTE);
    let (replicas, _) = script.replicas_of("k");
    let [ahead, others @ ..] = &replicas[..] else { panic!("three replicas") };
    script.set_clock_ahead(*ahead, DAY);
    others.iter().for_each(|at| script.back_up(*at));
    script.write(others[0], "k", "logged in", &[]);
    script.wait(MINUTE);
    for at in others {
        script.restore(*at);
        script.wait(2 * MINUTE);
    }
    for at in &replicas {
        assert!(script.has_row(*at, "k"), "{at} has lost it");
    }
    for at in (1..=5).map(node) {
        assert_eq!(script.read(at, "k").values, ["logged in"], "at {at}");
    }
    script.wait(10 * MINUTE);
    assert!(!replicas.iter().any(|at| script.has_row(*at, "k")), "it has expired");
}

/// A node restarts and reaches nobody, and its clock is an hour behind. Its journal says that the
/// time is later.
#[test]
fn history_46_a_session_made_by_a_slow_clock_alone_after_a_restart_is_there() {
    let (mut script, slow) = cluster_with_a_slow_clock();
    script.write(slow, "k", "logged out", &[]);
    a_session_made_alone_is_there(script, slow);
}

/// Seeds 13784 and 17436: the node has no journal row that would tell it the time.
#[test]
fn history_46_an_idle_node_with_a_slow_clock_recalls_the_time() {
    let (script, slow) = cluster_with_a_slow_clock();
    a_session_made_alone_is_there(script, slow);
}

/// Seed 34136: the node has read only one other clock, and cannot tell which of the two is right.
#[test]
fn a_slow_clock_beside_one_other_clock_recalls_the_later_time() {
    for nodes in [2, 3] {
        let mut script = cluster_of(nodes, 2, 30 * MINUTE);
        let slow = node(1);
        (2..=nodes).for_each(|at| script.set_clock_ahead(node(at), HOUR));
        script.wait(MINUTE);
        script.isolate(slow, true);
        script.restart(slow);
        script.cut(slow, node(2), false);
        script.wait(MINUTE);
        let right = script.node(node(2)).cluster_time().latest;
        script.isolate(slow, true);
        script.restart(slow);
        script.wait(MINUTE / 2);
        assert!(script.node(slow).cluster_time().latest >= right, "of {nodes} nodes");
    }
}

#[test]
fn only_a_node_whose_clock_is_behind_keeps_the_time_on_disk() {
    let keepers = |script: &Script| -> Vec<HostIndex> {
        let keeps =
            |at: &HostIndex| row_keys(script, *at, Column::Meta).contains(&rows::time_key());
        (1..=5).map(node).filter(keeps).collect()
    };
    let (mut script, slow) = cluster_with_a_slow_clock();
    assert_eq!(keepers(&script), [slow]);
    script.set_clock_ahead(slow, HOUR);
    script.restart(slow);
    script.wait(MINUTE);
    assert_eq!(keepers(&script), []);
}

/// Sessions last half an hour, and the returned replica of `k` is an hour behind.
fn cluster_with_a_slow_clock() -> (Script, HostIndex) {
    let mut script = cluster(30 * MINUTE);
    let slow = script.replicas_of("k").0[0];
    for at in (1..=5).map(node).filter(|at| *at != slow) {
        script.set_clock_ahead(at, HOUR);
    }
    script.wait(MINUTE);
    (script, slow)
}

fn a_session_made_alone_is_there(mut script: Script, slow: HostIndex) {
    script.isolate(slow, true);
    script.restart(slow);
    script.await_start(slow);
    stored(&script.mutate(slow, "k", Some("logged in"), &[], one_copy()));
    script.isolate(slow, false);
    script.wait(MINUTE);
    for at in (1..=5).map(node) {
        assert_eq!(script.read(at, "k").values, ["logged in"], "at {at}");
    }
}

/// The same with a clock that is a day ahead. If the node hid the value, its client would replace
/// what it never saw.
#[test]
fn history_46_a_fast_clock_alone_after_a_restart_hides_nothing() {
    let mut script = cluster(30 * MINUTE);
    let fast = script.replicas_of("k").0[0];
    script.set_clock_ahead(fast, DAY);
    script.wait(MINUTE);
    script.write(fast, "k", "logged in", &[]);
    script.isolate(fast, true);
    script.restart(fast);
    script.await_start(fast);
    let reply = script.get(fast, "k", Some(1));
    assert!(matches!(&reply, Reply::Object(object) if object.siblings.len() == 1), "{reply:?}");
}

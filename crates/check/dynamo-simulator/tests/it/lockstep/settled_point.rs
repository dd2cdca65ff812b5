//! The settled point, by which expired versions are collected (protocol rule 5).

use dynamo_checker::history::HostIndex;
use dynamo_protocol::Timing;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script};
use dynamo_types::Format;

use super::renewals::renew_for;
use super::{DAY, HOUR, MINUTE, SECOND, comparisons, messages, node, with_spares};
use crate::steps::{AT_REST, committed};

/// Five nodes with a settling period of half a minute, and a settled value that has half a minute
/// left. Returns its replicas and the other nodes.
fn cluster() -> (Script, Vec<HostIndex>, Vec<HostIndex>) {
    let mut script = Script::lockstep_with(5, 3, |options| options.settling_period = MINUTE / 2);
    script.expire_after(2 * MINUTE);
    script.write(node(1), "k", "v", &[]);
    script.wait(90 * SECOND);
    let (replicas, others) = script.replicas_of("k");
    assert!(replicas.iter().all(|at| has_point(&script, *at)));
    (script, replicas, others)
}

fn has_point(script: &Script, at: HostIndex) -> bool {
    script.node(at).settled_point(script.partition_of("k")).is_some()
}

/// Lets the value's first expiry pass, and checks that no replica removes it. After `heal`, each
/// replica shows it by itself.
fn assert_survives(mut script: Script, replicas: &[HostIndex], heal: impl FnOnce(&mut Script)) {
    script.wait(3 * MINUTE);
    assert_eq!(script.holders("k"), replicas);
    assert!(replicas.iter().all(|at| script.counters(*at).records_collected == 0));
    assert!(script.node(replicas[0]).settled_age() > 2 * MINUTE);
    heal(&mut script);
    script.wait(2 * MINUTE);
    for at in replicas {
        assert!(script.node(*at).settled_age() < MINUTE);
        assert!(script.record(*at, "k").has_renewals());
        assert_eq!(script.read(*at, "k").values, ["v"]);
    }
}

#[test]
fn history_63_a_replica_that_is_cut_off_keeps_a_value_that_others_renew() {
    let (mut script, replicas, _) = cluster();
    script.isolate(replicas[2], true);
    renew_for(&mut script, replicas[0], HOUR, 2);
    assert_survives(script, &replicas, |script| script.isolate(replicas[2], false));
}

#[test]
fn history_64_a_point_waits_for_an_exchange_with_every_replica() {
    let (mut script, replicas, _) = cluster();
    let silent = script.hosts().into_iter().map(|to| (replicas[2], to));
    script.faults().silent_links.extend(silent);
    renew_for(&mut script, replicas[2], HOUR, 1);
    assert_survives(script, &replicas, |script| script.faults().silent_links.clear());
}

#[test]
fn history_65_a_point_waits_for_a_fallback_with_a_renewal() {
    let (mut script, replicas, others) = cluster();
    // No replica stores the renewal, so fallbacks stand in.
    script.faults().full_disks.extend(&replicas);
    renew_for(&mut script, replicas[0], HOUR, 1);
    script.split(&others, true);
    script.faults().full_disks.clear();
    assert!(replicas.iter().all(|at| !script.record(*at, "k").has_renewals()));
    assert_survives(script, &replicas, |script| script.split(&others, false));
}

#[test]
fn a_refused_value_stops_no_point_so_expiry_can_free_a_full_disk() {
    let (mut script, replicas, _) = cluster();
    script.faults().full_disks.insert(replicas[2]);
    script.write(replicas[0], "k", "concurrent", &[]);
    script.wait(3 * MINUTE);
    assert_eq!(script.record(replicas[2], "k").siblings().len(), 1);
    assert!(replicas.iter().all(|at| script.node(*at).settled_age() < MINUTE));
}

#[test]
fn a_refused_renewal_stops_the_point_of_the_full_disk_alone() {
    let (mut script, replicas, _) = cluster();
    script.faults().full_disks.insert(replicas[2]);
    renew_for(&mut script, replicas[0], HOUR, 2);
    script.wait(3 * MINUTE);
    let stalls = replicas.iter().map(|at| script.node(*at).settled_age() > MINUTE);
    assert_eq!(Vec::from_iter(stalls), [false, false, true]);
    script.faults().full_disks.clear();
    script.wait(2 * MINUTE);
    assert_eq!(script.read(replicas[2], "k").values, ["v"]);
    assert!(script.record(replicas[2], "k").has_renewals());
}

#[test]
fn a_replica_whose_point_stalls_adopts_that_of_another() {
    let (mut script, replicas, others) = cluster();
    script.cut(replicas[0], others[0], true);
    script.wait(3 * MINUTE);
    assert_eq!(script.holders("k"), []);
    let before = comparisons(&mut script);
    script.wait(MINUTE);
    assert_eq!(comparisons(&mut script), before);
}

#[test]
fn an_expired_value_stays_for_one_period_and_a_quiet_cluster_then_settles_for_free() {
    let (mut script, replicas, _) = cluster();
    script.wait(MINUTE - SECOND);
    assert_eq!(script.holders("k"), replicas);
    script.wait(MINUTE);
    assert_eq!(script.holders("k"), []);
    script.wait(MINUTE);
    let (before, written) = (script.counters(replicas[0]), script.object_rows_written());
    script.seen().sent.clear();
    script.wait(3 * MINUTE);
    let after = script.counters(replicas[0]);
    assert!(after.settled_advances >= before.settled_advances + 10);
    assert!(script.node(replicas[0]).settled_age() < MINUTE);
    assert_eq!((after.checkpoints, script.object_rows_written()), (before.checkpoints, written));
    let is_point = |message| matches!(message, &dynamo_messages::PeerMessage::SettledPoint { .. });
    assert!(!messages(&mut script).any(is_point));
    assert_eq!(comparisons(&mut script), 0);
}

#[test]
fn a_restart_resets_the_own_point_and_an_incomplete_copy_those_of_all_replicas() {
    let (mut script, replicas, _) = cluster();
    let points = |script: &Script| Vec::from_iter(replicas.iter().map(|at| has_point(script, *at)));
    renew_for(&mut script, replicas[0], HOUR, 3);
    script.restart(replicas[0]);
    script.wait(25 * SECOND);
    assert_eq!(points(&script), [false, true, true]);
    script.wait(MINUTE);
    assert_eq!(points(&script), [true; 3]);
    script.restart_after_loss(replicas[0]);
    script.wait(25 * SECOND);
    assert_eq!(points(&script), [false; 3]);
    script.wait(MINUTE);
    assert_eq!(points(&script), [true; 3]);
}

#[test]
fn nothing_settles_during_a_transfer() {
    let mut script = with_spares(1);
    let keys: Vec<String> = (0..40).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| drop(script.write(node(1), key, "v", &[])));
    script.wait(MINUTE);
    // The joining node can store nothing, so its transfers stand still.
    script.faults().held_disks.insert(node(4));
    committed(&script.change(node(1), &[script::join(node(4))]));
    script.wait(MINUTE);
    let mut moving = script.partitions();
    moving.retain(|id| script.next_set(node(1), *id).is_some());
    assert!(!moving.is_empty());
    assert!(moving.iter().all(|id| script.node(node(1)).settled_point(*id).is_none()));
    script.release_disks();
    script.await_rest(AT_REST);
    script.wait(MINUTE);
    assert!(moving.iter().all(|id| script.node(node(4)).settled_point(*id).is_some()));
}

#[test]
fn a_node_outside_the_replica_set_is_awaited_for_a_day() {
    let mut script = Script::lockstep_with(2, 1, |options| {
        options.settling_period = 10 * MINUTE;
        // Few timers make a day pass quickly.
        let rarely = 5 * MINUTE;
        options.timing = Timing {
            background_interval: rarely,
            checkpoint_interval: rarely,
            anti_entropy_interval: rarely,
            gossip_period: rarely,
            probe_period: rarely,
            news_period: rarely,
            ask_down_period: rarely,
            move_interval: rarely,
            ..options.timing
        };
    });
    script.expire_after(MINUTE);
    let (replicas, others) = script.replicas_of("k");
    script.write(replicas[0], "k", "v", &[]);
    script.pause(others[0]);
    script.isolate(others[0], true);
    script.wait(DAY - HOUR);
    assert_eq!(script.holders("k"), replicas);
    script.wait(4 * HOUR);
    assert_eq!(script.holders("k"), []);
}

/// Such a replica collects at once, and no renewal exists while it runs.
#[test]
fn nothing_waits_beside_a_replica_of_an_older_release() {
    let mut script = Script::lockstep_with(3, 3, |options| {
        (options.programs, options.settling_period) = (Programs::Old(Format(2)), 10 * MINUTE);
    });
    script.expire_after(SECOND);
    script.write(node(1), "k", "v", &[]);
    script.wait(MINUTE);
    assert_eq!(script.holders("k"), []);
}

//! Whose word counts when a disk or its witness is out of date (protocol rule 14).

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Options, PeerMessage};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::script::{self, Script};
use dynamo_types::{ActorId, CheckpointName};

use super::{MINUTE, SECOND, messages, node, with_spares};
use crate::steps::committed;

const KEYS: [&str; 6] = ["p", "q", "r", "s", "t", "u"];

/// Writes all keys, and waits until every node has reported them.
fn write_all(script: &mut Script, at: HostIndex, value: &str) {
    for key in KEYS {
        let context = script.read(at, key).context;
        script.write(at, key, value, &[&context]);
    }
    script.wait(MINUTE);
}

#[track_caller]
fn await_refill(script: &mut Script, at: HostIndex) {
    script.wait(5 * SECOND);
    assert!(script.wait_for(MINUTE, SECOND, |script| script.incomplete_partitions(at) == 0));
}

/// a has lost its disk, and waits for b, which is cut off.
fn with_stalled_refill() -> (Script, [HostIndex; 3]) {
    let mut script = Script::lockstep(3, 3);
    let [a, b, c] = [1, 2, 3].map(node);
    write_all(&mut script, c, "first");
    script.isolate(b, true);
    script.lose_disks(&[a]);
    script.wait(10 * SECOND);
    assert!(script.incomplete_partitions(a) > 0);
    (script, [a, b, c])
}

#[test]
fn new_records_do_not_make_a_refilling_disk_take_extra_checkpoints() {
    let (mut script, [a, b, c]) = with_stalled_refill();
    // Each store of checkpoints changes this row.
    let mut names = Vec::new();
    // The disk gets new records only in its exchanges with c. The count begins with one of them.
    let rows = script.object_rows(a);
    script.mutate(c, "early", Some("new"), &[], Options { w: Some(1), ..Options::default() });
    assert!(script.wait_for(2 * MINUTE, SECOND / 10, |script| script.object_rows(a) > rows));
    for second in 0..30 {
        let options = Options { w: Some(1), ..Options::default() };
        script.mutate(c, &second.to_string(), Some("new"), &[], options);
        script.wait(SECOND);
        names.push(script.disk(a).peek(Column::Meta, &rows::names_key()).cloned());
    }
    names.dedup();
    assert!((2..=4).contains(&names.len()), "{} checkpoints", names.len());
    script.isolate(b, false);
    await_refill(&mut script, a);
}

/// The image of b knows a by a process that no other node remembers when a has its loss.
fn an_old_witness_meets_a_refilled_disk(loss: fn(&mut Script, HostIndex)) {
    let mut script = Script::lockstep(3, 3);
    let [a, b, c] = [1, 2, 3].map(node);
    write_all(&mut script, c, "first");
    script.back_up(a);
    script.restart(a);
    write_all(&mut script, c, "second");
    script.back_up(b);
    script.restart(a);
    write_all(&mut script, c, "third");
    loss(&mut script, a);
    await_refill(&mut script, a);
    script.restart(a);
    write_all(&mut script, c, "last");

    script.restore(b);
    await_refill(&mut script, b);
    assert_eq!([a, b, c].map(|at| script.counters(at).rollbacks_noticed), [0, 1, 0]);
    script.isolate(c, true);
    for key in KEYS {
        assert_eq!(script.read(b, key).values, ["last"]);
    }
}

#[test]
fn history_100_an_old_witness_does_not_disqualify_a_new_disk() {
    an_old_witness_meets_a_refilled_disk(|script, at| script.lose_disks(&[at]));
}

#[test]
fn history_100_nor_one_that_was_lost_with_its_run_marker() {
    an_old_witness_meets_a_refilled_disk(Script::lose_disk_unnoticed);
}

#[test]
fn history_100_nor_one_that_was_set_back_and_refilled() {
    an_old_witness_meets_a_refilled_disk(Script::restore);
}

#[test]
fn a_generation_that_begins_in_the_turn_of_a_checkpoint_outlives_a_restart() {
    let mut script = Script::lockstep_with(3, 3, |options| {
        options.timing.checkpoint_interval = options.timing.background_interval;
    });
    let [a, b, c] = [1, 2, 3].map(node);
    write_all(&mut script, c, "first");
    script.back_up(b);
    script.lose_disks(&[a]);
    script.wait(SECOND / 1000);
    assert!(script.wait_for(MINUTE, SECOND / 1000, |script| script.incomplete_partitions(a) == 0));
    // The next tick takes a checkpoint of this write, and then ends the recovery.
    script.write(a, "k", "v", &[]);
    script.wait(MINUTE);

    script.restart(a);
    script.restore(b);
    script.wait(MINUTE);
    assert_eq!([a, b].map(|at| script.counters(at).rollbacks_noticed), [0, 1]);
}

#[test]
fn a_disk_that_returns_after_its_successor_was_refilled_is_noticed() {
    let mut script = Script::lockstep(3, 3);
    let [a, _, c] = [1, 2, 3].map(node);
    for round in ["first", "second", "third"] {
        write_all(&mut script, c, round);
        script.back_up(a);
        script.lose_disks(&[a]);
        await_refill(&mut script, a);
        script.wait(MINUTE);
        script.restore(a);
        assert_eq!(script.counters(a).rollbacks_noticed, 1, "in the {round} round");
        await_refill(&mut script, a);
    }
}

#[test]
fn history_105_a_disk_that_returns_amid_the_refill_of_its_successor_is_noticed() {
    let mut script = with_spares(2);
    let [a, d, e] = [1, 4, 5].map(node);
    committed(&script.change(a, &[script::join(d), script::join(e)]));
    script.await_rest(5 * MINUTE);
    write_all(&mut script, a, "first");
    let sets = script.partitions().into_iter().map(|id| script.replica_set(a, id));
    let own: Vec<Vec<HostIndex>> = sets.filter(|set| set.contains(&a)).collect();
    let shared_with = |other: &HostIndex| own.iter().filter(|set| set.contains(other)).count();
    let is_in_some = |other: &HostIndex| (1..own.len()).contains(&shared_with(other));
    let away = script.hosts().into_iter().find(is_in_some).unwrap();
    script.back_up(a);
    script.isolate(away, true);
    script.lose_disks(&[a]);
    script.wait(MINUTE);
    assert_eq!(script.incomplete_partitions(a), shared_with(&away));
    script.restore(a);
    script.await_start(a);
    assert_eq!(script.counters(a).rollbacks_noticed, 1);
}

#[test]
fn a_process_that_has_recovered_from_a_loss_notices_the_next_one() {
    let mut script = Script::lockstep(3, 3);
    let [a, _, c] = [1, 2, 3].map(node);
    write_all(&mut script, c, "first");
    script.lose_disks(&[a]);
    await_refill(&mut script, a);
    script.wait(MINUTE);
    // After a revert of its machine, the others know the node by a process that it has never run.
    let later = CheckpointName { process: ActorId(7), number: 1 << 60 };
    let (known, wanted) = (vec![(script.partition_of("p"), vec![later])], Vec::new());
    script.receive(a, c, PeerMessage::KnownCheckpoints { known, wanted });
    assert_eq!(script.counters(a).rollbacks_noticed, 1);
}

#[test]
fn history_102_an_image_from_the_middle_of_a_refill_is_noticed() {
    let (mut script, [a, b, c]) = with_stalled_refill();
    script.back_up(a);
    script.isolate(b, false);
    await_refill(&mut script, a);
    write_all(&mut script, c, "last");
    script.restore(a);
    assert_eq!(script.counters(a).rollbacks_noticed, 1);
}

#[test]
fn a_restart_during_a_refill_is_no_further_loss() {
    let (mut script, [a, ..]) = with_stalled_refill();
    script.restart(a);
    script.wait(10 * SECOND);
    assert_eq!(script.counters(a).rollbacks_noticed, 0);
}

#[test]
fn a_refilled_node_stops_asking_about_the_quiet_partitions_of_other_nodes() {
    let mut script = with_spares(2);
    let [a, d, e] = [1, 4, 5].map(node);
    committed(&script.change(a, &[script::join(d), script::join(e)]));
    script.await_rest(5 * MINUTE);
    script.lose_disks(&[a]);
    await_refill(&mut script, a);
    script.wait(MINUTE);
    script.seen().sent.clear();
    script.wait(MINUTE);
    let is_question =
        |message: &&PeerMessage| matches!(message, PeerMessage::RegisterRequest { .. });
    assert_eq!(messages(&mut script).filter(is_question).count(), 0);
    script.force(a, &[]);
    assert_eq!(script.counters(a).moves_forced, 0, "no partition needs force");
}

/// History 106.
#[test]
fn former_replicas_without_disks_cannot_tell_a_node_in_which_epoch_it_has_voted() {
    let mut script = with_spares(2);
    let [a, b, c, d, e] = [1, 2, 3, 4, 5].map(node);
    committed(&script.change(a, &[script::join(d), script::join(e)]));
    script.await_rest(5 * MINUTE);
    let mut moved = script.partitions();
    moved.retain(|id| [d, e].iter().all(|host| script.replica_set(d, *id).contains(host)));
    let epochs = |script: &Script| -> Vec<_> {
        moved.iter().map(|id| script.register(d, *id).cleaned().epoch.number).collect()
    };
    let before = epochs(&script);
    assert!(!before.is_empty());
    script.lose_disks(&[a, b, c]);
    script.wait(MINUTE);
    let after = epochs(&script);
    assert!(before.iter().zip(&after).all(|(old, new)| new > old), "{before:?}, {after:?}");
}

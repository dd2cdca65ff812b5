//! Concurrent versions that merge to nothing are collected (history 135).

use dynamo_datatypes::{Command, Kind};
use dynamo_messages::Options;
use dynamo_protocol::{Column, rows};
use dynamo_simulator::script::Script;
use dynamo_types::Expiry;

use super::{MINUTE, SECOND, Typed, add, members, name, updated};

fn remove(member: &'static str) -> Command {
    Command::Remove { kind: Kind::Set, members: vec![member.into()] }
}

/// A set of "a" and "b", on which each side of a cut has run one command. The cut has healed.
fn after_split(commands: [Command; 2]) -> Typed {
    after_split_of(Typed::new(3), commands)
}

fn after_split_of(mut cluster: Typed, commands: [Command; 2]) -> Typed {
    let [a, b, _] = cluster.three();
    cluster.reply(a, &[add("a"), add("b")]);
    cluster.script.wait(SECOND);
    cluster.script.isolate(a, true);
    for (at, command) in [a, b].into_iter().zip(commands) {
        let mut update = cluster.update(&[command]);
        update.options = Options { r: Some(1), w: Some(1), ..Options::default() };
        assert!(updated(&cluster.send(at, update)).receipt.is_some());
    }
    cluster.script.isolate(a, false);
    cluster.script.wait(10 * MINUTE);
    cluster
}

fn rows_left(cluster: &Typed) -> usize {
    let row = rows::object_key(&name("k"));
    let holds = |at: &&_| cluster.script.disk(**at).peek(Column::Objects, &row).is_some();
    cluster.replicas.iter().filter(holds).count()
}

#[test]
fn history_135_versions_that_merge_to_nothing_leave_no_row() {
    let new_deadline = Command::expire(Expiry::After(600 * MINUTE));
    for commands in [[remove("a"), remove("b")], [Command::Delete, new_deadline]] {
        let mut cluster = after_split(commands);
        assert_eq!(rows_left(&cluster), 0);
        assert_eq!(
            cluster.run(cluster.replicas[0], Command::Members { kind: Kind::Set }),
            members(&[])
        );
    }
}

#[test]
fn versions_that_merge_to_a_value_stay() {
    let mut cluster = after_split([Command::Delete, add("c")]);
    assert_eq!(rows_left(&cluster), 3);
    assert_eq!(
        cluster.run(cluster.replicas[0], Command::Members { kind: Kind::Set }),
        members(&["c"])
    );
}

#[test]
fn the_home_merges_versions_that_are_too_long_for_the_sweep() {
    let mut cluster = Typed::of(Script::lockstep_with(3, 3, |options| {
        (options.settling_period, options.limits.value_bytes_max) = (10 * SECOND, 1 << 20);
    }));
    let members = (0..10_000).map(|number| number.to_string().into()).collect();
    cluster.run(cluster.replicas[0], Command::AddMembers { members });
    let new_deadline = Command::expire(Expiry::After(600 * MINUTE));
    let cluster = after_split_of(cluster, [Command::Delete, new_deadline]);
    assert_eq!(rows_left(&cluster), 0);
    assert!(cluster.replicas.iter().any(|at| cluster.script.counters(*at).merges_requested > 0));
}

#[test]
fn no_merge_is_asked_for_while_a_version_may_have_expired() {
    let mut cluster = Typed::of(Script::lockstep_with(4, 3, |options| {
        (options.settling_period, options.limits.value_bytes_max) = (10 * SECOND, 1 << 20);
    }));
    // Half of the clocks are ahead, so the cluster's time is in doubt by an hour.
    for at in &cluster.script.hosts()[..2] {
        cluster.script.set_clock_ahead(*at, 60 * MINUTE);
    }
    cluster.script.wait(MINUTE);
    let members = (0..10_000).map(|number| number.to_string().into()).collect();
    cluster.run(cluster.replicas[0], Command::AddMembers { members });
    let cluster =
        after_split_of(cluster, [Command::Delete, Command::expire(Expiry::After(MINUTE))]);
    assert_eq!(rows_left(&cluster), 3);
    assert!(cluster.replicas.iter().all(|at| cluster.script.counters(*at).merges_requested == 0));
}

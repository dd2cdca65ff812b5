//! The bound on the work of an update.

use dynamo_datatypes::CommandError::Postponed;
use dynamo_datatypes::Outcome::{Failed, Flag, Integer};
use dynamo_datatypes::*;

use crate::words::*;

const LENGTH: Command = Command::Length { kind: Kind::Hash };

fn writer(number: u64) -> Writer<'static> {
    let mut writer = Writer::new(Dot::new(ActorId(1), number), Hlc(number), at(1));
    writer.patches_above = 0;
    writer
}

fn increment(field: usize, by: i64) -> Command {
    Command::IncrementField { field: format!("{field:04}").into(), by }
}

fn counters(count: usize, by: i64) -> State {
    let mut state = State::default();
    state.update(writer(1), &Vec::from_iter((0..count).map(|field| increment(field, by))));
    state
}

/// A hash of 2,000 counters that is decoded and indexed, with its bytes.
fn in_use() -> (Collection, Bytes) {
    let (mut hash, bytes) = (Collection::default(), counters(2_000, 1).encode_patchable());
    hash.read(&bytes, at(1), &[LENGTH, LENGTH], None).unwrap();
    (hash, bytes)
}

#[test]
fn commands_beyond_the_budget_are_postponed_but_never_the_first() {
    let digests = [Command::Digest, Command::Digest];
    let outcomes = counters(100, 1).read_within(at(1), None, &digests, None, &Budget::new(0));
    assert!(matches!(outcomes[..], [Outcome::Value(_), Failed(Postponed)]));
}

#[test]
fn a_trial_passes_short_commands_on_a_collection_in_use_and_stops_before_long_ones() {
    let (mut hash, bytes) = in_use();
    let past = Command::expire(Expiry::At(WallTime(1)));
    let cases = [
        (increment(7, 1), true),
        (LENGTH, true),
        (Command::Fields, false),
        (Command::Delete, false),
        (Command::set("v"), false),
        (past, false),
        (Command::RandomFields { count: -100_000, seed: 1 }, false),
    ];
    for (command, is_short) in cases {
        let (trial, mut writer) = (Budget::trial(1_000), writer(2));
        writer.budget = Some(&trial);
        let commands = [increment(1, 1), command];
        let (_, version) = hash.update(&bytes, writer, &commands, |_| true).unwrap();
        assert_eq!((version.is_some(), trial.is_exceeded()), (is_short, !is_short), "{commands:?}");
        let first = [Command::GetFields { fields: vec!["0001".into()] }];
        let unchanged = [Outcome::Values(vec![Some("1".into())])];
        assert_eq!(hash.read(&bytes, at(1), &first, None).unwrap(), unchanged);
    }
}

#[test]
fn a_trial_decodes_nothing_that_is_too_long() {
    let (mut hash, trial) = (Collection::default(), Budget::trial(1_000));
    hash.read_within(&in_use().1, at(1), &[LENGTH], None, &trial).unwrap();
    assert_eq!((trial.is_exceeded(), trial.spent(), hash.memory()), (true, 0, 0));
}

#[test]
fn deleting_a_deleted_hash_costs_what_any_command_costs() {
    let mut state = counters(2_000, 1);
    state.update(writer(2), &[Command::Delete]);
    let (mut hash, bytes) = (Collection::default(), state.encode_patchable());
    hash.read(&bytes, at(1), &[LENGTH, LENGTH], None).unwrap();
    let (trial, mut writer) = (Budget::trial(2_000), writer(3));
    writer.budget = Some(&trial);
    let (applied, version) =
        hash.update(&bytes, writer, &vec![Command::Delete; 100], |_| true).unwrap();
    assert_eq!(applied.outcomes, vec![Flag(false); 100]);
    assert!(matches!(version.unwrap().bytes, NextBytes::Patch(_)));
}

#[test]
fn an_update_that_clears_a_hash_many_times_can_be_undone() {
    let (mut hash, bytes) = in_use();
    let commands = Vec::from_iter((0..5).flat_map(|field| [increment(field, 1), Command::Delete]));
    assert!(hash.update(&bytes, writer(2), &commands, |_| false).unwrap().1.is_none());
    let all = [LENGTH, Command::Digest];
    let outcomes = hash.read(&bytes, at(1), &all, None).unwrap();
    assert_eq!(outcomes, State::decode(&bytes).unwrap().read(at(1), &all));
    assert_eq!(outcomes[0], Integer(2_000));
}

#[test]
fn a_full_hash_of_long_counters_can_be_copied() {
    let mut writer = writer(2);
    writer.bytes_max = 100 * (4 + 32);
    let read = counters(100, i64::MIN).read(at(1), &[Command::Read]).remove(0);
    let Outcome::Snapshot(Some(Snapshot { contents, .. })) = read else { panic!("{read:?}") };
    let copy = Command::Replace { contents, expiry: Expiry::Never, only_if: None };
    assert_eq!(State::default().update(writer, &[copy]).outcomes, [Flag(true)]);
}

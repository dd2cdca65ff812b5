//! Increments and duplicate `SET`s that reach a key after it was given an expiry.

use dynamo_datatypes::Command::Delete;
use dynamo_datatypes::*;
use dynamo_types::RequestId;

use crate::words::*;

/// Runs an update as a store's replica would, in a new process.
fn update(state: &State, now: WallTime, commands: &[Command], has_read_quorum: bool) -> State {
    let mut writer = Writer::new(Dot::new(ActorId(now.0), 1), Hlc::at(now), now);
    // Updates within one second are runs of the same request.
    let request = RequestId((now.0 / 1_000_000).into());
    writer.generation = Writer::generation_of(request, commands, writer.dot);
    writer.limits_unseen_increments = has_read_quorum;
    let mut state = state.clone();
    state.update(writer, commands);
    state
}

fn run(state: &State, second: u64, commands: &[Command]) -> State {
    update(state, at(second), commands, true)
}

fn create(second: u64, commands: &[Command]) -> State {
    run(&State::default(), second, commands)
}

fn merged(mut state: State, other: &State) -> State {
    state.merge(other);
    state
}

/// Runs `earlier` at second 10, and `later` concurrently at second 11.
fn race(before: &[Command], earlier: &[Command], later: &[Command]) -> State {
    let before = create(9, before);
    merged(run(&before, 10, earlier), &run(&before, 11, later))
}

#[track_caller]
fn assert_reads(state: &State, second: u64, expected: Option<(&'static str, Option<u64>)>) {
    let snapshot = expected.map(|(text, until)| Snapshot {
        contents: Contents::String(text.into()),
        expires_at: until.map(at),
    });
    assert_eq!(state.read(at(second), &[Command::Read]), [Outcome::Snapshot(snapshot)]);
}

fn set_if_absent() -> Command {
    let (expiry, only_if) = (Some(after(5)), Some(Presence::Absent));
    Command::Set { value: "10".into(), expiry, only_if, returns_old: false }
}

#[test]
fn history_159_an_earlier_unseen_increment_expires_with_the_key() {
    let creations = [
        vec![set_for("10", 5)],
        vec![Delete, set_if_absent()],
        vec![Delete, Command::Append { value: "10".into() }, expire(5)],
        vec![incr(10), expire(5)],
        vec![Delete, incr(10), expire(5)],
    ];
    for before in [vec![], vec![Delete], vec![set_for("0", 90)]] {
        for creation in &creations {
            let state = race(&before, &[incr(1)], creation);
            assert_reads(&state, 11, Some(("11", Some(16))));
            assert_reads(&state, 16, None);
            assert_reads(&run(&state, 12, &[incr(1)]), 16, None);
        }
    }
}

#[test]
fn a_writer_without_a_quorum_does_not_end_an_established_counter() {
    for creation in [vec![set_if_absent()], vec![incr(10), expire(5)]] {
        let stray = update(&State::default(), at(11), &creation, false);
        assert_reads(&merged(stray, &create(10, &[incr(900)])), 16, Some(("900", None)));
    }
}

#[test]
fn an_increment_of_a_replaced_counter_does_not_impose_its_expiry() {
    for replacement in [vec![Command::set("10")], vec![Delete, incr(10)]] {
        let state = race(&[incr(5), expire(5)], &replacement, &[incr(1)]);
        assert_reads(&state, 15, Some(("10", None)));
    }
}

#[test]
fn a_rewrite_of_a_deleted_string_does_not_impose_its_expiry() {
    let append = Command::Append { value: "1".into() };
    let state = race(&[set_for("1", 5)], &[Delete, incr(900)], &[append]);
    assert_reads(&state, 14, Some(("900", None)));
}

#[test]
fn an_extension_of_a_limited_counter_beats_its_concurrent_increment() {
    let counter = create(10, &[incr(1)]);
    let extended = run(&merged(create(11, &[set_for("10", 5)]), &counter), 13, &[expire(50)]);
    assert_reads(&merged(extended, &run(&counter, 12, &[incr(1)])), 16, Some(("12", Some(63))));
}

#[test]
fn a_later_or_persistent_counter_keeps_its_own_expiry() {
    let later = race(&[], &[set_for("10", 5)], &[incr(7), expire(50)]);
    assert_reads(&later, 16, Some(("7", Some(61))));
    let persistent = [incr(7), expire(5), Command::expire(Expiry::Never)];
    assert_reads(&race(&[], &persistent, &[incr(1), expire(5)]), 16, Some(("7", None)));
}

#[test]
fn an_increment_after_the_merge_does_not_hinder_a_concurrent_extension() {
    let set = create(11, &[set_for("10", 5)]);
    let incremented = run(&merged(create(10, &[incr(100)]), &set), 12, &[incr(1)]);
    let state = merged(incremented, &run(&set, 13, &[expire(50)]));
    assert_reads(&state, 16, Some(("111", Some(63))));
}

#[test]
fn history_157_the_second_run_of_a_set_stays_expired_after_the_key_is_written_again() {
    let set = [Command::set("10")];
    let first = run(&run(&create(10, &set), 11, &[expire(1)]), 13, &[incr(1)]);
    // A `SET` that is a millisecond later may be another write, and must survive.
    for (micros_later, expected) in [(2, "1"), (1_000, "11")] {
        let second = update(&State::default(), WallTime(at(10).0 + micros_later), &set, true);
        assert_reads(&merged(second, &first), 13, Some((expected, None)));
    }
}

//! Single commands on one replica. The expected values are those of Redis 7.0.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::Duration;

use dynamo_datatypes::CommandError::*;
use dynamo_datatypes::Outcome::{Failed, Flag, Integer, Skipped};
use dynamo_datatypes::*;

use crate::words::*;

fn run(commands: &[Command]) -> Vec<Outcome> {
    Replica::new(ActorId(1)).run_all(at(10), commands)
}

fn last(commands: &[Command]) -> Outcome {
    run(commands).pop().unwrap()
}

fn writer(counter: u64) -> Writer<'static> {
    Writer::new(Dot::new(ActorId(1), counter), Hlc(counter), at(10))
}

#[test]
fn only_the_shortest_form_of_an_integer_is_a_counter() {
    for text in ["", " 1", "+1", "01", "-0", "1.0", "9223372036854775808"] {
        assert_eq!(last(&[Command::set(text), incr(1)]), Failed(NotInteger), "{text:?}");
    }
    let outcomes = run(&[
        Command::set("-9223372036854775808"),
        incr(-1),
        incr(i64::MAX),
        incr(i64::MAX),
        Command::Get,
    ]);
    assert_eq!(
        outcomes[1..],
        [Failed(Overflow), Integer(-1), Integer(i64::MAX - 1), value("9223372036854775806")]
    );
    assert_eq!(last(&[hset("f", "x"), hincr("f", 1)]), Failed(FieldNotInteger));
    assert_eq!(last(&[sadd("a"), incr(1)]), Failed(WrongKind));
    assert_eq!(last(&[incr(5), Command::Delete, incr(2)]), Integer(2));
}

#[test]
fn floats_add_up_with_a_mantissa_of_64_bits() {
    let sum = |a: &'static str, b: &'static str| {
        last(&[Command::set(a), Command::IncrementFloat { by: b.into() }])
    };
    for (a, b, wanted) in [
        ("0.1", "0.2", "0.3"),
        ("10.50", "0.1", "10.6"),
        ("5.0e3", "2.0e2", "5200"),
        ("5000", "0.1", "5000.10000000000000009"),
        ("1", "-1", "0"),
        ("-1e-30", "0", "0"),
        (".5", "-4.", "-3.5"),
        ("1e30", "1", "1000000000000000000024696061952"),
    ] {
        assert_eq!(sum(a, b), value(wanted), "{a} + {b}");
    }
    for bad in ["", " 1", "1 ", "nan", "1e", "1e5000", "1e-5000", "1e99999999999"] {
        assert_eq!(sum("1", bad), Failed(NotFloat), "{bad:?}");
    }
    assert_eq!(sum("1", "-inf"), Failed(SumNotFinite));
    assert_eq!(sum("1e4932", "1e4932"), Failed(SumNotFinite));
}

#[test]
fn parts_of_strings_are_read_and_written_and_keep_the_deadline() {
    for (start, end, wanted) in [
        (1, 2, "el"),
        (-3, -1, "llo"),
        (0, -99, "h"),
        (-1, -5, ""),
        (-98, -99, ""),
        (4, i64::MAX, "o"),
        (5, 9, ""),
    ] {
        assert_eq!(last(&[Command::set("hello"), Command::GetRange { start, end }]), value(wanted));
    }
    let write = |offset, value: &'static str| Command::SetRange { offset, value: value.into() };
    assert_eq!(run(&[write(3, ""), Command::Get]), [Integer(0), Outcome::Value(None)]);
    assert_eq!(last(&[write(u64::MAX, "x")]), Failed(TooLarge));
    let outcomes = run(&[
        incr(7),
        expire(5),
        write(2, "x"),
        Command::Append { value: "y".into() },
        Command::Get,
        Command::Describe,
    ]);
    let summary = Summary {
        kind: Kind::String,
        expires_at: Some(at(15)),
        expires_in: Some(Duration::from_secs(5)),
    };
    assert_eq!(
        outcomes[2..],
        [Integer(3), Integer(4), value("7\0xy"), Outcome::Summary(Some(summary))]
    );
}

#[test]
fn no_deadline_counts_as_the_greatest_and_a_past_one_deletes() {
    let compared = |seconds, comparison| Command::Expire {
        expiry: after(seconds),
        only_if: None,
        comparison: Some(comparison),
    };
    let commands = [
        sadd("a"),
        compared(5, Comparison::Greater),
        compared(5, Comparison::Less),
        expire_once(9),
        compared(5, Comparison::Greater),
        expire(0),
        expire(5),
    ];
    assert_eq!(run(&commands)[1..], [false, true, false, false, true, false].map(Flag));
}

#[test]
fn ranges_of_a_sorted_set_follow_score_then_member() {
    let members = |range, reverse, offset, limit| {
        let read = Command::Range { range, reverse, offset, limit };
        let Outcome::Scored(found) =
            last(&[zadd("c", 1), zadd("b", 2), zadd("a", 2), zadd("d", 3), read])
        else {
            panic!()
        };
        found.into_iter().map(|(member, _)| member).collect::<Vec<_>>()
    };
    let ranks = |start, stop| Range::Ranks { start, stop };
    assert_eq!(members(ranks(-99, 99), false, 0, None), words("c a b d"));
    assert_eq!(members(ranks(1, -2), true, 0, None), words("b a"));
    assert_eq!(members(ranks(0, -5), false, 0, None), words(""));
    assert_eq!(members(ranks(3, 1), false, 0, None), words(""));
    let above_one = Range::Scores { min: Excluded(1.into()), max: Unbounded };
    assert_eq!(members(above_one, true, 1, Some(1)), words("b"));
    let names = Range::Members { min: Included("a".into()), max: Excluded("c".into()) };
    assert_eq!(members(names, false, 0, None), words("a b"));
}

#[test]
fn the_flags_of_a_score_apply_to_each_member_in_turn() {
    let members =
        [("a", 1), ("a", 7), ("b", 2), ("b", 3)].map(|(m, s)| (m.into(), s.into())).to_vec();
    let greater = Command::SetScores {
        members,
        only_if: None,
        comparison: Some(Comparison::Greater),
        counts_changed: true,
    };
    assert_eq!(last(&[zadd("a", 5), greater]), Integer(3));
    let add = |by: f64| Command::IncrementScore {
        member: "a".into(),
        by: Score::new(by).unwrap(),
        only_if: None,
        comparison: None,
    };
    assert_eq!(last(&[add(f64::INFINITY), add(f64::NEG_INFINITY)]), Failed(ScoreNotNumber));
}

#[test]
fn a_seed_decides_which_members_are_drawn() {
    let drawn = |command| match last(&[sadd("a b c"), command]) {
        Outcome::Members(members) => members,
        other => panic!("{other:?}"),
    };
    let mut popped: Vec<_> =
        (0..20).flat_map(|seed| drawn(Command::PopMembers { count: 1, seed })).collect();
    popped.sort();
    popped.dedup();
    assert_eq!(popped, words("a b c"));
    assert_eq!(drawn(Command::RandomMembers { count: 9, seed: 1 }).len(), 3);
    assert_eq!(drawn(Command::RandomMembers { count: -9, seed: 1 }).len(), 9);
    assert_eq!(
        last(&[sadd("a"), Command::RandomMembers { count: i64::MIN, seed: 1 }]),
        Failed(ResultTooLarge)
    );
    assert_eq!(
        last(&[sadd("a"), Command::PopMembers { count: 5, seed: 1 }, Command::Read]),
        Outcome::Snapshot(None)
    );
}

#[test]
fn a_condition_skips_its_commands_and_no_others() {
    let only_if = |condition| Command::If { condition, commands: 1 };
    let exists = only_if(Condition::Key(Presence::Present));
    assert_eq!(
        run(&[exists.clone(), incr(1), incr(2), exists, incr(1)]),
        [Flag(false), Skipped, Integer(2), Flag(true), Integer(3)]
    );
    assert_eq!(last(&[sadd("a"), incr(1), only_if(Condition::Succeeded), expire(5)]), Skipped);
    assert_eq!(last(&[incr(4), only_if(Condition::Equals("4".into()))]), Flag(true));
    assert_eq!(last(&[set_for("a", 5), only_if(Condition::NeverExpires)]), Flag(false));
}

#[test]
fn an_export_restores_any_kind_over_any_other() {
    for write in [incr(3), sadd("a b"), hincr("f", 2), zadd("m", 1)] {
        let Outcome::Snapshot(Some(saved)) = last(&[write, expire(9), Command::Read]) else {
            panic!()
        };
        let (contents, expiry) = (saved.contents.clone(), Expiry::At(saved.expires_at.unwrap()));
        let restore = Command::Replace { contents, expiry, only_if: None };
        assert_eq!(
            last(&[hincr("old", 1), restore.clone(), restore, Command::Read]),
            Outcome::Snapshot(Some(saved))
        );
    }
}

#[test]
fn only_a_command_that_grows_a_full_value_fails() {
    let mut state = State::default();
    state.update(writer(1), &[sadd("a b c d")]);
    let (before, mut small) = (state.clone(), writer(2));
    small.bytes_max = 40;
    assert!(!state.update(small, &[sadd("a e")]).has_changed);
    assert_eq!(state, before);
    let commands = [sadd("e"), sadd("a"), remove(Kind::Set, "a b c"), sadd("e")];
    assert_eq!(
        state.update(small, &commands).outcomes,
        [Failed(TooLarge), Integer(0), Integer(3), Integer(1)]
    );
}

#[test]
fn a_removal_adds_nothing_and_an_increment_does() {
    let mut state = State::default();
    state.update(writer(1), &[hincr("a", 1), hset("b", "x")]);
    for (command, adds) in [
        (remove(Kind::Hash, "b"), false),
        (Command::Delete, false),
        (hincr("a", 1), true),
        (hset("b", "y"), true),
    ] {
        let mut next = state.clone();
        next.update(writer(2), &[command]);
        assert_eq!(next.adds_nothing_to(&state), !adds);
    }
}

#[test]
fn commands_beyond_a_full_reply_are_postponed_but_never_without_their_condition() {
    let large = Command::set(vec![0; 6 << 20]);
    let outcomes =
        run(&[large.clone(), Command::Get, Command::Get, Command::GetAndDelete, incr(1)]);
    assert_eq!(outcomes[3..], [Failed(Postponed), Failed(Postponed)]);
    let guard = Command::If { condition: Condition::Succeeded, commands: 2 };
    let outcomes =
        run(&[large, Command::Get, Command::Get, guard, Command::Get, Command::Delete, incr(1)]);
    assert_eq!(outcomes[4..], [Failed(ResultTooLarge), Failed(ResultTooLarge), Failed(Postponed)]);
}

#[test]
fn a_partial_state_takes_additions_and_reads_only_what_it_knows() {
    let mut partial = writer(1);
    partial.is_partial = true;
    let commands = [Command::Get, incr(1), Command::Get, expire(5), expire(0), Command::Delete];
    let wanted = [
        Failed(Unavailable),
        Integer(1),
        value("1"),
        Flag(true),
        Failed(Unavailable),
        Failed(Unavailable),
    ];
    assert_eq!(State::default().update(partial, &commands).outcomes, wanted);
}

#[test]
fn a_repeated_update_is_answered_from_the_present_value() {
    let mut replica = Replica::new(ActorId(1));
    replica.run_all(at(10), &[incr(5), incr(2)]);
    let again = replica.state().read(at(10), &[incr(5), Command::GetAndDelete]);
    assert_eq!(again, [Integer(7), Failed(ResultLost)]);
}

#[test]
fn a_repeat_confirms_only_the_writes_that_the_value_shows() {
    let repeat = |before: &[Command], commands: &[Command]| {
        let (mut state, mut small) = (State::default(), writer(2));
        small.bytes_max = 40;
        state.update(writer(1), before);
        state.update(small, commands);
        #[expect(deprecated, reason = "programs written against 0.1.3 call it")]
        state.confirm(at(11), commands)
    };
    let lost = || Failed(ResultLost);
    let too_large = hset("f", "a value that is far beyond the limit");
    let commands = [too_large, remove(Kind::Hash, "g")];
    assert_eq!(repeat(&[hset("g", "1")], &commands), [lost(), Integer(1)]);
    assert_eq!(repeat(&[incr(i64::MAX)], &[incr(1), expire(60)]), [lost(), Flag(true)]);
    assert_eq!(repeat(&[], &[incr(1), Command::Get]), [Integer(1), value("1")]);
    assert_eq!(repeat(&[set_for("a", 9)], &[expire_once(60)]), [lost()]);
    let only_if = Some(Presence::Absent);
    let once = Command::Set { value: "a".into(), expiry: None, only_if, returns_old: false };
    assert_eq!(repeat(&[], &[once, Command::Delete]), [lost(), Flag(true)]);
    let session = [set_for("a", 30), Command::Delete, set_for("b", 30), expire(60), expire(60)];
    assert_eq!(repeat(&[], &session), [true; 5].map(Flag));

    let mut state = State::default();
    state.update(writer(1), &[Command::set("a")]);
    assert_eq!(state.read(at(10), &[sadd("a")]), [lost()], "it may have run before the SET");
}

#[test]
fn an_update_without_effect_is_stored_on_request_unless_it_fails_or_knows_nothing() {
    let is_stored = |is_partial, command| {
        let mut writer = writer(1);
        (writer.stores_unchanged, writer.is_partial, writer.bytes_max) = (true, is_partial, 1);
        State::default().update(writer, &[command]).has_changed
    };
    let only_if = Some(Presence::Present);
    let again = Command::Set { value: "a".into(), expiry: None, only_if, returns_old: false };
    assert!(is_stored(false, again.clone()) && is_stored(false, remove(Kind::Set, "a")));
    assert!(!is_stored(true, again) && !is_stored(false, sadd("a")));
}

/// Runs commands as a new run, under a limit that ten counters fill. Returns whether none failed.
fn fits(state: &mut State, counter: u64, settled: &DotSet, commands: &[Command]) -> bool {
    let mut writer = writer(counter);
    (writer.bytes_max, writer.settled) = (330, Some(settled));
    !state.update(writer, commands).outcomes.contains(&Failed(TooLarge))
}

fn ten_counters() -> Vec<Command> {
    "0 1 2 3 4 5 6 7 8 9".split(' ').map(|field| hincr(field, 1)).collect()
}

#[test]
fn a_full_hash_of_counters_takes_increments_after_any_number_of_restarts() {
    let (mut state, mut settled) = (State::default(), DotSet::new());
    for run in 1..=50 {
        assert!(fits(&mut state, run, &settled, &ten_counters()), "run {run}");
        settled.insert(Dot::new(ActorId(1), run));
        assert!(state.entries() < 80, "run {run} keeps {} entries", state.entries());
    }
    assert!(!fits(&mut state, 51, &settled, &[hincr("a", 1)]));
    let read = Command::GetFields { fields: words("7") };
    assert_eq!(state.read(at(10), &[read]), [Outcome::Values(vec![Some("50".into())])]);
}

#[test]
fn a_field_that_was_set_and_then_incremented_counts_as_one_counter() {
    // A restore writes counters as plain fields. From 513 parts on, a long update uses the index.
    for count in [10, 600] {
        let fields = Vec::from_iter((0..count).map(|field| &*format!("{field:03}").leak()));
        let sets = Vec::from_iter(fields[2..].iter().map(|field| hset(field, "7")));
        let increments = Vec::from_iter(fields.iter().rev().map(|field| hincr(field, 1)));
        let (last, others) = increments.split_last().unwrap();
        let mut state = State::default();
        let mut exceeded = |run, commands: &[Command]| {
            let mut writer = writer(run);
            writer.bytes_max = count * (3 + 32);
            state.update(writer, commands).exceeded
        };
        assert_eq!(exceeded(1, &sets), None);
        assert_eq!(exceeded(2, others), None);
        assert_eq!(exceeded(3, std::slice::from_ref(last)), None);
        assert_eq!(exceeded(4, &[hset("a", "")]), Some(TooLarge));
    }
}

#[test]
fn removed_counters_make_room_at_once_and_pile_up_only_within_a_bound() {
    let (mut state, none) = (State::default(), DotSet::new());
    assert!(fits(&mut state, 1, &none, &ten_counters()));
    assert!(fits(&mut state, 2, &none, &[remove(Kind::Hash, "0"), hset("a", "x")]));
    let refill = [vec![Command::Delete], ten_counters()].concat();
    let refused = (3..10).find(|run| !fits(&mut state, *run, &none, &refill));
    assert_eq!(refused, Some(8));
    let settled = (1..=8).map(|run| Dot::new(ActorId(1), run)).collect();
    assert!(fits(&mut state, 9, &settled, &ten_counters()));
}

#[test]
fn ranks_counts_and_ranges_agree_with_the_whole_sorted_set() {
    let (mut one, mut other) = (Replica::new(ActorId(1)), Replica::new(ActorId(2)));
    one.run_all(at(1), &[zadd("a", 3), zadd("b", 1), zadd("c", 3), zadd("d", 9), zadd("e", 0)]);
    other.run_all(at(2), &[zadd("d", 2), zadd("f", 1)]);
    one.merge(other.state());
    let mut read = |command| one.run(at(3), command);
    let Outcome::Snapshot(Some(Snapshot { contents: Contents::SortedSet(mut all), .. })) =
        read(Command::Read)
    else {
        panic!()
    };
    for reverse in [false, true] {
        for (start, (member, _)) in all.iter().enumerate() {
            let rank = read(Command::Rank { member: member.clone(), reverse });
            assert_eq!(rank, Outcome::Rank(Some(start as u64)));
            for stop in start..all.len() {
                let [first, last] = [start, stop].map(|place| i64::try_from(place).unwrap());
                let range = Range::Ranks { start: first, stop: last };
                let count = read(Command::CountRange { range: range.clone() });
                assert_eq!(count, Integer(last - first + 1));
                let found = read(Command::Range { range, reverse, offset: 0, limit: None });
                assert_eq!(found, Outcome::Scored(all[start..=stop].to_vec()));
            }
        }
        all.reverse();
    }
}

#[test]
fn a_few_members_of_a_large_value_hold_no_memory_for_the_others() {
    let names = || (0..1000).map(|number| Bytes::from(number.to_string()));
    let [mut set, mut hash, mut sorted] = [1, 2, 3].map(|actor| Replica::new(ActorId(actor)));
    set.run(at(1), Command::AddMembers { members: names().collect() });
    let fields = names().map(|name| (name, Bytes::new())).collect();
    hash.run(at(1), Command::SetFields { fields, only_if: None });
    let members = names().map(|name| (name, 1.into())).collect();
    let (only_if, comparison) = (None, None);
    sorted.run(at(1), Command::SetScores { members, only_if, comparison, counts_changed: false });
    let range = Range::Ranks { start: 0, stop: 1 };
    for outcome in [
        set.run(at(1), Command::RandomMembers { count: 2, seed: 1 }),
        set.run(at(1), Command::RandomMembers { count: -2, seed: 1 }),
        set.run(at(1), Command::PopMembers { count: 2, seed: 1 }),
        hash.run(at(1), Command::RandomFields { count: 2, seed: 1 }),
        sorted.run(at(1), Command::Range { range, reverse: false, offset: 0, limit: None }),
    ] {
        let (length, capacity) = match &outcome {
            Outcome::Members(list) => (list.len(), list.capacity()),
            Outcome::Fields(list) => (list.len(), list.capacity()),
            Outcome::Scored(list) => (list.len(), list.capacity()),
            other => panic!("{other:?}"),
        };
        assert!(length == 2 && capacity <= 4, "room for {capacity} in {outcome:?}");
    }
}

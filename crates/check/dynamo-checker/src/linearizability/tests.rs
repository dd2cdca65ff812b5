//! Examples hold the model to its meaning, and brute force holds the search to the model.

use dynamo_types::Instant;
use proptest::prelude::*;

use super::Action::{Delete, Increment, Put, Read, Renew};
use super::Condition::{Absent, Always, Present, Value, Version};
use super::model::State;
use super::*;

fn unknown(at: u64, action: Action, condition: Condition) -> Call {
    Call::new(0, Instant(at), action, condition)
}

/// A call that takes 5 ns.
fn done(at: u64, action: Action, condition: Condition, shown: Shown) -> Call {
    Call { end: End::done(Instant(at + 5), shown), ..unknown(at, action, condition) }
}

fn failed(at: u64, action: Action, condition: Condition) -> Call {
    Call {
        end: End::condition_failed(Instant(at + 5), Shown::Nothing),
        ..unknown(at, action, condition)
    }
}

fn put(value: u64) -> Action {
    Put(value, Life::Endless)
}

fn write(at: u64, action: Action, condition: Condition) -> Call {
    done(at, action, condition, Shown::Nothing)
}

fn numbered(at: u64, action: Action, condition: Condition, version: u64) -> Call {
    done(at, action, condition, Shown::of_version(Some(version)))
}

fn read(at: u64, value: Option<u64>) -> Call {
    done(at, Read, Always, Shown::of_value(value))
}

fn passes(calls: &[Call]) -> bool {
    match check(calls) {
        Ok(_) => true,
        Err(Finding::NotLinearizable(_)) => false,
        Err(undecided) => panic!("{undecided}"),
    }
}

#[test]
fn a_lock_has_one_holder() {
    let first = write(0, put(1), Absent);
    assert_eq!(check(&[first, failed(1, put(2), Absent)]), Ok(2));
    assert!(passes(&[first, write(10, Delete, Value(1)), write(9, put(2), Absent)]));
    assert!(!passes(&[first, write(10, Delete, Value(2))]));
    assert!(!passes(&[first, failed(10, Delete, Present)]));
    assert!(!passes(&[failed(0, put(1), Absent)]));
    let finding = check(&[first, write(1, put(2), Absent)]).unwrap_err().to_string();
    for part in ["the key was 1,", "puts 1 if absent: done", "puts 2 if absent: done"] {
        assert!(finding.contains(part), "{finding}");
    }
}

#[test]
fn only_a_concurrent_read_may_miss_a_write() {
    assert!(passes(&[write(0, put(1), Always), read(5, None)]));
    assert!(!passes(&[write(0, put(1), Always), read(6, None)]));
}

#[test]
fn an_unknown_outcome_takes_effect_at_most_once_and_a_refusal_never() {
    let lost = unknown(10, put(1), Always);
    assert!(passes(&[lost, read(20, None)]));
    assert!(passes(&[lost, read(20, None), read(900, Some(1))]));
    assert!(!passes(&[lost, read(0, Some(1))]));
    assert!(!passes(&[lost, read(20, Some(1)), write(30, Delete, Always), read(40, Some(1))]));
    assert!(!passes(&[lost, write(20, Delete, Present), write(30, Delete, Present)]));
    assert!(!passes(&[Call { end: End::Refused, ..lost }, read(20, Some(1))]));
}

#[test]
fn the_search_saves_the_unknown_outcome_that_a_later_answer_needs() {
    // Either put explains the first delete. Only the mortal one explains what follows.
    for (mortal, endless) in [(Absent, Always), (Always, Absent)] {
        let mut calls =
            vec![unknown(0, Put(1, Life::UNCERTAIN), mortal), unknown(0, put(2), endless)];
        calls.extend([write(10, Delete, Present), failed(20, put(3), Absent), read(30, None)]);
        assert!(passes(&calls));
        calls.push(write(40, Delete, Present));
        assert!(!passes(&calls));
    }
}

#[test]
fn versions_grow_even_across_a_delete_and_match_once() {
    let (first, delete) = (numbered(0, put(1), Always, 7), write(10, Delete, Version(7)));
    assert!(passes(&[first, delete, numbered(20, put(2), Absent, 9)]));
    assert!(!passes(&[first, delete, numbered(20, put(2), Absent, 7)]));
    assert!(!passes(&[first, delete, write(10, put(2), Version(7))]));
    assert!(!passes(&[first, failed(10, Delete, Version(7))]));
    let later = numbered(20, Read, Always, 8);
    assert!(!passes(&[first, later]));
    assert!(passes(&[first, unknown(10, Renew(Life::UNCERTAIN), Present), later]));
}

#[test]
fn a_value_expires_neither_early_nor_twice() {
    let until = |at| Life::AtLeastUntil(Instant(at));
    let lease = write(0, Put(1, until(50)), Always);
    assert!(passes(&[lease, read(45, None)]) && passes(&[lease, read(90, Some(1))]));
    assert!(!passes(&[lease, read(44, None)]));
    assert!(!passes(&[lease, read(60, None), read(70, Some(1))]));
    assert!(!passes(&[lease, write(10, Renew(until(80)), Present), read(60, None)]));
    assert!(!passes(&[lease, write(10, Renew(until(20)), Present), read(30, None)]));
}

#[test]
fn each_increment_counts_once() {
    let sum = |at, sum| done(at, Increment, Always, Shown::of_value(Some(sum)));
    let lost = unknown(0, Increment, Always);
    assert!(passes(&[sum(0, 2), sum(1, 1), lost, sum(10, 4)]));
    assert!(!passes(&[sum(0, 1), sum(1, 1)]));
    assert!(!passes(&[sum(0, 1), lost, sum(10, 4)]));
}

#[test]
fn a_history_that_the_search_cannot_judge_fails() {
    let calls: Vec<_> = (1..8).map(|value| write(0, put(value), Always)).collect();
    assert!(passes(&calls));
    let backwards = Call { invoked: Instant(9), ..read(0, None) };
    for result in [check_within(&calls, 100), check(&[read(0, None); 129]), check(&[backwards])] {
        assert!(matches!(result, Err(Finding::Undecided(_))), "{result:?}");
    }
}

struct Dice(blake3::OutputReader);

impl Dice {
    fn new(seed: u64) -> Self {
        Self(blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof())
    }

    fn below(&mut self, bound: u64) -> u64 {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        u64::from_le_bytes(bytes) % bound
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Workload {
    Objects,
    Strings,
    Counter,
    /// All actions, with values that repeat.
    Mixed,
}

const WORKLOADS: [Workload; 4] =
    [Workload::Objects, Workload::Strings, Workload::Counter, Workload::Mixed];

/// What about five concurrent clients see of a correct store, which shares no code with the model.
fn history(dice: &mut Dice, workload: Workload, length: u64, unknown_one_in: u64) -> Vec<Call> {
    let mut key: Option<(u64, u64, Life)> = None;
    let mut calls = Vec::new();
    for number in 3..3 + length {
        let now = 10 * number;
        let (value, version, _) = key.unwrap_or((1, 1, Life::Endless));
        key = key.filter(|(.., life)| *life > Life::AtLeastUntil(Instant(now)));
        let life = dice.pick(&[Life::Endless, Life::AtLeastUntil(Instant(now + 25))]);
        let (new, small) = (Put(number, life), Put(dice.below(5), life));
        let (actions, conditions): (&[_], &[_]) = match workload {
            Workload::Objects => (
                &[Read, new, new, Delete, Renew(life)],
                &[Always, Absent, Present, Version(version)],
            ),
            Workload::Strings => {
                (&[Read, new, new, Delete], &[Always, Absent, Present, Value(value)])
            }
            Workload::Counter => (&[Read, Increment], &[Always]),
            Workload::Mixed => (
                &[Read, small, Delete, Renew(life), Increment],
                &[Always, Absent, Value(value), Version(version)],
            ),
        };
        let action = dice.pick(actions);
        let condition = if action == Read { Always } else { dice.pick(conditions) };
        let has_held = condition == Always || (condition == Absent) == key.is_none();
        let is_unknown = dice.below(unknown_one_in) == 0;
        if has_held && !(is_unknown && dice.below(2) == 0) {
            key = match action {
                Read => key,
                Put(value, life) => Some((value, number, life)),
                Delete => None,
                Renew(life) => {
                    key.map(|old| if life > old.2 { (old.0, number, life) } else { old })
                }
                Increment => {
                    Some(key.map_or((1, number, Life::Endless), |old| (old.0 + 1, number, old.2)))
                }
            };
        }
        let has_value = matches!(action, Read | Increment);
        let has_version =
            workload == Workload::Objects || (workload == Workload::Mixed && dice.below(2) == 0);
        let shown = match key {
            _ if !has_value && !has_version => Shown::Nothing,
            None => Shown::Absent,
            Some((value, version, _)) => Shown::Present {
                value: has_value.then_some(value),
                version: has_version.then_some(version),
            },
        };
        let mut call = unknown(now - dice.below(30), action, condition);
        if !is_unknown {
            call.end = End::Answered(Answer { at: Instant(now + dice.below(60)), has_held, shown });
        }
        calls.push(call);
    }
    calls
}

#[test]
fn long_histories_with_hundreds_of_unknown_outcomes_are_judged() {
    for workload in [Workload::Objects, Workload::Strings, Workload::Counter] {
        let mut calls = history(&mut Dice::new(1), workload, 4_000, 10);
        assert!(calls.iter().filter(|call| call.end == End::Unknown).count() > 300);
        assert!(passes(&calls), "{workload:?}");
        let stale = calls.iter().find_map(Call::found_value).unwrap();
        calls.push(read(39_000, Some(stale)));
        assert!(!passes(&calls), "{workload:?}");
    }
}

/// Tries every order of the calls, with every choice of unknown outcomes and expiries.
fn brute_force(state: State, calls: &[Call]) -> bool {
    let Some(now) = calls.iter().filter_map(Call::answer).map(|answer| answer.at).min() else {
        return true;
    };
    let can_go_first = |index: usize| {
        let mut rest = calls.to_vec();
        let mut call = rest.remove(index);
        if let (End::Unknown, Put(_, life) | Renew(life)) = (call.end, &mut call.action)
            && *life != Life::Endless
        {
            *life = Life::UNCERTAIN;
        }
        call.invoked <= now
            && call.end != End::Refused
            && state.after(&call).into_iter().flatten().any(|next| brute_force(next, &rest))
    };
    (0..calls.len()).any(can_go_first)
        || state.expired(now).is_some_and(|next| brute_force(next, calls))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_search_agrees_with_brute_force(seed: u64) {
        let mut dice = Dice::new(seed);
        let workload = dice.pick(&WORKLOADS);
        let mut calls = history(&mut dice, workload, 8, 3);
        prop_assert!(passes(&calls), "{calls:#?}");
        // Calls of another history spoil this one, step by step.
        let other = history(&mut dice, workload, 8, 3);
        for _ in 0..3 {
            let call = dice.pick(&other);
            calls[dice.below(8) as usize] = dice.pick(&[call, call, Call { end: End::Refused, ..call }]);
            prop_assert_eq!(passes(&calls), brute_force(State::default(), &calls), "{:#?}", calls);
        }
    }
}

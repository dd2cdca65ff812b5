//! Prepares a history for the search. Unknown outcomes never end, so each would double its cost:
//! - A put whose value a client has seen gets that client's answer as its end.
//! - The others form pools of calls that no answer can tell apart. The search only counts them.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_types::Instant;

use super::call::{Action, Call, Condition, End, Life, Shown};

/// The search has one bit for each call that awaits its answer.
const OPEN_CALLS_MAX: u32 = u128::BITS;

/// What happens to the call with an index. At one instant, calls begin before others end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    JoinsPool(usize),
    Begins(usize),
    Ends(usize),
}

#[derive(Debug)]
pub(super) struct Plan {
    /// The caller's calls in the same order, with those of unknown outcome rewritten.
    pub(super) calls: Vec<Call>,
    pub(super) events: Vec<(Instant, Event)>,
    /// The values that only one put can produce. Once replaced, they never return.
    pub(super) unique: BTreeSet<u64>,
    /// Whether the key is a counter that nothing sets back.
    pub(super) only_grows: bool,
}

impl Plan {
    /// Fails with the reason why the search cannot take this history.
    pub(super) fn new(calls: &[Call]) -> Result<Self, String> {
        let writes = calls.iter().filter(|call| call.end != End::Refused && !call.only_reads());
        let actions: Vec<Action> = writes.map(|call| call.action).collect();
        let increments = actions.iter().filter(|action| **action == Action::Increment).count();
        let unique = unique_values(&actions, increments as u64);
        let mut calls = calls.to_vec();
        rewrite_unknown(&mut calls, &unique, increments as u64);
        let events = events(&calls)?;
        Ok(Self { calls, events, unique, only_grows: increments == actions.len() })
    }

    /// Whether the effect of `call` makes its condition false for ever.
    pub(super) fn cannot_repeat(&self, call: &Call) -> bool {
        match (call.condition, call.action) {
            (Condition::Version(_), _) => true,
            (Condition::Value(value), Action::Put(..) | Action::Delete) => {
                self.unique.contains(&value)
            }
            _ => false,
        }
    }
}

fn unique_values(actions: &[Action], increments: u64) -> BTreeSet<u64> {
    let mut puts = BTreeMap::<u64, u32>::new();
    for action in actions {
        if let Action::Put(value, _) = action {
            *puts.entry(*value).or_default() += 1;
        }
    }
    // Increments can reach a value from the next lower one, or from an absent key.
    let lower = [0].into_iter().chain(puts.keys().copied());
    let pairs = puts.iter().zip(lower);
    let unique = pairs.filter(|&((value, count), lower)| *count == 1 && value - lower > increments);
    unique.map(|((value, _), _)| *value).collect()
}

fn rewrite_unknown(calls: &mut [Call], unique: &BTreeSet<u64>, increments: u64) {
    let mut named = BTreeSet::new();
    let mut first_found = BTreeMap::new();
    for call in &*calls {
        named.extend(call.shown().0);
        if let Condition::Value(value) = call.condition {
            named.insert(value);
        }
        if let (Some(value), Some(answer)) = (call.found_value(), call.answer()) {
            let first = first_found.entry(value).or_insert(answer.at);
            *first = answer.at.min(*first);
        }
    }
    let unpromised = |life| if life == Life::Endless { life } else { Life::UNCERTAIN };
    // One value stands for all that no call names.
    let mut unnamed = None;
    for call in calls.iter_mut().filter(|call| call.end == End::Unknown) {
        match &mut call.action {
            Action::Put(value, life) => {
                *life = unpromised(*life);
                let found = first_found.get(value).filter(|at| **at >= call.invoked);
                if let Some(at) = found.filter(|_| unique.contains(value)) {
                    call.end = End::done(*at, Shown::Nothing);
                } else if named.range(*value..=value.saturating_add(increments)).next().is_none() {
                    *value = *unnamed.get_or_insert(*value);
                }
            }
            Action::Renew(life) => *life = unpromised(*life),
            Action::Delete if call.condition == Condition::Always => {
                call.condition = Condition::Present
            }
            Action::Read | Action::Delete | Action::Increment => {}
        }
    }
}

fn events(calls: &[Call]) -> Result<Vec<(Instant, Event)>, String> {
    let mut events = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        match call.end {
            End::Answered(answer) if answer.at < call.invoked => {
                return Err(format!("a call ends before it begins: {call}"));
            }
            End::Answered(answer) => {
                events.extend([
                    (call.invoked, Event::Begins(index)),
                    (answer.at, Event::Ends(index)),
                ]);
            }
            End::Unknown if !call.only_reads() => {
                events.push((call.invoked, Event::JoinsPool(index)))
            }
            End::Unknown | End::Refused => {}
        }
    }
    events.sort_unstable();
    let mut open = 0;
    for (_, event) in &events {
        match event {
            Event::Begins(index) if open == OPEN_CALLS_MAX => {
                return Err(format!("more than {open} calls are concurrent: {}", calls[*index]));
            }
            Event::Begins(_) => open += 1,
            Event::Ends(_) => open -= 1,
            Event::JoinsPool(_) => {}
        }
    }
    Ok(events)
}

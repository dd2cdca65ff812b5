//! Compares the replies for a key that has a single client with a model of its value and expiry.
//!
//! The client waits for each reply, and then for longer than the nodes' clock skew. Acknowledged
//! writes must apply once and in order, failed writes never, and writes with an unknown outcome at
//! most once, at any later time. The model tracks every state that these rules allow. It sees only
//! requests, replies and the client's clock, so no timestamp of a node can justify a lost write.
//!
//! Outside linearizable buckets, replies may alternate between including and omitting an unknown write
//! until repair. In a run with a fault, `DEL` may also return 0 for a key that it deleted.

use core::time::Duration;
use std::collections::BTreeSet;

use dynamo_types::Instant;

/// The most writes with an unknown outcome in one history. The number of states grows with the
/// factorial of this number, so a client that reaches it must continue with another key.
pub const UNKNOWN_WRITES_MAX: usize = 4;

/// What the client asks for. Values are integers, so that any value can be incremented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A get or `GET`; returns [`Output::Value`].
    Get,
    /// `TTL`; returns [`Output::TimeToLive`], or `Output::Value(None)` for an absent key.
    TimeToLive,
    /// A put or `SET`, with an optional time to live; returns [`Output::Done`].
    Set(i64, Option<Duration>),
    /// A put with `If-None-Match: *`, or `SET NX`; returns [`Output::Flag`].
    SetIfAbsent(i64),
    /// A delete, which returns [`Output::Done`], or `DEL`, which returns [`Output::Flag`].
    Delete,
    /// `INCR`; returns the new [`Output::Value`].
    Increment,
    /// `EXPIRE`; returns [`Output::Flag`].
    Expire(Duration),
}

impl Operation {
    /// Whether the operation can change the key.
    #[must_use]
    pub fn is_write(self) -> bool {
        !matches!(self, Self::Get | Self::TimeToLive)
    }
}

/// What the client learns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// The write was acknowledged without a result.
    Done,
    /// Whether the write changed the key.
    Flag(bool),
    /// The value, or `None` if the key is absent.
    Value(Option<i64>),
    /// The remaining lifetime of an existing key, or `None` if it never expires.
    TimeToLive(Option<Duration>),
    /// The request had no effect.
    Failed,
    /// The request may have taken effect, or may do so later.
    Unknown,
}

/// One request and its reply.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    /// The request.
    pub operation: Operation,
    /// The reply.
    pub output: Output,
    /// When the client sent the request.
    pub sent: Instant,
    /// When the reply arrived, or the client stopped waiting.
    pub ended: Instant,
}

impl Call {
    /// Whether the call counts towards [`UNKNOWN_WRITES_MAX`].
    #[must_use]
    pub fn is_unknown_write(&self) -> bool {
        self.output == Output::Unknown && self.operation.is_write()
    }
}

/// What the key's bucket guarantees in a run.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// Until this time, replies may alternate between including and omitting a write with an unknown
    /// outcome. Use the end of repair, or [`Instant::ZERO`] for a linearizable bucket.
    pub consistent_from: Instant,
    /// Whether `DEL` may return 0 for a key that it deleted, as it can after a failover.
    pub delete_may_lose_count: bool,
    /// How far an expiry may be off, because of clock skew and the rounding of `TTL`.
    pub expiry_tolerance: Duration,
}

/// Why a history does not pass.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// No permitted state explains a reply.
    #[error("call {index} returned {output:?}, but the key was {expected}")]
    WrongReply {
        /// The call's position in the history, from 0.
        index: usize,
        /// The reply.
        output: Output,
        /// The possible states before the call, as text.
        expected: String,
    },
    /// The history is too ambiguous to check.
    #[error("more than {UNKNOWN_WRITES_MAX} writes have an unknown outcome")]
    TooManyUnknownWrites,
}

/// Checks the calls for a key that was absent at first. Returns the number of replies compared.
///
/// # Errors
/// At the first reply that the model cannot produce, or if too many outcomes are unknown.
pub fn check(calls: &[Call], rules: &Rules) -> Result<u64, Violation> {
    let mut states = BTreeSet::from([State { entry: None, applied: 0 }]);
    let (mut unknown, mut compared) = (Vec::new(), 0);
    for (index, call) in calls.iter().enumerate() {
        if call.is_unknown_write() {
            if unknown.len() == UNKNOWN_WRITES_MAX {
                return Err(Violation::TooManyUnknownWrites);
            }
            unknown.push(*call);
        }
        if matches!(call.output, Output::Failed | Output::Unknown) {
            continue;
        }
        states = states_during(call, states, &unknown, rules);
        let matching = states.iter().filter(|state| explains(state.entry, call, rules));
        let Some(observed) = matching.map(|state| state.applied).reduce(|all, one| all & one)
        else {
            let expected = describe(&states, call.sent);
            return Err(Violation::WrongReply { index, output: call.output, expected });
        };
        let has_written = call.operation.is_write() && call.output != Output::Flag(false);
        if unknown.is_empty() || call.sent >= rules.consistent_from {
            states.retain(|state| explains(state.entry, call, rules));
        } else if has_written {
            // An unknown write may be on a single replica, so a read proves nothing about later
            // replies. A write that has built on it, however, takes it to a quorum.
            states.retain(|state| state.applied & observed == observed);
        }
        if has_written || call.operation == Operation::Delete {
            let after = |state: State| State { entry: apply(state.entry, call, rules), ..state };
            states = states.into_iter().map(after).collect();
        }
        compared += 1;
    }
    Ok(compared)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    entry: Option<Entry>,
    /// One bit for each unknown write that has taken effect.
    applied: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    value: i64,
    /// The earliest and the latest time at which the value may expire.
    expiry: Option<(Instant, Instant)>,
}

/// The states that a call can find, after any sequence of expiries and unknown writes.
fn states_during(
    call: &Call,
    mut states: BTreeSet<State>,
    unknown: &[Call],
    rules: &Rules,
) -> BTreeSet<State> {
    let expiry = |state: &State| state.entry.and_then(|entry| entry.expiry);
    let mut unexplored: Vec<State> = states.iter().copied().collect();
    while let Some(state) = unexplored.pop() {
        let pending = unknown.iter().enumerate().filter(|(bit, _)| state.applied & (1 << bit) == 0);
        let written = pending.map(|(bit, write)| State {
            entry: apply(state.entry, &Call { ended: call.ended, ..*write }, rules),
            applied: state.applied | (1 << bit),
        });
        let may_expire = expiry(&state).is_some_and(|(earliest, _)| earliest <= call.ended);
        let expired = may_expire.then_some(State { entry: None, ..state });
        unexplored.extend(written.chain(expired).filter(|next| states.insert(*next)));
    }
    states.retain(|state| expiry(state).is_none_or(|(_, latest)| call.sent <= latest));
    states
}

fn apply(entry: Option<Entry>, call: &Call, rules: &Rules) -> Option<Entry> {
    let expiry = |lifetime: Duration| {
        let tolerance = rules.expiry_tolerance;
        (call.sent + lifetime.saturating_sub(tolerance), call.ended + lifetime + tolerance)
    };
    match call.operation {
        Operation::Get | Operation::TimeToLive => entry,
        Operation::Set(value, lifetime) => Some(Entry { value, expiry: lifetime.map(expiry) }),
        Operation::SetIfAbsent(value) => entry.or(Some(Entry { value, expiry: None })),
        Operation::Delete => None,
        Operation::Increment => {
            let old = entry.unwrap_or(Entry { value: 0, expiry: None });
            Some(Entry { value: old.value.saturating_add(1), ..old })
        }
        Operation::Expire(lifetime) => {
            entry.map(|old| Entry { expiry: Some(expiry(lifetime)), ..old })
        }
    }
}

/// Whether a call that finds this entry can return its reply.
fn explains(entry: Option<Entry>, call: &Call, rules: &Rules) -> bool {
    let output = call.output;
    match call.operation {
        Operation::Get | Operation::Increment => {
            output == Output::Value(apply(entry, call, rules).map(|entry| entry.value))
        }
        Operation::TimeToLive => match entry.map(|entry| entry.expiry) {
            None => output == Output::Value(None),
            Some(None) => output == Output::TimeToLive(None),
            Some(Some((earliest, latest))) => matches!(output, Output::TimeToLive(Some(left))
                if earliest <= call.ended + left && call.sent + left <= latest),
        },
        Operation::Set(..) => output == Output::Done,
        Operation::SetIfAbsent(_) => output == Output::Flag(entry.is_none()),
        Operation::Delete => {
            [Output::Done, Output::Flag(entry.is_some())].contains(&output)
                || rules.delete_may_lose_count && output == Output::Flag(false)
        }
        Operation::Expire(_) => output == Output::Flag(entry.is_some()),
    }
}

fn describe(states: &BTreeSet<State>, now: Instant) -> String {
    let text = |state: &State| match state.entry {
        None => "absent".to_owned(),
        Some(Entry { value, expiry: None }) => format!("{value} without an expiry"),
        Some(Entry { value, expiry: Some((earliest, latest)) }) => {
            let [least, most] = [earliest, latest].map(|at| at.saturating_since(now));
            format!("{value} with {least:.1?} to {most:.1?} to live")
        }
    };
    Vec::from_iter(states.iter().map(text).collect::<BTreeSet<_>>()).join(" or ")
}

#[cfg(test)]
mod tests {
    use super::Operation::{Delete, Expire, Get, Increment, Set, SetIfAbsent, TimeToLive};
    use super::Output::{Done, Failed, Flag, Unknown, Value};
    use super::*;

    type Step = (Operation, Output);

    const LINEARIZABLE: Rules = Rules {
        consistent_from: Instant::ZERO,
        delete_may_lose_count: false,
        expiry_tolerance: Duration::from_millis(100),
    };
    const QUORUM: Rules = Rules { consistent_from: Instant(u64::MAX), ..LINEARIZABLE };
    const SET: Step = (Set(10, None), Done);
    const UNKNOWN_SET: Step = (Set(20, None), Unknown);
    const ABSENT: Step = (Get, Value(None));

    fn get(value: i64) -> Step {
        (Get, Value(Some(value)))
    }

    fn expire(seconds: u64) -> Step {
        (Expire(Duration::from_secs(seconds)), Flag(true))
    }

    fn time_to_live(seconds: Option<u64>) -> Step {
        (TimeToLive, Output::TimeToLive(seconds.map(Duration::from_secs)))
    }

    /// Checks calls that start one second apart.
    fn run(rules: Rules, steps: &[Step]) -> Result<u64, Violation> {
        let call = |(second, &(operation, output)): (u64, &Step)| {
            let sent = Instant::from(Duration::from_secs(second));
            Call { operation, output, sent, ended: sent + Duration::from_millis(10) }
        };
        check(&(0..).zip(steps).map(call).collect::<Vec<_>>(), &rules)
    }

    #[track_caller]
    fn assert_last_is_wrong(rules: Rules, steps: &[Step]) {
        let (result, last) = (run(rules, steps), steps.len() - 1);
        let is_found = matches!(result, Err(Violation::WrongReply { index, .. }) if index == last);
        assert!(is_found, "{result:?}");
    }

    #[test]
    fn acknowledged_writes_apply_once_and_in_order() {
        let increment = (Increment, Value(Some(11)));
        assert_eq!(run(QUORUM, &[SET, increment, get(11), (Delete, Flag(true)), ABSENT]), Ok(5));
        assert_last_is_wrong(QUORUM, &[SET, increment, get(12)]);
        assert_last_is_wrong(QUORUM, &[SET, (Increment, Value(Some(2)))]);
        assert_last_is_wrong(QUORUM, &[SET, (Delete, Done), ABSENT, get(10)]);
        assert_last_is_wrong(LINEARIZABLE, &[SET, (SetIfAbsent(1), Flag(true))]);
    }

    #[test]
    fn failed_writes_never_apply() {
        assert_last_is_wrong(QUORUM, &[SET, (Delete, Failed), get(10), ABSENT]);
    }

    #[test]
    fn unknown_writes_apply_at_most_once_at_any_later_time() {
        for rules in [QUORUM, LINEARIZABLE] {
            assert_last_is_wrong(rules, &[(Increment, Unknown), SET, get(10), get(11), get(12)]);
        }
        let ambiguous = [UNKNOWN_SET; UNKNOWN_WRITES_MAX + 1];
        assert_eq!(run(QUORUM, &ambiguous), Err(Violation::TooManyUnknownWrites));
    }

    #[test]
    fn reads_alternate_after_an_unknown_write_only_until_repair() {
        let steps = [SET, UNKNOWN_SET, get(20), get(10), get(20), get(10)];
        assert_last_is_wrong(LINEARIZABLE, &steps[..4]);
        let consistent_from = Duration::from_secs(4).into();
        assert_last_is_wrong(Rules { consistent_from, ..QUORUM }, &steps);
    }

    #[test]
    fn an_unknown_write_cannot_undo_a_write_that_built_on_it() {
        assert_last_is_wrong(QUORUM, &[UNKNOWN_SET, expire(900), time_to_live(None)]);
    }

    #[test]
    fn an_increment_keeps_the_expiry_and_a_set_clears_it() {
        let increment = (Increment, Value(Some(11)));
        let steps = [SET, expire(900), increment, time_to_live(Some(898)), SET, time_to_live(None)];
        assert_eq!(run(QUORUM, &steps), Ok(6));
        for wrong in [None, Some(898), Some(900)] {
            assert_last_is_wrong(QUORUM, &[SET, expire(900), time_to_live(wrong)]);
        }
    }

    #[test]
    fn values_expire_within_the_tolerance() {
        assert_eq!(run(QUORUM, &[SET, expire(1), ABSENT]), Ok(3));
        assert_last_is_wrong(QUORUM, &[SET, expire(1), get(10), get(10)]);
        assert_last_is_wrong(QUORUM, &[SET, expire(2), ABSENT]);
    }

    #[test]
    fn a_delete_that_loses_its_count_still_deletes() {
        let failover = Rules { delete_may_lose_count: true, ..QUORUM };
        assert_last_is_wrong(QUORUM, &[SET, (Delete, Flag(false))]);
        assert_last_is_wrong(failover, &[SET, (Delete, Flag(false)), get(10)]);
        assert_last_is_wrong(failover, &[(Delete, Flag(true))]);
    }
}

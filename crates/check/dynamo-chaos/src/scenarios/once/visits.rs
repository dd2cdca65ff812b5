//! One client's requests for one new key, and what their replies promise.
//!
//! No other client uses the key, and the value is written once. So a delete that has seen the value has
//! removed it for good, and most replies have only one possible result.

use std::fmt::Display;
use std::time::Duration;

use dynamo_checker::random::Stream;

use crate::caller::Caller;
use crate::calls::Operation::{Delete, Get, Increment, Put, PutIf, Remove};
use crate::calls::{Call, Key, Kind, Operation, Precondition};
use crate::clients::Stop;
use crate::cluster::nodes;
use crate::history::describe;
use crate::verdict::Judgement;

/// Every reply is that of a single run of its request. No get shows one put as two siblings.
pub(super) const REPLIES: &str = "replies_are_possible";
/// A value that a delete has seen stays away, and so does a refused one.
pub(super) const DELETES: &str = "deleted_stays_deleted";
/// An acknowledged value that no delete can have seen is there, once.
pub(super) const WRITES: &str = "acked_write_survives";

/// The bucket in which the last write wins.
pub(super) const SESSIONS: &str = "sessions";
/// The longest pause between two keys of a client.
const PAUSE_MAX: Duration = Duration::from_millis(100);

pub(super) struct Visitor {
    pub(super) direct: Caller,
    /// The client library repeats its attempts by itself.
    pub(super) native: Caller,
    pub(super) random: Stream,
}

impl Visitor {
    pub(super) async fn work(mut self, number: usize, mut stop: Stop) {
        let mut visits = 0;
        while stop.goes_on_after(self.random.duration(Duration::ZERO, PAUSE_MAX)).await {
            visits += 1;
            self.visit(format!("k{number}-{visits}")).await;
        }
    }

    /// Probes the empty key with a read or a removal, writes the value, and removes it. An object is
    /// removed with the context of a read.
    async fn visit(&mut self, key: String) {
        let (object, choice) = (&[Get, Put(1), Get, Delete][..], self.random.below(7));
        let (key, steps): (Key, &[Operation]) = match choice {
            0 | 1 => (Key::object("carts", key), object),
            2 => (Key::object(SESSIONS, key), object),
            3 => (Key::typed(0, Kind::String, key), &[Delete, Put(1), Delete]),
            4 => (
                Key::typed(0, Kind::String, key),
                &[Delete, PutIf(1, Precondition::Absent), Delete],
            ),
            5 => (Key::typed(0, Kind::Set, key), &[Remove(1), Put(1), Remove(1)]),
            _ => (Key::typed(0, Kind::Counter, key), &[Delete, Increment(1), Delete]),
        };
        let caller = if choice == 0 { &mut self.native } else { &mut self.direct };
        caller.options.context = None;
        // Some keys stay, to show that nothing is lost or counted twice.
        for operation in &steps[..steps.len() - usize::from(self.random.chance(100))] {
            let calls = caller.history.of(&key);
            let may_go_on = match key.kind {
                Kind::Object => *operation != Delete || calls.last().and_then(count) == Some(1),
                // A probe with an unknown outcome might yet remove the value.
                _ => !calls.first().is_some_and(Call::is_doubtful),
            };
            if !may_go_on {
                break;
            }
            let node = *self.random.pick(&Vec::from_iter(nodes()));
            let reply = caller.call(node, &key, *operation).await;
            if let Some(context) = reply.ok().and_then(|reply| reply.context) {
                caller.options.context = Some(context);
            }
        }
    }
}

/// The calls for one key.
pub(super) struct Visit<'a> {
    pub(super) key: &'a Key,
    pub(super) calls: &'a [Call],
}

impl Visit<'_> {
    pub(super) fn judge_replies(&self, judgement: &mut Judgement) {
        judgement.count(REPLIES, 1);
        if let Some(call) = self.impossible_call() {
            self.report(REPLIES, call, judgement);
        }
    }

    /// Compares the replies with how often the healed key holds its value.
    pub(super) fn judge_contents(&self, found: usize, judgement: &mut Judgement) {
        if let Some(count) = self.must_hold() {
            judgement.count([DELETES, WRITES][count], 1);
        }
        let check = match self.must_hold() {
            Some(0) if found > 0 => DELETES,
            Some(1) if found == 0 => WRITES,
            _ if found > 1 => REPLIES,
            _ => return,
        };
        self.report(check, format!("the replicas hold the value {found} times"), judgement);
    }

    pub(super) fn has_deleted(&self) -> bool {
        self.removal().and_then(count) == Some(1)
    }

    fn write(&self) -> Option<&Call> {
        self.calls.get(1)
    }

    fn removal(&self) -> Option<&Call> {
        self.calls.iter().skip(2).find(|call| call.operation != Get)
    }

    fn may_be_written(&self) -> bool {
        self.write().is_some_and(|write| !write.is_refused())
    }

    fn impossible_call(&self) -> Option<&Call> {
        let is_impossible = |(step, call): &(usize, &Call)| match (step, count(call)) {
            (_, None) => call.is_odd(),
            (0, Some(found)) => found != 0,
            (1, Some(written)) => written != 1,
            (_, Some(found)) => found > u64::from(self.may_be_written()),
        };
        self.calls.iter().enumerate().find(is_impossible).map(|(_, call)| call)
    }

    /// How often the healed key must hold its value, if the replies say so.
    fn must_hold(&self) -> Option<usize> {
        let is_spared = self.removal().is_none_or(|removal| {
            // A later `DEL` wins against a string that it has not seen.
            removal.is_refused() || count(removal) == Some(0) && self.key.kind != Kind::String
        });
        if !self.may_be_written() || self.has_deleted() {
            Some(0)
        } else {
            (self.write().is_some_and(Call::is_acknowledged) && is_spared).then_some(1)
        }
    }

    fn report(&self, check: &'static str, what: impl Display, judgement: &mut Judgement) {
        let history = describe(self.key, self.calls);
        judgement.violation(check, format!("{}: {what}", self.key.name), history);
    }
}

/// How many values a call has found, written or removed; none if it has failed.
fn count(call: &Call) -> Option<u64> {
    call.reply().map(|reply| match call.operation {
        Get => reply.values.len() as u64,
        Increment(_) => reply.values[0].cast_unsigned(),
        _ => reply.is_applied.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::Protocol;
    use crate::calls::examples::{REFUSED, Step, UNKNOWN, applied, calls, read};

    /// Asks a visit of a set, whose probe has found the member or not.
    fn ask<T>(probe: bool, steps: &[Step], question: fn(Visit<'_>) -> T) -> T {
        let calls = calls(Protocol::Redis, &[&[(Remove(1), applied(probe))], steps].concat());
        question(Visit { key: &Key::typed(0, Kind::Set, "k"), calls: &calls })
    }

    #[test]
    fn a_guessed_reply_and_a_second_sibling_are_impossible() {
        let is_possible =
            |probe, steps: &[Step]| ask(probe, steps, |it| it.impossible_call().is_none());
        assert!(!is_possible(true, &[]));
        assert!(!is_possible(false, &[(Put(1), applied(false))]));
        assert!(!is_possible(false, &[(Put(1), applied(true)), read(&[1, 1])]));
        assert!(!is_possible(false, &[(Put(1), REFUSED), (Remove(1), applied(true))]));
        assert!(is_possible(
            false,
            &[(Put(1), applied(true)), read(&[]), (Remove(1), applied(true))]
        ));
    }

    #[test]
    fn only_a_removal_that_has_seen_the_value_or_may_have_lets_it_go() {
        let must_hold = |write, remove| {
            ask(false, &[(Put(1), write), (Remove(1), remove)], |it| it.must_hold())
        };
        assert_eq!(must_hold(applied(true), applied(true)), Some(0));
        assert_eq!(must_hold(UNKNOWN, applied(true)), Some(0));
        assert_eq!(must_hold(applied(true), applied(false)), Some(1));
        assert_eq!(
            [must_hold(applied(true), UNKNOWN), must_hold(UNKNOWN, applied(false))],
            [None; 2]
        );
    }
}

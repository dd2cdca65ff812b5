//! Turns the replies of linearizable buckets into the ends of calls.

use core::time::Duration;

use dynamo_checker::linearizability::{Action, Call, Condition, End, Shown};
use dynamo_datatypes::Outcome;
use dynamo_messages::{Failure, Invalid, Reply};
use dynamo_types::QuorumMet;
use dynamo_versioning::Dot;

use super::Pending;
use super::requests::is_scripted;
use crate::cluster::{Answer, Cluster, Happening};
use crate::markers::Marker;
use crate::toy_scripts;

/// What a reply says, apart from failures.
#[derive(Debug)]
struct Said {
    has_held: bool,
    value: Option<u64>,
    version: Option<Dot>,
    context: Option<String>,
}

impl Cluster {
    /// Ends the call of this attempt.
    pub(in crate::cluster) fn call_answered(
        &mut self,
        attempt: u64,
        pending: Pending,
        answer: &Answer,
    ) {
        let mut call = self.linearizable.keys[pending.key].calls[pending.call];
        let end = match answer {
            Answer::Refused => Some(End::Refused),
            Answer::Broken => Some(End::Unknown),
            Answer::Reply(Reply::Failed(failure)) => self.end_of_failure(pending, &call, failure),
            Answer::Reply(reply) => {
                read_reply(&mut call, reply.clone()).map(|said| self.learn(pending, &call, said))
            }
        };
        match end {
            Some(end) => call.end = end,
            None => self.report_anomaly(format!("{answer:?} is no answer to: {call}")),
        }
        self.linearizable.keys[pending.key].calls[pending.call] = call;
        let Some(client) = pending.client else { return };
        match call.end {
            End::Answered(_) => self.operations.ok += 1,
            End::Unknown if call.action != Action::Read => self.operations.unknown += 1,
            _ => self.operations.failed += 1,
        }
        if matches!(call.action, Action::Put(..)) && call.answer().is_some_and(|it| it.has_held) {
            self.maybe_list_around(&self.linearizable.keys[pending.key].name.clone(), 200);
        }
        self.wake_after_answer(client, attempt, call.answer().is_some());
    }

    pub(super) fn wake_after_answer(&mut self, client: usize, attempt: u64, is_answered: bool) {
        let state = &mut self.linearizable.clients[client];
        let think = state.random.duration(Duration::from_micros(100), state.think_max);
        // Clients often hurry, so that their requests meet a version that is not published yet.
        let think = if is_answered && state.random.chance(500) { think / 100 } else { think };
        self.schedule(think, Happening::LinearizableClientWakes { client, after: attempt });
    }

    /// `None` if the request must not fail in this way.
    fn end_of_failure(&mut self, pending: Pending, call: &Call, failure: &Failure) -> Option<End> {
        match failure {
            Failure::OutcomeUnknown { .. } => {
                self.markers.hit(Marker::LinearizableUnknown);
                return (call.action != Action::Read).then_some(End::Unknown);
            }
            Failure::Invalid { reason: Invalid::Unsupported, .. }
                if pending.met_old_format || self.has_old_format() =>
            {
                self.markers.hit(Marker::LinearizableTooEarly);
            }
            Failure::Invalid { .. } => return None,
            Failure::NotEnoughReplicas { .. } => self.markers.hit(Marker::NoMajority),
            Failure::Overloaded { .. } | Failure::StorageFull | Failure::StorageFailed => {}
        }
        Some(End::Refused)
    }

    fn learn(&mut self, pending: Pending, call: &Call, said: Said) -> End {
        let Said { has_held, value, version, context } = said;
        if let Some(client) = pending.client {
            let known = &mut self.linearizable.clients[client].known[pending.key];
            known.version = version;
            known.context = context.map(|text| (text, version)).or(known.context.take());
            known.value = match call.action {
                Action::Put(written, _) if has_held => written,
                _ => value.unwrap_or(known.value),
            };
            self.mark_answer(pending, call, has_held, version.is_some());
        }
        let shown = version
            .map_or(Shown::Absent, |dot| Shown::Present { value, version: Some(dot.counter) });
        if has_held { End::done(self.now, shown) } else { End::condition_failed(self.now, shown) }
    }

    fn mark_answer(&mut self, pending: Pending, call: &Call, has_held: bool, is_present: bool) {
        let partition = self.linearizable.keys[pending.key].partition;
        let has_moved = self.machines().any(|it| it.register_version(partition).epoch.number > 1);
        let is_refilled =
            self.machines().any(|it| it.incomplete_copies().any(|id| id == partition));
        let is_swap = matches!(call.condition, Condition::Version(_) | Condition::Value(_));
        let is_renewal = matches!(call.action, Action::Renew(_));
        self.markers.hit_if(Marker::ConditionFailed, !has_held);
        self.markers.hit_if(Marker::Swapped, has_held && is_swap);
        self.markers.hit_if(Marker::LinearizableRenewed, has_held && is_renewal && is_present);
        self.markers.hit_if(Marker::AnsweredAfterTransfer, has_moved);
        self.markers.hit_if(Marker::AnsweredBesideRefill, is_refilled);
    }
}

/// `None` if the reply does not fit the call, or contradicts itself.
fn read_reply(call: &mut Call, reply: Reply) -> Option<Said> {
    let (reply, extras) = reply.into_parts();
    let version = extras.version;
    let done = Said { has_held: true, value: None, version, context: None };
    match (call.action, reply) {
        _ if extras.quorum != QuorumMet::Regular => None,
        (_, Reply::ConditionFailed { current }) => {
            Some(Said { has_held: false, version: current, ..done })
        }
        (Action::Read, Reply::Object(object)) => {
            let value = match &object.siblings[..] {
                [] if version.is_none() => None,
                [only] if version == Some(only.dot) => Some(number(&only.value)?),
                _ => return None,
            };
            Some(Said { value, context: Some(object.context), ..done })
        }
        (Action::Put(..) | Action::Delete, Reply::Stored { context, .. }) => {
            Some(Said { context: Some(context), ..done })
        }
        (Action::Renew(_), Reply::Renewed { version: renewed, .. }) => {
            (version == Some(renewed)).then_some(done)
        }
        (Action::Renew(_), Reply::NotRenewed { values: 0 }) => version.is_none().then_some(done),
        (_, Reply::Updated(updated)) if updated.is_repeat => None,
        (_, Reply::Updated(updated)) if is_scripted(call.client.into()) => {
            read_outcomes(call, &toy_scripts::outcomes(updated.outcomes.first()?)?, done)
        }
        (_, Reply::Updated(updated)) => read_outcomes(call, &updated.outcomes, done),
        _ => None,
    }
}

fn read_outcomes(call: &mut Call, outcomes: &[Outcome], done: Said) -> Option<Said> {
    let showing = |value, done: Said| done.version.map(|_| Said { value: Some(value), ..done });
    match (call.action, call.condition, outcomes) {
        (_, Condition::Value(_), &[Outcome::Flag(has_held), _])
        | (Action::Put(..), _, &[Outcome::Flag(has_held)]) => Some(Said { has_held, ..done }),
        // `DEL` says whether the key existed, as a delete on that condition would.
        (Action::Delete, Condition::Always, &[Outcome::Flag(has_held)]) => {
            call.condition = Condition::Present;
            Some(Said { has_held, ..done })
        }
        (Action::Delete, condition, &[Outcome::Flag(existed)]) => {
            (existed == (condition != Condition::Absent)).then_some(done)
        }
        (Action::Renew(_), _, [Outcome::Flag(_)]) => Some(done),
        (Action::Read, _, [Outcome::Value(None)]) => done.version.is_none().then_some(done),
        (Action::Read, _, [Outcome::Value(Some(bytes))]) => showing(number(bytes)?, done),
        (Action::Increment, _, &[Outcome::Integer(sum)]) => showing(sum.try_into().ok()?, done),
        _ => None,
    }
}

fn number(bytes: &[u8]) -> Option<u64> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

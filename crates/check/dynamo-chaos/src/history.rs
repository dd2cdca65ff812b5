//! The calls of a run by their keys, and their translation for the checker's sequential model.

use std::collections::BTreeMap;

use dynamo_checker::history::HostIndex;
use dynamo_checker::sequential::{self, Output};

use crate::calls::{Call, Failure, Key, Operation, Outcome, Precondition, Protocol};
use crate::clock::RunClock;
use crate::shared::Shared;

/// The calls of each key, in the order in which they began. The length of a run bounds their number.
pub(crate) type Calls = BTreeMap<Key, Vec<Call>>;

/// Clones share the calls.
#[derive(Clone)]
pub(crate) struct History {
    pub(crate) clock: RunClock,
    pub(crate) calls: Shared<Calls>,
    /// How many requests were answered, were refused, and have an unknown outcome.
    pub(crate) requests: Shared<[u64; 3]>,
}

impl History {
    pub(crate) fn new(clock: RunClock) -> Self {
        Self { clock, calls: Shared::default(), requests: Shared::default() }
    }

    /// Records a call. Until `send` returns, and for good if it is dropped, the call counts as lost.
    pub(crate) async fn record(
        &self,
        (protocol, node): (Protocol, HostIndex),
        (key, operation): (&Key, Operation),
        send: impl Future<Output = Outcome>,
    ) -> Outcome {
        let (began, outcome) = (self.clock.elapsed(), Err(Failure::Lost("in progress".to_owned())));
        let place = self.add(key, Call { operation, protocol, node, began, ended: began, outcome });
        let outcome = send.await;
        self.count(&outcome);
        let mut calls = self.calls.lock();
        let call = &mut calls.get_mut(key).expect("calls stay while clients run")[place];
        (call.ended, call.outcome) = (self.clock.elapsed(), outcome.clone());
        outcome
    }

    /// Appends a call, and returns its place among the key's calls.
    pub(crate) fn add(&self, key: &Key, call: Call) -> usize {
        let mut all = self.calls.lock();
        let calls = all.entry(key.clone()).or_default();
        calls.push(call);
        calls.len() - 1
    }

    /// A copy of one key's calls.
    pub(crate) fn of(&self, key: &Key) -> Vec<Call> {
        self.calls.lock().get(key).cloned().unwrap_or_default()
    }

    /// Removes all calls. No client may be running.
    pub(crate) fn take(&self) -> Calls {
        std::mem::take(&mut self.calls.lock())
    }

    /// Adds an outcome to [`Self::requests`].
    pub(crate) fn count<Answer>(&self, outcome: &Result<Answer, Failure>) {
        self.requests.lock()[match outcome {
            Ok(_) => 0,
            Err(Failure::Refused(_)) => 1,
            Err(Failure::Unknown(_) | Failure::Lost(_) | Failure::Odd(_)) => 2,
        }] += 1;
    }
}

/// A key's name, and one line for each call.
pub(crate) fn describe(key: &Key, calls: &[Call]) -> String {
    let lines: String = calls.iter().map(|call| format!("  {call}\n")).collect();
    format!("{} ({:?})\n{lines}", key.name, key.kind)
}

/// A call in the terms of [`sequential::check`], which judges a value that one client uses at a time.
pub(crate) fn to_sequential(call: &Call) -> sequential::Call {
    use sequential::Operation as Model;
    let operation = match call.operation {
        Operation::Get => Model::Get,
        Operation::Put(value) => Model::Set(value, None),
        Operation::PutIf(value, Precondition::Absent) | Operation::Claim(value, None) => {
            Model::SetIfAbsent(value)
        }
        Operation::Delete => Model::Delete,
        Operation::Increment(1) => Model::Increment,
        Operation::Expire(lifetime) => Model::Expire(lifetime),
        Operation::TimeToLive => Model::TimeToLive,
        other => unreachable!("the sequential model has no {other:?}"),
    };
    let output = match (&call.outcome, operation) {
        (Err(Failure::Refused(_)), _) => Output::Failed,
        // Even after an unexpected reply, a write may have been applied.
        (Err(Failure::Unknown(_) | Failure::Lost(_) | Failure::Odd(_)), _) => Output::Unknown,
        // The model has no siblings, so it rejects this output of a get.
        (Ok(reply), Model::Get) if reply.values.len() > 1 => Output::Done,
        (Ok(reply), Model::Get | Model::Increment) => Output::Value(reply.values.first().copied()),
        (Ok(reply), Model::TimeToLive) if reply.is_applied => Output::TimeToLive(reply.lifetime),
        (Ok(_), Model::TimeToLive) => Output::Value(None),
        (Ok(_), Model::Set(..)) => Output::Done,
        (Ok(_), Model::Delete) if call.protocol != Protocol::Redis => Output::Done,
        (Ok(reply), Model::Delete | Model::SetIfAbsent(_) | Model::Expire(_)) => {
            Output::Flag(reply.is_applied)
        }
    };
    sequential::Call { operation, output, sent: call.began.into(), ended: call.ended.into() }
}

//! Decides whether the requests for the keys of one group are strictly serializable: whether each can take
//! effect on all its keys at one moment between its request and its reply.
//!
//! The keys are absent at first. No two puts of a key may have the same value, and a condition may name only a
//! version that a reply has shown with its value. A value with an expiry may vanish at any time.
//!
//! `search` tries the orders, and `workload` has clients that follow these rules.

mod search;
#[cfg(test)]
mod tests;
mod workload;

pub use workload::Teller;

use std::collections::BTreeMap;

use dynamo_messages::{CommitOperation, Failure, Invalid, Precondition, Reply, Request};
use dynamo_types::{Instant, ObjectName, RequestId};
use dynamo_versioning::Content;

use crate::linearizability::{Condition, Finding};
use search::{Step, UNSEEN};

/// A key's place in the history, and the hash of a value.
type Value = (usize, [u8; 32]);

/// What the clients of one group have asked, and were told. It keeps only the hashes of values.
#[derive(Debug, Default)]
pub struct History {
    keys: BTreeMap<ObjectName, usize>,
    /// The answered calls that have changed nothing.
    reads: Vec<Step>,
    /// The writes that may have taken effect. All attempts with one id take effect at most once.
    writes: BTreeMap<RequestId, (Step, Vec<Put>)>,
    /// The number of each value that a reply has shown, and the time of the first such reply.
    shown: BTreeMap<Value, (u64, Instant)>,
    numbered: BTreeMap<(usize, u64), Value>,
    answers: u64,
}

#[derive(Debug)]
struct Put {
    value: Value,
    expires: bool,
}

impl History {
    /// Adds one attempt at a commit, a snapshot, a get, a put or a delete. Attempts may come in any order, but
    /// their times must be those of one clock. Without a reply, the outcome is unknown. Leave out an attempt that
    /// has certainly reached no node.
    ///
    /// # Errors
    /// The reply does not fit the request, or contradicts another reply about a version.
    pub fn record(
        &mut self,
        invoked: Instant,
        request: &Request,
        answer: Option<(Instant, &Reply)>,
    ) -> Result<(), Finding> {
        let (id, operations) = operations_of(request);
        let (mut step, mut puts) = (Step { invoked, ..Step::default() }, Vec::new());
        for operation in &operations {
            let count = self.keys.len();
            let key = *self.keys.entry(operation.name.clone()).or_insert(count);
            step.conditions.push((key, condition_of(operation.condition), true));
            if let Some(Content::Value { bytes, .. }) = &operation.content {
                let value = (key, blake3::hash(bytes).into());
                puts.push(Put { value, expires: operation.expiry.is_some() });
            } else if operation.content.is_some() {
                step.writes.push((key, None));
            }
        }
        match answer.map(|(at, reply)| (at, reply, reply.plain())) {
            None | Some((.., Reply::Failed(Failure::OutcomeUnknown { .. }))) => {}
            Some((.., Reply::Failed(failure))) if !is_mistake(failure) => return Ok(()),
            Some((at, reply, _)) => {
                step.ended = Some(at);
                self.answers += 1;
                self.read_reply(&mut step, &mut puts, id.is_some(), reply).map_err(|why| {
                    let keys = Vec::from_iter(operations.iter().map(|it| it.name.to_string()));
                    Finding::NotLinearizable(format!("{why}: {step} on {keys:?}: {reply:?}"))
                })?;
            }
        }
        match id.filter(|_| !puts.is_empty() || !step.writes.is_empty()) {
            Some(id) => {
                let (first, _) = self.writes.entry(id).or_insert((step.clone(), puts));
                first.invoked = first.invoked.min(invoked);
                first.ended = first.ended.into_iter().chain(step.ended).min();
            }
            None => self.reads.extend(step.ended.map(|_| step)),
        }
        Ok(())
    }

    /// Turns what a reply says about the keys into conditions of its step.
    fn read_reply(
        &mut self,
        step: &mut Step,
        puts: &mut Vec<Put>,
        is_commit: bool,
        reply: &Reply,
    ) -> Result<(), &'static str> {
        const MISFIT: &str = "the reply does not fit its request";
        let at = step.ended.filter(|at| *at >= step.invoked).ok_or("the reply came too early")?;
        let (reply, extras) = reply.clone().into_parts();
        let (mut versions, mut failed, mut objects) = (None, Vec::new(), Vec::new());
        match (is_commit, reply) {
            (true, Reply::Committed(committed)) => versions = Some(committed.versions),
            (true, Reply::Stored { .. }) => versions = Some(Vec::from_iter(extras.version)),
            (true, Reply::CommitRejected { failed: all }) if !all.is_empty() => failed = all,
            (true, Reply::ConditionFailed { .. }) => failed.push(0),
            (false, Reply::Object(object)) if step.conditions.len() == 1 => objects.push(object),
            (false, Reply::Snapshot(all)) if step.conditions.len() == all.len() => objects = all,
            _ => return Err(MISFIT),
        }
        if let Some(versions) = versions {
            let mut pairs =
                (versions.len() == puts.len()).then(|| puts.iter().zip(versions)).ok_or(MISFIT)?;
            return pairs.try_for_each(|(put, dot)| self.show(put.value, dot.counter, at));
        }
        puts.clear();
        step.writes.clear();
        for position in failed {
            step.conditions.get_mut(position as usize).ok_or(MISFIT)?.2 = false;
        }
        for ((key, condition, _), object) in step.conditions.iter_mut().zip(objects) {
            *condition = match &object.siblings[..] {
                [] => Condition::Absent,
                [only] => {
                    self.show((*key, blake3::hash(&only.value).into()), only.dot.counter, at)?;
                    Condition::Version(only.dot.counter)
                }
                _ => return Err("a key has siblings"),
            };
        }
        Ok(())
    }

    fn show(&mut self, value: Value, number: u64, at: Instant) -> Result<(), &'static str> {
        let (first_number, first_at) = self.shown.entry(value).or_insert((number, at));
        *first_at = at.min(*first_at);
        if *first_number != number {
            return Err("a value has two versions, so its write was applied twice");
        }
        let first_value = self.numbered.entry((value.0, number)).or_insert(value);
        (*first_value == value).then_some(()).ok_or("a version has two values")
    }

    /// Checks all recorded attempts, and returns how many of them were answered.
    ///
    /// # Errors
    /// No order explains the replies, or the search has used up its budget.
    pub fn check(&self) -> Result<u64, Finding> {
        self.check_within(search::WORK_AT_LEAST + search::WORK_PER_ANSWER * self.answers)
    }

    fn check_within(&self, work: u64) -> Result<u64, Finding> {
        let mut steps = self.reads.clone();
        for (step, puts) in self.writes.values() {
            let mut step = step.clone();
            for Put { value: value @ (key, _), expires } in puts {
                let shown = self.shown.get(value);
                let number = shown.map_or(UNSEEN, |(number, _)| *number);
                step.writes.push((*key, Some(number)));
                // Whoever has seen one value of a write has seen its end. If that came before the write
                // began, the search finds no order for the reader.
                let seen = shown.map(|(_, at)| step.invoked.max(*at));
                step.ended = step.ended.into_iter().chain(seen).min();
                steps.extend(expires.then(|| Step::expiry(step.invoked, *key, number)));
            }
            steps.push(step);
        }
        let keys = self.keys.iter().map(|(name, key)| format!("\n  k{key} is {name}"));
        search::run(&steps, self.keys.len(), work, &String::from_iter(keys))?;
        Ok(self.answers)
    }
}

/// A request as the operations of a commit, and its id unless it is a get or a snapshot.
fn operations_of(request: &Request) -> (Option<RequestId>, Vec<CommitOperation>) {
    let read = |name| CommitOperation::new(name, None);
    match request.clone().into_parts() {
        (Request::Commit(commit), _) => (Some(commit.request), commit.operations),
        (Request::Snapshot(snapshot), _) => (None, snapshot.names.into_iter().map(read).collect()),
        (Request::Get { name, .. }, _) => (None, vec![read(name)]),
        (Request::Mutate(mutation), extras) => {
            let mut operation = CommitOperation::new(mutation.name, Some(mutation.content));
            (operation.condition, operation.expiry) = (extras.condition, extras.expiry);
            (Some(mutation.request), vec![operation])
        }
        (other, _) => panic!("the check does not know {other:?}"),
    }
}

fn condition_of(condition: Option<Precondition>) -> Condition {
    match condition {
        None => Condition::Always,
        Some(Precondition::Absent) => Condition::Absent,
        Some(Precondition::Present) => Condition::Present,
        Some(Precondition::Version(dot)) => Condition::Version(dot.counter),
        Some(other) => panic!("the check does not know {other:?}"),
    }
}

/// Whether a node calls a request wrong. Only a cluster that is not upgraded yet has a reason to.
fn is_mistake(failure: &Failure) -> bool {
    matches!(failure, Failure::Invalid { reason, .. } if *reason != Invalid::Unsupported)
}

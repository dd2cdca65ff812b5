//! Runs the operations of a batch as ordinary writes, in a sliding window.
//!
//! Writes that start together share the iterations of the event loop, the packets to other nodes and
//! the syncs of the disks. A write that waits for a slow replica occupies only its own part of the window.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::time::Duration;

use dynamo_messages::Reply;
use dynamo_service::Ticket;
use dynamo_service::input::{AskError, Replies};
use dynamo_service::metrics::Route;
use dynamo_service::quota::Share;
use dynamo_types::ObjectName;
use dynamo_versioning::Content;

use super::Write;
use super::results::Results;
use crate::objects::batches::{Deadline, milliseconds};
use crate::objects::{Written, split_reply, typed};
use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;
use crate::{deadline, limits};

/// The weight of one batch's writes in progress. A full batch of small values takes four round trips.
const WINDOW_WEIGHT_MAX: usize = 256;
/// A write weighs one, plus one for each such part of its value.
const BYTES_PER_WEIGHT: usize = 8 << 10;
/// Four of the largest values fit in a window. Admission limits large writes by their exact size.
const WRITE_WEIGHT_MAX: usize = WINDOW_WEIGHT_MAX / 4;

/// Gives every write a result, and waits for all that have started.
pub(super) async fn run(
    state: &HttpState,
    writes: Vec<Write>,
    deadline: Deadline,
    results: &mut Results,
) {
    let started = writes.iter().map(|_| None).collect();
    let mut window = Window { state, results, started, weight: 0, replies: Replies::default() };
    let mut waiting = VecDeque::with_capacity(writes.len());
    let bytes_max = state.facts.limits.value_bytes_max;
    for (index, write) in writes.into_iter().enumerate() {
        if write.value_bytes() <= bytes_max {
            waiting.push_back((index, write));
        } else {
            let detail = format!("the value exceeds the limit of {bytes_max} bytes; split it");
            window.refuse([(index, write)], Problem::new(ProblemKind::ValueTooLarge, detail));
        }
    }
    while !waiting.is_empty() {
        let (permits, weight) = window.take_permits(&waiting);
        if weight > 0 {
            state.batch_starts.admit(weight).await;
        }
        // A write that starts later has no time to get past a silent replica, and its outcome would be unknown.
        let timeout = deadline.remaining(state).filter(|left| *left >= deadline.timeout / 2);
        let Some(timeout) = timeout.filter(|_| !state.is_stopping()) else { break };
        for ((index, write), permit) in waiting.drain(..permits.len()).zip(permits) {
            window.start(index, write, permit, timeout);
        }
        window.finish_some().await;
    }
    while window.weight > 0 {
        window.finish_some().await;
    }
    if !waiting.is_empty() {
        window.refuse(waiting, why_not_started(state));
    }
}

struct Window<'a> {
    state: &'a HttpState,
    results: &'a mut Results,
    /// The writes in progress, by their position in the batch.
    started: Vec<Option<Started>>,
    /// Their total weight.
    weight: usize,
    replies: Replies,
}

struct Started {
    name: ObjectName,
    is_retry: bool,
    weight: usize,
    ticket: Ticket,
    _permit: Share,
}

impl Window<'_> {
    /// Returns a permit for each of the next writes that may start, and their total weight.
    fn take_permits(&self, waiting: &VecDeque<(usize, Write)>) -> (Vec<Share>, usize) {
        let (mut permits, mut total) = (Vec::new(), self.weight);
        for weight in waiting.iter().map(|(_, write)| weight_of(write)) {
            if total + weight > WINDOW_WEIGHT_MAX {
                break;
            }
            // One write needs no permit, so other batches can slow this one down, but never stop it.
            let permit = self.state.batched_writes.take(weight);
            let Some(permit) = permit.or_else(|| (total == 0).then(Share::default)) else { break };
            permits.push(permit);
            total += weight;
        }
        (permits, total - self.weight)
    }

    fn start(&mut self, index: usize, write: Write, permit: Share, timeout: Duration) {
        let (weight, ticket) = (weight_of(&write), self.ticket(&write));
        let Write { mut target, content } = write;
        let (name, is_retry) = (target.name.clone(), target.retry);
        target.options.timeout_ms = Some(milliseconds(timeout));
        let request = match name.bucket.is_typed() {
            true => typed::deletion(target).expect("a checked delete has no context or expiry"),
            false => target.into_mutation(content),
        };
        self.state.node.ask_for_until(request, deadline::current(), &self.replies, index);
        self.started[index] = Some(Started { name, is_retry, weight, ticket, _permit: permit });
        self.weight += weight;
    }

    /// Waits for at least one reply. The node answers each write within its timeout.
    async fn finish_some(&mut self) {
        let mut arrived = Vec::new();
        poll_fn(|cx| self.replies.poll_take(cx, &mut arrived)).await;
        for (index, answer) in arrived {
            let started = self.started[index].take().expect("each write has exactly one reply");
            let result = self.result_of(&started, answer);
            self.weight -= started.weight;
            self.state.door.finish(started.ticket, result.as_ref().err().map(|it| it.kind));
            match result {
                Ok(written) => self.results.succeed(index, &written),
                Err(problem) => self.results.fail([(index, started.name.key)], problem),
            }
        }
    }

    fn result_of(
        &self,
        started: &Started,
        answer: Result<Reply, AskError>,
    ) -> Result<Written, Problem> {
        let (state, bucket) = (self.state, &started.name.bucket);
        let reply = state.reply_of(state.node.explain(answer), true)?;
        let (reply, extras) = split_reply(reply, bucket.is_linearizable())?;
        if !bucket.is_typed() {
            return Written::of_mutation(state, reply, extras);
        }
        let updated = typed::updated_of(state, reply, started.is_retry, true)?;
        Ok(Written { context: None, receipt: updated.receipt, extras })
    }

    fn refuse(&mut self, writes: impl IntoIterator<Item = (usize, Write)>, problem: Problem) {
        let count = |(index, write): (usize, Write)| {
            self.state.door.finish(self.ticket(&write), Some(problem.kind));
            (index, write.target.name.key)
        };
        let refused: Vec<_> = writes.into_iter().map(count).collect();
        self.results.fail(refused, problem);
    }

    /// The metrics and the bucket's SLA count each write like a single request.
    fn ticket(&self, write: &Write) -> Ticket {
        let route = if write.content == Content::Tombstone { Route::Delete } else { Route::Put };
        let mut ticket = Ticket::new(route, self.state.clock.monotonic());
        self.state.door.measure(&mut ticket, || write.target.name.bucket.as_bytes());
        ticket
    }
}

fn weight_of(write: &Write) -> usize {
    (1 + write.value_bytes() / BYTES_PER_WEIGHT).min(WRITE_WEIGHT_MAX)
}

fn why_not_started(state: &HttpState) -> Problem {
    if state.is_stopping() {
        return Problem::of_ask(AskError::Stopping, false);
    }
    deadline::check(state).err().unwrap_or_else(limits::batch_out_of_time)
}

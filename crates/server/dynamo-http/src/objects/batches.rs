//! Reads a list of keys with ordinary gets, for a multi-get, a listing with values or a query.
//!
//! A batch takes one round trip. Its gets reach the event loop in groups, which share iterations and packets
//! to other nodes. The response always covers a non-empty prefix of the list. It ends early at its
//! size limit, at the deadline, before a failed get, or when the node runs out of reply memory.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::time::Duration;

use dynamo_messages::datatypes::{Command, Outcome};
use dynamo_messages::{Options, Reply, Request, RequestExtras, Update};
use dynamo_service::input::{AskError, Replies};
use dynamo_service::memory::discard;
use dynamo_service::quota::{Quota, SMALL_BYTES_MAX, Share};
use dynamo_service::{Door, NoRoom, SHORT_ELEMENTS_MAX};
use dynamo_types::{Bucket, Instant, Key, ObjectName, RequestId};

use super::objects_body::{Found, ObjectsWriter, Value};
use super::{split_reply, typed};
use crate::limits::BATCHED_GETS_MAX;
use crate::problem::Problem;
use crate::router::unexpected;
use crate::state::HttpState;
use crate::{deadline, target};

/// A response ends with the object that brings it to this size, before JSON encoding.
const RESPONSE_BYTES: usize = 4 << 20;
/// The sizes of the objects are unknown at first. If they are large, most of this batch is wasted.
const FIRST_BATCH_KEYS: usize = 8;
/// The gets that start together. Larger groups save little CPU time, and delay the requests of other clients.
const GROUP_KEYS_MAX: usize = 64;
/// Two such batches after the first one read 1,000 keys, and still leave some permits to other requests.
const BATCH_KEYS_MAX: usize = 496;
/// A batch leaves this many permits for each one that other requests hold, unless it has only one group.
/// Otherwise, a few long requests could keep all permits between them.
const PERMITS_LEFT_PER_TAKEN: usize = 4;
/// The expected size of a batch. The replies to other gets queue behind it on the links between nodes.
const BATCH_BYTES: usize = 512 << 10;

/// The time limit of a whole HTTP request.
#[derive(Clone, Copy)]
pub(super) struct Deadline {
    began: Instant,
    pub(super) timeout: Duration,
}

impl Deadline {
    pub(super) fn new(state: &HttpState, options: Options) -> Self {
        let given = options.timeout_ms.map(|ms| Duration::from_millis(ms.into()));
        let timeout = given.unwrap_or(state.settings.timing.request_timeout);
        Self { began: state.clock.monotonic(), timeout: deadline::shorten(state, timeout) }
    }

    /// The options of a listing whose keys are read afterwards. A slow listing returns a partial page at its timeout,
    /// and the gets need the other half.
    pub(super) fn for_listing(self, options: Options) -> Options {
        Options { timeout_ms: Some(milliseconds(self.timeout / 2)), ..options }
    }

    /// Whether a further listing and its first gets would end in time.
    pub(super) fn has_time_for_listing(self, state: &HttpState) -> bool {
        self.remaining(state).is_some_and(|left| left >= self.timeout / 2 + self.batch_time_min())
    }

    /// The time for the next batch, or `None` if its requests would probably time out.
    pub(super) fn remaining(self, state: &HttpState) -> Option<Duration> {
        let elapsed = state.clock.monotonic().saturating_since(self.began);
        self.timeout.checked_sub(elapsed).filter(|left| *left >= self.batch_time_min())
    }

    fn batch_time_min(self) -> Duration {
        self.timeout / 4
    }
}

/// Converts a timeout to a valid `timeout_ms`.
pub(super) fn milliseconds(timeout: Duration) -> u32 {
    u32::try_from(timeout.as_millis()).expect("a timeout is at most a minute").max(1)
}

/// What all gets of one HTTP request have in common.
pub(super) struct Reads {
    pub(super) bucket: Bucket,
    pub(super) options: Options,
    pub(super) extras: RequestExtras,
    pub(super) deadline: Deadline,
}

impl Reads {
    /// The gets of listed keys. A local or degraded get could miss the value of a key, which would drop the key.
    pub(super) fn after_listing(bucket: Bucket, options: Options, deadline: Deadline) -> Self {
        let options = match bucket.is_linearizable() {
            true => Options::default(),
            false => Options { strict: true, ..options },
        };
        Self { bucket, options, extras: RequestExtras::default(), deadline }
    }

    /// Passes the objects to `writer` in order. Fails unless at least the first key is handled.
    pub(super) async fn run(
        &self,
        state: &HttpState,
        keys: &[Key],
        mut writer: ObjectsWriter,
    ) -> Result<ObjectsWriter, Problem> {
        let key_bytes = keys.iter().map(|key| key.as_bytes().len()).sum();
        let _memory = state.door.reserve_request(key_bytes)?;
        let (mut width, mut room) = (FIRST_BATCH_KEYS, RESPONSE_BYTES);
        while let unread @ [_, ..] = &keys[writer.handled()..] {
            let wanted = width.min(unread.len());
            if writer.handled() > 0 {
                state.batch_starts.admit(wanted.min(GROUP_KEYS_MAX)).await;
                if self.deadline.remaining(state).is_none() {
                    break;
                }
            }
            let (count, _permits) = take_permits(&state.batched_gets, wanted);
            let (mut batch, mut failure) = (Vec::with_capacity(count), None);
            let mut results = self.get_all(state, &unread[..count]).await.into_iter();
            while room > 0 && failure.is_none() {
                match results.next() {
                    Some(Ok(found)) => {
                        room = room.saturating_sub(found.bytes);
                        batch.push(found);
                    }
                    Some(Err(problem)) => failure = Some(naming(&unread[batch.len()], problem)),
                    None => break,
                }
            }
            if !results.as_slice().is_empty() {
                discard(results);
            }
            width = next_width(&batch);
            let encoded = encode(&state.door, &mut writer, batch).await;
            let has_time = self.deadline.remaining(state).is_some();
            match encoded.err().map(Problem::from).or(failure) {
                None if room > 0 && has_time && !writer.is_full() => {}
                Some(problem) if writer.handled() == 0 => {
                    if count == 1 || !has_time || !problem.kind.status().is_server_error() {
                        return Err(problem);
                    }
                    // The rest of the batch may have taken the memory that the first key needed, and
                    // would do so again if the client retried. So try that key alone.
                    (width, room) = (1, RESPONSE_BYTES);
                }
                // The client's next request begins with the failed key, and reports a lasting failure.
                _ => break,
            }
        }
        Ok(writer)
    }

    /// Waits for every reply, even after a failure, so that no get outlives its permit. The results
    /// cover only the first keys if time runs out, or if those keys fill a response.
    async fn get_all(&self, state: &HttpState, keys: &[Key]) -> Vec<Result<Found, Problem>> {
        let (mailbox, mut started) = (Replies::default(), 0);
        for group in keys.chunks(GROUP_KEYS_MAX) {
            if started > 0 {
                state.batch_starts.admit(group.len()).await;
                if self.deadline.remaining(state).is_none() {
                    break;
                }
            }
            let timeout = self.deadline.remaining(state).unwrap_or(self.deadline.batch_time_min());
            let timeout = deadline::shorten(state, timeout);
            let options = Options { timeout_ms: Some(milliseconds(timeout)), ..self.options };
            for key in group {
                state.node.ask_for(self.request(key, options), &mailbox, started);
                started += 1;
            }
        }
        let (mut results, mut arrived, mut held_bytes) = (BTreeMap::new(), Vec::new(), 0);
        let size = |result: &Result<Found, Problem>| result.as_ref().map_or(0, |found| found.bytes);
        let mut pending = started;
        while pending > 0 {
            poll_fn(|cx| mailbox.poll_take(cx, &mut arrived)).await;
            pending -= arrived.len();
            for (index, reply) in arrived.drain(..) {
                let result = self.found(state, &keys[index], reply);
                held_bytes += size(&result);
                results.insert(index, result);
            }
            // If the objects are larger than expected, those beyond the response must not hold the
            // memory for reads until the last reply arrives.
            let mut surplus = Vec::new();
            while let Some(last) = results.last_entry()
                && held_bytes - size(last.get()) >= RESPONSE_BYTES
            {
                held_bytes -= size(last.get());
                surplus.push(last.remove());
            }
            if !surplus.is_empty() {
                discard(surplus);
            }
        }
        results.into_values().collect()
    }

    fn found(
        &self,
        state: &HttpState,
        key: &Key,
        reply: Result<Reply, AskError>,
    ) -> Result<Found, Problem> {
        let reply = state.node.explain(reply).map_err(|error| Problem::of_ask(error, false))?;
        let (reply, extras) = split_reply(reply, self.bucket.is_linearizable())?;
        Ok(Found::new(key.clone(), value_of(reply)?, &extras))
    }

    fn request(&self, key: &Key, options: Options) -> Request {
        let name = ObjectName { bucket: self.bucket.clone(), key: key.clone() };
        if !self.bucket.is_typed() {
            return Request::Get { name, options }.with(self.extras);
        }
        let mut update = Update::new(name, vec![Command::Read], RequestId(0));
        update.options = options;
        Request::Update(update).with(self.extras)
    }
}

/// The number of keys for the batch after this one. Each object vouches for the sizes of at most one group.
fn next_width(batch: &[Found]) -> usize {
    let Some(largest) = batch.iter().map(|found| found.bytes).max() else { return 1 };
    BATCH_BYTES.div_ceil(largest).min(batch.len() * GROUP_KEYS_MAX).min(BATCH_KEYS_MAX)
}

/// Returns how many gets may start. One get needs no permit, so a busy node only narrows the batches.
fn take_permits(permits: &Quota, wanted: usize) -> (usize, Share) {
    let spare = BATCHED_GETS_MAX.saturating_sub(PERMITS_LEFT_PER_TAKEN * permits.taken());
    let mut gets = wanted.min(spare.max(GROUP_KEYS_MAX));
    while gets > 1 {
        if let Some(share) = permits.take(gets - 1) {
            return (gets, share);
        }
        gets /= 2;
    }
    (1, Share::default())
}

fn value_of(reply: Reply) -> Result<Value, Problem> {
    match reply {
        Reply::Object(object) => Ok(Value::Plain(object)),
        Reply::Updated(mut updated) => {
            typed::check_commands(&updated, false)?;
            match updated.outcomes.pop() {
                Some(outcome @ Outcome::Snapshot(_)) => Ok(Value::Typed(outcome)),
                _ => Err(unexpected(Reply::Updated(updated))),
            }
        }
        other => Err(unexpected(other)),
    }
}

/// The client of a listing does not know the key, but needs it to continue past an unreadable object.
fn naming(key: &Key, problem: Problem) -> Problem {
    let detail = format!("cannot get the key `{}`: {}", target::encoded(key), problem.detail);
    Problem { detail, ..problem }
}

/// Encodes a large batch on another thread, so that it does not delay other connections.
async fn encode(door: &Door, writer: &mut ObjectsWriter, batch: Vec<Found>) -> Result<(), NoRoom> {
    let bytes: usize = batch.iter().map(|found| found.bytes).sum();
    let elements: usize = batch.iter().map(Found::element_count).sum();
    if bytes <= SMALL_BYTES_MAX && elements <= SHORT_ELEMENTS_MAX {
        return batch.iter().try_for_each(|found| writer.push(door, found));
    }
    let queued = match door.reserve_reply(bytes) {
        Ok(share) => share,
        Err(full) => {
            discard(batch);
            return Err(full);
        }
    };
    let (own_door, mut moved) = (door.clone(), std::mem::take(writer));
    let work = move || {
        drop(queued);
        (batch.iter().try_for_each(|found| moved.push(&own_door, found)), moved)
    };
    let result;
    (result, *writer) = door.build(work).await;
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_narrow_to_one_get_as_the_permits_run_out() {
        let permits = Quota::new(10);
        let batches = [8; 3].map(|gets| take_permits(&permits, gets));
        assert_eq!(batches.map(|(gets, _)| gets), [8, 4, 1]);
        assert_eq!(permits.taken(), 0);
    }

    #[test]
    fn a_batch_exceeds_one_group_only_while_other_requests_hold_few_permits() {
        for (taken, expected) in [(0, 496), (50, 312), (112, 64), (400, 64), (500, 8)] {
            let permits = Quota::new(BATCHED_GETS_MAX);
            let _others = permits.take(taken);
            assert_eq!(take_permits(&permits, BATCH_KEYS_MAX).0, expected, "{taken} are taken");
        }
    }
}

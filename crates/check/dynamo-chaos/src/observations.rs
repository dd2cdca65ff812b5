//! Records what clients ask and what they are told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use dynamo_checker::history::{
    Attempt, History, HostIndex, KeyIndex, Outcome, Read, Seen, Write, WriteId, WriteKind,
};
use dynamo_checker::value::{self, Provenance};
use dynamo_checker::workload::Known;
use dynamo_messages::Receipt;
use dynamo_types::{Instant, ObjectName, RequestId, WallTime};
use dynamo_versioning::{ClientContext, Dot, DotSet, Hlc};

use crate::clock::RunClock;
use crate::cluster::Secrets;
use crate::http::ShownValue;
use crate::shared::Shared;

/// Stands in histories for the node that a native client asks: the client chooses the node by
/// itself and does not report it.
pub const NATIVE: HostIndex = HostIndex(u8::MAX);

/// The values and the context of a read.
pub type Shown = (Vec<ShownValue>, String);

/// Everything that clients saw.
#[derive(Debug, Default)]
pub struct Observations {
    /// The clients' requests and answers.
    pub history: History,
    /// The dots that the contexts in each write's request cover.
    pub contexts: BTreeMap<WriteId, DotSet>,
    /// The dots that the context in each acknowledgement covers, and its greatest timestamp.
    pub acknowledged: BTreeMap<WriteId, (DotSet, Hlc)>,
    /// The writes by the request ids under which the nodes know them.
    pub requests: BTreeMap<RequestId, WriteId>,
    /// The length of each value in bytes.
    pub lengths: BTreeMap<WriteId, u64>,
    /// The writes that were sent over HTTP with an idempotency key, so that the audit can send them
    /// again.
    pub sent: BTreeMap<WriteId, SentWrite>,
    /// The dots in answers with several values, and when those versions were written.
    pub shown: Vec<(KeyIndex, Dot, WriteId, WallTime)>,
    /// The greatest timestamp in the context of the first answer with each of those dots.
    pub(crate) shown_under: BTreeMap<(KeyIndex, Dot), Hlc>,
    /// The answers with one value that did not name its dot, in the order of their arrival.
    pub(crate) shown_alone: Vec<ShownAlone>,
    /// Descriptions of answers that break the interface.
    pub odd: Vec<String>,
    /// How many requests succeeded, failed, and had an unknown outcome.
    pub counts: [u64; 3],
}

impl Observations {
    /// Records what an answer and its context reveal about the versions of its values.
    fn note_versions(
        &mut self,
        key: KeyIndex,
        values: &[ShownValue],
        seen: &[Seen],
        context: ClientContext,
    ) {
        for (shown, value) in values.iter().zip(seen) {
            if let (Seen::Write(write), Some((dot, at))) = (value, shown.version) {
                self.shown.push((key, dot, *write, at));
                self.shown_under.entry((key, dot)).or_insert(context.hlc_max);
            }
        }
        if let ([Seen::Write(value)], [ShownValue { version: None, .. }]) = (seen, values) {
            let (covered, writes_before) = (context.dots, self.history.writes.len());
            self.shown_alone.push(ShownAlone { key, value: *value, covered, writes_before });
        }
    }
}

/// An answer with one value and without its dot.
#[derive(Debug)]
pub(crate) struct ShownAlone {
    pub(crate) key: KeyIndex,
    pub(crate) value: WriteId,
    /// The dots that the answer's context covers.
    pub(crate) covered: DotSet,
    /// How many writes of the history had begun when the answer arrived.
    pub(crate) writes_before: usize,
}

/// A write as it was sent over HTTP.
#[derive(Debug, Clone)]
pub struct SentWrite {
    /// The value; none for a delete.
    pub value: Option<Bytes>,
    /// The contexts of the versions that the write replaces.
    pub contexts: Vec<String>,
    /// The idempotency key, which is the same in all attempts.
    pub idempotency_key: String,
}

/// Records what clients see. All clients share one recorder.
#[derive(Debug, Clone)]
pub struct Recorder {
    observations: Shared<Observations>,
    clock: RunClock,
    secrets: Arc<Secrets>,
}

/// A write that is about to be sent.
#[derive(Debug)]
pub struct BegunWrite {
    /// The key.
    pub key: KeyIndex,
    /// The client's number.
    pub client: u16,
    /// The kind of write.
    pub kind: WriteKind,
    /// The earlier replies whose versions the write replaces.
    pub known: Vec<Known>,
    /// How many copies the client asks for.
    pub w: u8,
    /// How many bytes without meaning to add to the value.
    pub padding: usize,
}

impl Recorder {
    /// An empty recorder.
    #[must_use]
    pub fn new(clock: RunClock, secrets: Secrets) -> Self {
        Self { observations: Shared::default(), clock, secrets: Arc::new(secrets) }
    }

    /// Locks and returns everything recorded so far.
    pub fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock()
    }

    /// The time since the beginning of the run.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.clock.moment()
    }

    /// Records an answer that breaks the interface.
    pub fn odd(&self, what: String) {
        self.lock().odd.push(what);
    }

    /// Opens a context, to learn what it covers. Records it as odd if the cluster did not make it for
    /// this key.
    pub(crate) fn open(&self, key: KeyIndex, text: &str) -> Option<ClientContext> {
        let name = self.lock().history.key(key).name.clone();
        ClientContext::open(text, &self.secrets.context_key, self.secrets.cluster, &name)
            .map_err(|error| self.odd(format!("a context of {name}: {error}")))
            .ok()
    }

    /// Records a write before it is sent. Returns its id, and its value unless it is a delete.
    pub fn begin_write(&self, begun: BegunWrite) -> (WriteId, Option<Bytes>) {
        let BegunWrite { key, client, kind, known, w, padding } = begun;
        let parents = BTreeSet::from_iter(known.iter().flat_map(|known| known.parents.clone()));
        let (parents, mut covered) = (Vec::from_iter(parents), DotSet::new());
        for context in known.iter().filter_map(|known| self.open(key, &known.context)) {
            covered.union_with(&context.dots);
        }
        let invoked = self.now();
        let mut observations = self.lock();
        let id = observations.history.begin_write(Write {
            key,
            client,
            kind,
            parents: parents.clone(),
            w,
            invoked,
            ended: None,
            attempts: Vec::new(),
            outcome: Outcome::Pending,
        });
        observations.contexts.insert(id, covered);
        let value = (kind == WriteKind::Value)
            .then(|| value::encode(&Provenance { write: id, key, parents }, padding));
        let length = value.as_ref().map_or(0, Bytes::len);
        observations.lengths.insert(id, u64::try_from(length).expect("a length fits 64 bits"));
        (id, value)
    }

    /// Returns the idempotency key of a write over HTTP, and records the request id that nodes
    /// derive from it.
    pub fn idempotency_key(
        &self,
        write: WriteId,
        value: Option<Bytes>,
        contexts: &[String],
    ) -> String {
        let text = format!("write {}", write.0);
        let mut observations = self.lock();
        let sent = SentWrite { value, contexts: contexts.to_vec(), idempotency_key: text.clone() };
        observations.sent.insert(write, sent);
        let key = observations.history.write(write).key;
        let name = observations.history.key(key).name.clone();
        let request = request_of_idempotency_key(&self.secrets.secret, &name, text.as_bytes());
        observations.requests.insert(request, write);
        text
    }

    /// Returns the request id of a write by a native client, and records it.
    pub fn request_id(&self, write: WriteId) -> RequestId {
        self.lock().requests.insert(write.request(), write);
        write.request()
    }

    /// Records one attempt at a write.
    pub fn attempt(&self, write: WriteId, host: HostIndex) {
        let sent = self.now();
        self.lock().history.writes[write.index()].attempts.push(Attempt { host, sent });
    }

    /// Records that a write was stored. Returns what its client knows from now on; none if the
    /// context does not open.
    pub fn stored(
        &self,
        write: WriteId,
        host: HostIndex,
        (context, receipt): (String, Receipt),
    ) -> Option<Known> {
        let (ended, key) = (self.now(), self.lock().history.write(write).key);
        let opened = self.open(key, &context);
        let mut observations = self.lock();
        let of = &mut observations.history.writes[write.index()];
        (of.outcome, of.ended) = (Outcome::Acknowledged(receipt), Some(ended));
        let (w, mut parents) = (of.w, of.parents.clone());
        parents.push(write);
        observations.counts[0] += 1;
        if receipt.copies < w {
            let odd = format!("{host} acknowledges {write} with {receipt:?} and not w={w}");
            observations.odd.push(odd);
        }
        observations.acknowledged.insert(write, opened.map(|it| (it.dots, it.hlc_max))?);
        Some(Known { context, parents })
    }

    /// Records that a client gave up a write.
    pub fn given_up(&self, write: WriteId, certainly_failed: bool) {
        let ended = self.now();
        let mut observations = self.lock();
        let outcome = if certainly_failed { Outcome::Failed } else { Outcome::Unknown };
        let of = &mut observations.history.writes[write.index()];
        (of.outcome, of.ended) = (outcome, Some(ended));
        observations.counts[if certainly_failed { 1 } else { 2 }] += 1;
    }

    /// Counts a request that is not in the history, as successful or failed.
    pub fn count(&self, answered: bool) {
        self.lock().counts[usize::from(!answered)] += 1;
    }

    /// A read that a client sends now, and that `r` replicas or fallbacks must answer.
    /// [`Self::read`] adds the node and its answer.
    #[must_use]
    pub fn begin_read(&self, key: KeyIndex, client: u16, r: u8) -> Read {
        let (invoked, host, values) = (self.now(), NATIVE, Vec::new());
        let (strict, after_convergence) = (false, false);
        Read { key, client, host, r, strict, invoked, ended: invoked, values, after_convergence }
    }

    /// Records the answer to a read, and returns what its client knows from now on.
    pub fn read(&self, begun: Read, host: HostIndex, (values, context): Shown) -> Known {
        let (key, ended) = (begun.key, self.now());
        let opened = if values.is_empty() { None } else { self.open(key, &context) };
        let mut observations = self.lock();
        let seen: Vec<Seen> = values.iter().map(|shown| value::see(key, &shown.bytes)).collect();
        if let Some(opened) = opened {
            observations.note_versions(key, &values, &seen, opened);
        }
        let read = Read { host, ended, values: seen, ..begun };
        let parents = read.writes().collect();
        observations.history.reads.push(read);
        observations.counts[0] += 1;
        Known { context, parents }
    }
}

/// The request id that nodes derive from an idempotency key: a hash, keyed with the cluster's
/// secret, of bucket, key and idempotency key, each after its length. If the nodes ever derive it
/// differently, `no_invention` fails for every version that was written over HTTP, so nobody can
/// overlook it.
fn request_of_idempotency_key(secret: &[u8; 32], name: &ObjectName, key: &[u8]) -> RequestId {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(b"idempotency key");
    for part in [name.bucket.as_bytes(), name.key.as_bytes(), key] {
        hasher.update(&u64::try_from(part.len()).expect("short").to_be_bytes());
        hasher.update(part);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    RequestId(u128::from_be_bytes(id))
}

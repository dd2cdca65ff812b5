//! Finds the latest version of each key of a batch.
//!
//! | the key's latest version | comes from |
//! |---|---|
//! | is not published yet | the entry |
//! | is published, and the home's clock has all published numbers | the home's own row |
//! | otherwise | a strict get from a majority, with the collection check |
//!
//! A home that is outbid may read anything, but the round on its batch then fails.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use dynamo_coordination::key_request::KeyRequest;
use dynamo_ledger::Version;
use dynamo_messages::{Failure, KnownRequest, OperationId, PiecePlace, ReadOutcome, ReplicaRead};
use dynamo_types::limits::TRANSACTION_KEYS_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, ObjectName, PartitionId, Position, RequestId};
use dynamo_versioning::{Record, Sibling};

use super::{Linearizable, LinearizableState, Task};
use crate::machines::holder::OwnAnswer;

/// The requests of one batch. So many make the cost of its round negligible.
const REQUESTS_MAX: usize = 256;

/// The reads of one batch. Each may bring a value of 1 MiB.
const READS_MAX: usize = TRANSACTION_KEYS_MAX;

/// A batch ends once its requests have met values of so many bytes. Its entry holds a copy of each
/// that they change.
const VALUE_BYTES_MAX: usize = 4 << 20;

/// A request with more keys, or with more bytes to write, is heavy: a few of them fill a batch or an entry.
const LIGHT_KEYS_MAX: usize = 2;
const LIGHT_BYTES_MAX: usize = 16 << 10;

/// Requests that wait until their keys are read.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) requests: VecDeque<OperationId>,
    keys: BTreeMap<ObjectName, KeyState>,
    reads_under_way: usize,
    value_bytes: usize,
}

/// What a batch knows of one key.
#[derive(Debug, Default)]
pub(super) struct KeyState {
    /// Includes the writes of the batch so far.
    pub(super) record: Record,
    /// Recent writes of the key that the home's own replica may not remember.
    pub(super) known: Vec<KnownRequest>,
    failure: Option<Failure>,
}

impl Batch {
    pub(super) fn is_read(&self) -> bool {
        self.reads_under_way == 0
    }

    /// Whether the batch may run another request.
    pub(super) fn has_budget(&self) -> bool {
        self.value_bytes < VALUE_BYTES_MAX
    }

    /// Gives back the budget of the requests so far, none of which has run.
    pub(super) fn renew_budget(&mut self) {
        self.value_bytes = 0;
    }

    /// The state of a key for its next request, or why it could not be read.
    pub(super) fn key(&mut self, name: &ObjectName) -> Result<&mut KeyState, Failure> {
        let key = self.keys.get_mut(name).expect("a batch reads the keys of all its requests");
        self.value_bytes += key.record.value_bytes();
        key.failure.clone().map_or(Ok(key), Err)
    }

    /// The state of a key that the running request has already got from [`key`](Self::key).
    pub(super) fn known(&mut self, name: &ObjectName) -> &mut KeyState {
        self.keys.get_mut(name).expect("a batch reads the keys of all its requests")
    }

    pub(super) fn add(&mut self, KeyFound { read, record, known }: KeyFound) {
        let key = self.keys.entry(read.name).or_default();
        key.known.extend(known);
        match record {
            Ok(record) if key.record.is_empty() => key.record = record,
            Ok(record) => _ = key.record.merge(&record),
            Err(failure) => key.failure = Some(failure),
        }
        self.reads_under_way -= 1;
    }
}

/// One read for a batch. Each ends in [`Linearizable::key_found`], exactly once.
#[derive(Debug)]
pub(crate) struct KeyRead {
    pub(crate) name: ObjectName,
    pub(crate) position: Position,
    /// The request whose earlier attempt the replicas shall report.
    pub(crate) retried: Option<RequestId>,
    /// Whether the home's own row is sure to have the latest published version.
    trusts_own_row: bool,
    /// When the home stops waiting for its own disk, and asks a majority.
    pub(super) own_until: Instant,
}

/// The result of a [`KeyRead`].
#[derive(Debug)]
pub(crate) struct KeyFound {
    pub(crate) read: Box<KeyRead>,
    pub(crate) record: Result<Record, Failure>,
    /// The earlier attempt, if a replica knows one.
    pub(crate) known: Option<KnownRequest>,
}

impl Linearizable<'_> {
    /// Takes the next requests from a home's queue, and returns the reads of their keys. A batch without requests only
    /// leads to the round that a publication waits for.
    pub(super) fn begin_batch(&mut self, partition: PartitionId) -> Vec<KeyRead> {
        let (mut batch, mut reads) = (Batch::default(), Vec::new());
        let own_until = self.base.now.monotonic + self.base.config.timing.stand_in_delay;
        let LinearizableState { homes, tasks, .. } = self.state;
        let home = homes.get_mut(&partition).expect("a home is never removed");
        home.let_light_requests_pass(|id| match tasks.get(*id) {
            Some(Task::Queued(it)) => {
                it.request.operations().len() > LIGHT_KEYS_MAX
                    || it.request.payload_bytes() > LIGHT_BYTES_MAX
            }
            // It has timed out, and must not take the place of a light request.
            _ => true,
        });
        while batch.requests.len() < REQUESTS_MAX
            && let Some(id) = self.home(partition).next_request()
        {
            let Some(Task::Queued(queued)) = self.state.tasks.get(id) else { continue };
            let operations = queued.request.operations();
            let retried = queued.identity.filter(|_| queued.request.is_retry).map(|it| it.request);
            let may_read =
                |it: &&KeyRequest| retried.is_some() || !batch.keys.contains_key(&it.name);
            // A transaction's keys must all fit. Those that the batch already has need no further read.
            if reads.len() + operations.iter().filter(may_read).count() > READS_MAX {
                self.home(partition).requeue(Vec::from([id]));
                break;
            }
            let unpublished = self.state.homes[&partition].unpublished();
            batch.requests.push_back(id);
            for operation in operations {
                let (name, position) = (operation.name.clone(), operation.position);
                let retried = retried.filter(|_| operation.is_write());
                let mut needs_read = retried.is_some();
                batch.keys.entry(name.clone()).or_insert_with(|| {
                    let mut key = unpublished_state(unpublished, &name);
                    if planted(PlantedBug::TransactionIgnoresUnpublished) {
                        key = if name == queued.request.name { key } else { KeyState::default() };
                    }
                    needs_read |= key.record.is_empty();
                    key
                });
                let trusts_own_row = false;
                let read = KeyRead { name, position, retried, trusts_own_row, own_until };
                reads.extend(needs_read.then_some(read));
            }
        }
        if batch.requests.is_empty() && self.home(partition).due_publications().next().is_none() {
            return reads;
        }
        batch.reads_under_way = reads.len();
        self.check_series(partition);
        let trusts_own_rows = self.has_all_published(partition);
        for read in &mut reads {
            // A retry always asks a majority: anti-entropy brings versions, but not the request ids of
            // replaced ones.
            read.trusts_own_row = trusts_own_rows && read.retried.is_none();
        }
        self.home(partition).reads_began(batch);
        self.state.ready.insert(partition);
        reads
    }

    /// Compares the home's numbers with its own clock, which disagree after a loss.
    fn check_series(&mut self, partition: PartitionId) {
        let copies = &self.base.replica.copies;
        if let Some(used) = copies.incorporated(partition) {
            self.state.existing(partition).proposer().skip_used(used);
        }
        // No other replica can bring a lone one the numbers that it lacks. Every later tombstone of the
        // series would cover them, and could never be collected.
        let is_lone = self.registers.holders(partition) == [self.base.here];
        if is_lone && copies.is_complete(partition) && !self.has_all_published(partition) {
            self.home(partition).proposer().begin_series();
        }
    }

    fn has_all_published(&mut self, partition: PartitionId) -> bool {
        if !self.base.replica.copies.is_complete(partition) {
            return false;
        }
        let published = self.home(partition).proposer().published_dots();
        self.base.replica.copies.has_incorporated(partition, &published)
    }

    /// Begins a read at this node's replica. Returns the read if it must ask a majority instead.
    pub(crate) fn begin_own_read(&mut self, read: Box<KeyRead>) -> Option<Box<KeyRead>> {
        if !read.trusts_own_row {
            return Some(read);
        }
        let partition = self.registers.partition_of(read.position);
        let (here, position, operation) =
            (self.base.here, read.position, self.base.new_operation());
        let question = ReplicaRead {
            operation,
            name: read.name.clone(),
            register: Some(self.registers.tag(partition)),
            value_bytes_max: u32::MAX,
            known: None,
            remaining_ms: self.base.remaining_ms(read.own_until),
        };
        self.keep(operation, Task::OwnRead(read));
        self.holder().ask_replica(here, position, question);
        None
    }

    /// This node's replica has answered. Returns the read if it must now ask a majority.
    pub(crate) fn own_read_answered(&mut self, answer: OwnAnswer) -> Option<Box<KeyRead>> {
        let read = self.take_own_read(answer.operation)?;
        self.end(answer.operation);
        let record = match answer.outcomes.into_iter().next() {
            Some(ReadOutcome::Missing) => Record::new(),
            Some(ReadOutcome::Piece { record, without_values: false, at: PiecePlace::ONLY }) => {
                record
            }
            Some(_) | None => return Some(read),
        };
        self.key_found(KeyFound { read, record: Ok(record), known: None });
        None
    }

    pub(crate) fn key_found(&mut self, found: KeyFound) {
        let partition = self.registers.partition_of(found.read.position);
        self.home(partition).key_found(found);
        self.state.ready.insert(partition);
    }
}

/// What the entry holds of a key. It must be taken before the reads begin: a version that is published
/// meanwhile leaves the entry, and a read may miss it.
fn unpublished_state(unpublished: &[Version], name: &ObjectName) -> KeyState {
    let mut key = KeyState::default();
    for version in unpublished.iter().filter(|version| version.name() == name) {
        let &Sibling { request, digest, dot, .. } = version.sibling();
        key.known.push(KnownRequest { request, digest, dot });
        key.record.merge(version.record());
    }
    key
}

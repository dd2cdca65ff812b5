//! The jobs that wait at a key's slot, and the bounds on them. `turns` applies them.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_messages::{OperationId, WriteOutcome};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{
    Bucket, Durability, Format, Instant, NodeId, ObjectName, PartitionId, Position, RegisterTag,
    RequestId,
};
use dynamo_versioning::{
    Content, Dot, DotClock, DotSet, ObjectTooLarge, Put, Record, TooManySiblings,
};

use super::slot::{Place, Slot, SlotKey};
use super::turns::row_of;
use super::{LocalUpdate, Replica, ReplicaEffect};
use crate::effect::LoadId;

/// Jobs that may wait at one key. All waiting jobs share one sync, so this many take only a few
/// syncs. If more are waiting, the key is hopelessly overloaded.
pub(super) const JOBS_PER_SLOT_MAX: usize = 1024;

/// Bytes that a job takes besides its values: slot, name and context. They count so that deletes
/// and empty values are bounded too.
const JOB_BYTES: usize = 512;

/// Work on one row. A slot applies its jobs in order.
#[derive(Debug, Clone)]
pub(crate) enum Job {
    Put(LocalPut),
    Write(IncomingWrite),
    /// The intended node has synced this record. The slot removes its hint if that still equals the
    /// record.
    HintTaken {
        intended: NodeId,
        record: Record,
    },
    /// A collection check: which of these versions has this node garbage-collected?
    CheckCollected {
        asker: CheckOrigin,
        dots: Vec<Dot>,
    },
    /// Collect the record or shorten its context, if the causally stable set allows it.
    Collect,
    /// Drop versions that other members have collected, because this copy is incomplete.
    DropVersions {
        dots: Vec<Dot>,
        reply_to: ReplyTo,
    },
    /// Add dots to the dot clock: their versions were replaced before any member had them.
    Replaced {
        dots: DotSet,
        reply_to: ReplyTo,
    },
    /// Delete a corrupt row that no other member could replace.
    DropCorrupt,
    /// Delete a corrupt hint for the named node.
    DropCorruptHint(NodeId),
}

/// A put that this node coordinates and has to mint.
#[derive(Debug, Clone)]
pub(crate) struct LocalPut {
    pub(crate) operation: OperationId,
    /// The tag of the partition configuration that the coordinator acts on.
    pub(crate) register: RegisterTag,
    pub(crate) put: Put,
    /// The version that the put renews, if it is a renewal.
    pub(crate) renews: Option<Dot>,
    pub(crate) durability: Durability,
    /// The job does not start after this time.
    pub(crate) deadline: Instant,
    pub(crate) siblings_max: usize,
    /// The format that the stored row may have.
    pub(crate) format: Format,
    /// For an update: what the slot needs to compute the put's content and context.
    pub(crate) update: Option<Box<LocalUpdate>>,
}

/// Versions to merge into a row of this node.
#[derive(Debug, Clone)]
pub(crate) struct IncomingWrite {
    pub(crate) reply_to: ReplyTo,
    /// The tag of the sender's partition configuration, if the write counts only under that one.
    pub(crate) register: Option<RegisterTag>,
    pub(crate) pieces: Vec<Record>,
    /// For state from an exchange: the clock that the sender had before it read its records
    /// (protocol rule 4). Every other write may be delayed.
    pub(crate) state_of: Option<Arc<DotClock>>,
    /// For a hint: whether it counts towards w.
    pub(crate) acknowledging: bool,
    pub(crate) durability: Durability,
    pub(crate) deadline: Option<Instant>,
}

impl IncomingWrite {
    /// A delayed write that is synced, and has no deadline.
    pub(crate) fn new(reply_to: ReplyTo, pieces: Vec<Record>) -> Self {
        Self {
            reply_to,
            register: None,
            pieces,
            state_of: None,
            acknowledging: false,
            durability: Durability::Synced,
            deadline: None,
        }
    }
}

/// Where to report the outcome of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReplyTo {
    /// An operation that this node coordinates.
    Local(OperationId),
    /// An operation that another node coordinates.
    Peer {
        node: NodeId,
        operation: OperationId,
        bucket: Bucket,
        /// Whether the answer waits for a late sync if the write is stored without one.
        syncs_late: bool,
    },
    /// An exchange of state.
    State {
        token: u64,
        /// The versions that were refused as collected.
        collected: Vec<Dot>,
        /// The partition whose settled point must wait if the state is not stored.
        needed_by: Option<PartitionId>,
    },
    /// Nowhere: the write is a repair.
    Nobody,
}

/// The operation that sent a collection check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckOrigin {
    /// An operation that this node coordinates.
    Local(OperationId),
    /// An operation that another node coordinates.
    Peer { node: NodeId, operation: OperationId },
}

/// A replica's answer to a collection check.
#[derive(Debug)]
pub(crate) enum CheckVerdict {
    /// The versions that the replica has collected.
    Collected(Vec<Dot>),
    /// The replica has received some of the versions since, or what replaced them. This is its
    /// record.
    Newer(Record),
    /// The replica cannot tell, because its copy is incomplete.
    Unsure,
}

/// Why a put was not minted. Nothing was applied and nothing was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PutRefusal {
    /// The key holds too many siblings.
    TooManySiblings(TooManySiblings),
    /// The object would take too many bytes.
    ObjectTooLarge(ObjectTooLarge),
    /// A version of a typed value holds no state that this release can read.
    UnreadableState(dynamo_datatypes::DecodeError),
    /// The siblings of a typed value merge into more than a message can carry.
    MergedStateTooLarge,
    /// The request id was used for a different put.
    RequestIdReused,
    /// The deadline has passed, the key's queue is full, or this node cannot read the row or has
    /// forgotten its promises.
    Overloaded,
    /// There is no room for more hints.
    HintsFull,
    /// The node accepts no more writes.
    Stopped,
    /// The partition's configuration has changed since the put began.
    Stale,
}

impl Job {
    /// Bytes that the job holds while it waits: its values, and an estimate for the rest.
    pub(super) fn held_bytes(&self) -> usize {
        let values = match self {
            Self::Put(LocalPut { update: Some(update), .. }) => update.bytes,
            Self::Put(put) => match &put.put.content {
                Content::Value { bytes, .. } => bytes.len(),
                Content::Tombstone => 0,
            },
            Self::Write(write) => write.pieces.iter().map(Record::value_bytes).sum(),
            Self::HintTaken { record, .. } => record.value_bytes(),
            Self::CheckCollected { .. }
            | Self::Collect
            | Self::DropVersions { .. }
            | Self::Replaced { .. }
            | Self::DropCorrupt
            | Self::DropCorruptHint(_) => 0,
        };
        values + JOB_BYTES
    }

    /// Makes an update that has waited for a failed store repeat its get: the other replicas may
    /// have stored what this one could not.
    pub(super) fn awaited_store_failed(&mut self, now: Instant) {
        if let Self::Put(LocalPut { update: Some(update), .. }) = self
            && update.awaits_store
        {
            update.stale_at = Some(now);
        }
    }

    /// Whether the job is a part of a client's request. Only such a job uses the cache.
    pub(super) fn serves_client(&self) -> bool {
        match self {
            Self::Put(_) | Self::CheckCollected { .. } => true,
            Self::Write(write) => write.register.is_some() && write.state_of.is_none(),
            Self::HintTaken { .. }
            | Self::Collect
            | Self::DropVersions { .. }
            | Self::Replaced { .. }
            | Self::DropCorrupt
            | Self::DropCorruptHint(_) => false,
        }
    }
}

impl Replica {
    /// Passes a job to the slot of its key, for this node's own copy or for a hint.
    pub(crate) fn submit(&mut self, name: &ObjectName, place: Place, job: Job) {
        self.submit_at(Position::of_object(name), name, place, job);
    }

    /// Like [`submit`](Self::submit), for a caller that knows the name's position.
    pub(crate) fn submit_at(
        &mut self,
        position: Position,
        name: &ObjectName,
        place: Place,
        job: Job,
    ) {
        let bytes = job.held_bytes();
        // A job is accepted at any size if no other one waits. The size of values is checked
        // elsewhere.
        let is_check = matches!(job, Job::CheckCollected { .. });
        let full = self.bytes > 0 && self.bytes + bytes > self.bytes_max;
        if full || (self.stopped && !is_check) {
            return self.refuse(&job, self.stopped);
        }
        let mut key = SlotKey::new(position, name.clone(), place);
        if planted(PlantedBug::MergeWithoutSlot) {
            // Each write gets a slot of its own.
            if matches!(job, Job::Write(_)) {
                self.next_slot_variant += 1;
                key.variant = self.next_slot_variant;
            }
        }
        if let Some(slot) = self.slots.get_mut(&key) {
            if slot.queue.len() >= JOBS_PER_SLOT_MAX {
                return self.refuse(&job, false);
            }
            self.bytes += bytes;
            return slot.queue.push_back(job);
        }
        self.bytes += bytes;
        let load = self.next_load();
        self.loads.insert(load, key.clone());
        let may_be_cached = place == Place::Own && job.serves_client() && !self.is_building_index();
        self.slots.insert(key, Box::new(Slot::loading(load, job)));
        if !(may_be_cached && self.load_from_cache(load, position, name)) {
            let (column, key) = row_of(name, position, place);
            self.effects.push_back(ReplicaEffect::Load { load, column, key });
        }
    }

    /// Refuses the waiting puts of a request. Another node has asked whether this replica knows the
    /// request, and may now mint the version itself. So this replica must not mint a second one
    /// later (history 9).
    pub(crate) fn withdraw(&mut self, name: &ObjectName, request: RequestId) {
        let of_request = |job: &Job| matches!(job, Job::Put(put) if put.put.request == request);
        let first = SlotKey::new(Position::of_object(name), name.clone(), Place::Own);
        let mut withdrawn = Vec::new();
        for (_, slot) in self.slots.range_mut(first..).take_while(|(key, _)| key.name == *name) {
            let queue = core::mem::take(&mut slot.queue);
            let (taken, kept): (Vec<Job>, Vec<Job>) = queue.into_iter().partition(of_request);
            slot.queue = kept.into();
            withdrawn.extend(taken);
        }
        self.refuse_waiting(withdrawn);
    }

    /// Refuses jobs that were taken out of a slot's queue, and frees their bytes.
    pub(super) fn refuse_waiting(&mut self, jobs: impl IntoIterator<Item = Job>) {
        for job in jobs {
            self.bytes -= job.held_bytes();
            self.refuse(&job, false);
        }
    }

    pub(super) fn refuse(&mut self, job: &Job, stopped: bool) {
        self.effects.push_back(match job {
            Job::Put(put) => ReplicaEffect::Refused {
                operation: put.operation,
                refusal: if stopped { PutRefusal::Stopped } else { PutRefusal::Overloaded },
            },
            // The hint stays, and the next pass of the handoff finds it.
            Job::HintTaken { intended, .. } | Job::DropCorruptHint(intended) => {
                ReplicaEffect::HintNotRemoved { intended: *intended }
            }
            Job::CheckCollected { asker, .. } => {
                ReplicaEffect::CollectionChecked { asker: *asker, verdict: CheckVerdict::Unsure }
            }
            // A stopped node answers this too: the write never reached its disk.
            Job::Write(IncomingWrite { reply_to, .. })
            | Job::DropVersions { reply_to, .. }
            | Job::Replaced { reply_to, .. } => ReplicaEffect::Answer {
                reply_to: reply_to.clone(),
                outcome: WriteOutcome::Overloaded,
            },
            // A record to collect is tried again with the next causally stable set, and by the
            // scrub. A corrupt row is tried again when the scrub meets it.
            Job::Collect | Job::DropCorrupt => return,
        });
    }

    pub(super) fn answer(&mut self, to: impl IntoIterator<Item = ReplyTo>, outcome: WriteOutcome) {
        for reply_to in to {
            if outcome == (WriteOutcome::Stored { synced: false })
                && matches!(reply_to, ReplyTo::Peer { syncs_late: true, .. })
            {
                self.late_syncs.waiting.push(reply_to);
            } else {
                self.effects.push_back(ReplicaEffect::Answer { reply_to, outcome });
            }
        }
    }

    /// Whether this load checks the index, or collection or an exchange has opened its slot.
    pub(crate) fn loads_for_background(&self, load: LoadId) -> bool {
        if self.index.is_checking(load) {
            return true;
        }
        let job = self.loads.get(&load).and_then(|key| self.slots.get(key)?.queue.front());
        match job {
            Some(Job::Write(write)) => write.state_of.is_some(),
            job => matches!(job, Some(Job::Collect | Job::DropVersions { .. })),
        }
    }

    /// A new id for a load. The node's own reads take theirs here too.
    pub(crate) fn next_load(&mut self) -> LoadId {
        self.next_load += 1;
        LoadId(self.next_load)
    }
}

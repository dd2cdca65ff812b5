//! What a node holds as a replica: records behind one slot per key, dot clocks, the journal.
//!
//! [`slot`] explains why every change passes a slot. This module joins slots into write batches:
//! all writes between two calls of [`Replica::flush`] leave as one
//! [`Effect::Store`](crate::Effect::Store) with one journal row, so that the shell can sync them
//! together.

mod cache;
#[path = "replica/copies/checkpoints.rs"]
mod checkpoints;
#[path = "replica/copies/dead.rs"]
mod collection;
#[path = "replica/copies/completeness.rs"]
mod completeness;
#[path = "replica/copies/digests.rs"]
mod digests;
#[path = "replica/copies/dot_blocks.rs"]
mod dot_blocks;
mod hint_space;
mod index;
mod jobs;
#[path = "replica/stores/journal.rs"]
mod journal;
mod keyed_queue;
#[path = "replica/stores/late_syncs.rs"]
mod late_syncs;
#[path = "replica/copies/partition.rs"]
mod partition;
#[path = "replica/copies/recovery.rs"]
mod recovery;
#[path = "replica/copies/reports.rs"]
mod reports;
mod retries;
#[path = "replica/copies/reverted.rs"]
mod reverted;
#[path = "replica/copies/roles.rs"]
mod roles;
#[path = "replica/copies/scrub.rs"]
mod scrub;
#[path = "replica/copies/settled_point.rs"]
mod settled_point;
#[path = "replica/slots.rs"]
mod slot;
#[path = "replica/stores/batch.rs"]
mod store_batch;
mod store_results;
#[path = "replica/copies/sweep.rs"]
mod sweep;
mod turns;
#[path = "replica/turns/updates.rs"]
mod updates;
#[path = "replica/turns/writes.rs"]
mod writes;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_merkle::TreeKey;
use dynamo_messages::{KnownRequest, OperationId, WriteOutcome};
use dynamo_types::{
    ActorId, Bucket, Durability, NodeId, Now, PartitionId, Position, RegisterTag, RequestId,
    WallTime,
};
use dynamo_versioning::{Applied, Dot, HybridClock, Record};

use crate::config::{NodeConfig, Recovered};
use crate::counters::Counters;
use crate::effect::{Column, LoadId, StoreId, StoreWrite};
use crate::rows::{self, CheckpointNames, JournalEntry};
use cache::RowCache;
use hint_space::HintSpace;
use index::Index;
use jobs::JOBS_PER_SLOT_MAX;
use journal::{Journal, RowSummary};
use keyed_queue::HashKey;
use late_syncs::LateSyncs;
use partition::Partitions;
use retries::Retries;
use scrub::Scrub;
use slot::{Slot, SlotKey, State};
use store_batch::{StoreBatch, StoreInFlight};

pub use hint_space::HintCount;
pub(crate) use index::IndexPage;
pub(crate) use jobs::{
    CheckOrigin, CheckVerdict, IncomingWrite, Job, LocalPut, PutRefusal, ReplyTo,
};
pub(crate) use reports::{ReportVerdict, shows_all};
pub(crate) use roles::{Role, Standing};
pub(crate) use scrub::{PAGE_BYTES, PAGE_ROWS};
pub(crate) use settled_point::NotesWait;
pub(crate) use slot::Place;
pub(crate) use sweep::Garbage;
pub(crate) use updates::LocalUpdate;

/// What waits until rows of the `meta` column are synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetaTag {
    /// This node's own change of a bucket's settings.
    BucketSet(OperationId),
    /// Settings that another node sent and wants confirmed.
    BucketsFrom(NodeId, OperationId),
    /// Settings that nobody waits for.
    Buckets,
    /// Clock reports that another node sent under this number.
    ReportsFrom(NodeId, u64),
    /// The row with the revoked keys, and the node and operation that wait for it, if any.
    Revocations(Option<(NodeId, OperationId)>),
    /// The row with all members.
    Members,
    /// A partition's configuration and this node's promises, with the number of this store.
    Register(PartitionId, u64),
    /// The target layout, with the number of this store.
    TargetLayout(u64),
    /// The deletion of a partition that this node no longer holds, with the partition's `revision`
    /// at that time.
    CopyDeleted(PartitionId, u64),
    /// The row with the cluster's time, or its deletion.
    Time,
    /// A step of the build or the purge of the index, with its number.
    Index(u64),
    /// Nothing.
    Nobody,
}

/// What the replica asks of the node, or reports to it.
#[derive(Debug)]
pub(crate) enum ReplicaEffect {
    Load {
        load: LoadId,
        column: Column,
        key: Bytes,
    },
    /// The cache has answered a load. Pass the row on as if the disk had read it.
    Cached {
        load: LoadId,
        row: Bytes,
    },
    Store {
        store: StoreId,
        writes: Vec<StoreWrite>,
        durability: Durability,
        /// Whether an operation waits for a write in it. Exchanges do not count.
        awaited: bool,
    },
    /// A version was minted. Send it now, while it is being stored.
    Minted {
        operation: OperationId,
        applied: Applied,
    },
    /// The commands of an update have run. If they make a version, `Minted` or `Refused` follows.
    CommandsRan {
        operation: OperationId,
        outcomes: Vec<dynamo_datatypes::Outcome>,
        makes_version: bool,
    },
    /// An earlier attempt made the put. The record holds its version, or what replaced that.
    Known {
        operation: OperationId,
        known: KnownRequest,
        record: Record,
    },
    Refused {
        operation: OperationId,
        refusal: PutRefusal,
    },
    Answer {
        reply_to: ReplyTo,
        outcome: WriteOutcome,
    },
    MetaStored {
        tag: MetaTag,
        stored: bool,
    },
    /// There is a hint for the intended node that hinted handoff may not have seen.
    HintKept {
        intended: NodeId,
    },
    /// A hint that the intended node has taken could not be removed.
    HintNotRemoved {
        intended: NodeId,
    },
    /// The clock that this node reports has changed.
    ClockDurable {
        partition: PartitionId,
    },
    /// This node's copy of the partition became incomplete.
    BecameIncomplete {
        partition: PartitionId,
    },
    /// Another member knows a newer state of this disk, so this node has forgotten some of its
    /// promises.
    RolledBack {
        partition: PartitionId,
    },
    /// This machine was reverted to a snapshot with the memory of this process, which must end
    /// before it makes another version.
    MemoryReverted,
    /// This copy now has everything that another node of the partition had.
    CaughtUpWith {
        partition: PartitionId,
        member: NodeId,
        /// The tag of the configuration under which the two exchanged.
        tag: Option<RegisterTag>,
    },
    /// All copies that were incomplete at the start are durably recorded as such.
    IncompletenessRecorded,
    /// Answers [`Job::CheckCollected`].
    CollectionChecked {
        asker: CheckOrigin,
        verdict: CheckVerdict,
    },
}

/// The state machine of a node's replica.
#[derive(Debug)]
pub(crate) struct Replica {
    /// The checkpoint names of this disk.
    names: CheckpointNames,
    partitions: Partitions,
    /// Partitions that this node holds, joins or still has to hand over.
    own_partitions: BTreeSet<PartitionId>,
    /// Other partitions, of which this node may hold orphaned data.
    orphaned: BTreeSet<PartitionId>,
    /// Partitions that must be checkpointed at once.
    checkpoint_now: BTreeSet<PartitionId>,
    /// The number of names in all partitions' `dead`.
    dead_count: usize,
    collection: collection::Round,
    /// Partitions in which another replica still holds expired versions that this one has collected.
    lagging: BTreeSet<PartitionId>,
    /// Kept only for a checker, which takes them after every turn.
    pub(crate) traces: Option<Vec<crate::trace::TypeTrace>>,
    /// Buckets where the last write wins, as far as this node knows.
    last_write_wins: BTreeSet<Bucket>,
    /// Partitions that were incomplete at the start, until that is durably recorded.
    unrecorded: BTreeSet<PartitionId>,
    cache: RowCache,
    slots: BTreeMap<SlotKey, Box<Slot>>,
    loads: BTreeMap<LoadId, SlotKey>,
    next_slot_variant: u64,
    next_load: u64,
    batch: StoreBatch,
    in_flight: VecDeque<StoreInFlight>,
    late_syncs: LateSyncs,
    next_store: u64,
    /// The number of the next journal row: above those of all rows and checkpoints on disk.
    next_journal: u64,
    journal: Journal,
    retries: Retries,
    scrub: Scrub,
    index: Index,
    hints: HintSpace,
    retry_window: Duration,
    /// Whether a store was applied without a sync, and no sync has followed.
    unsynced: bool,
    stopped: bool,
    /// Bytes of jobs that wait or are being stored; bounded by `bytes_max`.
    bytes: usize,
    bytes_max: usize,
    pub(crate) clock: HybridClock,
    /// A version may be removed only if it expired by this time.
    pub(crate) expired_by: WallTime,
    effects: VecDeque<ReplicaEffect>,
}

impl Replica {
    /// A replica that starts with the content of its database, and with this node's standing in its
    /// partitions. `actor` is new with every process start.
    pub(crate) fn new(
        config: &NodeConfig,
        recovered: &Recovered,
        standings: Vec<(PartitionId, Standing)>,
        actor: ActorId,
        now: Now,
        counters: &mut Counters,
    ) -> Self {
        let hash_key = HashKey::derive(&config.cluster_secret);
        let mut replica = Self {
            names: CheckpointNames::of_process(actor),
            partitions: Partitions::new(
                actor,
                config.layout.partition_count(),
                TreeKey::derive(&config.cluster_secret),
                config.tree_depth,
            ),
            own_partitions: BTreeSet::new(),
            orphaned: BTreeSet::new(),
            checkpoint_now: BTreeSet::new(),
            dead_count: 0,
            collection: collection::Round::default(),
            lagging: BTreeSet::new(),
            traces: None,
            last_write_wins: BTreeSet::new(),
            unrecorded: BTreeSet::new(),
            cache: RowCache::new(hash_key),
            slots: BTreeMap::new(),
            loads: BTreeMap::new(),
            next_slot_variant: 0,
            next_load: 0,
            batch: StoreBatch::default(),
            in_flight: VecDeque::new(),
            late_syncs: LateSyncs::default(),
            next_store: 0,
            next_journal: 0,
            journal: Journal::new(config.retries_remembered_max),
            retries: Retries::new(config.retries_remembered_max, hash_key),
            scrub: Scrub::default(),
            index: Index::recover(config.formats.in_use, recovered),
            hints: HintSpace::new(recovered.hints.clone(), config.hint_bytes_max),
            retry_window: config.timing.retry_window,
            // The previous process may have been killed between a buffered store and its sync.
            unsynced: true,
            stopped: false,
            bytes: 0,
            bytes_max: config.bytes_in_flight_max,
            clock: HybridClock::new(),
            expired_by: WallTime(0),
            effects: VecDeque::new(),
        };
        for (id, standing) in standings {
            replica.own_partitions.insert(id);
            let partition = replica.partitions.get_mut(id);
            partition.standing = standing;
            partition.tag_is_synced = true;
        }
        replica.recover(now, recovered, counters);
        replica
    }

    /// The next effect. If there is none, the turn is over, and [`flush`](Self::flush) stores its
    /// writes as one batch.
    pub(crate) fn poll_effect(&mut self) -> Option<ReplicaEffect> {
        self.effects.pop_front()
    }

    /// Stores the turn's writes as one batch. Call it when no effect is left.
    pub(crate) fn flush(&mut self, now: Now) {
        self.begin_late_sync(now.monotonic);
        self.checkpoint_urgent();
        if self.batch.is_empty() {
            return;
        }
        self.record_distrust_of_index();
        let mut batch = core::mem::take(&mut self.batch);
        let mut writes = core::mem::take(&mut batch.writes);
        if !batch.journal.is_empty() {
            let number = self.next_journal;
            self.next_journal += 1;
            let row = batch.journal.encode(now.wall);
            batch.journal_row = Some(RowSummary {
                number,
                until: now.monotonic + self.retry_window,
                versions: batch.journal.entries.len(),
                bytes: row.len(),
            });
            writes.push(StoreWrite::meta(rows::journal_key(number), row));
        }
        let store = StoreId(self.next_store);
        self.next_store += 1;
        let StoreBatch { durability, awaited, .. } = batch;
        self.in_flight.push_back(StoreInFlight { store, batch });
        self.effects.push_back(ReplicaEffect::Store { store, writes, durability, awaited });
    }

    /// The put with this request id on the object at this position, if the replica remembers it.
    pub(crate) fn known_request(
        &self,
        position: Position,
        request: RequestId,
    ) -> Option<KnownRequest> {
        self.retries.find(position, request)
    }

    /// Whether the store of a put has failed. The next start may find it on the disk all the same.
    pub(crate) fn is_in_doubt(&self, position: Position, request: RequestId) -> bool {
        self.retries.in_doubt.contains(&(request, position))
    }

    /// Whether every member has durably incorporated this version, or what replaced it: it is in
    /// the horizon of this node's copy (protocol rule 5).
    pub(crate) fn was_stable(&self, id: PartitionId, dot: Dot) -> bool {
        self.partitions.get(id).is_some_and(|partition| partition.clock.horizon.contains(dot))
    }

    /// The number of puts that are remembered for retries.
    pub(crate) fn retries_remembered(&self) -> usize {
        self.retries.len()
    }

    /// The hints kept for each node.
    pub(crate) fn hint_counts(&self) -> impl Iterator<Item = (NodeId, HintCount)> + '_ {
        self.hints.counts()
    }

    /// Bytes of all hints.
    pub(crate) fn hint_bytes(&self) -> u64 {
        self.hints.bytes()
    }

    /// Whether the node accepts no more writes.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// The bytes of so many copies, estimated from this node's complete ones. `None` if it has none.
    pub(crate) fn bytes_of_copies(&self, copies: u32) -> Option<u64> {
        let complete = self.own_partitions.iter().filter(|id| self.is_complete(**id));
        let (count, bytes) = complete.fold((0, 0), |(count, bytes): (u128, u128), id| {
            (count + 1, bytes + u128::from(self.counted(*id).1))
        });
        let bytes = (bytes * u128::from(copies)).checked_div(count)?;
        Some(u64::try_from(bytes).unwrap_or(u64::MAX))
    }

    /// Whether no hint is being stored or removed.
    pub(crate) fn hints_are_at_rest(&self) -> bool {
        !self.slots.keys().any(|key| key.place != Place::Own)
    }

    /// Whether no change is waiting or being stored.
    pub(crate) fn is_idle(&self) -> bool {
        self.slots.is_empty()
            && self.in_flight.is_empty()
            && self.batch.is_empty()
            && self.late_syncs.is_idle()
    }

    /// Asserts the replica's invariants.
    pub(crate) fn check_invariants(&self) {
        for (load, key) in &self.loads {
            let slot = self.slots.get(key);
            assert!(
                slot.is_some_and(|slot| matches!(slot.state, State::Loading(l) if l == *load)),
                "load {load:?} belongs to no slot"
            );
        }
        let storing = self.slots.values().filter(|s| matches!(s.state, State::Storing { .. }));
        let in_stores = self.in_flight.iter().map(|store| store.batch.slots.len()).sum::<usize>();
        assert_eq!(
            storing.count(),
            in_stores + self.batch.slots.len(),
            "a slot that stores is in exactly one batch"
        );
        for slot in self.slots.values() {
            assert!(slot.queue.len() <= JOBS_PER_SLOT_MAX, "a slot's queue is bounded");
            assert!(!matches!(slot.state, State::Ready(_)), "a slot at rest is closed");
        }
        let held = |slot: &Slot| {
            let waiting = slot.queue.iter().map(Job::held_bytes).sum::<usize>();
            let storing = if let State::Storing { bytes, .. } = slot.state { bytes } else { 0 };
            waiting + storing
        };
        let bytes: usize = self.slots.values().map(|slot| held(slot)).sum();
        assert_eq!(self.bytes, bytes, "bytes are counted");
    }
}

fn known_request(entry: &JournalEntry) -> KnownRequest {
    KnownRequest { request: entry.request, digest: entry.digest, dot: entry.dot }
}

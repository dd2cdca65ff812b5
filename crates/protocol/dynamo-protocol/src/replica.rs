//! What a node holds as a replica: all records on its disk, hints included.
//!
//! Each part keeps its fields private, so only its own module changes them:
//!
//! | part | owns |
//! |---|---|
//! | [`slots`] | the jobs that wait at each key, from the load of its record to the end of its store |
//! | [`stores`] | the write batch, the stores in flight, the journal, the late syncs |
//! | [`copies`] | each partition's role, dot clock, hash tree, reports and dead records |
//! | [`loads`] | the owner of each load |
//! | [`cache`], [`index`] | the rows that clients use, and the index of names |
//! | [`logs`] | the keys that have changed, for the followers of feeds |
//! | [`chains`] | the large collections that clients use |
//! | [`schedule`] | the requests whose commands wait for the next turn, or for the shell's worker |
//! | [`retries`], [`hint_space`] | the recent puts, and the room for hints |
//! | [`witness`] | the updates that other coordinators have asked about, and the cancelled ones |
//! | [`sightings`] | the moments from which the lifetimes of linearizable values count |
//! | [`divergence`] | the keys of which another replica holds another value under the same dot |
//! | [`garbage`] | the pace of garbage collection |
//!
//! A change of a record takes this way:
//!
//! 1. A machine passes a [`Job`] to [`Replica::submit`], and the key's slot loads the record.
//! 2. A [turn](turns) applies all waiting jobs, and the slot adds the new record to the batch.
//! 3. [`Replica::flush`] hands the batch to the shell.
//! 4. [`Replica::stored`] advances the copies, and the slot answers its jobs.

mod cache;
mod chains;
mod copies;
mod divergence;
mod garbage;
mod hint_space;
mod index;
mod jobs;
mod keyed_queue;
mod loads;
mod logs;
mod reading;
mod retries;
mod salts;
mod schedule;
mod sightings;
mod slots;
mod store_results;
mod stores;
mod task;
mod turns;
mod witness;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::{KnownRequest, OperationId, WriteOutcome};
use dynamo_types::{
    ActorId, Durability, Format, Instant, NodeId, Now, PartitionId, Position, RegisterTag,
    RequestId,
};
use dynamo_versioning::{Applied, Dot, HybridClock, Record};

use crate::config::{NodeConfig, Recovered};
use crate::counters::Counters;
use crate::effect::{Column, LoadId, StoreId, StoreWrite};
use cache::RowCache;
use chains::Chains;
use copies::Copies;
use divergence::Divergence;
use hint_space::HintSpace;
use index::Index;
use keyed_queue::HashKey;
use loads::Loads;
use logs::Logs;
use retries::Retries;
use schedule::Schedule;
use sightings::Sightings;
use slots::Slots;
use stores::Stores;
use witness::Witness;

pub(crate) use cache::decode_own_row;
pub(crate) use chains::Attempt;
pub(crate) use copies::{
    Comparison, Garbage, NotesWait, PAGE_BYTES, PAGE_ROWS, ReportVerdict, Role, Standing,
    may_merge, shows_all,
};
pub(crate) use divergence::ComparedPage;
pub use hint_space::HintCount;
pub(crate) use index::IndexPage;
pub(crate) use jobs::{
    CheckOrigin, CheckVerdict, IncomingWrite, Job, LocalPut, PendingVote, PutKind, PutRefusal,
    ReplyTo, held_by,
};
pub(crate) use loads::LoadOwner;
pub(crate) use reading::Reading;
pub(crate) use retries::{recap_in, with_recap};
pub(crate) use salts::{salt_at, with_salt};
pub(crate) use schedule::{Overflow, Trial, Waiter};
pub(crate) use slots::Place;
pub(crate) use task::{Computation, Task, TaskKind, interpreter_for};
pub(crate) use turns::LocalUpdate;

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
    /// The checkpoint names, for an introduction.
    OwnName,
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
    /// The logged differences from a leaving node.
    Compared(Comparison),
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
        /// The value of a large collection, which `row` lacks.
        value: Option<Bytes>,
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
    /// The slot of an update waits for long work.
    UpdateWaits {
        operation: OperationId,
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
    /// Another member knows a newer state of this disk, so this node has forgotten its promises.
    RolledBack,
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

/// The effects that the node has yet to poll.
type Effects = VecDeque<ReplicaEffect>;

/// The state machine of a node's replica.
#[derive(Debug)]
pub(crate) struct Replica {
    slots: Slots,
    stores: Stores,
    pub(crate) copies: Copies,
    pub(crate) loads: Loads,
    cache: RowCache,
    pub(crate) chains: Chains,
    /// The format that stored rows may have.
    format: Format,
    pub(crate) schedule: Schedule,
    index: Index,
    pub(crate) logs: Logs,
    retries: Retries,
    pub(crate) witness: Witness,
    pub(crate) sightings: Sightings,
    pub(crate) divergence: Divergence,
    hints: HintSpace,
    garbage: garbage::Round,
    pub(crate) clock: HybridClock,
    /// Takes the place of the limit on values, for collections.
    pub(crate) collection_bytes_max: Option<usize>,
    /// Kept only for a checker, which takes them after every event.
    pub(crate) traces: Option<Vec<crate::trace::TypeTrace>>,
    pub(crate) interpreter: Option<alloc::sync::Arc<dyn dynamo_datatypes::Interpreter>>,
    effects: Effects,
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
        let puts_max = config.retries_remembered_max;
        let partitions: Vec<PartitionId> = standings.iter().map(|(id, _)| *id).collect();
        let is_first_start = recovered.meta.is_empty() && !recovered.incomplete;
        let mut replica = Self {
            slots: Slots::new(config.bytes_in_flight_max, hash_key),
            stores: Stores::new(puts_max),
            copies: Copies::new(config, standings, actor),
            loads: Loads::default(),
            cache: RowCache::new(hash_key),
            format: config.formats.in_use,
            chains: Chains::new(hash_key, config.formats.in_use),
            schedule: Schedule::default(),
            index: Index::recover(config.formats.in_use, recovered),
            logs: Logs::recover(recovered, actor, now.wall, counters),
            retries: Retries::new(puts_max, config.timing.retry_window, hash_key),
            witness: Witness::new(hash_key, (!is_first_start).then_some(now.monotonic)),
            sightings: Sightings::new(now.monotonic, BTreeMap::new()),
            divergence: Divergence::default(),
            hints: HintSpace::new(recovered.hints.clone(), config.hint_bytes_max),
            garbage: garbage::Round::default(),
            clock: HybridClock::new(),
            collection_bytes_max: None,
            traces: None,
            interpreter: None,
            effects: Effects::new(),
        };
        replica.recover(now, recovered, counters);
        let held = |id| Some((id, replica.copies.incorporated(id)?.clone()));
        replica.sightings =
            Sightings::new(now.monotonic, partitions.into_iter().filter_map(held).collect());
        replica
    }

    /// The next effect. If there is none, call [`flush`](Self::flush).
    pub(crate) fn poll_effect(&mut self) -> Option<ReplicaEffect> {
        self.effects.pop_front()
    }

    /// When a late sync is due that waits for its period to end, or a turn for deferred work.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.stores
            .late_syncs()
            .poll_timeout()
            .into_iter()
            .chain(self.schedule.poll_timeout())
            .min()
    }

    /// Stores all writes since the last call as one batch. Call it when no effect is left.
    pub(crate) fn flush(&mut self, now: Now) {
        self.copies.checkpoint_urgent(&mut self.stores);
        self.index.record_distrust(&mut self.stores);
        self.logs.add_to_batch(&mut self.stores, now);
        self.stores.flush(now, self.retries.window(), &mut self.effects);
    }

    /// Stores rows of the `meta` column with a sync, and reports the result with this tag.
    pub(crate) fn store_meta(&mut self, writes: Vec<StoreWrite>, tag: MetaTag) {
        self.stores.add_meta(writes, tag, &mut self.effects);
    }

    /// Whether there is room for another answer that waits for a late sync.
    pub(crate) fn may_sync_late(&self) -> bool {
        self.stores.late_syncs().has_room()
    }

    pub(crate) fn is_late_sync(&self, store: StoreId) -> bool {
        self.stores.late_syncs().is_running(store)
    }

    /// Whether a load serves an exchange, collection or the scrub.
    pub(crate) fn loads_for_background(&self, load: LoadId) -> bool {
        match self.loads.owner(load) {
            Some(LoadOwner::Exchanges | LoadOwner::IndexCheck) => true,
            Some(LoadOwner::Slot(key)) => self.slots.waits_for_background(key),
            Some(LoadOwner::Read | LoadOwner::Walk) | None => false,
        }
    }

    /// The put with this request id on the object at this position, if the replica remembers it.
    pub(crate) fn known_request(
        &self,
        position: Position,
        request: RequestId,
    ) -> Option<KnownRequest> {
        self.retries.find(position, request)
    }

    /// Lets the memory of requests age, if all members have been reachable for long enough. Call it at every
    /// background tick.
    pub(crate) fn age_requests(&mut self, now: Instant, away: usize, is_cluster_whole: bool) {
        self.retries.note_away(now, away);
        self.witness.forget_old_cancellations(now);
        if is_cluster_whole {
            self.retries.advance(now);
        }
    }

    /// Whether the store of a put has failed. The next start may find it on the disk all the same.
    pub(crate) fn is_in_doubt(&self, position: Position, request: RequestId) -> bool {
        self.retries.is_in_doubt(position, request)
    }

    /// Whether every member has durably incorporated this version, or what replaced it: it is in
    /// the horizon of this node's copy (protocol rule 5).
    pub(crate) fn was_stable(&self, id: PartitionId, dot: Dot) -> bool {
        self.copies.is_in_horizon(id, dot)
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
        self.stores.is_stopped()
    }

    /// Whether a change of the object at this position waits or is being stored.
    pub(crate) fn is_changing(&self, position: Position) -> bool {
        self.slots.is_open_at(position)
    }

    /// Whether no hint is being stored or removed.
    pub(crate) fn hints_are_at_rest(&self) -> bool {
        !self.slots.has_hints()
    }

    /// Whether no change is waiting or being stored.
    pub(crate) fn is_idle(&self) -> bool {
        self.slots.is_empty() && self.stores.is_idle() && self.schedule.is_idle()
    }

    pub(crate) fn check_invariants(&self) {
        self.slots.check_invariants(&self.loads, self.stores.slot_count(), &self.schedule);
    }
}

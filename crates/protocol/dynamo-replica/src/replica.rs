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
//! | [`cache`], [`index`] | the rows that clients use, and the indexes of names and terms |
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
mod delegation;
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
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_datatypes::{Command, Interpreter, Outcome};
use dynamo_messages::{KnownRequest, OperationId, REPLACED_REQUESTS_FROM, WriteOutcome};
use dynamo_types::{
    ActorId, Durability, Format, Instant, NodeId, Now, ObjectName, PartitionId, Position,
    RegisterTag, RequestId, WallTime,
};
use dynamo_versioning::{Applied, Dot, DotSet, Hlc, HybridClock, Record};

use crate::collections::CollectionSettings;
use crate::config::ReplicaConfig;
use crate::counters::Counters;
use crate::disk::{Column, LoadId, Recovered, ScanId, StoreId, StoreWrite};
use crate::trace::{CommandRun, TypeTrace};
use cache::RowCache;
use hint_space::HintSpace;
use index::Index;
use keyed_queue::HashKey;
use loads::Loads;
use retries::Retries;
use schedule::Schedule;
use slots::Slots;
use stores::Stores;
use witness::Witness;

pub use cache::decode_own_row;
pub use chains::{Attempt, Chains};
pub use copies::{
    Comparison, Copies, Garbage, Maintenance, NotesWait, PAGE_BYTES, PAGE_ROWS, ReportVerdict,
    Role, Standing, may_merge, shows_all,
};
pub use delegation::TaskResult;
pub use divergence::{ComparedPage, Divergence, DivergentKey};
pub use hint_space::HintCount;
pub use index::{IndexPage, SizeCheck};
pub use jobs::{
    CheckOrigin, CheckVerdict, Cutoff, IncomingWrite, Job, LocalPut, PendingVote, PutKind,
    PutRefusal, ReplyTo, held_by,
};
pub use loads::LoadOwner;
pub use logs::Logs;
pub use reading::Reading;
pub use retries::{recap_in, with_recap};
pub use salts::{is_salted, salt_at, with_salt};
pub use schedule::{Overflow, Trial, Waiter};
pub use sightings::Sightings;
pub use slots::{Place, SlotKey};
pub use task::{Computation, Task};
pub use turns::LocalUpdate;

/// What waits until rows of the `meta` column are synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaTag {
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
    /// The clock of a leaving node, and the logged differences from it.
    Compared(Comparison),
    /// Nothing.
    Nobody,
}

/// What the replica asks of the node, or reports to it.
#[derive(Debug)]
pub enum ReplicaEffect {
    /// Read a row from the disk. Its [owner](Replica::end_load) gets the result.
    Load {
        /// The id to repeat with the result.
        load: LoadId,
        /// The column of the row.
        column: Column,
        /// The row's key within that column.
        key: Bytes,
    },
    /// The cache has answered a load. Pass the row on as if the disk had read it.
    Cached {
        /// The load that needs no disk read.
        load: LoadId,
        /// The row as the last applied store wrote it.
        row: Bytes,
        /// The value of a large collection, which `row` lacks.
        value: Option<Bytes>,
    },
    /// Apply all writes or none, and pass the result to [`Replica::stored`].
    Store {
        /// The id to repeat with the result. Ids ascend.
        store: StoreId,
        /// The writes, in the order in which they must be applied.
        writes: Vec<StoreWrite>,
        /// Whether the result must wait for a sync.
        durability: Durability,
        /// Whether an operation waits for a write in it. Exchanges do not count.
        awaited: bool,
    },
    /// A version was minted. Send it now, while it is being stored.
    Minted {
        /// The operation of the [`LocalPut`].
        operation: OperationId,
        /// What the put has changed in the record. It is not durable yet.
        applied: Applied,
    },
    /// The commands of an update have run. If they make a version, `Minted` or `Refused` follows.
    CommandsRan {
        /// The operation of the [`LocalPut`].
        operation: OperationId,
        /// One outcome for each command, in order.
        outcomes: Vec<Outcome>,
        /// False if the update leaves the record unchanged.
        makes_version: bool,
    },
    /// The slot of an update waits for long work.
    UpdateWaits {
        /// The operation of the [`LocalPut`], which is reported at most once.
        operation: OperationId,
    },
    /// An earlier attempt made the put. The record holds its version, or what replaced that.
    Known {
        /// The operation of the retry.
        operation: OperationId,
        /// Identifies the version that the earlier attempt made.
        known: KnownRequest,
        /// The key's current record.
        record: Record,
    },
    /// A put made no version. Nothing was applied, and nothing may be sent.
    Refused {
        /// The operation of the [`LocalPut`].
        operation: OperationId,
        /// Decides which error the client gets, or whether the put is retried.
        refusal: PutRefusal,
    },
    /// A write has ended: it was stored, was refused, or failed.
    Answer {
        /// Who waits for the outcome.
        reply_to: ReplyTo,
        /// Whether the write was stored, and how durably.
        outcome: WriteOutcome,
    },
    /// Answers [`Replica::store_meta`].
    MetaStored {
        /// The tag that was passed with the rows.
        tag: MetaTag,
        /// True if the rows are synced; false if their store was refused or has failed.
        stored: bool,
    },
    /// There is a hint for the intended node that hinted handoff may not have seen.
    HintKept {
        /// The node that should receive the hint.
        intended: NodeId,
    },
    /// A hint that the intended node has taken could not be removed.
    HintNotRemoved {
        /// The node whose next handoff finds the hint again.
        intended: NodeId,
    },
    /// The clock that this node reports has changed.
    ClockDurable {
        /// The partition whose other replicas need a new report.
        partition: PartitionId,
    },
    /// This node's copy of the partition became incomplete.
    BecameIncomplete {
        /// The partition that anti-entropy must refill.
        partition: PartitionId,
    },
    /// Another member knows a newer state of this disk, so this node has forgotten its promises.
    RolledBack,
    /// This machine was reverted to a snapshot with the memory of this process, which must end
    /// before it makes another version.
    MemoryReverted,
    /// This copy now has everything that another node of the partition had.
    CaughtUpWith {
        /// The partition of the completed exchange.
        partition: PartitionId,
        /// The node that sent its data.
        member: NodeId,
        /// The tag of the configuration under which the two exchanged.
        tag: Option<RegisterTag>,
    },
    /// All copies that were incomplete at the start are durably recorded as such.
    IncompletenessRecorded,
    /// Answers [`Job::CheckCollected`].
    CollectionChecked {
        /// The operation that waits for the verdict.
        asker: CheckOrigin,
        /// What became of the versions in question.
        verdict: CheckVerdict,
    },
}

/// The effects that the node has yet to poll.
type Effects = VecDeque<ReplicaEffect>;

/// The state machine of a node's replica.
#[derive(Debug)]
pub struct Replica {
    slots: Slots,
    stores: Stores,
    /// The state of each partition. It reflects only stores that have ended.
    pub copies: Copies,
    loads: Loads,
    cache: RowCache,
    /// The cache of large collections, and the patches between their versions.
    pub chains: Chains,
    /// The format that stored rows may have.
    format: Format,
    schedule: Schedule,
    index: Index,
    /// The change feed logs, which are stored in the same batch as their records.
    pub logs: Logs,
    retries: Retries,
    witness: Witness,
    /// When this process first saw each linearizable value that has a TTL.
    pub sightings: Sightings,
    /// The keys for which another replica holds a different value under the same dot.
    pub divergence: Divergence,
    hints: HintSpace,
    garbage: garbage::Round,
    clock: HybridClock,
    /// Takes the place of the limit on values, for collections.
    collection_bytes_max: Option<usize>,
    /// Kept only for a checker, which takes them after every event.
    traces: Option<Vec<TypeTrace>>,
    interpreter: Option<Arc<dyn Interpreter>>,
    effects: Effects,
}

impl Replica {
    /// A replica that starts with the content of its database, and with this node's standing in its
    /// partitions. `actor` is new with every process start.
    pub fn new(
        config: &ReplicaConfig,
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
            format: config.format,
            chains: Chains::new(hash_key, config.format),
            schedule: Schedule::default(),
            index: Index::recover(config.format, recovered),
            logs: Logs::recover(recovered, actor, now.wall, counters),
            retries: Retries::new(puts_max, config.retry_window, hash_key),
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

    /// Keeps large collections decoded, and stores their changes as patches. Call this before the first job.
    pub fn patch_collections(&mut self, settings: CollectionSettings) {
        self.chains.enable(settings);
    }

    /// Lets collections grow to this many bytes, instead of the limit on values.
    pub fn limit_collections(&mut self, bytes_max: usize) {
        self.collection_bytes_max = Some(bytes_max);
    }

    /// The size limit for collections; `None` if the limit on values applies.
    #[inline]
    pub fn collection_bytes_max(&self) -> Option<usize> {
        self.collection_bytes_max
    }

    /// Sets the interpreter for all later script commands.
    pub fn set_interpreter(&mut self, interpreter: Arc<dyn Interpreter>) {
        self.interpreter = Some(interpreter);
    }

    /// Starts tracing typed values. The trace grows until [`take_type_traces`](Self::take_type_traces) is called.
    pub fn trace_types(&mut self) {
        self.traces.get_or_insert_default();
    }

    /// The traces since the last call, oldest first.
    pub fn take_type_traces(&mut self) -> Vec<TypeTrace> {
        self.traces.as_mut().map(core::mem::take).unwrap_or_default()
    }

    /// Traces read-only commands that ran on `record` at the cluster time `now`, if tracing is on.
    pub fn trace_read(
        &mut self,
        (name, record): (ObjectName, &Record),
        now: WallTime,
        commands: Vec<Command>,
        outcomes: &[Outcome],
    ) {
        let Some(traces) = &mut self.traces else { return };
        let (base, outcomes) = (record.dots().collect(), outcomes.to_vec());
        let run = Some(CommandRun {
            request: None,
            commands,
            now,
            has_read_quorum: false,
            outcomes,
            version: None,
        });
        traces.push(TypeTrace { name, base, settled: DotSet::new(), is_complete: false, run });
    }

    /// Advances the hybrid clock, and returns a timestamp that is later than `above`.
    #[inline]
    pub fn next_timestamp(&mut self, wall: WallTime, above: Hlc) -> Hlc {
        self.clock.tick(wall, above)
    }

    /// The hybrid clock's current value, which outgoing messages carry.
    #[inline]
    pub fn last_timestamp(&self) -> Hlc {
        self.clock.last()
    }

    /// Merges the timestamp of a received message into the hybrid clock.
    #[inline]
    pub fn observe_timestamp(&mut self, timestamp: Hlc) {
        self.clock.observe(timestamp);
    }

    /// The id of a new load. The caller asks the cache or the shell for the row.
    #[inline]
    pub fn register_load(&mut self, owner: LoadOwner) -> LoadId {
        self.loads.begin(owner)
    }

    /// Forgets a load that has ended, and returns its owner; `None` if no such load is in progress.
    #[inline]
    pub fn end_load(&mut self, load: LoadId) -> Option<LoadOwner> {
        self.loads.ended(load)
    }

    /// The owner of a load; `None` if no such load is in progress.
    #[inline]
    pub fn load_owner(&self, load: LoadId) -> Option<&LoadOwner> {
        self.loads.owner(load)
    }

    /// The id of a new scan, which no load shares. The caller records its owner.
    pub fn next_scan(&mut self) -> ScanId {
        self.loads.next_scan()
    }

    /// Records the get of an update. Returns false if the update is cancelled for this coordinator, in which
    /// case the replica must not answer the get.
    pub fn admit_update(
        &mut self,
        now: Instant,
        update: (RequestId, Position),
        coordinator: NodeId,
    ) -> bool {
        self.witness.admit(now, update, coordinator)
    }

    /// Refuses a coordinator's gets for an update of this age from now on. Returns false if the replica may
    /// have answered such a get already.
    pub fn cancel_update(
        &mut self,
        now: Instant,
        update: (RequestId, Position),
        coordinator: NodeId,
        age: Duration,
    ) -> bool {
        self.witness.cancel(now, update, coordinator, age)
    }

    /// The next effect. If there is none, call [`flush`](Self::flush).
    #[inline]
    pub fn poll_effect(&mut self) -> Option<ReplicaEffect> {
        self.effects.pop_front()
    }

    /// When a late sync is due that waits for its period to end, or a turn for deferred work.
    #[inline]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.stores
            .late_syncs()
            .poll_timeout()
            .into_iter()
            .chain(self.schedule.poll_timeout())
            .min()
    }

    /// Stores all writes since the last call as one batch. Call it when no effect is left.
    pub fn flush(&mut self, now: Now) {
        self.copies.checkpoint_urgent(&mut self.stores);
        self.index.record_distrust(&mut self.stores);
        self.logs.add_to_batch(&mut self.stores, now);
        self.stores.flush(now, self.retries.window(), &mut self.effects);
    }

    /// Stores rows of the `meta` column with a sync, and reports the result with this tag.
    pub fn store_meta(&mut self, writes: Vec<StoreWrite>, tag: MetaTag) {
        self.stores.add_meta(writes, tag, &mut self.effects);
    }

    /// Whether there is room for another answer that waits for a late sync.
    #[inline]
    pub fn may_sync_late(&self) -> bool {
        self.stores.late_syncs().has_room()
    }

    /// Whether this store is a late sync in progress, whose result may arrive out of order.
    #[inline]
    pub fn is_late_sync(&self, store: StoreId) -> bool {
        self.stores.late_syncs().is_running(store)
    }

    /// Whether a load serves an exchange, collection or the scrub.
    #[inline]
    pub fn loads_for_background(&self, load: LoadId) -> bool {
        match self.loads.owner(load) {
            Some(LoadOwner::AntiEntropy | LoadOwner::IndexCheck) => true,
            Some(LoadOwner::Slot(key)) => self.slots.waits_for_background(key),
            Some(LoadOwner::Read | LoadOwner::Walk) | None => false,
        }
    }

    /// The put with this request id on the object at this position, if the replica remembers it.
    #[inline]
    pub fn known_request(&self, position: Position, request: RequestId) -> Option<KnownRequest> {
        self.retries.find(position, request)
    }

    /// One page of the remembered puts that this node may have minted into a hint for the object at this
    /// position, starting at a request id. Also returns the request id at which the next page starts.
    pub fn requests_in_hint(
        &self,
        position: Position,
        from: RequestId,
    ) -> (Vec<KnownRequest>, Option<RequestId>) {
        self.retries.page_in_hint(position, from)
    }

    /// Lets the memory of requests age, if all members have been reachable for long enough and no request
    /// waits to be reported with a hint. Call it at every background tick.
    pub fn age_requests(&mut self, now: Instant, away: usize, is_cluster_whole: bool) {
        self.retries.note_away(now, away);
        self.witness.forget_old_cancellations(now);
        if self.retries.has_puts_in_hints()
            && self.hint_counts().next().is_none()
            && self.hints_are_at_rest()
        {
            self.retries.note_hints_delivered();
        }
        // A reachable replica can refuse hints for a long time.
        let awaits_handoff =
            self.format >= REPLACED_REQUESTS_FROM && self.retries.has_puts_in_hints();
        if is_cluster_whole && !awaits_handoff {
            self.retries.advance(now);
        }
    }

    /// Whether the store of a put has failed. The next start may find it on the disk all the same.
    #[inline]
    pub fn is_in_doubt(&self, position: Position, request: RequestId) -> bool {
        self.retries.is_in_doubt(position, request)
    }

    /// Whether every member has durably incorporated this version, or what replaced it: it is in
    /// the horizon of this node's copy (protocol rule 5).
    #[inline]
    pub fn was_stable(&self, id: PartitionId, dot: Dot) -> bool {
        self.copies.is_in_horizon(id, dot)
    }

    /// The number of puts that are remembered for retries.
    pub fn retries_remembered(&self) -> usize {
        self.retries.len()
    }

    /// The hints kept for each node.
    pub fn hint_counts(&self) -> impl Iterator<Item = (NodeId, HintCount)> + '_ {
        self.hints.counts()
    }

    /// Bytes of all hints.
    pub fn hint_bytes(&self) -> u64 {
        self.hints.bytes()
    }

    /// Whether the node accepts no more writes.
    #[inline]
    pub fn is_stopped(&self) -> bool {
        self.stores.is_stopped()
    }

    /// Whether a change of the object at this position waits or is being stored.
    #[inline]
    pub fn is_changing(&self, position: Position) -> bool {
        self.slots.is_open_at(position)
    }

    /// Whether no hint is being stored or removed.
    pub fn hints_are_at_rest(&self) -> bool {
        !self.slots.has_hints()
    }

    /// Whether no change is waiting or being stored.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty() && self.stores.is_idle() && self.schedule.is_idle()
    }

    /// Panics if the slots disagree with the loads, the stores or the schedule.
    pub fn check_invariants(&self) {
        self.slots.check_invariants(&self.loads, self.stores.slot_count(), &self.schedule);
    }
}

//! What this node knows about its copy of each partition: its role, its clocks, its hash tree, and
//! which records may be collected.
//!
//! | part | job |
//! |---|---|
//! | [`partition`], [`digests`], [`dot_blocks`] | the state of one copy |
//! | [`roles`], [`completeness`], [`lost_votes`] | whether the copy counts |
//! | [`reports`], [`rollbacks`], [`reverted`] | what the members know of each other's disks |
//! | [`dead`], [`settled_point`], [`sweep`] | what may be collected |
//! | [`maintenance`] | what the homes of linearizable buckets have left to do |
//! | [`checkpoints`], [`recovery`] | how this state survives a restart |
//! | [`recent_writes`], [`recent_sums`] | what lets another replica catch up without a scan |
//! | [`head_stamps`] | which heads in the indexes are valid |
//! | [`scrub`] | whether this state matches the rows |
//!
//! Machines call the public methods of [`Copies`] directly. A change that the cache, the slots
//! or the stores must follow is a method of `Replica` in one of these files.

mod checkpoints;
mod completeness;
mod dead;
mod digests;
mod dot_blocks;
mod head_stamps;
mod introductions;
mod lost_votes;
mod maintenance;
mod partition;
mod recent_sums;
mod recent_writes;
mod recovery;
mod reports;
mod reverted;
mod roles;
mod rollbacks;
mod scrub;
mod settled_point;
mod sweep;

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::Bytes;
use dynamo_membership::ClusterTime;
use dynamo_merkle::TreeKey;
use dynamo_types::{ActorId, Bucket, Format, Instant, ObjectName, PartitionId, Position, WallTime};
use dynamo_versioning::{Dot, DotClock, DotMint, DotSet, Hlc, Record};

use super::slots::{Place, SlotKey};
use crate::config::ReplicaConfig;
use crate::disk::{StoreWrite, put_meta};
use crate::rows::{self, CheckpointNames, JournalRow};
pub use dead::may_merge;
use partition::{Partition, Partitions};
use scrub::Scrub;

pub(super) use checkpoints::CheckpointTaken;
pub(super) use dead::{collected_of, is_wasteful};
pub use maintenance::Maintenance;
pub use reports::{ReportVerdict, shows_all};
pub use roles::{Comparison, Role, Standing};
pub use scrub::{PAGE_BYTES, PAGE_ROWS};
pub use settled_point::NotesWait;
pub use sweep::Garbage;

/// This node's copies of partitions.
///
/// - A dot clock and a hash tree take in a change when its store has ended, never before.
/// - A mint never goes back, even if its copy is deleted.
/// - No partition is in both `own` and `orphaned`.
#[derive(Debug)]
pub struct Copies {
    /// The checkpoint names of this disk.
    names: CheckpointNames,
    own_name: introductions::OwnName,
    disk: rollbacks::DiskAge,
    partitions: Partitions,
    /// Partitions that this node holds, joins or still has to hand over.
    own: BTreeSet<PartitionId>,
    /// Other partitions, of which this node may hold orphaned data.
    orphaned: BTreeSet<PartitionId>,
    /// Partitions that must be checkpointed at once.
    checkpoint_now: BTreeSet<PartitionId>,
    /// See [`checkpoint_incomplete`](Self::checkpoint_incomplete).
    checkpoint_soon: BTreeSet<PartitionId>,
    /// Partitions that were incomplete at the start, until that is durably recorded.
    unrecorded: BTreeSet<PartitionId>,
    /// Partitions in which another replica still holds expired versions that this one has collected.
    lagging: BTreeSet<PartitionId>,
    /// How often this process has found any copy incomplete.
    losses: u64,
    /// The number of names in all partitions' `dead`.
    dead_count: usize,
    /// Buckets where the last write wins, as far as this node knows.
    last_write_wins: BTreeSet<Bucket>,
    /// The format that the cluster uses.
    format: Format,
    /// A large typed record with several settled versions. The next sweep finds any others again.
    to_merge: Option<(ObjectName, Hlc)>,
    /// A version may be removed only if it expired by this time.
    expired_by: WallTime,
    /// No update that begins now takes the time for later than this.
    latest_time: WallTime,
    scrub: Scrub,
    head_stamps: head_stamps::HeadStamps,
    recent_writes: recent_writes::RecentWrites,
    recent_sums: recent_sums::RecentSums,
    /// The background work that the leaders of linearizable buckets have left to do.
    pub maintenance: Maintenance,
}

impl Copies {
    /// Empty copies with these standings, which the disk already holds.
    pub(super) fn new(
        config: &ReplicaConfig,
        standings: Vec<(PartitionId, Standing)>,
        actor: ActorId,
    ) -> Self {
        let tree_key = TreeKey::derive(&config.cluster_secret);
        let mut partitions =
            Partitions::new(actor, config.partition_count, tree_key, config.tree_depth);
        let mut own = BTreeSet::new();
        for (id, standing) in standings {
            own.insert(id);
            let partition = partitions.get_mut(id);
            partition.standing = standing;
            partition.tag_is_synced = true;
        }
        Self {
            names: CheckpointNames::of_process(actor),
            own_name: introductions::OwnName::Unneeded,
            disk: rollbacks::DiskAge::unknown(),
            partitions,
            own,
            orphaned: BTreeSet::new(),
            checkpoint_now: BTreeSet::new(),
            checkpoint_soon: BTreeSet::new(),
            unrecorded: BTreeSet::new(),
            lagging: BTreeSet::new(),
            losses: 0,
            dead_count: 0,
            last_write_wins: BTreeSet::new(),
            format: config.format,
            to_merge: None,
            expired_by: WallTime(0),
            latest_time: WallTime(0),
            scrub: Scrub::default(),
            head_stamps: head_stamps::HeadStamps::new(actor),
            recent_writes: recent_writes::RecentWrites::default(),
            recent_sums: recent_sums::RecentSums::default(),
            maintenance: Maintenance::default(),
        }
    }

    /// Takes the cluster's time. Only what has expired by the earliest that it can be may go.
    #[inline]
    pub fn set_time(&mut self, time: ClusterTime) {
        (self.expired_by, self.latest_time) = (time.earliest, time.latest.max(time.likely));
    }

    /// The state of a partition, which is created empty at its first use.
    pub(super) fn partition(&mut self, id: PartitionId) -> &Partition {
        self.partitions.get_mut(id)
    }

    pub(super) fn partition_of(&self, position: Position) -> PartitionId {
        self.partitions.count.partition_of(position)
    }

    pub(super) fn positions_of(&self, id: PartitionId) -> RangeInclusive<Position> {
        let count = self.partitions.count;
        count.first_position(id)..=count.last_position(id)
    }

    /// Whether the copy's horizon has this dot.
    #[inline]
    pub(super) fn is_in_horizon(&self, id: PartitionId, dot: Dot) -> bool {
        self.partitions.get(id).is_some_and(|partition| partition.clock.horizon.contains(dot))
    }

    /// The mint from which to take one dot for a key, and the copy's clock. Call
    /// [`minted`](Self::minted) once the version exists.
    pub(super) fn mint_for(&mut self, id: PartitionId, key: Position) -> (&mut DotMint, &DotClock) {
        let Partition { mint, blocks, clock, .. } = self.partitions.get_mut(id);
        (blocks.mint_for(mint, key), clock)
    }

    /// Notes a key's new version, after which its record has this context.
    pub(super) fn minted(
        &mut self,
        id: PartitionId,
        key: Position,
        context: &DotSet,
        now: Instant,
    ) {
        let Partition { mint, blocks, standing, .. } = self.partitions.get_mut(id);
        // A replica's intervals must not span reserved counters: some are never used.
        if standing.role == Role::Outside {
            blocks.minted(mint, key, context, now);
        }
    }

    /// Keeps later intervals of this process from covering any dot that it has minted so far
    /// (protocol rule 1).
    pub(super) fn raise_floor(&mut self, id: PartitionId) {
        self.partitions.get_mut(id).mint.raise_floor();
    }

    /// Adds the dots of replaced versions to the clock, and checkpoints it with the current batch.
    pub(super) fn incorporate_replaced(&mut self, id: PartitionId, dots: &DotSet) {
        self.partitions.get_mut(id).clock.dots.union_with(dots);
        self.checkpoint_now.insert(id);
    }

    /// Notes that a record of this node's own copy joins the write batch. Returns the rows that must
    /// be stored with it.
    pub(super) fn record_store_began(
        &mut self,
        key: &SlotKey,
        record: &Record,
    ) -> impl Iterator<Item = StoreWrite> + use<> {
        let id = self.partition_of(key.position);
        self.note_dead(id, &key.name, record);
        let partition = self.partitions.get_mut(id);
        partition.revision += 1;
        partition.in_flight += 1;
        // A crash may take this node back to an earlier configuration, in which it had no role. The
        // mark tells it then that it has data to offer.
        let orphaned =
            (!partition.tag_is_synced).then(|| put_meta(rows::leftover_key(id), Bytes::new()));
        let lost_votes =
            partition.lost_votes_mark(id).filter(|_| key.name.bucket.is_linearizable());
        orphaned.into_iter().chain(lost_votes)
    }

    /// A number that grows whenever a store of the partition's records starts or ends.
    #[inline]
    pub fn revision_of(&self, id: PartitionId) -> u64 {
        self.partitions.get(id).map_or(0, |partition| partition.revision)
    }

    /// Notes that these stores of records have ended. A store that was applied has replaced its
    /// row, so that row is no longer corrupt.
    pub(super) fn records_at_rest(&mut self, slots: &[Arc<SlotKey>], applied: bool) {
        for key in slots.iter().filter(|key| key.place == Place::Own) {
            let partition = self.partitions.get_mut(self.partition_of(key.position));
            partition.revision += 1;
            partition.in_flight -= 1;
            if applied {
                partition.corrupt.remove(&key.name);
            }
        }
    }

    /// Notes that a store of this node's own copy was not applied. Its turn has noted whether the
    /// new record is dead, but the old one stays.
    pub(super) fn record_kept(&mut self, key: &SlotKey, before: &Record) {
        let id = self.partition_of(key.position);
        if self.is_own(id) {
            self.note_dead(id, &key.name, before);
        }
    }

    /// Advances clocks, hash trees and horizons by the journal row of a store that was applied.
    pub(super) fn journal_applied(&mut self, journal: &JournalRow) {
        self.add_versions(journal, |_| true);
        for change in &journal.changes {
            let id = self.partition_of(change.position);
            let partition = self.partitions.get_mut(id);
            let leaf = partition.tree.leaf_of(change.position);
            if let Some(before) = partition.tree.sum(leaf) {
                self.recent_sums.add(id, leaf, before);
            }
            partition.record_changed(change);
        }
        self.add_collected(journal);
    }

    /// Adds the versions of a journal row to the clocks of the chosen partitions.
    fn add_versions(&mut self, journal: &JournalRow, is_chosen: impl Fn(PartitionId) -> bool) {
        let versions =
            journal.entries.iter().filter(|entry| !entry.hint && is_chosen(entry.partition));
        for entry in versions {
            let partition = self.partitions.get_mut(entry.partition);
            partition.clock.incorporate_version(entry.dot);
            partition.changed = true;
        }
    }

    /// Adds the collected versions of a journal row to the horizons.
    fn add_collected(&mut self, journal: &JournalRow) {
        for (id, dots) in &journal.collected {
            self.partitions.get_mut(*id).collected(dots);
        }
    }

    /// Notes the journal row of a store that was not applied. Other nodes may already have this
    /// process's dots of it, so no interval may cover them.
    pub(super) fn journal_not_applied(&mut self, journal: &JournalRow) {
        let actor = self.partitions.actor;
        for entry in journal.entries.iter().filter(|entry| entry.dot.actor == actor) {
            self.raise_floor(entry.partition);
        }
    }
}

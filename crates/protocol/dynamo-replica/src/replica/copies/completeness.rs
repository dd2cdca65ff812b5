//! Whether this node's copy of a partition is complete, and which versions all members hold durably
//! (protocol rules 4 and 5).
//!
//! A copy is *incomplete* if it may lack acknowledged writes, or may have missed deletes. The cause
//! is a corrupt row, a missing version, a wiped or rolled-back disk, or a time outside the
//! partition. An incomplete copy publishes no clock, does not count in reads and collects nothing.
//! It becomes complete by one complete exchange with every other member, in an epoch in which this
//! node takes part. A complete copy reports the clock of its last synced checkpoint. The versions
//! that all reports have in common are the causally stable set.

use alloc::vec::Vec;

use dynamo_merkle::{NodePath, Sum};
use dynamo_messages::KnownBy;
use dynamo_repair::anti_entropy::{NameKey, PartitionState, Partitions, RecentKeys};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{CheckpointName, NodeId, ObjectName, PartitionId, Position};
use dynamo_versioning::{Dot, DotSet};

use super::partition::{Doubt, Partition};
use super::{Copies, Role};
use crate::counters::Counters;
use crate::replica::{Job, Place, Replica, ReplicaEffect};

impl Copies {
    /// Whether this node has a role in the partition and its copy is complete.
    #[inline]
    pub fn is_complete(&self, partition: PartitionId) -> bool {
        self.is_own(partition) && self.partitions.get(partition).is_some_and(Partition::is_complete)
    }

    /// Whether what exchanges bring to this copy is logged for feeds. A refill is not (protocol rule 18).
    pub fn logs_exchanges(&self, partition: PartitionId) -> bool {
        let partition = self.partitions.get(partition).filter(|_| self.is_own(partition));
        partition
            .is_some_and(|it| it.incomplete.as_ref().is_none_or(|incomplete| incomplete.has_joined))
    }

    /// A number that grows whenever one of this node's copies becomes incomplete.
    pub fn total_losses(&self) -> u64 {
        self.losses
    }

    /// The number of this node's copies that are incomplete.
    pub fn incomplete_count(&self) -> usize {
        self.partitions.iter().filter(|(_, partition)| !partition.is_complete()).count()
    }

    /// Whether the partition's clock includes all of these versions.
    #[inline]
    pub fn has_incorporated(&self, id: PartitionId, dots: &DotSet) -> bool {
        self.incorporated(id).is_some_and(|incorporated| dots.is_subset_of(incorporated))
    }

    /// The dots that the partition's clock includes, if this node has dealt with the partition.
    #[inline]
    pub fn incorporated(&self, id: PartitionId) -> Option<&DotSet> {
        self.partitions.get(id).map(|partition| &partition.clock.dots)
    }

    /// Partitions in which both this node and another one have a role.
    pub fn shared_with(&self, node: NodeId) -> Vec<PartitionId> {
        let shared = self.own.iter().copied();
        let with = |id: &PartitionId| {
            self.partitions
                .get(*id)
                .is_some_and(|partition| partition.standing.others.contains(&node))
        };
        shared.filter(with).collect()
    }

    /// The other members of a partition.
    pub fn others_of(&self, id: PartitionId) -> Vec<NodeId> {
        let partition = self.partitions.get(id).filter(|_| self.is_own(id));
        partition.map(|partition| partition.standing.others.clone()).unwrap_or_default()
    }
}

impl Replica {
    /// Makes this node's copy incomplete, because it may lack acknowledged writes.
    pub(super) fn become_incomplete(&mut self, id: PartitionId, counters: &mut Counters) {
        self.become_incomplete_for(id, Doubt::Rows, counters);
    }

    /// Makes this node's copy incomplete. `doubt` decides how much of its clock stays trusted.
    pub(super) fn become_incomplete_for(
        &mut self,
        id: PartitionId,
        doubt: Doubt,
        counters: &mut Counters,
    ) {
        if planted(PlantedBug::DamageLeavesComplete) {
            return;
        }
        if !self.copies.is_own(id) {
            return;
        }
        self.uncache_partition(id);
        // The rebuild of the hash tree hides a lost row from the scrub, whatever the doubt.
        self.copies.invalidate_heads(id);
        self.copies.losses += 1;
        let partition = self.copies.partitions.get_mut(id);
        let begins = partition.begin_incomplete(doubt);
        // A refill is not logged. For a joining node, the leaving one's log makes up for that.
        if partition.standing.role == Role::Member && !partition.standing.has_joined {
            self.logs.break_all(counters);
        }
        counters.partitions_incomplete += u64::from(begins);
        self.copies.checkpoint_now.insert(id);
        self.effects.push_back(ReplicaEffect::BecameIncomplete { partition: id });
    }

    /// Handles a corrupt row of this node's own copy. The copy is incomplete until the other
    /// members have sent what they hold of it.
    pub fn found_corrupt_row(&mut self, name: &ObjectName, counters: &mut Counters) {
        counters.rows_damaged += 1;
        let position = Position::of_object(name);
        self.uncache_row(position);
        self.slots.distrust_rows(&(position..=position));
        let id = self.copies.partitions.count.partition_of(position);
        let partition = self.copies.partitions.get_mut(id);
        partition.mint.raise_floor();
        // If this row is known to be corrupt, its repair has begun. The repair would never end if
        // every read of the row restarted it.
        if partition.corrupt.insert(name.clone()) {
            self.lose_row(id, name, counters);
        }
    }

    /// Makes this node's copy incomplete, because it lacks versions that this row once had.
    pub(in crate::replica) fn lose_row(
        &mut self,
        id: PartitionId,
        name: &ObjectName,
        counters: &mut Counters,
    ) {
        if name.bucket.is_linearizable() {
            self.copies.lose_votes(id);
        }
        self.become_incomplete(id, counters);
    }

    pub(super) fn became_complete(&mut self, id: PartitionId) {
        self.logs.doubt();
        self.copies.checkpoint_now.insert(id);
        self.forget_lost_votes(id);
        // No other member has what these rows held. Otherwise the exchanges would have replaced
        // them.
        for name in self.copies.partitions.get_mut(id).corrupt.clone() {
            self.submit(&name, Place::Own, Job::DropCorrupt);
        }
    }
}

impl Partitions for Copies {
    fn state(&self, partition: PartitionId) -> Option<PartitionState<'_>> {
        if !self.is_own(partition) {
            return None;
        }
        let partition = self.partitions.get(partition)?;
        // Until the hash tree is rebuilt, it may cover rows that cannot be read.
        let comparable = partition.incomplete.as_ref().is_none_or(|incomplete| incomplete.rebuilt);
        // Until the configuration is synced, writes under an earlier one may be in progress.
        let register = partition.standing.tag.filter(|_| partition.tag_is_synced && comparable)?;
        Some(PartitionState {
            register,
            tree: &partition.tree,
            clock: &partition.clock,
            incomplete: !partition.is_complete(),
            one_at_a_time: partition.incomplete.as_ref().is_some_and(|i| !i.has_exchanged),
            is_moving: partition.is_moving(),
            losses: partition.losses,
            records: partition.counted.records,
            bytes: partition.counted.bytes,
        })
    }

    fn has_left(&self, partition: PartitionId, node: NodeId) -> bool {
        let partition = self.partitions.get(partition);
        partition.is_some_and(|partition| partition.standing.leavers.contains(&node))
    }

    fn known(&self, partition: PartitionId) -> Vec<KnownBy> {
        self.known_members(partition)
    }

    fn has_taken(&self, partition: PartitionId, checkpoints: &[CheckpointName]) -> bool {
        !self.shows_new_loss(partition, checkpoints)
    }

    fn change_count(&self) -> u64 {
        self.recent_sums.count()
    }

    fn earlier_sums(&self, partition: PartitionId, change_count: u64) -> Vec<(NodePath, Sum)> {
        self.recent_sums.since(partition, change_count)
    }

    fn recent_keys(
        &self,
        partition: PartitionId,
        cursor: u64,
        count_max: usize,
        is_wanted: &mut dyn FnMut(Dot, NameKey) -> bool,
    ) -> RecentKeys {
        self.recent_writes.find(partition, cursor, count_max, is_wanted)
    }
}

//! The **rollback check**: a node learns from the other members that its disk is older than one that
//! they have met (protocol rules 4 and 14, histories 11 and 100 to 102).
//!
//! Each member says by which checkpoints it knows this node. A name that this disk has not taken comes
//! from another disk of this node, or from a later state of this one. That is evidence of a loss, and it
//! holds for the whole disk: a quiet partition may have lost votes too, although no checkpoint shows it.
//!
//! The member may itself have an old disk, and name a disk whose loss was repaired long ago. So checkpoint
//! names carry a **generation**. A disk begins a later generation once it has recovered from a loss, and
//! from then on no name of an earlier generation is evidence.

use alloc::vec::Vec;

use dynamo_messages::KnownBy;
use dynamo_types::{CheckpointName, Format, NodeId, PartitionId};

use super::Copies;
use super::partition::Partition;
use super::reports::add_names;
use crate::counters::Counters;
use crate::replica::{Replica, ReplicaEffect};
use crate::rows::{GENERATIONS_FROM, generation_of, least_generation};

/// What this process knows about the age of its disk.
#[derive(Debug)]
pub(super) struct DiskAge {
    /// Whether this process has made all its copies incomplete, and has not refilled all of them yet.
    /// Further evidence is then about the loss that it is repairing.
    is_recovering: bool,
    /// Whether this process has tried all its peers, any of which may hold evidence.
    has_tried_peers: bool,
    /// The generation that follows those of all adopted names. It is at least 1: a disk of generation 0
    /// may have been refilled by a release that counted no generations.
    generation_due: u64,
    /// Whether this process has been without witnesses, and has begun no generation with any since.
    has_lacked_witnesses: bool,
    /// The generation that the row of checkpoint names has on disk.
    pub(super) generation_stored: u64,
}

impl DiskAge {
    pub(super) fn unknown() -> Self {
        Self {
            is_recovering: false,
            has_tried_peers: false,
            generation_due: 1,
            has_lacked_witnesses: false,
            generation_stored: 0,
        }
    }

    /// Notes that the shell has reported a loss at the start.
    pub(super) fn lost_before_start(&mut self) {
        self.is_recovering = true;
    }

    pub(super) fn note_adopted(&mut self, names: &[CheckpointName]) {
        let next = names.iter().map(|name| generation_of(*name) + 1);
        self.generation_due = next.fold(self.generation_due, u64::max);
    }
}

impl Copies {
    /// Partitions for which this member has not said by which checkpoints it knows this node.
    pub fn unchecked_with(&self, member: NodeId) -> Vec<PartitionId> {
        let has_told = |id: &PartitionId| {
            self.partitions
                .get(*id)
                .is_some_and(|partition| partition.known_by.contains_key(&member))
        };
        self.shared_with(member).into_iter().filter(|id| !has_told(id)).collect()
    }

    /// Notes that the start of this process has ended (protocol rule 11).
    pub fn note_peers_tried(&mut self) {
        self.disk.has_tried_peers = true;
    }

    /// How many of these members have said by which checkpoints they know this node. No check counts
    /// before the node has tried all its peers: the evidence may lie in another partition.
    pub fn rollback_checks<'a>(
        &self,
        id: PartitionId,
        members: impl IntoIterator<Item = &'a NodeId>,
    ) -> usize {
        let partition = self.partitions.get(id).filter(|_| self.disk.has_tried_peers);
        partition.map_or(0, |partition| {
            members.into_iter().filter(|node| partition.known_by.contains_key(node)).count()
        })
    }

    /// Whether the partition has other members, and none has said by which checkpoints it knows this
    /// node.
    pub fn lacks_rollback_check(&self, id: PartitionId) -> bool {
        let partition = self.partitions.get(id);
        partition.is_some_and(|p| !p.standing.others.is_empty() && p.known_by.is_empty())
    }

    /// Whether this node makes a majority with the members that have said by which checkpoints they
    /// know it. One of them would know if its disk had been set back.
    pub(in crate::replica) fn is_checked_by_majority(&self, id: PartitionId) -> bool {
        self.partitions.get(id).is_some_and(|Partition { standing, .. }| {
            self.rollback_checks(id, &standing.members) >= standing.majority_with
        })
    }

    /// Whether these names show a loss that this node has not noticed yet.
    pub(super) fn shows_new_loss(&self, id: PartitionId, names: &[CheckpointName]) -> bool {
        !self.disk.is_recovering && self.foreign_names(id, names).next().is_some()
    }

    /// The *foreign* names: this disk has neither taken nor adopted them, and has not outlived their generation.
    fn foreign_names<'a>(
        &'a self,
        id: PartitionId,
        names: &'a [CheckpointName],
    ) -> impl Iterator<Item = CheckpointName> + 'a {
        let adopted = self.partitions.get(id).map_or(&[][..], |partition| &partition.adopted);
        names.iter().copied().filter(move |name| {
            !self.names.contains(*name)
                && generation_of(*name) >= self.names.generation()
                && !adopted.iter().any(|taken| taken.includes(*name))
        })
    }

    /// Whether [`end_recovery`](Self::end_recovery) has anything to do.
    pub fn is_recovery_open(&self, format: Format) -> bool {
        self.disk.is_recovering || self.is_generation_due(format)
    }

    /// Notes whether no other node knows this disk by its checkpoints, as for a lone replica.
    pub fn note_witnesses(&mut self) {
        self.disk.has_lacked_witnesses = self.disk.has_lacked_witnesses || !self.has_witnesses();
    }

    fn has_witnesses(&self) -> bool {
        let others = |id: &PartitionId| Some(&self.partitions.get(*id)?.standing.others);
        self.own.iter().filter_map(others).any(|others| !others.is_empty())
    }

    fn is_generation_due(&self, format: Format) -> bool {
        let has_gained_witnesses = self.disk.has_lacked_witnesses && self.has_witnesses();
        format >= GENERATIONS_FROM
            && (self.disk.generation_due > self.names.generation() || has_gained_witnesses)
    }

    /// Ends the recovery from a loss, and begins the generation that is due. That waits until every copy
    /// is complete and all its other replicas have checked this disk, so that no member holds evidence of
    /// a loss that is still open.
    pub fn end_recovery(&mut self, format: Format, reconfigurations: impl FnOnce() -> u64) {
        let is_sound = |id: &PartitionId| {
            self.partitions.get(*id).is_some_and(|partition| {
                let others = &partition.standing.others;
                partition.is_complete() && self.rollback_checks(*id, others) == others.len()
            })
        };
        // A node without partitions has no witnesses yet. On an empty disk it may only not know them.
        if !self.disk.has_tried_peers || self.own.is_empty() || !self.own.iter().all(is_sound) {
            return;
        }
        self.disk.is_recovering = false;
        if !self.is_generation_due(format) {
            return;
        }
        let mut generation = self.disk.generation_due;
        // An earlier disk may have had a generation that no member names. The node has then lost its
        // witnesses since, which took reconfigurations (history 153). A disk without witnesses must not
        // jump: it could outrank the next disk unseen.
        if self.has_witnesses() {
            generation = generation.max(least_generation(reconfigurations()));
            self.disk.has_lacked_witnesses = false;
        }
        self.names.begin_generation(generation);
        self.disk.generation_due = self.names.generation();
        // The other members must learn the generation, because the disk after this one gets its own
        // from them.
        for id in &self.own {
            let partition = self.partitions.get_mut(*id);
            let had_adopted = !core::mem::take(&mut partition.adopted).is_empty();
            if had_adopted || partition.durable.is_some() {
                self.checkpoint_now.insert(*id);
            }
        }
    }
}

impl Replica {
    /// Checks this disk against the checkpoints by which a member knows this node in a partition.
    /// The names are evidence even if this node has no role there: its disk may be too old to know that.
    pub fn check_disk(
        &mut self,
        id: PartitionId,
        names: &[CheckpointName],
        counters: &mut Counters,
    ) {
        self.copies.check_own_checkpoints(names, &mut self.effects);
        if self.copies.shows_new_loss(id, names) {
            self.notice_loss(counters);
        }
    }

    /// Makes all copies incomplete and lets the node forget all promises, unless it is recovering already.
    pub fn notice_loss(&mut self, counters: &mut Counters) {
        if core::mem::replace(&mut self.copies.disk.is_recovering, true) {
            return;
        }
        counters.rollbacks_noticed += 1;
        self.effects.push_back(ReplicaEffect::RolledBack);
        self.logs.break_all(counters);
        for id in self.copies.own.clone() {
            self.become_incomplete(id, counters);
        }
    }

    /// Notes by which checkpoints another member of a partition knows this node, and
    /// [checks the disk](Self::check_disk). Returns whether the names are new, so that this node must
    /// repeat its reports to that member.
    pub fn note_known_by(
        &mut self,
        id: PartitionId,
        from: NodeId,
        names: &[CheckpointName],
        counters: &mut Counters,
    ) -> bool {
        self.check_disk(id, names, counters);
        // The refill makes up for the disk that took the foreign names. The copy adopts them, so that
        // the next process does not take them for a further loss.
        let foreign: Vec<CheckpointName> = self.copies.foreign_names(id, names).collect();
        self.copies.disk.note_adopted(&foreign);
        // The first refilled copies vote and report long before the recovery ends. If the lost disk
        // returns, it must not take their names for those of an earlier generation (history 105).
        for name in &foreign {
            self.copies.names.begin_generation(generation_of(*name));
        }
        // A quiet partition takes no checkpoints. It needs one before the disk forgets its last name.
        let is_fading = names.iter().any(|name| self.copies.names.is_fading(*name));
        let partition = self.copies.partitions.get_mut(id);
        if partition.adopt(&foreign) || is_fading {
            partition.changed = true;
            self.copies.checkpoint_soon.insert(id);
        }
        let before = partition.known_by.insert(from, names.to_vec());
        self.prepare_introduction(names);
        before.as_deref() != Some(names)
    }
}

impl Partition {
    /// Adopts names, in place of the oldest ones if there is no room. Returns whether any was new.
    fn adopt(&mut self, names: &[CheckpointName]) -> bool {
        let room = KnownBy::CHECKPOINTS_MAX.saturating_sub(names.len());
        self.adopted.drain(..self.adopted.len().saturating_sub(room));
        add_names(&mut self.adopted, names)
    }
}

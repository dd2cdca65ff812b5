//! This node's role in each partition, which follows from the partition's configuration
//! (protocol rule 8).
//!
//! - A *member* holds the partition.
//! - A *joiner* will hold the partition, and is getting its copy.
//! - A node *outside* has no role, but may still have data that it once held.
//!
//! When the configuration changes, everything that relies on the old one stops counting: clock
//! reports, waiting writes, and exchanges in progress.
//!
//! A joiner's copy is incomplete (protocol rule 4): it takes writes and answers no reads. If the
//! joiner still has data from an earlier membership, it offers that as delayed, and drops what the
//! members refuse. To complete its copy, a joiner needs an exchange with a majority of the members
//! that hold the partition, each made after that member has promised the transfer. Every other
//! incomplete copy needs an exchange with all other members, within one epoch.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_register::{Epoch, requests};
use dynamo_types::{NodeId, PartitionId, RegisterTag};
use dynamo_versioning::{DotClock, DotSet, Record};

use super::Copies;
use super::partition::{Doubt, Partition};
use crate::counters::Counters;
use crate::disk::{Column, StoreWrite, put_meta};
use crate::replica::{MetaTag, Place, Replica, ReplicaEffect};
use crate::rows;

/// This node's role in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Role {
    /// The node has no role.
    #[default]
    Outside,
    /// The node holds the partition, or still has to hand it over.
    Member,
    /// The node will hold the partition once the transfer is decided.
    Joiner {
        /// The members that hold the partition.
        sources: Vec<NodeId>,
        /// How many of these must send everything that they have.
        needed: usize,
    },
}

/// What a partition's configuration means for this node.
#[derive(Debug, Default)]
pub struct Standing {
    /// The configuration's tag. `None` if this process has never had a role in the partition.
    pub tag: Option<RegisterTag>,
    /// The epoch of the replica set. `None` if this process has never had a role in the partition.
    pub epoch: Option<Epoch>,
    /// The other nodes of the current and the next replica set, without removed ones.
    pub others: Vec<NodeId>,
    /// Those of `others` that hold the partition. Joining nodes hold it only once the transfer is
    /// decided.
    pub members: Vec<NodeId>,
    /// How many of `members` make a majority of the replica set with this node.
    pub majority_with: usize,
    /// Whether an undecided transfer makes the replica set smaller.
    pub awaits_shrinking: bool,
    /// Leaving nodes, which only hand over their data.
    pub leavers: Vec<NodeId>,
    /// Whether no node outside `others` can hold data of the partition that counts. That is so if
    /// the partition is not being transferred, and no node was ever removed or given up: such a
    /// node may come back with its data.
    pub knows_all_holders: bool,
    /// Whether this node holds the partition, is joining it, or neither.
    pub role: Role,
    /// Whether a decided transfer brings this node in, and has not ended yet.
    pub has_joined: bool,
    /// Whether puts must reach this node. A node that only has to hand over accepts no new writes.
    pub holds: bool,
    /// Whether the node remembers its promises about the partition.
    pub remembers_promises: bool,
}

/// A complete exchange that a transfer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Comparison {
    partition: PartitionId,
    member: NodeId,
    tag: Option<RegisterTag>,
    /// The copy's `losses` at that time.
    losses: u64,
}

impl Comparison {
    fn caught_up(self) -> ReplicaEffect {
        let Self { partition, member, tag, .. } = self;
        ReplicaEffect::CaughtUpWith { partition, member, tag }
    }
}

impl Copies {
    /// The partitions in which this node has a role.
    pub fn own_partitions(&self) -> &BTreeSet<PartitionId> {
        &self.own
    }

    /// Whether this node has a role in the partition, and so lists it in `own`.
    #[inline]
    pub(in crate::replica) fn is_own(&self, id: PartitionId) -> bool {
        self.partitions.get(id).is_some_and(|partition| partition.standing.role != Role::Outside)
    }

    /// Notes that the node's present configuration is synced, and with it all writes under earlier
    /// configurations. An exchange that begins now includes those writes.
    pub fn standing_synced(&mut self, id: PartitionId) {
        if self.is_own(id) {
            self.partitions.get_mut(id).tag_is_synced = true;
        }
    }

    /// Whether this node accepts requests with this configuration tag. It refuses them if it acts
    /// on another configuration.
    #[inline]
    pub fn acts_on(&self, id: PartitionId, register: RegisterTag) -> bool {
        self.is_own(id)
            && self
                .partitions
                .get(id)
                .is_some_and(|partition| partition.standing.tag == Some(register))
    }

    /// Whether a change of this node's own copy must be refused now, because the sender acts on
    /// another configuration or this node does not hold the partition.
    pub(in crate::replica) fn is_stale(
        &self,
        id: PartitionId,
        place: Place,
        register: Option<RegisterTag>,
    ) -> bool {
        if place != Place::Own {
            return false;
        }
        let Some(partition) = self.partitions.get(id) else { return true };
        let is_other = match register {
            Some(register) => {
                partition.standing.tag.is_none_or(|own| requests::is_stale(own, register))
            }
            // Delayed messages belong to the nodes that hold the partition from now on.
            None => !partition.standing.holds,
        };
        !self.is_own(id) || is_other
    }

    /// Whether a delayed message must wait because this copy is incomplete. The message may bring a
    /// version that the other members have collected, and an exchange in progress would not look at
    /// it (protocol rule 4).
    pub(in crate::replica) fn defers_delayed(&self, id: PartitionId, place: Place) -> bool {
        place == Place::Own && !self.partitions.get(id).is_none_or(Partition::is_complete)
    }

    /// Whether this node remembers its promises about a partition. Hints need no promises.
    pub(in crate::replica) fn remembers_promises(&self, id: PartitionId, place: Place) -> bool {
        place != Place::Own || self.partitions.get(id).is_none_or(|p| p.standing.remembers_promises)
    }

    /// Members with which an incomplete copy still has to exchange, or `None` for a complete copy.
    pub fn awaited(&self, id: PartitionId) -> Option<Vec<NodeId>> {
        let incomplete = self.partitions.get(id)?.incomplete.as_ref()?;
        Some(incomplete.waiting.iter().copied().collect())
    }

    /// Partitions in which this node has no role, but of which it may hold orphaned data.
    pub fn orphaned(&self) -> &BTreeSet<PartitionId> {
        &self.orphaned
    }

    /// Whether no store of a partition's records is in progress.
    pub fn is_at_rest(&self, id: PartitionId) -> bool {
        self.partitions.get(id).is_none_or(|partition| partition.in_flight == 0)
    }

    /// Ends this node's role. Its data is now orphaned: the node offers it to the members, and then
    /// deletes it.
    fn become_outside(&mut self, id: PartitionId) {
        self.own.remove(&id);
        self.checkpoint_now.remove(&id);
        self.unrecorded.remove(&id);
        self.orphaned.insert(id);
        let partition = self.partitions.get_mut(id);
        partition.incomplete = None;
        partition.durable = None;
        partition.stable = DotSet::new();
        partition.collecting = None;
        partition.corrupt = BTreeSet::new();
        let dead = core::mem::take(&mut partition.dead);
        self.dead_count -= dead.len();
        self.forget_settled_point(id);
    }
}

impl Replica {
    /// Applies a new configuration of a partition. `begins_anew` says that this node may have been
    /// outside the partition since the previous configuration, so that its copy does not count.
    pub fn set_standing(
        &mut self,
        id: PartitionId,
        standing: Standing,
        begins_anew: bool,
        counters: &mut Counters,
    ) {
        let was_own = self.copies.is_own(id);
        let is_own = standing.role != Role::Outside;
        if !was_own && !is_own {
            return;
        }
        let partition = self.copies.partitions.get_mut(id);
        let is_new = partition.standing.tag != standing.tag;
        // A joining node with another ballot may have been outside in between, while other members
        // collected versions without it (history 20).
        let begins_anew = begins_anew || is_new && matches!(standing.role, Role::Joiner { .. });
        if is_new {
            partition.tag_is_synced = false;
            partition.settled.reset();
            for report in partition.reports.values_mut() {
                report.dots = DotSet::new();
            }
        }
        let departed =
            partition.reports.extract_if(.., |member, _| !standing.others.contains(member));
        let forgotten = Vec::from_iter(departed.map(|(member, _)| StoreWrite::Delete {
            column: Column::Meta,
            key: rows::report_key(id, member),
        }));
        partition.known_by.retain(|member, _| standing.others.contains(member));
        if is_new || !standing.knows_all_holders {
            partition.may_miss_holders();
        }
        if partition.standing.role != standing.role {
            // No interval of the new role may cover what was written in the old one.
            partition.mint.raise_floor();
        }
        let before = core::mem::replace(&mut partition.standing, standing);
        let is_admitted = before.role != Role::Member && partition.standing.role == Role::Member;
        if let Some(incomplete) = &mut partition.incomplete {
            // A joining node that is still incomplete when its transfer is decided logs all changes
            // from then on. After a disk loss it stays incomplete until the next epoch, and each
            // such join would otherwise invalidate a change log.
            incomplete.has_joined |= is_admitted;
            // Its successor logs no differences from an incomplete copy, and relies on this break instead.
            if incomplete.has_joined && before.holds && !partition.standing.holds {
                self.logs.break_all(counters);
            }
        }
        if !forgotten.is_empty() {
            // If such a member joins again, a restart would bring the names of its former disk back (history 152).
            self.store_meta(forgotten, MetaTag::Nobody);
        }
        match (was_own, is_own) {
            (false, true) => self.begin_joining(id, counters),
            (true, false) => {
                self.copies.become_outside(id);
                self.forget_lost_votes(id);
                self.mark_orphaned(id);
            }
            (true, true) if begins_anew => self.become_incomplete_for(id, Doubt::Deletes, counters),
            _ => {
                if self.copies.partitions.get_mut(id).await_members_after(&before) {
                    self.became_complete(id);
                }
                self.copies.partitions.get_mut(id).update_stable_set();
            }
        }
    }

    fn begin_joining(&mut self, id: PartitionId, counters: &mut Counters) {
        self.copies.own.insert(id);
        let had_rows = self.copies.orphaned.remove(&id);
        // While this node was outside, it may have deleted its rows, so no earlier clock vouches
        // for them.
        self.become_incomplete(id, counters);
        let partition = self.copies.partitions.get_mut(id);
        if !had_rows && partition.counted.records == 0 {
            // There are no rows for the hash tree to cover.
            partition.rebuilt();
        }
    }

    /// Marks the partition as orphaned on disk, in the batch that stores its new configuration.
    /// There may be no checkpoint yet, and a crash must not make the node forget its rows.
    pub fn mark_orphaned(&mut self, id: PartitionId) {
        if self.copies.orphaned.contains(&id) {
            let row = put_meta(rows::leftover_key(id), bytes::Bytes::new());
            self.store_meta(Vec::from([row]), MetaTag::Nobody);
        }
    }

    /// Deletes all rows of a partition in which this node has no role. Does nothing while a store
    /// of such rows is in progress, so the caller has to try again.
    pub fn delete_copy(&mut self, id: PartitionId) {
        if self.copies.is_own(id) || !self.copies.is_at_rest(id) || self.stores.is_stopped() {
            return;
        }
        // Scans of this partition are meaningless until the deletion has ended.
        self.copies.abandon_scrub(id);
        let partition = self.copies.partitions.get_mut(id);
        partition.is_being_deleted = true;
        partition.in_flight += 1;
        partition.revision += 1;
        let revision = partition.revision;
        let (from, to) = rows::partition_range(self.copies.partitions.count, id);
        let to = to.unwrap_or_else(rows::behind_all_objects);
        let (column, meta) = (Column::Objects, Column::Meta);
        let (first_report, reports_end) = rows::report_range(id);
        let (first_tail, tails_end) = rows::tails_of_positions(&from, &to);
        let mut writes = Vec::from([
            StoreWrite::DeleteRange { column, from, to },
            StoreWrite::DeleteRange { column: meta, from: first_report, to: reports_end },
            StoreWrite::Delete { column: meta, key: rows::checkpoint_key(id) },
            StoreWrite::Delete { column: meta, key: rows::leftover_key(id) },
        ]);
        if self.chains.are_in_format() {
            writes.push(StoreWrite::DeleteRange { column: meta, from: first_tail, to: tails_end });
        }
        writes.extend(self.index.purge_mark());
        writes.extend(self.copies.maintenance.mark_for(id, &Record::new()));
        self.store_meta(writes, MetaTag::CopyDeleted(id, revision));
    }

    /// Notes that the rows of a partition are deleted, or could not be.
    pub fn copy_deleted(&mut self, id: PartitionId, revision: u64, stored: bool) {
        self.uncache_partition(id);
        if stored {
            self.copies.maintenance.forget_ledger(id);
        }
        let partition = self.copies.partitions.get_mut(id);
        partition.is_being_deleted = false;
        partition.in_flight -= 1;
        // The node may have become a member again in the meantime, and stored new rows.
        let is_same = partition.revision == revision;
        partition.revision += 1;
        if !stored || !is_same || self.copies.is_own(id) {
            return;
        }
        self.copies.orphaned.remove(&id);
        self.copies.partitions.forget_copy(id);
        self.index.schedule_purge();
    }

    /// Notes a complete exchange with another member, and joins the clock that this member had
    /// before.
    pub fn exchanged(
        &mut self,
        id: PartitionId,
        with: NodeId,
        clock: &DotClock,
        from_incomplete: bool,
        losses: u64,
    ) {
        self.logs.note_exchange();
        let partition = self.copies.partitions.get_mut(id);
        let becomes_complete = partition.exchanged(with, clock, from_incomplete, losses);
        if losses == partition.losses && partition.counts_as_source(with, from_incomplete) {
            let tag = partition.standing.tag;
            let comparison = Comparison { partition: id, member: with, tag, losses };
            let is_leaving = partition.standing.leavers.contains(&with);
            // Only a checkpoint stores the dots of replaced versions. If a crash lost them after the
            // leaving node has deleted its copy, the tombstones that cover them would stay for ever.
            let needs_checkpoint = is_leaving && partition.could_forget(&clock.dots);
            if needs_checkpoint {
                self.copies.checkpoint_now.insert(id);
            }
            // The leaving node must also stay until the logged differences are synced (protocol rule 18).
            if needs_checkpoint || is_leaving && !self.logs.is_empty() {
                self.stores.add_meta(Vec::new(), MetaTag::Compared(comparison), &mut self.effects);
            } else {
                self.effects.push_back(comparison.caught_up());
            }
        }
        if becomes_complete {
            self.became_complete(id);
        }
    }

    /// Reports a comparison whose clock and log entries are synced. Without that report, the transfer repeats it.
    pub fn comparison_stored(&mut self, comparison: Comparison) {
        let losses = self.copies.partitions.get_mut(comparison.partition).losses;
        if losses == comparison.losses && self.logs.are_settled() {
            self.effects.push_back(comparison.caught_up());
        }
    }
}

impl Partition {
    /// Whether this node or another one joins or leaves the replica set.
    pub(super) fn is_moving(&self) -> bool {
        matches!(self.standing.role, Role::Joiner { .. })
            || self.standing.others.len() > self.standing.members.len()
            || !self.standing.leavers.is_empty()
            || self.standing.awaits_shrinking
    }

    /// Whether this copy is complete, and its last synced checkpoint lacks one of these dots. An incomplete
    /// copy keeps the clocks that it learns in memory only.
    fn could_forget(&self, dots: &DotSet) -> bool {
        self.is_complete() && self.durable.as_ref().is_none_or(|it| !dots.is_subset_of(&it.dots))
    }

    /// Whether a transfer waits for an exchange with the node `with`. A joining node needs
    /// complete copies, because an incomplete one cannot vouch for acknowledged writes. So does a member
    /// of a set that is to shrink. Otherwise every exchange between members counts, because a leaving
    /// node only has to hand over what it has.
    fn counts_as_source(&self, with: NodeId, from_incomplete: bool) -> bool {
        match &self.standing.role {
            Role::Outside => false,
            Role::Member => !(self.standing.awaits_shrinking && from_incomplete),
            Role::Joiner { sources, .. } => sources.contains(&with) && !from_incomplete,
        }
    }
}

//! The state of one partition on this node: dot mint, dot clock, hash tree, causally stable set.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

use dynamo_merkle::{SumTree, TreeKey};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{
    ActorId, CheckpointName, NodeId, ObjectName, PartitionCount, PartitionId, Position, RegisterTag,
};
use dynamo_versioning::{Dot, DotClock, DotMint, DotSet};

use super::dot_blocks::DotBlocks;
use super::roles::{Role, Standing};
use super::settled_point::SettledPoint;
use crate::rows::{Checkpoint, RecordChange, Report};

/// The gaps of a horizon beyond one for each record. They take 400 KiB in 1,024 partitions.
const SPARE_GAPS_MAX: usize = 16;

/// The state of a partition. A node that holds hints of a partition has one too, for the mint.
/// Only `copies` changes it: the rest of the replica gets shared references.
#[derive(Debug)]
pub(in crate::replica) struct Partition {
    pub(super) mint: DotMint,
    /// Counters of the mint that this node has reserved for single keys, as a fallback.
    pub(super) blocks: DotBlocks,
    pub(super) clock: DotClock,
    pub(super) tree: SumTree,
    /// The size of this node's copy, on which the plans of transfers rely.
    pub(super) counted: CopySize,
    /// The scrub's new count, while it makes one.
    pub(super) recount: Option<Recount>,
    /// Whether something has changed since the last checkpoint.
    pub(super) changed: bool,
    pub(super) standing: Standing,
    /// Whether the configuration of `standing` is synced, and with it all writes under earlier
    /// ones.
    pub(super) tag_is_synced: bool,
    /// The last synced checkpoint of this process, which this node reports (protocol rule 5).
    pub(super) durable: Option<Durable>,
    /// The last reports of the other members. Their dots count once they are synced here.
    pub(super) reports: BTreeMap<NodeId, Report>,
    /// Checkpoints of lost disks, by which other members have known this node. The next generation
    /// makes them needless.
    pub(super) adopted: Vec<CheckpointName>,
    /// The checkpoints by which each other member has said that it knows this node. None of them shows
    /// an unnoticed loss.
    pub(super) known_by: BTreeMap<NodeId, Vec<CheckpointName>>,
    /// The causally stable set: the dots that all members have durably incorporated.
    pub(super) stable: DotSet,
    /// The point by which expired versions are collected.
    pub(super) settled: SettledPoint,
    /// Deleted records, as far as this process has seen them. `DEAD_MAX` bounds them over all
    /// partitions, and the sweep finds the others later.
    pub(super) dead: BTreeMap<ObjectName, Dead>,
    /// The last dead record that was tried with the present causally stable set, or `Some(None)`
    /// before the first. `None` when all have been tried.
    pub(super) collecting: Option<Option<ObjectName>>,
    /// Whether another pass must follow, because a dead record appeared at or before `collecting`.
    collects_again: bool,
    /// Set while this copy is incomplete.
    pub(super) incomplete: Option<Incomplete>,
    /// How often this process has found the copy incomplete.
    pub(super) losses: u64,
    /// How often this process has found that the copy may have lost rows.
    pub(super) row_losses: u64,
    /// The configuration under which this copy has lost votes, until it is complete again.
    pub(super) lost_votes_under: Option<RegisterTag>,
    /// Corrupt rows that no store has replaced yet.
    pub(super) corrupt: BTreeSet<ObjectName>,
    /// Grows whenever a store of records starts or ends.
    pub(super) revision: u64,
    /// Stores of records that have started and not ended.
    pub(super) in_flight: u32,
    /// Whether one of these stores deletes all rows.
    pub(super) is_being_deleted: bool,
}

/// What collection knows of a dead record without reading it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Dead {
    /// The record's newest version.
    pub(super) newest: Option<Dot>,
    /// Bytes of the record's values.
    pub(super) bytes: usize,
}

/// The size of a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CopySize {
    /// Number of records, deleted ones included.
    pub(super) records: u64,
    /// Bytes of these records, names included.
    pub(super) bytes: u64,
}

/// A new count of a copy that the scrub is making.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Recount {
    /// How many leaves of the hash tree the scrub has finished.
    pub(super) leaves: u32,
    /// The size of the records in these leaves, with later changes.
    pub(super) counted: CopySize,
}

impl CopySize {
    fn changed(&mut self, change: &RecordChange) {
        self.records = self.records.saturating_add_signed(change.records.into());
        self.bytes = self.bytes.saturating_add_signed(change.bytes);
    }

    pub(super) fn add(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
    }
}

/// A synced checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Durable {
    pub(super) checkpoint: CheckpointName,
    pub(super) dots: DotSet,
}

/// What an incomplete copy has learned so far (protocol rule 4).
#[derive(Debug)]
pub(super) struct Incomplete {
    /// Members with which this copy still needs a complete exchange.
    pub(super) waiting: BTreeSet<NodeId>,
    /// How many members in `waiting` the copy can do without: none, unless this node is joining.
    pub(super) spared: usize,
    /// Whether there was an exchange with one of these members.
    pub(super) has_exchanged: bool,
    /// Whether `waiting` began with every node that can hold data of the partition. That is so if
    /// the partition's configuration has not changed since, and no node was ever removed or given
    /// up.
    pub(super) asks_all_holders: bool,
    /// The clock that judges messages while the copy is incomplete, because no record of the copy
    /// is known to be whole. It has the earlier horizon, the earlier dots too if only deletes are
    /// in doubt, and the clocks of the members with which an exchange was made.
    pub(super) learned: DotClock,
    /// Whether the hash tree covers exactly the readable records. Only then can it be compared with
    /// those of other members.
    pub(super) rebuilt: bool,
    /// Whether the copy's transfer was decided while it was incomplete. It then holds nearly everything,
    /// and may only wait for an epoch in which its node remembers its promises.
    pub(super) has_joined: bool,
}

/// Why a copy is incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    /// The copy may lack rows that it had. If a version is missing, the copy's clock does not prove
    /// that it was deleted.
    Rows,
    /// This node may have been outside the partition while other members collected records that it
    /// still has. Its clock is as true as before, and may be the last one that knows of some
    /// deletes.
    Deletes,
}

impl Partition {
    pub(in crate::replica) fn clock(&self) -> &DotClock {
        &self.clock
    }

    pub(in crate::replica) fn mint(&self) -> &DotMint {
        &self.mint
    }

    /// The dot that a key's next version gets.
    pub(in crate::replica) fn next_dot(&self, key: Position) -> Dot {
        self.blocks.next_dot(&self.mint, key)
    }

    pub(in crate::replica) fn stable_dots(&self) -> &DotSet {
        &self.stable
    }

    pub(in crate::replica) fn settled_dots(&self) -> &DotSet {
        self.settled.dots()
    }

    pub(in crate::replica) fn revision(&self) -> u64 {
        self.revision
    }

    /// Applies the change of a stored record to the hash tree and to the size.
    pub(super) fn record_changed(&mut self, change: &RecordChange) {
        let leaf = self.tree.leaf_of(change.position);
        self.tree.add_to_leaf(leaf, change.sum);
        self.counted.changed(change);
        if let Some(recount) = &mut self.recount
            && leaf.index() < recount.leaves
        {
            recount.counted.changed(change);
        }
        self.changed = true;
    }

    /// Adds to the horizon the context of a record that was collected or shortened.
    pub(super) fn collected(&mut self, dots: &DotSet) {
        self.clock.collected(dots);
        if let Some(incomplete) = &mut self.incomplete {
            incomplete.learned.collected(dots);
        }
        self.changed = true;
    }

    /// Bounds the horizon by the number of records. The replaced versions of a key that is never deleted
    /// would otherwise stay as gaps between the collected versions of other keys. Call it before a checkpoint.
    ///
    /// Below that bound the gaps stay open, because a silently lost version is accepted again only outside the horizon.
    pub(super) fn close_horizon_gaps(&mut self) {
        let gaps_max = self.counted.records as usize + SPARE_GAPS_MAX;
        let intervals = self.clock.horizon.interval_count();
        if intervals <= gaps_max || self.stable.is_empty() || !self.is_complete() {
            return;
        }
        let mut closed = self.clock.horizon_span().intersection(&self.stable);
        closed.union_with(&self.clock.horizon);
        if intervals > closed.interval_count() + gaps_max {
            self.clock.horizon = closed;
        }
    }

    /// The partition's checkpoint, which covers all journal rows with numbers below `journal`.
    pub(super) fn checkpoint(&self, journal: u64) -> Checkpoint {
        Checkpoint {
            journal,
            records: self.counted.records,
            bytes: self.counted.bytes,
            clock: self.clock.clone(),
            tree: self.tree.clone(),
            incomplete: self.incomplete.is_some(),
            adopted: self.adopted.clone(),
        }
    }

    /// Whether this copy is complete. Only then does a key that is missing here count as missing.
    #[inline]
    pub(in crate::replica) fn is_complete(&self) -> bool {
        self.incomplete.is_none()
    }

    /// The clock that decides whether an incoming version was collected or lost here.
    pub(in crate::replica) fn judges_by(&self) -> &DotClock {
        self.incomplete.as_ref().map_or(&self.clock, |incomplete| &incomplete.learned)
    }

    /// Computes the causally stable set. If it has changed, all dead records are tried again.
    pub(super) fn update_stable_set(&mut self) {
        let stable = self.stable_set();
        if stable != self.stable {
            if !self.stable.is_subset_of(&stable) {
                self.settled.reset();
            }
            self.stable = stable;
            self.collecting = Some(None);
        }
    }

    fn stable_set(&self) -> DotSet {
        let Some(durable) = self.durable.as_ref().filter(|_| self.is_complete()) else {
            return DotSet::new();
        };
        // Start from this node's durable clock, not its live clock. Otherwise a crash could leave
        // dots in the horizon that the recovered clock lacks.
        let mut stable = durable.dots.clone();
        if planted(PlantedBug::CollectWithoutReports) {
            return stable;
        }
        for other in &self.standing.others {
            match self.reports.get(other) {
                Some(report) => stable = stable.intersection(&report.dots),
                None => return DotSet::new(),
            }
        }
        stable
    }

    /// Makes sure that this dead record is tried with the present causally stable set.
    pub(super) fn try_dead(&mut self, name: &ObjectName) {
        match &self.collecting {
            None => self.collecting = Some(None),
            Some(Some(last_tried)) => self.collects_again |= name <= last_tried,
            Some(None) => {}
        }
    }

    /// The next dead records to try, at most `room`, until their values have used up `bytes_left`.
    /// Skips records whose newest version some member has yet to report: they would cost a read,
    /// and could not be collected.
    pub(super) fn next_dead(&mut self, room: usize, bytes_left: &mut usize) -> Vec<ObjectName> {
        let Some(last_tried) = self.collecting.take() else { return Vec::new() };
        if self.stable.is_empty() || !self.is_complete() {
            return Vec::new();
        }
        let after = last_tried.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let waits = |dot: Dot| !self.stable.contains(dot) && self.clock.includes(dot);
        let rest = self.dead.range((after, Bound::Unbounded));
        let mut names = Vec::new();
        for (name, dead) in rest.filter(|(_, dead)| !dead.newest.is_some_and(waits)).take(room) {
            names.push(name.clone());
            *bytes_left = bytes_left.saturating_sub(dead.bytes);
            if *bytes_left == 0 {
                break;
            }
        }
        if names.len() == room || *bytes_left == 0 {
            self.collecting = Some(names.last().cloned());
        } else if core::mem::take(&mut self.collects_again) {
            self.collecting = Some(None);
        }
        names
    }

    /// Makes the copy incomplete: it publishes no clock, and judges messages only by what is not in
    /// doubt. Returns whether the copy was complete before.
    pub(super) fn begin_incomplete(&mut self, doubt: Doubt) -> bool {
        let begins = self.incomplete.is_none();
        self.losses += 1;
        self.row_losses += u64::from(doubt == Doubt::Rows);
        let before = core::mem::take(&mut self.clock.dots);
        let mut learned = match (doubt, self.incomplete.take()) {
            (Doubt::Rows, _) => DotClock::new(),
            // The copy has every row that it ever had, and every row of the members that it has
            // exchanged with.
            (Doubt::Deletes, earlier) => {
                let mut learned = earlier.map(|earlier| earlier.learned).unwrap_or_default();
                learned.dots.union_with(&before);
                learned
            }
        };
        // Collected versions stay collected, because shortened contexts rely on the horizon.
        learned.horizon.union_with(&self.clock.horizon);
        self.durable = None;
        self.settled.reset();
        // The other members must say again by which checkpoints they know this node.
        self.known_by.clear();
        self.mint.raise_floor();
        let (waiting, spared) = match &self.standing.role {
            Role::Joiner { sources, needed } => {
                (sources.iter().copied().collect(), sources.len().saturating_sub(*needed))
            }
            // Joining nodes have nothing that the members lack.
            Role::Outside | Role::Member => (self.standing.members.iter().copied().collect(), 0),
        };
        self.incomplete = Some(Incomplete {
            waiting,
            spared,
            has_exchanged: false,
            asks_all_holders: self.standing.knows_all_holders && self.standing.role == Role::Member,
            learned,
            rebuilt: false,
            has_joined: self.standing.has_joined,
        });
        self.changed = true;
        self.update_stable_set();
        begins
    }

    /// Notes a complete exchange with a member, whose clock was `clock` before it sent its records.
    /// Returns whether that made this copy complete. If this copy has lost something since the
    /// exchange began, the exchange does not count, because the other member did not see the loss.
    pub(super) fn exchanged(
        &mut self,
        with: NodeId,
        clock: &DotClock,
        from_incomplete: bool,
        losses: u64,
    ) -> bool {
        if losses != self.losses {
            return false;
        }
        self.changed = true;
        let awaits_next_configuration = self.awaits_next_configuration();
        let Some(incomplete) = &mut self.incomplete else {
            self.clock.join(clock);
            return false;
        };
        incomplete.learned.join(clock);
        // A joining node is not among those awaited, because it may have nothing yet.
        incomplete.has_exchanged |= incomplete.waiting.contains(&with);
        // A put may have counted a copy that this node has lost since, and its other copy may reach
        // a disk only after this exchange. The next epoch ends all such puts (history 49).
        let takes_part = self.standing.remembers_promises && !awaits_next_configuration;
        // While this node joins, it relies on a majority of complete copies. An exchange with an
        // incomplete one does not count.
        if takes_part && (!from_incomplete || incomplete.spared == 0) {
            incomplete.waiting.remove(&with);
        }
        self.end_incomplete()
    }

    /// Notes that the hash tree covers exactly the readable records. Returns whether that made the
    /// copy complete, as it does for a lone replica, which has no member to ask.
    pub(super) fn rebuilt(&mut self) -> bool {
        let Some(incomplete) = &mut self.incomplete else { return false };
        incomplete.rebuilt = true;
        self.end_incomplete()
    }

    /// Notes that the configuration has changed or a member is gone, so that this copy will not
    /// have asked every node that can hold data.
    pub(super) fn may_miss_holders(&mut self) {
        if let Some(incomplete) = &mut self.incomplete {
            incomplete.asks_all_holders = false;
        }
    }

    /// Decides which members an incomplete copy waits for, after its standing has changed. Returns
    /// whether that made the copy complete.
    pub(super) fn await_members_after(&mut self, before: &Standing) -> bool {
        let others = &self.standing.members;
        // An awaited member may have handed the only copy of a write to its successor, or to a
        // member that this copy has already asked (history 50). This node may hear that the member
        // is removed before it hears of the new epoch, so either news counts.
        let begins_again = before.epoch != self.standing.epoch || before.members != *others;
        let Some(incomplete) = &mut self.incomplete else { return false };
        match self.standing.role {
            // A joining node needs a majority of the current set, even if members of that set were
            // removed.
            Role::Joiner { .. } => {}
            // A decided transfer made this node a member, although it has lost something since it
            // joined. So it must ask all others.
            Role::Outside | Role::Member if incomplete.spared > 0 => {
                incomplete.spared = 0;
                incomplete.waiting = others.iter().copied().collect();
            }
            Role::Outside | Role::Member => {
                incomplete.waiting.retain(|node| others.contains(node));
                if begins_again || incomplete.waiting.is_empty() && !incomplete.has_exchanged {
                    incomplete.waiting = others.iter().copied().collect();
                }
            }
        }
        incomplete.rebuilt && self.end_incomplete()
    }

    /// Makes the copy complete if it has exchanged with enough members.
    fn end_incomplete(&mut self) -> bool {
        // A lone replica waits for no member, so only its forgotten promises show that it has lost its
        // disk (history 103).
        let mut is_lost_alone =
            self.standing.members.is_empty() && !self.standing.remembers_promises;
        if planted(PlantedBug::LoneReplicaAsksNoMember) {
            is_lost_alone = false;
        }
        if is_lost_alone {
            return false;
        }
        let ended =
            self.incomplete.take_if(|incomplete| incomplete.waiting.len() <= incomplete.spared);
        // The clock has the versions that were stored since the copy became incomplete.
        ended.is_some_and(|ended| {
            self.clock.join(&ended.learned);
            // The horizon may join the dots only if every node that can hold a collected version
            // was asked. A version that another node still has may yet arrive. A lone replica has
            // asked no node.
            if ended.has_exchanged && ended.asks_all_holders {
                self.clock.include_horizon();
            }
            true
        })
    }
}

/// The state of all partitions that this process has dealt with.
#[derive(Debug)]
pub(super) struct Partitions {
    pub(super) actor: ActorId,
    pub(super) count: PartitionCount,
    pub(super) tree_key: TreeKey,
    tree_depth: u8,
    /// By the partition's number.
    known: Vec<Option<Box<Partition>>>,
}

impl Partitions {
    pub(super) fn new(
        actor: ActorId,
        count: PartitionCount,
        tree_key: TreeKey,
        tree_depth: u8,
    ) -> Self {
        Self { actor, count, tree_key, tree_depth, known: Vec::new() }
    }

    /// The state of a partition, which is empty at first.
    pub(super) fn get_mut(&mut self, partition: PartitionId) -> &mut Partition {
        let (actor, count, depth) = (self.actor, self.count, self.tree_depth);
        let place = usize::from(partition.0);
        if place >= self.known.len() {
            self.known.resize_with(place + 1, || None);
        }
        let empty = || Partition {
            mint: DotMint::new(actor),
            blocks: DotBlocks::default(),
            clock: DotClock::default(),
            tree: SumTree::new(count, depth),
            counted: CopySize::default(),
            recount: None,
            changed: false,
            standing: Standing { holds: true, remembers_promises: true, ..Standing::default() },
            tag_is_synced: false,
            durable: None,
            reports: BTreeMap::new(),
            adopted: Vec::new(),
            known_by: BTreeMap::new(),
            stable: DotSet::new(),
            settled: SettledPoint::new(),
            dead: BTreeMap::new(),
            collecting: None,
            collects_again: false,
            incomplete: None,
            losses: 0,
            row_losses: 0,
            lost_votes_under: None,
            corrupt: BTreeSet::new(),
            revision: 0,
            in_flight: 0,
            is_being_deleted: false,
        };
        self.known[place].get_or_insert_with(|| Box::new(empty()))
    }

    /// Forgets everything about a copy whose rows were deleted, except the mint's counter, which
    /// must outlive them (protocol rule 1).
    pub(super) fn forget_copy(&mut self, id: PartitionId) {
        let tree = SumTree::new(self.count, self.tree_depth);
        let partition = self.get_mut(id);
        (partition.clock, partition.tree) = (DotClock::default(), tree);
        (partition.counted, partition.recount) = (CopySize::default(), None);
        partition.changed = false;
        partition.adopted = Vec::new();
        partition.known_by.clear();
        partition.reports.clear();
        partition.revision += 1;
    }

    #[inline]
    pub(super) fn get(&self, partition: PartitionId) -> Option<&Partition> {
        self.known.get(usize::from(partition.0))?.as_deref()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        let known = (0..=u16::MAX).zip(&self.known);
        known.filter_map(|(id, partition)| Some((PartitionId(id), partition.as_deref()?)))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (PartitionId, &mut Partition)> {
        let known = (0..=u16::MAX).zip(&mut self.known);
        known.filter_map(|(id, partition)| Some((PartitionId(id), partition.as_deref_mut()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_types::{Bucket, Key};

    fn name(key: &'static str) -> ObjectName {
        let bucket = Bucket::new("b").unwrap();
        ObjectName { bucket, key: Key::new(key.as_bytes()).unwrap() }
    }

    /// An exchange may report a dead record just after it was deleted. The scrub finds no row of
    /// it, so unless the record is tried again, it counts as dead forever.
    #[test]
    fn a_dead_record_found_during_a_pass_is_tried_wherever_the_pass_is() {
        let count = PartitionCount::new(4).unwrap();
        let mut partitions = Partitions::new(ActorId(1), count, TreeKey::derive(&[1; 32]), 2);
        let partition = partitions.get_mut(PartitionId(0));
        partition.stable = DotSet::from_iter([Dot::new(ActorId(1), 1)]);
        partition.dead.extend(["b", "d", "f"].map(|key| (name(key), Dead::default())));
        partition.collecting = Some(None);
        assert_eq!(partition.next_dead(2, &mut 1), ["b", "d"].map(name));
        // Before, at and after the position of the pass.
        for key in ["a", "d", "e"] {
            partition.dead.insert(name(key), Dead::default());
            partition.try_dead(&name(key));
        }
        assert_eq!(partition.next_dead(3, &mut 1), ["e", "f"].map(name));
        assert_eq!(partition.next_dead(9, &mut 1), ["a", "b", "d", "e", "f"].map(name));
        assert_eq!(
            partition.next_dead(9, &mut 1),
            [],
            "once, until the causally stable set changes"
        );
        partition.try_dead(&name("c"));
        assert_eq!(partition.next_dead(1, &mut 1), [name("a")]);
    }

    #[test]
    fn large_dead_records_are_tried_a_few_at_a_time() {
        let count = PartitionCount::new(4).unwrap();
        let mut partitions = Partitions::new(ActorId(1), count, TreeKey::derive(&[1; 32]), 2);
        let partition = partitions.get_mut(PartitionId(0));
        partition.stable = DotSet::from_iter([Dot::new(ActorId(1), 1)]);
        let large = Dead { newest: None, bytes: 100 };
        partition.dead.extend(["a", "b", "c", "d"].map(|key| (name(key), large)));
        partition.collecting = Some(None);
        assert_eq!(partition.next_dead(9, &mut 150), ["a", "b"].map(name));
        assert_eq!(partition.next_dead(9, &mut 1), [name("c")]);
        assert_eq!(partition.next_dead(9, &mut 150), [name("d")]);
    }

    #[test]
    fn a_recount_includes_later_stores_in_leaves_that_it_has_finished() {
        let count = PartitionCount::new(4).unwrap();
        let mut partitions = Partitions::new(ActorId(1), count, TreeKey::derive(&[1; 32]), 1);
        let partition = partitions.get_mut(PartitionId(0));
        partition.recount = Some(Recount { leaves: 1, ..Recount::default() });
        // The first position of the partition, and its last.
        for position in [0, u128::MAX / 4] {
            let sum = dynamo_merkle::Sum::EMPTY;
            let change = RecordChange { position: Position(position), sum, records: 1, bytes: 50 };
            partition.record_changed(&change);
        }
        assert_eq!(partition.counted, CopySize { records: 2, bytes: 100 });
        let recounted = partition.recount.unwrap().counted;
        assert_eq!(recounted, CopySize { records: 1, bytes: 50 }, "the last leaf is yet to come");
    }
}

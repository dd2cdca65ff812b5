//! One member: its state machine, and the rows, trees and clocks that a node keeps around it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use dynamo_merkle::{ItemDigest, NodePath, Sum, SumTree, TreeKey};
use dynamo_messages::KnownBy;
use dynamo_repair::anti_entropy::{
    AntiEntropy, AntiEntropyConfig, AntiEntropyEffect, AntiEntropyEvent, LeafItem, PartitionState,
    Partitions, ReadId, StateToken,
};
use dynamo_types::{
    ActorId, CheckpointName, Instant, NodeId, ObjectName, PartitionId, Position, WallTime,
};
use dynamo_versioning::{
    Applied, Dot, DotClock, DotMint, DotSet, HybridClock, Put, Received, Record, StoredRecord,
    apply_put, collectable, receive_delayed, receive_state, shrink,
};

use super::{Mood, partition_of, q};

const WALL: WallTime = WallTime(1_000_000);

static KEY: LazyLock<TreeKey> = LazyLock::new(|| TreeKey::derive(&[5; 32]));

/// A member's copy of one partition.
#[derive(Debug)]
pub(crate) struct Copy {
    pub(crate) tree: SumTree,
    pub(crate) clock: DotClock,
    pub(crate) incomplete: bool,
    /// While incomplete: the clocks of the members with which it has exchanged.
    learned: BTreeMap<NodeId, Arc<DotClock>>,
    /// While incomplete: versions taken in as delayed. The rule for delayed messages needs a clock,
    /// which the copy lacks, so they are judged again once it is complete.
    taken: DotSet,
    backup_horizon: DotSet,
    mint: DotMint,
}

/// All copies of a member, the partitions that have no tree yet, and the former members of all
/// partitions.
pub(crate) struct Copies(
    BTreeMap<PartitionId, Copy>,
    pub(crate) BTreeSet<PartitionId>,
    pub(crate) BTreeSet<NodeId>,
);

impl Copies {
    pub(crate) fn get(&self, partition: &PartitionId) -> Option<&Copy> {
        self.0.get(partition)
    }
}

impl Partitions for Copies {
    fn state(&self, partition: PartitionId) -> Option<PartitionState<'_>> {
        let copy = self.0.get(&partition).filter(|_| !self.1.contains(&partition));
        let Copy { tree, clock, incomplete, .. } = copy?;
        Some(PartitionState {
            register: dynamo_types::RegisterTag::of_digest(1),
            one_at_a_time: false,
            tree,
            clock,
            incomplete: *incomplete,
            losses: 0,
            is_moving: false,
            records: 0,
            bytes: 0,
        })
    }

    fn has_left(&self, _: PartitionId, node: NodeId) -> bool {
        self.2.contains(&node)
    }

    /// No disk in these histories is ever set back.
    fn known(&self, _: PartitionId) -> Vec<KnownBy> {
        Vec::new()
    }

    fn has_taken(&self, _: PartitionId, _: &[CheckpointName]) -> bool {
        true
    }
}

/// A task for the disk.
pub(crate) enum Work {
    Leaf(ReadId, PartitionId, NodePath),
    Record(ReadId, ObjectName),
    State { token: StateToken, name: ObjectName, pieces: Vec<Record>, sender: Arc<DotClock> },
    Drop { token: StateToken, name: ObjectName, dots: Vec<Dot> },
}

/// The result of a task. A store takes effect when this is handled.
pub(crate) enum DiskResult {
    Event(AntiEntropyEvent),
    State { token: StateToken, name: ObjectName, pieces: Vec<Record>, sender: Arc<DotClock> },
    Drop { token: StateToken, name: ObjectName, dots: Vec<Dot> },
}

pub(crate) struct Member {
    pub(crate) number: usize,
    pub(crate) machine: AntiEntropy,
    pub(crate) copies: Copies,
    rows: BTreeMap<u128, (ObjectName, StoredRecord)>,
    hybrid: HybridClock,
    /// Counts process starts.
    pub(crate) process: u64,
    pub(crate) connected: BTreeSet<usize>,
    /// The last durable clock that each member reported to this one.
    pub(crate) reports: BTreeMap<(PartitionId, usize), DotSet>,
    members: usize,
    /// How many wrong leaves of trees were corrected.
    pub(crate) corrected: u32,
    /// Leaves that cannot be read.
    pub(crate) damaged_leaves: BTreeSet<(PartitionId, NodePath)>,
    /// The rows at the time of the backup.
    backup: BTreeMap<u128, (ObjectName, StoredRecord)>,
    /// Whether anything changed since it was last judged.
    pub(crate) changed: bool,
}

impl Member {
    pub(crate) fn new(number: usize, mood: Mood, depth: u8, seed: u64) -> Self {
        let copy = || Copy {
            tree: SumTree::new(q(), depth),
            clock: DotClock::new(),
            incomplete: false,
            learned: BTreeMap::new(),
            taken: DotSet::new(),
            backup_horizon: DotSet::new(),
            mint: DotMint::new(ActorId(0)),
        };
        let copies = (0..mood.partitions).map(|p| (PartitionId(p), copy())).collect();
        let mut member = Self {
            number,
            machine: AntiEntropy::new(AntiEntropyConfig::new(NodeId(number as u64)), seed),
            copies: Copies(copies, BTreeSet::new(), BTreeSet::new()),
            rows: BTreeMap::new(),
            hybrid: HybridClock::new(),
            process: 0,
            connected: BTreeSet::new(),
            reports: BTreeMap::new(),
            members: mood.members,
            corrected: 0,
            damaged_leaves: BTreeSet::new(),
            backup: BTreeMap::new(),
            changed: true,
        };
        member.restart(seed);
        member
    }

    /// Starts a new process, with other actors and a new machine.
    pub(crate) fn restart(&mut self, seed: u64) {
        self.process += 1;
        self.hybrid = HybridClock::new();
        for (partition, copy) in &mut self.copies.0 {
            // Each partition has an actor of its own, so that a dot names one write of the history.
            let start = (self.process * 100 + self.number as u64) * 10 + u64::from(partition.0);
            copy.mint = DotMint::new(ActorId(start.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        }
        let config = AntiEntropyConfig::new(NodeId(self.number as u64));
        self.machine = AntiEntropy::new(config, seed);
    }

    pub(crate) fn handle(&mut self, now: Instant, event: AntiEntropyEvent) {
        self.machine.handle(now, event, &self.copies);
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.machine.handle_timeout(now, &self.copies);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.machine.poll_timeout()
    }

    pub(crate) fn poll_effect(&mut self) -> Option<AntiEntropyEffect> {
        self.machine.poll_effect()
    }

    pub(crate) fn row(&self, name: &ObjectName) -> StoredRecord {
        let row = self.rows.get(&Position::of_object(name).0);
        row.map(|(_, row)| row.clone()).unwrap_or_default()
    }

    pub(crate) fn record(&self, name: &ObjectName) -> Record {
        self.row(name).record
    }

    /// The record, if there is one.
    pub(crate) fn held(&self, name: &ObjectName) -> Option<&Record> {
        self.rows.get(&Position::of_object(name).0).map(|(_, row)| &row.record)
    }

    fn copy(&mut self, name: &ObjectName) -> &mut Copy {
        self.changed = true;
        self.copies.0.get_mut(&partition_of(name)).expect("a member of its partition")
    }

    /// Writes a row and updates the tree. An empty record deletes the row.
    fn write(&mut self, name: &ObjectName, row: StoredRecord) {
        let position = Position::of_object(name);
        let new = digest_of(position, &row.record);
        let old = if row.record.is_empty() {
            self.rows.remove(&position.0)
        } else {
            self.rows.insert(position.0, (name.clone(), row))
        };
        let old = old.and_then(|(_, old)| digest_of(position, &old.record));
        self.copy(name).tree.replace(position, old, new);
    }

    pub(crate) fn put(&mut self, name: &ObjectName, put: Put) -> Applied {
        let mut row = self.row(name);
        self.changed = true;
        let copy = self.copies.0.get_mut(&partition_of(name)).expect("a member");
        let applied = apply_put(&mut row, &mut copy.mint, &mut self.hybrid, WALL, put, usize::MAX)
            .expect("there is no limit");
        copy.clock.incorporate(&row.record);
        self.write(name, row);
        applied
    }

    /// Merges versions: as state if the sender's clock is given, else as delayed.
    pub(crate) fn receive(
        &mut self,
        name: &ObjectName,
        piece: &Record,
        sender: Option<&DotClock>,
    ) -> Received {
        let partition = partition_of(name);
        let mut row = self.row(name);
        let stable_set = self.stable_set(partition);
        let copy = self.copy(name);
        if !copy.incomplete && row.record.is_empty() && collectable(piece, WALL, &stable_set) {
            return Received::default();
        }
        let received = match sender {
            Some(sender) => receive_state(&mut row, piece, &copy.clock, sender),
            None => receive_delayed(&mut row, piece, &copy.clock),
        };
        if copy.incomplete && sender.is_none_or(|sender| *sender == DotClock::new()) {
            piece.dots().filter(|dot| row.record.sibling(*dot).is_some()).for_each(|dot| {
                copy.taken.insert(dot);
            });
        }
        received.obsolete.iter().for_each(|dot| copy.clock.dots.insert(*dot));
        copy.clock.incorporate(&row.record);
        if received.changed {
            self.write(name, row);
        }
        received
    }

    /// Joins another member's clock, as after an exchange.
    pub(crate) fn join(&mut self, partition: PartitionId, clock: &DotClock) {
        self.changed = true;
        self.copies.0.get_mut(&partition).expect("a member").clock.join(clock);
    }

    /// Deletes a row, as a damaged disk does. Returns whether there was one.
    pub(crate) fn lose(&mut self, name: &ObjectName) -> bool {
        let was_there = !self.record(name).is_empty();
        self.write(name, StoredRecord::default());
        was_there
    }

    pub(crate) fn back_up(&mut self) {
        self.backup = self.rows.clone();
        for copy in self.copies.0.values_mut() {
            copy.backup_horizon = copy.clock.horizon.clone();
        }
    }

    /// Resets a partition to the backup.
    pub(crate) fn roll_back(&mut self, partition: PartitionId) {
        let copy = self.copies.0.get_mut(&partition).expect("a member");
        copy.clock.horizon = copy.backup_horizon.clone();
        for (name, _) in self.rows_of(partition) {
            self.write(&name, StoredRecord::default());
        }
        let backup = self.backup.values().filter(|(name, _)| partition_of(name) == partition);
        for (name, row) in backup.cloned().collect::<Vec<_>>() {
            self.write(&name, StoredRecord { own: None, ..row });
        }
    }

    pub(crate) fn become_incomplete(&mut self, partition: PartitionId) {
        self.changed = true;
        let copy = self.copies.0.get_mut(&partition).expect("a member");
        copy.mint.raise_floor();
        // The horizon stays. Otherwise a row with a context that was cut down would not say what it
        // replaced, and no comparison would reveal that, since its versions are those of the other
        // members.
        copy.clock.dots = DotSet::new();
        copy.incomplete = true;
        copy.learned.clear();
        // Everything that is here now is sent to all other members before this copy is complete.
        copy.taken = DotSet::new();
    }

    /// The clock that this member reports; `None` while the copy is incomplete.
    pub(crate) fn report(&self, partition: PartitionId) -> Option<DotSet> {
        let copy = self.copies.get(&partition)?;
        (!copy.incomplete).then(|| copy.clock.dots.clone())
    }

    fn stable_set(&self, partition: PartitionId) -> DotSet {
        let own = self.copies.0[&partition].clock.dots.clone();
        let others = (0..self.members).filter(|other| *other != self.number);
        others.fold(own, |stable_set, other| match self.reports.get(&(partition, other)) {
            Some(report) => stable_set.intersection(report),
            None => DotSet::new(),
        })
    }

    /// Collects everything in the causally stable set. Returns the collected records.
    pub(crate) fn collect(&mut self) -> Vec<Record> {
        let names: Vec<ObjectName> = self.rows.values().map(|(name, _)| name.clone()).collect();
        let mut gone = Vec::new();
        for name in names {
            let stable_set = self.stable_set(partition_of(&name));
            if self.copy(&name).incomplete {
                continue;
            }
            let mut row = self.row(&name);
            let before = row.record.clone();
            if collectable(&before, WALL, &stable_set) {
                self.copy(&name).clock.collected(before.context());
                self.write(&name, StoredRecord::default());
                gone.push(before);
            } else if shrink(&mut row.record, &stable_set) {
                self.copy(&name).clock.collected(before.context());
                self.write(&name, row);
            }
        }
        gone
    }

    /// Carries out an effect, or returns the task that it means for the disk.
    pub(crate) fn carry_out(&mut self, effect: AntiEntropyEffect) -> Option<Work> {
        match effect {
            AntiEntropyEffect::Send { .. } => unreachable!("the world sends"),
            AntiEntropyEffect::ReadLeaf { read, partition, leaf } => {
                Some(Work::Leaf(read, partition, leaf))
            }
            AntiEntropyEffect::ReadRecord { read, name, .. } => Some(Work::Record(read, name)),
            AntiEntropyEffect::StoreState { token, name, pieces, sender, .. } => {
                Some(Work::State { token, name, pieces, sender })
            }
            AntiEntropyEffect::DropVersions { token, name, dots, .. } => {
                Some(Work::Drop { token, name, dots })
            }
            AntiEntropyEffect::Exchanged { partition, with, clock, .. } => {
                self.exchanged(partition, with, clock);
                None
            }
            AntiEntropyEffect::Met { .. } => None,
            AntiEntropyEffect::LeafAgrees { partition, leaf, .. } => {
                self.correct(partition, leaf);
                None
            }
        }
    }

    pub(crate) fn result_of(&self, work: Work, fails: bool) -> DiskResult {
        DiskResult::Event(match work {
            Work::Leaf(read, partition, leaf) => {
                if fails || self.damaged_leaves.contains(&(partition, leaf)) {
                    AntiEntropyEvent::LeafUnreadable { read }
                } else {
                    AntiEntropyEvent::LeafRead { read, items: self.items(partition, leaf) }
                }
            }
            Work::Record(read, _) if fails => AntiEntropyEvent::RecordUnreadable { read },
            Work::Record(read, name) => {
                let record = Some(self.record(&name)).filter(|record| !record.is_empty());
                AntiEntropyEvent::RecordRead { read, record }
            }
            Work::State { token, .. } | Work::Drop { token, .. } if fails => {
                AntiEntropyEvent::StateRefused { token }
            }
            Work::State { token, name, pieces, sender } => {
                return DiskResult::State { token, name, pieces, sender };
            }
            Work::Drop { token, name, dots } => return DiskResult::Drop { token, name, dots },
        })
    }

    /// Completes a task of the disk. Returns the event for the machine, and the partition that
    /// turned out to have lost something.
    pub(crate) fn done(&mut self, result: DiskResult) -> (AntiEntropyEvent, Option<PartitionId>) {
        match result {
            DiskResult::Event(event) => (event, None),
            DiskResult::Drop { token, name, dots } => {
                let copy = self.copy(&name);
                let (incomplete, clock) = (copy.incomplete, copy.clock.clone());
                // A copy that has become complete meanwhile drops only versions that it knows to be
                // collected.
                let gone =
                    |dot: &Dot| incomplete || clock.includes(*dot) && clock.horizon.contains(*dot);
                self.drop_versions(&name, &dots.into_iter().filter(gone).collect());
                (AntiEntropyEvent::StateStored { token, collected: Vec::new() }, None)
            }
            DiskResult::State { token, name, pieces, sender } => {
                let (mut collected, mut has_lost) = (Vec::new(), false);
                for piece in &pieces {
                    let received = self.receive(&name, piece, Some(&sender));
                    has_lost |= !received.lost.is_empty();
                    let record = self.record(&name);
                    let refused = received.obsolete.into_iter();
                    collected.extend(refused.filter(|dot: &Dot| !record.covers(*dot)));
                }
                let event = AntiEntropyEvent::StateStored { token, collected };
                (event, has_lost.then(|| partition_of(&name)))
            }
        }
    }

    fn exchanged(&mut self, partition: PartitionId, with: NodeId, clock: Arc<DotClock>) {
        self.changed = true;
        let others = self.members - 1;
        let copy = self.copies.0.get_mut(&partition).expect("a member");
        if !copy.incomplete {
            copy.clock.join(&clock);
            return;
        }
        copy.learned.insert(with, clock);
        if copy.learned.len() < others {
            return;
        }
        let mut joined = DotClock { dots: DotSet::new(), horizon: copy.clock.horizon.clone() };
        copy.learned.values().for_each(|clock| joined.join(clock));
        // The copy now has a clock, so judge the versions that came as delayed.
        let mut taken = copy.taken.intersection(&joined.dots).intersection(&joined.horizon);
        for (name, row) in self.rows_of(partition) {
            let dropped: DotSet = row.record.dots().filter(|dot| taken.contains(*dot)).collect();
            taken.subtract(&dropped);
            self.drop_versions(&name, &dropped);
        }
        for (_, row) in self.rows_of(partition) {
            joined.incorporate(&row.record);
        }
        let copy = self.copies.0.get_mut(&partition).expect("a member");
        copy.clock = joined;
        copy.incomplete = false;
        copy.learned.clear();
        copy.taken = DotSet::new();
    }

    fn rows_of(&self, partition: PartitionId) -> Vec<(ObjectName, StoredRecord)> {
        let rows = self.rows.values().filter(|(name, _)| partition_of(name) == partition);
        rows.cloned().collect()
    }

    fn drop_versions(&mut self, name: &ObjectName, dropped: &DotSet) {
        let row = self.row(name);
        if row.record.is_empty() || dropped.is_empty() {
            return;
        }
        let mut context = row.record.context().clone();
        context.subtract(dropped);
        let kept = row.record.siblings().iter().filter(|s| !dropped.contains(s.dot));
        let kept: Vec<_> = kept.cloned().collect();
        let record = if kept.is_empty() {
            Record::new()
        } else {
            Record::from_parts(context, row.record.hlc_max(), kept).expect("fewer siblings")
        };
        self.write(name, StoredRecord { record, own: row.own });
    }

    fn items(&self, partition: PartitionId, leaf: NodePath) -> Vec<LeafItem> {
        let positions = leaf.positions(q(), partition);
        let range = self.rows.range(positions.start().0..=positions.end().0);
        let items = range.map(|(position, (name, row))| LeafItem {
            position: Position(*position),
            name: name.clone(),
            digest: digest_of(Position(*position), &row.record).expect("a row has a record"),
        });
        items.collect()
    }

    /// Compares the sums of the leaves under a node with their records, and corrects wrong ones.
    fn correct(&mut self, partition: PartitionId, node: NodePath) {
        for leaf in leaves_under(node, self.copies.0[&partition].tree.depth()) {
            let items = self.items(partition, leaf);
            let found = items.iter().fold(Sum::EMPTY, |sum, item| sum.with(item.digest));
            let copy = self.copies.0.get_mut(&partition).expect("a member");
            if copy.tree.correct_leaf(leaf, found) != Sum::EMPTY {
                self.corrected += 1;
            }
        }
    }

    /// Adds an error to a tree.
    pub(crate) fn corrupt_tree(&mut self, partition: PartitionId, position: Position) {
        let copy = self.copies.0.get_mut(&partition).expect("a member");
        let leaf = copy.tree.leaf_of(position);
        copy.tree.add_to_leaf(leaf, Sum(1));
        self.corrected = 0;
    }

    /// Checks that the trees match the rows, except for errors that `corrupt_tree` added.
    pub(crate) fn check_trees(&self) -> Result<(), String> {
        for (partition, copy) in &self.copies.0 {
            let items = self.items(*partition, NodePath::ROOT);
            let sum = items.iter().fold(Sum::EMPTY, |sum, item| sum.with(item.digest));
            let drift = copy.tree.root().minus(sum).0;
            if drift > 16 {
                return Err(format!("the tree of {} drifted by {drift}", self.number));
            }
        }
        Ok(())
    }

    /// Checks that two members at rest hold the same versions and clocks, and that no tree is
    /// wrong.
    pub(crate) fn check_same(&self, other: &Self, partition: PartitionId) -> Result<(), String> {
        let rows = |member: &Self| {
            let rows = member.rows_of(partition).into_iter();
            rows.map(|(name, row)| (name, row.record.dots().collect())).collect::<Vec<_>>()
        };
        let (ours, theirs): (Vec<(_, Vec<Dot>)>, _) = (rows(self), rows(other));
        if ours != theirs {
            return Err(format!(
                "{} and {} differ: {ours:?} {theirs:?}",
                self.number, other.number
            ));
        }
        let (ours, theirs) = (&self.copies.0[&partition], &other.copies.0[&partition]);
        if ours.clock != theirs.clock || ours.incomplete || theirs.incomplete {
            return Err(format!("{} and {} have other clocks", self.number, other.number));
        }
        if ours.tree.root() != theirs.tree.root() {
            return Err(format!("{} and {} have other roots", self.number, other.number));
        }
        Ok(())
    }
}

/// The leaves, at `depth`, under a node. For a deeper node, the leaf above it.
fn leaves_under(node: NodePath, depth: u8) -> Vec<NodePath> {
    if node.depth() >= depth {
        return vec![node.ancestor(depth)];
    }
    node.children().flat_map(|child| leaves_under(child, depth)).collect()
}

fn digest_of(position: Position, record: &Record) -> Option<ItemDigest> {
    if record.is_empty() {
        return None;
    }
    let mut dots = Vec::new();
    for dot in record.dots() {
        dots.extend_from_slice(&dot.actor.0.to_be_bytes());
        dots.extend_from_slice(&dot.counter.to_be_bytes());
    }
    Some(ItemDigest::of(&KEY, &position.0.to_be_bytes(), &dots))
}

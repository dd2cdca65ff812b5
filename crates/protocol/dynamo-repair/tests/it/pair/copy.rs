//! A member's copy of a partition: the rows, the hash tree and the dot clock on which the effects of
//! anti-entropy work.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use dynamo_merkle::{ItemDigest, NodePath, Sum, SumTree};
use dynamo_repair::anti_entropy::LeafItem;
use dynamo_types::{ActorId, ObjectName, PartitionId, Position, WallTime};
use dynamo_versioning::{
    Dot, DotClock, DotMint, DotSet, HybridClock, Put, Received, Record, StoredRecord, apply_put,
    collectable, drop_refused, receive_state, shrink,
};

use super::q;
use crate::two_replicas::KEY;

const WALL: WallTime = WallTime(1_000_000);

thread_local! {
    /// Numbers the changes of all copies of a test.
    static CHANGES: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn change_count() -> u64 {
    CHANGES.get()
}

type Rows = BTreeMap<Position, (ObjectName, StoredRecord)>;

pub(crate) struct Copy {
    partition: PartitionId,
    rows: Rows,
    pub(crate) tree: SumTree,
    pub(crate) clock: DotClock,
    pub(crate) incomplete: bool,
    mint: DotMint,
    /// The rows and the horizon at the time of the backup.
    backup: (Rows, DotSet),
    /// How many wrong leaves of the tree were corrected.
    pub(crate) corrected: u32,
    /// The number of each change, with the leaf and its sum before the change.
    pub(super) changes: Vec<(u64, NodePath, Sum)>,
    /// Every version that was ever stored.
    pub(super) versions: Vec<(Dot, ObjectName)>,
}

impl Copy {
    pub(super) fn new(partition: PartitionId, depth: u8, actor: ActorId) -> Self {
        Self {
            partition,
            rows: Rows::new(),
            tree: SumTree::new(q(), depth),
            clock: DotClock::new(),
            incomplete: false,
            mint: DotMint::new(actor),
            backup: Default::default(),
            corrected: 0,
            changes: Vec::new(),
            versions: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.rows.len() as u64
    }

    /// The next records of some leaves, and where the page after them begins. A page has three records.
    pub(super) fn page(
        &self,
        leaves: &RangeInclusive<NodePath>,
        from: Option<Position>,
    ) -> (Vec<(ObjectName, Record)>, Option<Position>) {
        let [first, last] =
            [leaves.start(), leaves.end()].map(|it| it.positions(q(), self.partition));
        let mut rows = self.rows.range(from.unwrap_or(*first.start())..=*last.end());
        let page = rows.by_ref().take(3).map(|(_, (name, row))| (name.clone(), row.record.clone()));
        (page.collect(), rows.next().map(|(position, _)| *position))
    }

    pub(super) fn record(&self, name: &ObjectName) -> Option<&Record> {
        self.rows.get(&Position::of_object(name)).map(|(_, row)| &row.record)
    }

    /// Changes a row and updates the tree. An empty record deletes the row.
    fn change<T>(
        &mut self,
        name: &ObjectName,
        change: impl FnOnce(&mut StoredRecord, &mut Self) -> T,
    ) -> T {
        let position = Position::of_object(name);
        let mut row = self.rows.remove(&position).map(|(_, row)| row).unwrap_or_default();
        let before = digest_of(position, &row.record);
        let old: Vec<Dot> = row.record.dots().collect();
        let result = change(&mut row, self);
        let new = row.record.dots().filter(|dot| !old.contains(dot));
        self.versions.extend(new.map(|dot| (dot, name.clone())));
        let leaf = self.tree.leaf_of(position);
        self.changes.push((
            CHANGES.replace(change_count() + 1),
            leaf,
            self.tree.sum(leaf).unwrap(),
        ));
        self.tree.replace(position, before, digest_of(position, &row.record));
        if !row.record.is_empty() {
            self.rows.insert(position, (name.clone(), row));
        }
        result
    }

    pub(super) fn put(&mut self, name: &ObjectName, put: Put) -> Dot {
        self.change(name, |row, copy| {
            let applied =
                apply_put(row, &mut copy.mint, &mut HybridClock::new(), WALL, put, usize::MAX);
            copy.clock.incorporate(&row.record);
            applied.expect("there is no limit").dot
        })
    }

    /// Merges versions. `sender` is the clock that their sender had before it read them.
    pub(super) fn receive(
        &mut self,
        name: &ObjectName,
        piece: &Record,
        sender: &DotClock,
    ) -> Received {
        self.change(name, |row, copy| {
            let received = receive_state(row, piece, &copy.clock, sender);
            received.obsolete.iter().for_each(|dot| copy.clock.dots.insert(*dot));
            copy.clock.incorporate(&row.record);
            received
        })
    }

    /// Drops versions that the other member has refused as collected. A copy that has become
    /// complete meanwhile drops only those that it knows to be collected.
    pub(super) fn drop_versions(&mut self, name: &ObjectName, mut dots: Vec<Dot>) {
        let clock = &self.clock;
        dots.retain(|dot| self.incomplete || clock.includes(*dot) && clock.horizon.contains(*dot));
        self.change(name, |row, _| drop_refused(row, &dots));
    }

    /// Takes the clock of the other member after a complete exchange.
    pub(crate) fn exchanged(&mut self, clock: &DotClock) {
        self.clock.join(clock);
        self.rows.values().for_each(|(_, row)| self.clock.incorporate(&row.record));
        self.incomplete = false;
    }

    /// Collects the deletes in a causally stable set, and shortens contexts. Returns the collected
    /// records.
    pub(super) fn collect(&mut self, stable: &DotSet) -> Vec<(ObjectName, Record)> {
        let mut collected = Vec::new();
        for (name, StoredRecord { record: before, .. }) in self.rows.clone().into_values() {
            if collectable(&before, WALL, stable) {
                self.clock.collected(before.context());
                self.lose(&name);
                collected.push((name, before));
            } else if self.change(&name, |row, _| shrink(&mut row.record, stable)) {
                self.clock.collected(before.context());
            }
        }
        collected
    }

    /// Deletes a row, as a damaged disk does.
    pub(super) fn lose(&mut self, name: &ObjectName) {
        self.change(name, |row, _| *row = StoredRecord::default());
    }

    pub(crate) fn back_up(&mut self) {
        self.backup = (self.rows.clone(), self.clock.horizon.clone());
    }

    pub(super) fn roll_back(&mut self) {
        (self.rows, self.clock.horizon) = self.backup.clone();
        self.rows.values_mut().for_each(|(_, row)| row.own = None);
        self.correct(NodePath::ROOT);
    }

    /// Forgets the clock's dots. The horizon stays: without it, a row whose context was shortened
    /// would not say what it has replaced.
    pub(super) fn become_incomplete(&mut self) {
        self.mint.raise_floor();
        self.clock.dots = DotSet::new();
        self.incomplete = true;
    }

    pub(super) fn items(&self, leaf: NodePath) -> Vec<LeafItem> {
        let rows = self.rows.range(leaf.positions(q(), self.partition));
        let items = rows.map(|(position, (name, row))| LeafItem {
            position: *position,
            name: name.clone(),
            digest: digest_of(*position, &row.record).expect("a row has a record"),
        });
        items.collect()
    }

    /// Compares the sums of the leaves under a node with their records, and corrects wrong ones.
    pub(super) fn correct(&mut self, node: NodePath) {
        if node.depth() < self.tree.depth() {
            return node.children().for_each(|child| self.correct(child));
        }
        let leaf = node.ancestor(self.tree.depth());
        let found = self.items(leaf).iter().fold(Sum::EMPTY, |sum, item| sum.with(item.digest));
        self.corrected += u32::from(self.tree.correct_leaf(leaf, found) != Sum::EMPTY);
    }

    /// Whether two copies are complete, and have the same versions, roots and clocks.
    pub(super) fn equals(&self, other: &Self) -> bool {
        let same = |copy: &Self| (copy.items(NodePath::ROOT), copy.tree.root(), copy.clock.clone());
        !self.incomplete && !other.incomplete && same(self) == same(other)
    }
}

fn digest_of(position: Position, record: &Record) -> Option<ItemDigest> {
    let numbers = record.dots().flat_map(|dot| [dot.actor.0, dot.counter]);
    let dots: Vec<u8> = numbers.flat_map(u64::to_be_bytes).collect();
    (!record.is_empty()).then(|| ItemDigest::of(&KEY, &position.0.to_be_bytes(), &dots))
}

//! Two [`AntiEntropy`] machines with their copies of a few partitions, and the laws that they keep.
//!
//! Tests change the copies directly. Whole nodes, with replica writes, clock reports and more than
//! two members, run in `dynamo-simulator`.

mod copy;
mod network;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamo_merkle::{NodePath, Sum};
use dynamo_messages::{KnownBy, RepairMessage};
use dynamo_repair::anti_entropy::{
    AntiEntropy, AntiEntropyConfig, AntiEntropyCounters, AntiEntropyEvent, LargeLeaves, NameKey,
    PartitionState, Partitions, RecentKeys,
};
use dynamo_types::{
    ActorId, Bucket, CheckpointName, Instant, Key, NodeId, ObjectName, PartitionCount, PartitionId,
    Position, RegisterTag,
};
use dynamo_versioning::testing::put;
use dynamo_versioning::{Content, Dot, DotClock, DotSet, Record};
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::two_replicas::item;
use copy::Copy;
use network::Pending;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// How many messages in a thousand are lost or duplicated, and how many reads and stores fail.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Faults {
    pub(crate) lost: usize,
    pub(crate) doubled: usize,
    pub(crate) refused: usize,
}

/// The state that a machine reads.
#[derive(Default)]
pub(crate) struct Member {
    pub(crate) copies: Vec<Copy>,
    /// Whether the hash trees are still being built.
    pub(crate) lacks_trees: bool,
    /// Whether the member has lost its list of recent writes, as it does in a restart.
    pub(crate) forgets_writes: bool,
    pub(crate) former_member: Option<NodeId>,
    pub(crate) unreadable_leaf: Option<NodePath>,
}

impl Partitions for Member {
    fn state(&self, partition: PartitionId) -> Option<PartitionState<'_>> {
        let copy = self.copies.get(usize::from(partition.0)).filter(|_| !self.lacks_trees)?;
        Some(PartitionState {
            register: RegisterTag::of_digest(1),
            one_at_a_time: false,
            tree: &copy.tree,
            clock: &copy.clock,
            incomplete: copy.incomplete,
            losses: 0,
            is_moving: false,
            records: copy.len(),
            bytes: 0,
        })
    }

    fn has_left(&self, _: PartitionId, node: NodeId) -> bool {
        self.former_member == Some(node)
    }

    /// These members take no checkpoints.
    fn known(&self, _: PartitionId) -> Vec<KnownBy> {
        Vec::new()
    }

    fn has_taken(&self, _: PartitionId, _: &[CheckpointName]) -> bool {
        true
    }

    fn change_count(&self) -> u64 {
        copy::change_count()
    }

    fn earlier_sums(&self, partition: PartitionId, change_count: u64) -> Vec<(NodePath, Sum)> {
        let changes = self.copies[usize::from(partition.0)].changes.iter();
        changes
            .filter(|change| change.0 >= change_count)
            .map(|(_, leaf, sum)| (*leaf, *sum))
            .collect()
    }

    fn recent_keys(
        &self,
        partition: PartitionId,
        cursor: u64,
        count_max: usize,
        is_wanted: &mut dyn FnMut(Dot, NameKey) -> bool,
    ) -> RecentKeys {
        let mut found = RecentKeys::default();
        let versions = &self.copies[usize::from(partition.0)].versions;
        for (index, (dot, name)) in (0..).zip(versions).skip(usize::try_from(cursor).unwrap()) {
            if found.names.len() == count_max {
                found.next = Some(index);
                break;
            }
            if !self.forgets_writes && is_wanted(*dot, NameKey::at(Position::of_object(name))) {
                found.names.push(name.clone());
            }
        }
        found
    }
}

/// Members 0 and 1. Tests name a key by its index in `names`.
pub(crate) struct Pair {
    pub(crate) now: Instant,
    pub(crate) machines: [AntiEntropy; 2],
    pub(crate) members: [Member; 2],
    pub(crate) partitions: Vec<PartitionId>,
    pub(crate) names: Vec<ObjectName>,
    pub(crate) faults: Faults,
    /// A member whose messages are all lost.
    pub(crate) mute: Option<usize>,
    /// All messages with their receivers, including lost ones.
    pub(crate) sent: Vec<(usize, RepairMessage)>,
    /// How many leaves were scanned, and how many pages were read.
    pub(crate) scans: usize,
    pub(crate) pages: usize,
    catches_up: bool,
    splits: bool,
    large_leaves: LargeLeaves,
    is_connected: bool,
    rng: Xoshiro256PlusPlus,
    queue: BTreeMap<(Instant, u64), (usize, Pending)>,
    queued: u64,
    /// When the last message of each sender and session arrives. A session's messages stay in order.
    streams: BTreeMap<(usize, u64), Instant>,
    /// Whether a copy has changed since the laws were checked.
    has_changed: bool,
    /// The key of each write that the laws judge.
    pub(crate) writes: BTreeMap<Dot, usize>,
    /// Writes that a collected delete has replaced.
    deleted: BTreeSet<Dot>,
    /// Writes that a later write has seen.
    replaced: BTreeSet<Dot>,
    /// Deletes that a member has collected.
    collected: BTreeSet<Dot>,
    /// Keys of which a member may have lost the only copy of a write.
    damaged: BTreeSet<usize>,
}

pub(crate) fn q() -> PartitionCount {
    PartitionCount::new(4).expect("a power of two")
}

fn machine(side: usize, seed: u64) -> AntiEntropy {
    AntiEntropy::new(AntiEntropyConfig::new(NodeId(side as u64)), seed)
}

impl Pair {
    /// Two connected members. The seed decides the depths of their trees, and all delays.
    pub(crate) fn new(seed: u64, partitions: u16, keys: usize) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let partitions: Vec<_> = (0..partitions).map(PartitionId).collect();
        let members = [(); 2].map(|()| {
            let depth = u8::try_from(rng.next_u64() % 3).expect("small");
            let copy = |id: &PartitionId| Copy::new(*id, depth, ActorId(rng.next_u64()));
            Member { copies: partitions.iter().map(copy).collect(), ..Member::default() }
        });
        let items = (0..).map(|number| item(number, 0).1);
        let items = items.filter(|item| partitions.contains(&q().partition_of(item.position)));
        let mut pair = Self {
            now: Instant::ZERO + SECOND,
            machines: [0, 1].map(|side| machine(side, rng.next_u64())),
            members,
            names: items.map(|item| item.name).take(keys).collect(),
            partitions,
            faults: Faults::default(),
            mute: None,
            sent: Vec::new(),
            scans: 0,
            pages: 0,
            catches_up: false,
            splits: false,
            large_leaves: LargeLeaves::default(),
            is_connected: false,
            rng,
            queue: BTreeMap::new(),
            queued: 0,
            streams: BTreeMap::new(),
            has_changed: false,
            writes: BTreeMap::new(),
            deleted: BTreeSet::new(),
            replaced: BTreeSet::new(),
            collected: BTreeSet::new(),
            damaged: BTreeSet::new(),
        };
        pair.connect();
        pair
    }

    /// Lets all later sessions have a catch-up phase.
    pub(crate) fn allow_catch_up(&mut self) {
        self.catches_up = true;
        (0..2).for_each(|side| self.machines[side].allow_catch_up(NodeId(1 - side as u64), true));
    }

    /// Makes all keys one group in partition 0, and restarts both members with these settings. Call it
    /// before the first write.
    pub(crate) fn group_keys(&mut self, leaf_items_max: usize, hot_rows_per_interval: u64) {
        let bucket = Bucket::parse("+carts").unwrap();
        let name = |group: usize, key: usize| ObjectName {
            bucket: bucket.clone(),
            key: Key::new(format!("{group}/{key}")).unwrap(),
        };
        let is_first =
            |group: &usize| q().partition_of(Position::of_object(&name(*group, 0))).0 == 0;
        let group = (0..100).find(is_first).unwrap();
        self.names = (0..self.names.len()).map(|key| name(group, key)).collect();
        self.large_leaves.items_max = leaf_items_max;
        self.large_leaves.hot_rows_per_interval = hot_rows_per_interval;
        (0..2).for_each(|side| self.restart(side));
    }

    /// Lets all later sessions compare large leaves in parts.
    pub(crate) fn allow_splits(&mut self) {
        self.splits = true;
        (0..2).for_each(|side| self.machines[side].allow_splits(NodeId(1 - side as u64), true));
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.next_u64() % bound as u64).expect("below a usize")
    }

    /// A random time of at most this many milliseconds.
    pub(crate) fn millis(&mut self, most: usize) -> Duration {
        Duration::from_micros(self.below(most * 1000) as u64 + 1)
    }

    pub(crate) fn connect(&mut self) {
        if !std::mem::replace(&mut self.is_connected, true) {
            if self.catches_up {
                self.allow_catch_up();
            }
            if self.splits {
                self.allow_splits();
            }
            for side in [0, 1] {
                let (node, shared) = (NodeId(1 - side as u64), self.partitions.clone());
                self.tell(side, AntiEntropyEvent::PeerConnected { node, shared });
            }
        }
    }

    pub(crate) fn disconnect(&mut self) {
        if std::mem::take(&mut self.is_connected) {
            for side in [0, 1] {
                self.tell(side, AntiEntropyEvent::PeerLost { node: NodeId(1 - side as u64) });
            }
        }
    }

    /// Gives a member a new machine. Its reads and stores under way never end.
    pub(crate) fn restart(&mut self, side: usize) {
        self.disconnect();
        self.queue.retain(|_, (to, pending)| *to != side || matches!(pending, Pending::Message(_)));
        self.machines[side] = machine(side, self.rng.next_u64());
        self.machines[side].set_large_leaves(self.large_leaves);
        self.connect();
    }

    pub(crate) fn partition_of(&self, key: usize) -> PartitionId {
        q().partition_of(Position::of_object(&self.names[key]))
    }

    pub(crate) fn copy(&self, side: usize, partition: PartitionId) -> &Copy {
        &self.members[side].copies[usize::from(partition.0)]
    }

    pub(crate) fn copy_mut(&mut self, side: usize, partition: PartitionId) -> &mut Copy {
        self.has_changed = true;
        &mut self.members[side].copies[usize::from(partition.0)]
    }

    /// What a member holds of a key; the record is empty if it has no row.
    pub(crate) fn record(&self, key: usize, side: usize) -> Record {
        let copy = self.copy(side, self.partition_of(key));
        copy.record(&self.names[key]).cloned().unwrap_or_default()
    }

    /// A put or delete that replaces what one member holds. It does not reach the other member.
    pub(crate) fn write(&mut self, key: usize, side: usize, content: Content) {
        self.write_over(key, side, content, &self.record(key, side));
    }

    /// Like [`Pair::write`], by a client that has seen this record.
    pub(crate) fn write_over(&mut self, key: usize, side: usize, content: Content, seen: &Record) {
        let put = put(content, seen.context(), seen.hlc_max(), self.writes.len() as u128);
        let name = self.names[key].clone();
        let dot = self.copy_mut(side, self.partition_of(key)).put(&name, put);
        assert_eq!(self.writes.insert(dot, key), None, "{dot} was used twice");
        self.replaced.extend(seen.dots());
    }

    pub(crate) fn write_to_both(&mut self, key: usize, side: usize, content: Content) {
        self.write(key, side, content);
        self.receive(key, 1 - side, &self.record(key, side));
    }

    /// Gives a member a record outside any session, as a replica write does.
    pub(crate) fn receive(&mut self, key: usize, side: usize, record: &Record) {
        let name = self.names[key].clone();
        for piece in record.pieces() {
            self.copy_mut(side, self.partition_of(key)).receive(&name, &piece, &DotClock::new());
        }
    }

    /// The dots that both members have incorporated; none while a copy is incomplete.
    pub(crate) fn stable_set(&self, partition: PartitionId) -> DotSet {
        let [ours, theirs] = [0, 1].map(|side| self.copy(side, partition));
        let is_complete = !ours.incomplete && !theirs.incomplete;
        if is_complete { ours.clock.dots.intersection(&theirs.clock.dots) } else { DotSet::new() }
    }

    /// Lets a member collect everything that is causally stable.
    pub(crate) fn collect(&mut self, side: usize) {
        for partition in self.partitions.clone() {
            self.collect_within(side, partition, &self.stable_set(partition));
        }
    }

    /// Lets a member collect by a causally stable set, which may be an earlier one.
    pub(crate) fn collect_within(&mut self, side: usize, partition: PartitionId, stable: &DotSet) {
        if self.copy(side, partition).incomplete {
            return;
        }
        for (name, record) in self.copy_mut(side, partition).collect(stable) {
            let of_key = self.writes.iter().filter(|(_, key)| self.names[**key] == name);
            let replaced = |dot: &Dot| record.covers(*dot) && record.sibling(*dot).is_none();
            self.deleted.extend(of_key.map(|(dot, _)| *dot).filter(replaced));
            self.collected.extend(record.dots());
        }
    }

    /// A member loses a row, and notices.
    pub(crate) fn lose(&mut self, key: usize, side: usize) {
        let (name, partition) = (self.names[key].clone(), self.partition_of(key));
        self.copy_mut(side, partition).lose(&name);
        self.damaged.insert(key);
        self.become_incomplete(side, partition);
    }

    /// A member's copy falls back to its backup, and the member notices.
    pub(crate) fn roll_back(&mut self, side: usize, partition: PartitionId) {
        self.copy_mut(side, partition).roll_back();
        let keys = (0..self.names.len()).filter(|key| self.partition_of(*key) == partition);
        self.damaged.extend(keys.collect::<Vec<_>>());
        self.become_incomplete(side, partition);
    }

    pub(crate) fn become_incomplete(&mut self, side: usize, partition: PartitionId) {
        self.copy_mut(side, partition).become_incomplete();
        self.tell(side, AntiEntropyEvent::Reset { partition });
    }

    /// The sum of a counter over both machines.
    pub(crate) fn total(&self, count: impl Fn(AntiEntropyCounters) -> u64) -> u64 {
        self.machines.iter().map(AntiEntropy::counters).map(count).sum()
    }

    pub(crate) fn sessions(&self) -> usize {
        self.machines.iter().map(AntiEntropy::sessions).sum()
    }

    /// Checks what must always hold at a complete copy: its clock has only dots that a record covers
    /// or that lie in the horizon, and no write is back that a collected delete had replaced.
    fn check_laws(&self) -> Result<(), String> {
        for (&dot, &key) in &self.writes {
            let (name, partition) = (&self.names[key], self.partition_of(key));
            for side in (0..2).filter(|side| !self.copy(*side, partition).incomplete) {
                let copy = self.copy(side, partition);
                let record = copy.record(name);
                let is_covered = record.is_some_and(|record| record.covers(dot));
                if copy.clock.includes(dot) && !is_covered && !copy.clock.horizon.contains(dot) {
                    return Err(format!("the clock of member {side} claims {dot} of {name}"));
                }
                if self.deleted.contains(&dot) && record.and_then(|r| r.sibling(dot)).is_some() {
                    return Err(format!("member {side} holds {dot} of {name}, which was deleted"));
                }
            }
        }
        Ok(())
    }

    /// Ends all faults, and lets the members exchange and collect everything. Then checks that they
    /// are equal, have lost nothing, and send only roots.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        self.faults = Faults::default();
        (0..2).for_each(|side| self.tell(side, AntiEntropyEvent::Budget(100)));
        self.connect();
        self.try_run(90 * SECOND)?;
        (0..2).for_each(|side| self.collect(side));
        self.try_run(45 * SECOND)?;
        let earlier = std::mem::take(&mut self.sent);
        self.try_run(60 * SECOND)?;
        assert!(self.sent_only_roots(), "the members do not come to rest");
        assert_eq!(self.sessions(), 0);
        self.sent = earlier;
        for &partition in &self.partitions {
            assert!(self.copy(0, partition).equals(self.copy(1, partition)), "{partition} differs");
            for machine in &self.machines {
                let verified = machine.verified_until(partition).expect("the copies were compared");
                assert!(self.now.saturating_since(verified) <= 12 * SECOND);
            }
        }
        for (&dot, &key) in self.writes.iter().filter(|(_, key)| !self.damaged.contains(key)) {
            match (self.record(key, 0).sibling(dot), self.replaced.contains(&dot)) {
                (Some(_), true) => return Err(format!("{dot} was replaced, and is still held")),
                (None, false) if !self.collected.contains(&dot) => {
                    return Err(format!("{dot} is lost"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

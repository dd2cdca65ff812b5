//! Every partition's configuration, which the code calls its register, and this node's promises
//! about it (protocol rule 8).
//!
//! The configuration decides which nodes a request goes to, and the request carries the
//! configuration's tag. Each node knows the configurations of all partitions, as far as it has
//! heard of their changes: members act on them, and other nodes route by them. The crate
//! `dynamo-register` defines the value and how it changes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::{PeerMessage, RESIZING_FROM};
use dynamo_register::requests::{holds_leftovers, read_set, write_sets};
use dynamo_register::{Acceptor, AcceptorState, Memory, Register, Stage};
use dynamo_ring::{Layout, MixedLayout, ReplicaSet};
use dynamo_types::group_digests::{GroupDigests, is_in_groups};
use dynamo_types::{
    Format, NodeId, ObjectName, PartitionCount, PartitionId, Position, RegisterTag, Replication,
};

use crate::counters::Counters;
use crate::disk::Recovered;
use crate::replica::{Role, Standing};
use crate::rows;

/// A partition's configuration, with its tag and digest.
#[derive(Debug)]
struct Entry {
    register: Register,
    tag: RegisterTag,
    digest: u128,
}

impl Entry {
    fn of(register: Register) -> Self {
        let (tag, digest) = register.tag_and_digest();
        Self { register, tag, digest }
    }
}

/// How many current and next replica sets have each size, from 1 on.
#[derive(Debug, Default)]
struct Sizes([u32; Replication::MAX as usize]);

impl Sizes {
    fn add(&mut self, register: &Register, by: i32) {
        for set in sets_of(register) {
            let count = &mut self.0[set.len() - 1];
            *count = count.wrapping_add_signed(by);
        }
    }

    /// The sizes that occur, in ascending order.
    #[inline]
    fn present(&self) -> impl Iterator<Item = Replication> {
        let present = (1..).zip(self.0).filter(|(_, sets)| *sets > 0);
        present.filter_map(|(size, _)| Replication::new(size).ok())
    }
}

/// The current replica set, and the next one if there is one.
#[inline]
pub fn sets_of(register: &Register) -> impl Iterator<Item = ReplicaSet> {
    [register.current].into_iter().chain(register.movement.map(|movement| movement.next))
}

/// The configurations of all partitions.
#[derive(Debug)]
pub struct Registers {
    here: NodeId,
    count: PartitionCount,
    sizes: Sizes,
    /// One for each partition, of about 400 bytes.
    entries: Vec<Entry>,
    /// This node's promises and votes. A partition that still has its genesis configuration needs
    /// none, unless this node has forgotten its promises.
    acceptors: BTreeMap<PartitionId, Acceptor>,
    /// Nodes compare configurations by these. A partition's number decides its group.
    groups: GroupDigests,
    revision: u64,
}

impl Registers {
    /// Starts with the genesis layout, and applies the newer configurations in the database. `format` is the
    /// format that the disk uses.
    pub fn recover(
        here: NodeId,
        layout: &Layout,
        format: Format,
        recovered: &Recovered,
        counters: &mut Counters,
    ) -> Self {
        let entries = layout.iter().map(|(_, set)| Entry::of(Register::first(*set))).collect();
        let mut registers = Self {
            here,
            count: layout.partition_count(),
            sizes: Sizes::default(),
            entries,
            acceptors: BTreeMap::new(),
            groups: GroupDigests::EMPTY,
            revision: 0,
        };
        for (index, entry) in registers.entries.iter().enumerate() {
            registers.groups.replace(index, 0, entry.digest);
            registers.sizes.add(&entry.register, 1);
        }
        for (key, value) in &recovered.meta {
            let Some(id) = rows::parse_register_key(key) else { continue };
            let state = value.as_ref().and_then(|value| AcceptorState::decode(value).ok());
            let is_sound = |state: &AcceptorState| {
                format >= RESIZING_FROM
                    || sets_of(&state.register).all(|set| set.replication() == layout.replication())
            };
            registers.recover_row(id, state.filter(is_sound), counters);
        }
        if recovered.incomplete {
            // The disk may hold an older state, or nothing, so this node no longer knows its
            // promises.
            for id in registers.count.partitions() {
                let acceptor = Acceptor::after_rollback(here, registers.state_of(id));
                registers.acceptors.insert(id, acceptor);
            }
        }
        registers
    }

    fn recover_row(
        &mut self,
        id: PartitionId,
        state: Option<AcceptorState>,
        counters: &mut Counters,
    ) {
        if !self.count.contains(id) {
            counters.meta_rows_damaged += 1;
            return;
        }
        let acceptor = match state {
            Some(state) => Acceptor::new(self.here, state),
            None => {
                counters.meta_rows_damaged += 1;
                Acceptor::after_rollback(self.here, self.state_of(id))
            }
        };
        self.acceptors.insert(id, acceptor);
        self.refresh(id);
    }

    fn state_of(&self, id: PartitionId) -> AcceptorState {
        let known = self.acceptors.get(&id).map(|acceptor| acceptor.state().clone());
        known.unwrap_or_else(|| AcceptorState::new(*self.register(id)))
    }

    #[inline]
    fn entry(&self, id: PartitionId) -> &Entry {
        &self.entries[usize::from(id.0)]
    }

    /// A partition's configuration, as far as this node knows.
    #[inline]
    pub fn register(&self, id: PartitionId) -> &Register {
        &self.entry(id).register
    }

    /// The tag that requests for a partition carry.
    #[inline]
    pub fn tag(&self, id: PartitionId) -> RegisterTag {
        self.entry(id).tag
    }

    /// The [tag](Self::tag) of each partition.
    pub fn tags(&self) -> Vec<RegisterTag> {
        self.entries.iter().map(|entry| entry.tag).collect()
    }

    /// The **shown N**: the size of the smallest current or next replica set, so that it holds for every key.
    /// Quorums follow the size of each set instead.
    #[inline]
    pub fn shown_replication(&self) -> Replication {
        self.sizes.present().next().expect("every partition has a set")
    }

    /// Whether all current and next replica sets have one size.
    #[inline]
    pub fn is_uniform(&self) -> bool {
        self.sizes.present().count() == 1
    }

    /// The size of the replica set that answers gets.
    #[inline]
    pub fn read_size(&self, id: PartitionId) -> Replication {
        self.read_set(id).replication()
    }

    /// A number that grows whenever a configuration or a promise may have changed. Caches compare it.
    #[inline]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Q, the number of partitions.
    #[inline]
    pub fn count(&self) -> PartitionCount {
        self.count
    }

    /// The partition that contains a position.
    #[inline]
    pub fn partition_of(&self, position: Position) -> PartitionId {
        self.count.partition_of(position)
    }

    /// The partition that contains an object's position.
    #[inline]
    pub fn partition_of_object(&self, name: &ObjectName) -> PartitionId {
        self.partition_of(Position::of_object(name))
    }

    /// The replica set that answers gets.
    #[inline]
    pub fn read_set(&self, id: PartitionId) -> ReplicaSet {
        read_set(self.register(id))
    }

    /// The replica sets in which a put needs w copies each.
    #[inline]
    pub fn write_sets(&self, id: PartitionId) -> Vec<ReplicaSet> {
        write_sets(self.register(id))
    }

    /// All nodes that puts must reach, with the replicas that answer gets first. So every replica
    /// that is read from is also written to.
    #[inline]
    pub fn holders(&self, id: PartitionId) -> Vec<NodeId> {
        let read = self.read_set(id);
        let mut holders: Vec<NodeId> = read.iter().collect();
        if self.register(id).movement.is_some() {
            holders.extend(self.write_sets(id).iter().flat_map(|set| set.without(read)));
        }
        holders
    }

    /// Whether puts must reach a node.
    #[inline]
    pub fn is_holder(&self, id: PartitionId, node: NodeId) -> bool {
        !holds_leftovers(self.register(id), node)
    }

    /// Whether a node is in the current or the next replica set of a partition.
    #[inline]
    pub fn is_involved(&self, id: PartitionId, node: NodeId) -> bool {
        let register = self.register(id);
        register.current.contains(node)
            || register.movement.is_some_and(|movement| movement.next.contains(node))
    }

    /// Whether a reconfiguration of the partition is under way, and this node takes part in it.
    #[inline]
    pub fn is_in_transfer(&self, id: PartitionId) -> bool {
        self.register(id).movement.is_some() && self.is_involved(id, self.here)
    }

    /// Partitions whose current or next replica set contains a node.
    pub fn involving(&self, node: NodeId) -> impl Iterator<Item = PartitionId> {
        self.count.partitions().filter(move |id| self.is_involved(*id, node))
    }

    /// Whether both nodes are [holders](Self::holders) of a position's partition.
    #[inline]
    pub fn are_holders(&self, position: Position, nodes: [NodeId; 2]) -> bool {
        let holders = self.holders(self.partition_of(position));
        nodes.iter().all(|node| holders.contains(node))
    }

    /// The partition table, with the last decided replica set of each partition.
    pub fn settled(&self) -> MixedLayout {
        MixedLayout::from_fn(self.count, self.version(), |id| self.register(id).settled_set())
    }

    /// A number that grows whenever a partition is fenced, decided or committed, or begins an
    /// epoch.
    pub fn version(&self) -> u64 {
        let steps = self.entries.iter().map(|entry| {
            let stage = match entry.register.stage() {
                None => 0,
                Some(Stage::Fenced | Stage::Synced) => 1,
                Some(Stage::Decided) => 2,
                Some(Stage::Committed) => 3,
            };
            (entry.register.epoch.number - 1).saturating_mul(4).saturating_add(stage)
        });
        steps.fold(1, u64::saturating_add)
    }

    /// How many replicas the smallest set of any partition has beyond a majority.
    #[inline]
    pub fn least_spare_replicas(&self) -> u8 {
        let n = self.shown_replication();
        n.get() - n.majority()
    }

    /// How many reconfigurations have ended, in all partitions together. A majority has decided each of them.
    pub fn reconfigurations(&self) -> u64 {
        let ended = self.entries.iter().map(|entry| entry.register.epoch.number - 1);
        ended.fold(0, u64::saturating_add)
    }

    /// This node's part in a partition, and the other nodes that take part. Removed nodes are left
    /// out, because no node may wait for them.
    pub fn standing(&self, id: PartitionId, removed: &BTreeSet<NodeId>) -> Standing {
        let register = self.register(id);
        let others = register.everyone().into_iter();
        let others: Vec<NodeId> =
            others.filter(|node| *node != self.here && !removed.contains(node)).collect();
        let has_left = register.stage() == Some(Stage::Committed);
        let leavers = if has_left { register.leavers() } else { Vec::new() };
        let at_rest = register.movement.is_none() && register.epoch.force.is_none();
        let mut members = others.clone();
        if !register.is_decided() {
            members.retain(|node| register.current.contains(*node));
        }
        let role = if !self.is_involved(id, self.here) {
            Role::Outside
        } else if register.current.contains(self.here) || register.is_decided() {
            Role::Member
        } else {
            Role::Joiner { sources: register.current.iter().collect(), needed: register.majority() }
        };
        Standing {
            tag: Some(self.tag(id)),
            epoch: Some(register.epoch),
            others,
            majority_with: usize::from(self.read_size(id).majority() - 1).min(members.len()),
            awaits_shrinking: register.is_shrinking() && !register.is_decided(),
            members,
            leavers,
            knows_all_holders: at_rest && removed.is_empty(),
            role,
            has_joined: register.is_decided() && register.joiners().contains(&self.here),
            holds: self.is_holder(id, self.here),
            remembers_promises: self.remembers_promises(id),
        }
    }

    /// Whether this node remembers its promises about a partition.
    #[inline]
    pub fn remembers_promises(&self, id: PartitionId) -> bool {
        *self.memory(id) == Memory::Whole
    }

    /// Whether this node has forgotten its promises about every partition, as after the loss of its disk.
    pub fn has_forgotten_all(&self) -> bool {
        self.count.partitions().all(|id| !self.remembers_promises(id))
    }

    /// How much this node remembers of its votes about a partition.
    #[inline]
    pub fn memory(&self, id: PartitionId) -> &Memory {
        self.acceptors.get(&id).map_or(&Memory::Whole, |acceptor| &acceptor.state().memory)
    }

    /// Whether all that this node knows of a partition's configuration is synced.
    #[inline]
    pub fn is_synced(&self, id: PartitionId) -> bool {
        self.acceptors.get(&id).is_none_or(Acceptor::is_synced)
    }

    /// Whether [`is_synced`](Self::is_synced) holds for every partition.
    #[inline]
    pub fn are_all_synced(&self) -> bool {
        // The stores of a start end in ascending order, so a search from the back stops at once.
        self.acceptors.values().rev().all(Acceptor::is_synced)
    }

    /// Partitions about which this node has forgotten its promises.
    pub fn forgotten(&self) -> Vec<PartitionId> {
        let forgot = self.acceptors.iter().filter(|(_, acceptor)| !acceptor.takes_part());
        forgot.map(|(id, _)| *id).collect()
    }

    /// This node's promises and votes about a partition. Call [`refresh`](Self::refresh) after a
    /// change.
    pub fn acceptor(&mut self, id: PartitionId) -> &mut Acceptor {
        self.revision += 1;
        let state = AcceptorState::new(*self.register(id));
        self.acceptors.entry(id).or_insert_with(|| Acceptor::new(self.here, state))
    }

    /// Partitions that have an acceptor: their configuration has changed, a driver has asked about
    /// them, or this node has forgotten its promises.
    pub fn known_acceptors(&self) -> Vec<PartitionId> {
        self.acceptors.keys().copied().collect()
    }

    /// Takes over the configuration that the acceptor has. Returns the previous one if it was
    /// different.
    pub fn refresh(&mut self, id: PartitionId) -> Option<Register> {
        let register = *self.acceptors.get(&id)?.register();
        let entry = &mut self.entries[usize::from(id.0)];
        if entry.register == register {
            return None;
        }
        self.revision += 1;
        let new = Entry::of(register);
        self.groups.replace(id.0.into(), entry.digest, new.digest);
        self.sizes.add(&entry.register, -1);
        self.sizes.add(&register, 1);
        Some(core::mem::replace(entry, new).register)
    }

    /// The message that tells a partition's configuration to a node that uses another one.
    pub fn announcement(&self, id: PartitionId) -> PeerMessage {
        PeerMessage::Registers { registers: Vec::from([(id, self.register(id).encode())]) }
    }

    /// One [`announcement`](Self::announcement) for several partitions; `None` if there are none.
    pub fn announcements(&self, ids: impl Iterator<Item = PartitionId>) -> Option<PeerMessage> {
        /// Keeps the message to some tens of KiB. The next retry or gossip brings the rest.
        const ANNOUNCED_MAX: usize = 128;
        let registers: Vec<_> =
            ids.take(ANNOUNCED_MAX).map(|id| (id, self.register(id).encode())).collect();
        (!registers.is_empty()).then_some(PeerMessage::Registers { registers })
    }

    /// Decodes a configuration that another node sent. `None` if it is impossible in this cluster.
    pub fn decode(&self, id: PartitionId, bytes: &[u8]) -> Option<Register> {
        let register = Register::decode(bytes).ok()?;
        self.is_plausible(id, &register).then_some(register)
    }

    /// Whether a configuration is possible in this cluster.
    pub fn is_plausible(&self, id: PartitionId, register: &Register) -> bool {
        self.count.contains(id)
            && register.epoch.number.saturating_sub(self.register(id).epoch.number)
                <= EPOCH_JUMP_MAX
    }

    /// Digests of all groups.
    #[inline]
    pub fn groups(&self) -> &GroupDigests {
        &self.groups
    }

    /// A digest of all configurations.
    pub fn fingerprint(&self) -> u128 {
        let places = (0u128..).zip(&self.groups.0);
        places.fold(0, |sum, (place, group)| sum.wrapping_add(group.wrapping_mul(2 * place + 1)))
    }

    /// The configurations of some groups, one bit for each group. Partitions without an acceptor
    /// are left out: they still have their genesis configuration, which every node knows.
    pub fn in_groups(&self, groups: u64) -> Vec<(PartitionId, Bytes)> {
        let changed = self.acceptors.keys().copied();
        let asked = changed.filter(|id| is_in_groups(id.0.into(), groups));
        asked.map(|id| (id, self.register(id).encode())).collect()
    }
}

/// How many epochs a configuration may be ahead of the one known here. No partition changes its
/// replicas a million times while a node is away. A flipped high bit would look like that, and
/// would use the epochs up.
const EPOCH_JUMP_MAX: u64 = 1 << 20;

//! Where copies belong: the target layout that operators have committed, and the nodes that hold a
//! key now. [`Registers`] has the replica sets in force, and `transfers` moves them to the target.

mod preference;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_coordination::put::Zones;
use dynamo_membership::{MemberStatus, Members, WantedLayout};
use dynamo_register::{Goal, Register};
use dynamo_replica::Registers;
use dynamo_types::{Instant, NodeId, PartitionId};

use crate::config::{NodeConfig, Recovered};
use crate::counters::Counters;
use crate::machines::membership::MembershipState;
use crate::rows;

pub(crate) use preference::Preference;

/// For how long a former home passes updates on. Gossip tells every node of the new home within this
/// time, so a later update comes from a node that could not use the new home.
const HOME_HANDOVER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct PlacementState {
    target: Option<WantedLayout>,
    /// Digest and bytes of the target layout, kept because each round of gossip needs them.
    target_digest: u128,
    target_bytes: Bytes,
    /// Each partition's order of fallbacks, by its number, computed when first needed.
    fallback_orders: Vec<Option<Box<[NodeId]>>>,
    /// The result of [`admitted`](Self::admitted), computed together with the first of those orders.
    admitted: Option<BTreeSet<NodeId>>,
    /// The zone of each member, if copies count by zone.
    zones: Option<Zones>,
    /// When this node last stopped being the first replica of a partition. At most Q entries.
    home_moved_at: BTreeMap<PartitionId, Instant>,
}

impl PlacementState {
    pub(crate) fn recover(
        config: &NodeConfig,
        recovered: &Recovered,
        counters: &mut Counters,
    ) -> Self {
        let count = config.layout.partition_count();
        let row = recovered.meta.iter().find(|(key, _)| *key == rows::wanted_layout_key());
        let target = row.and_then(|(_, value)| {
            let read = value.as_ref().and_then(|v| WantedLayout::decode_any_size(v, count).ok());
            // The other members send the layout again.
            counters.meta_rows_damaged += u64::from(read.is_none());
            read
        });
        Self {
            target_digest: target.as_ref().map_or(0, WantedLayout::digest),
            target_bytes: target.as_ref().map(WantedLayout::encode).unwrap_or_default(),
            target,
            fallback_orders: count.partitions().map(|_| None).collect(),
            admitted: None,
            zones: None,
            home_moved_at: BTreeMap::new(),
        }
    }

    /// The target layout; `None` until an operator commits a change.
    pub(crate) fn target(&self) -> Option<&WantedLayout> {
        self.target.as_ref()
    }

    /// The target layout as it is stored and sent.
    pub(crate) fn target_bytes(&self) -> Option<&Bytes> {
        self.target.as_ref().map(|_| &self.target_bytes)
    }

    pub(crate) fn set_target(&mut self, target: WantedLayout, members: &Members) {
        self.target_digest = target.digest();
        self.target_bytes = target.encode();
        self.target = Some(target);
        self.forget_fallbacks(members);
    }

    /// A digest of all partition configurations and of the target layout.
    pub(crate) fn fingerprint(&self, registers: &Registers) -> u128 {
        registers.fingerprint().wrapping_add(self.target_digest.rotate_left(1))
    }

    pub(crate) fn zones(&self) -> Option<&Zones> {
        self.zones.as_ref()
    }

    pub(crate) fn count_by_zone(&mut self, members: &Members) {
        self.zones = Some(zones_of(members));
        self.forget_fallbacks(members);
    }

    /// Forgets all orders of fallbacks, because the members or the target layout have changed.
    pub(crate) fn forget_fallbacks(&mut self, members: &Members) {
        self.fallback_orders.fill(None);
        self.admitted = None;
        if self.zones.is_some() {
            self.zones = Some(zones_of(members));
        }
    }

    /// Forgets the order of a partition's fallbacks, because its configuration has changed.
    pub(crate) fn forget_fallbacks_of(&mut self, id: PartitionId) {
        self.fallback_orders[usize::from(id.0)] = None;
    }

    /// Notes that another node has taken this one's place as the first replica of a partition.
    pub(crate) fn note_home_moved(&mut self, id: PartitionId, now: Instant) {
        self.home_moved_at.insert(id, now);
    }

    /// Whether some nodes may still take this one for the home of a partition's keys.
    pub(crate) fn was_home_lately(&self, id: PartitionId, now: Instant) -> bool {
        self.home_moved_at.get(&id).is_some_and(|at| now < *at + HOME_HANDOVER)
    }

    /// Nodes that hold a partition, or shall hold one under the target layout. A joining node among
    /// them is admitted.
    pub(crate) fn admitted(&self, registers: &Registers) -> BTreeSet<NodeId> {
        let sets = self.target.iter().flat_map(|l| l.sets.iter().flatten());
        let count = registers.count();
        let held = count.partitions().map(|id| registers.register(id).settled_set());
        let mut admitted: BTreeSet<NodeId> = sets.flatten().collect();
        for set in held {
            admitted.extend(&set);
        }
        admitted
    }

    /// The current members, except joining nodes that no plan has admitted. Such a node holds
    /// nothing and may have vanished.
    pub(crate) fn admitted_members(
        &self,
        membership: &MembershipState,
        registers: &Registers,
    ) -> BTreeSet<NodeId> {
        let mut admitted = None;
        let members = membership.current_members().filter(|(node, member)| {
            member.status != MemberStatus::Joining
                || admitted.get_or_insert_with(|| self.admitted(registers)).contains(node)
        });
        members.map(|(node, _)| node).collect()
    }

    /// What shall happen to a partition: finish its reconfiguration, cancel it, or begin one.
    pub(crate) fn goal(&self, registers: &Registers, id: PartitionId) -> Goal {
        let register = registers.register(id);
        let undecided = register.movement.filter(|_| !register.is_decided());
        let target_layout = self.target.as_ref();
        let target = target_layout.and_then(|layout| layout.set_of(id));
        let is_there = target.is_none_or(|target| register.settled_set().same_members(&target));
        match (undecided, target) {
            (Some(_), None) if target_layout.is_some() => Goal::Cancel,
            // The partition is already in place: cancel its reconfiguration to another set. A
            // renewal keeps the set, and may go on.
            (Some(movement), Some(_)) if is_there && !is_renewal(register, movement.next) => {
                Goal::Cancel
            }
            (Some(movement), Some(target)) if movement.next.same_members(&target) => Goal::Finish,
            (_, Some(target)) if !is_there => Goal::Move(target),
            _ => Goal::Finish,
        }
    }

    /// Whether a partition is placed as the target layout says, with no reconfiguration under way.
    /// If this node has forgotten its promises for the partition, only the second condition counts.
    pub(crate) fn is_settled(&self, registers: &Registers, id: PartitionId) -> bool {
        registers.register(id).movement.is_none()
            && (self.goal(registers, id) == Goal::Finish || !registers.remembers_promises(id))
    }
}

fn zones_of(members: &Members) -> Zones {
    Zones::new(members.iter().map(|(node, member)| (node, member.details.zone.clone())))
}

/// Whether a reconfiguration keeps the current set and only begins a new epoch.
fn is_renewal(register: &Register, next: dynamo_ring::ReplicaSet) -> bool {
    register.current.same_members(&next)
}

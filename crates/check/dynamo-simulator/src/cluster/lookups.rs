//! Questions about nodes, keys and disks that many clients and checks share. None lets time pass.

use dynamo_checker::history::{HostIndex, KeyIndex};
use dynamo_membership::MemberStatus;
use dynamo_protocol::{Column, Node, rows};
use dynamo_types::{NodeId, ObjectName, PartitionId, Position, WallTime};
use dynamo_versioning::{Record, StoredRecord};

use super::{Cluster, PlacedKey};
use crate::wall_clock::WallClock;

impl Cluster {
    pub(crate) fn host_indices(&self) -> impl Iterator<Item = HostIndex> + use<> {
        (0..self.options.nodes).map(HostIndex)
    }

    /// All nodes except this one.
    pub(super) fn peers(&self, host: HostIndex) -> impl Iterator<Item = HostIndex> + use<> {
        self.host_indices().filter(move |peer| *peer != host)
    }

    pub(crate) fn index_of(&self, node: NodeId) -> Option<HostIndex> {
        self.host_indices().find(|host| self.hosts[*host].id == node)
    }

    /// A node's state machine, if its process runs.
    pub(crate) fn machine(&self, host: HostIndex) -> Option<&Node> {
        self.hosts[host].machine.as_ref()
    }

    /// The state machines of all running nodes.
    pub(crate) fn machines(&self) -> impl Iterator<Item = &Node> {
        self.hosts.iter().filter_map(|host| host.machine.as_ref())
    }

    pub(super) fn own_status(&self, host: HostIndex) -> Option<MemberStatus> {
        Some(self.machine(host)?.members().get(self.hosts[host].id)?.status)
    }

    /// The nodes that were not removed. A removed node serves no requests.
    pub(super) fn serving_hosts(&self) -> Vec<HostIndex> {
        self.host_indices()
            .filter(|it| self.own_status(*it) != Some(MemberStatus::Removed))
            .collect()
    }

    pub(super) fn is_removed_anywhere(&self, host: HostIndex) -> bool {
        let mut known = self.machines().filter_map(|node| node.members().get(self.hosts[host].id));
        known.any(|member| member.status == MemberStatus::Removed)
    }

    pub(super) fn was_rolled_back(&self, host: HostIndex) -> bool {
        self.evidence.rollbacks.iter().any(|(_, of)| *of == host)
    }

    pub(super) fn replicas_known_by(&self, node: &Node, partition: PartitionId) -> Vec<HostIndex> {
        node.replica_set(partition).iter().filter_map(|id| self.index_of(id)).collect()
    }

    pub(super) fn key(&self, key: KeyIndex) -> &PlacedKey {
        &self.keys[usize::from(key.0)]
    }

    pub(super) fn key_of_name(&self, name: &ObjectName) -> Option<KeyIndex> {
        self.key_of_row.get(&rows::object_key(name)).copied()
    }

    pub(crate) fn partition_of(&self, name: &ObjectName) -> PartitionId {
        self.options.partitions.partition_of(Position::of_object(name))
    }

    /// A node's own copy of an object, if its disk has a readable one.
    pub(super) fn own_record(&self, host: HostIndex, name: &ObjectName) -> Option<Record> {
        let row = self.hosts[host].disk.peek(Column::Objects, &rows::object_key(name))?;
        Some(StoredRecord::decode(row).ok()?.record)
    }

    /// What a correct wall clock shows now.
    pub(super) fn right_time(&self) -> WallTime {
        WallClock::default().at(self.now)
    }
}

//! What a script can see of placement, nodes and disks. Nothing here lets time pass.

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_membership::{Liveness, MemberStatus};
use dynamo_protocol::{Column, Counters, MemberInfo, Node, rows};
use dynamo_register::Register;
use dynamo_ring::{RingMember, Zone, preference_list};
use dynamo_types::{NodeId, PartitionId};
use dynamo_versioning::{Record, StoredRecord};

use super::{Script, name};
use crate::disk::Disk;
use crate::markers::Marker;

impl Script {
    /// All nodes.
    #[must_use]
    pub fn hosts(&self) -> Vec<HostIndex> {
        self.cluster.host_indices().collect()
    }

    /// The id of a node.
    #[must_use]
    pub fn id(&self, host: HostIndex) -> NodeId {
        self.cluster.hosts[host].id
    }

    /// The state machine of a node.
    ///
    /// # Panics
    /// If the node does not run.
    #[must_use]
    pub fn node(&self, host: HostIndex) -> &Node {
        self.cluster.machine(host).expect("the node runs")
    }

    /// The node with this id.
    ///
    /// # Panics
    /// If no node of the cluster has the id.
    #[must_use]
    pub fn host_of(&self, node: NodeId) -> HostIndex {
        self.cluster.index_of(node).expect("a node of the cluster")
    }

    /// All partitions.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.cluster.config.layout.partition_count().partitions().collect()
    }

    /// The partition of a key.
    #[must_use]
    pub fn partition_of(&self, key: &str) -> PartitionId {
        self.cluster.partition_of(&name(key))
    }

    /// All nodes, with the key's replicas at genesis first.
    #[must_use]
    pub fn replicas_first(&self, key: &str) -> Vec<HostIndex> {
        let set = self.cluster.config.layout.replica_set(self.partition_of(key));
        set.iter().map(|node| self.host_of(node)).chain(self.replicas_of(key).1).collect()
    }

    /// The replicas of a key at genesis, and all other nodes.
    #[must_use]
    pub fn replicas_of(&self, key: &str) -> (Vec<HostIndex>, Vec<HostIndex>) {
        let set = self.cluster.config.layout.replica_set(self.partition_of(key));
        self.cluster.host_indices().partition(|host| set.contains(self.id(*host)))
    }

    /// All nodes in the order in which they are asked to hold a key at genesis, if copies count by
    /// member: the replicas, then the fallbacks.
    #[must_use]
    pub fn preference_list(&self, key: &str) -> Vec<HostIndex> {
        let config = &self.cluster.config;
        let member = |info: &MemberInfo| RingMember {
            node: info.node,
            weight: info.weight,
            zone: Zone::new(info.zone.as_str()),
        };
        let members: Vec<RingMember> = config.members.iter().map(member).collect();
        let list = preference_list(&config.layout, self.partition_of(key), &members);
        list.map(|node| self.host_of(node)).collect()
    }

    /// A partition's configuration, as a node knows it.
    #[must_use]
    pub fn register(&self, at: HostIndex, partition: PartitionId) -> Register {
        self.node(at).register_version(partition)
    }

    /// The replica set of a partition, as far as a node knows it to be decided.
    #[must_use]
    pub fn replica_set(&self, at: HostIndex, partition: PartitionId) -> Vec<HostIndex> {
        self.register(at, partition).settled_set().iter().map(|node| self.host_of(node)).collect()
    }

    /// The replica set that a partition is being transferred to, as a node knows it; none without a
    /// transfer.
    #[must_use]
    pub fn next_set(&self, at: HostIndex, partition: PartitionId) -> Option<Vec<HostIndex>> {
        let movement = self.register(at, partition).movement?;
        Some(movement.next.iter().map(|node| self.host_of(node)).collect())
    }

    /// Whether a node's process runs.
    #[must_use]
    pub fn runs(&self, host: HostIndex) -> bool {
        self.cluster.machine(host).is_some()
    }

    /// The nodes that can serve requests: they run, are not paused, and no running node knows them
    /// as removed.
    #[must_use]
    pub fn serving(&self) -> Vec<HostIndex> {
        let awake = self.awake();
        let removed = |host: &HostIndex| {
            let mut seen = awake.iter().filter_map(|by| self.known_status(*by, *host));
            seen.any(|status| status == MemberStatus::Removed)
        };
        awake.iter().copied().filter(|host| !removed(host)).collect()
    }

    /// A node's membership status, as another node knows it.
    ///
    /// # Panics
    /// If the observer does not run, or does not know the node.
    #[must_use]
    pub fn status(&self, observer: HostIndex, subject: HostIndex) -> MemberStatus {
        self.known_status(observer, subject).expect("known there")
    }

    /// What one node thinks of another node's liveness.
    ///
    /// # Panics
    /// If the observer does not run.
    #[must_use]
    pub fn liveness(&self, observer: HostIndex, subject: HostIndex) -> Liveness {
        self.node(observer).liveness(self.id(subject))
    }

    /// How many of a node's copies of partitions are incomplete.
    #[must_use]
    pub fn incomplete_partitions(&self, host: HostIndex) -> usize {
        self.node(host).incomplete_partitions()
    }

    /// Partitions that a node has not compared with a replica since their link came up.
    ///
    /// # Panics
    /// If the node is down.
    #[must_use]
    pub fn uncompared_partitions(&self, host: HostIndex) -> usize {
        self.node(host).uncompared_partitions()
    }

    /// The counters of a node's current process.
    #[must_use]
    pub fn counters(&self, host: HostIndex) -> Counters {
        *self.node(host).counters()
    }

    /// How often the running processes have noticed that their disk was set back.
    #[must_use]
    pub fn rollbacks_noticed(&self) -> u64 {
        let machines = self.cluster.machines();
        machines.map(|machine| machine.counters().rollbacks_noticed).sum()
    }

    /// How many records all nodes have sent in exchanges, including processes that
    /// [`Script::crash`] has ended. Other faults discard a process's count.
    #[must_use]
    pub fn records_sent(&self) -> u64 {
        let sent = self.cluster.machines().map(|node| node.anti_entropy().records_sent);
        self.sent_before + sent.sum::<u64>()
    }

    /// Whether a node's disk has a readable row of a key.
    #[must_use]
    pub fn has_row(&self, host: HostIndex, key: &str) -> bool {
        let row = rows::object_key(&name(key));
        self.disk(host).has(Column::Objects, &row)
    }

    /// The record that a node's disk holds of a key. It is empty if there is no readable row.
    ///
    /// # Panics
    /// If the row does not decode.
    #[must_use]
    pub fn record(&self, host: HostIndex, key: &str) -> Record {
        let row = self.disk(host).peek(Column::Objects, &rows::object_key(&name(key)));
        row.map_or_else(Record::new, |row| StoredRecord::decode(row).expect("a sound row").record)
    }

    /// A node's disk.
    #[must_use]
    pub fn disk(&self, host: HostIndex) -> &Disk {
        &self.cluster.hosts[host].disk
    }

    /// Whether a node has yet to record the loss of writes that its shell reports.
    #[must_use]
    pub fn has_unrecorded_loss(&self, host: HostIndex) -> bool {
        self.cluster.hosts[host].disk_lost
    }

    /// How many messages were lost because the queue of their lane was full.
    #[must_use]
    pub fn lane_overflows(&self) -> u64 {
        self.cluster.markers.count(Marker::LaneFull)
    }

    /// Bytes of the messages that have crossed between the sites of [`Script::in_two_sites`].
    #[must_use]
    pub fn bytes_across_sites(&self) -> usize {
        self.cluster.network.bytes_across_sites()
    }

    /// The nodes whose disks have a readable row of a key.
    #[must_use]
    pub fn holders(&self, key: &str) -> Vec<HostIndex> {
        self.hosts().into_iter().filter(|host| self.has_row(*host, key)).collect()
    }

    /// How many object rows a node's disk has.
    #[must_use]
    pub fn object_rows(&self, host: HostIndex) -> usize {
        self.disk(host).rows(Column::Objects).count()
    }

    /// How many bytes a node's object rows have, with their keys.
    #[must_use]
    pub fn object_bytes(&self, host: HostIndex) -> usize {
        let rows = self.disk(host).rows(Column::Objects);
        rows.map(|(key, value)| key.len() + value.map_or(0, Bytes::len)).sum()
    }

    /// How often the nodes have stored a record or a hint, or deleted a record.
    #[must_use]
    pub fn object_rows_written(&self) -> u64 {
        self.cluster.object_rows_written
    }

    /// How many hints a node's disk keeps.
    #[must_use]
    pub fn hints(&self, host: HostIndex) -> usize {
        self.disk(host).rows(Column::Hints).count()
    }

    /// The targets of a node's hints for a key.
    #[must_use]
    pub fn hints_of(&self, host: HostIndex, key: &str) -> Vec<HostIndex> {
        let rows = self.disk(host).rows(Column::Hints);
        let targets = rows.filter_map(|(row, _)| rows::parse_hint_key(row));
        let targets = targets.filter(|(.., of)| *of == name(key));
        targets.filter_map(|(target, ..)| self.cluster.index_of(target)).collect()
    }

    pub(super) fn known_status(&self, at: HostIndex, subject: HostIndex) -> Option<MemberStatus> {
        Some(self.cluster.machine(at)?.members().get(self.id(subject))?.status)
    }

    fn awake(&self) -> Vec<HostIndex> {
        let is_awake = |host: &HostIndex| {
            self.cluster.machine(*host).is_some() && !self.cluster.hosts[*host].paused
        };
        self.hosts().into_iter().filter(is_awake).collect()
    }
}

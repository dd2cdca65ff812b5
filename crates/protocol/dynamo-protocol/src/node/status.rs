//! Figures of a node for its shell and its metrics, and the invariants that the simulator checks.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_register::Register;
use dynamo_repair::anti_entropy::AntiEntropyCounters;
use dynamo_ring::ReplicaSet;
use dynamo_types::{NodeId, PartitionId};
use dynamo_versioning::DotSet;

use super::reads::READS_PER_QUESTION;
use super::{Node, PEER_READS_MAX, buckets};
use crate::counters::Counters;
use crate::replica::HintCount;

impl Node {
    /// Everything counted since this process started.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The other members that this node has no link to.
    #[must_use]
    pub fn unreachable_members(&self) -> Vec<NodeId> {
        let members = self.current_members().map(|(node, _)| node);
        members.filter(|node| !self.is_reachable(*node)).collect()
    }

    /// Whether nothing is under way: no request, no store.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.operations.is_empty() && self.effects.is_empty() && self.replica.is_idle()
    }

    /// Client requests and forwarded puts under way.
    #[must_use]
    pub fn requests_under_way(&self) -> usize {
        self.requests
    }

    /// Recent puts remembered for retries.
    #[must_use]
    pub fn retries_remembered(&self) -> usize {
        self.replica.retries_remembered()
    }

    /// How many hints this node keeps for each other node, and their bytes.
    pub fn hints(&self) -> impl Iterator<Item = (NodeId, HintCount)> + '_ {
        self.replica.hint_counts()
    }

    /// Bytes of all hints; bounded by [`hint_bytes_max`](crate::NodeConfig::hint_bytes_max).
    #[must_use]
    pub fn hint_bytes(&self) -> u64 {
        self.replica.hint_bytes()
    }

    /// Partitions whose copy here does not count in reads: the copy may lack acknowledged writes,
    /// or this node has forgotten its promises for the partition.
    #[must_use]
    pub fn incomplete_partitions(&self) -> usize {
        let here = self.config.node;
        let forgotten = self.registers.forgotten().into_iter();
        let forgotten = forgotten
            .filter(|id| self.registers.is_involved(*id, here) && self.replica.is_complete(*id));
        self.replica.incomplete_count() + forgotten.count()
    }

    /// Partitions that are being transferred, or that are not placed as the target layout says, as
    /// far as this node knows.
    #[must_use]
    pub fn unsettled_partitions(&self) -> usize {
        let count = self.registers.count();
        count.partitions().filter(|id| !self.is_settled(*id)).count()
    }

    /// The first unsettled partition and what it waits for, as text for people. Empty if every
    /// partition is settled.
    #[must_use]
    pub fn moves_told(&self) -> String {
        let count = self.registers.count();
        let first = count.partitions().find(|id| !self.is_settled(*id));
        first.map_or_else(String::new, |id| self.describe_transfer(id))
    }

    /// Partitions with orphaned data: this node still holds records of them, but no longer owns
    /// them.
    #[must_use]
    pub fn leftover_partitions(&self) -> usize {
        self.replica.orphaned().len()
    }

    /// The nodes that hold a partition, by the latest decision that this node knows of.
    #[must_use]
    pub fn replica_set(&self, partition: PartitionId) -> ReplicaSet {
        self.registers.register(partition).settled_set()
    }

    /// A partition's configuration as this node knows it. Configurations are totally ordered, and
    /// the greater one is newer.
    #[must_use]
    pub fn register_version(&self, partition: PartitionId) -> Register {
        *self.registers.register(partition)
    }

    /// Records that are known to be deleted, and that are not garbage-collected yet.
    #[must_use]
    pub fn dead_records(&self) -> usize {
        self.replica.dead_records()
    }

    /// Whether this node's clock of a partition has all of these versions.
    #[must_use]
    pub fn has_incorporated(&self, partition: PartitionId, dots: &DotSet) -> bool {
        self.replica.has_incorporated(partition, dots)
    }

    /// The number of records in this node's copy of a partition, and their bytes including names.
    /// Plans estimate their transfers by it. After damage to the copy, it is exact again once the
    /// scrub has passed over the copy.
    #[must_use]
    pub fn counted(&self, partition: PartitionId) -> (u64, u64) {
        self.replica.counted(partition)
    }

    /// What anti-entropy has done since this process started.
    #[must_use]
    pub fn anti_entropy(&self) -> AntiEntropyCounters {
        self.repairs.machine.counters()
    }

    /// How long ago this node last verified a partition with all its other members. `None` if it
    /// has not done so since its start, or if the partition is not its own.
    #[must_use]
    pub fn verified_ago(&self, partition: PartitionId) -> Option<Duration> {
        let at = self.repairs.machine.verified_until(partition)?;
        Some(self.now.monotonic.saturating_since(at))
    }

    /// Whether the node accepts no more writes because a store has failed.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.replica.is_stopped()
    }

    /// Asserts what must always hold. The simulator calls this after every event.
    pub fn check_invariants(&self) {
        self.replica.check_invariants();
        assert!(
            self.reads.len() <= (PEER_READS_MAX + self.operations.len() * 8) * READS_PER_QUESTION,
            "reads are bounded"
        );
        for operation in self.operations.keys() {
            assert!(self.timers.contains(*operation), "operation {operation:?} has no timer");
        }
        assert!(self.gated.len() <= buckets::GATED_MAX, "gated answers are bounded");
        self.repairs.check_invariants();
    }
}

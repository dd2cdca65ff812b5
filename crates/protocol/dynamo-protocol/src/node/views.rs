//! The cluster as clients and operators see it through this node.

use alloc::string::String;
use alloc::vec::Vec;

use dynamo_messages::{ClusterView, Failure, Invalid, MemberView, Reply, RingView};

use super::Node;

impl Node {
    pub(super) fn cluster_view(&self) -> ClusterView {
        let layout = self.registers.settled();
        let members = self.members().iter().map(|(node, member)| MemberView {
            node,
            name: member.details.name.clone(),
            state: String::from(member.status.name()),
            reachable: self.is_reachable(node),
            liveness: String::from(self.liveness(node).name()),
            weight: member.details.weight,
            zone: String::from(member.details.zone.as_str()),
            address: member.details.address.clone(),
            http_address: member.details.http_address.clone(),
            replicas_held: u32::try_from(layout.partitions_of(node).count()).unwrap_or(u32::MAX),
        });
        let members = members.collect();
        ClusterView {
            cluster: self.config.cluster,
            answered_by: self.config.node,
            replication: layout.replication(),
            partition_count: layout.partition_count().get(),
            members,
        }
    }

    /// The replicas that serve reads of each partition.
    #[must_use]
    pub fn ring_view(&self) -> RingView {
        let mut replicas = Vec::new();
        for id in self.registers.count().partitions() {
            replicas.extend(&self.registers.read_set(id));
        }
        RingView {
            version: self.registers.version(),
            replication: self.registers.replication(),
            replicas,
        }
    }
}

/// The reply to a request for the overview that the shell did not answer itself.
pub(super) fn no_overview() -> Reply {
    let detail = "this node gives no overview".into();
    Reply::Failed(Failure::Invalid { reason: Invalid::Unsupported, detail })
}

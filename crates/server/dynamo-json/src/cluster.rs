//! The members and the partition table.

use dynamo_messages::{ClusterView, MemberView, RingView};
use serde::Serialize;
use utoipa::ToSchema;

use crate::values::{ids, share};

/// The members. `replication` and `n` are two names of one number.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Members)]
pub struct ClusterBody {
    cluster: String,
    answered_by: String,
    replication: u8,
    n: u8,
    partitions: u32,
    members: Vec<MemberBody>,
}

/// A member, as the answering node sees it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Member)]
struct MemberBody {
    id: String,
    name: String,
    /// `joining`, `member`, `leaving` or `removed`.
    state: String,
    reachable: bool,
    /// `up`, `suspect`, `down` or `unknown`.
    liveness: String,
    weight: u32,
    zone: String,
    /// Its fraction of all copies.
    share: f64,
    /// The partitions that it holds.
    replicas: u32,
    address: String,
    http_address: String,
}

/// The replica set of each partition. `replication` and `n` are two names of one number.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PartitionTable)]
pub struct RingBody {
    version: u64,
    replication: usize,
    n: usize,
    /// The ids of the replicas, in the order of the partitions.
    partitions: Vec<Vec<String>>,
}

/// The members.
pub fn cluster(view: &ClusterView) -> ClusterBody {
    let member = |member: &MemberView| MemberBody {
        id: member.node.to_string(),
        name: member.name.clone(),
        state: member.state.clone(),
        reachable: member.reachable,
        liveness: member.liveness.clone(),
        weight: member.weight,
        zone: member.zone.clone(),
        share: share(view, member),
        replicas: member.replicas_held,
        address: member.address.clone(),
        http_address: member.http_address.clone(),
    };
    ClusterBody {
        cluster: view.cluster.to_string(),
        answered_by: view.answered_by.to_string(),
        replication: view.replication.get(),
        n: view.replication.get(),
        partitions: view.partition_count,
        members: view.members.iter().map(member).collect(),
    }
}

/// The partition table.
pub fn ring(view: &RingView) -> RingBody {
    let n = usize::from(view.replication.get());
    let partitions = view.replicas.chunks(n).map(ids).collect();
    RingBody { version: view.version, replication: n, n, partitions }
}

//! Turns what the state machine has sampled of a bucket into JSON.

use dynamo_json::samples::Samples;
use dynamo_protocol::Node;
use dynamo_types::{Bucket, PartitionId};

/// The replicas' times in one node's samples of one kind. Its report then stays under 200 KiB.
const TIMES_OF_NODE_MAX: usize = 3 * 1024;
/// The same for all members together, whose reports must fit into one answer.
const TIMES_OF_CLUSTER_MAX: usize = 16 * TIMES_OF_NODE_MAX;

pub(crate) fn of(node: &Node, bucket: &Bucket) -> Samples {
    let times = TIMES_OF_NODE_MAX.min(TIMES_OF_CLUSTER_MAX / node.members().iter().count().max(1));
    let replicas = node.replica_set(PartitionId(0)).iter().count().max(3);
    node.samples(bucket, times / replicas).into()
}

//! Turns what the state machine has sampled of a bucket into JSON.

use std::time::Duration;

use dynamo_json::latencies::{BOUNDS, Latencies, step_of};
use dynamo_json::samples::Samples;
use dynamo_protocol::Node;
use dynamo_types::{Bucket, PartitionId};

/// The replicas' times in one node's samples of one kind. Its report then stays under 200 KiB.
const TIMES_OF_NODE_MAX: usize = 3 * 1024;
/// The same for all members together, whose reports must fit into one answer.
const TIMES_OF_CLUSTER_MAX: usize = 16 * TIMES_OF_NODE_MAX;

/// `gets` are those of the bucket at this node's listeners in the last minute.
pub(crate) fn of(node: &Node, bucket: &Bucket, gets: &Latencies) -> Samples {
    let times = TIMES_OF_NODE_MAX.min(TIMES_OF_CLUSTER_MAX / node.members().iter().count().max(1));
    let replicas = node.replica_set(PartitionId(0)).iter().count().max(3);
    // A step of the histogram may be wider than the listeners' share, so take its lower end.
    let quartiles = [3, 2, 1].map(|quarters_above| {
        let bound = gets.bound_without(gets.count() * quarters_above / 4);
        let below = bound.and_then(|bound| step_of(bound).checked_sub(1));
        Duration::from_micros(below.map_or(0, |step| BOUNDS[step]))
    });
    let mut samples = Samples::from(node.samples(bucket, times / replicas));
    let listener = node.time_at_listeners(bucket, quartiles);
    samples.listener = u32::try_from(listener.as_micros()).unwrap_or(u32::MAX);
    samples
}

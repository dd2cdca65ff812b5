//! Combines `Ring` and `Swim` into a sloppy quorum: a fallback takes the writes for a replica that is down.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_membership::{Instant, Liveness, NodeId, Swim, SwimEffect, SwimEvent};
use dynamo_ring::{Ring, RingError};

/// Pairs each replica of a key with the node that takes its write. If the two differ, the write is a hint,
/// which that node hands over when the replica returns.
fn write_targets<'a>(ring: &'a Ring, swim: &Swim, key: &str) -> Vec<(&'a str, &'a str)> {
    let is_up = |name: &&str| swim.liveness(NodeId::named(name)) != Liveness::Down;
    let mut fallbacks = ring.fallbacks_for(key).filter(is_up);
    let target =
        |replica| Some((replica, if is_up(&replica) { replica } else { fallbacks.next()? }));
    ring.nodes_for(key).filter_map(target).collect()
}

/// Simulates twenty seconds of failure detection, in which one node dies after five.
fn detect_failure(ids: [NodeId; 5], dead: NodeId) -> BTreeMap<NodeId, Swim> {
    let mut nodes = BTreeMap::from(ids.map(|id| (id, Swim::start(Instant::ZERO, id, ids))));
    for millisecond in (0..20_000).step_by(10) {
        let now = Duration::from_millis(millisecond).into();
        nodes.retain(|id, _| *id != dead || millisecond < 5_000);
        nodes.values_mut().for_each(|node| node.handle_timeout(now));
        for from in ids {
            while let Some(effect) = nodes.get_mut(&from).and_then(Swim::poll_effect) {
                if let SwimEffect::Send { to, bytes } = effect
                    && let Some(receiver) = nodes.get_mut(&to)
                {
                    receiver.handle(now, SwimEvent::Datagram { from, bytes });
                }
            }
        }
    }
    nodes
}

#[expect(clippy::print_stdout, reason = "the example shows its result")]
fn main() -> Result<(), RingError> {
    let names = ["a", "b", "c", "d", "e"];
    let ring = Ring::new(3, names)?;
    let replicas: Vec<&str> = ring.nodes_for("alice").collect();
    let fallbacks: Vec<&str> = ring.fallbacks_for("alice").collect();
    let expected =
        [(replicas[0], fallbacks[0]), (replicas[1], replicas[1]), (replicas[2], replicas[2])];

    // Every surviving node chooses the same three targets, without any coordination.
    for swim in detect_failure(names.map(NodeId::named), NodeId::named(replicas[0])).values() {
        assert_eq!(write_targets(&ring, swim, "alice"), expected);
    }
    println!("{} is down, so {} stores a hint for it", replicas[0], fallbacks[0]);
    Ok(())
}

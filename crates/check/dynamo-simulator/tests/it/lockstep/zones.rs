//! Puts whose copies count by zone, with several nodes in each zone.

use std::collections::BTreeSet;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Failure, Reply};
use dynamo_simulator::script::Script;

use super::{in_zones, node, put_with_w};

const ZONES: u8 = 3;

fn zone(node: HostIndex) -> u8 {
    node.0 % ZONES
}

/// Checks that a get of r answers shows the value at each of these nodes.
fn is_found(script: &mut Script, nodes: &[HostIndex], key: &str, r: u8) {
    for at in nodes {
        let reply = script.get(*at, key, Some(r));
        let is_found = matches!(&reply, Reply::Object(object) if object.siblings.len() == 1);
        assert!(is_found, "{key} at {at}: {reply:?}");
    }
}

/// For each copy of a key, the zones that can take it: where it is, and where a hint will go.
fn copies(script: &Script, key: &str) -> Vec<[u8; 2]> {
    let mut copies = Vec::new();
    for at in (1..=2 * ZONES).map(node) {
        if script.has_row(at, key) {
            copies.push([zone(at), zone(at)]);
        }
        copies.extend(script.hints_of(at, key).into_iter().map(|target| [zone(at), zone(target)]));
    }
    copies
}

/// Plays every combination of unreachable nodes.
#[test]
fn a_put_succeeds_if_and_only_if_w_zones_can_be_reached_and_survives_fewer_lost_ones() {
    for cut in 0..1u32 << (2 * ZONES) {
        let mut script = in_zones(2 * ZONES, ZONES);
        let (gone, live): (Vec<HostIndex>, Vec<HostIndex>) =
            (1..=2 * ZONES).map(node).partition(|node| cut >> node.0 & 1 == 1);
        gone.iter().for_each(|node| script.isolate(*node, true));
        let (Some(first), Some(last)) = (live.first(), live.last()) else { continue };
        let reached = live.iter().map(|node| zone(*node)).collect::<BTreeSet<u8>>().len();
        let reached = u8::try_from(reached).unwrap();
        for (needed, key, at) in [(1, "x", first), (2, "k", last), (2, "l", first), (3, "m", last)]
        {
            let reply = put_with_w(&mut script, *at, key, "v", needed);
            let copies = copies(&script, key);
            if reached < needed {
                let too_few = Failure::NotEnoughReplicas { reached, needed };
                assert_eq!(reply, Reply::Failed(too_few), "{key} without {gone:?}");
                assert!(copies.is_empty(), "{key} was applied without {gone:?}");
                continue;
            }
            assert!(matches!(reply, Reply::Stored { .. }), "{key} without {gone:?}: {reply:?}");
            for lost in (0..1u8 << ZONES).filter(|lost| lost.count_ones() < needed.into()) {
                let is_left = |zones: &[u8; 2]| zones.iter().all(|zone| lost >> zone & 1 == 0);
                assert!(copies.iter().any(is_left), "{key} without {gone:?}: {copies:?}");
            }
            is_found(&mut script, &live, key, needed);
        }
    }
}

#[test]
fn gets_find_hints_in_zones_of_many_nodes() {
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let mut script = in_zones(5 * ZONES, ZONES);
        let (replicas, fallbacks) = script.replicas_of(key);
        replicas.iter().for_each(|replica| script.isolate(*replica, true));
        let reply = put_with_w(&mut script, fallbacks[0], key, "v", 3);
        assert!(matches!(reply, Reply::Stored { .. }), "{reply:?}");
        is_found(&mut script, &fallbacks, key, 3);
    }
}

//! Puts whose copies count by zone, with several nodes in each zone.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamo_messages::{Failure, Mutation, Options, Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_types::NodeId;

use crate::cluster::{Cluster, name, node};

const ZONES: u64 = 3;

fn zone(node: NodeId) -> u64 {
    node.0 % ZONES
}

fn put(cluster: &mut Cluster, at: NodeId, key: &'static str, w: u8) -> Reply {
    let options = Options { w: Some(w), ..Options::default() };
    let put = Mutation { options, ..cluster.mutation(key, Some("v"), "") };
    let client = cluster.ask(at, Request::Mutate(put));
    if cluster.answer(client).is_none() {
        cluster.pass(Duration::from_secs(3));
    }
    cluster.answer(client).expect("every request is answered").clone()
}

/// Checks that a get of r answers shows the value at each of these nodes.
fn is_found(cluster: &mut Cluster, nodes: &[NodeId], key: &'static str, r: u8) {
    for at in nodes {
        let options = Options { r: Some(r), ..Options::default() };
        let reply = cluster.request(*at, Request::Get { name: name(key), options });
        let is_found = matches!(&reply, Reply::Object(object) if object.siblings.len() == 1);
        assert!(is_found, "{key} at {at}: {reply:?}");
    }
}

/// For each copy of a key, the zones that can take it: where it is, and where a hint will go.
fn copies(cluster: &Cluster, key: &'static str) -> Vec<[u64; 2]> {
    let mut copies = Vec::new();
    for at in (1..=2 * ZONES).map(node) {
        if cluster.holds(at, key) {
            copies.push([zone(at), zone(at)]);
        }
        let hints = cluster.row_keys(at, Column::Hints);
        let hints = hints.iter().map(|row| rows::parse_hint_key(row).unwrap());
        let of_key = hints.filter(|(.., of)| *of == name(key));
        copies.extend(of_key.map(|(intended, ..)| [zone(at), zone(intended)]));
    }
    copies
}

/// Plays every combination of unreachable nodes.
#[test]
fn a_put_succeeds_if_and_only_if_w_zones_can_be_reached_and_survives_fewer_lost_ones() {
    for cut in 0..1u32 << (2 * ZONES) {
        let mut cluster = Cluster::in_zones(2 * ZONES, 3, ZONES);
        let (gone, live): (Vec<NodeId>, Vec<NodeId>) =
            (1..=2 * ZONES).map(node).partition(|node| cut >> (node.0 - 1) & 1 == 1);
        gone.iter().for_each(|node| cluster.isolate(*node));
        let (Some(first), Some(last)) = (live.first(), live.last()) else { continue };
        let reached = live.iter().map(|node| zone(*node)).collect::<BTreeSet<u64>>().len();
        let reached = u8::try_from(reached).unwrap();
        for (needed, key, at) in [(1, "x", first), (2, "k", last), (2, "l", first), (3, "m", last)]
        {
            let reply = put(&mut cluster, *at, key, needed);
            let copies = copies(&cluster, key);
            if reached < needed {
                let too_few = Failure::NotEnoughReplicas { reached, needed };
                assert_eq!(reply, Reply::Failed(too_few), "{key} without {gone:?}");
                assert!(copies.is_empty(), "{key} was applied without {gone:?}");
                continue;
            }
            assert!(matches!(reply, Reply::Stored { .. }), "{key} without {gone:?}: {reply:?}");
            for lost in (0..1u64 << ZONES).filter(|lost| lost.count_ones() < needed.into()) {
                let is_left = |zones: &[u64; 2]| zones.iter().all(|zone| lost >> zone & 1 == 0);
                assert!(copies.iter().any(is_left), "{key} without {gone:?}: {copies:?}");
            }
            is_found(&mut cluster, &live, key, needed);
        }
    }
}

#[test]
fn gets_find_hints_in_zones_of_many_nodes() {
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let mut cluster = Cluster::in_zones(5 * ZONES, 3, ZONES);
        let (replicas, fallbacks) = cluster.replicas_of(key);
        replicas.iter().for_each(|replica| cluster.isolate(*replica));
        let reply = put(&mut cluster, fallbacks[0], key, 3);
        assert!(matches!(reply, Reply::Stored { .. }), "{reply:?}");
        is_found(&mut cluster, &fallbacks, key, 3);
    }
}

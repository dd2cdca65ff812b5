//! The ring of named nodes: handovers, bytes and refusals.

use std::collections::BTreeSet;

use dynamo_ring::{DecodeRingError, NodeId, Position, Ring, RingError, RingNode};
use proptest::prelude::*;

fn nodes() -> impl Strategy<Value = Vec<RingNode>> {
    prop::collection::btree_map(0..12, (0..4, 1..4_u32), 3..9).prop_map(|nodes| {
        let node = |(name, (zone, weight))| {
            RingNode::from((format!("n{name}"), format!("z{zone}"))).with_weight(weight)
        };
        nodes.into_iter().map(node).collect()
    })
}

fn with_checksum(body: &[u8]) -> Vec<u8> {
    [body, blake3::hash(body).as_bytes()].concat()
}

proptest! {
    #[test]
    fn replicas_and_fallbacks_list_every_node_once(nodes in nodes(), key: [u8; 2]) {
        let ring = Ring::with_partitions(3, 16, nodes)?;
        let listed: Vec<&str> = ring.nodes_for(key).chain(ring.fallbacks_for(key)).collect();
        prop_assert_eq!(listed.len(), ring.nodes().len());
        prop_assert_eq!(BTreeSet::from_iter(&listed).len(), listed.len());
        let restored = Ring::from_bytes(&ring.to_bytes())?;
        prop_assert!(restored.fallbacks_for(key).eq(ring.fallbacks_for(key)));
    }

    #[test]
    fn handovers_take_each_key_to_its_new_replicas(before in nodes(), after in nodes()) {
        let old = Ring::with_partitions(3, 16, before)?;
        let mut new = old.clone();
        let handovers = new.set_nodes(after)?;
        for key in (0..50_u8).map(|key| [key]) {
            let mut holders: BTreeSet<&str> = old.nodes_for(key).collect();
            for handover in handovers.iter().filter(|h| h.partition == new.partition_of(key)) {
                prop_assert!(old.nodes_for(key).eq(&handover.sources));
                prop_assert!(holders.remove(&*handover.from) && holders.insert(&handover.to));
            }
            prop_assert_eq!(holders, new.nodes_for(key).collect::<BTreeSet<_>>());
        }
    }

    #[test]
    fn a_restored_ring_changes_like_the_original(first in nodes(), changes in [nodes(), nodes()]) {
        let mut ring = Ring::with_partitions(3, 16, first)?;
        for nodes in changes {
            let mut restored = Ring::from_bytes(&ring.to_bytes())?;
            prop_assert_eq!(&restored, &ring);
            prop_assert_eq!(restored.set_nodes(nodes.clone())?, ring.set_nodes(nodes)?);
            prop_assert_eq!(restored.to_bytes(), ring.to_bytes());
        }
    }

    #[test]
    fn changed_bytes_are_refused(nodes in nodes(), at: prop::sample::Index, flip in 1..=255_u8) {
        let mut bytes = Ring::with_partitions(3, 4, nodes.clone())?.to_bytes();
        let at = at.index(bytes.len());
        prop_assert_eq!(Ring::from_bytes(&bytes[..at]), Err(DecodeRingError::Checksum));
        bytes[at] ^= flip;
        prop_assert_eq!(Ring::from_bytes(&bytes), Err(DecodeRingError::Checksum));
        // With a matching checksum, the bytes are either refused or a ring that works.
        if let Ok(mut ring) = Ring::from_bytes(&with_checksum(&bytes[..bytes.len() - 32])) {
            prop_assert_eq!(ring.nodes_for("key").count(), 3);
            ring.set_nodes(nodes)?;
        }
    }
}

#[test]
fn bytes_and_hashes_stay_as_they_are() {
    let bytes = with_checksum(b"\x01\x01\0\0\0\x02\0\x01\0\0\0\x01\x01a\x01z\0\0\0\0");
    assert_eq!(Ring::with_partitions(1, 2, [("a", "z")]).unwrap().to_bytes(), bytes);
    assert_eq!(Ring::from_bytes(&with_checksum(&[2])), Err(DecodeRingError::Version(2)));
    // The BLAKE3 hash of no bytes begins with these digits.
    assert_eq!(Position::of_bytes(""), Position(0xaf13_49b9_f5f9_a1a6_a040_4dea_36dc_c949));
    assert_eq!(NodeId::named(""), NodeId(0xaf13_49b9_f5f9_a1a6));
}

#[test]
fn bad_nodes_are_refused_by_name_and_change_nothing() {
    let mut ring = Ring::new(2, ["a", "b"]).unwrap();
    let before = ring.clone();
    let long = "x".repeat(256);
    for (node, error) in [
        (RingNode::new("a"), RingError::DuplicateNode("a".into())),
        (RingNode::new(""), RingError::Name(String::new())),
        (RingNode::new("c").in_zone(&long), RingError::Name(long.clone())),
        (RingNode::new("c").with_weight(0), RingError::ZeroWeight("c".into())),
    ] {
        assert_eq!(ring.set_nodes(["a".into(), node]), Err(error));
    }
    assert!(matches!(ring.set_nodes(["a"]), Err(RingError::NodeCount(_))));
    assert_eq!(ring, before);
}

//! The index and the tree that take keys and values, against plain maps.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_merkle::KeyTree;
use dynamo_merkle::iblt::{Index, Progress};
use proptest::prelude::*;

const SECRET: &[u8; 32] = &[7; 32];

type Table = BTreeMap<[u8; 1], [u8; 1]>;

fn table() -> impl Strategy<Value = Table> {
    prop::collection::btree_map(
        prop::array::uniform(0..30_u8),
        prop::array::uniform(0..2_u8),
        0..25,
    )
}

/// The keys of the rows that only the first table has.
fn only(table: &Table, other: &Table) -> BTreeSet<[u8; 1]> {
    table.keys().filter(|key| table.get(*key) != other.get(*key)).copied().collect()
}

fn tree(table: &Table, depth: u8) -> KeyTree {
    let mut tree = KeyTree::new(SECRET, depth);
    table.iter().for_each(|(key, value)| tree.add(key, value));
    tree
}

proptest! {
    #[test]
    fn an_exchange_names_exactly_the_differing_keys(a in table(), b in table(), salt: u64) {
        let here = Index::new(SECRET, salt, a.clone())?;
        let there = Index::new(SECRET, salt, b.clone())?;
        let mut decoder = here.decoder();
        prop_assert_eq!(decoder.receive(&there.encoder().batch(4096))?, Progress::Done);
        let found = decoder.difference();
        prop_assert_eq!(only(&a, &b), here.keys(&found.ours).copied().collect());
        prop_assert_eq!(only(&b, &a), there.keys(&found.theirs).copied().collect());
        prop_assert_eq!(here.keys(&found.theirs).count(), 0);
    }

    #[test]
    fn differing_keys_are_in_differing_leaves_at_any_depths(
        a in table(), b in table(), ours in 0..3_u8, theirs in 0..3_u8,
    ) {
        let mut here = tree(&a, ours);
        let there = KeyTree::from_bytes(SECRET, &tree(&b, theirs).to_bytes())?;
        let found = BTreeSet::from_iter(here.differing_leaves(&there));
        let expected = only(&a, &b).union(&only(&b, &a)).map(|key| here.leaf_of(key)).collect();
        prop_assert!(found.is_superset(&expected) && (ours > theirs || found == expected));

        only(&a, &b).iter().for_each(|key| here.remove(key, a[key]));
        only(&b, &a).iter().for_each(|key| here.add(key, b[key]));
        prop_assert!(here.differing_leaves(&there).is_empty());
    }
}

#[test]
fn small_numbers_as_keys_reach_every_leaf() {
    let tree = KeyTree::new(SECRET, 2);
    let leaves: BTreeSet<_> = (0..4096_u64).map(|key| tree.leaf_of(key.to_be_bytes())).collect();
    assert_eq!(leaves.len(), 256);
}

#[test]
fn repeated_rows_and_impossible_lengths_are_refused() {
    assert!(Index::new(SECRET, 0, [("key", "value"); 2]).is_err());
    for length in [0, 15, 17, 32, 257] {
        assert_eq!(KeyTree::from_bytes(SECRET, &vec![0; length]).unwrap_err().length, length);
    }
}

//! How nodes merge the indexes of a bucket, and how candidates are checked.

use dynamo_terms::{Indexes, Query, Verifier};
use proptest::prelude::*;

use crate::{index, terms_of};

fn merged(ours: &Indexes, theirs: &Indexes) -> Indexes {
    let mut merged = ours.clone();
    merged.merge(theirs);
    merged
}

#[test]
fn concurrent_creations_survive_and_a_drop_outlasts_a_stale_copy() {
    let (mut here, mut there) = <(Indexes, Indexes)>::default();
    here.create("a", &index(&["a"]), 5).unwrap();
    there.create("b", &index(&["b"]), 7).unwrap();
    let stale = merged(&here, &there);
    assert_eq!(stale.iter().len(), 2);

    let mut current = stale.clone();
    current.drop("b", 2);
    assert_eq!(merged(&stale, &current), current);
    // This node's clock is behind.
    current.create("b", &index(&["other"]), 1).unwrap();
    assert_eq!(merged(&stale, &current), current);
}

#[test]
fn a_creation_that_nobody_has_heard_of_does_not_replace_a_later_one() {
    let (mut crashed, mut current) = <(Indexes, Indexes)>::default();
    crashed.create("i", &index(&["abandoned"]), 5).unwrap();
    current.create("i", &index(&["acknowledged"]), 7).unwrap();
    assert_eq!(merged(&crashed, &current), current);
}

#[test]
fn a_drop_removes_only_its_own_name_among_the_indexes_that_its_node_has_missed() {
    let (mut here, mut there) = <(Indexes, Indexes)>::default();
    here.create("a", &index(&["a"]), 5).unwrap();
    there.create("b", &index(&["b"]), 7).unwrap();
    there.drop("b", 8);
    assert!(merged(&here, &there).get("a").is_some());
    there.drop("a", 9);
    assert!(merged(&here, &there).get("a").is_none());
}

#[test]
fn a_drop_holds_after_its_tombstone_is_forgotten_and_the_bytes_fit_a_message() {
    let (mut indexes, name) = (Indexes::default(), |number| format!("{number:064}"));
    let fields = ["a", "b", "c"].map(|letter| letter.repeat(128));
    let mut stale = Indexes::default();
    for number in 0..40 {
        indexes.create(&name(number), &index(&fields.each_ref().map(String::as_str)), 1).unwrap();
        if number == 7 {
            stale = indexes.clone();
        }
        if (7..39).contains(&number) {
            indexes.drop(&name(number - 7), 1);
        }
    }
    assert_eq!((merged(&stale, &indexes), indexes.iter().len()), (indexes.clone(), 8));
    let mut bytes = Vec::new();
    indexes.encode(&mut bytes);
    assert!((3900..4096).contains(&bytes.len()), "{}", bytes.len());
}

#[test]
fn only_the_exact_term_confirms_a_candidate() {
    let verifier = Verifier::new(index(&["age"]), &Query::default()).unwrap();
    let term = terms_of(&["age"], r#"{"age": 1}"#).remove(0);
    assert!(verifier.confirms(&term, [&b"text"[..], br#"{"age": 1.0}"#]));
    assert!(!verifier.confirms(&term, [&br#"{"age": 2}"#[..], br#"{"age": "1"}"#]));
}

proptest! {
    #[test]
    fn nodes_agree_once_they_have_exchanged_their_indexes(
        steps in prop::collection::vec((0..3_usize, 0..3_usize, 0..24_u8, 0..40_u64), 0..300),
    ) {
        let mut nodes: [Indexes; 3] = Default::default();
        for (node, other, name, now) in steps {
            match now % 4 {
                0 if name == 0 => nodes[node].clear(now),
                0 => nodes[node].drop(&name.to_string(), now),
                1 => nodes[node] = merged(&nodes[node], &nodes[other]),
                _ => _ = nodes[node].create(&name.to_string(), &index(&[["x", "y", "z"][other]]), now),
            }
        }
        prop_assert_eq!(merged(&nodes[0], &nodes[1]), merged(&nodes[1], &nodes[0]));
        // Each round either brings agreement, or removes one of the 24 indexes for good.
        for (to, from) in [(0, 1), (1, 2), (2, 0)].repeat(50) {
            nodes[to] = merged(&nodes[to], &nodes[from]);
        }
        prop_assert!(nodes.iter().all(|node| *node == nodes[0]));
        let mut bytes = Vec::new();
        nodes[0].encode(&mut bytes);
        prop_assert_eq!(Indexes::decode(&bytes), Some(nodes[0].clone()));
    }
}

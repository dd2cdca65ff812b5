//! The catch-up phase makes the cost of a session follow what was missed.

use std::time::Duration;

use dynamo_types::PartitionId;
use dynamo_versioning::testing::value;

use crate::pair::{Pair, SECOND};

const PARTITION: PartitionId = PartitionId(0);
const KEYS: usize = 200;

/// Two members that hold the same keys in trees of the same depth, and have compared them.
fn equal_members() -> Pair {
    let is_suitable = |pair: &Pair| (0..2).all(|side| pair.copy(side, PARTITION).tree.depth() == 2);
    let mut pair = (0..).map(|seed| Pair::new(seed, 1, KEYS)).find(is_suitable).unwrap();
    pair.allow_catch_up();
    (0..KEYS).for_each(|key| pair.write_to_both(key, 0, value("old")));
    pair.run(15 * SECOND);
    pair
}

/// Each member misses writes of the other, one of them to a key that is written three times.
fn miss_writes(pair: &mut Pair) {
    pair.disconnect();
    (0..30).chain([0, 0]).for_each(|key| pair.write(key, 0, value("new")));
    (30..35).for_each(|key| pair.write(key, 1, value("new")));
    pair.connect();
    pair.settle().unwrap();
}

#[test]
fn missed_writes_are_sent_once_each_and_no_leaf_is_scanned() {
    let mut pair = equal_members();
    miss_writes(&mut pair);
    assert_eq!((pair.scans, pair.total(|it| it.records_sent)), (0, 35));
}

#[test]
fn writes_that_the_peer_has_forgotten_are_found_by_scanning_only_their_leaves() {
    let mut pair = equal_members();
    pair.members[1].forgets_writes = true;
    miss_writes(&mut pair);
    // Each side reads a leaf twice.
    assert!((4..=4 * 5).contains(&pair.scans), "{} scans", pair.scans);
}

#[test]
fn a_key_that_always_has_a_write_in_flight_is_verified_without_a_scan() {
    let mut pair = equal_members();
    let mut in_flight = pair.record(0, 0);
    for _ in 0..300 {
        pair.write(0, 0, value("hot"));
        pair.receive(0, 1, &in_flight);
        in_flight = pair.record(0, 0);
        pair.run(Duration::from_millis(100));
    }
    assert!(pair.total(|it| it.leaves_caught_up) >= 2);
    assert_eq!((pair.scans, pair.total(|it| it.records_sent)), (0, 0));
}

#[test]
fn an_empty_copy_is_filled_by_one_pass_over_the_source() {
    let mut pair = equal_members();
    pair.roll_back(1, PARTITION);
    pair.settle().unwrap();
    assert!(pair.pages >= KEYS / 3);
    assert_eq!((pair.scans, pair.total(|it| it.records_sent)), (0, KEYS as u64));
}

#[test]
fn a_copy_that_lacks_one_row_is_not_sent_the_whole_partition() {
    let mut pair = equal_members();
    pair.lose(7, 1);
    pair.settle().unwrap();
    assert!(pair.total(|it| it.records_sent) <= 5);
}

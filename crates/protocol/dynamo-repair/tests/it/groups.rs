//! A key group crowds into one leaf, which is then too large to compare as a whole, and always changes.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_types::PartitionId;
use dynamo_versioning::testing::value;

use crate::histories::play_with;
use crate::pair::{Pair, SECOND};

const PARTITION: PartitionId = PartitionId(0);
const KEYS: usize = 200;
/// A node of depth 4 holds a quarter of the group, so only parts below every tree are small enough.
const LEAF_ITEMS_MAX: usize = 16;
const STEP: Duration = Duration::from_millis(250);

/// Two members that hold the same group in trees of the same depth, and have compared them.
fn equal_members(hot_rows_per_interval: u64) -> Pair {
    let is_suitable = |pair: &Pair| (0..2).all(|side| pair.copy(side, PARTITION).tree.depth() == 2);
    let mut pair = (0..100).map(|seed| Pair::new(seed, 1, KEYS)).find(is_suitable).unwrap();
    pair.group_keys(LEAF_ITEMS_MAX, hot_rows_per_interval);
    pair.allow_catch_up();
    (0..KEYS).for_each(|key| pair.write_to_both(key, 0, value("old")));
    pair.run(15 * SECOND);
    pair
}

/// Both members write at each step, and each write reaches the other member only after its next one.
fn write_concurrently(pair: &mut Pair, seconds: usize, key_of: fn(usize) -> usize) {
    let mut in_flight = VecDeque::new();
    for number in 0..seconds * 8 {
        let (key, side) = (key_of(number), number % 2);
        pair.write(key, side, value("hot"));
        in_flight.push_back((key, 1 - side, pair.record(key, side)));
        if in_flight.len() > 3 {
            let (key, side, record) = in_flight.pop_front().unwrap();
            pair.receive(key, side, &record);
        }
        pair.run(STEP / 2);
    }
    in_flight.iter().for_each(|(key, side, record)| pair.receive(*key, *side, record));
}

fn is_equal(pair: &Pair, key: usize) -> bool {
    pair.record(key, 0).dots().eq(pair.record(key, 1).dots())
}

#[test]
fn a_large_leaf_is_repaired_in_parts_once_the_peer_knows_them() {
    let mut pair = equal_members(u64::MAX);
    pair.members.iter_mut().for_each(|member| member.forgets_writes = true);
    (0..10).for_each(|key| pair.write(key, key % 2, value("new")));
    pair.run(60 * SECOND);
    assert!(!is_equal(&pair, 0) && pair.total(|it| it.leaves_unresolved) > 0);
    assert_eq!(pair.total(|it| it.exchanges + it.leaves_split), 0);

    pair.allow_splits();
    pair.settle().unwrap();
    // The leaf, one part of depth 3, and four of depth 4.
    assert_eq!(pair.total(|it| it.leaves_split), 6);
    assert_eq!(pair.total(|it| it.records_sent), 20, "each side sends its record of each key");
}

#[test]
fn a_group_with_concurrent_writers_is_verified_without_a_scan() {
    let mut pair = equal_members(u64::MAX);
    pair.allow_splits();
    write_concurrently(&mut pair, 60, |number| number % KEYS);
    assert!(pair.total(|it| it.leaves_caught_up) >= 4);
    assert_eq!((pair.scans, pair.total(|it| it.records_sent + it.sessions_failed)), (0, 0));
}

#[test]
fn a_group_that_only_a_scan_can_verify_is_scanned_rarely() {
    let [unpaced, paced] = [u64::MAX, 30].map(|hot_rows_per_interval| {
        let mut pair = equal_members(hot_rows_per_interval);
        pair.allow_splits();
        write_concurrently(&mut pair, 200, |_| 0);
        let scans = pair.total(|it| it.leaves_split) / 6;
        pair.settle().unwrap();
        scans
    });
    // A scan reads about 300 rows, so a rest lasts about 100 seconds.
    assert!(unpaced >= 15 && (2..=3).contains(&paced), "{unpaced} and {paced} scans");
}

#[test]
fn missed_writes_arrive_while_the_scans_of_a_hot_group_are_postponed() {
    let mut pair = equal_members(30);
    pair.allow_splits();
    let key_of = |_| 0;
    write_concurrently(&mut pair, 30, key_of);
    let splits = pair.total(|it| it.leaves_split);
    assert!(splits > 0, "the rest has begun");

    pair.write(1, 0, value("found by its dot"));
    write_concurrently(&mut pair, 20, key_of);
    assert!(is_equal(&pair, 1));

    pair.members[0].forgets_writes = true;
    pair.write(2, 0, value("found only by a scan"));
    write_concurrently(&mut pair, 20, key_of);
    assert!(!is_equal(&pair, 2) && pair.total(|it| it.leaves_postponed) > 0);
    assert_eq!(pair.total(|it| it.leaves_split), splits);
    write_concurrently(&mut pair, 90, key_of);
    assert!(is_equal(&pair, 2), "the rest ends although the writes go on");

    pair.disconnect();
    pair.write(3, 0, value("missed during an absence"));
    pair.connect();
    write_concurrently(&mut pair, 10, key_of);
    assert!(is_equal(&pair, 3), "the first comparison on a new link is never postponed");
    pair.settle().unwrap();
}

#[test]
fn members_of_a_group_come_to_hold_the_same_and_no_clock_ever_claims_too_much() {
    let prepare = |pair: &mut Pair| {
        pair.group_keys(2, 2);
        pair.allow_splits();
    };
    let mut splits = 0;
    for seed in 0..200 {
        let pair = play_with(seed, prepare).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        splits += pair.total(|it| it.leaves_split);
    }
    assert!(splits > 0);
}

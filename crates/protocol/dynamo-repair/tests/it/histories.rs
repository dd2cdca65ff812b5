//! Random histories of two members, with writes, collection and faults.

use dynamo_repair::anti_entropy::{AntiEntropyCounters, AntiEntropyEvent};
use dynamo_versioning::testing::value;
use dynamo_versioning::{Content, DotSet, Record};

use crate::pair::{Faults, Pair};

/// Plays the history of a seed, then lets the members settle.
pub(crate) fn play(seed: u64) -> Result<Pair, String> {
    play_with(seed, |_| {})
}

/// Like [`play`], after a change of the new members.
pub(crate) fn play_with(seed: u64, prepare: fn(&mut Pair)) -> Result<Pair, String> {
    let keys = 3 + usize::try_from(seed / 9 % 8).unwrap();
    let mut pair = Pair::new(seed, 1 + u16::try_from(seed / 3 % 3).unwrap(), keys);
    prepare(&mut pair);
    if seed % 7 >= 2 {
        pair.allow_catch_up();
        pair.members[0].forgets_writes = seed % 7 == 2;
    }
    let (lost, doubled, refused, breaks) = match seed % 5 {
        0 => (0, 0, 0, false),
        1 => (0, 0, 100, false),
        2 => (30, 50, 0, false),
        3 => (0, 0, 0, true),
        _ => (20, 50, 50, true),
    };
    pair.faults = Faults { lost, doubled, refused };
    // Members collect by the clocks that were last reported, which may be out of date.
    let mut reported = vec![DotSet::new(); pair.partitions.len()];
    for _ in 0..60 {
        let (key, side) = (pair.below(keys), pair.below(2));
        let partition = pair.partition_of(key);
        let reported = &mut reported[usize::from(partition.0)];
        // Losses come one at a time: two incomplete copies may agree on what both have lost.
        let may_lose = !pair.copy(1 - side, partition).incomplete;
        let content = if pair.below(3) == 0 { Content::Tombstone } else { value("v") };
        match pair.below(if breaks { 100 } else { 80 }) {
            0..10 => pair.write_over(key, side, content, &Record::new()),
            10..20 => pair.write_over(key, side, content, &pair.record(key, 1 - side)),
            20..35 => pair.write(key, side, content),
            35..55 => pair.write_to_both(key, side, content),
            55..62 => *reported = pair.stable_set(partition),
            62..70 => pair.collect_within(side, partition, reported),
            70..76 => pair.collect(side),
            76..80 => {
                let share = [0, 10, 50, 100][pair.below(4)];
                pair.tell(side, AntiEntropyEvent::Budget(share));
            }
            80..84 => pair.disconnect(),
            84..90 => pair.connect(),
            90..92 => pair.restart(side),
            92..95 => pair.copy_mut(side, partition).back_up(),
            95..98 if may_lose => pair.roll_back(side, partition),
            98.. if may_lose => pair.lose(key, side),
            _ => {}
        }
        let most = if pair.below(8) == 0 { 6_000 } else { 300 };
        let pause = pair.millis(most);
        pair.try_run(pause)?;
    }
    pair.settle()?;
    Ok(pair)
}

#[test]
fn members_come_to_hold_the_same_and_no_clock_ever_claims_too_much() {
    let seeds = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    let events: [fn(AntiEntropyCounters) -> u64; 10] = [
        |counters| counters.leaves_caught_up,
        |counters| counters.exchanges,
        |counters| counters.sessions_failed,
        |counters| counters.sessions_refused,
        |counters| counters.records_sent,
        |counters| counters.pieces_refused,
        |counters| counters.leaves_unresolved,
        |counters| counters.versions_dropped,
        |counters| counters.messages_ignored,
        |counters| counters.roots_equal,
    ];
    let mut totals = [0; 10];
    for seed in 0..seeds.unwrap_or(0).max(700) {
        let pair = play(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        totals.iter_mut().zip(events).for_each(|(total, event)| *total += pair.total(event));
    }
    assert!(!totals.contains(&0), "the histories must cause each of these events: {totals:?}");
}

//! Verifies a leaf whose writes reach the two replicas in different orders.
//!
//! With many concurrent writers, some write is always in flight in each direction, so the replicas never
//! have the same sum. But a write changes the sum by the same amount on both. Without the changes that both
//! histories contain, one history only catches up with the other's start, and then runs ahead of its end.
//! In between, the two are equal.
//!
//! # Why this is safe
//!
//! Each compared number adds and subtracts sums that its side has had since the opening, and it adds one more
//! than it subtracts. The same then holds for the digests of each key. Digests of different records do not
//! cancel out, so two such numbers are equal only if, for every key, both sides have held the same record at
//! some time since their openings. Joining the clocks needs no more than that.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use dynamo_merkle::{NodePath, Sum};

/// The history of each leaf, oldest first. `sums` has each leaf's present sum before its earlier ones.
pub(super) fn histories(
    sums: impl IntoIterator<Item = (NodePath, Sum)>,
) -> BTreeMap<NodePath, Vec<Sum>> {
    let mut histories = BTreeMap::<NodePath, Vec<Sum>>::new();
    for (leaf, sum) in sums {
        histories.entry(leaf).or_default().push(sum);
    }
    histories.values_mut().for_each(|history| history.rotate_left(1));
    histories
}

/// Whether two histories of a leaf have a sum in common, once the changes that both contain are removed.
pub(super) fn meet(ours: &[Sum], theirs: &[Sum]) -> bool {
    let their_changes: BTreeSet<Sum> = changes(theirs).collect();
    let common: BTreeSet<Sum> = changes(ours).filter(|it| their_changes.contains(it)).collect();
    let ours: BTreeSet<Sum> = without(ours, &common).collect();
    without(theirs, &common).any(|sum| ours.contains(&sum))
}

fn changes(history: &[Sum]) -> impl Iterator<Item = Sum> {
    history.windows(2).map(|pair| pair[1].minus(pair[0]))
}

fn without(history: &[Sum], removed: &BTreeSet<Sum>) -> impl Iterator<Item = Sum> {
    let kept = changes(history).filter(|change| !removed.contains(change));
    history.first().copied().into_iter().chain(kept).scan(Sum::EMPTY, |sum, change| {
        *sum = sum.plus(change);
        Some(*sum)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sums of a leaf that gains one record after another. Each record is one bit.
    fn history(held: u128, written: &[u8]) -> Vec<Sum> {
        let after = |count| written[..count].iter().fold(held, |sum, bit| sum | 1 << bit);
        (0..=written.len()).map(|count| Sum(after(count))).collect()
    }

    #[test]
    fn histories_meet_in_any_order_unless_a_record_from_before_them_is_missing() {
        let ours = history(0b01, &[2, 1, 4, 3, 6]);
        let theirs = history(0b10, &[3, 0, 5, 2, 4, 7]);
        assert!(ours.iter().all(|sum| !theirs.contains(sum)));
        assert!(meet(&ours, &theirs));
        assert!(!meet(&ours, &history(0b10, &[3, 5, 2, 4, 7])), "record 0 never arrives");
    }
}

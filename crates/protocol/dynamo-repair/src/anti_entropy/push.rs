//! Feeds a session's exchange with records that the other side has asked for by dot or by leaf.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use dynamo_merkle::NodePath;
use dynamo_types::{ObjectName, PartitionId, Position};
use dynamo_versioning::{DotSet, Record};

use super::event::Partitions;
use super::exchange::Exchange;
use super::finding::NameKey;

/// Names looked up at a time. The next lookup waits until fewer than this many records are pending.
const NAMES_AT_ONCE: usize = 2048;
/// A new fill begins only if the other copy lacks at least one in this many of the partition's records.
const MISSING_PART_MIN: u64 = 16;

/// The records that this side has yet to pass to the exchange.
#[derive(Debug)]
pub(super) enum Push {
    /// The records of recent writes.
    Writes {
        dots: DotSet,
        cursor: u64,
        /// A key is sent once, however often it was written. The list of recent writes bounds this set.
        sent: BTreeSet<NameKey>,
    },
    /// All records in some runs of adjacent leaves, page by page.
    Leaves {
        runs: VecDeque<RangeInclusive<NodePath>>,
        /// Where the first run continues, unless it is at its beginning.
        from: Option<Position>,
        is_reading: bool,
    },
    Nothing,
}

/// A page of records to read: the leaves, and the position in them at which to begin.
pub(super) type Page = (RangeInclusive<NodePath>, Option<Position>);

impl Push {
    pub(super) fn writes(dots: DotSet) -> Self {
        if dots.is_empty() {
            return Self::Nothing;
        }
        Self::Writes { dots, cursor: 0, sent: BTreeSet::new() }
    }

    /// Streams the leaves if the other copy, with `theirs` records against `ours`, lacks most of them.
    /// `from` is the position at which to begin, with the leaf of this side's tree that holds it.
    pub(super) fn fill(
        mut leaves: Vec<NodePath>,
        from: Option<(NodePath, Position)>,
        theirs: u64,
        ours: u64,
    ) -> Self {
        let start = |depth: u8| from.map(|(leaf, _)| leaf.ancestor(depth.min(leaf.depth())));
        leaves.retain(|leaf| start(leaf.depth()).is_none_or(|start| *leaf >= start));
        // A key group can put a whole partition into one leaf, which must not be sent for a few records.
        let is_worthwhile =
            from.is_some() || ours.saturating_sub(theirs) >= ours / MISSING_PART_MIN;
        if !is_worthwhile || !lacks_most_of(&leaves, theirs, ours) {
            return Self::Nothing;
        }
        leaves.sort_unstable_by_key(|leaf| leaf.index());
        let are_adjacent =
            |a: &NodePath, b: &NodePath| a.depth() == b.depth() && a.index() + 1 == b.index();
        let runs =
            leaves.chunk_by(are_adjacent).filter_map(|run| Some(*run.first()?..=*run.last()?));
        let is_within_first =
            leaves.first().is_some_and(|first| start(first.depth()) == Some(*first));
        let from = from.filter(|_| is_within_first).map(|(_, position)| position);
        Self::Leaves { runs: runs.collect(), from, is_reading: false }
    }

    /// Passes on as many records as the exchange has room for. Returns a page that must be read.
    pub(super) fn advance(
        &mut self,
        exchange: &mut Exchange,
        partition: PartitionId,
        partitions: &dyn Partitions,
    ) -> Option<Page> {
        // The scan that follows offers the rest, so a full disk need not be sent everything twice.
        if exchange.was_refused() && !matches!(self, Self::Leaves { is_reading: true, .. }) {
            *self = Self::Nothing;
        }
        match self {
            Self::Writes { dots, cursor, sent } if exchange.backlog() < NAMES_AT_ONCE => {
                let mut is_wanted = |dot, name| dots.contains(dot) && sent.insert(name);
                let found =
                    partitions.recent_keys(partition, *cursor, NAMES_AT_ONCE, &mut is_wanted);
                exchange.push_names(found.names);
                match found.next {
                    Some(next) => *cursor = next,
                    None => *self = Self::Nothing,
                }
            }
            Self::Leaves { runs, from, is_reading: is_reading @ false } => match runs.front() {
                Some(run) if exchange.has_room_for_page() => {
                    *is_reading = true;
                    return Some((run.clone(), *from));
                }
                Some(_) => {}
                None => *self = Self::Nothing,
            },
            Self::Writes { .. } | Self::Leaves { .. } | Self::Nothing => {}
        }
        None
    }

    /// Takes in a page. `next` is where its leaves continue, unless they are finished.
    pub(super) fn page_read(
        &mut self,
        exchange: &mut Exchange,
        records: Vec<(ObjectName, Record)>,
        next: Option<Position>,
    ) {
        let Self::Leaves { runs, from, is_reading } = self else { return };
        exchange.push_records(records);
        (*from, *is_reading) = (next, false);
        if next.is_none() {
            runs.pop_front();
        }
    }

    /// Whether all records were sent, and the other side has answered for them.
    pub(super) fn is_done(&self, exchange: &Exchange) -> bool {
        matches!(self, Self::Nothing) && exchange.backlog() == 0
    }
}

/// Whether a copy with `theirs` records lacks at least half of the records that a copy with `ours` has in
/// these leaves. It assumes that records are spread evenly over the leaves, and that all other leaves are equal.
fn lacks_most_of(leaves: &[NodePath], theirs: u64, ours: u64) -> bool {
    let Some(leaf) = leaves.first() else { return false };
    let in_leaves = (u128::from(ours) * leaves.len() as u128) >> (4 * leaf.depth());
    ours > theirs && u128::from(ours - theirs) * 2 >= in_leaves
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_are_streamed_only_to_a_copy_that_lacks_most_of_their_records() {
        let leaves = |count| Vec::from_iter((0..count).filter_map(|index| NodePath::new(2, index)));
        assert!(lacks_most_of(&leaves(256), 300, 256_000), "an empty disk with a few new writes");
        assert!(lacks_most_of(&leaves(26), 230_000, 256_000), "a refill that broke off at 90%");
        assert!(!lacks_most_of(&leaves(256), 250_000, 256_000), "a disk that is a little old");
        assert!(!lacks_most_of(&leaves(1), 256_000, 256_000), "a write in flight");
        assert!(!lacks_most_of(&[], 0, 256_000));
    }

    #[test]
    fn the_leaf_of_a_group_is_not_streamed_for_a_few_missing_records() {
        let fill = |theirs| Push::fill(Vec::from_iter(NodePath::new(2, 7)), None, theirs, 300_000);
        assert!(matches!(fill(299_000), Push::Nothing));
        assert!(matches!(fill(100_000), Push::Leaves { .. }));
    }

    #[test]
    fn a_resumed_fill_streams_the_rest_although_missed_writes_have_changed_every_leaf() {
        let leaf = |index| NodePath::new(2, index).unwrap();
        let stopped = Some((leaf(230), Position(7)));
        let push = Push::fill((0..256).map(leaf).collect(), stopped, 230_000, 256_000);
        let Push::Leaves { runs, from, .. } = push else { panic!("nothing is streamed") };
        assert_eq!(runs, [leaf(230)..=leaf(255)]);
        assert_eq!(from, Some(Position(7)));
    }
}

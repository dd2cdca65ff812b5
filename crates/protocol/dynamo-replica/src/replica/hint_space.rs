//! How much space this node gives to hints for other nodes (Paper §4.6; protocol rule 7).
//!
//! The space is bounded. A hint that counts towards w is refused when the space is full, and is
//! never dropped later. Best-effort hints are refused when half of the space is full, so they
//! always leave room for hints that count.

use alloc::collections::BTreeMap;

use dynamo_types::NodeId;

/// The hints for one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HintCount {
    /// How many hints there are, one for each key.
    pub rows: u64,
    /// Bytes of the hints' rows, keys included.
    pub bytes: u64,
}

/// A hint's row that was added, changed or removed, with its size before and after.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HintChange {
    pub(super) intended: NodeId,
    pub(super) before: Option<u64>,
    pub(super) after: Option<u64>,
}

impl HintChange {
    /// The change that takes this one back.
    pub(super) fn reversed(self) -> Self {
        Self { before: self.after, after: self.before, ..self }
    }
}

/// The number and size of all hints.
#[derive(Debug)]
pub(super) struct HintSpace {
    counts: BTreeMap<NodeId, HintCount>,
    bytes: u64,
    bytes_max: u64,
}

impl HintSpace {
    pub(super) fn new(counts: BTreeMap<NodeId, HintCount>, bytes_max: u64) -> Self {
        let bytes = counts.values().map(|count| count.bytes).sum();
        Self { counts, bytes, bytes_max }
    }

    /// Whether there is room for this many more bytes.
    pub(super) fn admits(&self, bytes: u64, acknowledging: bool) -> bool {
        let most = if acknowledging { self.bytes_max } else { self.bytes_max / 2 };
        self.bytes.saturating_add(bytes) <= most
    }

    pub(super) fn apply(&mut self, change: HintChange) {
        let count = self.counts.entry(change.intended).or_default();
        if let Some(before) = change.before {
            count.rows = count.rows.saturating_sub(1);
            count.bytes = count.bytes.saturating_sub(before);
            self.bytes = self.bytes.saturating_sub(before);
        }
        if let Some(after) = change.after {
            count.rows += 1;
            count.bytes += after;
            self.bytes += after;
        }
        if count.rows == 0 {
            // What is left is the size of corrupt rows, which was unknown when they were removed.
            self.bytes = self.bytes.saturating_sub(count.bytes);
            self.counts.remove(&change.intended);
        }
    }

    /// The hints for each node that has any.
    pub(super) fn counts(&self) -> impl Iterator<Item = (NodeId, HintCount)> + '_ {
        self.counts.iter().map(|(node, count)| (*node, *count))
    }

    /// Bytes of all hints.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(before: Option<u64>, after: Option<u64>) -> HintChange {
        HintChange { intended: NodeId(1), before, after }
    }

    #[test]
    fn best_effort_hints_are_refused_before_acknowledging_ones() {
        let mut space = HintSpace::new(BTreeMap::new(), 100);
        space.apply(change(None, Some(45)));
        assert!(space.admits(5, false) && !space.admits(6, false));
        assert!(space.admits(55, true) && !space.admits(56, true));
    }

    #[test]
    fn bytes_of_corrupt_rows_are_freed_with_the_last_hint() {
        let mut space = HintSpace::new(BTreeMap::new(), 100);
        space.apply(change(None, Some(45)));
        space.apply(change(None, Some(30)));
        space.apply(change(Some(20), None));
        assert_eq!(space.bytes(), 55, "the rest of the row is still counted");
        space.apply(change(Some(30), None));
        assert_eq!((space.bytes(), space.counts().count()), (0, 0));
    }

    #[test]
    fn a_change_that_is_taken_back_leaves_nothing() {
        let mut space = HintSpace::new(BTreeMap::new(), 100);
        space.apply(change(None, Some(45)));
        let growth = change(Some(45), Some(60));
        space.apply(growth);
        assert_eq!(
            space.counts().collect::<alloc::vec::Vec<_>>()[0].1,
            HintCount { rows: 1, bytes: 60 }
        );
        space.apply(growth.reversed());
        space.apply(change(Some(45), None));
        assert_eq!((space.bytes(), space.counts().count()), (0, 0));
    }
}

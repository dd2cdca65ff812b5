//! Counts the pieces of a replica's answer.

use alloc::collections::BTreeSet;

use dynamo_messages::PiecePlace;

/// The pieces of one answer that have arrived.
#[derive(Debug, Clone, Default)]
pub(crate) struct PieceTally {
    seen: BTreeSet<u16>,
}

impl PieceTally {
    /// Counts a piece, duplicates once. Returns whether all pieces have arrived.
    pub(crate) fn count(&mut self, at: PiecePlace) -> bool {
        if at == PiecePlace::ONLY {
            return true;
        }
        self.seen.insert(at.place());
        self.seen.len() >= usize::from(at.of())
    }
}

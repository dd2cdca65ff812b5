//! What a client sees of a record.
//!
//! Everything that depends on time, profile or request ids is decided here, for one answer, and
//! never stored: two replicas whose clocks or settings differ still hold the same record.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Reconciliation, WallTime};

use crate::dot_set::DotSet;
use crate::hybrid_clock::Hlc;
use crate::record::Record;
use crate::sibling::{Content, Sibling};

/// The visible versions, and a context that covers the whole record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View<'a> {
    /// The versions to show, by dot; none if the object does not exist for the client.
    pub visible: Vec<&'a Sibling>,
    /// All that the record covers, hidden versions included: a put with it replaces them too.
    pub context: DotSet,
    /// The greatest timestamp of the versions in the context.
    pub hlc_max: Hlc,
}

impl<'a> View<'a> {
    /// The view of a record at a wall-clock time.
    ///
    /// Tombstones, renewals and expired versions are hidden. Versions with the same request id, body
    /// digest and content are attempts at one put, so only the one with the smallest dot is shown. If the
    /// last write wins, only the version with the greatest timestamp and dot counts; if that version
    /// is hidden, nothing is visible.
    #[must_use]
    pub fn of(record: &'a Record, reconciliation: Reconciliation, wall: WallTime) -> Self {
        let is_shown = |s: &&Sibling| record.is_alive(s, wall);
        let visible: Vec<&Sibling> = match reconciliation {
            Reconciliation::Siblings => {
                let mut puts = BTreeSet::new();
                let is_alone = record.siblings().len() == 1;
                let siblings = record.siblings().iter();
                siblings.filter(is_shown).filter(|s| is_alone || puts.insert(put_of(s))).collect()
            }
            Reconciliation::LastWriteWins => record.newest().into_iter().filter(is_shown).collect(),
        };
        let mut context = record.context_of_reader();
        if planted(PlantedBug::ViewCoversWhatItShows) {
            context = visible.iter().map(|sibling| sibling.dot).collect();
        }
        Self { visible, context, hlc_max: record.hlc_max() }
    }
}

/// What all attempts at one put have in common. Equal digests should mean equal content, but the
/// content is compared too, so that a forged digest never hides a value.
fn put_of(sibling: &Sibling) -> impl Ord {
    let content = match &sibling.content {
        Content::Value { bytes, content_type } => Some((bytes, content_type)),
        Content::Tombstone => None,
    };
    (sibling.request, sibling.digest, content)
}

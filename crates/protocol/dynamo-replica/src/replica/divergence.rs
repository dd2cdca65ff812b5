//! The keys of which another replica holds another value under the same dot (protocol rule 6), and the
//! pages of the scrub that wait for their comparison. Both follow the stores, so a key that is written
//! again is forgotten at once.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::Bytes;
use dynamo_messages::OperationId;
use dynamo_messages::comparison::Fingerprint;
use dynamo_types::{NodeId, ObjectName, Position};
use dynamo_versioning::{Dot, Record};

use crate::counters::Counters;
use crate::rows;

/// The most keys that a node remembers, each of about a kilobyte at most. The scrub finds further ones
/// once these are mended.
const KEYS_MAX: usize = 1000;

/// The most pages that wait for an answer. A peer that is slower than so many pages is busy, and the
/// oldest page is compared in the next pass.
const PAGES_MAX: usize = 4;

/// The keys for which another replica holds a different value under the same dot (protocol rule 6).
#[derive(Debug, Default)]
pub struct Divergence {
    keys: BTreeMap<Position, DivergentKey>,
    pages: VecDeque<ComparedPage>,
}

/// A key of which `peer` holds another version with this dot.
#[derive(Debug)]
pub struct DivergentKey {
    /// The object, which counts as divergent until it is written again.
    pub name: ObjectName,
    /// The replica whose fingerprint differed.
    pub peer: NodeId,
    dot: Dot,
}

/// The versions of a page whose sum this node has sent to `peer`.
#[derive(Debug)]
pub struct ComparedPage {
    /// The id that the peer's answer repeats.
    pub operation: OperationId,
    /// The only node whose answer counts.
    pub peer: NodeId,
    /// The positions that the page covers.
    pub range: RangeInclusive<Position>,
    /// Each version with the key of its row, in the order of the rows.
    pub versions: Vec<(Bytes, Dot, Fingerprint)>,
}

impl Divergence {
    /// The divergent keys, in ring order.
    pub fn keys(&self) -> impl Iterator<Item = (Position, &DivergentKey)> {
        self.keys.iter().map(|(position, key)| (*position, key))
    }

    /// A replica that is known to differ in this range.
    pub fn peer_in(&self, range: RangeInclusive<Position>) -> Option<NodeId> {
        self.keys.range(range).next().map(|(_, key)| key.peer)
    }

    /// Forgets the divergent keys for which `stays` returns false.
    pub fn retain(&mut self, stays: impl Fn(Position, &DivergentKey) -> bool) {
        self.keys.retain(|position, key| stays(*position, key));
    }

    /// Keeps a page until its peer answers. If too many pages wait, the oldest is dropped.
    pub fn asked(&mut self, page: ComparedPage) {
        if self.pages.len() == PAGES_MAX {
            self.pages.pop_front();
        }
        self.pages.push_back(page);
    }

    /// Judges a page by a peer's fingerprints. A version that only one side has says nothing: writes,
    /// repairs and collection go on between the two reads.
    pub fn answered(
        &mut self,
        peer: NodeId,
        operation: OperationId,
        theirs: &[Fingerprint],
        counters: &mut Counters,
    ) {
        let place = self.pages.iter().position(|it| (it.peer, it.operation) == (peer, operation));
        let Some(page) = place.and_then(|place| self.pages.remove(place)) else { return };
        counters.versions_compared += page.versions.len() as u64;
        let theirs: BTreeMap<u64, u64> = theirs.iter().map(|it| (it.name, it.content)).collect();
        // Forget earlier findings for this peer and range unless this comparison confirms them. A
        // new disk on either replica removes the difference without a write.
        let known: BTreeMap<Position, DivergentKey> =
            self.keys.extract_if(page.range, |_, key| key.peer == peer).collect();
        for (row, dot, own) in page.versions {
            if theirs.get(&own.name).is_some_and(|content| *content != own.content)
                && let Some((position, name)) =
                    rows::parse_object_key(&Bytes::copy_from_slice(&row))
                && self.keys.len() < KEYS_MAX
            {
                let is_new = self.keys.insert(position, DivergentKey { name, peer, dot }).is_none();
                counters.divergent_keys_found +=
                    u64::from(is_new && !known.contains_key(&position));
            }
        }
    }

    /// Follows a store that has replaced a row of this node's own copy.
    pub(super) fn stored(&mut self, position: Position, record: &Record) {
        let is_gone = |dot: Dot| record.sibling(dot).is_none();
        if self.keys.get(&position).is_some_and(|key| is_gone(key.dot)) {
            self.keys.remove(&position);
        }
        for page in self.pages.iter_mut().filter(|page| page.range.contains(&position)) {
            let prefix = position.0.to_be_bytes();
            page.versions.retain(|(row, dot, _)| !(row.starts_with(&prefix) && is_gone(*dot)));
        }
    }
}

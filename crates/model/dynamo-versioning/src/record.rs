//! The record of one object: its versions and the context that says what they replaced.

mod encoding;
mod lifetimes;
mod parts;
mod renewals;
mod twins;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::planted::{PlantedBug, planted};
use thiserror::Error;

pub use encoding::DecodeRecordError;
pub(crate) use encoding::lone_value_start;

use crate::dot::Dot;
use crate::dot_set::DotSet;
use crate::hybrid_clock::Hlc;
use crate::sibling::{Content, Sibling};
use crate::versions_digest::VersionsDigest;
use parts::Parts;
use twins::Twin;

/// What a replica knows of one object: the unit that is stored, sent and hashed.
///
/// A dot in the context without a sibling means that its version was replaced. The siblings are
/// concurrent, sorted by dot, and all in the context. A version leaves the record only if another
/// version replaces it, if [collection](crate::collect) removes it, or if the replica's disk loses
/// it.
///
/// A record with several siblings also keeps the *claim* of each: its own dot, and the part of the
/// context that this version replaced. So a version can travel alone and still name everything that
/// it replaced, and nothing that only its siblings replaced.
///
/// A sibling may be a [renewal](crate::renew), which lets another version live longer. It may also have
/// a [twin](Self::expect_twin), which another attempt at the same write has made.
///
/// Cloning is cheap, because clones share their contents until one of them changes.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Record {
    parts: Arc<Parts>,
}

/// A part of a version for which [`Sibling`] has no field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mark {
    /// The sibling is a renewal of this version.
    Renews(Dot),
    /// The value has this [lifetime](Record::lifetime_of).
    Lifetime(Duration),
}

/// Why parts do not form a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RecordPartsError {
    /// Siblings are not sorted by dot, or two have the same dot.
    #[error("sibling {0} is out of order or comes twice")]
    SiblingOrder(Dot),
    /// A sibling's dot is missing in the context.
    #[error("sibling {0} is not in the context")]
    OutsideContext(Dot),
    /// A sibling is later than the record's greatest timestamp.
    #[error("sibling {0} is later than the record's greatest timestamp")]
    LaterThanMax(Dot),
    /// A sibling's claim lies outside the context, misses the sibling's own dot, has another's, or
    /// should have been left out.
    #[error("sibling {0} has an invalid claim")]
    Claim(Dot),
}

impl Record {
    /// An empty record, which adds nothing in a [merge](Record::merge).
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Builds a record from its parts, for tests and tools. The siblings may come in any order. A
    /// single sibling claims the whole context; several siblings claim only their own dots.
    ///
    /// # Errors
    /// Names the first sibling that breaks a rule of records.
    pub fn from_parts(
        context: DotSet,
        hlc_max: Hlc,
        mut siblings: Vec<Sibling>,
    ) -> Result<Self, RecordPartsError> {
        siblings.sort_by_key(|s| s.dot);
        let claims = match siblings.len() {
            0 | 1 => Vec::new(),
            _ => siblings.iter().map(|s| DotSet::from_iter([s.dot])).collect(),
        };
        Self::from_canonical_parts(Parts { context, hlc_max, siblings, claims, ..Parts::default() })
    }

    fn from_canonical_parts(parts: Parts) -> Result<Self, RecordPartsError> {
        let Parts { context, hlc_max, siblings, claims, .. } = &parts;
        for (place, sibling) in siblings.iter().enumerate() {
            let dot = sibling.dot;
            if place > 0 && siblings[place - 1].dot >= dot {
                return Err(RecordPartsError::SiblingOrder(dot));
            }
            if !context.contains(dot) {
                return Err(RecordPartsError::OutsideContext(dot));
            }
            if sibling.hlc > *hlc_max {
                return Err(RecordPartsError::LaterThanMax(dot));
            }
        }
        let dots: DotSet = siblings.iter().take(claims.len()).map(|s| s.dot).collect();
        for (sibling, claim) in siblings.iter().zip(claims) {
            let own = DotSet::from_iter([sibling.dot]);
            let left_out = siblings.len() == 1 && claim == context;
            if left_out || !claim.is_subset_of(context) || claim.intersection(&dots) != own {
                return Err(RecordPartsError::Claim(sibling.dot));
            }
        }
        if let (Some(first), true) = (siblings.first(), claims.is_empty() && siblings.len() > 1) {
            return Err(RecordPartsError::Claim(first.dot));
        }
        Ok(Self { parts: Arc::new(parts) })
    }

    /// The dots of all versions that this record holds or knows to be replaced.
    ///
    /// Its intervals may also span counters that the same actor gave to other keys.
    #[must_use]
    pub fn context(&self) -> &DotSet {
        &self.parts.context
    }

    /// A timestamp that is at least as great as those of all versions in the context.
    #[must_use]
    pub fn hlc_max(&self) -> Hlc {
        self.parts.hlc_max
    }

    /// The concurrent versions, sorted by dot, tombstones and expired ones included. A renewal looks
    /// like a tombstone here; [`writes`](Self::writes) leaves renewals out.
    #[must_use]
    pub fn siblings(&self) -> &[Sibling] {
        &self.parts.siblings
    }

    /// The version with this dot, unless it was replaced or never arrived.
    #[must_use]
    pub fn sibling(&self, dot: Dot) -> Option<&Sibling> {
        let at = self.parts.siblings.binary_search_by_key(&dot, |s| s.dot).ok()?;
        Some(&self.parts.siblings[at])
    }

    /// The version that counts where the last write wins: the one with the greatest timestamp and
    /// dot. Renewals and [outlived](Self::outlived) versions do not compete.
    #[must_use]
    pub fn newest(&self) -> Option<&Sibling> {
        self.writes().filter(|s| !self.is_outlived(s)).max_by_key(|s| (s.hlc, s.dot))
    }

    /// Whether the record has neither siblings nor a context.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parts.siblings.is_empty() && self.parts.context.is_empty()
    }

    /// The siblings' dots, ascending: what the hash tree digests.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.parts.siblings.iter().map(|s| s.dot)
    }

    /// Whether both records hold the same versions. Their contexts then differ at most in form.
    #[must_use]
    pub fn same_versions(&self, other: &Self) -> bool {
        self.dots().eq(other.dots())
    }

    /// The digest of all versions held: equal for two records if and only if they hold the
    /// [same versions](Self::same_versions).
    #[must_use]
    pub fn versions_digest(&self) -> VersionsDigest {
        VersionsDigest::of(self.dots())
    }

    /// Whether the record holds this version, or knows that it was replaced.
    #[must_use]
    pub fn covers(&self, dot: Dot) -> bool {
        self.parts.context.contains(dot)
    }

    /// The total length of the siblings' values, in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        self.parts.siblings.iter().map(Sibling::value_bytes).sum()
    }

    /// Merges the other record into this one. Returns whether that changed anything.
    ///
    /// This is the pure dotted join (protocol rule 2): a version stays if both hold it, or if one
    /// holds it and the other's context does not cover it. It is commutative, associative and
    /// idempotent, and looks at nothing but dots and contexts: what depends on clocks, profiles,
    /// tombstones or request ids belongs to a [view](crate::view).
    pub fn merge(&mut self, other: &Self) -> bool {
        let changed = if self.is_superseded_by(other) {
            self.clone_from(other);
            true
        } else {
            self.merge_parts(other)
        };
        if planted(PlantedBug::LwwInMerge) {
            let last = self.parts.siblings.iter().max_by_key(|s| (s.hlc, s.dot)).map(|s| s.dot);
            self.retain(|dot| Some(dot) == last);
        }
        if planted(PlantedBug::TombstonesDroppedInMerge) {
            self.drop_tombstones_beside_values();
        }
        self.leave_out_lone_claim();
        if planted(PlantedBug::MergeForgetsReplaced) {
            self.shorten_context();
        }
        changed
    }

    /// Whether the merge equals `other`, as it does for a plain overwrite. The two records can then share
    /// their contents.
    fn is_superseded_by(&self, other: &Self) -> bool {
        !self.has_twins()
            && !other.has_twins()
            && !other.siblings().is_empty()
            && self.hlc_max() <= other.hlc_max()
            && !other.dots().any(|dot| self.covers(dot))
            && self.context().is_subset_of(other.context())
    }

    /// The general case of a merge. Returns whether anything changed.
    fn merge_parts(&mut self, other: &Self) -> bool {
        let mut changed = self.merge_twins(other);
        changed |= self.merge_siblings(other);
        if !other.context().is_subset_of(self.context()) {
            self.edit().context.union_with(other.context());
            changed = true;
        }
        if other.hlc_max() > self.hlc_max() {
            self.edit().hlc_max = other.hlc_max();
            changed = true;
        }
        changed
    }

    /// The part of a merge that concerns siblings, claims and marks. It needs the context from
    /// before the merge. Returns whether anything changed.
    fn merge_siblings(&mut self, other: &Self) -> bool {
        // Replicas mostly agree on a single version, whose claim is the context.
        if self.parts.claims.is_empty()
            && other.parts.claims.is_empty()
            && self.same_versions(other)
        {
            return false;
        }
        let own = self.edit();
        let mut changed = false;
        let lone_claim =
            (own.siblings.len() == 1 && own.claims.is_empty()).then(|| own.context.clone());
        let our_claims = core::mem::take(&mut own.claims).into_iter().chain(lone_claim);
        let mut ours = core::mem::take(&mut own.siblings).into_iter().zip(our_claims).peekable();
        let mut theirs = other.parts.siblings.iter().enumerate().peekable();
        loop {
            let take_ours = match (ours.peek(), theirs.peek()) {
                (None, None) => break,
                (Some((our, _)), Some((_, their))) => our.dot <= their.dot,
                (our, _) => our.is_some(),
            };
            if take_ours {
                let Some((our, mut claim)) = ours.next() else { continue };
                if let Some((place, _)) = theirs.next_if(|(_, their)| their.dot == our.dot) {
                    let theirs = other.claim(place);
                    if !theirs.is_subset_of(&claim) {
                        claim.union_with(theirs);
                        changed = true;
                    }
                } else if other.parts.context.contains(our.dot) {
                    changed = true;
                    own.marks.remove(&our.dot);
                    continue;
                }
                own.siblings.push(our);
                own.claims.push(claim);
            } else if let Some((place, their)) = theirs.next()
                && !own.context.contains(their.dot)
            {
                changed = true;
                own.siblings.push(their.clone());
                own.claims.push(other.claim(place).clone());
                own.marks.extend(other.parts.marks.get_key_value(&their.dot));
            }
        }
        changed
    }

    /// The planted merge that normalises deletes, which is no lattice operation (history 3).
    fn drop_tombstones_beside_values(&mut self) {
        let living = self.parts.siblings.iter().filter(|s| !s.is_tombstone());
        let living: DotSet = living.map(|s| s.dot).collect();
        if !living.is_empty() {
            self.retain(|dot| living.contains(dot));
        }
    }

    /// Splits the record into pieces of one sibling each, for transport. A record without siblings
    /// is one piece. Merging all pieces, in any order, restores the record.
    ///
    /// Each piece is a valid message by itself: it covers what its version replaced. The last piece
    /// also covers the part of the context that is in no claim.
    pub fn pieces(&self) -> impl Iterator<Item = Self> {
        let count = self.parts.siblings.len().max(1);
        (0..count).map(move |place| {
            let mut piece = self.piece(place);
            if place + 1 == count && count > 1 {
                let mut unclaimed = self.parts.context.clone();
                self.parts.claims.iter().for_each(|claim| unclaimed.subtract(claim));
                if !unclaimed.is_empty() {
                    let piece = piece.edit();
                    piece.claims.push(piece.context.clone());
                    piece.context.union_with(&unclaimed);
                }
            }
            piece
        })
    }

    /// The [piece](Record::pieces) with this version, for sending it again. It does not cover more
    /// than the version's claim.
    #[must_use]
    pub fn version(&self, dot: Dot) -> Option<Self> {
        self.parts
            .siblings
            .binary_search_by_key(&dot, |s| s.dot)
            .ok()
            .map(|place| self.piece(place))
    }

    fn piece(&self, place: usize) -> Self {
        match self.parts.siblings.get(place) {
            Some(sibling) if self.parts.siblings.len() > 1 => Self {
                parts: Arc::new(Parts {
                    context: self.parts.claims[place].clone(),
                    hlc_max: self.parts.hlc_max,
                    siblings: alloc::vec![sibling.clone()],
                    marks: self
                        .mark_of(sibling.dot)
                        .map(|it| (sibling.dot, it))
                        .into_iter()
                        .collect(),
                    twins: self.parts.twins.clone(),
                    ..Parts::default()
                }),
            },
            _ => self.clone(),
        }
    }

    /// The same record with all values emptied, for listings. It must never be merged into a
    /// stored record: its siblings have the dots of the full ones.
    #[must_use]
    pub fn without_values(&self) -> Self {
        let mut emptied = self.clone();
        for sibling in &mut emptied.edit().siblings {
            if let Content::Value { bytes, content_type } = &mut sibling.content {
                *bytes = Bytes::new();
                // A slice of the row would keep the whole row in memory.
                *content_type = Bytes::copy_from_slice(content_type);
            }
        }
        emptied
    }

    /// Gives the version with this dot other bytes, if it is a value. This undoes
    /// [`without_values`](Self::without_values) for a caller that has the version's own bytes.
    #[must_use]
    pub fn with_value(mut self, dot: Dot, value: Bytes) -> Self {
        let sibling = self.edit().siblings.iter_mut().find(|sibling| sibling.dot == dot);
        if let Some(Content::Value { bytes, .. }) = sibling.map(|sibling| &mut sibling.content) {
            *bytes = value;
        }
        self
    }

    fn mark_of(&self, dot: Dot) -> Option<Mark> {
        self.parts.marks.get(&dot).copied()
    }

    /// What the sibling at `place` replaced, and its own dot.
    fn claim(&self, place: usize) -> &DotSet {
        self.parts.claims.get(place).unwrap_or(&self.parts.context)
    }

    /// The union of the claims of these siblings.
    pub(crate) fn claims_of(&self, dots: &DotSet) -> DotSet {
        let mut claims = DotSet::new();
        for (place, sibling) in self.parts.siblings.iter().enumerate() {
            if dots.contains(sibling.dot) {
                claims.union_with(self.claim(place));
            }
        }
        claims
    }

    /// Adds a newly minted version. `replaced` are the siblings that it replaces, and `claim` is
    /// what it covers, its own dot included. Returns the message for the other replicas.
    pub(crate) fn add_version(
        &mut self,
        sibling: Sibling,
        replaced: &DotSet,
        claim: DotSet,
    ) -> Self {
        self.retain(|dot| !replaced.contains(dot));
        let own = self.edit();
        if own.siblings.len() == 1 && own.claims.is_empty() {
            own.claims.push(own.context.clone());
        }
        own.context.union_with(&claim);
        own.hlc_max = own.hlc_max.max(sibling.hlc);
        let at = own.siblings.partition_point(|s| s.dot < sibling.dot);
        // Messages share these lists, and memory budgets do not count spare capacity.
        own.siblings.reserve_exact(1);
        own.siblings.insert(at, sibling);
        own.siblings.shrink_to_fit();
        own.claims.shrink_to_fit();
        // Every dot that a record covers was replaced by one of its siblings, directly or through
        // other versions. So a single sibling has replaced all of them.
        if own.siblings.len() > 1 {
            own.claims.insert(at, claim);
        }
        let mut message = self.piece(at);
        if planted(PlantedBug::WriteClaimsWholeContext) {
            message.edit().context = self.parts.context.clone();
            self.dots()
                .filter(|dot| *dot != self.parts.siblings[at].dot)
                .for_each(|dot| message.edit().context.remove(dot));
        }
        message
    }

    /// Drops a version as if the record had never known it. The version's dot leaves the context
    /// too; otherwise the record would say that the version was replaced (protocol rule 4).
    pub fn forget(&mut self, dot: Dot) {
        self.drop_sibling(dot);
        let own = self.edit();
        own.context.remove(dot);
        own.claims.iter_mut().for_each(|claim| claim.remove(dot));
        self.leave_out_lone_claim();
    }

    /// Drops a version but keeps its dot, as if the version had been replaced.
    pub(crate) fn drop_sibling(&mut self, dropped: Dot) {
        self.retain(|dot| dot != dropped);
        self.leave_out_lone_claim();
    }

    /// Removes dots from the context and all claims. A planted bug uses it to shorten contexts.
    pub(crate) fn prune(&mut self, dots: &DotSet) {
        let own = self.edit();
        own.context.subtract(dots);
        own.claims.iter_mut().for_each(|claim| claim.subtract(dots));
        self.leave_out_lone_claim();
    }

    /// Shortens the context and all claims to the siblings' dots.
    pub(crate) fn shorten_context(&mut self) {
        self.edit().context = self.dots().collect();
        self.edit().claims = self.dots().map(|dot| DotSet::from_iter([dot])).collect();
        self.leave_out_lone_claim();
    }

    /// Keeps the siblings with matching dots, and their claims.
    fn retain(&mut self, keep: impl Fn(Dot) -> bool) {
        let own = self.edit();
        if !own.claims.is_empty() {
            let mut dots = own.siblings.iter().map(|s| s.dot);
            own.claims.retain(|_| dots.next().is_some_and(&keep));
        }
        own.siblings.retain(|s| keep(s.dot));
        own.marks.retain(|dot, _| keep(*dot));
    }

    fn leave_out_lone_claim(&mut self) {
        match self.parts.claims.as_slice() {
            [claim] if *claim == self.parts.context => self.edit().claims.clear(),
            _ => {}
        }
    }
}

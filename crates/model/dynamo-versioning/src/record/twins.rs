//! Twins: the versions that several attempts at one write have made.
//!
//! A coordinator that cannot rule out an earlier attempt [expects a twin](Record::expect_twin) of its
//! version. The record then lists the dots of that write, also after its versions are replaced. A
//! version is *outlived* once one of its twins is replaced: views hide it, and a replica replaces it.
//! So a delete removes the write, whichever of its versions the client has seen.

use alloc::vec::Vec;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{ActorId, RequestId};

use super::Record;
use crate::dot::Dot;
use crate::dot_set::DotSet;
use crate::sibling::{BodyDigest, Sibling};

/// One version of a write that may have several. The order keeps those of one write together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Twin {
    pub(super) request: RequestId,
    pub(super) digest: BodyDigest,
    pub(super) dot: Dot,
}

impl Twin {
    fn of(sibling: &Sibling) -> Self {
        Self { request: sibling.request, digest: sibling.digest, dot: sibling.dot }
    }

    fn is_write_of(self, sibling: &Sibling) -> bool {
        (self.request, self.digest) == (sibling.request, sibling.digest)
    }
}

impl Record {
    /// Whether the record lists twins. Programs below format 5 cannot read such a record.
    #[must_use]
    pub fn has_twins(&self) -> bool {
        !self.parts.twins.is_empty()
    }

    /// How many dots the list of twins has. Each takes about 45 bytes.
    #[must_use]
    pub fn twin_count(&self) -> usize {
        self.parts.twins.len()
    }

    /// Notes that another attempt at this sibling's write may have made a version too, or may yet make one.
    pub fn expect_twin(&mut self, sibling: Dot) {
        self.add_twin(sibling, sibling);
    }

    /// Notes that `twin` is a version of this sibling's write. Returns whether that is news.
    pub fn add_twin(&mut self, sibling: Dot, twin: Dot) -> bool {
        let own = self.sibling(sibling).map(Twin::of);
        own.is_some_and(|own| {
            let twins = &mut self.edit().twins;
            twins.insert(own) | twins.insert(Twin { dot: twin, ..own })
        })
    }

    /// The listed versions of a write, replaced ones included.
    pub fn twins_of(&self, request: RequestId, digest: BodyDigest) -> impl Iterator<Item = Dot> {
        let first = Twin { request, digest, dot: Dot::new(ActorId(0), 0) };
        let is_same = move |twin: &&Twin| (twin.request, twin.digest) == (request, digest);
        self.parts.twins.range(first..).take_while(is_same).map(|twin| twin.dot)
    }

    /// The siblings that have a twin, or may have one.
    pub fn siblings_with_twins(&self) -> impl Iterator<Item = &Sibling> {
        let candidates = if self.has_twins() { self.parts.siblings.as_slice() } else { &[] };
        candidates.iter().filter(|sibling| self.parts.twins.contains(&Twin::of(sibling)))
    }

    /// The siblings of which a twin was replaced. `is_collected` names the versions that a replica has
    /// removed from its contexts, or with their whole records.
    #[must_use]
    pub fn outlived(&self, is_collected: impl Fn(Dot) -> bool) -> DotSet {
        let is_outlived = |sibling: &&Sibling| self.has_replaced_twin(sibling, &is_collected);
        self.siblings_with_twins().filter(is_outlived).map(|sibling| sibling.dot).collect()
    }

    /// Whether [`forget_twins`](Self::forget_twins) would shorten the list.
    #[must_use]
    pub fn has_needless_twins(&self, settled: &DotSet) -> bool {
        self.parts.twins.iter().any(|twin| self.is_needless(*twin, settled))
    }

    /// Drops the writes from the list of which no further version can arrive. The replica must hold
    /// every version that is concurrent with a `settled` one. Returns whether the list got shorter.
    pub fn forget_twins(&mut self, settled: &DotSet) -> bool {
        if !self.has_needless_twins(settled) {
            return false;
        }
        // A write leaves the list once one of its dots is below the GC watermark and the record
        // holds at most one of its versions. That version must not be outlived.
        let needed = self.parts.twins.iter().filter(|twin| !self.is_needless(**twin, settled));
        self.edit().twins = needed.copied().collect();
        true
    }

    pub(crate) fn is_outlived(&self, sibling: &Sibling) -> bool {
        self.has_twins() && self.has_replaced_twin(sibling, &|_| false)
    }

    /// Whether a context covers a twin of the sibling with this dot.
    pub(crate) fn has_twin_in(&self, dot: Dot, context: &DotSet) -> bool {
        let sibling = self.sibling(dot).filter(|_| self.has_twins());
        sibling.is_some_and(|it| self.twins_of(it.request, it.digest).any(|t| context.contains(t)))
    }

    /// Joins the lists, and adds the siblings of both records that belong to a listed write. Call it
    /// before the merge drops any of them. Returns whether the list has grown.
    pub(super) fn merge_twins(&mut self, other: &Self) -> bool {
        if !self.has_twins() && !other.has_twins() {
            return false;
        }
        let before = self.parts.twins.len();
        self.edit().twins.extend(&other.parts.twins);
        let is_listed = |it: &&Sibling| self.twins_of(it.request, it.digest).next().is_some();
        let siblings = self.siblings().iter().chain(other.siblings());
        let listed: Vec<Twin> = siblings.filter(is_listed).map(Twin::of).collect();
        self.edit().twins.extend(listed);
        self.parts.twins.len() > before
    }

    fn has_replaced_twin(&self, sibling: &Sibling, is_collected: &impl Fn(Dot) -> bool) -> bool {
        if planted(PlantedBug::TwinSurvives) {
            return false;
        }
        let own = Twin::of(sibling);
        // Where the last write wins, a version may replace its own twin. The write lives on in it,
        // unless another write has replaced that twin too.
        let is_claimed = |dot: Dot, by_own_write: bool| {
            let mut siblings = self.parts.siblings.iter().enumerate();
            siblings.any(|(place, it)| {
                own.is_write_of(it) == by_own_write && self.claim(place).contains(dot)
            })
        };
        let lives_on = |dot: Dot| is_claimed(dot, true) && !is_claimed(dot, false);
        let mut twins = self.twins_of(own.request, own.digest);
        twins.any(|dot| (self.covers(dot) || is_collected(dot)) && !lives_on(dot))
    }

    /// Two held versions keep their list, because a client's context may cover only one of them.
    fn is_needless(&self, twin: Twin, settled: &DotSet) -> bool {
        let mut held = self.parts.siblings.iter().filter(|sibling| twin.is_write_of(sibling));
        self.twins_of(twin.request, twin.digest).any(|dot| settled.contains(dot))
            && held.next().is_none_or(|only| held.next().is_none() && !self.is_outlived(only))
    }
}

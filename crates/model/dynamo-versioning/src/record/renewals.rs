//! What a record says about its [renewals](crate::renew), and about the expiry of its versions.

use dynamo_types::WallTime;

use super::{Mark, Record};
use crate::dot::Dot;
use crate::dot_set::DotSet;
use crate::renew::later_expiry;
use crate::sibling::Sibling;

impl Record {
    /// The version that the sibling with this dot renews; `None` if that sibling is no renewal.
    #[must_use]
    pub fn renews(&self, dot: Dot) -> Option<Dot> {
        self.mark_of(dot)?.renews()
    }

    /// The siblings that are renewals, each with the version that it renews. That version may have
    /// been replaced, or may not have arrived yet.
    pub fn renewals(&self) -> impl Iterator<Item = (&Sibling, Dot)> {
        self.renewal_dots().filter_map(|(dot, version)| Some((self.sibling(dot)?, version)))
    }

    /// Whether a sibling is a renewal. Programs of formats 1 and 2 cannot read such a record.
    #[must_use]
    pub fn has_renewals(&self) -> bool {
        self.renewal_dots().next().is_some()
    }

    /// The siblings that puts and deletes have made: all but the renewals.
    pub fn writes(&self) -> impl Iterator<Item = &Sibling> {
        self.parts.siblings.iter().filter(|sibling| self.renews(sibling.dot).is_none())
    }

    /// When a sibling expires, if ever: the latest of its own expiry and those of its renewals.
    /// The renewals of its [twins](Self::expect_twin) count too.
    #[must_use]
    pub fn expiry_of(&self, sibling: &Sibling) -> Option<WallTime> {
        let is_twin = |dot| self.twins_of(sibling.request, sibling.digest).any(|twin| twin == dot);
        let own =
            self.renewals().filter(|(_, version)| *version == sibling.dot || is_twin(*version));
        own.map(|(renewal, _)| renewal.expires_at).fold(sibling.expires_at, later_expiry)
    }

    /// Whether a sibling is a value that has not expired by a clock that shows `wall`, and is not
    /// [outlived](Self::outlived).
    #[must_use]
    pub fn is_alive(&self, sibling: &Sibling, wall: WallTime) -> bool {
        !sibling.is_tombstone()
            && self.expiry_of(sibling).is_none_or(|at| at > wall)
            && !self.is_outlived(sibling)
    }

    /// Whether any sibling [is alive](Self::is_alive).
    #[must_use]
    pub fn has_living_value(&self, wall: WallTime) -> bool {
        self.parts.siblings.iter().any(|sibling| self.is_alive(sibling, wall))
    }

    /// What the put of a client that has read this record replaces: the whole context, except the
    /// renewals of versions that the record does not know. Such a version survives the put, so it
    /// must keep its expiry.
    #[must_use]
    pub fn context_of_reader(&self) -> DotSet {
        let mut context = self.parts.context.clone();
        let early = self.renewal_dots().filter(|(_, version)| !self.covers(*version));
        let early: DotSet = early.map(|(dot, _)| dot).collect();
        if !early.is_empty() {
            context.subtract(&self.claims_of(&early));
        }
        context
    }

    /// What a new renewal of `version` replaces: the earlier renewals of that version and those of
    /// replaced versions, with all that they have replaced.
    #[must_use]
    pub fn context_of_renewal(&self, version: Dot) -> DotSet {
        self.claims_of(&self.outdated_renewals(version, |dot| self.covers(dot)))
    }

    /// The renewals of `version`, and those of versions that are known but no longer held.
    pub(crate) fn outdated_renewals(&self, version: Dot, is_known: impl Fn(Dot) -> bool) -> DotSet {
        let is_outdated = |of: Dot| of == version || self.sibling(of).is_none() && is_known(of);
        self.renewal_dots().filter(|(_, of)| is_outdated(*of)).map(|(dot, _)| dot).collect()
    }

    /// Turns a tombstone that was just minted into a renewal of `version`.
    pub(crate) fn mark_renewal(&mut self, dot: Dot, version: Dot) {
        assert!(self.sibling(dot).is_some_and(Sibling::is_tombstone), "a renewal holds no value");
        self.edit().marks.insert(dot, Mark::Renews(version));
    }

    /// The dot of each renewal, with the dot of the version that it renews.
    fn renewal_dots(&self) -> impl Iterator<Item = (Dot, Dot)> {
        self.parts.marks.iter().filter_map(|(dot, mark)| Some((*dot, mark.renews()?)))
    }
}

impl Mark {
    fn renews(self) -> Option<Dot> {
        match self {
            Self::Renews(version) => Some(version),
            Self::Lifetime(_) => None,
        }
    }
}

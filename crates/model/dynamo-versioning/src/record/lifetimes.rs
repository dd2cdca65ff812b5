//! The lifetimes of values whose writer was unsure of the time.

use core::time::Duration;

use super::{Mark, Record};
use crate::dot::Dot;

impl Record {
    /// How long after its write the value with this dot may end, even if its expiry is later. Only a
    /// writer that is unsure of the time names a lifetime. Views and collection go by the expiry alone.
    #[must_use]
    pub fn lifetime_of(&self, dot: Dot) -> Option<Duration> {
        match self.mark_of(dot)? {
            Mark::Lifetime(lifetime) => Some(lifetime),
            Mark::Renews(_) => None,
        }
    }

    /// Whether a value has a [lifetime](Self::lifetime_of). Programs before format 5 cannot read such
    /// a record.
    #[must_use]
    pub fn has_lifetimes(&self) -> bool {
        self.parts.marks.values().any(|mark| matches!(mark, Mark::Lifetime(_)))
    }

    /// Gives a new value its [lifetime](Self::lifetime_of), in whole microseconds. Call this before the
    /// version is stored or sent.
    ///
    /// # Panics
    /// Unless the record holds a value with this dot, which has an expiry.
    #[must_use]
    pub fn with_lifetime(mut self, dot: Dot, lifetime: Duration) -> Self {
        let expires =
            self.sibling(dot).is_some_and(|it| !it.is_tombstone() && it.expires_at.is_some());
        assert!(expires, "only a value that expires has a lifetime");
        self.edit()
            .marks
            .insert(dot, Mark::Lifetime(Duration::from_micros(microseconds(lifetime))));
        self
    }
}

pub(super) fn microseconds(lifetime: Duration) -> u64 {
    u64::try_from(lifetime.as_micros()).unwrap_or(u64::MAX)
}

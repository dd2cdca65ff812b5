//! The expiry of a single version.

use core::time::Duration;

use crate::time::WallTime;

/// When the version of a put expires. It takes the place of the bucket's expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// This long after the write, by the cluster's time. Only whole milliseconds count, and there
    /// must be at least one.
    After(Duration),
    /// At this moment. If it has passed, the put still replaces what its contexts cover, and no get
    /// shows its value.
    At(WallTime),
    /// Never, even if the bucket has an expiry.
    Never,
}

impl Expiry {
    /// The moment at which a version that is written at `now` expires, if ever.
    #[must_use]
    pub fn moment(self, now: WallTime) -> Option<WallTime> {
        match self {
            Self::After(duration) => {
                let micros = u64::try_from(duration.as_millis() * 1000).unwrap_or(u64::MAX);
                Some(WallTime(now.0.saturating_add(micros)))
            }
            Self::At(moment) => Some(moment),
            Self::Never => None,
        }
    }
}

//! How long a bucket's feed of changes keeps its entries.

use core::num::NonZeroU32;
use core::time::Duration;

use thiserror::Error;

/// For how long the nodes remember that a key has changed: from one second to 30 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Retention(NonZeroU32);

/// The time is outside the range of a [`Retention`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("changes are kept for at least one second and at most 30 days, not for {0:?}")]
#[non_exhaustive]
pub struct RetentionError(pub Duration);

impl Retention {
    /// The shortest retention.
    pub const MIN: Duration = Duration::from_secs(1);
    /// The longest retention.
    pub const MAX: Duration = Duration::from_secs(30 * 24 * 3600);

    /// Rounds the time down to whole milliseconds.
    ///
    /// # Errors
    /// Refuses a time below [`MIN`](Self::MIN) or above [`MAX`](Self::MAX).
    pub fn new(time: Duration) -> Result<Self, RetentionError> {
        let milliseconds = u32::try_from(time.as_millis()).ok().and_then(NonZeroU32::new);
        let is_in_range = (Self::MIN..=Self::MAX).contains(&time);
        milliseconds.filter(|_| is_in_range).map(Self).ok_or(RetentionError(time))
    }

    /// The inverse of [`milliseconds`](Self::milliseconds).
    ///
    /// # Errors
    /// See [`new`](Self::new).
    pub fn of_milliseconds(milliseconds: u64) -> Result<Self, RetentionError> {
        Self::new(Duration::from_millis(milliseconds))
    }

    /// The number in `changes_ms`.
    #[must_use]
    pub fn milliseconds(self) -> u32 {
        self.0.get()
    }

    /// The same time as a duration.
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_millis(self.milliseconds().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_are_allowed_and_nothing_beyond_them() {
        let step = Duration::from_millis(1);
        for time in [Retention::MIN, Retention::MAX] {
            assert_eq!(Retention::new(time).map(Retention::duration), Ok(time));
        }
        for time in [Duration::ZERO, Retention::MIN - step, Retention::MAX + step, Duration::MAX] {
            assert_eq!(Retention::new(time), Err(RetentionError(time)));
        }
    }
}

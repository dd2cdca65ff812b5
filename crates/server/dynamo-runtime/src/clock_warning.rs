//! Decides when to warn that this machine's wall clock is wrong.

use std::time::Duration;

use dynamo_membership::ClockOffset;
use dynamo_types::Instant;

/// The shortest time between two warnings.
const PAUSE: Duration = Duration::from_secs(60);

/// Limits the warnings about one wrong clock.
#[derive(Debug)]
pub(crate) struct ClockWarning {
    next_at: Instant,
}

impl ClockWarning {
    pub(crate) fn new() -> Self {
        Self { next_at: Instant::ZERO }
    }

    /// Returns an offset of more than [`ClockOffset::TOLERATED`], at most once a minute.
    pub(crate) fn due(&mut self, now: Instant, offset: Option<ClockOffset>) -> Option<ClockOffset> {
        let offset = offset.filter(|offset| offset.size() > ClockOffset::TOLERATED)?;
        if now < self.next_at {
            return None;
        }
        self.next_at = now + PAUSE;
        Some(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_stays_wrong_is_reported_once_a_minute() {
        let mut warning = ClockWarning::new();
        let warns = |warning: &mut ClockWarning, second, offset| {
            let now = Instant::ZERO + Duration::from_secs(second);
            warning.due(now, offset).is_some()
        };
        let [right, wrong] = [-1_000_000, -1_000_001].map(|off| Some(ClockOffset(off)));
        assert!(!warns(&mut warning, 1, None));
        assert!(!warns(&mut warning, 2, right));
        assert!(warns(&mut warning, 3, wrong));
        assert!(!warns(&mut warning, 62, wrong));
        assert!(warns(&mut warning, 63, wrong));
    }
}

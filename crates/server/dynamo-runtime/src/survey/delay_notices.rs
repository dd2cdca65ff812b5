//! Chooses which measurements of the disk's delay are worth a message to every member.

use std::time::Duration;

use dynamo_types::Instant;

/// Members forget a delay after a second, so a lasting one is repeated twice in that time.
const REPEAT_EVERY: Duration = Duration::from_millis(500);
/// From this delay, members refuse puts that have the default timeout.
const REFUSED_FROM: Duration = Duration::from_secs(1);

/// What this node has told the members about its disk.
#[derive(Debug, Default)]
pub(super) struct DelayNotices {
    told: Duration,
    /// When the last delay above zero was told, and the longest one that the members still remember.
    recent: Option<(Instant, Duration)>,
}

impl DelayNotices {
    /// Whether to tell this delay now. If so, it counts as told.
    ///
    /// A member finds its own disk slow if most others have half its delay. A delay that has doubled
    /// therefore cannot wait for the next repetition.
    pub(super) fn take_due(&mut self, now: Instant, delay: Duration) -> bool {
        if delay.is_zero() {
            return !std::mem::take(&mut self.told).is_zero();
        }
        let recent = self.recent.filter(|(at, _)| now < *at + 2 * REPEAT_EVERY);
        let is_due = recent.is_none_or(|(at, peak)| now >= at + REPEAT_EVERY || delay >= 2 * peak)
            || (delay >= REFUSED_FROM) != (self.told >= REFUSED_FROM);
        if is_due {
            let peak = recent.map_or(delay, |(_, peak)| peak.max(delay));
            (self.told, self.recent) = (delay, Some((now, peak)));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delays that are told, of those measured every 100 ms. All are in milliseconds.
    fn told(measured: &[u64]) -> Vec<u64> {
        let (mut notices, mut now) = (DelayNotices::default(), Instant::ZERO);
        let is_told = |delay: &u64| {
            now = now + Duration::from_millis(100);
            notices.take_due(now, Duration::from_millis(*delay))
        };
        measured.iter().copied().filter(is_told).collect()
    }

    #[test]
    fn a_lasting_delay_is_told_twice_a_second_and_its_end_once() {
        assert_eq!(told(&[&[300; 20][..], &[0, 0]].concat()), [300, 300, 300, 300, 0]);
        let intermittent = told(&[100, 200, 0].repeat(100));
        assert!(intermittent.len() <= 4 * 30, "{intermittent:?}");
    }

    #[test]
    fn a_doubled_delay_and_one_that_begins_or_ends_refusals_are_told_immediately() {
        let growing = Vec::from_iter((1..=12).map(|step| step * 100));
        assert_eq!(told(&growing), [100, 200, 400, 800, 1000]);
        assert_eq!(told(&[5000, 0, 5000, 300, 400]), [5000, 0, 5000, 300]);
    }
}

//! Chooses the events to sample, and keeps the latest samples.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::Instant;

/// The samples that a series keeps. Those of three nodes show a 99.9th percentile, and cover a
/// minute at full pace.
const SAMPLES_MAX: usize = 1024;
/// A sampled get costs about as much as another get, so this many cost a thousandth of a core.
const SAMPLES_PER_SECOND: u32 = 16;
/// The pace until a series is half full, so that advice is ready seconds after an SLA is set.
const FIRST_SAMPLES_PER_SECOND: u32 = 64;
/// More buckets share the samples of this many, so that the cost stays under a hundredth of a core.
const BUCKETS_AT_FULL_PACE: usize = 4;
/// The weight of one request in [`Series::standing_for`]. It leaves room for fractions.
const WEIGHT_OF_REQUEST: u128 = 16;
const SECOND: Duration = Duration::from_secs(1);

/// The latest samples of one kind of event.
///
/// The series counts events between samples, and does not wait for a time. A time would favour the
/// first event after a pause, and miss the many that arrive during a stall.
#[derive(Debug)]
pub(crate) struct Series<T> {
    samples: VecDeque<(Instant, T)>,
    /// The average number of events from one sample to the next.
    stride: u32,
    /// The events from the last sample to the next, and how many of them have passed.
    gap: u32,
    passed: u32,
    /// When the stride was set, and the events and samples since then.
    paced_at: Instant,
    seen: u32,
    taken: u32,
    /// Varies the gaps, which could otherwise fall in step with a client's loop.
    jitter: u32,
}

impl<T> Default for Series<T> {
    fn default() -> Self {
        Self {
            samples: VecDeque::new(),
            stride: 1,
            gap: 1,
            passed: 0,
            paced_at: Instant::ZERO,
            seen: 0,
            taken: 0,
            jitter: 1,
        }
    }
}

impl<T> Series<T> {
    /// Counts an event. If it is to be sampled, returns the number of events that it stands for.
    /// The series shares the node's pace with those of `buckets` buckets in all.
    pub(crate) fn pick(&mut self, now: Instant, buckets: usize) -> Option<u32> {
        let is_new = self.samples.len() < SAMPLES_MAX / 2;
        let pace = if is_new { FIRST_SAMPLES_PER_SECOND } else { SAMPLES_PER_SECOND };
        let sharing = u32::try_from(buckets.div_ceil(BUCKETS_AT_FULL_PACE)).unwrap_or(u32::MAX);
        let pace = (pace / sharing.max(1)).max(1);
        if now >= self.paced_at + SECOND {
            let seconds = now.saturating_since(self.paced_at).as_secs();
            let rate = self.seen / u32::try_from(seconds).unwrap_or(u32::MAX);
            self.stride = (rate / pace).max(1);
            self.gap = self.gap.min(2 * self.stride - 1);
            (self.paced_at, self.seen, self.taken) = (now, 0, 0);
        }
        self.seen = self.seen.saturating_add(1);
        self.passed += 1;
        if self.passed < self.gap {
            return None;
        }
        self.taken += 1;
        if self.taken.is_multiple_of(2 * pace) {
            // A burst has begun, and must not be sampled at the stride of the calm before it.
            self.stride = self.stride.saturating_mul(4).min(u32::MAX / 2);
        }
        self.jitter = self.jitter.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        self.gap = 1 + (self.jitter >> 8) % (2 * self.stride - 1);
        Some(core::mem::take(&mut self.passed))
    }

    pub(crate) fn push(&mut self, now: Instant, sample: T) {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back((now, sample));
    }

    pub(crate) fn forget_before(&mut self, moment: Instant) {
        self.samples.retain(|(at, _)| *at >= moment);
    }

    pub(crate) fn len(&self) -> usize {
        self.samples.len()
    }

    /// The samples that are at most this old.
    pub(crate) fn within(&self, now: Instant, age: Duration) -> impl Iterator<Item = &T> {
        let recent = self.samples.iter().filter(move |(at, _)| now.saturating_since(*at) <= age);
        recent.map(|(_, sample)| sample)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.samples.iter().map(|(_, sample)| sample)
    }
}

impl<T: Clone> Series<T> {
    /// At most `most` samples, evenly spread.
    pub(crate) fn thinned(&self, most: usize) -> Vec<T> {
        let (all, count) = (self.len(), self.len().min(most));
        (0..count).map(|index| self.samples[index * all / count].1.clone()).collect()
    }

    /// Like [`thinned`](Self::thinned), with weights that add up to this many requests. A busy
    /// series covers less time than a quiet one, so their own weights could not be compared.
    pub(crate) fn standing_for(
        &self,
        requests: u64,
        most: usize,
        weight: impl Fn(&mut T) -> &mut u32,
    ) -> Vec<T> {
        let mut samples = self.thinned(most);
        let sum: u128 = samples.iter_mut().map(|sample| u128::from(*weight(sample))).sum();
        for weight in samples.iter_mut().map(weight) {
            let scaled = u128::from(*weight) * u128::from(requests) * WEIGHT_OF_REQUEST / sum;
            *weight = u32::try_from(scaled).unwrap_or(u32::MAX).max(1);
        }
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers numbered events for these seconds. Returns the weight and the number of each sample.
    fn offer(
        series: &mut Series<u32>,
        seconds: core::ops::Range<u64>,
        rate: u64,
    ) -> Vec<(u32, u64)> {
        let events = seconds.start * rate..seconds.end * rate;
        let sample = |event| {
            let now = Instant(event * 1_000_000_000 / rate);
            let weight = series.pick(now, 1)?;
            series.push(now, weight);
            Some((weight, event))
        };
        events.filter_map(sample).collect()
    }

    #[test]
    fn a_quiet_series_samples_every_event() {
        assert_eq!(offer(&mut Series::default(), 0..200, 10).len(), 2000);
    }

    #[test]
    fn a_busy_series_keeps_its_pace_and_its_weights_count_the_events() {
        let mut series = Series::default();
        assert!(offer(&mut series, 0..2, 20_000).len() < 800, "a burst is sampled sparingly");
        let samples = offer(&mut series, 2..102, 20_000);
        assert!((1400..1800).contains(&samples.len()), "{}", samples.len());
        let events: u32 = samples.iter().map(|(weight, _)| weight).sum();
        assert!(events.abs_diff(2_000_000) < 5000, "{events}");
        let even = samples.iter().filter(|(_, event)| event % 2 == 0).count();
        assert!(even.abs_diff(samples.len() / 2) < 100, "samples are in step with the events");
        assert_eq!(series.len(), SAMPLES_MAX);

        let thinned = series.standing_for(1000, 100, |weight| weight);
        assert_eq!(thinned.len(), 100);
        assert!(thinned.iter().sum::<u32>().abs_diff(16_000) <= 100);
    }
}

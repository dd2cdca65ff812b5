//! The last minute and the last hour of a meter.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use dynamo_json::measurements::Windows;
use dynamo_types::Instant;

use super::meter::{Meter, Reading};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// A window moves in this many steps, so it is at most a twentieth too long. Each step keeps one
/// reading.
const STEPS: u32 = 20;

/// A meter with its earlier readings.
#[derive(Debug)]
pub struct SlidingWindows {
    meter: Arc<Meter>,
    minute: Readings,
    hour: Readings,
}

/// The newest reading that is at least `span` old, and all later ones: at most `STEPS + 1`.
#[derive(Debug)]
struct Readings {
    span: Duration,
    oldest_first: VecDeque<(Instant, Box<Reading>)>,
}

impl SlidingWindows {
    /// Begins to count against a time.
    #[must_use]
    pub fn new(now: Instant, within: Duration) -> Self {
        let [minute, hour] = [MINUTE, HOUR]
            .map(|span| Readings { span, oldest_first: [(now, Box::new(Reading::ZERO))].into() });
        Self { meter: Arc::new(Meter::new(within)), minute, hour }
    }

    /// The meter that the doors count into.
    #[must_use]
    pub fn meter(&self) -> &Arc<Meter> {
        &self.meter
    }

    /// Moves the windows. Call it every second: a pause makes them longer, and loses no request.
    pub fn advance(&mut self, now: Instant) {
        self.minute.advance(now, &self.meter);
        self.hour.advance(now, &self.meter);
    }

    /// The requests of both windows, up to this moment.
    #[must_use]
    pub fn read(&self) -> Windows {
        let latest = self.meter.read();
        let [minute, hour] = [&self.minute, &self.hour]
            .map(|readings| self.meter.between(&readings.oldest_first[0].1, &latest));
        Windows { within_us: self.meter.within().as_micros() as u32, minute, hour }
    }
}

impl Readings {
    fn advance(&mut self, now: Instant, meter: &Meter) {
        let readings = &mut self.oldest_first;
        if readings.back().is_none_or(|(at, _)| now >= *at + self.span / STEPS) {
            readings.push_back((now, Box::new(meter.read())));
        }
        while readings.get(1).is_some_and(|(at, _)| now >= *at + self.span) {
            readings.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Plays pauses in seconds, each followed by a failed get, and advances every `tick` seconds.
    fn play(pauses: &[u64], tick: u64) -> Result<(), TestCaseError> {
        let at = |second| Instant::from(Duration::from_secs(second));
        let mut windows = SlidingWindows::new(at(0), Duration::from_millis(1));
        let (mut now, mut gets) = (0, Vec::new());
        for pause in pauses {
            (now + 1..=now + pause)
                .filter(|second| second % tick == 0)
                .for_each(|second| windows.advance(at(second)));
            now += pause;
            windows.meter().count(false, None);
            gets.push(now);
            let Windows { minute, hour, .. } = windows.read();
            for (window, readings) in [(minute, &windows.minute), (hour, &windows.hour)] {
                let younger = |age| gets.iter().filter(|at| now - **at <= age).count() as u64;
                let span = readings.span.as_secs();
                let longest = span + span / u64::from(STEPS) + 3 * (tick - 1);
                prop_assert!((younger(span)..=younger(longest)).contains(&window.gets.failed));
                prop_assert!(readings.oldest_first.len() <= STEPS as usize + 1);
            }
        }
        Ok(())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_window_has_all_requests_of_its_span_and_none_that_are_a_step_older(
            pauses in vec(prop_oneof![8 => 0..8_u64, 3 => 50..300_u64, 1 => 3_000..4_000_u64], 1..40),
            tick in prop_oneof![Just(1_u64), 2..200_u64],
        ) {
            play(&pauses, tick)?;
        }
    }
}

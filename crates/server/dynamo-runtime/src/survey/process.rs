//! Measures the CPU time, memory and uptime of this process.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_overview::figures::ProcessFigures;
use dynamo_service::metrics::{process_cpu, resident_bytes};
use dynamo_types::Instant;

/// With one sample a second, the average covers ten seconds, like the request rates.
const SAMPLES_MAX: usize = 11;
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct ProcessMeter {
    /// The CPU time since the start, the oldest sample first.
    samples: VecDeque<(Instant, Duration)>,
}

impl ProcessMeter {
    pub(super) fn observe(&mut self, now: Instant) {
        if self.samples.back().is_none_or(|(at, _)| now >= *at + SAMPLE_EVERY)
            && let Some((user, system)) = process_cpu()
        {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back((now, user + system));
        }
    }

    pub(super) fn figures(&self, now: Instant) -> ProcessFigures {
        let ends =
            self.samples.front().zip(self.samples.back()).filter(|(first, last)| first != last);
        ProcessFigures {
            cpu_percent: ends.map(|((from, before), (to, after))| {
                100.0 * after.saturating_sub(*before).div_duration_f64(to.saturating_since(*from))
            }),
            resident_bytes: resident_bytes(),
            // The monotonic clock begins with the process.
            uptime_seconds: now.saturating_since(Instant::ZERO).as_secs(),
        }
    }
}

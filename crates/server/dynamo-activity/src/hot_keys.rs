//! Estimates the request rates of the busiest keys from a random sample.

use std::time::Duration;

use dynamo_messages::Request;
use dynamo_types::{Instant, ObjectName};
use rand_core::{Rng as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::window::Window;
use crate::{HotKey, ReportedKey};

pub(crate) const PERIOD: Duration = Duration::from_secs(30);
/// A key with 1 % of the requests gets a second sample before the table drops it.
const KEYS_MAX: usize = 512;
/// Each second begins by sampling every request, and halves that probability after this many samples. A quiet
/// node therefore counts exactly, and one with 50,000 requests per second samples about 190 of them.
const SAMPLES_PER_LEVEL: u64 = 16;
/// Under load, a key with fewer samples may be an ordinary key that was picked by chance.
const SAMPLES_MIN: u64 = 3;

#[derive(Debug)]
pub(crate) struct HotKeys {
    counts: Window<Counts>,
    /// A fixed seed is enough: the sample must only avoid following a pattern in the requests.
    random: Xoshiro256PlusPlus,
    second_ends: Instant,
    samples_this_second: u64,
}

#[derive(Debug, Default)]
struct Counts {
    reads: u64,
    writes: u64,
    samples: u64,
    is_estimate: bool,
}

impl HotKeys {
    pub(crate) fn new() -> Self {
        Self {
            counts: Window::new(PERIOD, KEYS_MAX, |counts| counts.samples),
            random: Xoshiro256PlusPlus::seed_from_u64(0),
            second_ends: Instant::ZERO,
            samples_this_second: 0,
        }
    }

    /// Returns how many requests this one stands for, or 0 if it is not in the sample.
    #[inline]
    pub(crate) fn count(&mut self, now: Instant, name: &ObjectName, request: &Request) -> u64 {
        if now >= self.second_ends {
            (self.second_ends, self.samples_this_second) = (now + Duration::from_secs(1), 0);
        }
        let weight: u64 = 1 << (self.samples_this_second / SAMPLES_PER_LEVEL);
        if self.random.next_u64() & (weight - 1) != 0 {
            return 0;
        }
        self.samples_this_second += 1;
        let (reads, all) = match request {
            Request::Get { .. } | Request::Snapshot(_) => (1, 1),
            // The Redis listener combines the waiting commands for a key into one update.
            Request::Update(update) => {
                (update.commands.iter().filter(|it| it.is_read()).count(), update.commands.len())
            }
            _ => (0, 1),
        };
        self.counts.advance(now);
        self.counts.update(name, |counts| {
            counts.reads += weight * reads as u64;
            counts.writes += weight * (all - reads) as u64;
            counts.samples += 1;
            counts.is_estimate |= weight > 1;
        });
        weight
    }

    /// Turns counted writes into reads.
    pub(crate) fn correct_to_reads(&mut self, name: &ObjectName, writes: u64) {
        if let Some(counts) = self.counts.get_mut(name) {
            let moved = writes.min(counts.writes);
            (counts.reads, counts.writes) = (counts.reads + moved, counts.writes - moved);
        }
    }

    pub(crate) fn report(&mut self, now: Instant) -> Vec<HotKey> {
        let seconds = self.counts.advance(now).as_secs_f64().max(1.0);
        let reliable =
            self.counts.iter().filter(|(_, it)| !it.is_estimate || it.samples >= SAMPLES_MIN);
        let rows = reliable.map(|(name, counts)| HotKey {
            bucket: name.bucket.to_string(),
            key: ReportedKey(name.key.clone()),
            reads_per_second: counts.reads as f64 / seconds,
            writes_per_second: counts.writes as f64 / seconds,
        });
        rows.collect()
    }
}

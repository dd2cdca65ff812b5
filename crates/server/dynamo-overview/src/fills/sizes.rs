//! The sizes of a member's partition copies, and the rate at which repair enlarges them.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_repair::estimate;
use dynamo_types::Instant;
use serde::{Deserialize, Serialize};

/// A transfer or refill that has gained nothing for this long has no rate and no remaining time.
pub const STALLED_AFTER: Duration = Duration::from_secs(10);
/// With one observation a second, the rate is an average of 30 seconds. That evens out the pauses
/// between partitions, and still follows a change of the load.
const STEPS_MAX: usize = 30;

/// A number of partition copies, with their records and bytes in total.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Size {
    pub copies: u64,
    pub records: u64,
    pub bytes: u64,
}

impl Size {
    /// The sum of both sizes.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            copies: self.copies.saturating_add(other.copies),
            records: self.records.saturating_add(other.records),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self {
            copies: self.copies.saturating_sub(other.copies),
            records: self.records.saturating_sub(other.records),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    /// The work of receiving these copies. It weighs records against bytes like the repair budget.
    pub(super) fn units(self) -> u64 {
        estimate::units(self.copies, self.records, self.bytes)
    }

    /// Like [`Self::units`], without the fixed cost of each copy.
    pub(super) fn data_units(self) -> u64 {
        Self { copies: 0, ..self }.units()
    }

    /// The size of so many average copies. `None` if there is no copy to take the average of.
    pub(super) fn scaled_to(self, copies: u64) -> Option<Self> {
        let scaled = |total| scale(total, copies, self.copies);
        Some(Self { copies, records: scaled(self.records)?, bytes: scaled(self.bytes)? })
    }
}

/// `value * numerator / denominator` without overflow. `None` if the denominator is 0.
fn scale(value: u64, numerator: u64, denominator: u64) -> Option<u64> {
    let scaled = (u128::from(value) * u128::from(numerator)).checked_div(denominator.into())?;
    Some(u64::try_from(scaled).unwrap_or(u64::MAX))
}

/// All copies of one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopySizes {
    /// The copies that count in reads.
    pub complete: Size,
    pub incomplete: Size,
}

impl CopySizes {
    fn total(self) -> Size {
        self.complete.plus(self.incomplete)
    }
}

/// The copies that a member has recently completed, and the data that it has received in that time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gain {
    pub size: Size,
    pub milliseconds: u64,
}

impl Gain {
    pub(super) fn per_second(self, count: u64) -> f64 {
        count as f64 * 1000.0 / self.milliseconds.max(1) as f64
    }

    /// How long this much work takes at the same rate. `None` if nothing was gained, or if data is left and
    /// none has arrived.
    pub(super) fn seconds_for(self, work: Size) -> Option<u64> {
        let for_all = scale(work.units(), self.milliseconds, self.size.units())?;
        // Empty copies complete quickly, which says nothing about the rate of data.
        let for_data = match work.data_units() {
            0 => 0,
            units => scale(units, self.milliseconds, self.size.data_units())?,
        };
        Some(for_all.max(for_data).div_ceil(1000))
    }
}

/// Measures a member's [`Gain`]. It keeps nothing on disk, so a restart begins a new measurement.
#[derive(Debug, Default)]
pub struct GainMeter {
    /// The arguments of the last observation.
    last: Option<(Instant, CopySizes, u64)>,
    /// What was gained between observations, the oldest first. Empty during a stall.
    steps: VecDeque<Gain>,
    since_gain: Duration,
}

impl GainMeter {
    /// Call this once a second. `repaired` counts the records that anti-entropy has stored.
    pub fn observe(&mut self, now: Instant, sizes: CopySizes, repaired: u64) {
        let Some((then, before, repaired_before)) = self.last.replace((now, sizes, repaired))
        else {
            return;
        };
        // Client writes enlarge the copies too, but they bring the end no nearer.
        let added = sizes.total().records.saturating_sub(before.total().records);
        let stored = repaired.saturating_sub(repaired_before);
        let records = added.min(stored);
        let bytes = sizes.total().bytes.saturating_sub(before.total().bytes);
        let size = Size {
            copies: sizes.complete.copies.saturating_sub(before.complete.copies),
            records,
            // On an old disk, repair may enlarge records without adding any.
            bytes: scale(bytes, records, added).unwrap_or(if stored > 0 { bytes } else { 0 }),
        };
        let elapsed = now.saturating_since(then);
        if size == Size::default() && stored == 0 {
            self.since_gain += elapsed;
            // The wait before the work begins or resumes must not lower its rate.
            if self.steps.is_empty() || self.since_gain >= STALLED_AFTER {
                return self.steps.clear();
            }
        } else {
            self.since_gain = Duration::ZERO;
        }
        if self.steps.len() == STEPS_MAX {
            self.steps.pop_front();
        }
        let milliseconds = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        self.steps.push_back(Gain { size, milliseconds });
    }

    /// `None` before the first gain, and after [`STALLED_AFTER`] without one. The size is zero if repair
    /// stores records, but the copies do not grow.
    pub fn gain(&self) -> Option<Gain> {
        self.steps.iter().copied().reduce(|all, step| Gain {
            size: all.size.plus(step.size),
            milliseconds: all.milliseconds.saturating_add(step.milliseconds),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes one incomplete copy with records of 100 bytes. Returns the records and bytes per second.
    fn observe(meter: &mut GainMeter, second: u64, held: u64, repaired: u64) -> Option<[f64; 2]> {
        let incomplete = Size { copies: 1, records: held, bytes: held * 100 };
        let sizes = CopySizes { incomplete, ..CopySizes::default() };
        meter.observe(Instant::ZERO + Duration::from_secs(second), sizes, repaired);
        let gain = meter.gain()?;
        Some([gain.size.records, gain.size.bytes].map(|count| gain.per_second(count)))
    }

    #[test]
    fn neither_the_data_from_before_a_restart_nor_an_initial_wait_affects_the_rate() {
        let mut meter = GainMeter::default();
        for second in 0..5 {
            assert_eq!(observe(&mut meter, second, 1_000_000, 0), None);
        }
        assert_eq!(observe(&mut meter, 5, 1_000_050, 50), Some([50.0, 5_000.0]));
    }

    #[test]
    fn client_writes_are_not_progress() {
        let mut meter = GainMeter::default();
        observe(&mut meter, 0, 0, 0);
        assert_eq!(observe(&mut meter, 1, 900, 0), None);
        assert_eq!(observe(&mut meter, 2, 1_850, 50), Some([50.0, 5_000.0]));
    }

    #[test]
    fn the_rate_covers_thirty_seconds_and_ends_after_a_stall_of_ten() {
        let mut meter = GainMeter::default();
        let held = |second: u64| 1_000 * second.min(10) + 30 * second.min(40);
        let rates = (0..=50).map(|second| observe(&mut meter, second, held(second), held(second)));
        let rates: Vec<_> = rates.map(|rates| rates.map(|[records, _]| records)).collect();
        assert_eq!(
            [10, 40, 49, 50].map(|at| rates[at]),
            [Some(1_030.0), Some(30.0), Some(21.0), None]
        );
        assert_eq!(observe(&mut meter, 51, held(51) + 7, held(51) + 7), Some([7.0, 700.0]));
    }

    #[test]
    fn repair_that_adds_no_records_is_not_a_stall() {
        let gain_of = |size_at: fn(u64) -> (u64, u64), repaired_per_second: u64| {
            let mut meter = GainMeter::default();
            for second in 0..=20 {
                let (records, bytes) = size_at(second);
                let incomplete = Size { copies: 1, records, bytes };
                let sizes = CopySizes { incomplete, ..CopySizes::default() };
                let now = Instant::ZERO + Duration::from_secs(second);
                meter.observe(now, sizes, second * repaired_per_second);
            }
            meter.gain().map(|gain| (gain.size.records, gain.size.bytes))
        };
        let larger_values = |second: u64| (1_000, 50_000 + second * 700);
        assert_eq!(gain_of(larger_values, 7), Some((0, 14_000)));
        assert_eq!(gain_of(larger_values, 0), None, "only clients write");
        let deletes = |second: u64| (1_000 - second, 50_000 - second * 50);
        assert_eq!(gain_of(deletes, 7), Some((0, 0)));
    }

    #[test]
    fn completing_an_empty_copy_is_progress() {
        let mut meter = GainMeter::default();
        for second in 0..3 {
            let complete = Size { copies: 4 * second, ..Size::default() };
            let sizes = CopySizes { complete, ..CopySizes::default() };
            meter.observe(Instant::ZERO + Duration::from_secs(second), sizes, 0);
        }
        let work = Size { copies: 100, ..Size::default() };
        assert_eq!(meter.gain().unwrap().seconds_for(work), Some(25));
    }
}

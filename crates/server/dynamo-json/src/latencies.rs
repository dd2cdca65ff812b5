//! Latencies as counts under upper bounds, which add up over nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The upper bounds in microseconds, from 10 µs to nearly three hours. Each is a round number, and
/// at most a tenth above the one before.
pub const BOUNDS: [u64; 9 * STEPS_PER_DECADE + 1] = bounds();
const STEPS_PER_DECADE: usize = 35;

/// How many latencies lie under each upper bound in microseconds, and above the bound before it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(value_type = BTreeMap<String, u64>)]
pub struct Latencies(BTreeMap<u64, u64>);

/// The index of a latency's upper bound in [`BOUNDS`]. The last bound also takes all longer ones.
#[inline]
pub fn step_of(latency: Duration) -> usize {
    let microseconds = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).div_ceil(1_000);
    BOUNDS[..BOUNDS.len() - 1].partition_point(|bound| *bound < microseconds)
}

impl Latencies {
    /// Counts latencies of at most this many microseconds.
    pub fn record(&mut self, bound: u64, count: u64) {
        if count > 0 {
            let counted = self.0.entry(bound).or_default();
            *counted = counted.saturating_add(count);
        }
    }

    /// Adds the latencies of another node or operation.
    pub fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(bound, count)| self.record(*bound, *count));
    }

    /// All latencies.
    pub fn count(&self) -> u64 {
        self.0.values().copied().fold(0, u64::saturating_add)
    }

    /// The least bound that at most `slower_max` latencies exceed. `None` if there are no others.
    pub fn bound_without(&self, slower_max: u64) -> Option<Duration> {
        let mut slower = 0_u64;
        self.0.iter().rev().find_map(|(bound, count)| {
            slower = slower.saturating_add(*count);
            (slower > slower_max).then(|| Duration::from_micros(*bound))
        })
    }

    /// Joins neighbouring bounds until at most `bounds_max` are left. They stay upper bounds.
    pub fn coarsen(&mut self, bounds_max: usize) {
        let joined = self.0.len().div_ceil(bounds_max.max(1));
        if joined > 1 {
            let steps: Vec<(u64, u64)> = std::mem::take(&mut self.0).into_iter().collect();
            for group in steps.chunks(joined) {
                let (bound, _) = group[group.len() - 1];
                group.iter().for_each(|(_, count)| self.record(bound, *count));
            }
        }
    }
}

impl FromIterator<Duration> for Latencies {
    fn from_iter<I: IntoIterator<Item = Duration>>(all: I) -> Self {
        let mut latencies = Self::default();
        all.into_iter().for_each(|latency| latencies.record(BOUNDS[step_of(latency)], 1));
        latencies
    }
}

const fn bounds<const COUNT: usize>() -> [u64; COUNT] {
    let (mut bounds, mut index) = ([0; COUNT], 0);
    while index < COUNT {
        let digits = match index % STEPS_PER_DECADE {
            step @ ..10 => 10 + step,
            step @ 10..25 => 20 + 2 * (step - 10),
            step => 50 + 5 * (step - 25),
        };
        bounds[index] = digits as u64 * 10_u64.pow((index / STEPS_PER_DECADE) as u32);
        index += 1;
    }
    bounds
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_percentile_is_at_most_a_tenth_too_high_and_coarsening_never_lowers_it(
            mut all in vec((10_000..100_000_u64, 0..8_u32).prop_map(|(n, e)| n * 10_u64.pow(e)), 1..200),
            slower_max in 0..200_usize,
            bounds_max in 1..40_usize,
        ) {
            let mut latencies: Latencies = all.iter().copied().map(Duration::from_nanos).collect();
            all.sort_unstable();
            let exact = all.iter().rev().nth(slower_max).copied().map(Duration::from_nanos);
            let found = latencies.bound_without(slower_max as u64);
            prop_assert!(exact <= found && found <= exact.map(|exact| exact * 11 / 10));
            latencies.coarsen(bounds_max);
            prop_assert!(latencies.0.len() <= bounds_max && latencies.count() == all.len() as u64);
            prop_assert!(latencies.bound_without(slower_max as u64) >= found);
        }
    }
}

//! Estimates what transferring partition copies costs, in the units of the [budget](crate::budget).

use crate::budget::{BYTES_PER_UNIT, BudgetConfig, RepairRates, SHARE_MIN, Work, units_per_second};

/// What even an empty copy costs its receiver: anti-entropy sessions with two other replicas.
const UNITS_PER_COPY: u64 = 16;

/// The cost of receiving `copies` partition copies that hold `records` and `bytes` in total.
#[must_use]
pub fn units(copies: u64, records: u64, bytes: u64) -> u64 {
    let data = records.saturating_add(bytes / BYTES_PER_UNIT as u64);
    data.saturating_add(copies.saturating_mul(UNITS_PER_COPY))
}

/// The seconds that one node needs for a transfer of this many [`units`] and bytes, at the rate that
/// transfers keep under load. An idle node is faster, unless the configured maximum limits it.
#[must_use]
pub fn seconds(units: u64, bytes: u64, config: &BudgetConfig, rates: RepairRates) -> u64 {
    let floor = units_per_second(config, rates, Work::Transfer, SHARE_MIN);
    let capped = rates.bytes_per_second_max.map_or(0, |rate| bytes.div_ceil(rate.max(1)));
    units.div_ceil(floor).max(capped)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn seconds_for_one_gib(records: u64, min: Option<u64>, max: Option<u64>) -> u64 {
        let rates = RepairRates { bytes_per_second_min: min, bytes_per_second_max: max };
        seconds(units(1, records, GIB), GIB, &BudgetConfig::default(), rates)
    }

    #[test]
    fn small_records_take_longer_than_large_ones_of_the_same_total_size() {
        assert_eq!(seconds_for_one_gib(1_000, None, None), 53);
        assert_eq!(seconds_for_one_gib(10_000_000, None, None), 2_053);
    }

    #[test]
    fn the_configured_minimum_replaces_the_floor_and_the_maximum_overrides_it() {
        assert_eq!(seconds_for_one_gib(1_000, Some(100 << 20), None), 11);
        assert_eq!(seconds_for_one_gib(1_000, Some(100 << 20), Some(1 << 20)), 1_024);
        assert_eq!(seconds_for_one_gib(1_000, None, Some(GIB)), 53);
        assert_eq!(seconds_for_one_gib(1_000, Some(0), None), 2_632);
    }

    #[test]
    fn empty_copies_take_time_and_no_copies_take_none() {
        let of = |copies| {
            seconds(units(copies, 0, 0), 0, &BudgetConfig::default(), RepairRates::default())
        };
        assert_eq!([of(0), of(768)], [0, 3]);
    }
}

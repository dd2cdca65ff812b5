//! A bucket's service level agreement (Paper §2.2).

use core::fmt;
use core::num::NonZeroU32;
use core::time::Duration;

use thiserror::Error;

const MILLION: u32 = 1_000_000;
const MILLIONTHS_PER_PERCENT: f64 = 10_000.0;
const MICROSECONDS_PER_MILLISECOND: f64 = 1_000.0;

/// The share of a bucket's gets and writes that must succeed within a time, such as "99.9 % within
/// 300 ms". Nodes measure it; it changes no request.
///
/// Both numbers are kept as integers, so all nodes come to the same verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sla {
    millionths: NonZeroU32,
    microseconds: NonZeroU32,
}

/// Why two numbers are no [`Sla`].
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum SlaError {
    /// The percentile is out of range.
    #[error("the percentile of an SLA must be from 0.0001 to 99.9999, such as 99.9, not {0:?}")]
    Percentile(f64),
    /// The time is out of range.
    #[error("the time of an SLA must be from 0.001 to 3600000 ms, such as 300, not {0:?}")]
    Within(f64),
}

impl Sla {
    /// Rounds the percentile to four decimals, and the time to a microsecond.
    ///
    /// # Errors
    /// Refuses a percentile outside 0.0001 to 99.9999, and a time outside a microsecond to an hour.
    pub fn new(percentile: f64, within_ms: f64) -> Result<Self, SlaError> {
        let whole = |number: f64, range: core::ops::RangeInclusive<f64>, unit: f64| {
            NonZeroU32::new((number * unit + 0.5) as u32).filter(|_| range.contains(&number))
        };
        Ok(Self {
            millionths: whole(percentile, 0.0001..=99.9999, MILLIONTHS_PER_PERCENT)
                .ok_or(SlaError::Percentile(percentile))?,
            microseconds: whole(within_ms, 0.001..=3_600_000.0, MICROSECONDS_PER_MILLISECOND)
                .ok_or(SlaError::Within(within_ms))?,
        })
    }

    /// The inverse of [`millionths`](Self::millionths) and [`microseconds`](Self::microseconds).
    ///
    /// # Errors
    /// See [`new`](Self::new).
    pub fn of_integers(millionths: u32, microseconds: u32) -> Result<Self, SlaError> {
        Self::new(
            f64::from(millionths) / MILLIONTHS_PER_PERCENT,
            f64::from(microseconds) / MICROSECONDS_PER_MILLISECOND,
        )
    }

    /// The share of the requests in percent, such as 99.9.
    #[must_use]
    pub fn percentile(self) -> f64 {
        f64::from(self.millionths()) / MILLIONTHS_PER_PERCENT
    }

    /// The share of the requests in millionths, such as 999,000.
    #[must_use]
    pub fn millionths(self) -> u32 {
        self.millionths.get()
    }

    /// The longest time that a request may take without being a miss.
    #[must_use]
    pub fn within(self) -> Duration {
        Duration::from_micros(self.microseconds().into())
    }

    /// [`within`](Self::within) in milliseconds.
    #[must_use]
    pub fn within_ms(self) -> f64 {
        f64::from(self.microseconds()) / MICROSECONDS_PER_MILLISECOND
    }

    /// [`within`](Self::within) in microseconds.
    #[must_use]
    pub fn microseconds(self) -> u32 {
        self.microseconds.get()
    }

    /// The most of these requests that may be slow or fail.
    #[must_use]
    pub fn misses_allowed(self, requests: u64) -> u64 {
        let spare = u128::from(MILLION - self.millionths());
        (u128::from(requests) * spare / u128::from(MILLION)) as u64
    }
}

impl fmt::Display for Sla {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} % within {} ms", self.percentile(), self.within_ms())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn fractions_are_kept_and_the_allowed_misses_are_exact() {
        let sla = Sla::new(99.9, 0.25).unwrap();
        assert_eq!(sla.to_string(), "99.9 % within 0.25 ms");
        assert_eq!([999, 1_000, 1_999, 2_000].map(|n| sla.misses_allowed(n)), [0, 1, 1, 2]);
        assert_eq!(sla.misses_allowed(u64::MAX), u64::MAX / 1_000);
    }

    #[test]
    fn all_integers_in_range_read_back() {
        for millionths in 1..MILLION {
            let microseconds = 3_600_000_000 - (millionths - 1) * 3_599;
            for microseconds in [millionths, microseconds] {
                let sla = Sla::of_integers(millionths, microseconds).unwrap();
                assert_eq!((sla.millionths(), sla.microseconds()), (millionths, microseconds));
            }
        }
    }

    #[test]
    fn numbers_out_of_range_are_refused() {
        for percentile in [0.0, -1.0, 0.00009, 99.99991, 100.0, f64::NAN, f64::INFINITY] {
            assert!(matches!(Sla::new(percentile, 1.0), Err(SlaError::Percentile(_))));
        }
        for within_ms in [0.0, -1.0, 0.0009, 3_600_000.1, f64::NAN, f64::INFINITY] {
            assert!(matches!(Sla::new(50.0, within_ms), Err(SlaError::Within(_))));
        }
    }
}

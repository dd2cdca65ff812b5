//! A compressed day, whose load swings between an eighth of the peak and the peak (Paper §6.2).

use std::f64::consts::TAU;
use std::ops::Range;
use std::time::Duration;

use crate::callers::Arrivals;
use crate::chart::Axis;

/// A day has so few windows that each has enough requests for a 99.9th percentile.
const WINDOWS: u32 = 12;
const LOWEST_SHARE: f64 = 1.0 / 8.0;
const QUIETEST_HOUR: f64 = 3.0;

/// The parts of a day that summaries show, with their hours.
pub(super) const PERIODS: [(&str, Range<u32>); 3] =
    [("night", 0..6), ("peak", 12..18), ("whole day", 0..24)];

pub(super) const AXIS: Axis =
    Axis::Linear("hour of the day; the load is lowest at 3, and highest at 15", 0.0, 25.0);

/// Two hours with a constant load.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    /// The hour in the middle of the window.
    pub(super) hour: u32,
    /// The load, as a share of the peak.
    pub(super) share: f64,
    pub(super) arrivals: Arrivals,
}

/// The windows of a day that lasts `time`, with `peak` requests a second at 15:00.
pub(super) fn windows(peak: u32, time: Duration) -> impl Iterator<Item = Window> {
    (0..WINDOWS).map(move |window| {
        let hour = (2 * window + 1) * 12 / WINDOWS;
        let wave = (1.0 - (TAU * (f64::from(hour) - QUIETEST_HOUR) / 24.0).cos()) / 2.0;
        let share = LOWEST_SHARE + (1.0 - LOWEST_SHARE) * wave;
        let arrivals = Arrivals { per_second: share * f64::from(peak), time: time / WINDOWS };
        Window { hour, share, arrivals }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_night_has_an_eighth_of_the_peak_and_the_windows_fill_the_time() {
        let day: Vec<Window> = windows(800, Duration::from_secs(6)).collect();
        let rates = |hours: &Range<u32>| -> Vec<f64> {
            let within = day.iter().filter(|window| hours.contains(&window.hour));
            within.map(|window| window.arrivals.per_second.round()).collect()
        };
        assert_eq!(rates(&PERIODS[0].1), [147.0, 100.0, 147.0]);
        assert_eq!(rates(&PERIODS[1].1), [753.0, 800.0, 753.0]);
        assert_eq!(day.iter().map(|window| window.arrivals.time).sum::<Duration>().as_secs(), 6);
    }
}

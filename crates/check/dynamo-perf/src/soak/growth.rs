//! Judges whether a series of samples keeps growing.
//!
//! The first quarter of a series is the warm-up. Each of the other three is reduced to one level. A
//! series grows if the level rises twice, and in all by more than a tolerance. A single rise is a
//! step to a new plateau.
//!
//! The level is normally the least sample, which neither a sawtooth nor a busy machine raises.

/// With fewer samples, a few disturbed ones would decide the level of a quarter.
pub(super) const SAMPLES_MIN: usize = 24;

/// Each of the two rises must be this share of the tolerance. Linear growth gives half of its total
/// to each, and quadratic growth three eighths to the first.
const RISE_SHARE_MIN: f64 = 0.25;

/// How the samples of a quarter are reduced to one level.
#[derive(Debug, Clone, Copy)]
pub(super) enum Level {
    /// The least sample. Neither the teeth of a sawtooth nor a busy machine can raise it.
    Floor,
    /// The mean, for work that comes in bursts.
    Mean,
}

/// How far a level may rise: by `amount`, plus `share` times the earlier level.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tolerance {
    pub(super) amount: f64,
    pub(super) share: f64,
}

impl Tolerance {
    pub(super) fn above(self, level: f64) -> f64 {
        self.amount + self.share * level
    }
}

/// The levels of the second, third and fourth quarter; none if there are too few samples.
pub(super) fn levels(samples: &[f64], level: Level) -> Option<[f64; 3]> {
    let count = samples.len();
    let of_quarter = |quarter: usize| {
        let part = &samples[count * quarter / 4..count * (quarter + 1) / 4];
        match level {
            Level::Floor => part.iter().copied().fold(f64::INFINITY, f64::min),
            Level::Mean => part.iter().sum::<f64>() / part.len() as f64,
        }
    };
    (count >= SAMPLES_MIN).then(|| [1, 2, 3].map(of_quarter))
}

/// Whether these levels rise twice, and in all by more than the tolerance.
pub(super) fn grows([first, second, third]: [f64; 3], tolerance: Tolerance) -> bool {
    let allowed = tolerance.above(first);
    third - first > allowed && (second - first).min(third - second) > allowed * RISE_SHARE_MIN
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const TOLERANCE: Tolerance = Tolerance { amount: 10.0, share: 0.0 };

    fn is_growing(samples: impl Iterator<Item = f64>, level: Level) -> bool {
        grows(levels(&samples.collect::<Vec<_>>(), level).unwrap(), TOLERANCE)
    }

    fn level() -> impl Strategy<Value = Level> {
        prop_oneof![Just(Level::Floor), Just(Level::Mean)]
    }

    /// One disturbance for each sample, within the tolerance.
    fn noise() -> impl Strategy<Value = Vec<f64>> {
        vec(0.0..TOLERANCE.amount, SAMPLES_MIN..200)
    }

    #[test]
    fn too_few_samples_get_no_verdict() {
        assert_eq!(levels(&[1.0; SAMPLES_MIN - 1], Level::Floor), None);
        assert_eq!(levels(&[1.0; SAMPLES_MIN], Level::Mean), Some([1.0; 3]));
    }

    #[test]
    fn the_tolerance_has_a_share_of_the_first_level() {
        let tolerance = Tolerance { amount: 10.0, share: 0.5 };
        assert!(!grows([100.0, 130.0, 160.0], tolerance));
        assert!(grows([100.0, 130.0, 161.0], tolerance));
    }

    proptest! {
        #[test]
        fn a_noisy_plateau_after_any_warm_up_does_not_grow(
            noise in noise(), warm_up in vec(0.0..1e9, 50), plateau in 0.0..1e6, level in level(),
        ) {
            let base = |at: usize| if at < noise.len() / 4 { warm_up[at] } else { plateau };
            let samples = noise.iter().enumerate().map(|(at, noise)| base(at) + noise);
            prop_assert!(!is_growing(samples, level));
        }

        #[test]
        fn one_step_of_any_height_does_not_grow(
            count in SAMPLES_MIN..200, step in 0..200_usize, height in 0.0..1e9,
        ) {
            let samples = (0..count).map(|at| if at < step { 0.0 } else { height });
            prop_assert!(!is_growing(samples, Level::Floor));
        }

        #[test]
        fn a_sawtooth_of_any_height_does_not_grow_if_each_quarter_has_a_tooth(
            noise in noise(), period in 1..50_usize, phase in 0..50_usize, slope in 0.0..1e6,
        ) {
            let period = period.min(noise.len() / 4);
            let tooth = |at: usize| ((at + phase) % period) as f64 * slope;
            let samples = noise.iter().enumerate().map(|(at, noise)| tooth(at) + noise);
            prop_assert!(!is_growing(samples, Level::Floor));
        }

        #[test]
        fn a_busy_machine_is_no_growth_if_each_quarter_has_a_calm_sample(
            delays in vec(0.0..1e9, SAMPLES_MIN..200), calm in 0..SAMPLES_MIN / 4,
        ) {
            let delay = |(at, delay)| if at % (SAMPLES_MIN / 4) == calm { 0.0 } else { delay };
            prop_assert!(!is_growing(delays.into_iter().enumerate().map(delay), Level::Floor));
        }

        #[test]
        fn linear_and_quadratic_growth_show_through_noise(
            noise in noise(), power in 1..=2, total in 100.0..1e9, base in 0.0..1e6, level in level(),
        ) {
            let grown = |at: usize| total * (at as f64 / noise.len() as f64).powi(power);
            let samples = noise.iter().enumerate().map(|(at, noise)| base + grown(at) + noise);
            prop_assert!(is_growing(samples, level));
        }

        #[test]
        fn growth_shows_beneath_a_sawtooth(
            teeth in 1..10_usize, period in 6..12_usize, slope in 0.0..1e6, power in 1..=2,
        ) {
            let count = 4 * teeth * period;
            let grown = |at: usize| 30.0 * (at as f64 / count as f64).powi(power);
            let samples = (0..count).map(|at| grown(at) + (at % period) as f64 * slope);
            prop_assert!(is_growing(samples, Level::Floor));
        }
    }
}

//! The value of `--keep` and `--full-every`.

use std::str::FromStr;
use std::time::Duration;

use crate::output;

/// A duration that is usually days or months long.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    pub(crate) duration: Duration,
    /// Whether it uses the unit `m`, which means months in other backup tools.
    is_ambiguous: bool,
}

impl Period {
    pub(crate) fn warn_if_ambiguous(self, option: &str) {
        if self.is_ambiguous {
            output::note(&format!(
                "warning: `m` in {option} means minutes, not months; write months as in `6months`, \
                 or minutes as in `6min` to avoid this warning"
            ));
        }
    }
}

impl FromStr for Period {
    type Err = humantime::DurationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // After hours, as in `1h30m`, it clearly means minutes.
        let units = text.split(|c: char| !c.is_alphabetic());
        let is_ambiguous = units.take_while(|unit| !unit.starts_with('h')).any(|unit| unit == "m");
        Ok(Self { duration: humantime::parse_duration(text)?, is_ambiguous })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_m_that_could_mean_months_is_ambiguous() {
        let is_ambiguous = |text: &str| text.parse::<Period>().unwrap().is_ambiguous;
        assert_eq!(["6m", "1y 6m", "2y5m7d3h"].map(is_ambiguous), [true; 3]);
        assert_eq!(["6min", "6months", "6M", "6ms", "1h30m"].map(is_ambiguous), [false; 5]);
    }
}

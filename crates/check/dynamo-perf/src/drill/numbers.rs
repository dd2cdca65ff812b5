//! Parses the numbers of the drills' options, and declares the options that set a load's rate.

use std::time::Duration;

/// How hard to load a cluster whose highest throughput the drill has measured.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct Pace {
    /// The load, as a share of the highest throughput.
    #[arg(long, default_value_t = 0.5, value_parser = positive)]
    load: f64,
    /// Operations per second, instead of --load.
    #[arg(long, value_parser = number)]
    rate: Option<f64>,
}

impl Pace {
    /// The operations per second to ask of a cluster that manages `highest`.
    pub(super) fn rate(self, highest: f64) -> f64 {
        rate_or(self.rate, highest * self.load)
    }
}

/// The network and the load of the drills that span sites.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct SiteLoad {
    /// The round trip between sites.
    #[arg(long, default_value = "40ms", value_parser = humantime::parse_duration)]
    pub(super) round_trip: Duration,
    /// Requests per second [default: 100 in each site for sites; 90 in each bucket for advise].
    #[arg(long, value_parser = number)]
    pub(super) rate: Option<f64>,
    /// Seconds of one measurement [default: 10 for sites; 70 for advise].
    #[arg(long, value_parser = positive)]
    pub(super) window: Option<f64>,
}

/// The value of a `--rate`, where zero also stands for the default. It is at least 1.
pub(super) fn rate_or(given: Option<f64>, default: f64) -> f64 {
    given.filter(|rate| *rate > 0.0).unwrap_or(default).max(1.0)
}

pub(super) fn number(text: &str) -> Result<f64, &'static str> {
    let number = text.parse().ok().filter(|number| (0.0..=1e7).contains(number));
    number.ok_or("expected a number from 0 to 10,000,000")
}

pub(super) fn positive(text: &str) -> Result<f64, &'static str> {
    Some(number(text)?).filter(|number| *number > 0.0).ok_or("expected a number above 0")
}

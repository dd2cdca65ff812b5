//! The command line of the soak.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{ValueEnum, value_parser};

use super::filling;
use super::life::Life;
use crate::console::name_of;

/// In a shorter run, the nodes are still warming up when they are judged.
const TIME_MIN: Duration = Duration::from_secs(60);
/// A longer run is more likely a typing error than a plan.
const TIME_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Which lives to run, and for how long.
#[derive(Debug, Clone, clap::Args)]
#[command(args_override_self = true)]
pub struct SoakOptions {
    /// The time of the steady lives, such as `2min` or `1h`. Pauses are extra, so the shortest run takes about 8 minutes.
    #[arg(long, default_value = "10min", value_parser = time)]
    pub(super) time: Duration,
    /// The lives to run, separated by commas; all by default.
    #[arg(long, value_delimiter = ',', value_parser = life_names())]
    lives: Vec<String>,
    /// Send requests this many times as often, and shorten the periods as much again.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=10))]
    pub(super) pace: u32,
    /// The size of the disk of `full-disk`, in MB. It lies in memory. From 8000 on, the node has the
    /// default settings.
    #[arg(long, default_value_t = 48, value_parser = value_parser!(u64).range(48..=64_000))]
    pub(super) disk_mb: u64,
    /// The size of the values of `full-disk`. From 4 KiB on, they cause little compaction.
    #[arg(long, default_value_t = 3600, value_parser = value_parser!(u32).range(1000..=1 << 20))]
    pub(super) value_bytes: u32,
    /// Run `dynamo-node` of any release from this directory instead of building it.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/release")]
    pub(super) binaries: PathBuf,
    /// Where the files of the clusters go.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/chaos")]
    pub dir: PathBuf,
    /// Keep the clusters' files and the samples even if the soak passes.
    #[arg(long)]
    pub keep: bool,
}

impl SoakOptions {
    /// The chosen steady lives, each once.
    pub(super) fn lives(&self) -> Vec<Life> {
        let all = Life::value_variants().iter().copied();
        all.filter(|life| self.includes(&name_of(*life))).collect()
    }

    pub(super) fn includes(&self, life: &str) -> bool {
        self.lives.is_empty() || self.names(life)
    }

    /// Whether the command line asks for this life by its name.
    pub(super) fn names(&self, life: &str) -> bool {
        self.lives.iter().any(|chosen| chosen == life)
    }
}

fn life_names() -> PossibleValuesParser {
    let steady = Life::value_variants().iter().filter_map(Life::to_possible_value);
    let filling = PossibleValue::new(filling::NAME).help("Puts fill a small disk, then deletes");
    steady.chain([filling]).into()
}

fn time(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if (TIME_MIN..=TIME_MAX).contains(&time) {
        Ok(time)
    } else {
        Err("choose a time between 1min and 30days".to_owned())
    }
}

//! The options of `grow` and `latency`, and the changes and loads that they stand for.

use std::fmt;
use std::time::Duration;

use clap::value_parser;
use dynamo_chaos::cluster::name;
use dynamo_checker::history::HostIndex;

use crate::drill::numbers::{Pace, number, positive};
use crate::drill::{DrillOptions, Step};

/// How many nodes the cluster begins with.
const MEMBERS: u8 = 3;

#[derive(Debug, Clone, clap::Args)]
pub(in crate::drill) struct GrowOptions {
    /// Bytes of a value.
    #[arg(long, default_value_t = 400)]
    size: usize,
    /// Seconds of one measurement [default: 3].
    #[arg(long, value_parser = positive)]
    window: Option<f64>,
    /// By which factor the 99th percentile may grow.
    #[arg(long, default_value_t = 1.5)]
    most: f64,
    /// Stop after this many changes.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..=3))]
    changes: u8,
    /// How long to wait for one change, in seconds.
    #[arg(long, default_value_t = 600.0, value_parser = number)]
    patience: f64,
}

#[derive(Debug, Clone, clap::Args)]
pub(in crate::drill) struct LatencyOptions {
    /// Bytes of a value.
    #[arg(long, default_value_t = 1024)]
    size: usize,
    /// Seconds of one measurement [default: 6].
    #[arg(long, value_parser = positive)]
    window: Option<f64>,
    /// By which factor the 99th percentile may grow.
    #[arg(long, default_value_t = 2.0)]
    most: f64,
    /// How often a node joins and leaves [default: 5].
    #[arg(long, value_parser = value_parser!(u8).range(1..=200))]
    rounds: Option<u8>,
    #[command(flatten)]
    pace: Pace,
}

/// What the drill does, and what it demands.
pub(in crate::drill) struct Script {
    pub(super) changes: Vec<Change>,
    pub(super) pressure: Pressure,
    /// Bytes of a value.
    pub(in crate::drill) size: usize,
    /// Seconds of one window.
    pub(in crate::drill) window: f64,
    pub(super) windows_before: usize,
    pub(super) windows_during_max: usize,
    /// By which factor the 99th percentile may grow.
    pub(in crate::drill) most: f64,
    /// The seconds within which a change must end.
    pub(super) settled_within: Option<f64>,
    /// How long the drill waits for the end of a change.
    pub(super) patience: Duration,
}

pub(super) struct Change {
    pub(super) step: Step,
    pub(super) node: HostIndex,
    /// The changes of one series are judged together, by their median.
    pub(super) series: String,
}

#[derive(Clone, Copy)]
pub(super) enum Pressure {
    /// One reader and four writers in closed loops.
    Saturated,
    /// An open loop of half gets and half updates.
    Paced(Pace),
}

impl GrowOptions {
    /// Two nodes join and one leaves, at full load.
    pub(in crate::drill) fn script(&self, options: &DrillOptions) -> Script {
        let change = |(step, node): (Step, u8)| {
            let node = HostIndex(node);
            Change { step, node, series: format!("{} of {}", step.name(), name(node)) }
        };
        let changes = [(Step::Join, 3), (Step::Join, 4), (Step::Leave, 1)];
        Script {
            changes: changes.into_iter().take(self.changes.into()).map(change).collect(),
            pressure: Pressure::Saturated,
            size: self.size,
            window: self.window.unwrap_or(options.sized(3.0, 0.5)),
            windows_before: options.sized(4, 1),
            windows_during_max: usize::MAX,
            most: self.most,
            settled_within: Some(30.0),
            patience: Duration::from_secs_f64(self.patience),
        }
    }
}

impl LatencyOptions {
    /// In each round a fourth node joins and leaves. It is a new one, because a node that has left
    /// cannot join again.
    pub(in crate::drill) fn script(&self, options: &DrillOptions) -> Script {
        let round = |round| {
            [Step::Join, Step::Leave].map(|step| Change {
                step,
                node: HostIndex(MEMBERS + round),
                series: format!("median {}", step.name()),
            })
        };
        Script {
            changes: (0..self.rounds.unwrap_or(options.sized(5, 1))).flat_map(round).collect(),
            pressure: Pressure::Paced(self.pace),
            size: self.size,
            window: self.window.unwrap_or(options.sized(6.0, 1.0)),
            windows_before: 1,
            windows_during_max: 1,
            most: self.most,
            settled_within: None,
            patience: Duration::from_secs(300),
        }
    }
}

impl Script {
    /// How many nodes the drill begins with, and how many it uses in all.
    pub(in crate::drill) fn nodes(&self) -> (u8, u8) {
        (MEMBERS, self.changes.iter().map(|change| change.node.0 + 1).fold(MEMBERS, u8::max))
    }
}

impl Pressure {
    /// The mix of the benchmark that writes the keys and warms the nodes up.
    pub(super) fn first_mix(self) -> &'static str {
        match self {
            Self::Saturated => "put",
            Self::Paced(_) => "a",
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.step.name(), name(self.node))
    }
}

//! Figure 6: how many nodes are out of balance, as the load rises and falls (Paper §6.2).
//!
//! The paper explains its imbalance at night by fewer popular keys. One day therefore has such
//! keys, and a second day has the same keys at every hour.

use std::time::Duration;

use anyhow::Result;
use dynamo_experiments::chart::{Axis, Chart, Line, Scale};
use dynamo_experiments::table::Table;
use dynamo_types::{Bucket, Durability, Profile};

use super::day::{self, PERIODS, Window};
use super::load::Load;
use super::testbed::{Testbed, growth};
use super::{Results, percent};

/// A node is out of balance if its load differs from the mean by this share or more (Paper §6.2).
const THRESHOLD: f64 = 0.15;
/// How many keys are popular at the peak. The paper does not say.
const POPULAR_AT_PEAK: u64 = 200;
const COUNTERS: [&str; 3] = [
    "dynamo_transport_frames_received_total",
    "dynamo_gets_coordinated_total",
    "dynamo_puts_coordinated_total",
];

/// Which keys the requests of a window use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// Each window has its own popular keys, whose number is proportional to the load.
    Popular,
    All,
}

/// The percentage of nodes that are out of balance in one window.
struct Imbalance {
    window: Window,
    keys: Keys,
    /// By the frames that a node receives from clients and peers.
    received: f64,
    /// By the requests that a node coordinates.
    coordinated: f64,
}

pub(super) async fn run(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let bucket = testbed.filled_bucket(Profile::Timestamp, Durability::Synced).await?;
    let mut measured = Vec::new();
    for (number, window) in (0..).zip(day::windows(testbed.options.peak, time / 2)) {
        let popular = (window.share * POPULAR_AT_PEAK as f64).round() as u64;
        for (keys, count) in [(Keys::Popular, popular), (Keys::All, testbed.options.keys)] {
            let first_key = number * POPULAR_AT_PEAK;
            measured.push(measure(testbed, &bucket, window, keys, (first_key, count)).await?);
        }
    }
    Ok(results(&measured))
}

async fn measure(
    testbed: &mut Testbed<'_>,
    bucket: &Bucket,
    window: Window,
    keys: Keys,
    (first_key, count): (u64, u64),
) -> Result<Imbalance> {
    let load = Load { first_key, ..Load::new(bucket, testbed.workload(count)) };
    let before = testbed.counters(COUNTERS).await?;
    load.measure(testbed, window.arrivals).await?;
    let nodes = growth(&before, &testbed.counters(COUNTERS).await?);
    let (received, coordinated): (Vec<f64>, Vec<f64>) =
        nodes.iter().map(|[frames, gets, puts]| (*frames, gets + puts)).unzip();
    let [received, coordinated] = [received, coordinated].map(|loads| out_of_balance(&loads));
    Ok(Imbalance { window, keys, received, coordinated })
}

/// The percentage of these loads that are out of balance.
fn out_of_balance(loads: &[f64]) -> f64 {
    let mean = loads.iter().sum::<f64>() / loads.len() as f64;
    let is_out = |load: &&f64| mean > 0.0 && (*load - mean).abs() >= THRESHOLD * mean;
    percent(loads.iter().filter(is_out).count() as f64, loads.len() as f64)
}

impl Keys {
    fn name(self) -> &'static str {
        match self {
            Self::Popular => "popular keys",
            Self::All => "all keys",
        }
    }
}

fn results(measured: &[Imbalance]) -> Results {
    let mut data = Table::new(&[
        "keys",
        "hour",
        "requests_per_second",
        "percent_by_frames_received",
        "percent_by_requests_coordinated",
    ]);
    for Imbalance { window, keys, received, coordinated } in measured {
        let figures = [window.hour.into(), window.arrivals.per_second, *received, *coordinated];
        let figures = figures.map(|figure| format!("{figure:.0}"));
        data.push(&[&[keys.name().to_owned()][..], &figures].concat());
    }
    let of = |keys| measured.iter().filter(move |imbalance| imbalance.keys == keys);
    let line = |name: &str, keys, y: fn(&Imbalance) -> f64| Line {
        name: name.to_owned(),
        points: of(keys).map(|imbalance| (imbalance.window.hour.into(), y(imbalance))).collect(),
    };
    let lines = vec![
        line("out of balance, popular keys", Keys::Popular, |imbalance| imbalance.received),
        line("out of balance, all keys", Keys::All, |imbalance| imbalance.received),
        line("load", Keys::All, |imbalance| 100.0 * imbalance.window.share),
    ];
    let y = Axis::new("percent of the nodes, or of the peak load", Scale::Linear(0.0, 100.0));
    let chart = Chart { title: "Imbalance against load".to_owned(), x: day::axis(), y, lines };

    let row = |keys: Keys, by: &str, figure: fn(&Imbalance) -> f64| {
        let means = PERIODS.map(|(_, hours)| {
            let within = || of(keys).filter(|imbalance| hours.contains(&imbalance.window.hour));
            format!("{:.0}", within().map(figure).sum::<f64>() / within().count() as f64)
        });
        format!("{}, by {by}|{}", keys.name(), means.join("|"))
    };
    let mut summary = Vec::new();
    for keys in [Keys::Popular, Keys::All] {
        summary.push(row(keys, "frames received", |imbalance| imbalance.received));
        summary.push(row(keys, "requests coordinated", |imbalance| imbalance.coordinated));
    }
    summary.push("the paper|20|10".to_owned());
    Results { data, chart, heading: "% of nodes out of balance|night|peak|whole day", summary }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_out_of_balance_from_15_percent_above_or_below_the_mean() {
        assert_eq!(out_of_balance(&[86.0, 100.0, 100.0, 114.0]), 0.0);
        assert_eq!(out_of_balance(&[85.0, 100.0, 100.0, 115.0]), 50.0);
        assert_eq!(out_of_balance(&[70.0, 110.0, 110.0, 110.0]), 25.0);
        assert_eq!(out_of_balance(&[0.0, 0.0]), 0.0);
    }
}

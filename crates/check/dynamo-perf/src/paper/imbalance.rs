//! Figure 6: how many nodes are out of balance, as the load rises and falls (Paper §6.2).
//!
//! The paper explains its imbalance at night by fewer popular keys. One case has such keys, a second
//! has the same keys at every hour, and a third shows the effect of the client's choice of replicas.

use std::time::Duration;

use anyhow::Result;
use dynamo_experiments::chart::{Axis, Chart, Line, Scale};
use dynamo_experiments::table::Table;
use dynamo_types::{Bucket, Durability, Profile};

use super::day::{self, PERIODS, Window};
use super::load::Requests;
use super::testbed::{Testbed, growth};
use super::{Results, percent};

/// A node is out of balance if its load differs from the mean by this share or more (Paper §6.2).
const THRESHOLD: f64 = 0.15;
/// How many keys are popular at the peak. The paper does not say.
const POPULAR_AT_PEAK: f64 = 200.0;
const COUNTERS: [&str; 3] = [
    "dynamo_transport_frames_received_total",
    "dynamo_gets_coordinated_total",
    "dynamo_puts_coordinated_total",
];

/// A possible cause of imbalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    /// Requests go to any node. Each window has its own keys, whose number follows the load.
    PopularKeys,
    /// Requests go to any node, and use all keys.
    AllKeys,
    /// Requests go to the replica that the client chooses, and use all keys.
    ByTheRing,
}

const CASES: [Case; 3] = [Case::PopularKeys, Case::AllKeys, Case::ByTheRing];

impl Case {
    fn name(self) -> &'static str {
        match self {
            Self::PopularKeys => "popular keys at any node",
            Self::AllKeys => "all keys at any node",
            Self::ByTheRing => "all keys by the ring",
        }
    }
}

/// The percentage of nodes that are out of balance in one window.
struct Imbalance {
    window: Window,
    case: Case,
    /// By the frames that a node receives from clients and peers.
    received: f64,
    /// By the requests that a node coordinates.
    coordinated: f64,
}

pub(super) async fn run(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let bucket = testbed.filled_bucket(Profile::Timestamp, Durability::Synced).await?;
    let mut measured = Vec::new();
    for window in day::windows(testbed.options.peak, time / u32::try_from(CASES.len())?) {
        for case in CASES {
            measured.push(measure(testbed, &bucket, window, case).await?);
        }
    }
    Ok(results(&measured))
}

async fn measure(
    testbed: &mut Testbed<'_>,
    bucket: &Bucket,
    window: Window,
    case: Case,
) -> Result<Imbalance> {
    let (all, popular) = (testbed.options.keys, (window.share * POPULAR_AT_PEAK).round() as u64);
    let (keys, entrances) = match case {
        Case::PopularKeys => (popular, testbed.client.connected_nodes()),
        Case::AllKeys => (all, testbed.client.connected_nodes()),
        Case::ByTheRing => (all, Vec::new()),
    };
    let (workload, first_key) = (testbed.workload(keys), testbed.random.below(all));
    let load = Requests { bucket, workload, first_key, entrances: &entrances };
    let before = testbed.counters(COUNTERS).await?;
    load.measure(testbed, window.arrivals).await?;
    let nodes = growth(&before, &testbed.counters(COUNTERS).await?);
    let (received, coordinated): (Vec<f64>, Vec<f64>) =
        nodes.iter().map(|[frames, gets, puts]| (*frames, gets + puts)).unzip();
    let [received, coordinated] = [received, coordinated].map(|loads| out_of_balance(&loads));
    Ok(Imbalance { window, case, received, coordinated })
}

/// The percentage of these loads that are out of balance.
fn out_of_balance(loads: &[f64]) -> f64 {
    let mean = loads.iter().sum::<f64>() / loads.len() as f64;
    let is_out = |load: &&f64| mean > 0.0 && (*load - mean).abs() >= THRESHOLD * mean;
    percent(loads.iter().filter(is_out).count() as f64, loads.len() as f64)
}

fn results(measured: &[Imbalance]) -> Results {
    let mut data = Table::new(&[
        "case",
        "hour",
        "requests_per_second",
        "percent_by_frames_received",
        "percent_by_requests_coordinated",
    ]);
    for Imbalance { window, case, received, coordinated } in measured {
        let figures = [window.hour.into(), window.arrivals.per_second, *received, *coordinated];
        let figures = figures.map(|figure| format!("{figure:.0}"));
        data.push(&[&[case.name().to_owned()][..], &figures].concat());
    }
    let of = |case| measured.iter().filter(move |imbalance| imbalance.case == case);
    let line = |name: &str, case, y: fn(&Imbalance) -> f64| Line {
        name: name.to_owned(),
        points: of(case).map(|imbalance| (imbalance.window.hour.into(), y(imbalance))).collect(),
    };
    let mut lines = CASES.map(|case| line(case.name(), case, |one| one.received)).to_vec();
    lines.push(line("load, in percent of the peak", Case::AllKeys, |one| 100.0 * one.window.share));
    let y = Axis::new("percent of the nodes that are out of balance", Scale::Linear(0.0, 100.0));
    let chart = Chart { title: "Imbalance against load".to_owned(), x: day::axis(), y, lines };

    let row = |case: Case, by: &str, figure: fn(&Imbalance) -> f64| {
        let means = PERIODS.map(|(_, hours)| {
            let within = || of(case).filter(|imbalance| hours.contains(&imbalance.window.hour));
            format!("{:.0}", within().map(figure).sum::<f64>() / within().count() as f64)
        });
        format!("{}, by {by}|{}", case.name(), means.join("|"))
    };
    let mut summary = Vec::new();
    for case in CASES {
        summary.push(row(case, "frames received", |imbalance| imbalance.received));
        summary.push(row(case, "requests coordinated", |imbalance| imbalance.coordinated));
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

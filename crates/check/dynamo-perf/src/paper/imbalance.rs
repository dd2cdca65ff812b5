//! Figure 6: how many nodes are out of balance, as the load rises and falls (Paper §6.2).
//!
//! The paper explains its imbalance at night by fewer popular keys. One case has such keys, a second
//! has the same keys at every hour, and a third shows the effect of the client's choice of replicas.

use std::time::Duration;

use anyhow::Result;
use dynamo_types::{Durability, Profile};

use super::day::{self, PERIODS, Window};
use super::testbed::Testbed;
use super::{Results, percent};
use crate::chart::{self, Axis};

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
struct Case {
    name: &'static str,
    /// Whether each window has its own keys, whose number follows the load. Otherwise it has all keys.
    has_popular_keys: bool,
    /// Whether requests go to any node. Otherwise they go to the replica that the client chooses.
    goes_anywhere: bool,
}

const CASES: [Case; 3] = [
    Case { name: "popular keys at any node", has_popular_keys: true, goes_anywhere: true },
    Case { name: "all keys at any node", has_popular_keys: false, goes_anywhere: true },
    Case { name: "all keys by the ring", has_popular_keys: false, goes_anywhere: false },
];

/// The percentage of nodes that are out of balance in one window.
struct Imbalance {
    window: Window,
    case: &'static str,
    /// By the frames that a node receives from clients and peers.
    received: f64,
    /// By the requests that a node coordinates.
    coordinated: f64,
}

pub(super) async fn run(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let bucket = testbed.filled_bucket(Profile::Timestamp, Durability::Synced).await?;
    let mut measured = Vec::new();
    for window in day::windows(testbed.options.peak, time / u32::try_from(CASES.len())?) {
        for Case { name: case, has_popular_keys, goes_anywhere } in CASES {
            let popular = (window.share * POPULAR_AT_PEAK).round() as u64;
            let keys = if has_popular_keys { popular } else { testbed.options.keys };
            let entrances = if goes_anywhere { testbed.client.connected_nodes() } else { vec![] };
            let before = testbed.nodes.counters(COUNTERS).await?;
            testbed.measure(&bucket, window.arrivals, &entrances, Some(keys)).await?;
            let nodes = testbed.nodes.growth(COUNTERS, &before).await?;
            let (received, coordinated): (Vec<f64>, Vec<f64>) =
                nodes.iter().map(|[frames, gets, puts]| (*frames, gets + puts)).unzip();
            let [received, coordinated] = [received, coordinated].map(|it| out_of_balance(&it));
            measured.push(Imbalance { window, case, received, coordinated });
        }
    }
    Ok(results(&measured))
}

/// The percentage of these loads that are out of balance.
fn out_of_balance(loads: &[f64]) -> f64 {
    let mean = loads.iter().sum::<f64>() / loads.len() as f64;
    let is_out = |load: &&f64| mean > 0.0 && (*load - mean).abs() >= THRESHOLD * mean;
    percent(loads.iter().filter(is_out).count() as f64, loads.len() as f64)
}

fn results(measured: &[Imbalance]) -> Results {
    let percentages = "percent_by_frames_received,percent_by_requests_coordinated";
    let mut data = vec![format!("case,hour,requests_per_second,{percentages}")];
    for Imbalance { window, case, received, coordinated } in measured {
        let (hour, rate) = (window.hour, window.arrivals.per_second);
        data.push(format!("{case},{hour},{rate:.0},{received:.0},{coordinated:.0}"));
    }
    let of = |case| measured.iter().filter(move |imbalance| imbalance.case == case);
    let line = |name: &str, case, y: fn(&Imbalance) -> f64| {
        (name.to_owned(), of(case).map(|one| (one.window.hour.into(), y(one))).collect())
    };
    let mut lines = CASES.map(|case| line(case.name, case.name, |one| one.received)).to_vec();
    lines.push(line("load, in percent of the peak", CASES[0].name, |one| 100.0 * one.window.share));
    let y = Axis::Linear("percent of the nodes that are out of balance", 0.0, 100.0);

    let row = |case, by: &str, figure: fn(&Imbalance) -> f64| {
        let means = PERIODS.map(|(_, hours)| {
            let within = || of(case).filter(|imbalance| hours.contains(&imbalance.window.hour));
            format!("{:.0}", within().map(figure).sum::<f64>() / within().count() as f64)
        });
        format!("{case}, by {by}|{}", means.join("|"))
    };
    let mut summary = vec!["% of nodes out of balance|night|peak|whole day".to_owned()];
    for case in CASES {
        summary.push(row(case.name, "frames received", |imbalance| imbalance.received));
        summary.push(row(case.name, "requests coordinated", |imbalance| imbalance.coordinated));
    }
    summary.push("the paper|20|10".to_owned());
    Results { data, chart: chart::lines("Imbalance against load", day::AXIS, y, &lines), summary }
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

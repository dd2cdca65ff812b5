//! Table 2: requests to any node against those of a client that knows the ring (Paper §6.4).
//!
//! Both routes use the native client, so only the choice of the node differs.

use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_types::{Durability, NodeId, Profile};

use super::testbed::Testbed;
use super::{Results, latency_axis, percent};
use crate::callers::Arrivals;
use crate::chart::{self, Axis};
use crate::tally::Latencies;

/// How often the routes take turns, so that whatever else the machine does disturbs both alike.
const TURNS: u32 = 10;
const COUNTERS: [&str; 2] = ["dynamo_puts_forwarded_total", "process_cpu_seconds_total"];
/// The points of the chart: the percentage of requests that are slower.
const SLOWER: [f64; 9] = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 50.0];

#[derive(Default)]
struct Route {
    name: &'static str,
    /// The paper's mean and 99.9th percentile in milliseconds, of gets and of puts.
    paper: [(f64, f64); 2],
    /// See [`Testbed::measure`].
    entrances: Vec<NodeId>,
    gets: Latencies,
    puts: Latencies,
    forwarded_puts: f64,
    cpu_seconds: f64,
}

pub(super) async fn run(testbed: &mut Testbed<'_>, time: Duration) -> Result<Results> {
    let bucket = testbed.filled_bucket(Profile::Timestamp, Durability::Synced).await?;
    let route = |name, paper, entrances| Route { name, paper, entrances, ..Route::default() };
    let mut routes = [
        route("any node", [(3.9, 68.9), (4.02, 68.5)], testbed.client.connected_nodes()),
        route("by the ring", [(1.55, 30.4), (1.9, 30.4)], Vec::new()),
    ];
    // About the mean load of a day.
    let per_second = f64::from(testbed.options.peak) / 2.0;
    let arrivals = Arrivals { per_second, time: time / (2 * TURNS) };
    for _ in 0..TURNS {
        for route in &mut routes {
            let before = testbed.nodes.counters(COUNTERS).await?;
            let tally = testbed.measure(&bucket, arrivals, &route.entrances, None).await?;
            route.gets = Latencies::sum([&route.gets, &tally.gets]);
            route.puts = Latencies::sum([&route.puts, &tally.puts]);
            for [forwarded, cpu] in testbed.nodes.growth(COUNTERS, &before).await? {
                route.forwarded_puts += forwarded;
                route.cpu_seconds += cpu;
            }
        }
    }
    ensure!(routes[0].forwarded_puts > 0.0, "no put was forwarded, so the routes did not differ");
    Ok(results(&routes))
}

fn results(routes: &[Route]) -> Results {
    let of_route = "percent_of_puts_forwarded,node_cpu_us_per_request";
    let mut data = vec![format!("route,operation,{},{of_route}", Latencies::COLUMNS)];
    let mut summary = vec!["milliseconds|mean|p99.9|the paper's mean|p99.9".to_owned()];
    let mut lines = Vec::new();
    for Route { name, paper, gets, puts, forwarded_puts, cpu_seconds, .. } in routes {
        let forwarded = percent(*forwarded_puts, puts.count() as f64);
        let cpu = cpu_seconds * 1e6 / (gets.count() + puts.count()) as f64;
        for (operation, sample, (mean, p999)) in [("get", gets, paper[0]), ("put", puts, paper[1])]
        {
            data.push(format!("{name},{operation},{},{forwarded:.0},{cpu:.0}", sample.cells()));
            let points =
                SLOWER.map(|slower| (slower, sample.quantile_ms((100.0 - slower) / 100.0)));
            lines.push((format!("{operation}s, {name}"), points.into()));
            let (our_mean, our_p999) = (sample.mean_ms(), sample.quantile_ms(0.999));
            summary.push(format!("{operation}, {name}|{our_mean:.2}|{our_p999:.2}|{mean}|{p999}"));
        }
    }
    let title = "Any node against a client that knows the ring";
    let x = Axis::Logarithmic("percent of the requests that are slower", 0.1, 100.0);
    Results { data, chart: chart::lines(title, x, latency_axis(&lines), &lines), summary }
}

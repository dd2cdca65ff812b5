//! Table 2: requests to any node against those of a client that knows the ring (Paper §6.4).
//!
//! Both routes use the native client, so only the choice of the node differs.

use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_experiments::chart::{Axis, Chart, Line, Scale};
use dynamo_experiments::table::Table;
use dynamo_types::{Durability, NodeId, Profile};

use super::load::{Arrivals, Latencies, Requests, Sample};
use super::testbed::{Testbed, growth};
use super::{Results, latency_axis, percent};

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
    /// See [`Requests::entrances`].
    entrances: Vec<NodeId>,
    latencies: Latencies,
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
            let workload = testbed.workload(testbed.options.keys);
            let load = Requests { entrances: &route.entrances, ..Requests::new(&bucket, workload) };
            let before = testbed.counters(COUNTERS).await?;
            route.latencies.add(&load.measure(testbed, arrivals).await?);
            for [forwarded, cpu] in growth(&before, &testbed.counters(COUNTERS).await?) {
                route.forwarded_puts += forwarded;
                route.cpu_seconds += cpu;
            }
        }
    }
    ensure!(routes[0].forwarded_puts > 0.0, "no put was forwarded, so the routes did not differ");
    Ok(results(&routes))
}

fn results(routes: &[Route]) -> Results {
    let of_route = ["percent_of_puts_forwarded", "node_cpu_us_per_request"];
    let mut data = Table::new(&[&["route", "operation"][..], &Sample::COLUMNS, &of_route].concat());
    let (mut lines, mut summary) = (Vec::new(), Vec::new());
    for Route { name, paper, latencies, forwarded_puts, cpu_seconds, .. } in routes {
        let (gets, puts) = (latencies.gets.count() as f64, latencies.puts.count() as f64);
        let of_route = [percent(*forwarded_puts, puts), cpu_seconds * 1e6 / (gets + puts)];
        let of_route = of_route.map(|figure| format!("{figure:.0}"));
        for ((operation, sample), (mean, p999)) in latencies.named().into_iter().zip(paper) {
            let labels = [*name, operation].map(str::to_owned);
            data.push(&[&labels[..], &sample.cells(), &of_route].concat());
            let points = SLOWER.map(|slower| (slower, sample.percentile_ms(100.0 - slower))).into();
            lines.push(Line { name: format!("{operation}s, {name}"), points });
            let (our_mean, our_p999) = (sample.mean_ms(), sample.percentile_ms(99.9));
            summary.push(format!("{operation}, {name}|{our_mean:.2}|{our_p999:.2}|{mean}|{p999}"));
        }
    }
    let chart = Chart {
        title: "Any node against a client that knows the ring".to_owned(),
        x: Axis::new("percent of the requests that are slower", Scale::Logarithmic(0.1, 100.0)),
        y: latency_axis(&lines),
        lines,
    };
    Results { data, chart, heading: "milliseconds|mean|p99.9|the paper's mean|p99.9", summary }
}

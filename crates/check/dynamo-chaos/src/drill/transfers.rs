//! The drills that measure what transfers cost requests: `grow` and `latency`.
//!
//! The load is the `dynamo bench` beside the nodes' program, so that any release can be measured. It
//! runs in windows, each with its own 99th percentile, and shares the processors with the nodes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_checker::history::HostIndex;
use dynamo_simulator::random::Stream;
use serde::Deserialize;

use super::console::table;
use super::{Drill, DrillOptions, FIRST, Step, percentile, say};
use crate::clock;
use crate::cluster::name;

/// The changes of `grow`.
const STEPS: [(Step, HostIndex); 3] =
    [(Step::Join, HostIndex(3)), (Step::Join, HostIndex(4)), (Step::Leave, HostIndex(1))];
/// How many windows `grow` measures before each change.
const WINDOWS_BEFORE: usize = 4;
/// The seconds within which `grow` demands that a change ends.
const SETTLED_WITHIN: f64 = 30.0;
/// How long one run of `dynamo bench` may take. The first one also writes all keys.
const BENCH_WITHIN: Duration = Duration::from_secs(600);
/// The operations, as `dynamo bench` names them.
const CLASSES: [&str; 2] = ["read", "update"];

/// What `dynamo bench --json` prints.
#[derive(Deserialize)]
struct Window {
    throughput: f64,
    errors: BTreeMap<String, u64>,
    latencies: BTreeMap<String, BTreeMap<String, f64>>,
    /// How busy the processors were, in percent.
    #[serde(skip)]
    busy: f64,
}

impl Window {
    /// In milliseconds. Without any successful request it is not a number, which meets no bound.
    fn p99(&self, class: &str) -> f64 {
        let micros = self.latencies.get(class).and_then(|figures| figures.get("p99_us"));
        micros.map_or(f64::NAN, |micros| micros / 1000.0)
    }
}

/// `grow`: one reader and four writers run in closed loops while two nodes join and one leaves.
pub(super) async fn at_full_load(drill: &mut Drill<'_>) -> Result<()> {
    let DrillOptions { window, changes, patience, seed, .. } = *drill.options;
    bench(drill, "--mix put --warm-up 1s --duration 1s").await?;
    let mut random = Stream::new(seed, "windows");
    let mut load = async |drill: &Drill<'_>| {
        let times = format!("--no-load --warm-up 100ms --duration {:.0}ms", window * 1000.0);
        // With one seed, all windows would use the same keys.
        let gets = format!("--mix get --clients 1 {times} --seed {}", random.bits());
        let puts = format!("--mix put --clients 4 {times} --seed {}", random.bits());
        tokio::try_join!(bench(drill, &gets), bench(drill, &puts)).map(<[Window; 2]>::from)
    };
    for (step, node) in STEPS.into_iter().take(changes.into()) {
        if step == Step::Join {
            drill.start_joining(&[node]).await?;
        }
        let (mut before, mut during, has_ended) = (Vec::new(), Vec::new(), Cell::new(false));
        for _ in 0..WINDOWS_BEFORE {
            before.push(load(drill).await?);
        }
        let change = async {
            let began = clock::now();
            drill.commit(FIRST, step, &[node]).await?;
            let deadline = began + Duration::from_secs_f64(patience);
            let check = async || drill.check_ended(step, &[node]).await;
            drill.cluster.retry(deadline, Duration::from_millis(500), check).await?;
            has_ended.set(true);
            anyhow::Ok(clock::seconds_since(began))
        };
        let measure = async {
            while !has_ended.get() {
                during.push(load(drill).await?);
            }
            Ok(())
        };
        let (took, ()) = tokio::try_join!(change, measure)?;
        drill.finish(step, &[node]).await?;
        say!("{} of {}: settled after {took:.1} s", step.name(), name(node));
        drill.demand(took <= SETTLED_WITHIN, &format!("that is more than {SETTLED_WITHIN} s"));
        demand_no_errors(drill, before.iter().chain(&during).flatten());
        // The last window outlasts the change, so it would flatter the result.
        during.truncate(during.len().max(2) - 1);
        compare(drill, [&before, &during]);
    }
    Ok(())
}

/// Compares the median of the windows during a change with that of the windows before it.
fn compare(drill: &mut Drill<'_>, phases: [&[[Window; 2]]; 2]) {
    let mut rows = Vec::new();
    for (index, class) in CLASSES.into_iter().enumerate() {
        let [(rate_before, before, worst_before), (rate, during, worst)] = phases.map(|phase| {
            let p99s = || phase.iter().map(|windows| windows[index].p99(class));
            let sum: f64 = phase.iter().map(|windows| windows[index].throughput).sum();
            (sum / phase.len() as f64, percentile(p99s(), 0.5), percentile(p99s(), 1.0))
        });
        let ratio = during / before;
        rows.push(format!(
            "{class}|{rate_before:.0}|{rate:.0}|{before:.2}|{during:.2}|{ratio:.2}|\
             {worst_before:.2}|{worst:.2}"
        ));
        demand_ratio(drill, class, ratio);
    }
    table("|requests/s before|during|p99 ms before|during|ratio|worst window before|during", &rows);
}

/// `latency`: in each round a fourth node joins and leaves, under an open loop.
pub(super) async fn at_part_load(drill: &mut Drill<'_>) -> Result<()> {
    bench(drill, "--mix a --warm-up 1s --duration 1s").await?;
    let (mut joins, mut leaves, mut rows) = (Vec::new(), Vec::new(), Vec::new());
    let (members, total) = drill.options.nodes();
    for node in (members..total).map(HostIndex) {
        drill.start_joining(&[node]).await?;
        joins.push(before_and_during(drill, Step::Join, node).await?);
        leaves.push(before_and_during(drill, Step::Leave, node).await?);
    }
    for (step, rounds) in [("join", joins), ("leave", leaves)] {
        for class in CLASSES {
            let p99s = rounds.iter().map(|[before, during]| (before.p99(class), during.p99(class)));
            for (before, during) in p99s.clone() {
                rows.push(format!("{step}|{class}|{before:.2}|{during:.2}|{:.2}", during / before));
            }
            let median = percentile(p99s.map(|(before, during)| during / before), 0.5);
            rows.push(format!("{step}|{class}||||{median:.2}"));
            demand_ratio(drill, class, median);
        }
    }
    table("change|of|p99 ms before|during|ratio|median of the ratios", &rows);
    Ok(())
}

/// Makes one change, and measures one window before its commit and one after it.
async fn before_and_during(
    drill: &mut Drill<'_>,
    step: Step,
    node: HostIndex,
) -> Result<[Window; 2]> {
    // On a shared machine, the highest throughput changes by half within minutes.
    let highest = bench(drill, "--mix a --no-load --warm-up 1s --duration 4s").await?.throughput;
    let (rate, millis) = (drill.options.rate(highest), drill.options.window * 1000.0);
    let load = format!("--mix a --no-load --warm-up 1s --duration {millis:.0}ms --rate {rate:.0}");
    let before = bench(drill, &load).await?;
    let copies = drill.commit(FIRST, step, &[node]).await?.copies_moved;
    let committed = clock::now();
    let during = bench(drill, &load).await?;
    let check = async || drill.check_ended(step, &[node]).await;
    let remark = if check().await.is_ok() { "; the change ended before the load" } else { "" };
    drill.wait(300, check).await?;
    let (what, took) = (step.name(), clock::seconds_since(committed));
    say!(
        "{what}: {copies} copies in {took:.0} s at {rate:.0} of {highest:.0} operations/s{remark}"
    );
    for (when, window) in [("before", &before), ("during", &during)] {
        say!(
            "  {when}: p99 of gets {:.2} ms, processors {:.0} % busy",
            window.p99("read"),
            window.busy
        );
    }
    drill.finish(step, &[node]).await?;
    demand_no_errors(drill, [&before, &during]);
    Ok([before, during])
}

fn demand_ratio(drill: &mut Drill<'_>, class: &str, ratio: f64) {
    let most = drill.options.most;
    drill.demand(
        ratio <= most,
        &format!("the p99 of {class}s grew {ratio:.2} times; --most is {most}"),
    );
}

fn demand_no_errors<'a>(drill: &mut Drill<'_>, windows: impl IntoIterator<Item = &'a Window>) {
    for Window { errors, .. } in windows {
        drill.demand(errors.is_empty(), &format!("requests failed: {errors:?}"));
    }
}

/// Runs `dynamo bench` on the drill's keys. `options` are separated by spaces.
async fn bench(drill: &Drill<'_>, options: &str) -> Result<Window> {
    let (keys, size) = (drill.options.keys(), drill.options.size);
    let line = format!("bench --json --distribution uniform --records {keys} --value-bytes {size}");
    let arguments: Vec<&str> = line.split(' ').chain(options.split(' ')).collect();
    let command = drill.options.binaries.join("dynamo");
    let (idle_before, all_before) = processor_ticks()?;
    let output = drill.cluster.run_command(&command, FIRST, &arguments, BENCH_WITHIN).await?;
    let (idle, all) = processor_ticks()?;
    let window =
        serde_json::from_str(&output).context("cannot read the report of `dynamo bench`")?;
    Ok(Window { busy: 100.0 * (1.0 - (idle - idle_before) / (all - all_before)), ..window })
}

/// The idle ticks and all ticks of all processors since the machine started.
fn processor_ticks() -> Result<(f64, f64)> {
    let text = std::fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    let ticks = text.split_whitespace().skip(1).take(8).map(str::parse);
    let ticks: Vec<f64> = ticks.collect::<Result<_, _>>()?;
    // The fourth and fifth numbers are `idle` and `iowait` of proc_stat(5).
    Ok((ticks.iter().skip(3).take(2).sum(), ticks.iter().sum()))
}

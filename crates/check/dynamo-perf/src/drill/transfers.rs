//! Measures what transfers cost requests. `grow` and `latency` are two scripts for this drill.
//!
//! The load is `dynamo bench`. It runs in windows, each with its own 99th percentile, and shares the
//! processors with the nodes.
//!
//! No request may fail. In `grow`, each change must settle within 30 s, and the p99 may grow at most
//! 1.5 times. That margin is small, because the minimum transfer rate applies to each node, and up to
//! five nodes share the processors. In `latency`, the median p99 may at most double.

mod scripts;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use dynamo_chaos::clock;
use dynamo_checker::random::Stream;
use futures_util::future::try_join_all;

use super::command::BenchReport;
use super::machine::Ticks;
use super::{Drill, FIRST, Step, percentile, say};
use crate::console::table;

pub(super) use scripts::{GrowOptions, LatencyOptions, Script};

use scripts::{Change, Pressure};

/// The operations, as `dynamo bench` names them.
const CLASSES: [&str; 2] = ["read", "update"];

/// The reports of the benchmarks that ran side by side.
struct Window {
    reports: Vec<BenchReport>,
    busy_percent: f64,
}

/// The windows before one change, and those during it.
struct Measured<'a> {
    change: &'a Change,
    phases: [Vec<Window>; 2],
}

impl Window {
    /// The requests per second, and their p99 in milliseconds. Without any successful request the
    /// p99 is not a number, which meets no bound.
    fn figures(&self, class: &str) -> (f64, f64) {
        let figures = self.reports.iter().find_map(|report| {
            let latencies = report.latencies.get(class)?;
            Some((latencies.get("count")? / report.seconds, latencies.get("p99_us")? / 1000.0))
        });
        figures.unwrap_or((0.0, f64::NAN))
    }
}

pub(super) async fn run(drill: &mut Drill<'_>, script: &Script) -> Result<()> {
    let (mix, second) =
        (drill.mix(script.pressure.first_mix()), drill.options.sized("1s", "100ms"));
    bench(drill, script, &format!("{mix} --warm-up {second} --duration {second}")).await?;
    let mut random = Stream::new(drill.options.seed, "windows");
    let mut measured = Vec::new();
    for change in &script.changes {
        measured.push(measure(drill, script, change, &mut random).await?);
    }
    compare(drill, script, &measured);
    Ok(())
}

/// Makes one change under load.
async fn measure<'a>(
    drill: &mut Drill<'_>,
    script: &Script,
    change: &'a Change,
    random: &mut Stream,
) -> Result<Measured<'a>> {
    let (step, nodes) = (change.step, &[change.node]);
    if step == Step::Join {
        drill.start_joining(nodes).await?;
    }
    let loads = loads(drill, script).await?;
    let (mut before, mut during, has_ended) = (Vec::new(), Vec::new(), Cell::new(false));
    for _ in 0..script.windows_before {
        before.push(window(drill, script, &loads, random).await?);
    }

    let began = clock::now();
    let copies = drill.commit(FIRST, step, nodes).await?.copies_moved;
    let settle = async {
        let check = async || drill.check_ended(step, nodes).await;
        drill.cluster.retry(began + script.patience, Duration::from_millis(500), check).await?;
        has_ended.set(true);
        anyhow::Ok(clock::seconds_since(began))
    };
    let load = async {
        while during.is_empty() || (!has_ended.get() && during.len() < script.windows_during_max) {
            during.push(window(drill, script, &loads, random).await?);
        }
        Ok(has_ended.get())
    };
    let (took, has_outlasted) = tokio::try_join!(settle, load)?;
    drill.finish(step, nodes).await?;

    say!("{change}: {copies} copies settled after {took:.1} s");
    if let Some(most) = script.settled_within {
        drill.demand_speed(took <= most, &format!("that is more than {most} s"));
    }
    for BenchReport { errors, .. } in
        before.iter().chain(&during).flat_map(|window| &window.reports)
    {
        drill.demand(errors.is_empty(), &format!("requests failed: {errors:?}"));
    }
    // A window that outlasts the change flatters the result.
    match during.len() {
        _ if !has_outlasted => {}
        1 => say!("the change ended before its only window"),
        windows => during.truncate(windows - 1),
    }
    Ok(Measured { change, phases: [before, during] })
}

/// The options of each benchmark that runs in a window.
async fn loads(drill: &Drill<'_>, script: &Script) -> Result<Vec<String>> {
    let Pressure::Paced(pace) = script.pressure else {
        let closed = |callers| format!("{callers} --warm-up 100ms");
        return Ok(["--mix get --clients 1", "--mix put --clients 4"].map(closed).into());
    };
    // On a shared machine, the highest throughput changes by half within minutes.
    let (warm_up, time) = drill.options.sized(("1s", "4s"), ("100ms", "400ms"));
    let mix = format!("{} --warm-up {warm_up}", drill.mix("a"));
    let full_speed = format!("{mix} --no-load --duration {time}");
    let highest = bench(drill, script, &full_speed).await?.throughput;
    let rate = pace.rate(highest);
    say!("the load is {rate:.0} of {highest:.0} operations/s");
    Ok(vec![format!("{mix} --rate {rate:.0}")])
}

async fn window(
    drill: &Drill<'_>,
    script: &Script,
    loads: &[String],
    random: &mut Stream,
) -> Result<Window> {
    let (millis, ticks) = (script.window * 1000.0, Ticks::now()?);
    let benchmarks = loads.iter().map(|load| {
        // With one seed, all windows would use the same keys.
        let options = format!("{load} --no-load --duration {millis:.0}ms --seed {}", random.bits());
        async move { bench(drill, script, &options).await }
    });
    Ok(Window { reports: try_join_all(benchmarks).await?, busy_percent: ticks.busy_since()? })
}

/// Runs `dynamo bench` on the drill's keys. `options` are separated by spaces.
async fn bench(drill: &Drill<'_>, script: &Script, options: &str) -> Result<BenchReport> {
    let (keys, size) = (drill.options.keys(), script.size);
    drill.bench(&format!("--records {keys} --value-bytes {size} {options}")).await
}

/// Compares the median of the windows during each change with that of the windows before it. Then
/// judges the median of these ratios in each series.
fn compare(drill: &mut Drill<'_>, script: &Script, measured: &[Measured<'_>]) {
    let (mut rows, mut ratios) = (Vec::new(), BTreeMap::<_, Vec<f64>>::new());
    for Measured { change, phases } in measured {
        let [busy_before, busy] = phases
            .each_ref()
            .map(|windows| percentile(windows.iter().map(|window| window.busy_percent), 0.5));
        for class in CLASSES {
            let [(rate_before, before, worst_before), (rate, during, worst)] =
                phases.each_ref().map(|windows| summary(windows, class));
            let ratio = during / before;
            ratios.entry((&change.series, class)).or_default().push(ratio);
            rows.push(format!(
                "{change}|{class}|{rate_before:.0}|{rate:.0}|{before:.2}|{during:.2}|{ratio:.2}|\
                 {worst_before:.2}|{worst:.2}|{busy_before:.0}|{busy:.0}"
            ));
        }
    }
    let heading = "change|of|requests/s before|during|p99 ms before|during|ratio|\
                   worst window before|during|% busy before|during";
    table(heading, &rows);
    for ((series, class), ratios) in ratios {
        let (median, most) = (percentile(ratios.into_iter(), 0.5), script.most);
        say!("{series}: the p99 of {class}s grew {median:.2} times");
        drill.demand_speed(median <= most, &format!("--most is {most}"));
    }
}

/// The mean requests per second, the median p99 and the worst p99 of these windows.
fn summary(windows: &[Window], class: &str) -> (f64, f64, f64) {
    let (rates, p99s): (Vec<f64>, Vec<f64>) = windows.iter().map(|it| it.figures(class)).unzip();
    let [median, worst] = [0.5, 1.0].map(|share| percentile(p99s.iter().copied(), share));
    (rates.iter().sum::<f64>() / rates.len() as f64, median, worst)
}

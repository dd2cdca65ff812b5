//! The paper's experiments on real nodes (Paper §6.1 to §6.4).
//!
//! Each experiment gets a new cluster with the default settings. It prints its figures beside the
//! paper's, and writes a CSV file and a chart. `docs/paper/README.md` has the results.
//!
//! # Map, in reading order
//! - `options`: the command line. `testbed`: a cluster and its client.
//! - `load`: the requests and their latencies. `day`: how the load rises and falls.
//! - The experiments: `latency` (Figures 4 and 5), `imbalance` (Figure 6), `versions` (§6.3) and
//!   `routing` (Table 2).

mod day;
mod imbalance;
mod latency;
mod load;
mod options;
mod routing;
mod testbed;
mod versions;

use std::path::Path;

use anyhow::{Context as _, Result};
use dynamo_experiments::chart::{Axis, Chart, Line, Scale};
use dynamo_experiments::table::Table;

use crate::console::{say, table};

pub use options::PaperOptions;

use options::Experiment;
use testbed::Testbed;

/// Runs the chosen experiments on clusters in `directory`.
///
/// # Errors
/// If an experiment cannot run to its end. Its earlier results then stay as they are.
pub async fn run(options: &PaperOptions, directory: &Path) -> Result<()> {
    fs_err::create_dir_all(&options.out)?;
    for experiment in options.experiments() {
        let (name, time) = (experiment.name(), options.time(experiment));
        say!("{name}: {} nodes, {time:?}, a peak of {} requests/s", options.nodes, options.peak);
        let measured = Box::pin(measure(options, experiment, directory)).await;
        let results = measured.with_context(|| format!("the experiment `{name}` failed"))?;
        results.data.write(&options.out.join(format!("{name}.csv")))?;
        results.chart.write(&options.out.join(format!("{name}.svg")))?;
        table(results.heading, &results.summary);
    }
    say!("data and charts are in {}", options.out.display());
    Ok(())
}

/// What an experiment has found.
struct Results {
    data: Table,
    chart: Chart,
    /// The heading and the rows of a table for the terminal, with `|` between the cells.
    heading: &'static str,
    summary: Vec<String>,
}

async fn measure(
    options: &PaperOptions,
    experiment: Experiment,
    directory: &Path,
) -> Result<Results> {
    let mut testbed = Testbed::start(options, directory).await?;
    let time = options.time(experiment);
    let results = match experiment {
        Experiment::Day => latency::over_a_day(&mut testbed, time).await,
        Experiment::Buffering => latency::with_buffering(&mut testbed, time).await,
        Experiment::Imbalance => imbalance::run(&mut testbed, time).await,
        Experiment::Versions => versions::run(&mut testbed, time).await,
        Experiment::Routing => routing::run(&mut testbed, time).await,
    };
    // A node that has ended or panicked explains any other failure.
    testbed.cluster.conclude(Ok(()))?;
    drop(testbed);
    fs_err::remove_dir_all(directory)?;
    results
}

/// A logarithmic axis of milliseconds, between the powers of ten that enclose these lines.
fn latency_axis(lines: &[Line]) -> Axis {
    let points = lines.iter().flat_map(|line| &line.points);
    let powers = points.filter(|(_, ms)| *ms > 0.0).map(|(_, ms)| ms.log10());
    let (low, high) =
        powers.fold((0.0, 1.0), |(low, high), power| (power.min(low), power.max(high)));
    Axis::new("milliseconds", Scale::Logarithmic(10f64.powf(low.floor()), 10f64.powf(high.ceil())))
}

/// `part` in percent of `whole`; zero if the whole is zero.
fn percent(part: f64, whole: f64) -> f64 {
    if whole == 0.0 { 0.0 } else { 100.0 * part / whole }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_of_latencies_encloses_every_point_and_ignores_empty_windows() {
        let scale = |values: &[f64]| {
            let points = values.iter().map(|ms| (0.0, *ms)).collect();
            latency_axis(&[Line { name: String::new(), points }]).scale
        };
        assert_eq!(scale(&[0.4, 0.0, 120.0]), Scale::Logarithmic(0.1, 1000.0));
        assert_eq!(scale(&[]), Scale::Logarithmic(1.0, 10.0));
    }
}

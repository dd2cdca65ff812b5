//! The paper's experiments (Paper §6.1 to §6.4). Each writes its data as CSV, and its charts as SVG.
//! `docs/paper/README.md` has the results.
//!
//! # On real nodes
//! Each experiment gets a new cluster with the default settings, and prints its figures with the paper's.
//! - `testbed`: a cluster and its loads. `day`: how the load rises and falls.
//! - `latency` (Figures 4 and 5), `imbalance` (Figure 6), `versions` (§6.3) and `routing` (Table 2).
//!
//! # On models
//! The same seed gives the same files. What must always hold is not here: the crates test their own laws.
//! - [`load_balance`]: Figure 8, the paper's three `strategies` compared with this project's placement.
//! - [`placement`]: balance, movement and planning time from 3 to 1,000 nodes.
//! - [`gossip`]: how fast a change of the members spreads.

mod day;
pub mod gossip;
mod imbalance;
mod latency;
pub mod load_balance;
mod options;
pub mod placement;
mod random;
mod routing;
mod strategies;
mod testbed;
mod versions;

use std::path::Path;

use anyhow::{Context as _, Result};
use fs_err as fs;

pub use options::PaperOptions;

use crate::chart::{Axis, Line};
use crate::{scratch, table};
use options::{Experiment, Model};
use testbed::Testbed;

/// Runs the chosen experiments.
///
/// # Errors
/// If an experiment cannot run to its end. Its earlier results then stay as they are.
pub async fn run(options: &PaperOptions) -> Result<()> {
    let PaperOptions { ref out, seed, nodes, peak, .. } = *options;
    fs::create_dir_all(out)?;
    let on_nodes = async |directory: &Path| {
        for experiment in options.experiments() {
            let (name, time) = (experiment.name(), options.time(experiment));
            println!("# {name}: {nodes} nodes, {time:?}, a peak of {peak} requests/s");
            let measured = measure(options, experiment, &directory.join(&name)).await;
            let results = measured.with_context(|| format!("the experiment `{name}` failed"))?;
            fs::write(out.join(format!("{name}.csv")), table::csv(&results.data))?;
            fs::write(out.join(format!("{name}.svg")), results.chart)?;
            table::print(&results.summary);
        }
        Ok(())
    };
    match options.model {
        None => scratch::run_in(&options.dir, 0, on_nodes).await?,
        Some(Model::LoadBalance) => {
            load_balance::run(&load_balance::Options { seed, ..Default::default() }, out)?;
        }
        Some(Model::RingScale) => {
            placement::run(&placement::NODES, &placement::PARTITIONS, out)?;
            gossip::run(&gossip::NODES, gossip::DRAWS, seed, out)?;
        }
    }
    println!("data and charts are in {}", out.display());
    Ok(())
}

/// What an experiment on real nodes has found.
struct Results {
    /// The lines of the CSV file.
    data: Vec<String>,
    chart: String,
    /// A table for the terminal.
    summary: Vec<String>,
}

async fn measure(options: &PaperOptions, experiment: Experiment, at: &Path) -> Result<Results> {
    let (mut testbed, time) = (Testbed::start(options, at).await?, options.time(experiment));
    let results = match experiment {
        Experiment::Day => latency::over_a_day(&mut testbed, time).await,
        Experiment::Buffering => latency::with_buffering(&mut testbed, time).await,
        Experiment::Imbalance => imbalance::run(&mut testbed, time).await,
        Experiment::Versions => versions::run(&mut testbed, time).await,
        Experiment::Routing => routing::run(&mut testbed, time).await,
    };
    // A node that has ended or panicked explains any other failure.
    testbed.check_nodes()?;
    drop(testbed);
    fs::remove_dir_all(at)?;
    results
}

/// A logarithmic axis of milliseconds, between the powers of ten that enclose these lines.
fn latency_axis(lines: &[Line]) -> Axis {
    let points = lines.iter().flat_map(|(_, points)| points);
    let powers = points.filter(|(_, ms)| *ms > 0.0).map(|(_, ms)| ms.log10());
    let (low, high) =
        powers.fold((0.0, 1.0), |(low, high), power| (power.min(low), power.max(high)));
    Axis::Logarithmic("milliseconds", 10f64.powf(low.floor()), 10f64.powf(high.ceil()))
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
        let axis = latency_axis(&[(String::new(), vec![(0.0, 0.4), (1.0, 0.0), (2.0, 120.0)])]);
        assert_eq!(axis, Axis::Logarithmic("milliseconds", 0.1, 1000.0));
        assert_eq!(latency_axis(&[]), Axis::Logarithmic("milliseconds", 1.0, 10.0));
    }
}

//! The program behind `cargo xtask drill`, `soak` and `sweep`.
//!
//! ```text
//! perf-runner drill two-down --binaries target/release
//! ```

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use dynamo_chaos::program::{RunDirectory, complain, run_on};
use dynamo_perf::drill::{self, DrillOptions};
use dynamo_perf::soak::{self, SoakOptions};
use dynamo_perf::sweep::{self, SweepOptions};
use tokio::runtime::Builder;

/// Measures real nodes.
#[derive(Debug, Parser)]
#[command(name = "perf-runner")]
enum Command {
    /// Measure an operator's event on real nodes, and fail if a demand is not met.
    #[command(override_usage = "cargo xtask drill [--profile PROFILE] <DRILL> [OPTIONS]")]
    Drill(DrillOptions),
    /// Run real nodes with shortened periods, and fail if their use of a resource keeps growing.
    #[command(override_usage = "cargo xtask soak [--profile PROFILE] [OPTIONS]")]
    Soak(SoakOptions),
    /// Send every kind of request to the largest values, and fail if one takes a node's memory or time.
    #[command(override_usage = "cargo xtask sweep [--profile PROFILE] [OPTIONS]")]
    Sweep(SweepOptions),
}

fn main() -> ExitCode {
    // The kernel kills each node when the thread that started it ends. Nodes are therefore started
    // only on a thread that lasts for the whole run, never in spawned tasks.
    match Command::parse() {
        // With more threads, starting or killing a node does not delay the measured requests.
        Command::Drill(options) => run_on(Builder::new_multi_thread(), run_drill(&options)),
        Command::Soak(options) => run_on(Builder::new_current_thread(), run_soak(&options)),
        Command::Sweep(options) => run_on(Builder::new_current_thread(), run_sweep(&options)),
    }
}

async fn run_drill(options: &DrillOptions) -> Result<ExitCode> {
    let mut directory = RunDirectory::new(&options.dir, "drill", options.seed, false)?;
    let outcome = Box::pin(drill::run(options, &directory.path)).await;
    if outcome.is_err() && directory.path.exists() {
        directory.keep = true;
        complain(&format!("the nodes' logs are under {}", directory.path.display()));
    }
    outcome.map(|()| ExitCode::SUCCESS)
}

async fn run_soak(options: &SoakOptions) -> Result<ExitCode> {
    let mut directory = RunDirectory::new(&options.dir, "soak", 0, options.keep)?;
    let outcome = Box::pin(soak::run(options, &directory.path)).await;
    if (outcome.is_err() || options.keep) && directory.path.exists() {
        directory.keep = true;
        complain(&format!("samples and logs: {}", directory.path.display()));
    }
    outcome.map(|()| ExitCode::SUCCESS)
}

async fn run_sweep(options: &SweepOptions) -> Result<ExitCode> {
    let directory = RunDirectory::new(&options.dir, "sweep", 0, false)?;
    Box::pin(sweep::run(options, &directory.path)).await.map(|()| ExitCode::SUCCESS)
}

//! Builds, checks and runs everything in this repository: `cargo xtask <subcommand>`.
//!
//! Of the project's crates it uses only the launcher of `dynamo-testbed`, so it builds in seconds and
//! works while the others do not compile. [`Task::run`] leads from each subcommand to its module.
//!
//! Beneath those modules, [`workspace`] finds the tree and runs Cargo, [`files`] lists its files,
//! [`programs`] builds other programs, [`release`] builds those of the last release, [`shared_cache`]
//! keeps what all clones share, [`tools`], [`python`], [`npm`] and [`conda`] install third-party
//! programs, [`licences`] collects the libraries' licences, [`clock`] waits on conditions, [`watchdog`]
//! stops hung programs, [`passed`] holds the options for the program that a task runs, and [`console`]
//! prints.

mod bench;
mod browser;
mod chaos;
mod ci;
mod clients;
mod clock;
mod cluster;
mod conda;
mod console;
mod crates;
mod deploy;
mod examples;
mod files;
mod fix;
mod fuzz;
mod image;
mod licences;
mod model;
mod monitoring;
mod npm;
mod openapi;
mod optimise;
mod package;
mod paper;
mod passed;
mod perf;
mod programs;
mod python;
mod release;
mod s3;
mod scratch_cluster;
mod scripts;
mod sdk;
mod semver;
mod setup;
mod shared_cache;
mod shop;
mod simulate;
mod test;
mod tidy;
mod tools;
mod watchdog;
mod workspace;

use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory, Parser, Subcommand};

use crate::passed::Passed;
use crate::workspace::Workspace;

#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", about)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Install or name what the build needs, and provide RocksDB once for this machine.
    Setup(setup::Options),
    /// Run every test of the workspace; what follows goes to `cargo test`.
    Test(test::Options),
    /// Run the gate that every change must pass, or the full tier with `--full`; writes nothing in the tree.
    Ci(ci::Options),
    /// Format, and apply what clippy can repair by itself.
    Fix,
    /// Check the project's own rules: layers, purity, documents, citations.
    Tidy,
    /// Check the format, the style and the types of the Python files.
    Scripts(scripts::Options),
    /// Check and test the alert rules for Prometheus.
    Alerts,
    /// Check that every query of the Grafana dashboard returns data from a real Prometheus.
    Dashboard(monitoring::Options),
    /// Run seeded clusters in one thread under faults, and check every promise.
    Simulate(Passed),
    /// Play random histories of the rules of replication, with and without each rule.
    Model(model::Options),
    /// Replay a recorded event log or a seed, step by step.
    Replay(Passed),
    /// Feed mutated inputs to every parser.
    Fuzz(fuzz::Options),
    /// Run real nodes under faults, and check every promise.
    Chaos(Passed),
    /// Measure an operator's event on real nodes, such as a lost disk or a growing cluster.
    Drill(Passed),
    /// Run real nodes with shortened periods, and fail if their use of a resource keeps growing.
    Soak(Passed),
    /// Send every kind of request to the largest values, and fail if one takes a node's memory or time.
    Sweep(Passed),
    /// Start and stop a local cluster of real processes, and inject faults.
    Cluster(cluster::Options),
    /// Measure local nodes, alone or beside another store or the last release: see docs/operate/performance.md.
    Bench(Passed),
    /// Draw docs/speed.svg from the benchmark results in docs/speed.csv.
    Chart,
    /// Check the script of the nodes' page, and test the page in Chromium.
    Browser(browser::Options),
    /// Run the programs of docs/use/clients.md, in every language that is installed, and the
    /// example of docs/operate/sites.md.
    Examples(examples::Options),
    /// Lint the Python and TypeScript libraries, and test them on three nodes under faults.
    Sdk(sdk::Options),
    /// Check the OpenAPI description against a real node, with schemathesis.
    Openapi(openapi::Options),
    /// Run Redis client libraries against three nodes, also while nodes are killed.
    Clients(clients::Options),
    /// Run the example shop in two sites, cut them apart, and show the merged cart.
    Shop(shop::Options),
    /// Back up to a real S3 server and restore from it, also through failures.
    S3(s3::Options),
    /// Repeat the paper's experiments, and write the results to docs/paper.
    ///
    /// Without an experiment's name, this runs the five experiments on real nodes, in under four minutes.
    Paper(Passed),
    /// Build the programs of packages and images in target/dist, trained by the benchmark.
    Optimise,
    /// Make a Debian package and an archive of both programs.
    Package(package::Options),
    /// Make the container image.
    Image(image::Options),
    /// Follow the manual on containers, with a real Docker or Kubernetes. Needs root.
    Deploy(deploy::Options),
    /// Package the libraries, and check that each package compiles and has docs without dead links.
    Crates,
    /// Check that the libraries keep the API of the last release.
    Semver,
}

/// The definition of the command line, against which `tidy` checks the documents.
fn command_line() -> clap::Command {
    // The experiments are passed on as words, but documents must name them correctly too.
    let experiments = paper::ON_NODES.into_iter().chain(paper::ON_MODELS).map(clap::Command::new);
    Arguments::command().mut_subcommand("paper", |paper| paper.subcommands(experiments))
}

impl Task {
    /// Parses the words that follow `cargo xtask`, which spaces separate.
    fn of(line: &str) -> Result<Self> {
        Ok(Arguments::try_parse_from(["xtask"].into_iter().chain(line.split_whitespace()))?.task)
    }

    fn run(self, workspace: &Workspace) -> Result<()> {
        match self {
            Self::Setup(options) => setup::provide(workspace, options.archive),
            Self::Test(options) => test::run(workspace, &options),
            Self::Ci(options) => ci::run(workspace, &options),
            Self::Crates => crates::run(workspace),
            Self::Semver => semver::run(workspace),
            Self::Fix => fix::run(workspace),
            Self::Tidy => tidy::run(workspace),
            Self::Scripts(options) => scripts::run(workspace, &options),
            Self::Alerts => monitoring::alerts(workspace),
            Self::Dashboard(options) => monitoring::dashboard(workspace, &options),
            Self::Simulate(passed) => simulate::run(workspace, &passed),
            Self::Model(options) => model::run(workspace, &options),
            Self::Replay(passed) => simulate::replay(workspace, &passed),
            Self::Fuzz(options) => fuzz::run(workspace, &options),
            Self::Chaos(passed) => chaos::run(workspace, passed),
            Self::Drill(passed) => perf::drill(workspace, passed),
            Self::Soak(passed) => perf::soak(workspace, passed),
            Self::Sweep(passed) => perf::sweep(workspace, passed),
            Self::Cluster(options) => cluster::run(workspace, options),
            Self::Bench(passed) => bench::run(workspace, passed),
            Self::Chart => bench::draw_chart(workspace),
            Self::Browser(options) => browser::run(workspace, &options),
            Self::Examples(options) => examples::run(workspace, &options),
            Self::Sdk(options) => sdk::run(workspace, &options),
            Self::Openapi(options) => openapi::run(workspace, &options),
            Self::Clients(options) => clients::run(workspace, &options),
            Self::S3(options) => s3::run(workspace, &options),
            Self::Shop(options) => shop::run(workspace, &options),
            Self::Paper(passed) => paper::run(workspace, passed),
            Self::Optimise => optimise::run(workspace),
            Self::Package(options) => package::run(workspace, &options),
            Self::Image(options) => image::run(workspace, &options),
            Self::Deploy(options) => deploy::run(workspace, &options),
        }
    }
}

fn main() -> ExitCode {
    let task = Arguments::parse().task;
    match Workspace::find().and_then(|workspace| task.run(&workspace)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            console::complain(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

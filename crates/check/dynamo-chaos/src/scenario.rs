//! What describes a scenario, and the options of one run of it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use dynamo_checker::random::Stream;
use futures_util::future::LocalBoxFuture;

use crate::audit::Convergence;
use crate::cluster::{Cluster, NodeKnobs, NodeProgram, SERVE_REDIS, nodes};
use crate::nemesis::{NetworkFault, ProcessFault};
use crate::run::Run;

/// A row of [the table of scenarios](crate::scenarios::ALL).
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    /// A description for the user.
    pub about: &'static str,
    /// Whether and when `--scenario all` runs it.
    pub schedule: Schedule,
    /// The nodes' settings, as `KEY=VALUE`.
    pub(crate) settings: &'static [&'static str],
    /// Creates the cluster's files. The runner starts the nodes.
    pub(crate) cluster: for<'a> fn(&'a RunOptions) -> LocalBoxFuture<'a, Result<Cluster>>,
    /// The faults of processes that [`Run::cause_faults`] draws from. They happen one at a time.
    pub(crate) process: &'static [ProcessFault],
    /// Likewise for the network, in parallel to the faults of processes.
    pub(crate) network: &'static [NetworkFault],
    /// Starts clients, causes faults, and adds what it finds to the run's judgement.
    pub(crate) script: for<'a> fn(&'a mut Run) -> LocalBoxFuture<'a, Result<()>>,
    /// If there are variants, the script plays once for each, on a new cluster. `--faults` selects them.
    pub variants: &'static [&'static str],
    /// Checks, facts and faults, each with the count that a run must reach. Violations are reported
    /// in this order, and before those of checks that are not listed.
    pub(crate) checks: &'static [(&'static str, u64)],
    /// The check that is broken if the script fails, or if a node exits or panics.
    pub(crate) progress: &'static str,
    /// The timeout of each wait. A healthy cluster needs seconds, so a wait that ends this way has
    /// found something.
    pub(crate) patience: Duration,
}

/// How `--scenario all` treats a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schedule {
    /// It runs after the previous one.
    InTurn,
    /// It also runs in turn, but only if there are programs of the last release.
    WithRelease,
    /// It runs concurrently with the others.
    Concurrent,
    /// It is omitted, because it needs an idle machine or takes several minutes.
    OnlyByName,
}

/// What to run.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// The scenario.
    pub scenario: Scenario,
    /// The seed of all random choices.
    pub seed: u64,
    /// How long clients work under faults.
    pub time: Duration,
    /// The `dynamo-node` program. `long-life` and `backups` also run the `dynamo` in its directory.
    pub program: PathBuf,
    /// The directory with the programs of the last release. Only scenarios that upgrade need it.
    pub old_programs: Option<PathBuf>,
    /// The directory for the cluster's files. It must not exist yet.
    pub directory: PathBuf,
    /// Whether the run also empties the disks of killed nodes.
    pub wipes: bool,
    /// Whether reads or only the nodes themselves make replicas agree after healing.
    pub convergence: Convergence,
    /// How many restarts each rolling restart of the scenario `restarts` has.
    pub restarts: u8,
    /// The database of the Redis clients in the scenario `linearizable`.
    pub redis_database: u32,
    /// Whether the scenarios `long-life` and `once` have their full sizes.
    pub full: bool,
    /// The number of nodes in the scenario `one-bad-node`.
    pub nodes: u8,
    /// The variants to run: the faults of `one-bad-node`. An empty list selects all of them.
    pub faults: Vec<String>,
}

impl RunOptions {
    /// The node program with the scenario's settings.
    pub(crate) fn node_program(&self) -> NodeProgram {
        NodeProgram::new(self.program.clone()).with_settings(self.scenario.settings)
    }

    /// The `dynamo` command.
    pub(crate) fn dynamo(&self) -> PathBuf {
        self.program.with_file_name("dynamo")
    }

    /// Creates five nodes behind the proxy. They serve Redis clients, and the seed decides their knobs.
    pub(crate) async fn five_nodes(&self) -> Result<Cluster> {
        let mut random = Stream::new(self.seed, "nodes");
        let knobs: Vec<NodeKnobs> = nodes().map(|_| NodeKnobs::draw(&mut random)).collect();
        let program = self.node_program().with_settings([SERVE_REDIS]);
        Cluster::create(&program, &self.directory, &knobs, self.seed).await
    }

    /// Like [`Self::five_nodes`], but the last node has yet to join.
    pub(crate) async fn four_nodes_and_spare(&self) -> Result<Cluster> {
        let mut cluster = self.five_nodes().await?;
        cluster.keep_spare()?;
        Ok(cluster)
    }
}

//! `cargo xtask alerts` and `dashboard`: check the files of `docs/monitoring` with Prometheus.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::programs::{self, NODE};
use crate::scratch_cluster::Cluster;
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed};

const SCRIPT: &str = "scripts/checks/dashboard.py";
const DEFINITION: &str = "docs/monitoring/dashboard.json";

pub(crate) const PROMTOOL: Need = program!("promtool", "prometheus", "to check the alert rules");
pub(crate) const DASHBOARD_TOOLS: [Need; 2] = [
    program!("prometheus", "prometheus", "to evaluate the dashboard's queries"),
    program!("python3", "python3", "to run the dashboard check"),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run `dynamo-node` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

/// Checks the configuration with its rules, then runs the tests of the rules.
pub(crate) fn alerts(workspace: &Workspace) -> Result<()> {
    provide(&[PROMTOOL])?;
    let directory = workspace.root().join("docs/monitoring");
    let promtool = |arguments: &[&str]| {
        must_succeed(Command::new("promtool").args(arguments).current_dir(&directory))
    };
    promtool(&["check", "config", "prometheus.yml"])?;
    promtool(&["test", "rules", "alerts.test.yml", "backup-alerts.test.yml"])
}

/// Checks that every query of the Grafana dashboard returns data. This function starts the cluster.
/// [`SCRIPT`] starts Prometheus, sends traffic and runs the queries.
pub(crate) fn dashboard(workspace: &Workspace, options: &Options) -> Result<()> {
    provide(&DASHBOARD_TOOLS)?;
    let programs = programs::given_or_built(workspace, options.binaries.as_deref(), &[NODE])?;
    Cluster::with(workspace, &programs, &["--nodes=3", "--partitions=16"], |cluster| {
        let mut script = Command::new("python3");
        script.args([SCRIPT, DEFINITION]).current_dir(workspace.root());
        must_succeed(script.args((1..=3).map(|node| cluster.http(node))))
    })
}

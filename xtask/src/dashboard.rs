//! `cargo xtask dashboard`: checks that every query of the Grafana dashboard returns data.
//!
//! This task starts the cluster. [`SCRIPT`] starts Prometheus, sends traffic and runs the queries.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::programs::{self, NODE};
use crate::scratch_cluster::Cluster;
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed};

const SCRIPT: &str = "scripts/checks/dashboard.py";
const DEFINITION: &str = "docs/monitoring/dashboard.json";

const TOOLS: [Need; 2] = [
    program!("prometheus", "prometheus", "to evaluate the dashboard's queries"),
    program!("python3", "python3", "to run the dashboard check"),
];

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Run `dynamo-node` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn provide_tools() -> Result<()> {
    provide(&TOOLS)
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    provide_tools()?;
    let programs = programs::given_or_built(workspace, options.binaries.as_deref(), &[NODE])?;
    Cluster::with(workspace, &programs, &["--nodes=3", "--partitions=16"], |cluster| {
        let mut script = Command::new("python3");
        script.args([SCRIPT, DEFINITION]).current_dir(workspace.root());
        must_succeed(script.args((1..=3).map(|node| cluster.http(node))))
    })
}

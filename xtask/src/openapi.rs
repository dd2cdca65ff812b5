//! `cargo xtask openapi`: lets schemathesis compare a node's OpenAPI description with the node.
//!
//! The node runs alone, so that no generated request can remove a member. It serves HTTPS and
//! demands a token. [`HOOKS`] has the rules that OpenAPI cannot express.

use std::process::Command;

use anyhow::Result;

use crate::programs::{self, DEV, NODE};
use crate::python;
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, must_succeed};

/// Hypothesis generates the requests, so its version decides what a seed finds.
const TOOLS: [(&str, &str); 2] = [("schemathesis", "4.32.5"), ("hypothesis", "6.179.0")];
const CONFIGURATION: &str = "scripts/checks/schemathesis.toml";
const HOOKS: &str = "scripts/checks/schemathesis_hooks.py";
/// The node lives for one run, on loopback.
const TOKEN: &str = "token-of-schemathesis";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Random requests for each operation, besides those that try the bounds of every parameter.
    #[arg(long, default_value_t = 10)]
    examples: u32,
    /// Chooses the random requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub(crate) fn provide_tools() -> Result<()> {
    python::with(&TOOLS).map(drop)
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let python = python::with(&TOOLS)?;
    let programs = programs::build(workspace, &[NODE], DEV)?;
    let shape = ["--nodes=1", "--replication=1", "--partitions=16", "--https"];
    Cluster::with(workspace, &programs, &shape, |cluster| {
        cluster.require_token(1, "schemathesis", TOKEN)?;
        let mut schemathesis = Command::new(&python);
        schemathesis.args(["-m", "schemathesis.cli", "--config-file"]);
        schemathesis.arg(workspace.root().join(CONFIGURATION)).arg("run");
        schemathesis.arg(format!("https://{}/v1/openapi.json", cluster.http(1)));
        schemathesis.arg("--tls-verify").arg(cluster.authority());
        schemathesis.arg(format!("--header=Authorization: Bearer {TOKEN}"));
        schemathesis.arg(format!("--max-examples={}", options.examples));
        schemathesis.arg(format!("--seed={}", options.seed));
        schemathesis.env("SCHEMATHESIS_HOOKS", workspace.root().join(HOOKS));
        schemathesis.env("PYTHONPYCACHEPREFIX", workspace.target().join("pycache"));
        // Its other caches go into the cluster's directory, and are removed with it.
        must_succeed(schemathesis.env("no_proxy", "*").current_dir(&cluster.directory))
    })
}

//! `cargo xtask shop`: runs the example shop in two sites, cuts them apart, and heals them.
//!
//! This task starts the cluster. [`TOUR`] does the shopping, and fails if a cart is wrong.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::clients::libraries;
use crate::cluster;
use crate::programs::{self, COMMAND, NODE, PROXY, RELEASE};
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, must_succeed};

const TOUR: &str = "scripts/shop/tour.py";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run `dynamo-node` and `dynamo-proxy` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let programs = match &options.binaries {
        Some(directory) => directory.canonicalize().context("--binaries names no directory")?,
        // A reader of the README has built these programs for `cluster up`, except the small proxy.
        None => programs::build(workspace, &[NODE, COMMAND, PROXY], RELEASE)?,
    };
    tour(workspace, &programs)
}

/// Runs the shop on the programs that the tests have built.
pub(crate) fn run_for_ci(workspace: &Workspace) -> Result<()> {
    tour(workspace, &programs::build(workspace, &[NODE, PROXY], programs::DEV)?)
}

fn tour(workspace: &Workspace, programs: &Path) -> Result<()> {
    let python = libraries::python(workspace)?;
    Cluster::with(workspace, programs, &["--sites=2", "--partitions=16"], |cluster| {
        let control = cluster::command(&cluster.directory, &[])?;
        let mut tour = Command::new(&python);
        tour.arg("-u").arg(workspace.root().join(TOUR));
        must_succeed(tour.arg(control.get_program()).args(control.get_args()))
    })
}

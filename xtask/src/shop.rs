//! `cargo xtask shop`: runs the example shop in two sites, cuts them apart, and heals them.
//!
//! This task starts the cluster. [`TOUR`] does the shopping, and fails if a cart is wrong.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::clients::libraries;
use crate::cluster;
use crate::programs::{self, CHAOS, NODE};
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, must_succeed};

const TOUR: &str = "scripts/shop/tour.py";

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Run `dynamo-node` and `chaos` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let python = libraries::python(workspace)?;
    let programs =
        programs::given_or_built(workspace, options.binaries.as_deref(), &[NODE, CHAOS])?;
    Cluster::with(workspace, &programs, &["--sites=2", "--partitions=16"], |cluster| {
        let control = cluster::command(&cluster.directory, &[])?;
        let mut tour = Command::new(&python);
        tour.arg("-u").arg(workspace.root().join(TOUR));
        must_succeed(tour.arg(control.get_program()).args(control.get_args()))
    })
}

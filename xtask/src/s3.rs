//! `cargo xtask s3`: backs a cluster up to a real S3 server on loopback, and restores it.
//!
//! This task installs the server and starts the cluster. [`TRIAL`] does the rest.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::conda;
use crate::programs::{self, COMMAND, NODE};
use crate::scratch_cluster::Cluster;
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed};

const TRIAL: &str = "scripts/checks/s3.py";
/// The package of conda-forge. This version checks signatures and conditional writes.
const MINIO: &str = "minio-server=2025.01.20.14.49.07";
const NO_SERVER: &str = "the S3 server needs `minio` or `micromamba` on the path";

const CEPH: [Need; 3] = [
    program!("radosgw", "radosgw", "as the S3 server"),
    program!("ceph-mon", "ceph-mon", "to run a cluster for radosgw"),
    program!("ceph-osd", "ceph-osd", "to hold the objects of radosgw"),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run `dynamo-node` and `dynamo` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Use Ceph's gateway from Debian instead of MinIO.
    #[arg(long)]
    ceph: bool,
    /// Nodes of the cluster. A single node is faster, and so hides less of the cost of S3.
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    nodes: u16,
    /// Objects to save. Together they need at least 60 MB, so that a backup can be interrupted.
    #[arg(long, value_name = "COUNT", default_value_t = 600)]
    objects: u32,
    /// Bytes of each object.
    #[arg(long, value_name = "BYTES", default_value_t = 100_000)]
    size: u32,
    /// How long the server is down, once during a backup and once during a restore.
    #[arg(long, value_name = "SECONDS", default_value_t = 1)]
    outage: u32,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let server = if options.ceph { provide(&CEPH).map(|()| "ceph".into())? } else { minio()? };
    let programs =
        programs::given_or_built(workspace, options.binaries.as_deref(), &[NODE, COMMAND])?;
    let nodes = format!("--nodes={}", options.nodes);
    let replication = format!("--replication={}", options.nodes.min(3));
    Cluster::with(workspace, &programs, &[&nodes, &replication, "--partitions=16"], |cluster| {
        let mut trial = Command::new("python3");
        trial.args(["-u", "-B"]).arg(workspace.root().join(TRIAL)).arg(&server);
        trial.arg(programs.join(COMMAND.1)).arg(cluster.directory.join("client/client.toml"));
        must_succeed(
            trial.args([options.objects, options.size, options.outage].map(|it| it.to_string())),
        )
    })
}

/// The machine's own MinIO, or one that micromamba installs once per machine.
pub(crate) fn minio() -> Result<PathBuf> {
    conda::own_or_pinned(MINIO, "minio")?.context(NO_SERVER)
}

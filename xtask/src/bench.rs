//! `cargo xtask bench`: measures the rows of docs/operate/performance.md on three local nodes.
//!
//! Load generator and nodes share the processors, so throughput says what this machine can do; CPU
//! per operation is the figure to compare, since it hardly moves when the machine is busy.
//! [`trials`] compares with another store, and fills a store with much data.

mod trials;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::cluster;
use crate::console::{progress, say};
use crate::workspace::{Workspace, must_succeed};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// How long each row is measured, such as 10s [default: 10s, in rounds 4s].
    #[arg(long)]
    duration: Option<String>,
    /// Number of concurrent callers.
    #[arg(long, default_value_t = 64)]
    clients: u32,
    /// Bytes of a value.
    #[arg(long, default_value_t = 1024)]
    value_bytes: u32,
    /// Node I speaks QUIC on this port plus I. The default differs from that of `cluster up`, so
    /// that both can run.
    #[arg(long, default_value_t = 7300)]
    quic_base: u16,
    /// Node I serves HTTP on this port plus I.
    #[arg(long, default_value_t = 8300)]
    http_base: u16,
    #[command(flatten)]
    trial: trials::Options,
}

impl Options {
    /// The arguments that `dynamo bench` and the runner of the trials share.
    fn load(&self) -> [String; 2] {
        [format!("--clients={}", self.clients), format!("--value-bytes={}", self.value_bytes)]
    }
}

/// The name of each row, and its extra arguments for `dynamo bench`.
const ROWS: [(&str, &[&str]); 9] = [
    ("put, native", &["--mix", "put"]),
    ("get, native", &["--mix", "get", "--no-load"]),
    ("put, HTTP", &["--mix", "put", "--http"]),
    ("get, HTTP", &["--mix", "get", "--http", "--no-load"]),
    ("put, native, buffered", &["--mix", "put", "--buffered"]),
    ("YCSB A, native", &["--mix", "a", "--bucket", "ycsb"]),
    ("YCSB B, native", &["--mix", "b", "--bucket", "ycsb", "--no-load"]),
    ("YCSB D, native", &["--mix", "d", "--bucket", "ycsb"]),
    ("YCSB F, native", &["--mix", "f", "--bucket", "ycsb"]),
];

/// Starts a cluster of its own, measures every row, and removes the cluster, also after a failure.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    if options.trial.are_given() {
        return trials::run(
            workspace,
            &options.trial,
            options.duration.as_deref(),
            &options.load(),
        );
    }
    let directory = workspace.own_target().join("bench-cluster");
    let mut up = cluster::command(&directory, &["up", "--nodes", "3"])?;
    up.arg(format!("--quic-base={}", options.quic_base));
    must_succeed(up.arg(format!("--http-base={}", options.http_base)))?;
    let measured = measure(workspace, options, &directory);
    must_succeed(&mut cluster::command(&directory, &["wipe"])?)?;
    measured
}

fn measure(workspace: &Workspace, options: &Options, directory: &Path) -> Result<()> {
    let dynamo: PathBuf = workspace.target().join("release/dynamo");
    for (name, further) in ROWS {
        progress(&format!("measuring: {name}"));
        say(&format!("# {name}"));
        let mut command = Command::new(&dynamo);
        command.arg("--config").arg(directory.join("client/client.toml")).arg("bench");
        command.args(["--duration", options.duration.as_deref().unwrap_or("10s")]);
        command.args(options.load());
        must_succeed(command.args(further))?;
    }
    Ok(())
}

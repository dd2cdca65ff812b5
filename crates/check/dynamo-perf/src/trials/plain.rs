//! The plain rows of docs/operate/performance.md: `dynamo bench` against three local nodes.
//!
//! Load generator and nodes share the processors, so throughput says what this machine can do. CPU
//! per operation is the figure to compare, since it hardly moves when the machine is busy.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_testbed::process::{Process, confined};
use dynamo_testbed::{Cluster, NodeProgram};

use super::options::Options;
use crate::servers::Servers;

const NODES: usize = 3;
/// A node takes a second thread from this many cores on, but cannot know that it shares them.
const CORES_FOR_THREADS: usize = 4;
/// Empty nodes need far less, even on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// A row writes its records before it measures. Even the largest values do not take this long.
const PREPARE_WITHIN: Duration = Duration::from_secs(24 * 3600);

/// The name of each row, and its extra arguments for `dynamo bench`.
const ROWS: [(&str, &str); 9] = [
    ("put, native", "--mix put"),
    ("get, native", "--mix get --no-load"),
    ("put, HTTP", "--mix put --http"),
    ("get, HTTP", "--mix get --http --no-load"),
    ("put, native, buffered", "--mix put --buffered"),
    ("YCSB A, native", "--mix a --bucket ycsb"),
    ("YCSB B, native", "--mix b --bucket ycsb --no-load"),
    ("YCSB D, native", "--mix d --bucket ycsb"),
    ("YCSB F, native", "--mix f --bucket ycsb"),
];

pub(super) async fn run(options: &Options, directory: &Path) -> Result<()> {
    let mut program = NodeProgram::new(options.binaries().join("dynamo-node"));
    if std::thread::available_parallelism().map_or(1, usize::from) < CORES_FOR_THREADS * NODES {
        // The user's variables follow, so they may override this one.
        program.environment.push(("DYNAMO_THREADS".into(), "1".into()));
    }
    let directory = directory.join("cluster");
    let planned = Cluster::plan(&program.with_own_environment(), &directory, NODES)?;
    let cluster = planned.on_ports(options.quic_base, options.http_base).init("")?;
    let mut nodes = Servers::of_cluster("the cluster", &cluster);
    nodes.start(READY_WITHIN).await?;
    for (name, arguments) in ROWS {
        println!("# {name}");
        let mut bench = confined(&options.binaries().join("dynamo"));
        bench.arg("--config").arg(directory.join("client/client.toml")).arg("bench");
        bench.arg(format!("--duration={}", humantime::format_duration(options.duration)));
        bench.arg(format!("--clients={}", options.clients));
        bench.arg(format!("--value-bytes={}", options.value_bytes));
        bench.args(arguments.split(' ')).stdout(Stdio::inherit());
        let process = Process::start(&mut bench, &directory.join("bench.log"))?;
        let status = process.end_within(options.duration.saturating_add(PREPARE_WITHIN)).await?;
        nodes.check_running()?;
        ensure!(status.success(), "the row `{name}` failed with {status}; {}", process.log_end());
    }
    Ok(())
}

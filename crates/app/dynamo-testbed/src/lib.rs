//! Clusters of real nodes on one machine, for tests, chaos runs, drills and benchmarks.
//!
//! ```no_run
//! use dynamo_testbed::{Cluster, NodeProgram};
//!
//! # fn main() -> anyhow::Result<()> {
//! let program = NodeProgram::new("target/debug/dynamo-node".into());
//! let mut cluster = Cluster::create(&program, "target/example".as_ref(), 3, "--partitions 16")?;
//! cluster.numbers().try_for_each(|number| cluster.launch(number))?;
//! let url = format!("http://{}/readyz", cluster.http(1));
//! # Ok(())
//! # }
//! ```
//!
//! # Map, in reading order
//! - [`Cluster`]: the files, addresses and processes of nodes. [`NodeProgram`]: what a node runs.
//! - [`Ports`]: addresses that no other cluster uses. [`process`]: a child process with a log.
//! - [`proxy`]: a faulty network between the nodes. The program `dynamo-proxy` runs it alone.
//! - [`http`], [`redis`]: one client for each protocol. Neither repeats a request.
//! - [`usage`]: what a process and a directory take of the machine.
//! - [`clock`]: the monotonic time.
//!
//! # What it does not do
//! It chooses no faults and judges no history: `dynamo-chaos` does both. The benchmarks are in
//! `dynamo-perf`. No node outlives the program that started it; `cargo xtask cluster` starts nodes
//! that do.

pub mod clock;
#[cfg(feature = "harness")]
mod cluster;
mod ports;
pub mod process;
mod program;
#[cfg(feature = "proxy")]
pub mod proxy;
#[cfg(feature = "harness")]
pub mod redis;
#[cfg(feature = "harness")]
pub mod usage;

#[cfg(feature = "harness")]
pub use cluster::{Cluster, Listening, client_config, node_name};
#[cfg(feature = "harness")]
pub use dynamo_bench::http;
pub use ports::Ports;
pub use program::NodeProgram;

//! Measures real nodes: their throughput, latency, recovery times and use of resources.
//!
//! Each public module implements one task of `cargo xtask`. It starts its own clusters, applies a
//! load and prints the results.
//!
//! # Map
//! The feature `drills`, which is on by default, builds the program `perf-runner`. Its modules use
//! the cluster, the proxy and the HTTP client of `dynamo-chaos`:
//! - `drill`: measures an operator's events on larger clusters.
//! - `soak`: finds resources that keep growing on nodes whose periods are shortened.
//! - `sweep`: finds requests that take too much of a node's memory or time.
//! - `console`: the progress lines and tables of these three modules.
//!
//! The program `bench-runner` must not use `dynamo-chaos`, because every PGO build would then compile
//! the simulator and the checker. The feature `cassandra` adds the CQL driver to it.
//! - [`trials`]: the benchmarks of `cargo xtask bench`, which also train PGO builds.
//! - [`paper`]: the paper's experiments, on real nodes and on models.
//! - `servers`: the processes of any store. `scratch`: their directory, and the guards of disk and memory.
//! - `store`: one operation, over any protocol. `callers`: the loop that sends and times them.
//! - `tally`: latencies and failures. `table` and `chart`: the output.
//!
//! # What it does not do
//! The scenarios that check consistency under random faults are in `dynamo-chaos`. The load generator
//! is `dynamo-bench`, which users run as `dynamo bench`.
#![expect(clippy::print_stdout, reason = "a measurement takes minutes, so it reports as it goes")]

mod callers;
pub mod chart;
pub mod paper;
mod scratch;
mod servers;
mod store;
mod table;
mod tally;
pub mod trials;

#[cfg(feature = "drills")]
mod console;
#[cfg(feature = "drills")]
pub mod drill;
#[cfg(feature = "drills")]
pub mod soak;
#[cfg(feature = "drills")]
pub mod sweep;

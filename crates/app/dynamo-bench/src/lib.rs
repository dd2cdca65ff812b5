//! Puts load on a cluster and measures it.
//!
//! [`run`] uses the native client or HTTP and returns a [`Report`]: throughput, percentiles
//! for each class of operation, errors by kind, and the CPU time that the nodes spent per
//! operation, which stays stable when other programs share the machine.
//!
//! There are two kinds of load:
//!
//! - *Closed loop*: each caller waits for its answer before it sends the next request. This finds
//!   the highest throughput, but hides waiting: a slow server simply gets fewer requests.
//! - *Open loop* (`--rate`): operations start when they are due, even if earlier ones have not
//!   ended. Latency counts from the moment when an operation **was due**, so one stall shows in all
//!   operations that it delayed.
//!
//! # Map, in reading order
//! - [`arguments`]: the options. [`workload`]: which operation on which key comes next.
//! - [`Load`]: the engine, which the drills and experiments use too. [`Pacer`]: its timer.
//! - `target`: performs an operation, natively or over HTTP. `measurement`: the benchmark's loads.
//! - `recorder`: histograms and errors. `process_cpu`: CPU time of the nodes. [`report`]: the
//!   result.
//!
//! # What it does not do
//! [`run`] does not start a cluster, and it does not print. It does not check values either; the
//! simulator and `dynamo verify` do.

pub mod arguments;
mod clock;
pub mod http;
mod load;
mod measurement;
mod pacer;
pub mod process_cpu;
pub mod recorder;
pub mod report;
mod run;
pub mod target;
pub mod workload;

pub use arguments::BenchArguments;
pub use http::HttpAccess;
pub use load::{Load, Turn};
pub use pacer::Pacer;
pub use report::Report;
pub use run::{BenchError, run, run_with_access};

//! Real nodes behind a network that loses, delays and cuts packets, judged by the checker.
//!
//! Five processes of `dynamo-node`, with RocksDB and QUIC, know each other only by the addresses of
//! a proxy. Clients use HTTP and the native library while nodes are killed, paused and cut off.
//! Then all faults heal, every replica of every key is asked what it holds, and `dynamo-checker`
//! compares the answers with what clients saw, as it does for the simulator. `docs/internals/testing.md` says
//! how to run it and how to read a failure.
//!
//! # Map, in reading order
//! - [`scenarios`]: the table of scenarios, and their scripts. [`scenario`]: what a row of it holds.
//! - [`run`]: the runner, and the steps that scripts share. `clients`: runs a script's clients.
//! - [`cluster`]: nodes of `dynamo-testbed`. [`proxy`]: the network. [`nemesis`]: causes faults in both.
//! - [`calls`]: operations and their outcomes. `caller`: sends one over [`http`], `redis` or `native`.
//!   `history`: records the calls.
//! - [`workload`], `session`: the standard clients. [`observations`]: what they saw.
//! - [`audit`]: what the healed cluster shows. [`bridge`]: turns this into the checker's evidence.
//! - `starts`: tells clients when a node listens.
//! - [`health`]: compares the nodes' overviews with what requests meet.
//! - [`verdict`]: the outcome of a run. [`clock`]: the only clock. [`shared`]: state behind a lock.
//! - [`collection`]: a large set that changes at each step.
//! - [`program`]: the signal handling and run directories of `chaos` and `perf-runner`.
//!
//! # What it does not do
//! The drills, the soak, the sweep and the paper's experiments are in `dynamo-perf`, which uses this
//! crate's cluster, proxy and HTTP client.
//!
//! A run does not repeat packet by packet. The seed decides the faults, the clients and their
//! random choices, but the machine decides the timing. To analyse a failure, look for it in the
//! simulator, where it repeats. Disks lose only what a killed process had not yet written to the
//! system; the simulator covers power losses.

pub mod audit;
pub mod bridge;
mod caller;
pub mod calls;
mod clients;
pub mod clock;
pub mod cluster;
pub mod collection;
pub mod health;
mod history;
pub mod http;
mod native;
pub mod nemesis;
pub mod observations;
pub mod program;
mod redis;
pub mod run;
pub mod scenario;
pub mod scenarios;
mod session;
pub mod shared;
mod starts;
pub mod verdict;
pub mod workload;

pub use dynamo_testbed::proxy;

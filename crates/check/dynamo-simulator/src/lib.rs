//! A whole cluster in one thread under a virtual clock, with faults, judged by the checker.
//!
//! Every node is the same state machine that `dynamo-node` runs. Models replace its network, disk,
//! clocks and clients, and faults strike during the run: nodes crash, pause and lose links, disks
//! slow down and lose rows. One seed decides everything, so a failure repeats from its number, step
//! by step.
//!
//! `dynamo-checker` judges what clients saw and what the disks hold at the end, and trusts none of
//! the system's own clocks. `docs/internals/simulator.md` says how to run the simulator and how to read a
//! failure.
//!
//! # Map, in reading order
//! - [`options`]: what a seed decides. [`run`]: one seed from beginning to end.
//! - [`cluster`]: the event loop. [`network`], [`disk`], [`wall_clock`], [`workload`]: the models.
//!   [`toy_scripts`] stands in for Lua.
//! - [`observer`]: what the checks need from the run itself. [`script`]: a calm cluster that a test
//!   drives by hand.
//! - [`cluster::one_bad_node`]: runs with exactly one fault, which clients must not notice.
//!   [`reverts`]: all disks return to a snapshot, which change feed consumers must notice.
//! - [`batch`]: many seeds and their summary. [`markers`]: how often each rare event happened.
//!   [`trace`]: the steps of a run.
//!
//! # What it does not do
//! Of the shell it runs only admission: no sockets, no RocksDB, no threads of a node. Its disks and network
//! are models. The conformance suite of `dynamo-storage` and tests with real processes cover the
//! rest.

pub mod batch;
pub mod cluster;
pub mod disk;
pub mod markers;
pub mod network;
pub mod observer;
pub mod options;
pub mod queue;
mod requests;
pub mod reverts;
pub mod run;
pub mod script;
pub mod theme;
pub mod toy_scripts;
pub mod trace;
pub mod wall_clock;
mod wire;
pub mod workload;

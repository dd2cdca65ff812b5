//! Clusters of real nodes on one machine, for tests, drills and benchmarks.
//!
//! # Map, in reading order
//! - [`process`]: a child process with a log. `disk_use`: the size of a data directory.
//! - `trials`, behind the feature of that name: starts Dynamo, etcd or Redis, and compares or fills
//!   them.

mod clock;
mod disk_use;
pub mod process;
#[cfg(feature = "trials")]
pub mod trials;

pub use disk_use::sum_over_files;

//! The measurements of `cargo xtask bench`, which start their own servers.
//!
//! # Map, in reading order
//! - `options`: the command line. `rows`: the table of loads.
//! - `contender`: a running store of any kind. `etcd`, `redis`, `cassandra`: their command lines.
//! - `plain`: the rows that are measured without further options.
//! - `compare`: measures stores by turns. `beside_redis` does so with `redis-benchmark`, in its
//!   `redis_rows`. `turns`: what both share. `warm_up`: warms up a JVM. `health`: waits for recovery.
//! - `bulk`: the rows of a comparison whose data is larger than the caches.
//! - `fill`: takes one store through phases. `count`: the work of each request, from `valgrind`.
//! - `summary`: the medians and ratios of all of them.

mod beside_redis;
mod bulk;
mod cassandra;
mod compare;
mod contender;
mod count;
mod etcd;
mod fill;
mod health;
mod options;
mod plain;
mod redis;
mod redis_rows;
mod rows;
mod summary;
mod turns;
mod valgrind;
mod warm_up;

use std::path::Path;

use anyhow::Result;

pub use options::Options;

use crate::scratch;
use options::Other;

/// Runs the trial that the options describe.
///
/// # Errors
/// If the trial cannot run or is interrupted. Also if operations failed; the figures come first.
pub async fn run(options: &Options) -> Result<()> {
    options.check()?;
    let trial = async |directory: &Path| {
        if !options.is_trial {
            return plain::run(options, directory).await;
        }
        println!("{}", options.describe());
        if options.is_beside(Other::Redis) {
            beside_redis::run(options, directory).await
        } else if options.count {
            count::run(options, directory).await
        } else if options.fill {
            fill::run(options, directory).await
        } else {
            compare::run(options, directory).await
        }
    };
    scratch::run_in(options.dir(), options.disk_bytes_needed(), trial).await
}

//! The measurements of `cargo xtask bench`, which start their own servers.
//!
//! # Map, in reading order
//! - `options`: the command line. `scratch`: the directory, and the guards of disk and memory.
//! - `store`: a running cluster of any kind. `nodes`: the settings of Dynamo's. `etcd`, `redis`,
//!   `cassandra`: the command lines of the others, whose servers `server` starts.
//! - `driver`: one operation, over any interface. `grpc`: etcd's interface. `light_http`: cheap
//!   gets over HTTPS. `resp`: Redis commands. `swaps`: compare-and-set. `callers`: the load.
//!   `cql`: Cassandra's interface, which `cql_disabled` replaces in builds without the driver.
//! - `plain`: the rows that are measured without further options.
//! - `fill`: takes one store through phases. `compare`: measures stores by turns, and
//!   `beside_redis` does so with Redis clients, in its `redis_rows`. `turns`: what both share. `summary`: the medians
//!   and ratios of a comparison.
//! - `warm_up`: warms up a JVM. `health`: waits for recovery. `results`: saves the chart's data.
//! - `count`: the work of each request, which `valgrind` reports.

mod beside_redis;
mod callers;
mod cassandra;
mod compare;
mod count;
#[cfg(feature = "cassandra")]
mod cql;
#[cfg(not(feature = "cassandra"))]
mod cql_disabled;
mod driver;
mod etcd;
mod fill;
mod grpc;
mod health;
mod light_http;
mod nodes;
mod options;
mod plain;
mod redis;
mod redis_rows;
mod resp;
mod results;
mod scratch;
mod server;
mod store;
mod summary;
mod swaps;
mod turns;
mod valgrind;
mod warm_up;

use anyhow::{Result, bail};
use tokio::signal::unix::{SignalKind, signal};

pub use options::Options;

#[cfg(not(feature = "cassandra"))]
use cql_disabled as cql;
use options::Other;
use scratch::Scratch;

/// Runs the trial that the options describe, and passes each line of its output to `say`. No server
/// and no data remain, however the trial ends.
///
/// # Errors
/// If the trial cannot run or is interrupted. Also if operations failed; the figures come first.
pub async fn run(options: &Options, say: fn(&str)) -> Result<()> {
    options.check()?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let scratch = Scratch::create(options.dir(), options.disk_bytes_needed())?;
    let trial = Box::pin(async {
        if !options.is_trial {
            plain::run(options, scratch.path(), say).await
        } else if options.is_beside(Other::Redis) {
            beside_redis::run(options, scratch.path(), say).await
        } else if options.count {
            count::run(options, scratch.path(), say).await
        } else if options.fill {
            fill::run(options, scratch.path(), say).await
        } else {
            compare::run(options, scratch.path(), say).await
        }
    });
    // Dropping the trial kills its servers, so the directory can be removed afterwards.
    let outcome = async {
        tokio::select! {
            outcome = trial => outcome,
            error = scratch.guard() => Err(error),
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
            _ = hangup.recv() => bail!("the terminal was closed"),
        }
    };
    let outcome = outcome.await;
    match (outcome, scratch.remove()) {
        (Err(failure), Err(removal)) => bail!("{failure:#}; also: {removal:#}"),
        (outcome, removal) => outcome.and(removal),
    }
}

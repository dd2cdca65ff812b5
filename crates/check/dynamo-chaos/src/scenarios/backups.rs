//! The scenario `backups`: every scheduled backup that exits with 0 restores what the cluster held.
//!
//! A schedule runs `dynamo backup --incremental --keep` against a source cluster while a client
//! writes and faults occur. Each successful backup is restored into a second, empty cluster, and
//! compared with the client's history. Only the commands and flags of release 0.1.4 are used, so that
//! `--binaries` can test that release too.
//!
//! The comparison covers siblings, content types, expiry times and bucket settings. Whenever a run
//! prunes the series, the oldest remaining backup is restored again. Each step must end within two
//! minutes, every restore must exit with 0, and at most two consecutive backups may fail. A wrong
//! restore does not end the run, so the report lists every affected backup. The run's directory keeps
//! the backups in `series`.
//!
//! The scenario does not cover typed or linearizable buckets, or S3.
//!
//! # Map, in reading order
//! - `plan`: the episodes. `schedule`: plays them, and verifies each backup.
//! - `source`: the cluster that is backed up, and its faults. `writer`: its client.
//! - `series`: the backup directory. `target`: the cluster for restores. `contents`: reads both clusters.
//! - `history`, `retention`: the checks. `results`: their names, and the minimum counts.

mod contents;
mod history;
mod plan;
mod results;
mod retention;
mod schedule;
mod series;
mod source;
mod target;
mod writer;

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::timeout;

use crate::cluster::{Cluster, REPLICATION};
use crate::run::Run;
use crate::scenario::RunOptions;
pub(super) use results::CHECKS;
use schedule::Schedule;

/// The timeout of any single step. It exceeds the minute for which `dynamo backup` retries a request.
pub(super) const STEP_WITHIN: Duration = Duration::from_secs(120);
/// The timeout of the whole run, which normally takes a few minutes.
const RUN_WITHIN: Duration = Duration::from_mins(30);

/// Creates the three nodes of the source. Their periods are short, so that they recover from each fault
/// within seconds.
pub(super) async fn cluster(options: &RunOptions) -> Result<Cluster> {
    let program = options.node_program().with_settings([
        "timing.checkpoint_interval=500ms",
        "timing.anti_entropy_interval=1s",
        "timing.gossip_period=300ms",
    ]);
    Cluster::create_with_defaults(&program, &options.directory, REPLICATION).await
}

/// Plays all episodes, regardless of the time in the options. A wrong restore does not end the run,
/// so the report shows every affected backup.
pub(super) async fn play(run: &mut Run) -> Result<()> {
    let episodes = plan::draw(run.options.seed);
    let mut schedule = Box::pin(Schedule::start(run)).await?;
    let played = timeout(RUN_WITHIN, Box::pin(schedule.play(episodes))).await;
    let played = schedule.target.cluster.conclude(played.context("the run timed out").flatten());
    schedule.source.run.histories = schedule.source.history.to_string();
    played
}

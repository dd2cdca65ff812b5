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
//! - `history`, `retention`: the checks. `results`: the verdict and the minimum counts.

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

use crate::clock::RunClock;
use crate::nemesis::Journal;
use crate::run::{HISTORIES, RunOptions, RunReport};
use schedule::Schedule;

/// The timeout of any single step. It exceeds the minute for which `dynamo backup` retries a request.
const STEP_WITHIN: Duration = Duration::from_secs(120);
/// The timeout of the whole run, which normally takes a few minutes.
const RUN_WITHIN: Duration = Duration::from_mins(30);

/// Plays all episodes, regardless of the time in the options. A wrong restore does not end the run,
/// so the report shows every affected backup.
pub(crate) async fn run(options: &RunOptions) -> Result<RunReport> {
    fs_err::create_dir(&options.directory)?;
    let clock = RunClock::start();
    let journal = Journal::new(clock);
    let mut schedule = Box::pin(Schedule::start(options, clock, journal.clone())).await?;
    let played = timeout(RUN_WITHIN, Box::pin(schedule.play(plan::draw(options.seed)))).await;
    let played = played.context("the run timed out").flatten();

    let Schedule { source, target, results, .. } = schedule;
    let played = source.cluster.conclude(target.cluster.conclude(played));
    let proxy = source.cluster.proxy();
    let played = proxy.failure().map_or(played, |failure| Err(anyhow::anyhow!(failure)));
    if let Err(error) = &played {
        journal.note(&format!("the run was aborted: {error:#}"));
    }
    fs_err::write(options.directory.join(HISTORIES), source.writer.history.to_string())?;
    let judgement = results.judge(played, &journal.counts());
    let (network, requests) = (proxy.counters(), source.writer.requests);
    RunReport { network, requests, ..RunReport::new(judgement, clock.elapsed()) }
        .close(options, &journal)
}

//! The scenario `redis`: Redis clients change values of all types while nodes and links fail.
//!
//! A run consists of rounds:
//!
//! 1. The clients work under faults.
//! 2. The faults heal. The clients go on until the settled point has advanced at every node, so that
//!    their updates forget what is settled.
//! 3. The clients stop, and the replicas converge without any read.
//! 4. Every key is read and judged. Its contents are the start of the next round.
//!
//! `--seconds` includes the calm parts. `--wipe` and `--converge` do not apply.
//!
//! # Map, in reading order
//! - `clients`: chooses the commands. `judgement`: the checks.

mod clients;
mod judgement;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::calls::{Key, Kind, Operation};
use crate::clock;
use crate::cluster::nodes;
use crate::http::Explained;
use crate::run::Run;
pub(super) use judgement::CHECKS;
use judgement::Round;

pub(super) const SETTINGS: &[&str] = &[
    // Fallbacks must hand over their hints in this time, or removed members may return.
    "timing.settling_period=3s",
    // The settled point advances at most once per interval.
    "timing.anti_entropy_interval=1s",
];
/// How long the faults of a round last.
const FAULTS_LAST: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(15));
/// How often the settled point must advance at every node in each round.
const ADVANCES_PER_ROUND: u64 = 3;
/// A short run goes on until the point has advanced this often.
const ADVANCES_MIN: u64 = 5;
const ADVANCES: &str = "dynamo_settled_advances_total";
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Strings are many, so that the last write to some of them meets a fault.
const KEYS: [(Kind, usize); 6] = [
    (Kind::String, 24),
    (Kind::Set, 3),
    (Kind::Hash, 3),
    (Kind::SortedSet, 3),
    (Kind::Counter, 3),
    (Kind::FieldCounter, 3),
];

/// A key, and what all its replicas held when the round began: its elements, or its count.
#[derive(Clone)]
struct Held {
    key: Key,
    /// A delete also removes the traces of lost elements, so most keys are never deleted.
    may_be_deleted: bool,
    contents: BTreeSet<i64>,
}

/// Plays rounds for at least the time of the options, calm times included.
pub(super) async fn play(run: &mut Run) -> Result<()> {
    // A write below its quorum may rest on one disk, so no disk is wiped.
    run.options.wipes = false;
    let mut keys = Vec::new();
    for (kind, count) in KEYS {
        keys.extend((0..count).map(|number| Held {
            key: Key::typed(0, kind, format!("{kind:?}-{number}")),
            may_be_deleted: kind == Kind::String || number == 0,
            contents: BTreeSet::new(),
        }));
    }
    let (end, mut advances) = (clock::now() + run.options.time, 0);
    while !run.judgement.has_violation() && (clock::now() < end || advances < ADVANCES_MIN) {
        play_round(run, &mut keys).await?;
        advances += ADVANCES_PER_ROUND;
    }
    run.judgement.count("settled_point_advances", advances);
    run.judgement.checked.extend(run.cluster.starts().early_requests());
    Ok(())
}

async fn play_round(run: &mut Run, keys: &mut [Held]) -> Result<()> {
    let (seed, time) = (run.random.bits(), run.random.duration(FAULTS_LAST.0, FAULTS_LAST.1));
    run.history.take();
    clients::start(run, keys, seed);
    run.cause_faults(seed, time).await?;
    run.heal().await?;
    await_advances(run).await?;
    run.clients.stop().await?;

    run.wait_explained(keys.iter().map(|held| &held.key), Explained::is_settled).await?;
    let (node, mut reader) = (*run.random.pick(&run.cluster.members()), run.caller());
    for Held { key, contents, .. } in keys {
        let read = reader.send(node, key, Operation::Get).await;
        let found = read.with_context(|| format!("cannot read {}", key.name))?.values;
        let found = BTreeSet::from_iter(found);
        Round { key, start: contents, calls: &run.history.of(key) }
            .judge(&found, &mut run.judgement);
        *contents = found;
    }
    run.journal.note("the round is judged");
    run.cluster.conclude(Ok(()))
}

async fn await_advances(run: &Run) -> Result<()> {
    let (deadline, mut before) = (run.deadline(), Vec::new());
    for node in nodes() {
        let advances = async || run.metric(node, ADVANCES).await;
        before.push(run.cluster.retry(deadline, ASK_EVERY, advances).await?);
    }
    for (node, before) in nodes().zip(before) {
        let has_advanced = async || {
            let times = run.metric(node, ADVANCES).await? - before;
            let is_enough = times >= ADVANCES_PER_ROUND as f64;
            ensure!(is_enough, "the settled point of {node} advances only {times} times");
            Ok(())
        };
        run.cluster.retry(deadline, ASK_EVERY, has_advanced).await?;
    }
    run.journal.note("the settled point has advanced at every node");
    Ok(())
}

//! The scenario `once`: a request that was sent once takes effect at most once, and its reply is true.
//!
//! Sixteen clients never retry. Each takes a new key, writes it, reads it and deletes it, at random nodes.
//! Meanwhile one fault follows the other. After healing, every key is read from all its replicas.
//!
//! `visits` has the steps for each key, and what they promise.
//!
//! The first fault is a network partition that outlasts `timing.retry_window`. No deleted value may
//! show, no put may have become two siblings, no reply may be impossible, and deleted keys must leave
//! no record.

mod visits;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_client::Client;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use crate::caller::Route;
use crate::calls::{Key, Kind};
use crate::clock;
use crate::cluster::nodes;
use crate::http::{Explained, Query};
use crate::nemesis::NetworkFault;
use crate::run::Run;
use visits::{DELETES, REPLIES, Visit, Visitor, WRITES};

pub(super) const SETTINGS: &[&str] =
    &["timing.retry_window=2s", "timing.settling_period=5s", "timing.anti_entropy_interval=2s"];
pub(super) const CHECKS: &[(&str, u64)] = &[(REPLIES, 1), (DELETES, 0), (WRITES, 0)];
const COLLECTED: &str = "deleted_keys_are_collected";

const CLIENTS: usize = 16;
/// The faults of a full run. Any other run goes by its time.
const FAULTS: u64 = 100;
/// The first fault is a split that outlasts the retry window, and all links across it.
const FIRST_LASTS: Duration = Duration::from_secs(10);
/// On both sides of a link's idle timeout, which is three seconds.
const LASTS: (Duration, Duration) = (Duration::from_millis(600), Duration::from_secs(5));
/// Long enough for the nodes to trust each other again, so that the next fault meets healthy coordinators.
const CALM: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(4));
const ASK_EVERY: Duration = Duration::from_millis(500);
/// Counts of what the nodes did about silent coordinators, which the report shows.
const COUNTERS: [&str; 4] = [
    "dynamo_attempts_cancelled_total",
    "dynamo_puts_in_doubt_total",
    "dynamo_retries_recognised_total",
    "dynamo_twins_replaced_total",
];

pub(super) async fn play(run: &mut Run) -> Result<()> {
    run.configure(visits::SESSIONS, json!({ "profile": "timestamp" })).await?;
    for number in 0..CLIENTS {
        let library = Route::Library(Client::connect(run.cluster.client_config()?).await?);
        let (direct, native) = (run.caller(), run.caller().through(library));
        let visitor = Visitor { direct, native, random: run.stream(format!("visitor {number}")) };
        run.clients.spawn(|stop| visitor.work(number, stop));
    }
    cause_faults(run).await?;
    run.clients.stop().await?;
    audit(run).await?;
    for name in COUNTERS {
        let mut total = 0.0;
        for node in nodes() {
            total += run.metric(node, name).await?;
        }
        run.journal.note(&format!("{name} since the nodes' last starts: {total}"));
    }
    Ok(())
}

async fn cause_faults(run: &mut Run) -> Result<()> {
    let until = clock::now() + run.options.time;
    for number in 0.. {
        let is_over = if run.options.full { number == FAULTS } else { clock::now() >= until };
        if is_over {
            break;
        }
        clock::pass(run.random.duration(CALM.0, CALM.1)).await;
        let node = *run.random.pick(&run.cluster.members());
        let cut = *run.random.pick(run.options.scenario.network);
        match run.random.below(4) {
            _ if number == 0 => run.disturb(NetworkFault::Split),
            0 => run.kill(node)?,
            1 => run.pause(node)?,
            _ => run.disturb(cut),
        }
        let lasts = run.random.duration_by_magnitude(LASTS.0, LASTS.1);
        clock::pass(if number == 0 { FIRST_LASTS } else { lasts }).await;
        run.heal().await?;
        run.cluster.wait_ready(&run.cluster.members(), run.options.scenario.patience).await?;
    }
    Ok(())
}

/// Judges every visit by its replies, and by what the replicas hold once they agree.
async fn audit(run: &mut Run) -> Result<()> {
    let calls = run.history.calls.lock().clone();
    let visits = Vec::from_iter(calls.iter().map(|(key, calls)| Visit { key, calls }));
    visits.iter().for_each(|visit| visit.judge_replies(&mut run.judgement));
    let deadline = run.deadline();
    let read = async |(key, node)| {
        run.cluster.retry(deadline, ASK_EVERY, async || count_values(run, node, key).await).await
    };
    let reads = stream::iter(calls.keys().zip(nodes().cycle())).map(read);
    let found: Vec<usize> = reads.buffered(CLIENTS).try_collect().await?;
    for (visit, found) in visits.iter().zip(found) {
        visit.judge_contents(found, &mut run.judgement);
    }
    if !run.judgement.has_violation() {
        let deleted = visits.iter().filter(|visit| visit.has_deleted()).map(|visit| visit.key);
        let is_collected = |explained: &Explained| explained.siblings().next().is_none();
        let collected = run.wait_explained(deleted.clone(), is_collected).await;
        run.judgement.count(COLLECTED, deleted.count() as u64);
        if let Err(error) = collected {
            run.judgement.violation(COLLECTED, format!("{error:#}"), "");
        }
    }
    Ok(())
}

/// How often the replicas of a key show its value. Fails while they differ.
async fn count_values(run: &Run, node: HostIndex, Key { name, kind, .. }: &Key) -> Result<usize> {
    let address = run.cluster.address(node)?;
    let explained = run.http.explain(address, name).await?;
    ensure!(explained.is_settled(), "{name} does not converge: {explained:?}");
    if *kind == Kind::Object {
        return Ok(run.http.must_get(address, name, Query::ALL_REPLICAS).await?.0.len());
    }
    let results = run.http.update(address, name, json!([{ "op": "read" }])).await?;
    match &results.first().context("a read has a result")?["value"] {
        serde_json::Value::Array(members) => Ok(members.len()),
        serde_json::Value::String(count) => Ok(count.parse()?),
        _ => Ok(0),
    }
}

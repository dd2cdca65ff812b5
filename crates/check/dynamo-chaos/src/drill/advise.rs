//! The drill `advise`: holds the predictions of `dynamo bucket advise` against real requests.
//!
//! Each predicted choice gets a bucket of its own. All run side by side with the bucket from whose
//! samples the predictions come, so that they meet the same disturbances of the machine.

mod visits;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_json::latencies::{BOUNDS, step_of};
use dynamo_json::measurements::{Measurements, Tally};
use dynamo_types::Bucket;
use serde::Deserialize;
use serde_json::{Value, json};

use super::console::table;
use super::{Drill, DrillOptions, FIRST, PATIENCE, percentile, say};
use crate::cluster::{Cluster, NodeProgram};
use crate::proxy::{Rule, Sites};
use visits::Seen;

/// The bucket that is advised. It has the default settings.
const SAMPLED: &str = "sampled";
/// The bucket whose short load warms the cluster up, and shows which choices there are.
const FIRST_LOOK: &str = "first-look";
const LATENCY_ERROR_MAX: f64 = 0.3;
const STALE_FACTOR_MAX: f64 = 2.0;
/// Smaller shares of stale gets are not judged.
const STALE_SHARE_MIN: f64 = 0.01;
/// The least and the greatest delay of each packet to or from the slow node.
const SLOW_LINK: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(25));

/// A cluster on which the drill runs. Clients ask all of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Shape {
    /// Four nodes without a proxy.
    OneSite,
    /// Six nodes in three sites.
    ThreeSites,
    /// Five nodes. Each packet to or from one of them takes 5 to 25 ms.
    SlowNode,
}

impl Shape {
    const ALL: [Self; 3] = [Self::OneSite, Self::ThreeSites, Self::SlowNode];

    fn name(self) -> &'static str {
        match self {
            Self::OneSite => "one-site",
            Self::ThreeSites => "three-sites",
            Self::SlowNode => "slow-node",
        }
    }

    /// The SLA of all buckets. Between sites, it rules out every quorum that crosses them.
    fn sla(self) -> Value {
        json!({ "percentile": 99, "within_ms": if self == Self::SlowNode { 100 } else { 30 } })
    }

    async fn create(
        self,
        options: &DrillOptions,
        program: &NodeProgram,
        directory: &Path,
    ) -> Result<Cluster> {
        match self {
            Self::OneSite => {
                Cluster::create_direct(program, directory, (4, 4), options.partitions, 0)
            }
            Self::ThreeSites => {
                let cluster =
                    Cluster::create_in_sites(program, directory, (3, 3), options.partitions)
                        .await?;
                let of_nodes = (0..6).map(|node| node % 3).collect();
                Sites { of_nodes, round_trip: options.round_trip, cut: BTreeSet::new() }
                    .apply(&cluster.proxy());
                Ok(cluster)
            }
            Self::SlowNode => {
                let cluster = Cluster::create(program, directory, &[], options.seed).await?;
                let (slow, rule) = (HostIndex(4), Rule { delay: SLOW_LINK, ..Rule::CLEAR });
                for other in (0..slow.0).map(HostIndex) {
                    cluster.proxy().set_rule(slow, other, rule);
                    cluster.proxy().set_rule(other, slow, rule);
                }
                Ok(cluster)
            }
        }
    }
}

/// What `dynamo bucket advise --json` prints.
#[derive(Deserialize)]
struct Advice {
    samples: u64,
    choices: Vec<Choice>,
    recommended: Choice,
}

#[derive(Deserialize)]
struct Choice {
    r: u8,
    w: u8,
    quorum: String,
    durability: String,
    latency_ms: f64,
    stale: f64,
    meets_sla: bool,
    current: bool,
}

impl Choice {
    /// The name of the bucket that runs the choice.
    fn name(&self) -> String {
        format!("r{}-w{}-{}-{}", self.r, self.w, self.quorum, self.durability)
    }
}

/// Plays the drill on each cluster in turn. Returns how many demands were not met.
pub(super) async fn run(
    options: &DrillOptions,
    program: &NodeProgram,
    directory: &Path,
) -> Result<u32> {
    let mut unmet = 0;
    for shape in
        Shape::ALL.into_iter().filter(|shape| options.cluster.is_none_or(|only| only == *shape))
    {
        let cluster = shape.create(options, program, &directory.join(shape.name())).await?;
        let mut drill = Drill::start(options, program.clone(), cluster).await?;
        let outcome = play(&mut drill, shape).await;
        drill.cluster.conclude(outcome)?;
        unmet += drill.unmet;
    }
    Ok(unmet)
}

async fn play(drill: &mut Drill<'_>, shape: Shape) -> Result<()> {
    dynamo(drill, &["cluster", "wait"]).await?;
    let sla = shape.sla();
    // The command fails if no choice meets the SLA, and one stall decides so short a load.
    let lax = json!({ "sla": { "percentile": 50, "within_ms": 1000 } });
    let first_look = create_bucket(drill, FIRST_LOOK, lax).await?;
    visits::run(drill, &[first_look], 100.0, Duration::from_secs(3)).await?;
    let choices = advise(drill, FIRST_LOOK).await?.choices;
    create_bucket(drill, FIRST_LOOK, json!({ "sla": null })).await?;

    let mut buckets = vec![create_bucket(drill, SAMPLED, json!({ "sla": sla })).await?];
    for choice @ Choice { r, w, quorum, durability, .. } in &choices {
        let settings =
            json!({ "r": r, "w": w, "quorum": quorum, "durability": durability, "sla": sla });
        buckets.push(create_bucket(drill, &choice.name(), settings).await?);
    }
    let (rate, window) = (drill.options.visits_per_second(), drill.options.window);
    say!("{}: {} buckets get {} requests a second each", shape.name(), buckets.len(), 3.0 * rate);
    let seen = visits::run(drill, &buckets, rate, Duration::from_secs_f64(window)).await?;

    let advice = advise(drill, SAMPLED).await?;
    ensure!(advice.choices.len() == choices.len(), "the choices have changed");
    let recommended = advice.recommended.name();
    say!("{}: {} samples recommend {recommended} for {sla}", shape.name(), advice.samples);
    if advice.choices.iter().any(|choice| choice.current && choice.meets_sla) {
        let Choice { r, w, quorum, durability, .. } = &advice.recommended;
        let is_as_safe = *r >= 2 && *w >= 2 && quorum == "any" && durability == "synced";
        drill.demand(is_as_safe, "the advice must keep the guarantees of the default settings");
    }
    let mut rows = Vec::new();
    for choice in &advice.choices {
        let place = buckets.iter().position(|bucket| bucket.to_string() == choice.name());
        let seen = &seen[place.context("the choices have changed")?];
        let requests = requests_at_listeners(drill, &choice.name()).await?;
        rows.push(judge(drill, choice, &requests, seen)?);
        if choice.name() == recommended {
            let (misses, all) = (requests.misses(), requests.requests);
            say!("{recommended}: {misses} of {all} requests miss the SLA");
            drill.demand(misses <= all / 100, "the recommended choice must meet the SLA");
        }
    }
    table("choice|p99 ms predicted|measured|error|at clients|stale predicted|measured", &rows);
    Ok(())
}

/// Compares a choice's predictions with its bucket's requests. Returns its row of the table.
fn judge(drill: &mut Drill<'_>, choice: &Choice, requests: &Tally, seen: &Seen) -> Result<String> {
    let name = choice.name();
    drill.demand(seen.failed == 0, &format!("{name}: {} requests failed", seen.failed));
    let Some(bound) = requests.latencies.bound_without(requests.requests / 100) else {
        bail!("the listeners have counted no request of {name}");
    };
    // The middle of the histogram's step, which is at most a tenth wide.
    let step = step_of(bound);
    let measured = (BOUNDS[step.saturating_sub(1)] + BOUNDS[step]) as f64 / 2000.0;
    let (predicted, stale) = (choice.latency_ms, seen.stale as f64 / seen.gets as f64);
    let error = predicted / measured - 1.0;
    drill.demand(error.abs() <= LATENCY_ERROR_MAX, &format!("{name}: the p99 must be within 30 %"));
    let (less, more) = (stale.min(choice.stale), stale.max(choice.stale));
    drill.demand(
        more <= STALE_SHARE_MIN || more <= less * STALE_FACTOR_MAX,
        &format!("{name}: the share of stale gets must be within a factor of two"),
    );
    let at_clients = percentile(seen.milliseconds.iter().copied(), 0.99);
    let [error, predicted_stale, stale] = [error, choice.stale, stale].map(|share| share * 100.0);
    Ok(format!(
        "{name}|{predicted:.2}|{measured:.2}|{error:+.0} %|{at_clients:.2}|{predicted_stale:.2} %|{stale:.2} %"
    ))
}

async fn create_bucket(drill: &Drill<'_>, name: &str, settings: Value) -> Result<Bucket> {
    let bucket = Bucket::new(name.to_owned())?;
    drill.http.put_bucket(drill.cluster.address(FIRST)?, &bucket, settings).await?;
    Ok(bucket)
}

async fn dynamo(drill: &Drill<'_>, arguments: &[&str]) -> Result<String> {
    let program = drill.options.binaries.join("dynamo");
    drill.cluster.run_command(&program, FIRST, arguments, 3 * PATIENCE).await
}

async fn advise(drill: &Drill<'_>, bucket: &str) -> Result<Advice> {
    let printed = dynamo(drill, &["bucket", "advise", bucket, "--json"]).await?;
    serde_json::from_str(&printed).with_context(|| format!("the advice is {printed}"))
}

/// A bucket's requests as its SLA counts them: at the listeners of all nodes.
async fn requests_at_listeners(drill: &Drill<'_>, bucket: &str) -> Result<Tally> {
    let path = format!("/v1/buckets/{bucket}/measurements");
    let measured: Measurements = drill.http.get_json(drill.cluster.address(FIRST)?, &path).await?;
    let mut requests = Tally::default();
    for node in measured.nodes {
        let report = node.report.with_context(|| format!("{} has not reported", node.name))?;
        requests.add(&report.requests.hour.total());
    }
    Ok(requests)
}

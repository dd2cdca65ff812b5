//! The drill `advise`: holds the predictions of `dynamo bucket advise` against real requests.
//!
//! Each predicted choice gets a bucket of its own. All run side by side with the bucket from whose
//! samples the predictions come, so that they meet the same disturbances of the machine.
//!
//! No request may fail, and the recommended choice must meet the SLA. Each predicted share of stale
//! gets above 1 % must be within a factor of two, and each predicted p99 within 30 % of the measured
//! range. If about one request in a hundred takes a second trip between sites, chance decides whether
//! the p99 is one trip or two. The range therefore spans the percentiles that sampling error allows at
//! 99 % confidence, at most p98.5 to p99.5.

mod visits;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use dynamo_chaos::cluster::Cluster;
use dynamo_chaos::proxy::{Rule, Sites};
use dynamo_checker::history::HostIndex;
use dynamo_json::latencies::{BOUNDS, Latencies, step_of};
use dynamo_json::measurements::{Measurements, Tally};
use dynamo_types::Bucket;
use serde::Deserialize;
use serde_json::{Value, json};

use super::machine::Stalls;
use super::numbers::{SiteLoad, rate_or};
use super::timings::{REQUESTS, Timings};
use super::{Drill, FIRST, PATIENCE, Stage, say};
use crate::console::{name_of, table};

/// The bucket that is advised. It has the default settings.
const SAMPLED: &str = "sampled";
/// The bucket whose short load warms the cluster up, and shows which choices there are.
const FIRST_LOOK: &str = "first-look";
const LATENCY_ERROR_MAX: f64 = 0.3;
/// The standard deviations of sampling error that a comparison allows for: 99 % confidence.
const DEVIATIONS: f64 = 2.58;
/// The widest range that chance may excuse: p98.5 to p99.5.
const CHANCE_MAX: f64 = 0.005;
const STALE_FACTOR_MAX: f64 = 2.0;
/// Smaller shares of stale gets are not judged.
const STALE_SHARE_MIN: f64 = 0.01;
/// The least and the greatest delay of each packet to or from the slow node.
const SLOW_LINK: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(25));

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Options {
    /// Play only this cluster.
    #[arg(long)]
    cluster: Option<Shape>,
    #[command(flatten)]
    load: SiteLoad,
}

/// A cluster on which the drill runs. Clients ask all of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Shape {
    /// Four nodes without a proxy.
    OneSite,
    /// Six nodes in three sites.
    ThreeSites,
    /// Five nodes. Each packet to or from one of them takes 5 to 25 ms.
    SlowNode,
}

impl Shape {
    /// The SLA of all buckets. Between sites, it rules out every quorum that crosses them.
    fn sla(self) -> Value {
        json!({ "percentile": 99, "within_ms": if self == Self::SlowNode { 100 } else { 30 } })
    }

    async fn create(self, stage: &Stage<'_>, round_trip: Duration) -> Result<Cluster> {
        let Stage { options, program, .. } = stage;
        let (directory, partitions) = (&stage.directory.join(name_of(self)), options.partitions());
        match self {
            Self::OneSite => Cluster::create_direct(program, directory, (4, 4), partitions),
            Self::ThreeSites => {
                let cluster =
                    Cluster::create_in_sites(program, directory, (3, 3), partitions).await?;
                let of_nodes = (0..6).map(|node| node % 3).collect();
                Sites { of_nodes, round_trip, cut: BTreeSet::new() }.apply(&cluster.proxy());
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
pub(super) async fn run(stage: &Stage<'_>, options: &Options) -> Result<u32> {
    let only = options.cluster.or(stage.options.small.then_some(Shape::OneSite));
    let mut unmet = 0;
    for shape in only.map_or_else(|| Shape::value_variants().to_vec(), |only| vec![only]) {
        let cluster = shape.create(stage, options.load.round_trip).await?;
        unmet += stage.play_on(cluster, async |drill| play(drill, options, shape).await).await?;
    }
    Ok(unmet)
}

async fn play(drill: &mut Drill<'_>, options: &Options, shape: Shape) -> Result<()> {
    drill.dynamo(&["cluster", "wait"], 3 * PATIENCE).await?;
    // The command fails if no choice meets the SLA, and one stall decides a short load.
    let lax = json!({ "percentile": 50, "within_ms": 10_000 });
    let sla = drill.options.sized(shape.sla(), json!({ "percentile": 99, "within_ms": 10_000 }));
    let first_look = create_bucket(drill, FIRST_LOOK, json!({ "sla": lax })).await?;
    visits::run(drill, &[first_look], drill.options.sized(300.0, 150.0), Duration::from_secs(3))
        .await?;
    let mut choices = advise(drill, FIRST_LOOK).await?.choices;
    // `--small` runs only a few choices. On a busy machine, near nodes can seem far, and the advice
    // then offers other choices from one look to the next.
    let runs_all = !drill.options.small;
    if !runs_all {
        choices.truncate(3);
    }
    create_bucket(drill, FIRST_LOOK, json!({ "sla": null })).await?;

    let mut buckets = vec![create_bucket(drill, SAMPLED, json!({ "sla": sla })).await?];
    for choice @ Choice { r, w, quorum, durability, .. } in &choices {
        let settings =
            json!({ "r": r, "w": w, "quorum": quorum, "durability": durability, "sla": sla });
        buckets.push(create_bucket(drill, &choice.name(), settings).await?);
    }
    let rate = rate_or(options.load.rate, drill.options.sized(90.0, 45.0));
    let window =
        Duration::from_secs_f64(options.load.window.unwrap_or(drill.options.sized(70.0, 8.0)));
    say!("{}: {} buckets get {rate} requests a second each", name_of(shape), buckets.len());
    let load = Box::pin(visits::run(drill, &buckets, rate, window));
    let (seen, stalls) = Stalls::during(drill.directory, load).await?;
    let seen = seen?;
    say!("{}: {stalls}", name_of(shape));

    let advice = advise(drill, SAMPLED).await?;
    ensure!(!runs_all || advice.choices.len() == choices.len(), "the choices have changed");
    let recommended = advice.recommended.name();
    say!("{}: {} samples recommend {recommended} for {sla}", name_of(shape), advice.samples);
    if advice.choices.iter().any(|choice| choice.current && choice.meets_sla) {
        let Choice { r, w, quorum, durability, .. } = &advice.recommended;
        let is_as_safe = *r >= 2 && *w >= 2 && quorum == "any" && durability == "synced";
        drill.demand(is_as_safe, "the advice must keep the guarantees of the default settings");
    }
    let mut rows = Vec::new();
    for choice in &advice.choices {
        let place = buckets.iter().position(|bucket| bucket.to_string() == choice.name());
        let Some(seen) = place.map(|place| &seen[place]) else {
            ensure!(!runs_all, "the choices have changed");
            continue;
        };
        let requests = requests_at_listeners(drill, &choice.name()).await?;
        let measured = MeasuredP99::of(&requests.latencies, advice.samples);
        let measured =
            measured.with_context(|| format!("no request of {} counted", choice.name()))?;
        rows.push(judge(drill, choice, measured, seen, &stalls));
        if choice.name() == recommended {
            let (misses, all) = (requests.misses(), requests.requests);
            say!("{recommended}: {misses} of {all} requests miss the SLA");
            drill.demand_speed(misses <= all / 100, "the recommended choice must meet the SLA");
        }
    }
    let heading = "choice|p99 ms predicted|measured|error|measured range|at clients|\
                   stale predicted|measured";
    table(heading, &rows);
    Ok(())
}

/// A bucket's 99th percentile in milliseconds, with the range that chance allows.
///
/// Latencies come in steps: one trip between sites, or two. If about one request in a hundred takes
/// the longer step, a few requests more or less move the p99 from one step to the other. Two equal
/// buckets then differ by a factor of two, and no prediction is near both. The range spans the ranks
/// that chance can swap, so it is wide only at such a step.
#[derive(Debug, Clone, Copy, PartialEq)]
struct MeasuredP99 {
    p99: f64,
    least: f64,
    most: f64,
}

impl MeasuredP99 {
    /// `samples` counts the requests behind the prediction, which has its own sampling error.
    fn of(latencies: &Latencies, samples: u64) -> Option<Self> {
        let all = latencies.count() as f64;
        // The standard error of the difference between two shares of about 1 %.
        let chance = DEVIATIONS * (0.01 * 0.99 * (1.0 / all + 1.0 / samples as f64)).sqrt();
        // The product reports `samples`, and must not loosen its own check by taking fewer.
        let chance = chance.min(CHANCE_MAX);
        let exceeded_by = |share: f64| {
            let step = step_of(latencies.bound_without((all * share) as u64)?);
            // The middle of the histogram's step, which is at most a tenth wide.
            Some((BOUNDS[step.saturating_sub(1)] + BOUNDS[step]) as f64 / 2000.0)
        };
        let [p99, least, most] = [0.01, 0.01 + chance, 0.01 - chance].map(exceeded_by);
        Some(Self { p99: p99?, least: least?, most: most? })
    }

    /// Whether a prediction is within 30 % of some value in the range.
    fn confirms(self, predicted: f64) -> bool {
        (predicted / predicted.clamp(self.least, self.most) - 1.0).abs() <= LATENCY_ERROR_MAX
    }
}

/// Compares a choice's predictions with its bucket's requests. Returns its row of the table.
fn judge(
    drill: &mut Drill<'_>,
    choice: &Choice,
    measured: MeasuredP99,
    seen: &Timings,
    stalls: &Stalls,
) -> String {
    let (name, MeasuredP99 { p99, least, most }) = (choice.name(), measured);
    drill.demand(seen.failed() == 0, &format!("{name}: {} requests failed", seen.failed()));
    let (predicted, stale) = (choice.latency_ms, visits::stale_share(seen));
    let error = predicted / p99 - 1.0;
    if error.abs() > LATENCY_ERROR_MAX {
        // Between the two figures lies the step that one of them has taken.
        say!("{name}: {}", visits::explain_slower(seen, predicted.midpoint(p99), stalls));
    }
    drill.demand_speed(
        measured.confirms(predicted),
        &format!("{name}: the p99 must be within 30 %"),
    );
    let (less, more) = (stale.min(choice.stale), stale.max(choice.stale));
    drill.demand_speed(
        more <= STALE_SHARE_MIN || more <= less * STALE_FACTOR_MAX,
        &format!("{name}: the share of stale gets must be within a factor of two"),
    );
    let at_clients = seen.milliseconds(REQUESTS, 0.99);
    let [error, predicted_stale, stale] = [error, choice.stale, stale].map(|share| share * 100.0);
    format!(
        "{name}|{predicted:.2}|{p99:.2}|{error:+.0} %|{least:.1} to {most:.1}|{at_clients:.2}|\
         {predicted_stale:.2} %|{stale:.2} %"
    )
}

async fn create_bucket(drill: &Drill<'_>, name: &str, settings: Value) -> Result<Bucket> {
    let bucket = Bucket::new(name.to_owned())?;
    drill.http.put_bucket(drill.cluster.address(FIRST)?, &bucket, settings).await?;
    Ok(bucket)
}

async fn advise(drill: &Drill<'_>, bucket: &str) -> Result<Advice> {
    let printed = drill.dynamo(&["bucket", "advise", bucket, "--json"], 3 * PATIENCE).await?;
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

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    /// 6,300 requests, of which these take two trips of 41 ms and the others one.
    fn with_second_trips(count: usize) -> MeasuredP99 {
        let all = repeat_n(41, 6300 - count).chain(repeat_n(82, count));
        MeasuredP99::of(&all.map(Duration::from_millis).collect(), 6300).unwrap()
    }

    #[test]
    fn either_step_is_a_right_prediction_only_if_chance_decides_between_them() {
        let confirmed =
            |count| [25.0, 41.0, 82.0, 120.0].map(|ms| with_second_trips(count).confirms(ms));
        assert_eq!(confirmed(30), [false, true, false, false]);
        assert_eq!(confirmed(55), [false, true, true, false]);
        assert_eq!(confirmed(70), [false, true, true, false]);
        assert_eq!(confirmed(95), [false, false, true, false]);
        assert_eq!(MeasuredP99::of(&Latencies::default(), 6300), None);
    }
}

//! `bucket advise`: collects the members' samples, runs the model, and prints its predictions.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dynamo_advice::{Advice, Choice, Guarantee, Member, Prediction, Promises};
use dynamo_client::{Bucket, Client, Degraded, Sla};
use dynamo_json::SlaBody;
use dynamo_json::measurements::{Measurements, MeasuringNode, Tally};
use serde_json::{Value, json};

use crate::commands::versions::program;
use crate::output;

/// Predictions are good to about this factor, so a choice with less room may still miss the SLA.
const PRECISION: f64 = 1.3;
/// So few misses would break any SLA of a quiet bucket, and mean nothing.
const STRAY_MISSES_MAX: u64 = 4;

/// Fails unless it can recommend a choice. `config` is the file that the user named, if any.
pub(super) async fn advise(
    client: &Client,
    bucket: &Bucket,
    as_json: bool,
    config: Option<&Path>,
) -> anyhow::Result<()> {
    ensure!(
        !bucket.is_linearizable(),
        "there is nothing to advise: {bucket} is linearizable, so its r, w, quorum and durability are \
         fixed; `dynamo cluster health` says whether it meets its SLA"
    );
    let set = |options: &str| match bucket.to_string() {
        name if name.starts_with('-') => {
            format!("{} bucket set {options} -- {name}", program(config))
        }
        name => format!("{} bucket set {name} {options}", program(config)),
    };
    let report = client.measurements(bucket).await?;
    let Measurements { sla, nodes, .. } =
        serde_json::from_str(&report).context("cannot read the members' measurements")?;
    let Some(SlaBody(sla)) = sla else {
        bail!(
            "{bucket} has no SLA, so the nodes do not measure it; state one, such as `{}`, and let \
             the bucket's clients run",
            set("--sla-percentile 99.9 --sla-within-ms 300")
        );
    };
    let mut last_minute = Tally::default();
    for report in nodes.iter().filter_map(|node| node.report.as_ref()) {
        last_minute.add(&report.requests.minute.total());
    }
    let sampled = sampled_bucket(client, bucket, nodes).await?;
    let advice = match dynamo_advice::advise(&sampled, sla) {
        Ok(advice) => advice,
        Err(too_few) => bail!(
            "too few measurements of {bucket} in the last minutes: {too_few}; let the bucket's \
             clients run, then try again"
        ),
    };
    // Refused requests leave no samples, so the predictions say too little about them.
    let Tally { requests, failed, .. } = last_minute;
    let fails_often = failed > sla.misses_allowed(requests).max(STRAY_MISSES_MAX);
    let best = advice.recommended().filter(|_| !fails_often);
    let shown = Shown { bucket, sla, advice: &advice, best, current: sampled.current, set: &set };
    if as_json {
        output::json(&shown.json())?;
    } else {
        shown.print()?;
    }
    ensure!(
        !fails_often,
        "{failed} of {requests} requests of {bucket} failed in the last minute, which the predictions \
         leave out; find the cause with `dynamo cluster health`, and try again a minute after its repair"
    );
    for warning in warnings(&advice, sla, &sampled, &last_minute) {
        output::note(&format!("warning: {warning}"));
    }
    ensure!(best.is_some(), "{}", shown.why_none());
    Ok(())
}

/// Where the advice deserves less trust, and what the recommended choice risks.
fn warnings(
    advice: &Advice,
    sla: Sla,
    sampled: &dynamo_advice::Bucket,
    last_minute: &Tally,
) -> Vec<&'static str> {
    let samples = || sampled.members.iter().map(|member| &member.samples);
    let current = advice.predictions.iter().find(|prediction| prediction.choice == sampled.current);
    let is_missed =
        last_minute.misses() > (2 * sla.misses_allowed(last_minute.requests)).max(STRAY_MISSES_MAX);
    let best = advice.recommended();
    let warnings = [
        (
            sampled.serves_degraded,
            "the bucket serves degraded: while replicas cannot be reached, a write may have only one \
             copy, whatever w is",
        ),
        (
            !advice.resolves_percentile,
            "there are too few samples for so high a percentile; each latency is that of the slowest one",
        ),
        (
            samples().all(|of| of.gets.is_empty()),
            "no get was sampled, so the latencies say nothing about r",
        ),
        (
            samples().all(|of| of.puts.is_empty()),
            "no write was sampled, so the latencies say nothing about w and durability",
        ),
        (
            is_missed && current.is_some_and(|current| current.meets_sla),
            "the bucket has missed its SLA in the last minute, although its settings should meet it; \
             unless they are new, look for the cause with `dynamo cluster health`",
        ),
        (
            sampled.replication.get() > 1
                && best.is_some_and(|best| !best.promises.serves_without_a_node),
            "with the recommended choice, requests fail while a node is down",
        ),
        (
            best.and_then(|best| best.latency)
                .is_some_and(|took| took.mul_f64(PRECISION) > sla.within()),
            "the recommended choice has little room; check the SLA with `dynamo cluster health` afterwards",
        ),
    ];
    warnings.into_iter().filter_map(|(applies, warning)| applies.then_some(warning)).collect()
}

/// The input of the model.
async fn sampled_bucket(
    client: &Client,
    bucket: &Bucket,
    nodes: Vec<MeasuringNode>,
) -> anyhow::Result<dynamo_advice::Bucket> {
    let (details, cluster) = (client.bucket_details(bucket).await?, client.cluster().await?);
    let mut members = Vec::new();
    for MeasuringNode { node, name, zone, report } in nodes {
        if report.is_none() {
            output::note(&format!("warning: {name} did not answer; its requests are left out"));
        }
        let samples = report.unwrap_or_default().samples;
        let listener = samples.listener;
        let (Ok(node), Some(samples)) = (node.parse(), samples.parse()) else {
            bail!("cannot read the measurements of {name}: a node's id is invalid");
        };
        members.push(Member { node, zone, listener, samples });
    }
    let (settings, policy) = (details.settings, details.policy);
    Ok(dynamo_advice::Bucket {
        replication: cluster.replication,
        current: Choice {
            r: settings.r,
            w: settings.w,
            quorum: policy.quorum,
            durability: settings.durability,
        },
        serves_degraded: policy.degraded == Degraded::Serve,
        members,
    })
}

struct Shown<'a> {
    bucket: &'a Bucket,
    sla: Sla,
    advice: &'a Advice,
    current: Choice,
    best: Option<&'a Prediction>,
    /// Writes the command that gives the bucket some options.
    set: &'a dyn Fn(&str) -> String,
}

impl Shown<'_> {
    fn command(&self, Choice { r, w, quorum, durability }: Choice) -> String {
        let (quorum, durability) = (quorum.name(), durability.name());
        (self.set)(&format!("-r {r} -w {w} --quorum {quorum} --durability {durability}"))
    }

    fn json(&self) -> Value {
        let choice = |prediction: &Prediction| {
            let Prediction { choice, promises, latency, meets_sla, stale, stale_after_put } =
                *prediction;
            let given_up = self.advice.given_up(prediction).into_iter().map(|one| words(one).0);
            json!({
                "r": choice.r,
                "w": choice.w,
                "quorum": choice.quorum.name(),
                "durability": choice.durability.name(),
                "latency_ms": latency.map(milliseconds),
                "meets_sla": meets_sla,
                "stale": stale,
                "stale_after_put": stale_after_put,
                "survives": {
                    "lost_nodes": promises.nodes_lost,
                    "lost_zone": promises.survives_zone_loss,
                    "power_failure": promises.survives_power_failure,
                },
                "serves_without_a_node": promises.serves_without_a_node,
                "own_writes": own_writes(promises),
                "gives_up": given_up.collect::<Vec<_>>(),
                "current": choice == self.current,
                "command": self.command(choice),
            })
        };
        json!({
            "bucket": self.bucket.to_string(),
            "sla": SlaBody(self.sla),
            "samples": self.advice.samples,
            "choices": self.advice.predictions.iter().map(choice).collect::<Vec<_>>(),
            "recommended": self.best.map(choice),
        })
    }

    fn print(&self) -> std::io::Result<()> {
        let Self { bucket, sla, advice, .. } = self;
        let samples = advice.samples;
        output::line(&format!("{bucket}: {sla}; from {samples} sampled requests, safest first\n"))?;
        let percentile = format!("p{} ms", sla.percentile());
        let head = [
            "r",
            "w",
            "quorum",
            "durability",
            &percentile,
            "SLA",
            "stale",
            "after a put",
            "own writes",
            "node down",
            "a write survives",
        ];
        let rows: Vec<_> =
            advice.predictions.iter().map(|prediction| self.row(prediction)).collect();
        output::table(&head, &rows)?;
        let Some(best) = self.best else { return Ok(()) };
        output::line(&verdict(best.choice == self.current, &advice.given_up(best)))?;
        output::line(&self.command(best.choice))
    }

    fn row(&self, prediction: &Prediction) -> Vec<String> {
        let Prediction { choice, promises, latency, meets_sla, stale, stale_after_put } =
            *prediction;
        let verdict = if meets_sla { "met" } else { "missed" };
        let mark = if choice == self.current { " (current)" } else { "" };
        vec![
            choice.r.to_string(),
            choice.w.to_string(),
            choice.quorum.name().to_owned(),
            choice.durability.name().to_owned(),
            latency.map_or_else(|| "fails".to_owned(), |took| format!("{:.2}", milliseconds(took))),
            format!("{verdict}{mark}"),
            percent(stale),
            percent(stale_after_put),
            own_writes(promises).to_owned(),
            without_a_node(promises).to_owned(),
            survived(promises),
        ]
    }

    fn why_none(&self) -> String {
        let quickest = self.advice.predictions.iter().filter_map(|choice| choice.latency).min();
        let why = match quickest {
            Some(took) => format!(
                "the quickest takes {:.2} ms; allow more time with `{}`, or \
                 lower the percentile",
                milliseconds(took),
                (self.set)("--sla-within-ms MS")
            ),
            None => "too many requests fail with each; see `dynamo cluster health`".to_owned(),
        };
        format!("no choice meets the SLA of {}, {}: {why}", self.bucket, self.sla)
    }
}

/// The lines above the recommended command.
fn verdict(is_current: bool, given_up: &[Guarantee]) -> String {
    let ending = match given_up {
        [] if is_current => " and keeps all guarantees; the bucket already has it".to_owned(),
        [] => " and keeps all guarantees".to_owned(),
        _ => {
            let lines: Vec<_> = given_up.iter().map(|guarantee| words(*guarantee).1).collect();
            format!(", which demands giving up these guarantees:\n  {}", lines.join("\n  "))
        }
    };
    format!("\nrecommended: the safest choice that meets the SLA{ending}")
}

/// A guarantee's name in JSON, and its sentence for people.
fn words(guarantee: Guarantee) -> (&'static str, &'static str) {
    match guarantee {
        Guarantee::LostNode => ("lost-node", "a write survives a lost node"),
        Guarantee::PowerFailure => ("power-failure", "a write survives a power failure"),
        Guarantee::OwnWrites => ("own-writes", "a client reads its own writes at any node"),
        Guarantee::Overlap => ("overlap", "no get is stale while all replicas keep up"),
        Guarantee::OwnWritesInSite => {
            ("own-writes-in-site", "a client reads its own writes within its site")
        }
        Guarantee::Service => ("service", "requests succeed while a node is down"),
        Guarantee::FullQuorums => {
            ("full-quorums", "requests reach their full quorums while a node is down")
        }
        Guarantee::LostZone => ("lost-zone", "a write survives a lost zone"),
        Guarantee::LostNodes => ("lost-nodes", "a write survives as many lost nodes as now"),
        Guarantee::SyncedCopies => ("synced-copies", "all w copies of a write are synced"),
    }
}

/// Where a client reads its own writes.
fn own_writes(promises: Promises) -> &'static str {
    match (promises.reads_own_writes, promises.site_reads_own_writes) {
        (true, _) => "yes",
        (false, true) => "in-site",
        (false, false) => "no",
    }
}

fn without_a_node(promises: Promises) -> &'static str {
    match (promises.has_spare_node, promises.serves_without_a_node) {
        (true, _) => "serves",
        (false, true) => "degraded",
        (false, false) => "fails",
    }
}

fn milliseconds(time: Duration) -> f64 {
    time.as_micros() as f64 / 1000.0
}

fn percent(share: Option<f64>) -> String {
    share.map_or_else(|| "unknown".to_owned(), |share| format!("{:.2} %", share * 100.0))
}

fn survived(promises: Promises) -> String {
    let nodes = match promises.nodes_lost {
        0 => None,
        1 => Some("a lost node".to_owned()),
        nodes => Some(format!("{nodes} lost nodes")),
    };
    let zone = promises.survives_zone_loss.then(|| "a lost zone".to_owned());
    let power = promises.survives_power_failure.then(|| "a power failure".to_owned());
    let all: Vec<String> = [nodes, zone, power].into_iter().flatten().collect();
    if all.is_empty() { "only a crash of the process".to_owned() } else { all.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_names_each_guarantee_that_is_given_up() {
        let said = verdict(false, &[Guarantee::LostNode, Guarantee::OwnWrites]);
        let lines = "a write survives a lost node\n  a client reads its own writes at any node";
        assert!(said.ends_with(&format!("giving up these guarantees:\n  {lines}")), "{said}");
    }

    #[test]
    fn the_manual_has_the_name_of_every_guarantee() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/use/tune.md");
        let page = std::fs::read_to_string(path).unwrap();
        for (name, _) in Guarantee::ALL.map(words) {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}

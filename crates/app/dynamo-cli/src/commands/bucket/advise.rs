//! `bucket advise`: collects the members' samples, runs the model, and prints its predictions.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use dynamo_advice::{Advice, Choice, Member, Prediction, Promises};
use dynamo_client::{Bucket, Client, Degraded, Sla};
use dynamo_json::SlaBody;
use dynamo_json::latencies::{BOUNDS, step_of};
use dynamo_json::measurements::{Measurements, MeasuringNode, Tally};
use serde_json::{Value, json};

use crate::commands::versions::program;
use crate::output;

/// Predictions are good to about this factor, so a choice with less room may still miss the SLA.
const PRECISION: f64 = 1.3;

/// Fails unless it can recommend a choice. `config` is the file that the user named, if any.
pub(super) async fn advise(
    client: &Client,
    bucket: &Bucket,
    as_json: bool,
    config: Option<&Path>,
) -> anyhow::Result<()> {
    let set = format!("{} bucket set {bucket}", program(config));
    let report = client.measurements(bucket).await?;
    let Measurements { sla, nodes, .. } =
        serde_json::from_str(&report).context("cannot read the members' measurements")?;
    let Some(SlaBody(sla)) = sla else {
        bail!(
            "{bucket} has no SLA, so the nodes do not measure it; state one, such as \
             `{set} --sla-percentile 99.9 --sla-within-ms 300`, and let the bucket's clients run"
        );
    };
    let sampled = sampled_bucket(client, bucket, nodes).await?;
    let advice = match dynamo_advice::advise(&sampled, sla) {
        Ok(advice) => advice,
        Err(too_few) => bail!(
            "too few measurements of {bucket} in the last minutes: {too_few}; let the bucket's \
             clients run, then try again"
        ),
    };
    let shown = Shown { bucket, sla, advice: &advice, current: sampled.current, set };
    if as_json {
        output::json(&shown.json())?;
    } else {
        shown.print()?;
    }
    if !advice.resolves_percentile {
        output::note(&format!(
            "warning: {} samples do not reach the percentile {}; the latencies are those of the \
             slowest sample",
            advice.samples,
            sla.percentile()
        ));
    }
    let Some(best) = advice.recommended() else { bail!("{}", shown.why_none()) };
    if !best.promises.serves_without_a_node && sampled.replication.get() > 1 {
        output::note("warning: with this choice, requests fail while a node is down");
    }
    if best.latency.is_some_and(|latency| latency.mul_f64(PRECISION) > sla.within()) {
        output::note("warning: this choice has little room; check the SLA on the page afterwards");
    }
    Ok(())
}

/// The input of the model.
async fn sampled_bucket(
    client: &Client,
    bucket: &Bucket,
    nodes: Vec<MeasuringNode>,
) -> anyhow::Result<dynamo_advice::Bucket> {
    let (details, cluster) = (client.bucket_details(bucket).await?, client.cluster().await?);
    let (mut members, mut requests) = (Vec::new(), Tally::default());
    for MeasuringNode { node, name, zone, report } in nodes {
        if report.is_none() {
            output::note(&format!("warning: {name} did not answer; its requests are left out"));
        }
        let report = report.unwrap_or_default();
        requests.add(&report.requests.hour.total());
        let (Ok(node), Some(samples)) = (node.parse(), report.samples.parse()) else {
            bail!("cannot read the measurements of {name}: a node's id is invalid");
        };
        // A node that was given no zone has its own name as one.
        members.push(Member { node, zone: (zone != name).then_some(zone), samples });
    }
    let quickest = requests.latencies.bound_without(requests.latencies.count().saturating_sub(1));
    let lower_bound = quickest.and_then(|bound| Some(BOUNDS[step_of(bound).checked_sub(1)?]));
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
        quickest: Duration::from_micros(lower_bound.unwrap_or(0)),
        members,
    })
}

struct Shown<'a> {
    bucket: &'a Bucket,
    sla: Sla,
    advice: &'a Advice,
    current: Choice,
    /// `dynamo bucket set BUCKET`
    set: String,
}

impl Shown<'_> {
    fn command(&self, Choice { r, w, quorum, durability }: Choice) -> String {
        let (quorum, durability) = (quorum.name(), durability.name());
        format!("{} -r {r} -w {w} --quorum {quorum} --durability {durability}", self.set)
    }

    fn json(&self) -> Value {
        let choice = |prediction: &Prediction| {
            let Prediction { choice, promises, latency, meets_sla, stale, stale_after_put } =
                *prediction;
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
                "current": choice == self.current,
                "command": self.command(choice),
            })
        };
        json!({
            "bucket": self.bucket.to_string(),
            "sla": SlaBody(self.sla),
            "samples": self.advice.samples,
            "choices": self.advice.predictions.iter().map(choice).collect::<Vec<_>>(),
            "recommended": self.advice.recommended().map(choice),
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
            "node down",
            "a write survives",
        ];
        let rows: Vec<_> =
            advice.predictions.iter().map(|prediction| self.row(prediction)).collect();
        output::table(&head, &rows)?;
        let Some(best) = advice.recommended() else { return Ok(()) };
        let state = if best.choice == self.current { ", which the bucket already has" } else { "" };
        output::line(&format!("\nrecommended: the safest choice that meets the SLA{state}"))?;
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
            if promises.serves_without_a_node { "serves" } else { "fails" }.to_owned(),
            survived(promises),
        ]
    }

    fn why_none(&self) -> String {
        let quickest = self.advice.predictions.iter().filter_map(|choice| choice.latency).min();
        let why = match quickest {
            Some(took) => format!(
                "the quickest takes {:.2} ms; allow more time with `{} --sla-within-ms MS`, or \
                 lower the percentile",
                milliseconds(took),
                self.set
            ),
            None => "too many requests fail with each; see `dynamo cluster health`".to_owned(),
        };
        format!("no choice meets the SLA of {}, {}: {why}", self.bucket, self.sla)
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

//! `cluster health` and `cluster wait`. A node judges the cluster; these commands only report it.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use dynamo_client::Client;
use dynamo_json::sla_status::{SlaStatus, figure};
use serde::Deserialize;

use crate::arguments::{JsonArguments, WaitArguments};
use crate::{clock, output};

/// The exit code of `health` if something is wrong and clients are not hurt.
const LOOK: u8 = 5;
/// The exit code of `health` if clients are hurt.
const ACT: u8 = 6;
/// The node answers from memory between its rounds of questions, so asking often costs little.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// The fields of `GET /v1/overview` that these commands use.
#[derive(Deserialize)]
struct Overview {
    #[serde(default)]
    answered_by: String,
    age_ms: u64,
    verdict: Finding,
    findings: Vec<Finding>,
    pending: Vec<String>,
    nodes: Vec<Node>,
    /// Releases before 0.1.2 leave it out.
    #[serde(default)]
    slas: Vec<SlaStatus>,
    /// Releases before 0.1.5 leave it out.
    #[serde(default)]
    fills: Vec<Fill>,
}

#[derive(Deserialize)]
struct Fill {
    text: String,
}

#[derive(Deserialize)]
struct Finding {
    level: String,
    title: String,
    detail: String,
    commands: Vec<Command>,
}

#[derive(Deserialize)]
struct Command {
    purpose: String,
    command: String,
}

#[derive(Deserialize)]
struct Node {
    name: String,
    presence: String,
    version: Option<String>,
}

pub(super) async fn health(client: &Client, arguments: &JsonArguments) -> anyhow::Result<ExitCode> {
    let (overview, json) = overview_after(client, clock::now()).await?;
    if arguments.json {
        output::line(&json)?;
    } else if overview.findings.is_empty() {
        output::line(&overview.verdict.line(None))?;
    } else {
        for finding in &overview.findings {
            output::line(&finding.line(finding.commands.first()))?;
        }
    }
    if !arguments.json {
        for Fill { text } in &overview.fills {
            output::line(&output::harmless(format!("progress: {text}")))?;
        }
    }
    if !arguments.json && !overview.slas.is_empty() {
        output::line("")?;
        print_slas(&overview.slas)?;
    }
    overview.note_old_releases();
    Ok(ExitCode::from(match overview.verdict.level.as_str() {
        "ok" => 0,
        "look" => LOOK,
        _ => ACT,
    }))
}

fn print_slas(slas: &[SlaStatus]) -> std::io::Result<()> {
    let row = |status: &SlaStatus| {
        vec![
            status.bucket.clone(),
            status.sla.0.to_string(),
            status.minute.in_words(),
            status.hour.in_words(),
            figure(status.trade_offs.stale_gets_percent, "%"),
            figure(status.trade_offs.gets_with_siblings_percent, "%"),
            figure(status.trade_offs.spread_p50_ms, "ms"),
        ]
    };
    let head =
        ["bucket", "sla", "last minute", "last hour", "stale gets", "siblings", "all replicas in"];
    output::table(&head, &slas.iter().map(row).collect::<Vec<_>>())
}

pub(super) async fn wait(client: &Client, arguments: &WaitArguments) -> anyhow::Result<ExitCode> {
    let began = clock::now();
    let mut reason = "no node has answered yet".to_owned();
    let settled = async {
        loop {
            let latest = match overview_after(client, began).await {
                Ok((overview, _)) if overview.pending.is_empty() => return overview,
                Ok((overview, _)) => overview.pending.join("; "),
                // The node that was asked may be the one that restarts.
                Err(error) => format!("{error:#}"),
            };
            if latest != reason {
                output::note(&format!("waiting: {latest}"));
                reason = latest;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let Ok(overview) = tokio::time::timeout(arguments.timeout, settled).await else {
        let waited = humantime::format_duration(arguments.timeout);
        bail!("the cluster has not settled in {waited}: {reason}; see `dynamo cluster health`");
    };
    output::line(&overview.verdict.line(None))?;
    overview.note_old_releases();
    Ok(ExitCode::SUCCESS)
}

/// An overview for which the members were asked after `moment`, and its JSON. An earlier one may
/// show the cluster as it was before the operator stopped a node.
async fn overview_after(client: &Client, moment: Instant) -> anyhow::Result<(Overview, String)> {
    loop {
        let json = client.overview().await?.context(
            "no connected node gives an overview, which needs a release later than 0.1.0",
        )?;
        let overview: Overview =
            serde_json::from_str(&json).context("cannot read the node's overview")?;
        if Duration::from_millis(overview.age_ms) <= clock::now() - moment {
            return Ok((overview, json));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

impl Overview {
    fn note_old_releases(&self) {
        let old = self.nodes.iter().filter(|node| node.presence == "up" && node.version.is_none());
        let names = old.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
        if !names.is_empty() {
            output::note(&format!("not checked: hints and disks of {names} (release 0.1.0)"));
        }
        let answering = self.nodes.iter().find(|node| node.name == self.answered_by);
        let Some(Node { name, version: Some(version), .. }) = answering else { return };
        let releases = self.nodes.iter().filter_map(|node| node.version.as_deref());
        let mut releases = releases.chain([env!("CARGO_PKG_VERSION")]);
        if releases.any(|other| release_numbers(other) > release_numbers(version)) {
            output::note(&output::harmless(format!(
                "not checked: problems that only newer releases detect, because {name} \
                 (release {version}) answered"
            )));
        }
    }
}

/// Orders releases numerically, so that 0.1.10 follows 0.1.9.
fn release_numbers(version: &str) -> Vec<u64> {
    version.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
}

impl Finding {
    fn line(&self, help: Option<&Command>) -> String {
        let Self { level, title, detail, .. } = self;
        let help = help.map(|Command { purpose, command }| format!(" {purpose}: {command}"));
        output::harmless(format!("{level}: {title}. {detail}{}", help.unwrap_or_default()))
    }
}

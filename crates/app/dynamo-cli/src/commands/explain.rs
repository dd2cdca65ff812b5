//! `explain`.

use std::process::ExitCode;

use dynamo_client::{
    Client, Explanation, HintView, ReplicaState, ReplicaView, SiblingView, TypedVersion, Version,
};
use dynamo_json::{timestamp, verified_until};
use dynamo_types::ObjectName;

use super::names::Names;
use crate::arguments::ExplainArguments;
use crate::{clock, output};

pub(super) async fn explain(
    client: &Client,
    arguments: ExplainArguments,
) -> anyhow::Result<ExitCode> {
    let key = arguments.object.key()?;
    let (explanation, typed) = client.explain_typed(&arguments.object.bucket, &key).await?;
    let names = Names::new(client.cluster().await?);
    if arguments.json {
        let name = ObjectName { bucket: arguments.object.bucket, key };
        let name_of = |node| names.of(node);
        output::json(&dynamo_json::explanation(
            &name,
            &explanation,
            &typed,
            name_of,
            clock::wall(),
        ))?;
        return Ok(ExitCode::SUCCESS);
    }
    let group = if arguments.object.bucket.is_grouped() {
        format!(", like all keys of the group `{}`", output::harmless(key.group()))
    } else {
        String::new()
    };
    output::line(&format!(
        "{}/{} lies in partition {}{group}",
        arguments.object.bucket,
        output::harmless(key.as_bytes()),
        explanation.partition.0
    ))?;
    let head = ["node", "state", "digest", "dot", "version", "bytes", "written at"];
    let holds = |version: &SiblingView| match TypedVersion::of(version, &typed) {
        Some(typed) => typed.to_string(),
        None if version.is_delete(&arguments.object.bucket) => "deleted".to_owned(),
        None if let Some(at) = version.expires_at => format!("value until {}", timestamp(at)),
        None => "value".to_owned(),
    };
    let replicas =
        explanation.replicas.iter().flat_map(|replica| replica_rows(replica, &names, &holds));
    let hints = explanation.hints.iter().flat_map(|hint| hint_rows(hint, &names, &holds));
    let rows: Vec<Vec<String>> = replicas.chain(hints).collect();
    output::table(&head, &rows)?;
    output::line(&verdict(&explanation, &names))?;
    if arguments.object.bucket.is_linearizable() {
        let stored = explanation.replicas.iter().flat_map(|replica| &replica.siblings);
        let newest = stored.max_by_key(|version| version.dot.counter);
        if let Some(value) = newest.filter(|it| !it.is_delete(&arguments.object.bucket)) {
            output::line(&format!("newest stored version: {}", Version::from(value.dot)))?;
        }
        output::line(
            "linearizable: a write appears here a moment after a majority has decided it",
        )?;
    }
    if let Some(at) = verified_until(&explanation, clock::wall()) {
        output::line(&format!("the partition's replicas were last found equal at {at}"))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Stands for a missing value.
const DASH: &str = "-";

/// Says what a version holds.
type Holds<'a> = &'a dyn Fn(&SiblingView) -> String;

/// One row for each version, or a single row for a replica that showed none.
fn replica_rows(replica: &ReplicaView, names: &Names, holds: Holds<'_>) -> Vec<Vec<String>> {
    // A few digits are enough to compare replicas. `--json` prints all of them.
    let digest =
        replica.digest.map_or_else(|| DASH.to_owned(), |digest| short(&digest.to_string()));
    rows(
        [names.of(replica.node), replica.state.name().to_owned(), digest],
        &replica.siblings,
        holds,
    )
}

/// The same rows for a node that keeps a hint of the key.
fn hint_rows(hint: &HintView, names: &Names, holds: Holds<'_>) -> Vec<Vec<String>> {
    let digest = short(&hint.digest.to_string());
    rows([names.of(hint.node), "hint".to_owned(), digest], &hint.siblings, holds)
}

fn short(digest: &str) -> String {
    digest.chars().take(8).collect()
}

/// Only the first row of a node has its name, state and digest.
fn rows(begin: [String; 3], siblings: &[SiblingView], holds: Holds<'_>) -> Vec<Vec<String>> {
    if siblings.is_empty() {
        let mut row = begin.to_vec();
        row.resize(row.len() + 4, DASH.to_owned());
        return vec![row];
    }
    let line = |(place, sibling): (usize, &SiblingView)| {
        let mut row = if place == 0 { begin.to_vec() } else { vec![String::new(); begin.len()] };
        row.extend([
            sibling.dot.to_string(),
            holds(sibling),
            sibling.value_bytes.to_string(),
            timestamp(sibling.written_at),
        ]);
        row
    };
    siblings.iter().enumerate().map(line).collect()
}

/// Says whether all replicas agree, and if not, which ones are stale and which ones did not answer.
fn verdict(explanation: &Explanation, names: &Names) -> String {
    if explanation.agrees() {
        return "all replicas agree".to_owned();
    }
    let has_answered = |replica: &ReplicaView| {
        matches!(replica.state, ReplicaState::Present | ReplicaState::Missing)
    };
    let mut parts = Vec::new();
    if explanation.behind().next().is_some() {
        parts.push(format!("behind: {}", names.join(explanation.behind(), ", ")));
    } else if explanation.replicas.iter().any(has_answered) {
        parts.push("the replicas that answered agree".to_owned());
    }
    let silent = explanation.replicas.iter().filter(|replica| !has_answered(replica));
    let silent = names.join(silent.map(|replica| replica.node), ", ");
    if !silent.is_empty() {
        parts.push(format!("unknown: {silent}"));
    }
    parts.join("; ")
}

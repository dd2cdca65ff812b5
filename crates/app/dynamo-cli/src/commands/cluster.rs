//! `cluster` and `ring`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use dynamo_client::{Client, MemberView, NodeId};

use super::names::Names;
use crate::arguments::JsonArguments;
use crate::output;

pub(super) async fn cluster(client: &Client, as_json: bool) -> anyhow::Result<ExitCode> {
    let view = client.cluster().await?;
    if as_json {
        output::json(&dynamo_json::cluster(&view))?;
        return Ok(ExitCode::SUCCESS);
    }
    output::line(&format!(
        "cluster {}: {} partitions, {} replicas each, as node {} sees it",
        view.cluster,
        view.partition_count,
        view.replication.get(),
        view.answered_by
    ))?;
    let row = |member: &MemberView| {
        vec![
            member.name.clone(),
            member.node.to_string(),
            member.state.clone(),
            if member.reachable { "yes" } else { "no" }.to_owned(),
            member.liveness.clone(),
            member.weight.to_string(),
            member.zone.clone(),
            format!("{:.1}%", dynamo_json::share(&view, member) * 100.0),
            member.address.clone(),
            member.http_address.clone(),
        ]
    };
    let head = [
        "name",
        "id",
        "state",
        "reachable",
        "liveness",
        "weight",
        "zone",
        "share",
        "address",
        "http",
    ];
    output::table(&head, &view.members.iter().map(row).collect::<Vec<_>>())?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn ring(client: &Client, arguments: &JsonArguments) -> anyhow::Result<ExitCode> {
    let ring = client.ring().await?;
    let n = usize::from(ring.replication.get());
    if arguments.json {
        output::json(&dynamo_json::ring(&ring))?;
        return Ok(ExitCode::SUCCESS);
    }
    let names = Names::new(client.cluster().await?);
    let mut held: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
    for set in ring.replicas.chunks(n) {
        for (place, node) in set.iter().enumerate() {
            let (replicas, first) = held.entry(*node).or_default();
            *replicas += 1;
            *first += usize::from(place == 0);
        }
    }
    output::line(&format!(
        "table {}: {} partitions, {n} replicas each",
        ring.version,
        ring.replicas.len() / n
    ))?;
    let row = |(node, (replicas, first)): (&NodeId, &(usize, usize))| {
        vec![names.of(*node), node.to_string(), replicas.to_string(), first.to_string()]
    };
    let rows: Vec<Vec<String>> = held.iter().map(row).collect();
    output::table(&["name", "id", "replicas", "preferred in"], &rows)?;
    Ok(ExitCode::SUCCESS)
}

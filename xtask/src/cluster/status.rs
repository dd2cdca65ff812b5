//! `status`: what each node is doing, for people and for programs.

use std::net::SocketAddr;

use anyhow::Result;
use serde::Serialize;
use serde_json::json;

use super::directory::{Cluster, Directory};
use super::process::State;
use super::{http, nothing_there, redis, sites};
use crate::console::{or_dash, say, table};

/// One node, as it is now. The fields are those of `--json`.
#[derive(Serialize)]
struct NodeStatus {
    node: u32,
    site: Option<u32>,
    pid: Option<i32>,
    state: &'static str,
    removed: bool,
    ready: bool,
    http: SocketAddr,
    quic: SocketAddr,
    redis: Option<SocketAddr>,
}

/// Prints every node; a directory without a cluster has none.
pub(super) fn run(directory: &Directory, json: bool) -> Result<()> {
    let cluster = directory.read()?;
    let nodes =
        cluster.iter().flat_map(|it| it.description.numbers().map(move |node| look(it, node)));
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    if json {
        say(&json!({ "directory": directory.path(), "nodes": nodes }).to_string());
        return Ok(());
    }
    let Some(cluster) = cluster else { return nothing_there(directory) };
    let heading = ["node", "state", "ready", "pid", "http", "quic", "redis"];
    table(heading, nodes.iter().map(|status| row(&cluster, status)));
    sites::print(&cluster.description);
    Ok(())
}

fn look(cluster: &Cluster, node: u32) -> Result<NodeStatus> {
    let (description, process) = (&cluster.description, cluster.process(node)?);
    let state = process.map_or(State::Dead, |process| process.state());
    Ok(NodeStatus {
        node,
        site: description.sites.as_ref().map(|sites| sites.of_node(node)),
        pid: process.map(|process| process.pid()),
        state: state.name(),
        removed: description.removed.contains(&node),
        // A paused node takes connections and never answers: asking it only costs the wait.
        ready: state == State::Running
            && http::status(&cluster.server(node), "/readyz") == Some(200),
        http: description.http(node),
        quic: description.quic(node),
        redis: redis::address(&cluster.node(node)),
    })
}

fn row(cluster: &Cluster, status: &NodeStatus) -> [String; 7] {
    // For a removed node, the table shows the state of the process only if that is alive.
    let state = match (status.removed, status.pid) {
        (false, _) => status.state.to_owned(),
        (true, None) => "removed".to_owned(),
        (true, Some(_)) => format!("removed, {}", status.state),
    };
    [
        status.node.to_string(),
        state,
        if status.ready { "yes" } else { "no" }.to_owned(),
        or_dash(status.pid),
        cluster.server(status.node).to_string(),
        status.quic.to_string(),
        or_dash(status.redis),
    ]
}

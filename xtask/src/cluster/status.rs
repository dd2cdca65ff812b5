//! `status`: what each node is doing, for people and for programs.

use std::net::SocketAddr;

use anyhow::Result;
use serde_json::{Value, json};

use super::directory::{Directory, node_directory};
use super::http::Server;
use super::process::{Process, State};
use super::{Description, http, nothing_there, redis};
use crate::console::{say, table};

/// One node, as it is now.
struct NodeStatus {
    node: u32,
    pid: Option<i32>,
    state: State,
    ready: bool,
    redis: Option<SocketAddr>,
    server: Server,
}

/// Prints every node; a directory without a cluster has none.
pub(super) fn run(directory: &Directory, json: bool) -> Result<()> {
    let Some(description) = directory.read()? else {
        if json {
            say(&json!({ "directory": directory.path(), "nodes": [] }).to_string());
            return Ok(());
        }
        return nothing_there(directory);
    };
    let mut nodes = Vec::new();
    for node in description.numbers() {
        nodes.push(look(directory, &description, node)?);
    }
    if json {
        let nodes: Vec<Value> = nodes.iter().map(|node| as_json(&description, node)).collect();
        say(&json!({ "directory": directory.path(), "nodes": nodes }).to_string());
    } else {
        table(&rows(&description, &nodes));
        super::sites::print(&description);
    }
    Ok(())
}

fn look(directory: &Directory, description: &Description, node: u32) -> Result<NodeStatus> {
    let home = node_directory(directory.path(), node);
    let process = Process::read(&home.join("pid"))?;
    let state = process.map_or(State::Dead, |process| process.state());
    // A paused node takes connections and never answers: asking it only costs the wait.
    let server = description.server(directory.path(), node);
    let ready = state == State::Running && http::status(&server, "/readyz") == Some(200);
    let pid = process.filter(|_| state != State::Dead).map(|process| process.pid());
    Ok(NodeStatus { node, pid, state, ready, redis: redis::address(&home), server })
}

/// The state in the table. For a removed node, it names the process only if that is alive.
fn state(description: &Description, status: &NodeStatus) -> String {
    let state = status.state.name();
    match (description.removed.contains(&status.node), status.state) {
        (false, _) => state.to_owned(),
        (true, State::Dead) => "removed".to_owned(),
        (true, _) => format!("removed, {state}"),
    }
}

fn as_json(description: &Description, status: &NodeStatus) -> Value {
    json!({
        "node": status.node,
        "site": description.sites.as_ref().map(|sites| sites.of_node(status.node)),
        "pid": status.pid,
        "state": status.state.name(),
        "removed": description.removed.contains(&status.node),
        "ready": status.ready,
        "http": description.http(status.node).to_string(),
        "quic": description.quic(status.node).to_string(),
        "redis": status.redis.map(|address| address.to_string()),
    })
}

fn rows(description: &Description, nodes: &[NodeStatus]) -> Vec<Vec<String>> {
    let heading = ["node", "state", "ready", "pid", "http", "quic", "redis"];
    let mut rows = vec![heading.map(ToOwned::to_owned).to_vec()];
    rows.extend(nodes.iter().map(|status| {
        vec![
            status.node.to_string(),
            state(description, status),
            if status.ready { "yes" } else { "no" }.to_owned(),
            status.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string()),
            status.server.to_string(),
            description.quic(status.node).to_string(),
            status.redis.map_or_else(|| "-".to_owned(), |address| address.to_string()),
        ]
    }));
    rows
}

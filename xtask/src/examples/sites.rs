//! Plays "Try it on one machine" of docs/operate/sites.md: `cluster up --sites`, `cut` and `heal`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::clock::wait_for;
use crate::console::say;
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, output_of};

/// How long a node may take to notice a cut, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn run(workspace: &Workspace, programs: &Path) -> Result<()> {
    let options = ["--sites=2", "--round-trip=40ms", "--partitions=16"];
    Cluster::with(workspace, programs, &options, play)?;
    say("Sites: both sides of a cut take writes, and agree after it");
    Ok(())
}

fn play(cluster: &Cluster) -> Result<()> {
    let dynamo = |words: &[&str]| output_of(cluster.dynamo().args(words));
    dynamo(&["bucket", "set", "carts", "--quorum", "local", "--degraded", "serve"])?;

    cluster.run(&["cut"])?;
    let sides = [(1, ["node-1", "node-3"], "milk"), (2, ["node-2", "node-4"], "eggs")];
    for (node, site, item) in sides {
        wait_for(PATIENCE, || reached_by(cluster, node).ok().filter(|reached| *reached == site))
            .with_context(|| format!("node {node} reaches {:?}", reached_by(cluster, node)))?;
        curl(cluster, node, &["-X", "PUT", "-H", "content-type: text/plain", "-d", item])?;
        let cart = curl(cluster, node, &[])?;
        ensure!(cart == item, "node {node} shows {cart} during the cut, and not only {item}");
    }

    cluster.run(&["heal"])?;
    dynamo(&["cluster", "wait"])?;
    for (node, ..) in sides {
        let cart = curl(cluster, node, &[])?;
        // Siblings come in base64.
        let has_both = cart.contains("bWlsaw==") && cart.contains("ZWdncw==");
        ensure!(has_both, "node {node} shows {cart} after the cut");
    }
    Ok(())
}

/// Sends a request for the cart to a node, and returns the body of the answer.
fn curl(cluster: &Cluster, node: u16, options: &[&str]) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*"]).args(options);
    Ok(output_of(curl.arg(format!("http://{}/v1/kv/carts/alice", cluster.http(node))))?.0)
}

/// The names of a node and of the members that it reaches, sorted.
fn reached_by(cluster: &Cluster, node: u16) -> Result<Vec<String>> {
    let view = cluster.get_json(node, "/v1/cluster")?;
    let members = view["members"].as_array().context("the node lists no members")?;
    let is_reached =
        |member: &&Value| member["reachable"] == true || member["name"] == format!("node-{node}");
    let names = members.iter().filter(is_reached).filter_map(|member| member["name"].as_str());
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.sort_unstable();
    Ok(names)
}

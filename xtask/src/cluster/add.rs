//! `add`: creates a node, starts it and commits its join.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;

use super::directory::{Directory, Locked};
use super::up::{self, Launch};
use super::{change, done, sites};
use crate::console::progress;
use crate::workspace::Workspace;

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// The node's failure zone; by default it is a zone of its own, or the next site in turn.
    #[arg(long)]
    zone: Option<String>,
    /// The node's capacity, relative to the others.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    weight: u32,
    /// Return only when all transfers have ended.
    #[arg(long)]
    wait_moves: bool,
    /// How long to wait for the transfers, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    moves_wait: u64,
    #[command(flatten)]
    launch: Launch,
}

/// Returns when the join is committed.
pub(super) fn run(workspace: &Workspace, directory: &Directory, options: &Options) -> Result<()> {
    directory.existing()?;
    let programs = options.launch.programs(workspace, directory)?;
    let mut cluster = directory.lock()?;
    sites::check_proxy(&cluster)?;
    let mut grown = cluster.description.clone();
    grown.added += 1;
    // The new node's ports may be out of range.
    grown.check()?;
    let node = grown.total();
    if let Some((sites, zone)) = grown.sites.as_mut().zip(options.zone.as_ref()) {
        sites.choose(node, zone)?;
    }
    let at = change::any_node(&cluster, node)?;
    cluster.description = grown;
    make(&cluster, node, &programs, options)?;
    // From here on `status`, `down` and `wipe` know the node, whatever happens.
    cluster.save()?;
    change::write_seeds(&cluster)?;
    sites::connect(workspace, &cluster)?;
    let option = directory.option();
    up::serve(&cluster, node, &programs, &options.launch, directory)?;
    admit(&cluster, node, at, &options.launch).with_context(|| {
        format!(
            "node {node} runs but is not a member yet; admit it with `dynamo cluster commit --join \
             {}`, or remove it with `cargo xtask cluster kill {node}{option}` and `cargo \
             xtask cluster remove {node} --dead{option}`",
            change::name(node)
        )
    })?;
    if options.wait_moves {
        super::warn_of_stopped_members(&cluster)?;
        change::wait_for_transfers(&cluster, at, Duration::from_secs(options.moves_wait))?;
    } else {
        progress("transfers run in the background; `dynamo transfers --watch` shows the time left");
    }
    done(node, &format!("has joined and serves {}", cluster.server(node)))
}

/// Creates the node's identity and configuration, unless an interrupted `add` has left them.
fn make(cluster: &Locked, node: u32, programs: &Path, options: &Options) -> Result<()> {
    if cluster.node(node).join("dynamo.toml").is_file() {
        progress(&format!("continuing with node {node}, which an interrupted `add` left"));
        return Ok(());
    }
    progress(&format!("making node {node}"));
    let description = &cluster.description;
    let (name, quic, http) = (change::name(node), description.quic(node), description.http(node));
    let weight = options.weight;
    let line =
        format!("add-node --name {name} --address {quic} --http-address {http} --weight {weight}");
    let site = description.sites.as_ref().map(|sites| sites::zone(sites.of_node(node)));
    let zone = options.zone.as_deref().or(site.as_deref());
    up::write_files(cluster, programs, &line, zone.map(|zone| ["--zone", zone]))
}

fn admit(cluster: &Locked, node: u32, at: u32, launch: &Launch) -> Result<()> {
    // The new node announces itself. A member can plan the join only after it has heard that.
    let known = change::wait_for_state(cluster, at, node, "joining", launch.patience());
    known.with_context(|| {
        format!("node {at} has not heard of node {node} after {} s", launch.patience().as_secs())
    })?;
    change::plan_and_commit(cluster, at, &json!({ "join": change::name(node) }))
}

//! `remove`: lets a running node leave, or removes a dead one.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::json;

use super::directory::{Directory, Locked};
use super::process::State;
use super::{change, done, stop};
use crate::console::progress;

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// The node's number.
    node: u32,
    /// The node is gone for good: remove it at once, without waiting for its data.
    #[arg(long)]
    dead: bool,
    /// Return only when all transfers have ended, not only those of a leaving node.
    #[arg(long)]
    wait_moves: bool,
    /// How long to wait, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u64,
}

/// Returns when the node is removed and stopped.
pub(super) fn run(directory: &Directory, options: &Options) -> Result<()> {
    let mut cluster = directory.lock()?;
    let node = cluster.check_node(options.node)?;
    check(&cluster, node, options.dead)?;
    let at = change::any_node(&cluster, node)?;
    let patience = Duration::from_secs(options.wait);
    let kind = if options.dead { "remove" } else { "leave" };
    let state = change::state_of(&cluster, at, node);
    // An earlier `remove` may have been interrupted while it waited.
    let already = match state.as_deref() {
        Some("removed") => true,
        Some("leaving") => !options.dead,
        _ => false,
    };
    if !already {
        change::plan_and_commit(&cluster, at, &json!({ kind: change::name(node) }))?;
    }
    if !options.dead {
        progress(&format!("waiting until node {node} has handed over its data"));
    }
    change::wait_for_state(&cluster, at, node, "removed", patience).with_context(|| {
        format!(
            "node {node} is not removed after {} s; it goes on leaving, and `dynamo transfers \
             --watch` shows what it waits for",
            options.wait
        )
    })?;
    stop::terminate(&cluster, &[node])?;
    cluster.description.removed.insert(node);
    cluster.save()?;
    change::write_seeds(&cluster)?;
    if options.wait_moves {
        change::wait_for_transfers(&cluster, at, patience)?;
    }
    done(node, "is removed and stopped")
}

/// Refuses a removal that leaves too few nodes, or whose `--dead` contradicts the node's state.
fn check(cluster: &Locked, node: u32, dead: bool) -> Result<()> {
    let description = &cluster.description;
    if description.removed.contains(&node) {
        bail!("node {node} was removed already");
    }
    let (members, replication) = (description.members().len(), description.replication);
    if members <= usize::try_from(replication).unwrap_or(usize::MAX) {
        bail!(
            "cannot remove node {node}: {replication} replicas need as many nodes, and there are \
             {members}; add one first with `cargo xtask cluster add`"
        );
    }
    let state = cluster.state(node)?;
    match (dead, state) {
        (true, State::Running | State::Paused) => {
            bail!("node {node} is {}; kill it first, or let it leave without --dead", state.name())
        }
        (false, State::Dead | State::Paused) => bail!(
            "node {node} is {} and cannot hand over its data; let it run, or give it up with --dead",
            state.name()
        ),
        _ => Ok(()),
    }
}

//! `down`, `kill` and `wipe`: ends nodes with SIGTERM or SIGKILL, and removes their files.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::directory::Locked;
use super::process::{Process, State};
use crate::clock::wait_for;
use crate::console::{progress, say};
use crate::files::unless_gone;

/// How long a node may take to flush and close.
const STOP_WITHIN: Duration = Duration::from_secs(10);

/// Stops every node.
pub(super) fn down(cluster: &Locked) -> Result<()> {
    let (stopped, total) = (stop_all(cluster)?, cluster.description.total());
    say(&format!("{stopped} of {total} nodes were running; none is now"));
    Ok(())
}

/// Stops every node and removes the whole directory.
pub(super) fn wipe(cluster: Locked) -> Result<()> {
    stop_all(&cluster)?;
    let path = cluster.path().to_owned();
    cluster.remove()?;
    say(&format!("{} is gone", path.display()));
    Ok(())
}

/// Removes the data of one node, which keeps its identity and with it its place in the ring.
pub(super) fn wipe_data(cluster: &Locked, node: u32) -> Result<()> {
    ensure!(cluster.state(node)? == State::Dead, "node {node} is running; kill it first");
    Ok(unless_gone(fs_err::remove_dir_all(cluster.node(node).join("data"))).map(drop)?)
}

/// Stops the nodes and the proxy. Returns how many nodes ran.
fn stop_all(cluster: &Locked) -> Result<usize> {
    let stopped = terminate(cluster, &Vec::from_iter(cluster.description.numbers()))?;
    super::sites::disconnect(cluster)?;
    Ok(stopped)
}

/// Sends SIGTERM to these nodes, and kills those that do not end in time. Returns how many ran.
pub(super) fn terminate(cluster: &Locked, nodes: &[u32]) -> Result<usize> {
    let mut alive: Vec<(u32, Process)> = Vec::new();
    for node in nodes {
        alive.extend(cluster.process(*node)?.map(|process| (*node, process)));
    }
    for (node, process) in &alive {
        process.terminate().with_context(|| format!("cannot stop node {node}"))?;
    }
    let stopped = alive.len();
    wait_for(STOP_WITHIN, || {
        alive.retain(|(_, process)| process.state() != State::Dead);
        alive.is_empty().then_some(())
    });
    for (node, process) in alive {
        progress(&format!("node {node} takes too long; killing it"));
        process.kill().with_context(|| format!("cannot kill node {node}"))?;
    }
    Ok(stopped)
}

/// Kills one node. Succeeds if it is dead already.
pub(super) fn kill(cluster: &Locked, node: u32) -> Result<()> {
    match cluster.process(node)? {
        Some(process) => process.kill().with_context(|| format!("cannot kill node {node}")),
        None => Ok(()),
    }
}

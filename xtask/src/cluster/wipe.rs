//! `wipe`: removes a cluster, or what one node has stored.

use std::io::ErrorKind;

use anyhow::{Result, bail};
use fs_err as fs;

use super::directory::Locked;
use super::process::State;
use super::stop;
use crate::console::say;

/// Stops every node and removes the whole directory.
pub(super) fn all(cluster: Locked) -> Result<()> {
    let nodes: Vec<u32> = cluster.description.numbers().collect();
    stop::terminate(&cluster, &nodes)?;
    super::sites::disconnect(&cluster)?;
    let path = cluster.path().to_owned();
    cluster.remove()?;
    say(&format!("{} is gone", path.display()));
    Ok(())
}

/// Removes the data of one node, which keeps its identity and with it its place in the ring.
pub(super) fn data_of(cluster: &Locked, node: u32) -> Result<()> {
    if cluster.state(node)? != State::Dead {
        bail!("node {node} is running; kill it first");
    }
    let data = cluster.node(node).join("data");
    match fs::remove_dir_all(&data) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

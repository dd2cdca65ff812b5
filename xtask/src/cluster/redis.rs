//! Gives each node its address for Redis clients.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Result, bail};

use super::Description;
use super::directory::replace_file;
use crate::console::complain;

/// Holds the address with which the node was last started; empty if it got none.
const FILE: &str = "redis-address";

/// The environment variable that turns the node's listener on.
///
/// If the default port is taken, the node starts without the listener: a user who has not asked for
/// it should still get a cluster.
pub(super) fn choose(
    description: &Description,
    node: u32,
    home: &Path,
    has_listener: bool,
) -> Result<Option<(&'static str, String)>> {
    let mut chosen = has_listener.then(|| description.redis(node));
    if let Some(address) = chosen
        && let Err(error) = TcpListener::bind(address)
    {
        let problem = format!(
            "node {node} cannot serve Redis clients on {address}: {error}; stop the program that \
             uses the port, or choose other ports with `up --redis-base`"
        );
        if description.redis_base.is_some() {
            bail!(problem);
        }
        complain(&problem);
        chosen = None;
    }
    let text = chosen.map(|address| address.to_string());
    replace_file(&home.join(FILE), text.as_deref().unwrap_or_default())?;
    Ok(text.map(|address| ("DYNAMO_REDIS_ADDRESS", address)))
}

/// Where the node in this directory serves Redis clients, if it does.
pub(super) fn address(home: &Path) -> Option<SocketAddr> {
    std::fs::read_to_string(home.join(FILE)).ok()?.parse().ok()
}

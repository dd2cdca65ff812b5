//! The proxy as a process of its own, for `cargo xtask cluster up --sites`.
//!
//! The process follows a JSON file, whose path is its only argument. When a change of that file is in
//! force, the process writes the same text to a file beside it, with the extension `applied`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dynamo_testbed::proxy::{Proxy, Sites};
use serde::Deserialize;

/// How often the file is read: too soon for a person to notice.
const READ_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    /// The addresses count as of the start of the process.
    nodes: Vec<Node>,
    round_trip_ms: u64,
    cut: BTreeSet<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Node {
    front: SocketAddr,
    listen: SocketAddr,
    site: u32,
}

/// Relays packets until the process is stopped. Fails if the file is gone or malformed, or a socket fails.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let config = std::env::args_os().nth(1).context("usage: dynamo-proxy FILE")?;
    let config = Path::new(&config);
    let (_, first) = read(config)?;
    let nodes: Vec<_> = first.nodes.iter().map(|node| (node.listen, node.front)).collect();
    let proxy = Proxy::start_with_fronts(&nodes, 0).await.context("the proxy cannot listen")?;
    for (index, node) in (0..=u8::MAX).zip(&first.nodes) {
        proxy.set_address(index, node.listen);
    }
    let mut applied = String::new();
    loop {
        let (text, Description { nodes, round_trip_ms, cut }) = read(config)?;
        if text != applied {
            let of_nodes = nodes.iter().map(|node| node.site).collect();
            Sites { of_nodes, round_trip: Duration::from_millis(round_trip_ms), cut }.apply(&proxy);
            fs_err::write(config.with_extension("applied"), &text)?;
            applied = text;
        }
        if let Some(failure) = proxy.failure() {
            bail!("the proxy has failed: {failure}");
        }
        tokio::time::sleep(READ_EVERY).await;
    }
}

fn read(path: &Path) -> Result<(String, Description)> {
    let text = fs_err::read_to_string(path)?;
    let description = serde_json::from_str(&text)
        .with_context(|| format!("{} describes no network", path.display()))?;
    Ok((text, description))
}

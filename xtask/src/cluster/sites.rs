//! A local cluster in several sites: `up --sites`, `cut` and `heal`.
//!
//! The proxy of `dynamo-testbed` holds the nodes' QUIC ports, and delays or drops their packets. Each
//! node listens behind it on a higher port, by which the proxy recognises it. HTTP and native clients
//! see no delay and no cut.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use dynamo_testbed::process::log_end;
use fs_err as fs;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::description::{Description, Programs};
use super::directory::{Locked, replace_file};
use super::process::{Process, State};
use crate::clock::wait_for;
use crate::console::say;
use crate::programs::{self, COMMAND, NODE, PROXY, RELEASE};
use crate::workspace::Workspace;

/// The proxy takes the ports of this many nodes at its start, so that `add` need not restart it.
pub(crate) const NODES_MAX: u32 = 16;
/// With a longer round trip, requests with the default timeout fail.
const ROUND_TRIP_MS_MAX: u64 = 1000;
/// How long the proxy may take to start, or to read its file again.
const PATIENCE: Duration = Duration::from_secs(20);

/// The sites of a cluster, numbered from 1, and the network between them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sites {
    pub(super) count: u32,
    pub(super) round_trip_ms: u64,
    /// The sites that reach no other site.
    pub(super) cut: BTreeSet<u32>,
    /// The sites that `add --zone` chose. All other nodes are dealt out in turn.
    pub(super) chosen: BTreeMap<u32, u32>,
}

impl Sites {
    pub(super) fn new(count: u32, round_trip_ms: u64) -> Self {
        Self { count, round_trip_ms, cut: BTreeSet::new(), chosen: BTreeMap::new() }
    }

    /// Refuses a cluster that the proxy cannot serve.
    pub(super) fn check(&self, cluster: &Description) -> Result<()> {
        let (count, nodes) = (self.count, cluster.nodes);
        ensure!((2..=nodes).contains(&count), "--sites is 2 to the {nodes} nodes, not {count}");
        ensure!(cluster.total() <= NODES_MAX, "a cluster in sites has at most {NODES_MAX} nodes");
        let is_local = cluster.host.is_loopback() && cluster.host.is_ipv4();
        ensure!(is_local, "--sites works only with a --host in 127.0.0.0/8");
        let (base, ports) = (cluster.quic_base, 2 * NODES_MAX);
        let has_ports = u32::from(base) + ports <= u16::MAX.into();
        ensure!(has_ports, "--quic-base {base} leaves no {ports} ports for nodes and proxy");
        Ok(())
    }

    pub(super) fn of_node(&self, node: u32) -> u32 {
        self.chosen.get(&node).copied().unwrap_or((node - 1) % self.count + 1)
    }

    /// The names of all sites, which are the nodes' zones.
    pub(super) fn zones(&self) -> Vec<String> {
        (1..=self.count).map(zone).collect()
    }

    /// Puts a new node into the site of this name.
    pub(super) fn choose(&mut self, node: u32, name: &str) -> Result<()> {
        let Some(site) = (1..=self.count).find(|site| zone(*site) == name) else {
            bail!("there is no site {name}: --zone is one of {}", self.zones().join(", "));
        };
        self.chosen.insert(node, site);
        Ok(())
    }
}

pub(super) fn zone(site: u32) -> String {
    format!("site-{site}")
}

/// Parses `40ms`.
pub(super) fn round_trip_ms(text: &str) -> Result<u64, String> {
    let number = text.strip_suffix("ms").and_then(|number| number.parse().ok());
    let number = number.filter(|number| *number <= ROUND_TRIP_MS_MAX);
    number.ok_or_else(|| format!("expected 0ms to {ROUND_TRIP_MS_MAX}ms, such as 40ms"))
}

/// Where a node listens behind the proxy.
pub(super) fn behind_proxy(cluster: &Description, node: u32) -> SocketAddr {
    cluster.quic(NODES_MAX + node)
}

/// Starts the proxy unless it runs, and lets it follow the description. A cluster without sites has
/// no proxy.
pub(super) fn connect(workspace: &Workspace, cluster: &Locked) -> Result<()> {
    let description = &cluster.description;
    let Some(sites) = &description.sites else { return Ok(()) };
    let node = |node| {
        let (front, listen) = (description.quic(node), behind_proxy(description, node));
        json!({ "front": front, "listen": listen, "site": sites.of_node(node) })
    };
    let nodes: Vec<_> = (1..=NODES_MAX).map(node).collect();
    let text = json!({ "nodes": nodes, "round_trip_ms": sites.round_trip_ms, "cut": sites.cut });
    let (text, config) = (text.to_string(), cluster.path().join("network.json"));
    let (applied, log) = (config.with_extension("applied"), config.with_extension("log"));
    check_proxy(cluster)?;
    replace_file(&config, &text)?;
    let process = match proxy(cluster)? {
        Some(process) => process,
        None => {
            let program = program(workspace, description)?;
            // An earlier process may have confirmed the same text.
            fs::write(&applied, "")?;
            Process::start(&program, &[&config], Vec::new(), &log, &config.with_extension("pid"))?.0
        }
    };
    let is_applied = || fs::read_to_string(&applied).is_ok_and(|found| found == text);
    wait_for(PATIENCE, || (is_applied() || process.state() == State::Dead).then_some(()));
    ensure!(is_applied(), "the proxy between the sites does not work; {}", log_end(&log));
    Ok(())
}

/// Refuses a running proxy that expects the nodes at other addresses. A proxy reads them only at its start.
pub(super) fn check_proxy(cluster: &Locked) -> Result<()> {
    if proxy(cluster)?.is_some() {
        let listen = behind_proxy(&cluster.description, 1).to_string();
        ensure!(
            fs::read_to_string(cluster.path().join("network.json"))?.contains(&listen),
            "an earlier build started this cluster's proxy; run `cargo xtask cluster down`, and then `up`"
        );
    }
    Ok(())
}

/// The proxy beside the cluster's programs, or else one that is built now.
fn program(workspace: &Workspace, cluster: &Description) -> Result<PathBuf> {
    let directory = match &cluster.programs {
        Some(Programs::Binaries(path)) if path.join(PROXY.1).is_file() => path.clone(),
        // With the nodes' packages selected too, Cargo reuses the libraries that it has built for them.
        Some(Programs::Profile(profile)) => {
            programs::build(workspace, &[NODE, COMMAND, PROXY], profile)?
        }
        Some(Programs::Binaries(_)) | None => programs::build(workspace, &[PROXY], RELEASE)?,
    };
    Ok(directory.join(PROXY.1))
}

/// The proxy's process, if it runs.
fn proxy(cluster: &Locked) -> Result<Option<Process>> {
    Process::alive(&cluster.path().join("network.pid"))
}

/// Ends the proxy, which has nothing to save.
pub(super) fn disconnect(cluster: &Locked) -> Result<()> {
    proxy(cluster)?.map_or(Ok(()), |process| process.kill().context("cannot stop the proxy"))
}

/// Cuts a site off from all others; by default the last site.
pub(super) fn cut(workspace: &Workspace, mut cluster: Locked, site: Option<u32>) -> Result<()> {
    let sites = sites_of(&mut cluster)?;
    let (last, site) = (sites.count, site.unwrap_or(sites.count));
    ensure!((1..=last).contains(&site), "there is no site {site}: this cluster has 1 to {last}");
    sites.cut.insert(site);
    apply(workspace, &cluster)?;
    say(&format!("{} is cut off; `cargo xtask cluster heal` connects it again", zone(site)));
    Ok(())
}

/// Ends all cuts.
pub(super) fn heal(workspace: &Workspace, mut cluster: Locked) -> Result<()> {
    sites_of(&mut cluster)?.cut.clear();
    apply(workspace, &cluster)?;
    say("all sites reach each other");
    Ok(())
}

/// Saves a change of the network. A cluster that is down gets it at its next start.
fn apply(workspace: &Workspace, cluster: &Locked) -> Result<()> {
    cluster.save()?;
    if proxy(cluster)?.is_some() { connect(workspace, cluster) } else { Ok(()) }
}

fn sites_of(cluster: &mut Locked) -> Result<&mut Sites> {
    cluster.description.sites.as_mut().context(
        "this cluster has no sites; wipe it, and make one with `cargo xtask cluster up --sites 2`",
    )
}

/// Prints each site with its nodes.
pub(super) fn print(cluster: &Description) {
    let Some(sites) = &cluster.sites else { return };
    say(&format!("\nA round trip between sites takes {} ms.", sites.round_trip_ms));
    for site in 1..=sites.count {
        let nodes = cluster.members().into_iter().filter(|node| sites.of_node(*node) == site);
        let nodes: Vec<String> = nodes.map(|node| node.to_string()).collect();
        let cut = if sites.cut.contains(&site) { " (cut off)" } else { "" };
        say(&format!("  {}: nodes {}{cut}", zone(site), nodes.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_dealt_out_in_turn_unless_their_site_was_chosen() {
        let mut sites = Sites::new(2, 40);
        sites.choose(5, "site-2").unwrap();
        assert_eq!([1, 2, 3, 4, 5].map(|node| sites.of_node(node)), [1, 2, 1, 2, 2]);
        let error = sites.choose(6, "site-3").unwrap_err().to_string();
        assert!(error.ends_with("one of site-1, site-2"), "{error}");
    }

    #[test]
    fn a_round_trip_has_a_unit_and_a_bound() {
        assert_eq!(round_trip_ms("40ms"), Ok(40));
        for wrong in ["40", "1s", "-1ms", "1001ms"] {
            assert!(round_trip_ms(wrong).is_err(), "{wrong}");
        }
    }
}

//! The cluster that is backed up, and the faults of its nodes and network.

use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;

use super::STEP_WITHIN;
use super::contents::{self, BUCKETS, KEYS};
use super::history::History;
use super::writer::MAJORITY;
use crate::cluster::REPLICATION;
use crate::proxy::{Proxy, Rule};
use crate::run::Run;

/// The one-way delay of the `dynamo` command's packets. It makes a backup last long enough for faults
/// and writes to overlap it, even on a fast machine.
const CLIENT_DELAY: Duration = Duration::from_millis(5);

/// The run's cluster, and the state of its client. `writer` has the client's requests.
pub(super) struct Source<'a> {
    pub(super) run: &'a mut Run,
    pub(super) history: History,
    /// The nodes that receive requests.
    pub(super) nodes: Vec<HostIndex>,
    /// The `w` of each write.
    pub(super) copies: u8,
    pub(super) random: Stream,
    /// Makes each value and each bucket configuration unique.
    pub(super) serial: u64,
}

impl<'a> Source<'a> {
    /// Configures and fills the buckets.
    pub(super) async fn start(run: &'a mut Run) -> Result<Self> {
        let (history, nodes, random) = (History::default(), Vec::new(), run.stream("writer"));
        let mut source = Self { run, history, nodes, copies: MAJORITY, random, serial: 0 };
        source.heal().await?;
        source.observe(Duration::ZERO).await?;
        source.change_settings().await?;
        source.write_keys(0..KEYS).await?;
        Ok(source)
    }

    /// Disconnects a node from its peers, and waits until they have noticed. A write that they
    /// forwarded earlier could be delivered after the partition, and create a duplicate version.
    pub(super) async fn partition(&mut self, node: HostIndex) -> Result<()> {
        self.nodes.retain(|other| *other != node);
        let proxy = self.run.cluster.proxy();
        for other in &self.nodes {
            proxy.set_rule(node, *other, Rule::CUT);
            proxy.set_rule(*other, node, Rule::CUT);
        }
        let id = self.run.cluster.secrets().nodes[node.index()];
        let has_noticed = async |address| {
            let members = self.run.http.members(address).await?;
            let is_lost = members.iter().any(|member| member.node == id && !member.reachable);
            ensure!(is_lost, "{node} still counts as reachable");
            Ok(())
        };
        self.run.cluster.wait_for_each(&self.nodes, STEP_WITHIN, has_noticed).await
    }

    /// Ends any partition, and waits until all nodes are connected, complete and equally configured.
    pub(super) async fn heal(&mut self) -> Result<()> {
        let (proxy, nodes) = (self.run.cluster.proxy(), self.run.cluster.members());
        proxy.heal();
        let delayed = Rule { delay: (CLIENT_DELAY, CLIENT_DELAY), ..Rule::CLEAR };
        for node in &nodes {
            proxy.set_rule(Proxy::CLIENTS, *node, delayed);
            proxy.set_rule(*node, Proxy::CLIENTS, delayed);
        }
        self.run.wait_until_all_up().await?;
        let dynamo = self.run.options.dynamo();
        self.run.cluster.operate(&dynamo, &["cluster", "wait"], STEP_WITHIN).await?;
        for bucket in BUCKETS {
            contents::agreed_settings(&self.run.http, &self.run.cluster, &nodes, bucket).await?;
        }
        (self.nodes, self.copies) = (nodes, MAJORITY);
        Ok(())
    }

    /// Takes snapshots of running nodes, and then makes the changes that a revert will undo on them.
    /// These affect the first third of each bucket's keys.
    pub(super) async fn snapshot_and_diverge(&mut self, nodes: &[HostIndex]) -> Result<()> {
        self.run.cluster.save_live_disks(nodes).await?;
        // A reverted node may serve stale reads at first. With a copy on every node, a majority read
        // still returns each write.
        self.copies = REPLICATION;
        self.change_settings().await?;
        self.write_keys(0..KEYS / 3).await
    }

    /// Makes four times as many writes as [`Self::snapshot_and_diverge`], but only to other keys.
    pub(super) async fn write_many(&mut self) -> Result<()> {
        self.write_keys(KEYS / 3..KEYS).await?;
        self.write_keys(KEYS / 3..KEYS).await
    }

    pub(super) async fn restart_all(&mut self) -> Result<()> {
        let nodes = self.run.cluster.members();
        self.run.cluster.kill(&nodes)?;
        self.run.cluster.start(&nodes).await?;
        self.heal().await
    }

    /// Restarts a node from its snapshot, without waiting for its refill. The other nodes have all
    /// writes, so the history is unaffected.
    pub(super) async fn revert_one(&mut self, node: HostIndex) -> Result<()> {
        self.nodes.retain(|other| *other != node);
        self.copies = MAJORITY;
        self.start_from_snapshots(&[node]).await
    }

    /// Restarts all nodes from their snapshots, and records what the cluster holds afterwards.
    pub(super) async fn revert_all(&mut self) -> Result<()> {
        let began = self.run.clock.elapsed();
        self.start_from_snapshots(&self.run.cluster.members()).await?;
        self.heal().await?;
        let changed = self.observe(began).await?;
        ensure!(changed > 0, "reverting all nodes changed no object");
        Ok(())
    }

    async fn start_from_snapshots(&mut self, nodes: &[HostIndex]) -> Result<()> {
        self.run.cluster.kill(nodes)?;
        nodes.iter().try_for_each(|node| self.run.cluster.restore_disk(*node))?;
        self.run.cluster.start(nodes).await
    }
}

//! The cluster that is backed up, and the faults of its nodes and network.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_checker::history::HostIndex;

use super::STEP_WITHIN;
use super::contents::{self, BUCKETS, KEYS};
use super::writer::{MAJORITY, Writer};
use crate::clock::RunClock;
use crate::cluster::{Cluster, REPLICATION};
use crate::history::History;
use crate::http::HttpClient;
use crate::proxy::{Proxy, Rule};
use crate::scenario::RunOptions;

/// The one-way delay of the `dynamo` command's packets. It makes a backup last long enough for faults
/// and writes to overlap it, even on a fast machine.
const CLIENT_DELAY: Duration = Duration::from_millis(5);

pub(super) struct Source<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) writer: Writer,
    dynamo: PathBuf,
    http: HttpClient,
    clock: RunClock,
}

impl<'a> Source<'a> {
    /// Configures and fills the buckets.
    pub(super) async fn start(
        cluster: &'a mut Cluster,
        options: &RunOptions,
        calls: &History,
    ) -> Result<Self> {
        let (writer, http) = (Writer::new(cluster, calls, options.seed), HttpClient::default());
        let mut source =
            Self { cluster, writer, dynamo: options.dynamo(), http, clock: calls.clock };
        source.heal().await?;
        source.writer.observe(source.cluster, Duration::ZERO).await?;
        source.change_settings().await?;
        source.writer.write_keys(source.cluster, 0..KEYS).await?;
        Ok(source)
    }

    pub(super) async fn change_settings(&mut self) -> Result<()> {
        self.writer.change_settings(self.cluster).await
    }

    /// Disconnects a node from its peers, and waits until they have noticed. A write that they
    /// forwarded earlier could be delivered after the partition, and create a duplicate version.
    pub(super) async fn partition(&mut self, node: HostIndex) -> Result<()> {
        self.writer.nodes.retain(|other| *other != node);
        let proxy = self.cluster.proxy();
        for other in &self.writer.nodes {
            proxy.set_rule(node, *other, Rule::CUT);
            proxy.set_rule(*other, node, Rule::CUT);
        }
        let id = self.cluster.secrets().nodes[node.index()];
        let has_noticed = async |address| {
            let members = self.http.members(address).await?;
            let is_lost = members.iter().any(|member| member.node == id && !member.reachable);
            ensure!(is_lost, "{node} still counts as reachable");
            Ok(())
        };
        self.cluster.wait_for_each(&self.writer.nodes, STEP_WITHIN, has_noticed).await
    }

    /// Ends any partition, and waits until all nodes are connected, complete and equally configured.
    pub(super) async fn heal(&mut self) -> Result<()> {
        let (proxy, nodes) = (self.cluster.proxy(), self.cluster.members());
        proxy.heal();
        let delayed = Rule { delay: (CLIENT_DELAY, CLIENT_DELAY), ..Rule::CLEAR };
        for node in &nodes {
            proxy.set_rule(Proxy::CLIENTS, *node, delayed);
            proxy.set_rule(*node, Proxy::CLIENTS, delayed);
        }
        let reaches_all = async |address| self.http.check_all_up(address).await;
        self.cluster.wait_for_each(&nodes, STEP_WITHIN, reaches_all).await?;
        self.cluster.operate(&self.dynamo, &["cluster", "wait"], STEP_WITHIN).await?;
        for bucket in BUCKETS {
            contents::agreed_settings(&self.http, self.cluster, &nodes, bucket).await?;
        }
        (self.writer.nodes, self.writer.copies) = (nodes, MAJORITY);
        Ok(())
    }

    /// Takes snapshots of running nodes, and then makes the changes that a revert will undo on them.
    /// These affect the first third of each bucket's keys.
    pub(super) async fn snapshot_and_diverge(&mut self, nodes: &[HostIndex]) -> Result<()> {
        self.cluster.save_live_disks(nodes).await?;
        // A reverted node may serve stale reads at first. With a copy on every node, a majority read
        // still returns each write.
        self.writer.copies = REPLICATION;
        self.change_settings().await?;
        self.writer.write_keys(self.cluster, 0..KEYS / 3).await
    }

    /// Makes four times as many writes as [`Self::snapshot_and_diverge`], but only to other keys.
    pub(super) async fn write_many(&mut self) -> Result<()> {
        self.writer.write_keys(self.cluster, KEYS / 3..KEYS).await?;
        self.writer.write_keys(self.cluster, KEYS / 3..KEYS).await
    }

    pub(super) async fn restart_all(&mut self) -> Result<()> {
        let nodes = self.cluster.members();
        self.cluster.kill(&nodes)?;
        self.cluster.start(&nodes).await?;
        self.heal().await
    }

    /// Restarts a node from its snapshot, without waiting for its refill. The other nodes have all
    /// writes, so the history is unaffected.
    pub(super) async fn revert_one(&mut self, node: HostIndex) -> Result<()> {
        self.writer.nodes.retain(|other| *other != node);
        self.writer.copies = MAJORITY;
        self.start_from_snapshots(&[node]).await
    }

    /// Restarts all nodes from their snapshots, and records what the cluster holds afterwards.
    pub(super) async fn revert_all(&mut self) -> Result<()> {
        let began = self.clock.elapsed();
        self.start_from_snapshots(&self.cluster.members()).await?;
        self.heal().await?;
        let changed = self.writer.observe(self.cluster, began).await?;
        ensure!(changed > 0, "reverting all nodes changed no object");
        Ok(())
    }

    async fn start_from_snapshots(&mut self, nodes: &[HostIndex]) -> Result<()> {
        self.cluster.kill(nodes)?;
        nodes.iter().try_for_each(|node| self.cluster.restore_disk(*node))?;
        self.cluster.start(nodes).await
    }
}

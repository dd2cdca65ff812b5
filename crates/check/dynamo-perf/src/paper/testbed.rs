//! The cluster of one experiment, with a native client.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::arguments::{Distribution, Mix};
use dynamo_bench::workload::{Workload, key_of};
use dynamo_bench::{Load, Turn};
use dynamo_chaos::clock;
use dynamo_chaos::cluster::{Cluster, NodeProgram, REPLICATION};
use dynamo_chaos::http::HttpClient;
use dynamo_checker::random::Stream;
use dynamo_client::Client;
use dynamo_types::{Bucket, BucketSettings, Durability, Profile, Replication};

use super::PaperOptions;

/// Q, as in a cluster with the default settings.
const PARTITIONS: u32 = 1024;
const VALUE_BYTES: usize = 1024;
/// How long nodes may take to become ready, or to learn the settings of a bucket.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How many puts fill a bucket at once: enough to keep a few cores busy.
const FILLING_MAX: usize = 32;

/// Running nodes. Dropping the testbed kills them.
pub(super) struct Testbed<'a> {
    pub(super) options: &'a PaperOptions,
    pub(super) cluster: Cluster,
    pub(super) client: Client,
    pub(super) random: Stream,
    http: HttpClient,
}

impl<'a> Testbed<'a> {
    /// Starts the nodes, and waits until they are ready and the client is connected to each.
    pub(super) async fn start(options: &'a PaperOptions, directory: &Path) -> Result<Self> {
        let program = NodeProgram::new(options.binaries.join("dynamo-node"));
        let nodes = (options.nodes, options.nodes);
        let mut cluster = Cluster::create_direct(&program, directory, nodes, PARTITIONS)?;
        let members = cluster.members();
        cluster.start(&members).await?;
        cluster.wait_ready(&members, READY_WITHIN).await?;
        let client = Client::connect(cluster.client_config()?).await?;
        let is_connected = async || {
            let connected = client.connected_nodes().len();
            ensure!(connected == members.len(), "the client reaches only {connected} nodes");
            Ok(())
        };
        cluster.retry(clock::now() + READY_WITHIN, clock::POLL_INTERVAL, is_connected).await?;
        let random = Stream::new(options.seed, "paper");
        Ok(Self { options, cluster, client, random, http: HttpClient::default() })
    }

    /// Sets up a bucket on all nodes, and writes each of its keys once.
    pub(super) async fn filled_bucket(
        &mut self,
        profile: Profile,
        durability: Durability,
    ) -> Result<Bucket> {
        let bucket = Bucket::new(format!("{}-{}", profile.name(), durability.name()))?;
        let defaults = BucketSettings::of_profile(profile, Replication::new(REPLICATION)?);
        let members = self.cluster.members();
        let first = self.cluster.address(members[0])?;
        self.http.put_settings(first, &bucket, &BucketSettings { durability, ..defaults }).await?;
        let expected = self.http.buckets(first).await?;
        let agrees = async |address| {
            ensure!(self.http.buckets(address).await? == expected, "it does not know {bucket}");
            Ok(())
        };
        self.cluster.wait_for_each(&members, READY_WITHIN, agrees).await?;

        let mut workload = self.workload(self.options.keys);
        let put = |turn: Turn| {
            let stored = self.client.put(&bucket, &key_of(turn.number), workload.value()).send();
            async { stored.await.map(drop) }
        };
        let keys = self.options.keys;
        let filled = Load::closed(FILLING_MAX).play(|turn| turn.number < keys, put).await;
        filled.with_context(|| format!("cannot fill the bucket {bucket}"))?;
        Ok(bucket)
    }

    /// Half gets and half puts, spread evenly over the first `keys` keys.
    pub(super) fn workload(&mut self, keys: u64) -> Workload {
        Workload::new(Mix::A, Distribution::Uniform, keys, VALUE_BYTES, self.random.bits())
    }

    /// For each node, the values of these metrics.
    pub(super) async fn counters<const N: usize>(&self, names: [&str; N]) -> Result<Vec<[f64; N]>> {
        let mut nodes = Vec::new();
        for node in self.cluster.members() {
            let metrics = self.http.metrics(self.cluster.address(node)?).await?;
            let mut values = [0.0; N];
            for (value, name) in values.iter_mut().zip(names) {
                *value = metrics.total(name)?;
            }
            nodes.push(values);
        }
        Ok(nodes)
    }
}

/// For each node, how much each counter has grown between two readings.
pub(super) fn growth<const N: usize>(before: &[[f64; N]], after: &[[f64; N]]) -> Vec<[f64; N]> {
    let nodes = before.iter().zip(after);
    nodes.map(|(before, after)| std::array::from_fn(|at| after[at] - before[at])).collect()
}

//! The cluster of one experiment, and its loads.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::arguments::{Distribution, Mix};
use dynamo_bench::workload::key_of;
use dynamo_client::Client;
use dynamo_testbed::{Cluster, NodeProgram, client_config};
use dynamo_types::{Bucket, BucketSettings, Durability, NodeId, Profile, Replication};
use futures_util::future::BoxFuture;
use rand::Rng as _;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::{PaperOptions, random};
use crate::callers::{Arrivals, Callers, Extent, Operations, Traffic};
use crate::servers::Servers;
use crate::store::dynamo::Native;
use crate::store::{Action, Driver, Outcome, Request, lock};
use crate::tally::Tally;

/// How long nodes may take to become ready, or to learn the settings of a bucket.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many puts fill a bucket concurrently: enough to keep a few cores busy.
const FILLING_MAX: u32 = 32;
/// The most requests in progress, which is the limit of the native client too.
const IN_FLIGHT_MAX: u32 = 1024;

/// Running nodes with the default settings: N = 3 and Q = 1,024. Dropping the testbed kills them.
pub(super) struct Testbed<'a> {
    pub(super) options: &'a PaperOptions,
    pub(super) nodes: Servers,
    pub(super) client: Client,
    pub(super) rng: Xoshiro256PlusPlus,
}

impl<'a> Testbed<'a> {
    /// Starts the nodes, and waits until they are ready and the client is connected to each.
    pub(super) async fn start(options: &'a PaperOptions, directory: &Path) -> Result<Self> {
        let (program, count) = (options.binaries.join("dynamo-node"), options.nodes.into());
        let sizes = "--replication 3 --partitions 1024";
        let cluster = Cluster::create(&NodeProgram::new(program), directory, count, sizes)?;
        let mut nodes = Servers::of_cluster("the cluster", &cluster);
        nodes.start(READY_WITHIN).await?;
        let client = Client::connect(client_config(directory, nodes.seeds.clone())?).await?;
        let is_connected = async || {
            let connected = client.connected_nodes().len();
            ensure!(connected == count, "the client reaches only {connected} nodes");
            Ok(())
        };
        nodes.retry(READY_WITHIN, POLL_INTERVAL, is_connected).await?;
        Ok(Self { options, nodes, client, rng: random::stream(options.seed, "paper") })
    }

    /// Sets up a bucket on all nodes, and writes each of its keys once.
    pub(super) async fn filled_bucket(
        &mut self,
        profile: Profile,
        durability: Durability,
    ) -> Result<Bucket> {
        let bucket = Bucket::new(format!("{}-{}", profile.name(), durability.name()))?;
        let defaults = BucketSettings::of_profile(profile, Replication::new(3)?);
        let set =
            self.client.set_bucket(&bucket, BucketSettings { durability, ..defaults }).await?;
        for node in self.client.connected_nodes() {
            let agrees = async || {
                let known = self.client.bucket_details_at(node, &bucket, None).await?;
                ensure!(known.version == set.version, "{node} does not know {bucket}");
                Ok(())
            };
            self.nodes.retry(READY_WITHIN, POLL_INTERVAL, agrees).await?;
        }
        let (operations, extent) = (Operations::Only(Action::Put), Extent::EveryRecord);
        let traffic = Traffic { operations, extent, clients: FILLING_MAX, ..self.traffic() };
        let filled = without_failures(Native(self.client.clone(), bucket.clone()), traffic).await;
        filled.with_context(|| format!("cannot fill the bucket {bucket}"))?;
        Ok(bucket)
    }

    /// Half gets and half puts of 1 KiB, spread evenly over all keys. The caller sets the extent.
    pub(super) fn traffic(&mut self) -> Traffic {
        Traffic {
            first: 0,
            operations: Operations::Mix(Mix::A),
            extent: Extent::EveryRecord,
            distribution: Distribution::Uniform,
            records: self.options.keys,
            value_bytes: 1024,
            clients: IN_FLIGHT_MAX,
            seed: self.rng.next_u64(),
        }
    }

    /// Sends gets and puts without contexts. Each goes to one of the `entrances` at random; if there
    /// is none, the client chooses. `popular` limits them to so many keys, from a random one on.
    pub(super) async fn measure(
        &mut self,
        bucket: &Bucket,
        arrivals: Arrivals,
        entrances: &[NodeId],
        popular: Option<u64>,
    ) -> Result<Tally> {
        let (traffic, keys) = (self.traffic(), self.options.keys);
        let first_key = popular.map_or(0, |_| random::below(&mut self.rng, keys as usize) as u64);
        let (seed, records) = (self.rng.next_u64(), popular.unwrap_or(keys));
        let native = Native(self.client.clone(), bucket.clone());
        let rng = Mutex::new(random::stream(seed, "entrances"));
        let requests = Requests { native, first_key, keys, entrances: entrances.to_vec(), rng };
        let extent = Extent::Poisson(arrivals, seed);
        without_failures(requests, Traffic { extent, records, ..traffic }).await
    }

    /// Fails if a node has ended by itself or has panicked.
    pub(super) fn check_nodes(&self) -> Result<()> {
        self.nodes.check_running()?;
        for node in &self.nodes.all {
            let log = String::from_utf8_lossy(&fs_err::read(&node.log)?).into_owned();
            let panics: Vec<_> = log.lines().filter(|line| line.contains("panicked at")).collect();
            ensure!(panics.is_empty(), "{}: {}", node.log.display(), panics.join("\n"));
        }
        Ok(())
    }
}

/// A failed request has no latency, so it fails the experiment: leaving it out would flatter the result.
async fn without_failures(driver: impl Driver + 'static, traffic: Traffic) -> Result<Tally> {
    let tally = Callers::start(Arc::new(driver), traffic).finish().await?;
    let failures = &tally.failures;
    ensure!(failures.count() == 0, "{failures}; if the machine is overloaded, lower --peak");
    Ok(tally)
}

struct Requests {
    native: Native,
    /// The key that the first record stands for.
    first_key: u64,
    keys: u64,
    entrances: Vec<NodeId>,
    rng: Mutex<Xoshiro256PlusPlus>,
}

impl Driver for Requests {
    /// Does not check values, because fallbacks without the key may answer a get.
    fn perform(&self, request: Request) -> BoxFuture<'_, Outcome> {
        let Native(client, bucket) = &self.native;
        let key = key_of((self.first_key + request.record) % self.keys);
        let entrance =
            self.entrances.get(random::below(&mut *lock(&self.rng), self.entrances.len()));
        Box::pin(async move {
            match (request.action, entrance) {
                (Action::Get, None) => drop(client.get(bucket, &key).await?),
                (Action::Get, Some(node)) => drop(client.get(bucket, &key).only_at(*node).await?),
                (_, None) => drop(client.put(bucket, &key, request.value).await?),
                (_, Some(node)) => {
                    drop(client.put(bucket, &key, request.value).only_at(*node).await?)
                }
            }
            Ok(())
        })
    }
}

//! The requests of a life. Each must succeed, and each get must return what was written last.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_chaos::calls::object;
use dynamo_chaos::cluster::{Cluster, REPLICATION};
use dynamo_chaos::collection::RollingSet;
use dynamo_chaos::http::{Change, HttpClient, Query};
use dynamo_checker::history::HostIndex;
use dynamo_client::Client;
use dynamo_types::{Bucket, BucketSettings, Profile, Replication};

use super::life::Life;
use super::mixed;
use crate::console::name_of;

/// Longer than the nodes' own timeout, so that their answer explains a failure.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
const SESSION_LIFETIME: Duration = Duration::from_secs(2);
/// How many keys are overwritten. The number is coprime to that of the nodes, so every node
/// coordinates every key.
const FEW_KEYS: u64 = 8;
/// How many large values live at once.
const LARGE_VALUES_MAX: usize = 16;
const LARGE_BYTES: usize = 64 << 10;
/// Below the size from which values go to blob files, so that these lives exercise the tables.
const MEDIUM_BYTES: usize = 3 << 10;
const SMALL_BYTES: usize = 16;
/// The members that one step replaces. A set then begins anew after about twenty patches.
const CHANGED_MEMBERS: u64 = 5;

/// The client of one life.
#[derive(Debug)]
pub(super) struct Load {
    life: Life,
    http: HttpClient,
    bucket: Bucket,
    steps: u64,
    /// The last value of each overwritten key.
    written: BTreeMap<u64, Bytes>,
    /// The keys and contexts of the large values, oldest first.
    large: VecDeque<(u64, String)>,
    sets: Vec<RollingSet>,
    /// Only the life `mixed` has one.
    native: Option<Client>,
    longest_context: Option<usize>,
    pub(super) requests: u64,
}

impl Load {
    pub(super) fn new(life: Life) -> Self {
        Self {
            life,
            http: HttpClient::with_patience(PATIENCE),
            bucket: Bucket::new(name_of(life)).expect("the name of a life is a valid bucket"),
            steps: 0,
            written: BTreeMap::new(),
            large: VecDeque::new(),
            sets: Vec::new(),
            native: None,
            longest_context: None,
            requests: 0,
        }
    }

    /// Stores the bucket's settings at every node, and the keys that the life begins with.
    pub(super) async fn prepare(&mut self, cluster: &Cluster, nodes: &[HostIndex]) -> Result<()> {
        let is_blind = matches!(self.life, Life::Trickle | Life::Sessions);
        let profile = if is_blind { Profile::Timestamp } else { Profile::BusinessLogic };
        let mut settings = BucketSettings::of_profile(profile, Replication::new(REPLICATION)?);
        settings.expiry = (self.life == Life::Sessions).then_some(SESSION_LIFETIME);
        for node in nodes {
            self.http.put_settings(cluster.address(*node)?, &self.bucket, &settings).await?;
        }
        let first = cluster.address(nodes[0])?;
        if self.life == Life::Mixed {
            self.native = Some(mixed::prepare(&self.http, cluster, first).await?);
        }
        if self.life == Life::Collections {
            for key in ["first", "second"] {
                self.sets.push(RollingSet::create(&self.http, first, key).await?);
            }
        }
        if self.life == Life::Idle {
            for _ in 0..FEW_KEYS {
                self.step(cluster, nodes).await?;
            }
            self.longest_context = None;
        }
        Ok(())
    }

    /// Sends the requests of the next step, to the nodes in turn. After an error, the next call repeats the step.
    pub(super) async fn step(&mut self, cluster: &Cluster, nodes: &[HostIndex]) -> Result<()> {
        let (step, host) = (self.steps, nodes[self.steps as usize % nodes.len()]);
        let (node, few) = (cluster.address(host)?, step % FEW_KEYS);
        match self.life {
            Life::Mixed => {
                let clients = (&self.http, self.native.as_ref().expect("the life is prepared"));
                self.requests += mixed::step(clients, (cluster, host), step).await?;
            }
            Life::Trickle => {
                self.write(node, few, Some(value(step, SMALL_BYTES)), &[]).await?;
            }
            Life::Sessions => {
                self.write(node, step, Some(value(step, MEDIUM_BYTES)), &[]).await?;
            }
            Life::Idle | Life::Overwrites | Life::Restarts => {
                let context = self.read(node, few).await?;
                let value = value(step, MEDIUM_BYTES);
                self.write(node, few, Some(value.clone()), &[context]).await?;
                self.written.insert(few, value);
            }
            Life::Collections => {
                let place = step as usize % self.sets.len();
                self.sets[place].step(&self.http, node, CHANGED_MEMBERS).await?;
                self.requests += 1;
            }
            Life::Large => {
                let context = self.write(node, step, Some(value(step, LARGE_BYTES)), &[]).await?;
                self.large.push_back((step, context));
                self.delete_large(node, LARGE_VALUES_MAX).await?;
            }
        }
        self.steps += 1;
        Ok(())
    }

    /// Deletes the oldest large values until this many are left.
    pub(super) async fn delete_large(&mut self, node: SocketAddr, left: usize) -> Result<()> {
        let surplus: Vec<_> = self.large.drain(..self.large.len().saturating_sub(left)).collect();
        for (key, context) in surplus {
            self.write(node, key, None, &[context]).await?;
        }
        Ok(())
    }

    /// Checks that a node returns the last value of every overwritten key, and the members of every set.
    pub(super) async fn verify(&mut self, node: SocketAddr) -> Result<()> {
        for key in self.written.keys().copied().collect::<Vec<_>>() {
            self.read(node, key).await?;
        }
        for set in &self.sets {
            set.verify(&self.http, node).await?;
        }
        Ok(())
    }

    /// Closes all connections. One to a node that has ended would fail the next request.
    pub(super) fn reconnect(&mut self) {
        self.http = HttpClient::with_patience(PATIENCE);
    }

    /// How many keys were created, in the lives that keep creating keys.
    pub(super) fn keys_created(&self) -> Option<u64> {
        matches!(self.life, Life::Sessions | Life::Large).then_some(self.steps)
    }

    /// The length of the longest context since the last call; none without requests.
    pub(super) fn take_longest_context(&mut self) -> Option<usize> {
        self.longest_context.take()
    }

    async fn read(&mut self, node: SocketAddr, key: u64) -> Result<String> {
        let name = object(self.bucket.as_str(), key);
        let (values, context) = self.http.must_get(node, &name, Query::default()).await?;
        let is_last = values.iter().eq(self.written.get(&key));
        ensure!(is_last, "{node} returns {} values of {name}, not the last", values.len());
        Ok(self.note(context))
    }

    async fn write(
        &mut self,
        node: SocketAddr,
        key: u64,
        value: Option<Bytes>,
        contexts: &[String],
    ) -> Result<String> {
        let name = object(self.bucket.as_str(), key);
        let change = Change { contexts, ..Change::new(&name, value) };
        let context = self.http.must_store(node, &change).await?;
        Ok(self.note(context))
    }

    /// Counts an answered request.
    fn note(&mut self, context: String) -> String {
        self.requests += 1;
        self.longest_context = self.longest_context.max(Some(context.len()));
        context
    }
}

/// Bytes that compression cannot shrink.
pub(super) fn value(step: u64, length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&step.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

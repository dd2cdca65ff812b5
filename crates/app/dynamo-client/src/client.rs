//! The client: connecting, and all operations on a cluster.

mod attempts;
mod buckets;
mod in_flight;
mod indexes;
#[cfg(feature = "serde")]
mod json;
mod late_writes;
mod lookups;
mod revocations;
mod transactions;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use dynamo_messages::{
    CHANGES_MAX, ClusterChange, ClusterView, Explanation, Failure, Invalid, PlanView, Reply,
    Request, RingView, TransfersView, TypedVersion,
};
use dynamo_transport::{Endpoint, EndpointConfig, HelloConfig, Limits};
use dynamo_types::{Bucket, Format, Key, NodeId, ObjectName, Replication};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use crate::clock;
use crate::config::ClientConfig;
use crate::connections::Connections;
use crate::error::{ChangeError, ConnectError, DescribeError, UnknownZone};
use crate::operation::{
    AllBuckets, Changes, Codec, Delete, DeleteBucket, DeleteEntry, DeleteMany, Edit, Get, GetMany,
    List, Modify, PlannedChange, Put, PutEntry, PutMany, Renew, TypedKey,
};
use crate::outcome::{AttemptError, Failed};
use crate::retry::RetryBudgets;
use crate::upkeep::{ASK_AGAIN_INTERVAL, Cluster, Informant, SeedFailures, Upkeep};
use in_flight::InFlight;

pub(crate) use attempts::{Attempt, CallOptions};
pub use revocations::{Revocable, Revoked};

/// How long [`Client::connect`] waits for connections to all members after the first one. Slower
/// members are connected in the background.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Longer timeouts count as this one, a year, so that no deadline overflows the clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// A client of one cluster. Clones share their connections and limits. Dropping the last clone
/// closes the connections. A client runs background tasks on the tokio runtime in which it
/// connected, and works only while that runtime runs.
#[derive(Debug, Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// The zone in which the application runs, if it has named one.
    zone: Option<Arc<str>>,
    is_bulk: bool,
}

#[derive(Debug)]
struct Inner {
    endpoint: Arc<Endpoint>,
    connections: Arc<Connections>,
    cluster: Arc<Cluster>,
    in_flight: InFlight,
    budgets: Mutex<RetryBudgets>,
    timeout: Duration,
    attempt_timeout: Duration,
    attempts_max: u32,
    receiving: AbortHandle,
    /// `None` while the client connects.
    upkeep: Option<AbortHandle>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.receiving.abort();
        if let Some(upkeep) = &self.upkeep {
            upkeep.abort();
        }
    }
}

impl Client {
    /// Connects to a seed, and through it to all members of the cluster. Returns once the partition
    /// table is known.
    ///
    /// # Errors
    /// If the configuration is unusable, or no node answered in time.
    pub async fn connect(config: ClientConfig) -> Result<Self, ConnectError> {
        if config.seeds.is_empty() {
            return Err(ConnectError::NoSeed);
        }
        let deadline = clock::now() + config.connect_timeout.min(TIMEOUT_MAX);
        let (endpoint, events) = Endpoint::bind(EndpointConfig {
            listen: crate::upkeep::local_address(),
            identity: config.identity,
            trust: config.trust,
            hello: HelloConfig {
                version_min: Format::FIRST.0,
                version_max: Format::NEWEST.0,
                fingerprint: Vec::new(),
            },
            limits: Limits::default(),
        })?;
        let endpoint = Arc::new(endpoint);
        let connections = Arc::new(Connections::default());
        let cluster = Arc::new(Cluster::default());
        let upkeep = Upkeep {
            endpoint: endpoint.clone(),
            connections: connections.clone(),
            cluster: cluster.clone(),
            seeds: config.seeds.iter().map(|seed| seed.trim().to_owned()).collect(),
            refresh_interval: config.refresh_interval.min(TIMEOUT_MAX),
        };
        let receiving = tokio::spawn(connections.clone().run(events)).abort_handle();
        let mut inner = Inner {
            endpoint,
            connections,
            cluster,
            in_flight: InFlight::new(config.in_flight_max),
            budgets: Mutex::default(),
            timeout: config.timeout,
            attempt_timeout: config.attempt_timeout,
            attempts_max: config.attempts_max,
            receiving,
            upkeep: None,
        };
        let informant = bootstrap(&upkeep, deadline).await?;
        // A silent member must not use up a short timeout.
        let spare = deadline.saturating_duration_since(clock::now()) / 4;
        if informant == Informant::Removed {
            upkeep.find_member(clock::now() + spare).await;
        }
        upkeep.connect_members(clock::now() + spare.min(MEMBERS_TIMEOUT)).await;
        inner.upkeep = Some(tokio::spawn(upkeep.run()).abort_handle());
        Ok(Self { inner: Arc::new(inner), zone: None, is_bulk: false })
    }

    /// Returns a client on the same connections that runs in this zone, and asks a replica there
    /// first. Only such a client [reads its own writes](crate::QuorumScope::Local) with local
    /// quorums. If it has to ask a node of another zone, the bucket's r and w apply.
    ///
    /// # Errors
    /// See [`UnknownZone`].
    pub fn in_zone(&self, zone: &str) -> Result<Self, UnknownZone> {
        let zones = self.inner.cluster.zones();
        if !zones.contains(zone) {
            return Err(UnknownZone { zone: zone.to_owned(), zones: zones.into_iter().collect() });
        }
        Ok(Self { zone: Some(zone.into()), ..self.clone() })
    }

    /// A client with the same connections, for work such as a backup. Its gets and writes yield to
    /// those of other clients, and count towards no SLA. Nodes of release 0.1.2 treat them as usual.
    #[must_use]
    pub fn for_bulk_work(&self) -> Self {
        Self { is_bulk: true, ..self.clone() }
    }

    /// Why a node has closed its connection because of this client's certificate, for example
    /// `certificate was revoked`. Requests then fail as if the nodes were unreachable.
    #[must_use]
    pub fn certificate_problem(&self) -> Option<String> {
        self.inner.connections.certificate_problem.get().cloned()
    }

    /// Reads an object.
    pub fn get(&self, bucket: &Bucket, key: &Key) -> Get {
        Get::new(self, name(bucket, key))
    }

    /// Reads many objects with up to 64 concurrent gets, and returns them in the order of the keys. An
    /// absent key has no siblings. Each key is read separately, so the result is not a snapshot.
    /// Like [`get`](Self::get), this does not read typed buckets.
    pub fn get_many(&self, bucket: &Bucket, keys: impl IntoIterator<Item = Key>) -> GetMany {
        GetMany::new(self, bucket.clone(), keys.into_iter().collect())
    }

    /// Writes a value. It replaces only the versions that the given contexts cover. In a linearizable
    /// bucket, it replaces any value unless a context or a [condition](Put::only_if) forbids that.
    pub fn put(&self, bucket: &Bucket, key: &Key, value: impl Into<bytes::Bytes>) -> Put {
        Put::new(self, name(bucket, key), value.into())
    }

    /// Writes many values, with up to 64 concurrent puts of 8 MiB in total, or fewer if they slow each
    /// other down. Like [`put`](Self::put), this does not write typed buckets.
    ///
    /// Each entry is a separate put with its own retries and its own result, so the batch is not atomic.
    /// Once an entry has failed because no node is connected, the entries that have not started fail too.
    ///
    /// ```no_run
    /// # use dynamo_client::{Bucket, Client, Key, PutEntry};
    /// # async fn fill(client: Client, prices: Bucket) -> Result<(), Box<dyn std::error::Error>> {
    /// let milk = PutEntry::new(Key::new("milk")?, "1.20").content_type("text/plain");
    /// let bread = PutEntry::new(Key::new("bread")?, "2.50");
    /// for result in client.put_many(&prices, [milk, bread]).await? {
    ///     result?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn put_many(
        &self,
        bucket: &Bucket,
        entries: impl IntoIterator<Item = impl Into<PutEntry>>,
    ) -> PutMany {
        PutMany::new(self, bucket.clone(), entries.into_iter().map(Into::into).collect())
    }

    /// Changes an object of a linearizable bucket without losing a concurrent change. It reads the
    /// key, calls `change` with the value, and writes the result if the key is still as it was read.
    /// Otherwise it begins again after a short pause. If `change` returns `None`, nothing is written.
    ///
    /// ```no_run
    /// # use dynamo_client::{Bucket, Bytes, Client, Key};
    /// # async fn enrol(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let append = |old: Option<&Bytes>| {
    ///     Some([&old.cloned().unwrap_or_default()[..], b"alice\n"].concat().into())
    /// };
    /// client.modify(&Bucket::parse(":courses")?, &Key::new("rust")?, append).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn modify<F>(&self, bucket: &Bucket, key: &Key, change: F) -> Modify<F>
    where
        F: FnMut(Option<&bytes::Bytes>) -> Option<bytes::Bytes>,
    {
        Modify::new(self, name(bucket, key), change)
    }

    /// Reads an object, combines its siblings pairwise with `merge`, and writes the result of `change`.
    /// `change` receives `None` for an absent key, and can return `None` to write nothing.
    ///
    /// - In a plain bucket, the put carries the context of the read. Concurrent edits become siblings,
    ///   which the next edit merges. `merge` must therefore be commutative, associative and idempotent,
    ///   like a set union. A last-write-wins bucket keeps only one of several concurrent edits.
    ///   If the put is refused because the key has too many siblings, the edit begins again after a pause.
    /// - In a linearizable bucket, this is a compare-and-set loop like [`modify`](Self::modify).
    ///   `change` runs again after each conflict, and `merge` is never called.
    ///
    /// The change is never applied to its own result. If the put is not confirmed, the call fails with
    /// [`OutcomeUnknown`](crate::PutError::OutcomeUnknown) instead of reading the key again.
    pub fn edit<F, M>(
        &self,
        bucket: &Bucket,
        key: &Key,
        change: F,
        merge: M,
    ) -> Edit<bytes::Bytes, F, M>
    where
        F: FnMut(Option<bytes::Bytes>) -> Option<bytes::Bytes>,
        M: FnMut(bytes::Bytes, bytes::Bytes) -> bytes::Bytes,
    {
        Edit::new(self, name(bucket, key), Codec::RAW, change, merge)
    }

    /// Lets the only value of an object live at least until `expiry`, without writing it again. A
    /// concurrent put or delete always wins. The cluster must use format 3.
    pub fn renew(&self, bucket: &Bucket, key: &Key, expiry: dynamo_types::Expiry) -> Renew {
        Renew::new(self, name(bucket, key), expiry)
    }

    /// Deletes the versions that the given contexts cover. Without a context, the client first
    /// reads the object and deletes the versions that it finds. A linearizable bucket needs no read.
    pub fn delete(&self, bucket: &Bucket, key: &Key) -> Delete {
        Delete::new(self, name(bucket, key))
    }

    /// Like [`put_many`](Self::put_many), with a [`delete`](Self::delete) for each key or entry.
    pub fn delete_many(
        &self,
        bucket: &Bucket,
        entries: impl IntoIterator<Item = impl Into<DeleteEntry>>,
    ) -> DeleteMany {
        DeleteMany::new(self, bucket.clone(), entries.into_iter().map(Into::into).collect())
    }

    /// Names a key of a typed bucket, for commands on its string, counter, set, hash or sorted set.
    /// They are refused as [`Invalid::Unsupported`] until the cluster uses format 3.
    #[must_use]
    pub fn typed(&self, bucket: &Bucket, key: &Key) -> TypedKey {
        TypedKey::new(self, name(bucket, key))
    }

    /// Lists the keys of a bucket page by page, in ring order or [sorted](List::order).
    ///
    /// ```no_run
    /// # use dynamo_client::{Bucket, Client, Order};
    /// # async fn latest(client: Client, orders: Bucket) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut newest = client.list(&orders).prefix("alice/").order(Order::Descending).page_size(20);
    /// while let Some(keys) = newest.next_page().await? {
    ///     let objects = client.get_many(&orders, keys).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn list(&self, bucket: &Bucket) -> List {
        List::new(self, bucket.clone())
    }

    /// Follows the keys of a bucket that change, page by page. The bucket needs
    /// [a feed](Self::keep_changes).
    #[must_use]
    pub fn changes(&self, bucket: &Bucket) -> Changes {
        Changes::new(self, bucket.clone())
    }

    /// Finds all buckets that hold values or have settings, with their sizes. Linearizable buckets are
    /// left out unless the caller [asks for them](AllBuckets::with_linearizable).
    pub fn all_buckets(&self) -> AllBuckets {
        AllBuckets::new(self)
    }

    /// Deletes all objects of a bucket, and then its settings. This needs the role `admin`.
    pub fn delete_bucket(&self, bucket: &Bucket) -> DeleteBucket {
        DeleteBucket::new(self, bucket.clone())
    }

    /// Returns the members, as the answering node sees them.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn cluster(&self) -> Result<ClusterView, DescribeError> {
        self.cluster_of(None).await
    }

    /// Returns the members as `node` sees them.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn cluster_at(&self, node: NodeId) -> Result<ClusterView, DescribeError> {
        self.cluster_of(Some(node)).await
    }

    async fn cluster_of(&self, only: Option<NodeId>) -> Result<ClusterView, DescribeError> {
        match self.describe(Request::Cluster, only).await? {
            Reply::Cluster(view) => Ok(view),
            _ => Err(DescribeError::Unexpected),
        }
    }

    /// Returns the partition table, as the answering node knows it.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn ring(&self) -> Result<RingView, DescribeError> {
        match self.describe(Request::Ring, None).await? {
            Reply::Ring(view) => Ok(view),
            _ => Err(DescribeError::Unexpected),
        }
    }

    /// Returns what each replica of an object has. This explains why a read returned what it did.
    /// It needs no quorum, repairs nothing, and waits at most a second for a silent replica.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn explain(&self, bucket: &Bucket, key: &Key) -> Result<Explanation, DescribeError> {
        self.explain_typed(bucket, key).await.map(|(explanation, _)| explanation)
    }

    /// Like [`explain`](Self::explain), and also says what each version of a typed value holds.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn explain_typed(
        &self,
        bucket: &Bucket,
        key: &Key,
    ) -> Result<(Explanation, Vec<TypedVersion>), DescribeError> {
        let name = name(bucket, key);
        let options = CallOptions { name: Some(name.clone()), ..CallOptions::default() };
        let request = |attempt: Attempt| Request::Explain {
            name: name.clone(),
            timeout_ms: Some(attempt.timeout_ms),
        };
        match self.call(options, request).await?.1.into_parts() {
            (Reply::Explanation(explanation), extras) => Ok((explanation, extras.typed)),
            _ => Err(DescribeError::Unexpected),
        }
    }

    /// Returns what a change of the members would do, without doing it. Without changes, the plan
    /// shows the transfers that remain, or a better layout if there is one.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn plan_change(
        &self,
        changes: Vec<ClusterChange>,
    ) -> Result<PlannedChange, DescribeError> {
        self.plan_resize(changes, None).await
    }

    /// Like [`plan_change`](Self::plan_change), and with `replication` the plan also changes N. That needs
    /// format 5. Pass the same number to [`commit_resize`](Self::commit_resize).
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn plan_resize(
        &self,
        changes: Vec<ClusterChange>,
        replication: Option<Replication>,
    ) -> Result<PlannedChange, DescribeError> {
        check_changes(&changes)?;
        let request =
            |_| Request::PlanChange { changes: changes.clone() }.for_replication(replication);
        match self.call(CallOptions::default(), request).await? {
            (planned_by, Reply::Plan(view)) => Ok(PlannedChange { changes, view, planned_by }),
            _ => Err(DescribeError::Unexpected),
        }
    }

    /// Carries out a plan. The request goes to the node that made the plan, because another node
    /// may see a slightly different cluster. Returns once the change is decided, which is before
    /// the data has moved. The client never repeats it after an attempt that may have taken effect.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn commit_change(&self, planned: &PlannedChange) -> Result<PlanView, ChangeError> {
        self.commit_resize(planned, None).await
    }

    /// Like [`commit_change`](Self::commit_change), for a plan of [`plan_resize`](Self::plan_resize).
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn commit_resize(
        &self,
        planned: &PlannedChange,
        replication: Option<Replication>,
    ) -> Result<PlanView, ChangeError> {
        let PlannedChange { changes, view, planned_by } = planned;
        let request = Request::CommitChange { changes: changes.clone(), plan: view.plan };
        match self.change(request.for_replication(replication), Some(*planned_by)).await? {
            Reply::Plan(view) => Ok(view),
            _ => Err(unexpected().into()),
        }
    }

    /// Cancels all transfers that are not decided, and returns how many those were.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn cancel_moves(&self) -> Result<u32, ChangeError> {
        match self.change(Request::CancelMoves, None).await? {
            Reply::Cancelled { moves } => Ok(moves),
            _ => Err(unexpected().into()),
        }
    }

    /// Gives up nodes that are gone for good and hold the majority of a replica set. Without
    /// `commit`, it only returns what that would do. Like a commit, it is never repeated after an
    /// attempt that may have taken effect.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn force_moves(
        &self,
        given_up: Vec<String>,
        commit: bool,
    ) -> Result<PlanView, ChangeError> {
        self.force_resize(given_up, None, commit).await
    }

    /// Like [`force_moves`](Self::force_moves), and with `replication` also changes N.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn force_resize(
        &self,
        given_up: Vec<String>,
        replication: Option<Replication>,
        commit: bool,
    ) -> Result<PlanView, ChangeError> {
        let request = Request::ForceMoves { given_up, commit }.for_replication(replication);
        match self.change(request, None).await? {
            Reply::Plan(view) => Ok(view),
            _ => Err(unexpected().into()),
        }
    }

    /// Returns the transfers in progress, as the answering node knows them.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn transfers(&self) -> Result<TransfersView, DescribeError> {
        self.transfers_of(None).await
    }

    /// Returns the transfers in progress as `node` knows them, and the data that it still holds
    /// for partitions that it no longer owns.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn transfers_at(&self, node: NodeId) -> Result<TransfersView, DescribeError> {
        self.transfers_of(Some(node)).await
    }

    async fn transfers_of(&self, only: Option<NodeId>) -> Result<TransfersView, DescribeError> {
        match self.describe(Request::Transfers, only).await? {
            Reply::Transfers(view) => Ok(view),
            _ => Err(DescribeError::Unexpected),
        }
    }

    /// Returns the state of the whole cluster as one node judges it: the JSON document of
    /// `GET /v1/overview`. `None` unless a connected node runs a release later than 0.1.0.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn overview(&self) -> Result<Option<String>, DescribeError> {
        match self.describe_cluster(Request::Overview, Format(2)).await? {
            Some(Reply::Overview(json)) => Ok(Some(json)),
            Some(_) => Err(DescribeError::Unexpected),
            None => Ok(None),
        }
    }

    /// Returns the cluster's recent slow and failed requests, and its most notable keys: the JSON document of
    /// `GET /v1/activity`. `None` if all connected nodes run a release before 0.1.5.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn activity(&self) -> Result<Option<String>, DescribeError> {
        match self.describe_cluster(Request::Activity, dynamo_messages::ACTIVITY_FROM).await? {
            Some(Reply::Activity(json)) => Ok(Some(json)),
            Some(_) => Err(DescribeError::Unexpected),
            None => Ok(None),
        }
    }

    /// Asks the connected nodes that know the format, until one answers. `None` if there is no such node.
    /// The newest nodes go first, because an older one omits the findings and figures that it does not know.
    async fn describe_cluster(
        &self,
        request: Request,
        format: Format,
    ) -> Result<Option<Reply>, DescribeError> {
        let connections = &self.inner.connections;
        let with_format = |node| Some((node, connections.link(node)?.format));
        let connected = self.connected_nodes().into_iter().filter_map(with_format);
        // An older node would close the link on a request that it does not know.
        let mut able: Vec<_> = connected.filter(|(_, known)| *known >= format).collect();
        // A seed may be a removed node that still runs. It sees all members as down.
        able.sort_by_key(|&(node, known)| {
            (!self.inner.cluster.is_member(node), std::cmp::Reverse(known))
        });
        let mut outcome = Ok(None);
        for ((node, _), _) in able.into_iter().zip(0..self.inner.attempts_max) {
            match self.describe(request.clone(), Some(node)).await {
                Ok(reply) => return Ok(Some(reply)),
                // The first node is the best informed, so its error is the one to report.
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }

    /// Returns the nodes to which a connection is open now.
    #[must_use]
    pub fn connected_nodes(&self) -> Vec<NodeId> {
        self.inner.connections.candidates().into_iter().map(|c| c.node).collect()
    }

    /// Closes the connections of all clones; requests in flight fail. Waits a few round trips for
    /// QUIC to drain the connections. A caller in a hurry may drop the future after a few
    /// milliseconds.
    pub async fn close(self) {
        // Upkeep would reconnect.
        if let Some(upkeep) = &self.inner.upkeep {
            upkeep.abort();
        }
        self.inner.endpoint.shutdown().await;
    }

    /// Sends a request that must not take effect twice.
    async fn change(&self, request: Request, only: Option<NodeId>) -> Result<Reply, Failed> {
        let options = CallOptions { only, changes: true, once: true, ..CallOptions::default() };
        let (_, reply) = self.call(options, |_| request.clone()).await?;
        Ok(reply)
    }

    async fn describe(
        &self,
        request: Request,
        only: Option<NodeId>,
    ) -> Result<Reply, DescribeError> {
        let options = CallOptions { only, ..CallOptions::default() };
        let (_, reply) = self.call(options, |_| request.clone()).await?;
        Ok(reply)
    }
}

fn name(bucket: &Bucket, key: &Key) -> ObjectName {
    ObjectName { bucket: bucket.clone(), key: key.clone() }
}

/// Refuses a request that a node's decoder would reject, which would close the link.
fn check_changes(changes: &[ClusterChange]) -> Result<(), Failed> {
    if changes.len() <= CHANGES_MAX {
        return Ok(());
    }
    Err(invalid(Invalid::Change, format!("at most {CHANGES_MAX} changes can be made at once")))
}

/// Connects to a seed and fetches the members and the partition table.
async fn bootstrap(upkeep: &Upkeep, deadline: Instant) -> Result<Informant, ConnectError> {
    let mut failures = SeedFailures::default();
    let dialled = timeout_at(deadline, upkeep.dial_seeds(&mut failures)).await;
    if dialled != Ok(true) {
        // A name lookup may have taken all the time.
        let tried = if dialled.is_ok() { failures.tried } else { upkeep.seeds.len() };
        return Err(ConnectError::Unreachable { tried, last: failures.most_telling });
    }
    while clock::now() < deadline {
        // The endpoint reports the connection a moment after the dial has returned.
        let connected = upkeep.connections.connected.notified();
        if let Ok(Some(informant)) = timeout_at(deadline, upkeep.refresh()).await {
            return Ok(informant);
        }
        let soon = clock::now() + ASK_AGAIN_INTERVAL;
        let _in_time = timeout_at(soon.min(deadline), connected).await;
    }
    Err(ConnectError::NoTable)
}

/// The failure of an attempt whose reply does not fit the request.
pub(crate) fn unexpected() -> Failed {
    let mut failed = Failed::none_yet();
    failed.add(AttemptError::Unexpected);
    failed
}

/// The failure of a request that the client refuses in place of the node.
pub(crate) fn invalid(reason: Invalid, detail: String) -> Failed {
    refused(Failure::Invalid { reason, detail })
}

/// Like [`invalid`], with the failure that the node would report.
pub(crate) fn refused(failure: Failure) -> Failed {
    let mut failed = Failed::none_yet();
    failed.add(AttemptError::Refused(failure));
    failed
}

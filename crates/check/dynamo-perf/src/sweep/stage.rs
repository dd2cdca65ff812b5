//! The sweep's cluster, and the largest values in each state.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_chaos::calls::object;
use dynamo_chaos::clock::{POLL_INTERVAL, now, pause};
use dynamo_chaos::cluster::{Cluster, NodeProgram, SERVE_REDIS};
use dynamo_chaos::http::{Change, HttpClient, Query};
use dynamo_checker::history::HostIndex;
use dynamo_terms::{ELEMENTS_MAX, INDEXES_MAX};
use dynamo_testbed::redis::{Cmd, Connection, Value as Reply, command};
use dynamo_transport::{EndpointConfig, HelloConfig, Limits};
use dynamo_types::limits::{COMMIT_BYTES_MAX, SNAPSHOT_BYTES_MAX, TRANSACTION_KEYS_MAX};
use dynamo_types::{Bucket, Format, ObjectName};
use serde_json::json;

use super::cases::{Case, Value};
use super::options::{State, SweepOptions};

/// The node that gets the requests of all trials.
pub(super) const FIRST: HostIndex = HostIndex(0);
/// The default of `dynamo-node init`.
const PARTITIONS: u32 = 1024;
/// The default limits on a value and on a collection.
const VALUE_BYTES_MAX: usize = 1 << 20;
const COLLECTION_BYTES_MAX: usize = 4 << 20;
/// With its envelope, such a value stays below the 64 KiB from which buffers are counted.
const SMALL_BYTES: usize = 60 << 10;
/// The default of `limits.bytes_in_flight_max`.
const IN_FLIGHT_BYTES: usize = 256 << 20;
/// With one more sibling of the largest size, an object would be too large.
const SIBLINGS: usize = 16;
/// The members that a request names: with a score or a value each, they fill a Redis request.
const NAMED_MAX: usize = 60_000;
/// Twenty full pages of a listing.
const LISTED_KEYS: usize = 20_000;
/// The members of one command that fills a value.
const FILLED_AT_ONCE: usize = 20_000;
/// The filling of a value after a crowd has left takes a few seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// Running nodes whose values are in one state.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) http: HttpClient,
    pub(super) options: SweepOptions,
    state: State,
    pub(super) shrink: usize,
    /// Makes the keys new, when the shares that a deleted hash keeps would leave no room to fill it again.
    generation: usize,
    /// Whether the deleted hash is known to have its shares still.
    deleted_at: Option<tokio::time::Instant>,
    /// The cursor of all trials that read a feed.
    cursor: Option<String>,
}

/// The key of a trial, and the largest arguments for it.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) name: ObjectName,
    /// The database of Redis clients.
    pub(super) database: u32,
    pub(super) value: Bytes,
    pub(super) members: Vec<Bytes>,
    /// For a case that reads a feed: a cursor after which all keys of the bucket have changed.
    pub(super) cursor: Option<String>,
}

impl Target {
    pub(super) fn new(name: ObjectName, value_bytes: usize, members: usize) -> Self {
        let members = (0..members).map(|number| member(number).into()).collect();
        Self { name, database: 0, value: vec![b'v'; value_bytes].into(), members, cursor: None }
    }

    /// The objects of a group: one for each member, below the target's key.
    pub(super) fn group(&self) -> impl Iterator<Item = ObjectName> {
        let ObjectName { bucket, key } = &self.name;
        let name =
            move |it: &Bytes| object(bucket.as_str(), format!("{key}/{}", it.escape_ascii()));
        self.members.iter().map(name)
    }

    /// If the target's value in each key fills a snapshot, then this part of it fills a commit.
    pub(super) fn committed_value(&self) -> Bytes {
        self.value.slice(..self.value.len() / (SNAPSHOT_BYTES_MAX / COMMIT_BYTES_MAX))
    }
}

/// A JSON object of at most this size, which has an array of distinct strings for each index.
fn indexed_value(bytes: usize) -> Bytes {
    let width = (bytes / INDEXES_MAX / ELEMENTS_MAX).saturating_sub(4);
    let strings = Vec::from_iter((0..ELEMENTS_MAX).map(|number| format!("{number:.<width$}")));
    let arrays = (0..INDEXES_MAX).map(|number| (number.to_string(), json!(strings)));
    serde_json::Value::from_iter(arrays).to_string().into()
}

/// Three characters, so that a collection has as many members as its limit allows. The first is "000".
pub(super) fn member(number: usize) -> Vec<u8> {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    [62 * 62, 62, 1].map(|unit| DIGITS[number / unit % 62]).to_vec()
}

impl Stage {
    pub(super) async fn start(
        options: &SweepOptions,
        state: State,
        directory: &Path,
    ) -> Result<Self> {
        let shrink = usize::from(options.shrink);
        let small_cache = (state == State::Uncached)
            .then(|| format!("storage.collection_cache_bytes={}", (1 << 20) / shrink));
        let small_budget = (shrink > 1)
            .then(|| format!("limits.bytes_in_flight_max={}", IN_FLIGHT_BYTES / shrink));
        let settings = small_cache.iter().chain(&small_budget).map(String::as_str);
        let program = NodeProgram::new(options.binaries.join("dynamo-node"))
            .with_fixed_sizes()
            .with_settings([SERVE_REDIS, "threads=1"].into_iter().chain(settings));
        let nodes = if state == State::Versions { 3 } else { options.nodes };
        let mut cluster = Cluster::create_direct(&program, directory, (nodes, nodes), PARTITIONS)?;
        if let Some(path) = &options.counted_node {
            let counted = NodeProgram { path: path.clone(), ..program };
            cluster.members().into_iter().for_each(|node| cluster.set_program(node, &counted));
        }
        cluster.start(&cluster.members()).await?;
        let (http, generation, deleted_at, cursor) = Default::default();
        let options = options.clone();
        let stage = Self { cluster, http, options, state, shrink, generation, deleted_at, cursor };
        stage.write(&super::probe::name(), Some("small".into())).await?;
        Ok(stage)
    }

    pub(super) fn http_address(&self) -> Result<SocketAddr> {
        self.cluster.address(FIRST)
    }

    pub(super) fn redis_address(&self, node: HostIndex) -> Result<SocketAddr> {
        self.cluster.redis().get(node).context("the node serves no Redis clients")
    }

    pub(super) async fn redis(&self, node: HostIndex, database: u32) -> Result<Connection> {
        let mut connection = Connection::open(self.redis_address(node)?, PATIENCE).await?;
        connection.call(command(("SELECT", database))).await?.extract_error()?;
        Ok(connection)
    }

    fn target(&self, number: usize, value: Option<Value>) -> Result<Target> {
        let database = match (value, self.state) {
            (Some(Value::ManyKeys), _) => 1,
            (_, State::Linearizable) => 100,
            _ => 0,
        };
        let typed = Bucket::of_redis_database(database).context("no such database")?;
        let bucket = match value {
            None => "other",
            Some(Value::Object | Value::SmallObject) if self.state == State::Linearizable => {
                ":objects"
            }
            Some(Value::Object | Value::SmallObject) => "objects",
            Some(Value::Group | Value::LargeGroup) => ":+groups",
            Some(Value::Indexed) if self.state == State::Linearizable => ":indexed",
            Some(Value::Indexed) => "indexed",
            Some(_) => typed.as_str(),
        };
        let key = match value {
            Some(_) if self.state == State::Versions => format!("k{number}"),
            Some(value) => format!("{value:?}{}", self.generation),
            None => "none".to_owned(),
        };
        if let Some(group) = value.filter(|it| it.is_group()) {
            return Ok(Target::new(object(bucket, key), self.size_of(group), TRANSACTION_KEYS_MAX));
        }
        if value == Some(Value::Indexed) {
            let value = indexed_value(self.size_of(Value::Indexed));
            return Ok(Target { value, ..Target::new(object(bucket, key), 0, 1) });
        }
        let named = self.size_of(value.unwrap_or(Value::Set)).min(NAMED_MAX / self.shrink);
        let value_bytes = self.size_of(value.filter(|it| it.is_small()).unwrap_or(Value::Object));
        Ok(Target { database, ..Target::new(object(bucket, key), value_bytes, named) })
    }

    /// The members of the largest value, or its bytes. Some room stays for the additions of a split.
    fn size_of(&self, value: Value) -> usize {
        let limit =
            if self.state == State::Linearizable { VALUE_BYTES_MAX } else { COLLECTION_BYTES_MAX };
        let room = limit / self.shrink - 100;
        match value {
            Value::Object | Value::String | Value::LargeGroup | Value::Indexed => {
                VALUE_BYTES_MAX / self.shrink
            }
            Value::Group => SNAPSHOT_BYTES_MAX / TRANSACTION_KEYS_MAX / self.shrink,
            Value::SmallObject | Value::SmallString => SMALL_BYTES / self.shrink,
            Value::ManyKeys => LISTED_KEYS / self.shrink,
            Value::Set => room / (3 + 16),
            Value::SortedSet => room / (3 + 8 + 16),
            Value::Hash if self.state == State::Uncached => room / (3 + 1 + 16),
            Value::Hash => room / (3 + 32),
        }
    }

    /// Brings the value of a case into the stage's state, whatever earlier trials have done to it.
    pub(super) async fn prepare(&mut self, number: usize, case: &Case) -> Result<Target> {
        let mut target = self.target(number, case.value)?;
        match (case.value, self.state) {
            (None, _) | (_, State::Versions) => {}
            (Some(Value::Object), State::Linearizable) | (Some(Value::SmallObject), _) => {
                self.fill_object(&target, 1).await?;
            }
            (Some(Value::Group | Value::LargeGroup), _) => {
                for name in target.group() {
                    self.write(&name, Some(target.value.clone())).await?;
                }
            }
            (Some(Value::Indexed), _) => self.fill_indexes(&target).await?,
            (Some(Value::ManyKeys), _) => self.fill_database(&target).await?,
            (Some(Value::Object), _) => self.fill_object(&target, SIBLINGS).await?,
            (Some(value), State::Deleted) => {
                // The shares are forgotten once the delete has settled, which takes over a minute.
                let mut redis = self.redis(FIRST, target.database).await?;
                let key = target.name.key.as_bytes();
                let is_absent = redis.call(command(("EXISTS", &key[..]))).await? == Reply::Int(0);
                if !is_absent
                    || self.deleted_at.is_none_or(|at| now() - at > Duration::from_secs(45))
                {
                    redis.call(command(("DEL", &key[..]))).await?;
                    self.generation += 1;
                    target = self.target(number, case.value)?;
                    self.fill(value, &target).await?;
                    let key = target.name.key.as_bytes();
                    redis.call(command(("DEL", &key[..]))).await?.extract_error()?;
                    self.deleted_at = Some(now());
                }
            }
            (Some(value), _) => self.fill(value, &target).await?,
        }
        if case.follows() {
            if self.cursor.is_none() {
                self.cursor = Some(self.fill_feed(&target).await?);
            }
            target.cursor.clone_from(&self.cursor);
        }
        Ok(target)
    }

    /// Gives the target's bucket the most indexes, and stores the target's value.
    async fn fill_indexes(&self, target: &Target) -> Result<()> {
        let (address, bucket) = (self.http_address()?, &target.name.bucket);
        for number in 0..INDEXES_MAX {
            let (name, field) = (number.to_string(), format!("{number}[]"));
            let create = async || self.http.create_index(address, bucket, &name, &field).await;
            self.cluster.retry(now() + PATIENCE, POLL_INTERVAL, create).await?;
        }
        self.fill_object(target, 1).await
    }

    /// Turns on the feed of the target's bucket, and changes all its keys. Returns a cursor from before that.
    async fn fill_feed(&self, target: &Target) -> Result<String> {
        let (address, bucket) = (self.http_address()?, &target.name.bucket);
        self.http.put_bucket(address, bucket, json!({ "changes_ms": 86_400_000 })).await?;
        let until = now() + PATIENCE;
        let ask = async || self.http.feed_cursor(address, bucket.as_str()).await;
        let cursor = self.cluster.retry(until, POLL_INTERVAL, ask).await?;
        let mut redis = self.redis(FIRST, target.database).await?;
        let entries = Vec::from_iter(target.members.iter().map(|key| (&key[..], 2)));
        while let Err(error) = redis.call(command(("MSET", &entries))).await?.extract_error() {
            ensure!(now() < until, "cannot change the keys of {bucket}: {error}");
        }
        Ok(cursor)
    }

    /// Makes a typed value as large as it may be. A node that is still busy may refuse some commands.
    async fn fill(&self, value: Value, target: &Target) -> Result<()> {
        let (key, size) = (&target.name.key.as_bytes()[..], self.size_of(value));
        let length = match value {
            Value::Set => "SCARD",
            Value::Hash => "HLEN",
            Value::SortedSet => "ZCARD",
            _ => "STRLEN",
        };
        let (mut redis, until) = (self.redis(FIRST, target.database).await?, now() + PATIENCE);
        loop {
            let found = redis.call(command((length, key))).await?;
            if found == Reply::Int(size.try_into()?) {
                return Ok(());
            }
            ensure!(now() < until, "cannot fill the {value:?} to {size}: {length} says {found:?}");
            // A deleted hash would keep its shares, and soon refuse new counters.
            if !matches!(found, Reply::Int(length) if length <= size.try_into()?) {
                redis.call(command(("DEL", key))).await?;
            }
            for first in (0..size).step_by(FILLED_AT_ONCE) {
                let members = (first..size.min(first + FILLED_AT_ONCE)).map(member);
                let commands: Vec<Cmd> = match value {
                    Value::Set => vec![command(("SADD", key, Vec::from_iter(members)))],
                    // Each update decodes the whole value there, and would add only 256 counters.
                    Value::Hash if self.state == State::Uncached => {
                        vec![command(("HSET", key, Vec::from_iter(members.map(|it| (it, 1)))))]
                    }
                    Value::Hash => {
                        members.map(|field| command(("HINCRBY", key, field, 1))).collect()
                    }
                    Value::SortedSet => {
                        let scored =
                            members.zip(first..).map(|(name, number)| (number % 1000, name));
                        vec![command(("ZADD", key, Vec::from_iter(scored)))]
                    }
                    _ if first > 0 => break,
                    _ => vec![command(("SET", key, &target.value[..]))],
                };
                redis.pipeline(&commands).await?;
            }
        }
    }

    /// Makes a key of each of the target's members.
    async fn fill_database(&self, target: &Target) -> Result<()> {
        let (mut redis, until) = (self.redis(FIRST, target.database).await?, now() + PATIENCE);
        let entries = Vec::from_iter(target.members.iter().map(|key| (&key[..], 1)));
        loop {
            let found = redis.call(command("DBSIZE")).await?;
            if found == Reply::Int(entries.len().try_into()?) {
                return Ok(());
            }
            ensure!(now() < until, "cannot fill the database: DBSIZE says {found:?}");
            redis.call(command(("MSET", &entries))).await?;
        }
    }

    async fn fill_object(&self, target: &Target, siblings: usize) -> Result<()> {
        let (address, until) = (self.http_address()?, now() + PATIENCE);
        loop {
            let get = async || self.http.must_get(address, &target.name, Query::default()).await;
            let found = self.cluster.retry(until, POLL_INTERVAL, get).await?.0.len();
            if found >= siblings {
                return Ok(());
            }
            for _ in found..siblings {
                self.write(&target.name, Some(target.value.clone())).await?;
            }
        }
    }

    /// Puts a value, or deletes the key.
    async fn write(&self, name: &ObjectName, value: Option<Bytes>) -> Result<()> {
        let (address, change) = (self.http_address()?, Change::new(name, value));
        let store = async || self.http.must_store(address, &change).await;
        self.cluster.retry(now() + PATIENCE, POLL_INTERVAL, store).await.map(drop)
    }

    /// Gives each case a key of its own, which the first node and the others have changed apart. `first` is
    /// the number of the first case.
    pub(super) async fn make_versions(&mut self, first: usize, cases: &[&Case]) -> Result<()> {
        let mut keys = Vec::new();
        for (number, case) in (first..).zip(cases) {
            let (value, target) =
                (case.value.context("no value")?, self.target(number, case.value)?);
            self.fill(value, &target).await?;
            keys.push(target.name.key);
        }
        let nodes = self.cluster.members();
        for (side, lifetime) in [(&nodes[1..], 100_000), (&nodes[..1], 200_000)] {
            self.cluster.kill(&nodes)?;
            self.cluster.start(side).await?;
            let (mut redis, until) = (self.redis(side[0], 0).await?, now() + 2 * PATIENCE);
            for key in &keys {
                let expire = || command(("EXPIRE", &key.as_bytes()[..], lifetime));
                while redis.call(expire()).await? != Reply::Int(1) {
                    ensure!(now() < until, "{side:?} do not change {key} alone");
                    pause().await;
                }
            }
        }
        self.restart().await
    }

    /// Starts all nodes anew.
    pub(super) async fn restart(&mut self) -> Result<()> {
        (self.generation, self.deleted_at) = (self.generation + 1, None);
        self.cluster.kill(&self.cluster.members())?;
        self.cluster.start(&self.cluster.members()).await?;
        // A write shows that the nodes serve. Another one of the probe's key would give that key siblings.
        self.write(&object("probe", "started"), None).await
    }

    pub(super) fn native_config(&self) -> Result<EndpointConfig> {
        let client = self.cluster.client_config()?;
        let hello = HelloConfig {
            version_min: Format::FIRST.0,
            version_max: Format::NEWEST.0,
            fingerprint: Vec::new(),
        };
        let limits = Limits {
            // A client that does not read keeps about one reply, and the node must keep the rest.
            event_bytes_max: Limits::default().frame_bytes_max,
            // The handshakes of a crowd share one thread, so on a slow machine all of them take seconds.
            handshake_timeout: PATIENCE,
            ..Limits::default()
        };
        let listen = SocketAddr::new(self.cluster.advertised(FIRST).ip(), 0);
        Ok(EndpointConfig { listen, identity: client.identity, trust: client.trust, hello, limits })
    }
}

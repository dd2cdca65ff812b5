//! The sweep's cluster, and the largest values in each state.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use dynamo_chaos::clock::{now, pause};
use dynamo_chaos::cluster::SERVE_REDIS;
use dynamo_chaos::http::{Answer, Change, HttpClient};
use dynamo_testbed::redis::{Cmd, Connection, Value as Reply, command};
use dynamo_testbed::{Cluster, NodeProgram};
use dynamo_transport::{EndpointConfig, HelloConfig, Limits};
use dynamo_types::{Bucket, Format, Key, ObjectName};
use serde_json::json;

use super::cases::{Case, Value};
use super::options::{State, SweepOptions};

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
/// A start, or the filling of a value after a crowd has left, takes a few seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// Running nodes whose values are in one state. All requests go to the first node.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) http: HttpClient,
    pub(super) state: State,
    pub(super) shrink: usize,
    pub(super) connections: usize,
    pub(super) counts_heap: bool,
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
    pub(super) shrink: usize,
}

impl Target {
    pub(super) fn new(
        bucket: &str,
        key: &str,
        (value_bytes, members): (usize, usize),
        shrink: usize,
    ) -> Result<Self> {
        let name = ObjectName {
            bucket: Bucket::parse(bucket.to_owned())?,
            key: Key::new(key.to_owned())?,
        };
        let members = (0..members).map(|number| member(number).into()).collect();
        Ok(Self {
            name,
            database: 0,
            value: vec![b'v'; value_bytes].into(),
            members,
            cursor: None,
            shrink,
        })
    }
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
        let mut cluster =
            Cluster::create(&program, directory, nodes.into(), &format!("--replication {nodes}"))?;
        cluster.turn_on_ready_files()?;
        if let Some(path) = &options.counted_node {
            cluster.numbers().for_each(|number| cluster.program_mut(number).path.clone_from(path));
        }
        let (http, counts_heap) = (HttpClient::default(), options.counted_node.is_some());
        let connections = options.connections.into();
        let mut stage = Self {
            cluster,
            http,
            state,
            shrink,
            connections,
            counts_heap,
            generation: 0,
            deleted_at: None,
            cursor: None,
        };
        stage.launch(stage.cluster.numbers()).await?;
        stage.put(&super::probe::name(), "small".into()).await?;
        Ok(stage)
    }

    async fn launch(&mut self, numbers: impl Iterator<Item = usize> + Clone) -> Result<()> {
        numbers.clone().try_for_each(|number| self.cluster.launch(number))?;
        let until = now() + PATIENCE;
        for number in numbers {
            while self.cluster.listening(number)?.is_none() {
                self.cluster.check_running()?;
                ensure!(now() < until, "node {number} does not listen");
                pause().await;
            }
        }
        Ok(())
    }

    pub(super) fn nodes(&self) -> usize {
        self.cluster.numbers().count()
    }

    pub(super) fn http_address(&self) -> SocketAddr {
        self.cluster.http(1)
    }

    pub(super) fn redis_address(&self, number: usize) -> Result<SocketAddr> {
        self.cluster
            .listening(number)?
            .and_then(|it| it.redis)
            .context("the node serves no Redis clients")
    }

    fn database(&self) -> u32 {
        if self.state == State::Linearizable { 100 } else { 0 }
    }

    pub(super) async fn redis(&self) -> Result<Connection> {
        self.redis_at(1).await
    }

    async fn redis_at(&self, number: usize) -> Result<Connection> {
        let mut connection = Connection::open(self.redis_address(number)?, PATIENCE).await?;
        connection.call(command(("SELECT", self.database()))).await?.extract_error()?;
        Ok(connection)
    }

    fn target(&self, number: usize, value: Option<Value>) -> Result<Target> {
        let database = if value == Some(Value::ManyKeys) { 1 } else { self.database() };
        let typed = Bucket::of_redis_database(database).context("no such database")?;
        let bucket = match value {
            None => "other",
            Some(Value::Object | Value::SmallObject) if self.state == State::Linearizable => {
                ":objects"
            }
            Some(Value::Object | Value::SmallObject) => "objects",
            Some(_) => typed.as_str(),
        };
        let key = match value {
            Some(_) if self.state == State::Versions => format!("k{number}"),
            Some(value) => format!("{value:?}{}", self.generation),
            None => "none".to_owned(),
        };
        let named = self.size_of(value.unwrap_or(Value::Set)).min(NAMED_MAX / self.shrink);
        let value_bytes = self.size_of(value.filter(|it| it.is_small()).unwrap_or(Value::Object));
        Ok(Target { database, ..Target::new(bucket, &key, (value_bytes, named), self.shrink)? })
    }

    /// The members of the largest value, or its bytes. Some room stays for the additions of a split.
    fn size_of(&self, value: Value) -> usize {
        let limit =
            if self.state == State::Linearizable { VALUE_BYTES_MAX } else { COLLECTION_BYTES_MAX };
        let room = limit / self.shrink - 100;
        match value {
            Value::Object | Value::String => VALUE_BYTES_MAX / self.shrink,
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
            (Some(Value::ManyKeys), _) => self.fill_database(&target).await?,
            (Some(Value::Object), _) => self.fill_object(&target, SIBLINGS).await?,
            (Some(value), State::Deleted) => {
                // The shares are forgotten once the delete has settled, which takes over a minute.
                let mut redis = self.redis().await?;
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

    /// Turns on the feed of the target's bucket, and changes all its keys. Returns a cursor from before that.
    async fn fill_feed(&self, target: &Target) -> Result<String> {
        let (address, bucket) = (self.http_address(), &target.name.bucket);
        self.http.put_bucket(address, bucket, json!({ "changes_ms": 86_400_000 })).await?;
        let until = now() + PATIENCE;
        let cursor = loop {
            match self.http.feed_cursor(address, bucket.as_str()).await {
                Ok(cursor) => break cursor,
                Err(error) => ensure!(now() < until, "cannot get a cursor for {bucket}: {error:#}"),
            }
            pause().await;
        };
        let mut redis = self.redis().await?;
        redis.call(command(("SELECT", target.database))).await?.extract_error()?;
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
        let (mut redis, until) = (self.redis().await?, now() + PATIENCE);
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
        let (mut redis, until) = (self.redis().await?, now() + PATIENCE);
        redis.call(command(("SELECT", target.database))).await?.extract_error()?;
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

    async fn fill_object(&self, target: &Target, wanted: usize) -> Result<()> {
        let until = now() + PATIENCE;
        loop {
            let found = self
                .http
                .get(self.http_address(), &target.name, dynamo_chaos::http::Query::default())
                .await;
            match found {
                Ok(Answer::Object(values, _)) if values.len() >= wanted => return Ok(()),
                Ok(Answer::Object(values, _)) => {
                    for _ in values.len()..wanted {
                        self.put(&target.name, target.value.clone()).await?;
                    }
                }
                other => {
                    ensure!(now() < until, "cannot read {}: {other:?}", target.name);
                    pause().await;
                }
            }
        }
    }

    async fn put(&self, name: &ObjectName, value: Bytes) -> Result<()> {
        self.change(name, Some(value)).await
    }

    /// Puts a value, or deletes the key.
    async fn change(&self, name: &ObjectName, value: Option<Bytes>) -> Result<()> {
        let (put, until) = (Change::new(name, value), now() + PATIENCE);
        loop {
            match self.http.change(self.http_address(), &put).await {
                Ok(Answer::Stored(..)) => return Ok(()),
                other if now() >= until => bail!("cannot put {name}: {other:?}"),
                _ => pause().await,
            }
        }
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
        for (side, lifetime) in [(2..=3, 100_000), (1..=1, 200_000)] {
            self.cluster.kill(1..=3)?;
            self.launch(side.clone()).await?;
            let (mut redis, until) = (self.redis_at(*side.start()).await?, now() + PATIENCE);
            for key in &keys {
                let expire = || command(("EXPIRE", &key.as_bytes()[..], lifetime));
                while redis.call(expire()).await? != Reply::Int(1) {
                    ensure!(now() < until + PATIENCE, "nodes {side:?} do not change {key} alone");
                    pause().await;
                }
            }
        }
        self.restart().await
    }

    /// Starts all nodes anew.
    pub(super) async fn restart(&mut self) -> Result<()> {
        (self.generation, self.deleted_at) = (self.generation + 1, None);
        self.cluster.kill(self.cluster.numbers())?;
        self.launch(self.cluster.numbers()).await?;
        // A write shows that the nodes serve. Another one of the probe's key would give that key siblings.
        let name = ObjectName { key: Key::new("started")?, ..super::probe::name() };
        self.change(&name, None).await
    }

    pub(super) fn native_config(&self) -> Result<EndpointConfig> {
        let client = dynamo_testbed::client_config(self.cluster.directory(), [])?;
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
        let listen = SocketAddr::new(self.cluster.quic(1).ip(), 0);
        Ok(EndpointConfig { listen, identity: client.identity, trust: client.trust, hello, limits })
    }
}

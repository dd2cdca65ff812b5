//! A Cassandra client that sends prepared statements at `QUORUM`, with token-aware routing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_bench::workload::key_of;
use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use scylla::client::execution_profile::{ExecutionProfile, ExecutionProfileBuilder};
use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use scylla::errors::{DbError, ExecutionError, RequestAttemptError};
use scylla::policies::load_balancing::{
    DefaultPolicy, NodeIdentifier, SingleTargetLoadBalancingPolicy,
};
use scylla::policies::speculative_execution::SimpleSpeculativeExecutionPolicy;
use scylla::policies::timestamp_generator::MonotonicTimestampGenerator;
use scylla::statement::Consistency;
use scylla::statement::prepared::PreparedStatement;

use super::{Outcome, Store};

/// The values are random bytes, so compression would only cost time.
const SCHEMA: [&str; 2] = [
    "CREATE KEYSPACE IF NOT EXISTS bench \
     WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3}",
    "CREATE TABLE IF NOT EXISTS bench.records (key blob PRIMARY KEY, value blob) \
     WITH compression = {'enabled': false}",
];
const PUT: &str = "INSERT INTO bench.records (key, value) VALUES (?, ?)";
const GET: &str = "SELECT value FROM bench.records WHERE key = ?";
const SCAN: &str = "SELECT key, value FROM bench.records WHERE token(key) > ? AND token(key) <= ?";
/// Bounds the values in the pages that a scan requests concurrently. `dynamo export` has the same bound.
const SCAN_BYTES_MAX: u32 = 16 << 20;

/// Clones share their connections.
#[derive(Debug, Clone)]
pub(crate) struct Cql {
    session: Arc<Session>,
    put: Arc<PreparedStatement>,
    get: Arc<PreparedStatement>,
}

impl Cql {
    /// Connects, and creates the table if necessary. Fails if a node has not joined the cluster yet.
    pub(crate) async fn connect(addresses: &[SocketAddr]) -> Result<Self> {
        let builder = SessionBuilder::new()
            .known_nodes_addr(addresses)
            .default_execution_profile_handle(profile().build().into_handle())
            // With client timestamps, a delayed duplicate of a put cannot overwrite a later put.
            .timestamp_generator(Arc::new(MonotonicTimestampGenerator::new()));
        let session = Box::pin(builder.build()).await?;
        let joined = session.get_cluster_state().get_nodes_info().len();
        ensure!(joined == addresses.len(), "only {joined} node(s) have joined the cluster");
        for statement in SCHEMA {
            let created = Box::pin(session.query_unpaged(statement, ())).await;
            created.context("cannot create the schema")?;
        }
        let prepare = async |text: &str| {
            let mut statement = session.prepare(text).await?;
            ensure!(statement.is_token_aware(), "the driver cannot route `{text}` by token");
            statement.set_is_idempotent(true);
            statement.set_use_cached_result_metadata(true);
            Ok(Arc::new(statement))
        };
        let (put, get) = (prepare(PUT).await?, prepare(GET).await?);
        Ok(Self { session: Arc::new(session), put, get })
    }

    /// Returns a client that tries a second coordinator after `delay`. Also changes the table, so that
    /// coordinators wait at most that long before they read from another replica.
    pub(crate) async fn speculate_after(&self, delay: Duration) -> Result<Self> {
        // The default is the recent p99 alone, which the preceding rows at full load have inflated.
        let ms = delay.as_millis().max(1);
        let alter = format!("ALTER TABLE bench.records WITH speculative_retry = 'MIN(99p,{ms}ms)'");
        let altered = Box::pin(self.session.query_unpaged(alter, ())).await;
        altered.context("cannot set speculative_retry")?;
        let policy = SimpleSpeculativeExecutionPolicy { max_retry_count: 1, retry_interval: delay };
        Ok(self.with(profile().speculative_execution_policy(Some(Arc::new(policy)))))
    }

    /// Fails unless the driver reaches every node, and every node reaches all replicas.
    pub(crate) async fn check_all_nodes(&self) -> Result<()> {
        for node in self.session.get_cluster_state().get_nodes_info() {
            let only =
                SingleTargetLoadBalancingPolicy::new(NodeIdentifier::Node(node.clone()), None);
            let client =
                self.with(profile().consistency(Consistency::All).load_balancing_policy(only));
            let read = client.read(b"probe").await.map_err(anyhow::Error::from_boxed);
            read.with_context(|| format!("{} cannot read from all replicas", node.address))?;
        }
        Ok(())
    }

    /// Makes the nodes flush the table's memtable every 100 ms from now on. Unlike `nodetool`, this needs no JMX.
    pub(crate) async fn flush_continually(&self) -> Result<()> {
        let alter = "ALTER TABLE bench.records WITH memtable_flush_period_in_ms = 100";
        Box::pin(self.session.query_unpaged(alter, ())).await.map(drop).context("cannot flush")
    }

    /// Visits every key with its value. Each of the `clients` pages through an equal range of tokens.
    pub(crate) async fn scan(
        &self,
        clients: u32,
        value_bytes: u32,
        visit: impl Fn(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut select = self.session.prepare(SCAN).await?;
        select.set_is_idempotent(true);
        select.set_page_size((SCAN_BYTES_MAX / clients / value_bytes).clamp(1, 5000).try_into()?);
        // The first range can exclude `i64::MIN`, because no key has that token.
        let bound = |part: u32| {
            let offset = u128::from(u64::MAX) * u128::from(part) / u128::from(clients);
            i64::MIN.wrapping_add_unsigned(offset as u64)
        };
        let scan_range = async |part| {
            let pages = self.session.execute_iter(select.clone(), (bound(part), bound(part + 1)));
            let mut rows = Box::pin(pages).await?.rows_stream::<(Bytes, Bytes)>()?;
            while let Some((key, value)) = rows.try_next().await? {
                visit(&key, &value)?;
            }
            Ok(())
        };
        try_join_all((0..clients).map(scan_range)).await.map(drop)
    }

    async fn read(&self, key: &[u8]) -> Outcome<Option<usize>> {
        let result = self.session.execute_unpaged(&self.get, (key,)).await;
        let rows = result.map_err(error_kind)?.into_rows_result()?;
        let row = rows.maybe_first_row::<(Option<&[u8]>,)>()?;
        Ok(row.and_then(|(value,)| value).map(<[u8]>::len))
    }

    fn with(&self, profile: ExecutionProfileBuilder) -> Self {
        let handle = profile.build().into_handle();
        let [put, get] = [&self.put, &self.get].map(|statement| {
            let mut statement = PreparedStatement::clone(statement);
            statement.set_execution_profile_handle(Some(handle.clone()));
            Arc::new(statement)
        });
        Self { session: self.session.clone(), put, get }
    }
}

impl Store for Cql {
    async fn put(&self, _: u64, record: u64, value: Bytes) -> Outcome {
        let key = key_of(record);
        let result = self.session.execute_unpaged(&self.put, (&key.as_bytes()[..], &value[..]));
        Ok(result.await.map(drop).map_err(error_kind)?)
    }

    async fn get(&self, _: u64, record: u64) -> Outcome<Option<usize>> {
        self.read(key_of(record).as_bytes()).await
    }
}

fn profile() -> ExecutionProfileBuilder {
    ExecutionProfile::builder()
        .consistency(Consistency::Quorum)
        .load_balancing_policy(DefaultPolicy::builder().token_aware(true).build())
        // The benchmark applies the same timeout to all stores.
        .request_timeout(None)
}

/// Drops the details of common errors, so that they are counted together.
fn error_kind(error: ExecutionError) -> String {
    let ExecutionError::LastAttemptError(RequestAttemptError::DbError(cause, _)) = &error else {
        return error.to_string();
    };
    match cause {
        DbError::ReadTimeout { .. } => "read timeout".to_owned(),
        DbError::WriteTimeout { .. } => "write timeout".to_owned(),
        DbError::Unavailable { .. } => "unavailable".to_owned(),
        DbError::Overloaded => "overloaded".to_owned(),
        _ => cause.to_string(),
    }
}

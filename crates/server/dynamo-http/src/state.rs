//! The state that all HTTP requests share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use dynamo_config::access::{AccessTable, Credential, LastTokenRemoved, Permission};
use dynamo_config::identity_files::ClusterSecret;
use dynamo_config::settings::Settings;
use dynamo_messages::{Reply, Request};
use dynamo_service::clock::Clock;
use dynamo_service::input::{AskError, NodeHandle, NodeStatus};
use dynamo_service::metrics::{NodeSources, Protocol};
use dynamo_service::permissions::Operation;
use dynamo_service::quota::Quota;
use dynamo_service::slices::RoundLimit;
use dynamo_service::sockets::stop_requested;
use dynamo_service::{Door, MemberNames, SharedLimit};
use dynamo_tls::Acceptor;
use dynamo_types::{Limits, NodeId, Replication};
use tokio::sync::watch;

use crate::limits::{BATCHED_GETS_MAX, BATCHED_GETS_PER_ROUND, BATCHED_WRITES_MAX, FOLLOWERS_MAX};
use crate::metrics::HttpMetrics;
use crate::page::LastCensus;
use crate::problem::Problem;
use crate::{audit, deadline};

/// What the HTTP interface knows of the cluster.
#[derive(Debug, Clone)]
pub struct HttpFacts {
    /// This node.
    pub node: NodeId,
    /// The members' names for people.
    pub names: MemberNames,
    /// N, the number of replicas of each key, until the node tells another.
    pub replication: Replication,
    /// Bounds on what clients may put.
    pub limits: Limits,
    /// Turns idempotency keys into request ids, the same ones on all nodes.
    pub secret: ClusterSecret,
}

/// Everything that the HTTP handlers share.
#[derive(Debug)]
pub struct HttpState {
    pub(crate) node: NodeHandle,
    pub(crate) clock: Clock,
    pub(crate) facts: HttpFacts,
    pub(crate) access: AccessTable,
    /// Set before the server runs, if it serves HTTPS.
    pub(crate) tls: OnceLock<Acceptor>,
    pub(crate) door: Door,
    /// The places of `http.requests_max`, which all connections share.
    pub(crate) places: Quota,
    /// Requests for feeds have their own places, because they may wait for most of a minute.
    pub(crate) followers: Quota,
    /// The permits of [`BATCHED_GETS_MAX`].
    pub(crate) batched_gets: Quota,
    /// The permits of [`BATCHED_WRITES_MAX`].
    pub(crate) batched_writes: Quota,
    /// Enforces [`BATCHED_GETS_PER_ROUND`].
    pub(crate) batch_starts: RoundLimit,
    pub(crate) settings: Settings,
    pub(crate) metrics: HttpMetrics,
    pub(crate) sources: NodeSources,
    pub(crate) last_census: LastCensus,
    /// Set by the first `/readyz` that found every member connected or judged down.
    pub(crate) was_ready: AtomicBool,
    /// Set by the first `/readyz` that found the node ready and caught up.
    pub(crate) has_settled: AtomicBool,
    stopping: watch::Sender<bool>,
}

impl HttpState {
    /// Takes the credentials and the limits from the settings.
    #[must_use]
    pub fn new(
        node: NodeHandle,
        clock: Clock,
        facts: HttpFacts,
        settings: &Settings,
        sources: NodeSources,
    ) -> Arc<Self> {
        let tokens = AccessTable::new(settings.http.credentials.clone());
        Self::with_tokens(node, clock, facts, settings, sources, tokens)
    }

    /// Like [`new`](Self::new), with a table of tokens that the caller shares with other listeners.
    #[must_use]
    pub fn with_tokens(
        node: NodeHandle,
        clock: Clock,
        facts: HttpFacts,
        settings: &Settings,
        sources: NodeSources,
        tokens: AccessTable,
    ) -> Arc<Self> {
        let door = Door::new(&node, Protocol::Http, clock, settings.bytes_in_flight_max);
        let shared = |max| Quota::shared(SharedLimit::new(max));
        Arc::new(Self {
            node,
            clock,
            door,
            access: tokens,
            tls: OnceLock::new(),
            places: shared(settings.http.requests_max),
            followers: shared(FOLLOWERS_MAX),
            batched_gets: shared(BATCHED_GETS_MAX),
            batched_writes: shared(BATCHED_WRITES_MAX.min(settings.requests_max.div_ceil(2))),
            batch_starts: RoundLimit::new(BATCHED_GETS_PER_ROUND),
            metrics: HttpMetrics::default(),
            sources,
            last_census: LastCensus::default(),
            facts,
            settings: settings.clone(),
            was_ready: AtomicBool::new(false),
            has_settled: AtomicBool::new(false),
            stopping: watch::Sender::new(false),
        })
    }

    /// This listener's table of tokens. Replacing them there replaces them here.
    #[must_use]
    pub fn tokens(&self) -> AccessTable {
        self.access.clone()
    }

    /// Replaces all tokens, also for further requests on open connections.
    ///
    /// # Errors
    /// The node has tokens and the new list is empty. The old tokens then stay valid.
    pub fn replace_credentials(
        &self,
        credentials: Vec<Credential>,
    ) -> Result<(), LastTokenRemoved> {
        self.access.replace(credentials)
    }

    /// From now on `/readyz` says 503, and no request waits for changes.
    pub fn begin_stopping(&self) {
        self.stopping.send_replace(true);
    }

    /// Asks the node. If it stops before it answers, the outcome of a change is unknown.
    pub(crate) async fn ask(&self, request: Request) -> Result<Reply, Problem> {
        let only_plans = matches!(
            request.plain(),
            Request::PlanChange { .. } | Request::ForceMoves { commit: false, .. }
        );
        let needs = Operation::of(&request).needs;
        let mutates = !only_plans && matches!(needs, Permission::Write | Permission::Admin);
        audit::note(&request);
        self.reply_of(self.node.ask_until(request, deadline::current()).await, mutates)
    }

    /// The node's reply, or the reason why there is none. `mutates` is as in [`Problem::of_ask`].
    pub(crate) fn reply_of(
        &self,
        result: Result<Reply, AskError>,
        mutates: bool,
    ) -> Result<Reply, Problem> {
        deadline::check_refusal(self, &result)?;
        result.map_err(|error| Problem::of_ask(error, mutates))
    }

    /// The N to which the r and w of requests refer now.
    pub(crate) fn replication(&self) -> Replication {
        self.node.replication().unwrap_or(self.facts.replication)
    }

    /// Like [`replication`](Self::replication), but fails while the node has lost N with its disk. A valid
    /// r or w would otherwise get 400, which clients do not retry at another node.
    pub(crate) fn known_replication(&self) -> Result<Replication, Problem> {
        self.node.check_knows_replication().map_err(|error| Problem::of_ask(error, false))?;
        Ok(self.replication())
    }

    /// The facts with the present N. A handler of settings keeps to one copy, since N may change meanwhile.
    pub(crate) fn present_facts(&self) -> Result<HttpFacts, Problem> {
        Ok(HttpFacts { replication: self.known_replication()?, ..self.facts.clone() })
    }

    pub(crate) async fn status(&self) -> Result<NodeStatus, Problem> {
        self.node.status().await.map_err(|error| Problem::of_ask(error, false))
    }

    /// A member's name for people; its id if it is unknown.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.facts.names.of(node)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits for [`begin_stopping`](Self::begin_stopping).
    pub(crate) async fn stop_begun(&self) {
        stop_requested(&mut self.stopping.subscribe()).await;
    }
}

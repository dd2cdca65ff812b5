//! The state that all HTTP requests share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use dynamo_types::{Limits, NodeId, Replication};

use super::limits::InFlight;
use crate::access::{AccessTable, Credential, LastTokenRemoved};
use crate::clock::Clock;
use crate::identity_files::ClusterSecret;
use crate::input::NodeHandle;
use crate::metrics::{HttpMetrics, NodeSources};
use crate::settings::Settings;

/// The members' names and addresses. They change while the node runs, and all clones share them.
#[derive(Debug, Clone, Default)]
pub struct MemberNames {
    names: Arc<Mutex<BTreeMap<NodeId, String>>>,
    addresses: Arc<Mutex<BTreeMap<NodeId, [String; 2]>>>,
}

impl MemberNames {
    /// Sets a member's name.
    pub fn set(&self, node: NodeId, name: String) {
        self.names.lock().unwrap_or_else(PoisonError::into_inner).insert(node, name);
    }

    /// Sets the addresses that a member advertises for QUIC and HTTP, each as `host:port`.
    pub fn set_addresses(&self, node: NodeId, addresses: [String; 2]) {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).insert(node, addresses);
    }

    /// Whether some member advertises an address that matches.
    pub(super) fn any_address(&self, matches: impl Fn(&String) -> bool) -> bool {
        self.addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
            .flatten()
            .any(matches)
    }

    /// A member's name; its id if it has none.
    #[must_use]
    pub fn of(&self, node: NodeId) -> String {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }
}

/// What the HTTP interface knows of the cluster.
#[derive(Debug, Clone)]
pub struct HttpFacts {
    /// This node.
    pub node: NodeId,
    /// The members' names for people.
    pub names: MemberNames,
    /// N, the number of replicas of each key.
    pub replication: Replication,
    /// Bounds on what clients may put.
    pub limits: Limits,
    /// Turns idempotency keys into request ids, the same ones on all nodes.
    pub secret: ClusterSecret,
}

/// Everything that the HTTP handlers share.
#[derive(Debug)]
pub struct HttpState {
    pub(super) node: NodeHandle,
    pub(super) clock: Clock,
    pub(super) facts: HttpFacts,
    pub(super) access: AccessTable,
    pub(super) in_flight: InFlight,
    pub(super) settings: Settings,
    pub(super) metrics: HttpMetrics,
    pub(super) sources: NodeSources,
    /// Set by the first `/readyz` that found every member connected or judged down.
    pub(super) was_ready: AtomicBool,
    stopping: AtomicBool,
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
        Arc::new(Self {
            node,
            clock,
            access: AccessTable::new(settings.http.credentials.clone()),
            in_flight: InFlight::new(settings.http.requests_max, settings.bytes_in_flight_max),
            metrics: HttpMetrics::default(),
            sources,
            facts,
            settings: settings.clone(),
            was_ready: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
        })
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

    /// From now on `/readyz` says 503.
    pub fn begin_stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// A member's name for people; its id if it is unknown.
    pub(super) fn name_of(&self, node: NodeId) -> String {
        self.facts.names.of(node)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

//! Sends an operation once, over HTTP, the Redis protocol or the client library, and records the call.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_client::Client;

use crate::calls::{Failure, Key, Kind, Operation, Outcome, Protocol};
use crate::cluster::{Addresses, Cluster, NativeTarget};
use crate::history::History;
use crate::http::{HttpClient, Options};
use crate::native;
use crate::redis::{self, Connection};

/// One client's connections. It never retries; only the client library does so by itself.
pub(crate) struct Caller {
    pub(crate) history: History,
    /// What the next requests for objects send in addition to their operations.
    pub(crate) options: Options,
    pub(crate) route: Route,
    pub(crate) http: HttpClient,
    pub(crate) http_addresses: Addresses,
    redis_addresses: Addresses,
    /// At most one for each node and database.
    connections: BTreeMap<(HostIndex, u32), Connection>,
}

/// How a caller reaches the nodes.
pub(crate) enum Route {
    /// Over HTTP for objects, and over the Redis protocol for typed values.
    Direct,
    /// Through this client of the library, which chooses the node.
    Library(Client),
    /// Through a new client of the library for each call, which asks only this node.
    NewClient(NativeTarget),
}

impl Caller {
    /// A caller that waits this long for each HTTP response. The nodes must serve Redis clients.
    pub(crate) fn new(cluster: &Cluster, history: &History, patience: Duration) -> Self {
        Self {
            history: history.clone(),
            options: Options::default(),
            route: Route::Direct,
            http: HttpClient::with_patience(patience),
            http_addresses: cluster.http(),
            redis_addresses: cluster.redis(),
            connections: BTreeMap::new(),
        }
    }

    pub(crate) fn through(self, route: Route) -> Self {
        Self { route, ..self }
    }

    /// Sends an operation, and records it in the history.
    pub(crate) async fn call(
        &mut self,
        node: HostIndex,
        key: &Key,
        operation: Operation,
    ) -> Outcome {
        let (history, via) = (self.history.clone(), self.via(node, key));
        history.record(via, (key, operation), Box::pin(self.send(node, key, operation))).await
    }

    /// The protocol and the node that the history records for a call.
    pub(crate) fn via(&self, node: HostIndex, key: &Key) -> (Protocol, HostIndex) {
        match self.route {
            Route::Direct if key.kind == Kind::Object => (Protocol::Http, node),
            Route::Direct => (Protocol::Redis, node),
            Route::Library(_) => (Protocol::Native, crate::observations::NATIVE),
            Route::NewClient(_) => (Protocol::Native, node),
        }
    }

    /// Sends an operation without recording it.
    pub(crate) async fn send(
        &mut self,
        node: HostIndex,
        key: &Key,
        operation: Operation,
    ) -> Outcome {
        match &self.route {
            Route::Direct if key.kind == Kind::Object => {
                self.http
                    .perform(self.http_address(node)?, &key.name, operation, &self.options)
                    .await
            }
            Route::Direct => {
                let mut connection = self.connect(node, key.database).await?;
                let request = [(key.clone(), operation)];
                let outcome = redis::perform(&mut connection, &request).await.remove(0);
                // After a timeout, the late reply would be taken for that of the next command.
                if !matches!(outcome, Err(Failure::Lost(_))) {
                    self.keep(node, key.database, connection);
                }
                outcome
            }
            Route::Library(client) => {
                native::perform((client, None), key, operation, &self.options).await
            }
            Route::NewClient(target) => {
                let client = target.connect().await.map_err(|_| Failure::no_connection())?;
                native::perform((&client, Some(target.id)), key, operation, &self.options).await
            }
        }
    }

    /// A dead node has no address, because its ports may belong to another program by now.
    pub(crate) fn http_address(&self, node: HostIndex) -> Result<SocketAddr, Failure> {
        let address = self.http_addresses.get(node).filter(|_| self.is_running(node));
        address.ok_or_else(Failure::no_connection)
    }

    pub(crate) fn is_running(&self, node: HostIndex) -> bool {
        self.redis_addresses.get(node).is_some()
    }

    /// Takes the kept Redis connection, or opens one. A dead or paused node gives no connection.
    pub(crate) async fn connect(
        &mut self,
        node: HostIndex,
        database: u32,
    ) -> Result<Connection, Failure> {
        let address = self.redis_addresses.get(node).ok_or_else(Failure::no_connection)?;
        match self.connections.remove(&(node, database)) {
            Some(kept) if kept.address == address => Ok(kept),
            _ => redis::select(address, database).await.map_err(|_| Failure::no_connection()),
        }
    }

    /// Keeps a Redis connection for the next call.
    pub(crate) fn keep(&mut self, node: HostIndex, database: u32, connection: Connection) {
        self.connections.insert((node, database), connection);
    }
}

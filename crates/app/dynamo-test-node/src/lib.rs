//! Runs a Dynamo node inside an application's test process.
//!
//! ```
#![doc = include_str!("../tests/it/example.rs")]
//! ```
//!
//! A [`TestNode`] uses the same start-up sequence, storage engine and listeners as `dynamo-node`. It
//! leaves the process's signal handlers, umask, resource limits, panic hook and logging alone.
//! docs/use/testing.md explains how to link RocksDB, and how the node differs from a production cluster.

mod error;
mod files;
mod node_thread;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

pub use dynamo_client as client;
use dynamo_client::Client;
pub use error::Error;
use node_thread::{NodeThread, Ready};

/// An empty single-node cluster (N = 1) on temporary storage and free loopback ports.
///
/// Dropping it blocks until the node has stopped and its files are removed. Requests in progress are
/// cancelled, and clones of its client stop working.
///
/// # Panics
/// Dropping it panics if the node has panicked or its files cannot be removed, unless the dropping
/// thread is already panicking.
#[derive(Debug)]
#[must_use = "the node stops when it is dropped"]
pub struct TestNode {
    ready: Ready,
    _thread: NodeThread,
}

impl TestNode {
    /// Starts a node, and returns once it serves requests and its client is connected.
    ///
    /// The node runs on its own threads, so it works with either Tokio runtime flavour, and keeps
    /// serving while the test blocks. Dropping the future stops the node.
    ///
    /// # Errors
    /// The temporary directory is unusable, or the system refuses a thread, socket or file.
    pub async fn start() -> Result<Self, Error> {
        let (thread, ready) = NodeThread::start().await?;
        Ok(Self { ready, _thread: thread })
    }

    /// A connected client with the `admin` role. Clones share its connection.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.ready.client
    }

    /// The address of the HTTP API, which requires neither TLS nor a token.
    #[must_use]
    pub fn http_address(&self) -> SocketAddr {
        self.ready.http
    }

    /// The address for Redis clients, which requires neither TLS nor a password.
    #[must_use]
    pub fn redis_address(&self) -> SocketAddr {
        self.ready.redis
    }

    /// A `client.toml` for this node, for code that opens its own connection and for `dynamo --config`.
    #[must_use]
    pub fn client_file(&self) -> PathBuf {
        self.directory().join("client/client.toml")
    }

    /// The temporary directory that holds the node's certificates and database.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.ready.directory
    }
}

//! Replaces the module `cql` in builds without the feature `cassandra`.
#![expect(clippy::unused_async, reason = "the signatures match the real client")]

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail};

#[derive(Debug, Clone)]
pub(super) enum Cql {}

impl Cql {
    pub(super) async fn connect(_: &[SocketAddr]) -> Result<Self> {
        bail!("this build has no CQL driver")
    }

    pub(super) async fn speculate_after(&self, _: Duration) -> Result<Self> {
        match *self {}
    }

    pub(super) async fn check_all_nodes(&self) -> Result<()> {
        match *self {}
    }

    pub(super) async fn put(&self, _: &[u8], _: &[u8]) -> Result<(), String> {
        match *self {}
    }

    pub(super) async fn get(&self, _: &[u8]) -> Result<Option<usize>, String> {
        match *self {}
    }
}

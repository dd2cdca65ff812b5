//! Replaces the module `cql` in builds without the feature `cassandra`.
#![expect(clippy::unused_async, reason = "the signatures match the real client")]

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail};

#[derive(Debug, Clone)]
pub(crate) enum Cql {}

impl Cql {
    pub(crate) async fn connect(_: &[SocketAddr]) -> Result<Self> {
        bail!("this build has no CQL driver")
    }

    pub(crate) async fn speculate_after(&self, _: Duration) -> Result<Self> {
        match *self {}
    }

    pub(crate) async fn flush_continually(&self) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn scan(&self, _: u32, _: u32, _: impl Sized) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn check_all_nodes(&self) -> Result<()> {
        match *self {}
    }
}

impl super::Store for Cql {}

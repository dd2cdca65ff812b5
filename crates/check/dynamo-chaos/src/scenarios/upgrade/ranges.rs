//! Checks that both programs maintain the same sorted index, and read it for each other.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use super::{ALL_REPLICAS, Upgrade};
use crate::calls::object;
use crate::clock;
use crate::cluster::{NODES, REPLICATION, nodes};
use crate::http::{Change, Query};

/// No other client writes to this bucket. The value of each key is its name.
const BUCKET: &str = "upgrade-ranges";
/// How long a node may refuse a read, or end it early, while all nodes are up.
const READ_WITHIN: Duration = Duration::from_secs(60);

/// The keys of the bucket.
#[derive(Debug, Default)]
pub(super) struct SortedKeys {
    live: BTreeSet<String>,
    rounds: u32,
}

#[derive(Deserialize)]
struct Page {
    objects: Vec<Object>,
    more: bool,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Object {
    key: String,
    siblings: Vec<Sibling>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Sibling {
    /// In base64.
    value: String,
}

impl Upgrade<'_> {
    /// Makes the bucket last-write-wins, because format 6 marks possible retries in such buckets.
    pub(super) async fn start_ranges(&mut self) -> Result<()> {
        self.run.configure(BUCKET, json!({ "profile": "timestamp" })).await?;
        self.check_ranges(HostIndex(0)).await
    }

    /// Adds two keys and deletes one through `writer`. Then reads all keys through every node, as a
    /// sorted range in both directions and with a multi-get.
    pub(super) async fn check_ranges(&mut self, writer: HostIndex) -> Result<()> {
        self.sorted.rounds += 1;
        for prefix in ["a", "z"] {
            let key = format!("{prefix}-{}", self.sorted.rounds);
            self.write_twice(writer, &key, Some(key.clone().into())).await?;
            self.sorted.live.insert(key);
        }
        // This key is usually from an earlier round, so the other program may have indexed it.
        let last =
            self.sorted.live.iter().rfind(|key| **key != format!("z-{}", self.sorted.rounds));
        let deleted = last.context("two keys were just added")?.clone();
        self.write_twice(writer, &deleted, None).await?;
        self.sorted.live.remove(&deleted);

        let ascending: Vec<&String> = self.sorted.live.iter().collect();
        let descending: Vec<&String> = self.sorted.live.iter().rev().collect();
        let range = |order| format!("/v1/kv/{BUCKET}?order={order}&values=true&r={REPLICATION}");
        let wanted = Bytes::from(json!({ "keys": descending }).to_string());
        let reads = [
            (Method::GET, range("asc"), None, &ascending),
            (Method::GET, range("desc"), None, &descending),
            (Method::POST, format!("/v1/get/{BUCKET}?r={REPLICATION}"), Some(wanted), &descending),
        ];
        for node in nodes() {
            for (method, path, body, keys) in &reads {
                let found =
                    self.read_page(self.run.cluster.address(node)?, method, path, body.as_ref());
                let found = found.await.with_context(|| format!("{method} {path} at {node}"))?;
                let expected = keys.iter().map(|key| Object {
                    key: (*key).clone(),
                    siblings: vec![Sibling { value: STANDARD.encode(key) }],
                });
                ensure!(
                    found == expected.collect::<Vec<_>>(),
                    "{node} answers {method} {path} with {found:?}, but the keys are {keys:?}"
                );
            }
        }
        Ok(())
    }

    /// Sends one write to a node and to the next one. Neither attempt claims to be the first.
    async fn write_twice(&self, node: HostIndex, key: &str, value: Option<Bytes>) -> Result<()> {
        let name = object(BUCKET, key);
        let id = format!("round-{}-{}", self.sorted.rounds, value.is_some());
        let query = Query { r: None, ..ALL_REPLICAS };
        let write = Change { idempotency_key: Some(&id), query, ..Change::new(&name, value) };
        for node in [node, HostIndex((node.0 + 1) % NODES)] {
            self.run.http.must_store(self.run.cluster.address(node)?, &write).await?;
        }
        Ok(())
    }

    /// Retries until one response holds all objects.
    async fn read_page(
        &self,
        address: SocketAddr,
        method: &Method,
        path: &str,
        body: Option<&Bytes>,
    ) -> Result<Vec<Object>> {
        let deadline = clock::now() + READ_WITHIN;
        loop {
            let answer =
                self.run.http.ask((method.clone(), address, path), &[], body.cloned()).await?;
            let (status, body) = (answer.status(), answer.body());
            if status.is_success() {
                let page: Page = serde_json::from_slice(body)?;
                if !page.more {
                    return Ok(page.objects);
                }
            }
            let may_retry = matches!(status.as_u16(), 200 | 503) && clock::now() < deadline;
            ensure!(may_retry, "the last response was {status}: {body:?}");
            clock::pause().await;
        }
    }
}

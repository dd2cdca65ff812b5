//! Checks that a change feed cursor from the last release stays valid throughout the upgrade.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use serde::Deserialize;
use serde_json::json;

use super::{STRICT, Upgrade};
use crate::calls::{Key, Operation};
use crate::clock;
use crate::cluster::nodes;

/// No other client writes to this bucket, so the contents of its feed are known exactly.
const BUCKET: &str = "upgrade-feed";
/// How long it may take to read the feed to its end while all nodes are up.
const READ_WITHIN: Duration = Duration::from_secs(60);

/// The state of a consumer that reads the feed after every restart.
#[derive(Debug, Default)]
pub(super) struct FeedConsumer {
    /// Issued by the last release before the first write.
    first_cursor: String,
    /// Passed from node to node, so each program continues from cursors of the other program.
    latest_cursor: String,
    /// All keys written so far. Each key is written once.
    written: BTreeSet<String>,
    /// All keys reported while advancing `latest_cursor`.
    reported: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Page {
    keys: Vec<String>,
    cursor: String,
    more: bool,
    missing: u32,
}

impl Upgrade<'_> {
    /// Enables the feed and takes the first cursor. All nodes must still run the last release.
    pub(super) async fn start_feed(&mut self) -> Result<()> {
        let address = self.run.cluster.address(HostIndex(0))?;
        self.run.configure(BUCKET, json!({ "changes_ms": 86_400_000 })).await?;
        let cursor = self.run.wait(async || self.run.http.feed_cursor(address, BUCKET).await).await;
        let cursor = cursor.context("cannot get the first feed cursor")?;
        self.feed.first_cursor.clone_from(&cursor);
        self.feed.latest_cursor = cursor;
        self.write_feed_key(HostIndex(0)).await
    }

    /// Reads the feed through every node, from both cursors, and expects exactly the written keys.
    pub(super) async fn check_feed(&mut self) -> Result<()> {
        for node in nodes() {
            let address = self.run.cluster.address(node)?;
            let failed = || format!("cannot read the change feed through {node}");
            let (replayed, _) =
                self.read_feed(address, &self.feed.first_cursor).await.with_context(failed)?;
            let (keys, cursor) =
                self.read_feed(address, &self.feed.latest_cursor).await.with_context(failed)?;
            self.feed.reported.extend(keys);
            self.feed.latest_cursor = cursor;
            for (which, keys) in [("first", &replayed), ("latest", &self.feed.reported)] {
                let wrong: Vec<_> = keys.symmetric_difference(&self.feed.written).collect();
                ensure!(
                    wrong.is_empty(),
                    "from the {which} cursor, the feed at {node} omits or invents the keys {wrong:?}"
                );
            }
            // Writing last leaves an unread change in the feed during the next restart.
            self.write_feed_key(node).await?;
        }
        Ok(())
    }

    /// Writes a new key to a majority of its replicas, which obliges the feed to report it.
    async fn write_feed_key(&mut self, node: HostIndex) -> Result<()> {
        let key = format!("key-{}", self.feed.written.len());
        let mut caller = self.run.patient_caller(STRICT);
        caller.call(node, &Key::object(BUCKET, &key), Operation::Put(1)).await?;
        self.feed.written.insert(key);
        Ok(())
    }

    /// Returns the keys changed after `cursor`, and the cursor at the end of all members' logs.
    async fn read_feed(
        &self,
        address: SocketAddr,
        cursor: &str,
    ) -> Result<(BTreeSet<String>, String)> {
        let (mut keys, mut cursor) = (BTreeSet::new(), cursor.to_owned());
        let deadline = clock::now() + READ_WITHIN;
        loop {
            let path = format!("/v1/changes/{BUCKET}?cursor={cursor}");
            let answer = self.run.http.get_path(address, &path).await?;
            let (status, body) = (answer.status(), answer.body());
            if status.is_success() {
                let page: Page = serde_json::from_slice(body)?;
                keys.extend(page.keys);
                cursor = page.cursor;
                if !page.more && page.missing == 0 {
                    return Ok((keys, cursor));
                }
            }
            // Overload and timeouts are retried, but a rejected cursor (400 or 410) is a failure.
            ensure!(!matches!(status.as_u16(), 400 | 410), "the cursor was rejected: {body:?}");
            ensure!(clock::now() < deadline, "timed out; the last response was {status}: {body:?}");
            clock::pause().await;
        }
    }
}

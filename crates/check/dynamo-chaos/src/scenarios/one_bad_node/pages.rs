//! Prepares the buckets, and reads pages of a listing or a change feed.

use anyhow::{Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_types::Bucket;
use serde::Deserialize;
use serde_json::json;

use super::clients::{Client, Subject};
use crate::caller::Route;
use crate::calls::{Failure, Key, Operation, Outcome, Reply};
use crate::http::Options;
use crate::run::Run;

/// The keys in the listed bucket, which never change.
const LISTED_KEYS: usize = 20;

/// Configures and fills the buckets, and waits until every node serves them.
pub(super) async fn prepare_buckets(run: &Run, native: &dynamo_client::Client) -> Result<()> {
    let (feed, linearizable) =
        (Subject::Feed.key("k").name.bucket, Subject::Linearizable.key("k").name);
    run.configure(feed.as_str(), json!({ "profile": "timestamp", "changes_ms": 3_600_000 }))
        .await?;
    let serves = async |address| {
        run.http.get_json::<Page>(address, &format!("/v1/changes/{feed}")).await?;
        let got =
            run.http.perform(address, &linearizable, Operation::Get, &Options::default()).await?;
        ensure!(got.values.is_empty(), "a linearizable get returns {got:?}");
        Ok(())
    };
    run.wait_for_members(serves).await?;
    for Key { name, .. } in (0..LISTED_KEYS).map(|number| Subject::Listing.key(number)) {
        native.put(&name.bucket, &name.key, "v").await?;
    }
    Ok(())
}

#[derive(Deserialize)]
struct Page {
    keys: Vec<String>,
    cursor: Option<String>,
}

impl Client {
    /// Reads a page of the key's bucket, and records that as a get of the key.
    pub(super) async fn read_page(&mut self, node: HostIndex, key: &Key) -> Outcome {
        let (history, via) = (self.caller.history.clone(), self.caller.via(node, key));
        let read = async {
            let page = Box::pin(self.page(node, &key.name.bucket)).await;
            let (count, cursor) = page.map_err(|error| Failure::Refused(format!("{error:#}")))?;
            if self.workload.1 == Subject::Listing && count != LISTED_KEYS {
                return Err(Failure::Odd(format!("a listing has {count} of {LISTED_KEYS} keys")));
            }
            self.feed_cursor = cursor;
            Ok(Reply::applied(true))
        };
        history.record(via, (key, Operation::Get), read).await
    }

    /// The number of keys in the next page, and its cursor.
    async fn page(&mut self, node: HostIndex, bucket: &Bucket) -> Result<(usize, Option<String>)> {
        let Route::Library(native) = &self.caller.route else {
            let path = match &self.feed_cursor {
                _ if self.workload.1 == Subject::Listing => format!("/v1/kv/{bucket}"),
                Some(cursor) => format!("/v1/changes/{bucket}?cursor={cursor}"),
                None => format!("/v1/changes/{bucket}"),
            };
            let address = self.caller.http_addresses.get(node).expect("entry nodes keep running");
            let page: Page = self.caller.http.get_json(address, &path).await?;
            return Ok((page.keys.len(), page.cursor));
        };
        if self.workload.1 == Subject::Listing {
            return Ok((native.list(bucket).next_page().await?.map_or(0, |keys| keys.len()), None));
        }
        let mut changes = native.changes(bucket);
        if let Some(cursor) = &self.feed_cursor {
            changes = changes.after(cursor);
        }
        let page = changes.next_page().await?;
        Ok((page.keys.len(), Some(page.cursor)))
    }
}

//! `delete-prefix`.
//!
//! A node deletes only whole buckets, so this command lists the keys and deletes them one by one, with
//! the quorums that a node uses for a bucket. A second listing then confirms that none is left.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::reading::{listing, next_page};
use dynamo_bulk::retries::{ObjectError, RequestError as _, SHORT_PATIENCE, repeat};
use dynamo_client::{Bucket, Client, DeleteError, GetError, Invalid, Key, List};
use serde_json::json;
use tokio::task::JoinSet;

use super::change::confirm;
use super::deletion::{QUORUM_REMEDY, Unavailable, check_w, listing_quorum};
use super::list::{count_first_page, ensure_none_left};
use crate::arguments::DeletePrefixArguments;
use crate::output::{self, counted, harmless};
use crate::progress::Progress;

/// Enough deletes to share syncs. Each reads its value first, so more would queue behind large values.
const CONCURRENT_DELETES_MAX: usize = 32;

pub(super) async fn delete_prefix(
    client: &Client,
    arguments: DeletePrefixArguments,
) -> anyhow::Result<ExitCode> {
    let prefix = arguments.decoded_prefix().context("nothing was deleted")?;
    let DeletePrefixArguments { bucket, key_base64, r, w, yes, json, .. } = arguments;
    ensure!(
        yes || io::stdin().is_terminal(),
        "nothing was deleted: there is no terminal to confirm on; pass --yes"
    );
    check_w(&bucket, w)?;
    let (r, metadata) = match r {
        Some(r) => (r, None),
        None => {
            let metadata = Metadata::discover(client, None, SHORT_PATIENCE).await?;
            let settings = metadata.settings(&bucket).await?;
            (listing_quorum(&settings, metadata.cluster.replication, w), Some(metadata))
        }
    };
    let list = listing(client, &bucket, None, Some(r)).prefix(prefix.as_bytes().clone());
    let shown = format!("with the prefix `{}`", harmless(prefix.as_bytes()));
    if !yes {
        let keys = count_first_page(list.clone()).await.context(QUORUM_REMEDY)?;
        confirm(&format!("{bucket} has {keys} {shown}. Delete all such keys for good?")).await?;
    }
    let unavailable = Unavailable::at_start(client).await?;
    let deletion = Deletion { client: client.clone(), bucket: bucket.clone(), r, w };
    let mut progress = Progress::new("keys", None);
    let outcome = deletion.run(list.clone(), &mut progress).await;
    progress.finish();
    let keys = counted(progress.done(), "key");
    outcome.with_context(|| {
        format!("stopped after at least {keys}; repeat the command to go on; {QUORUM_REMEDY}")
    })?;
    ensure_none_left(list, &keys, &shown).await?;
    if let Some(metadata) = metadata {
        metadata.ensure_same_replication().await?;
    }
    let unavailable = unavailable.report(client, &keys).await?;
    if json {
        let (field, prefix) = match key_base64 {
            true => ("prefix_base64", STANDARD.encode(prefix.as_bytes())),
            false => ("prefix", String::from_utf8_lossy(prefix.as_bytes()).into_owned()),
        };
        let mut body =
            json!({"bucket": bucket.as_str(), field: prefix, "deleted": progress.done()});
        if !unavailable.is_empty() {
            body["unavailable"] = unavailable.into();
        }
        output::json(&body)?;
    } else {
        output::line(&format!("deleted {keys} {shown} from {bucket}"))?;
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Clone)]
struct Deletion {
    client: Client,
    bucket: Bucket,
    r: u8,
    w: Option<u8>,
}

impl Deletion {
    async fn run(&self, mut list: List, progress: &mut Progress) -> anyhow::Result<()> {
        while let Some((keys, rest)) =
            next_page(list, SHORT_PATIENCE).await.context("cannot list the keys")?
        {
            self.delete_page(keys, progress).await?;
            list = rest;
        }
        Ok(())
    }

    /// After a failure, no further delete starts until the failed ones have succeeded one at a time. This
    /// relieves nodes that large values have overloaded, and ends the command soon during an outage.
    async fn delete_page(&self, keys: Vec<Key>, progress: &mut Progress) -> anyhow::Result<()> {
        let (mut keys, mut running, mut failed) = (keys.into_iter(), JoinSet::new(), Vec::new());
        loop {
            while failed.is_empty()
                && running.len() < CONCURRENT_DELETES_MAX
                && let Some(key) = keys.next()
            {
                let deletion = self.clone();
                running.spawn(async move { deletion.delete(&key).await.map_err(|why| (key, why)) });
            }
            match running.join_next().await.transpose()? {
                Some(Ok(())) => progress.step(),
                Some(Err(failure)) => failed.push(failure),
                None if failed.is_empty() => return Ok(()),
                None => {
                    for (key, error) in failed.drain(..) {
                        let retried = match error.is_refusal() {
                            true => Err(error),
                            false => repeat(SHORT_PATIENCE, || self.delete(&key)).await,
                        };
                        retried.map_err(|error| error.in_bucket(&self.bucket)).with_context(
                            || format!("cannot delete `{}`", harmless(key.as_bytes())),
                        )?;
                        progress.step();
                    }
                }
            }
        }
    }

    /// Reads with the listing's r, to see the versions that the listing found. The requests are strict,
    /// because listings do not ask fallbacks.
    async fn delete(&self, key: &Key) -> Result<(), ObjectError> {
        let Self { client, bucket, r, w } = self;
        if bucket.is_typed() {
            let mut delete = client.typed(bucket, key).delete();
            if !bucket.is_linearizable() {
                delete = w.iter().fold(delete.r(*r).strict(), |delete, w| delete.w(*w));
            }
            return Ok(delete.await?);
        }
        let mut delete = client.delete(bucket, key);
        if !bucket.is_linearizable() {
            delete = w.iter().fold(delete.strict(), |delete, w| delete.w(*w));
            match client.get(bucket, key).r(*r).strict().await {
                Ok(seen) => delete = delete.context(seen.context),
                // The versions fit into no reply, so the node has to read them itself.
                Err(GetError::Invalid { reason: Invalid::ValueTooLarge, .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        match delete.await {
            Ok(_) => Ok(()),
            Err(DeleteError::Read(error)) => Err(error.into()),
            Err(DeleteError::Write(error)) => Err(error.into()),
        }
    }
}

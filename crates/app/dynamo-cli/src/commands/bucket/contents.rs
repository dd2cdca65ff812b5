//! `bucket list --all` and `bucket delete`.

use anyhow::Context as _;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::retries::SHORT_PATIENCE;
use dynamo_client::{BucketUsage, Client, DeleteBucketError, PutError};
use dynamo_json::{BucketBody, DeletionBody, SizeBody};
use serde::Serialize;

use super::super::change::confirm;
use super::super::deletion::{QUORUM_REMEDY, Unavailable, check_w, listing_quorum};
use super::super::list::{count_first_page, ensure_none_left};
use crate::arguments::{BucketDeleteArguments, BucketListArguments};
use crate::output;
use crate::output::counted;
use crate::progress::Progress;

#[derive(Serialize)]
struct SizedBucketBody<'a> {
    #[serde(flatten)]
    bucket: BucketBody<'a>,
    #[serde(flatten)]
    size: SizeBody,
}

pub(super) async fn list_all(
    client: &Client,
    arguments: &BucketListArguments,
) -> anyhow::Result<()> {
    let mut request = client.all_buckets().with_linearizable();
    if let Some(r) = arguments.r {
        request = request.r(r);
    }
    let buckets = request.await.context("cannot find the buckets")?;
    if arguments.json {
        for BucketUsage { info, policy, retention, keys, bytes, is_exact, .. } in &buckets {
            let bucket = BucketBody::new(&info.bucket, info.settings, *policy, info.version)
                .with_retention(*retention);
            let size = SizeBody { keys: *keys, bytes: *bytes, exact: *is_exact };
            output::json(&SizedBucketBody { bucket, size })?;
        }
        return Ok(());
    }
    let row = |usage: &BucketUsage| {
        let figures = match (usage.is_exact, usage.info.bucket.is_grouped()) {
            (true, _) => "counted",
            (false, true) => "rough estimate",
            (false, false) => "estimated",
        };
        vec![
            usage.info.bucket.to_string(),
            usage.keys.to_string(),
            usage.bytes.to_string(),
            figures.to_owned(),
            super::profile_name(&usage.info.bucket, usage.info.settings).to_owned(),
            if usage.info.version > 0 { "own" } else { "default" }.to_owned(),
        ]
    };
    let mut rows: Vec<Vec<String>> = buckets.iter().map(row).collect();
    let mut head = vec!["bucket", "keys", "bytes", "figures", "profile", "settings"];
    super::add_retentions(&mut head, &mut rows, buckets.iter().map(|usage| usage.retention));
    Ok(output::table(&head, &rows)?)
}

pub(super) async fn delete(
    client: &Client,
    arguments: BucketDeleteArguments,
) -> anyhow::Result<()> {
    let BucketDeleteArguments { bucket, mut r, w, yes, json } = arguments;
    check_w(&bucket, w)?;
    let (mut list, mut deletion) = (client.list(&bucket), client.delete_bucket(&bucket));
    if let Some(w) = w {
        deletion = deletion.w(w);
        if r.is_none() {
            // The node would derive r from this w alone, and miss puts that used a lower one.
            let metadata = Metadata::discover(client, None, SHORT_PATIENCE).await?;
            let settings = metadata.settings(&bucket).await?;
            r = Some(listing_quorum(&settings, metadata.cluster.replication, Some(w)));
        }
    }
    if let Some(r) = r {
        (list, deletion) = (list.r(r), deletion.r(r));
    }
    if !yes {
        let mut list = list.clone();
        if r.is_none() {
            // If the bucket's r is 1, one stale replica could make a full bucket look empty.
            let metadata = Metadata::discover(client, None, SHORT_PATIENCE).await?;
            let majority = metadata.cluster.replication.majority();
            list = list.r(metadata.settings(&bucket).await?.settings.r.max(majority));
        }
        let keys = count_first_page(list).await?;
        confirm(&format!("{bucket} has {keys}. Delete all its objects and its settings for good?"))
            .await?;
    }
    let unavailable = Unavailable::at_start(client).await?;
    let mut progress = Progress::new("keys", None);
    let outcome = loop {
        match deletion.next_batch().await {
            Ok(Some(batch)) => progress.set(progress.done() + u64::from(batch)),
            ended => break ended,
        }
    };
    progress.finish();
    let keys = counted(progress.done(), "key");
    let remedy = match &outcome {
        Err(DeleteBucketError::Keys(PutError::NotEnoughReplicas { .. }))
            if bucket.is_linearizable() =>
        {
            "a linearizable bucket needs a majority of each key's replicas; start the nodes that are \
             down and repeat the command"
        }
        Err(DeleteBucketError::Keys(PutError::NotEnoughReplicas { .. })) => QUORUM_REMEDY,
        _ => "repeat the command to go on",
    };
    outcome.with_context(|| format!("stopped after at least {keys}; {remedy}"))?;
    ensure_none_left(list, &keys, &format!("to {bucket}")).await?;
    let unavailable = unavailable.report(client, &keys).await?;
    if json {
        let body = DeletionBody::new(&bucket, progress.done(), None);
        return Ok(output::json(&body.with_unavailable(unavailable))?);
    }
    Ok(output::line(&format!("deleted {bucket} with {keys}"))?)
}

//! What commands show when N changes.

use dynamo_client::{Client, ClusterView, Replication};
use dynamo_json::{ResizeBody, ResizedBucketBody};

use crate::output;

/// A plan shows so many buckets. Its JSON has all.
const SHOWN_BUCKETS_MAX: usize = 20;

/// How the buckets' r and w change, if a plan names an N.
pub(super) async fn describe(
    client: &Client,
    view: &ClusterView,
    to: Option<Replication>,
) -> anyhow::Result<Option<ResizeBody>> {
    let Some(to) = to else { return Ok(None) };
    let settings_for = async |n| {
        let all = client.all_bucket_details_for(Some(n)).await?.into_iter();
        anyhow::Ok(Vec::from_iter(all.map(|details| (details.bucket, details.settings))))
    };
    let (before, after) = (settings_for(view.replication).await?, settings_for(to).await?);
    Ok(Some(dynamo_json::resize((view.replication, &before), (to, &after))))
}

/// Like [`describe`], but omits the buckets if their settings are unavailable. The remaining nodes may
/// have lost the settings with their disks, and only `force` can then recover the cluster.
pub(super) async fn describe_forced(
    client: &Client,
    view: &ClusterView,
    to: Option<Replication>,
) -> Option<ResizeBody> {
    describe(client, view, to).await.unwrap_or_else(|error| {
        output::note(&format!("warning: cannot show how the buckets' r and w change: {error:#}"));
        to.map(|to| dynamo_json::resize((view.replication, &[]), (to, &[])))
    })
}

pub(super) fn show(resize: &ResizeBody) -> anyhow::Result<()> {
    let ResizeBody { from, to, buckets } = resize;
    if from == to {
        return Ok(output::line(&format!("  copies of each key  {to}"))?);
    }
    output::line(&format!("  copies of each key  {from} -> {to}"))?;
    for ResizedBucketBody { bucket, before, after } in buckets.iter().take(SHOWN_BUCKETS_MAX) {
        let name = bucket.as_deref().unwrap_or("default buckets");
        output::line(&format!(
            "  {name:<18}  r={} w={} -> r={} w={}",
            before.r, before.w, after.r, after.w
        ))?;
    }
    if buckets.len() > SHOWN_BUCKETS_MAX {
        let more = buckets.len() - SHOWN_BUCKETS_MAX;
        output::line(&format!("  and {more} more buckets, which --json shows"))?;
    }
    warn(resize);
    Ok(())
}

/// Warns of the consequences of a lower N. It writes to stderr, so it also suits `--json`.
pub(super) fn warn(&ResizeBody { from, to, .. }: &ResizeBody) {
    if to >= from {
        return;
    }
    let durability = match to {
        1 => "each key has a single copy, so losing any disk loses data".to_owned(),
        _ => format!("losing {to} disks can destroy every copy of a key"),
    };
    output::note(&format!(
        "warning: lowering N from {from} to {to} reduces fault tolerance: {durability}"
    ));
    let [before, after] = [from, to].map(|n| (n - 1) / 2);
    if after < before {
        output::note(&format!(
            "warning: requests that need a majority will tolerate {} instead of {before}",
            output::counted(after, "unavailable replica")
        ));
    }
    output::note(&format!("warning: requests with an r or w above {to} will be rejected"));
}

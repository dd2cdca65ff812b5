//! `bucket show`, `bucket set`, `bucket list`, `bucket advise` and `bucket delete`.

mod advise;
mod contents;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use dynamo_bulk::bucket_settings::confirmed;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::retries::SHORT_PATIENCE;
use dynamo_client::{BucketDetails, BucketPolicy, BucketSettings, Client, Retention, Sla};
use dynamo_json::{BucketBody, profile_name};

use crate::arguments::{BucketCommand, BucketSetArguments};
use crate::output;

pub(super) async fn run(
    client: &Client,
    command: BucketCommand,
    config: Option<&Path>,
) -> anyhow::Result<ExitCode> {
    match command {
        BucketCommand::Show { bucket, json } => {
            print(&[client.bucket_details(&bucket).await?], json)?
        }
        BucketCommand::Set(arguments) => print(&[set(client, arguments).await?], false)?,
        BucketCommand::Advise { bucket, json } => {
            advise::advise(client, &bucket, json, config).await?
        }
        BucketCommand::Delete(arguments) => contents::delete(client, arguments).await?,
        BucketCommand::List(arguments) if arguments.all => {
            contents::list_all(client, &arguments).await?
        }
        BucketCommand::List(arguments) => {
            print(&client.all_bucket_details_with_linearizable().await?, arguments.json)?
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set(client: &Client, arguments: BucketSetArguments) -> anyhow::Result<BucketDetails> {
    let BucketSetArguments {
        bucket,
        profile,
        reconciliation,
        r,
        w,
        durability,
        expiry_seconds,
        quorum,
        degraded,
        sla_percentile,
        sla_within_ms,
        no_sla,
        changes_seconds: feed,
    } = arguments;
    // The settings without an option are written back, so a stale copy would undo earlier changes.
    // Without a majority the change is still sent, and fails with an unknown outcome.
    let metadata = Metadata::discover(client, Some(1), SHORT_PATIENCE).await?;
    let (cluster, current) = (&metadata.cluster, metadata.settings(&bucket).await?);
    let n = Some(cluster.replication);
    let (before, mut policy) = match profile {
        Some(profile) => {
            let settings = BucketSettings::of_profile(profile, cluster.replication);
            (settings, BucketPolicy::default_for(&bucket))
        }
        None => (current.settings, current.policy),
    };
    policy.quorum = quorum.unwrap_or(policy.quorum);
    policy.degraded = degraded.unwrap_or(policy.degraded);
    policy.sla =
        changed_sla(current.policy.sla.filter(|_| !no_sla), sla_percentile, sla_within_ms)?;
    if let Some(share) = sla_percentile.filter(|percent| *percent <= 1.0) {
        output::note(&format!(
            "warning: --sla-percentile is in percent, so {share} means {share} % of the requests; \
             write 99.9 for 999 of 1000"
        ));
    }
    let settings = BucketSettings {
        profile: before.profile,
        reconciliation: reconciliation.unwrap_or(before.reconciliation),
        r: r.unwrap_or(before.r),
        w: w.unwrap_or(before.w),
        durability: durability.unwrap_or(before.durability),
        expiry: match expiry_seconds {
            None => before.expiry,
            Some(0) => None,
            Some(seconds) => Some(Duration::from_secs(seconds)),
        },
    };
    let stored = confirmed(client.set_bucket_with_feed(&bucket, settings, policy, feed, n).await)?;
    if settings.expiry != current.settings.expiry {
        output::note("the new expiry applies to later writes; existing values keep theirs");
    }
    if let Some(warning) = dynamo_json::policy_warning(policy, cluster) {
        output::note(&format!("warning: {warning}"));
    }
    Ok(stored)
}

/// A number that is left out stays as it is.
fn changed_sla(
    current: Option<Sla>,
    percentile: Option<f64>,
    within_ms: Option<f64>,
) -> anyhow::Result<Option<Sla>> {
    match (percentile.or(current.map(Sla::percentile)), within_ms.or(current.map(Sla::within_ms))) {
        (Some(percentile), Some(within_ms)) => Ok(Some(Sla::new(percentile, within_ms)?)),
        (None, None) => Ok(None),
        (Some(_), None) | (None, Some(_)) => {
            bail!("the bucket has no SLA yet; give both --sla-percentile and --sla-within-ms")
        }
    }
}

fn print(buckets: &[BucketDetails], as_json: bool) -> anyhow::Result<()> {
    if as_json {
        for info in buckets {
            let body = BucketBody::new(&info.bucket, info.settings, info.policy, info.version);
            output::json(&body.with_retention(info.retention))?;
        }
        return Ok(());
    }
    let mut rows: Vec<Vec<String>> = buckets.iter().map(row).collect();
    let mut head = vec![
        "bucket",
        "profile",
        "reconciliation",
        "r",
        "w",
        "durability",
        "expiry",
        "quorum",
        "degraded",
        "version",
    ];
    if buckets.iter().any(|info| info.policy.sla.is_some()) {
        head.push("sla");
        for (row, info) in rows.iter_mut().zip(buckets) {
            row.push(info.policy.sla.map_or_else(|| "none".to_owned(), |sla| sla.to_string()));
        }
    }
    add_retentions(&mut head, &mut rows, buckets.iter().map(|info| info.retention));
    output::table(&head, &rows)?;
    Ok(())
}

/// Adds the column `changes` to a table if any of its buckets has a feed.
fn add_retentions(
    head: &mut Vec<&str>,
    rows: &mut [Vec<String>],
    retentions: impl Iterator<Item = Option<Retention>> + Clone,
) {
    if retentions.clone().any(|retention| retention.is_some()) {
        head.push("changes");
        for (row, retention) in rows.iter_mut().zip(retentions) {
            let kept = retention.map(|it| humantime::format_duration(it.duration()).to_string());
            row.push(kept.unwrap_or_else(|| "off".to_owned()));
        }
    }
}

fn row(info: &BucketDetails) -> Vec<String> {
    let settings = &info.settings;
    let expiry = settings.expiry.map(|expiry| humantime::format_duration(expiry).to_string());
    vec![
        info.bucket.to_string(),
        profile_name(&info.bucket, *settings).to_owned(),
        if info.bucket.is_linearizable() { "-" } else { settings.reconciliation.name() }.to_owned(),
        settings.r.to_string(),
        settings.w.to_string(),
        settings.durability.name().to_owned(),
        expiry.unwrap_or_else(|| "never".to_owned()),
        info.policy.quorum.name().to_owned(),
        info.policy.degraded.name().to_owned(),
        info.version.to_string(),
    ]
}

//! Prepares the bucket that a saved bucket goes into. Its settings come first, because they decide
//! whether a put keeps siblings.

use std::sync::Arc;

use dynamo_bulk::bucket_settings::{self, confirmed};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::progress::Progress;
use dynamo_bulk::reading::{listing, next_page};
use dynamo_bulk::saved_settings::Fitted;
use dynamo_bulk::writing::{Destination, named_w};
use dynamo_client::{
    Bucket, BucketPolicy, BucketSettings, Client, Expiry, FeedSetting, Profile, Reconciliation,
    SettingsError,
};
use dynamo_types::Retention;

use super::Setup;
use super::present_keys::PresentKeys;
use crate::options::RestoreOptions;

pub(super) struct Target {
    pub(super) destination: Arc<Destination>,
    /// Each segment derives its own listing from this.
    pub(super) present: PresentKeys,
    /// The expiry to request for a version that never expires. Nodes of earlier releases refuse
    /// `Expiry::Never`, so it is requested only where the bucket's expiry could apply.
    pub(super) never: Option<Expiry>,
    /// Whether the last write wins in a bucket of objects.
    pub(super) keeps_one_version: bool,
    /// Whether the cluster has refused the saved feed.
    pub(super) lacks_feed: bool,
}

impl Target {
    pub(super) async fn prepare(
        client: &Client,
        options: &RestoreOptions,
        metadata: &Metadata,
        (source, Setup { settings: saved, retention, has_objects }): (&Bucket, Setup),
        progress: &Progress,
    ) -> anyhow::Result<Self> {
        let (bucket, patience) = (options.into.as_ref().unwrap_or(source), options.patience());
        let (before, replication) =
            (metadata.settings(bucket).await?, metadata.cluster.replication);
        // A single stale replica could make a key look restored already, so reads ask a majority.
        // An operator who lowers w because nodes are down cannot wait for more replicas in a read.
        let r_of = |settings: BucketSettings| {
            settings.r.max(replication.majority()).min(options.w.unwrap_or(u8::MAX))
        };
        let is_empty = async || {
            let list = listing(client, bucket, None, Some(r_of(before.settings)));
            anyhow::Ok(next_page(list, patience).await?.is_none())
        };
        let fitted = saved.map(|saved| saved.fit_for(bucket, replication));
        // A feed that the backup lacks stays on, since its followers would lose their cursors.
        let retention = retention.filter(|saved| before.retention != Some(*saved));
        let defaults = BucketSettings::of_profile(Profile::default(), replication);
        let default_policy = BucketPolicy::default_for(bucket);
        let has_only_a_feed = before.retention.is_some()
            && (before.settings, before.policy) == (defaults, default_policy);
        let has_own = before.version > 0 && !has_only_a_feed;
        let differs =
            retention.is_some() || fitted.as_ref().map_or(has_own, |it| !it.is_in_force(&before));
        // The settings also govern the keys that such a restore must leave alone.
        let keeps_settings = options.keep_settings
            || (options.selects_keys() || bucket != source)
                && (before.version > 0 || !is_empty().await?);

        let (mut settings, mut lacks_feed) = (before.settings, false);
        if keeps_settings || options.dry_run {
            if differs && keeps_settings {
                progress.note(&format!(
                    "warning: {bucket} keeps settings that differ from the saved ones"
                ));
            } else if differs {
                progress.note(&format!("{bucket} would get the saved settings"));
                settings = fitted.map_or(defaults, |fitted| fitted.settings);
            }
        } else if let Some(fitted) = fitted {
            bucket_settings::restore(client, &before, &fitted, progress).await?;
            if let Some(retention) = retention {
                lacks_feed = !set_feed(client, bucket, &fitted, retention, progress).await?;
            }
            settings = fitted.settings;
        } else if differs {
            // A removal of the settings would also end the feed, and drop the indexes.
            let has_indexes = metadata.indexes().await?.iter().any(|index| index.bucket == *bucket);
            if before.retention.is_some() || has_indexes {
                let n = Some(replication);
                confirmed(client.set_bucket_for(bucket, defaults, default_policy, n).await)?;
            } else {
                confirmed(client.remove_bucket_settings(bucket).await)?;
            }
            progress.note(&format!("{bucket} now has the default settings, as was saved"));
            settings = defaults;
        }

        let present = if bucket == source {
            PresentKeys::default()
        } else {
            PresentKeys::in_another_order(is_empty().await?)
        };
        // A node may apply the earlier expiry for a moment after the settings have changed.
        let may_expire = settings.expiry.or(before.settings.expiry).is_some();
        let keeps_one_version =
            !bucket.is_typed() && settings.reconciliation == Reconciliation::LastWriteWins;
        let (mut r, w) = (r_of(settings), options.w.or(named_w(settings.w, replication)));
        // Elsewhere a value that the read misses stays as a sibling. Here the restore would replace it,
        // so the read must meet every acknowledged write.
        if options.missing && (keeps_one_version || bucket.is_typed()) {
            r = r.max(settings.r).max(replication.get() - settings.w + 1);
        }
        if has_objects && options.missing && keeps_one_version {
            progress.note(&format!(
                "warning: the last write wins in {bucket}, so a client's write can be lost if it \
                 arrives while its key is restored"
            ));
        }
        if has_objects && bucket.is_linearizable() && !options.missing && !is_empty().await? {
            progress.note(&format!(
                "warning: {bucket} is in use: the restore gives its locks back to their earlier \
                 holders, and sets back its counters, fencing tokens too; --missing keeps the \
                 present values"
            ));
        }
        let destination =
            Destination { client: client.clone(), bucket: bucket.clone(), r, w, patience };
        Ok(Self {
            destination: Arc::new(destination),
            present,
            keeps_one_version,
            lacks_feed,
            never: may_expire.then_some(Expiry::Never),
        })
    }
}

/// Returns false if the cluster refuses the feed, for example because it has too many. The objects
/// are needed all the same.
async fn set_feed(
    client: &Client,
    bucket: &Bucket,
    &Fitted { settings, policy, n, .. }: &Fitted,
    retention: Retention,
    progress: &Progress,
) -> anyhow::Result<bool> {
    let feed = Some(FeedSetting::new(Some(retention)));
    match client.set_bucket_with_feed(bucket, settings, policy, feed, Some(n)).await {
        Err(error @ SettingsError::Invalid { .. }) => {
            progress.note(&format!("cannot restore the feed of {bucket}: {error}"));
            Ok(false)
        }
        stored => {
            confirmed(stored)?;
            let time = humantime::format_duration(retention.duration());
            progress.note(&format!("{bucket} now keeps its changes for {time}, as was saved"));
            Ok(true)
        }
    }
}

//! `backup`: chooses the buckets, and writes what `buckets` reads.

mod buckets;
mod copies;
mod empty_guard;
mod environment_file;
mod feed;
mod incremental;
pub(crate) mod metrics_file;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::progress::Progress;
use dynamo_bulk::reading::{listing, next_page};
use dynamo_bulk::retries::repeat;
use dynamo_bulk::saved_revocation::SavedRevocation;
use dynamo_bulk::text::counted;
use dynamo_bulk::{clock, reporter};
use dynamo_client::{Bucket, Client};
use indicatif::HumanBytes;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::files::folder::{Folder, ManifestLost};
use crate::files::manifest::Heading;
use crate::files::part::Draft;
use crate::files::plan::Plan;
use crate::files::writer::{Saved, Writer};
use crate::options::BackupOptions;
use crate::status;
use buckets::Backup;
use empty_guard::{Emptied, EmptyGuard};
use incremental::Series;
use metrics_file::LastSuccess;

/// Steps that wait for the disk. One is enough to read and to write at the same time.
const WAITING_STEPS_MAX: usize = 1;

/// Work for the thread that compresses and writes, so that a slow disk never delays the connections.
enum Step {
    Bucket(Heading),
    Part(Draft),
    /// Precedes some parts of a bucket whose heading has a cursor, and always its last part.
    FinalCursor(Option<String>),
    Finish(Vec<SavedRevocation>),
}

#[derive(Debug, thiserror::Error)]
#[error("{0:#}; the backup is unfinished, and the same command resumes it")]
struct Unfinished(anyhow::Error);

/// Applies `quiet`, creates a missing metrics file, and checks the environment. Call it before
/// connecting to the cluster, so that the file exists even if the cluster is unreachable.
///
/// # Errors
/// The metrics file cannot be written, for another reason than a full disk, or the environment is
/// not what its file says.
pub fn prepare_backup(options: &BackupOptions) -> anyhow::Result<()> {
    status::set_quiet(options.quiet);
    if let Some(path) = &options.metrics_file {
        match metrics_file::initialize(path, &options.location.to_string()) {
            // The backup may still make room by pruning, and then writes the file.
            Err(error) if incremental::is_disk_full(&error) => {
                reporter::note(&format!("warning: {error:#}"));
            }
            initialized => initialized?,
        }
    }
    // A file that was lost, or has lost a line, must not move the backups to the default destination.
    if let Some(file) = &options.check_environment
        && !environment_file::check(file)?
        && let Some(path) = &options.metrics_file
        && let Some(last) = LastSuccess::read(path)?.filter(|it| !it.is_at(&options.location))
    {
        bail!(
            "the last backup went to {}, but {} does not set BACKUP_DESTINATION now; set it, or \
             delete {} to continue in {}",
            last.label,
            file.file_name().unwrap_or_default().display(),
            path.display(),
            options.location
        );
    }
    Ok(())
}

/// Writes a backup, or resumes an unfinished one. [`prepare_backup`] must have run before.
///
/// # Errors
/// The backup is unfinished or lacks objects, or it is complete but pruning or writing the metrics
/// file failed. The message says which.
pub async fn backup(client: &Client, mut options: BackupOptions) -> anyhow::Result<()> {
    let mut began = clock::wall();
    options.buckets.sort();
    options.buckets.dedup();
    let (location, patience) = (&options.location, options.patience());
    let folder = location.folder(patience).with_context(|| failure(location))?;
    let lowered_r = options.r.filter(|_| !options.incremental);
    let metadata = Metadata::discover(client, lowered_r, patience).await?;
    let mut added = None;
    if options.incremental {
        let series = Series { client, options: &options, metadata: &metadata, root: folder.into() };
        added = Some(series.update().await?);
    } else {
        let destination = (folder, location.to_string());
        let saved = save(client, &options, &metadata, destination, None).await?;
        if let Some(earlier) = saved.resumed_from {
            began = earlier;
            reporter::note(&format!(
                "warning: this backup was resumed, so it may lack changes made since {}; for \
                 current data, back up to a new directory",
                dynamo_json::timestamp(earlier)
            ));
        }
    }
    if let Some(path) = &options.metrics_file {
        metrics_file::write(path, &location.to_string(), began, added.as_ref())
            .context("the backup is complete, but was not recorded")?;
    }
    Ok(())
}

fn failure(place: impl std::fmt::Display) -> String {
    format!("cannot back up to {place}")
}

/// Writes one backup into a folder of this name. Fails unless the backup is whole. `guard` is `None`
/// without `--incremental`.
async fn save(
    client: &Client,
    options: &BackupOptions,
    metadata: &Metadata,
    (folder, name): (Box<dyn Folder>, String),
    guard: Option<&EmptyGuard<'_>>,
) -> anyhow::Result<Saved> {
    let (cluster, plan) = (&metadata.cluster, guard.map(|guard| guard.plan));
    let BackupOptions { concurrency, r, timeout, .. } = *options;
    let (only, patience) = (options.buckets.clone(), options.patience());
    let (mut buckets, estimate) = if only.is_empty() {
        let sizes = all_buckets(client, metadata, r, timeout, patience).await?;
        (sizes.keys().cloned().collect(), Some(sizes.values().sum::<u64>()))
    } else {
        (existing(client, metadata, &only, plan, r, patience).await?, None)
    };
    // Linearizable buckets need a majority, and release 0.1.2 reads no further than the first of
    // them. They go last, so that `--salvage` restores all other buckets in both cases. That release
    // also stops at a grouped bucket.
    buckets.sort_by_key(|bucket| (bucket.is_linearizable(), bucket.is_grouped()));
    if let Some(guard) = guard {
        guard.check_start(&buckets).await.with_context(|| failure(&name))?;
    }

    let revocations = metadata.revocations().await?.known;
    let (id, link) = (cluster.cluster, plan.map(|plan| plan.link.clone()));
    let is_increment = link.as_ref().is_some_and(|link| link.parent.is_some());
    let open = move || Writer::open(folder, id, &only, revocations, link);
    let writer = spawn_blocking(open).await?.with_context(|| failure(&name))?;
    let writer = writer.with_replication(cluster.replication);
    for gone in plan.iter().flat_map(|plan| &plan.last_buckets) {
        if !buckets.contains(gone) && !writer.saved().buckets.contains(gone) {
            reporter::note(&format!(
                "warning: {gone} has neither objects nor settings now, so it is left out"
            ));
        }
    }
    let earlier = writer.saved().clone();
    let left = estimate.filter(|_| !is_increment).map(|all| all.saturating_sub(earlier.objects));
    if let Some(left) = left {
        status::note(&format!(
            "saving about {} of {}",
            counted(left, "object"),
            counted(buckets.len(), "bucket")
        ));
    }
    let (steps, waiting) = mpsc::channel(WAITING_STEPS_MAX);
    let writing = spawn_blocking(move || write(writer, waiting));
    let progress = Progress::new("objects", left);
    let mut backup = Backup {
        client,
        metadata,
        replication: cluster.replication,
        r,
        concurrency,
        patience,
        plan,
        steps,
        progress,
        has_values: false,
        maybe_filled: Vec::new(),
    };
    let read = async {
        backup.save_all(&buckets, earlier).await?;
        let has_data = match guard {
            Some(guard) => guard.check_end(&backup.maybe_filled).await?,
            None => false,
        };
        if !has_data && !backup.has_values {
            backup.progress.note("warning: the backup holds no objects");
        }
        backup.finish().await
    };
    let read = read.await;
    let Backup { progress, steps, .. } = backup;
    drop(steps);
    progress.finish();
    // If the disk has failed, reading has only stopped for that reason.
    let written = writing.await?.with_context(|| format!("cannot write to {name}"));
    let saved = match written.and_then(|saved| read.map(|()| saved)) {
        Err(error) if error.is::<Emptied>() => return Err(error.context(failure(&name))),
        Err(error) if error.is::<ManifestLost>() => return Err(error),
        saved => saved.map_err(Unfinished)?,
    };

    let Saved { objects, buckets, missing, .. } = &saved;
    status::note(&format!(
        "saved {} in {}, {}, in {:.1} s: {:.0} objects/s",
        counted(objects, "object"),
        counted(buckets.len(), "bucket"),
        HumanBytes(saved.bytes()),
        progress.elapsed().as_secs_f64(),
        progress.rate(),
    ));
    if *missing > 0 {
        bail!("the backup lacks {} that the cluster refused to return", counted(missing, "object"));
    }
    Ok(saved)
}

/// All buckets with objects, settings or indexes, each with an estimate of its keys.
async fn all_buckets(
    client: &Client,
    metadata: &Metadata,
    r: Option<u8>,
    timeout: Option<Duration>,
    patience: Duration,
) -> anyhow::Result<BTreeMap<Bucket, u64>> {
    let mut request = client.all_buckets().with_linearizable();
    if let Some(r) = r {
        request = request.r(r);
    }
    if let Some(timeout) = timeout {
        request = request.timeout(timeout);
    }
    let buckets = repeat(patience, || request.clone()).await;
    let buckets = buckets.context("cannot find out which buckets exist")?;
    // The sizes come from a quorum, but the empty buckets in this list come from a single node.
    let mut sizes = BTreeMap::new();
    for usage in buckets {
        let bucket = usage.info.bucket;
        // A sample without any value says nothing about the rest of the bucket.
        if usage.keys > 0 || !usage.is_exact && has_keys(client, &bucket, r, patience).await? {
            sizes.insert(bucket, usage.keys);
        }
    }
    let indexed = metadata.indexes().await?.into_iter().map(|index| index.bucket);
    for bucket in metadata.configured_buckets().await?.into_iter().chain(indexed) {
        sizes.entry(bucket).or_default();
    }
    Ok(sizes)
}

/// The selected buckets that have objects or settings. Any other name is probably mistyped, and is
/// refused, unless an earlier backup of the series has selected it.
async fn existing(
    client: &Client,
    metadata: &Metadata,
    only: &[Bucket],
    plan: Option<&Plan>,
    r: Option<u8>,
    patience: Duration,
) -> anyhow::Result<Vec<Bucket>> {
    let mut found = Vec::new();
    for bucket in only {
        if has_keys(client, bucket, r, patience).await?
            || metadata.settings(bucket).await?.version > 0
            || metadata.indexes().await?.iter().any(|index| index.bucket == *bucket)
        {
            found.push(bucket.clone());
        } else if plan.is_none_or(|plan| !plan.last_buckets.contains(bucket)) {
            bail!("the bucket {bucket} has neither objects nor settings; check its name");
        }
    }
    Ok(found)
}

async fn has_keys(
    client: &Client,
    bucket: &Bucket,
    r: Option<u8>,
    patience: Duration,
) -> anyhow::Result<bool> {
    let page = next_page(listing(client, bucket, None, r), patience).await;
    Ok(page.with_context(|| format!("cannot list the keys of {bucket}"))?.is_some())
}

fn write(mut writer: Writer, mut steps: mpsc::Receiver<Step>) -> anyhow::Result<Saved> {
    while let Some(step) = steps.blocking_recv() {
        match step {
            Step::Bucket(heading) => writer.begin_bucket(heading)?,
            Step::Part(draft) => writer.add_part(draft)?,
            Step::FinalCursor(cursor) => writer.set_final_cursor(cursor),
            Step::Finish(revocations) => writer.finish(revocations)?,
        }
    }
    Ok(writer.saved().clone())
}

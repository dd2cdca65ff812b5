//! `backup`: chooses the folder and the buckets, writes what `buckets` reads, and removes old chains.

mod buckets;
mod feed;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use dynamo_client::{Bucket, Client, ClusterView};
use indicatif::HumanBytes;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::reading::{listing, next_page};
use super::revocations;
use crate::arguments::{BackupArguments, ReadArguments};
use crate::backup::folder::Folder;
use crate::backup::manifest::{Heading, SavedRevocation};
use crate::backup::part::Draft;
use crate::backup::plan::{self, Plan};
use crate::backup::writer::{Saved, Writer};
use crate::backup::{prune, series};
use crate::clock;
use crate::output::{self, counted};
use crate::progress::Progress;
use crate::retries::repeat;
use buckets::Backup;

/// Steps that wait for the disk. One is enough to read and to write at the same time.
const WAITING_STEPS_MAX: usize = 1;

/// Work for the thread that compresses and writes, so that a slow disk never delays the connections.
enum Step {
    Bucket(Heading),
    Part(Draft),
    Finish(Vec<SavedRevocation>),
}

pub(super) async fn backup(
    client: &Client,
    mut arguments: BackupArguments,
) -> anyhow::Result<ExitCode> {
    arguments.buckets.sort();
    arguments.buckets.dedup();
    let (location, patience) = (&arguments.location, arguments.patience());
    let folder = location.folder(patience).with_context(|| failure(location))?;
    let cluster = repeat(patience, || client.cluster()).await?;
    if arguments.incremental {
        add_to_series(client, &arguments, &cluster, folder.into()).await?;
    } else {
        save(client, &arguments, &cluster, (folder, location.to_string()), None).await?;
    }
    Ok(ExitCode::SUCCESS)
}

fn failure(place: impl std::fmt::Display) -> String {
    format!("cannot back up to {place}")
}

async fn add_to_series(
    client: &Client,
    arguments: &BackupArguments,
    cluster: &ClusterView,
    root: Arc<dyn Folder>,
) -> anyhow::Result<()> {
    let BackupArguments { ref location, full_every, keep, read, .. } = *arguments;
    let (id, majority) = (cluster.cluster, cluster.replication.majority());
    if let Some(r) = read.r.filter(|r| *r < majority) {
        bail!(
            "-r is {r}, but an incremental backup must read a majority of {majority} replicas; \
             leave out -r, or back up to another directory without --incremental"
        );
    }
    let (shared, only) = (Arc::clone(&root), arguments.buckets.clone());
    let plan = spawn_blocking(move || plan::plan(&*shared, id, &only, full_every, clock::wall()));
    let plan = plan.await?.with_context(|| failure(location))?;
    let folder = series::folder_name(plan.link.number);
    let name = root.name_of(&folder);
    let kind = if plan.link.parent.is_some() { "an increment" } else { "a full backup" };
    output::note(&format!("writing {kind} to {name}"));
    save(client, arguments, cluster, (root.inside(&folder), name.clone()), Some(&plan)).await?;

    spawn_blocking(move || {
        plan::ensure_still_linked(&*root, &plan.link)
            .with_context(|| format!("cannot rely on {name}"))?;
        keep.map_or(Ok(()), |keep| prune::prune(&*root, &plan.link, id, keep, clock::wall()))
            .with_context(|| format!("{name} is whole, but --keep cannot remove old backups"))
    })
    .await?
}

/// Writes one backup into a folder of this name. Fails unless the backup is whole.
async fn save(
    client: &Client,
    arguments: &BackupArguments,
    cluster: &ClusterView,
    (folder, name): (Box<dyn Folder>, String),
    plan: Option<&Plan>,
) -> anyhow::Result<()> {
    let BackupArguments { concurrency, read, .. } = *arguments;
    let (only, patience) = (arguments.buckets.clone(), arguments.patience());
    let (mut buckets, estimate) = if only.is_empty() {
        let sizes = all_buckets(client, read, patience).await?;
        (sizes.keys().cloned().collect(), Some(sizes.values().sum::<u64>()))
    } else {
        (existing(client, &only, plan, read.r, patience).await?, None)
    };
    ensure!(
        !buckets.is_empty() || plan.is_none_or(|plan| plan.last_buckets.is_empty()),
        "{}: all buckets are gone, and a restore would take this empty backup; restore them, or \
         choose another directory",
        failure(&name)
    );
    // Linearizable buckets need a majority, and release 0.1.2 reads no further than the first of
    // them. They go last, so that `--salvage` restores all other buckets in both cases.
    buckets.sort_by_key(Bucket::is_linearizable);

    let revocations = revocations::current(client, patience).await?;
    let (id, link) = (cluster.cluster, plan.map(|plan| plan.link.clone()));
    let is_increment = link.as_ref().is_some_and(|link| link.parent.is_some());
    let open = move || Writer::open(folder, id, &only, revocations, link);
    let writer = spawn_blocking(open).await?.with_context(|| failure(&name))?;
    for gone in plan.iter().flat_map(|plan| &plan.last_buckets) {
        if !buckets.contains(gone) && !writer.saved().buckets.contains(gone) {
            output::note(&format!(
                "{gone} has neither objects nor settings now, so it is left out"
            ));
        }
    }
    let earlier = writer.saved().clone();
    let left = estimate.filter(|_| !is_increment).map(|all| all.saturating_sub(earlier.objects));
    if let Some(left) = left {
        output::note(&format!(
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
        replication: cluster.replication,
        r: read.r,
        concurrency,
        patience,
        plan,
        steps,
        progress,
    };
    let read = backup.save_all(&buckets, earlier).await;
    let Backup { progress, steps, .. } = backup;
    drop(steps);
    progress.finish();
    // If the disk has failed, reading has only stopped for that reason.
    let written = writing.await?.with_context(|| format!("cannot write to {name}"));
    let saved = written.and_then(|saved| read.map(|()| saved)).map_err(|error| {
        anyhow!("{error:#}; the backup is unfinished, and the same command goes on with it")
    })?;

    let Saved { objects, buckets, missing, .. } = &saved;
    output::note(&format!(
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
    Ok(())
}

/// All buckets with objects or settings, each with an estimate of its keys.
async fn all_buckets(
    client: &Client,
    read: ReadArguments,
    patience: Duration,
) -> anyhow::Result<BTreeMap<Bucket, u64>> {
    let mut request = client.all_buckets().with_linearizable();
    if let Some(r) = read.r {
        request = request.r(r);
    }
    if let Some(timeout) = read.timeout {
        request = request.timeout(timeout);
    }
    let buckets = repeat(patience, || request.clone()).await;
    let buckets = buckets.context("cannot find out which buckets exist")?;
    Ok(buckets.into_iter().map(|usage| (usage.info.bucket, usage.keys)).collect())
}

/// The selected buckets that have objects or settings. Any other name is probably mistyped, and is
/// refused, unless an earlier backup of the series has selected it.
async fn existing(
    client: &Client,
    only: &[Bucket],
    plan: Option<&Plan>,
    r: Option<u8>,
    patience: Duration,
) -> anyhow::Result<Vec<Bucket>> {
    let mut found = Vec::new();
    for bucket in only {
        let page = next_page(listing(client, bucket, None, r), patience).await;
        if page.with_context(|| format!("cannot list the keys of {bucket}"))?.is_some()
            || repeat(patience, || client.bucket(bucket)).await?.version > 0
        {
            found.push(bucket.clone());
        } else if plan.is_none_or(|plan| !plan.last_buckets.contains(bucket)) {
            bail!("the bucket {bucket} has neither objects nor settings; check its name");
        }
    }
    Ok(found)
}

fn write(mut writer: Writer, mut steps: mpsc::Receiver<Step>) -> anyhow::Result<Saved> {
    while let Some(step) = steps.blocking_recv() {
        match step {
            Step::Bucket(heading) => writer.begin_bucket(heading)?,
            Step::Part(draft) => writer.add_part(draft)?,
            Step::Finish(revocations) => writer.finish(revocations)?,
        }
    }
    Ok(writer.saved().clone())
}

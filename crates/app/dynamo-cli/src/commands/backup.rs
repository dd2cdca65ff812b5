//! `backup`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use dynamo_client::{Bucket, BucketDetails, Client, Key, Replication, SiblingReply};
use indicatif::HumanBytes;
use tokio::sync::mpsc;

use super::reading::{Found, NextPage, ReadOptions, Reading, listing, next_page};
use super::revocations;
use crate::arguments::{BackupArguments, ReadArguments};
use crate::backup::manifest::SavedRevocation;
use crate::backup::part::{Draft, SavedObject};
use crate::backup::writer::{Saved, Writer};
use crate::ndjson::Value;
use crate::output;
use crate::output::counted;
use crate::progress::Progress;
use crate::retries::{LONG_PATIENCE, repeat};
use crate::saved_settings::SavedSettings;

/// Steps that wait for the disk. One is enough to read and to write at the same time.
const WAITING_STEPS_MAX: usize = 1;

/// Work for the thread that compresses and writes, so that a slow disk never delays the connections.
enum Step {
    Bucket(Bucket, Option<SavedSettings>),
    Part(Draft),
    Finish(Vec<SavedRevocation>),
}

struct Backup<'a> {
    client: &'a Client,
    replication: Replication,
    r: Option<u8>,
    concurrency: u16,
    patience: Duration,
    steps: mpsc::Sender<Step>,
    progress: Progress,
}

pub(super) async fn backup(
    client: &Client,
    arguments: BackupArguments,
) -> anyhow::Result<ExitCode> {
    let BackupArguments { location, buckets: mut only, concurrency, read } = arguments;
    let patience = read.timeout.unwrap_or(LONG_PATIENCE);
    let failure = format!("cannot back up to {location}");
    let folder = location.folder(patience).context(failure.clone())?;
    only.sort();
    only.dedup();
    let cluster = repeat(patience, || client.cluster()).await?;
    let (mut buckets, estimate) = if only.is_empty() {
        let sizes = all_buckets(client, read, patience).await?;
        (sizes.keys().cloned().collect(), Some(sizes.values().sum::<u64>()))
    } else {
        check_names(client, &only, read.r, patience).await?;
        (only.clone(), None)
    };
    // Linearizable buckets need a majority, and release 0.1.2 reads no further than the first of
    // them. They go last, so that `--salvage` restores all other buckets in both cases.
    buckets.sort_by_key(Bucket::is_linearizable);

    let revocations = revocations::current(client, patience).await?;
    let open = move || Writer::open(folder, cluster.cluster, &only, revocations);
    let writer = tokio::task::spawn_blocking(open).await?.context(failure)?;
    let earlier = writer.saved().clone();
    let left = estimate.map(|objects| objects.saturating_sub(earlier.objects));
    if let Some(left) = left {
        output::note(&format!(
            "saving about {} of {}",
            counted(left, "object"),
            counted(buckets.len(), "bucket")
        ));
    }
    let (steps, waiting) = mpsc::channel(WAITING_STEPS_MAX);
    let writing = tokio::task::spawn_blocking(move || write(writer, waiting));
    let progress = Progress::new("objects", left);
    let mut backup = Backup {
        client,
        replication: cluster.replication,
        r: read.r,
        concurrency,
        patience,
        steps,
        progress,
    };
    let read = backup.save_all(&buckets, earlier).await;
    let Backup { progress, steps, .. } = backup;
    drop(steps);
    progress.finish();
    // If the disk has failed, reading has only stopped for that reason.
    let written = writing.await?.with_context(|| format!("cannot write to {location}"));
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
    Ok(ExitCode::SUCCESS)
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

/// Refuses a name that is probably mistyped, so that nobody relies on a backup of nothing.
async fn check_names(
    client: &Client,
    only: &[Bucket],
    r: Option<u8>,
    patience: Duration,
) -> anyhow::Result<()> {
    for bucket in only {
        let page = next_page(listing(client, bucket, None, r), patience).await;
        if page.with_context(|| format!("cannot list the keys of {bucket}"))?.is_none()
            && repeat(patience, || client.bucket(bucket)).await?.version == 0
        {
            bail!("the bucket {bucket} has neither objects nor settings; check its name");
        }
    }
    Ok(())
}

impl Backup<'_> {
    /// Ends the last bucket of `earlier`, and then saves those that it lacks, also new ones.
    async fn save_all(&mut self, buckets: &[Bucket], earlier: Saved) -> anyhow::Result<()> {
        if let Some(bucket) = &earlier.bucket {
            self.save_objects(&self.details(bucket).await?, earlier.key).await?;
        }
        for bucket in buckets.iter().filter(|bucket| !earlier.buckets.contains(bucket)) {
            let details = self.details(bucket).await?;
            super::resizing::check_unchanged(self.client, self.replication).await?;
            let own = (details.version > 0)
                .then(|| SavedSettings::new(details.settings, details.policy, self.replication));
            self.send(Step::Bucket(bucket.clone(), own)).await?;
            self.save_objects(&details, None).await?;
        }
        super::resizing::check_unchanged(self.client, self.replication).await?;
        self.send(Step::Finish(revocations::current(self.client, self.patience).await?)).await
    }

    async fn details(&self, bucket: &Bucket) -> anyhow::Result<BucketDetails> {
        let details = repeat(self.patience, || self.client.bucket_details(bucket)).await;
        details.with_context(|| format!("cannot read the settings of {bucket}"))
    }

    async fn save_objects(
        &mut self,
        details: &BucketDetails,
        after: Option<Key>,
    ) -> anyhow::Result<()> {
        let r = self.r.unwrap_or(details.settings.r);
        let options = ReadOptions { r, concurrency: self.concurrency, patience: self.patience };
        let list = listing(self.client, &details.bucket, after, Some(r));
        let first_page = NextPage::of(list, self.patience);
        let mut reading = Reading::new(self.client, &details.bucket, first_page, options);
        let mut draft = Draft::default();
        while let Some((key, found)) = reading.next().await? {
            match found {
                Found::Object(siblings) => {
                    draft.add(saved_object(key, siblings));
                    self.progress.step();
                }
                Found::Typed(snapshot) => {
                    draft.add(SavedObject::of_typed(key, snapshot));
                    self.progress.step();
                }
                Found::Refused(message) => {
                    draft.add_missing(key);
                    self.progress.problem(&message);
                }
            }
            if draft.is_full() {
                self.send(Step::Part(std::mem::take(&mut draft))).await?;
            }
        }
        self.send(Step::Part(draft)).await
    }

    async fn send(&self, step: Step) -> anyhow::Result<()> {
        self.steps.send(step).await.ok().context("writing has stopped")
    }
}

fn saved_object(key: Key, mut siblings: Vec<SiblingReply>) -> SavedObject {
    // A restore writes them in this order, so the newest version stays the newest.
    siblings.sort_by_key(|sibling| sibling.written_at);
    let version = |SiblingReply { value, content_type, expires_at, .. }| {
        (Value { bytes: value, content_type }, expires_at)
    };
    SavedObject { key, versions: siblings.into_iter().map(version).collect() }
}

fn write(mut writer: Writer, mut steps: mpsc::Receiver<Step>) -> anyhow::Result<Saved> {
    while let Some(step) = steps.blocking_recv() {
        match step {
            Step::Bucket(bucket, settings) => writer.begin_bucket(&bucket, settings)?,
            Step::Part(draft) => writer.add_part(draft)?,
            Step::Finish(revocations) => writer.finish(revocations)?,
        }
    }
    Ok(writer.saved().clone())
}

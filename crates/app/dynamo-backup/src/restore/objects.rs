//! Writes the objects of a backup, many at once, and counts what becomes of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use dynamo_bulk::clock;
use dynamo_bulk::comparing::same_versions;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::ndjson::Value;
use dynamo_bulk::progress::Progress;
use dynamo_bulk::retries::{ObjectError, RequestError as _};
use dynamo_bulk::text::harmless;
use dynamo_bulk::typed_value::{TypedValue, memory_of};
use dynamo_bulk::writing::{Destination, Outcome};
use dynamo_client::{
    Bucket, Client, DescribeError, Expiry, Key, SettingsError, SiblingReply, WallTime,
};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::resume::ResumeFile;
use super::segment_reader::{SegmentReader, next_of};
use super::target::Target;
use super::{PlannedBucket, Setup};
use crate::files::part::SavedObject;
use crate::files::segments::SEGMENTS_MAX;
use crate::options::RestoreOptions;

/// Bytes of the objects that are written at once, unless one alone is larger. A link of 20 Mbit/s
/// carries them within the timeout of an attempt.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;

pub(super) struct Restore<'a> {
    client: &'a Client,
    options: &'a RestoreOptions,
    metadata: &'a Metadata,
    jobs: JoinSet<(Job, Result<Change, ObjectError>)>,
    in_flight_bytes: usize,
    /// The number of jobs in progress, by the index of their segment.
    in_flight: [usize; SEGMENTS_MAX],
    /// The number of the next job.
    next_job: u64,
    pub(super) resume_file: Option<ResumeFile>,
    pub(super) progress: Progress,
    pub(super) counts: Counts,
}

/// A resumed restore inherits the serialized counts, so that it reports what earlier runs left out.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Counts {
    /// The objects that `--prefix` has not excluded.
    pub(super) selected: u64,
    #[serde(skip)]
    pub(super) created: u64,
    #[serde(skip)]
    pub(super) replaced: u64,
    #[serde(skip)]
    pub(super) unchanged: u64,
    #[serde(skip)]
    pub(super) expired: u64,
    pub(super) refused: u64,
    pub(super) refused_buckets: BTreeSet<String>,
    pub(super) refused_feeds: BTreeSet<String>,
    /// The parts that `--salvage` has passed over after the check.
    #[serde(skip)]
    pub(super) damaged_parts: u64,
    /// The objects that have fewer siblings afterwards than were saved.
    pub(super) lacking_siblings: u64,
}

impl Counts {
    pub(super) fn has_left_out_any(&self) -> bool {
        self.refused + self.lacking_siblings > 0
            || !self.refused_buckets.is_empty()
            || !self.refused_feeds.is_empty()
    }

    fn add(&mut self, change: Change) {
        match change {
            Change::Created => self.created += 1,
            Change::Replaced => self.replaced += 1,
            Change::Unchanged => self.unchanged += 1,
            Change::LacksSiblings => {
                self.unchanged += 1;
                self.lacking_siblings += 1;
            }
            Change::Expired => self.expired += 1,
            Change::Refused => self.refused += 1,
        }
    }
}

/// How far the current bucket is.
enum Current {
    /// No object has matched `--prefix` yet, so nothing has touched the bucket.
    Untouched(Bucket, Setup),
    Prepared(Target),
    /// The cluster refuses its settings.
    Refused,
}

/// The segment that an object comes from, with its index.
type Source<'a> = (usize, &'a mut SegmentReader);

/// The restore of one object.
struct Job {
    number: u64,
    segment: usize,
    destination: Arc<Destination>,
    key: Key,
    bytes: usize,
    /// When the last saved version expires.
    expires_at: Option<WallTime>,
    /// Whether the key must be read, because it may have a value.
    reads: bool,
    keeps_values: bool,
    is_dry_run: bool,
}

#[derive(Clone, Copy)]
enum Change {
    Created,
    Replaced,
    Unchanged,
    /// Unchanged, although the key may be left over from an unfinished restore.
    LacksSiblings,
    Expired,
    /// The cluster's limits exclude this object, but the others can be restored.
    Refused,
}

impl Change {
    fn if_written(self, outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Written => self,
            Outcome::Unchanged => Self::Unchanged,
            Outcome::Expired => Self::Expired,
        }
    }
}

impl<'a> Restore<'a> {
    pub(super) fn new(
        client: &'a Client,
        options: &'a RestoreOptions,
        metadata: &'a Metadata,
        objects: u64,
        resume_file: Option<ResumeFile>,
    ) -> Self {
        Self {
            client,
            options,
            metadata,
            jobs: JoinSet::new(),
            in_flight_bytes: 0,
            in_flight: [0; SEGMENTS_MAX],
            progress: Progress::new("objects", Some(objects)),
            next_job: 0,
            counts: resume_file.as_ref().map(ResumeFile::counts).unwrap_or_default(),
            resume_file,
        }
    }

    pub(super) async fn run(&mut self, buckets: Vec<PlannedBucket>) -> anyhow::Result<()> {
        for PlannedBucket { bucket, setup, segments } in buckets {
            let open = |segment| SegmentReader::open(&bucket, segment);
            let mut readers = Vec::from_iter(segments.into_iter().map(open));
            let mut current = match self.options.prefix {
                Some(_) => Current::Untouched(bucket.clone(), setup),
                None => self.prepare(&bucket, setup).await?,
            };
            while let Some((segment, object)) = self.next_object(&mut readers).await? {
                self.take(&mut current, (segment, &mut readers[segment]), object).await?;
                self.checkpoint(&bucket, &readers, readers[segment].is_at_end_of_part()).await?;
            }
        }
        self.finish_jobs().await
    }

    /// Returns the next object, with the index of its segment.
    async fn next_object(
        &mut self,
        readers: &mut [SegmentReader],
    ) -> anyhow::Result<Option<(usize, SavedObject)>> {
        while let Some((segment, next)) = next_of(readers, &self.in_flight).await {
            match next {
                Ok(Some(Ok(object))) => return Ok(Some((segment, object))),
                Ok(None) => {}
                Ok(Some(Err(damage))) if self.options.salvage => {
                    self.counts.damaged_parts += 1;
                    self.progress.problem(&format!("{damage:#}"));
                }
                Ok(Some(Err(damage))) => {
                    self.finish_jobs().await?;
                    bail!("{damage:#}; --salvage restores the other parts");
                }
                Err(error) => return self.finish_jobs().await.and(Err(error)),
            }
        }
        Ok(None)
    }

    /// Lets the resume file start a checkpoint at the saved objects that were taken last.
    async fn checkpoint(
        &mut self,
        bucket: &Bucket,
        readers: &[SegmentReader],
        ends_part: bool,
    ) -> anyhow::Result<()> {
        let Some(file) = self.resume_file.as_mut().filter(|it| it.wants_checkpoint(ends_part))
        else {
            return Ok(());
        };
        let counts = self.counts.clone();
        file.start_checkpoint((bucket, readers), counts, self.next_job, self.jobs.len());
        file.save_checkpoint().await
    }

    async fn finish_jobs(&mut self) -> anyhow::Result<()> {
        while let Some(ended) = self.jobs.join_next().await {
            self.count(ended?).await?;
        }
        Ok(())
    }

    async fn prepare(&mut self, bucket: &Bucket, saved: Setup) -> anyhow::Result<Current> {
        // If the cluster cannot serve this bucket, the earlier buckets are complete all the same.
        if bucket.is_linearizable() {
            self.finish_jobs().await?;
        }
        let Self { client, options, metadata, progress, .. } = self;
        let error =
            match Target::prepare(client, options, metadata, (bucket, saved), progress).await {
                Ok(target) => {
                    self.counts.refused_feeds.extend(target.lacks_feed.then(|| bucket.to_string()));
                    return Ok(Current::Prepared(target));
                }
                Err(error) => error.context(format!("cannot restore the settings of {bucket}")),
            };
        // Under other settings, its objects could lose their siblings. The other buckets can go on.
        let is_refused = matches!(error.downcast_ref(), Some(SettingsError::Invalid { .. }));
        // A cluster of an older format refuses even to describe a grouped bucket.
        let is_unsupported = options.into.as_ref().unwrap_or(bucket).is_grouped()
            && matches!(error.downcast_ref(), Some(DescribeError::Invalid { .. }));
        if !is_refused && !is_unsupported {
            return Err(error);
        }
        progress.note(&format!("{error:#}"));
        self.counts.refused_buckets.insert(bucket.to_string());
        Ok(Current::Refused)
    }

    async fn take(
        &mut self,
        current: &mut Current,
        source: Source<'_>,
        object: SavedObject,
    ) -> anyhow::Result<()> {
        let prefix = self.options.prefix.as_deref().unwrap_or_default();
        if !object.key.as_bytes().starts_with(prefix.as_bytes()) {
            self.progress.step();
            return Ok(());
        }
        self.counts.selected += 1;
        if let Current::Untouched(bucket, saved) = current {
            *current = self.prepare(bucket, *saved).await?;
        }
        if let Current::Prepared(target) = current {
            return self.begin(target, source, object).await;
        }
        self.counts.refused += 1;
        self.progress.step();
        Ok(())
    }

    async fn begin(
        &mut self,
        target: &Target,
        (segment, reader): Source<'_>,
        object: SavedObject,
    ) -> anyhow::Result<()> {
        let typed = target.destination.bucket.is_typed().then(|| {
            object.typed().map(TypedValue::from).context("a part holds a malformed typed value")
        });
        let typed = typed.transpose()?;
        let SavedObject { key, versions: mut saved } = object;
        saved.retain(|(_, expires_at)| expires_at.is_none_or(|moment| moment > clock::wall()));
        if saved.is_empty() {
            self.counts.expired += 1;
            self.progress.step();
            return Ok(());
        }
        if target.keeps_one_version && saved.len() > 1 {
            self.counts.lacking_siblings += 1;
            let name = name(&target.destination.bucket, &key);
            self.progress.problem(&format!("warning: {name} keeps only one of its siblings"));
            saved.drain(..saved.len() - 1);
        }
        let bytes = match &typed {
            Some(value) => memory_of(value.contents()),
            None => saved.iter().map(|(value, _)| value.bytes.len()).sum(),
        };
        while !self.has_room(bytes)
            && let Some(ended) = self.jobs.join_next().await
        {
            self.count(ended?).await?;
        }
        let RestoreOptions { missing: keeps_values, dry_run: is_dry_run, .. } = *self.options;
        let (destination, never) = (Arc::clone(&target.destination), target.never);
        // A listing is soon out of date, and `--missing` must keep a value that a client writes later.
        let reads = keeps_values || {
            let SegmentReader { present, start, .. } = reader;
            let present = present.get_or_insert_with(|| target.present.after(start.clone()));
            let may_hold = present.may_hold(&destination, &key).await;
            may_hold.with_context(|| format!("cannot list the keys of {}", destination.bucket))?
        };
        let expires_at = saved.iter().try_fold(WallTime(0), |last, (_, at)| Some(last.max((*at)?)));
        let number = self.next_job;
        let job = Job {
            number,
            segment,
            destination,
            key,
            bytes,
            expires_at,
            reads,
            keeps_values,
            is_dry_run,
        };
        self.next_job += 1;
        self.in_flight_bytes += bytes;
        self.in_flight[segment] += 1;
        self.jobs.spawn(async move {
            let change = match typed {
                Some(value) => job.typed(&value).await,
                None => job.plain(&saved, never).await,
            };
            (job, change)
        });
        Ok(())
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.jobs.len() < usize::from(self.options.concurrency)
            && self.in_flight_bytes + bytes <= IN_FLIGHT_BYTES_MAX
    }

    async fn count(
        &mut self,
        (job, change): (Job, Result<Change, ObjectError>),
    ) -> anyhow::Result<()> {
        self.in_flight_bytes -= job.bytes;
        self.in_flight[job.segment] -= 1;
        let bucket = &job.destination.bucket;
        let name = || name(bucket, &job.key);
        let change = match change.map_err(|error| error.in_bucket(bucket)) {
            Ok(change) => change,
            Err(error) if error.is_refusal() && !error.is_forbidden() => {
                self.progress.problem(&format!("{}: {error}", name()));
                Change::Refused
            }
            Err(error) => return Err(error).context(format!("cannot write {}", name())),
        };
        if matches!(change, Change::LacksSiblings) {
            self.progress.problem(&format!("warning: {} has only some saved siblings", name()));
        }
        self.counts.add(change);
        self.progress.step();
        let Some(file) = &mut self.resume_file else { return Ok(()) };
        if let Some(counts) = file.finish_write(job.number) {
            counts.add(change);
        }
        if matches!(change, Change::Created | Change::Replaced | Change::Unchanged) {
            file.note_restored(bucket, &job.key, job.expires_at);
        }
        file.save_checkpoint().await
    }
}

fn name(bucket: &Bucket, key: &Key) -> String {
    format!("{bucket}/{}", harmless(key.as_bytes()))
}

impl Job {
    async fn plain(
        &self,
        saved: &[(Value, Option<WallTime>)],
        never: Option<Expiry>,
    ) -> Result<Change, ObjectError> {
        let Self { destination, key, .. } = self;
        let versions = || -> Vec<_> {
            saved.iter().map(|(value, at)| (value.clone(), at.map(Expiry::At).or(never))).collect()
        };
        let is_linearizable = destination.bucket.is_linearizable();
        // Checked here, so that a dry run names these objects too.
        if is_linearizable && saved.len() > 1 {
            return Err(ObjectError::Siblings(saved.len()));
        }
        if is_linearizable && self.keeps_values && !self.is_dry_run {
            let outcome = destination.write_linearizable(key, &versions(), true).await?;
            return Ok(Change::Created.if_written(&outcome));
        }
        if !self.reads && (self.is_dry_run || destination.write_unlisted(key, versions()).await?) {
            return Ok(Change::Created);
        }
        let found = destination.read(key).await?;
        let has_value = !found.siblings.is_empty();
        if has_value && self.keeps_values {
            let is_saved =
                |it: &SiblingReply| saved.iter().any(|(value, _)| value.bytes == it.value);
            let is_part = found.siblings.len() < saved.len() && found.siblings.iter().all(is_saved);
            return Ok(if is_part { Change::LacksSiblings } else { Change::Unchanged });
        }
        if same_versions(saved, &found.siblings) {
            return Ok(Change::Unchanged);
        }
        if !self.is_dry_run {
            destination.write(key, versions(), Some(found.context)).await?;
        }
        Ok(if has_value { Change::Replaced } else { Change::Created })
    }

    async fn typed(&self, value: &TypedValue) -> Result<Change, ObjectError> {
        let Self { destination, key, .. } = self;
        let found = if self.reads { destination.read_typed(key).await? } else { None };
        if found.as_ref().is_some_and(|found| self.keeps_values || value.is_held_by(found)) {
            return Ok(Change::Unchanged);
        }
        let written = if found.is_some() { Change::Replaced } else { Change::Created };
        if self.is_dry_run {
            return Ok(written);
        }
        Ok(written.if_written(&destination.write_typed(key, value, self.keeps_values).await?))
    }
}

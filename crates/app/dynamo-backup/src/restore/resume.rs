//! The file of `restore --resume`, which records how far a restore has come.
//!
//! Objects are written concurrently and finish in any order. A checkpoint therefore notes the last
//! object that has begun in each segment of the bucket, and is saved only once all writes that began before
//! it have finished. The file is replaced atomically, so after a kill it may be behind the cluster, but never ahead.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::text::counted;
use dynamo_bulk::writing::Destination;
use dynamo_bulk::{atomic_file, clock, reporter};
use dynamo_client::{Bucket, Client, Key, WallTime};
use serde::{Deserialize, Serialize};

use super::objects::Counts;
use super::samples::Samples;
use super::segment_reader::SegmentReader;
use crate::files::chain::{Chain, restore_order};
use crate::files::check::Report;
use crate::files::segments::ResumedSegment;
use crate::files::series::folder_name;
use crate::options::RestoreOptions;

const FORMAT: u32 = 1;
/// The time between checkpoints within a part. A kill repeats about this much work.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The buckets whose samples the file holds, at most 24 kB each. The file is rewritten at every
/// checkpoint, so a resumed run takes the samples of any other buckets from the backup.
const SAMPLED_BUCKETS_MAX: usize = 256;
/// Enough for the samples, and for tens of thousands of names of refused buckets.
const FILE_BYTES_MAX: u64 = 16 << 20;
const START_OVER: &str = "to start from the beginning, delete that file or choose another";

/// The contents of the file, as JSON.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct State {
    format: u32,
    cluster: String,
    /// The quorums of the finished writes were derived from this N.
    replication: u8,
    selection: Selection,
    /// The last checksum of the manifest, which covers all parts and all earlier backups of the chain.
    backup: String,
    /// The backup's number, if it belongs to a series.
    number: Option<u64>,
    /// This saved object and all earlier ones need no further write.
    position: Option<Name>,
    /// The further segments of that bucket, whose first segment contains `position`. Release 0.1.5 had none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    segments: Vec<SavedSegment>,
    /// What was left out among the finished objects.
    counts: Counts,
    /// By the name of the target bucket. Release 0.1.5 recorded none.
    #[serde(default)]
    samples: BTreeMap<String, Samples>,
    /// Only release 0.1.5 has written this.
    sample: Option<OnlySample>,
}

/// The options that decide what a restore writes. The other options may differ between runs.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    buckets: Vec<String>,
    prefix: Option<String>,
    missing: bool,
    into: Option<String>,
    keep_settings: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Name {
    bucket: String,
    key_base64: String,
}

/// The objects after the first key, up to and including the second, need no further write.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedSegment {
    start_base64: String,
    done_base64: String,
}

/// One restored object of any bucket.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct OnlySample {
    name: Name,
    expires_at: Option<u64>,
}

/// A position that waits for the writes before it.
struct Checkpoint {
    position: Name,
    segments: Vec<SavedSegment>,
    counts: Counts,
    /// The writes with lower numbers began before the checkpoint.
    next_write: u64,
    unfinished: usize,
}

pub(super) struct ResumeFile {
    path: PathBuf,
    state: State,
    /// Whether an earlier run has written the file.
    is_resumed: bool,
    pending: Option<Checkpoint>,
    saved_at: Instant,
}

impl ResumeFile {
    /// Reads the file if it exists, and checks that it fits the cluster and the options. Changes nothing.
    pub(super) fn open(
        path: &Path,
        metadata: &Metadata,
        options: &RestoreOptions,
    ) -> anyhow::Result<Self> {
        // A salvage skips damaged parts, and a dry run skips all writes.
        ensure!(!options.salvage && !options.dry_run, "--resume excludes --salvage and --dry-run");
        let mut state = State {
            format: FORMAT,
            cluster: metadata.cluster.cluster.to_string(),
            replication: metadata.cluster.replication.get(),
            selection: Selection::of(options),
            backup: String::new(),
            number: None,
            position: None,
            segments: Vec::new(),
            counts: Counts::default(),
            samples: BTreeMap::new(),
            sample: None,
        };
        let unusable = || format!("cannot resume from {}", path.display());
        let earlier = read(path).with_context(unusable)?;
        let is_resumed = earlier.is_some();
        if let Some(earlier) = earlier {
            earlier.ensure_matches(&state).with_context(unusable)?;
            state = earlier;
        }
        let (path, saved_at) = (path.to_owned(), clock::now());
        Ok(Self { path, state, is_resumed, pending: None, saved_at })
    }

    /// The last saved object that the earlier runs have finished.
    pub(super) fn position(&self) -> anyhow::Result<Option<(Bucket, Key)>> {
        let position = self.state.position.as_ref().map(Name::parse).transpose();
        position.with_context(|| self.damaged())
    }

    fn segments(&self) -> anyhow::Result<Vec<ResumedSegment>> {
        let segments: anyhow::Result<_> =
            self.state.segments.iter().map(SavedSegment::parse).collect();
        segments.with_context(|| self.damaged())
    }

    fn damaged(&self) -> String {
        format!("{} is damaged; {START_OVER}", self.path.display())
    }

    /// What the earlier runs have left out.
    pub(super) fn counts(&self) -> Counts {
        self.state.counts.clone()
    }

    /// Fails if an earlier run has written the file for another backup.
    pub(super) fn ensure_belongs_to(&self, backup: &Report) -> anyhow::Result<()> {
        let advice = self.state.number.map_or(String::new(), |number| {
            format!("to resume, restore the folder {} of its series; ", folder_name(number))
        });
        ensure!(
            !self.is_resumed || self.state.backup == backup.last_check,
            "cannot resume from {}: it belongs to another backup; {advice}{START_OVER}",
            self.path.display()
        );
        Ok(())
    }

    /// The saved buckets of which the cluster lacks a key that the earlier runs have restored.
    pub(super) async fn lost_buckets(
        &self,
        chain: &Chain,
        client: &Client,
        metadata: &Metadata,
        options: &RestoreOptions,
    ) -> anyhow::Result<BTreeSet<Bucket>> {
        let mut lost = BTreeSet::new();
        let Some((current, last_key)) = self.position()? else { return Ok(lost) };
        let r = metadata.cluster.replication.majority().min(options.w.unwrap_or(u8::MAX));
        let begun = chain.buckets.iter().filter(|(it, _)| restore_order(it, &current).is_le());
        for (source, saved) in begun {
            let bucket = options.into.as_ref().unwrap_or(source).clone();
            let mut samples = if let Some(samples) = self.state.samples.get(bucket.as_str()) {
                samples.clone()
            } else {
                let (source, saved) = (source.clone(), saved.clone());
                let prefix = options.prefix.clone().unwrap_or_default();
                let (last, later) =
                    ((source == current).then(|| last_key.clone()), self.segments()?);
                let read =
                    move || Samples::of_backup((&source, &saved), &prefix, last.as_ref(), &later);
                tokio::task::spawn_blocking(read).await??
            };
            if let Some(OnlySample { name, expires_at }) = &self.state.sample
                && name.bucket == bucket.as_str()
            {
                samples.offer(&name.parse()?.1, expires_at.map(WallTime));
            }
            let (client, patience) = (client.clone(), options.patience());
            let destination = Destination { client, bucket, r, w: None, patience };
            if !samples.are_held_by(&destination).await? {
                reporter::note(&format!(
                    "warning: the cluster lacks keys of {} that an earlier run restored, so that \
                     bucket is restored again",
                    destination.bucket
                ));
                lost.insert(source.clone());
            }
        }
        Ok(lost)
    }

    /// Removes from the chain what the earlier runs have finished, except the `lost` buckets. Writes the
    /// file, so that an unwritable file stops the restore before it changes the cluster.
    pub(super) async fn begin(
        &mut self,
        chain: &mut Chain,
        lost: &BTreeSet<Bucket>,
        options: &RestoreOptions,
    ) -> anyhow::Result<()> {
        // The counts are not kept by bucket, so a repeated bucket would be counted twice.
        if !lost.is_empty() && self.state.counts.has_left_out_any() {
            reporter::note("warning: the restore starts from the beginning");
            (self.state.position, self.state.counts) = (None, Counts::default());
            self.state.segments.clear();
        }
        self.state.backup.clone_from(&chain.newest.last_check);
        self.state.number = chain.newest.link.as_ref().map(|link| link.number);
        self.save().await?;

        // The new samples reach the file only with the next position, which lies beyond a lost bucket
        // only once that bucket is complete again.
        let position = self.position()?;
        for source in chain.buckets.keys() {
            let is_begun =
                position.as_ref().is_some_and(|(it, _)| restore_order(source, it).is_le());
            let name = options.into.as_ref().unwrap_or(source).to_string();
            let samples = &mut self.state.samples;
            if (!is_begun || lost.contains(source))
                && (samples.len() < SAMPLED_BUCKETS_MAX || samples.contains_key(&name))
            {
                samples.insert(name, Samples::default());
            }
        }
        let Some((bucket, key)) = position else { return Ok(()) };
        let finished = counted(self.state.counts.selected, "object");
        reporter::note(&format!("resuming in {bucket}; earlier runs have processed {finished}"));
        if let Some(saved) = chain.buckets.get_mut(&bucket).filter(|_| !lost.contains(&bucket)) {
            saved.resumed_segments = self.segments()?;
        }
        chain.skip_through(&bucket, key, lost)
    }

    /// Whether to [start a checkpoint](Self::start_checkpoint) after the current object.
    pub(super) fn wants_checkpoint(&self, ends_part: bool) -> bool {
        self.pending.is_none() && (ends_part || clock::now() - self.saved_at >= CHECKPOINT_INTERVAL)
    }

    /// Starts a checkpoint at the current objects of a bucket's segments. `unfinished` writes are in
    /// progress, and all of them have numbers below `next_write`.
    pub(super) fn start_checkpoint(
        &mut self,
        (bucket, readers): (&Bucket, &[SegmentReader]),
        counts: Counts,
        next_write: u64,
        unfinished: usize,
    ) {
        // The first segment may not have begun while writes of the previous bucket are in progress.
        let [SegmentReader { done: Some(key), .. }, later @ ..] = readers else { return };
        let (position, segments) =
            (Name::of(bucket, key), later.iter().map(SavedSegment::of).collect());
        self.pending = Some(Checkpoint { position, segments, counts, next_write, unfinished });
    }

    /// Notes that a write has succeeded or was refused. Returns the counts of the checkpoint that has
    /// waited for it, so that the caller adds the outcome. A failed write must not be reported.
    pub(super) fn finish_write(&mut self, number: u64) -> Option<&mut Counts> {
        let checkpoint = self.pending.as_mut().filter(|it| number < it.next_write)?;
        checkpoint.unfinished -= 1;
        Some(&mut checkpoint.counts)
    }

    /// Notes that the cluster holds a value for this key.
    pub(super) fn note_restored(
        &mut self,
        bucket: &Bucket,
        key: &Key,
        expires_at: Option<WallTime>,
    ) {
        if let Some(samples) = self.state.samples.get_mut(bucket.as_str()) {
            samples.offer(key, expires_at);
        }
    }

    /// Saves the checkpoint if all its writes have finished.
    pub(super) async fn save_checkpoint(&mut self) -> anyhow::Result<()> {
        let Some(checkpoint) = self.pending.take_if(|it| it.unfinished == 0) else { return Ok(()) };
        (self.state.position, self.state.counts) = (Some(checkpoint.position), checkpoint.counts);
        self.state.segments = checkpoint.segments;
        self.save().await
    }

    /// Removes the file, so that a later restore skips nothing.
    pub(super) fn finish(self) -> anyhow::Result<()> {
        // A file that is mounted into a container cannot be removed. An empty file counts as absent.
        let removed = fs::remove_file(&self.path).or_else(|_| fs::write(&self.path, ""));
        removed.with_context(|| {
            format!("the restore has ended, but cannot remove {}", self.path.display())
        })
    }

    async fn save(&mut self) -> anyhow::Result<()> {
        let (path, text) = (self.path.clone(), serde_json::to_string(&self.state)? + "\n");
        // On another thread, so that a slow sync does not delay the writes in progress.
        let saved = tokio::task::spawn_blocking(move || atomic_file::write(&path, &text)).await?;
        self.saved_at = clock::now();
        saved.with_context(|| format!("cannot write {}", self.path.display()))
    }
}

impl State {
    fn ensure_matches(&self, now: &Self) -> anyhow::Result<()> {
        ensure!(self.format == now.format, "another release of `dynamo` wrote it; {START_OVER}");
        ensure!(self.cluster == now.cluster, "it belongs to another cluster; {START_OVER}");
        ensure!(
            self.replication == now.replication,
            "the cluster's N has changed from {} to {}; {START_OVER}",
            self.replication,
            now.replication
        );
        ensure!(
            self.selection == now.selection,
            "it belongs to a restore with other options, {}; {START_OVER}",
            serde_json::to_string(&self.selection)?
        );
        Ok(())
    }
}

impl Selection {
    fn of(options: &RestoreOptions) -> Self {
        let mut buckets: Vec<_> = options.buckets.iter().map(Bucket::to_string).collect();
        buckets.sort_unstable();
        buckets.dedup();
        Self {
            buckets,
            prefix: options.prefix.clone(),
            missing: options.missing,
            into: options.into.as_ref().map(Bucket::to_string),
            keep_settings: options.keep_settings,
        }
    }
}

impl Name {
    fn of(bucket: &Bucket, key: &Key) -> Self {
        Self { bucket: bucket.to_string(), key_base64: STANDARD.encode(key.as_bytes()) }
    }

    fn parse(&self) -> anyhow::Result<(Bucket, Key)> {
        Ok((Bucket::parse(self.bucket.clone())?, parse_key(&self.key_base64)?))
    }
}

impl SavedSegment {
    fn of(reader: &SegmentReader) -> Self {
        let [start_base64, done_base64] = [&reader.start, &reader.done].map(|key| {
            STANDARD.encode(key.as_ref().expect("only the first segment has no start").as_bytes())
        });
        Self { start_base64, done_base64 }
    }

    fn parse(&self) -> anyhow::Result<ResumedSegment> {
        let (start, done) = (parse_key(&self.start_base64)?, parse_key(&self.done_base64)?);
        Ok(ResumedSegment { start, done })
    }
}

fn parse_key(base64: &str) -> anyhow::Result<Key> {
    Ok(Key::new(STANDARD.decode(base64)?)?)
}

/// Returns `None` if the file is absent or empty.
fn read(path: &Path) -> anyhow::Result<Option<State>> {
    let found = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        found => found?,
    };
    let other_file = "it is damaged, or was not written by `restore --resume`; choose another file";
    ensure!(found.is_file() && found.len() <= FILE_BYTES_MAX, other_file);
    let text = fs::read(path)?;
    (!text.is_empty()).then(|| serde_json::from_slice(&text).context(other_file)).transpose()
}

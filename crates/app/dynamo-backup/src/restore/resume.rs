//! The file of `restore --resume`, which records how far a restore has come.
//!
//! Objects are written concurrently and finish in any order. A checkpoint therefore notes the last
//! object that has begun, and is saved only once that object and all earlier ones have finished. The
//! file is replaced atomically, so after a kill it may be behind the cluster, but never ahead.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::text::harmless;
use dynamo_bulk::writing::Destination;
use dynamo_bulk::{atomic_file, clock, reporter};
use dynamo_client::{Bucket, Client, Key, WallTime};
use serde::{Deserialize, Serialize};

use super::objects::Counts;
use crate::files::check::Report;
use crate::files::series::folder_name;
use crate::options::RestoreOptions;

const FORMAT: u32 = 1;
/// The time between checkpoints within a part. A kill repeats about this much work.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Only the lists of bucket names grow, and this is enough for tens of thousands.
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
    /// What was left out up to `position`.
    counts: Counts,
    sample: Option<Sample>,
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

/// An object that the cluster must still hold, unless it has lost the restored data. Of the restored
/// objects that expire last, it is the most recent one.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Sample {
    name: Name,
    expires_at: Option<u64>,
}

/// A position that waits for the writes before it.
struct Checkpoint {
    position: Name,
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
    pub(super) async fn open(
        path: &Path,
        client: &Client,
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
            counts: Counts::default(),
            sample: None,
        };
        let unusable = || format!("cannot resume from {}", path.display());
        let earlier = read(path).with_context(unusable)?;
        let is_resumed = earlier.is_some();
        if let Some(earlier) = earlier {
            earlier.ensure_matches(&state).with_context(unusable)?;
            state = earlier;
        }
        if let Some(sample) = &state.sample
            && let Some(doubt) =
                sample.doubt(client, metadata, options).await.with_context(unusable)?
        {
            reporter::note(&format!("warning: {doubt}, so the restore starts from the beginning"));
            (state.position, state.sample, state.counts) = (None, None, Counts::default());
        }
        let (path, saved_at) = (path.to_owned(), clock::now());
        Ok(Self { path, state, is_resumed, pending: None, saved_at })
    }

    /// The last saved object that the earlier runs have finished.
    pub(super) fn position(&self) -> anyhow::Result<Option<(Bucket, Key)>> {
        let position = self.state.position.as_ref().map(Name::parse).transpose();
        position.with_context(|| format!("{} is damaged; {START_OVER}", self.path.display()))
    }

    /// What the earlier runs have left out.
    pub(super) fn counts(&self) -> Counts {
        self.state.counts.clone()
    }

    /// Checks that the file belongs to this backup, and writes it, so that an unwritable file stops the
    /// restore before it changes the cluster.
    pub(super) async fn begin(&mut self, backup: &Report) -> anyhow::Result<()> {
        if self.is_resumed {
            let advice = self.state.number.map_or(String::new(), |number| {
                format!("to resume, restore the folder {} of its series; ", folder_name(number))
            });
            ensure!(
                self.state.backup == backup.last_check,
                "cannot resume from {}: it belongs to another backup; {advice}{START_OVER}",
                self.path.display()
            );
        }
        self.state.backup.clone_from(&backup.last_check);
        self.state.number = backup.link.as_ref().map(|link| link.number);
        self.save().await
    }

    /// Whether to [start a checkpoint](Self::start_checkpoint) after the current object.
    pub(super) fn wants_checkpoint(&self, ends_part: bool) -> bool {
        self.pending.is_none() && (ends_part || clock::now() - self.saved_at >= CHECKPOINT_INTERVAL)
    }

    /// Starts a checkpoint at a saved object. `unfinished` writes are in progress, and all of them have
    /// numbers below `next_write`.
    pub(super) fn start_checkpoint(
        &mut self,
        (bucket, key): (&Bucket, &Key),
        counts: Counts,
        next_write: u64,
        unfinished: usize,
    ) {
        let position = Name::of(bucket, key);
        self.pending = Some(Checkpoint { position, counts, next_write, unfinished });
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
        Sample::offer(&mut self.state.sample, (bucket, key), expires_at.map(|moment| moment.0));
    }

    /// Saves the checkpoint if all its writes have finished.
    pub(super) async fn save_checkpoint(&mut self) -> anyhow::Result<()> {
        let Some(checkpoint) = self.pending.take_if(|it| it.unfinished == 0) else { return Ok(()) };
        (self.state.position, self.state.counts) = (Some(checkpoint.position), checkpoint.counts);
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
        Ok((Bucket::parse(self.bucket.clone())?, Key::new(STANDARD.decode(&self.key_base64)?)?))
    }
}

impl Sample {
    /// Makes a restored object the sample, unless the current sample expires later.
    fn offer(sample: &mut Option<Self>, (bucket, key): (&Bucket, &Key), expires_at: Option<u64>) {
        let end = |expires_at: Option<u64>| expires_at.unwrap_or(u64::MAX);
        if sample.as_ref().is_none_or(|it| end(it.expires_at) <= end(expires_at)) {
            *sample = Some(Self { name: Name::of(bucket, key), expires_at });
        }
    }

    /// Why the earlier runs cannot be trusted, or `None` if the cluster still holds the object. It may
    /// have vanished because the disks were wiped, and a cluster keeps its id then. If a client has
    /// deleted the object instead, the false alarm costs only time.
    async fn doubt(
        &self,
        client: &Client,
        metadata: &Metadata,
        options: &RestoreOptions,
    ) -> anyhow::Result<Option<String>> {
        if self.expires_at.is_some_and(|moment| moment <= clock::wall().0) {
            let doubt = "the keys that the earlier run restored have expired, and cannot show whether \
                         the cluster has lost data since";
            return Ok(Some(doubt.to_owned()));
        }
        let (bucket, key) = self.name.parse()?;
        let r = metadata.cluster.replication.majority().min(options.w.unwrap_or(u8::MAX));
        let (client, patience) = (client.clone(), options.patience());
        let destination = Destination { client, bucket, r, w: None, patience };
        let is_absent = if destination.bucket.is_typed() {
            destination.read_typed(&key).await?.is_none()
        } else {
            destination.read(&key).await?.siblings.is_empty()
        };
        let bucket = harmless(&self.name.bucket);
        Ok(is_absent
            .then(|| format!("the cluster lacks a key of {bucket} that the earlier run restored")))
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_is_the_most_recent_object_that_expires_last() {
        let (mut sample, key) = (None, Key::new(b"k".to_vec()).unwrap());
        for (bucket, expires_at, expected) in [
            ("a", Some(20), "a"),
            ("b", Some(10), "a"),
            ("c", Some(20), "c"),
            ("d", None, "d"),
            ("e", Some(30), "d"),
            ("f", None, "f"),
        ] {
            Sample::offer(&mut sample, (&Bucket::parse(bucket).unwrap(), &key), expires_at);
            assert_eq!(sample.as_ref().unwrap().name.bucket, expected);
        }
    }
}

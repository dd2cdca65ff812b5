//! Begins a backup in a directory, or goes on with an unfinished one.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use dynamo_client::{Bucket, ClusterId, Key};

use super::manifest::{self, Entry, Place, Reader, Start};
use super::part::{self, Draft};
use crate::output;
use crate::saved_settings::SavedSettings;

/// What a manifest lists so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Saved {
    pub(crate) buckets: u64,
    pub(crate) objects: u64,
    /// Objects that the cluster refused to return.
    pub(crate) missing: u64,
    /// The size of all parts on disk.
    pub(crate) bytes: u64,
    /// The last bucket, which may be unfinished.
    pub(crate) bucket: Option<Bucket>,
    /// The last key of that bucket.
    pub(crate) key: Option<Key>,
    parts: u64,
}

/// Appends to a backup. It holds a lock that keeps other processes from doing so.
pub(crate) struct Writer {
    directory: PathBuf,
    manifest: File,
    place: Place,
    saved: Saved,
}

impl Writer {
    /// `only` has the buckets that were asked for, in order, and is empty for all buckets.
    pub(crate) fn open(
        directory: &Path,
        cluster: ClusterId,
        only: &[Bucket],
    ) -> anyhow::Result<Self> {
        let start = Start {
            format: manifest::FORMAT.0,
            cluster: cluster.to_string(),
            at: super::now(),
            only: only.iter().map(Bucket::to_string).collect(),
        };
        let mut writer = Self {
            directory: std::path::absolute(directory)?,
            manifest: lock_manifest(directory)?,
            place: Place::default(),
            saved: Saved::default(),
        };
        let earlier = unfinished_start(directory)?;
        if let Some(earlier) = &earlier {
            ensure!(
                earlier.cluster == start.cluster,
                "it holds an unfinished backup of another cluster; choose another directory"
            );
            ensure!(
                earlier.only == start.only,
                "it holds an unfinished backup of other buckets; repeat the --bucket options of \
                 that backup, or choose another directory"
            );
            output::note(&format!("going on with the backup that began at {}", earlier.at));
            writer.keep_intact_parts()?;
        }
        writer.discard_the_rest()?;
        if earlier.is_none() {
            writer.append(&Entry::Start(start))?;
        }
        Ok(writer)
    }

    pub(crate) fn saved(&self) -> &Saved {
        &self.saved
    }

    pub(crate) fn begin_bucket(
        &mut self,
        bucket: &Bucket,
        settings: Option<SavedSettings>,
    ) -> anyhow::Result<()> {
        self.append(&Entry::Bucket { name: bucket.to_string(), settings })
    }

    /// Adds objects to the bucket that was begun last.
    pub(crate) fn add_part(&mut self, draft: Draft) -> anyhow::Result<()> {
        let Some(part) = draft.write(&self.directory, self.saved.parts + 1)? else { return Ok(()) };
        File::open(&self.directory)?.sync_all()?;
        self.append(&Entry::Part(part))
    }

    pub(crate) fn finish(&mut self) -> anyhow::Result<()> {
        for directory in self.directory.ancestors().take(2) {
            match File::open(directory) {
                // A user may have the right to write to a directory, but not to read its parent.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                opened => opened?.sync_all()?,
            }
        }
        self.append(&Entry::End { at: super::now() })
    }

    /// Moves behind the last entry that precedes all damaged parts.
    fn keep_intact_parts(&mut self) -> anyhow::Result<()> {
        let mut reader = Reader::open(&self.directory)?;
        while let Some(entry) = reader.next()? {
            if let Entry::Part(part) = &entry
                && let Err(error) = part.read(&self.directory)
            {
                output::note(&format!("warning: {error:#}; saving again from there on"));
                break;
            }
            self.saved.count(&entry)?;
            self.place = reader.place().clone();
        }
        Ok(())
    }

    fn discard_the_rest(&mut self) -> anyhow::Result<()> {
        self.manifest.set_len(self.place.offset)?;
        self.manifest.sync_data()?;
        for number in self.saved.parts + 1.. {
            match fs::remove_file(part::path(&self.directory, number)) {
                Err(error) if error.kind() == ErrorKind::NotFound => break,
                removed => removed?,
            }
        }
        Ok(())
    }

    fn append(&mut self, entry: &Entry) -> anyhow::Result<()> {
        self.manifest.write_all(&self.place.encode(entry)?)?;
        self.manifest.sync_data()?;
        self.saved.count(entry)
    }
}

impl Saved {
    fn count(&mut self, entry: &Entry) -> anyhow::Result<()> {
        match entry {
            Entry::Start(_) | Entry::End { .. } => {}
            Entry::Bucket { name, .. } => {
                self.buckets += 1;
                (self.bucket, self.key) = (Some(Bucket::plain_or_typed(name.clone())?), None);
            }
            Entry::Part(part) => {
                self.parts = part.number;
                self.objects += part.objects;
                self.missing += part.missing;
                self.bytes += part.bytes;
                self.key = Some(part.last_key()?);
            }
        }
        Ok(())
    }
}

/// Opens the manifest, after creating it and its directory if necessary.
fn lock_manifest(directory: &Path) -> anyhow::Result<File> {
    // A backup holds all data of the cluster, so other users get no access by default.
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let path = directory.join(manifest::FILE_NAME);
    if !path.try_exists()? {
        for entry in fs::read_dir(directory)? {
            let name = entry?.file_name();
            let shown = name.display();
            ensure!(name == "lost+found", "it holds {shown}; choose a new or empty directory");
        }
    }
    let manifest = File::options().append(true).create(true).open(path)?;
    match manifest.try_lock() {
        Ok(()) => Ok(manifest),
        Err(TryLockError::WouldBlock) => bail!("another backup is writing to it"),
        Err(TryLockError::Error(error)) => Err(error).context("cannot lock the manifest"),
    }
}

/// The first entry of the directory's backup, if it has one. Refuses a backup that is finished, or
/// that may be finished behind a damaged line, so that no such backup is ever changed.
fn unfinished_start(directory: &Path) -> anyhow::Result<Option<Start>> {
    let (mut reader, mut first) = (Reader::open(directory)?, None);
    while let Some(entry) = reader.next()? {
        match entry {
            Entry::Start(start) => first = Some(start),
            Entry::Bucket { .. } | Entry::Part(_) => {}
            Entry::End { at } => {
                bail!("it holds a backup that was finished at {at}; choose another directory")
            }
        }
    }
    Ok(first)
}

//! Begins a backup, or goes on with an unfinished one.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dynamo_bulk::saved_revocation::SavedRevocation;
use dynamo_bulk::{clock, reporter};
use dynamo_client::{Bucket, ClusterId, Key, Replication, WallTime};

use super::folder::{Folder, ManifestFile};
use super::label::Label;
use super::manifest::{self, Entry, Heading, Link, Place, Reader, Start};
use super::part::{self, Draft, Part};
use crate::status;

/// What a manifest lists so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Saved {
    pub(crate) buckets: BTreeSet<Bucket>,
    pub(crate) objects: u64,
    /// Objects that the cluster refused to return.
    pub(crate) missing: u64,
    /// The last bucket, if it may be unfinished.
    pub(crate) bucket: Option<Bucket>,
    /// The last key of that bucket.
    pub(crate) key: Option<Key>,
    /// The heading of that bucket.
    pub(crate) heading: Heading,
    /// When the interrupted run began, if this backup keeps any data or settings from that run.
    pub(crate) resumed_from: Option<WallTime>,
    /// The latest cursor of each bucket that has one.
    pub(crate) final_cursors: manifest::FinalCursors,
    /// For each bucket that is saved in full and has objects: the retention of its feed, and its size.
    pub(crate) bytes_in_full: Vec<(Option<u64>, u64)>,
    /// The size of each part, in the order of their numbers.
    parts: Vec<u64>,
}

/// Appends to a backup.
pub(crate) struct Writer {
    folder: Box<dyn Folder>,
    manifest: Box<dyn ManifestFile>,
    cluster: String,
    link: Option<Link>,
    replication: Option<Replication>,
    /// The cursor for the next part's entry.
    new_cursor: Option<String>,
    place: Place,
    saved: Saved,
}

impl Writer {
    /// `only` has the buckets that were asked for, in order, and is empty for all buckets.
    /// `link` is `None` without `--incremental`.
    pub(crate) fn open(
        folder: Box<dyn Folder>,
        cluster: ClusterId,
        only: &[Bucket],
        revocations: Vec<SavedRevocation>,
        link: Option<Link>,
    ) -> anyhow::Result<Self> {
        let (cluster, only) = (cluster.to_string(), only.iter().map(Bucket::to_string).collect());
        let (text, manifest) = folder.open_manifest()?;
        let (place, saved) = (Place::default(), Saved::default());
        let (replication, new_cursor) = Default::default();
        let mut writer =
            Self { folder, manifest, cluster, link, replication, new_cursor, place, saved };
        if let Some(earlier) = unfinished_start(&text)? {
            ensure!(
                earlier.cluster == writer.cluster,
                "it holds an unfinished backup of another cluster; choose another directory"
            );
            ensure!(
                earlier.chain.is_some() == writer.link.is_some(),
                "it holds an unfinished backup that began {} --incremental; repeat the command of \
                 that backup, or choose another directory",
                if earlier.chain.is_some() { "with" } else { "without" }
            );
            let (at, age) = (&earlier.at, age(&earlier.at)?);
            if earlier.only == only && earlier.chain == writer.link {
                status::note(&format!("going on with the backup that began at {at}, {age} ago"));
                writer.keep_intact_parts(&text)?;
                if !writer.saved.buckets.is_empty() {
                    writer.saved.resumed_from = Some(super::moment(at)?);
                }
                writer.manifest.begin(writer.place.offset, &[])?;
                writer.remove_unlisted_parts()?;
                return Ok(writer);
            }
            // A series has no other folder to choose, and the new backup has all that matters.
            ensure!(
                writer.link.is_some(),
                "it holds an unfinished backup of other buckets; repeat the --bucket options of \
                 that backup, or choose another directory"
            );
            status::note(&format!("replacing the unfinished backup that began at {at}, {age} ago"));
            // The parts go before the first line does. Otherwise they would look like a damaged backup.
            let first_line = text.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
            writer.manifest.begin(first_line.len() as u64, &[])?;
            writer.remove_unlisted_parts()?;
        } else {
            ensure!(
                part::stored(&*writer.folder)?.is_empty(),
                "it holds a backup that has lost its manifest; choose another directory"
            );
        }
        let (cluster, chain) = (writer.cluster.clone(), writer.link.clone());
        let format = manifest::format_of(chain.as_ref());
        let start = Start { format, cluster, at: super::now(), only, revocations, chain };
        writer.manifest.begin(0, &writer.place.encode(&Entry::Start(start))?)?;
        Ok(writer)
    }

    /// Records the cluster's N when the backup finishes.
    pub(crate) fn with_replication(self, n: Replication) -> Self {
        Self { replication: Some(n), ..self }
    }

    pub(crate) fn saved(&self) -> &Saved {
        &self.saved
    }

    pub(crate) fn begin_bucket(&mut self, heading: Heading) -> anyhow::Result<()> {
        let bucket = Bucket::parse(heading.name.clone())?;
        let entry = if bucket.is_grouped() {
            Entry::GroupedBucket(heading)
        } else if bucket.is_linearizable() {
            Entry::LinearizableBucket(heading)
        } else {
            Entry::Bucket(heading)
        };
        self.append(&entry, 0)
    }

    /// Adds objects to the bucket that was begun last.
    pub(crate) fn add_part(&mut self, draft: Draft) -> anyhow::Result<()> {
        let number = self.saved.parts.len() as u64 + 1;
        let cursor = self.new_cursor.take();
        let Some((mut file, summary)) = draft.compress(number)? else { return Ok(()) };
        let bucket = self.saved.bucket.as_ref().context("a part needs a bucket")?;
        let format = if bucket.is_grouped() {
            manifest::GROUPED_FORMAT.0
        } else {
            manifest::format_of(self.link.as_ref())
        };
        let label = Label {
            format,
            cluster: self.cluster.clone(),
            bucket: bucket.to_string(),
            settings: self.saved.heading.settings,
            changes_ms: self.saved.heading.changes_ms,
            full: self.saved.heading.full.clone(),
            chain: self.link.clone(),
            part: summary,
        };
        let hash = label.append_to(&mut file)?;
        let mut part = Part::new(label.part, file.len(), hash);
        part.cursor = cursor;
        self.folder.create(&part::file_name(number), file.into())?;
        let bytes = part.bytes;
        self.append(&Entry::Part(part), bytes)
    }

    /// Records a cursor that follows all reads of the current bucket, including those of the next part.
    pub(crate) fn set_final_cursor(&mut self, cursor: Option<String>) {
        self.saved.final_cursors.insert(self.saved.heading.name.clone(), cursor.clone());
        self.new_cursor = cursor;
    }

    pub(crate) fn finish(&mut self, revocations: Vec<SavedRevocation>) -> anyhow::Result<()> {
        // A backup may take hours, in which a job that tidies up can remove its first files.
        let stored = part::stored(&*self.folder)?;
        for (number, bytes) in (1..).zip(&self.saved.parts) {
            let name = part::file_name(number);
            ensure!(stored.get(&number) == Some(bytes), "{name} was removed or changed meanwhile");
        }
        let (chain, replication) = (self.link.clone(), self.replication.map(Replication::get));
        let (at, final_cursors) = (super::now(), self.saved.final_cursors.clone());
        let line =
            self.encode(&Entry::End { at, revocations, chain, replication, final_cursors })?;
        self.manifest.finish(&line)
    }

    /// Moves behind the last entry that precedes all damaged parts. If that is in a bucket of changes,
    /// it moves before the bucket, because the list of its changed keys is gone.
    fn keep_intact_parts(&mut self, text: &[u8]) -> anyhow::Result<()> {
        let mut reader = Reader::new(text);
        let (mut before_changes, mut has_reads_after_cursor) = (None, false);
        while let Some(entry) = reader.next()?.transpose()? {
            if let Entry::Bucket(heading)
            | Entry::LinearizableBucket(heading)
            | Entry::GroupedBucket(heading) = &entry
            {
                // The previous bucket is complete, but the interrupted run recorded no cursor after its
                // last reads. An earlier cursor could hide a revert, so the next backup saves it in full.
                if has_reads_after_cursor
                    && let Some(cursor) = self.saved.final_cursors.get_mut(&self.saved.heading.name)
                {
                    *cursor = None;
                }
                let before = || (self.place.clone(), Saved { bucket: None, ..self.saved.clone() });
                before_changes = heading.is_of_changes(self.link.as_ref()).then(before);
            }
            if let Entry::Part(part) = &entry
                && let Err(damage) = part.read(&*self.folder)?
            {
                reporter::note(&format!("warning: {damage}; saving again from there on"));
                break;
            }
            has_reads_after_cursor = matches!(&entry, Entry::Part(part) if part.cursor.is_none());
            self.saved.count(&entry, self.link.as_ref())?;
            self.place = reader.place().clone();
        }
        if let Some(before) = before_changes {
            (self.place, self.saved) = before;
        }
        Ok(())
    }

    fn remove_unlisted_parts(&self) -> anyhow::Result<()> {
        let unlisted = part::stored(&*self.folder)?.split_off(&(self.saved.parts.len() as u64 + 1));
        unlisted.into_keys().try_for_each(|number| self.folder.remove(&part::file_name(number)))
    }

    fn append(&mut self, entry: &Entry, part_bytes: u64) -> anyhow::Result<()> {
        let line = self.encode(entry)?;
        self.manifest.append(&line, part_bytes)?;
        self.saved.count(entry, self.link.as_ref())
    }

    fn encode(&mut self, entry: &Entry) -> anyhow::Result<Vec<u8>> {
        let line = self.place.encode(entry)?;
        ensure!(
            self.place.offset <= manifest::BYTES_MAX,
            "the manifest is full; divide the buckets among several backups with --bucket"
        );
        Ok(line)
    }
}

impl Saved {
    /// The size of all parts.
    pub(crate) fn bytes(&self) -> u64 {
        self.parts.iter().sum()
    }

    fn count(&mut self, entry: &Entry, link: Option<&Link>) -> anyhow::Result<()> {
        match entry {
            Entry::Start(_) | Entry::End { .. } => {}
            Entry::Bucket(heading)
            | Entry::LinearizableBucket(heading)
            | Entry::GroupedBucket(heading) => {
                let bucket = Bucket::parse(heading.name.clone())?;
                self.buckets.insert(bucket.clone());
                if heading.cursor.is_some() {
                    self.final_cursors.insert(heading.name.clone(), heading.cursor.clone());
                }
                (self.bucket, self.heading, self.key) = (Some(bucket), heading.clone(), None);
            }
            Entry::Part(part) => {
                self.parts.push(part.bytes);
                if part.cursor.is_some() {
                    self.final_cursors.insert(self.heading.name.clone(), part.cursor.clone());
                }
                if !self.heading.is_of_changes(link) {
                    match self.bytes_in_full.last_mut().filter(|_| self.key.is_some()) {
                        Some((_, bytes)) => *bytes += part.bytes,
                        None => self.bytes_in_full.push((self.heading.changes_ms, part.bytes)),
                    }
                }
                self.objects += part.objects;
                self.missing += part.missing;
                self.key = Some(part.last_key()?);
            }
        }
        Ok(())
    }
}

/// The first entry of a manifest, if it has one. Refuses a backup that is finished, or that may be
/// finished behind a damaged line, so that no such backup is ever changed.
fn unfinished_start(text: &[u8]) -> anyhow::Result<Option<Start>> {
    let (mut reader, mut first) = (Reader::new(text), None);
    while let Some(entry) = reader.next()?.transpose()? {
        match entry {
            Entry::Start(start) => first = Some(start),
            Entry::Bucket(_)
            | Entry::LinearizableBucket(_)
            | Entry::GroupedBucket(_)
            | Entry::Part(_) => {}
            Entry::End { at, .. } => {
                bail!("it holds a backup that was finished at {at}; choose another directory")
            }
        }
    }
    Ok(first)
}

/// The time since a moment of the manifest, in whole seconds.
fn age(moment: &str) -> anyhow::Result<humantime::Duration> {
    let age = Duration::from_micros(clock::wall().0.saturating_sub(super::moment(moment)?.0));
    Ok(Duration::from_secs(age.as_secs()).into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_age_of_a_backup_is_shown_in_the_units_of_people() {
        let then = dynamo_bulk::clock::wall().0 - (9 * 24 + 2) * 3_600_000_000;
        let age = super::age(&dynamo_json::timestamp(dynamo_client::WallTime(then))).unwrap();
        assert!(age.to_string().starts_with("9days 2h"), "{age}");
    }
}

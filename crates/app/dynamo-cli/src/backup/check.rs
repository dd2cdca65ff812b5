//! Finds out whether a backup is whole, without a cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use anyhow::bail;
use dynamo_client::Bucket;
use indicatif::HumanBytes;

use super::manifest::{Entry, Reader};

/// The entries of a manifest, without those of buckets that were not asked for.
pub(crate) struct Selection {
    reader: Reader,
    /// Empty for all buckets.
    only: BTreeSet<String>,
    is_selected: bool,
}

impl Selection {
    pub(crate) fn open(directory: &Path, only: &[Bucket]) -> anyhow::Result<Self> {
        let only = only.iter().map(Bucket::to_string).collect();
        Ok(Self { reader: Reader::open(directory)?, only, is_selected: false })
    }

    pub(crate) fn next(&mut self) -> anyhow::Result<Option<Entry>> {
        while let Some(entry) = self.reader.next()? {
            match &entry {
                Entry::Start(_) | Entry::End { .. } => return Ok(Some(entry)),
                Entry::Bucket { name, .. } => {
                    self.is_selected = self.only.is_empty() || self.only.contains(name);
                }
                Entry::Part(_) => {}
            }
            if self.is_selected {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }
}

/// What the selected buckets of a backup hold in intact parts, and what they lack.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) objects: u64,
    buckets: u64,
    bytes: u64,
    began: Option<String>,
    ended: Option<String>,
    damaged_parts: u64,
    missing: u64,
    /// Why the rest of the manifest cannot be read.
    manifest_error: Option<anyhow::Error>,
}

/// Reads the manifest and all parts of the selected buckets. Tells `checked` of each part, with
/// the error if it is damaged.
pub(crate) fn check(
    directory: &Path,
    only: &[Bucket],
    mut checked: impl FnMut(Option<anyhow::Error>),
) -> anyhow::Result<Report> {
    let mut entries = Selection::open(directory, only)?;
    let mut unseen = entries.only.clone();
    let mut report = Report::default();
    loop {
        match entries.next() {
            Ok(Some(Entry::Start(start))) => report.began = Some(start.at),
            Ok(Some(Entry::Bucket { name, .. })) => {
                report.buckets += 1;
                unseen.remove(&name);
            }
            Ok(Some(Entry::Part(part))) => {
                report.missing += part.missing;
                let damage = part.read(directory).err();
                if damage.is_some() {
                    report.damaged_parts += 1;
                } else {
                    report.objects += part.objects;
                    report.bytes += part.bytes;
                }
                checked(damage);
            }
            Ok(Some(Entry::End { at })) => report.ended = Some(at),
            Ok(None) => break,
            Err(error) if report.began.is_none() => return Err(error),
            Err(error) => {
                report.manifest_error = Some(error);
                break;
            }
        }
    }
    if let Some(name) = unseen.first().filter(|_| report.ended.is_some()) {
        bail!("it has no bucket {name}");
    }
    Ok(report)
}

impl Report {
    /// Why the backup is not whole, if it is not.
    pub(crate) fn defect(&self) -> Option<String> {
        if let Some(error) = &self.manifest_error {
            Some(format!("{error:#}"))
        } else if self.ended.is_none() {
            Some("the backup is unfinished, and `dynamo backup` can go on with it".to_owned())
        } else if self.damaged_parts > 0 {
            Some(format!("{} of its files are damaged or absent", self.damaged_parts))
        } else if self.missing > 0 {
            Some(format!("it lacks {} objects that the cluster refused to return", self.missing))
        } else {
            None
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { objects, buckets, bytes, .. } = self;
        write!(f, "{objects} objects in {buckets} buckets, {}", HumanBytes(*bytes))?;
        match (&self.began, &self.ended) {
            (Some(began), Some(ended)) => write!(f, ", saved from {began} to {ended}"),
            (Some(began), None) => write!(f, ", saved from {began} on"),
            (None, _) => Ok(()),
        }
    }
}

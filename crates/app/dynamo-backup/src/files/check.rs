//! Finds out what a backup holds and whether it is whole, without a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

use anyhow::{anyhow, bail};
use dynamo_bulk::saved_revocation::SavedRevocation;
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::text::counted;
use dynamo_client::{Bucket, Replication};
use indicatif::HumanBytes;

use super::folder::Folder;
use super::manifest::{self, Entry, Heading, Link, Reader};
use super::part::{self, Damage, Part};
use super::salvage::{self, Orphan};

/// What the selected buckets of a backup hold in intact parts, and what they lack. It is smaller than
/// the manifest.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) cluster: Option<String>,
    pub(crate) revocations: BTreeSet<SavedRevocation>,
    pub(crate) buckets: BTreeMap<Bucket, SavedBucket>,
    pub(crate) began: Option<String>,
    pub(crate) ended: Option<String>,
    /// The N of the source cluster. Releases up to 0.1.4 recorded it only with bucket settings.
    pub(crate) replication: Option<u8>,
    pub(super) final_cursors: manifest::FinalCursors,
    /// `None` without `--incremental`.
    pub(crate) link: Option<Link>,
    /// The checksum of the manifest's last line, by which the next backup names this one.
    pub(crate) last_check: String,
    /// The buckets that the backup was asked for. Empty for all buckets.
    pub(super) only: Vec<String>,
    orphans: BTreeMap<u64, Orphan>,
    damaged_parts: u64,
    missing: u64,
    /// The first reason why the manifest may not list everything.
    manifest_damage: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct SavedBucket {
    pub(crate) heading: Heading,
    /// By their numbers, which is the order of the ring.
    pub(crate) parts: BTreeMap<u64, Part>,
}

/// How closely a check looks at the parts that the manifest lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// It downloads nothing, so other damage shows only when the restore reads the part.
    Sizes,
    Checksums,
}

/// Reads the manifest, and checks the parts of the buckets in `only`, or of all buckets if that is empty.
/// Tells `checked` of each part, with the error if it cannot be used.
pub(crate) fn check(
    folder: &dyn Folder,
    only: &[Bucket],
    depth: Depth,
    checked: impl FnMut(Option<Damage>),
) -> anyhow::Result<Report> {
    let report = Report::of_manifest(folder)?.map_err(|error| unreadable(folder, &error))?;
    let absent = only.iter().find(|name| !report.buckets.contains_key(name));
    if let Some(name) = absent.filter(|_| report.has_whole_manifest()) {
        bail!("it has no bucket {name}");
    }
    check_parts(folder, report, only, depth, checked)
}

/// Like [`check`], but the backup may lack buckets of `only`. The inner error says that the folder
/// holds no backup.
pub(super) fn check_present(
    folder: &dyn Folder,
    only: &[Bucket],
    depth: Depth,
    checked: impl FnMut(Option<Damage>),
) -> anyhow::Result<Result<Report, Damage>> {
    Ok(match Report::of_manifest(folder)? {
        Ok(report) => Ok(check_parts(folder, report, only, depth, checked)?),
        Err(error) => Err(unreadable(folder, &error)),
    })
}

fn unreadable(folder: &dyn Folder, error: &io::Error) -> Damage {
    anyhow!("cannot read {}: {error}", folder.name_of(manifest::FILE_NAME))
}

pub(super) fn check_parts(
    folder: &dyn Folder,
    mut report: Report,
    only: &[Bucket],
    depth: Depth,
    mut checked: impl FnMut(Option<Damage>),
) -> anyhow::Result<Report> {
    let orphans = std::mem::take(&mut report.orphans);
    let is_selected = |bucket: &Bucket| only.is_empty() || only.contains(bucket);
    let mut damaged_parts = 0;
    let mut note = |damage: Option<Damage>| {
        damaged_parts += u64::from(damage.is_some());
        checked(damage);
    };
    let listed: Vec<(Bucket, u64)> = (report.buckets.iter())
        .flat_map(|(bucket, saved)| saved.parts.keys().map(|number| (bucket.clone(), *number)))
        .collect();

    if !report.has_whole_manifest() {
        let mut unlisted: BTreeSet<u64> = part::stored(folder)?.into_keys().collect();
        unlisted.extend(orphans.keys());
        listed.iter().for_each(|(_, number)| _ = unlisted.remove(number));
        for number in unlisted {
            note(salvage::adopt(folder, number, orphans.get(&number), &mut report)?.err());
        }
    }
    report.buckets.retain(|bucket, _| is_selected(bucket));
    report.missing = report.missing_objects();
    // Keys that may read but not list get the check by checksums.
    let sizes = (depth == Depth::Sizes).then(|| part::stored(folder).ok()).flatten();
    for (bucket, number) in listed {
        let Some(saved) = report.buckets.get_mut(&bucket) else { continue };
        let part = &saved.parts[&number];
        let is_there = sizes.as_ref().is_some_and(|sizes| sizes.get(&number) == Some(&part.bytes));
        let damage = if is_there { None } else { part.read(folder)?.err() };
        if damage.is_some() {
            saved.parts.remove(&number);
        }
        note(damage);
    }
    Ok(Report { damaged_parts, ..report })
}

impl Report {
    /// Checks no part. The inner error says that there is neither a readable manifest nor a part.
    pub(super) fn of_manifest(folder: &dyn Folder) -> anyhow::Result<io::Result<Self>> {
        let mut report = Self::default();
        match folder.read(manifest::FILE_NAME, manifest::BYTES_MAX)? {
            Ok(text) => report.read_manifest(&text)?,
            Err(error) if part::stored(folder).is_ok_and(|parts| !parts.is_empty()) => {
                report = Self::without_manifest(error);
            }
            Err(error) => return Ok(Err(error)),
        }
        Ok(Ok(report))
    }

    pub(super) fn without_manifest(why: impl fmt::Display) -> Self {
        let manifest_damage = Some(format!("cannot read {}: {why}", manifest::FILE_NAME));
        Self { manifest_damage, ..Self::default() }
    }

    fn read_manifest(&mut self, text: &[u8]) -> anyhow::Result<()> {
        let mut reader = Reader::new(text);
        // A damaged line may have begun another bucket, so the parts behind it are orphans.
        let (mut bucket, mut is_certain) = (None, false);
        while let Some(line) = reader.next()? {
            match line {
                Ok(Entry::Start(start)) => {
                    (self.cluster, self.began) = (Some(start.cluster), Some(start.at));
                    (self.only, self.link) = (start.only, start.chain);
                    self.revocations.extend(start.revocations);
                }
                Ok(
                    Entry::Bucket(heading)
                    | Entry::LinearizableBucket(heading)
                    | Entry::GroupedBucket(heading),
                ) => {
                    let name = Bucket::parse(heading.name.clone())?;
                    let n = heading.settings.and_then(SavedSettings::replication);
                    self.replication = n.map(Replication::get).or(self.replication);
                    self.buckets.entry(name.clone()).or_default().heading = heading;
                    (bucket, is_certain) = (Some(name), true);
                }
                Ok(Entry::Part(part)) => match bucket.clone() {
                    Some(name) if is_certain => {
                        self.buckets.entry(name).or_default().parts.insert(part.number, part);
                    }
                    last_bucket => {
                        _ = self.orphans.insert(part.number, Orphan { part, last_bucket })
                    }
                },
                Ok(Entry::End { at, revocations, chain, replication, final_cursors }) => {
                    self.final_cursors = final_cursors;
                    self.replication = replication.or(self.replication);
                    self.link = self.link.take().or(chain);
                    self.ended = Some(at);
                    self.revocations.extend(revocations);
                }
                Err(damaged) => {
                    self.manifest_damage.get_or_insert_with(|| damaged.to_string());
                    is_certain = false;
                }
            }
        }
        self.last_check.clone_from(&reader.place().check);
        Ok(())
    }

    pub(crate) fn has_whole_manifest(&self) -> bool {
        self.manifest_damage.is_none() && self.ended.is_some()
    }

    /// Whether `backup` can go on with it.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.manifest_damage.is_none() && self.ended.is_none()
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.buckets.values().flat_map(|bucket| bucket.parts.values())
    }

    pub(crate) fn objects(&self) -> u64 {
        self.parts().map(|part| part.objects).sum()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.parts().map(|part| part.bytes).sum()
    }

    /// The objects that the cluster refused to return.
    pub(crate) fn missing_objects(&self) -> u64 {
        self.parts().map(|part| part.missing).sum()
    }

    /// Whether no line is left that could hold revocations.
    pub(crate) fn has_lost_revocations(&self) -> bool {
        self.began.is_none() && self.ended.is_none()
    }

    /// Counts parts that have turned out to be unusable after the check.
    pub(crate) fn add_damaged_parts(&mut self, count: u64) {
        self.damaged_parts += count;
    }

    /// Why the files are not those of a finished backup, if they are not.
    pub(super) fn damage(&self) -> Option<String> {
        if let Some(damage) = &self.manifest_damage {
            Some(damage.clone())
        } else if self.ended.is_none() {
            Some("the backup is unfinished, and `dynamo backup` can go on with it".to_owned())
        } else if self.damaged_parts > 0 {
            Some(format!("it has {}", counted(self.damaged_parts, "damaged or absent file")))
        } else {
            None
        }
    }

    /// Why the backup is not whole, if it is not.
    pub(super) fn defect(&self) -> Option<String> {
        let objects = counted(self.missing, "object");
        let lack = format!("it lacks {objects} that the cluster refused to return");
        self.damage().or((self.missing > 0).then_some(lack))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = HumanBytes(self.bytes());
        let buckets = counted(self.buckets.len(), "bucket");
        write!(f, "{} in {buckets}, {bytes}", counted(self.objects(), "object"))?;
        if let Some(n) = self.replication {
            write!(f, ", N={n}")?;
        }
        match (&self.began, &self.ended) {
            (Some(began), Some(ended)) => write!(f, ", saved from {began} to {ended}"),
            (Some(began), None) => write!(f, ", saved from {began} on"),
            (None, _) => Ok(()),
        }
    }
}

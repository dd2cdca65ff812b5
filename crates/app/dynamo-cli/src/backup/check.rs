//! Finds out what a backup holds and whether it is whole, without a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::bail;
use dynamo_client::Bucket;
use indicatif::HumanBytes;

use super::folder::Folder;
use super::manifest::{self, Entry, Reader, SavedRevocation};
use super::part::{self, Damage, Part};
use super::salvage::{self, Orphan};
use crate::output::counted;
use crate::saved_settings::SavedSettings;

/// What the selected buckets of a backup hold in intact parts, and what they lack. It is smaller than
/// the manifest.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) cluster: Option<String>,
    pub(crate) revocations: BTreeSet<SavedRevocation>,
    pub(crate) buckets: BTreeMap<Bucket, SavedBucket>,
    began: Option<String>,
    ended: Option<String>,
    damaged_parts: u64,
    missing: u64,
    /// The first reason why the manifest may not list everything.
    manifest_damage: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct SavedBucket {
    /// `None` if the bucket had none of its own.
    pub(crate) settings: Option<SavedSettings>,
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
    mut checked: impl FnMut(Option<Damage>),
) -> anyhow::Result<Report> {
    let mut report = Report::default();
    let mut orphans = BTreeMap::new();
    match folder.read(manifest::FILE_NAME, manifest::BYTES_MAX)? {
        Ok(text) => report.read_manifest(&text, &mut orphans)?,
        Err(error) if part::stored(folder).is_ok_and(|parts| !parts.is_empty()) => {
            report.manifest_damage = Some(format!("cannot read {}: {error}", manifest::FILE_NAME));
        }
        Err(error) => bail!("cannot read {}: {error}", folder.name_of(manifest::FILE_NAME)),
    }
    let is_selected = |bucket: &Bucket| only.is_empty() || only.contains(bucket);
    let mut damaged_parts = 0;
    let mut note = |damage: Option<Damage>| {
        damaged_parts += u64::from(damage.is_some());
        checked(damage);
    };
    let listed: Vec<(Bucket, u64)> = (report.buckets.iter())
        .flat_map(|(bucket, saved)| saved.parts.keys().map(|number| (bucket.clone(), *number)))
        .collect();

    if report.manifest_damage.is_some() || report.ended.is_none() {
        let mut unlisted: BTreeSet<u64> = part::stored(folder)?.into_keys().collect();
        unlisted.extend(orphans.keys());
        listed.iter().for_each(|(_, number)| _ = unlisted.remove(number));
        for number in unlisted {
            note(salvage::adopt(folder, number, orphans.get(&number), &mut report)?.err());
        }
    } else if let Some(name) = only.iter().find(|name| !report.buckets.contains_key(name)) {
        bail!("it has no bucket {name}");
    }
    report.buckets.retain(|bucket, _| is_selected(bucket));
    report.missing = report.parts().map(|part| part.missing).sum();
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
    fn read_manifest(
        &mut self,
        text: &[u8],
        orphans: &mut BTreeMap<u64, Orphan>,
    ) -> anyhow::Result<()> {
        let mut reader = Reader::new(text);
        // A damaged line may have begun another bucket, so the parts behind it are orphans.
        let (mut bucket, mut is_certain) = (None, false);
        while let Some(line) = reader.next()? {
            match line {
                Ok(Entry::Start(start)) => {
                    (self.cluster, self.began) = (Some(start.cluster), Some(start.at));
                    self.revocations.extend(start.revocations);
                }
                Ok(
                    Entry::Bucket { name, settings } | Entry::LinearizableBucket { name, settings },
                ) => {
                    let name = Bucket::parse(name)?;
                    self.buckets.entry(name.clone()).or_default().settings = settings;
                    (bucket, is_certain) = (Some(name), true);
                }
                Ok(Entry::Part(part)) => match bucket.clone() {
                    Some(name) if is_certain => {
                        self.buckets.entry(name).or_default().parts.insert(part.number, part);
                    }
                    last_bucket => _ = orphans.insert(part.number, Orphan { part, last_bucket }),
                },
                Ok(Entry::End { at, revocations }) => {
                    self.ended = Some(at);
                    self.revocations.extend(revocations);
                }
                Err(damaged) => {
                    self.manifest_damage.get_or_insert_with(|| damaged.to_string());
                    is_certain = false;
                }
            }
        }
        Ok(())
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.buckets.values().flat_map(|bucket| bucket.parts.values())
    }

    pub(crate) fn objects(&self) -> u64 {
        self.parts().map(|part| part.objects).sum()
    }

    /// Whether no line is left that could hold revocations.
    pub(crate) fn has_lost_revocations(&self) -> bool {
        self.began.is_none() && self.ended.is_none()
    }

    /// Counts parts that have turned out to be unusable after the check.
    pub(crate) fn add_damaged_parts(&mut self, count: u64) {
        self.damaged_parts += count;
    }

    /// Why the backup is not whole, if it is not.
    pub(crate) fn defect(&self) -> Option<String> {
        if let Some(damage) = &self.manifest_damage {
            Some(damage.clone())
        } else if self.ended.is_none() {
            Some("the backup is unfinished, and `dynamo backup` can go on with it".to_owned())
        } else if self.damaged_parts > 0 {
            Some(format!("it has {}", counted(self.damaged_parts, "damaged or absent file")))
        } else if self.missing > 0 {
            let objects = counted(self.missing, "object");
            Some(format!("it lacks {objects} that the cluster refused to return"))
        } else {
            None
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = HumanBytes(self.parts().map(|part| part.bytes).sum());
        let buckets = counted(self.buckets.len(), "bucket");
        write!(f, "{} in {buckets}, {bytes}", counted(self.objects(), "object"))?;
        match (&self.began, &self.ended) {
            (Some(began), Some(ended)) => write!(f, ", saved from {began} to {ended}"),
            (Some(began), None) => write!(f, ", saved from {began} on"),
            (None, _) => Ok(()),
        }
    }
}

//! Finds the bucket of a part for which a damaged manifest does not name one.

use anyhow::{anyhow, ensure};
use dynamo_client::Bucket;
use dynamo_types::Position;

use super::check::{Report, SavedBucket};
use super::folder::Folder;
use super::label::Label;
use super::manifest::{GROUPED_FORMAT, Heading, TOO_NEW};
use super::part::{self, Damage, Part};

/// This many keys are in the order of a wrong bucket once in 12! or 479 million times.
const TELLING_KEYS_MIN: u64 = 12;

/// A part whose line is intact, but stands behind a damaged line.
#[derive(Debug)]
pub(super) struct Orphan {
    pub(super) part: Part,
    /// The last bucket before the damage.
    pub(super) last_bucket: Option<Bucket>,
}

/// Adds a part to its bucket in the report, if the part is intact.
pub(super) fn adopt(
    folder: &dyn Folder,
    number: u64,
    orphan: Option<&Orphan>,
    report: &mut Report,
) -> anyhow::Result<Result<(), Damage>> {
    let file = match part::read(folder, number)? {
        Ok(file) => file,
        Err(damage) => return Ok(Err(damage)),
    };
    let unusable = |why| Ok(Err(anyhow!("{} {why}", folder.name_of(&part::file_name(number)))));
    if orphan.is_some_and(|orphan| !orphan.part.is(&file)) {
        return unusable("is damaged: it does not match its checksum");
    }
    if let Some(label) = Label::of(&file) {
        let Label { format, cluster, bucket, settings, changes_ms, full, chain, part } = label;
        ensure!(format <= GROUPED_FORMAT.0, TOO_NEW);
        if report.cluster.is_none() && report.link.is_none() {
            report.link.clone_from(&chain);
        }
        if part.number != number
            || *report.cluster.get_or_insert(cluster.clone()) != cluster
            || chain.is_some() && chain != report.link
        {
            return unusable("belongs to another backup");
        }
        let saved = report.buckets.entry(Bucket::parse(bucket.clone())?);
        let heading = Heading { name: bucket, settings, changes_ms, full, ..Heading::default() };
        let saved = saved.or_insert(SavedBucket { heading, ..SavedBucket::default() });
        saved.parts.insert(number, Part::new(part, file.len(), blake3::hash(&file)));
        return Ok(Ok(()));
    }
    // Release 0.1.2 wrote no labels. But each bucket puts its keys in another order, and a part is
    // in the order of its bucket.
    match orphan {
        Some(Orphan { part, last_bucket: Some(bucket) }) if is_in_order(part, &file, bucket)? => {
            report.buckets.entry(bucket.clone()).or_default().parts.insert(number, part.clone());
            Ok(Ok(()))
        }
        Some(_) => unusable("has no label, and the manifest has lost the name of its bucket"),
        None => unusable("is damaged, or has no label and is not in the manifest"),
    }
}

fn is_in_order(part: &Part, file: &[u8], bucket: &Bucket) -> anyhow::Result<bool> {
    let (mut objects, mut last) = (part.unpack(file)?, None);
    while let Some(object) = objects.next()? {
        let position = Some(Position::of(bucket, &object.key));
        if position < last {
            return Ok(false);
        }
        last = position;
    }
    Ok(part.objects >= TELLING_KEYS_MIN)
}

//! The manifest: one entry a line, each with a checksum that also covers all lines before it.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use dynamo_bulk::saved_revocation::SavedRevocation;
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_client::Bucket;
use dynamo_json::IndexBody;
use dynamo_types::Format;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::part::Part;

pub(super) const FILE_NAME: &str = "manifest.ndjson";
/// The format of a backup without a parent. It rises only when the files of such a backup change, so
/// that earlier releases can restore them until then.
const FULL_FORMAT: Format = Format(3);
/// The format of an increment, and the latest that a manifest can have. Earlier releases refuse it, and so
/// never take an increment for a whole backup.
pub(super) const INCREMENT_FORMAT: Format = Format(5);
/// The format in the labels of a grouped bucket's parts. Earlier releases refuse it when they salvage.
pub(super) const GROUPED_FORMAT: Format = Format(7);
/// Commands hold the manifest in memory. It takes about 40 kB for each GB of objects, so this is
/// enough for 25 TB.
pub(super) const BYTES_MAX: u64 = 1 << 30;
pub(super) const TOO_NEW: &str = "a later release made the backup; use that release's `dynamo`";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Entry {
    Start(Start),
    Bucket(Heading),
    /// Release 0.1.2 does not know this entry, so it refuses the backup before it writes anything. The
    /// format in the first line cannot do that: a resumed backup may meet its first such bucket later.
    LinearizableBucket(Heading),
    /// A grouped bucket of any kind. Releases up to 0.1.5 do not know this entry, so they refuse to restore,
    /// check, continue or prune the backup.
    GroupedBucket(Heading),
    Part(Part),
    End {
        at: String,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        revocations: Vec<SavedRevocation>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        chain: Option<Link>,
        /// The cluster's N. Releases up to 0.1.4 neither write nor read it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replication: Option<u8>,
        /// Releases up to 0.1.4 neither write nor read these.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        final_cursors: FinalCursors,
    },
}

/// For each bucket name, a change feed cursor that was taken after the bucket's last read, or `None` if
/// the feed gave none. If the feed can continue from it, no value in the backup has been rolled back.
pub(crate) type FinalCursors = BTreeMap<String, Option<String>>;

/// Precedes the parts of a bucket. Released programs refuse unknown fields in `settings`, but not beside it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Heading {
    pub(crate) name: String,
    /// `None` if the bucket has none of its own.
    pub(crate) settings: Option<SavedSettings>,
    /// The retention of the bucket's feed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) changes_ms: Option<u64>,
    /// `None` if unknown: releases up to 0.1.5 neither write nor read these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) indexes: Option<Vec<IndexBody>>,
    /// Where the next backup continues in the feed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<String>,
    /// Why an increment has the whole bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) full: Option<String>,
}

impl Heading {
    pub(crate) fn of(bucket: &Bucket) -> Self {
        Self { name: bucket.to_string(), ..Self::default() }
    }

    /// Whether the parts have only the keys that have changed since the parent of this backup.
    pub(super) fn is_of_changes(&self, link: Option<&Link>) -> bool {
        self.full.is_none() && link.is_some_and(|link| link.parent.is_some())
    }
}

/// A backup's place in its series. Its chain has all numbers from `first` to `number`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) number: u64,
    pub(crate) first: u64,
    /// The last checksum in the manifest of the backup before, unless this one is the first.
    pub(crate) parent: Option<String>,
}

pub(super) fn format_of(link: Option<&Link>) -> u16 {
    if link.is_some_and(|link| link.parent.is_some()) { INCREMENT_FORMAT.0 } else { FULL_FORMAT.0 }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) format: u16,
    pub(crate) cluster: String,
    pub(crate) at: String,
    /// The buckets that were asked for, in order. Empty for all buckets.
    pub(crate) only: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) revocations: Vec<SavedRevocation>,
    /// `None` without `--incremental`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) chain: Option<Link>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(borrow)]
    entry: &'a RawValue,
    check: &'a str,
}

/// A place between two lines of a manifest.
#[derive(Debug, Clone, Default)]
pub(super) struct Place {
    pub(super) offset: u64,
    /// The checksum of the line before.
    pub(super) check: String,
}

impl Place {
    /// Returns the line that holds `entry` at this place, and moves behind it.
    pub(super) fn encode(&mut self, entry: &Entry) -> serde_json::Result<Vec<u8>> {
        let entry = serde_json::value::to_raw_value(entry)?;
        self.check = check_of(&self.check, &entry);
        let mut line = serde_json::to_vec(&Line { entry: &entry, check: &self.check })?;
        line.push(b'\n');
        self.offset += line.len() as u64;
        Ok(line)
    }
}

fn check_of(previous: &str, entry: &RawValue) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(previous.as_bytes()).update(entry.get().as_bytes()).finalize().to_string()
}

/// Reads the lines of a manifest in order.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    place: Place,
    lines: u64,
    /// After a damaged line: the checksum that it should have, if the damage is in its checksum.
    corrected_check: Option<String>,
}

/// A line that does not match its checksum, or that follows a lost line.
#[derive(Debug, thiserror::Error)]
#[error("line {0} of {FILE_NAME} is damaged")]
pub(super) struct DamagedLine(u64);

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self { rest: text, place: Place::default(), lines: 0, corrected_check: None }
    }

    /// The place behind the last line that was read.
    pub(super) fn place(&self) -> &Place {
        &self.place
    }

    /// Returns `None` at the end of the file, and at a last line that an interruption has cut off.
    /// Goes on behind a damaged line.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Result<Entry, DamagedLine>>> {
        let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let text;
        (text, self.rest) = self.rest.split_at(end + 1);
        self.lines += 1;
        self.place.offset += text.len() as u64;
        // The checksum has a fixed distance from the end, so it is found in a damaged line too.
        let stated = text.len().saturating_sub(2 * blake3::OUT_LEN + b"\"}\n".len());
        let stated =
            String::from_utf8_lossy(&text[stated..]).chars().take(2 * blake3::OUT_LEN).collect();
        let previous = std::mem::replace(&mut self.place.check, stated);

        let line = serde_json::from_slice::<Line<'_>>(text).ok();
        let mut candidates = self.corrected_check.take().into_iter().chain([previous.clone()]);
        let entry = match line {
            Some(line) if candidates.any(|it| check_of(&it, line.entry) == line.check) => {
                line.entry
            }
            damaged => {
                self.corrected_check = damaged.map(|line| check_of(&previous, line.entry));
                return Ok(Some(Err(DamagedLine(self.lines))));
            }
        };
        // The checksum is right, so the line is as some release wrote it.
        let entry = serde_json::from_str(entry.get()).context(TOO_NEW)?;
        if let Entry::Start(start) = &entry {
            ensure!(start.format <= INCREMENT_FORMAT.0, TOO_NEW);
        }
        Ok(Some(Ok(entry)))
    }
}

//! The manifest: one entry a line, each with a checksum that also covers all lines before it.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use dynamo_types::Format;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::part::Part;
use crate::saved_settings::SavedSettings;

pub(super) const FILE_NAME: &str = "manifest.ndjson";
/// The format that backups are written in, and the latest that can be read. It rises only when the
/// files of a backup change, so that earlier releases can restore them until then.
pub(super) const FORMAT: Format = Format(3);
/// The longest line is the first, with the buckets of a command line, which Linux limits to less.
const LINE_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Entry {
    Start(Start),
    /// Precedes the parts of a bucket. `settings` is `None` if the bucket has none of its own.
    Bucket {
        name: String,
        settings: Option<SavedSettings>,
    },
    Part(Part),
    End {
        at: String,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) format: u16,
    pub(crate) cluster: String,
    pub(crate) at: String,
    /// The buckets that were asked for, in order. Empty for all buckets.
    pub(crate) only: Vec<String>,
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
    check: String,
}

impl Place {
    /// Returns the line that holds `entry` at this place, and moves behind it.
    pub(super) fn encode(&mut self, entry: &Entry) -> serde_json::Result<Vec<u8>> {
        let entry = serde_json::value::to_raw_value(entry)?;
        self.check = self.check_of(&entry);
        let mut line = serde_json::to_vec(&Line { entry: &entry, check: &self.check })?;
        line.push(b'\n');
        self.offset += line.len() as u64;
        Ok(line)
    }

    fn check_of(&self, entry: &RawValue) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.check.as_bytes()).update(entry.get().as_bytes()).finalize().to_string()
    }
}

/// Reads the entries of a manifest in order.
pub(crate) struct Reader {
    file: BufReader<File>,
    place: Place,
    lines: u64,
}

impl Reader {
    pub(crate) fn open(directory: &Path) -> anyhow::Result<Self> {
        let path = directory.join(FILE_NAME);
        let file = File::open(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self { file: BufReader::new(file), place: Place::default(), lines: 0 })
    }

    /// The place behind the last entry that was read.
    pub(super) fn place(&self) -> &Place {
        &self.place
    }

    /// Returns `None` at the end of the file, and at a last line that an interruption has cut off.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<Entry>> {
        let mut text = Vec::new();
        let read = self.file.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut text);
        let length = read.with_context(|| format!("cannot read {FILE_NAME}"))? as u64;
        if !text.ends_with(b"\n") && length < LINE_BYTES_MAX {
            return Ok(None);
        }
        self.lines += 1;
        let line = serde_json::from_slice::<Line<'_>>(&text).ok();
        let Some(line) = line.filter(|line| line.check == self.place.check_of(line.entry)) else {
            bail!("line {} of {FILE_NAME} is damaged", self.lines)
        };
        self.place = Place { offset: self.place.offset + length, check: line.check.to_owned() };
        // The checksum is right, so the line is as some release wrote it.
        let too_new = "a later release made the backup; use that release's `dynamo`";
        let entry = serde_json::from_str(line.entry.get()).context(too_new)?;
        if let Entry::Start(start) = &entry {
            ensure!(start.format <= FORMAT.0, too_new);
        }
        Ok(Some(entry))
    }
}

//! The label at the end of a part, by which the part can be restored without the manifest.
//!
//! It is a skippable frame, so LZ4 and release 0.1.2 pass over it.

use bytes::BufMut as _;
use dynamo_bulk::saved_settings::SavedSettings;
use serde::{Deserialize, Serialize};

use super::manifest::Link;
use super::part::Summary;

/// The first of the numbers that LZ4 reserves for skippable frames.
const SKIPPABLE_FRAME: u32 = 0x184D_2A50;

/// Holds no time, so that equal buckets give equal parts in backups without a parent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Label {
    pub(super) format: u16,
    pub(super) cluster: String,
    pub(super) bucket: String,
    pub(super) settings: Option<SavedSettings>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changes_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) full: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) chain: Option<Link>,
    pub(super) part: Summary,
}

impl Label {
    /// Adds the label to a file's objects, and returns the hash of the whole file.
    pub(super) fn append_to(&self, file: &mut Vec<u8>) -> anyhow::Result<blake3::Hash> {
        let json = serde_json::to_vec(self)?;
        file.put_u32_le(SKIPPABLE_FRAME);
        file.put_u32_le(u32::try_from(json.len() + size_of::<u32>() + blake3::OUT_LEN)?);
        file.extend_from_slice(&json);
        file.put_u32(u32::try_from(json.len())?);
        let mut hasher = blake3::Hasher::new();
        let check = hasher.update(file).finalize();
        file.extend_from_slice(check.as_bytes());
        Ok(hasher.update(check.as_bytes()).finalize())
    }

    /// Returns `None` if the file has no label, or if any of its bytes has changed.
    pub(super) fn of(file: &[u8]) -> Option<Self> {
        let (checked, check) = file.split_last_chunk::<{ blake3::OUT_LEN }>()?;
        let (rest, length) =
            checked.split_last_chunk().filter(|_| blake3::hash(checked) == *check)?;
        let start = rest.len().checked_sub(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        serde_json::from_slice(&rest[start..]).ok()
    }
}

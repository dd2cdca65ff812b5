//! A part: some objects of one bucket, in a compressed file that fits in memory.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};

use anyhow::{Context as _, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, BufMut as _, Bytes};
use dynamo_bulk::ndjson::Value;
use dynamo_client::{Key, WallTime};
use dynamo_types::limits::OBJECT_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::folder::Folder;

/// A part is closed at this size before compression. An interruption costs two parts at most, and
/// both commands hold only a few in memory.
const FULL_BYTES: usize = 8 << 20;
/// The same for a part of changed keys. A restore holds one such part of each backup of a chain.
const FULL_OF_CHANGES_BYTES: usize = 1 << 20;
/// No part is larger, compressed or not: a nearly full part, the largest object, and a margin.
const BYTES_MAX: u64 = (FULL_BYTES + 2 * OBJECT_BYTES_MAX) as u64;
/// Stands in the place of an expiry time. No saved version expired at the start of 1970.
const NEVER: u64 = 0;

/// An object with all its siblings, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SavedObject {
    pub(crate) key: Key,
    pub(crate) versions: Vec<(Value, Option<WallTime>)>,
}

impl SavedObject {
    /// Says in an increment that the key has no value.
    pub(crate) fn deleted(key: Key) -> Self {
        Self { key, versions: Vec::new() }
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.versions.is_empty()
    }

    /// When the last version expires, or `None` if any version never does.
    pub(crate) fn expires_at(&self) -> Option<WallTime> {
        self.versions.iter().try_fold(WallTime(0), |last, (_, at)| Some(last.max((*at)?)))
    }

    pub(crate) fn has_value_at(&self, now: WallTime) -> bool {
        self.expires_at().is_none_or(|moment| moment > now)
    }
}

/// The objects of a part that is not written yet.
#[derive(Default)]
pub(crate) struct Draft {
    bytes: Vec<u8>,
    objects: u64,
    missing: u64,
    last_key: Option<Key>,
}

impl Draft {
    pub(crate) fn add(&mut self, object: SavedObject) {
        let out = &mut self.bytes;
        put_field(out, object.key.as_bytes());
        put_count(out, object.versions.len());
        for (value, expires_at) in &object.versions {
            out.put_u64(expires_at.map_or(NEVER, |moment| moment.0));
            put_field(out, &value.content_type);
            put_field(out, &value.bytes);
        }
        self.objects += 1;
        self.last_key = Some(object.key);
    }

    /// Notes an object that the cluster refuses to return.
    pub(crate) fn add_missing(&mut self, key: Key) {
        self.missing += 1;
        self.last_key = Some(key);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes.len() >= FULL_BYTES
    }

    pub(crate) fn is_full_of_changes(&self) -> bool {
        self.bytes.len() >= FULL_OF_CHANGES_BYTES
    }

    /// Returns `None` if the draft has no object.
    pub(super) fn into_objects(self) -> Option<Objects> {
        (self.objects > 0).then(|| Objects { rest: self.bytes.into(), left: self.objects })
    }

    /// Returns the objects as an LZ4 frame, or `None` for an empty draft, which needs no file.
    pub(super) fn compress(self, number: u64) -> io::Result<Option<(Vec<u8>, Summary)>> {
        let Self { bytes, objects, missing, last_key: Some(last_key) } = self else {
            return Ok(None);
        };
        // The label and the manifest have a checksum of the whole file.
        let mut encoder = lz4::EncoderBuilder::new()
            .checksum(lz4::ContentChecksum::NoChecksum)
            .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
            .build(Vec::with_capacity(bytes.len() + bytes.len() / 64))?;
        encoder.write_all(&bytes)?;
        let (compressed, finished) = encoder.finish();
        finished?;
        let last_key_base64 = STANDARD.encode(last_key.as_bytes());
        let unpacked_bytes = (bytes.len() > FULL_OF_CHANGES_BYTES).then_some(bytes.len() as u64);
        Ok(Some((
            compressed,
            Summary { number, objects, missing, last_key_base64, unpacked_bytes },
        )))
    }
}

/// What the label and the manifest both say of a part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) number: u64,
    objects: u64,
    missing: u64,
    last_key_base64: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unpacked_bytes: Option<u64>,
}

/// What the manifest says of a part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(super) number: u64,
    pub(super) bytes: u64,
    blake3: String,
    pub(super) objects: u64,
    pub(super) missing: u64,
    last_key_base64: String,
    /// The size before compression. Parts of at most 1 MiB lack it, as do those of releases up to 0.1.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unpacked_bytes: Option<u64>,
    /// A change feed cursor that was taken after this part was read. Only some parts have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cursor: Option<String>,
}

/// Why a file cannot be used. The message names it.
pub(crate) type Damage = anyhow::Error;

impl Part {
    pub(super) fn new(summary: Summary, bytes: usize, hash: blake3::Hash) -> Self {
        let Summary { number, objects, missing, last_key_base64, unpacked_bytes } = summary;
        Self {
            number,
            bytes: bytes as u64,
            blake3: hash.to_string(),
            objects,
            missing,
            last_key_base64,
            unpacked_bytes,
            cursor: None,
        }
    }

    /// The memory that the objects take, or a lower bound if the manifest does not say.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.unpacked_bytes.unwrap_or(self.bytes)
    }

    /// The key after which the next part of the bucket begins.
    pub(super) fn last_key(&self) -> anyhow::Result<Key> {
        Ok(Key::new(STANDARD.decode(&self.last_key_base64)?)?)
    }

    /// Reads the file, and compares it with its checksum.
    pub(super) fn read(&self, folder: &dyn Folder) -> anyhow::Result<Result<Vec<u8>, Damage>> {
        Ok(read(folder, self.number)?.and_then(|file| {
            let name = || folder.name_of(&file_name(self.number));
            ensure!(self.is(&file), "{} is damaged: it does not match its checksum", name());
            Ok(file)
        }))
    }

    pub(super) fn is(&self, file: &[u8]) -> bool {
        blake3::hash(file).to_string() == self.blake3
    }

    pub(crate) fn objects(&self, folder: &dyn Folder) -> anyhow::Result<Result<Objects, Damage>> {
        Ok(self.read(folder)?.and_then(|file| self.unpack(&file)))
    }

    pub(super) fn unpack(&self, file: &[u8]) -> anyhow::Result<Objects> {
        let mut bytes = Vec::with_capacity(FULL_BYTES + FULL_BYTES / 8);
        lz4::Decoder::new(file)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
        // A restore holds the small parts of many increments at once.
        if bytes.len() < FULL_BYTES {
            bytes.shrink_to_fit();
        }
        Ok(Objects { rest: bytes.into(), left: self.objects })
    }
}

/// The objects of a part, in the order of the ring. Their values share the part's memory.
pub(crate) struct Objects {
    rest: Bytes,
    left: u64,
}

impl Objects {
    pub(crate) fn is_empty(&self) -> bool {
        self.left == 0
    }

    pub(crate) fn next(&mut self) -> anyhow::Result<Option<SavedObject>> {
        if self.left == 0 {
            ensure!(self.rest.is_empty(), "a part holds more objects than the manifest says");
            return Ok(None);
        }
        self.left -= 1;
        self.object().map(Some).context("a part holds a malformed object")
    }

    fn object(&mut self) -> Option<SavedObject> {
        let key = Key::new(take_field(&mut self.rest)?).ok()?;
        let mut versions = Vec::with_capacity(1);
        for _ in 0..self.rest.try_get_u32().ok()? {
            let moment = self.rest.try_get_u64().ok()?;
            let (content_type, bytes) = (take_field(&mut self.rest)?, take_field(&mut self.rest)?);
            let expires_at = (moment != NEVER).then_some(WallTime(moment));
            versions.push((Value { bytes, content_type }, expires_at));
        }
        Some(SavedObject { key, versions })
    }
}

pub(super) fn file_name(number: u64) -> String {
    format!("{number:08}.lz4")
}

/// Reads a part's file without checking it.
pub(super) fn read(folder: &dyn Folder, number: u64) -> anyhow::Result<Result<Vec<u8>, Damage>> {
    let name = file_name(number);
    let file = folder.read(&name, BYTES_MAX)?;
    Ok(file.map_err(|error| anyhow!("cannot read {}: {error}", folder.name_of(&name))))
}

/// The numbers of the parts in a folder, each with its size.
pub(super) fn stored(folder: &dyn Folder) -> anyhow::Result<BTreeMap<u64, u64>> {
    let mut parts = BTreeMap::new();
    folder.list(&mut |name, bytes| {
        let number = name.strip_suffix(".lz4").and_then(|digits| digits.parse().ok());
        parts.extend(number.filter(|it| file_name(*it) == name).map(|number| (number, bytes)));
        Ok(())
    })?;
    Ok(parts)
}

pub(super) fn take_field(rest: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(rest.try_get_u32().ok()?).ok()?;
    (length <= rest.len()).then(|| rest.split_to(length))
}

pub(super) fn put_field(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32(u32::try_from(count).expect("an object fits in one reply"));
}

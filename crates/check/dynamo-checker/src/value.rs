//! What clients write. Every value names its own write and the writes that its client had read. The
//! true causal order is therefore in the data itself, and no clock of the system is trusted.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::history::{KeyIndex, Seen, WriteId};

/// Marks a value that the workload wrote.
const MAGIC: u32 = 0xd1a0_5eed;
/// The checksum's length in bytes; it ends the value.
const CHECKSUM_BYTES: usize = 8;

/// What a value says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provenance {
    /// The write that made it.
    pub write: WriteId,
    /// The key it was written to.
    pub key: KeyIndex,
    /// The writes that the client had read, and that this write replaces.
    pub parents: Vec<WriteId>,
}

/// Why these bytes are not a value that a client wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DamagedValue {
    /// Shorter than it must be.
    #[error("the value is too short")]
    TooShort,
    /// The checksum is wrong.
    #[error("the value's checksum is wrong")]
    Checksum,
    /// The checksum matches, and the rest does not parse.
    #[error("the value is malformed")]
    Malformed,
}

/// The bytes of a value, followed by `padding` bytes without meaning and a checksum.
#[must_use]
pub fn encode(provenance: &Provenance, padding: usize) -> Bytes {
    let mut bytes = BytesMut::with_capacity(24 + 4 * provenance.parents.len() + padding);
    bytes.put_u32(MAGIC);
    bytes.put_u32(provenance.write.0);
    bytes.put_u16(provenance.key.0);
    bytes.put_u16(u16::try_from(provenance.parents.len()).expect("few siblings are read at once"));
    for parent in &provenance.parents {
        bytes.put_u32(parent.0);
    }
    bytes.put_bytes(0xa5, padding);
    let checksum = blake3::hash(&bytes);
    bytes.put_slice(&checksum.as_bytes()[..CHECKSUM_BYTES]);
    bytes.freeze()
}

/// The elements of `tags` in the [JSON](to_json) of a write. The first is also its field `first`. Values of one key
/// often share a tag, so that replicas must keep the rows of surviving siblings.
#[must_use]
pub fn tags_of(write: WriteId) -> [u8; 2] {
    [write.0 % 5, write.0 / 5 % 5].map(|tag| tag as u8)
}

/// Wraps a value in a JSON object that secondary indexes can read. [`decode`] takes this form too.
#[must_use]
pub fn to_json(write: WriteId, value: &[u8]) -> Bytes {
    let tags = tags_of(write);
    let digits = String::from_iter(value.iter().map(|byte| format!("{byte:02x}")));
    format!(r#"{{"first":{},"tags":{tags:?},"value":"{digits}"}}"#, tags[0]).into()
}

fn from_json(json: &[u8]) -> Option<Vec<u8>> {
    let digits = json.rsplit(|byte| *byte == b'"').nth(1)?;
    digits.chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()).collect()
}

/// Decodes a value.
///
/// # Errors
/// If the bytes are not a value that [`encode`] made.
pub fn decode(bytes: &[u8]) -> Result<Provenance, DamagedValue> {
    if bytes.starts_with(b"{") {
        let value = from_json(bytes).ok_or(DamagedValue::Malformed)?;
        let provenance = decode(&value)?;
        let is_intact = to_json(provenance.write, &value) == bytes;
        return is_intact.then_some(provenance).ok_or(DamagedValue::Checksum);
    }
    let (body, checksum) =
        bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(DamagedValue::TooShort)?;
    if blake3::hash(body).as_bytes()[..CHECKSUM_BYTES] != checksum[..] {
        return Err(DamagedValue::Checksum);
    }
    let word = |at: usize| {
        let four = body.get(at..at + 4).and_then(|b| <[u8; 4]>::try_from(b).ok());
        four.map(u32::from_be_bytes).ok_or(DamagedValue::Malformed)
    };
    if word(0)? != MAGIC {
        return Err(DamagedValue::Malformed);
    }
    let counts = word(8)?;
    let key = KeyIndex(u16::try_from(counts >> 16).expect("the upper half"));
    let parent_count = usize::try_from(counts & 0xffff).expect("sixteen bits");
    let parents: Result<Vec<WriteId>, DamagedValue> =
        (0..parent_count).map(|i| word(12 + 4 * i).map(WriteId)).collect();
    Ok(Provenance { write: WriteId(word(4)?), key, parents: parents? })
}

/// Finds the write that a value of this key belongs to.
#[must_use]
pub fn see(key: KeyIndex, bytes: &[u8]) -> Seen {
    match decode(bytes) {
        Ok(provenance) if provenance.key == key => Seen::Write(provenance.write),
        Ok(provenance) => Seen::Invention(format!("a value of another key: {provenance:?}")),
        Err(error) => Seen::Invention(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_reads_back_and_any_flipped_byte_is_noticed() {
        let provenance = Provenance {
            write: WriteId(70_000),
            key: KeyIndex(3),
            parents: vec![WriteId(1), WriteId(69_999)],
        };
        let bytes = encode(&provenance, 5);
        assert_eq!(decode(&bytes), Ok(provenance));
        for at in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1;
            assert!(decode(&damaged).is_err(), "byte {at}");
        }
        assert_eq!(decode(&[]), Err(DamagedValue::TooShort));
    }
}

//! The value of a hint's row.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::Format;
use dynamo_versioning::{DotSet, StoredRecord};

/// Flags in the first byte.
const ACKNOWLEDGING: u8 = 1;
const HAS_MINTED: u8 = 2;

/// What a fallback keeps of one key for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hint {
    /// Whether the hint counted towards w.
    pub acknowledging: bool,
    /// The versions that this node minted into the hint. If they are replaced here, no member would
    /// learn their numbers otherwise (history 47). The record's context has them too, so they at
    /// most double its size.
    pub minted: DotSet,
    /// The record, as a replica would store it.
    pub stored: StoredRecord,
}

impl Hint {
    /// The format that introduced [`minted`](Self::minted). Below it, that set must be empty.
    pub const MINTED_FROM: Format = Format(2);

    /// The flags, the minted versions if there are any, and the record.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode_hint_parts(self.acknowledging, &self.minted, &self.stored)
    }

    /// What [`encode`](Self::encode) wrote; `None` if the row is not that.
    #[must_use]
    pub fn decode(row: &Bytes) -> Option<Self> {
        let (flags, rest) = row.split_first()?;
        let (minted, read) = match flags & !ACKNOWLEDGING {
            0 => (DotSet::new(), 0),
            HAS_MINTED => DotSet::decode(rest).ok().filter(|(dots, _)| !dots.is_empty())?,
            _ => return None,
        };
        let stored = StoredRecord::decode(&row.slice(1 + read..)).ok()?;
        Some(Self { acknowledging: flags & ACKNOWLEDGING != 0, minted, stored })
    }

    /// The versions that this node minted into the hint, and that were replaced since.
    #[must_use]
    pub fn replaced(&self) -> DotSet {
        let mut replaced = self.minted.clone();
        self.stored.record.dots().for_each(|dot| replaced.remove(dot));
        replaced
    }
}

/// The row of a [`Hint`] into which this node has minted nothing.
#[must_use]
pub fn encode_hint(acknowledging: bool, stored: &StoredRecord) -> Bytes {
    encode_hint_parts(acknowledging, &DotSet::new(), stored)
}

/// Whether the [`Hint`] in a row counted towards w, and its record.
#[must_use]
pub fn decode_hint(row: &Bytes) -> Option<(bool, StoredRecord)> {
    Hint::decode(row).map(|hint| (hint.acknowledging, hint.stored))
}

/// The row of a [`Hint`] with these fields, which need not be copied into one.
pub(crate) fn encode_hint_parts(
    acknowledging: bool,
    minted: &DotSet,
    stored: &StoredRecord,
) -> Bytes {
    let record = stored.encode();
    let mut row = Vec::with_capacity(1 + minted.encoded_len() + record.len());
    row.push(if acknowledging { ACKNOWLEDGING } else { 0 });
    if !minted.is_empty() {
        row[0] |= HAS_MINTED;
        minted.encode(&mut row);
    }
    row.extend_from_slice(&record);
    row.into()
}

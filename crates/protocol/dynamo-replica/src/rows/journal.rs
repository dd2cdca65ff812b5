//! Journal rows: each lists what one write batch changed in the data that the node keeps in memory
//! (protocol rule 4).
//!
//! After a restart, the journal rows since a partition's last checkpoint restore its clock, horizon
//! and hash tree. The journal rows of the retry window restore the memory of requests.

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use dynamo_merkle::Sum;
use dynamo_types::{ActorId, PartitionId, Position, RequestId, WallTime};
use dynamo_versioning::{BodyDigest, Dot, DotSet};

const VERSION: u8 = 3;
const ENTRY_BYTES: usize = 1 + 2 + 8 + 8 + 16 + 16 + 16;
const CHANGE_BYTES: usize = 16 + 16 + 1 + 8;

/// One version that a write batch stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalEntry {
    /// Whether the version was stored as a hint, or only reported by a fallback. If so, no clock includes it.
    pub hint: bool,
    /// The object's partition. Its clock includes the dot, except that of a hint.
    pub partition: PartitionId,
    /// The version.
    pub dot: Dot,
    /// The object's position.
    pub position: Position,
    /// The id of the put that made the version.
    pub request: RequestId,
    /// A digest of what the put wrote.
    pub digest: BodyDigest,
}

/// How the change of one record affects its partition's hash tree and size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordChange {
    /// The record's position.
    pub position: Position,
    /// The difference to the record's leaf.
    pub sum: Sum,
    /// 1 if the record is new, -1 if it was removed, else 0.
    pub records: i8,
    /// How many bytes the record grew by, its name included.
    pub bytes: i64,
}

/// What one write batch changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JournalRow {
    /// The versions that it stored.
    pub entries: Vec<JournalEntry>,
    /// Its changes to hash trees.
    pub changes: Vec<RecordChange>,
    /// The dots that it added to each partition's horizon: the whole contexts of records that were
    /// collected or whose context was shortened.
    pub collected: Vec<(PartitionId, DotSet)>,
}

impl JournalRow {
    /// When an encoded row was written, and the rest of its bytes.
    pub(crate) fn split_time(mut row: &[u8]) -> Option<(WallTime, &[u8])> {
        if row.try_get_u8().ok()? != VERSION {
            return None;
        }
        Some((WallTime(row.try_get_u64().ok()?), row))
    }

    /// Whether the row has no content and need not be written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.changes.is_empty() && self.collected.is_empty()
    }

    /// Encodes the row, with the time at which it is written.
    #[must_use]
    pub fn encode(&self, wall: WallTime) -> Bytes {
        let fixed = 21 + self.entries.len() * ENTRY_BYTES + self.changes.len() * CHANGE_BYTES;
        let mut row = BytesMut::with_capacity(fixed);
        row.put_u8(VERSION);
        row.put_u64(wall.0);
        put_count(&mut row, self.entries.len());
        for entry in &self.entries {
            row.put_u8(u8::from(entry.hint));
            row.put_u16(entry.partition.0);
            row.put_u64(entry.dot.actor.0);
            row.put_u64(entry.dot.counter);
            row.put_u128(entry.position.0);
            row.put_u128(entry.request.0);
            row.put_u128(entry.digest.0);
        }
        put_count(&mut row, self.changes.len());
        for change in &self.changes {
            row.put_u128(change.position.0);
            row.put_u128(change.sum.0);
            row.put_i8(change.records);
            row.put_i64(change.bytes);
        }
        put_count(&mut row, self.collected.len());
        for (partition, dots) in &self.collected {
            row.put_u16(partition.0);
            let mut encoded = Vec::with_capacity(dots.encoded_len());
            dots.encode(&mut encoded);
            row.put_slice(&encoded);
        }
        row.freeze()
    }

    /// What [`JournalRow::encode`] wrote, and when; `None` if the row is not one of this version.
    #[must_use]
    pub fn decode(row: &[u8]) -> Option<(WallTime, Self)> {
        let (wall, mut rest) = Self::split_time(row)?;
        let mut journal = Self::default();
        for _ in 0..count(&mut rest, ENTRY_BYTES)? {
            journal.entries.push(JournalEntry {
                hint: rest.get_u8() != 0,
                partition: PartitionId(rest.get_u16()),
                dot: Dot { actor: ActorId(rest.get_u64()), counter: rest.get_u64() },
                position: Position(rest.get_u128()),
                request: RequestId(rest.get_u128()),
                digest: BodyDigest(rest.get_u128()),
            });
        }
        for _ in 0..count(&mut rest, CHANGE_BYTES)? {
            journal.changes.push(RecordChange {
                position: Position(rest.get_u128()),
                sum: Sum(rest.get_u128()),
                records: rest.get_i8(),
                bytes: rest.get_i64(),
            });
        }
        for _ in 0..count(&mut rest, 2)? {
            let partition = PartitionId(rest.try_get_u16().ok()?);
            let (dots, read) = DotSet::decode(rest).ok()?;
            rest.advance(read);
            journal.collected.push((partition, dots));
        }
        (!rest.has_remaining()).then_some((wall, journal))
    }
}

fn put_count(row: &mut BytesMut, count: usize) {
    row.put_u32(u32::try_from(count).expect("a batch holds far fewer"));
}

/// The number of items that follow, or `None` if the row is too short for them.
fn count(rest: &mut &[u8], item_bytes_min: usize) -> Option<usize> {
    let count = usize::try_from(rest.try_get_u32().ok()?).ok()?;
    (rest.len() / item_bytes_min >= count).then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn journal_rows_read_back_and_torn_ones_are_refused() {
        let entry = JournalEntry {
            hint: false,
            partition: PartitionId(7),
            dot: Dot { actor: ActorId(9), counter: 3 },
            position: Position(11),
            request: RequestId(13),
            digest: BodyDigest(17),
        };
        let journal = JournalRow {
            entries: vec![entry, JournalEntry { hint: true, ..entry }],
            changes: vec![RecordChange {
                position: Position(11),
                sum: Sum(5),
                records: -1,
                bytes: -300,
            }],
            collected: vec![(PartitionId(7), [entry.dot].into_iter().collect())],
        };
        let row = journal.encode(WallTime(5));
        assert_eq!(JournalRow::decode(&row), Some((WallTime(5), journal)));
        for length in 0..row.len() {
            assert_eq!(JournalRow::decode(&row[..length]), None, "{length} bytes");
        }
    }
}

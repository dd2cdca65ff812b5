//! The rows of a node's database, byte by byte.
//!
//! | column | key | value |
//! |---|---|---|
//! | objects | position (16, big endian), bucket length (1), bucket, key | `StoredRecord` |
//! | hints | intended node (8), then as the key of an object | [`Hint`] |
//! | meta | `b`, bucket | settings of the bucket |
//! | meta | `c`, partition (2) | [`Checkpoint`] |
//! | meta | `d`, bucket | its secondary indexes, as `dynamo-membership` writes them |
//! | meta | `e`, bucket | the end of the bucket's log of changed keys |
//! | meta | `f`, bucket, 0, end (8) | [`LogRow`] |
//! | meta | `h`, bucket | the epochs of that log |
//! | meta | `i`, bucket, 0, position (16), key | the object has a record; empty, or its [`Head`] |
//! | meta | `j`, number (8) | [`JournalRow`] |
//! | meta | `k`, bucket, 0, key | the same |
//! | meta | `n` | [`CheckpointNames`] |
//! | meta | `p`, position (16), name length (2), name, offset (4) | a [tail](join_tails) of a large collection |
//! | meta | `q`, bucket, 0, index (8), term, key | empty: a value of the object has this term |
//! | meta | `r`, partition (2), member (8) | [`Report`] |
//! | meta | `m` | all members, as `dynamo-membership` writes them |
//! | meta | `g`, partition (2) | configuration and promises, as `dynamo-register` writes them |
//! | meta | `l`, partition (2) | empty: the node may hold orphaned data of this partition |
//! | meta | `s` | empty: the disk has had the cluster's bucket settings |
//! | meta | `t` | [`TimeRow`] |
//! | meta | `u`, partition (2) | empty: the partition's ledger holds versions that may be unpublished |
//! | meta | `v`, partition (2) | empty: the copy has lost votes, and is not refilled yet |
//! | meta | `V` | the revoked keys, as `dynamo-membership` writes them |
//! | meta | `w` | the target layout, as `dynamo-membership` writes it |
//! | meta | `xb`, `xk` | the [`IndexBuild`] of the `i` rows and of the `k` rows |
//! | meta | `xf` | empty: the scrub has written heads |
//! | meta | `xh`, partition (2) | the stamp of the partition's valid heads |
//! | meta | `xp` | empty: the index may have rows of deleted copies |
//! | meta | `xq`, bucket, 0, index (8) | the fields of a secondary index and its [`IndexBuild`]; empty while it is dropped |
//!
//! The key of an object begins with its position, so a partition is one range to scan, transfer or
//! delete. The partition is the top bits of the position, so it could even be split without moving
//! a row. Integers are big endian. `docs/internals/storage-format.md` describes every row in full.

use bytes::{BufMut, Bytes, BytesMut};
use dynamo_types::{
    Bucket, Format, Key, NodeId, ObjectName, PartitionCount, PartitionId, Position,
};

/// First byte of a row with the settings of a bucket.
pub const BUCKET: u8 = b'b';
/// First byte of a clock checkpoint.
pub const CHECKPOINT: u8 = b'c';
/// First byte of another member's clock report.
pub const REPORT: u8 = b'r';
/// The only byte in the key of the row with the names of all checkpoints of this disk.
pub const NAMES: u8 = b'n';
/// First byte of a journal row.
pub const JOURNAL: u8 = b'j';
/// The only byte in the key of the row with all members.
pub const MEMBERS: u8 = b'm';
/// First byte of a row with a partition's configuration and this node's promises about it.
pub const REGISTER: u8 = b'g';
/// First byte of a row that says that the node may hold orphaned data of a partition.
pub const LEFTOVER: u8 = b'l';
/// First byte of a row that says that a partition's ledger is not at rest.
pub const UNFINISHED: u8 = b'u';
/// First byte of a row that says that this node's copy of a partition has lost votes.
pub const LOST_VOTES: u8 = b'v';
/// The only byte in the key of the row with the target layout.
pub const WANTED_LAYOUT: u8 = b'w';
/// The only byte in the key of the row with the revoked keys.
pub const REVOCATIONS: u8 = b'V';
/// The only byte in the key of the row with the cluster's time.
pub const TIME: u8 = b't';
/// The only byte in the key of the row that says which removals of bucket settings are forgotten.
pub const FORGOTTEN_REMOVALS: u8 = b'F';
/// The only byte in the key of the row that says that the disk has had the cluster's bucket settings.
pub const SETTINGS_KNOWN: u8 = b's';
/// The format that introduced that row.
pub const SETTINGS_KNOWN_FROM: Format = Format(4);

mod checkpoint;
mod checkpoint_names;
mod formats;
mod head;
mod hint;
pub(crate) mod index;
mod journal;
pub(crate) mod logs;
pub(crate) mod report;
mod tails;
pub(crate) mod terms;
mod time;

pub use checkpoint::Checkpoint;
pub use checkpoint_names::{CheckpointNames, GENERATIONS_FROM};
pub(crate) use checkpoint_names::{generation_of, least_generation};
pub use formats::{bucket_of, format_of, is_of_typed_bucket};
pub(crate) use head::{HEAD_VALUE_BYTES_MIN, parse_head_stamp_key};
pub use head::{HEADS_FROM, Head, head_fill_key, head_stamp_key};
pub(crate) use hint::encode_hint_parts;
pub use hint::{Hint, decode_hint, encode_hint};
pub(crate) use index::IndexOrder;
pub use index::{
    INDEX, INDEX_FROM, INDEX_STATE, IndexBuild, SORTED_INDEX, SORTED_INDEX_FROM, index_build_key,
    index_key, index_purge_key, parse_index_key, parse_sorted_index_key, sorted_index_build_key,
    sorted_index_key,
};
pub use journal::{JournalEntry, JournalRow, RecordChange};
pub use logs::{LOG_END, LOG_ENTRIES, LOG_HEADER, LogRow};
pub(crate) use logs::{LogEpoch, LogHeader, LogMark, log_entries_key, log_entries_range, log_key};
pub use report::Report;
pub(crate) use report::put_report;
pub use tails::{TAIL, join_tails, may_have_tails, object_of_tail, patches_of_tail, tail_range};
pub(crate) use tails::{begins_with, tail_between, tails_of_positions};
pub(crate) use terms::IndexId;
pub use terms::{DEFINITIONS, TERM, definitions_key};
pub use time::TimeRow;

/// The key of the row that says that the disk has had the cluster's bucket settings.
#[must_use]
pub fn settings_known_key() -> Bytes {
    Bytes::from_static(&[SETTINGS_KNOWN])
}

/// The key of an object's row.
#[must_use]
pub fn object_key(name: &ObjectName) -> Bytes {
    object_key_at(Position::of_object(name), &name.bucket, &name.key)
}

/// The key of an object's row whose position is known.
#[must_use]
pub fn object_key_at(position: Position, bucket: &Bucket, key: &Key) -> Bytes {
    let (bucket, key) = (bucket.as_bytes(), key.as_bytes());
    let mut row = BytesMut::with_capacity(17 + bucket.len() + key.len());
    row.put_u128(position.0);
    row.put_u8(u8::try_from(bucket.len()).expect("bucket names are short"));
    row.put_slice(bucket);
    row.put_slice(key);
    row.freeze()
}

/// The position and name of an object's row; `None` if the key is not one.
#[must_use]
pub fn parse_object_key(row: &Bytes) -> Option<(Position, ObjectName)> {
    let position = Position(u128::from_be_bytes(row.get(..16)?.try_into().ok()?));
    let bucket_len = usize::from(*row.get(16)?);
    if row.len() < 17 + bucket_len {
        return None;
    }
    let bucket = Bucket::decode(row.slice(17..17 + bucket_len)).ok()?;
    let key = Key::new(row.slice(17 + bucket_len..)).ok()?;
    Some((position, ObjectName { bucket, key }))
}

/// The range of a partition's objects: its first key, and the first key after it. The last
/// partition has no key after it.
#[must_use]
pub fn partition_range(count: PartitionCount, partition: PartitionId) -> (Bytes, Option<Bytes>) {
    let first = count.first_position(partition).0.to_be_bytes();
    let behind = count.last_position(partition).0.checked_add(1);
    let behind = behind.map(|position| Bytes::copy_from_slice(&position.to_be_bytes()));
    (Bytes::copy_from_slice(&first), behind)
}

/// The smallest key after `row`, where the next scan continues.
#[must_use]
pub fn behind(row: &[u8]) -> Bytes {
    let mut behind = BytesMut::with_capacity(row.len() + 1);
    behind.put_slice(row);
    behind.put_u8(0);
    behind.freeze()
}

/// The key of a bucket's settings.
#[must_use]
pub fn bucket_key(bucket: &Bucket) -> Bytes {
    let mut row = BytesMut::with_capacity(1 + bucket.as_bytes().len());
    row.put_u8(BUCKET);
    row.put_slice(bucket.as_bytes());
    row.freeze()
}

/// The key of the row with all members.
#[must_use]
pub fn members_key() -> Bytes {
    Bytes::from_static(&[MEMBERS])
}

/// The key of the row with the target layout.
#[must_use]
pub fn wanted_layout_key() -> Bytes {
    Bytes::from_static(&[WANTED_LAYOUT])
}

/// The key of the only row of this kind that a partition has.
fn partition_key(kind: u8, partition: PartitionId) -> Bytes {
    let [high, low] = partition.0.to_be_bytes();
    Bytes::copy_from_slice(&[kind, high, low])
}

fn parse_partition_key(kind: u8, row: &[u8]) -> Option<PartitionId> {
    match *row {
        [first, high, low] if first == kind => Some(PartitionId(u16::from_be_bytes([high, low]))),
        _ => None,
    }
}

/// The key of a partition's configuration.
#[must_use]
pub fn register_key(partition: PartitionId) -> Bytes {
    partition_key(REGISTER, partition)
}

/// The partition of a configuration's key; `None` for other keys.
#[must_use]
pub fn parse_register_key(row: &Bytes) -> Option<PartitionId> {
    parse_partition_key(REGISTER, row)
}

/// The key of the mark that this node may hold orphaned data of a partition.
#[must_use]
pub fn leftover_key(partition: PartitionId) -> Bytes {
    partition_key(LEFTOVER, partition)
}

/// The partition of such a mark; `None` for other keys.
#[must_use]
pub fn parse_leftover_key(row: &[u8]) -> Option<PartitionId> {
    parse_partition_key(LEFTOVER, row)
}

/// The key of the mark that says that a partition's ledger is not at rest.
#[must_use]
pub fn unfinished_key(partition: PartitionId) -> Bytes {
    partition_key(UNFINISHED, partition)
}

/// The partition of such a mark; `None` for other keys.
#[must_use]
pub fn parse_unfinished_key(row: &[u8]) -> Option<PartitionId> {
    parse_partition_key(UNFINISHED, row)
}

/// The key of the mark that says that this node's copy of a partition has lost votes.
#[must_use]
pub fn lost_votes_key(partition: PartitionId) -> Bytes {
    partition_key(LOST_VOTES, partition)
}

/// The partition of such a mark; `None` for other keys.
#[must_use]
pub fn parse_lost_votes_key(row: &[u8]) -> Option<PartitionId> {
    parse_partition_key(LOST_VOTES, row)
}

/// A key after those of all objects.
#[must_use]
pub fn behind_all_objects() -> Bytes {
    // The highest position, and a length that no bucket name has.
    Bytes::from_static(&[u8::MAX; 17])
}

/// The range of the rows with members' clock reports about a partition.
#[must_use]
pub fn report_range(partition: PartitionId) -> (Bytes, Bytes) {
    let [high, low] = partition.0.to_be_bytes();
    let first = Bytes::copy_from_slice(&[REPORT, high, low]);
    let mut behind = BytesMut::with_capacity(12);
    behind.put_slice(&[REPORT, high, low]);
    behind.put_bytes(u8::MAX, 9);
    (first, behind.freeze())
}

/// The key of the row with the names of all checkpoints of this disk.
#[must_use]
pub fn names_key() -> Bytes {
    Bytes::from_static(&[NAMES])
}

/// The key of the row with the cluster's time.
#[must_use]
pub fn time_key() -> Bytes {
    Bytes::from_static(&[TIME])
}

/// The key of a partition's clock checkpoint.
#[must_use]
pub fn checkpoint_key(partition: PartitionId) -> Bytes {
    partition_key(CHECKPOINT, partition)
}

/// The partition of a checkpoint's key.
#[must_use]
pub fn parse_checkpoint_key(row: &[u8]) -> Option<PartitionId> {
    parse_partition_key(CHECKPOINT, row)
}

/// The key of a member's last clock report about a partition.
#[must_use]
pub fn report_key(partition: PartitionId, member: NodeId) -> Bytes {
    let mut row = BytesMut::with_capacity(11);
    row.put_u8(REPORT);
    row.put_u16(partition.0);
    row.put_u64(member.0);
    row.freeze()
}

/// The partition and the member of a report's key.
#[must_use]
pub fn parse_report_key(row: &[u8]) -> Option<(PartitionId, NodeId)> {
    let (&tag, rest) = row.split_first()?;
    let (partition, member) = rest.split_first_chunk()?;
    let member = NodeId(u64::from_be_bytes(member.try_into().ok()?));
    (tag == REPORT).then_some((PartitionId(u16::from_be_bytes(*partition)), member))
}

/// The key of a journal row.
#[must_use]
pub fn journal_key(number: u64) -> Bytes {
    let mut row = BytesMut::with_capacity(9);
    row.put_u8(JOURNAL);
    row.put_u64(number);
    row.freeze()
}

/// The number of a journal row.
#[must_use]
pub fn parse_journal_key(row: &[u8]) -> Option<u64> {
    let (&tag, number) = row.split_first()?;
    (tag == JOURNAL).then_some(u64::from_be_bytes(number.try_into().ok()?))
}

/// The key of a hint's row.
#[must_use]
pub fn hint_key(intended: NodeId, position: Position, name: &ObjectName) -> Bytes {
    let object = object_key_at(position, &name.bucket, &name.key);
    let mut row = BytesMut::with_capacity(8 + object.len());
    row.put_u64(intended.0);
    row.put_slice(&object);
    row.freeze()
}

/// The node that a hint is for, and the object's position and name. `None` if the key is not a
/// hint's.
#[must_use]
pub fn parse_hint_key(row: &Bytes) -> Option<(NodeId, Position, ObjectName)> {
    let intended = NodeId(u64::from_be_bytes(row.get(..8)?.try_into().ok()?));
    let (position, name) = parse_object_key(&row.slice(8..))?;
    Some((intended, position, name))
}

/// The range of the hints for a node: its first key, and the first key after it. The highest
/// possible node has no key after it.
#[must_use]
pub fn hint_range(intended: NodeId) -> (Bytes, Option<Bytes>) {
    let first = Bytes::copy_from_slice(&intended.0.to_be_bytes());
    let behind = intended.0.checked_add(1);
    (first, behind.map(|node| Bytes::copy_from_slice(&node.to_be_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use alloc::vec::Vec;
    use dynamo_versioning::StoredRecord;

    #[test]
    fn an_object_row_reads_back_and_lies_in_its_partition() {
        let name = ObjectName {
            bucket: Bucket::new("carts").unwrap(),
            key: Key::new(vec![0, 255, b'/']).unwrap(),
        };
        let row = object_key(&name);
        let position = Position::of_object(&name);
        assert_eq!(parse_object_key(&row), Some((position, name)));
        let count = PartitionCount::new(8).unwrap();
        let (from, to) = partition_range(count, count.partition_of(position));
        assert!(from <= row && to.is_none_or(|to| row < to));
    }

    #[test]
    fn the_last_partition_has_no_end_and_the_others_meet() {
        let count = PartitionCount::new(4).unwrap();
        let ranges: Vec<_> = count.partitions().map(|p| partition_range(count, p)).collect();
        for pair in ranges.windows(2) {
            assert_eq!(pair[0].1.as_ref(), Some(&pair[1].0));
        }
        assert_eq!(ranges[3].1, None);
    }

    #[test]
    fn a_journal_key_reads_back() {
        assert_eq!(parse_journal_key(&journal_key(1 << 40)), Some(1 << 40));
    }

    #[test]
    fn a_hint_row_reads_back_and_lies_among_those_of_its_node() {
        let name =
            ObjectName { bucket: Bucket::new("carts").unwrap(), key: Key::new(vec![7]).unwrap() };
        let position = Position::of_object(&name);
        for intended in [NodeId(3), NodeId(u64::MAX)] {
            let row = hint_key(intended, position, &name);
            assert_eq!(parse_hint_key(&row), Some((intended, position, name.clone())));
            let (from, to) = hint_range(intended);
            assert!(from <= row && to.is_none_or(|to| row < to));
        }
        let stored = StoredRecord::default();
        let row = encode_hint(true, &stored);
        assert_eq!(decode_hint(&row), Some((true, stored)));
        assert_eq!(decode_hint(&Bytes::from_static(&[2])), None);
    }
}

//! The parts of the messages of range reads.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::iter::repeat_n;

use dynamo_types::limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX};
use dynamo_types::{Bucket, Key, PartitionId, RegisterTag};
use rkyv::Archived;

use super::archive::Unpack;
use super::bounds::SCANNED_KEYS_MAX;
use super::codec::{Bounded, Codec, Field, List, Read};
use super::tables::{codec, read_fields, structures};
use crate::client::Options;
use crate::listing::SCANNED_PARTITIONS_MAX;
use crate::peer::{OperationId, ScannedKey};
use crate::range::{KeyRange, Order, RangePage, RangeRequest, RangeScan, RangeScanReply};

structures! {
    KeyRange {
        order: Order,
        prefix: Bounded<KEY_BYTES_MAX>,
        from: Option<Key>,
        below: Option<Key>,
        after: Option<Key>,
    }
    RangeRequest { bucket: Bucket, range: Box<KeyRange>, limit: u32, options: Options }
    RangePage { keys: List<Key, { LIST_LIMIT_MAX as usize }>, next: Option<Key> }
    RangeScan {
        operation: OperationId,
        bucket: Bucket,
        range: KeyRange,
        partitions: List<(PartitionId, RegisterTag), SCANNED_PARTITIONS_MAX>,
        limit: u32,
        remaining_ms: u32,
    }
    RangeScanReply {
        operation: OperationId,
        keys: List<ScannedKey, SCANNED_KEYS_MAX>,
        stopped_at: Option<Key>,
        refused: List<PartitionId, SCANNED_PARTITIONS_MAX>,
        lacks_index: bool,
    }
}

pub(super) struct CompactRangeScan;

codec! {
    CompactRangeScan for RangeScan {
        operation: OperationId,
        bucket: Bucket,
        range: KeyRange,
        partitions: TagRuns,
        limit: u32,
        remaining_ms: u32,
    }
    RangeScan { operation, bucket, range, partitions, limit, remaining_ms } =>
        RangeScan { operation, bucket, range, partitions, limit, remaining_ms }
}

/// Tagged partitions, as a list of the partitions and a run-length encoding of their tags.
pub(super) struct TagRuns;

type Partitions = List<PartitionId, SCANNED_PARTITIONS_MAX>;
type Runs = List<(RegisterTag, u32), SCANNED_PARTITIONS_MAX>;

impl Codec for TagRuns {
    type Value = Vec<(PartitionId, RegisterTag)>;
    type Flat = <(Partitions, Runs) as Codec>::Flat;

    fn write(tagged: &Self::Value) -> Self::Flat {
        let runs = tagged.chunk_by(|(_, a), (_, b)| a == b);
        let runs = runs.map(|run| (run[0].1, u32::try_from(run.len()).unwrap_or(u32::MAX)));
        let partitions = tagged.iter().map(|(id, _)| PartitionId::write(id));
        (partitions.collect(), Runs::write(&runs.collect()))
    }

    fn read(archived: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        let (partitions, runs) = <(Partitions, Runs)>::read(archived, field)?;
        let tags: u64 = runs.iter().map(|(_, length)| u64::from(*length)).sum();
        if tags != partitions.len() as u64 {
            return Err(field.broken(&"the numbers of tags and partitions differ"));
        }
        let tags = runs.into_iter().flat_map(|(tag, length)| repeat_n(tag, length as usize));
        Ok(partitions.into_iter().zip(tags).collect())
    }
}

impl Codec for Box<KeyRange> {
    type Value = Self;
    type Flat = <KeyRange as Codec>::Flat;

    fn write(range: &Self) -> Self::Flat {
        KeyRange::write(range)
    }

    fn read(range: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        KeyRange::read(range, field).map(Self::new)
    }
}

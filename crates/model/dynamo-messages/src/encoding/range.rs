//! The parts of the messages of range reads.

use alloc::boxed::Box;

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

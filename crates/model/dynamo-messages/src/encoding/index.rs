//! The parts of the messages of secondary indexes.

use alloc::boxed::Box;

use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, PartitionId};
use rkyv::Archived;

use super::archive::Unpack;
use super::bounds::{INDEX_FIELDS_MAX, TEXT_BYTES_MAX};
use super::codec::{Bounded, Codec, Field, List, Read, Text};
use super::range::TagRuns;
use super::tables::{codec, read_fields, structures};
use crate::client::Options;
use crate::index::*;
use crate::listing::SCANNED_PARTITIONS_MAX;
use crate::peer::OperationId;
use crate::range::Order;

type Row = Bounded<ROW_BYTES_MAX>;
type Fields = List<Text<TEXT_BYTES_MAX>, INDEX_FIELDS_MAX>;

structures! {
    Index { bucket: Bucket, name: Text<TEXT_BYTES_MAX>, fields: Fields }
    Search { index: Text<TEXT_BYTES_MAX>, conditions: Row, order: Order, after: Option<Row> }
    QueryRequest { bucket: Bucket, search: Box<Search>, limit: u32, options: Options }
    Candidates {
        fields: Fields,
        id: u64,
        rows: List<Row, { LIST_LIMIT_MAX as usize }>,
        next: Option<Row>,
    }
    RowRange { order: Order, from: Row, below: Row }
    IndexScan {
        operation: OperationId,
        bucket: Bucket,
        name: Text<TEXT_BYTES_MAX>,
        id: u64,
        range: RowRange,
        partitions: TagRuns,
        limit: u32,
        remaining_ms: u32,
    }
    IndexScanReply {
        operation: OperationId,
        rows: List<Row, SCANNED_ROWS_MAX>,
        stopped_at: Option<Row>,
        refused: List<PartitionId, SCANNED_PARTITIONS_MAX>,
        lacks_index: bool,
    }
}

impl Codec for Box<Search> {
    type Value = Self;
    type Flat = <Search as Codec>::Flat;

    fn write(search: &Self) -> Self::Flat {
        Search::write(search)
    }

    fn read(search: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        Search::read(search, field).map(Self::new)
    }
}

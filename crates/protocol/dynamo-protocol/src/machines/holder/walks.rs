//! Questions that take several reads of the disk: scans of a bucket, and censuses of all buckets.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::index::IndexScanReply;
use dynamo_messages::range::RangeScanReply;
use dynamo_messages::{BucketScanReply, CensusReply};

use super::Holder;
use super::census::CensusWalk;
use super::queries::QueryWalk;
use super::ranges::RangeWalk;
use super::scan_answers::RowSizes;
use super::scans::ScanWalk;
use super::unpublished::{HeldWalk, LedgerWalk};
use crate::effect::{Column, LoadId, ScanId};
use crate::event::LoadedRow;
use crate::machines::base::{Page, ScanOwner};
use crate::rows;

/// Beyond this many walks, the node refuses those of its peers, which then ask another replica. Each
/// walk has a read in the shell's queue, which holds as many.
const WALKS_MAX: usize = 1024;
/// Bytes that one read of a range may bring.
const PAGE_BYTES_MAX: u32 = 4 << 20;

#[derive(Debug)]
pub(super) enum Walk {
    Scan(Box<ScanWalk>),
    Range(Box<RangeWalk>),
    Query(Box<QueryWalk>),
    Census(Box<CensusWalk>),
    Ledgers(Box<LedgerWalk>),
}

/// What a walk waits for.
#[derive(Debug)]
pub(super) enum Wait {
    /// At most this many rows of a range.
    Page(Column, (Bytes, Option<Bytes>), u32),
    /// At most this many rows of a sorted index, from the end of a range.
    BackwardPage((Bytes, Option<Bytes>), u32),
    /// These new loads, and the earlier ones.
    Loads(Vec<LoadId>),
}

impl Wait {
    /// A read without rows. A coordinator cannot take its own answer while it asks, so even a walk that has
    /// nothing to scan must wait for a read.
    pub(super) fn nothing() -> Self {
        Self::Page(Column::Objects, (rows::behind_all_objects(), None), 1)
    }
}

/// The answer to a question that this node has asked of itself.
pub(crate) enum OwnReply {
    Scan((BucketScanReply, RowSizes)),
    Range(RangeScanReply),
    Query(IndexScanReply),
    Census(CensusReply),
}

/// The walks under way, by number, and the reads that they wait for.
#[derive(Debug, Default)]
pub(super) struct Walks {
    walks: BTreeMap<u64, Walk>,
    next: u64,
    scans: BTreeMap<ScanId, u64>,
    /// A load may outlive its walk.
    loads: BTreeMap<LoadId, u64>,
    pub(super) held: Vec<HeldWalk>,
}

impl Walks {
    pub(super) fn is_full(&self) -> bool {
        self.walks.len() + self.held.len() >= WALKS_MAX
    }
}

impl Holder<'_> {
    /// Begins a walk. Its first step is always a read, so the answer comes with a later event.
    pub(super) fn begin_walk(&mut self, walk: Walk, first: Wait) {
        self.state.walks.next += 1;
        self.wait(self.state.walks.next, walk, first);
    }

    /// Takes in the rows of a range.
    pub(crate) fn scanned(&mut self, page: Page<'_>) -> Option<OwnReply> {
        let number = self.state.walks.scans.remove(&page.scan)?;
        let mut walk = self.state.walks.walks.remove(&number)?;
        self.base.counters.loads_failed += u64::from(page.failed);
        match &mut walk {
            Walk::Scan(scan) => self.scan_page_read(scan, page),
            Walk::Range(range) => self.range_page_read(range, page),
            Walk::Query(query) => self.query_page_read(query, page),
            Walk::Census(census) => self.census_page_read(census, page),
            Walk::Ledgers(_) => unreachable!("ledgers are loaded by name"),
        }
        self.continue_walk(number, walk)
    }

    /// Takes in a record.
    pub(crate) fn walk_loaded(&mut self, load: LoadId, row: LoadedRow) -> Option<OwnReply> {
        let number = self.state.walks.loads.remove(&load)?;
        let mut walk = self.state.walks.walks.remove(&number)?;
        match &mut walk {
            Walk::Scan(scan) => scan.loads.loaded(load, row),
            Walk::Range(range) => range.loads.loaded(load, row),
            Walk::Query(_) => unreachable!("a query loads no records"),
            Walk::Census(census) => self.census_record_loaded(census, load, row),
            Walk::Ledgers(ledgers) => self.ledger_loaded(ledgers, load, row),
        }
        self.continue_walk(number, walk)
    }

    fn continue_walk(&mut self, number: u64, mut walk: Walk) -> Option<OwnReply> {
        let next = match &mut walk {
            Walk::Scan(scan) => self.next_of_scan(scan),
            Walk::Range(range) => self.next_of_range(range),
            Walk::Query(query) => query.next_page(),
            Walk::Census(census) => self.next_of_census(census),
            Walk::Ledgers(ledgers) => {
                (!ledgers.loads.is_empty()).then(|| Wait::Loads(ledgers.loads.begin(self.base)))
            }
        };
        match (next, walk) {
            (Some(wait), walk) => self.wait(number, walk, wait),
            (None, Walk::Ledgers(ledgers)) => self.wait(number, ledgers.walk, ledgers.first),
            (None, Walk::Scan(scan)) => return self.answer_scan(*scan).map(OwnReply::Scan),
            (None, Walk::Range(range)) => return self.answer_range(*range).map(OwnReply::Range),
            (None, Walk::Query(query)) => return self.answer_query(*query).map(OwnReply::Query),
            (None, Walk::Census(census)) => {
                return self.answer_census(*census).map(OwnReply::Census);
            }
        }
        None
    }

    fn wait(&mut self, number: u64, walk: Walk, wait: Wait) {
        let walks = &mut self.state.walks;
        walks.walks.insert(number, walk);
        let (column, is_backward, range, rows) = match wait {
            Wait::Page(column, range, rows) => (column, false, range, rows),
            Wait::BackwardPage(range, rows) => (Column::Meta, true, range, rows),
            Wait::Loads(loads) => {
                return walks.loads.extend(loads.into_iter().map(|load| (load, number)));
            }
        };
        let owner = ScanOwner::Holder { is_backward };
        let scan = self.base.start_scan_of(column, owner, range, rows, PAGE_BYTES_MAX);
        walks.scans.insert(scan, number);
    }
}

//! Reads the pages of records that fill an almost empty copy on another node.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use dynamo_repair::anti_entropy::{AntiEntropyEvent, ReadId};
use dynamo_repair::budget::Work;
use dynamo_types::Position;

use super::{AntiEntropy, Scan, range_of};
use crate::machines::base::{Page, ScanOwner};

/// Decoding and encoding this many small records takes the event loop about a millisecond.
const PAGE_ROWS_MAX: u32 = 512;
/// The send window of a session.
const PAGE_BYTES_MAX: u32 = 256 << 10;

#[derive(Debug)]
pub(super) struct PageRead {
    pub(super) read: ReadId,
    pub(super) positions: RangeInclusive<Position>,
}

impl AntiEntropy<'_> {
    pub(super) fn read_page(&mut self, page: &PageRead) {
        self.base.spend(Work::Transfer, 1);
        let range = range_of(&page.positions);
        let scan =
            self.base.start_scan(ScanOwner::AntiEntropy, range, PAGE_ROWS_MAX, PAGE_BYTES_MAX);
        self.state.scans.insert(scan, Scan::Page(page.read));
    }

    /// Passes on the readable records. The comparison of the leaves finds any that were left out.
    pub(super) fn page_scanned(&mut self, read: ReadId, Page { rows, end, failed, .. }: Page<'_>) {
        self.base.counters.loads_failed += u64::from(failed);
        let (mut records, mut bytes, mut next) = (Vec::with_capacity(rows.len()), 0, None);
        for row in rows {
            let Some((position, name, record)) = self.decode_row(row) else { continue };
            bytes += row.key.len() + record.encoded_len();
            next = position.0.checked_add(1).map(Position).filter(|_| !end && !failed);
            records.push((name, record));
        }
        self.base.spend_on_scan(Work::Transfer, rows.len() as u64, bytes as u64);
        self.repair_event(AntiEntropyEvent::PageRead { read, records, next });
    }
}

//! Tracks the journal rows on disk, and decides which of them a checkpoint deletes.
//!
//! A start reads the whole journal, so its size must not depend on the write rate. A row is deleted
//! after the retry window, or once later rows hold as many versions as the replica remembers puts.

use alloc::collections::VecDeque;
use core::ops::Range;

use dynamo_types::Instant;
use dynamo_types::planted::{PlantedBug, planted};

/// Bytes of journal for each remembered put. A put takes up to 129, and the collection of its record
/// about 100. So this bound applies only if far more records are collected than written.
const BYTES_PER_PUT: usize = 256;

/// The journal may exceed its bounds by this many bytes before a checkpoint is taken ahead of time.
/// That is about 100,000 puts, beside which a checkpoint of all partitions is small.
const SLACK_BYTES: usize = 12 << 20;

/// What the replica keeps in memory of a journal row.
#[derive(Debug, Clone, Copy)]
pub(in crate::replica) struct RowSummary {
    pub(in crate::replica) number: u64,
    /// The end of the row's retry window.
    pub(in crate::replica) until: Instant,
    pub(in crate::replica) versions: usize,
    pub(in crate::replica) bytes: usize,
}

/// The journal rows on disk.
#[derive(Debug)]
pub(super) struct Journal {
    /// Oldest first.
    rows: VecDeque<RowSummary>,
    /// How many of the oldest rows lie beyond the bounds, and their bytes.
    surplus_rows: usize,
    surplus_bytes: usize,
    /// The totals of all other rows.
    versions: usize,
    bytes: usize,
    versions_max: usize,
    bytes_max: usize,
    /// Where the next deleted range begins. Overlapping ranges cost the storage engine quadratic
    /// work. Only a process's first range begins at 0, to include rows whose keys were unreadable
    /// at the start.
    deleted_until: u64,
}

impl Journal {
    /// An empty journal, for a replica that remembers this many puts.
    pub(super) fn new(puts_max: usize) -> Self {
        Self {
            rows: VecDeque::new(),
            surplus_rows: 0,
            surplus_bytes: 0,
            versions: 0,
            bytes: 0,
            versions_max: puts_max,
            bytes_max: puts_max.saturating_mul(BYTES_PER_PUT).max(SLACK_BYTES),
            deleted_until: 0,
        }
    }

    /// Notes a row that is on disk, and returns the end of its retry window, which is never before
    /// that of an earlier row.
    pub(super) fn push(&mut self, row: RowSummary) -> Instant {
        let until = self.rows.back().map_or(row.until, |before| row.until.max(before.until));
        self.rows.push_back(RowSummary { until, ..row });
        self.versions += row.versions;
        self.bytes += row.bytes;
        // The newest row always stays, because it tells the next start the time.
        while self.surplus_rows + 1 < self.rows.len() {
            let oldest = self.rows[self.surplus_rows];
            let later_versions = self.versions - oldest.versions;
            if later_versions < self.versions_max && self.bytes <= self.bytes_max {
                break;
            }
            self.versions = later_versions;
            self.bytes -= oldest.bytes;
            self.surplus_rows += 1;
            self.surplus_bytes += oldest.bytes;
        }
        until
    }

    /// Whether the journal is so long that a checkpoint should not wait for its interval.
    pub(super) fn is_overgrown(&self) -> bool {
        self.surplus_bytes > SLACK_BYTES
    }

    /// The numbers of the rows that retries do not need any more.
    pub(super) fn obsolete(&self, now: Instant) -> Option<Range<u64>> {
        if planted(PlantedBug::JournalKept) {
            return None;
        }
        let expired = self.rows.partition_point(|row| row.until < now);
        let count = expired.max(self.surplus_rows);
        let end = self.rows.get(count.checked_sub(1)?)?.number + 1;
        if planted(PlantedBug::JournalTrimmedFromZero) {
            return Some(0..end);
        }
        Some(self.deleted_until..end)
    }

    /// Notes that all rows with numbers below `end` are deleted from the disk.
    pub(super) fn deleted(&mut self, end: u64) {
        self.deleted_until = end;
        while let Some(row) = self.rows.pop_front_if(|row| row.number < end) {
            if self.surplus_rows > 0 {
                self.surplus_rows -= 1;
                self.surplus_bytes -= row.bytes;
            } else {
                self.versions -= row.versions;
                self.bytes -= row.bytes;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(number: u64, versions: usize, bytes: usize) -> RowSummary {
        RowSummary { number, until: Instant(100 + number), versions, bytes }
    }

    #[test]
    fn each_range_begins_where_the_last_deleted_one_ended() {
        let mut journal = Journal::new(100);
        for number in 5..10 {
            journal.push(row(number, 1, 100));
        }
        assert_eq!(journal.obsolete(Instant(105)), None);
        assert_eq!(journal.obsolete(Instant(107)), Some(0..7));
        assert_eq!(journal.obsolete(Instant(108)), Some(0..8), "the disk refused the first");
        journal.deleted(8);
        assert_eq!(journal.obsolete(Instant(108)), None);
        assert_eq!(journal.obsolete(Instant(200)), Some(8..10));
    }

    #[test]
    fn a_row_stays_until_later_rows_hold_all_remembered_puts() {
        let mut journal = Journal::new(10);
        journal.push(row(0, 4, 100));
        journal.push(row(1, 9, 100));
        journal.push(row(2, 0, 100));
        assert_eq!(journal.obsolete(Instant(0)), None);
        journal.push(row(3, 1, 100));
        assert_eq!(journal.obsolete(Instant(0)), Some(0..1));
        journal.deleted(1);
        assert_eq!(journal.obsolete(Instant(0)), None);
    }

    #[test]
    fn the_journal_is_bounded_without_the_interval_even_if_no_row_has_a_version() {
        for versions in [0, 500] {
            let mut journal = Journal::new(1000);
            for number in 0..10_000 {
                journal.push(row(number, versions, 1 << 16));
                if journal.is_overgrown() {
                    journal.deleted(journal.obsolete(Instant(0)).unwrap().end);
                }
                let bytes: usize = journal.rows.iter().map(|row| row.bytes).sum();
                assert_eq!(bytes, journal.bytes + journal.surplus_bytes);
                assert!(bytes <= 2 * SLACK_BYTES, "{bytes} bytes after row {number}");
            }
        }
    }
}

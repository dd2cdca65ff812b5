//! A member reads its own log for a coordinator. It holds a question for a moment if it cannot answer yet,
//! and then counts as silent.

use alloc::vec::Vec;
use core::ops::Range;

use dynamo_messages::feed::{KeyFilter, LogEntry, LogPage, LogPosition, LogQuestion, LogStart};
use dynamo_messages::{OperationId, PeerMessage};
use dynamo_replica::log_entries_range;
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Instant, NodeId, PartitionId};
use dynamo_versioning::DotSet;

use super::Feeds;
use crate::effect::{Column, Lane};
use crate::event::ScannedRow;
use crate::machines::base::{Page, ScanOwner};
use crate::rows::LogRow;

/// Questions under way: the rounds of 32 busy coordinators. Each has at most one read in the shell's queue.
const READINGS_MAX: usize = 512;
/// While the scans under way may bring this many entries, only a late question begins another. Each thousand
/// entries hold up all other requests for about two milliseconds.
const SCANNED_ENTRIES_MAX: u64 = 2_000;
/// The bytes of log that one answer reads for each entry that it may send.
const BYTES_PER_ENTRY: u32 = 64;

/// A question that waits for its answer.
#[derive(Debug)]
pub(super) struct Reading {
    asker: NodeId,
    operation: OperationId,
    question: LogQuestion,
    holds_until: Instant,
    /// In a linearizable bucket: the versions that this replica had voted for when the question came. Their
    /// writes may be acknowledged, and they enter the log only with their publication.
    unpublished: Vec<(PartitionId, DotSet)>,
}

/// A question whose rows are being read.
#[derive(Debug)]
pub(super) struct Scan {
    reading: Reading,
    numbers: Range<u64>,
    /// The answer as if no entry followed the start.
    page: LogPage,
}

impl Scan {
    /// How many entries to read. A filter may drop most of them.
    fn wanted(&self) -> u32 {
        let LogQuestion { filter, limit, .. } = &self.reading.question;
        let is_filtered = *filter != KeyFilter::default();
        if is_filtered { LIST_LIMIT_MAX } else { (*limit).clamp(1, LIST_LIMIT_MAX) }
    }
}

impl Feeds<'_> {
    /// A coordinator, which may be this node, asks for entries.
    pub(crate) fn log_asked(
        &mut self,
        asker: NodeId,
        operation: OperationId,
        question: LogQuestion,
    ) {
        let patience = self.base.now.monotonic + self.base.config.timing.hop_timeout;
        let holds_until = self.base.deadline_in(question.remaining_ms / 2).min(patience);
        let copies = &self.base.replica.copies;
        let unpublished = if question.bucket.is_linearizable() {
            copies.awaited_publications()
        } else {
            Vec::new()
        };
        let reading = Reading { asker, operation, question, holds_until, unpublished };
        if self.state.held.len() + self.state.scans.len() >= READINGS_MAX {
            return self.answer(&reading, None);
        }
        self.state.held.push(reading);
    }

    /// Begins the held questions that this node can answer, and gives up those that have waited too long.
    pub(super) fn review_held(&mut self) {
        if self.state.held.is_empty() {
            return;
        }
        let roster = self.roster();
        let (plain, roster) = (roster.digest(), roster.with_layout(self.layout()));
        let digests = [plain, roster.digest(), roster.exact_digest()];
        let copies = &self.base.replica.copies;
        let is_unchecked =
            |id: &PartitionId| copies.is_complete(*id) && copies.lacks_rollback_check(*id);
        let may_be_set_back =
            self.base.is_starting && copies.own_partitions().iter().any(is_unchecked);
        for mut reading in core::mem::take(&mut self.state.held) {
            let (is_late, has_publications) = (
                self.base.now.monotonic >= reading.holds_until,
                self.has_publications(&mut reading),
            );
            // Do not reply from a disk that may have been rolled back, or while the members, the feed
            // id or a layout in the question differ from this node's, since one of the two nodes is then
            // out of date. The request waits for up to `hop_timeout` for that to change.
            let is_fit = !may_be_set_back
                && digests.contains(&reading.question.members)
                && (has_publications || is_late);
            if is_fit && reading.question.start == LogStart::Unknown {
                self.base.replica.logs.note_skip(&reading.question.bucket, self.base.now.monotonic);
            }
            match is_fit.then(|| self.empty_page(&reading.question, has_publications)).flatten() {
                Some((page, numbers)) if numbers.is_empty() => self.answer(&reading, Some(page)),
                Some((page, numbers)) if is_late || self.has_room_for_scan() => {
                    self.begin_scan(Scan { reading, numbers, page });
                }
                None if is_late => self.answer(&reading, None),
                Some(_) | None => self.state.held.push(reading),
            }
        }
    }

    fn has_publications(&self, reading: &mut Reading) -> bool {
        let copies = &self.base.replica.copies;
        reading.unpublished.retain(|(id, dots)| copies.awaits_publication(*id, dots));
        let may_lack_earlier_ones = reading.question.bucket.is_linearizable()
            && copies.inherited_ledgers().next().is_some();
        reading.unpublished.is_empty() && !may_lack_earlier_ones
    }

    /// All of the answer but its entries, and the numbers that these may have.
    fn empty_page(
        &self,
        question: &LogQuestion,
        has_publications: bool,
    ) -> Option<(LogPage, Range<u64>)> {
        let (mut page, numbers) =
            self.base.replica.logs.unread(&question.bucket, question.feed, question.start)?;
        // Unpublished writes make this member count in `missing`, but its log is not lost.
        page.awaits_publication = !has_publications;
        let doubted_at = self.base.replica.logs.doubted_at(&question.bucket);
        page.is_verified =
            question.asks_verified && self.anti_entropy.has_verified_since(self.base, doubted_at);
        page.is_closed = self.transfers.is_retiring();
        Some((page, numbers))
    }

    fn has_room_for_scan(&self) -> bool {
        let entries = |it: &Scan| (it.numbers.end - it.numbers.start).min(it.wanted().into());
        self.state.scans.values().map(entries).sum::<u64>() < SCANNED_ENTRIES_MAX
    }

    fn begin_scan(&mut self, scan: Scan) {
        let (bucket, wanted) = (&scan.reading.question.bucket, scan.wanted());
        let (from, to) = log_entries_range(bucket, scan.numbers.start, scan.numbers.end);
        let (owner, bytes_max) = (ScanOwner::Feeds, wanted * BYTES_PER_ENTRY);
        let id = self.base.start_scan_of(Column::Meta, owner, (from, Some(to)), wanted, bytes_max);
        self.state.scans.insert(id, scan);
    }

    pub(crate) fn log_scanned(&mut self, Page { scan, rows, end, failed }: Page<'_>) {
        let Some(Scan { reading, numbers, mut page }) = self.state.scans.remove(&scan) else {
            return;
        };
        let LogQuestion { bucket, feed, .. } = &reading.question;
        let logs = &mut self.base.replica.logs;
        let start = LogStart::At(LogPosition::new(page.reached.epoch, numbers.start));
        if logs.unread(bucket, *feed, start).is_none_or(|(page, _)| page.is_lost) {
            // The log has broken meanwhile, or some of these rows may have been trimmed.
            return self.state.held.push(reading);
        }
        let decode = |row: &ScannedRow| LogRow::decode(&row.key, row.value.as_ref()?);
        let Some(rows) = rows.iter().map(decode).collect::<Option<Vec<_>>>() else {
            logs.found_damaged(bucket, &mut self.base.counters);
            return self.state.held.push(reading);
        };
        if failed || rows.is_empty() && !end {
            self.base.counters.loads_failed += 1;
            return self.answer(&reading, None);
        }
        let read = rows.last().filter(|_| !end).map(|last| last.first + last.keys.len() as u64);
        let unsent = fill(&mut page, &reading.question, rows, numbers.start);
        page.reached.number = unsent.or(read).unwrap_or(numbers.end);
        page.more = page.reached.number < numbers.end;
        self.answer(&reading, Some(page));
    }

    fn answer(&mut self, &Reading { asker, operation, .. }: &Reading, page: Option<LogPage>) {
        if asker == self.base.here {
            self.log_read(asker, operation, page);
        } else {
            self.base.send(asker, Lane::Background, PeerMessage::LogRead { operation, page });
        }
    }
}

/// Adds the wanted entries from `first` on. Returns the number of the first one that does not fit, if any.
fn fill(page: &mut LogPage, question: &LogQuestion, rows: Vec<LogRow>, first: u64) -> Option<u64> {
    let limit = question.limit.clamp(1, LIST_LIMIT_MAX) as usize;
    for LogRow { first: row_first, time, keys, .. } in rows {
        for (number, key) in (row_first..).zip(keys) {
            if number < first || !question.filter.takes(&key) {
                continue;
            }
            if page.entries.len() == limit {
                return Some(number);
            }
            page.entries.push(LogEntry::new(number, time, key));
        }
    }
    None
}

//! One bucket's log: its numbers, its epochs and its trimming.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use dynamo_messages::feed::{LogPage, LogPosition, LogStart};
use dynamo_types::{Bucket, Durability, Instant, Key, Now, Retention, WallTime};

use crate::counters::Counters;
use crate::disk::{Column, StoreWrite, put_meta};
use crate::replica::stores::Stores;
use crate::rows::{self, LogEpoch, LogHeader, LogMark, LogRow};

/// The epochs that a log remembers, at 17 bytes each. A cursor that is so many starts behind has lost it.
const EPOCHS_MAX: usize = 1024;
/// The entries that a log keeps whatever their age: some 3 GB with short keys.
const ENTRIES_MAX: u64 = 100_000_000;
/// A log is trimmed in so many steps per retention. Each step leaves a range tombstone in the database.
const STEPS: u32 = 16;
/// The least time between two steps.
const STEP_MIN: Duration = Duration::from_secs(1);
/// Marks pile up beyond [`STEPS`] if the retention grows, or while the cluster's time is in doubt.
const MARKS_MAX: usize = 64;
/// The keys of one row. A reader takes whole rows, so the longest one has 64 KiB.
const ROW_KEYS_MAX: usize = 64;

/// The refused differences that a log keeps: those of 16 sessions of anti-entropy. Beyond that it breaks.
const REFUSED_MAX: usize = 1 << 16;

/// A changed header goes with every batch until one of them is applied. So the disk never has a record
/// without the break that came before it, whichever batches it refuses.
#[derive(Debug)]
pub(super) struct Log {
    header: LogHeader,
    state: State,
    /// The keys for the next batch. The slots and the sessions of anti-entropy bound them.
    pending: Vec<Key>,
    /// Those of them that are differences from a leaving node. No record accompanies these, so the log itself
    /// must repeat them if the disk refuses them.
    differences: Vec<Key>,
    /// The differences that the disk has refused, for the next tick. At most [`REFUSED_MAX`].
    refused: Vec<Key>,
    /// The differences that the disk has refused at least once, and still lacks.
    owed: usize,
    /// How many of `differences` are owed.
    repeated: usize,
    /// The number of the next entry.
    next: u64,
    /// Readers see the entries before this number.
    applied: u64,
    /// The rows up to this number are known to be gone.
    deleted: u64,
    /// Counts the changes of the header.
    revision: u64,
    stored_revision: u64,
    epoch: EpochStage,
    /// Whether the header should be stored even without another write.
    is_urgent: bool,
    /// When this process made the mark with each end. `MARKS_MAX` bounds them.
    marked_at: BTreeMap<u64, Instant>,
    /// No trimmed or skipped entry is newer than this.
    trimmed_at: Instant,
    /// The end of the log when a cursor last skipped all its entries.
    skipped_to: Option<u64>,
    /// Whether an empty epoch with a lower tolerance must precede the next epoch.
    is_reduction_due: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The log is on the disk, and the bucket's settings have yet to confirm it.
    Recovered,
    Open(Retention),
    /// The log's rows are to be deleted.
    Closed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EpochStage {
    /// The next batch begins an epoch.
    Due,
    /// The header of this revision has the present epoch. No cursor may see it before the disk has.
    Since(u64),
}

/// What a batch holds of a log.
#[derive(Debug)]
pub(in crate::replica) struct LogStore {
    pub(super) bucket: Bucket,
    entries: Range<u64>,
    /// The revision of the batch's header, and the number up to which it deletes rows.
    header: Option<(u64, u64)>,
    differences: Vec<Key>,
    /// How many of them the disk has refused before.
    repeated: usize,
}

impl Log {
    pub(super) fn recover(header: LogHeader, end: u64) -> Self {
        Self { header, state: State::Recovered, ..Self::closed(end) }
    }

    /// A log without entries, whose numbers will begin here.
    pub(super) fn closed(end: u64) -> Self {
        Self {
            header: LogHeader::default(),
            state: State::Closed,
            pending: Vec::new(),
            differences: Vec::new(),
            refused: Vec::new(),
            owed: 0,
            repeated: 0,
            next: end,
            applied: end,
            deleted: 0,
            revision: 1,
            stored_revision: 0,
            epoch: EpochStage::Due,
            is_urgent: true,
            marked_at: BTreeMap::new(),
            trimmed_at: Instant::ZERO,
            skipped_to: None,
            is_reduction_due: false,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.state != State::Closed
    }

    pub(super) fn is_deleted(&self) -> bool {
        !self.is_open() && self.stored_revision == self.revision
    }

    pub(super) fn trimmed_at(&self) -> Instant {
        self.trimmed_at
    }

    /// Continues the log if it belongs to this feed, and else begins it anew.
    pub(super) fn open(&mut self, feed: u64, retention: Retention, is_original: bool) {
        if !self.is_open() || self.header.feed != feed {
            self.header = LogHeader { feed, is_original, trimmed: self.next, ..Default::default() };
            self.marked_at.clear();
            self.begin_epoch();
        }
        self.state = State::Open(retention);
    }

    pub(super) fn close(&mut self) {
        if self.is_open() {
            (self.state, self.pending) = (State::Closed, Vec::new());
            self.header_changed();
        }
    }

    fn header_changed(&mut self) {
        self.revision += 1;
        self.is_urgent = true;
    }

    pub(super) fn begin_epoch(&mut self) {
        self.epoch = EpochStage::Due;
        self.header_changed();
    }

    /// Makes all existing cursors tolerate one lost log less. Later cursors are not affected.
    pub(super) fn reduce_tolerance(&mut self) {
        self.is_reduction_due = true;
        self.begin_epoch();
    }

    pub(super) fn note_skip(&mut self, now: Instant) {
        if self.skipped_to.replace(self.applied) != Some(self.applied) {
            self.trimmed_at = now;
        }
    }

    pub(super) fn forget_epochs(&mut self, counters: &mut Counters) {
        self.is_reduction_due = false;
        counters.feed_logs_broken += u64::from(!self.header.epochs.is_empty());
        self.header.epochs.clear();
        self.header.is_original = false;
        self.begin_epoch();
    }

    pub(super) fn has_settled_epoch(&self) -> bool {
        matches!(self.epoch, EpochStage::Since(revision) if revision <= self.stored_revision)
    }

    /// Returns whether the log has taken the key.
    pub(super) fn append(&mut self, key: &Key) -> bool {
        self.pending.extend(self.is_open().then(|| key.clone()));
        self.is_open()
    }

    pub(super) fn append_difference(&mut self, key: &Key) {
        if self.append(key) {
            self.differences.push(key.clone());
        }
    }

    pub(super) fn owes_differences(&self) -> bool {
        self.owed > 0
    }

    pub(super) fn needs_batch(&self) -> bool {
        self.is_urgent || !self.pending.is_empty()
    }

    /// Begins an epoch if one is due, and returns whether it was. Advances `next_id` past the ids used.
    pub(super) fn take_epoch(&mut self, next_id: &mut u64, tolerated: u8) -> bool {
        if self.epoch != EpochStage::Due {
            return false;
        }
        let reduced =
            core::mem::take(&mut self.is_reduction_due).then(|| tolerated.saturating_sub(1));
        let header = &mut self.header;
        for tolerated in reduced.into_iter().chain([tolerated]) {
            if header.epochs.len() >= EPOCHS_MAX {
                header.epochs.pop_front();
                header.is_original = false;
            }
            header.epochs.push_back(LogEpoch { id: *next_id, first: self.next, tolerated });
            *next_id = next_id.wrapping_add(1);
        }
        self.epoch = EpochStage::Since(self.revision);
        true
    }

    pub(super) fn add_to_batch(&mut self, bucket: &Bucket, stores: &mut Stores, wall: WallTime) {
        let has_header = self.stored_revision < self.revision;
        self.is_urgent = false;
        if !has_header && self.pending.is_empty() {
            return;
        }
        let first = self.next;
        for keys in self.pending.chunks(ROW_KEYS_MAX) {
            self.next += keys.len() as u64;
            let key = rows::log_entries_key(bucket, self.next);
            stores.add_write(put_meta(key, LogRow::encode(wall, keys)));
        }
        self.pending.clear();
        let (column, key) = (Column::Meta, |kind| rows::log_key(kind, bucket));
        let mut delete_rows = |from, until| {
            let (from, to) = rows::log_entries_range(bucket, from, until);
            stores.add_write(StoreWrite::DeleteRange { column, from, to });
        };
        let trimmed = if self.is_open() { self.header.trimmed } else { 0 };
        if self.is_open() {
            if has_header && self.deleted < trimmed {
                delete_rows(self.deleted, trimmed);
            }
            let end = Bytes::copy_from_slice(&self.next.to_be_bytes());
            stores.add_write(put_meta(key(rows::LOG_END), end));
            if has_header {
                stores.add_write(put_meta(key(rows::LOG_HEADER), self.header.encode()));
            }
        } else {
            delete_rows(0, u64::MAX);
            for kind in [rows::LOG_END, rows::LOG_HEADER] {
                stores.add_write(StoreWrite::Delete { column, key: key(kind) });
            }
        }
        let store = LogStore {
            bucket: bucket.clone(),
            entries: first..self.next,
            header: has_header.then_some((self.revision, trimmed)),
            differences: core::mem::take(&mut self.differences),
            repeated: core::mem::take(&mut self.repeated),
        };
        let is_settled = self.has_settled_epoch();
        stores.add_log(store, if is_settled { Durability::Buffered } else { Durability::Synced });
    }

    pub(super) fn stored(&mut self, store: LogStore, is_applied: bool, counters: &mut Counters) {
        self.owed = self.owed.saturating_sub(store.repeated);
        if !is_applied {
            // Other entries are lost together with their records, or with the answers that wait for them.
            if self.refused.len() + store.differences.len() > REFUSED_MAX {
                return self.forget_epochs(counters);
            }
            self.owed += store.differences.len();
            return self.refused.extend(store.differences);
        }
        counters.feed_entries_logged += store.entries.end - store.entries.start;
        self.applied = store.entries.end;
        if let Some((revision, trimmed)) = store.header {
            (self.stored_revision, self.deleted) = (revision, self.deleted.max(trimmed));
        }
    }

    /// Marks the new entries with the time, and trims those that are too old or too many.
    pub(super) fn tick(&mut self, now: Now, earliest: WallTime) {
        self.is_urgent |= self.stored_revision < self.revision;
        let State::Open(retention) = self.state else { return };
        for key in core::mem::take(&mut self.refused) {
            self.append_difference(&key);
            self.repeated += 1;
        }
        let age =
            |mark: &LogMark, at: WallTime| Duration::from_micros(at.0.saturating_sub(mark.time.0));
        // A clock that was ahead must not keep its entries until then.
        self.header.marks.iter_mut().for_each(|mark| mark.time = mark.time.min(now.wall));
        let marks = self.header.marks.iter();
        let expired = marks.take_while(|mark| age(mark, earliest) >= retention.duration()).last();
        if let Some(&LogMark { end, .. }) = expired {
            self.trim(end, self.marked_at.get(&end).copied().unwrap_or(Instant::ZERO));
        }
        if self.applied.saturating_sub(self.header.trimmed) > ENTRIES_MAX {
            self.trim(self.applied - ENTRIES_MAX + ENTRIES_MAX / u64::from(STEPS), now.monotonic);
        }
        let step = (retention.duration() / STEPS).max(STEP_MIN);
        let is_due = match self.header.marks.back() {
            Some(last) => self.applied > last.end && age(last, now.wall) >= step,
            None => self.applied > self.header.trimmed,
        };
        if is_due {
            if self.header.marks.len() >= MARKS_MAX
                && let Some(dropped) = self.header.marks.remove(MARKS_MAX / 2)
            {
                self.marked_at.remove(&dropped.end);
            }
            self.header.marks.push_back(LogMark { time: now.wall, end: self.applied });
            self.marked_at.insert(self.applied, now.monotonic);
            self.header_changed();
        }
    }

    fn trim(&mut self, until: u64, newest: Instant) {
        self.header.trimmed = until;
        self.header.marks.retain(|mark| mark.end > until);
        self.marked_at.retain(|end, _| *end > until);
        self.trimmed_at = self.trimmed_at.max(newest);
        self.header_changed();
    }

    /// `None` while the log cannot be read.
    pub(super) fn end(&self) -> Option<LogPosition> {
        let epoch =
            self.header.epochs.back().filter(|_| self.is_open() && self.has_settled_epoch())?;
        Some(LogPosition::new(epoch.id, self.applied))
    }

    pub(super) fn unread(&self, feed: u64, start: LogStart) -> Option<(LogPage, Range<u64>)> {
        let end = self.end().filter(|_| self.header.feed == feed)?;
        let LogHeader { epochs, is_original, trimmed, .. } = &self.header;
        let present = epochs.len() - 1;
        let lost = (present, epochs[present].first, true);
        let (place, first, is_lost) = match start {
            LogStart::Now => (present, end.number, false),
            // The log does not know which entries predate the cursor, so it skips all of them.
            LogStart::Unknown => (present, end.number, true),
            LogStart::New if *is_original => (0, epochs[0].first, false),
            LogStart::At(at) => {
                epochs.iter().rposition(|epoch| epoch.id == at.epoch).map_or(lost, |place| {
                    let epoch_end = epochs.range(place + 1..).map(|later| later.first).min();
                    let epoch_end = epoch_end.unwrap_or(end.number);
                    // A position beyond the end of its epoch means that a power failure or a revert
                    // to a snapshot has undone changes that the consumer has seen. The next epoch
                    // reuses the numbers of their entries.
                    (place, at.number.min(epoch_end), at.number > epoch_end)
                })
            }
            _ => lost,
        };
        let mut page = LogPage::default();
        page.reached = end;
        page.is_trimmed = !is_lost && first < *trimmed;
        page.is_lost = is_lost || page.is_trimmed;
        page.tolerated = epochs.range(place..).map(|epoch| epoch.tolerated).min()?;
        Some((page, first.max(*trimmed)..end.number))
    }
}

//! The scrub's position in a partition, and its sum of a leaf whose rows change while it reads them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_merkle::{Sum, TreeKey};
use dynamo_types::PartitionId;
use dynamo_versioning::Record;

use crate::disk::ScannedRow;
use crate::replica::copies::digests::{item_digest, record_bytes};
use crate::replica::copies::partition::CopySize;

/// How many written rows the cursor remembers while a page is read: as many as a page has. It keeps
/// the first ones, and the page then ends with the last of these.
const WRITTEN_MAX: usize = super::PAGE_ROWS as usize;

/// What some rows add to their leaf and to the size of their copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) sum: Sum,
    pub(super) size: CopySize,
}

impl Tally {
    pub(super) const NOTHING: Self =
        Self { sum: Sum::EMPTY, size: CopySize { records: 0, bytes: 0 } };

    pub(super) fn of(key: &TreeKey, row: &[u8], record: &Record) -> Self {
        item_digest(key, row, record).map_or(Self::NOTHING, |digest| Self {
            sum: Sum::EMPTY.with(digest),
            size: CopySize { records: 1, bytes: record_bytes(row, record) },
        })
    }

    fn add(&mut self, other: Self) {
        self.sum = self.sum.plus(other.sum);
        self.size.add(other.size);
    }
}

/// One pass over a partition.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) partition: PartitionId,
    /// Whether the pass rebuilds the hash tree of an incomplete copy.
    pub(super) rebuilds: bool,
    /// The partition's `row_losses` that the pass has already accounted for.
    pub(super) row_losses: u64,
    /// The last row that was counted, or `None` before the first.
    pub(super) last_read: Option<Bytes>,
    /// The leaf of that row.
    pub(super) leaf: u32,
    /// The leaf's rows up to `last_read`, as the stores that have ended have left them.
    counted: Tally,
    /// Later rows that were written while the present page was read, likewise.
    written: BTreeMap<Bytes, Tally>,
    /// How often the present page was discarded.
    tries: u32,
}

impl Cursor {
    pub(super) fn new(partition: PartitionId, rebuilds: bool, row_losses: u64) -> Self {
        Self {
            partition,
            rebuilds,
            row_losses,
            last_read: None,
            leaf: 0,
            counted: Tally::NOTHING,
            written: BTreeMap::new(),
            tries: 0,
        }
    }

    pub(super) fn has_passed(&self, row: &Bytes) -> bool {
        self.last_read.as_ref().is_some_and(|last| row <= last)
    }

    /// Counts the next row, which must be in the present leaf.
    pub(super) fn pass(&mut self, row: Bytes, tally: Tally) {
        self.counted.add(tally);
        self.last_read = Some(row);
    }

    /// Follows a store of a row that is already counted in the present leaf.
    pub(super) fn replace(&mut self, before: Tally, after: Tally) {
        self.counted.add(after);
        let Tally { sum, size } = &mut self.counted;
        *sum = sum.minus(before.sum);
        size.records = size.records.saturating_sub(before.size.records);
        size.bytes = size.bytes.saturating_sub(before.size.bytes);
    }

    /// What the present leaf holds. The next one begins empty.
    pub(super) fn take_leaf(&mut self) -> Tally {
        core::mem::replace(&mut self.counted, Tally::NOTHING)
    }

    /// Notes what a row holds, whatever the page that is being read will show of it.
    pub(super) fn note_written(&mut self, row: Bytes, tally: Tally) {
        self.written.insert(row, tally);
        if self.written.len() > WRITTEN_MAX {
            self.written.pop_last();
        }
    }

    /// Prepares to read the present page again. Returns how often that has happened.
    pub(super) fn discard_page(&mut self) -> u32 {
        self.written.clear();
        self.tries += 1;
        self.tries
    }

    /// Splits the range of a page into the rows that count as they were read, and the written ones.
    /// Also returns whether the range reaches the end of the partition.
    pub(super) fn take_page(
        &mut self,
        page: &[ScannedRow],
        end: bool,
    ) -> (Vec<ScannedRow>, BTreeMap<Bytes, Tally>, bool) {
        self.tries = 0;
        let mut written = core::mem::take(&mut self.written);
        // Writes behind the last row of a full table were forgotten.
        let known_until =
            written.keys().next_back().filter(|_| written.len() == WRITTEN_MAX).cloned();
        let is_known = |row: &Bytes| known_until.as_ref().is_none_or(|last| row <= last);
        let read = page.iter().filter(|row| is_known(&row.key) && !written.contains_key(&row.key));
        let read = read.cloned().collect();
        written.retain(|row, _| end || page.last().is_some_and(|last| *row <= last.key));
        (read, written, end && known_until.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    /// The cursor after writes to these rows, and a page with the rows 1, 3 and 5,000.
    fn split(written: impl Iterator<Item = usize>, end: bool) -> (Vec<Bytes>, Vec<Bytes>, bool) {
        let mut cursor = Cursor::new(PartitionId(0), false, 0);
        written.for_each(|number| cursor.note_written(key(number), Tally::NOTHING));
        let page = [1, 3, 5_000].map(|number| ScannedRow { key: key(number), value: None });
        let (read, written, is_last) = cursor.take_page(&page, end);
        (read.into_iter().map(|row| row.key).collect(), written.into_keys().collect(), is_last)
    }

    #[test]
    fn written_rows_replace_and_join_those_of_the_page_within_its_range() {
        let read = Vec::from([1, 5_000].map(key));
        let written = || [2, 3, 6_000].into_iter();
        assert_eq!(split(written(), false), (read.clone(), [2, 3].map(key).into(), false));
        assert_eq!(split(written(), true), (read, written().map(key).collect(), true));
    }

    #[test]
    fn a_page_ends_where_too_many_writes_were_forgotten() {
        let kept = (2..).take(WRITTEN_MAX).map(key).collect();
        assert_eq!(split((2..4_000).rev(), true), (Vec::from([key(1)]), kept, false));
    }
}

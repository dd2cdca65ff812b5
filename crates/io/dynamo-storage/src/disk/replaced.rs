//! Estimates how many bytes writes have made obsolete.
//!
//! RocksDB learns that a value is garbage only when a compaction brings it together with the write
//! that replaced it. Until then, the deletion of a megabyte looks like any other small write. But an
//! owner that merges versions reads each row just before it writes it. So this module remembers the
//! sizes of the rows that were read last, and a write counts the size that it finds.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::options::BLOB_BYTES_MIN;

/// Remembered reads, of 8 bytes each. At 50,000 reads a second, 97 % of the sizes are still there
/// 10 ms later, when their writes end.
const SLOTS: usize = 1 << 14;

/// Bytes that writes to a column have made obsolete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Replaced {
    /// Values in blob files.
    pub(super) blob_bytes: u64,
    /// Values in tables.
    pub(super) inline_bytes: u64,
    /// The parts of tables that deleted ranges cover, without the blobs that they refer to.
    pub(super) range_bytes: u64,
}

/// Follows the reads and writes of one column.
pub(super) struct ReplacedCounter {
    /// The hash of a key in the upper half, and the size of its row in the lower half.
    sizes: Box<[AtomicU64]>,
    blob_bytes: AtomicU64,
    inline_bytes: AtomicU64,
    range_bytes: AtomicU64,
}

impl ReplacedCounter {
    pub(super) fn new() -> Self {
        Self {
            sizes: std::iter::repeat_with(AtomicU64::default).take(SLOTS).collect(),
            blob_bytes: AtomicU64::new(0),
            inline_bytes: AtomicU64::new(0),
            range_bytes: AtomicU64::new(0),
        }
    }

    pub(super) fn row_read(&self, key: &[u8], bytes: usize) {
        let (hash, slot) = self.slot(key);
        slot.store(hash << 32 | u64::from(u32::try_from(bytes).unwrap_or(u32::MAX)), Relaxed);
    }

    /// Notes that a row was overwritten or deleted.
    pub(super) fn row_written(&self, key: &[u8]) {
        let (hash, slot) = self.slot(key);
        let read = slot.load(Relaxed);
        if read >> 32 == hash {
            slot.store(0, Relaxed);
            let bytes = read & u64::from(u32::MAX);
            let total = if bytes < BLOB_BYTES_MIN { &self.inline_bytes } else { &self.blob_bytes };
            total.fetch_add(bytes, Relaxed);
        }
    }

    pub(super) fn range_deleted(&self, table_bytes: u64) {
        self.range_bytes.fetch_add(table_bytes, Relaxed);
    }

    /// The bytes that were not [`freed`](Self::freed) yet.
    pub(super) fn get(&self) -> Replaced {
        Replaced {
            blob_bytes: self.blob_bytes.load(Relaxed),
            inline_bytes: self.inline_bytes.load(Relaxed),
            range_bytes: self.range_bytes.load(Relaxed),
        }
    }

    /// Adds the garbage that an earlier opening has counted.
    pub(super) fn add(&self, earlier: Replaced) {
        self.blob_bytes.fetch_add(earlier.blob_bytes, Relaxed);
        self.inline_bytes.fetch_add(earlier.inline_bytes, Relaxed);
        self.range_bytes.fetch_add(earlier.range_bytes, Relaxed);
    }

    /// Subtracts an earlier result of [`get`](Self::get), whose garbage a compaction has met.
    pub(super) fn freed(&self, earlier: Replaced) {
        self.blob_bytes.fetch_sub(earlier.blob_bytes, Relaxed);
        self.inline_bytes.fetch_sub(earlier.inline_bytes, Relaxed);
        self.range_bytes.fetch_sub(earlier.range_bytes, Relaxed);
    }

    fn slot(&self, key: &[u8]) -> (u64, &AtomicU64) {
        let hash = crc32fast::hash(key);
        (hash.into(), &self.sizes[hash as usize % SLOTS])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_counts_the_row_that_was_read_before_it_once() {
        let counter = ReplacedCounter::new();
        counter.row_read(b"large", 1 << 20);
        counter.row_read(b"small", 200);
        counter.row_read(b"only read", 300);
        for key in ["large", "large", "small", "new"] {
            counter.row_written(key.as_bytes());
        }
        let expected = Replaced { blob_bytes: 1 << 20, inline_bytes: 200, range_bytes: 0 };
        assert_eq!(counter.get(), expected);
        counter.freed(expected);
        assert_eq!(counter.get(), Replaced::default());
    }
}

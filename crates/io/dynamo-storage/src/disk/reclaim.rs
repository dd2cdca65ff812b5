//! Decides when a compaction is worth the space that it gives back.
//!
//! Left alone, RocksDB compacts only while writes arrive, so a quiet or full disk keeps its garbage.
//! Its collection of blobs is either off, or copies the live values of the oldest blob files in every
//! compaction, garbage or not. So the collection is off, and the engine runs a **round** when a fixed
//! share of a column is garbage. A round merges all levels, which removes obsolete rows and the blob
//! files without a live value. It may also relocate the live values of the oldest blob files.
//!
//! The share bounds both the wasted space and the bytes that are rewritten for each byte freed.

use super::replaced::Replaced;
use super::usage::{Usage, share};

/// What else the disk has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    /// Writes arrive, and rounds compete with them.
    Busy,
    /// Few writes have arrived lately.
    Quiet,
    /// Puts are refused for lack of space, or soon will be.
    Full,
}

/// A compaction of a whole column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Round {
    /// How many of the oldest blob files give up their live values.
    pub(super) blob_files: u64,
}

/// What the decision for one column depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation {
    pub(super) usage: Usage,
    /// Since the last round, or since the opening.
    pub(super) replaced: Replaced,
    /// Whether the column has had no round since the opening, so that `replaced` may be too low.
    pub(super) is_first: bool,
    pub(super) load: Load,
    /// The size of the write buffer, the unit of all thresholds.
    pub(super) buffer: u64,
    /// Free bytes on the disk, and those of them that flushes and other compactions need.
    pub(super) free: u64,
    pub(super) working_space: u64,
}

impl Situation {
    /// The round that is due.
    pub(super) fn round(&self) -> Option<Round> {
        let (hidden, known) = (self.hidden_garbage(), self.usage.blob_garbage);
        let tolerated = self.tolerated_garbage();
        if hidden + known < tolerated {
            // Where tables are a small part, it is cheap to find out what an earlier process replaced.
            let is_cheap = self.usage.tables < self.usage.blobs / 8;
            let looks = self.is_first && is_cheap && self.load != Load::Busy;
            return looks.then_some(Round { blob_files: 0 });
        }
        // Merging alone comes first if most garbage is hidden: whole files may turn out to be
        // obsolete. A deleted range must not meet a relocation at all (rocksdb#14897).
        if hidden >= known || self.replaced.range_bytes > 0 {
            return Some(Round { blob_files: 0 });
        }
        let blob_files = self.blob_files_to_relocate();
        (blob_files > 0 || hidden >= tolerated).then_some(Round { blob_files })
    }

    /// Under load, a third keeps the disk use below twice the live data, with the copies of a round.
    fn tolerated_garbage(&self) -> u64 {
        let total = self.usage.total();
        match self.load {
            Load::Busy => (total / 3).max(2 * self.buffer),
            Load::Quiet => (total / 10).max(self.buffer / 16),
            Load::Full => self.buffer / 16,
        }
    }

    /// An estimate of the obsolete bytes that no compaction has met yet.
    fn hidden_garbage(&self) -> u64 {
        let Self { usage, replaced, .. } = self;
        // Under load, RocksDB's own compactions remove overwritten values from the tables.
        let inline = if self.load == Load::Busy { 0 } else { replaced.inline_bytes };
        // This figure survives a restart, and needs no read before the delete.
        let deleted = share(usage.total(), usage.deletion_count, usage.put_count);
        let ranges = share(usage.tables + usage.blobs, replaced.range_bytes, usage.tables);
        ((replaced.blob_bytes + inline).max(deleted) + ranges).min(usage.total())
    }

    /// A relocated file stays on disk until the round ends, so the copies must fit beside it.
    fn blob_files_to_relocate(&self) -> u64 {
        let Usage { tables, blobs, blob_garbage, blob_file_count: count, .. } = self.usage;
        // Each round rewrites all tables, so it should relocate at least as much.
        let wanted = (blobs / 4).max(tables).max(self.buffer);
        let room = self.free.saturating_sub(self.working_space);
        if blobs.saturating_sub(blob_garbage) <= wanted.min(room / 2) {
            return count;
        }
        let file_bytes = (self.buffer / 2).max(blobs / count.max(1)).max(1);
        // One file may use the working space: otherwise a disk that is too full would stay so.
        let fitting = (room / file_bytes).max(u64::from(self.free > 2 * file_bytes));
        share(count, wanted, blobs).max(1).min(fitting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const MERGE: Option<Round> = Some(Round { blob_files: 0 });

    /// 3,200 MiB of large values in 100 files, of which this much is known to be garbage.
    fn large_values(load: Load, garbage_mib: u64) -> Situation {
        let usage = Usage {
            tables: 12 * MIB,
            blobs: 3200 * MIB,
            blob_file_count: 100,
            blob_garbage: garbage_mib * MIB,
            put_count: 200_000,
            ..Usage::default()
        };
        Situation {
            usage,
            replaced: Replaced::default(),
            is_first: false,
            load,
            buffer: 64 * MIB,
            free: 1 << 40,
            working_space: 140 * MIB,
        }
    }

    #[test]
    fn the_busier_the_disk_the_more_garbage_stays() {
        let relocates = |load, garbage| large_values(load, garbage).round().is_some();
        for (load, tolerated, due) in
            [(Load::Busy, 1000, 1100), (Load::Quiet, 300, 330), (Load::Full, 3, 4)]
        {
            assert!(!relocates(load, 0) && !relocates(load, tolerated), "{load:?}");
            assert!(relocates(load, due), "{load:?}");
        }
    }

    #[test]
    fn a_round_relocates_a_quarter_or_all_that_is_left_or_what_fits() {
        let files = |garbage, free_mib| {
            let situation = Situation { free: free_mib * MIB, ..large_values(Load::Full, garbage) };
            situation.round().map(|round| round.blob_files)
        };
        assert_eq!(files(1000, 10_000), Some(25));
        assert_eq!(files(3000, 10_000), Some(100));
        assert_eq!(files(3000, 256), Some(3));
        assert_eq!(files(3000, 70), Some(1));
        assert_eq!(files(3000, 60), None);
    }

    #[test]
    fn a_few_large_deletes_among_many_small_rows_cause_a_round() {
        let mut situation = large_values(Load::Quiet, 0);
        situation.usage.put_count = 10_000_000;
        situation.usage.deletion_count = 1000;
        assert_eq!(situation.round(), None);
        situation.replaced.blob_bytes = 1000 * MIB;
        assert_eq!(situation.round(), MERGE);
    }

    #[test]
    fn deletes_from_before_the_opening_cause_a_round() {
        let mut situation = large_values(Load::Quiet, 0);
        assert_eq!(Situation { is_first: true, ..situation }.round(), MERGE);
        situation.usage.deletion_count = 30_000;
        assert_eq!(situation.round(), MERGE);
    }

    #[test]
    fn a_deleted_range_is_merged_before_anything_is_relocated() {
        let mut situation = large_values(Load::Quiet, 1000);
        situation.replaced.range_bytes = 4096;
        assert_eq!(situation.round(), MERGE);
    }

    #[test]
    fn overwritten_small_values_cause_a_round_only_once_the_load_has_ended() {
        let round = |load| {
            let usage = Usage { tables: 500 * MIB, ..Usage::default() };
            let replaced = Replaced { inline_bytes: 400 * MIB, ..Replaced::default() };
            Situation { usage, replaced, ..large_values(load, 0) }.round()
        };
        assert_eq!((round(Load::Busy), round(Load::Quiet)), (None, MERGE));
    }
}

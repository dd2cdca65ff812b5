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
use super::shape::largest_compaction;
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
pub(super) enum Round {
    /// Merges the levels only.
    Merge,
    /// Also relocates the live values of the oldest blob files.
    Relocate,
}

/// What the decision for one column depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation {
    pub(super) usage: Usage,
    /// Since the last round, or since the opening.
    pub(super) replaced: Replaced,
    /// Whether the column has had no round since the opening, so that `replaced` may be too low.
    pub(super) is_first: bool,
    /// Whether the disk has lately run out of space, perhaps because the garbage was overestimated.
    pub(super) is_cautious: bool,
    pub(super) load: Load,
    /// The size of the write buffer, the unit of all thresholds.
    pub(super) buffer: u64,
    /// Free bytes on the disk, and those of them that relocated values must leave.
    pub(super) free: u64,
    pub(super) kept: u64,
}

impl Situation {
    /// The round that is due.
    pub(super) fn round(&self) -> Option<Round> {
        let Self { usage, buffer, .. } = self;
        let (hidden, known) = (self.hidden_garbage(), usage.blob_garbage);
        // A compaction that does not fit would take the last space away from the deletes.
        let input = largest_compaction(usage, *buffer) + usage.unflushed;
        let dropped = if self.is_cautious { 0 } else { share(input, hidden, usage.total()) };
        if self.free < input - dropped {
            return None;
        }
        let tolerated = self.tolerated_garbage();
        if hidden + known < tolerated {
            // The estimate misses what an earlier process replaced, and writes without a read. If the
            // tables are small, a merge finds that garbage cheaply.
            let is_cheap = usage.tables < (usage.blobs / 8).min(16 * buffer);
            let is_wanted = match self.load {
                Load::Busy => false,
                Load::Quiet => self.is_first,
                Load::Full => self.is_first || usage.has_unmerged,
            };
            return (is_cheap && is_wanted).then_some(Round::Merge);
        }
        // If most garbage is hidden, whole files may turn out to be obsolete. A deleted range must not
        // meet a relocation at all (rocksdb#14897), and an earlier process may have deleted one.
        if hidden >= known || self.replaced.range_bytes > 0 || self.is_first {
            return Some(Round::Merge);
        }
        // Relocation may have to copy all blob files to reach the garbage.
        if known >= usage.blobs / 100 {
            return Some(Round::Relocate);
        }
        usage.has_unmerged.then_some(Round::Merge)
    }

    /// How many of the oldest blob files a round relocates, given the live bytes of each. These files
    /// stay on disk until the round ends, so the copies must fit beside them.
    pub(super) fn files_to_relocate(&self, live_bytes: impl Iterator<Item = u64>) -> usize {
        // Each round rewrites all tables, so it should relocate at least as much.
        let wanted = (self.usage.blobs / 4).max(self.usage.tables).max(self.buffer);
        // RocksDB takes a share of the files, so it relocates more as the round adds files.
        // The copies also enlarge the reserve during the round, which must leave room for puts.
        let parts = if self.load == Load::Full { 2 } else { 4 };
        let allowed = wanted.min(self.free.saturating_sub(self.kept) / parts);
        let mut copied = 0;
        let fitting = live_bytes.enumerate().take_while(|(index, bytes)| {
            copied += bytes;
            // One file may use the kept space. Otherwise a disk that is too full would stay so.
            copied <= allowed || *index == 0 && copied <= self.free / 2
        });
        fitting.count()
    }

    /// The garbage that causes no round. A third leaves room for the copies of a round within twice
    /// the live data, as long as rounds keep up with the writes.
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
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const MERGE: Option<Round> = Some(Round::Merge);

    /// 3,200 MiB of large values in 100 files, of which this much is known to be garbage.
    fn large_values(load: Load, garbage_mib: u64) -> Situation {
        let usage = Usage {
            tables: 12 * MIB,
            blobs: 3200 * MIB,
            blob_garbage: garbage_mib * MIB,
            put_count: 200_000,
            ..Usage::default()
        };
        Situation {
            usage,
            replaced: Replaced::default(),
            is_first: false,
            is_cautious: false,
            load,
            buffer: 64 * MIB,
            free: 1 << 40,
            kept: 140 * MIB,
        }
    }

    #[test]
    fn the_busier_the_disk_the_more_garbage_stays() {
        let relocates =
            |load, garbage| large_values(load, garbage).round() == Some(Round::Relocate);
        for (load, tolerated, due) in
            [(Load::Busy, 1000, 1100), (Load::Quiet, 300, 330), (Load::Full, 31, 32)]
        {
            assert!(!relocates(load, 0) && !relocates(load, tolerated), "{load:?}");
            assert!(relocates(load, due), "{load:?}");
        }
    }

    #[test]
    fn a_round_relocates_a_quarter_of_the_bytes_or_what_fits() {
        let files = |live_mib, free_mib| {
            let situation = Situation { free: free_mib * MIB, ..large_values(Load::Full, 0) };
            situation.files_to_relocate([live_mib * MIB; 100].into_iter())
        };
        assert_eq!(files(32, 10_000), 25);
        assert_eq!(files(2, 10_000), 100);
        assert_eq!(files(16, 256), 3);
        assert_eq!(files(32, 70), 1);
        assert_eq!(files(32, 60), 0);
    }

    #[test]
    fn a_full_disk_merges_only_if_the_remaining_rows_fit() {
        let round = |deletion_count, free_mib| {
            let usage =
                Usage { tables: 100 * MIB, put_count: 100, deletion_count, ..Usage::default() };
            Situation { usage, free: free_mib * MIB, ..large_values(Load::Full, 0) }.round()
        };
        assert_eq!([round(10, 90), round(10, 89), round(50, 50)], [MERGE, None, MERGE]);
    }

    #[test]
    fn after_a_lack_of_space_a_round_does_not_count_on_its_garbage() {
        let round = |free_mib| {
            let usage =
                Usage { tables: 100 * MIB, put_count: 100, deletion_count: 50, ..Usage::default() };
            let full = large_values(Load::Full, 0);
            Situation { usage, free: free_mib * MIB, is_cautious: true, ..full }.round()
        };
        assert_eq!([round(99), round(100)], [None, MERGE]);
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
        assert_eq!(Situation { is_first: true, ..situation }.round(), MERGE);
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

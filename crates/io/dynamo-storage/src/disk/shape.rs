//! Fits the sizes of a column's tables and levels to its content.
//!
//! No fixed size suits all data. Keys may be hashed, so each compaction of level 0 rewrites the whole
//! level below. That level should be about as large as level 0, which has a hundred megabytes if the
//! values are small, and less than one if they are in blob files.

use std::iter;

use super::usage::{Usage, share};

/// Tables grow with their column, so that it has 128 to 256 of them, within the limits on their size.
const TABLES: u64 = 128;

/// A compaction below level 0 merges one table with about ten of the next level.
const TABLES_PER_COMPACTION: u64 = 12;

/// While compaction keeps up, level 0 and the level below hold at most this many times the target of
/// the latter: each may hold twice the target before its compaction ends.
const TARGETS_IN_SHAPE: u64 = 4;

/// Sizes in bytes. They are rounded down to powers of two, so that they change seldom.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) table: u64,
    /// The most that the level below level 0 should hold.
    pub(super) base_level: u64,
}

impl Shape {
    pub(super) fn of(usage: &Usage, buffer: u64) -> Self {
        // Level 0 is compacted at four flushes of half a buffer. Of those, tables get their share.
        let level_0 = match usage.blobs {
            0 => 2 * buffer,
            blobs => share(2 * buffer, usage.tables, usage.tables + blobs),
        };
        Self {
            table: round_down((usage.tables / TABLES).clamp(buffer / 4, 2 * buffer)),
            base_level: round_down(level_0.max(buffer / 16)),
        }
    }

    /// The limit on the input of a compaction below level 0.
    pub(super) fn compaction(self) -> u64 {
        TABLES_PER_COMPACTION * self.table
    }
}

/// The input of the column's largest compaction: of level 0 with the level below, or of later levels.
pub(super) fn largest_compaction(usage: &Usage, buffer: u64) -> u64 {
    let later = Shape::of(usage, buffer).compaction();
    (usage.level_0 + usage.base_level).max(later).min(usage.tables)
}

/// The inputs of the column's compactions that may run concurrently, largest first. Each takes other
/// tables, so the endless sequence falls to zero once all tables are taken.
fn concurrent_compactions(usage: &Usage, buffer: u64) -> impl Iterator<Item = u64> {
    let (largest, later) =
        (largest_compaction(usage, buffer), Shape::of(usage, buffer).compaction());
    let mut left = usage.tables - largest;
    iter::once(largest).chain(iter::repeat_with(move || {
        let input = later.min(left);
        left -= input;
        input
    }))
}

fn round_down(bytes: u64) -> u64 {
    1 << bytes.max(1).ilog2()
}

/// The free space that a database needs to go on working.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WorkingSpace {
    /// For one compaction per thread. Each removes its input only at its end.
    compactions: u64,
    /// For the input of compactions that end while the largest runs. That one keeps all tables of its
    /// start on disk, and each other thread writes about as much meanwhile.
    pinned: u64,
    /// For one flush, or for all that are due. A database smaller than its write buffer needs less.
    flush: u64,
    /// For one log.
    buffer: u64,
    /// The part of `compactions` that is needed only because compaction lags.
    pub(super) lag: u64,
}

impl WorkingSpace {
    pub(super) fn of(columns: impl Iterator<Item = Usage>, buffer: u64, threads: u8) -> Self {
        let (mut inputs, threads) = (Vec::new(), usize::from(threads));
        let (mut total, mut tables, mut unflushed, mut lag) = (0, 0, 0, 0);
        for usage in columns {
            inputs.extend(concurrent_compactions(&usage, buffer).take(threads));
            total += usage.total();
            tables += usage.tables;
            unflushed += usage.unflushed;
            let in_shape = TARGETS_IN_SHAPE * Shape::of(&usage, buffer).base_level;
            lag = (usage.level_0 + usage.base_level).saturating_sub(in_shape).max(lag);
        }
        inputs.sort_unstable_by(|a, b| b.cmp(a));
        inputs.truncate(threads);
        let buffer = buffer.min(total / 2);
        let compactions: u64 = inputs.iter().sum();
        let pinned: u64 = inputs.iter().map(|input| inputs[0] - input).sum();
        let pinned = pinned.min(tables - compactions);
        Self { compactions, pinned, flush: buffer.max(unflushed), buffer, lag }
    }

    /// Room for the compactions, a flush and a log.
    pub(super) fn bytes(self) -> u64 {
        self.compactions + self.pinned + self.flush + self.buffer
    }

    /// What puts must leave free: the working space, and room for the deletes that free a full disk.
    pub(super) fn with_deletes(self) -> u64 {
        self.bytes() + self.buffer
    }

    /// The least free space in which compactions may start. It is lower if they are switched on
    /// already, so that a small change does not switch them back and forth.
    pub(super) fn to_compact(self, is_on: bool) -> u64 {
        self.compactions + self.buffer + if is_on { 0 } else { self.buffer / 2 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_base_level_shrinks_with_the_share_of_values_in_blob_files() {
        let base = |tables, blobs| {
            Shape::of(&Usage { tables, blobs, ..Usage::default() }, 64 * MIB).base_level / MIB
        };
        assert_eq!(base(0, 0), 128);
        assert_eq!(base(4000 * MIB, 0), 128);
        assert_eq!(base(4000 * MIB, 4000 * MIB), 64);
        assert_eq!(base(80 * MIB, 20_000 * MIB), 4);
    }

    fn working_space(tables: u64, level_0: u64, base_level: u64) -> WorkingSpace {
        let usage = Usage { tables, level_0, base_level, ..Usage::default() };
        WorkingSpace::of([usage].into_iter(), 64 * MIB, 2)
    }

    #[test]
    fn the_working_space_is_bounded_however_large_the_database_is() {
        let needed = |tables: u64| {
            let level = (tables / 2).min(128 * MIB);
            let working = working_space(tables, level, level);
            assert_eq!(working.lag, 0);
            working.with_deletes() / MIB
        };
        assert_eq!([0, 4000 * MIB, 1 << 40, 1 << 45].map(needed), [0, 704, 3264, 3264]);
    }

    #[test]
    fn the_working_space_follows_a_level_that_outgrows_its_target() {
        let working = working_space(4000 * MIB, 512 * MIB, 2000 * MIB);
        assert_eq!((working.compactions / MIB, working.lag / MIB), (2512 + 192, 2000));
        assert_eq!(working.with_deletes() / MIB, 4000 + 192);
    }

    #[test]
    fn the_working_space_follows_the_number_of_threads() {
        let needed = |tables, threads| {
            let usage =
                Usage { tables, level_0: 128 * MIB, base_level: 128 * MIB, ..Usage::default() };
            WorkingSpace::of([usage].into_iter(), 64 * MIB, threads).with_deletes() / MIB
        };
        assert_eq!([2, 3, 8].map(|threads| needed(1 << 40, threads)), [3264, 4800, 12_480]);
        assert_eq!(needed(1000 * MIB, 8), 1000 + 192, "no more than all tables");
    }

    #[test]
    fn two_compactions_need_no_more_than_all_tables() {
        assert_eq!(working_space(300 * MIB, 128 * MIB, 128 * MIB).compactions, 300 * MIB);
    }
}

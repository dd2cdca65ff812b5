//! Fits the sizes of a column's tables and levels to its content.
//!
//! No fixed size suits all data. Keys may be hashed, so each compaction of level 0 rewrites the whole
//! level below. That level should be about as large as level 0, which has a hundred megabytes if the
//! values are small, and less than one if they are in blob files.

use super::usage::{Usage, share};

/// Tables grow with their column, so that it has 128 to 256 of them, within the limits on their size.
const TABLES: u64 = 128;

/// A compaction below level 0 merges one table with about ten of the next level.
const TABLES_PER_COMPACTION: u64 = 12;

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
    let shape = Shape::of(usage, buffer);
    (usage.level_0 + shape.base_level).max(shape.compaction()).min(usage.tables)
}

fn round_down(bytes: u64) -> u64 {
    1 << bytes.max(1).ilog2()
}

/// The free space that a database needs to go on working.
#[derive(Debug, Clone, Copy)]
pub(super) struct WorkingSpace {
    /// For the largest compaction, which removes its input only at its end.
    compaction: u64,
    /// For one flush. A database that is smaller than its write buffer needs less.
    buffer: u64,
}

impl WorkingSpace {
    pub(super) fn of(columns: impl Iterator<Item = Usage>, buffer: u64) -> Self {
        let (mut compaction, mut total) = (0, 0);
        for usage in columns {
            compaction = largest_compaction(&usage, buffer).max(compaction);
            total += usage.total();
        }
        Self { compaction, buffer: buffer.min(total / 2) }
    }

    /// Room for a compaction, a flush and a log.
    pub(super) fn bytes(self) -> u64 {
        self.compaction + 2 * self.buffer
    }

    /// What puts must leave free: the working space, and room for the deletes that free a full disk.
    pub(super) fn with_deletes(self) -> u64 {
        self.bytes() + self.buffer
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

    #[test]
    fn the_working_space_is_bounded_however_large_the_database_is() {
        let needed = |tables| {
            let usage = Usage { tables, level_0: tables.min(128 * MIB), ..Usage::default() };
            WorkingSpace::of([usage].into_iter(), 64 * MIB).with_deletes() / MIB
        };
        assert_eq!([0, 4000 * MIB, 1 << 40].map(needed), [0, 448, 1728]);
    }
}

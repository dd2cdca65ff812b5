//! The format: one number for everything that leaves a process, to other nodes and to disk.
//!
//! A program reads all formats up to its newest. It writes only the format that its cluster uses,
//! so a node can return to the previous release. `docs/internals/changing-formats.md` says how a format changes.

use core::fmt;

/// The number of a format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Format(pub u16);

impl Format {
    /// The format of release 0.1.0.
    pub const FIRST: Self = Self(1);

    /// The newest format that this release reads and writes. Release 0.1.5 knows formats 1 to 6.
    pub const NEWEST: Self = Self(7);

    /// The format that follows.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "format {}", self.0)
    }
}

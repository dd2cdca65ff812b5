//! What clients asked of each key, and when nodes started.
//!
//! Every key holds *elements*: numbers that only one command ever writes. A string or an object
//! holds at most one.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_types::ObjectName;

use crate::calls::Call;
use crate::starts::Protocol;

pub(super) type Element = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    Set,
    /// An object in a bucket whose settings changed while a node was down.
    Object,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    /// `SET NX`.
    Claim(Element),
    /// `SADD`.
    Add(Element),
    Put(Element),
    Delete,
    Read,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    /// Whether a Redis command has changed its key.
    Changed(bool),
    /// How many copies a put has made.
    Stored(u8),
    Found(BTreeSet<Element>),
}

pub(super) type Exchange = Call<(Protocol, Command), Reply>;

#[derive(Debug, Clone)]
pub(super) struct KeyHistory {
    pub(super) name: ObjectName,
    pub(super) kind: Kind,
    /// Each command was sent after the one before it had ended.
    pub(super) exchanges: Vec<Exchange>,
}

impl fmt::Display for KeyHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.name)?;
        self.exchanges.iter().try_for_each(|exchange| writeln!(f, "  {exchange}"))
    }
}

/// The disk on which a node starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disk {
    Intact,
    /// The intact disk of a node that was removed while it was down.
    Removed,
    /// A copy from before sets were deleted and collected.
    Old,
    Empty,
}

impl Disk {
    pub(super) const ALL: [Self; 4] = [Self::Intact, Self::Removed, Self::Old, Self::Empty];

    /// The names under which a report counts such starts, and the early Redis commands after them.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Intact => ("restart", "early_on_intact_disk"),
            Self::Removed => ("start after removal", "early_after_removal"),
            Self::Old => ("start on old disk", "early_on_old_disk"),
            Self::Empty => ("start on empty disk", "early_on_empty_disk"),
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Start {
    pub(super) node: HostIndex,
    pub(super) disk: Disk,
    /// Times since the beginning of the run.
    pub(super) launched: Duration,
    pub(super) listened: Duration,
}

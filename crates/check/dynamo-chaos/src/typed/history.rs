//! What the clients did to each key in one round.
//!
//! Strings, sets, hashes and sorted sets all hold *elements*: a string at most one. An element is a
//! number that only one command ever adds, so a removed element has no right to return.

use std::collections::BTreeSet;
use std::fmt;

use crate::calls::Call;

pub(super) type Element = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    Set,
    Hash,
    SortedSet,
    Counter,
    /// A counter in a field of a hash.
    FieldCounter,
}

impl Kind {
    pub(super) fn counts(self) -> bool {
        matches!(self, Self::Counter | Self::FieldCounter)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// Adds an element, which replaces that of a string.
    Add(Element),
    Remove(Element),
    /// Deletes the key.
    Delete,
    Increment(i64),
    /// Sets a distant deadline. That copies the contents into a new version, and changes none.
    Renew,
}

/// The answer says which elements the command has removed.
pub(super) type Command = Call<Change, BTreeSet<Element>>;

impl Command {
    pub(super) fn reports_removal_of(&self, element: Element) -> bool {
        self.outcome.as_ref().is_ok_and(|removed| removed.contains(&element))
    }
}

/// What a key holds: elements, or a count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) elements: BTreeSet<Element>,
    pub(super) count: i64,
}

#[derive(Debug, Clone)]
pub(super) struct KeyHistory {
    pub(super) name: String,
    pub(super) kind: Kind,
    /// A delete also removes the traces of lost elements, so most keys are never deleted.
    pub(super) may_be_deleted: bool,
    /// What all replicas held when the round began.
    pub(super) start: Contents,
    pub(super) commands: Vec<Command>,
}

impl KeyHistory {
    pub(super) fn new(name: String, kind: Kind, may_be_deleted: bool) -> Self {
        Self { name, kind, may_be_deleted, start: Contents::default(), commands: Vec::new() }
    }

    pub(super) fn begin_round(&mut self, start: Contents) {
        self.start = start;
        self.commands.clear();
    }
}

impl fmt::Display for KeyHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} began the round with {:?}", self.name, self.start)?;
        self.commands.iter().try_for_each(|command| writeln!(f, "  {command}"))
    }
}

/// The keys of a run. Strings are many, so that the last write to some of them meets a fault.
pub(super) fn keys() -> Vec<KeyHistory> {
    let kinds = [
        ("string", Kind::String, 24),
        ("set", Kind::Set, 3),
        ("hash", Kind::Hash, 3),
        ("sorted", Kind::SortedSet, 3),
        ("counter", Kind::Counter, 3),
        ("field", Kind::FieldCounter, 3),
    ];
    let keys_of = |(name, kind, count): (&'static str, Kind, u32)| {
        (0..count).map(move |number| {
            let may_be_deleted = kind == Kind::String || (number == 0 && !kind.counts());
            KeyHistory::new(format!("{name}-{number}"), kind, may_be_deleted)
        })
    };
    kinds.into_iter().flat_map(keys_of).collect()
}

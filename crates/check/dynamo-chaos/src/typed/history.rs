//! What the clients did to each key in one round.
//!
//! Strings, sets, hashes and sorted sets all hold *elements*: a string at most one. An element is a
//! number that only one command ever adds, so a removed element has no right to return.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use dynamo_checker::history::HostIndex;

/// A command that is answered sooner had one coordinator: the node has not waited for its
/// `timing.hop_timeout`. A slower command may have had a second one, which makes a second version.
const PROMPT: Duration = Duration::from_millis(500);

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

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The command was acknowledged. Its reply says which elements it has removed.
    Applied { removed: BTreeSet<Element> },
    /// An error that promises that nothing was applied.
    Refused(String),
    /// The answer was lost, or says that the command may have been applied.
    Unknown(String),
}

#[derive(Debug, Clone)]
pub(super) struct Command {
    pub(super) change: Change,
    pub(super) node: HostIndex,
    /// Times since the beginning of the run.
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) outcome: Outcome,
}

impl Command {
    pub(super) fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, Outcome::Applied { .. })
    }

    pub(super) fn is_refused(&self) -> bool {
        matches!(self.outcome, Outcome::Refused(_))
    }

    /// Whether the command took effect exactly once, before its answer.
    pub(super) fn is_prompt(&self) -> bool {
        self.is_acknowledged() && self.ended - self.began < PROMPT
    }

    pub(super) fn reports_removal_of(&self, element: Element) -> bool {
        matches!(&self.outcome, Outcome::Applied { removed } if removed.contains(&element))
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
        for Command { change, node, began, ended, outcome } in &self.commands {
            let [began, ended] = [began, ended].map(Duration::as_secs_f64);
            writeln!(f, "  {began:>8.3} to {ended:>8.3} s at {node}: {change:?}: {outcome:?}")?;
        }
        Ok(())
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

//! What the overview says about N: that it changes, that a change was left half done, or that it is too low.

use crate::facts::Resizing;
use crate::findings::{Finding, Judge, Level};

impl Judge<'_> {
    /// A sentence and a space while a plan changes N.
    pub(crate) fn change_of_copies(&self) -> String {
        let Some(Resizing { sets, planned: Some(n) }) = &self.facts.resizing else {
            return String::new();
        };
        let done = sets.iter().filter(|set| set.len() == usize::from(n.get())).count();
        format!("N is changing to {}: {done} of {} partitions have it. ", n.get(), sets.len())
    }

    pub(crate) fn copies_uneven(&self) -> Option<Finding> {
        let Some(Resizing { sets, planned: None }) = &self.facts.resizing else { return None };
        let (fewest, most) = (sets.iter().map(Vec::len).min()?, sets.iter().map(Vec::len).max()?);
        (fewest < most).then(|| Finding {
            level: Level::Look,
            kind: "copies_uneven",
            title: format!("Keys have from {fewest} to {most} copies"),
            detail: format!(
                "A change of N was cancelled. Choose one number, for example with \
                 `dynamo cluster commit --replication {most}`."
            ),
            since: None,
            commands: Vec::new(),
        })
    }

    /// Several nodes look safer than one, but with N = 1 each of them can lose keys.
    pub(crate) fn one_copy(&self) -> Option<Finding> {
        let facts = self.facts;
        let nodes = facts.members.iter().filter(|member| facts.is_admitted(member)).count();
        let is_unsafe = facts.ring.replication.get() == 1 && facts.resizing.is_none() && nodes > 1;
        is_unsafe.then(|| Finding {
            level: Level::Look,
            kind: "one_copy",
            title: format!("{nodes} nodes hold only one copy of each key"),
            detail: format!(
                "The loss of any node loses its keys. Keep more copies with \
                 `dynamo cluster commit --replication {}`.",
                nodes.min(3)
            ),
            since: None,
            commands: Vec::new(),
        })
    }
}

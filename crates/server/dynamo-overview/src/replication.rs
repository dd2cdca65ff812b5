//! What the overview says about N: that it changes, that a change was left half done, or that it is too low.

use dynamo_membership::MemberStatus;

use crate::advice::Remedy;
use crate::facts::{Member, Resizing};
use crate::findings::{Finding, Judge, Level};
use crate::words::clause;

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
        if facts.ring.replication.get() > 1 || facts.resizing.is_some() {
            return None;
        }
        if nodes <= 1 {
            return self.one_copy_despite_waiting_nodes();
        }
        Some(Finding {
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

    /// A cluster that grew from one node returns to its genesis if it loses all disks. Its other nodes
    /// then wait to join again, and it only looks like the cluster that it was.
    fn one_copy_despite_waiting_nodes(&self) -> Option<Finding> {
        let facts = self.facts;
        let is_waiting =
            |it: &&Member| it.status == MemberStatus::Joining && !facts.is_admitted(it);
        let waiting = facts.reports().map(|(member, _)| member).filter(is_waiting);
        let names: Vec<&str> = waiting.map(|member| member.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            let n = (names.len() + 1).min(3).to_string();
            let mut arguments = vec!["commit"];
            arguments.extend(names.iter().flat_map(|name| ["--join", name]));
            arguments.extend(["--replication", &n]);
            Finding {
                level: Level::Look,
                kind: "one_copy",
                title: format!(
                    "Each key has only one copy, and {}",
                    clause(&names, "has not joined", "have not joined")
                ),
                detail: "One node holds all data, so the loss of its disk loses every key.".into(),
                since: None,
                commands: vec![facts.tools.advise(Remedy::Join, "Keep more copies", &arguments)],
            }
        })
    }
}

//! The findings about nodes that the answering node does not reach, and what helps then.
//!
//! No node can tell a dead machine from one behind a cut in the network. Where a cut is likely, the
//! advice therefore removes no node.

use std::collections::BTreeSet;

use dynamo_membership::MemberStatus;

use crate::advice::{Command, Remedy};
use crate::facts::{Member, majority_of};
use crate::findings::{Finding, Judge, Level};
use crate::summary::{NodeSummary, Presence};
use crate::words::{clause, count, list};

/// Nodes that vanish within this time have one cause. Their links time out a few seconds apart.
const TOGETHER_SECONDS: u64 = 10;

impl Judge<'_> {
    /// The only finding of a removed node: the members that do not answer it are not down.
    pub(crate) fn node_removed(&self) -> Option<Finding> {
        self.facts.is_own_removed().then(|| Finding {
            level: Level::Look,
            kind: "node_removed",
            title: format!("{} was removed from the cluster", self.facts.name(self.facts.own)),
            detail: "It can be stopped for good. Ask a member about the cluster's health.".into(),
            since: None,
            commands: Vec::new(),
        })
    }

    pub(crate) fn network_cut(&self) -> Option<Finding> {
        let beyond = self.beyond_cut();
        let (side, all) = (self.side(), self.admitted().count());
        let (majority, way_out) = match side.len() > all / 2 {
            true => ("a majority", "Replace a node only if its machine is destroyed"),
            false => ("no majority", "Give nodes up by force only if their machines are destroyed"),
        };
        Some(Finding {
            level: Level::Look,
            kind: "network_cut",
            title: format!("The network may be cut: no answer from {}", self.group(&beyond)),
            detail: format!(
                "This node's side is {}: {} of {all} members, which is {majority}. The other side \
                 vanished all at once, and may still serve clients. {way_out}.",
                self.group(&side),
                side.len()
            ),
            since: Some(beyond.iter().map(|member| member.since).max()?),
            commands: self.across_cut(beyond.first()?),
        })
    }

    pub(crate) fn absent(
        &self,
        presence: Presence,
        kind: &'static str,
        singular: &str,
        plural: &str,
    ) -> Option<Finding> {
        let beyond = self.beyond_cut();
        let mut nodes: Vec<_> = self.away().filter(|node| node.presence == presence).collect();
        nodes.retain(|node| beyond.iter().all(|member| member.id != node.node));
        let since = nodes.iter().map(|node| node.since).min()?;
        let writes = match nodes.iter().map(|node| node.hints).sum() {
            0 => "Missed writes are".to_owned(),
            hints => format!("The others keep {}, to be", count(hints, "missed write")),
        };
        let back = if nodes.len() == 1 { "it is" } else { "they are" };
        let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        let cause = if presence == Presence::Silent {
            "Overload can cause this too: check `dynamo top`. "
        } else {
            ""
        };
        Some(Finding {
            level: Level::Look,
            kind,
            title: clause(&names, singular, plural),
            detail: format!("{cause}{writes} delivered when {back} back. {}", self.who_may_stop()),
            // A node that has just missed its first question is not in the history yet.
            since: (presence == Presence::Down).then_some(since),
            commands: self.bring_back(nodes.first().copied()),
        })
    }

    pub(crate) fn away(&self) -> impl Iterator<Item = &NodeSummary> {
        self.summary.nodes.iter().filter(|node| !node.is_up())
    }

    /// How to get an absent node back, and what to do if that is impossible.
    pub(crate) fn bring_back(&self, node: Option<&NodeSummary>) -> Vec<Command> {
        let Some(node) = node else { return Vec::new() };
        let beyond = self.beyond_cut();
        if let Some(member) = beyond.iter().find(|member| member.id == node.node) {
            return self.across_cut(member);
        }
        if node.presence == Presence::Cut {
            return vec![self.wait_for_network()];
        }
        let start = self.facts.tools.start("Start", &node.name);
        let is_dead = node.presence == Presence::Down && beyond.is_empty();
        std::iter::once(start).chain(self.do_without(node).filter(|_| is_dead)).collect()
    }

    pub(crate) fn wait_for_network(&self) -> Command {
        let purpose = "Repair the network, then wait for the copies";
        self.facts.tools.advise(Remedy::Wait, purpose, &["wait"])
    }

    fn across_cut(&self, member: &Member) -> Vec<Command> {
        let start = self.facts.tools.start("If the network is fine, start", &member.name);
        vec![self.wait_for_network(), start]
    }

    /// The next step that the cluster accepts, if the nodes that are down never return.
    fn do_without(&self, node: &NodeSummary) -> Option<Command> {
        let tools = self.facts.tools;
        self.admitted().find(|member| member.id == node.node)?;
        if tools.number(&node.name).is_some() {
            return None;
        }
        let dead: Vec<&Member> = self.having(&[Presence::Down]);
        let lives = |id: &&_| dead.iter().all(|member| member.id != **id);
        let keeps_majorities = self.side().len() > self.admitted().count() / 2
            && (self.facts.replica_sets())
                .all(|set| set.iter().filter(lives).count() >= majority_of(set));
        if keeps_majorities {
            let arguments = ["commit", "--replace", &format!("{}=NEW", node.name)];
            return Some(tools.advise(Remedy::Replace, "If it is gone for good", &arguments));
        }
        let names: Vec<&str> = dead.iter().map(|member| member.name.as_str()).collect();
        let gone = clause(&names, "is gone for good", "are gone for good");
        let staying =
            self.admitted().filter(|m| m.status != MemberStatus::Leaving && lives(&&m.id));
        // Force is refused unless N nodes remain.
        let lacking = self.summary.ring.replication.saturating_sub(staying.count());
        if lacking > 0 {
            let new = (1..=lacking).flat_map(|number| ["--join".into(), format!("NEW{number}")]);
            let arguments: Vec<String> = std::iter::once("commit".into()).chain(new).collect();
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            let purpose = format!("If {gone}, first add {}", count(lacking as u64, "node"));
            return Some(tools.advise(Remedy::Join, &purpose, &arguments));
        }
        let purpose = format!("If {gone}, with the writes that no other node has");
        Some(tools.advise(
            Remedy::GiveUp,
            &purpose,
            &[&["force", "--given-up"], &names[..]].concat(),
        ))
    }

    /// The members that vanished together, if they are half of all members or include a whole zone
    /// of several nodes. Otherwise empty.
    pub(crate) fn beyond_cut(&self) -> Vec<&Member> {
        let absent = self.having(&[Presence::Down, Presence::Silent]);
        let all = self.admitted().count();
        let with = |last: &&Member| -> Vec<&Member> {
            let is_close = |m: &&Member| {
                m.since <= last.since && last.since.seconds_since(m.since) < TOGETHER_SECONDS
            };
            absent.iter().copied().filter(is_close).collect()
        };
        let is_cut =
            |group: &Vec<&Member>| group.len() * 2 >= all || !self.whole_zones(group).is_empty();
        absent.iter().map(with).filter(is_cut).max_by_key(Vec::len).unwrap_or_default()
    }

    /// The zones of several nodes that lie wholly within a group.
    fn whole_zones<'a>(&self, group: &[&'a Member]) -> BTreeSet<&'a str> {
        let mut zones: BTreeSet<&str> = group.iter().map(|member| member.zone.as_str()).collect();
        zones.retain(|zone| {
            let inside = group.iter().filter(|member| member.zone == *zone).count();
            inside > 1 && inside == self.admitted().filter(|member| member.zone == *zone).count()
        });
        zones
    }

    /// `zone east (a and b)`, or only the names if they are not exactly some zones.
    fn group(&self, members: &[&Member]) -> String {
        let names = list(&members.iter().map(|member| &member.name).collect::<Vec<_>>());
        let zones: Vec<&str> = self.whole_zones(members).into_iter().collect();
        if !members.iter().all(|member| zones.contains(&member.zone.as_str())) {
            return names;
        }
        format!("{} {} ({names})", if zones.len() == 1 { "zone" } else { "zones" }, list(&zones))
    }

    /// The members that the answering node reaches, itself included.
    fn side(&self) -> Vec<&Member> {
        self.having(&[Presence::Up])
    }

    fn having(&self, presences: &[Presence]) -> Vec<&Member> {
        let nodes = self.summary.nodes.iter().filter(|node| presences.contains(&node.presence));
        let ids: BTreeSet<_> = nodes.map(|node| node.node).collect();
        self.admitted().filter(|member| ids.contains(&member.id)).collect()
    }

    fn admitted(&self) -> impl Iterator<Item = &Member> {
        self.facts.members.iter().filter(|member| self.facts.is_admitted(member))
    }
}

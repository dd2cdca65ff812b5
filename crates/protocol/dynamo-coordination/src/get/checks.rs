//! Collection checks.
//!
//! One replica may show a version that another complete replica neither holds nor has replaced.
//! Perhaps that version was deleted and the second replica has garbage-collected the delete, while
//! an old hint or a late reply still shows the version. So the get sends the second replica a
//! collection check, and leaves the version out if the replica has collected it (history 13). The
//! replica's read answer is older than its reply to the check, though, and may lack a newer version
//! that replaced the collected one. The get therefore reads the replica once more, and leaves the
//! collected version out when the new answer has arrived.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use dynamo_types::NodeId;
use dynamo_versioning::{Dot, Record};

use super::{Get, GetEffect};

/// The collection checks of one get.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// Replicas that still owe the reply to a check.
    owing: BTreeSet<NodeId>,
    /// The versions that each replica was asked about.
    asked: BTreeSet<(NodeId, Dot)>,
    /// Versions that a replica has reported as collected. They are left out once the replica has
    /// answered a new read.
    to_leave_out: BTreeMap<NodeId, Vec<Dot>>,
    collected: BTreeSet<Dot>,
    /// Versions that a replica reported as collected before it failed, so that what replaced them
    /// is unknown.
    unexplained: BTreeSet<Dot>,
}

impl Checks {
    pub(super) fn are_under_way(&self) -> bool {
        !self.owing.is_empty()
    }

    pub(super) fn is_owed_by(&self, node: NodeId) -> bool {
        self.owing.contains(&node)
    }

    /// Whether a replica has reported a collected version, and has yet to say what replaced it.
    pub(super) fn awaits_explanation_from(&self, node: NodeId) -> bool {
        self.to_leave_out.contains_key(&node)
    }

    /// Versions that some replica has collected. They are removed from every answer.
    pub(super) fn collected(&self) -> &BTreeSet<Dot> {
        &self.collected
    }

    /// Whether the record shows a collected version whose successor is unknown. The get must not
    /// answer with such a record.
    pub(super) fn is_unexplained(&self, record: &Record) -> bool {
        record.dots().any(|dot| self.unexplained.contains(&dot))
    }

    /// Ends a replica's check, and forgets which versions the replica was asked about.
    pub(super) fn begin_anew(&mut self, node: NodeId) {
        self.owing.remove(&node);
        self.asked.retain(|(asked, _)| *asked != node);
    }

    /// Stops waiting for a replica. Returns whether it owed a reply.
    pub(super) fn give_up_on(&mut self, node: NodeId) -> bool {
        self.unexplained.extend(self.to_leave_out.remove(&node).into_iter().flatten());
        self.owing.remove(&node)
    }
}

impl Get {
    /// Asks each replica that lacks a version of `record` whether it has collected that version.
    /// Returns true if no reply is outstanding.
    pub(super) fn check_collection(&mut self, record: &Record) -> bool {
        let mut questions = Vec::new();
        // A replica gets one collection check at a time, and a fallback gets none.
        for answer in self.replica_answers().filter(|answer| !self.checks.is_owed_by(answer.node)) {
            let lacks = |dot: &Dot| {
                answer.record.sibling(*dot).is_none()
                    && !self.checks.asked.contains(&(answer.node, *dot))
            };
            let dots: Vec<Dot> = record.dots().filter(lacks).collect();
            if !dots.is_empty() {
                questions.push((answer.node, dots));
            }
        }
        for (node, dots) in questions {
            self.checks.asked.extend(dots.iter().map(|dot| (node, *dot)));
            self.checks.owing.insert(node);
            self.effects.push_back(GetEffect::Vet { node, dots });
        }
        !self.checks.are_under_way()
    }

    pub(super) fn check_answered(&mut self, from: NodeId, collected: Vec<Dot>) {
        let checks = &mut self.checks;
        if !checks.is_owed_by(from) || checks.to_leave_out.contains_key(&from) {
            return;
        }
        if collected.is_empty() {
            checks.owing.remove(&from);
        } else {
            checks.to_leave_out.insert(from, collected);
            checks.asked.retain(|(node, _)| *node != from);
            self.answers.remove(from);
            self.ask(from, true);
        }
    }

    /// A replica has answered a read. If it has reported versions as collected, its check ends now.
    pub(super) fn leave_out_collected(&mut self, from: NodeId) {
        let Some(collected) = self.checks.to_leave_out.remove(&from) else { return };
        self.checks.owing.remove(&from);
        collected.iter().for_each(|dot| self.answers.forget(*dot));
        self.checks.collected.extend(collected);
    }

    /// Whether the answers show a collected version, and only the replicas that have collected it are left
    /// to say what replaced it. To give up on them would fail the get.
    pub(super) fn awaits_last_explanation(&self) -> bool {
        let owed = &self.checks.to_leave_out;
        let is_shown = |dot: &Dot| self.answers.merged().sibling(*dot).is_some();
        self.next >= self.plan.replicas.len()
            && self.waiting.iter().all(|node| owed.contains_key(node))
            && owed.values().flatten().any(is_shown)
    }

    /// Gives up on replicas that have not replied to a collection check, if enough other replicas
    /// have answered.
    pub(super) fn give_up_unanswered_checks(&mut self) {
        let others = self.replica_answers().filter(|answer| !self.checks.is_owed_by(answer.node));
        if others.count() >= usize::from(self.plan.needed) {
            for node in self.checks.owing.clone() {
                self.give_up_on(node);
            }
        }
    }
}

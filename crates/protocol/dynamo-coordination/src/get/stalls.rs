//! Keeps one slow replica from delaying a get.
//!
//! A replica has *finished* when it owes nothing: no answer, no value and no collection check. A node
//! with a hung disk, for example, answers reads from memory, but never ends a check. Once a get has
//! *stalled*, it asks further replicas, and answers as soon as r of them have finished. The result is
//! the same as if it had asked only those replicas.

use alloc::vec::Vec;

use dynamo_types::{Instant, NodeId};

use super::answers::Answer;
use super::{Get, Phase};

impl Get {
    /// Replaces slow replicas with other replicas from this moment on, regardless of the hedge budget.
    /// By default and at the latest, that happens at the plan's `stand_in_at`.
    #[must_use]
    pub fn stalling_at(mut self, at: Instant) -> Self {
        self.stalls_at = self.stalls_at.min(Some(at));
        self
    }

    /// Asks one more of the first `candidates` nodes for each finished answer that the get lacks.
    pub(super) fn replace_unfinished(&mut self, candidates: usize) {
        let finished = self.answers.whole().filter(|answer| !self.owes(answer.node)).count();
        for _ in finished..usize::from(self.plan.needed) {
            if self.phase == Phase::Asking && self.next < candidates {
                self.ask_next();
            }
        }
    }

    /// Drops the answers of nodes that owe values or a check, if the get has stalled and enough other
    /// replicas have finished. Returns whether it has dropped any.
    pub(super) fn drop_unfinished(&mut self) -> bool {
        let may_degrade = self.degraded.is_some_and(|degraded| degraded.waits_until.is_none());
        let needed = if may_degrade { 1 } else { usize::from(self.plan.needed) };
        if self.stalls_at.is_some() || self.answers.whole().count() <= needed {
            return false;
        }
        // If the remaining replicas differ, one of them will owe a check, so it has not finished either.
        let differ = |(a, b): (&Answer, &Answer)| !a.record.same_versions(&b.record);
        if self.finished().zip(self.finished().skip(1)).any(differ) {
            self.check_collection(&self.answers.merged());
        }
        if self.finished().count() < needed {
            return false;
        }
        let nodes = self.answers.whole().map(|answer| answer.node);
        let unfinished: Vec<NodeId> = nodes
            .filter(|node| self.owes(*node) && !self.checks.awaits_explanation_from(*node))
            .collect();
        for node in &unfinished {
            self.give_up_on(*node);
        }
        !unfinished.is_empty()
    }

    fn finished(&self) -> impl Iterator<Item = &Answer> {
        self.replica_answers().filter(|answer| !self.owes(answer.node))
    }

    fn owes(&self, node: NodeId) -> bool {
        self.waiting.contains(&node) || self.checks.is_owed_by(node)
    }
}

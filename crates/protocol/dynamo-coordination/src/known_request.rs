//! Asks whether an earlier attempt of a retried put has made its version (protocol rule 7,
//! history 9).
//!
//! A retry may reach a coordinator that never saw the first attempt, long after a newer version
//! replaced the one that the first attempt made. If the coordinator minted again, the old value
//! would come back. So it asks all replicas whether they know the request id. The replicas also
//! send their records of the key, so that the coordinator can send the existing version again. Most
//! checks find nothing, so large values travel only in a second check, once the request is known.
//!
//! Fallbacks are asked too, because the first attempt may have reached only a fallback. But a
//! fallback that does not know the request proves little. So some of the answers must come from
//! members, unless a member is known to be down.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{KnownRequest, ReadOutcome};
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::Record;

use crate::pieces::PieceTally;

/// Which nodes are asked, and how many must answer.
#[derive(Debug, Clone)]
pub struct KnownRequestPlan {
    /// The members that can be reached.
    pub members: Vec<NodeId>,
    /// Fallbacks that may have stood in for a member.
    pub stand_ins: Vec<NodeId>,
    /// Answers needed: the put's w.
    pub needed: u8,
    /// How many of these answers must come from members. If fewer members are reachable and
    /// complete, all of those must answer. If w and this number are majorities, no acknowledged
    /// version is missed.
    pub members_needed: u8,
    /// How long to wait for the other nodes once enough have answered.
    pub patience: Duration,
    /// When the client stops waiting.
    pub deadline: Instant,
}

/// The result of the check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KnownRequestEffect {
    /// No node that answered knows the request, so the coordinator may mint.
    Unknown,
    /// An earlier attempt made the version.
    Known {
        /// The request and its version.
        known: KnownRequest,
        /// The merged records of the key from all nodes that answered with their values.
        record: Record,
    },
    /// Too few nodes answered, so the coordinator must not mint.
    Failed {
        /// Nodes that answered.
        reached: u8,
        /// How many answers were needed.
        needed: u8,
    },
}

/// The state machine of one check.
#[derive(Debug)]
pub struct KnownRequestCheck {
    plan: KnownRequestPlan,
    /// How many nodes were asked.
    asked: usize,
    waiting: Vec<NodeId>,
    answered: usize,
    members_answered: u8,
    known: Option<KnownRequest>,
    record: Record,
    /// Whether an answer left its values out, and is therefore not in `record`.
    lacks_values: bool,
    /// The pieces of each node's answer that have arrived.
    pieces: BTreeMap<NodeId, PieceTally>,
    patience_ends: Option<Instant>,
    /// Nodes that are awaited only while too few others have answered.
    suspects: Vec<NodeId>,
    /// From when on fewer answers are enough, and how many.
    lowered: Option<(Instant, u8)>,
    effect: Option<KnownRequestEffect>,
    done: bool,
}

impl KnownRequestCheck {
    /// Starts the check. The caller asks all members and fallbacks of the plan.
    #[must_use]
    pub fn new(plan: KnownRequestPlan) -> Self {
        Self::knowing(plan, None)
    }

    /// Starts a check with the finding of an earlier one. A known request stays known, whichever
    /// nodes answer this time.
    #[must_use]
    pub fn knowing(plan: KnownRequestPlan, known: Option<KnownRequest>) -> Self {
        let waiting: Vec<NodeId> = plan.members.iter().chain(&plan.stand_ins).copied().collect();
        let mut check = Self {
            plan,
            asked: waiting.len(),
            waiting,
            answered: 0,
            members_answered: 0,
            known,
            record: Record::new(),
            lacks_values: false,
            pieces: BTreeMap::new(),
            patience_ends: None,
            suspects: Vec::new(),
            lowered: None,
            effect: None,
            done: false,
        };
        check.settle(None);
        check
    }

    /// Lowers the answers needed to this number at a moment, or as soon as no node is left to
    /// answer. A put that can succeed without the other sites must not wait for them to the end.
    #[must_use]
    pub fn lowering(self, lowered: Option<(Instant, u8)>) -> Self {
        Self { lowered, ..self }
    }

    /// Stops waiting for these nodes as soon as enough others have answered.
    #[must_use]
    pub fn suspecting(self, suspects: Vec<NodeId>) -> Self {
        Self { suspects, ..self }
    }

    /// Takes an answer, or one piece of it, from a node.
    pub fn answered(
        &mut self,
        now: Instant,
        from: NodeId,
        outcome: &ReadOutcome,
        known: Option<KnownRequest>,
    ) {
        if self.done || !self.waiting.contains(&from) {
            return;
        }
        self.known = self.known.or(known);
        let whole = match outcome {
            ReadOutcome::Piece { record, without_values, at } => {
                if *without_values {
                    self.lacks_values = true;
                } else {
                    self.record.merge(record);
                }
                self.pieces.entry(from).or_default().count(*at)
            }
            // A fallback without a hint of the key still answers whether it remembers the request.
            ReadOutcome::Missing | ReadOutcome::NoHint => true,
            ReadOutcome::Unsure => {
                // The member may stay incomplete for as long as another member is down. Retries
                // must not fail for that long, so do not wait for its answer.
                self.plan.members.retain(|member| *member != from);
                return self.lost(now, from);
            }
            ReadOutcome::Overloaded | ReadOutcome::Stale => return self.lost(now, from),
        };
        if whole {
            self.waiting.retain(|node| *node != from);
            self.answered += 1;
            self.members_answered += u8::from(self.plan.members.contains(&from));
            self.settle(Some(now));
        }
    }

    /// Stops waiting for a node that will not answer.
    pub fn lost(&mut self, now: Instant, node: NodeId) {
        self.waiting.retain(|waiting| *waiting != node);
        self.settle(Some(now));
    }

    /// Handles the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if !self.done && self.lowered.is_some_and(|(at, _)| now >= at) {
            self.lower();
            if self.missing().is_none() {
                self.finish();
            }
        }
        if !self.done
            && (now >= self.plan.deadline || self.patience_ends.is_some_and(|at| now >= at))
        {
            self.finish();
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let at = self.patience_ends.map_or(self.plan.deadline, |at| at.min(self.plan.deadline));
        let at = self.lowered.map_or(at, |(lowered_at, _)| lowered_at.min(at));
        (!self.done).then_some(at)
    }

    /// Whether every node that was asked has said whether it knows the request. If one has not, an
    /// earlier attempt may have made its version there.
    #[must_use]
    pub fn all_answered(&self) -> bool {
        self.answered == self.asked
    }

    /// Whether a node left its values out, so that the merged record may lack the version.
    #[must_use]
    pub fn lacks_values(&self) -> bool {
        self.lacks_values
    }

    /// The result of the check, returned once.
    pub fn poll_effect(&mut self) -> Option<KnownRequestEffect> {
        self.effect.take()
    }

    fn settle(&mut self, now: Option<Instant>) {
        if self.done {
            return;
        }
        let awaits_only_suspects = self.waiting.iter().all(|node| self.suspects.contains(node));
        if self.waiting.is_empty() || awaits_only_suspects && self.missing().is_none() {
            self.finish();
        } else if let Some(now) = now
            && self.missing().is_none()
        {
            self.patience_ends.get_or_insert(now + self.plan.patience);
        }
    }

    fn lower(&mut self) {
        if let Some((_, needed)) = self.lowered.take() {
            self.plan.needed = self.plan.needed.min(needed);
            self.plan.members_needed = self.plan.members_needed.min(needed);
        }
    }

    fn finish(&mut self) {
        self.lower();
        self.done = true;
        self.effect = Some(match (self.known, self.missing()) {
            (Some(known), _) => {
                KnownRequestEffect::Known { known, record: core::mem::take(&mut self.record) }
            }
            (None, None) => KnownRequestEffect::Unknown,
            (None, Some((reached, needed))) => KnownRequestEffect::Failed { reached, needed },
        });
    }

    /// The answers received and needed, if too few have arrived.
    fn missing(&self) -> Option<(u8, u8)> {
        let of_all = (u8::try_from(self.answered).unwrap_or(u8::MAX), self.plan.needed);
        let members = u8::try_from(self.plan.members.len()).unwrap_or(u8::MAX);
        let of_members = (self.members_answered, self.plan.members_needed.min(members));
        [of_all, of_members].into_iter().find(|(reached, needed)| reached < needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use dynamo_types::{ActorId, RequestId};
    use dynamo_versioning::{BodyDigest, Dot};

    fn plan() -> KnownRequestPlan {
        KnownRequestPlan {
            members: vec![NodeId(1), NodeId(2), NodeId(3)],
            stand_ins: vec![],
            needed: 2,
            members_needed: 2,
            patience: Duration::from_millis(100),
            deadline: Instant(1_000_000_000),
        }
    }

    fn check() -> KnownRequestCheck {
        KnownRequestCheck::new(plan())
    }

    fn with_stand_ins(needed: u8) -> KnownRequestCheck {
        let stand_ins = vec![NodeId(4), NodeId(5)];
        KnownRequestCheck::new(KnownRequestPlan { stand_ins, needed, ..plan() })
    }

    fn known() -> KnownRequest {
        let dot = Dot::new(ActorId(1), 1);
        KnownRequest { request: RequestId(7), digest: BodyDigest(8), dot }
    }

    fn missing(check: &mut KnownRequestCheck, node: u64, known: Option<KnownRequest>) {
        check.answered(Instant(1), NodeId(node), &ReadOutcome::Missing, known);
    }

    #[test]
    fn a_request_is_unknown_only_after_all_answers_or_the_timeout() {
        let mut check = check();
        missing(&mut check, 1, None);
        missing(&mut check, 2, None);
        assert_eq!(check.poll_effect(), None, "the third may know it");
        check.handle_timeout(check.poll_timeout().unwrap());
        assert_eq!(check.poll_effect(), Some(KnownRequestEffect::Unknown));
        assert!(!check.all_answered());
    }

    #[test]
    fn only_the_answers_of_all_rule_an_earlier_attempt_out() {
        let mut check = check();
        (1..=3).for_each(|node| missing(&mut check, node, None));
        assert_eq!(check.poll_effect(), Some(KnownRequestEffect::Unknown));
        assert!(check.all_answered());
    }

    #[test]
    fn all_nodes_of_a_large_cluster_can_answer() {
        let stand_ins = (4..=300).map(NodeId).collect();
        let mut check = KnownRequestCheck::new(KnownRequestPlan { stand_ins, ..plan() });
        (1..=300).for_each(|node| missing(&mut check, node, None));
        assert_eq!(check.poll_effect(), Some(KnownRequestEffect::Unknown));
        assert!(check.all_answered());
    }

    /// Otherwise a retry could bring back a value that only the stalled members know to be deleted.
    #[test]
    fn stand_ins_that_do_not_know_it_do_not_speak_for_members_that_stall() {
        let mut check = with_stand_ins(2);
        for node in [3, 4, 5] {
            missing(&mut check, node, None);
        }
        assert_eq!(check.poll_timeout(), Some(check.plan.deadline), "another member has to answer");
        check.handle_timeout(check.plan.deadline);
        let failed = KnownRequestEffect::Failed { reached: 1, needed: 2 };
        assert_eq!(check.poll_effect(), Some(failed));
    }

    #[test]
    fn an_incomplete_member_holds_up_no_retry() {
        let mut check = with_stand_ins(2);
        check.answered(Instant(1), NodeId(1), &ReadOutcome::Unsure, None);
        check.answered(Instant(1), NodeId(2), &ReadOutcome::Unsure, None);
        for node in [3, 4, 5] {
            missing(&mut check, node, None);
        }
        assert_eq!(check.poll_effect(), Some(KnownRequestEffect::Unknown));
        assert!(!check.all_answered(), "it may hold the version, and not remember the request");
    }

    #[test]
    fn a_stand_in_answers_for_a_member_that_has_just_died() {
        let mut check = with_stand_ins(3);
        for node in [1, 2, 4] {
            missing(&mut check, node, None);
        }
        check.handle_timeout(check.poll_timeout().unwrap());
        assert_eq!(check.poll_effect(), Some(KnownRequestEffect::Unknown));
    }

    #[test]
    fn one_replica_that_knows_it_is_enough() {
        let mut check = check();
        missing(&mut check, 1, None);
        missing(&mut check, 2, None);
        missing(&mut check, 3, Some(known()));
        let record = Record::new();
        assert_eq!(check.poll_effect(), Some(KnownRequestEffect::Known { known: known(), record }));
    }

    #[test]
    fn too_few_answers_forbid_minting() {
        let mut check = check();
        check.lost(Instant(1), NodeId(1));
        check.lost(Instant(1), NodeId(2));
        missing(&mut check, 3, None);
        let failed = KnownRequestEffect::Failed { reached: 1, needed: 2 };
        assert_eq!(check.poll_effect(), Some(failed));
    }
}

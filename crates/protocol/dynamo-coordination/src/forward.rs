//! Hands a put to a replica that coordinates it (Paper §4.5, §5; protocol rule 7).
//!
//! A put travels at most one hop: the node that receives it coordinates it or refuses. If that node
//! stays silent for a short while, the next candidate gets the put. So a frozen node costs half a
//! second, and not all the time that the client allows. The next attempt carries the same request
//! id, and is marked as a retry if an earlier one may have made the version. The reply covers all
//! attempts, those of the client included: the put has *failed* only if every attempt failed for
//! certain.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{Failure, Reply};
use dynamo_types::{Instant, NodeId};

/// Which nodes may coordinate, and how long each may take.
#[derive(Debug, Clone)]
pub struct ForwardPlan {
    /// Reachable nodes, best first. The forwarding node itself may be among them.
    pub candidates: Vec<NodeId>,
    /// How long one coordinator may stay silent before the next one is tried.
    pub hop_timeout: Duration,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// Whether the put is already a retry, so that an earlier attempt may have made its version.
    pub retry: bool,
    /// Copies needed (w), for the reply if no node could be asked.
    pub needed: u8,
}

/// What the owner reports to [`Forward`].
#[derive(Debug, Clone)]
pub enum ForwardEvent {
    /// A coordinator answered.
    Replied {
        /// The coordinator.
        from: NodeId,
        /// Its reply for the client.
        reply: Reply,
    },
    /// The connection to a coordinator broke, so it will not answer. It may have applied the put.
    Lost {
        /// The coordinator.
        node: NodeId,
    },
}

/// What the owner must do for [`Forward`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForwardEffect {
    /// Ask this node to coordinate the put.
    Try {
        /// The node, which may be the forwarding node itself.
        node: NodeId,
        /// Whether an earlier attempt may have made the version.
        retry: bool,
    },
    /// Send the client this reply. Emitted once.
    Reply(Reply),
}

/// The state machine of one forwarded put.
#[derive(Debug)]
pub struct Forward {
    plan: ForwardPlan,
    next: usize,
    /// Whether an earlier attempt may have made the version, so that the next one is a retry.
    retry: bool,
    /// Attempts that have neither answered nor failed for certain, the latest last.
    open: Vec<NodeId>,
    /// Whether an attempt was lost. If so, no later answer makes the failure of the put certain.
    uncertain: bool,
    /// The last certain failure.
    failure: Option<Failure>,
    hop_ends: Instant,
    /// See [`waiting_out_hops`](Self::waiting_out_hops).
    waits_out_hops: bool,
    done: bool,
    effects: VecDeque<ForwardEffect>,
}

impl Forward {
    /// Tries the first candidate.
    #[must_use]
    pub fn new(plan: ForwardPlan, now: Instant) -> Self {
        let mut forward = Self {
            retry: plan.retry,
            plan,
            next: 0,
            open: Vec::new(),
            uncertain: false,
            failure: None,
            hop_ends: now,
            waits_out_hops: false,
            done: false,
            effects: VecDeque::new(),
        };
        forward.try_next(now);
        forward
    }

    /// If `waits`, a broken connection does not shorten the `hop_timeout` of its attempt. That attempt may
    /// still run until then as if it were the only one, and replace the writes that follow the next attempt.
    #[must_use]
    pub fn waiting_out_hops(self, waits: bool) -> Self {
        Self { waits_out_hops: waits, ..self }
    }

    /// Updates the put with an event. Events after the reply change nothing.
    pub fn handle(&mut self, now: Instant, event: ForwardEvent) {
        if self.done {
            return;
        }
        match event {
            ForwardEvent::Replied { from, reply } => self.replied(now, from, reply),
            ForwardEvent::Lost { node } => {
                if self.close(node) {
                    (self.uncertain, self.retry) = (true, true);
                    let has_next = self.next < self.plan.candidates.len();
                    if !(self.waits_out_hops && has_next && now < self.hop_ends) {
                        self.try_next(now);
                    }
                }
            }
        }
    }

    /// A coordinator has said that it is busy with the put. If it was tried last, no other one follows while
    /// its link lasts.
    pub fn keep_waiting_for(&mut self, node: NodeId) {
        if self.open.last() == Some(&node) {
            self.hop_ends = self.plan.deadline;
        }
    }

    /// Handles the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.done {
            return;
        }
        if now >= self.plan.deadline {
            self.give_up();
        } else if now >= self.hop_ends && self.next < self.plan.candidates.len() {
            // The silent coordinator's attempt stays open, so a late answer still counts.
            self.retry = true;
            self.try_next(now);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let more = self.next < self.plan.candidates.len();
        let at = if more { self.hop_ends.min(self.plan.deadline) } else { self.plan.deadline };
        (!self.done).then_some(at)
    }

    /// Whether a coordinator before the last one that was tried is silent or lost, and so may have
    /// applied the put.
    #[must_use]
    pub fn has_attempt_in_doubt(&self) -> bool {
        self.uncertain || self.open.len() > 1
    }

    /// The next thing that the owner must do.
    pub fn poll_effect(&mut self) -> Option<ForwardEffect> {
        self.effects.pop_front()
    }

    /// Whether the client's reply is decided and taken.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.done && self.effects.is_empty()
    }

    fn close(&mut self, node: NodeId) -> bool {
        let before = self.open.len();
        self.open.retain(|open| *open != node);
        self.open.len() < before
    }

    fn replied(&mut self, now: Instant, from: NodeId, reply: Reply) {
        if !self.close(from) {
            return;
        }
        match reply {
            // The next coordinator may have room, or reach more replicas.
            Reply::Failed(
                failure @ (Failure::Overloaded { .. }
                | Failure::StorageFull
                | Failure::StorageFailed
                | Failure::NotEnoughReplicas { .. }),
            ) => {
                // A coordinator also answers `Overloaded` if it has withdrawn the put for another
                // attempt.
                self.retry |= matches!(failure, Failure::Overloaded { .. });
                self.failure = Some(failure);
                // While another attempt is open, a further one might make a second version.
                if self.open.is_empty() {
                    self.try_next(now);
                }
            }
            // A coordinator that sees other siblings may refuse a put that an earlier one applies.
            Reply::Failed(failure @ Failure::Invalid { .. })
                if self.uncertain || !self.open.is_empty() =>
            {
                self.failure = Some(failure);
                if self.open.is_empty() {
                    self.give_up();
                }
            }
            // This coordinator knows of another attempt and has no copy of it. One that is still open
            // may tell the outcome.
            Reply::Failed(Failure::OutcomeUnknown { reached: 0, .. }) if !self.open.is_empty() => {
                (self.uncertain, self.retry) = (true, true);
            }
            // All other replies are final. So is `Invalid` here, since no other attempt can have
            // applied the put.
            Reply::Failed(Failure::Invalid { .. } | Failure::OutcomeUnknown { .. })
            | Reply::Stored { .. }
            | Reply::Renewed { .. }
            | Reply::NotRenewed { .. }
            | Reply::ConditionFailed { .. }
            | Reply::Committed(_)
            | Reply::CommitRejected { .. }
            | Reply::Snapshot(_)
            | Reply::Extended { .. }
            | Reply::Object(_)
            | Reply::Page(_)
            | Reply::EmptyPage { .. }
            | Reply::BucketSizes { .. }
            | Reply::KeysDeleted { .. }
            | Reply::Changes(_)
            | Reply::ChangesRefused { .. }
            | Reply::Plan(_)
            | Reply::Listed { .. }
            | Reply::Objects { .. }
            | Reply::Range(_)
            | Reply::RangeRefused { .. }
            | Reply::Indexes(_)
            | Reply::Candidates(_)
            | Reply::IndexRefused { .. }
            | Reply::Updated(_)
            | Reply::Cancelled { .. }
            | Reply::Transfers(_)
            | Reply::Bucket { .. }
            | Reply::Buckets(_)
            | Reply::Cluster(_)
            | Reply::Overview(_)
            | Reply::Measurements(_)
            | Reply::Activity(_)
            | Reply::Time(_)
            | Reply::Ring(_)
            | Reply::Revoked { .. }
            | Reply::Revocations(_)
            | Reply::Explanation(_) => self.finish(reply),
        }
    }

    fn try_next(&mut self, now: Instant) {
        let Some(&node) = self.plan.candidates.get(self.next) else {
            if self.open.is_empty() {
                self.give_up();
            }
            return;
        };
        self.next += 1;
        self.open.push(node);
        self.hop_ends = now + self.plan.hop_timeout;
        self.effects.push_back(ForwardEffect::Try { node, retry: self.retry });
    }

    /// Replies with what is certain when no candidate is left.
    fn give_up(&mut self) {
        let needed = self.plan.needed;
        let nobody = Failure::NotEnoughReplicas { reached: 0, needed };
        let failure = self.failure.take().unwrap_or(nobody);
        // Too few replicas were reached, so nobody knows what became of the client's earlier
        // attempt (history 41).
        let is_blind = self.plan.retry && matches!(failure, Failure::NotEnoughReplicas { .. });
        let is_certain = self.open.is_empty() && !self.uncertain && !is_blind;
        let unknown = Failure::OutcomeUnknown { reached: 0, needed };
        self.finish(Reply::Failed(if is_certain { failure } else { unknown }));
    }

    fn finish(&mut self, reply: Reply) {
        self.done = true;
        self.effects.push_back(ForwardEffect::Reply(reply));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn forward(candidates: &[u64]) -> Forward {
        let plan = ForwardPlan {
            candidates: candidates.iter().map(|n| NodeId(*n)).collect(),
            hop_timeout: Duration::from_millis(500),
            deadline: Instant(2_000_000_000),
            retry: false,
            needed: 2,
        };
        Forward::new(plan, Instant::ZERO)
    }

    fn effects(forward: &mut Forward) -> Vec<ForwardEffect> {
        core::iter::from_fn(|| forward.poll_effect()).collect()
    }

    fn failed(failure: Failure) -> Vec<ForwardEffect> {
        vec![ForwardEffect::Reply(Reply::Failed(failure))]
    }

    #[test]
    fn a_silent_coordinator_is_passed_over_with_a_retry() {
        let mut put = forward(&[1, 2]);
        assert_eq!(effects(&mut put), [ForwardEffect::Try { node: NodeId(1), retry: false }]);
        let hop = put.poll_timeout().unwrap();
        assert_eq!(hop, Instant(500_000_000));
        put.handle_timeout(hop);
        assert_eq!(effects(&mut put), [ForwardEffect::Try { node: NodeId(2), retry: true }]);
    }

    #[test]
    fn a_certain_failure_after_a_lost_attempt_is_unknown() {
        let mut put = forward(&[1, 2]);
        put.handle(Instant(1), ForwardEvent::Lost { node: NodeId(1) });
        effects(&mut put);
        let refused = Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
        put.handle(Instant(2), ForwardEvent::Replied { from: NodeId(2), reply: refused });
        let unknown = Failure::OutcomeUnknown { reached: 0, needed: 2 };
        assert_eq!(effects(&mut put), failed(unknown), "a replica that was reached is no copy");
    }

    #[test]
    fn an_unknown_outcome_is_not_final_while_another_attempt_is_open() {
        let mut put = forward(&[1, 2]);
        let hop = put.poll_timeout().unwrap();
        put.handle_timeout(hop);
        effects(&mut put);
        let unknown = Failure::OutcomeUnknown { reached: 0, needed: 2 };
        let reply = Reply::Failed(unknown.clone());
        put.handle(hop, ForwardEvent::Replied { from: NodeId(2), reply });
        assert_eq!(effects(&mut put), []);
        let reply = Reply::Failed(Failure::StorageFull);
        put.handle(hop, ForwardEvent::Replied { from: NodeId(1), reply });
        assert_eq!(effects(&mut put), failed(unknown));
    }

    #[test]
    fn after_a_certain_failure_the_next_attempt_is_no_retry() {
        let mut put = forward(&[1, 2]);
        effects(&mut put);
        let reply = Reply::Failed(Failure::StorageFailed);
        put.handle(Instant(1), ForwardEvent::Replied { from: NodeId(1), reply });
        assert_eq!(effects(&mut put), [ForwardEffect::Try { node: NodeId(2), retry: false }]);
    }

    #[test]
    fn history_41_a_retry_that_reaches_too_few_replicas_has_not_failed_for_certain() {
        let retry = |candidates: &[u64]| {
            let plan = ForwardPlan { retry: true, ..forward(candidates).plan };
            Forward::new(plan, Instant::ZERO)
        };
        let unknown = failed(Failure::OutcomeUnknown { reached: 0, needed: 2 });
        assert_eq!(effects(&mut retry(&[])), unknown);

        let mut put = retry(&[1]);
        assert_eq!(effects(&mut put), [ForwardEffect::Try { node: NodeId(1), retry: true }]);
        let reply = Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
        put.handle(Instant(1), ForwardEvent::Replied { from: NodeId(1), reply });
        assert_eq!(effects(&mut put), unknown);

        // A coordinator that names another reason has ruled an earlier attempt out, or was too busy
        // to look at the put.
        for reason in [Failure::StorageFull, Failure::Overloaded { retry_after_ms: 5 }] {
            let mut put = retry(&[1]);
            effects(&mut put);
            let reply = Reply::Failed(reason.clone());
            put.handle(Instant(1), ForwardEvent::Replied { from: NodeId(1), reply });
            assert_eq!(effects(&mut put), failed(reason));
        }
    }

    #[test]
    fn a_refusal_is_not_final_while_another_attempt_is_open_or_lost() {
        let refused = || {
            let reason = dynamo_messages::Invalid::TooManySiblings;
            Reply::Failed(Failure::Invalid { reason, detail: "100 siblings".into() })
        };
        let unknown = failed(Failure::OutcomeUnknown { reached: 0, needed: 2 });

        let mut put = forward(&[1, 2]);
        put.handle_timeout(Instant(500_000_000));
        effects(&mut put);
        let at = Instant(600_000_000);
        put.handle(at, ForwardEvent::Replied { from: NodeId(2), reply: refused() });
        assert_eq!(effects(&mut put), [], "the silent one may apply it");
        put.handle_timeout(Instant(2_000_000_000));
        assert_eq!(effects(&mut put), unknown);

        let mut put = forward(&[1, 2]);
        put.handle(Instant(1), ForwardEvent::Lost { node: NodeId(1) });
        effects(&mut put);
        put.handle(Instant(2), ForwardEvent::Replied { from: NodeId(2), reply: refused() });
        assert_eq!(effects(&mut put), unknown);

        let mut put = forward(&[1, 2]);
        effects(&mut put);
        put.handle(Instant(2), ForwardEvent::Replied { from: NodeId(1), reply: refused() });
        assert_eq!(effects(&mut put), [ForwardEffect::Reply(refused())], "nobody else was asked");
    }

    #[test]
    fn certain_failures_everywhere_are_a_certain_failure() {
        let mut put = forward(&[1]);
        effects(&mut put);
        let refused = Reply::Failed(Failure::StorageFull);
        put.handle(Instant(2), ForwardEvent::Replied { from: NodeId(1), reply: refused });
        assert_eq!(effects(&mut put), failed(Failure::StorageFull));
        assert!(put.is_done());
    }

    #[test]
    fn without_a_candidate_nothing_was_applied() {
        let mut put = forward(&[]);
        assert_eq!(effects(&mut put), failed(Failure::NotEnoughReplicas { reached: 0, needed: 2 }));
    }

    #[test]
    fn a_late_answer_of_a_silent_coordinator_still_counts() {
        let mut put = forward(&[1, 2]);
        put.handle_timeout(Instant(500_000_000));
        effects(&mut put);
        let stored = Reply::Stored { context: "c".into(), receipt: Default::default() };
        put.handle(
            Instant(600_000_000),
            ForwardEvent::Replied { from: NodeId(1), reply: stored.clone() },
        );
        assert_eq!(effects(&mut put), [ForwardEffect::Reply(stored)]);
    }
}

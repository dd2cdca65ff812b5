//! A get: ask, merge, answer, repair (Paper §4.5, §5; protocol rule 7).
//!
//! ```text
//!   asking ──r answers──▶ [fetching values] ─▶ [checking] ─▶ answered ──all answered, or the wait ends──▶ done
//!      └──too few can still answer, or the deadline──▶ failed
//! ```
//!
//! If a replica fails, the get asks one more. If an answer takes longer than usual, it hedges: it
//! asks one more if the budget allows. Differing answers are merged before the client sees them. The
//! get names stale replicas only after it has answered, so repair never costs the client time.
//!
//! If too few replicas are reachable, or too few have answered after a while, the get also asks
//! fallbacks (Paper §4.6). A fallback's answer counts only if it keeps a hint of the key: a
//! fallback without a hint knows nothing about the key (history 14).
//!
//! A get that [may degrade](DegradedGet) answers with fewer than r answers instead of failing, unless it
//! lacks them only because replicas are overloaded.
//!
//! | module | subject |
//! |---|---|
//! | `interface` | the plan, the events and the effects |
//! | `answers` | what each node has answered |
//! | `values` | which nodes send values, and which send only dots |
//! | `checks` | versions that a replica may have garbage-collected |
//! | `stalls` | replicas that are slow to answer, to send values or to end a check |

mod answers;
mod checks;
mod interface;
mod stalls;
mod values;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use dynamo_messages::{PiecePlace, ReadOutcome};
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::Record;
use smallvec::SmallVec;

use answers::{Answer, Answers};
use checks::Checks;
use values::FarNodes;

pub use interface::{DegradedGet, GetEffect, GetEvent, GetPlan};
pub use values::{INLINE_VALUE_BYTES, first_value_limit};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Asking,
    Answered { repair_at: Instant },
    Done,
}

/// The state machine of one get.
#[derive(Debug)]
pub struct Get {
    plan: GetPlan,
    /// Index of the next node to ask, in `plan.replicas` followed by `plan.fallbacks`.
    next: usize,
    /// Nodes that still owe an answer, or a part of one.
    waiting: SmallVec<NodeId, 4>,
    /// Replicas with a damaged row or an incomplete partition. They do not count as answers, and
    /// repair sends them everything.
    unsure: Vec<NodeId>,
    /// Replicas that are reachable, but have refused to answer.
    overloaded: Vec<NodeId>,
    answers: Answers,
    checks: Checks,
    far: FarNodes,
    fastest: Option<NodeId>,
    hedge_at: Option<Instant>,
    /// When the get replaces slow replicas; `None` once it has stalled.
    stalls_at: Option<Instant>,
    stand_in_at: Option<Instant>,
    degraded: Option<DegradedGet>,
    /// Whether the answer had fewer than r nodes.
    has_degraded: bool,
    phase: Phase,
    effects: VecDeque<GetEffect>,
}

impl Get {
    /// Starts a get: asks the first replicas of the plan.
    #[must_use]
    pub fn new(plan: GetPlan, now: Instant) -> Self {
        Self::with_far_nodes(plan, Vec::new(), now)
    }

    /// Like [`new`](Self::new), but asks these nodes for long values only as a last resort.
    #[must_use]
    pub fn with_far_nodes(plan: GetPlan, far: Vec<NodeId>, now: Instant) -> Self {
        Self::degrading(plan, far, None, now)
    }

    /// Like [`with_far_nodes`](Self::with_far_nodes), for a get that may do with fewer than r answers.
    #[must_use]
    pub fn degrading(
        plan: GetPlan,
        far: Vec<NodeId>,
        degraded: Option<DegradedGet>,
        now: Instant,
    ) -> Self {
        let far = FarNodes::new(far, &plan, now);
        let hedge_at = Some(now + plan.hedge_delay);
        let stand_in_at = Some(plan.stand_in_at);
        let at_once = plan.at_once.max(plan.needed);
        let mut get = Self {
            plan,
            next: 0,
            waiting: SmallVec::new(),
            unsure: Vec::new(),
            overloaded: Vec::new(),
            answers: Answers::default(),
            checks: Checks::default(),
            far,
            fastest: None,
            hedge_at,
            stalls_at: stand_in_at,
            stand_in_at,
            degraded,
            has_degraded: false,
            phase: Phase::Asking,
            effects: VecDeque::new(),
        };
        for _ in 0..at_once {
            get.ask_next();
        }
        get.settle(now);
        get
    }

    /// Makes the get need r answers, because newer settings no longer let it degrade. Send
    /// [`GetEvent::Needed`] afterwards.
    pub fn forbid_degrading(&mut self) {
        self.degraded = None;
    }

    /// Whether [`GetEffect::Answer`] rested on fewer than r answers.
    #[must_use]
    pub fn has_degraded(&self) -> bool {
        self.has_degraded
    }

    /// Whether a complete replica has answered, and not only fallbacks.
    #[must_use]
    pub fn has_replica_answer(&self) -> bool {
        self.replica_answers().next().is_some()
    }

    /// How many complete replicas have answered. Fallbacks do not count.
    #[must_use]
    pub fn replicas_read(&self) -> usize {
        self.replica_answers().count()
    }

    /// Applies an event. Call [`poll_effect`](Self::poll_effect) afterwards.
    pub fn handle(&mut self, now: Instant, event: GetEvent) {
        match event {
            GetEvent::Answered { from, outcome } => {
                self.far.note_answer(now, from);
                self.answered(from, outcome);
            }
            GetEvent::Lost { node } => self.give_up_on(node),
            GetEvent::Vetted { from, collected } => self.check_answered(from, collected),
            GetEvent::HedgeGranted => {
                self.ask_next();
            }
            GetEvent::Needed(needed) => {
                self.plan.needed = needed;
                while self.phase == Phase::Asking && self.possible_answers() < usize::from(needed) {
                    if !self.ask_next() {
                        break;
                    }
                }
            }
        }
        self.settle(now);
    }

    /// Hedges, asks stand-ins, fails the get or begins read repair, whichever is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        let patience = self.degraded.as_mut().map(|degraded| &mut degraded.waits_until);
        let degrades =
            patience.and_then(|until| until.take_if(|at| now >= self.plan.deadline.min(*at)));
        if self.far.spared_until.take_if(|at| now >= *at).or(degrades).is_some() {
            self.settle(now);
        }
        match self.phase {
            Phase::Asking if now >= self.plan.deadline => {
                self.stalls_at = None;
                self.give_up_unanswered_checks();
                self.settle(now);
                if self.phase == Phase::Asking {
                    self.fail();
                }
            }
            Phase::Asking => {
                if self.hedge_at.is_some_and(|at| now >= at) {
                    self.hedge_at = None;
                    if self.next < self.plan.replicas.len() {
                        self.effects.push_back(GetEffect::WantHedge);
                    }
                }
                let has_stalled = self.stalls_at.take_if(|at| now >= *at).is_some();
                if self.stand_in_at.is_some_and(|at| now >= at) {
                    if !self.awaits_last_explanation() {
                        self.give_up_unanswered_checks();
                    }
                    self.drop_unfinished();
                    self.stand_in_at = None;
                    self.replace_unfinished(self.candidates());
                    self.settle(now);
                } else if has_stalled {
                    self.settle(now);
                    self.replace_unfinished(self.plan.replicas.len());
                }
            }
            Phase::Answered { repair_at } if now >= repair_at => self.repair(),
            Phase::Answered { .. } | Phase::Done => {}
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        match self.phase {
            Phase::Asking => {
                let may_help = self.next < self.candidates()
                    || self.checks.are_under_way()
                    || self.owing_values().next().is_some();
                let replaces_at = self.stalls_at.or(self.stand_in_at).filter(|_| may_help);
                let earlier =
                    self.hedge_at.into_iter().chain(replaces_at).chain(self.far.spared_until);
                let earlier =
                    earlier.chain(self.degraded.and_then(|degraded| degraded.waits_until));
                Some(earlier.fold(self.plan.deadline, Instant::min))
            }
            Phase::Answered { repair_at } => Some(repair_at),
            Phase::Done => None,
        }
    }

    /// The next thing that the owner must do.
    pub fn poll_effect(&mut self) -> Option<GetEffect> {
        self.effects.pop_front()
    }

    /// Whether the get has ended and all its effects are taken.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.phase == Phase::Done && self.effects.is_empty()
    }

    /// The number of replicas and fallbacks in the plan.
    fn candidates(&self) -> usize {
        self.plan.replicas.len() + self.plan.fallbacks.len()
    }

    fn ask_next(&mut self) -> bool {
        let mut candidates = self.plan.replicas.iter().chain(&self.plan.fallbacks);
        let Some(&node) = candidates.nth(self.next) else {
            return false;
        };
        // The first node returns all values. So does every node beyond the first r, because it is
        // asked in place of one that is slow or failed.
        let everything = self.next == 0 || self.next >= usize::from(self.plan.needed);
        self.next += 1;
        self.ask(node, everything && !self.is_spared(node));
        true
    }

    fn ask(&mut self, node: NodeId, everything: bool) {
        let value_bytes_max = self.ask_for_values(node, everything);
        self.waiting.push(node);
        self.effects.push_back(GetEffect::Ask { node, value_bytes_max });
    }

    fn answered(&mut self, from: NodeId, outcome: ReadOutcome) {
        if !self.waiting.contains(&from) {
            if !self.checks.is_owed_by(from) {
                return;
            }
            // The replica owes a reply to a collection check, and sent a new read answer instead.
            if !matches!(outcome, ReadOutcome::Piece { .. } | ReadOutcome::Missing) {
                return self.give_up_on(from);
            }
            // The replica has received some of those versions by now. That says nothing about the
            // other versions, so a later check asks about them again.
            self.checks.begin_anew(from);
            self.answers.remove(from);
            self.waiting.push(from);
        }
        let (record, without_values, at) = match outcome {
            ReadOutcome::Piece { record, without_values, at } => (record, without_values, at),
            // Only a replica can say that a key is missing.
            ReadOutcome::Missing if self.is_fallback(from) => return self.give_up_on(from),
            ReadOutcome::Missing => (Record::new(), false, PiecePlace::ONLY),
            ReadOutcome::Unsure => {
                self.unsure.push(from);
                return self.give_up_on(from);
            }
            ReadOutcome::Overloaded => {
                if !self.is_fallback(from) && !self.overloaded.contains(&from) {
                    self.overloaded.push(from);
                }
                return self.give_up_on(from);
            }
            ReadOutcome::NoHint | ReadOutcome::Stale => return self.give_up_on(from),
        };
        if self.answers.add_piece(from, record, without_values, at, self.checks.collected()) {
            self.fastest.get_or_insert(from);
            self.waiting.retain(|node| *node != from);
            self.leave_out_collected(from);
        }
    }

    fn give_up_on(&mut self, node: NodeId) {
        let before = self.waiting.len();
        self.waiting.retain(|waiting| *waiting != node);
        let was_checking = self.checks.give_up_on(node);
        if was_checking {
            // Without the reply to the collection check, the replica's answer must not count.
            self.answers.remove(node);
        }
        if self.waiting.len() < before || was_checking {
            // The node will not complete a partial answer, or one without values. If that answer
            // stayed, the get would ask an overloaded node for the values again at once.
            if !self.answers.whole().any(|answer| answer.node == node && !answer.without_values) {
                self.answers.remove(node);
            }
            // Until the stand-in delay has passed, ask no fallback while enough nodes may still
            // answer.
            let fallback_is_next = self.next >= self.plan.replicas.len();
            let enough = self.possible_answers() >= usize::from(self.plan.needed);
            let needless = fallback_is_next && enough && self.stand_in_at.is_some();
            if self.phase == Phase::Asking && !needless {
                self.ask_next();
            }
        }
    }

    /// The whole answers of replicas, without those of fallbacks.
    fn replica_answers(&self) -> impl Iterator<Item = &Answer> {
        self.answers.whole().filter(|answer| !self.is_fallback(answer.node))
    }

    /// How many nodes have answered or still may.
    fn possible_answers(&self) -> usize {
        let silent = self.waiting.iter().filter(|node| !self.answers.is_whole(**node)).count();
        silent + self.answers.whole().count()
    }

    /// Takes the next step that the answers so far allow.
    fn settle(&mut self, now: Instant) {
        match self.phase {
            Phase::Asking => {
                if self.answers.whole().count() >= usize::from(self.plan.needed)
                    || self.may_degrade()
                {
                    self.try_to_answer(now);
                } else if self.possible_answers() < usize::from(self.plan.needed)
                    && self.next >= self.candidates()
                    && (self.degraded.is_none() || self.waiting.is_empty())
                {
                    self.fail();
                }
            }
            Phase::Answered { .. } => {
                if self.waiting.is_empty() {
                    self.repair();
                }
            }
            Phase::Done => {}
        }
    }

    /// Whether the get is now content with the answers that it has.
    fn may_degrade(&self) -> bool {
        let Some(DegradedGet { waits_until, needs_replica, ignores_overload }) = self.degraded
        else {
            return false;
        };
        // The quorum is within reach, so a later attempt will probably give the right answer.
        let has_refused = |node: &&NodeId| !self.answers.is_whole(**node);
        let refusals = self.overloaded.iter().filter(has_refused).count();
        // Redis clients cannot see that a reply is degraded, so degrading under load would make
        // keys appear to vanish. Puts do degrade in this case, because a replica with a new disk
        // answers them with `Overloaded` for as long as it is partitioned.
        if !ignores_overload
            && self.answers.whole().count() + refusals >= usize::from(self.plan.needed)
        {
            return false;
        }
        let has_all_answers = self.waiting.is_empty() && self.next >= self.candidates();
        (has_all_answers || waits_until.is_none())
            && self.answers.whole().any(|answer| !needs_replica || !self.is_fallback(answer.node))
    }

    fn try_to_answer(&mut self, now: Instant) {
        let record = self.answers.merged();
        let lacks_values = self.plan.values && self.answers.lack_values_of(&record);
        if lacks_values {
            self.fetch_values();
        }
        if lacks_values || !self.check_collection(&record) {
            if self.drop_unfinished() {
                self.settle(now);
            } else if self.stalls_at.is_none() {
                self.replace_unfinished(self.plan.replicas.len());
            }
            return;
        }
        if self.checks.is_unexplained(&record) {
            // Another replica may know what replaced the collected version.
            if self.waiting.is_empty() && !self.ask_next() {
                self.fail();
            }
            return;
        }
        let fastest = self.fastest.expect("a node has answered");
        self.has_degraded = self.answers.whole().count() < usize::from(self.plan.needed);
        self.effects.push_back(GetEffect::Answer { record, fastest });
        self.phase = Phase::Answered { repair_at: now + self.plan.repair_wait };
        if self.waiting.is_empty() {
            self.repair();
        }
    }

    fn is_fallback(&self, node: NodeId) -> bool {
        self.plan.fallbacks.contains(&node)
    }

    fn fail(&mut self) {
        let counts = |answer: &&Answer| {
            !self.checks.is_owed_by(answer.node) && !self.checks.is_unexplained(&answer.record)
        };
        let reached = self.answers.whole().filter(counts).count();
        let reached = u8::try_from(reached).unwrap_or(u8::MAX);
        self.effects.push_back(GetEffect::Failed { reached, needed: self.plan.needed });
        self.phase = Phase::Done;
        // Repair damaged rows even after a failure. Otherwise a get with r=N could never succeed
        // again on such a key.
        if !self.unsure.is_empty() {
            self.repair();
        }
    }

    /// Reports which replicas are stale, or nothing if all agree. A replica with a damaged row
    /// counts as one that holds nothing, so it gets every version back.
    fn repair(&mut self) {
        self.phase = Phase::Done;
        if self.unsure.is_empty() && self.answers.agree() {
            return;
        }
        let merged = self.answers.merged();
        let unsure = if merged.is_empty() { Vec::new() } else { core::mem::take(&mut self.unsure) };
        // Hinted handoff, not read repair, takes care of what fallbacks hold.
        let all_agree = self.replica_answers().all(|answer| answer.record.same_versions(&merged));
        if all_agree && unsure.is_empty() {
            return;
        }
        let answers = self.replica_answers().map(|answer| (answer.node, answer.record.clone()));
        let answers = answers.chain(unsure.into_iter().map(|node| (node, Record::new()))).collect();
        let without_value = merged.dots().filter(|dot| !self.answers.have_value(*dot)).collect();
        self.effects.push_back(GetEffect::Differed { merged, answers, without_value });
    }
}

#[cfg(test)]
mod tests;

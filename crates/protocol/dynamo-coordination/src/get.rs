//! A get: ask, merge, answer, repair (Paper §4.5, §5; protocol rule 7).
//!
//! ```text
//!   asking ──r answers──▶ [fetching values] ─▶ [checking] ─▶ answered ──all answered, or the wait ends──▶ done
//!      └──too few can still answer, or the deadline──▶ failed
//! ```
//!
//! The get asks the best replica for all values. The others may leave long values out, because
//! their dots are enough to see whether all replicas agree. If a replica fails, the get asks one
//! more. If an answer takes longer than usual, it hedges: it asks one more if the budget allows.
//! Differing answers are merged before the client sees them. The get names stale replicas only
//! after it has answered, so repair never costs the client time.
//!
//! A long value should not cross between sites while a nearer replica is sending it. So a far node
//! answers with its dots alone, even as a hedge. The get fetches values from it only if the other
//! replicas lack them, fail, or have not sent them in time.
//!
//! One replica may show a version that another complete replica neither holds nor has replaced.
//! Perhaps that version was deleted and the second replica has garbage-collected the delete, while
//! an old hint or a late reply still shows the version. So the get sends the second replica a
//! collection check, and leaves the version out if the replica has collected it (history 13). The
//! replica's read answer is older than its reply to the check, though, and may lack a newer version
//! that replaced the collected one. The get therefore reads the replica once more, and leaves the
//! collected version out when the new answer has arrived.
//!
//! If too few replicas are reachable, or too few have answered after a while, the get also asks
//! fallbacks (Paper §4.6). A fallback's answer counts only if it keeps a hint of the key: a
//! fallback without a hint knows nothing about the key (history 14).
//!
//! A get that [may degrade](DegradedGet) answers with fewer than r answers instead of failing.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{PiecePlace, ReadOutcome};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::{Dot, Record};

use crate::pieces::PieceTally;

/// Values up to this length travel with every answer. Leaving them out would save less than a
/// second round costs when replicas differ.
pub const INLINE_VALUE_BYTES: u32 = 4096;

/// The least time that a get waits for long values before it fetches them from a far node too. A
/// replica in the same site reads and sends the largest default value in a fraction of this.
const FAR_VALUES_DELAY: Duration = Duration::from_millis(50);
/// The get waits this many times as long as the far node took for its dots, if that is longer. A
/// long value takes several round trips, and the further away it is, the less it helps to fetch it.
const FAR_VALUES_ROUND_TRIPS: u32 = 10;

/// Which nodes a get asks, and when.
#[derive(Debug, Clone)]
pub struct GetPlan {
    /// The reachable replicas, best first.
    pub replicas: Vec<NodeId>,
    /// Asked in this order when too few replicas answer.
    pub fallbacks: Vec<NodeId>,
    /// Answers needed (r).
    pub needed: u8,
    /// Replicas asked at the start. At least `needed` are asked.
    pub at_once: u8,
    /// How long after its start the get asks for a hedge, which is one more replica.
    pub hedge_delay: Duration,
    /// When the get asks further nodes, fallbacks last, in place of silent ones.
    pub stand_in_at: Instant,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// How long repair waits for late answers after the client has its answer.
    pub repair_wait: Duration,
    /// Whether the get needs long values. Otherwise they stay at the nodes, and the answer may lack
    /// them.
    pub values: bool,
}

/// When a get is content with fewer than r answers (protocol rule 9). It needs at least one.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct DegradedGet {
    /// When the get stops waiting for silent nodes; `None` once that has passed.
    waits_until: Option<Instant>,
    needs_replica: bool,
}

impl DegradedGet {
    /// The get degrades at this moment, or as soon as no node is left to answer. With
    /// `needs_replica`, hints alone are not enough.
    #[must_use]
    pub fn new(at: Instant, needs_replica: bool) -> Self {
        Self { waits_until: Some(at), needs_replica }
    }
}

/// What the owner reports to [`Get`].
#[derive(Debug, Clone)]
pub enum GetEvent {
    /// Answers [`GetEffect::Ask`].
    Answered {
        /// The replica or fallback that was asked.
        from: NodeId,
        /// What it holds of the key, or one piece of that.
        outcome: ReadOutcome,
    },
    /// The connection to a node broke, so it will not answer.
    Lost {
        /// The disconnected node. The get ignores it unless it still owes an answer.
        node: NodeId,
    },
    /// Answers [`GetEffect::Vet`].
    Vetted {
        /// The replica that was asked.
        from: NodeId,
        /// The versions that it has garbage-collected.
        collected: Vec<Dot>,
    },
    /// The budget grants the hedge that the get asked for.
    HedgeGranted,
    /// The bucket has newer settings, which ask for this many answers.
    Needed(u8),
}

/// What the owner must do for [`Get`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GetEffect {
    /// Read the key at a node.
    Ask {
        /// A replica or a fallback of the plan.
        node: NodeId,
        /// The node may leave out values longer than this.
        value_bytes_max: u32,
    },
    /// Ask a replica which of these versions it has garbage-collected. The owner reports the reply
    /// as [`GetEvent::Vetted`].
    Vet {
        /// A replica that has answered the read. Fallbacks get no collection checks.
        node: NodeId,
        /// Versions that other nodes have and this replica lacks.
        dots: Vec<Dot>,
    },
    /// The answer takes longer than usual, and one more replica may help. The owner grants this
    /// with [`GetEvent::HedgeGranted`], or ignores it.
    WantHedge,
    /// Answer the client: r nodes have answered. Emitted once.
    Answer {
        /// The merged records of these nodes.
        record: Record,
        /// The node that answered first: it is the best coordinator for this client's next put.
        fastest: NodeId,
    },
    /// Tell the client that r answers are impossible, or did not come in time. Emitted at most
    /// once, instead of an answer.
    Failed {
        /// Nodes whose answers count.
        reached: u8,
        /// How many answers were needed.
        needed: u8,
    },
    /// The replicas that answered hold different versions. Emitted at most once, after the answer
    /// or the failure.
    Differed {
        /// The merged records of all nodes that answered.
        merged: Record,
        /// What each replica holds.
        answers: Vec<(NodeId, Record)>,
        /// Versions whose value no answer carried, so that repair cannot send them.
        without_value: Vec<Dot>,
    },
}

/// What is known of one node's answer.
#[derive(Debug, Clone, Default)]
struct Answer {
    record: Record,
    pieces: PieceTally,
    /// Whether all pieces have arrived.
    whole: bool,
    /// Whether long values were left out.
    without_values: bool,
}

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
    waiting: Vec<NodeId>,
    /// Replicas with a damaged row or an incomplete partition. They do not count as answers, and
    /// repair sends them everything.
    unsure: Vec<NodeId>,
    answers: BTreeMap<NodeId, Answer>,
    /// Replicas that still owe the reply to a collection check.
    checking: BTreeSet<NodeId>,
    /// The versions that each replica was asked about in collection checks.
    checked: BTreeSet<(NodeId, Dot)>,
    /// Versions that a replica has reported as collected. They are left out once the replica has
    /// answered a new read.
    to_leave_out: BTreeMap<NodeId, Vec<Dot>>,
    /// Versions that some replica has collected. They are removed from every answer.
    collected: BTreeSet<Dot>,
    /// Versions that a replica reported as collected before it failed, so that what replaced them
    /// is unknown. The get does not answer while one of them would be visible.
    unexplained: BTreeSet<Dot>,
    /// Nodes that send long values only if no other node does.
    far: Vec<NodeId>,
    began: Instant,
    /// Until when far nodes are spared. `None` afterwards, and without far nodes.
    far_values_at: Option<Instant>,
    /// While far nodes are spared, the nodes that were asked for long values.
    asked_for_values: Vec<NodeId>,
    fastest: Option<NodeId>,
    hedge_at: Option<Instant>,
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
        let half_time = now + plan.deadline.saturating_since(now) / 2;
        let far_values_at = (!far.is_empty()).then(|| plan.stand_in_at.min(half_time));
        let hedge_at = Some(now + plan.hedge_delay);
        let stand_in_at = Some(plan.stand_in_at);
        let at_once = plan.at_once.max(plan.needed);
        let mut get = Self {
            plan,
            next: 0,
            waiting: Vec::new(),
            unsure: Vec::new(),
            answers: BTreeMap::new(),
            checking: BTreeSet::new(),
            checked: BTreeSet::new(),
            to_leave_out: BTreeMap::new(),
            collected: BTreeSet::new(),
            unexplained: BTreeSet::new(),
            far,
            began: now,
            far_values_at,
            asked_for_values: Vec::new(),
            fastest: None,
            hedge_at,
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
        self.whole().any(|(node, _)| !self.is_fallback(node))
    }

    /// Applies an event. Call [`poll_effect`](Self::poll_effect) afterwards.
    pub fn handle(&mut self, now: Instant, event: GetEvent) {
        match event {
            GetEvent::Answered { from, outcome } => {
                self.note_distance(now, from);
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
        if self.far_values_at.take_if(|at| now >= *at).or(degrades).is_some() {
            self.settle(now);
        }
        match self.phase {
            Phase::Asking if now >= self.plan.deadline => {
                // The last of r answers may have arrived after the stand-in delay.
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
                if self.stand_in_at.is_some_and(|at| now >= at) {
                    self.give_up_unanswered_checks();
                    self.stand_in_at = None;
                    let missing =
                        usize::from(self.plan.needed).saturating_sub(self.whole().count());
                    for _ in 0..missing {
                        self.ask_next();
                    }
                    self.settle(now);
                }
            }
            Phase::Answered { repair_at } if now >= repair_at => self.repair(),
            Phase::Answered { .. } | Phase::Done => {}
        }
    }

    /// Gives up on replicas that have not replied to a collection check, if enough other replicas
    /// have answered.
    fn give_up_unanswered_checks(&mut self) {
        let counts = |node: &NodeId| !self.is_fallback(*node) && !self.checking.contains(node);
        let others = self.whole().filter(|(node, _)| counts(node)).count();
        if others >= usize::from(self.plan.needed) {
            for node in self.checking.clone() {
                self.give_up_on(node);
            }
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        match self.phase {
            Phase::Asking => {
                let may_help = self.next < self.candidates() || !self.checking.is_empty();
                let stand_in_at = self.stand_in_at.filter(|_| may_help);
                let earlier =
                    self.hedge_at.into_iter().chain(stand_in_at).chain(self.far_values_at);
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

    /// A far node that answers quickly is spared for less time.
    fn note_distance(&mut self, now: Instant, from: NodeId) {
        if let Some(at) = self.far_values_at.as_mut().filter(|_| self.far.contains(&from)) {
            let delay = now.saturating_since(self.began) * FAR_VALUES_ROUND_TRIPS;
            *at = (*at).min(self.began + delay.max(FAR_VALUES_DELAY));
        }
    }

    /// Whether a node is far, and the get still counts on long values from another node.
    fn is_spared(&self, node: NodeId) -> bool {
        self.far_values_at.is_some()
            && self.far.contains(&node)
            && self.asked_for_values.iter().any(|asked| self.waiting.contains(asked))
    }

    fn ask(&mut self, node: NodeId, everything: bool) {
        let everything = everything && self.plan.values;
        let value_bytes_max = if everything { u32::MAX } else { INLINE_VALUE_BYTES };
        if everything && self.far_values_at.is_some() {
            self.asked_for_values.push(node);
        }
        self.waiting.push(node);
        self.effects.push_back(GetEffect::Ask { node, value_bytes_max });
    }

    fn answered(&mut self, from: NodeId, outcome: ReadOutcome) {
        if !self.waiting.contains(&from) {
            if !self.checking.contains(&from) {
                return;
            }
            // The replica owes a reply to a collection check, and sent a new read answer instead.
            if !matches!(outcome, ReadOutcome::Piece { .. } | ReadOutcome::Missing) {
                return self.give_up_on(from);
            }
            // The replica has received some of those versions by now. That says nothing about the
            // other versions, so a later check asks about them again.
            self.checking.remove(&from);
            self.checked.retain(|(node, _)| *node != from);
            self.answers.remove(&from);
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
            ReadOutcome::Overloaded | ReadOutcome::NoHint | ReadOutcome::Stale => {
                return self.give_up_on(from);
            }
        };
        // A second answer carries the values that the first left out, and replaces it.
        if self.is_whole(from) {
            self.answers.remove(&from);
        }
        let answer = self.answers.entry(from).or_default();
        answer.record.merge(&record);
        for dot in &self.collected {
            answer.record.forget(*dot);
        }
        answer.without_values |= without_values;
        answer.whole = answer.pieces.count(at);
        if answer.whole {
            self.fastest.get_or_insert(from);
            self.waiting.retain(|node| *node != from);
            if let Some(collected) = self.to_leave_out.remove(&from) {
                self.checking.remove(&from);
                self.leave_out(collected);
            }
        }
    }

    fn leave_out(&mut self, collected: Vec<Dot>) {
        for answer in self.answers.values_mut() {
            for dot in &collected {
                answer.record.forget(*dot);
            }
        }
        self.collected.extend(collected);
    }

    fn give_up_on(&mut self, node: NodeId) {
        self.unexplained.extend(self.to_leave_out.remove(&node).into_iter().flatten());
        let before = self.waiting.len();
        self.waiting.retain(|waiting| *waiting != node);
        let was_checking = self.checking.remove(&node);
        if was_checking {
            // Without the reply to the collection check, the replica's answer must not count.
            self.answers.remove(&node);
        }
        if self.waiting.len() < before || was_checking {
            // The node will not complete a partial answer, or one without values. If that answer
            // stayed, the get would ask an overloaded node for the values again at once.
            let complete = |answer: &Answer| answer.whole && !answer.without_values;
            if self.answers.get(&node).is_some_and(|answer| !complete(answer)) {
                self.answers.remove(&node);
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

    fn whole(&self) -> impl Iterator<Item = (NodeId, &Answer)> {
        self.answers.iter().filter(|(_, answer)| answer.whole).map(|(node, answer)| (*node, answer))
    }

    /// How many nodes have answered or still may.
    fn possible_answers(&self) -> usize {
        let silent = self.waiting.iter().filter(|node| !self.is_whole(**node)).count();
        silent + self.whole().count()
    }

    fn is_whole(&self, node: NodeId) -> bool {
        self.answers.get(&node).is_some_and(|answer| answer.whole)
    }

    /// Takes the next step that the answers so far allow.
    fn settle(&mut self, now: Instant) {
        match self.phase {
            Phase::Asking => {
                if self.whole().count() >= usize::from(self.plan.needed) || self.may_degrade() {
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
        let Some(DegradedGet { waits_until, mut needs_replica }) = self.degraded else {
            return false;
        };
        if planted(PlantedBug::DegradedDeleteTrustsHints) {
            needs_replica = false;
        }
        let has_all_answers = self.waiting.is_empty() && self.next >= self.candidates();
        (has_all_answers || waits_until.is_none())
            && self.whole().any(|(node, _)| !needs_replica || !self.is_fallback(node))
    }

    /// Merges all whole answers. Records with all their values go first, because a merge keeps the
    /// copy of a sibling that it already has.
    fn merged(&self) -> Record {
        let mut merged = Record::new();
        for without_values in [false, true] {
            for (_, answer) in self.whole().filter(|(_, a)| a.without_values == without_values) {
                merged.merge(&answer.record);
            }
        }
        merged
    }

    fn try_to_answer(&mut self, now: Instant) {
        let record = self.merged();
        let lacks_values =
            |record: &Record| record.siblings().iter().any(|s| !self.has_value(s.dot));
        if self.plan.values && lacks_values(&record) {
            let fetch: Vec<NodeId> = self
                .whole()
                .filter(|(node, answer)| {
                    answer.without_values
                        && lacks_values(&answer.record)
                        && !self.waiting.contains(node)
                })
                .map(|(node, _)| node)
                .collect();
            for node in fetch {
                if !self.is_spared(node) {
                    self.ask(node, true);
                }
            }
            return;
        }
        if !self.check_collection(&record) {
            return;
        }
        if self.is_unexplained(&record) {
            // Another replica may know what replaced the collected version.
            if self.waiting.is_empty() && !self.ask_next() {
                self.fail();
            }
            return;
        }
        let fastest = self.fastest.expect("a node has answered");
        self.has_degraded = self.whole().count() < usize::from(self.plan.needed);
        self.effects.push_back(GetEffect::Answer { record, fastest });
        self.phase = Phase::Answered { repair_at: now + self.plan.repair_wait };
        if self.waiting.is_empty() {
            self.repair();
        }
    }

    fn is_unexplained(&self, record: &Record) -> bool {
        record.dots().any(|dot| self.unexplained.contains(&dot))
    }

    /// Asks each replica that lacks a version of `record` whether it has collected that version.
    /// Returns true if no reply is outstanding.
    fn check_collection(&mut self, record: &Record) -> bool {
        let mut questions = Vec::new();
        // A replica gets one collection check at a time, and a fallback gets none.
        let may_check = |node: &NodeId| !self.is_fallback(*node) && !self.checking.contains(node);
        for (node, answer) in self.whole().filter(|(node, _)| may_check(node)) {
            let lacks = |dot: &Dot| {
                answer.record.sibling(*dot).is_none() && !self.checked.contains(&(node, *dot))
            };
            let dots: Vec<Dot> = record.dots().filter(lacks).collect();
            if !dots.is_empty() {
                questions.push((node, dots));
            }
        }
        for (node, dots) in questions {
            self.checked.extend(dots.iter().map(|dot| (node, *dot)));
            self.checking.insert(node);
            self.effects.push_back(GetEffect::Vet { node, dots });
        }
        self.checking.is_empty()
    }

    fn check_answered(&mut self, from: NodeId, mut collected: Vec<Dot>) {
        let is_awaited = self.checking.contains(&from) && !self.to_leave_out.contains_key(&from);
        if !is_awaited {
            return;
        }
        if planted(PlantedBug::HintsReadWithoutAsking) {
            collected.clear();
        }
        if collected.is_empty() {
            self.checking.remove(&from);
        } else {
            self.to_leave_out.insert(from, collected);
            self.answers.remove(&from);
            self.checked.retain(|(node, _)| *node != from);
            self.ask(from, true);
        }
    }

    fn is_fallback(&self, node: NodeId) -> bool {
        self.plan.fallbacks.contains(&node)
    }

    fn fail(&mut self) {
        let counts = |(node, answer): &(NodeId, &Answer)| {
            !self.checking.contains(node) && !self.is_unexplained(&answer.record)
        };
        let reached = self.whole().filter(counts).count();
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
        let merged = self.merged();
        let unsure = if merged.is_empty() { Vec::new() } else { core::mem::take(&mut self.unsure) };
        // Hinted handoff, not read repair, takes care of what fallbacks hold.
        let replicas = || self.whole().filter(|(node, _)| !self.is_fallback(*node));
        let all_agree = replicas().all(|(_, answer)| answer.record.same_versions(&merged));
        if all_agree && unsure.is_empty() {
            return;
        }
        let answers = replicas().map(|(node, answer)| (node, answer.record.clone()));
        let answers = answers.chain(unsure.into_iter().map(|node| (node, Record::new()))).collect();
        let without_value = merged.dots().filter(|dot| !self.has_value(*dot)).collect();
        self.effects.push_back(GetEffect::Differed { merged, answers, without_value });
    }

    /// Whether some answer holds this version with its value.
    fn has_value(&self, dot: Dot) -> bool {
        self.whole().any(|(_, answer)| {
            answer.record.siblings().iter().any(|sibling| {
                sibling.dot == dot && (!answer.without_values || sibling.value_bytes() > 0)
            })
        })
    }
}

#[cfg(test)]
mod tests;

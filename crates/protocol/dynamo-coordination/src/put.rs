//! Counts the copies of a version (Paper §4.5, §4.6; protocol rule 7).
//!
//! The coordinator has minted and sent the version before this machine starts. The machine decides
//! when to answer the client, and with which outcome:
//!
//! - *Stored*: w copies exist.
//! - *Failed*: certainly no node has stored the version, and none ever will.
//! - *Unknown*: everything less certain.
//!
//! A copy is for a *member* of the replica set and is kept by a *holder*: the member itself, or a
//! fallback that keeps a hint for it. Copies count by member. A fallback removes its hint once the
//! member has the version, so a member's own copy and a hint for that member end as one copy.
//! Counted as two, they would promise a disk that does not exist.
//!
//! During a transfer a partition has two replica sets, and a put needs each set's w copies in it
//! (protocol rule 8). A copy counts in every set that its member belongs to. In a small cluster,
//! every possible fallback may already be in the other set. If no fallback is left for a member, a
//! copy on a node that is only in the other set counts for that member: such a node hands its data
//! to all members before it deletes it.
//!
//! If a member refuses, disconnects or stays silent for a while, the machine asks its owner for a
//! fallback. That fallback's hint counts towards w while the client waits. Afterwards it is a
//! best-effort hint.
//!
//! With [`Zones`], w counts failure zones instead of members.
//!
//! Two settings of a bucket change what is enough (protocol rule 9). A put with a [`LocalQuorum`]
//! waits for that first, and counts to w only if the zone fails to form it. A put that may degrade
//! is content with one copy once no further answer is due.

mod local;
mod zones;

use alloc::borrow::Cow;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use dynamo_messages::WriteOutcome;
use dynamo_ring::ReplicaSet;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, QuorumMet, Replication};
use smallvec::SmallVec;

pub use local::LocalQuorum;
pub use zones::Zones;

/// Where a copy was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    /// The member of the replica set that the copy is for.
    pub member: NodeId,
    /// The node that keeps the copy: the member itself, or a fallback.
    pub holder: NodeId,
}

impl Placement {
    /// A member's own copy.
    #[must_use]
    pub fn own(member: NodeId) -> Self {
        Self { member, holder: member }
    }

    /// Whether a fallback keeps the copy.
    #[must_use]
    pub fn is_hint(self) -> bool {
        self.member != self.holder
    }
}

/// Where the copies of a version go, and how many must exist.
#[derive(Debug, Clone)]
pub struct PutPlan {
    /// Where the version was sent, the coordinator's own copy included.
    pub placements: Vec<Placement>,
    /// Members without a placement, because no fallback was left for them.
    pub unplaced: Vec<NodeId>,
    /// The replica sets in which copies count: one, or two during a transfer.
    pub sets: Vec<ReplicaSet>,
    /// Copies needed in each set (w).
    pub needed: u8,
    /// Whether only members' own copies count (`quorum=strict`).
    pub strict: bool,
    /// When fallbacks stand in for members that have not answered.
    pub stand_in_at: Instant,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// Whether an earlier attempt made the version, or may have made one. If so, copies may exist
    /// whatever the holders answer now.
    pub made_before: bool,
}

/// What the owner reports to [`PutAcknowledgements`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutEvent {
    /// A holder answered.
    Answered {
        /// The member or fallback that was sent a copy. Only its first answer counts.
        from: NodeId,
        /// What the holder did with the version.
        outcome: WriteOutcome,
    },
    /// The connection to a holder broke, so it will not answer. It may have stored the version.
    Lost {
        /// The disconnected node. The put ignores it unless it still owes an answer.
        node: NodeId,
    },
    /// Answers [`PutEffect::WantStandIn`]: the hint was sent.
    StandIn(Placement),
    /// Answers [`PutEffect::WantStandIn`]: no fallback is left.
    NoStandIn {
        /// The member that needed a fallback.
        member: NodeId,
    },
    /// The bucket has newer settings, which ask for this many copies.
    Needed(u8),
}

/// A copy that its holder has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copy {
    /// Which member it is for, and which node keeps it.
    pub placement: Placement,
    /// Whether the holder has synced it to disk.
    pub synced: bool,
}

/// What the owner must do for [`PutAcknowledgements`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PutEffect {
    /// Send the version to a fallback as a hint for this member, and answer with
    /// [`PutEvent::StandIn`] or [`PutEvent::NoStandIn`].
    WantStandIn {
        /// The member that the hint is for.
        member: NodeId,
        /// Whether the hint counts towards w. If not, it is a best-effort hint.
        acknowledging: bool,
    },
    /// Tell the client that enough copies exist. Of this effect and the ones below, a put emits
    /// exactly one.
    Stored {
        /// The known copies, at most one for each member. During a transfer a reader may ask either
        /// replica set, so the list describes the weaker one: the set with fewer copies on its own
        /// members. If the sets have one size, the list is never longer than the count of either.
        copies: Vec<Copy>,
    },
    /// Tell the client that fewer copies than needed are known. More may exist.
    Unknown {
        /// Copies known.
        reached: u8,
        /// How many were needed.
        needed: u8,
    },
    /// Tell the client that nothing was applied: every holder refused for certain, because its
    /// disk, its hint space or its queue is full. Never emitted if an earlier attempt may have made
    /// a version.
    Refused {
        /// Whether a disk or hint space was full, and not only queues.
        disk_full: bool,
    },
    /// Report a put as failed after its deadline, which is false. Only a planted bug emits this.
    FalselyFailed {
        /// Copies known.
        reached: u8,
        /// How many were needed.
        needed: u8,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyState {
    Waiting,
    Stored { synced: bool },
    Refused { disk_full: bool },
    Unknown,
}

/// Whether the put may succeed with fewer than w copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Degradation {
    Never,
    /// From this moment on, or as soon as no holder owes an answer.
    From(Instant),
    Now,
}

/// The copies that count in one replica set, and its w.
#[derive(Debug, Clone, Copy)]
struct Tally {
    reached: u8,
    needed: u8,
}

impl Tally {
    fn of(reached: usize, needed: u8) -> Self {
        Self { reached: u8::try_from(reached).unwrap_or(u8::MAX), needed }
    }

    fn surplus(self) -> i16 {
        i16::from(self.reached) - i16::from(self.needed)
    }

    fn is_enough(self) -> bool {
        self.reached >= self.needed
    }
}

/// The state machine of one put.
#[derive(Debug)]
pub struct PutAcknowledgements {
    sets: Vec<ReplicaSet>,
    /// The w of each set.
    needed: SmallVec<u8, 2>,
    strict: bool,
    stand_in_at: Option<Instant>,
    deadline: Instant,
    made_before: bool,
    /// If copies count by zone: the zone of each node.
    zones: Option<Zones>,
    local: Option<LocalQuorum>,
    degradation: Degradation,
    met: QuorumMet,
    /// At most one own copy and one hint for each member.
    states: SmallVec<(Placement, CopyState), 4>,
    /// Members for which the machine has requested a fallback, whether or not one was found.
    stood_in: BTreeSet<NodeId>,
    /// The members in `stood_in` for which no fallback was left.
    without_fallback: BTreeSet<NodeId>,
    /// Fallbacks that the machine has asked for and the owner has not named yet.
    wanted: usize,
    decided: bool,
    deadline_passed: bool,
    effects: VecDeque<PutEffect>,
}

impl PutAcknowledgements {
    /// Starts to count the copies of a version that has been sent as planned.
    #[must_use]
    pub fn new(plan: PutPlan) -> Self {
        let hinted = plan.placements.iter().filter(|placement| placement.is_hint());
        let without_fallback: BTreeSet<NodeId> = plan.unplaced.into_iter().collect();
        let stood_in = hinted.map(|placement| placement.member).chain(without_fallback.clone());
        Self {
            needed: plan.sets.iter().map(|_| plan.needed).collect(),
            sets: plan.sets,
            strict: plan.strict,
            stand_in_at: Some(plan.stand_in_at),
            deadline: plan.deadline,
            made_before: plan.made_before,
            zones: None,
            local: None,
            degradation: Degradation::Never,
            met: QuorumMet::Regular,
            stood_in: stood_in.collect(),
            without_fallback,
            states: plan.placements.iter().map(|to| (*to, CopyState::Waiting)).collect(),
            wanted: 0,
            decided: false,
            deadline_passed: false,
            effects: VecDeque::new(),
        }
    }

    /// Gives each set the w for its size, in place of the plan's.
    #[must_use]
    pub fn needing(mut self, w: impl Fn(Replication) -> u8) -> Self {
        self.needed = self.sets.iter().map(|set| w(set.replication())).collect();
        self
    }

    /// Like [`PutEvent::Needed`], with a w for each size of a set.
    pub fn need(&mut self, w: impl Fn(Replication) -> u8) {
        self.needed = self.sets.iter().map(|set| w(set.replication())).collect();
        self.settle();
    }

    /// With zones, copies count by zone; without, by member.
    #[must_use]
    pub fn counting_by(self, zones: Option<Zones>) -> Self {
        Self { zones, ..self }
    }

    /// With a local quorum, the put succeeds once that has the version. If its replicas refuse, or
    /// are still silent when fallbacks stand in, w copies are enough too.
    #[must_use]
    pub fn preferring(self, local: Option<LocalQuorum>) -> Self {
        Self { local, ..self }
    }

    /// With a moment, one copy is enough from then on, or as soon as no holder owes an answer.
    #[must_use]
    pub fn degrading_at(self, at: Option<Instant>) -> Self {
        Self { degradation: at.map_or(Degradation::Never, Degradation::From), ..self }
    }

    /// Withdraws the local quorum or the degradation, if newer settings no longer allow it. Send
    /// [`PutEvent::Needed`] afterwards.
    pub fn restrict(&mut self, may_be_local: bool, may_degrade: bool) {
        self.local.take_if(|_| !may_be_local);
        if !may_degrade {
            self.degradation = Degradation::Never;
        }
    }

    /// The quorum by which the put emitted [`PutEffect::Stored`].
    #[must_use]
    pub fn quorum_met(&self) -> QuorumMet {
        self.met
    }

    /// Applies an event. Call [`poll_effect`](Self::poll_effect) afterwards.
    pub fn handle(&mut self, event: PutEvent) {
        match event {
            PutEvent::Answered { from, outcome } => {
                let state = match outcome {
                    WriteOutcome::Stored { synced } => CopyState::Stored { synced },
                    WriteOutcome::DiskFull | WriteOutcome::HintsFull => {
                        CopyState::Refused { disk_full: true }
                    }
                    WriteOutcome::Overloaded | WriteOutcome::Stale => {
                        CopyState::Refused { disk_full: false }
                    }
                    WriteOutcome::Failed => CopyState::Unknown,
                };
                self.set(from, state);
            }
            PutEvent::Lost { node } => self.set(node, CopyState::Unknown),
            PutEvent::StandIn(placement) => {
                self.wanted = self.wanted.saturating_sub(1);
                self.states.push((placement, CopyState::Waiting));
            }
            PutEvent::NoStandIn { member } => {
                self.wanted = self.wanted.saturating_sub(1);
                self.without_fallback.insert(member);
            }
            PutEvent::Needed(needed) => self.needed.fill(needed),
        }
        self.settle();
    }

    /// Requests fallbacks for silent members, and answers the client once the deadline has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.stand_in_at.is_some_and(|at| now >= at) || now >= self.deadline {
            self.stand_in_at = None;
            // The wait for a local quorum ends first: if w copies exist, the hints are best-effort.
            if self.local.is_some() && self.reached().is_enough() {
                self.settle();
            }
            self.stand_in_for_silent_holders();
        }
        if matches!(self.degradation, Degradation::From(at) if now >= at.min(self.deadline)) {
            self.degradation = Degradation::Now;
            self.settle();
        }
        if now < self.deadline {
            return;
        }
        self.deadline_passed = true;
        if !self.decided {
            let Tally { reached, needed } = self.reached();
            if planted(PlantedBug::TimeoutIsFailure) {
                return self.decide(PutEffect::FalselyFailed { reached, needed });
            }
            self.decide(PutEffect::Unknown { reached, needed });
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let mut next = self.stand_in_at.map_or(self.deadline, |at| at.min(self.deadline));
        if let (Degradation::From(at), false) = (self.degradation, self.decided) {
            next = next.min(at);
        }
        (!self.deadline_passed && !self.is_done()).then_some(next)
    }

    /// The next thing that the owner must do.
    pub fn poll_effect(&mut self) -> Option<PutEffect> {
        self.effects.pop_front()
    }

    /// Whether the client has its answer and no holder's answer is awaited.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.decided
            && self.effects.is_empty()
            && (self.deadline_passed || self.waiting().next().is_none())
    }

    /// Whether the client's answer is decided.
    #[must_use]
    pub fn is_decided(&self) -> bool {
        self.decided
    }

    /// The copy that this holder was asked to keep, if it has not answered yet.
    #[must_use]
    pub fn awaited_from(&self, holder: NodeId) -> Option<Placement> {
        self.waiting().find(|placement| placement.holder == holder)
    }

    /// All nodes that were asked to keep a copy.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.states.iter().map(|(placement, _)| placement.holder)
    }

    /// The members for which neither a copy nor a hint is confirmed. A member of two replica sets
    /// appears twice.
    pub fn members_without_copy(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.sets.iter().flat_map(|set| set.iter()).filter(|member| !self.is_stored_for(*member))
    }

    fn is_stored_for(&self, member: NodeId) -> bool {
        self.states.iter().any(|(placement, state)| {
            placement.member == member && matches!(state, CopyState::Stored { .. })
        })
    }

    /// The copies whose holders have not answered.
    fn waiting(&self) -> impl Iterator<Item = Placement> + '_ {
        let waiting = self.states.iter().filter(|(_, s)| *s == CopyState::Waiting);
        waiting.map(|(placement, _)| *placement)
    }

    fn set(&mut self, holder: NodeId, state: CopyState) {
        let of_holder = self
            .states
            .iter_mut()
            .find(|(placement, s)| placement.holder == holder && *s == CopyState::Waiting);
        let Some((placement, held)) = of_holder else { return };
        *held = state;
        let member = placement.member;
        if matches!(state, CopyState::Refused { .. } | CopyState::Unknown) {
            self.stand_in(member);
        }
    }

    fn stand_in_for_silent_holders(&mut self) {
        let silent: Vec<NodeId> = self.waiting().map(|placement| placement.member).collect();
        for member in silent {
            self.stand_in(member);
        }
    }

    /// Asks for a fallback at most once for each member: if the stand-in fails too, there is no
    /// second one.
    fn stand_in(&mut self, member: NodeId) {
        if self.is_stored_for(member) || !self.stood_in.insert(member) {
            return;
        }
        self.wanted += 1;
        let acknowledging = !self.decided && !self.strict;
        self.effects.push_back(PutEffect::WantStandIn { member, acknowledging });
    }

    /// One copy for each member, preferring its own copy over a hint. `with_pending` includes
    /// copies that may still arrive.
    fn copies(&self, with_pending: bool) -> SmallVec<Copy, 4> {
        let mut copies = SmallVec::<Copy, 4>::new();
        for (placement, state) in &self.states {
            let synced = match *state {
                CopyState::Stored { synced } => synced,
                CopyState::Waiting if with_pending => false,
                CopyState::Waiting | CopyState::Refused { .. } | CopyState::Unknown => continue,
            };
            if self.strict && placement.is_hint() {
                continue;
            }
            let copy = Copy { placement: *placement, synced };
            match copies.iter_mut().find(|known| known.placement.member == placement.member) {
                Some(known) if known.placement.is_hint() => *known = copy,
                Some(_) => {}
                None => copies.push(copy),
            }
        }
        copies
    }

    /// The copies that count in a set: those of its members, and those on nodes of the other set
    /// that count for members without a fallback.
    fn counted_in<'a>(&self, set: &ReplicaSet, copies: &'a [Copy]) -> Cow<'a, [Copy]> {
        let is_of_member = |copy: &&Copy| set.contains(copy.placement.member);
        if copies.iter().all(|copy| is_of_member(&copy)) {
            return Cow::Borrowed(copies);
        }
        let (mut counted, others): (Vec<Copy>, Vec<Copy>) = copies.iter().partition(is_of_member);
        if self.strict {
            return Cow::Owned(counted);
        }
        let has_one = |node: NodeId| counted.iter().any(|copy| copy.placement.member == node);
        let without: Vec<NodeId> = set
            .iter()
            .filter(|member| self.without_fallback.contains(member) && !has_one(*member))
            .collect();
        let own = others.into_iter().filter(|copy| !copy.placement.is_hint());
        counted.extend(without.into_iter().zip(own).map(|(member, copy)| {
            let placement = Placement { member, holder: copy.placement.holder };
            Copy { placement, ..copy }
        }));
        Cow::Owned(counted)
    }

    /// The copies to name in a receipt: those of the set whose own members fall shortest of its w, but no
    /// more beyond that w than each set has beyond its own.
    fn copies_of_weakest_set(&self) -> Vec<Copy> {
        let copies = self.copies(false);
        let sets = self.sets.iter().zip(&self.needed);
        let of_sets = sets.map(|(set, needed)| (self.counted_in(set, &copies), *needed));
        let surplus = |count: usize, needed| Tally::of(count, needed).surplus();
        let least =
            of_sets.clone().map(|(of, needed)| surplus(of.len(), needed)).min().unwrap_or(0);
        let own = |of: &[Copy]| of.iter().filter(|copy| !copy.placement.is_hint()).count();
        let (weakest, needed) =
            of_sets.min_by_key(|(of, needed)| surplus(own(of), *needed)).unwrap_or_default();
        let mut weakest = weakest.into_owned();
        weakest.sort_by_key(|copy| copy.placement.is_hint());
        weakest.truncate(usize::from(needed).saturating_add_signed(least.into()).max(1));
        weakest
    }

    /// The confirmed copies of the weakest replica set.
    fn reached(&self) -> Tally {
        let mut tally = self.weakest_tally(&self.copies(false));
        if planted(PlantedBug::HintAndOwnCopyCountTwice) {
            let stored =
                self.states.iter().filter(|(_, it)| matches!(it, CopyState::Stored { .. }));
            tally = Tally::of(stored.count(), tally.needed);
        }
        tally
    }

    /// Counts `copies` in each replica set, and returns the count that is furthest from its w.
    fn weakest_tally(&self, copies: &[Copy]) -> Tally {
        let in_set = |(set, needed): (&ReplicaSet, &u8)| {
            if planted(PlantedBug::SetsCountTogether) {
                return Tally::of(copies.len(), *needed);
            }
            let counted = self.counted_in(set, copies);
            let reached = match &self.zones {
                Some(zones) => zones.zones_to_lose(counted.iter().map(|copy| copy.placement)),
                None => counted.len(),
            };
            Tally::of(reached, *needed)
        };
        let tallies = self.sets.iter().zip(&self.needed).map(in_set);
        tallies.min_by_key(|tally| tally.surplus()).unwrap_or(Tally { reached: 0, needed: 1 })
    }

    /// Whether each set has its w copies, or may still get them.
    fn may_get_enough(&self) -> bool {
        let Tally { reached, needed } = self.weakest_tally(&self.copies(true));
        usize::from(reached) + if self.strict { 0 } else { self.wanted } >= usize::from(needed)
    }

    /// Whether each set has a copy. A degraded put needs that much.
    fn has_copy_in_each_set(&self) -> bool {
        let copies = self.copies(false);
        self.sets.iter().all(|set| !self.counted_in(set, &copies).is_empty())
    }

    fn settle(&mut self) {
        if self.decided {
            return;
        }
        let mut may_become_local = false;
        if let Some(local) = &self.local {
            if local.holds(&self.copies(false)) {
                return self.succeed(QuorumMet::Local);
            }
            // Once fallbacks stand in, the put takes whichever quorum comes first.
            may_become_local = local.holds(&self.copies(true));
            if may_become_local && self.stand_in_at.is_some() {
                return;
            }
        }
        let Tally { reached, needed } = self.reached();
        if reached >= needed {
            return self.succeed(QuorumMet::Regular);
        }
        let is_waiting = self.wanted > 0 || self.waiting().next().is_some();
        match self.degradation {
            Degradation::Now if self.has_copy_in_each_set() => {
                return self.succeed(QuorumMet::Degraded);
            }
            Degradation::From(_) | Degradation::Now if is_waiting => return,
            Degradation::From(_) if self.has_copy_in_each_set() => {
                return self.succeed(QuorumMet::Degraded);
            }
            Degradation::Never | Degradation::From(_) | Degradation::Now => {}
        }
        if self.wanted > 0 || may_become_local {
            // Wait until the owner has named the fallbacks, and the zone's replicas have answered.
            return;
        }
        let refusals = self.states.iter().filter_map(|(_, state)| match state {
            CopyState::Refused { disk_full } => Some(*disk_full),
            CopyState::Waiting | CopyState::Stored { .. } | CopyState::Unknown => None,
        });
        let refusals: Vec<bool> = refusals.collect();
        let waiting = self.waiting().count();
        if refusals.len() == self.states.len() && self.made_before {
            self.decide(PutEffect::Unknown { reached, needed });
        } else if refusals.len() == self.states.len() {
            let disk_full = refusals.into_iter().any(|full| full);
            self.decide(PutEffect::Refused { disk_full });
        } else if !self.may_get_enough()
            // While all answers so far are refusals, the remaining holders may refuse too.
            && refusals.len() + waiting < self.states.len()
        {
            self.decide(PutEffect::Unknown { reached, needed });
        }
    }

    fn succeed(&mut self, met: QuorumMet) {
        self.met = met;
        let copies = self.copies_of_weakest_set();
        self.decide(PutEffect::Stored { copies });
    }

    fn decide(&mut self, effect: PutEffect) {
        self.decided = true;
        self.effects.push_back(effect);
    }
}

#[cfg(test)]
mod tests;

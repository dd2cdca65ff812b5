//! One session of this node, in either role: it finds the records that differ and exchanges them.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::{NodePath, Sum};
use dynamo_messages::RepairMessage;
use dynamo_messages::repair::{
    Answer, CatchUpStep, Opening, Question, Refusal, SessionId, StateMessage,
};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, ObjectName, PartitionId, Position};
use dynamo_versioning::{Dot, DotClock, DotSet, Record};

use super::catch_up::{CatchUp, CatchUpAction, Context};
use super::config::AntiEntropyConfig;
use super::event::{LeafItem, Partitions};
use super::exchange::{Exchange, ExchangeEffect};
use super::finding::{Effect, Event, FindingConfig, Outcome, Snapshot};
use super::initiator::Initiator;
use super::large_leaves::{CostlyLeaves, ScanCost};
use super::peers::Cause;
use super::push::Page;
use super::responder::Responder;

/// How many times its patience a session may wait for room on the lane, without sending a record.
const LANE_PATIENCES: u32 = 6;

/// Identifies a session of this node: the peer, the session's id, and which of the two nodes opened
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionKey {
    pub(super) peer: NodeId,
    pub(super) session: SessionId,
    pub(super) is_initiator: bool,
}

/// The comparison and exchange of one partition with one peer.
#[derive(Debug)]
pub(super) struct Session {
    /// The limit that this session counts against.
    pub(super) cause: Cause,
    key: SessionKey,
    pub(super) partition: PartitionId,
    /// How often our copy had become incomplete when the session began.
    pub(super) losses: u64,
    /// When its snapshot was taken. A complete exchange verifies the partition as of this time.
    pub(super) began: Instant,
    /// When it last sent records, or began.
    pub(super) sent_at: Instant,
    /// Whether this node's disk has refused one of its records for lack of space.
    pub(super) is_disk_full: bool,
    /// The leaves that it leaves out if they keep changing. Only an initiator decides this.
    pub(super) resting: CostlyLeaves,
    pub(super) scan_cost: ScanCost,
    /// Our clock in the snapshot; `None` if the copy is incomplete.
    ours: Option<Arc<DotClock>>,
    /// The other side's clock, empty if its copy is incomplete. `None` until it takes part.
    theirs: Option<Arc<DotClock>>,
    role: Role,
    catch_up: CatchUp,
    /// A message that [`Session::catch_up`] has yet to handle.
    received_step: Option<CatchUpStep>,
    pub(super) exchange: Exchange,
    /// When the other side or the disk last gave a sign of life.
    heard: Instant,
    config: AntiEntropyConfig,
    is_over: bool,
    effects: VecDeque<SessionEffect>,
}

/// This node's copy when a session begins.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) snapshot: Snapshot,
    /// See [`Partitions::change_count`].
    pub(super) change_count: u64,
}

/// What the release of a peer knows.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Abilities {
    pub(super) may_catch_up: bool,
    pub(super) may_split: bool,
}

/// This node's side of the search for differing records.
#[derive(Debug)]
enum Role {
    Initiator(Initiator),
    Responder(Responder),
}

/// What the owner of the session must do.
#[derive(Debug)]
pub(super) enum SessionEffect {
    Send(RepairMessage),
    SendStep(CatchUpStep),
    ReadPage(Page),
    /// The catch-up phase has verified so many leaves.
    CaughtUp(usize),
    ReadLeaf(NodePath),
    ReadRecord(ObjectName),
    Store {
        number: u32,
        place: u32,
        name: ObjectName,
        pieces: Vec<Record>,
        sender: Arc<DotClock>,
    },
    Drop {
        name: ObjectName,
        dots: Vec<Dot>,
    },
    LeafAgrees {
        leaf: NodePath,
        scanned: Sum,
    },
    FormerMemberDiffers(Vec<ObjectName>),
    /// Everything is sent: call [`Session::say_sent`].
    AllSent,
    /// The session is over. Emitted once, last.
    Over(Ending),
}

/// How a session ended.
#[derive(Debug)]
pub(super) enum Ending {
    /// Everything that the other side held is here, so this clock may be joined.
    Complete(Arc<DotClock>),
    /// The other side refused to take part.
    Refused(Refusal),
    /// The session was aborted, or something was left out.
    Incomplete,
    /// The other side's session about the same partition goes on instead.
    GaveWay,
}

/// The input of a session.
#[derive(Debug)]
pub(super) enum SessionEvent {
    Question(Question),
    Answer(Answer),
    State(StateMessage),
    Step(CatchUpStep),
    Page { records: Vec<(ObjectName, Record)>, next: Option<Position> },
    Leaf { leaf: NodePath, items: Vec<LeafItem> },
    LeafUnreadable { leaf: NodePath },
    Record { name: ObjectName, record: Option<Record> },
    RecordUnreadable { name: ObjectName },
    Stored { number: u32, place: u32, outcome: Result<Vec<Dot>, ()> },
    Dropped(Result<(), ()>),
}

impl Session {
    /// Opens a session with a peer.
    pub(super) fn open(
        now: Instant,
        config: AntiEntropyConfig,
        leaves_at_once: usize,
        key: SessionKey,
        mine: Opened,
        Abilities { may_catch_up, may_split }: Abilities,
    ) -> Self {
        // No write is on its way to a former member, so there is nothing to pause for. Its session also
        // has to name every differing key, for the change feeds.
        let any_left = mine.snapshot.sides.any_left();
        let pause = if any_left { Duration::ZERO } else { config.pause };
        let role = |mine| {
            let finding = FindingConfig { pause, leaves_at_once };
            let mut initiator = Initiator::new(finding, key.session, mine);
            if may_split {
                initiator.allow_splits();
            }
            if may_catch_up && !any_left {
                initiator.defer_leaves();
            }
            Role::Initiator(initiator)
        };
        Self::new(now, config, key, mine, role)
    }

    pub(super) fn limit_leaves(&mut self, items_max: usize) {
        match &mut self.role {
            Role::Initiator(initiator) => initiator.limit_leaves(items_max),
            Role::Responder(responder) => responder.limit_leaves(items_max),
        }
    }

    /// How many leaves this side has split, and how many it has postponed.
    pub(super) fn large_leaves(&self) -> (u32, u32) {
        match &self.role {
            Role::Initiator(initiator) => (initiator.splits(), initiator.postponed),
            Role::Responder(_) => (0, 0),
        }
    }

    /// Answers a session that a peer opens.
    pub(super) fn answer(
        now: Instant,
        config: AntiEntropyConfig,
        key: SessionKey,
        mine: Opened,
        opening: Opening,
    ) -> Self {
        let finding = config.finding();
        let role = |mine| Role::Responder(Responder::new(finding, key.session, mine, opening));
        Self::new(now, config, key, mine, role)
    }

    fn new(
        now: Instant,
        config: AntiEntropyConfig,
        key: SessionKey,
        Opened { snapshot: mine, change_count }: Opened,
        role: impl FnOnce(Snapshot) -> Role,
    ) -> Self {
        let mut session = Self {
            cause: Cause::Repair,
            key,
            partition: mine.partition,
            losses: mine.losses,
            began: now,
            sent_at: now,
            is_disk_full: false,
            resting: CostlyLeaves::default(),
            scan_cost: ScanCost::new(mine.tree.depth()),
            exchange: Exchange::new(mine.clock.is_none(), mine.sides),
            ours: mine.clock.clone(),
            theirs: None,
            catch_up: CatchUp::new(mine.partition, key.is_initiator, change_count),
            received_step: None,
            role: role(mine),
            heard: now,
            config,
            is_over: false,
            effects: VecDeque::new(),
        };
        session.advance(now);
        session
    }

    /// Applies an event, and restarts the timeout. A session that is over ignores events.
    pub(super) fn handle(&mut self, now: Instant, event: SessionEvent) {
        if self.is_over {
            return;
        }
        self.heard = now;
        if let SessionEvent::Leaf { leaf, items } = &event {
            self.scan_cost.add(*leaf, items.len());
        }
        match (event, &mut self.role) {
            (SessionEvent::Question(question), Role::Responder(responder)) => {
                responder.handle(Event::Received(question));
            }
            (SessionEvent::Answer(answer), Role::Initiator(initiator)) => {
                initiator.handle(now, Event::Received(answer));
            }
            // Cannot happen: the session's key includes the role.
            (SessionEvent::Question(_) | SessionEvent::Answer(_), _) => {}
            (SessionEvent::Leaf { leaf, items }, Role::Initiator(initiator)) => {
                initiator.handle(now, Event::Leaf { leaf, items });
            }
            (SessionEvent::Leaf { leaf, items }, Role::Responder(responder)) => {
                responder.handle(Event::Leaf { leaf, items });
            }
            (SessionEvent::LeafUnreadable { leaf }, Role::Initiator(initiator)) => {
                initiator.handle(now, Event::LeafUnreadable { leaf });
            }
            (SessionEvent::LeafUnreadable { leaf }, Role::Responder(responder)) => {
                responder.handle(Event::LeafUnreadable { leaf });
            }
            (SessionEvent::State(StateMessage::Aborted), _) => {
                return self.end(Ending::Incomplete);
            }
            (SessionEvent::State(state), _) => {
                if self.theirs.is_none() || !self.exchange.receive(state) {
                    return self.abort();
                }
            }
            (SessionEvent::Step(step), _) => self.received_step = Some(step),
            (SessionEvent::Page { records, next }, _) => {
                self.catch_up.page_read(&mut self.exchange, records, next);
            }
            (SessionEvent::Record { name, record }, _) => {
                self.exchange.read(name, record.as_ref());
            }
            (SessionEvent::RecordUnreadable { name }, _) => self.exchange.unreadable(name),
            (SessionEvent::Stored { number, place, outcome }, _) => {
                self.exchange.stored(number, place, outcome);
            }
            (SessionEvent::Dropped(outcome), _) => self.exchange.dropped(outcome),
        }
        self.advance(now);
    }

    /// Lets a fill begin where that of an earlier session has stopped.
    pub(super) fn resume_fill(&mut self, from: Option<Position>) {
        self.catch_up.fill_from = from;
    }

    /// Advances the catch-up phase, which reads the copy as it is now. Call it after each event and timeout.
    pub(super) fn catch_up(&mut self, now: Instant, partitions: &dyn Partitions) {
        if let Role::Initiator(initiator) = &mut self.role
            && let Some((leaves, pause)) = initiator.take_deferred()
        {
            self.catch_up.begin(now, leaves, pause);
        }
        let step = self.received_step.take();
        if self.is_over || step.is_none() && !self.catch_up.is_running() {
            return;
        }
        let (Some(copy), Some(theirs)) = (partitions.state(self.partition), &self.theirs) else {
            return self.abort();
        };
        let mut context = Context { now, partitions, copy, theirs, exchange: &mut self.exchange };
        if let Some(step) = step {
            self.catch_up.receive(&mut context, step);
        }
        self.catch_up.advance(&mut context);
        while let Some(action) = self.catch_up.poll_action() {
            match (action, &mut self.role) {
                (CatchUpAction::Send(step), _) => {
                    self.effects.push_back(SessionEffect::SendStep(step))
                }
                (CatchUpAction::Read(page), _) => {
                    self.effects.push_back(SessionEffect::ReadPage(page))
                }
                (CatchUpAction::Scan { mut leaves }, Role::Initiator(initiator)) => {
                    let verified = initiator.differing_leaves() - leaves.len();
                    self.effects.push_back(SessionEffect::CaughtUp(verified));
                    initiator.postpone_changing(&mut leaves, self.resting, copy.tree);
                    initiator.resume(now, leaves);
                }
                // Only an initiator compares.
                (CatchUpAction::Scan { .. }, Role::Responder(_)) => {}
            }
        }
        self.advance(now);
    }

    /// Keeps both sides from timing out while this node delays the session on purpose.
    pub(super) fn keep_alive(&mut self, now: Instant) {
        if !self.is_over {
            self.heard = now;
            // An empty list changes nothing, and every release accepts it as a sign of life.
            self.send_state(StateMessage::Held { records: Vec::new() });
        }
    }

    /// Aborts the session if the other side or the disk was silent for too long. Otherwise
    /// continues with the leaves whose pause is over.
    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.is_over {
            return;
        }
        if self.keep_alive_at().is_some_and(|at| now >= at) {
            self.keep_alive(now);
        }
        if self.deadline().is_some_and(|deadline| now >= deadline) {
            return self.abort();
        }
        if let Role::Initiator(initiator) = &mut self.role {
            if !initiator.is_waiting() && !self.exchange.is_waiting() && !self.catch_up.is_waiting()
            {
                // During the pause, no answer was outstanding: the silence does not count.
                self.heard = now;
            }
            initiator.handle_timeout(now);
        }
        self.advance(now);
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let pause = match &self.role {
            Role::Initiator(initiator) => initiator.poll_timeout(),
            Role::Responder(_) => None,
        };
        let timeouts = [self.deadline(), self.keep_alive_at(), pause, self.catch_up.poll_timeout()];
        timeouts.into_iter().flatten().min().filter(|_| !self.is_over)
    }

    pub(super) fn poll_effect(&mut self) -> Option<SessionEffect> {
        self.effects.pop_front()
    }

    /// Tells the other side that everything was sent. `clock` is this side's clock as it is now.
    pub(super) fn say_sent(&mut self, now: Instant, clock: &DotClock) {
        // A record that was collected here since the snapshot was neither compared nor sent. The
        // other side gets the grown horizon instead, which says the same.
        let grown = self.ours.as_ref().filter(|ours| ours.horizon != clock.horizon);
        if grown.is_some() && self.exchange.is_other_incomplete() {
            // Members' reports that arrived since the snapshot may have allowed the collection. An
            // incomplete side has not heard of them, so it must not take over this horizon.
            return self.abort();
        }
        self.exchange.say_sent(grown.map(|before| collected_since(before, clock)));
        self.advance(now);
    }

    /// Aborts the session and tells the other side.
    pub(super) fn abort(&mut self) {
        if self.is_over {
            return;
        }
        self.send_state(StateMessage::Aborted);
        self.end(Ending::Incomplete);
    }

    /// Ends this session in favour of the one that the other side opened at the same time. The
    /// other side refuses this one.
    pub(super) fn give_way(&mut self) {
        self.end(Ending::GaveWay);
    }

    /// Whether the other side has neither agreed nor refused to take part.
    pub(super) fn is_opening(&self) -> bool {
        match &self.role {
            Role::Initiator(initiator) => initiator.is_opening(),
            Role::Responder(_) => false,
        }
    }

    /// How many leaves this session reads or encodes as the responder.
    pub(super) fn leaves_answered(&self) -> usize {
        match &self.role {
            Role::Initiator(_) => 0,
            Role::Responder(responder) => responder.leaves_held(),
        }
    }

    /// As a responder, sets whether another leaf may be read.
    pub(super) fn set_room(&mut self, has_room: bool) {
        if let Role::Responder(responder) = &mut self.role {
            responder.set_room(has_room);
        }
    }

    /// Sets whether the lane to the peer is too full for more records. All sessions with the peer
    /// share it.
    pub(super) fn hold_back(&mut self, now: Instant, is_held_back: bool) {
        if self.exchange.hold_back(is_held_back) {
            self.advance(now);
        }
    }

    /// The result so far of finding differences.
    pub(super) fn outcome(&self) -> Outcome {
        match &self.role {
            Role::Initiator(initiator) => initiator.outcome(),
            Role::Responder(responder) => responder.outcome(),
        }
    }

    /// When the session gives a sign of life, if it only waits for other sessions to free the lane. That wait
    /// is limited: after lost messages, two nodes could otherwise keep each other's blocked sessions alive.
    fn keep_alive_at(&self) -> Option<Instant> {
        let waits = self.exchange.waits_for_room() && self.exchange.bytes_in_flight() == 0;
        let at = self.heard + self.config.patience / 4;
        (waits && at < self.sent_at + self.config.patience * LANE_PATIENCES).then_some(at)
    }

    fn deadline(&self) -> Option<Instant> {
        match &self.role {
            Role::Initiator(initiator) => {
                let is_waiting = self.catch_up.is_waiting()
                    || initiator.is_waiting()
                    || self.exchange.is_waiting();
                is_waiting.then_some(self.heard + self.config.patience)
            }
            // The initiator is silent during its pause, and may wait for its own disk before and
            // after it.
            Role::Responder(_) => Some(self.heard + self.config.pause + self.config.patience * 2),
        }
    }

    /// Passes on the effects of both machines, and ends the session once the exchange is over.
    fn advance(&mut self, now: Instant) {
        loop {
            if let Some(effect) = self.exchange.poll_effect() {
                self.carry_out_exchange(effect);
                continue;
            }
            if let Role::Initiator(initiator) = &mut self.role {
                initiator.set_backlog(now, self.exchange.backlog());
            }
            if !self.poll_role() {
                break;
            }
        }
        if !self.is_over
            && let Some(mut outcome) = self.exchange.outcome()
        {
            if planted(PlantedBug::PartialExchangeJoinsClocks) {
                outcome = outcome.or(Ok(None));
            }
            match outcome {
                Ok(horizon) => self.complete(horizon),
                Err(_) => self.end(Ending::Incomplete),
            }
        }
    }

    /// Carries out one effect of the machine that finds differences. Returns false if there is
    /// none.
    fn poll_role(&mut self) -> bool {
        let session = self.key.session;
        match &mut self.role {
            Role::Initiator(initiator) => {
                let Some(effect) = initiator.poll_effect() else { return false };
                self.carry_out_finding(effect, |question| RepairMessage::Question {
                    session,
                    question,
                });
            }
            Role::Responder(responder) => {
                let Some(effect) = responder.poll_effect() else { return false };
                self.carry_out_finding(effect, |answer| RepairMessage::Answer { session, answer });
            }
        }
        true
    }

    fn carry_out_finding<M>(&mut self, effect: Effect<M>, wrap: impl FnOnce(M) -> RepairMessage) {
        match effect {
            Effect::Send(message) => self.effects.push_back(SessionEffect::Send(wrap(message))),
            Effect::Opened { clock } => {
                self.exchange.opened(clock.is_none());
                self.theirs = Some(clock.unwrap_or_default());
            }
            Effect::Agreed { clock } => {
                self.exchange.opened(clock.is_none());
                self.theirs = Some(clock.unwrap_or_default());
                self.complete(None);
            }
            Effect::Refused(why) => self.end(Ending::Refused(why)),
            Effect::NeedLeaf { leaf } => self.effects.push_back(SessionEffect::ReadLeaf(leaf)),
            Effect::Differ { records, .. } => {
                if self.exchange.takes_over_complete_copy() {
                    let names = records.iter().map(|record| record.name.clone());
                    self.effects.push_back(SessionEffect::FormerMemberDiffers(names.collect()));
                }
                self.exchange.differ(records);
            }
            Effect::LeafAgrees { leaf, scanned } => {
                self.effects.push_back(SessionEffect::LeafAgrees { leaf, scanned });
            }
            Effect::Ended(outcome) => self.exchange.found(outcome.complete),
        }
    }

    fn carry_out_exchange(&mut self, effect: ExchangeEffect) {
        match effect {
            ExchangeEffect::Send(state) => self.send_state(state),
            ExchangeEffect::Read(name) => self.effects.push_back(SessionEffect::ReadRecord(name)),
            ExchangeEffect::Store { number, place, name, pieces } => {
                // A former member accepts no new writes, so its records count as delayed. Its clock
                // may be up to date though, so leave it out: an empty clock makes the receiver
                // apply the rule for delayed messages.
                let known = self.theirs.as_ref().filter(|_| !self.exchange.sides.there_left);
                let sender = known.cloned().unwrap_or_default();
                self.effects.push_back(SessionEffect::Store {
                    number,
                    place,
                    name,
                    pieces,
                    sender,
                });
            }
            ExchangeEffect::Drop { name, dots } => {
                self.effects.push_back(SessionEffect::Drop { name, dots });
            }
            ExchangeEffect::AllSent => self.effects.push_back(SessionEffect::AllSent),
        }
    }

    fn send_state(&mut self, state: StateMessage) {
        let SessionKey { session, is_initiator: by_initiator, .. } = self.key;
        let message = RepairMessage::State { session, by_initiator, state };
        self.effects.push_back(SessionEffect::Send(message));
    }

    /// This side now has everything that the other side had when its clock was taken: as the same
    /// record, as an exchanged one, or as collected. `horizon` is what the other side has collected
    /// since.
    fn complete(&mut self, horizon: Option<DotSet>) {
        let mut clock = self.theirs.clone().unwrap_or_default();
        if let Some(horizon) = horizon {
            let joined = Arc::make_mut(&mut clock);
            joined.dots.union_with(&horizon);
            joined.horizon.union_with(&horizon);
        }
        self.end(Ending::Complete(clock));
    }

    fn end(&mut self, ending: Ending) {
        if !self.is_over {
            self.is_over = true;
            self.effects.push_back(SessionEffect::Over(ending));
        }
    }
}

/// The dots that this side has certainly collected by now. They include those collected since the
/// snapshot, whose clock is `before`.
///
/// A horizon also spans dots of rows that this copy has lost. These are left out: another member
/// may still hold the rows, and they may come back while the session lasts.
fn collected_since(before: &DotClock, now: &DotClock) -> DotSet {
    let mut lost = before.horizon.clone();
    lost.subtract(&before.dots);
    let mut collected = now.horizon.intersection(&now.dots);
    collected.subtract(&lost);
    collected
}

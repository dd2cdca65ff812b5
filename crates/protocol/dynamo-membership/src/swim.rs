//! Failure detection by SWIM: decides which members seem to be up.
//!
//! Each node probes one member at a time. If the member answers neither directly nor by way of
//! three others, the node *suspects* it and tells everyone. The suspect refutes this when it hears
//! of it. If it does not refute in time, it is *down*. News travels with the probes, so a node's
//! load does not grow with the cluster.
//!
//! The `foca` crate is the detector. This module gives it its periods, its encoding, the members
//! that operators named, and doubts about its own judgement ([`SwimConfig::local_health`]).
//!
//! ```text
//!             suspected               nobody refuted in time
//!      up ----------------> suspect ---------------------------> down
//!       ^                      |                                  |
//!       +--- it refutes -------+        a new incarnation         |
//!       +---------------------------------------------------------+
//! ```
//!
//! **The detector only gives opinions.** A node that is down keeps its place in the ring and
//! everything that it owns. Opinions influence hints, fallbacks and dashboards (Paper §4.8.1,
//! §4.8.3).
//!
//! A node that doubts its own judgement (decision 8) behaves like this:
//!
//! - It counts the answers that it misses and how late it runs. The worse its score, the more time
//!   it gives suspects: up to nine times as much.
//! - A probe that was under way while the node ran late proves nothing, and raises no suspicion.
//! - A verdict that falls due while the node runs late is postponed by a whole suspicion period.
//! - It tells a suspect directly that it is suspected, once per probe period, and the suspect's
//!   answer refutes at once. Otherwise a node that was paused would have to wait until the news
//!   reaches it, and its refutation would have to spread in the time that is left.

mod alarms;
mod codec;
mod config;
mod datagram;
mod event;
mod greetings;
mod identity;
mod local_health;
mod own_probe;

use alloc::collections::btree_map::{BTreeMap, Entry};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId};
use foca::{
    AccumulatingRuntime, Foca, Member, Message, NoCustomBroadcast, OwnedNotification, State, Timer,
};
use rand_core::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use alarms::{Alarm, Alarms};
use codec::SwimCodec;
use datagram::{Datagram, FRAME_BYTES};
use greetings::{GREET_PERIOD, Greetings};
use local_health::LocalHealth;
use own_probe::OwnProbe;

pub use codec::DecodeSwimError;
pub use config::SwimConfig;
pub use event::{Liveness, SwimEffect, SwimEvent, SwimRefusal};
pub use identity::SwimIdentity;

type Detector = Foca<SwimIdentity, SwimCodec, Xoshiro256PlusPlus, NoCustomBroadcast>;
type Runtime = AccumulatingRuntime<SwimIdentity>;

/// The failure detector of one node.
///
/// - First pass in the members, then every datagram ([`handle`](Self::handle)).
/// - Call [`handle_timeout`](Self::handle_timeout) when [`poll_timeout`](Self::poll_timeout) says
///   so.
/// - After each call, carry out every effect from [`poll_effect`](Self::poll_effect).
///
/// Time must never go back. Memory is bounded by the number of members.
pub struct Swim {
    config: SwimConfig,
    detector: Detector,
    runtime: Runtime,
    rng: Xoshiro256PlusPlus,
    /// Opinions about all members except this node. A suspect is `Up` here; only the detector knows
    /// that it is suspected.
    opinions: BTreeMap<NodeId, Liveness>,
    greetings: Greetings,
    alarms: Alarms,
    health: LocalHealth,
    probe: Option<OwnProbe>,
    /// The counter that this node last raised to refute suspicions of itself.
    own_counter: u16,
    /// The number of members and the health multiplier that the detector was last told.
    configured: (usize, u32),
    /// Whether the detector knows a live member and has not been declared down itself.
    is_connected: bool,
    is_stopping: bool,
    /// Drained after each call, so it holds no more than one event causes.
    effects: VecDeque<SwimEffect>,
}

impl Swim {
    /// Creates a detector that knows no member. `identity` should have a higher incarnation than
    /// the node's last process. If it does not, the detector raises it as soon as another node
    /// remembers a higher one.
    #[must_use]
    pub fn new(config: SwimConfig, identity: SwimIdentity, seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let for_detector = Xoshiro256PlusPlus::from_rng(&mut rng);
        let configured = (1, 1);
        let for_foca = config.for_foca(configured.0, configured.1, FRAME_BYTES);
        Self {
            config,
            detector: Foca::new(identity, for_foca, for_detector, SwimCodec),
            runtime: AccumulatingRuntime::new(),
            rng,
            opinions: BTreeMap::new(),
            greetings: Greetings::default(),
            alarms: Alarms::default(),
            health: LocalHealth::default(),
            probe: None,
            own_counter: 0,
            configured,
            is_connected: false,
            is_stopping: false,
            effects: VecDeque::new(),
        }
    }

    /// Starts the detector of `node` with the default periods, and greets the members. It begins at
    /// incarnation 1, so the others do not report a restart that is quicker than their verdict. To
    /// choose periods, incarnation and seed, use [`new`](Self::new).
    #[must_use]
    pub fn start(now: Instant, node: NodeId, members: impl IntoIterator<Item = NodeId>) -> Self {
        let identity = SwimIdentity { node, incarnation: 1 };
        let mut swim = Self::new(SwimConfig::default(), identity, node.0);
        swim.handle(now, SwimEvent::Members(members.into_iter().collect()));
        swim
    }

    /// This node with its present incarnation.
    #[must_use]
    pub fn identity(&self) -> SwimIdentity {
        *self.detector.identity()
    }

    /// Whether a member seems to be up. `Unknown` for this node itself and for non-members.
    #[must_use]
    pub fn liveness(&self, node: NodeId) -> Liveness {
        let suspected = || self.suspects().any(|member| member.id().node == node);
        match self.opinions.get(&node) {
            None => Liveness::Unknown,
            Some(Liveness::Up) if suspected() => Liveness::Suspect,
            Some(opinion) => *opinion,
        }
    }

    /// The latest incarnation of a member that this node has heard of.
    #[must_use]
    pub fn incarnation(&self, node: NodeId) -> Option<u64> {
        let mut known = self.detector.iter_membership_state();
        known.find(|member| member.id().node == node).map(|member| member.id().incarnation)
    }

    /// Local health: 0 is healthy, 8 is worst.
    #[must_use]
    pub fn local_health(&self) -> u8 {
        self.health.score()
    }

    /// Applies an event. Call [`poll_effect`](Self::poll_effect) afterwards.
    pub fn handle(&mut self, now: Instant, event: SwimEvent) {
        self.notice_lateness(now);
        match event {
            SwimEvent::Members(members) => self.handle_members(now, members),
            SwimEvent::Linked(node) => {
                if self.opinions.get(&node).is_some_and(|opinion| *opinion != Liveness::Up) {
                    self.announce_to(now, node);
                }
            }
            SwimEvent::Datagram { from, bytes } => {
                if let Err(refusal) = self.handle_datagram(now, from, &bytes) {
                    self.effects.push_back(SwimEffect::Refused { from, refusal });
                }
            }
            SwimEvent::LoopLag(lag) => self.handle_loop_lag(now, lag),
            SwimEvent::Stopping => {
                self.is_stopping = true;
                self.run(now, |detector, runtime| detector.leave_cluster(runtime));
            }
        }
        self.configure_detector();
    }

    /// Sends the greetings, reminders and probes that are due, and decides expired suspicions.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.notice_lateness(now);
        while let Some((_, alarm)) = self.alarms.take_due(now) {
            match alarm {
                Alarm::Greet => self.greet(now),
                Alarm::Remind(suspect) => self.remind(now, suspect),
                Alarm::Detector(timer) => self.handle_timer(now, timer),
            }
            self.configure_detector();
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.alarms.next()
    }

    /// The next effect to carry out.
    pub fn poll_effect(&mut self) -> Option<SwimEffect> {
        self.effects.pop_front()
    }

    fn handle_members(&mut self, now: Instant, mut members: BTreeSet<NodeId>) {
        members.remove(&self.identity().node);
        let gone: BTreeSet<NodeId> =
            self.opinions.keys().filter(|node| !members.contains(node)).copied().collect();
        for node in &gone {
            self.opinions.remove(node);
            self.greetings.forget(*node);
        }
        // The detector cannot forget members, but it does not talk to those that are down. So
        // declare removed members down.
        let known = self.detector.iter_members();
        let removed: Vec<_> = known
            .filter(|member| gone.contains(&member.id().node))
            .map(|member| Member::down(*member.id()))
            .collect();
        self.run(now, |detector, runtime| detector.apply_many(removed.into_iter(), false, runtime));
        let is_first = self.alarms.next().is_none();
        let mut is_new = false;
        for node in members {
            if let Entry::Vacant(place) = self.opinions.entry(node) {
                place.insert(Liveness::Unknown);
                self.greetings.wait_for(node);
                is_new = true;
            }
        }
        if is_new {
            self.greet_some(now);
        }
        if is_first {
            self.alarms.set(now, GREET_PERIOD, Alarm::Greet);
        }
    }

    fn handle_datagram(
        &mut self,
        now: Instant,
        from: NodeId,
        bytes: &[u8],
    ) -> Result<(), SwimRefusal> {
        if !self.opinions.contains_key(&from) {
            return Err(SwimRefusal::Stranger);
        }
        let body = datagram::open(bytes)?;
        let mut datagram = Datagram::read(body)?;
        let own = self.identity();
        let header = &datagram.header;
        if header.src.node != from || header.dst.node != own.node {
            return Err(SwimRefusal::Misdirected);
        }
        self.raise_incarnation(now, &datagram);
        let latest = SwimIdentity { node: from, incarnation: self.incarnation(from).unwrap_or(0) };
        if latest.incarnation > header.src.incarnation {
            // The sender uses an old incarnation. The detector would only tell it that it is down,
            // and the sender would return with the next incarnation. If its clock went back by an
            // hour of milliseconds, that would repeat millions of times. Told of its latest known
            // incarnation, the sender exceeds that at once.
            self.run(now, |detector, runtime| detector.announce(latest, runtime));
            return Ok(());
        }
        let own = self.identity();
        if let Some(probe) = &mut self.probe {
            probe.received(&datagram.header);
        }
        let accuses = |member: &Member<SwimIdentity>| {
            *member.id() == own
                && member.state() == State::Suspect
                && member.incarnation() >= self.own_counter
        };
        if self.config.local_health && datagram.news.iter().any(accuses) {
            self.health.worsen();
        }
        // Remove news of unknown nodes, which the detector would probe, and of this node's earlier
        // incarnations.
        let count = datagram.news.len();
        datagram
            .news
            .retain(|member| *member.id() == own || self.opinions.contains_key(&member.id().node));
        let rewritten;
        let body = if datagram.news.len() == count {
            body
        } else {
            rewritten = datagram.write().map_err(|_| SwimRefusal::Nonsense)?;
            &rewritten[..]
        };
        let understood = self.run(now, |detector, runtime| detector.handle_data(body, runtime));
        let src = datagram.header.src;
        if self.suspects().any(|member| *member.id() == src) {
            // The sender is alive and does not know that it is suspected, so tell it. The node that
            // first suspected it may have died since, and no other node decides that suspicion.
            self.alarms.set(now, Duration::ZERO, Alarm::Remind(src));
        }
        if datagram.header.dst.incarnation < own.incarnation && !self.is_stopping {
            // The sender addressed an earlier incarnation of this node, so it has missed the news
            // of the present one. Announce that one, or the sender would take this node's silence
            // for death.
            self.run(now, |detector, runtime| detector.announce(src, runtime));
        }
        if understood { Ok(()) } else { Err(SwimRefusal::Nonsense) }
    }

    fn suspects(&self) -> impl Iterator<Item = &Member<SwimIdentity>> {
        self.detector.iter_members().filter(|member| member.state() == State::Suspect)
    }

    /// Raises this node's incarnation above every one that another node remembers. Otherwise a node
    /// whose clock went back between two starts would be ignored in favour of its earlier
    /// incarnation.
    fn raise_incarnation(&mut self, now: Instant, datagram: &Datagram) {
        let own = self.identity();
        let named = datagram.news.iter().map(|member| *member.id()).chain([datagram.header.dst]);
        let highest = named
            .filter(|identity| identity.node == own.node)
            .map(|identity| identity.incarnation)
            .max()
            .unwrap_or(0);
        if highest > own.incarnation && !self.is_stopping {
            let incarnation = highest.saturating_add(1);
            let identity = SwimIdentity { node: own.node, incarnation };
            self.is_connected = false;
            self.run(now, |detector, runtime| detector.change_identity(identity, runtime));
        }
    }

    fn handle_loop_lag(&mut self, now: Instant, lag: Duration) {
        if self.config.local_health && lag > self.config.probe_rtt {
            self.health.ran_late(now, self.config.probe_period);
        }
    }

    /// An overdue timer shows that this node's loop runs late. Every input checks for one, because
    /// any input may be the first after a pause.
    fn notice_lateness(&mut self, now: Instant) {
        if let Some(due) = self.alarms.next() {
            self.handle_loop_lag(now, now.saturating_since(due));
        }
    }

    fn handle_timer(&mut self, now: Instant, timer: Timer<SwimIdentity>) {
        match &timer {
            Timer::ProbeRandomMember(_) => return self.judge_probe(now, timer),
            Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                // The suspect has refuted in the meantime. The detector would not declare it down,
                // but would still tell it that it is (foca 2.0.0), and the member would believe
                // that.
                let suspect = self.suspects().find(|member| member.id() == member_id);
                if suspect.is_none_or(|member| member.incarnation() != *incarnation) {
                    return;
                }
                let doubts = self.health.was_late_since(now - self.config.probe_period);
                if self.config.local_health && doubts {
                    let again = self.config.suspicion(self.configured.0) * self.configured.1;
                    return self.alarms.set(now, again, Alarm::Detector(timer));
                }
            }
            Timer::SendIndirectProbe { .. }
            | Timer::PeriodicAnnounce(_)
            | Timer::PeriodicAnnounceDown(_)
            | Timer::PeriodicGossip(_)
            | Timer::RemoveDown(_) => {}
        }
        self.run(now, |detector, runtime| detector.handle_timer(timer, runtime));
    }

    /// A probe's period is over. The detector judges the probe, unless this node was late and its
    /// judgement would be unfair.
    fn judge_probe(&mut self, now: Instant, timer: Timer<SwimIdentity>) {
        let ended = self.probe.take();
        if let Some(probe) = ended.as_ref().filter(|probe| !probe.is_answered)
            && self.config.local_health
            && self.health.was_late_since(probe.sent_at)
        {
            let target = self.detector.iter_members().find(|member| *member.id() == probe.target);
            if let Some(counter) = target.map(Member::incarnation) {
                let answer = probe.as_answered(self.identity(), counter).write();
                let answer = answer.expect("a header fits a vector that grows");
                self.run(now, |detector, runtime| detector.handle_data(&answer, runtime));
            }
        }
        self.run(now, |detector, runtime| detector.handle_timer(timer, runtime));
        // Change the health only after the judgement. Otherwise the first miss in a row would give
        // the member extra time.
        if let Some(probe) = ended.filter(|_| self.config.local_health) {
            if probe.is_answered { self.health.improve() } else { self.health.worsen() }
        }
    }

    /// Tells a suspect that it is suspected, and repeats that until it refutes or is declared down.
    fn remind(&mut self, now: Instant, suspect: SwimIdentity) {
        let Some(known) = self.suspects().find(|member| *member.id() == suspect) else { return };
        let header = foca::Header {
            src: self.identity(),
            src_incarnation: self.own_counter,
            dst: suspect,
            // Not the number of the present probe, so that the answer does not end that probe.
            message: Message::Ping(self.probe.as_ref().map_or(0, |p| p.number.wrapping_sub(1))),
        };
        let reminder = Datagram { header, news: vec![known.clone()] }.write();
        let reminder = reminder.expect("one piece of news fits a vector that grows");
        self.effects
            .push_back(SwimEffect::Send { to: suspect.node, bytes: datagram::seal(&reminder) });
        self.alarms.set(now, self.config.probe_period, Alarm::Remind(suspect));
    }

    fn greet(&mut self, now: Instant) {
        if self.is_stopping {
            return;
        }
        for member in self.detector.iter_membership_state() {
            self.greetings.forget(member.id().node);
        }
        let known: BTreeSet<NodeId> =
            self.detector.iter_membership_state().map(|member| member.id().node).collect();
        for node in self.opinions.keys() {
            // If this node knows no live member, greet those that are down too: no other node asks
            // them to come back.
            if !known.contains(node) || !self.is_connected {
                self.greetings.wait_for(*node);
            }
        }
        self.greet_some(now);
        let patience = 2 * self.config.suspicion(self.configured.0) * self.configured.1;
        // The detector reports only deaths of members that it knew alive. Members that were down
        // when it first heard of them are declared down here.
        let dead = self.detector.iter_membership_state().filter(|m| m.state() == State::Down);
        let dead: Vec<NodeId> = dead.map(|member| member.id().node).collect();
        for node in dead {
            if self.opinions.get(&node) == Some(&Liveness::Unknown) {
                self.conclude(node, Liveness::Down);
            }
        }
        let given_up: Vec<NodeId> = self.greetings.given_up(now, patience).collect();
        for node in given_up {
            if !known.contains(&node) {
                self.conclude(node, Liveness::Down);
            }
        }
        self.alarms.set(now, GREET_PERIOD, Alarm::Greet);
    }

    fn greet_some(&mut self, now: Instant) {
        for node in self.greetings.choose(now, &mut self.rng) {
            self.announce_to(now, node);
        }
    }

    /// Greets a node. It may answer with any incarnation.
    fn announce_to(&mut self, now: Instant, node: NodeId) {
        if self.is_stopping {
            return;
        }
        let to = SwimIdentity { node, incarnation: self.incarnation(node).unwrap_or(0) };
        self.run(now, |detector, runtime| detector.announce(to, runtime));
    }

    fn conclude(&mut self, node: NodeId, liveness: Liveness) {
        let mut outdated = self.opinions.get_mut(&node).filter(|known| **known != liveness);
        if planted(PlantedBug::DownStaysDown) {
            outdated = outdated.filter(|known| **known != Liveness::Down);
        }
        if let Some(opinion) = outdated {
            *opinion = liveness;
            self.effects.push_back(match liveness {
                Liveness::Up | Liveness::Suspect => SwimEffect::BecameUp(node),
                Liveness::Down | Liveness::Unknown => SwimEffect::BecameDown(node),
            });
        }
    }

    /// Passes changed periods to the detector.
    fn configure_detector(&mut self) {
        let wanted = (self.opinions.len() + 1, self.health.multiplier());
        if wanted != self.configured {
            self.configured = wanted;
            let config = self.config.for_foca(wanted.0, wanted.1, FRAME_BYTES);
            self.detector.set_config(config).expect("only what may change was changed");
        }
    }

    /// Runs one step of the detector and carries out its requests. Returns whether the step
    /// succeeded.
    fn run(
        &mut self,
        now: Instant,
        step: impl FnOnce(&mut Detector, &mut Runtime) -> Result<(), foca::Error>,
    ) -> bool {
        let outcome = step(&mut self.detector, &mut self.runtime);
        while let Some((to, body)) = self.runtime.to_send() {
            self.send(now, to, &body);
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            if let Timer::ChangeSuspectToDown { member_id, .. } = &timer
                && self.config.local_health
            {
                self.alarms.set(now, Duration::ZERO, Alarm::Remind(*member_id));
            }
            self.alarms.set(now, after, Alarm::Detector(timer));
        }
        while let Some(notification) = self.runtime.to_notify() {
            self.take_notification(notification);
        }
        outcome.is_ok()
    }

    fn send(&mut self, now: Instant, to: SwimIdentity, body: &[u8]) {
        let header = codec::read_header(body).expect("the detector's bytes are of its codec");
        self.own_counter = header.src_incarnation;
        if let Some(probe) = OwnProbe::begun_by(&header, now) {
            self.probe = Some(probe);
        }
        // The detector also remembers removed members and this node's earlier incarnations. Send
        // them nothing.
        if self.opinions.contains_key(&to.node) {
            let bytes = datagram::seal(body);
            self.effects.push_back(SwimEffect::Send { to: to.node, bytes });
        }
    }

    fn take_notification(&mut self, notification: OwnedNotification<SwimIdentity>) {
        match notification {
            OwnedNotification::MemberUp(member) => {
                self.greetings.forget(member.node);
                self.conclude(member.node, Liveness::Up);
            }
            OwnedNotification::MemberDown(member) => self.conclude(member.node, Liveness::Down),
            OwnedNotification::Rename(_, member) => {
                if self.opinions.contains_key(&member.node) {
                    self.effects.push_back(SwimEffect::Returned(member.node));
                }
            }
            OwnedNotification::Active => self.is_connected = true,
            OwnedNotification::Idle | OwnedNotification::Defunct => self.is_connected = false,
            OwnedNotification::Rejoin(_) => {
                self.is_connected = false;
                if self.config.local_health {
                    self.health.worsen();
                }
                self.effects.push_back(SwimEffect::WasCalledDown);
            }
        }
    }
}

impl fmt::Debug for Swim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Swim")
            .field("identity", &self.identity())
            .field("opinions", &self.opinions)
            .field("health", &self.health)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;

//! A node's whole anti-entropy: keeps track of peers, and routes each event.

mod opening;
mod roots;
mod running;
mod sources;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::NodePath;
use dynamo_messages::RepairMessage;
use dynamo_messages::repair::{Answer, Question, StateMessage};
use dynamo_types::{Instant, NodeId, ObjectName, PartitionId, Position};
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::config::{AntiEntropyConfig, LargeLeaves};
use super::counters::AntiEntropyCounters;
use super::event::{
    AntiEntropyEffect, AntiEntropyEvent, CatchUpEffect, PartitionState, Partitions, ReadId,
    StateToken,
};
use super::finding::{Sides, Snapshot};
use super::peers::{Cause, Peers};
use super::session::{Abilities, Opened, Session, SessionEvent, SessionKey};

/// Leaves that all sessions together read or encode as responders, at some 130 KiB each. The
/// initiators of four peers have as many under way at most. Beyond this bound, a leaf is refused,
/// and the next session compares it.
const LEAVES_ANSWERED_MAX: usize = 256;

/// The state machine of a node's anti-entropy:
///
/// - Tell it of the peers, and pass in all events with [`handle`](Self::handle).
/// - Call [`handle_timeout`](Self::handle_timeout) when [`poll_timeout`](Self::poll_timeout) says
///   so.
/// - After each call, carry out every effect from [`poll_effect`](Self::poll_effect), and then every
///   effect from [`poll_catch_up_effect`](Self::poll_catch_up_effect).
#[derive(Debug)]
pub struct AntiEntropy {
    config: AntiEntropyConfig,
    large_leaves: LargeLeaves,
    rng: Xoshiro256PlusPlus,
    peers: Peers,
    /// The peers that fill an incomplete copy if they can.
    preferred_sources: BTreeSet<NodeId>,
    /// What the releases of the connected peers know.
    abilities: BTreeMap<NodeId, Abilities>,
    /// For each cause, at most `sessions_max` as the initiator, and twice as many as the responder.
    sessions: BTreeMap<SessionKey, Session>,
    /// How far each incomplete partition was filled by sessions that broke off. Without this, a link that
    /// breaks often could repeat the start of one leaf for ever.
    filled_until: BTreeMap<PartitionId, Position>,
    /// Reads under way: one for each leaf and record that the sessions read.
    reads: BTreeMap<ReadId, (SessionKey, ReadPurpose)>,
    /// Stores under way: as many as fit the windows of all sessions.
    stores: BTreeMap<StateToken, (SessionKey, StorePurpose)>,
    next_id: u64,
    next_roots_number: u32,
    budget: u8,
    /// Whether a session may wait for room on a peer's lane.
    is_room_short: bool,
    counters: AntiEntropyCounters,
    /// When the next timeout is due, calculated once after each call.
    next_timeout: Option<Instant>,
    /// Drained after each call, so it holds no more than one event causes.
    effects: VecDeque<AntiEntropyEffect>,
    /// Drained like the effects.
    catch_up_effects: VecDeque<CatchUpEffect>,
    /// Taken after each call, like the effects.
    handover_differences: Vec<ObjectName>,
}

/// What a store under way is for.
#[derive(Debug, Clone, Copy)]
enum StorePurpose {
    /// A received record: its place in the message with this number.
    State { number: u32, place: u32 },
    /// A record without the versions that the other side has collected.
    Drop,
}

/// What a read under way is for.
#[derive(Debug)]
enum ReadPurpose {
    Leaf(NodePath),
    Record(ObjectName),
    Page,
}

impl AntiEntropy {
    /// Creates a machine that knows no peer. The seed must differ between nodes, and between any
    /// two starts of a node, because session ids are drawn from it.
    #[must_use]
    pub fn new(config: AntiEntropyConfig, seed: u64) -> Self {
        Self {
            config,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed ^ config.node.0.rotate_left(32)),
            large_leaves: LargeLeaves::default(),
            peers: Peers::default(),
            preferred_sources: BTreeSet::new(),
            abilities: BTreeMap::new(),
            sessions: BTreeMap::new(),
            filled_until: BTreeMap::new(),
            reads: BTreeMap::new(),
            stores: BTreeMap::new(),
            next_id: 0,
            next_roots_number: 0,
            budget: 100,
            is_room_short: false,
            counters: AntiEntropyCounters::default(),
            next_timeout: None,
            effects: VecDeque::new(),
            catch_up_effects: VecDeque::new(),
            handover_differences: Vec::new(),
        }
    }

    /// Changes how later sessions treat large leaves.
    pub fn set_large_leaves(&mut self, large_leaves: LargeLeaves) {
        self.large_leaves = large_leaves;
    }

    /// Takes in an event.
    pub fn handle(&mut self, now: Instant, event: AntiEntropyEvent, partitions: &dyn Partitions) {
        let local = Local { node: self.config.node, now, partitions };
        match event {
            AntiEntropyEvent::SharedWith { node, shared } => self.share(local, node, shared),
            AntiEntropyEvent::PartitionShared { partition, nodes } => {
                self.share_partition(local, partition, &nodes);
            }
            AntiEntropyEvent::PeerConnected { node, shared } => self.connected(local, node, shared),
            AntiEntropyEvent::PeerLost { node } => self.lost(local, node),
            AntiEntropyEvent::Received { from, message } => self.received(local, from, message),
            AntiEntropyEvent::CatchUpReceived { from, session, by_initiator, step } => {
                let key = SessionKey { peer: from, session, is_initiator: !by_initiator };
                self.pass_to_session(local, key, SessionEvent::Step(step));
            }
            AntiEntropyEvent::PageRead { read, records, next } => {
                if let Some((key, ReadPurpose::Page)) = self.reads.remove(&read) {
                    self.pass_to_session(local, key, SessionEvent::Page { records, next });
                }
            }
            AntiEntropyEvent::LeafRead { read, items } => {
                if let Some((key, ReadPurpose::Leaf(leaf))) = self.reads.remove(&read) {
                    self.pass_to_session(local, key, SessionEvent::Leaf { leaf, items });
                }
            }
            AntiEntropyEvent::LeafUnreadable { read } => {
                if let Some((key, ReadPurpose::Leaf(leaf))) = self.reads.remove(&read) {
                    self.pass_to_session(local, key, SessionEvent::LeafUnreadable { leaf });
                }
            }
            AntiEntropyEvent::RecordRead { read, record } => {
                if let Some((key, ReadPurpose::Record(name))) = self.reads.remove(&read) {
                    self.pass_to_session(local, key, SessionEvent::Record { name, record });
                }
            }
            AntiEntropyEvent::RecordUnreadable { read } => {
                if let Some((key, ReadPurpose::Record(name))) = self.reads.remove(&read) {
                    self.pass_to_session(local, key, SessionEvent::RecordUnreadable { name });
                }
            }
            AntiEntropyEvent::StateStored { token, collected } => {
                self.counters.pieces_stored += 1;
                self.stored(local, token, Ok(collected));
            }
            AntiEntropyEvent::StateRefused { token } => {
                self.counters.pieces_refused += 1;
                self.stored(local, token, Err(()));
            }
            AntiEntropyEvent::Reset { partition } => self.reset(local, partition),
            AntiEntropyEvent::RegisterChanged { partition } => {
                self.forget_verified(local, partition)
            }
            AntiEntropyEvent::Exchange { node, partition } => {
                self.peers.set_awaited(node, partition);
                self.peers.set_due(node, partition, now);
            }
            AntiEntropyEvent::Budget(share) => self.budget = share.min(100),
        }
        self.advance(local);
    }

    /// Does everything that is due by now.
    pub fn handle_timeout(&mut self, now: Instant, partitions: &dyn Partitions) {
        let local = Local { node: self.config.node, now, partitions };
        let keys: Vec<SessionKey> = self.sessions.keys().copied().collect();
        for key in keys {
            let session = self.sessions.get_mut(&key);
            if let Some(session) = session
                && session.poll_timeout().is_some_and(|due| due <= now)
            {
                session.handle_timeout(now);
                self.carry_out(local, key);
            }
        }
        let due: Vec<NodeId> = self
            .peers
            .connected()
            .filter(|(_, peer)| peer.next_roots.is_some_and(|due| due <= now))
            .map(|(node, _)| node)
            .collect();
        for node in due {
            self.ask_roots(local, node);
        }
        self.advance(local);
    }

    /// When [`handle_timeout`](Self::handle_timeout) is to be called.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.next_timeout
    }

    /// The next effect to carry out.
    pub fn poll_effect(&mut self) -> Option<AntiEntropyEffect> {
        self.effects.pop_front()
    }

    /// The next effect of a catch-up phase. There are none unless this node or a peer has
    /// [allowed](Self::allow_catch_up) the phase.
    pub fn poll_catch_up_effect(&mut self) -> Option<CatchUpEffect> {
        self.catch_up_effects.pop_front()
    }

    /// Sets whether the sessions that this node opens with a peer catch up, which the peer's release must
    /// know. Losing the peer resets this to false.
    pub fn allow_catch_up(&mut self, node: NodeId, is_allowed: bool) {
        self.abilities.entry(node).or_default().may_catch_up = is_allowed;
    }

    /// Like [`allow_catch_up`](Self::allow_catch_up), for comparing large leaves in parts.
    pub fn allow_splits(&mut self, node: NodeId, is_allowed: bool) {
        self.abilities.entry(node).or_default().may_split = is_allowed;
    }

    /// Whether this read or store belongs to a session with an incomplete copy. It is false after
    /// [`note_full_disk`](Self::note_full_disk), because such a refill repeats for ever.
    #[must_use]
    pub fn is_for_refill(&self, effect: &AntiEntropyEffect) -> bool {
        let session = self.session_of(effect).and_then(|key| self.sessions.get(&key));
        session.is_some_and(|Session { exchange, is_disk_full, .. }| {
            (exchange.is_incomplete_here() || exchange.is_other_incomplete()) && !is_disk_full
        })
    }

    /// Notes that this store is about to be [refused](AntiEntropyEvent::StateRefused) for lack of space.
    pub fn note_full_disk(&mut self, token: StateToken) {
        if let Some(session) =
            self.stores.get(&token).and_then(|(key, _)| self.sessions.get_mut(key))
        {
            session.is_disk_full = true;
        }
    }

    /// Whether a session still waits for the result of this read.
    #[must_use]
    pub fn is_read_awaited(&self, read: ReadId) -> bool {
        self.reads.contains_key(&read)
    }

    /// Reports the reads and stores that the owner delays on purpose, so that their sessions do not time
    /// out on either side. Call it several times within [`patience`](AntiEntropyConfig::patience).
    pub fn keep_alive<'a>(
        &mut self,
        now: Instant,
        delayed: impl Iterator<Item = &'a AntiEntropyEffect>,
        delayed_pages: impl Iterator<Item = ReadId>,
        partitions: &dyn Partitions,
    ) {
        let local = Local { node: self.config.node, now, partitions };
        let of_pages = delayed_pages.filter_map(|read| Some(self.reads.get(&read)?.0));
        let keys: BTreeSet<SessionKey> =
            delayed.filter_map(|effect| self.session_of(effect)).chain(of_pages).collect();
        for key in keys {
            if let Some(session) = self.sessions.get_mut(&key) {
                session.keep_alive(now);
                self.carry_out(local, key);
            }
        }
        self.advance(local);
    }

    /// The session that waits for this read or store.
    fn session_of(&self, effect: &AntiEntropyEffect) -> Option<SessionKey> {
        match effect {
            AntiEntropyEffect::ReadLeaf { read, .. }
            | AntiEntropyEffect::ReadRecord { read, .. } => Some(self.reads.get(read)?.0),
            AntiEntropyEffect::StoreState { token, .. }
            | AntiEntropyEffect::DropVersions { token, .. } => Some(self.stores.get(token)?.0),
            AntiEntropyEffect::Send { .. }
            | AntiEntropyEffect::Exchanged { .. }
            | AntiEntropyEffect::Met { .. }
            | AntiEntropyEffect::LeafAgrees { .. } => None,
        }
    }

    /// The time up to which this node's copy of a partition is verified, give or take the travel
    /// time of a message: whatever any other member held then, this node holds now. `None` until
    /// the copy was verified with every other member, connected or not.
    #[must_use]
    pub fn verified_until(&self, partition: PartitionId) -> Option<Instant> {
        let sharing = self.peers.sharing(partition);
        let verified = |node: &NodeId| self.peers.link(*node, partition)?.verified;
        sharing.iter().map(verified).collect::<Option<Vec<_>>>()?.into_iter().min()
    }

    /// Like [`verified_until`](Self::verified_until), for one other member.
    #[must_use]
    pub fn verified_at(&self, node: NodeId, partition: PartitionId) -> Option<Instant> {
        self.peers.link(node, partition)?.verified
    }

    /// When the last exchange with a member began that failed only because a disk refused records.
    /// This copy holds all that the member held then, except what its own disk refused.
    #[must_use]
    pub fn offered_at(&self, node: NodeId, partition: PartitionId) -> Option<Instant> {
        self.peers.link(node, partition)?.offered
    }

    /// Notes that a write has left neither a copy nor a hint for a member, which may be this node.
    /// The partition counts as uncompared until a later comparison. That is not brought forward:
    /// the member is short of time or of space.
    pub fn note_missed_write(&mut self, now: Instant, member: NodeId, partition: PartitionId) {
        let is_here = member == self.config.node;
        for node in if is_here { self.peers.sharing(partition) } else { Vec::from([member]) } {
            self.peers.set_missed(node, partition, now);
        }
    }

    /// How many partitions this node has not verified with a connected peer since that connection
    /// began, or since a missed write. Either copy of such a partition may lack writes that left no
    /// hint.
    #[must_use]
    pub fn uncompared_partitions(&self) -> usize {
        let links = self.peers.connected().flat_map(|(_, peer)| &peer.links);
        let uncompared = links.filter(|(_, link)| link.is_uncompared || link.missed_at.is_some());
        uncompared.map(|(partition, _)| partition).collect::<BTreeSet<_>>().len()
    }

    /// Whether a session still waits for the result of this read or store. A read that no session
    /// waits for may be skipped. Such a store *must* be skipped: its session may have ended because
    /// the partition's configuration has changed here, or because this node has deleted its copy.
    #[must_use]
    pub fn is_awaited(&self, effect: &AntiEntropyEffect) -> bool {
        match effect {
            AntiEntropyEffect::ReadLeaf { read, .. }
            | AntiEntropyEffect::ReadRecord { read, .. } => self.reads.contains_key(read),
            AntiEntropyEffect::StoreState { token, .. }
            | AntiEntropyEffect::DropVersions { token, .. } => self.stores.contains_key(token),
            AntiEntropyEffect::Send { .. }
            | AntiEntropyEffect::Exchanged { .. }
            | AntiEntropyEffect::Met { .. }
            | AntiEntropyEffect::LeafAgrees { .. } => true,
        }
    }

    /// The time of the oldest comparison with a peer, over the partitions that they share. Partitions
    /// that were not compared since this node's start or their last reconfiguration do not count.
    #[must_use]
    pub fn verified_with(&self, node: NodeId) -> Option<Instant> {
        self.peers.get(node)?.links.values().filter_map(|link| link.verified).min()
    }

    /// Takes the keys in which a former member's complete copy differs from this node's. Call it after each
    /// event and timeout, before the effects are polled.
    pub fn take_handover_differences(&mut self) -> Vec<ObjectName> {
        core::mem::take(&mut self.handover_differences)
    }

    /// Sessions under way, in both roles.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// What the machine has done so far.
    #[must_use]
    pub fn counters(&self) -> AntiEntropyCounters {
        self.counters
    }

    fn share(&mut self, local: Local<'_>, node: NodeId, shared: Vec<PartitionId>) {
        let unshared = self.peers.share(node, shared);
        self.abort(local, unshared);
        self.schedule_recovery(local, node);
    }

    fn share_partition(&mut self, local: Local<'_>, partition: PartitionId, nodes: &[NodeId]) {
        let unshared = self.peers.share_partition(partition, nodes);
        self.abort(local, unshared);
        for node in nodes {
            if local.recovers_from(partition, *node) {
                self.peers.set_refilling(*node, partition);
                self.peers.set_due(*node, partition, local.now);
            }
        }
    }

    fn connected(&mut self, local: Local<'_>, node: NodeId, shared: Vec<PartitionId>) {
        let unshared = self.peers.share(node, shared);
        self.abort(local, unshared);
        // After a start, all peers connect at once, so spread the questions. A link that returns
        // waits only until the peer has noticed it too.
        let returns = self.peers.get(node).is_some_and(|peer| peer.connected_at.is_some());
        let spread = self.config.interval / if returns { 100 } else { 10 };
        let next_roots = local.now + self.random_up_to(spread);
        if let Some(peer) = self.peers.get_mut(node)
            && !peer.is_connected
        {
            peer.is_connected = true;
            peer.connected_at = Some(local.now);
            peer.links.values_mut().for_each(|link| link.is_uncompared = true);
            peer.asked = None;
            peer.next_roots = Some(next_roots);
        }
        self.schedule_recovery(local, node);
    }

    /// Schedules sessions about incomplete partitions at once, because such a copy does not count
    /// in reads.
    fn schedule_recovery(&mut self, local: Local<'_>, node: NodeId) {
        let Some(peer) = self.peers.get(node).filter(|peer| peer.is_connected) else { return };
        let incomplete: Vec<PartitionId> = peer
            .links
            .keys()
            .copied()
            .filter(|partition| local.recovers_from(*partition, node))
            .collect();
        for partition in incomplete {
            self.peers.set_refilling(node, partition);
            self.peers.set_due(node, partition, local.now);
        }
    }

    fn lost(&mut self, local: Local<'_>, node: NodeId) {
        self.abilities.remove(&node);
        self.peers.clear_all_due(node);
        if let Some(peer) = self.peers.get_mut(node) {
            peer.is_connected = false;
            peer.next_roots = None;
            peer.asked = None;
        }
        let with = |key: &&SessionKey| key.peer == node;
        let keys = self.sessions.keys().filter(with).copied().collect();
        self.abort(local, keys);
    }

    fn reset(&mut self, local: Local<'_>, partition: PartitionId) {
        self.forget_verified(local, partition);
        self.filled_until.remove(&partition);
        for node in self.peers.sharing(partition) {
            self.peers.set_due(node, partition, local.now);
        }
    }

    /// Ends all sessions about a partition, and marks it as not verified with any peer.
    fn forget_verified(&mut self, local: Local<'_>, partition: PartitionId) {
        let about = |(_, session): &(&SessionKey, &Session)| session.partition == partition;
        let keys = self.sessions.iter().filter(about).map(|(key, _)| *key).collect();
        self.abort(local, keys);
        for node in self.peers.sharing(partition) {
            self.peers.set_verified(node, partition, None);
            if local.recovers_from(partition, node) {
                self.peers.set_refilling(node, partition);
            }
            if let Some(asked) = self.peers.get_mut(node).and_then(|peer| peer.asked.as_mut()) {
                asked.partitions.retain(|asked| *asked != partition);
            }
        }
    }

    fn received(&mut self, local: Local<'_>, from: NodeId, message: RepairMessage) {
        if !self.peers.get(from).is_some_and(|peer| peer.is_connected) {
            // From a connection that is gone, or from one that this machine has not been told of
            // yet.
            self.counters.messages_ignored += 1;
            return;
        }
        match message {
            RepairMessage::Roots(question) => self.answer_roots(local, from, &question),
            RepairMessage::RootsAnswer(answer) => self.roots_answered(local, from, &answer),
            RepairMessage::Question { session, question } => {
                let key = SessionKey { peer: from, session, is_initiator: false };
                match question {
                    Question::Open(opening) => self.answer_opening(local, key, opening),
                    question => {
                        let is_full = self.leaves_answered() >= LEAVES_ANSWERED_MAX;
                        if let Some(session) = self.sessions.get_mut(&key) {
                            session.set_room(!is_full);
                        }
                        self.pass_to_session(local, key, SessionEvent::Question(question));
                    }
                }
            }
            RepairMessage::Answer { session, answer } => {
                let key = SessionKey { peer: from, session, is_initiator: true };
                if matches!(answer, Answer::Opened { .. }) && !self.sessions.contains_key(&key) {
                    // The peer answered a duplicate of our question, or answered after we had given
                    // up. Abort its session, since nobody will continue it.
                    let state = StateMessage::Aborted;
                    self.send(from, RepairMessage::State { session, by_initiator: true, state });
                }
                if !self.check_responder(local, key, &answer) {
                    return self.abort(local, Vec::from([key]));
                }
                self.pass_to_session(local, key, SessionEvent::Answer(answer));
            }
            RepairMessage::State { session, by_initiator, state } => {
                let key = SessionKey { peer: from, session, is_initiator: !by_initiator };
                self.pass_to_session(local, key, SessionEvent::State(state));
            }
        }
    }

    fn leaves_answered(&self) -> usize {
        self.sessions.values().map(Session::leaves_answered).sum()
    }

    /// Ends every call: resumes and opens sessions as far as there is room, and sets the timer.
    fn advance(&mut self, local: Local<'_>) {
        self.resume_sessions(local);
        for cause in Cause::ALL {
            self.begin_sessions(local, cause);
        }
        let sessions = self.sessions.values().filter_map(Session::poll_timeout);
        let roots = self.peers.connected().filter_map(|(_, peer)| peer.next_roots);
        let with_room = Cause::ALL.into_iter().filter(|cause| self.room_to_open(*cause) > 0);
        let due = with_room.filter_map(|cause| self.peers.next_due(cause));
        self.next_timeout = sessions.chain(roots).chain(due).min();
    }

    fn send(&mut self, to: NodeId, message: RepairMessage) {
        if self.peers.get(to).is_some_and(|peer| peer.is_connected) {
            self.effects.push_back(AntiEntropyEffect::Send { to, message });
        }
    }

    fn random_up_to(&mut self, most: Duration) -> Duration {
        let nanoseconds = u64::try_from(most.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.rng.next_u64() % nanoseconds.max(1))
    }
}

/// This node's time and copies during one call of the machine.
#[derive(Clone, Copy)]
struct Local<'a> {
    node: NodeId,
    now: Instant,
    partitions: &'a dyn Partitions,
}

impl Local<'_> {
    fn is_incomplete(self, partition: PartitionId) -> bool {
        self.partitions.state(partition).is_some_and(|state| state.incomplete)
    }

    /// Whether this node's copy is incomplete, and an exchange with the peer helps to complete it.
    fn recovers_from(self, partition: PartitionId, peer: NodeId) -> bool {
        self.is_incomplete(partition) && !self.sides(partition, peer).any_left()
    }

    fn sides(self, partition: PartitionId, peer: NodeId) -> Sides {
        let has_left = |node| self.partitions.has_left(partition, node);
        Sides { here_left: has_left(self.node), there_left: has_left(peer) }
    }

    fn snapshot(self, partition: PartitionId, state: PartitionState<'_>, peer: NodeId) -> Opened {
        let snapshot = Snapshot {
            partition,
            register: state.register,
            tree: state.tree.clone(),
            clock: (!state.incomplete).then(|| Arc::new(state.clock.clone())),
            losses: state.losses,
            known: self.partitions.known(partition),
            sides: self.sides(partition, peer),
        };
        Opened { snapshot, change_count: self.partitions.change_count() }
    }
}

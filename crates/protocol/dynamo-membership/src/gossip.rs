//! Spreads operators' decisions about members to all nodes.
//!
//! Every second, a node sends the fingerprint of its [`Members`] to one random other node, in a few
//! dozen bytes. If the other node has the same fingerprint, it does not answer. Otherwise both
//! sides exchange what differs:
//!
//! ```text
//!   A                                        B
//!   |------------ digest of all ------------>|   equal: silence
//!   |<---------- summary, one number a node -|
//!   |- entries that B lacks, wanted ids ---->|   B merges
//!   |<------------------ entries wanted -----|   A merges
//! ```
//!
//! A node that learns something new tells a few others at once, so news reaches a hundred nodes in
//! a handful of steps. The message every second only makes up for lost ones. Merging commutes, so
//! the result does not depend on the order, loss or repetition of messages. There are no sessions,
//! and nothing waits for an answer.
//!
//! **Not here:** deciding anything, and storing members. [`GossipEffect::Changed`] says when to
//! store them.

mod encoding;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::{Instant, NodeId};
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::members::{Member, MemberStatus, Members};
use encoding::{EntryDigest, GossipMessage, check_plausible, check_sound, entry_digest};

pub use encoding::{DecodeGossipError, Fingerprint, MEMBERS_KNOWN_MAX, fingerprint};

/// A node may ask to join only while the cluster has had fewer nodes. The rest of
/// [`MEMBERS_KNOWN_MAX`] is for nodes that ask at different members at the same time.
pub const MEMBERS_JOINED_MAX: usize = 4000;

/// Settings of the gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipConfig {
    /// The node that runs this machine.
    pub own: NodeId,
    /// How often this node sends its fingerprint to one random other node.
    pub period: Duration,
    /// How many nodes are told at once when something has changed.
    pub fanout: usize,
}

impl GossipConfig {
    /// The default settings: one node every second, and three at once after a change.
    #[must_use]
    pub fn new(own: NodeId) -> Self {
        Self { own, period: Duration::from_secs(1), fanout: 3 }
    }
}

/// The input of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipEvent {
    /// An operator has decided something at this node, or the node has learned of members in
    /// another way. The members are merged.
    Decided(Members),
    /// There is a new link to this node, which may be unknown here. Both sides exchange at once what
    /// they missed.
    Connected(NodeId),
    /// Bytes from a peer that the transport has identified.
    Received {
        /// The sender, as the transport identified it.
        from: NodeId,
        /// The bytes of the sender's [`GossipEffect::Send`], unchanged.
        bytes: Bytes,
    },
}

/// What the owner of the machine must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipEffect {
    /// Send a message. It may be lost.
    Send {
        /// The node that should get the bytes as [`GossipEvent::Received`].
        to: NodeId,
        /// The message, below 4 MiB.
        bytes: Bytes,
    },
    /// [`Gossip::members`] has changed: store it.
    Changed,
    /// A message or decision was refused, and nothing has changed. Only a message with too many
    /// nodes still updates the known ones.
    Refused {
        /// The sender of the message; this node if it was a decision.
        from: NodeId,
        /// Why the message could not be read.
        error: DecodeGossipError,
    },
}

/// The gossip of one node.
///
/// - Pass decisions and messages to [`handle`](Self::handle).
/// - Call [`handle_timeout`](Self::handle_timeout) when [`poll_timeout`](Self::poll_timeout) says
///   so.
/// - After each call, carry out every effect from [`poll_effect`](Self::poll_effect).
#[derive(Debug)]
pub struct Gossip {
    config: GossipConfig,
    members: Members,
    fingerprint: Fingerprint,
    rng: Xoshiro256PlusPlus,
    next: Instant,
    /// Drained after each call, so it holds no more than one event causes.
    effects: VecDeque<GossipEffect>,
}

impl Gossip {
    /// Creates a machine that knows these members. It first sends within one period, at a time that
    /// the seed decides, so that nodes that start together do not send in step.
    #[must_use]
    pub fn new(now: Instant, config: GossipConfig, members: Members, seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let period = u64::try_from(config.period.as_nanos()).unwrap_or(u64::MAX).max(1);
        let next = now + Duration::from_nanos(rng.next_u64() % period);
        let fingerprint = fingerprint(&members);
        Self { config, members, fingerprint, rng, next, effects: VecDeque::new() }
    }

    /// The members, as this node knows them.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The digest of the members: nodes with equal ones agree.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// A message that every node answers with a summary of its members: a digest that matches none.
    #[must_use]
    pub fn question() -> Bytes {
        GossipMessage::Digest(Fingerprint::default()).encode()
    }

    /// Whether the sender of a message knows the same members as this node. `None` if the message does
    /// not tell, like a [`question`](Self::question).
    #[must_use]
    pub fn shows_same_members(&self, bytes: &[u8]) -> Option<bool> {
        match GossipMessage::decode(bytes).ok()? {
            GossipMessage::Digest(theirs) => {
                (theirs != Fingerprint::default()).then_some(theirs == self.fingerprint)
            }
            GossipMessage::Summary(theirs) => Some(theirs == self.summary()),
            GossipMessage::Entries { .. } => None,
        }
    }

    fn summary(&self) -> Vec<(NodeId, EntryDigest)> {
        self.members.iter().map(|(node, member)| (node, entry_digest(node, member))).collect()
    }

    /// Takes in an event.
    pub fn handle(&mut self, _now: Instant, event: GossipEvent) {
        match event {
            GossipEvent::Decided(members) => {
                // Refuse here what other nodes would refuse.
                let entries: Vec<_> = members.iter().map(|(n, m)| (n, m.clone())).collect();
                let sound = members.iter().try_for_each(|(_, m)| check_sound(&m.details));
                match sound.and_then(|()| check_plausible(&entries, &self.members)) {
                    Ok(()) if self.members.merge(&members) => self.members_changed(None),
                    Ok(()) => {}
                    Err(error) => {
                        let from = self.config.own;
                        self.effects.push_back(GossipEffect::Refused { from, error });
                    }
                }
            }
            // Once the first members have left, a new node and a member know nothing of each other
            // (history 110).
            GossipEvent::Connected(node) => {
                self.send(node, &GossipMessage::Digest(self.fingerprint));
            }
            GossipEvent::Received { from, bytes } => {
                if let Err(error) = self.handle_message(from, &bytes) {
                    self.effects.push_back(GossipEffect::Refused { from, error });
                }
            }
        }
    }

    /// Answers a message like [`GossipEvent::Received`], but merges nothing. Returns the entries that
    /// the sender knows better than this node, or `None` if the message does not tell yet.
    ///
    /// To merge them later, pass their [bytes](Members::encode) as a message of the same sender.
    pub fn answer_without_merging(&mut self, from: NodeId, bytes: &[u8]) -> Option<Members> {
        let refused = |error| GossipEffect::Refused { from, error };
        let decoded = GossipMessage::decode(bytes);
        let mut news = Members::new();
        match decoded.map_err(|error| self.effects.push_back(refused(error))).ok()? {
            GossipMessage::Digest(theirs) => {
                self.answer_digest(from, theirs);
                (theirs == self.fingerprint).then_some(news)
            }
            GossipMessage::Summary(theirs) => (!self.answer_summary(from, theirs)).then_some(news),
            GossipMessage::Entries { entries, wanted } => {
                self.send_entries(from, wanted);
                for (node, member) in &entries {
                    if self.members.get(*node).is_none_or(|known| known.clone().merge(member)) {
                        news.merge_member(*node, member);
                    }
                }
                Some(news)
            }
        }
    }

    /// Does everything that is due by now.
    pub fn handle_timeout(&mut self, now: Instant) {
        if now >= self.next {
            self.next = now + self.config.period;
            self.send_digests(1, None);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is to be called.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        Some(self.next)
    }

    /// The next effect to carry out.
    pub fn poll_effect(&mut self) -> Option<GossipEffect> {
        self.effects.pop_front()
    }

    fn handle_message(&mut self, from: NodeId, bytes: &[u8]) -> Result<(), DecodeGossipError> {
        match GossipMessage::decode(bytes)? {
            GossipMessage::Digest(theirs) => self.answer_digest(from, theirs),
            GossipMessage::Summary(theirs) => _ = self.answer_summary(from, theirs),
            GossipMessage::Entries { mut entries, wanted } => {
                // A removed node may learn about the members, but has no say in them (history 91).
                let status = self.members.get(from).map(|member| member.status);
                if status == Some(MemberStatus::Removed) {
                    entries.clear();
                }
                let checked = check_plausible(&entries, &self.members)
                    .and_then(|()| self.check_room(from, &entries));
                match checked {
                    // Otherwise no removal would spread between two full lists that differ.
                    Err(DecodeGossipError::TooMany(_)) => {
                        entries.retain(|(node, _)| self.members.get(*node).is_some());
                    }
                    other => other?,
                }
                let mut is_new = false;
                for (node, member) in &entries {
                    is_new |= self.members.merge_member(*node, member);
                }
                self.send_entries(from, wanted);
                if is_new {
                    self.members_changed(Some(from));
                }
                return checked;
            }
        }
        Ok(())
    }

    /// Refuses a node that asks to join a cluster which has had too many.
    fn check_room(
        &self,
        from: NodeId,
        entries: &[(NodeId, Member)],
    ) -> Result<(), DecodeGossipError> {
        let asks_to_join = self.members.get(from).is_none()
            && entries.iter().any(|(node, it)| *node == from && it.status == MemberStatus::Joining);
        let count = self.members.iter().count();
        if asks_to_join && count >= MEMBERS_JOINED_MAX {
            return Err(DecodeGossipError::TooMany(count + 1));
        }
        Ok(())
    }

    fn answer_digest(&mut self, from: NodeId, theirs: Fingerprint) {
        if theirs != self.fingerprint {
            self.send(from, &GossipMessage::Summary(self.summary()));
        }
    }

    fn send_entries(&mut self, to: NodeId, wanted: Vec<NodeId>) {
        let entries: Vec<(NodeId, Member)> = wanted
            .into_iter()
            .filter_map(|node| Some((node, self.members.get(node)?.clone())))
            .collect();
        if !entries.is_empty() {
            self.send(to, &GossipMessage::Entries { entries, wanted: Vec::new() });
        }
    }

    /// Sends entries that the other node lacks or has differently, and asks for those that it has
    /// and this node lacks or has differently. Returns whether it has asked for any.
    fn answer_summary(&mut self, from: NodeId, theirs: Vec<(NodeId, [u8; 8])>) -> bool {
        let theirs: BTreeMap<NodeId, [u8; 8]> = theirs.into_iter().collect();
        let differs =
            |node: NodeId, member: &Member| theirs.get(&node) != Some(&entry_digest(node, member));
        let entries: Vec<(NodeId, Member)> = self
            .members
            .iter()
            .filter(|(node, member)| differs(*node, member))
            .map(|(node, member)| (node, member.clone()))
            .collect();
        let wanted: Vec<NodeId> = theirs
            .keys()
            .filter(|node| self.members.get(**node).is_none_or(|known| differs(**node, known)))
            .copied()
            .collect();
        let asks = !wanted.is_empty();
        if asks || !entries.is_empty() {
            self.send(from, &GossipMessage::Entries { entries, wanted });
        }
        asks
    }

    fn members_changed(&mut self, from: Option<NodeId>) {
        self.fingerprint = fingerprint(&self.members);
        self.effects.push_back(GossipEffect::Changed);
        self.send_digests(self.config.fanout, from);
    }

    /// Sends the digest to `count` random other nodes, but not to the source of the news.
    fn send_digests(&mut self, count: usize, except: Option<NodeId>) {
        let own = self.config.own;
        let others = self.members.iter().filter(|(node, member)| {
            *node != own && Some(*node) != except && member.status != MemberStatus::Removed
        });
        let mut others: Vec<(u64, NodeId)> =
            others.map(|(node, _)| (self.rng.next_u64(), node)).collect();
        others.sort_unstable();
        others.truncate(count);
        for (_, node) in others {
            self.send(node, &GossipMessage::Digest(self.fingerprint));
        }
    }

    fn send(&mut self, to: NodeId, message: &GossipMessage) {
        self.effects.push_back(GossipEffect::Send { to, bytes: message.encode() });
    }
}

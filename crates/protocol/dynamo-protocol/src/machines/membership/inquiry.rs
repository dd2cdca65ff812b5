//! An **inquiry**: a node that may have missed a removal asks who the members are before it believes
//! any of them (protocol rule 14, history 111).
//!
//! A removed node may never learn of its removal, and then behaves like a member. Only a third node can
//! tell. So an inquiry begins with a process's first link, and with each link that opens while the node
//! reaches no majority of the members. Until it ends, the node keeps each new peer's news about the
//! members apart, and holds that peer's other messages back:
//!
//! | [`Claim`] of a message | it waits |
//! |---|---|
//! | data | never |
//! | testimony | only at the start: for a grace, or to the end if the node seems to be out of date |
//! | decision | to the end |
//!
//! The inquiry ends when every member has shown its members, or when the others have had time to dial
//! this node. A node that has lost its database, and a new node with seeds, always wait for that time:
//! all members that they know may be removed ones. A new node also waits for half of the members, however
//! long that takes: they do not know it, so their silence shows nothing.
//!
//! The node then merges the news of the least accused peers first. When the turn of a removed peer comes,
//! the node knows of that removal, and ignores the peer's news.

use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use dynamo_membership::{MemberStatus, Members};
use dynamo_messages::{Envelope, Failure, Needs, OperationId, PeerMessage};
use dynamo_types::{Instant, NodeId};

use super::{Membership, MembershipState};
use crate::config::Recovered;
use crate::effect::Effect;

/// A node dials all members that it knows at once, so the running ones connect within this time.
const GRACE: Duration = Duration::from_millis(500);

/// Messages held for one peer. It gets no answers meanwhile, so it sends little more than its
/// greeting and its repeated questions. Further messages count as lost.
const HELD_MAX: usize = 1024;

/// A request for a vote may carry megabytes, so it is held only among this many first messages.
const HELD_VOTES_MAX: usize = 32;

/// The refusal of a forwarded write that rests on the word of an unconfirmed peer. The sender tries its
/// next coordinator.
pub(crate) const UNCONFIRMED: Failure = Failure::NotEnoughReplicas { reached: 0, needed: 1 };

#[derive(Debug)]
pub(super) struct Inquiries {
    open: Option<Inquiry>,
    /// See [`NodeOptions::dial_time`](crate::NodeOptions::dial_time).
    dial_time: Duration,
    /// Whether no inquiry of this process has ended with a peer's answer yet.
    is_first: bool,
    /// Whether the first inquiry takes all of that time, even if every known member has answered.
    awaits_dials: bool,
    /// Whether the genesis does not name this node, and it knows no more than the genesis.
    is_new: bool,
    /// Whether the shell looks for members at addresses beyond the genesis.
    has_seeds: bool,
    /// Whether an inquiry has lasted for the whole grace.
    has_given_grace: bool,
    /// When each link opened. The shell bounds the links.
    linked_at: BTreeMap<NodeId, Instant>,
}

#[derive(Debug)]
struct Inquiry {
    began: Instant,
    /// The nodes whose links have opened since then. The shell bounds the links.
    peers: BTreeMap<NodeId, Peer>,
    holds_testimony: bool,
    /// Whether some peer knows more about the members than this node.
    has_news: bool,
    /// The members whose word the inquiry waits for, by the news so far.
    awaited: BTreeSet<NodeId>,
    /// Whether this node is joining, by the same news.
    is_joining: bool,
    has_all_answers: bool,
    /// Whether this node is new and joining, and most members have not connected.
    lacks_witnesses: bool,
}

#[derive(Debug, Default)]
struct Peer {
    /// What it knows about the members beyond this node. `None` until it has shown that.
    news: Option<Members>,
    held: Vec<Envelope>,
}

/// What the node may now take in, in this order.
#[derive(Debug, Default)]
pub(crate) struct Released {
    pub(crate) news: Vec<(NodeId, Members)>,
    pub(crate) messages: Vec<(NodeId, Envelope)>,
    /// Whether time has passed since the inquiry began.
    pub(crate) is_late: bool,
}

/// What becomes of a message during an inquiry.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is looked at once and never kept")]
pub(crate) enum Screened {
    Passed(Envelope),
    /// The message waits, or counts as lost.
    Withheld,
    /// The message forwards this operation, whose sender should try another coordinator.
    Refused(OperationId),
}

/// How far a message asks its receiver to rely on the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// It brings or asks for records, which even a removed node may offer.
    Data,
    /// The receiver would count it: as a clock, a check of its disk, a vote or a briefing.
    Testimony,
    /// The receiver would keep it, and pass it on to all members.
    Decision,
}

impl Claim {
    fn of(message: &PeerMessage) -> Self {
        match message {
            PeerMessage::Write(_)
            | PeerMessage::Patch { .. }
            | PeerMessage::Read(_)
            | PeerMessage::ReadSince { .. }
            | PeerMessage::Scan(_)
            | PeerMessage::ScanBucket(_)
            | PeerMessage::ScanBucketWithValues(_)
            | PeerMessage::ScanRange(_)
            | PeerMessage::ScanRangeCompact(_)
            | PeerMessage::ScanIndex(_)
            | PeerMessage::AskLog { .. }
            | PeerMessage::AskLogEnds
            | PeerMessage::WatchLogs { .. }
            | PeerMessage::AskCensus { .. } => Self::Data,
            // A starting node refuses these at once, so that the sender can try another coordinator.
            _ if message.forwarded().is_some() => Self::Data,
            // Without entries, it only asks whether a piece of a large message has arrived.
            PeerMessage::Buckets { entries, .. } if entries.is_empty() => Self::Data,
            PeerMessage::Buckets { .. }
            | PeerMessage::RemovalsForgotten { .. }
            | PeerMessage::Revocations { .. }
            | PeerMessage::WantedLayout { .. }
            | PeerMessage::Registers { .. }
            | PeerMessage::RegisterRequest { .. }
            | PeerMessage::RegisterAnswer { .. }
            | PeerMessage::FormatInUse { .. } => Self::Decision,
            _ => Self::Testimony,
        }
    }
}

impl Inquiries {
    pub(super) fn new(recovered: &Recovered, is_new: bool) -> Self {
        Self {
            open: None,
            dial_time: Duration::ZERO,
            is_first: true,
            awaits_dials: recovered.incomplete && recovered.meta.is_empty(),
            is_new,
            has_seeds: false,
            has_given_grace: false,
            linked_at: BTreeMap::new(),
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let inquiry = self.open.as_ref()?;
        let ends_with_grace = inquiry.holds_testimony && !self.is_outdated(inquiry);
        Some(inquiry.began + if ends_with_grace { GRACE } else { self.duration(inquiry)? })
    }

    /// How long an inquiry lasts, unless further answers arrive. `None` if only those can end it.
    fn duration(&self, inquiry: &Inquiry) -> Option<Duration> {
        let duration = match (inquiry.has_all_answers, self.awaits_dials) {
            (true, false) => Duration::ZERO,
            (true, true) => self.dial_time,
            (false, _) => self.dial_time.max(GRACE),
        };
        (!inquiry.lacks_witnesses).then_some(duration)
    }

    /// Whether the node has reason to think that it is out of date.
    fn is_outdated(&self, inquiry: &Inquiry) -> bool {
        inquiry.has_news || inquiry.lacks_witnesses || self.awaits_dials
    }
}

impl MembershipState {
    pub(crate) fn set_dial_time(&mut self, time: Duration) {
        self.inquiries.dial_time = time;
    }

    /// The shell asks seeds, which may lead to members that the genesis does not name.
    pub(crate) fn note_seeds(&mut self) {
        self.inquiries.has_seeds = true;
        self.inquiries.awaits_dials |= self.inquiries.is_new;
    }

    /// Whether this node knows no other node, although its seeds suggest that the cluster has grown.
    pub(crate) fn expects_unknown_members(&self) -> bool {
        self.inquiries.has_seeds && self.members().iter().all(|(node, _)| node == self.here)
    }

    /// Whether this new node has met too few members to rely on those.
    pub(super) fn lacks_witnesses(&self) -> bool {
        self.inquiries.open.as_ref().is_some_and(|inquiry| inquiry.lacks_witnesses)
    }

    /// Whether an inquiry has yet to show that this peer is no removed node.
    pub(crate) fn is_unconfirmed(&self, node: NodeId) -> bool {
        self.inquiries.open.as_ref().is_some_and(|inquiry| inquiry.peers.contains_key(&node))
    }

    /// Whether an inquiry holds back the testimony of this peer.
    pub(crate) fn holds_testimony_of(&self, node: NodeId) -> bool {
        self.is_unconfirmed(node)
            && self.inquiries.open.as_ref().is_some_and(|it| it.holds_testimony)
    }

    /// Whether an inquiry waits for this node, which the news of a peer may name as a member.
    pub(super) fn is_awaited(&self, node: NodeId) -> bool {
        self.inquiries.open.as_ref().is_some_and(|inquiry| inquiry.awaited.contains(&node))
    }

    /// Whether the first inquiry of this process is under way.
    pub(crate) fn is_in_first_inquiry(&self) -> bool {
        self.inquiries.is_first && self.inquiries.open.is_some()
    }

    /// Whether an inquiry has shown that this node's members are out of date, and has not ended yet.
    pub(crate) fn awaits_members(&self) -> bool {
        self.inquiries.open.as_ref().is_some_and(|inquiry| inquiry.has_news)
    }

    /// The members that have connected so lately that they may still be starting: an inquiry takes the
    /// dial time, and the rest of a start less than half of that.
    pub(crate) fn may_be_starting(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let Inquiries { linked_at, dial_time, .. } = &self.inquiries;
        let young = linked_at.iter().filter(move |(_, at)| now < **at + *dial_time * 3 / 2);
        young.map(|(node, _)| *node).filter(|node| self.is_member(*node) && !self.is_removed(*node))
    }

    /// Whether an inquiry has already waited half a second for the members without a link.
    pub(crate) fn has_given_grace(&self) -> bool {
        self.inquiries.has_given_grace
    }
}

impl Membership<'_> {
    /// A link has opened. Call this before the node counts as connected.
    pub(crate) fn inquire(&mut self, node: NodeId) {
        self.state.inquiries.linked_at.insert(node, self.base.now.monotonic);
        let inquiries = &self.state.inquiries;
        let is_in_doubt = inquiries.open.is_some() || inquiries.is_first || self.lacks_majority();
        if !is_in_doubt || self.state.is_removed(node) {
            return;
        }
        let is_first_link = inquiries.open.is_none();
        let inquiry = self.state.inquiries.open.get_or_insert(Inquiry {
            began: self.base.now.monotonic,
            peers: BTreeMap::new(),
            holds_testimony: self.base.is_starting,
            has_news: false,
            awaited: BTreeSet::new(),
            is_joining: false,
            has_all_answers: false,
            lacks_witnesses: false,
        });
        inquiry.peers.entry(node).or_default().held.clear();
        if is_first_link {
            self.choose_awaited();
        }
        self.count_answers();
    }

    /// Whether this node reaches no majority of the members. It may then have missed a removal.
    fn lacks_majority(&self) -> bool {
        let (reached, absent): (Vec<_>, Vec<_>) =
            voters(self.state.members()).partition(|node| self.base.is_reachable(*node));
        absent.len() >= reached.len()
    }

    /// A link has closed. What the peer has said about the members still counts.
    pub(crate) fn drop_held(&mut self, node: NodeId) {
        self.state.inquiries.linked_at.remove(&node);
        let Some(inquiry) = &mut self.state.inquiries.open else { return };
        inquiry.peers.entry(node).and_modify(|peer| peer.held.clear());
    }

    /// Decides whether a message has to wait for the inquiry.
    pub(crate) fn screen(&mut self, from: NodeId, envelope: Envelope) -> Screened {
        let format = self.state.format();
        let Some(inquiry) = &mut self.state.inquiries.open else {
            return Screened::Passed(envelope);
        };
        let Some(peer) = inquiry.peers.get_mut(&from) else { return Screened::Passed(envelope) };
        let message = &envelope.message;
        let raises_format = matches!(message.needs(), Needs::Cluster(needed) if needed > format);
        let held_max = match Claim::of(message) {
            _ if matches!(message, PeerMessage::Gossip { .. }) => {
                return Screened::Passed(envelope);
            }
            Claim::Decision => HELD_MAX,
            // Nothing undoes a raise. These messages may be large, and their senders try again.
            Claim::Data | Claim::Testimony if raises_format => match message.forwarded() {
                Some((operation, _)) => return Screened::Refused(operation),
                None => 0,
            },
            Claim::Testimony if inquiry.holds_testimony => {
                if matches!(message, PeerMessage::Vote(_)) { HELD_VOTES_MAX } else { HELD_MAX }
            }
            Claim::Data | Claim::Testimony => return Screened::Passed(envelope),
        };
        if peer.held.len() < held_max {
            peer.held.push(envelope);
        } else {
            self.base.counters.messages_refused += 1;
        }
        Screened::Withheld
    }

    /// Answers the gossip of an unconfirmed peer, and keeps its news apart.
    pub(super) fn note_answer(&mut self, from: NodeId, bytes: &[u8]) {
        let Some(news) = self.state.gossip.answer_without_merging(from, bytes) else { return };
        let Some(inquiry) = &mut self.state.inquiries.open else { return };
        if news.iter().next().is_some() {
            inquiry.has_news = true;
            inquiry.holds_testimony |= self.base.is_starting;
        }
        // Most peers tell the same, and a merge of hundreds of lists for each would take seconds.
        // The same news from a peer that is not awaited may have been ignored.
        let has_told = |node| inquiry.peers.get(node)?.news.as_ref().filter(|told| **told == news);
        let is_told = inquiry.awaited.iter().find_map(has_told).is_some();
        let kept = inquiry.peers.entry(from).or_default().news.get_or_insert_default();
        if kept.merge(&news) && !is_told {
            self.choose_awaited();
        }
        self.count_answers();
    }

    /// Works out the members that the node will know after the inquiry. The shell dials those that are
    /// new to it, because they may not know this node.
    fn choose_awaited(&mut self) {
        let Some(inquiry) = &mut self.state.inquiries.open else { return };
        let known = self.state.gossip.members();
        let mut members = Cow::Borrowed(known);
        for (node, news) in inquiry.news_by_credit() {
            if members.get(node).is_none_or(|peer| peer.status != MemberStatus::Removed) {
                members.to_mut().merge(news);
            }
        }
        let awaited: BTreeSet<NodeId> = voters(&members).collect();
        for &node in awaited.difference(&inquiry.awaited).filter(|node| known.get(**node).is_none())
        {
            let member = members.get(node).expect("a voter is a member").clone();
            self.base.emit(Effect::MemberChanged { node, member });
        }
        inquiry.is_joining =
            members.get(self.base.here).map(|own| own.status) == Some(MemberStatus::Joining);
        inquiry.awaited = awaited;
    }

    /// Checks whether all new peers have answered, and all awaited members have connected.
    fn count_answers(&mut self) {
        let Some(inquiry) = &mut self.state.inquiries.open else { return };
        let is_met =
            |node: &&NodeId| inquiry.peers.contains_key(node) || self.base.is_reachable(**node);
        let met = inquiry.awaited.iter().filter(is_met).count();
        let absent = inquiry.awaited.len() - met;
        inquiry.has_all_answers =
            absent == 0 && inquiry.peers.values().all(|peer| peer.news.is_some());
        inquiry.lacks_witnesses = self.state.inquiries.is_new && inquiry.is_joining && absent > met;
    }

    /// Ends the inquiry or its wait for testimony, if that is due.
    pub(crate) fn review_inquiry(&mut self) -> Option<Released> {
        let inquiries = &mut self.state.inquiries;
        let inquiry = inquiries.open.as_ref()?;
        let waited = self.base.now.monotonic.saturating_since(inquiry.began);
        let is_over = inquiries.duration(inquiry).is_some_and(|duration| waited >= duration);
        let is_grace_over = waited >= GRACE && !inquiries.is_outdated(inquiry);
        let frees_testimony = inquiry.holds_testimony && (is_grace_over || !self.base.is_starting);
        if !is_over && !frees_testimony {
            return None;
        }
        inquiries.has_given_grace |= waited >= GRACE;
        let mut released = Released { is_late: !waited.is_zero(), ..Released::default() };
        let inquiry = inquiries.open.as_mut()?;
        inquiry.holds_testimony = false;
        for (node, peer) in &mut inquiry.peers {
            let is_free = |it: &mut Envelope| is_over || Claim::of(&it.message) != Claim::Decision;
            released.messages.extend(peer.held.extract_if(.., is_free).map(|it| (*node, it)));
        }
        if is_over {
            let news = inquiry.news_by_credit().into_iter();
            released.news = news.map(|(node, news)| (node, news.clone())).collect();
            if inquiry.peers.values().any(|peer| peer.news.is_some()) {
                (inquiries.is_first, inquiries.is_new) = (false, false);
                inquiries.awaits_dials = false;
            }
            inquiries.open = None;
        }
        Some(released)
    }
}

impl Inquiry {
    /// The peers that have news, beginning with those that the fewest others call removed. Two peers
    /// accuse each other only if operators have removed each at the other. The one with more news then wins.
    fn news_by_credit(&self) -> Vec<(NodeId, &Members)> {
        let all = self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.news.as_ref()?)));
        let all: Vec<_> = all.filter(|(_, news)| news.iter().next().is_some()).collect();
        let accusers = |node| {
            let statuses = all.iter().filter_map(|(_, news)| Some(news.get(node)?.status));
            statuses.filter(|status| *status == MemberStatus::Removed).count()
        };
        let mut ranked = all.clone();
        ranked.sort_by_cached_key(|(node, news)| (accusers(*node), Reverse(news.iter().count())));
        ranked
    }
}

/// The members whose word an inquiry waits for. A joining node may have vanished.
fn voters(members: &Members) -> impl Iterator<Item = NodeId> {
    let counts = |status| matches!(status, MemberStatus::Active | MemberStatus::Leaving);
    members.iter().filter(move |(_, member)| counts(member.status)).map(|(node, _)| node)
}

//! The start of a process: the node asks its peers before it acts on its own state (protocol rule 11).
//!
//! The disk may be old or empty, and the cluster has gone on meanwhile. So clients' requests wait until
//! the other members have [briefed](briefing) this node. The wait ends at the first of these:
//!
//! 1. Every other member has briefed the node.
//! 2. A majority has, and no further member has connected during a short grace.
//! 3. The longest wait is over. The node then serves as if it were cut off.
//! 4. The node learns that it was removed.
//!
//! A briefing cannot end while the first inquiry about the members holds its messages back. The longest
//! wait then ends after that inquiry.
//!
//! The waits count ticks and not time, so that a paused process does not take its pause for the
//! silence of its peers. A long pause costs a process its links, so the start then begins again.
//! The node does not wait once more for members that it has tried in vain: they get only the time
//! to dial again.

mod briefing;
mod held;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{PeerMessage, Reply, Request};
use dynamo_replica::Registers;
use dynamo_types::{Instant, NodeId};

use crate::event::ClientId;
use crate::machines::base::Base;
use crate::machines::base::replies::OVERLOADED;
use crate::machines::buckets::BucketsState;
use crate::machines::membership::MembershipState;
use briefing::Briefing;
use held::Held;

pub(crate) use briefing::Comparison;

const TICK: Duration = Duration::from_millis(100);

/// How long the node waits for the remaining members after a majority has briefed it. All members are
/// dialled at once, so a running one connects within a few round trips of the others.
const GRACE_TICKS: u32 = 5;

/// After a pause, the grace for members that were tried in vain begins at this tick, and so ends after
/// 1.3 seconds. A member that has returned may need 1.2 seconds to dial again.
const REDIAL_TICKS: u32 = 7;

/// The longest wait. It covers two lost packets of a handshake, and the first question to the seeds.
const WAIT_TICKS_MAX: u32 = 30;

/// A question or its answer may get lost, so open questions are repeated this often.
const REPEAT_TICKS: u32 = 5;

/// A timer that is this late shows a pause in which the peers may have given up their links. They do
/// so after three seconds of silence. Up to one second of it may precede the pause, and a tenth of a
/// second of the pause may precede the timer.
const LONG_PAUSE: Duration = Duration::from_millis(1_900);

/// A timer that is this late shows a pause in which native clients may have sent their writes to another
/// node. They do so after half a second, and a tenth of a second of the pause may precede the timer.
const SHORT_PAUSE: Duration = Duration::from_millis(300);

/// How long the node may need to read the requests that have queued up, including retransmitted ones.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct StartState {
    /// `None` once the start has ended.
    next_tick: Option<Instant>,
    ticks: u32,
    /// The tick at which a majority had briefed this node.
    majority_since: Option<u32>,
    /// The briefings under way, at most one for each connected member.
    briefings: BTreeMap<NodeId, Briefing>,
    briefed_by: BTreeSet<NodeId>,
    /// They count as requests under way, so `NodeConfig::requests_max` bounds them.
    held: Vec<Held>,
    /// The due time of the timer that showed the last long pause.
    paused_at: Option<Instant>,
    /// For how many ticks before that pause the node had tried each member that had no link. A member
    /// leaves this table when it connects.
    tried_in_vain: BTreeMap<NodeId, u32>,
    /// Whether the start has ended after at least one whole briefing.
    was_briefed: bool,
}

pub(crate) struct Start<'a> {
    pub(crate) state: &'a mut StartState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) buckets: &'a BucketsState,
}

impl StartState {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            next_tick: Some(now + TICK),
            ticks: 0,
            majority_since: None,
            briefings: BTreeMap::new(),
            briefed_by: BTreeSet::new(),
            held: Vec::new(),
            paused_at: None,
            tried_in_vain: BTreeMap::new(),
            was_briefed: false,
        }
    }

    pub(crate) fn was_briefed(&self) -> bool {
        self.was_briefed
    }

    pub(crate) fn holds_requests(&self) -> bool {
        !self.held.is_empty()
    }

    /// The next tick. A held request is refused at a tick, so that no timer has to search them all.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.next_tick
    }

    /// Until the first tick after a pause, the node reads what has queued up meanwhile. No such message
    /// briefs it.
    fn is_reading_backlog(&self) -> bool {
        self.paused_at.is_some() && self.ticks == 0
    }

    pub(crate) fn peer_lost(&mut self, node: NodeId) {
        self.briefings.remove(&node);
    }
}

impl Start<'_> {
    /// Detects a pause from a regular timer that was due at `due`, and begins the start again if the pause
    /// was long. Call this before any event is handled.
    pub(crate) fn notice_pause(&mut self, due: Instant) {
        let now = self.base.now.monotonic;
        if now < due + SHORT_PAUSE {
            return;
        }
        self.base.backlog_until = now + BACKLOG_TIME;
        if now < due + LONG_PAUSE || self.state.paused_at == Some(due) {
            return;
        }
        let tried_in_vain = self.unlinked_members();
        self.begin_again();
        (self.state.paused_at, self.state.tried_in_vain) = (Some(due), tried_in_vain);
    }

    /// Begins the start again. Requests that wait already keep waiting.
    pub(crate) fn begin_again(&mut self) {
        let held = core::mem::take(&mut self.state.held);
        *self.state = StartState { held, ..StartState::new(self.base.now.monotonic) };
        self.base.is_starting = true;
    }

    /// The members without a link, each with the ticks for which this node has tried it. A node that
    /// serves has waited long enough for all of them (history 120).
    fn unlinked_members(&self) -> BTreeMap<NodeId, u32> {
        let StartState { ticks, paused_at, tried_in_vain, .. } = &*self.state;
        let tried = |node| match tried_in_vain.get(&node) {
            _ if !self.base.is_starting => WAIT_TICKS_MAX,
            Some(earlier) => earlier.saturating_add(*ticks),
            None if paused_at.is_none() => *ticks,
            // The member had a link during this start, and may have lost it only just now.
            None => 0,
        };
        let unlinked = self.membership.other_members().filter(|n| !self.base.is_reachable(*n));
        unlinked.map(|node| (node, tried(node))).collect()
    }

    fn ask_after_pause(&mut self) {
        // Only an answer shows which of the links still work.
        for member in self.membership.connected(self.base) {
            let briefing = Briefing::new();
            briefing.ask_again(member, self.base);
            self.state.briefings.insert(member, briefing);
        }
    }

    /// Keeps a request until the start has ended, if its answer depends on this node's state. Returns
    /// any other request.
    pub(crate) fn hold(&mut self, client: ClientId, request: Request) -> Option<Request> {
        if !self.base.is_starting {
            return Some(request);
        }
        let held = match Held::of(client, request, self.base) {
            Ok(held) => held,
            Err(request) => return Some(*request),
        };
        self.base.counters.requests_held_at_start += 1;
        if held.can_wait_until(self.state.next_tick.unwrap_or(self.base.now.monotonic)) {
            self.state.held.push(held);
        } else {
            self.refuse(client);
        }
        None
    }

    fn refuse(&mut self, client: ClientId) {
        self.base.counters.requests_refused_at_start += 1;
        self.base.reply(client, Reply::Failed(OVERLOADED));
    }

    pub(crate) fn peer_connected(&mut self, node: NodeId) {
        self.state.tried_in_vain.remove(&node);
        if self.base.is_starting
            && !self.state.is_reading_backlog()
            && !self.state.briefed_by.contains(&node)
        {
            self.state.briefings.insert(node, Briefing::new());
        }
    }

    /// Compares a message with this node's state, before any machine has merged it. Pass the result to
    /// [`compared`](Self::compared) after they have.
    pub(crate) fn compare(&self, message: &PeerMessage) -> Option<Comparison> {
        self.base.is_starting.then(|| Comparison::of(message, self)).flatten()
    }

    pub(crate) fn compared(&mut self, from: NodeId, comparison: Comparison) {
        let Some(briefing) = self.state.briefings.get_mut(&from) else { return };
        briefing.note(from, comparison, self.base);
        if briefing.is_complete(from, self.base) {
            self.state.briefings.remove(&from);
            self.state.briefed_by.insert(from);
        }
    }

    pub(crate) fn start_timeout(&mut self) {
        let now = self.base.now.monotonic;
        if self.state.next_tick.is_none_or(|at| now < at) {
            return;
        }
        let next_tick = now + TICK;
        self.state.next_tick = Some(next_tick);
        if self.state.is_reading_backlog() {
            self.ask_after_pause();
        }
        // What the inquiry releases needs the last ticks to complete the briefings.
        let awaits_inquiry = self.membership.is_in_first_inquiry()
            && (self.membership.awaits_members() || !self.state.briefings.is_empty());
        self.state.ticks += 1;
        if awaits_inquiry {
            self.state.ticks = self.state.ticks.min(WAIT_TICKS_MAX - GRACE_TICKS - 1);
        }
        if self.state.ticks.is_multiple_of(REPEAT_TICKS) {
            for (node, briefing) in &self.state.briefings {
                briefing.ask_again(*node, self.base);
            }
        }
        let late = self.state.held.extract_if(.., |held| !held.can_wait_until(next_tick));
        for held in late.collect::<Vec<_>>() {
            self.refuse(held.client());
        }
    }

    /// Ends the start if the node has tried its peers. Returns the requests that have waited for that.
    pub(crate) fn end_if_due(&mut self) -> Vec<(ClientId, Request)> {
        if !self.base.is_starting || !self.has_tried_peers() {
            return Vec::new();
        }
        self.base.is_starting = false;
        self.state.next_tick = None;
        self.state.briefings.clear();
        self.state.was_briefed = !core::mem::take(&mut self.state.briefed_by).is_empty();
        let (now, mut released) = (self.base.now.monotonic, Vec::new());
        if self.state.holds_requests() || self.state.paused_at.is_some() {
            self.base.backlog_until = now + BACKLOG_TIME;
        }
        for held in core::mem::take(&mut self.state.held) {
            // After a pause of the process, too little of the timeout may be left.
            if held.can_wait_until(now) {
                released.push((held.client(), held.into_request(now)));
            } else {
                self.refuse(held.client());
            }
        }
        released
    }

    fn has_tried_peers(&mut self) -> bool {
        let has_given_grace = self.membership.has_given_grace() && self.state.paused_at.is_none();
        let StartState { ticks, majority_since, briefings, briefed_by, tried_in_vain, .. } =
            &mut *self.state;
        let others = self.membership.other_members().count();
        let briefed = self.membership.other_members().filter(|n| briefed_by.contains(n)).count();
        // A member without a link before the pause gets only enough time to reconnect, provided
        // that this node was already serving without it or has tried it for three seconds in total
        // (history 120).
        let is_given_up = |node: &NodeId| {
            *ticks >= REDIAL_TICKS
                && tried_in_vain
                    .get(node)
                    .is_some_and(|earlier| earlier.saturating_add(*ticks) >= WAIT_TICKS_MAX)
        };
        let given_up = self.membership.other_members().filter(is_given_up).count();
        if 2 * (briefed + 1) > others + 1 || briefed + given_up == others {
            let given = if has_given_grace { GRACE_TICKS } else { 0 };
            majority_since.get_or_insert(ticks.saturating_sub(given));
        }
        let is_grace_over = majority_since.is_some_and(|since| *ticks > since + GRACE_TICKS);
        // A connected member with an unfinished briefing is busy rather than down, so the grace
        // period continues.
        let is_briefed = briefed == others || is_grace_over && briefings.is_empty();
        is_briefed && !self.membership.awaits_members()
            || *ticks >= WAIT_TICKS_MAX
            || self.membership.is_removed(self.base.here)
    }
}

/// Whether the only original member of a grown cluster has lost its disk, and has not met a member since.
/// It would answer as if the cluster still had one node, N = 1 and no bucket settings.
pub(crate) fn awaits_any_member(membership: &MembershipState, registers: &Registers) -> bool {
    membership.expects_unknown_members() && registers.has_forgotten_all()
}

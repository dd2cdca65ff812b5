//! Keeps all repair traffic of a node within the configured maximum rate.
//!
//! The traffic consists of *flows*: anti-entropy, and the *delayed writes* (hints, orphaned data and read
//! repairs) to and from each peer. All flows add their bytes to one debt. After it has added to the debt, a
//! flow waits until the debt as of that moment is paid. The flows therefore take turns, and none starves.
//!
//! A receiver cannot hold delayed writes back, because their sender would time out and send them again. It
//! asks the sender to pause instead.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::{Instant, NodeId};

/// How long unused allowance accumulates. It covers the gaps in which a flow waits for its peer, so that
/// the average reaches the configured rate.
const BURST: Duration = Duration::from_millis(250);
/// The bytes of delayed writes in one turn. With a turn for each write, small hints would get almost
/// nothing next to the pages of anti-entropy.
const TURN_BYTES: u64 = 64 << 10;
/// The longest pause. Orphaned data and old hints count without waiting, so an unbounded debt could stop
/// all other repair for days.
const DEBT_MAX: Duration = Duration::from_secs(300);

/// The limit of one node. It keeps a few numbers for each connected peer.
#[derive(Debug, Clone)]
pub struct RateLimit {
    bytes_per_second: Option<u64>,
    /// When the bytes counted so far are paid for.
    paid_at: Instant,
    anti_entropy_resumes_at: Instant,
    sent: BTreeMap<NodeId, Flow>,
    received: BTreeMap<NodeId, Flow>,
    /// The ends of the pauses that peers have asked for.
    requested: BTreeMap<NodeId, Instant>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Flow {
    bytes_in_turn: u64,
    resumes_at: Option<Instant>,
}

impl RateLimit {
    /// Without a maximum rate.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self {
            bytes_per_second: None,
            paid_at: now,
            anti_entropy_resumes_at: now,
            sent: BTreeMap::new(),
            received: BTreeMap::new(),
            requested: BTreeMap::new(),
        }
    }

    /// Replaces the maximum. Bytes counted under another maximum no longer delay anything. Returns the
    /// peers whose pause should now end.
    pub fn set(&mut self, now: Instant, bytes_per_second: Option<u64>) -> Vec<NodeId> {
        if bytes_per_second == self.bytes_per_second {
            return Vec::new();
        }
        let paused = self.received.iter().filter(|(_, flow)| flow.resumes_at > Some(now));
        let paused = paused.map(|(peer, _)| *peer).collect();
        let requested = core::mem::take(&mut self.requested);
        *self = Self { bytes_per_second, requested, ..Self::new(now) };
        paused
    }

    /// Counts bytes of records that anti-entropy reads or stores.
    pub fn count_anti_entropy(&mut self, now: Instant, bytes: u64) {
        if let Some(paid_at) = self.add_debt(now, bytes) {
            self.anti_entropy_resumes_at = paid_at;
        }
    }

    /// Until when the reads and stores of anti-entropy must wait, if they must.
    #[must_use]
    pub fn anti_entropy_paused_until(&self, now: Instant) -> Option<Instant> {
        Some(self.anti_entropy_resumes_at).filter(|at| *at > now)
    }

    /// Counts a delayed write that this node sends to a peer, or stores for itself.
    pub fn count_sent(&mut self, now: Instant, to: NodeId, bytes: u64) {
        if let Some(paid_at) = self.add_debt(now, bytes) {
            self.sent.entry(to).or_default().count(bytes, paid_at);
        }
    }

    /// Counts a delayed write of a peer. Returns the pause to request, if the peer must wait.
    pub fn count_received(&mut self, now: Instant, from: NodeId, bytes: u64) -> Option<Duration> {
        let paid_at = self.add_debt(now, bytes)?;
        let is_turn_over = self.received.entry(from).or_default().count(bytes, paid_at);
        (is_turn_over && paid_at > now).then(|| paid_at.saturating_since(now))
    }

    /// A peer asks for a pause, which replaces its earlier one.
    pub fn pause_requested(&mut self, by: NodeId, until: Instant) {
        self.requested.insert(by, until);
    }

    /// Until when delayed writes to a peer must wait, for this node's limit or for the peer's.
    #[must_use]
    pub fn paused_until(&self, now: Instant, to: NodeId) -> Option<Instant> {
        let own = self.sent.get(&to).and_then(|flow| flow.resumes_at);
        own.max(self.requested.get(&to).copied()).filter(|at| *at > now)
    }

    /// Forgets a peer's turns and pauses. The debt stays.
    pub fn disconnected(&mut self, peer: NodeId) {
        self.sent.remove(&peer);
        self.received.remove(&peer);
        self.requested.remove(&peer);
    }

    /// Returns when the whole debt is paid, or `None` without a maximum.
    fn add_debt(&mut self, now: Instant, bytes: u64) -> Option<Instant> {
        let rate = self.bytes_per_second?;
        let nanoseconds = u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1));
        let cost = Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX));
        let unused = now.saturating_since(self.paid_at).saturating_sub(BURST);
        self.paid_at = (self.paid_at + unused + cost).min(now + DEBT_MAX);
        Some(self.paid_at)
    }
}

impl Flow {
    /// Returns whether these bytes end the flow's turn.
    fn count(&mut self, bytes: u64, paid_at: Instant) -> bool {
        self.bytes_in_turn = self.bytes_in_turn.saturating_add(bytes);
        let is_over = self.bytes_in_turn >= TURN_BYTES;
        if is_over {
            *self = Self { bytes_in_turn: 0, resumes_at: Some(paid_at) };
        }
        is_over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERS: [NodeId; 2] = [NodeId(1), NodeId(2)];

    fn at(milliseconds: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(milliseconds)
    }

    fn one_turn_a_second() -> RateLimit {
        let mut limit = RateLimit::new(at(0));
        limit.set(at(0), Some(TURN_BYTES));
        limit
    }

    #[test]
    fn anti_entropy_and_the_small_hints_of_two_peers_share_the_rate_equally() {
        let (mut limit, mut bytes) = (one_turn_a_second(), [0; 3]);
        for now in (0..60_000).step_by(10).map(at) {
            for (sent, peer) in bytes.iter_mut().zip(PEERS) {
                while limit.paused_until(now, peer).is_none() {
                    limit.count_sent(now, peer, 1024);
                    *sent += 1024;
                }
            }
            if limit.anti_entropy_paused_until(now).is_none() {
                limit.count_anti_entropy(now, TURN_BYTES);
                bytes[2] += TURN_BYTES;
            }
        }
        assert_eq!(bytes.map(|bytes| bytes / TURN_BYTES), [21, 21, 20]);
    }

    #[test]
    fn writes_that_do_not_wait_delay_anti_entropy_for_a_bounded_time() {
        let mut limit = one_turn_a_second();
        limit.count_sent(at(0), PEERS[0], 10 << 30);
        limit.count_anti_entropy(at(0), 1);
        assert_eq!(limit.anti_entropy_paused_until(at(0)), Some(at(0) + DEBT_MAX));
    }

    #[test]
    fn a_new_maximum_ends_the_pauses_that_this_node_has_requested_and_keeps_those_of_peers() {
        let ([sender, receiver], mut limit) = (PEERS, one_turn_a_second());
        assert_eq!(limit.count_received(at(0), sender, TURN_BYTES / 2), None);
        assert_eq!(limit.count_received(at(0), sender, TURN_BYTES).unwrap().as_millis(), 1_500);
        limit.pause_requested(receiver, at(900));
        assert_eq!(limit.set(at(1), None), [sender]);
        assert_eq!(limit.count_received(at(1), sender, u64::MAX), None);
        assert_eq!(limit.paused_until(at(1), receiver), Some(at(900)));
        limit.disconnected(receiver);
        assert_eq!(limit.paused_until(at(1), receiver), None);
    }
}

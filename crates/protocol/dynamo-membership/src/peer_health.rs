//! What this node has lately seen of its peers. It decides which peers to ask first, and which not
//! to rely on.
//!
//! Only this node's own links and requests count, never other nodes' opinions (Paper §4.8.3).
//! Health decides routing and fallbacks, so a wrong opinion costs a hint at worst. It never changes
//! who owns what.
//!
//! ```text
//!                  3 timeouts without an answer between
//!   healthy  ------------------------------------------->  suspect
//!      ^                                                     |  |
//!      |  a new link, or `heard_from`                        |  | 1 s: tried again,
//!      +-----------------------------------------------------+  | one more timeout brings it back
//!      ^                                                        v
//!      +---------------- answer ---------------------------  on trial
//! ```
//!
//! A peer without a link is never healthy.
//!
//! A peer in this node's zone ranks before the others, unless it is several times slower.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::{Instant, NodeId};

/// The health of all peers as this node sees it.
///
/// Report every link ([`connected`](Self::connected), [`disconnected`](Self::disconnected)) and
/// every request: first [`request_sent`](Self::request_sent), then
/// [`request_answered`](Self::request_answered) or [`request_timed_out`](Self::request_timed_out).
/// A request whose end the caller does not wait for may stay open; it is forgotten after 2 to 4
/// seconds.
///
/// Each reported node takes memory until it is removed, so report only other members.
#[derive(Debug, Clone, Default)]
pub struct PeerHealth {
    peers: BTreeMap<NodeId, Peer>,
    /// The other members in this node's zone.
    own_zone: BTreeSet<NodeId>,
}

/// The averages that stand in for peers without a recent one, in nanoseconds.
#[derive(Debug, Clone, Copy)]
struct Assumed {
    own_zone: u64,
    other_zones: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Peer {
    connected: bool,
    outstanding: Outstanding,
    /// The number of requests that waited at the peer, as it last reported.
    reported_queue: u32,
    /// Moving average of the time to an answer, in nanoseconds.
    average: u64,
    sampled_at: Option<Instant>,
    /// The shortest time to an answer on this link, which is close to its round trip.
    quickest: Option<Duration>,
    timeouts_in_a_row: u32,
    suspect_until: Option<Instant>,
}

impl PeerHealth {
    /// How many timeouts without an answer in between make a peer suspect. One or two may be a lost
    /// frame or a slow disk.
    pub const TIMEOUTS_TO_SUSPECT: u32 = 3;

    /// How long a suspect is left alone before it is tried again. This is shorter than the idle
    /// timeout of links (3 s), so that a peer that only stalled is used again before its link would
    /// have broken.
    pub const SUSPICION: Duration = Duration::from_secs(1);

    /// How long a latency counts. After that the peer ranks with the best until it is measured
    /// again. Otherwise a peer that was slow once would never be asked again.
    pub const SAMPLE_LIFETIME: Duration = Duration::from_secs(5);

    /// The latency that a timeout counts as. By default, a forwarded request waits just as long
    /// before the next replica gets it.
    pub const TIMEOUT_LATENCY: Duration = Duration::from_millis(500);

    /// A peer in another zone scores this many times worse. Traffic between zones is scarce or costs
    /// money, so a short queue in the own zone is no reason to leave it.
    const OTHER_ZONE_FACTOR: u64 = 4;

    /// A peer that never answers sooner is in another site. In one site, a read takes a tenth of this.
    const FAR_LATENCY: Duration = Duration::from_millis(10);

    /// Creates an empty table, in which no peer is connected.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Names the other members in this node's zone. Without any, zones play no part in the ranking.
    pub fn set_own_zone(&mut self, nodes: BTreeSet<NodeId>) {
        self.own_zone = nodes;
    }

    /// Forgets a node that was removed for good.
    pub fn remove(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// There is a new link to the peer. Its bad record is forgotten, because it may be a new
    /// process.
    pub fn connected(&mut self, node: NodeId, _now: Instant) {
        self.change(node, |peer| {
            peer.connected = true;
            peer.timeouts_in_a_row = 0;
            peer.suspect_until = None;
            peer.sampled_at = None;
            peer.quickest = None;
            peer.reported_queue = 0;
        });
    }

    /// The link to the peer is gone. Requests under way still end by their timeouts.
    pub fn disconnected(&mut self, node: NodeId, _now: Instant) {
        self.change(node, |peer| peer.connected = false);
    }

    /// A request was sent to the peer.
    pub fn request_sent(&mut self, node: NodeId, now: Instant) {
        self.change(node, |peer| peer.outstanding.add(now));
    }

    /// The peer has answered a request, whatever the answer, `latency` after it was sent.
    pub fn request_answered(&mut self, node: NodeId, now: Instant, latency: Duration) {
        self.change(node, |peer| {
            peer.answered(now);
            peer.quickest = Some(peer.quickest.map_or(latency, |known| known.min(latency)));
            peer.sample(now, latency);
        });
    }

    /// The peer has answered a request that it was free to put off, so the time does not count.
    pub fn request_answered_late(&mut self, node: NodeId, now: Instant) {
        self.change(node, |peer| peer.answered(now));
    }

    /// Like [`request_answered`](Self::request_answered), for an answer with a long value. A peer
    /// in this node's zone sends such values in place of the others, so their time does not count
    /// against it.
    pub fn long_value_received(&mut self, node: NodeId, now: Instant, latency: Duration) {
        let usual = Duration::from_nanos(self.assumed(now).own_zone);
        let latency = if self.own_zone.contains(&node) { latency.min(usual) } else { latency };
        self.request_answered(node, now, latency);
    }

    /// A request to the peer has timed out.
    pub fn request_timed_out(&mut self, node: NodeId, now: Instant) {
        self.change(node, |peer| {
            peer.outstanding.end(now);
            peer.timeouts_in_a_row = peer.timeouts_in_a_row.saturating_add(1);
            if peer.timeouts_in_a_row >= Self::TIMEOUTS_TO_SUSPECT {
                peer.suspect_until = Some(now + Self::SUSPICION);
            }
            peer.sample(now, Self::TIMEOUT_LATENCY);
        });
    }

    /// The peer has sent something that ends no request: a late answer, or a request of its own.
    /// This ends its suspicion. Call it only where any message shows that the peer can serve: a
    /// Dynamo node does not call it, because a peer whose disk hangs still gossips.
    pub fn heard_from(&mut self, node: NodeId) {
        self.change(node, |peer| {
            peer.timeouts_in_a_row = 0;
            peer.suspect_until = None;
        });
    }

    /// The peer has reported how many requests wait there.
    pub fn queue_reported(&mut self, node: NodeId, queue: u32) {
        self.change(node, |peer| peer.reported_queue = queue);
    }

    /// Whether there is a link to the peer.
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.connected)
    }

    /// Whether to rely on the peer: it has a link and is not suspect.
    #[must_use]
    pub fn is_healthy(&self, node: NodeId, now: Instant) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            peer.connected && peer.suspect_until.is_none_or(|until| until <= now)
        })
    }

    /// Whether the peer has been suspect lately, and has not answered since. Unlike
    /// [`is_healthy`](Self::is_healthy), this does not change while the peer is on trial.
    #[must_use]
    pub fn has_stopped_answering(&self, node: NodeId, now: Instant) -> bool {
        let suspect_until = self.peers.get(&node).and_then(|peer| peer.suspect_until);
        suspect_until.is_some_and(|until| now < until + Self::SAMPLE_LIFETIME)
    }

    /// Whether data should reach this node from elsewhere if it can: the peer is in another zone.
    /// By default every node is alone in its zone, even in one room. Such a node goes by the peer's
    /// quickest answer.
    #[must_use]
    pub fn is_far(&self, node: NodeId) -> bool {
        if self.own_zone.is_empty() {
            let quickest = self.peers.get(&node).and_then(|peer| peer.quickest);
            return quickest.is_some_and(|quickest| quickest >= Self::FAR_LATENCY);
        }
        !self.own_zone.contains(&node)
    }

    /// The expected cost of asking the node, in nanoseconds; less is better. It is the moving
    /// average of the latency times (1 + the requests under way to the node or waiting there). If
    /// this node shares its zone, a node in another zone costs four times as much.
    #[must_use]
    pub fn score(&self, node: NodeId, now: Instant) -> u64 {
        self.score_against(node, now, self.assumed(now))
    }

    /// Sorts nodes, the best to ask first: healthy ones by score, then the others by score. Equal
    /// nodes keep their order, so pass them in order of preference.
    #[must_use]
    pub fn rank(&self, nodes: &[NodeId], now: Instant) -> Vec<NodeId> {
        let mut ranked = nodes.to_vec();
        self.rank_in_place(&mut ranked, now);
        ranked
    }

    /// Like [`rank`](Self::rank), without an allocation for the few nodes of a replica set.
    pub fn rank_in_place(&self, nodes: &mut [NodeId], now: Instant) {
        let assumed = self.assumed(now);
        nodes.sort_by_key(|node| {
            (!self.is_healthy(*node, now), self.score_against(*node, now, assumed))
        });
    }

    /// A peer without a recent average counts as the best one, so that it is tried again. A peer in
    /// another zone counts only as the best of the other zones, or else as the worst of this one.
    fn assumed(&self, now: Instant) -> Assumed {
        let recent = || {
            self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.recent_average(now)?)))
        };
        let best = recent().map(|(_, average)| average).min().unwrap_or(1);
        if self.own_zone.is_empty() {
            return Assumed { own_zone: best, other_zones: best };
        }
        let elsewhere = recent().filter(|(node, _)| self.is_far(*node));
        let worst = || recent().map(|(_, average)| average).max();
        let other_zones = elsewhere.map(|(_, average)| average).min().or_else(worst);
        Assumed { own_zone: best, other_zones: other_zones.unwrap_or(best) }
    }

    fn score_against(&self, node: NodeId, now: Instant, assumed: Assumed) -> u64 {
        let peer = self.peers.get(&node).copied().unwrap_or_default();
        let average = if !self.own_zone.is_empty() && self.is_far(node) {
            let average = peer.recent_average(now).unwrap_or(assumed.other_zones);
            average.saturating_mul(Self::OTHER_ZONE_FACTOR)
        } else {
            peer.recent_average(now).unwrap_or(assumed.own_zone)
        };
        let before = u64::from(peer.outstanding.count(now)) + u64::from(peer.reported_queue);
        average.saturating_mul(before + 1)
    }

    fn change(&mut self, node: NodeId, change: impl FnOnce(&mut Peer)) {
        change(self.peers.entry(node).or_default());
    }
}

impl Peer {
    fn answered(&mut self, now: Instant) {
        self.outstanding.end(now);
        self.timeouts_in_a_row = 0;
        self.suspect_until = None;
    }

    /// Moves the average by a fifth of the difference. The first sample replaces it, and so does
    /// the first after a long silence.
    fn sample(&mut self, now: Instant, latency: Duration) {
        // At least 1, so that the number of waiting requests always counts.
        let latency = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).max(1);
        self.average = match self.recent_average(now) {
            None => latency,
            Some(average) => average - average / 5 + latency / 5,
        }
        .max(1);
        self.sampled_at = Some(now);
    }

    fn recent_average(&self, now: Instant) -> Option<u64> {
        let age = now.saturating_since(self.sampled_at?);
        (age <= PeerHealth::SAMPLE_LIFETIME).then_some(self.average)
    }
}

/// The number of requests that have not ended, in two generations. A request that is still open
/// after two generations is forgotten.
#[derive(Debug, Clone, Copy)]
struct Outstanding {
    since: Instant,
    current: u32,
    previous: u32,
}

impl Default for Outstanding {
    fn default() -> Self {
        Self { since: Instant::ZERO, current: 0, previous: 0 }
    }
}

impl Outstanding {
    /// As long as the default timeout of a request.
    const GENERATION: Duration = Duration::from_secs(2);

    fn count(self, now: Instant) -> u32 {
        let counted = self.at(now);
        counted.current.saturating_add(counted.previous)
    }

    fn add(&mut self, now: Instant) {
        *self = self.at(now);
        self.current = self.current.saturating_add(1);
    }

    /// Ends the oldest request.
    fn end(&mut self, now: Instant) {
        *self = self.at(now);
        if self.previous > 0 {
            self.previous -= 1;
        } else {
            self.current = self.current.saturating_sub(1);
        }
    }

    fn at(self, now: Instant) -> Self {
        let age = now.saturating_since(self.since);
        if age < Self::GENERATION {
            self
        } else if age < 2 * Self::GENERATION {
            Self { since: self.since + Self::GENERATION, current: 0, previous: self.current }
        } else {
            Self { since: now, current: 0, previous: 0 }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(2);
    const B: NodeId = NodeId(3);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn at(milliseconds: u64) -> Instant {
        Instant::ZERO + ms(milliseconds)
    }

    fn health() -> PeerHealth {
        let mut health = PeerHealth::new();
        health.connected(A, at(0));
        health.connected(B, at(0));
        health
    }

    fn answer(health: &mut PeerHealth, node: NodeId, now: u64, latency: u64) {
        health.request_sent(node, at(now));
        health.request_answered(node, at(now), ms(latency));
    }

    fn time_out(health: &mut PeerHealth, node: NodeId, now: u64) {
        health.request_sent(node, at(now));
        health.request_timed_out(node, at(now));
    }

    #[test]
    fn a_peer_is_healthy_while_it_has_a_link() {
        let mut health = PeerHealth::new();
        assert!(!health.is_healthy(A, at(0)));
        health.connected(A, at(0));
        assert!(health.is_healthy(A, at(0)));
        health.disconnected(A, at(1));
        assert!(!health.is_healthy(A, at(1)));
        assert!(!health.is_healthy(NodeId(9), at(1)), "nobody");
    }

    #[test]
    fn three_timeouts_in_a_row_make_a_suspect_for_a_second() {
        let mut health = health();
        time_out(&mut health, A, 10);
        time_out(&mut health, A, 20);
        answer(&mut health, A, 30, 1);
        time_out(&mut health, A, 40);
        time_out(&mut health, A, 50);
        assert!(health.is_healthy(A, at(50)), "an answer came between");
        time_out(&mut health, A, 60);
        assert!(!health.is_healthy(A, at(60)));
        assert!(!health.is_healthy(A, at(1059)));
        assert!(health.is_healthy(A, at(1060)), "it is tried again");
    }

    #[test]
    fn a_peer_on_trial_is_suspect_again_after_one_timeout_and_free_after_one_answer() {
        let mut health = health();
        for now in [1, 2, 3] {
            time_out(&mut health, A, now);
        }
        time_out(&mut health, A, 1500);
        assert!(!health.is_healthy(A, at(2499)));
        answer(&mut health, A, 2600, 1);
        time_out(&mut health, A, 2700);
        assert!(health.is_healthy(A, at(2700)));
    }

    #[test]
    fn a_new_link_or_a_late_sign_of_life_clears_a_suspect() {
        for clear in [
            |health: &mut PeerHealth| health.heard_from(A),
            |health: &mut PeerHealth| health.connected(A, at(5)),
        ] {
            let mut health = health();
            for now in [1, 2, 3] {
                time_out(&mut health, A, now);
            }
            clear(&mut health);
            assert!(health.is_healthy(A, at(5)));
        }
    }

    #[test]
    fn the_faster_and_the_less_busy_peer_ranks_first() {
        let mut health = health();
        answer(&mut health, A, 10, 10);
        answer(&mut health, B, 10, 4);
        assert_eq!(health.rank(&[A, B], at(10)), [B, A]);
        health.request_sent(B, at(10));
        health.request_sent(B, at(10));
        assert_eq!(health.rank(&[A, B], at(10)), [A, B], "4 ms behind two others");
        health.queue_reported(A, 5);
        assert_eq!(health.rank(&[A, B], at(10)), [B, A], "10 ms behind five others");
    }

    #[test]
    fn one_slow_answer_moves_the_average_by_a_fifth() {
        let mut health = health();
        answer(&mut health, A, 10, 10);
        answer(&mut health, A, 11, 110);
        assert_eq!(health.score(A, at(11)), 30_000_000);
    }

    #[test]
    fn a_peer_that_was_slow_is_tried_again_after_five_seconds() {
        let mut health = health();
        answer(&mut health, A, 0, 900);
        answer(&mut health, B, 5001, 1);
        assert_eq!(health.rank(&[A, B], at(5000)), [B, A]);
        // The peer now counts as good as the best, and comes first by preference.
        assert_eq!(health.rank(&[A, B], at(5001)), [A, B]);
        health.request_sent(A, at(5001));
        assert_eq!(health.rank(&[A, B], at(5001)), [B, A], "but only one request at a time");
    }

    #[test]
    fn the_unhealthy_rank_last_and_equals_keep_their_order() {
        let mut health = health();
        assert_eq!(health.rank(&[B, A], at(0)), [B, A]);
        health.disconnected(B, at(0));
        answer(&mut health, A, 0, 1000);
        assert_eq!(health.rank(&[B, A], at(0)), [A, B]);
        assert_eq!(health.rank(&[NodeId(9), B, A], at(0)), [A, NodeId(9), B]);
    }

    #[test]
    fn requests_that_nobody_ends_are_forgotten() {
        let mut health = health();
        for now in [1000, 2500] {
            health.request_sent(A, at(now));
        }
        let outstanding = |health: &PeerHealth, now| health.peers[&A].outstanding.count(at(now));
        assert_eq!(outstanding(&health, 2500), 2);
        assert_eq!(outstanding(&health, 4000), 1, "the first one is two generations old");
        health.request_sent(A, at(4100));
        health.request_answered(A, at(4200), ms(1));
        assert_eq!(outstanding(&health, 4200), 1, "an answer ends the oldest");
        assert_eq!(outstanding(&health, 9000), 0);
    }

    #[test]
    fn the_own_zone_ranks_first_unless_it_is_much_slower_or_unhealthy() {
        let mut health = health();
        health.set_own_zone(BTreeSet::from([B]));
        assert_eq!(health.rank(&[A, B], at(0)), [B, A], "nothing is measured");
        answer(&mut health, B, 10, 30);
        assert_eq!(health.rank(&[A, B], at(10)), [B, A], "the other zone is not measured");
        answer(&mut health, A, 10, 10);
        assert_eq!(health.rank(&[A, B], at(10)), [B, A], "three times slower");
        health.request_sent(B, at(10));
        assert_eq!(health.rank(&[A, B], at(10)), [A, B], "six times slower");
        health.disconnected(B, at(9000));
        assert_eq!(health.rank(&[B, A], at(9000)), [A, B]);
    }

    #[test]
    fn a_node_alone_in_its_zone_judges_distance_by_the_quickest_answer() {
        let mut health = health();
        assert!(!health.is_far(A));
        answer(&mut health, A, 10, 40);
        answer(&mut health, B, 10, 1);
        answer(&mut health, B, 20, 400);
        assert!(health.is_far(A) && !health.is_far(B));
        health.set_own_zone(BTreeSet::from([A]));
        assert!(!health.is_far(A) && health.is_far(B));
    }

    #[test]
    fn long_values_do_not_drive_reads_out_of_the_zone() {
        let mut health = health();
        health.set_own_zone(BTreeSet::from([B]));
        answer(&mut health, A, 10, 1);
        health.request_sent(B, at(10));
        health.long_value_received(B, at(40), ms(30));
        assert_eq!(health.rank(&[A, B], at(40)), [B, A]);
    }
}

//! Detects within half a second that a connected peer has become slow or silent.
//!
//! Prompt replies to ordinary requests prove that a peer works, so a healthy link needs no probes.
//! When a reply is overdue, the node sends a *probe*: a question that needs no disk. After three late
//! probes in a row, it *suspects* the peer. Five seconds of timely probes clear the suspicion, so
//! no client request is used as a trial.
//!
//! Each probe is sent only after the previous one has timed out. A pause of this node therefore makes
//! one probe late at most, and a peer that stalls once for less than 450 ms is not suspected.
//!
//! A saturated peer answers from behind a queue. Its timeout therefore grows with the delay of its timely
//! answers. Late answers do not count, as in TCP, so a peer that suddenly becomes slow is still suspected.
//!
//! An open link does not prove that the peer serves this node: a peer with an empty disk may not know this
//! node yet, and drops its messages. A peer is therefore also suspected from its first probe until its first
//! answer. No probation follows, because every new link begins this way.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::{Instant, NodeId};

/// A reply is prompt if it takes at most this much longer than the link's round trip.
const PROMPT: Duration = Duration::from_millis(50);
/// A probe is late after this time plus two round trips, which allows for one retransmission.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
/// A mean queueing delay up to this does not extend the timeout. One slow answer stays below it.
const QUEUEING_IGNORED: Duration = Duration::from_millis(20);
/// The timeout grows by this multiple of any further queueing delay, which varies widely under load.
const QUEUEING_FACTOR: u32 = 8;
/// With this much extra time for each probe, a dead peer is still suspected within two seconds.
const EXTENSION_MAX: Duration = Duration::from_millis(450);
/// How long the queueing delay counts after the last slow answer. A quick link is rarely probed.
const QUEUEING_LIFETIME: Duration = Duration::from_secs(5);
/// The number of consecutive late probes after which a peer is suspected.
const LATE_PROBES_MAX: u8 = 3;
/// A long round trip is measured this often on a new link, because a starting node answers slowly.
const SAMPLES_MIN: u8 = 4;
/// The pause between these measurements, and between two probes of a suspect.
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// How long a suspect must answer all probes in time. An intermittent fault then moves primaries once.
const PROBATION: Duration = Duration::from_secs(5);

/// The probes of all connected peers. It keeps one entry for each link, and ignores other nodes.
#[derive(Debug, Default)]
pub struct Probes {
    peers: BTreeMap<NodeId, Peer>,
    /// No peer needs attention before this time.
    due: Option<Instant>,
    has_changed: bool,
    tolerance: Duration,
}

#[derive(Debug, Default)]
struct Peer {
    /// See [`Probes::with_hop_timeout`].
    tolerance: Duration,
    /// The quickest probe on this link. `None` until the peer's first answer.
    round_trip: Option<Duration>,
    samples: u8,
    /// A moving average of how much longer timely probes took than `round_trip`, and when it expires.
    queueing: Duration,
    queueing_until: Option<Instant>,
    last_request: Option<Instant>,
    /// When the reply to a request becomes overdue.
    overdue_at: Option<Instant>,
    /// When a probe is due, regardless of replies.
    probe_at: Option<Instant>,
    /// When the unanswered probe was sent.
    pending: Option<Instant>,
    /// Until when the last reply counts as proof that the peer works.
    confirmed_until: Option<Instant>,
    /// Late probes since the last timely reply.
    late: u8,
    /// Late probes since the last answer to any probe, however late.
    unanswered: u8,
    /// The earliest end of the suspicion, while the peer is suspected.
    suspected_until: Option<Instant>,
}

impl Probes {
    /// Slows detection down so that it takes about `hop_timeout`, if that exceeds half a second. The
    /// additional time is divided evenly between the overdue reply and the late probes.
    #[must_use]
    pub fn with_hop_timeout(hop_timeout: Duration) -> Self {
        let probes = u32::from(LATE_PROBES_MAX);
        let additional = hop_timeout.saturating_sub(PROMPT + PROBE_TIMEOUT * probes);
        Self { tolerance: additional / (probes + 1), ..Self::default() }
    }

    /// Starts watching a new link. It may lead to a new process, so earlier findings are dropped.
    pub fn connected(&mut self, node: NodeId) {
        self.peers.insert(node, Peer { tolerance: self.tolerance, ..Peer::default() });
        self.has_changed = true;
    }

    /// Stops watching a peer.
    pub fn disconnected(&mut self, node: NodeId) {
        self.peers.remove(&node);
        self.has_changed = true;
    }

    /// Notes a request. The peer is probed unless a prompt reply follows.
    pub fn request_sent(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.last_request = Some(now);
        if peer.overdue_at.is_none() {
            peer.overdue_at = Some(peer.prompt_until(now));
            self.due = earlier(self.due, peer.due());
        }
    }

    /// Notes the reply to a request that was sent at `sent` or later.
    pub fn request_answered(&mut self, node: NodeId, sent: Instant, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if now <= peer.prompt_until(sent) {
            peer.confirm(sent, now);
        }
    }

    /// Makes a probe due now, unless one is pending.
    pub fn request_probe(&mut self, node: NodeId, now: Instant) {
        self.update(node, |peer| peer.probe_at = Some(now));
    }

    /// Notes a probe that the caller has sent on its own initiative.
    pub fn probe_sent(&mut self, node: NodeId, now: Instant) {
        self.update(node, |peer| peer.pending = peer.pending.or(Some(now)));
    }

    /// Notes the answer to the probe that was sent at `sent`.
    pub fn probe_answered(&mut self, node: NodeId, sent: Instant, now: Instant) {
        self.update(node, |peer| {
            peer.round_trip = earlier(peer.round_trip, Some(now.saturating_since(sent)));
            peer.unanswered = 0;
            if peer.pending.take_if(|pending| *pending <= sent).is_some() {
                // Earlier probes are no samples: a starting peer holds them, and answers them all together.
                peer.samples = peer.samples.saturating_add(1);
                peer.confirm(sent, now);
                peer.note_queueing(sent, now);
                peer.suspected_until.take_if(|until| *until <= now);
                let is_uncertain = peer.samples < SAMPLES_MIN && peer.round_trip > Some(PROMPT / 5);
                let goes_on = is_uncertain || peer.suspected_until.is_some();
                peer.probe_at = goes_on.then(|| now + PROBE_PAUSE);
            }
        });
    }

    /// Whether to send the peer a write that cannot be retried. If not, a probe becomes due, and the
    /// result changes once the peer has answered or is suspected.
    ///
    /// A peer in a remote site always passes, because a probe would add a long round trip.
    pub fn clear_for_write(&mut self, node: NodeId, now: Instant) -> bool {
        // Renew the proof before it expires, so that a steady stream of writes never waits.
        if !self.needs_probe(node, now + PROMPT / 2) {
            return true;
        }
        self.request_probe(node, now);
        !self.needs_probe(node, now)
    }

    /// Whether [`clear_for_write`](Self::clear_for_write) would return false.
    #[must_use]
    pub fn needs_probe(&self, node: NodeId, now: Instant) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            peer.confirmed_until < Some(now)
                && peer.suspected_until.is_none()
                && peer.round_trip.is_some_and(|round_trip| round_trip < PROMPT)
        })
    }

    /// The normal round-trip time of the link to a peer, once a probe has been answered.
    #[must_use]
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.peers.get(&node)?.round_trip
    }

    /// Whether the peer is connected, but has recently failed to answer probes in time, or has been probed
    /// and has never answered on this link.
    #[must_use]
    pub fn is_suspected(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(Peer::is_suspected)
    }

    /// Whether a suspect does not answer at all, rather than late.
    #[must_use]
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.findings() == (true, true))
    }

    /// Whether a link, a suspicion or a silence has begun or ended since the last call.
    pub fn take_change(&mut self) -> bool {
        core::mem::take(&mut self.has_changed)
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the peers that the caller must probe now.
    pub fn handle_timeout(&mut self, now: Instant) -> Vec<NodeId> {
        let mut to_probe = Vec::new();
        if self.due.take_if(|due| *due <= now).is_none() {
            return to_probe;
        }
        for (node, peer) in &mut self.peers {
            let before = peer.findings();
            if peer.handle_timeout(now) {
                to_probe.push(*node);
            }
            self.has_changed |= peer.findings() != before;
            self.due = earlier(self.due, peer.due());
        }
        to_probe
    }

    fn update(&mut self, node: NodeId, change: impl FnOnce(&mut Peer)) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let before = peer.findings();
        change(peer);
        self.has_changed |= peer.findings() != before;
        self.due = earlier(self.due, peer.due());
    }
}

impl Peer {
    fn is_suspected(&self) -> bool {
        self.suspected_until.is_some() || self.round_trip.is_none() && self.pending.is_some()
    }

    /// Whether the peer is suspected, and whether it is silent.
    fn findings(&self) -> (bool, bool) {
        (self.is_suspected(), self.unanswered >= LATE_PROBES_MAX)
    }

    fn prompt_until(&self, sent: Instant) -> Instant {
        sent + self.round_trip.unwrap_or_default() + PROMPT + self.tolerance
    }

    fn confirm(&mut self, sent: Instant, now: Instant) {
        self.late = 0;
        // The tolerance does not apply, because each write that is sent to a dead peer ends as unknown.
        let proof_ends = sent + self.round_trip.unwrap_or_default() + PROMPT;
        self.confirmed_until = self.confirmed_until.max(Some(proof_ends.max(now)));
        let later_request = self.last_request.filter(|last| *last > sent);
        self.overdue_at = self.overdue_at.and(later_request).map(|last| self.prompt_until(last));
    }

    fn note_queueing(&mut self, sent: Instant, now: Instant) {
        let delay = now.saturating_since(sent + self.round_trip.unwrap_or_default());
        self.queueing = (7 * self.queueing_at(now) + delay.min(PROBE_TIMEOUT)) / 8;
        if delay > QUEUEING_IGNORED {
            self.queueing_until = Some(now + QUEUEING_LIFETIME);
        }
    }

    fn queueing_at(&self, now: Instant) -> Duration {
        if Some(now) < self.queueing_until { self.queueing } else { Duration::ZERO }
    }

    fn probe_timeout(&self, sent: Instant) -> Duration {
        let extension = self.queueing_at(sent).saturating_sub(QUEUEING_IGNORED) * QUEUEING_FACTOR;
        PROBE_TIMEOUT + self.tolerance + extension.min(EXTENSION_MAX)
    }

    fn due(&self) -> Option<Instant> {
        let Some(round_trip) = self.round_trip else {
            return self.pending.map(|sent| sent + PROBE_PAUSE + self.tolerance);
        };
        match self.pending {
            Some(sent) => Some(sent + self.probe_timeout(sent) + 2 * round_trip),
            None if self.suspected_until.is_some() => self.probe_at,
            None => earlier(self.probe_at, self.overdue_at),
        }
    }

    /// Returns whether a probe must be sent.
    fn handle_timeout(&mut self, now: Instant) -> bool {
        if self.due().is_none_or(|due| now < due) {
            return false;
        }
        if self.pending.take().is_some() {
            // Without a known round trip, the probe may merely be on a long link.
            self.late = self.late.saturating_add(self.round_trip.is_some().into());
            self.unanswered = self.unanswered.saturating_add(1);
            if self.late >= LATE_PROBES_MAX || self.suspected_until.is_some() {
                self.suspected_until = Some(now + PROBATION);
                self.probe_at = Some(now + PROBE_PAUSE);
                return false;
            }
        }
        (self.pending, self.probe_at, self.overdue_at) = (Some(now), None, None);
        true
    }
}

fn earlier<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
    a.into_iter().chain(b).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    fn with_round_trip(ms: u64) -> Probes {
        let mut probes = Probes::default();
        probes.connected(PEER);
        probes.probe_sent(PEER, at(0));
        probes.probe_answered(PEER, at(0), at(ms));
        probes
    }

    /// Sends one request at 1,000 ms, which gets no reply. Returns when the suspicion begins and ends.
    fn suspicion(mut probes: Probes, answered_at: impl Fn(u64) -> u64) -> Vec<u64> {
        probes.request_sent(PEER, at(1_000));
        let (mut sent, mut changes) = (Vec::new(), Vec::new());
        for now in 1_000..20_000 {
            let was_suspected = probes.is_suspected(PEER);
            for probe in sent.extract_if(.., |probe| answered_at(*probe) <= now) {
                probes.probe_answered(PEER, at(probe), at(now));
            }
            sent.extend(probes.handle_timeout(at(now)).iter().map(|_| now));
            changes.extend((probes.is_suspected(PEER) != was_suspected).then_some(now));
        }
        changes
    }

    #[test]
    fn prompt_replies_need_no_probe() {
        let mut probes = with_round_trip(1);
        for now in (10..2_000).step_by(10) {
            probes.request_sent(PEER, at(now));
            probes.request_answered(PEER, at(now), at(now + 5));
            assert!(probes.clear_for_write(PEER, at(now + 5)));
            assert_eq!(probes.handle_timeout(at(now + 5)), []);
        }
    }

    #[test]
    fn a_silent_or_slow_peer_is_suspected_after_half_a_second() {
        assert_eq!(suspicion(with_round_trip(0), |_| u64::MAX), [1_500]);
        assert_eq!(suspicion(with_round_trip(0), |sent| sent + 160), [1_500]);
    }

    #[test]
    fn a_new_peer_is_suspected_and_probed_until_its_first_answer() {
        let mut probes = Probes::default();
        probes.connected(PEER);
        assert!(!probes.is_suspected(PEER), "the oldest releases are never probed");
        probes.probe_sent(PEER, at(0));
        assert!(probes.is_suspected(PEER) && !probes.is_silent(PEER));
        for now in [250, 500, 750, 1_000] {
            assert_eq!(probes.handle_timeout(at(now)), [PEER]);
        }
        assert!(probes.is_silent(PEER) && probes.take_change());
        probes.probe_answered(PEER, at(1_000), at(1_001));
        assert!(!probes.is_suspected(PEER) && probes.take_change());
    }

    #[test]
    fn answers_that_a_starting_peer_has_held_do_not_make_it_seem_remote() {
        let mut probes = Probes::default();
        probes.connected(PEER);
        probes.probe_sent(PEER, at(0));
        let repeated = [250, 500, 750, 1_000];
        for now in repeated {
            probes.handle_timeout(at(now));
        }
        for sent in [0].into_iter().chain(repeated) {
            probes.probe_answered(PEER, at(sent), at(1_200));
        }
        assert_eq!(probes.handle_timeout(at(1_450)), [PEER]);
        probes.probe_answered(PEER, at(1_450), at(1_451));
        assert_eq!(probes.round_trip(PEER), Some(Duration::from_millis(1)));
    }

    #[test]
    fn a_longer_hop_timeout_delays_suspicion() {
        for (hop_timeout_ms, suspected_at) in [(100, 1_500), (500, 1_500), (4_000, 5_000)] {
            let mut probes = Probes::with_hop_timeout(Duration::from_millis(hop_timeout_ms));
            probes.connected(PEER);
            probes.probe_answered(PEER, at(0), at(0));
            assert!(probes.needs_probe(PEER, at(51)));
            assert_eq!(suspicion(probes, |_| u64::MAX), [suspected_at]);
        }
    }

    #[test]
    fn a_short_stall_and_a_remote_site_raise_no_suspicion() {
        assert!(suspicion(with_round_trip(0), |sent| sent.max(1_490)).is_empty());
        assert!(suspicion(with_round_trip(300), |sent| sent + 600).is_empty());
    }

    /// The peer has answered this many probes in a row, each after 90 ms.
    fn with_slow_answers(count: u64) -> Probes {
        let mut probes = with_round_trip(0);
        for sent in (0..count).map(|index| index * 90) {
            probes.probe_sent(PEER, at(sent));
            probes.probe_answered(PEER, at(sent), at(sent + 90));
        }
        probes
    }

    #[test]
    fn a_saturated_peer_is_suspected_only_if_it_falls_silent() {
        assert!(suspicion(with_slow_answers(11), |sent| sent + 400).is_empty());
        let changes = suspicion(with_slow_answers(11), |_| u64::MAX);
        assert!(matches!(changes[..], [1_500..=2_850]), "{changes:?}");
    }

    #[test]
    fn one_slow_answer_or_an_earlier_saturation_does_not_delay_suspicion() {
        assert_eq!(suspicion(with_slow_answers(1), |sent| sent + 400), [1_500]);
        let mut probes = with_slow_answers(11);
        probes.probe_sent(PEER, at(6_000));
        assert_eq!(probes.handle_timeout(at(6_150)), [PEER]);
    }

    #[test]
    fn suspicion_ends_after_five_seconds_of_timely_probes() {
        let changes = suspicion(with_round_trip(0), |sent| sent.max(3_000));
        assert!(matches!(changes[..], [1_500, 7_600..=8_300]), "{changes:?}");
    }

    #[test]
    fn a_pause_of_this_node_raises_no_suspicion() {
        let mut probes = with_round_trip(0);
        probes.probe_sent(PEER, at(1_000));
        assert_eq!(probes.handle_timeout(at(60_000)), [PEER]);
        assert!(!probes.is_suspected(PEER));
    }

    #[test]
    fn a_write_on_an_idle_link_waits_for_a_probe_unless_the_peer_is_remote() {
        let mut probes = with_round_trip(1);
        assert!(!probes.clear_for_write(PEER, at(1_000)));
        assert_eq!(probes.handle_timeout(at(1_000)), [PEER]);
        probes.probe_answered(PEER, at(1_000), at(1_100));
        assert!(probes.clear_for_write(PEER, at(1_100)));
        assert!(with_round_trip(80).clear_for_write(PEER, at(1_000)));
    }
}

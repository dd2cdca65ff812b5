//! The failure detector: when to probe a node, when to avoid it, and when to use it again. No I/O.
//!
//! A node is suspected only if it sends nothing at all while other nodes reply promptly. An
//! overloaded node keeps replying, and a problem on the client's side affects all nodes, so neither
//! causes a suspicion. All limits on a reply's delay are in addition to the link's normal round trip.

use std::time::Duration;

use tokio::time::Instant;

/// A reply within this time is prompt. A node that owes a reply and is silent for longer is probed.
pub(crate) const PROMPT: Duration = Duration::from_millis(50);
/// How long a probed node may stay silent. With [`PROMPT`], a read still finishes within 300 ms.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
/// Replaces [`PROBE_TIMEOUT`] for [`CONGESTION_TIME`] after a large value. Its packets can overflow
/// socket buffers, and the link is then silent until QUIC retransmits them.
const CONGESTED_PROBE_TIMEOUT: Duration = Duration::from_millis(600);
const CONGESTION_TIME: Duration = Duration::from_secs(2);
/// A node that is short of memory may drop a reply, so an unanswered probe is eventually replaced.
const PROBE_LOST_AFTER: Duration = Duration::from_secs(2);
/// How often a suspected node is probed.
const RECOVERY_PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A slower probe restarts the recovery. This is below [`PROBE_TIMEOUT`], so that a node near that
/// limit does not flap.
const RECOVERY_PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a suspected node must answer every probe in time.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
/// This much traffic during a probe means that the probe is queued behind a large value.
/// Acknowledgements and keep-alives stay far below it.
const TRANSFER_BYTES_MIN: u64 = 8 << 10;

/// Whether a node should get requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Healthy,
    /// The node gets requests only if no other node is left.
    Suspected,
    /// The node has answered all probes in time since this moment. It may get retries.
    Recovering(Instant),
    /// The node refuses new requests, and will soon close the link. It still answers those in progress.
    Stopping,
}

/// The UDP bytes that a link has carried so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) sent: u64,
    pub(crate) received: u64,
}

/// What the client knows about one node's responsiveness.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Health {
    status: Status,
    /// The shortest round trip so far.
    round_trip: Duration,
    /// When the last reply arrived.
    replied_at: Option<Instant>,
    /// When the last prompt reply arrived.
    prompt_at: Option<Instant>,
    /// Since when the node has owed a reply without any sign of life.
    silent_since: Option<Instant>,
    /// When the unanswered probe was sent. There is at most one.
    probe_sent_at: Option<Instant>,
    probe_answered_at: Option<Instant>,
    large_value_at: Option<Instant>,
    /// The traffic when the unanswered probe was first reviewed, or at the last progress since.
    traffic: Option<Traffic>,
}

impl Health {
    pub(crate) fn new(round_trip: Duration) -> Self {
        Self {
            status: Status::Healthy,
            round_trip,
            replied_at: None,
            prompt_at: None,
            silent_since: None,
            probe_sent_at: None,
            probe_answered_at: None,
            large_value_at: None,
            traffic: None,
        }
    }

    /// The state for the node's next connection, if it must inherit a suspicion.
    pub(crate) fn after_reconnect(&self) -> Option<Self> {
        matches!(self.status, Status::Suspected | Status::Recovering(_))
            .then(|| Self { status: Status::Suspected, ..Self::new(self.round_trip) })
    }

    pub(crate) fn status(&self) -> Status {
        self.status
    }

    /// Whether [`review`](Self::review) has nothing to do until the next request.
    pub(crate) fn is_idle(&self) -> bool {
        self.status == Status::Healthy && self.silent_since.is_none()
    }

    pub(crate) fn is_probing(&self) -> bool {
        self.probe_sent_at.is_some()
    }

    /// Whether a write must wait for a probe, because no reply arrived within `age_max`.
    /// Slow replies count too, or every write to a saturated node would wait for a probe.
    /// A distant node is exempt: the probe would add a long round trip to the write.
    pub(crate) fn needs_probe(&self, now: Instant, age_max: Duration) -> bool {
        self.round_trip <= PROMPT && self.replied_at.is_none_or(|at| now - at > age_max)
    }

    pub(crate) fn request_sent(&mut self, now: Instant) {
        self.silent_since.get_or_insert(now);
    }

    pub(crate) fn probe_sent(&mut self, now: Instant) {
        self.request_sent(now);
        (self.probe_sent_at, self.traffic) = (Some(now), None);
    }

    /// Any reply, however late, ends the silence.
    pub(crate) fn reply_arrived(&mut self, now: Instant, owes_more: bool) {
        self.replied_at = Some(now);
        self.silent_since = (owes_more || self.is_probing()).then_some(now);
    }

    pub(crate) fn record_latency(&mut self, now: Instant, latency: Duration) {
        self.round_trip = self.round_trip.min(latency);
        if latency <= self.round_trip + PROMPT {
            self.prompt_at = Some(now);
        }
    }

    pub(crate) fn probe_answered(&mut self, now: Instant) {
        let Some(sent_at) = self.probe_sent_at.take() else { return };
        self.probe_answered_at = Some(now);
        self.record_latency(now, now - sent_at);
        self.status = match self.status {
            Status::Healthy | Status::Stopping => self.status,
            _ if now - sent_at > self.round_trip + RECOVERY_PROBE_TIMEOUT => Status::Suspected,
            Status::Suspected => Status::Recovering(now),
            Status::Recovering(since) if now - since >= RECOVERY_TIME => Status::Healthy,
            Status::Recovering(since) => Status::Recovering(since),
        };
    }

    pub(crate) fn stop_announced(&mut self) {
        self.status = Status::Stopping;
    }

    /// Disregards the silence so far, because something other than the node explains it.
    pub(crate) fn restart_silence(&mut self, now: Instant) {
        self.silent_since = self.silent_since.and(Some(now));
    }

    /// Notes that a large request was sent, or that a large reply arrived.
    pub(crate) fn record_large_value(&mut self, now: Instant) {
        self.large_value_at = Some(now);
    }

    /// Counts a transfer in progress as a sign of life. An upload counts only if it is acknowledged.
    pub(crate) fn record_traffic(&mut self, now: Instant, traffic: Traffic) {
        let before = *self.traffic.get_or_insert(traffic);
        let (sent, received) = (traffic.sent - before.sent, traffic.received - before.received);
        if received > 0 && sent + received >= TRANSFER_BYTES_MIN {
            self.traffic = Some(traffic);
            self.restart_silence(now);
        }
    }

    /// Updates the status, and returns whether to send a probe.
    pub(crate) fn review(&mut self, now: Instant, nodes: Summary) -> bool {
        let is_congested = self.large_value_at.is_some_and(|at| now - at < CONGESTION_TIME);
        let timeout = if is_congested { CONGESTED_PROBE_TIMEOUT } else { PROBE_TIMEOUT };
        if self.has_ignored_probe_for(now, timeout) && nodes.are_others_prompt() {
            self.status = Status::Suspected;
        }
        if let Some(sent_at) = self.probe_sent_at {
            return now - sent_at >= self.round_trip + PROBE_LOST_AFTER;
        }
        let is_overdue = self.silent_since.is_some_and(|at| now - at >= self.round_trip + PROMPT);
        let is_compared = nodes.needs_comparison && !self.was_prompt_within(now, PROMPT);
        let is_recovery_due = self.status != Status::Healthy
            && self.probe_answered_at.is_none_or(|at| now - at >= RECOVERY_PROBE_INTERVAL);
        is_overdue || is_compared || is_recovery_due
    }

    fn was_prompt_within(&self, now: Instant, age_max: Duration) -> bool {
        self.prompt_at.is_some_and(|at| now - at <= age_max)
    }

    fn has_ignored_probe_for(&self, now: Instant, time: Duration) -> bool {
        let times = self.probe_sent_at.zip(self.silent_since);
        times.is_some_and(|(sent, silent)| now - sent.max(silent) >= self.round_trip + time)
    }
}

/// The state of all connected nodes, against which a silent node is compared.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Summary {
    connected: usize,
    prompt: usize,
    /// Whether a node is about to be suspected, so that idle nodes must show that they are faster.
    needs_comparison: bool,
}

impl Summary {
    pub(crate) fn of(now: Instant, nodes: impl IntoIterator<Item = Health>) -> Self {
        let mut summary = Self::default();
        for node in nodes {
            summary.connected += 1;
            summary.prompt +=
                usize::from(node.was_prompt_within(now, node.round_trip + 2 * PROMPT));
            summary.needs_comparison |=
                node.status != Status::Suspected && node.has_ignored_probe_for(now, PROMPT);
        }
        summary
    }

    /// Whether at least half of the nodes other than the silent one are prompt.
    fn are_others_prompt(self) -> bool {
        self.prompt > 0 && 2 * self.prompt + 1 >= self.connected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: u64 = 1_000_000;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Three nodes in virtual time. The first owes a reply.
    struct Nodes {
        now: Instant,
        all: [Health; 3],
    }

    impl Nodes {
        fn new(round_trips: [u64; 3]) -> Self {
            let (now, mut all) = (crate::clock::now(), round_trips.map(ms).map(Health::new));
            all[0].request_sent(now);
            Self { now, all }
        }

        /// Lets time pass while probes take these delays. Returns the first node's status.
        fn run(&mut self, time: u64, delays: [u64; 3]) -> Status {
            for _ in 0..time {
                self.now += ms(1);
                let (now, summary) = (self.now, Summary::of(self.now, self.all));
                for (node, delay) in self.all.iter_mut().zip(delays) {
                    if node.probe_sent_at.is_some_and(|at| now - at >= ms(delay)) {
                        node.probe_answered(now);
                        node.reply_arrived(now, false);
                    }
                    if node.review(now, summary) {
                        node.probe_sent(now);
                    }
                }
            }
            self.all[0].status
        }
    }

    #[test]
    fn a_silent_node_is_suspected_until_it_has_been_fast_for_seconds() {
        let mut nodes = Nodes::new([0; 3]);
        assert_eq!(nodes.run(199, [NEVER, 1, 1]), Status::Healthy);
        assert_eq!(nodes.run(1, [NEVER, 1, 1]), Status::Suspected);
        assert_eq!(nodes.run(10_000, [400, 1, 1]), Status::Suspected);
        assert!(nodes.all[1].is_idle(), "only the suspected node is still probed");
        assert!(matches!(nodes.run(2900, [1; 3]), Status::Recovering(_)));
        assert_eq!(nodes.all[0].after_reconnect().unwrap().status, Status::Suspected);
        assert_eq!(nodes.run(500, [120, 1, 1]), Status::Suspected);
        assert_eq!(nodes.run(3600, [1; 3]), Status::Healthy);
        assert!(nodes.all.iter().all(Health::is_idle));
    }

    #[test]
    fn no_node_is_suspected_if_all_are_slow_or_if_it_is_distant() {
        for (normal, delays) in
            [([1; 3], [400, 120, 300]), ([1; 3], [NEVER; 3]), ([300, 1, 1], [340, 1, 1])]
        {
            let mut nodes = Nodes::new(normal);
            assert!((0..50).all(|_| nodes.run(100, delays) == Status::Healthy), "{delays:?}");
        }
    }

    #[test]
    fn a_saturated_node_that_keeps_replying_is_not_suspected() {
        let mut nodes = Nodes::new([1; 3]);
        for _ in 0..50 {
            assert_eq!(nodes.run(140, [NEVER, 1, 1]), Status::Healthy);
            nodes.all[0].reply_arrived(nodes.now, true);
        }
    }

    #[test]
    fn a_large_value_explains_the_silence_only_while_packets_arrive() {
        for (sent, received, status) in [
            (50, 5000, Status::Healthy),
            (5000, 50, Status::Healthy),
            (5000, 0, Status::Suspected),
            (50, 50, Status::Suspected),
        ] {
            let mut nodes = Nodes::new([1; 3]);
            for step in 0..100 {
                nodes.run(10, [NEVER, 1, 1]);
                let traffic = Traffic { sent: sent * step, received: received * step };
                nodes.all[0].record_traffic(nodes.now, traffic);
            }
            assert_eq!(nodes.all[0].status, status, "{sent} sent, {received} received");
        }
    }

    #[test]
    fn a_link_with_large_values_may_be_silent_for_longer() {
        let mut nodes = Nodes::new([0; 3]);
        nodes.all[0].record_large_value(nodes.now);
        assert_eq!(nodes.run(649, [NEVER, 1, 1]), Status::Healthy);
        assert_eq!(nodes.run(1, [NEVER, 1, 1]), Status::Suspected);
    }

    #[test]
    fn a_write_needs_a_recent_reply_unless_the_node_is_distant() {
        let (now, mut node) = (crate::clock::now(), Health::new(ms(1)));
        assert!(node.needs_probe(now, PROMPT));
        node.reply_arrived(now, true);
        node.record_latency(now, ms(400));
        assert!(!node.needs_probe(now + ms(50), PROMPT) && node.needs_probe(now + ms(51), PROMPT));
        assert!(!Health::new(ms(51)).needs_probe(now, PROMPT));
    }
}

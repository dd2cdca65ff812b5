//! The write delays that the members' runtimes measure, and whether this node's disk is an outlier.
//!
//! Each node judges only its own disk and reports the result, so all nodes agree on it.

use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_types::{Instant, NodeId};

/// How long a delay counts unless it is repeated. The message that ends it may get lost.
const DELAY_LIFETIME: Duration = Duration::from_secs(1);
/// The runtime measures this often, so a peer's delay may be this much longer than it last reported.
const MEASURED_EVERY: Duration = Duration::from_millis(100);
/// A disk is slow after `SAMPLES_MIN` delays of this length, or after one of twice this length. A hung
/// disk is therefore noticed before the writes that wait for it reach the default `hop_timeout`.
const SLOW_DELAY: Duration = Duration::from_millis(200);
const SAMPLES_MIN: u8 = 3;
/// How long a disk counts as slow after its last long delay.
const PROBATION: Duration = Duration::from_secs(5);

/// The recent write delays of all members.
#[derive(Debug, Default)]
pub struct Disks {
    /// At most one entry for each member.
    delays: BTreeMap<NodeId, Delay>,
    /// The number of this node's recent long delays, and when they are forgotten.
    own_samples: Option<(u8, Instant)>,
    own_slow_until: Option<Instant>,
}

#[derive(Debug)]
struct Delay {
    current: Duration,
    /// The longest delay since the entry was created. A slow disk reports zero between two writes.
    peak: Duration,
    expires_at: Instant,
}

impl Disks {
    /// Records how long a new write would currently wait at a member.
    pub fn note(&mut self, now: Instant, node: NodeId, current: Duration) {
        if !current.is_zero() {
            let peak = self.recent(node, now).map_or(current, |delay| delay.peak.max(current));
            self.delays.insert(node, Delay { current, peak, expires_at: now + DELAY_LIFETIME });
        } else if let Some(delay) = self.delays.get_mut(&node) {
            delay.current = current;
        }
    }

    /// How long a new write would wait for a member's disk.
    pub fn delay(&self, node: NodeId, now: Instant) -> Duration {
        self.recent(node, now).map_or(Duration::ZERO, |delay| delay.current)
    }

    /// Whether any member has recently reported a delay.
    pub fn has_delays(&self, now: Instant) -> bool {
        self.delays.values().any(|delay| now < delay.expires_at)
    }

    /// Returns whether this delay shows that the node's own disk is slow. Most of its `peers` must be
    /// twice as fast. Otherwise the whole cluster is busy, and moving the primaries would gain nothing.
    pub fn judge_own(&mut self, now: Instant, delay: Duration, peers: &[NodeId]) -> bool {
        let is_faster = |node: &&NodeId| {
            let peak = self.recent(**node, now).map_or(Duration::ZERO, |delay| delay.peak);
            peak.saturating_add(MEASURED_EVERY) <= delay / 2
        };
        if delay < SLOW_DELAY || 2 * peers.iter().filter(is_faster).count() <= peers.len() {
            return false;
        }
        let earlier = self.own_samples.filter(|(_, until)| now < *until);
        let samples = earlier.map_or(1, |(samples, _)| samples.saturating_add(1));
        self.own_samples = Some((samples, now + DELAY_LIFETIME));
        let is_slow =
            samples >= SAMPLES_MIN || delay >= 2 * SLOW_DELAY || self.own_slow_until(now).is_some();
        self.own_slow_until = is_slow.then(|| now + PROBATION);
        is_slow
    }

    /// `None` unless this node's disk counts as slow.
    pub fn own_slow_until(&self, now: Instant) -> Option<Instant> {
        self.own_slow_until.filter(|until| now < *until)
    }

    fn recent(&self, node: NodeId, now: Instant) -> Option<&Delay> {
        self.delays.get(&node).filter(|delay| now < delay.expires_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_only_if_most_peers_are_faster() {
        let (peers, delay) = ([NodeId(2), NodeId(3)], 2 * SLOW_DELAY);
        assert!(Disks::default().judge_own(Instant::ZERO, delay, &peers));
        assert!(!Disks::default().judge_own(Instant::ZERO, delay, &[]));
        let mut disks = Disks::default();
        disks.note(Instant::ZERO, peers[0], delay);
        assert!(!disks.judge_own(Instant::ZERO, delay, &peers));
    }
}

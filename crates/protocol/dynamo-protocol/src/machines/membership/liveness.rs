//! Liveness: the members' shared opinion about which of them are up.
//!
//! Liveness never changes ownership, and never overrides what this node observes itself: if a link
//! works, the node uses it, whatever the others think of that member (Paper §4.8.3). Liveness tells
//! people and clients what to expect, and tells a starting node which members it need not wait for.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_membership::{
    Liveness, Swim, SwimConfig, SwimEffect, SwimEvent, SwimIdentity, SwimRefusal,
};
use dynamo_types::{Instant, NodeId, Now};

use super::{Membership, MembershipState};
use crate::config::{NodeConfig, Timing};
use crate::effect::Effect;

/// The shortest probe period. With a shorter one, a node would do little but probe.
const PROBE_PERIOD_MIN: Duration = Duration::from_millis(10);

/// The failure detector.
#[derive(Debug)]
pub(super) struct Detector {
    swim: Swim,
    /// Whether the node has said goodbye. It then sends and accepts no more datagrams.
    is_stopping: bool,
}

impl Detector {
    pub(crate) fn new(config: &NodeConfig, now: Now, seed: u64) -> Self {
        // Higher than the incarnation of the previous process, unless the clock went back. In that
        // case the other members still know the old one, and this node raises its own above it.
        let incarnation = now.wall.0 / 1000;
        let identity = SwimIdentity { node: config.node, incarnation };
        Self { swim: Swim::new(swim_config(&config.timing), identity, seed), is_stopping: false }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.swim.poll_timeout().filter(|_| !self.is_stopping)
    }
}

impl MembershipState {
    pub(crate) fn liveness(&self, node: NodeId) -> Liveness {
        if node == self.here { Liveness::Up } else { self.detector.swim.liveness(node) }
    }

    pub(crate) fn local_health(&self) -> u8 {
        self.detector.swim.local_health()
    }

    /// The number of a member's current process, if the failure detector has heard of it.
    pub(crate) fn incarnation(&self, node: NodeId) -> Option<u64> {
        self.detector.swim.incarnation(node)
    }
}

impl Membership<'_> {
    /// Takes in an event of the failure detector. Returns the members that have newly started.
    pub(crate) fn handle_swim(&mut self, event: SwimEvent) -> Vec<NodeId> {
        let detector = &mut self.state.detector;
        if !detector.is_stopping {
            detector.is_stopping = matches!(event, SwimEvent::Stopping);
            detector.swim.handle(self.base.now.monotonic, event);
        }
        self.drive_swim()
    }

    /// Probes members if that is due. Returns the members that have newly started.
    pub(crate) fn handle_swim_timeout(&mut self) -> Vec<NodeId> {
        let now = self.base.now.monotonic;
        if self.state.detector.poll_timeout().is_some_and(|due| due <= now) {
            self.state.detector.swim.handle_timeout(now);
        }
        self.drive_swim()
    }

    fn drive_swim(&mut self) -> Vec<NodeId> {
        let mut started = Vec::new();
        while let Some(effect) = self.state.detector.swim.poll_effect() {
            match effect {
                // Datagrams travel on links.
                SwimEffect::Send { to, bytes } if self.base.is_reachable(to) => {
                    self.base.emit(Effect::Datagram { to, bytes });
                }
                SwimEffect::Send { .. } => {}
                SwimEffect::BecameUp(node) => {
                    started.push(node);
                    self.tell_liveness(node, Liveness::Up);
                }
                SwimEffect::BecameDown(node) => {
                    self.base.counters.members_judged_down += 1;
                    self.tell_liveness(node, Liveness::Down);
                }
                // The member is up as before. Its broken link was noticed elsewhere.
                SwimEffect::Returned(node) => started.push(node),
                SwimEffect::WasCalledDown => self.base.counters.called_down += 1,
                // This is no fault: a new node sends probes before gossip has announced it, and a
                // removed node keeps sending them until it is stopped.
                SwimEffect::Refused { refusal: SwimRefusal::Stranger, .. } => {
                    self.base.counters.datagrams_from_non_members += 1;
                }
                SwimEffect::Refused { .. } => self.base.counters.datagrams_refused += 1,
            }
        }
        started
    }

    fn tell_liveness(&mut self, node: NodeId, liveness: Liveness) {
        self.base.emit(Effect::LivenessChanged { node, liveness });
    }
}

fn swim_config(timing: &Timing) -> SwimConfig {
    let probe_period = timing.probe_period.max(PROBE_PERIOD_MIN);
    SwimConfig {
        probe_period,
        // An indirect probe, by way of other members, has to fit into the rest of the period.
        probe_rtt: timing.probe_timeout.min(probe_period / 3),
        suspicion_min: timing.suspicion_min,
        gossip_period: timing.news_period.max(PROBE_PERIOD_MIN),
        announce_to_down_period: timing.ask_down_period.max(PROBE_PERIOD_MIN),
        ..SwimConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_timing_is_the_detectors_own() {
        assert_eq!(swim_config(&Timing::default()), SwimConfig::default());
    }

    #[test]
    fn impossible_periods_are_clamped() {
        let none = Duration::ZERO;
        let timing = Timing {
            probe_period: none,
            probe_timeout: Duration::from_secs(1),
            news_period: none,
            ask_down_period: none,
            ..Timing::default()
        };
        let config = swim_config(&timing);
        assert_eq!(config.probe_period, PROBE_PERIOD_MIN);
        assert!(config.probe_rtt * 3 <= config.probe_period);
        assert!(config.gossip_period > none && config.announce_to_down_period > none);
    }
}

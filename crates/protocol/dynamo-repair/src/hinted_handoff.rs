//! Hands hints to the replicas that they are kept for (Paper §4.6; protocol rule 7).
//!
//! The *target* of a hint is the replica that it is kept for. A fallback reads a target's hints in
//! the order of their rows and sends each as a delayed message. One such run is a *pass*. If a pass
//! reaches the end and the target took every hint, the target is at rest until a new hint is stored
//! for it. Otherwise another pass sends again what was refused or not answered.
//!
//! ```text
//!            a hint is stored, or the target comes back
//!   at rest ------------------------------------------> reading ---> sending, a window at a time
//!      ^                                                   ^               |
//!      |  the end is reached, and all was taken            +---------------+ more rows
//!      +-------------------------------------------------------------------+
//! ```
//!
//! The target sets the pace: the window grows by one with each hint that it takes quickly, and
//! halves when it refuses a hint or takes long. So a node that returns after hours is not flooded
//! by all its fallbacks at once.
//!
//! Other nodes may take some of a target's hints, for example once the target has left the replica
//! set. For these, the owner asks for a pass without a link to the target.
//!
//! **Not here:** removing hints. The owner of the rows removes a hint once the target has synced
//! the version, and only if the hint still equals what was sent: otherwise a newer hint would be
//! lost (history 7).

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::{Instant, NodeId, ObjectName};
use dynamo_versioning::Record;

use crate::budget::part_of;

/// Settings of the handoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandoffConfig {
    /// The most hints under way to one target.
    pub window_max: usize,
    /// A target is busy if its answer takes longer than this.
    pub slow: Duration,
    /// How long to wait for an answer before the hint counts as refused.
    pub patience: Duration,
    /// How long to wait before sending again to a target that refused a hint.
    pub pause: Duration,
}

impl Default for HandoffConfig {
    /// 64 hints at once: with a sync of 10 ms each, that is 6,400 hints a second.
    fn default() -> Self {
        Self {
            window_max: 64,
            slow: Duration::from_millis(100),
            patience: Duration::from_secs(2),
            pause: Duration::from_millis(500),
        }
    }
}

/// Rows that one scan reads: as many as two windows take. They are held in memory for each target
/// that is up.
const ROWS_PER_SCAN: u32 = 128;
/// The window on a new link. It is small because all fallbacks of a target begin at once.
const FIRST_WINDOW: usize = 8;

/// Identifies one delivery of a hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeliveryId(pub u64);

/// A hint as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintRow {
    /// The key of the hint's row.
    pub row: Bytes,
    /// The object's name.
    pub name: ObjectName,
    /// The record that is kept for the target.
    pub record: Record,
}

/// The input of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandoffEvent {
    /// This node is connected to the target.
    Up(NodeId),
    /// The connection to the target is gone. Hints under way may have arrived.
    Down(NodeId),
    /// There are hints for the target that the present pass may not have seen.
    Pending(NodeId),
    /// Other nodes may take some of the target's hints now: make one pass, even without a link to
    /// the target.
    Reroute(NodeId),
    /// A hint was taken, but this node could not remove it. The hint is sent again, after a
    /// pause because the disk has a problem.
    NotRemoved(NodeId),
    /// The result of [`HandoffEffect::Scan`].
    Scanned {
        /// The target.
        target: NodeId,
        /// The target's hints, in the order of their rows.
        rows: Vec<HintRow>,
        /// The last row that was scanned, readable or not.
        reached: Option<Bytes>,
        /// Whether the scan reached the last hint.
        end: bool,
    },
    /// [`HandoffEffect::Scan`] failed: the rows could not be read.
    ScanFailed(NodeId),
    /// The target has synced a part of the hint. Its timeout starts again.
    Progressed(DeliveryId),
    /// The target has synced the hint.
    Taken(DeliveryId),
    /// The target refused the hint, or could not store it.
    Refused(DeliveryId),
    /// The hint was not sent, because a maximum repair rate is reached. Nothing is sent before `until`.
    Postponed {
        /// That of [`HandoffEffect::Deliver`].
        delivery: DeliveryId,
        /// The hint, which stays in the present pass.
        hint: HintRow,
        /// When to try again.
        until: Instant,
    },
    /// The percentage of the usual window that may be used; 100 at the start. One hint is always
    /// allowed, because hints are copies of acknowledged writes.
    Budget(u8),
}

/// What the owner of the machine must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandoffEffect {
    /// Read the target's hints after a row.
    Scan {
        /// The target.
        target: NodeId,
        /// The row to start after; `None` starts at the first.
        after: Option<Bytes>,
        /// The most rows to read.
        rows_max: u32,
    },
    /// Send a hint to its target.
    Deliver {
        /// Repeat it in [`HandoffEvent::Taken`] or [`HandoffEvent::Refused`].
        delivery: DeliveryId,
        /// The target.
        target: NodeId,
        /// The hint.
        hint: HintRow,
    },
}

/// The hints of one target.
#[derive(Debug)]
struct Target {
    up: bool,
    /// There may be hints that the present pass does not see, or that it failed to hand over.
    pending: bool,
    /// The next pass may begin without a link to the target, for hints that other nodes can take.
    reroutes: bool,
    /// A pass is under way, and the rows after `after` are still to be read.
    passing: bool,
    scanning: bool,
    after: Option<Bytes>,
    /// Hints that are read but not sent.
    ready: VecDeque<HintRow>,
    in_flight: BTreeMap<DeliveryId, Instant>,
    window: usize,
    wait_until: Instant,
    /// The end of the latest [postponement](HandoffEvent::Postponed).
    postponed_until: Instant,
    /// Whether the latest delivery that ended was refused or not answered.
    is_refusing: bool,
    /// When the present pass began, unless it has failed to hand over a hint.
    pass_began: Option<Instant>,
    /// The target has taken all hints that were stored before this moment.
    delivered_until: Option<Instant>,
}

/// The state machine of a fallback's handoff, for all targets.
#[derive(Debug)]
pub struct HintedHandoff {
    config: HandoffConfig,
    targets: BTreeMap<NodeId, Target>,
    /// The target of each delivery under way.
    deliveries: BTreeMap<DeliveryId, NodeId>,
    next_delivery: u64,
    /// The most hints under way to one target, within the background budget.
    window_max: usize,
    effects: VecDeque<HandoffEffect>,
}

impl HintedHandoff {
    /// Creates a machine with no connected target and no hints.
    #[must_use]
    pub fn new(config: HandoffConfig) -> Self {
        Self {
            config,
            targets: BTreeMap::new(),
            deliveries: BTreeMap::new(),
            next_delivery: 0,
            window_max: config.window_max,
            effects: VecDeque::new(),
        }
    }

    /// Takes in an event.
    pub fn handle(&mut self, now: Instant, event: HandoffEvent) {
        let target = match event {
            HandoffEvent::Up(node) => {
                self.target(node).up = true;
                node
            }
            HandoffEvent::Down(node) => {
                self.down(node);
                node
            }
            HandoffEvent::Pending(node) => {
                let target = self.target(node);
                if target.is_at_rest() && target.delivered_until.is_some() {
                    target.delivered_until = Some(now);
                }
                target.pending = true;
                node
            }
            HandoffEvent::Reroute(node) => {
                self.target(node).reroutes = true;
                node
            }
            HandoffEvent::NotRemoved(node) => {
                let pause = self.config.pause;
                self.target(node).pass_again(now + pause);
                node
            }
            HandoffEvent::Scanned { target: node, rows, reached, end } => {
                let target = self.target(node);
                // If the link was lost meanwhile, the pass that asked for these rows has ended.
                if core::mem::take(&mut target.scanning) && target.passing {
                    target.after = reached.or(target.after.take());
                    target.ready.extend(rows);
                    target.passing = !end;
                }
                node
            }
            HandoffEvent::ScanFailed(node) => {
                let pause = self.config.pause;
                let target = self.target(node);
                target.scanning = false;
                target.passing = false;
                target.pass_again(now + pause);
                node
            }
            HandoffEvent::Progressed(delivery) => {
                let Some(node) = self.deliveries.get(&delivery).copied() else { return };
                self.target(node).in_flight.insert(delivery, now);
                return;
            }
            HandoffEvent::Taken(delivery) => {
                let Some((node, sent)) = self.ended(delivery) else { return };
                let HandoffConfig { slow, window_max: most, .. } = self.config;
                let target = self.target(node);
                // A window that grew during a postponement would end it with a burst.
                let quick = now.saturating_since(sent) <= slow && now >= target.postponed_until;
                target.is_refusing = false;
                target.window =
                    if quick { (target.window + 1).min(most) } else { (target.window / 2).max(1) };
                node
            }
            HandoffEvent::Refused(delivery) => {
                let Some((node, _)) = self.ended(delivery) else { return };
                self.refused(now, node);
                node
            }
            HandoffEvent::Postponed { delivery, hint, until } => {
                let Some((node, _)) = self.ended(delivery) else { return };
                let target = self.target(node);
                target.ready.push_front(hint);
                target.window = (target.window / 2).max(1);
                (target.wait_until, target.postponed_until) = (target.wait_until.max(until), until);
                node
            }
            HandoffEvent::Budget(share) => {
                self.window_max = part_of(self.config.window_max, share).max(1);
                let nodes: Vec<NodeId> = self.targets.keys().copied().collect();
                for node in nodes {
                    self.advance(now, node);
                }
                return;
            }
        };
        self.advance(now, target);
    }

    /// Gives up deliveries that were not answered in time, and sends again to targets whose pause
    /// is over.
    pub fn handle_timeout(&mut self, now: Instant) {
        let patience = self.config.patience;
        let nodes: Vec<NodeId> = self.targets.keys().copied().collect();
        for node in nodes {
            let target = self.target(node);
            let late: Vec<DeliveryId> = target
                .in_flight
                .iter()
                .filter(|(_, sent)| **sent + patience <= now)
                .map(|(delivery, _)| *delivery)
                .collect();
            for delivery in &late {
                self.ended(*delivery);
            }
            if !late.is_empty() {
                self.refused(now, node);
            }
            self.advance(now, node);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let of_target = |target: &Target| {
            let oldest = target.in_flight.values().min();
            let answer = oldest.map(|sent| *sent + self.config.patience);
            let again = (target.has_work() && !target.scanning)
                .then_some(target.wait_until)
                .filter(|_| target.in_flight.is_empty());
            answer.into_iter().chain(again).min()
        };
        self.targets.values().filter_map(of_target).min()
    }

    /// The next effect to carry out.
    pub fn poll_effect(&mut self) -> Option<HandoffEffect> {
        self.effects.pop_front()
    }

    /// The target has taken every hint that was stored before this moment. `None` until a pass has handed
    /// over all that it found.
    #[must_use]
    pub fn delivered_until(&self, target: NodeId, now: Instant) -> Option<Instant> {
        let target = self.targets.get(&target)?;
        target.delivered_until.map(|until| if target.is_at_rest() { now } else { until })
    }

    /// Whether a maximum repair rate holds back hints that the target would take.
    #[must_use]
    pub fn is_postponed(&self, target: NodeId, now: Instant) -> bool {
        self.targets.get(&target).is_some_and(|it| now <= it.postponed_until && !it.is_refusing)
    }

    /// Whether the delivery is still unanswered.
    #[must_use]
    pub fn is_under_way(&self, delivery: DeliveryId) -> bool {
        self.deliveries.contains_key(&delivery)
    }

    fn target(&mut self, node: NodeId) -> &mut Target {
        self.targets.entry(node).or_insert_with(|| Target {
            up: false,
            pending: false,
            reroutes: false,
            passing: false,
            scanning: false,
            after: None,
            ready: VecDeque::new(),
            in_flight: BTreeMap::new(),
            window: FIRST_WINDOW,
            wait_until: Instant::ZERO,
            postponed_until: Instant::ZERO,
            is_refusing: false,
            pass_began: None,
            delivered_until: None,
        })
    }

    fn down(&mut self, node: NodeId) {
        let target = self.target(node);
        target.up = false;
        // The next pass can start from the first row: hints that the target took are removed by
        // then.
        target.pending |=
            target.passing || !target.ready.is_empty() || !target.in_flight.is_empty();
        (target.passing, target.pass_began) = (false, None);
        target.ready.clear();
        target.after = None;
        target.window = FIRST_WINDOW;
        let open = core::mem::take(&mut target.in_flight);
        for delivery in open.keys() {
            self.deliveries.remove(delivery);
        }
    }

    fn ended(&mut self, delivery: DeliveryId) -> Option<(NodeId, Instant)> {
        let node = self.deliveries.remove(&delivery)?;
        let sent = self.target(node).in_flight.remove(&delivery)?;
        Some((node, sent))
    }

    fn refused(&mut self, now: Instant, node: NodeId) {
        let pause = self.config.pause;
        let target = self.target(node);
        (target.window, target.is_refusing) = ((target.window / 2).max(1), true);
        target.pass_again(now + pause);
    }

    /// Does what the target's state allows now.
    fn advance(&mut self, now: Instant, node: NodeId) {
        let most = self.window_max;
        loop {
            let target = self.target(node);
            let window = target.window.min(most);
            if now < target.wait_until || target.in_flight.len() >= window {
                return;
            }
            if let Some(hint) = target.ready.pop_front() {
                self.next_delivery += 1;
                let delivery = DeliveryId(self.next_delivery);
                self.target(node).in_flight.insert(delivery, now);
                self.deliveries.insert(delivery, node);
                let target = node;
                self.effects.push_back(HandoffEffect::Deliver { delivery, target, hint });
                continue;
            }
            if target.scanning {
                return;
            }
            if !target.passing {
                // A new pass must wait for all answers to the last one. Otherwise it would send
                // hints twice.
                if !target.in_flight.is_empty() {
                    return;
                }
                target.delivered_until = target.pass_began.take().or(target.delivered_until);
                if !target.wants_pass() {
                    return;
                }
                target.pass_began = target.up.then_some(now);
                // Without a link, the target's own hints are still to be sent after the pass.
                target.pending &= !target.up;
                target.reroutes = false;
                target.passing = true;
                target.after = None;
            }
            target.scanning = true;
            let after = target.after.clone();
            let rows_max = ROWS_PER_SCAN;
            self.effects.push_back(HandoffEffect::Scan { target: node, after, rows_max });
            return;
        }
    }
}

impl Target {
    fn is_at_rest(&self) -> bool {
        !self.pending && !self.passing && self.ready.is_empty() && self.in_flight.is_empty()
    }

    fn has_work(&self) -> bool {
        self.wants_pass() || self.passing || !self.ready.is_empty()
    }

    fn wants_pass(&self) -> bool {
        self.up && self.pending || self.reroutes
    }

    /// Plans another pass for hints that this one could not hand over.
    fn pass_again(&mut self, at: Instant) {
        (self.pending, self.pass_began) = (true, None);
        self.reroutes |= !self.up;
        self.wait_until = at;
    }
}

#[cfg(test)]
mod tests;

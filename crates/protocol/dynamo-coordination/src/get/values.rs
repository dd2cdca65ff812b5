//! Which nodes send values.
//!
//! The get asks the best replica for all values. The others may leave long values out, because
//! their dots are enough to see whether all replicas agree. If the best replica lacks a version, the
//! get fetches the value in a second round.
//!
//! A long value should not cross between sites while a nearer replica is sending it. So a far node
//! answers with its dots alone, even as a hedge. The get fetches values from it only if the other
//! replicas lack them, fail, or have not sent them in time.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::{Instant, NodeId};

use super::{Get, GetPlan};

/// Values up to this length travel with every answer of a far node. Leaving them out would save less
/// than a second round to another site costs when replicas differ.
pub const INLINE_VALUE_BYTES: u32 = 4096;
/// The same for a near node, to which a second round is cheap. Longer values would fill a packet
/// with one or two answers, where a dozen fit without them.
pub(super) const NEAR_INLINE_VALUE_BYTES: u32 = 512;

/// The least time that a get waits for long values before it fetches them from a far node too. A
/// replica in the same site reads and sends the largest default value in a fraction of this.
pub(super) const FAR_VALUES_DELAY: Duration = Duration::from_millis(50);
/// The get waits this many times as long as the far node took for its dots, if that is longer. A
/// long value takes several round trips, and the further away it is, the less it helps to fetch it.
const FAR_VALUES_ROUND_TRIPS: u32 = 10;

/// The `value_bytes_max` of a question with which a [`Get`] begins. `place` counts the replicas before the asked
/// one, and `needed` and `values` are those of the plan.
#[must_use]
pub fn first_value_limit(place: usize, needed: u8, values: bool, is_far: bool) -> u32 {
    value_limit(values, place == 0 || place >= needed.into() && !is_far, is_far)
}

fn value_limit(needs_values: bool, everything: bool, is_far: bool) -> u32 {
    match (needs_values, everything, is_far) {
        (true, true, _) => u32::MAX,
        (true, false, false) => NEAR_INLINE_VALUE_BYTES,
        // Without a second round, read repair can send only the values that have arrived.
        (true, false, true) | (false, ..) => INLINE_VALUE_BYTES,
    }
}

/// The nodes that send long values only if no other node does.
#[derive(Debug)]
pub(super) struct FarNodes {
    nodes: Vec<NodeId>,
    began: Instant,
    /// `None` once that moment has passed, and without far nodes.
    pub(super) spared_until: Option<Instant>,
    /// While far nodes are spared, the nodes that were asked for long values.
    asked_for_values: Vec<NodeId>,
}

impl FarNodes {
    pub(super) fn new(nodes: Vec<NodeId>, plan: &GetPlan, now: Instant) -> Self {
        let half_time = || now + plan.deadline.saturating_since(now) / 2;
        let spared_until = (!nodes.is_empty()).then(|| plan.stand_in_at.min(half_time()));
        Self { nodes, began: now, spared_until, asked_for_values: Vec::new() }
    }

    /// A far node that answers quickly is spared for less time.
    pub(super) fn note_answer(&mut self, now: Instant, from: NodeId) {
        if let Some(at) = self.spared_until.as_mut().filter(|_| self.nodes.contains(&from)) {
            let delay = now.saturating_since(self.began) * FAR_VALUES_ROUND_TRIPS;
            *at = (*at).min(self.began + delay.max(FAR_VALUES_DELAY));
        }
    }
}

impl Get {
    /// Whether a node is far, and the get still counts on long values from another node.
    pub(super) fn is_spared(&self, node: NodeId) -> bool {
        self.far.spared_until.is_some()
            && self.far.nodes.contains(&node)
            && self.far.asked_for_values.iter().any(|asked| self.waiting.contains(asked))
    }

    /// Notes that a node is asked, and returns the length above which it may leave values out.
    pub(super) fn ask_for_values(&mut self, node: NodeId, everything: bool) -> u32 {
        if self.plan.values && everything && self.far.spared_until.is_some() {
            self.far.asked_for_values.push(node);
        }
        value_limit(self.plan.values, everything, self.far.nodes.contains(&node))
    }

    /// Asks again those nodes that have left out a value which no other answer carries.
    pub(super) fn fetch_values(&mut self) {
        let sources = self.answers.whole().filter(|answer| {
            answer.without_values
                && self.answers.lack_values_of(&answer.record)
                && !self.waiting.contains(&answer.node)
        });
        let sources: Vec<NodeId> = sources.map(|answer| answer.node).collect();
        for node in sources {
            if !self.is_spared(node) {
                self.ask(node, true);
            }
        }
    }

    /// The nodes that have sent their dots, and have not answered the fetch of their values.
    pub(super) fn owing_values(&self) -> impl Iterator<Item = NodeId> {
        self.answers.whole().map(|answer| answer.node).filter(|node| self.waiting.contains(node))
    }
}

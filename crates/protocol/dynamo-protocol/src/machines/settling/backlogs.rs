//! Learns how far each member has delivered its hints.
//!
//! A member that has been reachable for a settling period may still be working through the hints of a long
//! network partition. If the GC watermark passed them, an older put could return after its delete.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{BACKLOGS_FROM, PeerMessage};
use dynamo_types::{Instant, NodeId};

use super::Settling;
use crate::effect::Lane;

/// Stands for hints of any age.
const AGE_UNKNOWN: u32 = u32::MAX;

/// The undelivered hints of one member, on this node's monotonic clock. `None` is earlier than any moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Backlogs {
    /// The member has delivered all hints from before this moment, except those for the `waiting` nodes.
    as_of: Option<Instant>,
    /// The same moment for each node that has yet to get some hints. Only members and former members have any.
    waiting: BTreeMap<NodeId, Option<Instant>>,
}

impl Backlogs {
    /// The answer to a question of this moment. The member has measured the ages later, so the moments err early.
    fn new(asked_at: Instant, ages_ms: &[(NodeId, u32)]) -> Self {
        let since =
            |age: u32| (age != AGE_UNKNOWN).then(|| asked_at - Duration::from_millis(age.into()));
        let waiting = ages_ms.iter().map(|(node, age)| (*node, since(*age))).collect();
        Self { as_of: Some(asked_at), waiting }
    }

    /// The member has delivered all hints for these replicas that it stored before this moment.
    pub(super) fn delivered_until(&self, replicas: &[NodeId]) -> Option<Instant> {
        replicas
            .iter()
            .filter_map(|node| self.waiting.get(node).copied())
            .fold(self.as_of, Ord::min)
    }
}

impl Settling<'_> {
    pub(super) fn ask_for_backlogs(&mut self) {
        let asked_at = self.base.now.monotonic;
        for member in self.membership.connected(self.base) {
            if self.membership.may_ask(member, BACKLOGS_FROM) {
                self.base.send(member, Lane::SMALL, PeerMessage::AskBacklogs { asked_at });
            }
        }
    }

    pub(crate) fn backlogs_asked(&mut self, from: NodeId, asked_at: Instant) {
        let ages_ms = self.ages_of_own_hints();
        self.base.send(from, Lane::SMALL, PeerMessage::Backlogs { asked_at, ages_ms });
    }

    pub(crate) fn backlogs_received(
        &mut self,
        from: NodeId,
        asked_at: Instant,
        ages_ms: &[(NodeId, u32)],
    ) {
        if asked_at > self.base.now.monotonic {
            self.base.counters.messages_refused += 1;
        } else if self.base.is_reachable(from) {
            self.state.backlogs.insert(from, Backlogs::new(asked_at, ages_ms));
        }
    }

    /// What counts of a member's hints. Nothing is known of them until it has stayed for a settling period.
    pub(super) fn backlogs_of(&self, member: NodeId) -> Backlogs {
        let now = self.base.now.monotonic;
        if !self.has_stayed(member) {
            Backlogs::default()
        } else if member == self.base.here {
            Backlogs::new(now, &self.ages_of_own_hints())
        } else if self.membership.may_ask(member, BACKLOGS_FROM) {
            self.state.backlogs.get(&member).cloned().unwrap_or_default()
        } else {
            // An older release cannot be asked, so the settling period has to suffice.
            Backlogs::new(now, &[])
        }
    }

    fn ages_of_own_hints(&self) -> Vec<(NodeId, u32)> {
        let now = self.base.now.monotonic;
        let age_ms = |target| {
            let age = now.saturating_since(self.handoff.delivered_until(target, now)?);
            u32::try_from(age.as_nanos().div_ceil(1_000_000)).ok()
        };
        let targets = self.base.replica.hint_counts().map(|(target, _)| target);
        targets.map(|target| (target, age_ms(target).unwrap_or(AGE_UNKNOWN))).collect()
    }
}

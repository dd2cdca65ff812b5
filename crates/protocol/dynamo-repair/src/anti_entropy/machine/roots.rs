//! Compares the roots of all partitions that this node shares with a peer.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_messages::RepairMessage;
use dynamo_messages::repair::{ClockDigest, PartitionRoot, RootsAnswer, RootsQuestion};
use dynamo_types::{Instant, NodeId, PartitionId};
use dynamo_versioning::DotClock;

use super::{AntiEntropy, Local};
use crate::anti_entropy::event::PartitionState;
use crate::anti_entropy::peers::Asked;

/// A question ends after the partition with which its clocks reach this many intervals. Both nodes hash
/// those clocks while requests wait, and the horizons of a large node have tens of millions of intervals.
const QUESTION_INTERVALS_MAX: usize = 100_000;

impl AntiEntropy {
    pub(super) fn ask_roots(&mut self, local: Local<'_>, node: NodeId) {
        self.schedule_recovery(local, node);
        self.schedule_roots(local.now, node);
        self.send_next_roots(local, node);
    }

    /// Continues the current round of comparisons, or begins the next round.
    fn send_next_roots(&mut self, local: Local<'_>, node: NodeId) {
        let number = self.next_roots_number;
        let Some(peer) = self.peers.get_mut(node) else { return };
        let first = peer.roots_resume_at.take().unwrap_or(PartitionId(0));
        let (mut roots, mut intervals) = (Vec::new(), 0);
        for (&partition, _) in peer.links.range(first..) {
            if intervals >= QUESTION_INTERVALS_MAX {
                peer.roots_resume_at = Some(partition);
                break;
            }
            // A former member's copy differs more with every write, so its root is not compared.
            // The transfer asks for an exchange when it needs one.
            if !local.sides(partition, node).any_left()
                && let Some(state) = local.partitions.state(partition)
                && let Some(root) = root_of(partition, state)
            {
                intervals +=
                    state.clock.dots.interval_count() + state.clock.horizon.interval_count();
                roots.push(root);
            }
        }
        if roots.is_empty() {
            return;
        }
        let asked = roots.iter().map(|root| root.partition).collect();
        peer.asked = Some(Asked { number, at: local.now, partitions: asked });
        self.next_roots_number = number.wrapping_add(1);
        self.counters.roots_asked += 1;
        self.send(node, RepairMessage::Roots(RootsQuestion { number, roots }));
    }

    pub(super) fn answer_roots(
        &mut self,
        local: Local<'_>,
        from: NodeId,
        question: &RootsQuestion,
    ) {
        let Some(peer) = self.peers.get(from) else { return };
        let answer = question.answer(|partition| {
            peer.links.get(&partition)?;
            root_of(partition, local.partitions.state(partition)?)
        });
        let asked = question.roots.iter().map(|root| root.partition);
        self.verify_equal(local.now, from, asked, &answer);
        for partition in &answer.differing {
            // The asker opens the session. If it is held up, this node does so later. After an
            // absence many partitions differ, and both nodes open as many sessions as they may.
            let link = self.peers.link(from, *partition);
            let were_apart = link.is_some_and(|link| link.is_uncompared);
            let due = if were_apart { local.now } else { local.now + self.config.interval };
            self.peers.set_due(from, *partition, due);
        }
        // One comparison serves both nodes, so this node's own can wait.
        self.schedule_roots(local.now, from);
        self.send(from, RepairMessage::RootsAnswer(answer));
    }

    pub(super) fn roots_answered(&mut self, local: Local<'_>, from: NodeId, answer: &RootsAnswer) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let Some(asked) = peer.asked.take_if(|asked| asked.number == answer.number) else {
            self.counters.messages_ignored += 1;
            return;
        };
        let has_more = peer.roots_resume_at.is_some();
        self.verify_equal(asked.at, from, asked.partitions.iter().copied(), answer);
        self.schedule_roots(asked.at, from);
        for partition in &answer.differing {
            if asked.partitions.binary_search(partition).is_ok() {
                self.peers.set_due(from, *partition, local.now);
            }
        }
        if has_more {
            self.send_next_roots(local, from);
        }
    }

    /// Marks the partitions that are equal as verified.
    fn verify_equal(
        &mut self,
        as_of: Instant,
        from: NodeId,
        asked: impl Iterator<Item = PartitionId>,
        answer: &RootsAnswer,
    ) {
        let unequal: BTreeSet<PartitionId> =
            answer.differing.iter().chain(&answer.not_compared).copied().collect();
        for partition in asked.filter(|partition| !unequal.contains(partition)) {
            self.counters.roots_equal += 1;
            self.peers.set_verified(from, partition, Some(as_of));
        }
    }

    fn schedule_roots(&mut self, now: Instant, node: NodeId) {
        let mut interval = self.config.interval;
        // A node that has just started cannot compare all of its partitions yet. Ask again soon,
        // and double the delay each time.
        if let Some(peer) = self.peers.get(node)
            && let Some(connected_at) = peer.connected_at
            && peer.links.values().any(|link| link.is_uncompared)
        {
            interval = interval.min(now.saturating_since(connected_at).max(self.config.retry));
        }
        let next = now + interval * 9 / 10 + self.random_up_to(interval / 5);
        if let Some(peer) = self.peers.get_mut(node) {
            peer.next_roots = Some(next);
        }
    }
}

/// The root that a peer is sent; `None` while the copy is incomplete.
fn root_of(partition: PartitionId, state: PartitionState<'_>) -> Option<PartitionRoot> {
    let root = state.tree.root();
    (!state.incomplete).then(|| PartitionRoot { partition, root, clock: digest_of(state.clock) })
}

/// The digest of a clock: equal on all replicas that have incorporated and collected the same dots.
fn digest_of(clock: &DotClock) -> ClockDigest {
    let hash = blake3::hash(&clock.encode());
    let mut first = [0; 8];
    first.copy_from_slice(&hash.as_bytes()[..8]);
    ClockDigest(u64::from_be_bytes(first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_merkle::SumTree;
    use dynamo_types::{ActorId, PartitionCount};
    use dynamo_versioning::Dot;

    #[test]
    fn roots_tell_dots_from_horizon_and_are_the_same_on_all_builds() {
        let tree = SumTree::new(PartitionCount::new(1).unwrap(), 0);
        let root = |clock: &DotClock, incomplete| {
            root_of(
                PartitionId(3),
                PartitionState {
                    register: dynamo_types::RegisterTag::of_digest(1),
                    one_at_a_time: false,
                    tree: &tree,
                    clock,
                    incomplete,
                    losses: 0,
                    is_moving: false,
                    records: 0,
                    bytes: 0,
                },
            )
        };
        let mut clock = DotClock::new();
        let empty = root(&clock, false).unwrap();
        clock.dots.insert(Dot::new(ActorId(1), 1));
        let dots = root(&clock, false).unwrap();
        clock.horizon.insert(Dot::new(ActorId(1), 1));
        let both = root(&clock, false).unwrap();
        assert!(empty != dots && dots != both && empty != both);
        assert_eq!(root(&clock, true), None);
        assert_eq!(both.clock, ClockDigest(3_007_199_405_891_511_905));
    }
}

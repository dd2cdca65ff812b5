//! Remembers which keys have an unanswered write on a peer's lane for large messages.
//!
//! Small messages use another lane, so they overtake large ones. Two kinds of small message must
//! follow a large write of their key instead:
//!
//! - A patch that arrives before its base is refused, and the whole value is sent again.
//! - A read that overtakes the write finds the replica stale, so every get during the transfer
//!   would send the value again as a read repair.
//!
//! Both cases cost only bandwidth, so it is always safe to forget a key.

use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_messages::OperationId;
use dynamo_types::{Instant, NodeId, Position};

/// Further keys are not remembered. With 64 KiB for each key, this many fill the lanes to seven
/// peers. The table then takes about a mebibyte.
const KEYS_MAX: usize = 8192;
/// After this time, the write or its answer counts as lost.
const PATIENCE: Duration = Duration::from_secs(30);

/// The last unanswered write of each key and peer. A lane keeps its order, so the answer to that
/// write shows that all earlier ones have arrived too.
#[derive(Debug, Default)]
pub struct LargeWrites {
    by_key: BTreeMap<(NodeId, Position), OperationId>,
    /// The same entries, with their times of sending.
    by_operation: BTreeMap<(NodeId, OperationId), (Position, Instant)>,
}

impl LargeWrites {
    /// Notes a write on the lane for large messages. An operation must write only one key.
    pub fn sent(&mut self, to: NodeId, key: Position, operation: OperationId, now: Instant) {
        if let Some(earlier) = self.by_key.remove(&(to, key)) {
            self.by_operation.remove(&(to, earlier));
        }
        if self.by_key.len() < KEYS_MAX {
            self.by_key.insert((to, key), operation);
            self.by_operation.insert((to, operation), (key, now));
        }
    }

    /// Whether a small message for this key could overtake a write.
    #[inline]
    #[must_use]
    pub fn is_pending(&self, to: NodeId, key: Position) -> bool {
        !self.by_key.is_empty() && self.by_key.contains_key(&(to, key))
    }

    /// Notes the answer to an operation of any kind.
    #[inline]
    pub fn answered(&mut self, from: NodeId, operation: OperationId) {
        if !self.by_operation.is_empty()
            && let Some((key, _)) = self.by_operation.remove(&(from, operation))
        {
            self.by_key.remove(&(from, key));
        }
    }

    /// Forgets the writes to a peer whose link has broken.
    pub fn disconnected(&mut self, node: NodeId) {
        self.retain(|to, _| to != node);
    }

    /// Forgets the writes that have not been answered for 30 seconds.
    pub fn expire(&mut self, now: Instant) {
        self.retain(|_, sent| now.saturating_since(sent) <= PATIENCE);
    }

    fn retain(&mut self, is_kept: impl Fn(NodeId, Instant) -> bool) {
        self.by_operation.retain(|(to, _), (_, sent)| is_kept(*to, *sent));
        self.by_key.retain(|(to, _), operation| self.by_operation.contains_key(&(*to, *operation)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const KEY: Position = Position(7);
    const NOW: Instant = Instant(5);

    #[test]
    fn a_key_is_pending_until_its_peer_answers_the_last_write() {
        let mut writes = LargeWrites::default();
        writes.sent(A, KEY, OperationId(1), NOW);
        writes.sent(A, KEY, OperationId(2), NOW);
        assert!(!writes.is_pending(B, KEY) && !writes.is_pending(A, Position(8)));
        writes.answered(A, OperationId(1));
        writes.answered(B, OperationId(2));
        assert!(writes.is_pending(A, KEY));
        writes.answered(A, OperationId(2));
        assert!(writes.by_key.is_empty() && writes.by_operation.is_empty());
    }

    #[test]
    fn a_broken_link_or_a_lost_answer_releases_a_key() {
        let mut writes = LargeWrites::default();
        writes.sent(A, KEY, OperationId(1), NOW);
        writes.sent(B, KEY, OperationId(1), NOW);
        writes.disconnected(A);
        writes.expire(NOW + PATIENCE);
        assert!(!writes.is_pending(A, KEY) && writes.is_pending(B, KEY));
        writes.expire(NOW + PATIENCE * 2);
        assert!(writes.by_key.is_empty() && writes.by_operation.is_empty());
    }

    #[test]
    fn a_full_table_takes_no_new_key_but_follows_the_known_ones() {
        let mut writes = LargeWrites::default();
        let beyond = KEYS_MAX as u64;
        for number in 0..=beyond {
            writes.sent(A, Position(number.into()), OperationId(number), NOW);
        }
        assert!(!writes.is_pending(A, Position(beyond.into())));
        writes.sent(A, KEY, OperationId(u64::MAX), NOW);
        writes.answered(A, OperationId(7));
        assert!(writes.is_pending(A, KEY));
        assert_eq!((writes.by_key.len(), writes.by_operation.len()), (KEYS_MAX, KEYS_MAX));
    }
}

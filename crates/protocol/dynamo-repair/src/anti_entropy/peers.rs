//! What this node knows of its peers: the partitions shared with each, which of these are verified,
//! and when sessions are due.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

use dynamo_types::{Instant, NodeId, PartitionId};

use super::large_leaves::CostlyLeaves;
use super::session::SessionKey;

/// All peers. Memory is bounded by the number of pairs of peer and shared partition: some 100 bytes
/// each.
#[derive(Debug, Default)]
pub(super) struct Peers {
    peers: BTreeMap<NodeId, Peer>,
    /// Pairs for which a session is due, now or later, but not under way.
    due: BTreeSet<(Cause, Instant, NodeId, PartitionId)>,
}

/// Why a session runs. Each cause has its own queue and its own limit of sessions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// A change of the replica set waits for the session.
    Transfer,
    /// A copy is incomplete, and its partition has one replica too few until the session ends.
    Refill,
    /// The copies differ.
    #[default]
    Repair,
}

impl Cause {
    pub(super) const ALL: [Self; 3] = [Self::Transfer, Self::Refill, Self::Repair];
}

/// One peer.
#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) is_connected: bool,
    /// When the latest connection began.
    pub(super) connected_at: Option<Instant>,
    /// When this node compares roots with the peer next.
    pub(super) next_roots: Option<Instant>,
    pub(super) asked: Option<Asked>,
    /// The first partition that did not fit into the last question. It outlasts a lost answer or
    /// connection, so that an unreliable link does not starve the later partitions.
    pub(super) roots_resume_at: Option<PartitionId>,
    pub(super) links: BTreeMap<PartitionId, Link>,
}

/// A comparison of roots that the peer has not answered.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) number: u32,
    pub(super) at: Instant,
    /// In order, without partitions that were reset since.
    pub(super) partitions: Vec<PartitionId>,
}

/// A partition that is shared with a peer.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Link {
    /// The time as of which both nodes were found to hold the same, or had exchanged all that
    /// differed.
    pub(super) verified: Option<Instant>,
    /// When the last exchange began that failed only because a disk refused records.
    pub(super) offered: Option<Instant>,
    /// Whether the nodes have been apart since they last verified the partition.
    pub(super) is_uncompared: bool,
    /// When one of the nodes last missed a write, unless they have verified the partition since.
    pub(super) missed_at: Option<Instant>,
    /// Why the next session runs.
    pub(super) cause: Cause,
    /// How often the peer has refused the session that a transfer or a refill waits for.
    pub(super) refusals: u32,
    /// How badly sessions have gone since the last verification or the last reset.
    pub(super) setbacks: u8,
    /// Until when sessions leave out the leaves that keep changing, because their last scan was expensive.
    pub(super) rests_until: Option<Instant>,
    /// The leaves to which the rest applies.
    pub(super) costly_leaves: CostlyLeaves,
    /// When the next session about it is due.
    due: Option<Instant>,
    /// The session about it that is under way.
    session: Option<SessionKey>,
}

impl Link {
    /// The leaves that rest now, unless either node is known to need a comparison.
    pub(super) fn resting_leaves(&self, now: Instant) -> Option<CostlyLeaves> {
        let is_needed = self.verified.is_none() || self.is_uncompared || self.missed_at.is_some();
        (!is_needed && Some(now) < self.rests_until).then_some(self.costly_leaves)
    }
}

impl Peers {
    pub(super) fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    pub(super) fn get_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.get_mut(&node)
    }

    pub(super) fn connected(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.peers.iter().filter(|(_, peer)| peer.is_connected).map(|(node, peer)| (*node, peer))
    }

    pub(super) fn link(&self, node: NodeId, partition: PartitionId) -> Option<&Link> {
        self.peers.get(&node)?.links.get(&partition)
    }

    /// The peers that share a partition with this node.
    pub(super) fn sharing(&self, partition: PartitionId) -> Vec<NodeId> {
        let sharing = self.peers.iter().filter(|(_, peer)| peer.links.contains_key(&partition));
        sharing.map(|(node, _)| *node).collect()
    }

    /// Sets the partitions shared with a peer. Returns the sessions about partitions that are no
    /// longer shared.
    pub(super) fn share(&mut self, node: NodeId, shared: Vec<PartitionId>) -> Vec<SessionKey> {
        let shared: BTreeSet<PartitionId> = shared.into_iter().collect();
        let peer = self.peers.entry(node).or_default();
        let mut unshared = Vec::new();
        peer.links.retain(|partition, link| {
            let stays = shared.contains(partition);
            if !stays {
                unshared.extend(link.session);
                if let Some(due) = link.due {
                    self.due.remove(&(link.cause, due, node, *partition));
                }
            }
            stays
        });
        for partition in shared {
            peer.links.entry(partition).or_default();
        }
        unshared
    }

    /// Sets the peers that share a partition. Returns its sessions with all other peers.
    pub(super) fn share_partition(
        &mut self,
        partition: PartitionId,
        nodes: &[NodeId],
    ) -> Vec<SessionKey> {
        let mut unshared = Vec::new();
        for node in self.sharing(partition).into_iter().filter(|node| !nodes.contains(node)) {
            self.clear_due(node, partition);
            let link = self.get_mut(node).and_then(|peer| peer.links.remove(&partition));
            unshared.extend(link.and_then(|link| link.session));
        }
        for node in nodes {
            self.peers.entry(*node).or_default().links.entry(partition).or_default();
        }
        unshared
    }

    /// Records that both nodes hold the same as of that time, so no session is due. With `None`,
    /// the pair is no longer verified, and a session that is due stays due.
    pub(super) fn set_verified(
        &mut self,
        node: NodeId,
        partition: PartitionId,
        as_of: Option<Instant>,
    ) {
        self.change(node, partition, |link| {
            link.verified = as_of.and_then(|as_of| link.verified.max(Some(as_of)));
            link.offered = None;
            link.is_uncompared &= as_of.is_none();
            link.missed_at = link.missed_at.filter(|at| Some(*at) >= as_of);
            link.due = link.due.filter(|_| as_of.is_none());
            (link.cause, link.refusals, link.setbacks) = (Cause::Repair, 0, 0);
        });
    }

    /// Notes that a transfer waits for this pair, until the next call of `set_verified`.
    pub(super) fn set_awaited(&mut self, node: NodeId, partition: PartitionId) {
        self.change(node, partition, |link| link.cause = Cause::Transfer);
    }

    /// Notes that this node's incomplete copy waits for this pair, until the next call of `set_verified`.
    pub(super) fn set_refilling(&mut self, node: NodeId, partition: PartitionId) {
        self.change(node, partition, |link| link.cause = link.cause.min(Cause::Refill));
    }

    pub(super) fn set_offered(&mut self, node: NodeId, partition: PartitionId, as_of: Instant) {
        self.change(node, partition, |link| link.offered = Some(as_of));
    }

    pub(super) fn set_missed(&mut self, node: NodeId, partition: PartitionId, at: Instant) {
        self.change(node, partition, |link| link.missed_at = Some(at));
    }

    /// Begins a rest after a session. A session that left something out does not prolong a rest, or its
    /// scans of other leaves could postpone the changing leaves for ever.
    pub(super) fn rest(
        &mut self,
        node: NodeId,
        partition: PartitionId,
        (rest, leaves): (Range<Instant>, CostlyLeaves),
        is_complete: bool,
    ) {
        self.change(node, partition, |link| {
            let earlier = link.resting_leaves(rest.start).unwrap_or_default();
            link.costly_leaves = earlier.union(leaves);
            if is_complete || link.rests_until <= Some(rest.start) {
                link.rests_until = link.rests_until.max(Some(rest.end));
            }
        });
    }

    pub(super) fn count_refusal(&mut self, node: NodeId, partition: PartitionId) {
        self.change(node, partition, |link| link.refusals = link.refusals.saturating_add(1));
    }

    pub(super) fn count_setbacks(&mut self, node: NodeId, partition: PartitionId, count: u8) {
        self.change(node, partition, |link| link.setbacks = link.setbacks.saturating_add(count));
    }

    /// Schedules a session with a connected peer. An earlier time that is already set stays.
    pub(super) fn set_due(&mut self, node: NodeId, partition: PartitionId, at: Instant) {
        if self.peers.get(&node).is_some_and(|peer| peer.is_connected) {
            self.change(node, partition, |link| {
                link.due = Some(link.due.map_or(at, |due| due.min(at)));
            });
        }
    }

    pub(super) fn clear_due(&mut self, node: NodeId, partition: PartitionId) {
        self.change(node, partition, |link| link.due = None);
    }

    /// Cancels all scheduled sessions with a lost peer.
    pub(super) fn clear_all_due(&mut self, node: NodeId) {
        let links: Option<Vec<PartitionId>> =
            self.peers.get(&node).map(|peer| peer.links.keys().copied().collect());
        for partition in links.unwrap_or_default() {
            self.clear_due(node, partition);
        }
    }

    /// The session under way about a partition shared with a peer.
    pub(super) fn session(&self, node: NodeId, partition: PartitionId) -> Option<SessionKey> {
        self.link(node, partition)?.session
    }

    pub(super) fn session_began(&mut self, partition: PartitionId, key: SessionKey) {
        self.change(key.peer, partition, |link| link.session = Some(key));
    }

    pub(super) fn session_ended(&mut self, partition: PartitionId, key: SessionKey) {
        self.change(key.peer, partition, |link| {
            link.session = link.session.filter(|session| *session != key);
        });
    }

    /// When the next session is due, leaving out pairs whose session is under way.
    pub(super) fn next_due(&self, cause: Cause) -> Option<Instant> {
        self.queue(cause).next().map(|(at, ..)| at)
    }

    /// The pairs for which a session is due by now and not under way.
    pub(super) fn due(
        &self,
        cause: Cause,
        now: Instant,
    ) -> impl Iterator<Item = (NodeId, PartitionId, &Link)> {
        let due = self.queue(cause).take_while(move |(at, ..)| *at <= now);
        due.filter_map(|(_, node, partition)| Some((node, partition, self.link(node, partition)?)))
    }

    /// The scheduled sessions of one cause, earliest first.
    fn queue(&self, cause: Cause) -> impl Iterator<Item = (Instant, NodeId, PartitionId)> {
        self.due
            .range((cause, Instant::ZERO, NodeId(0), PartitionId(0))..)
            .take_while(move |(of, ..)| *of == cause)
            .map(|(_, at, node, partition)| (*at, *node, *partition))
    }

    /// Changes a link, and updates `due` to match.
    fn change(&mut self, node: NodeId, partition: PartitionId, change: impl FnOnce(&mut Link)) {
        let links = self.peers.get_mut(&node).map(|peer| &mut peer.links);
        let Some(link) = links.and_then(|links| links.get_mut(&partition)) else { return };
        let waits =
            |link: &Link| link.due.filter(|_| link.session.is_none()).map(|at| (link.cause, at));
        let before = waits(link);
        change(link);
        let after = waits(link);
        if before != after {
            if let Some((cause, at)) = before {
                self.due.remove(&(cause, at, node, partition));
            }
            if let Some((cause, at)) = after {
                self.due.insert((cause, at, node, partition));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::repair::SessionId;

    use super::*;

    const NODE: NodeId = NodeId(7);
    const PARTITION: PartitionId = PartitionId(3);

    fn connected() -> Peers {
        let mut peers = Peers::default();
        peers.share(NODE, Vec::from([PARTITION, PartitionId(4)]));
        peers.get_mut(NODE).unwrap().is_connected = true;
        peers
    }

    fn due(peers: &Peers) -> Vec<PartitionId> {
        peers.due(Cause::Repair, Instant(100)).map(|(_, partition, _)| partition).collect()
    }

    #[test]
    fn the_earliest_due_time_counts_once_the_open_session_ends() {
        let mut peers = connected();
        peers.set_due(NODE, PARTITION, Instant(50));
        peers.set_due(NODE, PARTITION, Instant(200));
        assert_eq!(
            (peers.next_due(Cause::Repair), due(&peers)),
            (Some(Instant(50)), Vec::from([PARTITION]))
        );
        let key = SessionKey { peer: NODE, session: SessionId(1), is_initiator: true };
        peers.session_began(PARTITION, key);
        peers.set_due(NODE, PARTITION, Instant(20));
        assert_eq!(peers.next_due(Cause::Repair), None);
        let other = SessionKey { session: SessionId(2), ..key };
        peers.session_ended(PARTITION, other);
        assert_eq!(peers.next_due(Cause::Repair), None, "that was another session");
        peers.session_ended(PARTITION, key);
        assert_eq!(peers.next_due(Cause::Repair), Some(Instant(20)));
    }

    #[test]
    fn verifying_cancels_the_due_session_and_keeps_the_latest_time() {
        let mut peers = connected();
        peers.set_due(NODE, PARTITION, Instant(50));
        peers.set_verified(NODE, PARTITION, Some(Instant(60)));
        peers.set_verified(NODE, PARTITION, Some(Instant(40)));
        assert_eq!(peers.next_due(Cause::Repair), None);
        assert_eq!(peers.link(NODE, PARTITION).unwrap().verified, Some(Instant(60)));
        peers.set_due(NODE, PARTITION, Instant(50));
        peers.set_verified(NODE, PARTITION, None);
        assert_eq!(due(&peers), [PARTITION], "what is not verified stays due");
        assert_eq!(peers.link(NODE, PARTITION).unwrap().verified, None);
    }

    #[test]
    fn nothing_is_due_with_a_peer_that_is_gone_or_for_what_is_not_shared() {
        let mut peers = connected();
        peers.set_due(NODE, PARTITION, Instant(50));
        peers.set_due(NODE, PartitionId(4), Instant(60));
        peers.set_due(NODE, PartitionId(9), Instant(1));
        peers.share(NODE, Vec::from([PARTITION]));
        assert_eq!(due(&peers), [PARTITION]);
        peers.get_mut(NODE).unwrap().is_connected = false;
        peers.clear_all_due(NODE);
        peers.set_due(NODE, PARTITION, Instant(50));
        assert_eq!(peers.next_due(Cause::Repair), None);
    }
}

//! Chooses the peer that fills an incomplete copy.
//!
//! The first exchange of such a copy carries all its records. The later ones only confirm them, and
//! carry hashes. So the first exchange waits for a preferred peer, as long as that peer is connected
//! and does not fail.

use alloc::collections::BTreeSet;

use dynamo_messages::repair::Refusal;
use dynamo_types::{NodeId, PartitionId};

use super::{AntiEntropy, Local};
use crate::anti_entropy::peers::Cause;
use crate::anti_entropy::session::Ending;

/// After this many setbacks, other peers may fill the copy. A transfer's refusals take more than a
/// second to reach it, which is enough for the peer to store the partition's configuration.
pub(super) const SETBACKS_MAX: u8 = 8;

impl AntiEntropy {
    /// Names the peers from which incomplete copies should get their records, such as those in this
    /// node's zone. This changes the order of exchanges, and leaves none out.
    pub fn prefer_sources(&mut self, nodes: BTreeSet<NodeId>) {
        self.preferred_sources = nodes;
    }

    /// The preferred peer that should fill this partition before a session with `peer` begins.
    pub(super) fn better_source(
        &self,
        local: Local<'_>,
        partition: PartitionId,
        peer: NodeId,
    ) -> Option<NodeId> {
        let is_unfilled = local.partitions.state(partition)?.one_at_a_time;
        if !is_unfilled || self.preferred_sources.contains(&peer) {
            return None;
        }
        self.preferred_sources.iter().copied().find(|node| {
            let link = self.peers.link(*node, partition);
            link.is_some_and(|link| link.verified.is_none() && link.setbacks < SETBACKS_MAX)
                && self.peers.get(*node).is_some_and(|peer| peer.is_connected)
                && local.recovers_from(partition, *node)
        })
    }
}

/// How much the end of a session speaks against waiting for its peer.
pub(super) fn setbacks_of(ending: &Ending, cause: Cause) -> u8 {
    match (ending, cause) {
        // A busy peer works, and will have room.
        (Ending::Complete(_) | Ending::GaveWay | Ending::Refused(Refusal::Busy), _) => 0,
        (Ending::Refused(Refusal::OtherRegister), _)
        | (Ending::Refused(Refusal::NoMember), Cause::Transfer) => 1,
        // The peer's tree may take minutes to build, or its disk may hang.
        (Ending::Refused(Refusal::NoMember), Cause::Refill | Cause::Repair)
        | (Ending::Incomplete, _) => SETBACKS_MAX,
    }
}

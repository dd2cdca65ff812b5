//! A node's identity in SWIM: its id and its incarnation.

use dynamo_types::NodeId;

/// A node and its incarnation.
///
/// A verdict of "down" is final for one identity, so old news cannot undo it. A node that was
/// wrongly declared down continues under a higher incarnation, and so does a process that starts
/// again. Any higher incarnation wins, however far it jumps, so a node may return after any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SwimIdentity {
    /// The part of the identity that stays the same across restarts.
    pub node: NodeId,
    /// Higher with every process start (the wall clock in milliseconds will do), and one higher
    /// each time that a running process was declared down. This is not the actor of protocol rule
    /// 1.
    pub incarnation: u64,
}

impl foca::Identity for SwimIdentity {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        let incarnation = self.incarnation.checked_add(1)?;
        Some(Self { node: self.node, incarnation })
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.incarnation > adversary.incarnation
    }
}

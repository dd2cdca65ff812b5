//! The detector's events and effects.

use alloc::collections::BTreeSet;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::NodeId;
use thiserror::Error;

use super::codec::DecodeSwimError;

/// The input of the detector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SwimEvent {
    /// All members that operators named. It does not matter whether this node is among them. The
    /// detector neither probes nor listens to other nodes.
    Members(BTreeSet<NodeId>),
    /// There is a new link to this member. If the member is down or was never heard of, it is
    /// greeted at once.
    Linked(NodeId),
    /// A datagram from a peer that the transport has identified.
    Datagram {
        /// The actual sender. A datagram that names another one is refused.
        from: NodeId,
        /// The bytes of the sender's [`SwimEffect::Send`], unchanged.
        bytes: Bytes,
    },
    /// The loop that drives this machine ran late by this much. The machine itself notices when its
    /// timers are late.
    LoopLag(Duration),
    /// The process is about to stop. The detector says goodbye, so that the other nodes need not
    /// find out. Send no event after this one.
    Stopping,
}

/// What the owner of the detector must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SwimEffect {
    /// Send a datagram. It may be lost.
    Send {
        /// The member that should get the bytes as [`SwimEvent::Datagram`].
        to: NodeId,
        /// The datagram, at most
        /// [`SwimConfig::datagram_bytes_max`](super::SwimConfig::datagram_bytes_max) bytes.
        bytes: Bytes,
    },
    /// The member now seems to be up.
    BecameUp(NodeId),
    /// The member now seems to be down.
    BecameDown(NodeId),
    /// The member is up with a new incarnation: its process restarted, or it had been declared down
    /// elsewhere.
    Returned(NodeId),
    /// Other nodes had declared this node down. It continues under a new incarnation.
    WasCalledDown,
    /// A datagram was ignored.
    Refused {
        /// The sender that the event named, which need not be a member.
        from: NodeId,
        /// The first check that the datagram failed.
        refusal: SwimRefusal,
    },
}

/// Why a datagram was ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SwimRefusal {
    /// It cannot be decoded.
    #[error("the datagram is malformed")]
    Malformed(#[from] DecodeSwimError),
    /// Its sender is not a member.
    #[error("the sender is not a member")]
    Stranger,
    /// The sender or receiver in it is not the actual one.
    #[error("the datagram names another sender or receiver")]
    Misdirected,
    /// It asks for something that makes no sense, such as that a node probes itself.
    #[error("the datagram makes an impossible request")]
    Nonsense,
}

/// The opinion about a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// This node has not heard of it yet.
    Unknown,
    /// It answers at least one member.
    Up,
    /// It did not answer lately, and still has time to refute.
    Suspect,
    /// It answers no member.
    Down,
}

impl Liveness {
    /// The name that people and programs see.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Up => "up",
            Self::Suspect => "suspect",
            Self::Down => "down",
        }
    }
}

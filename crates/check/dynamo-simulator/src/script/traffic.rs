//! The kinds of messages that a script can hold or lose on a link, while all others pass.

use dynamo_messages::PeerMessage;

/// A kind of messages between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Traffic {
    /// A home's requests for votes.
    Proposals,
    /// The replicas' answers to proposals.
    Votes,
    /// Writes to replicas, which include a home's publications.
    Writes,
    /// The refusals of patches.
    Refusals,
    /// Reads from replicas.
    Reads,
    /// Forwarded requests.
    Forwards,
    /// The answers to forwarded requests.
    Replies,
    /// The exchanges of anti-entropy, refills and transfers.
    Exchanges,
    /// The requests that take a reconfiguration to its next stage.
    Reconfigurations,
    /// All other messages that carry a partition configuration, or the target layout.
    Configurations,
    /// The settings of buckets, and the definitions of their indexes.
    Settings,
    /// The confirmations of those.
    SettingsStored,
}

impl Traffic {
    /// The kind of a message; `None` if no script needs to single it out.
    #[must_use]
    pub fn of(message: &PeerMessage) -> Option<Self> {
        Some(match message {
            PeerMessage::Vote(_) => Self::Proposals,
            PeerMessage::Voted(_) => Self::Votes,
            PeerMessage::Write(_) | PeerMessage::Patch { .. } => Self::Writes,
            PeerMessage::Read(_) | PeerMessage::ReadSince { .. } => Self::Reads,
            PeerMessage::PatchRefused { .. } => Self::Refusals,
            _ if message.forwarded().is_some() => Self::Forwards,
            PeerMessage::ForwardReply { .. } => Self::Replies,
            PeerMessage::Repair(_) | PeerMessage::CatchUp { .. } => Self::Exchanges,
            PeerMessage::RegisterRequest { .. } => Self::Reconfigurations,
            PeerMessage::WantedLayout { .. }
            | PeerMessage::Registers { .. }
            | PeerMessage::RegisterAnswer { .. } => Self::Configurations,
            PeerMessage::Buckets { .. } => Self::Settings,
            PeerMessage::BucketsStored { .. } => Self::SettingsStored,
            _ => return None,
        })
    }
}

//! The format that introduced each message, and which nodes must know it.

use dynamo_types::Format;

use crate::client::{EXTRAS_FROM, Reply};
use crate::listing::LISTING_FROM;
use crate::peer::PeerMessage;

/// The nodes that must know a format before a node may send a message of that format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Both ends of the link. This is enough for questions, answers and notices that nobody stores
    /// or passes on.
    Link(Format),
    /// The whole cluster: this node must use the format ([`PeerMessage::FormatInUse`]). What the
    /// message brings may reach any disk, and stays there.
    Cluster(Format),
}

impl Needs {
    /// The format that introduced the message.
    #[must_use]
    pub fn format(self) -> Format {
        match self {
            Self::Link(format) | Self::Cluster(format) => format,
        }
    }
}

impl PeerMessage {
    /// The nodes that must know the format of this message before a node may send it.
    #[must_use]
    pub fn needs(&self) -> Needs {
        match self {
            Self::ForwardExtended { .. }
            | Self::ForwardReply { reply: Reply::Extended { .. }, .. }
            | Self::RemovalsForgotten { .. } => Needs::Cluster(EXTRAS_FROM),
            // The first byte of a bucket's entry is the format that introduced its layout.
            Self::Buckets { entries, .. }
                if entries.iter().any(|(_, entry)| entry.starts_with(&[3])) =>
            {
                Needs::Cluster(Format(3))
            }
            Self::AskFigures { .. } | Self::Figures { .. } => Needs::Link(Format(2)),
            Self::ScanBucket(_)
            | Self::BucketScanned(_)
            | Self::AskCensus { .. }
            | Self::Census(_) => Needs::Link(LISTING_FROM),
            Self::Write(_)
            | Self::WriteReply(_)
            | Self::Read(_)
            | Self::ReadReply(_)
            | Self::Forward { .. }
            | Self::ForwardReply { .. }
            | Self::Scan(_)
            | Self::ScanReply(_)
            | Self::Buckets { .. }
            | Self::BucketsStored { .. }
            | Self::AskBucket { .. }
            | Self::Gossip { .. }
            | Self::BucketsFingerprint { .. }
            | Self::BucketGroups { .. }
            | Self::AskBucketGroups { .. }
            | Self::AskCollected(_)
            | Self::Collected { .. }
            | Self::ClockReports { .. }
            | Self::ClockReportsStored { .. }
            | Self::KnownCheckpoints { .. }
            | Self::Registers { .. }
            | Self::RegistersFingerprint { .. }
            | Self::RegisterGroups { .. }
            | Self::AskRegisterGroups { .. }
            | Self::WantedLayout { .. }
            | Self::RegisterRequest { .. }
            | Self::RegisterAnswer { .. }
            | Self::MoveProgress { .. }
            | Self::Repair(_) => Needs::Cluster(Format::FIRST),
            Self::Replaced { .. } => Needs::Cluster(Format(2)),
            Self::FormatInUse { .. } | Self::AskClock { .. } | Self::Clock { .. } => {
                Needs::Link(Format(2))
            }
        }
    }
}

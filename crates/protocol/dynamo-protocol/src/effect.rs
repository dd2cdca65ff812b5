//! What the node asks its shell to do.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_membership::{Liveness, Member};
use dynamo_messages::{Envelope, Reply};
use dynamo_types::{Durability, Format, NodeId};

use crate::event::ClientId;

pub use dynamo_replica::{Column, LoadId, ScanId, StoreId, StoreWrite};

/// The stream of a connection that carries a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Requests and their answers. Lane 1 carries large values, and lane 0 everything else.
    Foreground(u8),
    /// Bucket settings, members, partition configurations, listings, hinted handoff, read repairs,
    /// orphaned data, and the roots of hash trees.
    Background,
    /// Exchanges of anti-entropy, which also transfer partitions: large amounts of data that no
    /// other message should wait for. Clock reports use this lane too, because whether a report
    /// counts depends on its order among the exchanges.
    Bulk,
}

impl Lane {
    /// Foreground lanes of a connection: two, so that a large value does not delay small requests.
    pub const FOREGROUND: u8 = 2;
    pub(crate) const SMALL: Self = Self::Foreground(0);
    pub(crate) const LARGE: Self = Self::Foreground(1);
}

/// Something that the shell must do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most effects are messages, and `Send` is released")]
pub enum Effect {
    /// Send a message to a member. It may be lost, and the shell never sends it again.
    Send {
        /// The member that should get the message as [`Event::Received`](crate::Event::Received).
        to: NodeId,
        /// The stream to use.
        lane: Lane,
        /// The message. [`encode_peer`](crate::encode_peer) makes its bytes.
        envelope: Envelope,
    },
    /// Send a datagram to a member over its connection. It may be lost.
    Datagram {
        /// The member that should get the bytes as [`Event::Datagram`](crate::Event::Datagram).
        to: NodeId,
        /// The content, at most 1,100 bytes.
        bytes: Bytes,
    },
    /// Keep a connection to this member's address, unless the member is this node or was removed.
    /// Emitted for every member at the start, and whenever something about a member changes.
    MemberChanged {
        /// The member's id, which stays the same when its address changes.
        node: NodeId,
        /// What this node knows of it.
        member: Member,
    },
    /// The members' shared opinion about one of them changed. The shell may log it and need do
    /// nothing.
    LivenessChanged {
        /// The member that the opinion is about.
        node: NodeId,
        /// The new opinion.
        liveness: Liveness,
    },
    /// Note durably that the database's rows have this format from now on, before carrying out any
    /// later effect. Close the links to programs that do not know the format, and make no new ones.
    /// The node handles those links as lost.
    FormatRaised {
        /// The format of the rows and messages that follow.
        format: Format,
    },
    /// Answer a client.
    Reply {
        /// The request, as [`Event::Requested`](crate::Event::Requested) named it.
        client: ClientId,
        /// The only answer to this request, whether it succeeded or failed.
        reply: Reply,
    },
    /// Read a row and report [`Event::Loaded`](crate::Event::Loaded). A load sees every store that
    /// was reported as applied.
    Load {
        /// The id to repeat in the event.
        load: LoadId,
        /// The column of the row.
        column: Column,
        /// The row's key.
        key: Bytes,
    },
    /// Apply all writes or none, and report [`Event::Stored`](crate::Event::Stored). Several stores
    /// may share one sync, but they are applied in the order given.
    Store {
        /// The id to repeat in the event.
        store: StoreId,
        /// The writes, in order.
        writes: Vec<StoreWrite>,
        /// Whether the event must wait for a sync.
        durability: Durability,
    },
    /// The node has durably recorded for every partition that the database may lack acknowledged
    /// writes, as [`Recovered::incomplete`](crate::Recovered::incomplete) said. The shell need not
    /// say so again at later starts.
    IncompletenessRecorded,
    /// End this process at once, as a crash would, without any later effect, and start the node
    /// again. The machine was reverted to a snapshot with the memory of this process, which would
    /// give new versions the names of old ones (protocol rule 1). The new process will not.
    EndProcess,
    /// Read rows of a range in key order and report [`Event::Scanned`](crate::Event::Scanned).
    Scan {
        /// The id to repeat in the event.
        scan: ScanId,
        /// The column to read.
        column: Column,
        /// The inclusive start of the range.
        from: Bytes,
        /// The first key after the range, or `None` for the end of the column.
        to: Option<Bytes>,
        /// Read at most this many rows.
        rows_max: u32,
        /// Stop after the row that brings keys and values to this many bytes.
        bytes_max: u32,
    },
}

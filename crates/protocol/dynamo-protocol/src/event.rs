//! What the shell reports to the node.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_messages::{Envelope, PeerMessage, Request};
use dynamo_types::{Format, NodeId};

use crate::effect::{LoadId, ScanId, StoreId};

pub use dynamo_replica::{LoadedRow, ScannedRow, StoreResult};
pub use dynamo_tenants::ClientId;

/// Something that happened outside the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// An authenticated connection to this member is open.
    Connected {
        /// The peer, as its certificate says.
        node: NodeId,
        /// The newest format that both ends know, and at least the one that this node uses.
        format: Format,
    },
    /// The connection to this member is closed.
    Disconnected {
        /// The peer of an earlier [`Event::Connected`].
        node: NodeId,
    },
    /// A message from a member arrived.
    Received {
        /// The sender, as its certificate says.
        from: NodeId,
        /// The message, as [`decode_peer`](crate::decode_peer) reads it.
        envelope: Envelope,
    },
    /// A datagram from a member arrived.
    Datagram {
        /// The sender, as its certificate says.
        from: NodeId,
        /// The bytes of the sender's [`Effect::Datagram`](crate::Effect::Datagram), unchanged.
        bytes: Bytes,
    },
    /// The event loop was busy or stood still for this long. The node notices late timers itself.
    LoopLag(Duration),
    /// The process is about to stop. Work in progress may still end.
    Stopping,
    /// A client sent a request. The node answers with exactly one
    /// [`Effect::Reply`](crate::Effect::Reply).
    Requested {
        /// The id to repeat in the reply.
        client: ClientId,
        /// The client's request.
        request: Request,
    },
    /// Answers [`Effect::Load`](crate::Effect::Load).
    Loaded {
        /// The id of the load.
        load: LoadId,
        /// The row, or why there is none.
        row: LoadedRow,
    },
    /// Answers [`Effect::Store`](crate::Effect::Store). Stores end in the order in which the node
    /// asked for them, except that a refused store may end at once, and a
    /// [late sync](crate::Node::is_late_sync) at any time.
    Stored {
        /// The id of the store.
        store: StoreId,
        /// One outcome for all writes of the store.
        result: StoreResult,
    },
    /// Answers [`Effect::Scan`](crate::Effect::Scan).
    Scanned {
        /// The id of the scan.
        scan: ScanId,
        /// The rows in key order, within the bounds of the scan.
        rows: Vec<ScannedRow>,
        /// Whether the scan reached the end of its range.
        end: bool,
        /// The error that ended the scan early.
        failed: Option<String>,
    },
}

impl Event {
    /// One event for each message of a batch that has arrived, or else this event alone. A shell can then store
    /// what follows from each by itself.
    #[must_use]
    pub fn into_parts(self) -> Vec<Self> {
        let Self::Received { from, envelope: Envelope { hlc, message: PeerMessage::Batch(batch) } } =
            self
        else {
            return Vec::from([self]);
        };
        let received = |message| Self::Received { from, envelope: Envelope { hlc, message } };
        batch.into_parts().into_iter().map(received).collect()
    }
}

//! Chooses the foreground lane by the size of a message's values, so that small requests do not
//! wait behind large ones. [`dynamo_repair::large_writes`] explains the exceptions.

use dynamo_messages::{PeerMessage, ReplicaWrite, VersionName};
use dynamo_types::{NodeId, Position};
use dynamo_versioning::Record;

use super::Base;
use crate::effect::Lane;

/// The default of [`NodeOptions::large_message_bytes`](crate::NodeOptions::large_message_bytes).
/// The native client uses the same threshold.
pub(super) const LARGE_MESSAGE_BYTES: usize = 64 << 10;

impl Base {
    /// The lane for a message with this many bytes of values.
    pub(crate) fn lane_for(&self, bytes: usize) -> Lane {
        if bytes >= self.large_message_bytes { Lane::LARGE } else { Lane::SMALL }
    }

    /// The lane for a question or a patch, which must not overtake a large write of its key.
    pub(crate) fn lane_of(&self, to: NodeId, key: Position) -> Lane {
        if self.large_writes.is_pending(to, key) { Lane::LARGE } else { Lane::SMALL }
    }

    /// Sends a write that a client waits for. With a `base`, its only piece is a patch.
    pub(crate) fn send_write(
        &mut self,
        (to, key): (NodeId, Position),
        write: ReplicaWrite,
        base: Option<VersionName>,
    ) {
        let lane = match self.lane_for(write.pieces.iter().map(Record::value_bytes).sum()) {
            Lane::SMALL if base.is_some() => self.lane_of(to, key),
            lane => lane,
        };
        if let (Lane::LARGE, Some(operation)) = (lane, write.operation) {
            self.large_writes.sent(to, key, operation, self.now.monotonic);
        }
        match base {
            Some(base) => self.send(to, lane, PeerMessage::Patch { write, base }),
            None => self.send(to, lane, PeerMessage::Write(write)),
        }
    }

    /// Sends a message on both foreground lanes, so that it arrives before any later request.
    pub(crate) fn send_ahead(&mut self, to: NodeId, message: PeerMessage) {
        self.send(to, Lane::SMALL, message.clone());
        self.send(to, Lane::LARGE, message);
    }
}

//! Bounds the memory of the records that reads hold.
//!
//! The size of a record is unknown until it arrives, from the disk or from another replica. If there
//! is no room for it then, the state machine sees an overloaded replica: the get asks another
//! replica, or fails. Writes load their records outside this bound.

use bytes::Bytes;
use dynamo_messages::encoding::{DecodeError, decode_peer};
use dynamo_messages::{Envelope, PeerMessage, ReadOutcome};
use dynamo_protocol::LoadedRow;
use dynamo_types::limits::OBJECT_BYTES_MAX;

use crate::quota::{Quota, SMALL_BYTES_MAX};

/// A single get must always fit: at most seven replicas answer, each with the largest object.
const BYTES_MIN: usize = 7 * OBJECT_BYTES_MAX;

/// The memory for reads. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ReadMemory(Quota);

impl ReadMemory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Quota::new(bytes_max.max(BYTES_MIN)))
    }

    /// Counts a row from the disk, or drops it if there is no room.
    pub(crate) fn admit(&self, row: Bytes) -> LoadedRow {
        self.0.hold(row).map_or(LoadedRow::Failed, LoadedRow::Found)
    }

    /// Decodes a peer's frame. If it answers a read, counts its record, or drops the record if there
    /// is no room.
    pub(crate) fn decode(&self, frame: Bytes) -> Result<Envelope, DecodeError> {
        if frame.len() <= SMALL_BYTES_MAX {
            return decode_peer(frame);
        }
        let mut envelope = decode_peer(frame.clone())?;
        if let PeerMessage::ReadReply(reply) = &mut envelope.message {
            match self.0.hold(frame) {
                // Decoded values are slices of their frame, so these keep its share.
                Some(counted) => return decode_peer(counted),
                None => reply.outcome = ReadOutcome::Overloaded,
            }
        }
        Ok(envelope)
    }

    /// Bytes that reads hold now.
    pub(crate) fn bytes(&self) -> usize {
        self.0.taken()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_beyond_the_bound_fail_until_other_reads_end() {
        let memory = ReadMemory::new(0);
        let row = Bytes::from(vec![0; OBJECT_BYTES_MAX]);
        let is_found = |row: &LoadedRow| matches!(row, LoadedRow::Found(_));
        let rows: Vec<_> = (0..24).map(|_| memory.admit(row.clone())).filter(is_found).collect();
        assert_eq!((rows.len(), memory.bytes()), (7, BYTES_MIN));
        drop(rows);
        assert!(is_found(&memory.admit(row)));
    }
}

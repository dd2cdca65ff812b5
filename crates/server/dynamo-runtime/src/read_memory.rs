//! Bounds the memory of the records that the node reads.
//!
//! The size of a record is unknown until it arrives, from the disk or from another replica. If there
//! is no room for it then, the state machine sees an overloaded replica: the get asks another
//! replica, or fails. A write whose record finds no room is refused in the same way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use dynamo_messages::encoding::{DecodeError, decode_peer};
use dynamo_messages::{Envelope, PeerMessage, ReadOutcome};
use dynamo_protocol::LoadedRow;
use dynamo_service::quota::{Quota, SMALL_BYTES_MAX};
use dynamo_types::limits::OBJECT_BYTES_MAX;

/// A single get must always fit: at most seven replicas answer, each with the largest object.
const BYTES_MIN: usize = 7 * OBJECT_BYTES_MAX;

/// The memory for reads. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ReadMemory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    quota: Quota,
    refusals: AtomicU64,
}

impl ReadMemory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self::of(bytes_max.max(BYTES_MIN))
    }

    /// Memory for the rows that writes load. Such a row is copied three times on its way back to the
    /// disk, so a quarter of `bytes_max` is admitted.
    pub(crate) fn for_writes(bytes_max: usize) -> Self {
        Self::of((bytes_max / 4).max(OBJECT_BYTES_MAX))
    }

    fn of(bytes_max: usize) -> Self {
        Self(Arc::new(Shared { quota: Quota::new(bytes_max), refusals: 0.into() }))
    }

    /// Counts a row from the disk, or drops it if there is no room.
    pub(crate) fn admit(&self, row: Bytes) -> LoadedRow {
        let Some(row) = self.0.quota.hold(row) else {
            self.0.refusals.fetch_add(1, Ordering::Relaxed);
            return LoadedRow::Failed;
        };
        LoadedRow::Found(row)
    }

    /// Decodes a peer's frame. If it answers a read, counts its record, or drops the record if there
    /// is no room.
    pub(crate) fn decode(&self, frame: Bytes) -> Result<Envelope, DecodeError> {
        let large = (frame.len() > SMALL_BYTES_MAX).then(|| frame.clone());
        let mut envelope = decode_peer(frame)?;
        let PeerMessage::ReadReply(reply) = &mut envelope.message else { return Ok(envelope) };
        if let Some(frame) = large {
            match self.0.quota.hold(frame) {
                // Decoded values are slices of their frame, so these keep its share.
                Some(counted) => return decode_peer(counted),
                None => reply.outcome = ReadOutcome::Overloaded,
            }
        }
        if matches!(reply.outcome, ReadOutcome::Overloaded) {
            self.0.refusals.fetch_add(1, Ordering::Relaxed);
        }
        Ok(envelope)
    }

    /// How many reads this node, or a replica that it asked, has refused as overloaded.
    pub(crate) fn refusals(&self) -> u64 {
        self.0.refusals.load(Ordering::Relaxed)
    }

    /// Bytes that reads hold now.
    pub(crate) fn bytes(&self) -> usize {
        self.0.quota.taken()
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
        assert_eq!(memory.refusals(), 17);
        drop(rows);
        assert!(is_found(&memory.admit(row)));
    }
}

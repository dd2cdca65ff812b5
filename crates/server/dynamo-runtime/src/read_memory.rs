//! Bounds the memory of the records that the node reads.
//!
//! The size of a record is unknown until it arrives, from the disk or from another replica. If there
//! is no room for it then, the state machine sees an overloaded replica: the get asks another
//! replica, or fails. A write whose record finds no room is refused in the same way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use dynamo_messages::encoding::{DecodeError, decode_peer};
use dynamo_messages::{Envelope, PeerMessage, ReadOutcome, Reply, Updated};
use dynamo_protocol::{LoadedRow, ResultMemory};
use dynamo_service::memory::{Memory, Results};
use dynamo_service::quota::{Quota, SMALL_BYTES_MAX, Share};

use crate::native;

/// The memory for reads. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ReadMemory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    quota: Quota,
    results: Results,
    refusals: AtomicU64,
}

impl ReadMemory {
    /// Counts records in this `quota` of the node's memory.
    pub(crate) fn new(quota: Quota, memory: &Memory) -> Self {
        Self(Arc::new(Shared { quota, results: memory.results.clone(), refusals: 0.into() }))
    }

    /// Counts a frame that waits for its decoding.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<Share> {
        self.0.quota.take(bytes)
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
        if let PeerMessage::ForwardReply { reply, .. } = &mut envelope.message {
            self.hold_results(reply);
        }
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

    /// Counts the results of an update that another node has run, or replaces them if there is no room.
    fn hold_results(&self, reply: &mut Reply) {
        let Some(updated) = updated_in(reply) else { return };
        if !self.0.results.hold(&mut updated.outcomes) {
            *reply = native::without_results(updated);
        }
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

fn updated_in(reply: &mut Reply) -> Option<&mut Updated> {
    match reply {
        Reply::Extended { reply, .. } => updated_in(reply),
        Reply::Updated(updated) => Some(updated),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::limits::OBJECT_BYTES_MAX;

    use super::*;

    #[test]
    fn rows_beyond_the_bound_fail_until_other_reads_end() {
        let all = Memory::new(0);
        let memory = ReadMemory::new(all.read_records.clone(), &all);
        let row = Bytes::from(vec![0; OBJECT_BYTES_MAX]);
        let is_found = |row: &LoadedRow| matches!(row, LoadedRow::Found(_));
        let rows: Vec<_> = (0..24).map(|_| memory.admit(row.clone())).filter(is_found).collect();
        assert_eq!((rows.len(), memory.bytes()), (7, 7 * OBJECT_BYTES_MAX));
        assert_eq!(memory.refusals(), 17);
        drop(rows);
        assert!(is_found(&memory.admit(row)));
    }
}

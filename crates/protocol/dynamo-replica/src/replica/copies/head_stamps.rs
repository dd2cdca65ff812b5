//! Invalidates all heads of a partition whose rows may have changed outside their slots.
//!
//! A slot writes a record and its [`Head`] in one batch. But a partition is deleted as a range, and a disk can
//! lose rows, and both leave heads without records. A listing would then show keys that were deleted long ago.
//! So each head carries its partition's **stamp**, and a copy gets a new stamp whenever it may lack rows,
//! which includes every time that the node joins the partition.
//!
//! Each checkpoint stores the stamp, so a copy is never complete on disk under an outdated stamp.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use dynamo_types::{ActorId, PartitionId, Position};

use super::Copies;
use crate::disk::{StoreWrite, put_meta};
use crate::rows::{self, HEADS_FROM, Head};

#[derive(Debug)]
pub(super) struct HeadStamps {
    /// The stamps that are not 0. At most Q.
    stamps: BTreeMap<PartitionId, u64>,
    /// The last new stamp. It starts at the process's random actor, because heads on disk may carry a stamp
    /// that an earlier process has not stored.
    last: u64,
}

impl HeadStamps {
    pub(super) fn new(actor: ActorId) -> Self {
        Self { stamps: BTreeMap::new(), last: actor.0 }
    }

    /// The write that accompanies a partition's checkpoint.
    pub(super) fn row(&self, id: PartitionId) -> Option<StoreWrite> {
        let stamp = self.stamps.get(&id)?.to_be_bytes();
        Some(put_meta(rows::head_stamp_key(id), Bytes::copy_from_slice(&stamp)))
    }
}

impl Copies {
    /// The head in the index row of the object at this position; `None` if the record must be loaded.
    pub fn valid_head(&self, position: Position, row: &Bytes) -> Option<Head> {
        Head::decode(row).filter(|head| head.stamp == self.head_stamp(position))
    }

    pub(in crate::replica) fn head_stamp(&self, position: Position) -> u64 {
        self.head_stamps.stamps.get(&self.partition_of(position)).copied().unwrap_or(0)
    }

    /// Makes listings load the partition's records, until slots or the scrub write their heads again.
    pub(super) fn invalidate_heads(&mut self, id: PartitionId) {
        if self.format >= HEADS_FROM {
            let HeadStamps { stamps, last } = &mut self.head_stamps;
            *last = last.wrapping_add(1);
            stamps.insert(id, *last);
            self.partitions.get_mut(id).changed = true;
        }
    }

    /// Restores a stamp. If its row is damaged, replaces the stamp and returns `None`.
    pub(super) fn recover_head_stamp(
        &mut self,
        id: PartitionId,
        value: Option<&Bytes>,
    ) -> Option<()> {
        let Some(stamp) = value.and_then(|value| value[..].try_into().ok()) else {
            // A partition that the node joins later gets a new stamp then.
            if self.is_own(id) {
                self.invalidate_heads(id);
            }
            return None;
        };
        self.head_stamps.stamps.insert(id, u64::from_be_bytes(stamp));
        Some(())
    }
}

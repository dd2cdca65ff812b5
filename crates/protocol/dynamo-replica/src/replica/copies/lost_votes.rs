//! The refill of a copy that has lost a ledger or a row of a linearizable bucket (protocol rule 12).
//!
//! A round may have counted what the copy has lost, and get its other votes only after the refill has
//! asked those replicas. A round counts votes under one partition configuration. So exchanges refill the
//! copy only under a later one, and the node begins a new epoch to get there.
//!
//! The node still remembers its promises about the configuration. It takes ordinary puts meanwhile, and
//! votes for that epoch.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::PartitionId;

use super::Copies;
use super::partition::Partition;
use crate::disk::{Column, StoreWrite, put_meta};
use crate::replica::{MetaTag, Replica};
use crate::rows;

impl Partition {
    #[inline]
    pub(super) fn awaits_next_configuration(&self) -> bool {
        self.lost_votes_under.is_some() && self.lost_votes_under == self.standing.tag
    }

    /// The mark to store with each linearizable row. A new row hides the loss from the next process.
    pub(super) fn lost_votes_mark(&self, id: PartitionId) -> Option<StoreWrite> {
        self.lost_votes_under.map(|_| put_meta(rows::lost_votes_key(id), Bytes::new()))
    }
}

impl Copies {
    /// Whether no exchange can refill this copy until the partition's configuration changes.
    #[inline]
    pub fn awaits_next_configuration(&self, id: PartitionId) -> bool {
        self.partitions.get(id).is_some_and(Partition::awaits_next_configuration)
    }

    /// Notes that a copy lacks votes or publications. The caller makes it incomplete.
    pub(super) fn lose_votes(&mut self, id: PartitionId) {
        if self.is_own(id) {
            let partition = self.partitions.get_mut(id);
            partition.lost_votes_under = partition.standing.tag;
        }
    }
}

impl Replica {
    /// Notes that a copy is complete again, or that this node has no role in its partition.
    pub(super) fn forget_lost_votes(&mut self, id: PartitionId) {
        if self.copies.partitions.get_mut(id).lost_votes_under.take().is_some() {
            // If the disk refuses this, the next process only refills the copy once more.
            let mark = StoreWrite::Delete { column: Column::Meta, key: rows::lost_votes_key(id) };
            self.store_meta(Vec::from([mark]), MetaTag::Nobody);
        }
    }
}

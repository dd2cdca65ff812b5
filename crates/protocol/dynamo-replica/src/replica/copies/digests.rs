//! What a record adds to the hash tree and to the size of its partition (protocol rule 6), and
//! the sizes that result.

use bytes::Bytes;
use dynamo_merkle::{ItemDigest, SumTree, TreeKey};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{PartitionId, Position};
use dynamo_versioning::Record;
use smallvec::SmallVec;

use super::Copies;
use crate::rows::RecordChange;

impl Copies {
    /// What a record adds to its hash tree.
    pub fn digest_of(&self, row: &[u8], record: &Record) -> Option<ItemDigest> {
        item_digest(&self.partitions.tree_key, row, record)
    }

    /// How the change of a record affects its partition's hash tree and size, or `None` if it does
    /// not.
    pub(in crate::replica) fn record_change(
        &self,
        position: Position,
        row: &Bytes,
        before: &Record,
        after: &Record,
    ) -> Option<RecordChange> {
        let [old, new] =
            [before, after].map(|record| item_digest(&self.partitions.tree_key, row, record));
        let sum = SumTree::change(old, new);
        let records = i8::from(new.is_some()) - i8::from(old.is_some());
        let [bytes_before, bytes] = [before, after].map(|record| record_bytes(row, record));
        let bytes = bytes.cast_signed() - bytes_before.cast_signed();
        // A context that was shortened changes only the size.
        let mut changes = old != new || bytes != 0;
        if planted(PlantedBug::CutsChangeNoSize) {
            changes = old != new;
        }
        changes.then_some(RecordChange { position, sum, records, bytes })
    }

    /// The number of records in this node's copy, and their bytes, names included.
    pub fn counted(&self, id: PartitionId) -> (u64, u64) {
        let counted = self.partitions.get(id).map(|partition| partition.counted);
        counted.map_or((0, 0), |counted| (counted.records, counted.bytes))
    }

    /// The approximate number of records in this node's copy, or `None` if it has no role in the
    /// partition.
    pub fn records_of(&self, id: PartitionId) -> Option<u64> {
        self.is_own(id).then(|| self.counted(id).0)
    }

    /// The number of intervals in the dot clocks of this node's copies, and in their horizons.
    pub fn clock_intervals(&self) -> (usize, usize) {
        let clocks = self.own.iter().filter_map(|id| self.partitions.get(*id)).map(|it| &it.clock);
        clocks.fold((0, 0), |(dots, horizon), clock| {
            (dots + clock.dots.interval_count(), horizon + clock.horizon.interval_count())
        })
    }

    /// The records and bytes of so many copies, estimated from this node's complete ones. `None` if it
    /// has none.
    pub fn size_of_copies(&self, copies: u32) -> Option<(u64, u64)> {
        let (mut count, mut records, mut bytes) = (0, 0, 0);
        for id in self.own.iter().filter(|id| self.is_complete(**id)) {
            let size = self.counted(*id);
            count += 1;
            records += u128::from(size.0);
            bytes += u128::from(size.1);
        }
        let scaled = |total: u128| {
            let estimate = (total * u128::from(copies)).checked_div(count)?;
            Some(u64::try_from(estimate).unwrap_or(u64::MAX))
        };
        scaled(records).zip(scaled(bytes))
    }
}

/// What a record adds to the hash tree. The row's key stands for its name, and its siblings' dots
/// stand for its versions (protocol rule 6). An empty record adds nothing.
pub(super) fn item_digest(key: &TreeKey, row: &[u8], record: &Record) -> Option<ItemDigest> {
    if record.is_empty() {
        return None;
    }
    let mut dots = SmallVec::<u8, 32>::with_capacity(record.siblings().len() * 16);
    for dot in record.dots() {
        dots.extend_from_slice_copy(&dot.actor.0.to_be_bytes());
        dots.extend_from_slice_copy(&dot.counter.to_be_bytes());
    }
    Some(ItemDigest::of(key, row, &dots))
}

/// The size of a record with its name, without the few bytes that only this replica stores.
pub(super) fn record_bytes(row: &[u8], record: &Record) -> u64 {
    if record.is_empty() { 0 } else { (row.len() + record.encoded_len()) as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use dynamo_types::{ActorId, RequestId};
    use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Sibling};

    /// Nodes of two releases compare these digests. If a release computed another digest for the
    /// same versions, the nodes would exchange all their data again and again. So a change of the
    /// digest needs a new protocol version, and nodes must keep using the old digest with peers
    /// that speak the old version.
    #[test]
    fn aae_version_skew_the_digest_of_a_record_never_changes() {
        let sibling = |actor, content| Sibling {
            dot: Dot::new(ActorId(actor), 7),
            hlc: Hlc(1),
            content,
            expires_at: None,
            request: RequestId(1),
            digest: BodyDigest(1),
        };
        let siblings = vec![sibling(5, Content::Tombstone), sibling(6, Content::Tombstone)];
        let context = DotSet::from_iter(siblings.iter().map(|sibling| sibling.dot));
        let record = Record::from_parts(context, Hlc(1), siblings).unwrap();
        let digest = item_digest(&TreeKey::derive(&[1; 32]), b"row", &record);
        assert_eq!(digest, Some(ItemDigest(0x99fc_10cb_8287_c8d1_35ab_ed67_cd3b_9e0e)));
        assert_eq!(item_digest(&TreeKey::derive(&[1; 32]), b"row", &Record::new()), None);
    }
}

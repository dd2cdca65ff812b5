//! Removes the settings of buckets, and forgets a removal once all members know it (history 60).
//!
//! Gossip tells which member knows what: a member whose table has this node's fingerprint holds the
//! same removals, and gives its own later removals greater versions.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_membership::BucketRow;
use dynamo_messages::{Failure, Invalid, PeerMessage};
use dynamo_replica::{MetaTag, put_meta};
use dynamo_types::{Bucket, NodeId};

use super::Buckets;
use crate::config::Recovered;
use crate::effect::{Column, Lane, StoreWrite};
use crate::machines::base::invalid;
use crate::rows;

const FORGOTTEN_KEY: Bytes = Bytes::from_static(&[rows::FORGOTTEN_REMOVALS]);

/// For each member, the version up to which it knows all removals that this node knows.
#[derive(Debug, Default)]
pub(super) struct KnownRemovals(BTreeMap<NodeId, u64>);

impl KnownRemovals {
    /// A member's table equals this node's, whose greatest version is `version`.
    pub(super) fn table_equals(&mut self, member: NodeId, version: u64) {
        self.0.insert(member, version);
    }

    /// A removal has arrived. Its version may be low if its node was cut off, and yet the other
    /// members may lack it.
    pub(super) fn removal_arrived(&mut self, version: u64) {
        for known in self.0.values_mut() {
            *known = (*known).min(version.saturating_sub(1));
        }
    }

    fn by_all(&self, members: &[NodeId]) -> u64 {
        members
            .iter()
            .map(|member| self.0.get(member).map_or(0, |up_to| *up_to))
            .min()
            .unwrap_or(u64::MAX)
    }
}

impl Buckets<'_> {
    /// Removes a bucket's settings from the table. `others` are all other members, reachable or not.
    pub(crate) fn remove(
        &mut self,
        bucket: &Bucket,
        others: &[NodeId],
    ) -> Result<BucketRow, Failure> {
        let known_to_all = self.state.known_removals.by_all(others);
        if let Some(up_to) = self.state.table.forgettable(known_to_all) {
            self.forget_removals(up_to);
            for member in others {
                self.tell_forgotten(*member);
            }
        }
        let removed = self.state.table.remove(bucket);
        removed.map_err(|error| invalid(Invalid::Settings, error.to_string()))
    }

    /// Drops the removals up to a version from the table and the disk.
    pub(crate) fn forget_removals(&mut self, up_to: u64) {
        if up_to <= self.state.table.forgotten_up_to() {
            return;
        }
        let indexed = Vec::from_iter(self.state.table.indexes_in(u64::MAX).map(|it| it.0.clone()));
        let forgotten = self.state.table.forget_removals(up_to);
        let unindexed = indexed.iter().filter(|bucket| self.state.table.indexes(bucket).is_none());
        let unindexed = unindexed.map(|bucket| self.state.indexes_row(bucket));
        let delete =
            |bucket| StoreWrite::Delete { column: Column::Meta, key: rows::bucket_key(bucket) };
        let writes: Vec<StoreWrite> =
            forgotten.iter().map(delete).chain(unindexed).chain(self.forgotten_row()).collect();
        self.base.replica.store_meta(writes, MetaTag::Buckets);
    }

    pub(super) fn tell_forgotten(&mut self, node: NodeId) {
        let up_to = self.state.table.forgotten_up_to();
        if up_to > 0 && self.base.is_reachable(node) {
            self.base.send(node, Lane::Background, PeerMessage::RemovalsForgotten { up_to });
        }
    }

    pub(super) fn forgotten_row(&self) -> Option<StoreWrite> {
        let up_to = self.state.table.forgotten_up_to();
        let value = Bytes::copy_from_slice(&up_to.to_be_bytes());
        (up_to > 0).then(|| put_meta(FORGOTTEN_KEY, value))
    }

    /// Call this after the buckets' rows are recovered: it also deletes the rows of removals that
    /// an earlier process could not delete.
    pub(super) fn recover_forgotten(&mut self, recovered: &Recovered) {
        let Some((_, value)) = recovered.meta.iter().find(|(key, _)| *key == FORGOTTEN_KEY) else {
            return;
        };
        match value.as_deref().and_then(|value| value.try_into().ok()) {
            Some(up_to) => self.forget_removals(u64::from_be_bytes(up_to)),
            None => self.base.counters.meta_rows_damaged += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_60_a_late_removal_must_reach_all_members_again() {
        let (members, mut known) = ([NodeId(1), NodeId(2)], KnownRemovals::default());
        known.table_equals(members[0], 90);
        assert_eq!(known.by_all(&members), 0, "the second member is away");
        known.removal_arrived(7);
        known.table_equals(members[1], 90);
        assert_eq!(known.by_all(&members), 6);
        known.table_equals(members[0], 90);
        assert_eq!(known.by_all(&members), 90);
    }
}

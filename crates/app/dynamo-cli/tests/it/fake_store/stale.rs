//! Nodes whose metadata differs from that of the others, as during a network partition.

use std::collections::BTreeMap;

use dynamo_messages::revocation::Revocation;
use dynamo_messages::{Reply, Request};
use dynamo_types::{Bucket, BucketSettings, NodeId, WallTime};

use super::{FakeStore, Store};

#[derive(Default)]
pub(super) struct StaleNodes {
    settings: BTreeMap<NodeId, BTreeMap<Bucket, (BucketSettings, u64)>>,
    revocations: BTreeMap<NodeId, Revocation>,
}

impl FakeStore {
    /// The node keeps reporting the current bucket settings, whatever changes later.
    pub(crate) fn freeze_settings(&self, node: u64) {
        let store = &mut *self.store.lock().unwrap();
        store.stale.settings.insert(NodeId(node), store.buckets.clone());
    }

    /// Adds a revocation that only this node knows.
    pub(crate) fn revoke_only_at(&self, node: u8, holder: &str) {
        let revocation =
            Revocation { key: [node; 32], holder: holder.to_owned(), revoked_at: WallTime(1) };
        self.store.lock().unwrap().stale.revocations.insert(NodeId(node.into()), revocation);
    }
}

impl Store {
    pub(super) fn stale_reply(&mut self, node: NodeId, request: &Request) -> Option<Reply> {
        match request {
            Request::Revocations => {
                Some(Reply::Revocations(vec![self.stale.revocations.get(&node)?.clone()]))
            }
            Request::GetBucket { .. } | Request::ListBuckets => {
                let frozen = self.stale.settings.get(&node)?.clone();
                let current = std::mem::replace(&mut self.buckets, frozen);
                let reply = self.answer(node, request.clone());
                self.buckets = current;
                Some(reply)
            }
            // The fake store cannot count objects, but an empty one does not need to.
            Request::BucketSizes { .. } if self.objects.is_empty() && self.typed.is_empty() => {
                Some(Reply::BucketSizes { sizes: Vec::new(), next: None })
            }
            _ => None,
        }
    }
}

//! Nodes whose metadata differs from that of the others, as during a network partition.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, UdpSocket};

use dynamo_messages::revocation::Revocation;
use dynamo_messages::{ClusterView, Failure, Reply, Request};
use dynamo_types::{Bucket, BucketSettings, NodeId, Replication, WallTime};

use super::{FakeStore, Store};

#[derive(Default)]
pub(super) struct StaleNodes {
    settings: BTreeMap<NodeId, BTreeMap<Bucket, (BucketSettings, u64)>>,
    revocations: BTreeMap<NodeId, Revocation>,
    replication: BTreeMap<NodeId, Replication>,
    /// Nodes that fail every request for settings or revocations.
    failing: BTreeSet<NodeId>,
    replaces_members_at_next_get: bool,
    /// A node that reports no transfers.
    uninformed: Option<NodeId>,
}

impl FakeStore {
    /// The node keeps reporting the current bucket settings, whatever changes later.
    pub(crate) fn freeze_settings(&self, node: u64) {
        let store = &mut *self.store.lock().unwrap();
        store.stale.settings.insert(NodeId(node), store.buckets.clone());
    }

    /// The node keeps reporting this N.
    pub(crate) fn freeze_n(&self, node: u64, n: u8) {
        let n = Replication::new(n).unwrap();
        self.store.lock().unwrap().stale.replication.insert(NodeId(node), n);
    }

    /// The node has not heard of any transfer.
    pub(crate) fn hide_moves_from(&self, node: u64) {
        self.store.lock().unwrap().stale.uninformed = Some(NodeId(node));
    }

    /// Makes these nodes joining nodes without data.
    pub(crate) fn set_joining(&self, nodes: &[u64]) {
        let members = &mut self.store.lock().unwrap().members;
        for member in members.iter_mut().filter(|member| nodes.contains(&member.node.0)) {
            (member.state, member.replicas_held) = ("joining".to_owned(), 0);
        }
    }

    /// Lists the node at the address of the returned socket, which never answers.
    pub(crate) fn make_unreachable(&self, node: usize) -> UdpSocket {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let member = &mut self.store.lock().unwrap().members[node - 1];
        (member.address, member.reachable) = (socket.local_addr().unwrap().to_string(), false);
        socket
    }

    /// The node fails every request for settings or revocations.
    pub(crate) fn fail_metadata(&self, node: u64) {
        self.store.lock().unwrap().stale.failing.insert(NodeId(node));
    }

    /// At the next get, the joining nodes become members, and the others are removed and fail.
    pub(crate) fn replace_members_at_next_get(&self) {
        self.store.lock().unwrap().stale.replaces_members_at_next_get = true;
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
            Request::Get { .. } if self.stale.replaces_members_at_next_get => {
                self.stale.replaces_members_at_next_get = false;
                for member in &mut self.members {
                    let stays = member.state == "joining";
                    member.state = String::from(if stays { "member" } else { "removed" });
                    self.stale.failing.extend((!stays).then_some(member.node));
                }
                None
            }
            Request::Revocations | Request::GetBucket { .. } | Request::ListBuckets
                if self.stale.failing.contains(&node) =>
            {
                Some(Reply::Failed(Failure::NotEnoughReplicas { reached: 0, needed: 1 }))
            }
            Request::Transfers if self.stale.uninformed == Some(node) => {
                let moving = std::mem::take(&mut self.moving);
                let view = self.transfers();
                self.moving = moving;
                Some(Reply::Transfers(view))
            }
            Request::Cluster => {
                let replication = *self.stale.replication.get(&node)?;
                let Reply::Cluster(view) = self.answer(node, Request::Cluster) else {
                    panic!("the store describes its members")
                };
                Some(Reply::Cluster(ClusterView { replication, ..view }))
            }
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

//! Decides which nodes must agree before a command trusts their metadata.
//!
//! A node acknowledges a settings change once a majority of the admitted members has stored it.
//! Those are the established members, and the joining nodes that a committed plan includes. A client
//! cannot tell which joining nodes were admitted when a change was made. The nodes that agree must
//! therefore overlap every majority of the established members plus *any* subset of the joining nodes.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_client::{Client, ClusterView, DescribeError, NodeId};

/// The reply of each node that answered.
pub(super) type Replies<T> = BTreeMap<NodeId, T>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Voters {
    /// Includes leaving nodes, which store settings until they are removed.
    established: BTreeSet<NodeId>,
    joining: BTreeSet<NodeId>,
}

/// One node's view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct View {
    pub(super) voters: Voters,
    pub(super) cluster: ClusterView,
    /// Whether a joining node holds data, or a committed plan may give it some.
    has_admissions: bool,
}

impl Voters {
    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.established.contains(&node) || self.joining.contains(&node)
    }

    /// Whether the nodes whose reply passes `agrees` include one that has every acknowledged change.
    pub(super) fn is_quorum<T>(&self, replies: &Replies<T>, agrees: impl Fn(&T) -> bool) -> bool {
        let others = |nodes: &BTreeSet<NodeId>| {
            nodes.iter().filter(|node| !replies.get(*node).is_some_and(&agrees)).count()
        };
        let (established, joining) = (others(&self.established), others(&self.joining));
        // The other nodes come closest to a majority if exactly the joining ones among them were admitted.
        let others_are_majority = 2 * (established + joining) > self.established.len() + joining;
        2 * established < self.established.len() && !others_are_majority
    }

    /// The reply that a quorum gave.
    pub(super) fn agreed<'a, T: PartialEq>(&self, replies: &'a Replies<T>) -> Option<&'a T> {
        replies.values().find(|reply| self.is_quorum(replies, |other| other == *reply))
    }
}

impl View {
    pub(super) async fn read(client: Client, node: NodeId) -> Result<Self, DescribeError> {
        let cluster = client.cluster_at(node).await?;
        let (mut established, mut joining) = (BTreeSet::new(), BTreeSet::new());
        let mut has_admissions = false;
        for member in cluster.members.iter().filter(|member| member.state != "removed") {
            if member.state == "joining" {
                joining.insert(member.node);
                has_admissions |= member.replicas_held > 0;
            } else {
                established.insert(member.node);
            }
        }
        if !joining.is_empty() && !has_admissions {
            let transfers = client.transfers_at(node).await?;
            has_admissions = transfers.settled < transfers.partitions;
        }
        Ok(Self { voters: Voters { established, joining }, cluster, has_admissions })
    }

    /// A view whose members and N are confirmed by a quorum, and by a majority of the `connected`
    /// nodes. On a new disk, the first node of a grown cluster would otherwise be its own quorum.
    pub(super) fn agreed(views: &Replies<Self>, connected: usize) -> Option<Self> {
        views.values().find_map(|view| {
            let is_same = |other: &Self| {
                other.voters == view.voters && other.cluster.replication == view.cluster.replication
            };
            let mut agreed = view.clone();
            // Only established members commit plans. If none of them knows of an admission, the
            // joining nodes have never counted, and may have been shut down long ago.
            let denies_admissions = |node: &NodeId| {
                views.get(node).is_some_and(|other| is_same(other) && !other.has_admissions)
            };
            if view.voters.established.iter().all(denies_admissions) {
                agreed.voters.joining.clear();
            }
            let confirmations = views.values().filter(|other| is_same(other)).count();
            (agreed.voters.is_quorum(views, is_same) && confirmations > connected / 2)
                .then_some(agreed)
        })
    }
}

#[cfg(test)]
mod tests {
    use dynamo_client::{ClusterId, Replication};

    use super::*;

    fn voters(established: u64, joining: u64) -> Voters {
        Voters {
            established: (0..established).map(NodeId).collect(),
            joining: (established..established + joining).map(NodeId).collect(),
        }
    }

    /// Bit i of `set` stands for node i.
    fn is_quorum(voters: &Voters, set: u32) -> bool {
        let replies = (0..32_u64).map(|node| (NodeId(node), set & (1 << node) != 0)).collect();
        voters.is_quorum(&replies, |agrees| *agrees)
    }

    #[test]
    fn a_quorum_overlaps_every_majority_that_can_acknowledge_a_change() {
        for (established, joining) in (1..=5).flat_map(|m| (0..=3).map(move |j| (m, j))) {
            let (voters, all) = (voters(established, joining), 1_u32 << (established + joining));
            for quorum in (0..all).filter(|set| is_quorum(&voters, *set)) {
                for admitted_joiners in 0..1_u32 << joining {
                    let admitted = (admitted_joiners << established) | ((1 << established) - 1);
                    let outside = (admitted & !quorum).count_ones();
                    assert!(outside <= admitted.count_ones() / 2, "{voters:?}: {quorum:b}");
                }
            }
        }
    }

    #[test]
    fn any_one_node_may_be_missing_from_three_or_more_members() {
        for (established, joining) in (3..=5).flat_map(|m| (0..=6).map(move |j| (m, j))) {
            let (voters, nodes) = (voters(established, joining), established + joining);
            assert!((0..nodes).all(|missing| is_quorum(&voters, !(1 << missing))), "{voters:?}");
        }
    }

    #[test]
    fn a_node_that_has_forgotten_the_other_members_is_outvoted() {
        let view = |node, members: u8| {
            let cluster = ClusterView {
                cluster: ClusterId(1),
                answered_by: NodeId(node),
                replication: Replication::new(members).unwrap(),
                partition_count: 8,
                members: Vec::new(),
            };
            let voters = voters(members.into(), 0);
            (NodeId(node), View { voters, cluster, has_admissions: false })
        };
        let mut views = Replies::from([view(0, 1), view(1, 3)]);
        assert_eq!(View::agreed(&views, 3), None);
        views.extend([view(2, 3)]);
        assert_eq!(View::agreed(&views, 3).as_ref(), views.get(&NodeId(1)));
    }
}

//! A leaving node hands its hints to other fallbacks, and stays until they have room. Afterwards
//! it decides nothing.

use std::time::Duration;

use dynamo_membership::MemberStatus;
use dynamo_messages::{ClusterChange, Failure, Invalid, Mutation, Options, Reply, Request};
use dynamo_protocol::Column;
use dynamo_types::NodeId;

use crate::cluster::{Cluster, node};

const KEY: &str = "k";

/// Six nodes. One replica is away, and a fallback keeps its hint. Returns the node that is away,
/// the fallback, and the two nodes that could take the hint over.
fn with_a_hint() -> (Cluster, NodeId, NodeId, [NodeId; 2]) {
    with_a_hint_in(Cluster::new(6, 3))
}

fn with_a_hint_in(mut cluster: Cluster) -> (Cluster, NodeId, NodeId, [NodeId; 2]) {
    let (replicas, mut others) = cluster.replicas_of(KEY);
    cluster.isolate(replicas[0]);
    let options = Options { w: Some(3), ..Options::default() };
    let put = Mutation { options, ..cluster.mutation(KEY, Some("kept"), "") };
    let reply = cluster.request(replicas[1], Request::Mutate(put));
    assert!(matches!(reply, Reply::Stored { .. }), "{reply:?}");
    let keeper = keepers(&cluster)[0];
    others.retain(|node| *node != keeper);
    (cluster, replicas[0], keeper, others.try_into().unwrap())
}

/// The nodes whose disks have hints.
fn keepers(cluster: &Cluster) -> Vec<NodeId> {
    (1..=6).map(node).filter(|at| !cluster.row_keys(*at, Column::Hints).is_empty()).collect()
}

/// Restarts a node with this much space for hints.
fn give_room(cluster: &mut Cluster, at: NodeId, bytes: u64) {
    cluster.hint_bytes_max = bytes;
    cluster.restart(at);
}

pub(crate) fn leave(cluster: &mut Cluster, leaver: NodeId) {
    let changes = vec![ClusterChange::Leave { node: format!("node-{}", leaver.0) }];
    let reply = cluster.request(leaver, Request::PlanChange { changes: changes.clone() });
    let Reply::Plan(view) = reply else { panic!("{reply:?}") };
    let reply = cluster.request(leaver, Request::CommitChange { changes, plan: view.plan });
    assert!(matches!(&reply, Reply::Plan(view) if view.committed), "{reply:?}");
}

fn status(cluster: &Cluster, of: NodeId) -> MemberStatus {
    cluster.node(of).members().get(of).unwrap().status
}

#[test]
fn a_leaving_node_looks_for_a_fallback_that_has_room() {
    for full in [0, 1] {
        let (mut cluster, away, leaver, others) = with_a_hint();
        give_room(&mut cluster, others[full], 0);
        leave(&mut cluster, leaver);
        cluster.pass(Duration::from_secs(30));
        assert_eq!(keepers(&cluster), [others[1 - full]]);
        cluster.rejoin(away);
        cluster.pass(Duration::from_secs(60));
        assert!(cluster.holds(away, KEY));
        assert_eq!(keepers(&cluster), []);
        assert_eq!(status(&cluster, leaver), MemberStatus::Removed);
    }
}

#[test]
fn a_leaving_node_keeps_a_hint_that_no_fallback_has_room_for() {
    let (mut cluster, _, leaver, others) = with_a_hint();
    for other in others {
        give_room(&mut cluster, other, 0);
    }
    leave(&mut cluster, leaver);
    cluster.pass(Duration::from_secs(60));
    assert_eq!(keepers(&cluster), [leaver]);
    assert_eq!(status(&cluster, leaver), MemberStatus::Leaving);
    give_room(&mut cluster, others[0], 64 << 10);
    cluster.pass(Duration::from_secs(30));
    assert_eq!(keepers(&cluster), [others[0]]);
}

/// In another zone, the hint would lie beside a copy that acknowledged the same write.
#[test]
fn where_copies_count_by_zone_a_leaving_node_keeps_its_hint_in_the_zone() {
    let (mut cluster, away, leaver, _) = with_a_hint_in(Cluster::in_zones(6, 3, 3));
    leave(&mut cluster, leaver);
    cluster.pass(Duration::from_secs(30));
    assert_eq!(keepers(&cluster), [leaver]);
    cluster.rejoin(away);
    cluster.pass(Duration::from_secs(60));
    assert_eq!(status(&cluster, leaver), MemberStatus::Removed);
}

/// Seed 75511.
#[test]
pub(crate) fn a_removed_node_refuses_changes_of_the_members() {
    let mut cluster = Cluster::new(4, 3);
    leave(&mut cluster, node(4));
    cluster.pass(Duration::from_secs(60));
    assert_eq!(status(&cluster, node(4)), MemberStatus::Removed);
    let changes = vec![ClusterChange::Reweight { node: "node-1".into(), weight: 2 }];
    for request in [
        Request::PlanChange { changes: changes.clone() },
        Request::CommitChange { changes, plan: 0 },
        Request::CancelMoves,
        Request::ForceMoves { given_up: Vec::new(), commit: true },
    ] {
        let reply = cluster.request(node(4), request);
        let Reply::Failed(Failure::Invalid { reason: Invalid::Change, detail }) = reply else {
            panic!("{reply:?}")
        };
        assert!(detail.contains("this node was removed"), "{detail}");
    }
}

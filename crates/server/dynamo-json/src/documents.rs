//! The documents that describe the cluster and the replicas of a key.

use dynamo_messages::{
    ClusterView, Explanation, HintView, LinkView, MemberView, PlanView, PlannedNodeView,
    ReplicaView, RingView, SiblingView, TransferView, TransfersView,
};
use dynamo_types::{NodeId, ObjectName, WallTime};
use serde::Serialize;

use crate::values::{KeyBody, share, timestamp, verified_until};

/// A JSON object whose fields keep their order. `serde_json::json!` would sort them.
macro_rules! object {
    ($($field:ident: $value:expr),* $(,)?) => {{
        #[derive(Serialize)]
        struct Object<$($field),*> { $($field: $field),* }
        Object { $($field: $value),* }
    }};
}

/// The members. Here and in [`ring`], `replication` and `n` are two released names of one number.
pub fn cluster(view: &ClusterView) -> impl Serialize {
    let member = |member: &MemberView| {
        object! {
            id: member.node.to_string(),
            name: member.name.clone(),
            state: member.state.clone(),
            reachable: member.reachable,
            liveness: member.liveness.clone(),
            weight: member.weight,
            zone: member.zone.clone(),
            share: share(view, member),
            replicas: member.replicas_held,
            address: member.address.clone(),
            http_address: member.http_address.clone(),
        }
    };
    object! {
        cluster: view.cluster.to_string(),
        answered_by: view.answered_by.to_string(),
        replication: view.replication.get(),
        n: view.replication.get(),
        partitions: view.partition_count,
        members: array(&view.members, member),
    }
}

/// The replica set of each partition.
pub fn ring(view: &RingView) -> impl Serialize {
    let n = usize::from(view.replication.get());
    object! {
        version: view.version,
        replication: n,
        n: n,
        partitions: view.replicas.chunks(n).map(ids).collect::<Vec<_>>(),
    }
}

/// What a membership change transfers, before or after its commit.
pub fn plan(plan: &PlanView) -> impl Serialize {
    let node = |node: &PlannedNodeView| {
        object! {
            node: node.node.to_string(),
            name: node.name.clone(),
            before: node.before,
            after: node.after,
            received: node.received,
            sent: node.sent,
        }
    };
    let link = |link: &LinkView| {
        object! {
            from: link.from.to_string(),
            to: link.to.to_string(),
            copies: link.copies,
            bytes: link.bytes,
        }
    };
    object! {
        plan: format!("{:032x}", plan.plan),
        committed: plan.committed,
        partitions_changed: plan.partitions_changed,
        copies_moved: plan.copies_moved,
        copies_lower_bound: plan.copies_lower_bound,
        copies: plan.copies,
        bytes: plan.bytes,
        seconds: plan.seconds,
        zone_safe_before: plan.zone_safe_before,
        zone_safe_after: plan.zone_safe_after,
        out_of_reach: plan.out_of_reach,
        nodes: array(&plan.nodes, node),
        links: array(&plan.links, link),
    }
}

/// How many transfers were cancelled.
pub fn cancelled(transfers: u32) -> impl Serialize {
    object! { moves: transfers }
}

/// The transfers in progress, and the orphaned data of the answering node.
pub fn transfers(view: &TransfersView) -> impl Serialize {
    let waiting = |(node, with): &(NodeId, NodeId)| {
        object! { node: node.to_string(), with: with.to_string() }
    };
    let untaken = |&(node, partitions): &(NodeId, u32)| {
        object! { node: node.to_string(), partitions: partitions }
    };
    let transfer = |transfer: &TransferView| {
        object! {
            partition: transfer.partition.0,
            stage: transfer.stage.clone(),
            current: ids(&transfer.current),
            next: ids(&transfer.next),
            waiting: array(&transfer.waiting, waiting),
            records: transfer.records,
        }
    };
    object! {
        transfers: array(&view.transfers, transfer),
        settled: view.settled,
        partitions: view.partitions,
        leaving: ids(&view.leaving),
        left_over: object! {
            partitions: view.left_over.partitions,
            untaken: array(&view.left_over.untaken, untaken),
        },
    }
}

/// The versions that each replica and fallback holds of one key.
pub fn explanation(
    name: &ObjectName,
    explanation: &Explanation,
    name_of: impl Fn(NodeId) -> String,
    now: WallTime,
) -> impl Serialize {
    let sibling = |sibling: &SiblingView| {
        object! {
            dot: sibling.dot.to_string(),
            tombstone: sibling.tombstone,
            bytes: sibling.value_bytes,
            written_at: timestamp(sibling.written_at),
            expires_at: sibling.expires_at.map(timestamp),
            request_id: sibling.request.to_string(),
        }
    };
    let replica = |replica: &ReplicaView| {
        object! {
            node: replica.node.to_string(),
            name: name_of(replica.node),
            state: replica.state.name(),
            digest: replica.digest.map(|digest| digest.to_string()),
            siblings: array(&replica.siblings, sibling),
            context_intervals: replica.context_intervals,
        }
    };
    let hint = |hint: &HintView| {
        object! {
            node: hint.node.to_string(),
            name: name_of(hint.node),
            digest: hint.digest.to_string(),
            siblings: array(&hint.siblings, sibling),
        }
    };
    object! {
        bucket: name.bucket.as_str(),
        key: KeyBody::of(&name.key),
        partition: explanation.partition.0,
        replicas: array(&explanation.replicas, replica),
        hints: array(&explanation.hints, hint),
        verified_until: verified_until(explanation, now),
        agree: explanation.agrees(),
        behind: explanation.behind().map(name_of).collect::<Vec<_>>(),
    }
}

fn array<T, U>(items: &[T], element: impl Fn(&T) -> U) -> Vec<U> {
    items.iter().map(element).collect()
}

fn ids(nodes: &[NodeId]) -> Vec<String> {
    array(nodes, NodeId::to_string)
}

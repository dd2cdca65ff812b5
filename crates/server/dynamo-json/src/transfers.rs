//! Plans of membership changes, and the transfers that carry them out.

use dynamo_messages::{LinkView, PlanView, PlannedNodeView, TransferView, TransfersView};
use dynamo_types::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

use crate::resize::ResizeBody;
use crate::values::ids;

/// What a membership change transfers, before or after its commit.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Plan)]
pub struct PlanBody {
    /// The id with which to commit the plan.
    plan: String,
    committed: bool,
    partitions_changed: u32,
    copies_moved: u32,
    /// No fair layout transfers fewer copies.
    copies_lower_bound: u32,
    copies: u32,
    bytes: u64,
    seconds: u32,
    zone_safe_before: u32,
    zone_safe_after: u32,
    /// Partitions of which no reachable node holds a copy.
    out_of_reach: u32,
    nodes: Vec<PlannedNodeBody>,
    links: Vec<LinkBody>,
    /// Present if the request names `replication`.
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<ResizeBody>,
}

impl PlanBody {
    /// The plan with its change of N, if it has one.
    #[must_use]
    pub fn with_resize(self, replication: Option<ResizeBody>) -> Self {
        Self { replication, ..self }
    }
}

/// The copies that a node holds before and after the change, and those that it receives and sends.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PlannedNode)]
struct PlannedNodeBody {
    node: String,
    name: String,
    before: u32,
    after: u32,
    received: u32,
    sent: u32,
}

/// What one node sends to another.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PlannedLink)]
struct LinkBody {
    from: String,
    to: String,
    copies: u32,
    bytes: u64,
}

/// How many transfers were cancelled.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Cancelled)]
pub struct CancelledBody {
    moves: u32,
}

/// The transfers in progress, and the orphaned data of the answering node.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Transfers)]
pub struct TransfersBody {
    transfers: Vec<TransferBody>,
    /// Partitions that need no transfer.
    settled: u32,
    partitions: u32,
    /// Members that still hand over their data.
    leaving: Vec<String>,
    left_over: LeftOverBody,
}

/// The transfer of one partition.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PartitionTransfer)]
struct TransferBody {
    partition: u16,
    /// `planned`, `fenced`, `synced`, `decided` or `committed`.
    stage: String,
    current: Vec<String>,
    next: Vec<String>,
    waiting: Vec<WaitingBody>,
    /// `null` if the answering node holds none of the partition.
    records: Option<u64>,
}

/// `node` does not yet have everything that `with` holds.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Waiting)]
struct WaitingBody {
    node: String,
    with: String,
}

/// Partitions that the answering node no longer owns but still holds.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = LeftOver)]
struct LeftOverBody {
    partitions: u32,
    untaken: Vec<UntakenBody>,
}

/// A member that has not taken all orphaned data.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Untaken)]
struct UntakenBody {
    node: String,
    partitions: u32,
}

/// The effects of a membership change.
pub fn plan(plan: &PlanView) -> PlanBody {
    let node = |node: &PlannedNodeView| PlannedNodeBody {
        node: node.node.to_string(),
        name: node.name.clone(),
        before: node.before,
        after: node.after,
        received: node.received,
        sent: node.sent,
    };
    let link = |link: &LinkView| LinkBody {
        from: link.from.to_string(),
        to: link.to.to_string(),
        copies: link.copies,
        bytes: link.bytes,
    };
    PlanBody {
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
        nodes: plan.nodes.iter().map(node).collect(),
        links: plan.links.iter().map(link).collect(),
        replication: None,
    }
}

/// The answer to a cancellation.
pub fn cancelled(transfers: u32) -> CancelledBody {
    CancelledBody { moves: transfers }
}

/// The transfers in progress.
pub fn transfers(view: &TransfersView) -> TransfersBody {
    let waiting = |(node, with): &(NodeId, NodeId)| WaitingBody {
        node: node.to_string(),
        with: with.to_string(),
    };
    let untaken =
        |&(node, partitions): &(NodeId, u32)| UntakenBody { node: node.to_string(), partitions };
    let transfer = |transfer: &TransferView| TransferBody {
        partition: transfer.partition.0,
        stage: transfer.stage.clone(),
        current: ids(&transfer.current),
        next: ids(&transfer.next),
        waiting: transfer.waiting.iter().map(waiting).collect(),
        records: transfer.records,
    };
    TransfersBody {
        transfers: view.transfers.iter().map(transfer).collect(),
        settled: view.settled,
        partitions: view.partitions,
        leaving: ids(&view.leaving),
        left_over: LeftOverBody {
            partitions: view.left_over.partitions,
            untaken: view.left_over.untaken.iter().map(untaken).collect(),
        },
    }
}

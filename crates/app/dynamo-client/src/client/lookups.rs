//! When to stop looking up a read-modify-write update whose outcome is in doubt.
//!
//! Each lookup waits for the node that may have run the update. If that node is silent, every attempt
//! takes its whole timeout and learns nothing new.

use std::sync::Arc;

use dynamo_types::ObjectName;
use tokio::time::Instant;

use super::Inner;
use crate::connections::NodeLink;
use crate::health::{PROMPT, Status};

/// The attempts that follow an update's first attempt in doubt.
pub(super) struct Lookups {
    /// The node that was asked, and the replicas to which it may have forwarded the update.
    nodes: Vec<Arc<NodeLink>>,
    /// When the lookups end if one of these nodes is suspected.
    end: Instant,
}

impl Lookups {
    /// Also probes the nodes, because the client cannot suspect a node to which it sends nothing.
    pub(super) fn begin(
        inner: &Inner,
        name: &ObjectName,
        asked: &Arc<NodeLink>,
        end: Instant,
    ) -> Self {
        let table = inner.cluster.table();
        let replicas = table.iter().flat_map(|table| table.replicas(&name.bucket, &name.key));
        let mut nodes = Vec::from_iter(replicas.filter_map(|node| inner.connections.link(*node)));
        nodes.push(Arc::clone(asked));
        for node in &nodes {
            drop(node.probe_if_stale(PROMPT));
        }
        Self { nodes, end }
    }

    /// The call's deadline, given what is known about the nodes now.
    pub(super) fn limit(&self, deadline: Instant) -> Instant {
        let is_suspected = self.nodes.iter().any(|node| node.status() == Status::Suspected);
        if is_suspected { deadline.min(self.end) } else { deadline }
    }
}

//! Reports what the transport knows about second processes of a node, such as cloned machines.

use std::sync::Arc;

use dynamo_overview::figures::{CopyRefusal, RefusedCopy};
use dynamo_service::MemberNames;
use dynamo_service::input::NodeHandle;
use dynamo_transport::{Endpoint, PeerName};
use dynamo_types::NodeId;

/// Takes this node out of service once a member refuses it as a copy.
///
/// The process keeps running to say why. If it ended, a service manager would start it again and
/// again, until it found the original stopped.
pub(crate) async fn watch(endpoint: Arc<Endpoint>, handle: NodeHandle, names: MemberNames) {
    let refusal = endpoint.until_refused_as_copy().await;
    handle.refuse_as_copy();
    tracing::error!(
        refused_by = node_id(&refusal.by).map(|member| names.of(member)),
        original = refusal.original.map(tracing::field::display),
        "this process serves nothing, because another one already runs as this node: stop this \
         one; to move the node here, stop the other one and restart this one"
    );
}

/// The copies of other nodes that this node has lately refused.
pub(crate) fn refused(endpoint: &Endpoint) -> Vec<RefusedCopy> {
    let copies = endpoint.refused_copies().into_iter().filter_map(|(name, address)| {
        Some(RefusedCopy { node: node_id(&name)?.0, address: address.to_string() })
    });
    copies.collect()
}

/// Set if this process is a copy.
pub(crate) fn refusal(endpoint: &Endpoint) -> Option<CopyRefusal> {
    let refusal = endpoint.copy_refusal()?;
    let original = refusal.original.map(|address| address.to_string());
    Some(CopyRefusal { by: node_id(&refusal.by)?.0, original })
}

fn node_id(name: &PeerName) -> Option<NodeId> {
    name.as_str().parse().ok()
}

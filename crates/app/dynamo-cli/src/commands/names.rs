//! The members' names, which commands show instead of ids.

use std::collections::BTreeMap;

use dynamo_client::{ClusterView, MemberView, NodeId};

pub(super) struct Names(BTreeMap<NodeId, String>);

impl Names {
    pub(super) fn new(view: ClusterView) -> Self {
        Self(view.members.into_iter().map(|member| (member.node, member.name)).collect())
    }

    /// A member's name, or the id of an unknown node.
    pub(super) fn of(&self, node: NodeId) -> String {
        self.0.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }

    pub(super) fn join(&self, nodes: impl Iterator<Item = NodeId>, separator: &str) -> String {
        nodes.map(|node| self.of(node)).collect::<Vec<_>>().join(separator)
    }
}

/// Whether a member has this name or id.
pub(super) fn called(name: &str) -> impl Fn(&&MemberView) -> bool + '_ {
    move |member| member.name == name || member.node.to_string() == name
}

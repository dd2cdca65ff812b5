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

/// The member with this name or id. A name can be used again, so a removed member comes last.
pub(super) fn find<'a>(view: &'a ClusterView, name: &str) -> Option<&'a MemberView> {
    view.members.iter().filter(called(name)).min_by_key(|member| is_removed(member))
}

pub(super) fn is_removed(member: &MemberView) -> bool {
    member.state == "removed"
}

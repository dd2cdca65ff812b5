//! Plans a change of the cluster's members, before it is committed.
//!
//! A plan is a pure function of the cluster's state and the requested changes. It contains the
//! resulting members and layout. The node that commits a plan calculates it again, and refuses the
//! commit if the result differs.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_messages::{CHANGES_MAX, ClusterChange};
use dynamo_ring::{Layout, MixedLayout, Plan, RebalanceError, RingMember, Zone};
use dynamo_types::{NodeId, Replication};
use thiserror::Error;

use crate::members::{MemberDetails, MemberStatus, Members};

/// The cluster before the change.
#[derive(Debug, Clone, Copy)]
pub struct ClusterState<'a> {
    /// The members before the change.
    pub members: &'a Members,
    /// The replica sets of all partitions, as far as they are decided.
    pub settled: &'a Layout,
    /// Joining nodes that an earlier commit has admitted.
    pub let_in: &'a BTreeSet<NodeId>,
}

/// The cluster after the change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedChange {
    /// The members once the change is committed.
    pub members: Members,
    /// The target layout, and its cost.
    pub plan: Plan,
    /// The members that were to hold copies before the change.
    pub before: Vec<RingMember>,
    /// The members that are to hold copies after the change.
    pub after: Vec<RingMember>,
}

impl PlannedChange {
    /// Identifies the plan and the layout that it was made for. Two ids are equal only if a commit
    /// would do the same.
    #[must_use]
    pub fn id(&self, settled: &Layout) -> u128 {
        self.id_from(&settled.into())
    }

    /// Like [`id`](Self::id), for a plan of [`plan_resize`].
    #[must_use]
    pub fn id_from(&self, settled: &MixedLayout) -> u128 {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"dynamo plan 1");
        hasher.update(&settled.digest());
        hasher.update(&self.plan.layout.digest());
        // Leave out stamps, since they name the node that planned: plans of different nodes are the
        // same if all else is equal.
        for (node, member) in self.members.iter() {
            hasher.update(&node.0.to_be_bytes());
            hasher.update(&[member.status as u8]);
            hasher.update(&member.details.weight.to_be_bytes());
            hasher.update(&(member.details.zone.as_str().len() as u64).to_be_bytes());
            hasher.update(member.details.zone.as_str().as_bytes());
        }
        let hash = hasher.finalize();
        u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }
}

/// Why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ChangeError {
    /// The plan has too many changes.
    #[error("{0} changes are too many for one plan: at most {CHANGES_MAX}")]
    TooMany(usize),
    /// No member has that name or id.
    #[error("no member is called {0:?}; `dynamo cluster` lists their names and ids")]
    Unknown(String),
    /// Several members have that name.
    #[error("several members are called {0:?}; give the id instead")]
    Ambiguous(String),
    /// The node is not joining: it is a member already, or was one.
    #[error("{node} cannot join: its status is `{status}`; only a new node can join")]
    CannotJoin {
        /// The node that was to join.
        node: String,
        /// The status that prevents the join.
        status: &'static str,
    },
    /// The node is leaving or was removed.
    #[error("{node} is already {status}")]
    Gone {
        /// The node that the change refers to.
        node: String,
        /// The status that prevents the change.
        status: &'static str,
    },
    /// The weight is 0, with which a node would hold nothing.
    #[error("a weight must be at least 1")]
    Weight,
    /// The zone's name is not valid.
    #[error("a zone has 1 to 64 characters of letters, digits, '.', '_' and '-', not {0:?}")]
    Zone(String),
    /// No layout is possible for the resulting members.
    #[error("this membership change is not possible: {0}")]
    Layout(#[from] RebalanceError),
}

/// Plans the changes. `author` is the node that sets new details of members.
///
/// Refuses changes that are not possible. Planning itself changes nothing.
pub fn plan_change(
    state: ClusterState<'_>,
    changes: &[ClusterChange],
    author: NodeId,
) -> Result<PlannedChange, ChangeError> {
    let ClusterState { members, settled, let_in } = state;
    plan_resize((members, let_in), (&settled.into(), settled.replication()), changes, author)
}

/// Like [`plan_change`], from sets of any size to sets of `replication` members. The other arguments are the
/// fields of [`ClusterState`].
///
/// # Errors
/// Refuses changes that are not possible, and an N above the number of members that result.
pub fn plan_resize(
    (members, let_in): (&Members, &BTreeSet<NodeId>),
    (settled, replication): (&MixedLayout, Replication),
    changes: &[ClusterChange],
    author: NodeId,
) -> Result<PlannedChange, ChangeError> {
    if changes.len() > CHANGES_MAX {
        return Err(ChangeError::TooMany(changes.len()));
    }
    let (mut members, mut let_in) = (members.clone(), let_in.clone());
    let before = counted_on(&members, &let_in);
    for change in changes {
        apply(&mut members, &mut let_in, change, author)?;
    }
    let after = counted_on(&members, &let_in);
    let plan = settled.rebalance(&after, replication)?;
    let holders: BTreeSet<NodeId> = plan.layout.iter().flat_map(|(_, set)| set.iter()).collect();
    for spare in after.iter().filter(|member| !holders.contains(&member.node)) {
        // The node gets no partition, so it has no data to fetch and becomes active at once.
        // Otherwise nothing would show that it was admitted, and later plans would not count on it.
        members.climb(spare.node, MemberStatus::Active);
    }
    Ok(PlannedChange { members, plan, before, after })
}

fn apply(
    members: &mut Members,
    let_in: &mut BTreeSet<NodeId>,
    change: &ClusterChange,
    author: NodeId,
) -> Result<(), ChangeError> {
    match change {
        ClusterChange::Join { node: name } => {
            let node = find_member(members, name)?;
            let status = status_of(members, node);
            match status {
                MemberStatus::Joining => {
                    let_in.insert(node);
                    // From now on the zone and the weight are a commit's, and no longer the node's.
                    if let Some(new) = members.get(node).filter(|new| new.stamp.lamport == 0) {
                        members.set_details(node, new.details.clone(), author);
                    }
                }
                // A script may repeat a join that has succeeded.
                MemberStatus::Active => {}
                MemberStatus::Leaving | MemberStatus::Removed => {
                    return Err(ChangeError::CannotJoin {
                        node: name.clone(),
                        status: status.name(),
                    });
                }
            }
        }
        ClusterChange::Leave { node: name } => {
            let node = find_member(members, name)?;
            let status = status_of(members, node);
            if status >= MemberStatus::Leaving {
                return Err(ChangeError::Gone { node: name.clone(), status: status.name() });
            }
            members.climb(node, MemberStatus::Leaving);
        }
        ClusterChange::Remove { node: name } => {
            let node = find_member(members, name)?;
            members.climb(node, MemberStatus::Removed);
        }
        ClusterChange::Reweight { node: name, weight } => {
            if *weight == 0 {
                return Err(ChangeError::Weight);
            }
            set(members, name, author, |details| details.weight = *weight)?;
        }
        ClusterChange::Rezone { node: name, zone } => {
            let zone_name = Zone::new(zone.as_str());
            if !zone_name.is_sound() {
                return Err(ChangeError::Zone(zone.clone()));
            }
            set(members, name, author, |details| details.zone = zone_name)?;
        }
    }
    Ok(())
}

fn set(
    members: &mut Members,
    name: &str,
    author: NodeId,
    change: impl FnOnce(&mut MemberDetails),
) -> Result<(), ChangeError> {
    let node = find_member(members, name)?;
    let Some(member) = members.get(node) else { return Ok(()) };
    let mut details = member.details.clone();
    change(&mut details);
    if details != member.details {
        members.set_details(node, details, author);
    }
    Ok(())
}

/// Finds a node by its name or id. The name of a removed node may be used again.
///
/// Refuses a name that no node has, that several nodes have, or that only removed nodes have.
pub fn find_member(members: &Members, name: &str) -> Result<NodeId, ChangeError> {
    let id = u64::from_str_radix(name, 16).ok().filter(|_| name.len() == 16).map(NodeId);
    let id = id.filter(|node| members.get(*node).is_some());
    let named = members.iter().filter(|(node, member)| match id {
        Some(id) => *node == id,
        None => member.details.name == name,
    });
    let (removed, present): (Vec<_>, Vec<_>) =
        named.partition(|(_, member)| member.status == MemberStatus::Removed);
    match present[..] {
        [(node, _)] => Ok(node),
        [] if removed.is_empty() => Err(ChangeError::Unknown(name.into())),
        [] => Err(ChangeError::Gone { node: name.into(), status: MemberStatus::Removed.name() }),
        [..] => Err(ChangeError::Ambiguous(name.into())),
    }
}

fn status_of(members: &Members, node: NodeId) -> MemberStatus {
    members.get(node).map_or(MemberStatus::Removed, |member| member.status)
}

/// The members that are to hold copies: active nodes, and joining nodes that a commit has admitted.
#[must_use]
pub fn counted_on(members: &Members, let_in: &BTreeSet<NodeId>) -> Vec<RingMember> {
    let all = members.ring_members().into_iter();
    let counts = |member: &RingMember| {
        let_in.contains(&member.node) || status_of(members, member.node) == MemberStatus::Active
    };
    all.filter(counts).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_ring::first_layout;
    use dynamo_types::{PartitionCount, Replication};

    fn details(number: u64) -> MemberDetails {
        MemberDetails {
            name: alloc::format!("node-{number}"),
            address: "a:1".into(),
            http_address: "a:2".into(),
            weight: 1,
            zone: Zone::new(alloc::format!("z{number}")),
        }
    }

    fn members(active: u64, joining: u64) -> Members {
        let mut members = Members::new();
        for number in 1..=active + joining {
            members.set_details(NodeId(number), details(number), NodeId(1));
            if number <= active {
                members.climb(NodeId(number), MemberStatus::Active);
            }
        }
        members
    }

    fn plan(members: &Members, changes: &[ClusterChange]) -> Result<PlannedChange, ChangeError> {
        let n = Replication::new(3).unwrap();
        let active: Vec<RingMember> = counted_on(members, &BTreeSet::new());
        let settled = first_layout(&active, n, PartitionCount::new(64).unwrap()).unwrap().layout;
        let let_in = BTreeSet::new();
        let state = ClusterState { members, settled: &settled, let_in: &let_in };
        plan_change(state, changes, NodeId(1))
    }

    fn named(number: u64) -> String {
        alloc::format!("node-{number}")
    }

    #[test]
    fn a_node_that_is_not_admitted_gets_no_partition() {
        let planned = plan(&members(3, 1), &[]).unwrap();
        assert_eq!((planned.plan.moved, planned.after.len()), (0, 3));
    }

    #[test]
    fn a_join_with_a_leave_transfers_only_the_copies_of_the_leaving_node() {
        let changes =
            [ClusterChange::Join { node: named(5) }, ClusterChange::Leave { node: named(2) }];
        let planned = plan(&members(4, 1), &changes).unwrap();
        let holders: BTreeSet<NodeId> =
            planned.plan.layout.iter().flat_map(|(_, set)| set.iter()).collect();
        assert_eq!(holders, [1, 3, 4, 5].map(NodeId).into());
        assert_eq!(planned.plan.moved, 48, "what the leaver had");
        let status = |node| planned.members.get(NodeId(node)).unwrap().status;
        assert_eq!((status(2), status(5)), (MemberStatus::Leaving, MemberStatus::Joining));
    }

    #[test]
    fn a_joining_node_without_partitions_is_active_at_once() {
        let members = members(3, 1);
        let active = counted_on(&members, &BTreeSet::new());
        let (n, one) = (Replication::new(3).unwrap(), PartitionCount::new(1).unwrap());
        let settled = first_layout(&active, n, one).unwrap().layout;
        let state = ClusterState { members: &members, settled: &settled, let_in: &BTreeSet::new() };
        let planned =
            plan_change(state, &[ClusterChange::Join { node: named(4) }], NodeId(1)).unwrap();
        assert_eq!(planned.plan.moved, 0, "three others hold the only partition");
        let now = planned.members;
        assert_eq!(now.get(NodeId(4)).unwrap().status, MemberStatus::Active);
        assert_eq!(counted_on(&now, &BTreeSet::new()).len(), 4, "and others may leave");
    }

    #[test]
    fn history_22_a_leave_below_n_is_refused() {
        let refused = plan(&members(3, 0), &[ClusterChange::Leave { node: named(2) }]);
        assert!(matches!(refused, Err(ChangeError::Layout(_))), "{refused:?}");
    }

    #[test]
    fn a_repeated_join_changes_nothing() {
        let members = members(4, 1);
        assert_eq!(plan(&members, &[ClusterChange::Join { node: named(1) }]), plan(&members, &[]));
        assert!(plan(&members, &[]).is_ok());
    }

    #[test]
    fn impossible_input_is_refused() {
        let members = members(4, 1);
        let refused = |change| plan(&members, &[change]).unwrap_err();
        assert_eq!(refused(ClusterChange::Join { node: named(9) }), ChangeError::Unknown(named(9)));
        let returns =
            [ClusterChange::Leave { node: named(1) }, ClusterChange::Join { node: named(1) }];
        assert!(matches!(plan(&members, &returns), Err(ChangeError::CannotJoin { .. })));
        assert_eq!(
            refused(ClusterChange::Reweight { node: named(1), weight: 0 }),
            ChangeError::Weight
        );
        let zone = ClusterChange::Rezone { node: named(1), zone: "a b".into() };
        assert_eq!(refused(zone), ChangeError::Zone("a b".into()));
    }

    #[test]
    fn a_shared_name_needs_an_id_until_one_of_its_nodes_is_removed() {
        let mut members = members(3, 0);
        members.set_details(NodeId(3), details(2), NodeId(1));
        let id = "0000000000000002";
        assert_eq!(find_member(&members, &named(2)), Err(ChangeError::Ambiguous(named(2))));
        assert_eq!(find_member(&members, id), Ok(NodeId(2)));
        members.climb(NodeId(2), MemberStatus::Removed);
        assert_eq!(find_member(&members, &named(2)), Ok(NodeId(3)));
        assert!(matches!(find_member(&members, id), Err(ChangeError::Gone { .. })));
    }

    #[test]
    fn a_change_of_a_removed_node_is_refused() {
        let mut members = members(5, 0);
        members.climb(NodeId(2), MemberStatus::Removed);
        let refused = plan(&members, &[ClusterChange::Remove { node: named(2) }]);
        assert_eq!(refused, Err(ChangeError::Gone { node: named(2), status: "removed" }));
    }
}

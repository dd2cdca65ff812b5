//! The solver: computes the next layout from the current one and the members.
//!
//! It is a pure function on integers, so that every node and platform gets the same bytes:
//!
//! 1. `shares`, `targets`: how many copies each node should hold. That is its share by weight,
//!    limited to one copy of each partition, and to its zone's part of each set.
//! 2. `table`: the old sets, cut or padded to N places, without former members and without copies
//!    that break the zone rule.
//! 3. `transfer`: nodes below their target fill the vacancies, and then take copies directly from
//!    nodes above their target.
//! 4. `augment`: where no direct transfer is allowed, the cheapest chain of transfers.
//! 5. `lower_bound`: the fewest copies that any layout can move, whatever steps 1 to 4 did. If they
//!    move more, some shares are rounded differently.
//! 6. `order`: every node is the preferred replica in 1/N of its sets.
//!
//! **Laws** (`tests/properties`):
//!
//! - The replicas of a partition are distinct nodes.
//! - No zone has more of them than necessary: ceil(N / zones) if all zones have enough nodes.
//! - Every node holds the floor or ceiling of its ideal share, and is first in the floor or ceiling
//!   of 1/N of its sets.
//! - The order of `members` does not matter.
//! - If the members did not change, nothing moves.
//! - No layout that keeps these laws moves fewer copies. On small clusters, tests compare with an
//!   exact method. On others, [`Plan::lower_bound`] says how far a plan is from the minimum: no
//!   difference was ever seen, and more than 5 % would fail the tests.
//!
//! **Cost** with S nodes: a first layout takes Q x N x S steps. A change takes about as many steps
//! as copies move, times the copies per node. Chains, which tight zones and changes of zones need,
//! take Q x N x S steps once, and S x S steps for every few chains. `docs/paper/README.md` has the
//! times.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_types::{NodeId, PartitionCount, PartitionId, Replication};
use thiserror::Error;

use crate::layout::Layout;
use crate::member::RingMember;
use crate::replica_set::ReplicaSet;

mod augment;
mod exchanges;
mod lower_bound;
mod order;
mod shares;
mod table;
mod targets;
mod transfer;
mod trim;
mod zones;

use lower_bound::Change;
use shares::Share;
use table::Table;
use zones::Zones;

/// The next layout, and what it costs to get there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The layout; its version is the old one's plus 1 if any set differs.
    pub layout: Layout,
    /// Copies of partitions that some node has to fetch.
    pub moved: u32,
    /// The proven minimum: no fair layout moves fewer copies. A layout is fair if replicas are on
    /// distinct nodes, zones are within their caps, and every node holds the floor or ceiling of
    /// its ideal share. A plan whose `moved` equals this number is optimal.
    pub lower_bound: u32,
    /// Copies that each member holds in the new layout.
    pub targets: BTreeMap<NodeId, u32>,
}

/// Why there is no layout for these members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RebalanceError {
    /// A replica set always has exactly N distinct members.
    #[error("{members} members cannot hold n={replication} replicas on distinct nodes")]
    TooFewMembers {
        /// How many there are.
        members: usize,
        /// N, which is also the fewest members that a layout needs.
        replication: u8,
    },
    /// The solver counts pairs of nodes, and a gossiped member list has its limits (Paper §6.6).
    #[error("at most {max} members, not {0}", max = MEMBERS_MAX)]
    TooManyMembers(usize),
    /// A member has weight 0. A node that should hold nothing must not be a member.
    #[error("node {0} has weight 0; the smallest is 1")]
    ZeroWeight(NodeId),
    /// Two members with one id.
    #[error("node {0} is listed twice")]
    DuplicateNode(NodeId),
    /// Q never changes, and [`MixedLayout`](crate::MixedLayout) plans a change of N.
    #[error("the old layout has a different number of replicas or partitions")]
    OtherShape,
}

/// The most members that a layout can have. The solver keeps up to 17 bytes per pair of members,
/// which is 68 MiB then.
pub const MEMBERS_MAX: usize = 2048;

/// The first layout of these members.
///
/// # Errors
/// As [`rebalance`].
pub fn first_layout(
    members: &[RingMember],
    replication: Replication,
    partition_count: PartitionCount,
) -> Result<Plan, RebalanceError> {
    rebalance(None, members, replication, partition_count)
}

/// Computes the next layout for these members, so that few copies move. Nodes that are no longer
/// members lose all copies, and new members receive their share.
///
/// # Errors
/// Refuses fewer members than N, more than [`MEMBERS_MAX`], zero weights, a node that is listed
/// twice, and an old layout with another N or Q.
pub fn rebalance(
    old: Option<&Layout>,
    members: &[RingMember],
    replication: Replication,
    partition_count: PartitionCount,
) -> Result<Plan, RebalanceError> {
    if old.is_some_and(|o| o.replication() != replication || o.partition_count() != partition_count)
    {
        return checked(members, replication).and(Err(RebalanceError::OtherShape));
    }
    solve(old.map(|old| (old.sets(), old.version())), members, replication, partition_count)
}

/// `old` has a set of any size for each partition, and their version.
pub(crate) fn solve(
    old: Option<(&[ReplicaSet], u64)>,
    members: &[RingMember],
    replication: Replication,
    partition_count: PartitionCount,
) -> Result<Plan, RebalanceError> {
    let members = checked(members, replication)?;
    let zones = Zones::of(&members, replication);
    let old_sets = old.map(|(sets, _)| sets);
    let mut table = Table::new(old_sets, &members, &zones, replication, partition_count);
    let keeps_size = |sets: &[ReplicaSet]| sets.iter().all(|set| set.replication() == replication);
    let vacancies = table.surplus(table.vacant());
    let shares = shares::ideal_shares(&members, &zones, table.row_count(), table.place_count());
    table.set_targets(targets::targets(&members, &zones, &table, &shares));
    if table.vacate_crowded_zones() || table.is_trimmed() {
        augment::settle_free(&mut table);
    }
    transfer::fill_vacancies(&mut table);
    transfer::give_surplus(&mut table);
    augment::settle(&mut table);
    let lower_bound = match old_sets {
        Some(old) if keeps_size(old) => {
            improve(&mut table, &Change::new(old, &members, &zones, &shares), &shares)
        }
        Some(_) | None => vacancies,
    };
    let rows = order::order(&table);
    let moved = table.moved();

    let sets: Vec<ReplicaSet> = rows
        .chunks(usize::from(replication.get()))
        .map(|row| {
            let mut nodes = [NodeId(0); Replication::MAX as usize];
            for (node, index) in nodes.iter_mut().zip(row) {
                *node = members[usize::from(*index)].node;
            }
            ReplicaSet::new(&nodes[..row.len()]).expect("the table keeps replicas distinct")
        })
        .collect();
    let version = match old {
        None => 1,
        Some((old, version)) => version + u64::from(old != sets),
    };
    let targets = members.iter().map(|m| m.node).zip(table.targets().iter().copied()).collect();
    let layout = Layout::new(partition_count, replication, sets, version)
        .expect("the table has a row of N for each partition");
    Ok(Plan { layout, moved, lower_bound, targets })
}

/// Rounds shares differently where the bound says that this may save copies. Returns the bound.
fn improve(table: &mut Table<'_>, change: &Change<'_>, shares: &[Share]) -> u32 {
    let bound = change.lower_bound(table.places());
    if bound == table.moved() {
        return bound;
    }
    augment::settle_rounding(table, shares);
    bound.max(change.lower_bound(table.places()))
}

impl Plan {
    /// The partitions whose members differ from the old layout's, with the new set.
    pub fn changed<'a>(
        &'a self,
        old: &'a Layout,
    ) -> impl Iterator<Item = (PartitionId, &'a ReplicaSet)> {
        self.layout.iter().filter(|(partition, set)| !set.same_members(old.replica_set(*partition)))
    }
}

/// Checks the members and sorts them by id, so that the caller's order does not matter.
fn checked(
    members: &[RingMember],
    replication: Replication,
) -> Result<Vec<RingMember>, RebalanceError> {
    if members.len() < usize::from(replication.get()) {
        let replication = replication.get();
        return Err(RebalanceError::TooFewMembers { members: members.len(), replication });
    }
    if members.len() > MEMBERS_MAX {
        return Err(RebalanceError::TooManyMembers(members.len()));
    }
    if let Some(idle) = members.iter().find(|m| m.weight == 0) {
        return Err(RebalanceError::ZeroWeight(idle.node));
    }
    let mut sorted = members.to_vec();
    sorted.sort_by_key(|m| m.node);
    match sorted.windows(2).find(|pair| pair[0].node == pair[1].node) {
        Some(pair) => Err(RebalanceError::DuplicateNode(pair[0].node)),
        None => Ok(sorted),
    }
}

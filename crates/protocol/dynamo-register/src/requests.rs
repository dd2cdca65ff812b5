//! What a partition's configuration asks of puts and gets (the table of protocol rule 8).
//!
//! A coordinator sends a request *under* the configuration that it knows, and counts only answers
//! given under the same one. If a member answers `stale`, the coordinator adopts the newer
//! configuration and starts again with the same version. Copies stored under the old configuration
//! do not count: a holder may have voted since, and the new configuration does not account for its
//! copy.
//!
//! The node and the model check both call these functions, and both count the copies of a put with
//! `dynamo-coordination`.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_ring::ReplicaSet;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{NodeId, RegisterTag};

use crate::register::{Register, Stage};

/// One copy that was acknowledged under the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CopyOf {
    /// The member that the copy is for.
    pub member: NodeId,
    /// The node that stores it: the member itself, or a fallback with an acknowledging hint.
    pub holder: NodeId,
}

/// Whether a node must answer `stale` to a request that was sent under the tag `sent` (history 19).
/// Tags have no order, so either side may have the older configuration.
#[must_use]
pub fn is_stale(own: RegisterTag, sent: RegisterTag) -> bool {
    if planted(PlantedBug::AcceptsOneStageBehind) {
        return false;
    }
    own != sent
}

/// The sets in which a put needs w copies each: two during a reconfiguration until it is committed,
/// else one.
#[must_use]
pub fn write_sets(register: &Register) -> Vec<ReplicaSet> {
    each_write_set(register).copied().collect()
}

fn each_write_set(register: &Register) -> impl Iterator<Item = &ReplicaSet> {
    let current = (register.stage() != Some(Stage::Committed)).then_some(&register.current);
    current.into_iter().chain(register.movement.as_ref().map(|movement| &movement.next))
}

/// The set from which a get needs r answers.
#[must_use]
pub fn read_set(register: &Register) -> ReplicaSet {
    let mut switches_at = Stage::Decided;
    if planted(PlantedBug::ReadsSwitchWhenSynced) {
        switches_at = Stage::Synced;
    }
    match register.movement {
        Some(movement) if movement.stage >= switches_at => movement.next,
        _ => register.current,
    }
}

/// Whether a put has w copies in every set. A copy counts in each set that contains its member, and
/// a member counts once, whichever nodes hold its copies. Hints count during a reconfiguration too
/// (history 18), except under `quorum=strict`.
#[must_use]
#[deprecated(note = "nodes count copies with `dynamo_coordination::put::PutAcknowledgements`")]
pub fn has_enough_copies(register: &Register, w: u8, strict: bool, copies: &[CopyOf]) -> bool {
    let counted = copies.iter().filter(|copy| !strict || copy.member == copy.holder);
    let members: BTreeSet<NodeId> = counted.map(|copy| copy.member).collect();
    each_write_set(register)
        .all(|set| set.iter().filter(|node| members.contains(node)).count() >= usize::from(w))
}

/// Whether a member's answer to a get may count towards r: the member must be in the set that gets
/// ask. The caller also checks that the member's copy is complete. A fallback's answer counts for
/// the member that its hint is for, but never under `quorum=strict` (protocol rule 7).
#[must_use]
pub fn is_read_from(register: &Register, member: NodeId) -> bool {
    read_set(register).contains(member)
}

/// Whether a node's copy of the partition is orphaned data: the node offers it to the members as
/// delayed messages, then deletes it (history 20). A leaving node's copy becomes orphaned once the
/// reconfiguration is committed. The node deletes it only after comparing it with every member of
/// the set at that time.
#[must_use]
pub fn holds_leftovers(register: &Register, node: NodeId) -> bool {
    each_write_set(register).all(|set| !set.contains(node))
}

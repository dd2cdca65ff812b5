//! Read repair (Paper §5; protocol rules 4 and 7).
//!
//! After a get whose replicas answered differently, the coordinator knows what each replica holds.
//! A replica that lacks a version is sent that version. A replica that still holds replaced
//! versions is sent the versions that replaced them. Each message is *delayed* in the sense of
//! protocol rule 4 and valid by itself, so it does no harm whenever it arrives.
//!
//! Many gets of a hot key may see the same difference before the first repair arrives. A replica is
//! therefore sent the same key at most once a second.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::{Instant, NodeId, ObjectName};
use dynamo_versioning::{Dot, Record};

/// How long a replica is not sent the same key again.
const PAUSE: Duration = Duration::from_secs(1);
/// Repairs remembered for [`PAUSE`]. Beyond that, some repairs are sent twice, which costs a write
/// that changes nothing.
const REMEMBERED_MAX: usize = 4096;

/// The repair of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairWrite {
    /// The replica.
    pub node: NodeId,
    /// The versions that it lacks, as one record for each sibling.
    pub pieces: Vec<Record>,
}

/// Plans repairs and remembers the recent ones.
#[derive(Debug, Default)]
pub struct ReadRepair {
    recent: BTreeSet<(NodeId, ObjectName)>,
    order: VecDeque<(Instant, NodeId, ObjectName)>,
}

impl ReadRepair {
    /// Creates a planner that remembers no repair.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns what to send so that every replica in `answers` comes to hold `merged`. The caller
    /// has no values for the versions in `without_value`, so they are left out.
    pub fn plan(
        &mut self,
        now: Instant,
        name: &ObjectName,
        merged: &Record,
        answers: &[(NodeId, Record)],
        without_value: &[Dot],
    ) -> Vec<RepairWrite> {
        self.forget_before(now);
        let mut writes = Vec::new();
        for (node, held) in answers {
            let pieces = missing(merged, held, without_value);
            if !pieces.is_empty() && self.may_repair(now, *node, name) {
                writes.push(RepairWrite { node: *node, pieces });
            }
        }
        writes
    }

    fn forget_before(&mut self, now: Instant) {
        while let Some((until, node, name)) = self.order.front() {
            if *until > now && self.order.len() <= REMEMBERED_MAX {
                return;
            }
            self.recent.remove(&(*node, name.clone()));
            self.order.pop_front();
        }
    }

    fn may_repair(&mut self, now: Instant, node: NodeId, name: &ObjectName) -> bool {
        let is_new = self.recent.insert((node, name.clone()));
        if is_new {
            self.order.push_back((now + PAUSE, node, name.clone()));
        }
        is_new
    }
}

/// The pieces of `merged` that `held` lacks: versions that it has not seen, and versions that
/// replaced something that it still holds. The latter are sent even if `held` has the version
/// itself. A version and its claim to have replaced others always travel together: otherwise a
/// crash between two messages could leave the claim without the replacement.
fn missing(merged: &Record, held: &Record, without_value: &[Dot]) -> Vec<Record> {
    if held.same_versions(merged) {
        return Vec::new();
    }
    let lacks = |piece: &Record| {
        let unseen = piece.dots().any(|dot| !held.covers(dot));
        let replaces = held.dots().any(|dot| piece.covers(dot) && piece.sibling(dot).is_none());
        let bare = piece.dots().any(|dot| without_value.contains(&dot));
        (unseen || replaces) && !bare
    };
    merged.pieces().filter(lacks).collect()
}

#[cfg(test)]
mod tests;

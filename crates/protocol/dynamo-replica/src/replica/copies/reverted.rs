//! Notices that this machine was reverted to a snapshot that includes the memory of the process
//! (protocol rule 1, history 31).
//!
//! Such a process goes on under its old actor, and would give out numbers a second time. The other
//! nodes would take each new version for the old one of that name, and keep the old one. So the
//! process ends as soon as it learns of a checkpoint or a version that has its actor and that it
//! never made. The next process is a new actor, and finds that its disk was rolled back
//! (history 11).

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{CheckpointName, PartitionId, Position};
use dynamo_versioning::DotSet;

use super::Copies;
use crate::replica::{Effects, Replica, ReplicaEffect};

impl Copies {
    /// Ends the process if another member knows it by a checkpoint that it never took.
    pub(super) fn check_own_checkpoints(&self, names: &[CheckpointName], effects: &mut Effects) {
        let actor = self.partitions.actor;
        let never_taken =
            |name: &CheckpointName| name.process == actor && !self.names.contains(*name);
        if names.iter().any(never_taken) {
            end_process(effects);
        }
    }

    /// Ends the process if a client or peer names a dot of this actor that it never minted.
    pub(in crate::replica) fn check_own_dots(
        &self,
        id: PartitionId,
        dots: &DotSet,
        effects: &mut Effects,
    ) {
        let Some((_, last)) = dots.last_interval(self.partitions.actor) else { return };
        if last > self.partitions.get(id).map_or(0, |partition| partition.mint.last()) {
            end_process(effects);
        }
    }

    /// Ends the process if a key's history has a dot that is still reserved for that key.
    pub(in crate::replica) fn check_reserved_dots(
        &mut self,
        id: PartitionId,
        key: Position,
        dots: &DotSet,
        effects: &mut Effects,
    ) {
        let partition = self.partitions.get_mut(id);
        if partition
            .blocks
            .next_reserved(&partition.mint, key)
            .is_some_and(|dot| dots.contains(dot))
        {
            end_process(effects);
        }
    }
}

impl Replica {
    /// Ends the process, because a ledger holds a proposal that it has made and does not remember.
    pub fn found_memory_reverted(&mut self) {
        end_process(&mut self.effects);
    }
}

fn end_process(effects: &mut Effects) {
    if planted(PlantedBug::ActorReusedAfterRestart) {
        return; // With this bug, every restart looks like a reverted machine.
    }
    effects.push_back(ReplicaEffect::MemoryReverted);
}

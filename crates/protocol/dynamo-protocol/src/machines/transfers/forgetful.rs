//! Finds the partitions that only force can mend, because too many of their replicas have forgotten
//! their promises.
//!
//! A replica that has forgotten its promises asks the others for the partition's configuration in
//! every round, until a new epoch begins. Its questions are thus the evidence, in every release.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use dynamo_messages::{Failure, Invalid};
use dynamo_register::{Memory, Register};
use dynamo_types::{NodeId, PartitionId};

use super::{TransferFacts, Transfers};
use crate::machines::base::invalid;

/// For how many rounds a question counts. A busy link may drop or delay some of them.
const EVIDENCE_INTERVALS: u32 = 10;
/// For how many rounds after its beginning an epoch is still being announced.
const ANNOUNCEMENT_INTERVALS: u32 = 2;

impl Transfers<'_> {
    /// Notes a request to learn a configuration, if it is a question. A driver sends such requests
    /// too, and so does a node that forces. But their configuration is news here, is decided, or
    /// has only just arrived by another way.
    pub(super) fn note_question(&mut self, from: NodeId, id: PartitionId, shown: &Register) {
        let own = self.registers.register(id);
        let now = self.base.now.monotonic;
        let announced_for = self.base.config.timing.move_interval * ANNOUNCEMENT_INTERVALS;
        let is_fresh = self.state.epoch_began.get(&id).is_some_and(|at| now < *at + announced_for);
        // A lone replica that drives a transfer keeps telling it to the joining node.
        let may_be_driving = own.current.len() == 1 && shown.joiners().contains(&self.base.here);
        let is_question = shown <= own && !shown.is_decided() && !is_fresh && !may_be_driving;
        if is_question && own.current.contains(from) {
            self.state.asked_at.entry(id).or_default().insert(from, now);
        }
    }
}

impl TransferFacts<'_> {
    /// Whether the replicas that remember their promises, without those that are gone, are no
    /// majority. No epoch can then begin, however long the operator waits.
    pub(super) fn lacks_voters(&self, id: PartitionId, gone: &BTreeSet<NodeId>) -> bool {
        let register = self.registers.register(id);
        let voters = register.current.iter().filter(|node| !gone.contains(node));
        // One of two replicas learns all that it forgot from the other, and needs no new epoch.
        register.current.len() != 2
            && !register.is_decided()
            && voters.filter(|node| !self.has_forgotten(id, *node)).count() < register.majority()
    }

    /// Refuses a force that would mend none of its partitions, because replicas are down.
    pub(super) fn check_witnesses(&self, stuck: &BTreeSet<PartitionId>) -> Result<(), Failure> {
        let absent = |id| self.absent_witnesses(id);
        let down: BTreeSet<NodeId> = self.registers.count().partitions().flat_map(absent).collect();
        if down.is_empty() || stuck.iter().any(|id| absent(*id).is_empty()) {
            return Ok(());
        }
        let detail = format!(
            "cannot force: nodes that have lost their disks need {}, which this node does not reach; \
             start them, or give them up",
            self.names_of(&down)
        );
        Err(invalid(Invalid::Change, detail))
    }

    /// The replicas that are down, if a forgetful one needs them. It takes part in a forced epoch only if
    /// a majority of the others has answered it, as they have if it abstains.
    fn absent_witnesses(&self, id: PartitionId) -> Vec<NodeId> {
        let register = self.registers.register(id);
        let (up, mut down): (Vec<_>, Vec<_>) =
            register.current.iter().partition(|node| self.base.is_reachable(*node));
        let are_needed = up.len() <= register.majority()
            && up.iter().any(|node| self.has_forgotten(id, *node))
            && !matches!(self.registers.memory(id), Memory::Abstains { .. });
        down.retain(|node| are_needed && !self.membership.is_removed(*node));
        down
    }

    fn has_forgotten(&self, id: PartitionId, node: NodeId) -> bool {
        if node == self.base.here {
            return !self.registers.remembers_promises(id);
        }
        let patience = self.base.config.timing.move_interval * EVIDENCE_INTERVALS;
        let asked = self.state.asked_at.get(&id).and_then(|asked| asked.get(&node));
        asked.is_some_and(|at| self.base.now.monotonic.saturating_since(*at) < patience)
    }
}

//! Finds the partitions that only force can mend, because too many of their replicas have forgotten
//! their promises.
//!
//! A replica that has forgotten its promises asks the others for the partition's configuration in
//! every round, until a new epoch begins. Its questions are thus the evidence, in every release.

use alloc::collections::BTreeSet;
use alloc::format;

use dynamo_messages::{Failure, Invalid};
use dynamo_register::Register;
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

    /// Refuses a force that would mend nothing. A forgetful replica takes part in the forced epoch only
    /// if a majority of the other replicas has answered it, and a replica that is down does not answer.
    pub(super) fn check_witnesses(
        &self,
        stuck: &BTreeSet<PartitionId>,
        gone: &BTreeSet<NodeId>,
    ) -> Result<(), Failure> {
        let mut down = BTreeSet::new();
        for id in self.registers.count().partitions() {
            let (register, is_up) = (self.registers.register(id), |it| self.base.is_reachable(it));
            if (stuck.is_empty() || self.lacks_voters(id, gone))
                && register.current.iter().any(|node| self.has_forgotten(id, node))
                && register.current.iter().filter(|node| is_up(*node)).count()
                    <= register.majority()
            {
                down.extend(
                    register.current.iter().filter(|node| !is_up(*node) && !gone.contains(node)),
                );
            }
        }
        if down.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "cannot force: nodes that have lost their disks need {}, which this node does not reach; \
             start them, or give them up",
            self.names_of(&down)
        );
        Err(invalid(Invalid::Change, detail))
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

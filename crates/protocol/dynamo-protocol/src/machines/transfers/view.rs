//! The transfers under way, as operators see them.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_membership::MemberStatus;
use dynamo_messages::{TransferView, TransfersView};
use dynamo_register::Stage;
use dynamo_types::{NodeId, PartitionId};

use super::TransferFacts;

impl TransferFacts<'_> {
    pub(crate) fn view(&self) -> TransfersView {
        let count = self.registers.count();
        let mut view = TransfersView { partitions: count.get(), ..TransfersView::default() };
        for id in count.partitions() {
            if self.placement.is_settled(self.registers, id) {
                view.settled += 1;
                continue;
            }
            let register = self.registers.register(id);
            let waiting = self.waiting_for(id);
            // A committed transfer is complete for everybody but its leaving nodes. Show it only if
            // an unhealthy member holds them up (history 24).
            let is_committed = register.stage() == Some(Stage::Committed);
            if is_committed && waiting.iter().all(|(member, _)| self.base.is_healthy(*member)) {
                continue;
            }
            let target = self.placement.target().and_then(|layout| layout.set_of(id));
            let (stage, next) = match register.movement {
                Some(movement) => (stage_name(movement.stage), movement.next),
                None => ("planned", target.unwrap_or(register.current)),
            };
            view.transfers.push(TransferView {
                partition: id,
                stage: stage.into(),
                current: register.current.iter().collect(),
                next: next.iter().collect(),
                waiting,
                records: self.base.replica.copies.records_of(id),
            });
        }
        let leaving =
            self.membership.members().iter().filter(|(_, m)| m.status == MemberStatus::Leaving);
        view.leaving = leaving.map(|(node, _)| node).collect();
        view.left_over = self.orphans_view();
        view
    }

    pub(crate) fn describe_transfer(&self, id: PartitionId) -> String {
        let register = self.registers.register(id);
        let forgot = !self.registers.remembers_promises(id);
        format!(
            "{id}: {register:?}, goal {:?}, forgot {forgot}, drives {}, waits for {:?}, lacks {:?}",
            self.goal(id),
            self.drives(id),
            self.waiting_for(id),
            self.base.replica.copies.awaited(id)
        )
    }

    /// Who waits for whose data, as pairs. The driver of a reconfiguration knows all of them;
    /// another node that takes part knows only its own.
    fn waiting_for(&self, id: PartitionId) -> Vec<(NodeId, NodeId)> {
        match self.state.drivers.get(&id) {
            Some(driver) if driver.known().is_decided() => {
                let missing = driver.missing_comparisons().into_iter();
                missing.map(|(leaver, member)| (member, leaver)).collect()
            }
            Some(driver) => driver.missing_exchanges(),
            None => {
                let awaited = self.awaited(id).into_iter();
                awaited.map(|source| (self.base.here, source)).collect()
            }
        }
    }
}

/// The stage's name in interfaces.
fn stage_name(stage: Stage) -> &'static str {
    match stage {
        Stage::Fenced => "fenced",
        Stage::Synced => "synced",
        Stage::Decided => "decided",
        Stage::Committed => "committed",
    }
}

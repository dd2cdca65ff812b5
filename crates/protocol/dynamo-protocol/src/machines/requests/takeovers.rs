//! Takes an update over from a silent coordinator, if the replicas can cancel its attempt (protocol rule 15).

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_messages::{Cancellation, OperationId, PeerMessage};
use dynamo_types::{NodeId, RegisterTag};

use super::Requests;
use super::intent::{EarlierAttempts, WriteIntent};
use super::operations::{Operation, Takeover};
use super::rivals::Rivals;
use crate::effect::Lane;

impl Requests<'_> {
    /// Asks every replica that could have let the silent `coordinator` run the update.
    pub(super) fn take_over(
        &mut self,
        intent: WriteIntent,
        (coordinator, register): (NodeId, RegisterTag),
        age_ms: u32,
    ) {
        let (partition, here) = (self.registers.partition_of(intent.position), self.base.here);
        let replicas = self.registers.read_set(partition);
        let mut waiting: Vec<NodeId> = replicas.iter().filter(|it| *it != coordinator).collect();
        let id = self.base.new_operation();
        let question =
            Cancellation::new(id, intent.name.clone(), intent.request, coordinator, age_ms);
        if self.registers.tag(partition) != register
            || !waiting.iter().all(|node| self.base.is_reachable(*node))
            || waiting.contains(&here) && !self.holder().cancel_attempt(&question)
        {
            return self.check_known(intent, None);
        }
        waiting.retain(|node| *node != here);
        for node in &waiting {
            let message = PeerMessage::CancelAttempt(question.clone());
            self.base.send(*node, Lane::SMALL, message);
        }
        // The forwarding node turns to the next candidate after a whole hop.
        let until = self.within(intent.deadline, self.base.config.timing.hop_timeout / 2);
        self.review_takeover(id, Box::new(Takeover { intent, waiting, until }));
    }

    pub(crate) fn cancellation_answered(
        &mut self,
        id: OperationId,
        from: NodeId,
        is_cancelled: bool,
    ) {
        let Some(mut takeover) = self.take_takeover(id) else { return };
        if !is_cancelled {
            self.end(id);
            return self.check_known(takeover.intent, None);
        }
        takeover.waiting.retain(|node| *node != from);
        self.review_takeover(id, takeover);
    }

    fn review_takeover(&mut self, id: OperationId, takeover: Box<Takeover>) {
        if !takeover.waiting.is_empty() {
            return self.keep(id, Operation::Takeover(takeover));
        }
        self.end(id);
        self.base.counters.attempts_cancelled += 1;
        let (rivals, earlier) = (Rivals::Cancelled, EarlierAttempts::default());
        self.read_or_mint(WriteIntent { rivals, earlier, ..takeover.intent });
    }
}

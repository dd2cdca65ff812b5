//! Coordinates explanations of what each replica has of an object. The coordinator need not be a
//! replica.

use alloc::boxed::Box;

use dynamo_coordination::explain::{Explain, ExplainEffect, ExplainEvent, ExplainPlan};
use dynamo_messages::{OperationId, Options, ReplicaRead, Reply, ReplyExtras};
use dynamo_types::{ObjectName, Position};

use super::operations::{ExplainOperation, Operation};
use super::{Origin, Requests};
use crate::event::ClientId;

/// Replicas must not leave values out: only a whole record shows how long its values are.
const VALUE_BYTES_MAX: u32 = u32::MAX;

impl Requests<'_> {
    pub(crate) fn explain_requested(
        &mut self,
        client: ClientId,
        name: ObjectName,
        timeout_ms: Option<u32>,
    ) {
        let origin = Origin::Client(client);
        let deadline = match self.base.deadline(&Options { timeout_ms, ..Options::default() }) {
            Ok(deadline) => deadline,
            Err(failure) => return self.fail(origin, failure),
        };
        self.base.counters.explanations_coordinated += 1;
        let partition = self.registers.partition_of_object(&name);
        let set = self.registers.read_set(partition);
        let replicas = set.iter().map(|node| (node, self.base.is_reachable(node))).collect();
        let members = self.membership.current_members().map(|(node, _)| node);
        let others =
            members.filter(|node| !set.contains(*node) && self.base.is_reachable(*node)).collect();
        let verified_ms_ago = self
            .exchanges
            .verified_ago(partition, self.base.now.monotonic)
            .map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX));
        let plan = ExplainPlan { partition, replicas, others, verified_ms_ago, deadline };
        let machine = Explain::new(plan, self.base.now.monotonic);
        let id = self.base.new_operation();
        self.drive_explain(id, Box::new(ExplainOperation { machine, origin, name, deadline }));
    }

    /// Carries out an explanation's effects.
    pub(super) fn drive_explain(&mut self, id: OperationId, mut explain: Box<ExplainOperation>) {
        while let Some(effect) = explain.machine.poll_effect() {
            match effect {
                ExplainEffect::Ask { node } => {
                    let question = ReplicaRead {
                        operation: id,
                        name: explain.name.clone(),
                        value_bytes_max: VALUE_BYTES_MAX,
                        register: None,
                        known: None,
                        remaining_ms: self.base.remaining_ms(explain.deadline),
                    };
                    self.holder().ask_replica(node, Position::of_object(&explain.name), question);
                }
                ExplainEffect::Explained(explanation) => {
                    let mut extras = ReplyExtras::default();
                    if explain.name.bucket.is_typed() {
                        extras.typed = explain.machine.typed_versions();
                    }
                    self.answer(explain.origin, Reply::Explanation(explanation).with(extras));
                }
            }
        }
        self.keep(id, Operation::Explain(explain));
    }

    pub(super) fn explain_event(
        &mut self,
        id: OperationId,
        mut explain: Box<ExplainOperation>,
        event: ExplainEvent,
    ) {
        explain.machine.handle(event);
        self.drive_explain(id, explain);
    }

    pub(super) fn is_explaining(&self, id: OperationId) -> bool {
        matches!(self.state.operations.get(id), Some(Operation::Explain(_)))
    }
}

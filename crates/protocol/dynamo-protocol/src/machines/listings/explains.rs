//! Coordinates explanations of what each replica has of an object. The coordinator need not be a
//! replica.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::explain::{Explain, ExplainEffect, ExplainEvent, ExplainPlan};
use dynamo_messages::{Failure, OperationId, Options, ReadOutcome, ReplicaRead};
use dynamo_types::{Instant, NodeId, ObjectName, Position};

use super::counts::{Count, Uncounted};
use super::{Listings, Operation};
use crate::event::ClientId;

/// Replicas must not leave values out: only a whole record shows how long its values are.
const VALUE_BYTES_MAX: u32 = u32::MAX;

/// An explanation under way: it asks what each replica has of an object.
#[derive(Debug)]
pub(super) struct ExplainOperation {
    pub(super) machine: Explain,
    client: ClientId,
    name: ObjectName,
    deadline: Instant,
}

impl Listings<'_> {
    pub(crate) fn explain_requested(
        &mut self,
        client: ClientId,
        name: ObjectName,
        timeout_ms: Option<u32>,
    ) -> Result<(), Failure> {
        let deadline = self.base.deadline(&Options { timeout_ms, ..Options::default() })?;
        self.base.counters.explanations_coordinated += 1;
        let partition = self.registers.partition_of_object(&name);
        let set = self.registers.read_set(partition);
        let replicas = set.iter().map(|node| (node, self.base.is_reachable(node))).collect();
        let members = self.membership.current_members().map(|(node, _)| node);
        let others =
            members.filter(|node| !set.contains(*node) && self.base.is_reachable(*node)).collect();
        let verified_ms_ago = self
            .anti_entropy
            .verified_ago(partition, self.base.now.monotonic)
            .map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX));
        let plan = ExplainPlan { partition, replicas, others, verified_ms_ago, deadline };
        let machine = Explain::new(plan, self.base.now.monotonic);
        let id = self.base.new_operation();
        self.drive_explain(id, Box::new(ExplainOperation { machine, client, name, deadline }));
        Ok(())
    }

    /// Carries out an explanation's effects.
    pub(super) fn drive_explain(&mut self, id: OperationId, mut explain: Box<ExplainOperation>) {
        while let Some(effect) = explain.machine.poll_effect() {
            match effect {
                ExplainEffect::Ask { node } => {
                    let waits_until = explain.machine.poll_timeout().unwrap_or(explain.deadline);
                    let question = ReplicaRead {
                        operation: id,
                        name: explain.name.clone(),
                        value_bytes_max: VALUE_BYTES_MAX,
                        register: None,
                        known: None,
                        remaining_ms: self.base.remaining_ms(waits_until),
                    };
                    self.holder().ask_replica(node, Position::of_object(&explain.name), question);
                }
                ExplainEffect::Explained(explanation) => {
                    let ExplainOperation { machine, client, name, deadline } = *explain;
                    let versions = machine.versions().filter(|_| name.bucket.is_typed());
                    let uncounted = versions.filter_map(Uncounted::of).collect();
                    let counted = Vec::new();
                    let count = Count { client, name, deadline, explanation, uncounted, counted };
                    self.end(id);
                    return self.count(None, Box::new(count));
                }
            }
        }
        self.keep(id, Operation::Explain(explain));
    }

    /// A node, which may be this one, has sent what it has. That does not depend on the bucket's settings.
    pub(crate) fn read_answered(&mut self, id: OperationId, from: NodeId, outcome: ReadOutcome) {
        let Some(mut explain) = self.take_explain(id) else { return };
        explain.machine.handle(ExplainEvent::Answered { from, outcome });
        self.drive_explain(id, explain);
    }
}

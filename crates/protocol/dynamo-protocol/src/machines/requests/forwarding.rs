//! Forwards puts to the nodes that coordinate them.

use dynamo_coordination::forward::{ForwardEffect, ForwardEvent};
use dynamo_messages::{Failure, Mutation, OperationId, PeerMessage, Reply, RequestExtras};
use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

use super::operations::{ForwardOperation, Operation};
use super::puts::RETRY_AFTER_MS;
use super::{Origin, Requests};
use crate::machines::base::lane_of;

impl Requests<'_> {
    /// Carries out the effects of a forwarded put.
    pub(super) fn drive_forward(&mut self, id: OperationId, mut forward: ForwardOperation) {
        let ForwardOperation { origin, extras, deadline, .. } = forward;
        let mut here = None;
        while let Some(effect) = forward.machine.poll_effect() {
            match effect {
                ForwardEffect::Try { node, retry } => {
                    let mutation = Mutation { retry, ..forward.mutation.clone() };
                    if node == self.base.here {
                        here = Some(mutation);
                        continue;
                    }
                    let remaining_ms = self.base.remaining_ms(deadline);
                    let lane = lane_of(&mutation.name);
                    let message = if extras == RequestExtras::default() {
                        PeerMessage::Forward { operation: id, remaining_ms, mutation }
                    } else {
                        PeerMessage::ForwardExtended {
                            operation: id,
                            remaining_ms,
                            mutation,
                            extras,
                        }
                    };
                    self.base.send(node, lane, message);
                }
                ForwardEffect::Reply(reply) => self.answer(origin, reply),
            }
        }
        self.keep(id, Operation::Forward(forward));
        // Coordinate last: the put may be answered at once, and the answer looks up the operation
        // kept above.
        if let Some(mutation) = here {
            self.coordinate(Origin::Forward(id), mutation, extras, deadline);
        }
    }

    pub(crate) fn forward_received(
        &mut self,
        from: NodeId,
        operation: OperationId,
        remaining_ms: u32,
        mutation: Mutation,
        mut extras: RequestExtras,
    ) {
        if planted(PlantedBug::ForwardDropsExpiry) {
            extras.expiry = None;
        }
        let origin = Origin::Peer { node: from, operation };
        self.base.request_began();
        if self.base.requests_under_way() > self.base.config.requests_max {
            self.base.counters.requests_refused_overload += 1;
            return self.fail(origin, Failure::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
        // A put is forwarded at most once. A node that is no replica of the key stands in for one.
        let deadline = self.base.deadline_in(remaining_ms);
        self.coordinate(origin, mutation, extras, deadline);
    }

    /// A candidate, which may be this node, answered a forwarded put.
    pub(crate) fn forward_replied(&mut self, id: OperationId, from: NodeId, reply: Reply) {
        let Some(mut forward) = self.take_forward(id) else { return };
        forward.machine.handle(self.base.now.monotonic, ForwardEvent::Replied { from, reply });
        self.drive_forward(id, forward);
    }
}

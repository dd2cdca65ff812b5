//! Forwards writes to the nodes that coordinate them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::forward::{Forward, ForwardEffect, ForwardEvent, ForwardPlan};
use dynamo_messages::{OperationId, Reply};
use dynamo_types::{Instant, NodeId};

use super::Requests;
use super::operations::{ForwardOperation, Operation};
use crate::machines::base::lane_of;
use crate::machines::base::replies::Origin;
use crate::machines::checks::KeyRequest;

impl Requests<'_> {
    /// Hands a write to the first of these candidates, and to the next ones if that fails.
    pub(super) fn forward(
        &mut self,
        origin: Origin,
        request: KeyRequest,
        candidates: Vec<NodeId>,
        needed: u8,
        deadline: Instant,
    ) {
        self.base.counters.puts_forwarded += 1;
        let (usual, retry) = (self.base.config.timing.hop_timeout, request.is_retry);
        let hop_timeout = self.wait_for_value(usual, request.value_bytes(), deadline);
        let plan = ForwardPlan { candidates, hop_timeout, deadline, retry, needed };
        let machine = Forward::new(plan, self.base.now.monotonic);
        let id = self.base.new_operation();
        self.drive_forward(id, Box::new(ForwardOperation { machine, origin, request, deadline }));
    }

    /// Carries out the effects of a forwarded write.
    pub(super) fn drive_forward(&mut self, id: OperationId, mut forward: Box<ForwardOperation>) {
        let ForwardOperation { origin, deadline, ref mut machine, ref mut request } = *forward;
        let mut here = None;
        while let Some(effect) = machine.poll_effect() {
            match effect {
                ForwardEffect::Try { node, retry } => {
                    (request.is_retry, request.is_in_doubt) =
                        (retry, machine.has_attempt_in_doubt());
                    if node == self.base.here {
                        here = Some(request.clone());
                        continue;
                    }
                    let (route, format) =
                        ((node, lane_of(request.position)), self.membership.format());
                    let settings =
                        self.buckets.row_to_forward(self.base, format, route, &request.name.bucket);
                    let message =
                        request.to_message(id, self.base.remaining_ms(deadline), settings);
                    self.base.send(node, route.1, message);
                }
                ForwardEffect::Reply(reply) => self.answer(origin, reply),
            }
        }
        self.keep(id, Operation::Forward(forward));
        // Coordinate last: the write may be answered at once, and the answer looks up the operation
        // kept above.
        if let Some(attempt) = here {
            self.coordinate_forwarded(Origin::Forward(id), attempt, deadline);
        }
    }

    /// A candidate, which may be this node, answered a forwarded write.
    pub(crate) fn forward_replied(&mut self, id: OperationId, from: NodeId, reply: Reply) {
        let Some(mut forward) = self.take_forward(id) else { return };
        forward.machine.handle(self.base.now.monotonic, ForwardEvent::Replied { from, reply });
        self.drive_forward(id, forward);
    }
}

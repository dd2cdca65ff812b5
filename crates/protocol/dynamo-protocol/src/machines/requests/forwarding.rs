//! Forwards writes to the nodes that coordinate them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::forward::{Forward, ForwardEffect, ForwardEvent, ForwardPlan};
use dynamo_messages::{Failure, OperationId, Reply};
use dynamo_types::{Instant, NodeId, Position, QuorumScope};

use super::operations::{ForwardOperation, Operation};
use super::write_request::WriteRequest;
use super::writes::RETRY_AFTER_MS;
use super::{Origin, Requests};
use crate::machines::base::lane_of;

impl Requests<'_> {
    /// Hands a request to the first of these candidates, and to the next ones if that fails.
    pub(super) fn forward(
        &mut self,
        origin: Origin,
        (position, request): (Position, WriteRequest),
        scope: Option<QuorumScope>,
        candidates: Vec<NodeId>,
        needed: u8,
        deadline: Instant,
    ) {
        self.base.counters.puts_forwarded += 1;
        let (usual, retry) = (self.base.config.timing.hop_timeout, request.is_retry());
        let hop_timeout = self.wait_for_value(usual, request.value_bytes(), deadline);
        let plan = ForwardPlan { candidates, hop_timeout, deadline, retry, needed };
        let machine = Forward::new(plan, self.base.now.monotonic);
        let id = self.base.new_operation();
        let forward = ForwardOperation { machine, origin, request, position, scope, deadline };
        self.drive_forward(id, Box::new(forward));
    }

    /// Carries out the effects of a forwarded write.
    pub(super) fn drive_forward(&mut self, id: OperationId, mut forward: Box<ForwardOperation>) {
        let ForwardOperation { origin, position, scope, deadline, .. } = *forward;
        let mut here = None;
        while let Some(effect) = forward.machine.poll_effect() {
            match effect {
                ForwardEffect::Try { node, retry } => {
                    let attempt =
                        forward.request.attempt(retry, forward.machine.has_attempt_in_doubt());
                    if node == self.base.here {
                        here = Some(attempt);
                        continue;
                    }
                    let lane = lane_of(position);
                    let remaining_ms = self.base.remaining_ms(deadline);
                    let settings = self.settings_to_forward(node, lane, &attempt.name().bucket);
                    let message = attempt.into_message(id, remaining_ms, scope, settings);
                    self.base.send(node, lane, message);
                }
                ForwardEffect::Reply(reply) => self.answer(origin, reply),
            }
        }
        self.keep(id, Operation::Forward(forward));
        // Coordinate last: the write may be answered at once, and the answer looks up the operation
        // kept above.
        if let Some(attempt) = here {
            self.coordinate(Origin::Forward(id), attempt, scope, deadline);
        }
    }

    pub(crate) fn forward_received(
        &mut self,
        from: NodeId,
        operation: OperationId,
        remaining_ms: u32,
        request: WriteRequest,
        scope: Option<QuorumScope>,
    ) {
        let origin = Origin::Peer { node: from, operation };
        if let Err(failure) = self.admit_forwarded() {
            return self.fail(origin, failure);
        }
        // Only a former home forwards a request again. Any other node that is no replica of the key
        // stands in for one.
        let deadline = self.base.deadline_in(remaining_ms);
        self.coordinate(origin, request, scope, deadline);
    }

    /// Answers a forwarded write that this node does not begin.
    pub(crate) fn refuse_forwarded(&mut self, from: NodeId, operation: OperationId, why: Failure) {
        self.base.request_began();
        self.fail(Origin::Peer { node: from, operation }, why);
    }

    /// Counts a forwarded request as under way. It needs an answer even if this refuses it.
    pub(super) fn admit_forwarded(&mut self) -> Result<(), Failure> {
        self.base.request_began();
        if self.base.requests_under_way() > self.base.config.requests_max {
            self.base.counters.requests_refused_overload += 1;
            return Err(Failure::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
        if self.base.is_starting {
            // To hold the request would leave the sender in doubt. After this answer it tries the
            // next coordinator at once, as it did while this node was away.
            return Err(Failure::NotEnoughReplicas { reached: 0, needed: 1 });
        }
        Ok(())
    }

    /// A candidate, which may be this node, answered a forwarded write.
    pub(crate) fn forward_replied(&mut self, id: OperationId, from: NodeId, reply: Reply) {
        let Some(mut forward) = self.take_forward(id) else {
            return self.relay_replied(id, from, reply);
        };
        forward.machine.handle(self.base.now.monotonic, ForwardEvent::Replied { from, reply });
        self.drive_forward(id, forward);
    }
}

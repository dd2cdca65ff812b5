//! Forwards puts and updates to the nodes that coordinate them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_coordination::forward::{Forward, ForwardEffect, ForwardEvent, ForwardPlan};
use dynamo_messages::{Failure, Mutation, OperationId, PeerMessage, Reply, RequestExtras, Update};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, ObjectName, Position};
use dynamo_versioning::Content;

use super::operations::{ForwardOperation, Operation};
use super::writes::RETRY_AFTER_MS;
use super::{Origin, Requests};
use crate::machines::base::lane_of;

/// What a node hands to a coordinator.
#[derive(Debug, Clone)]
pub(crate) enum Forwarded {
    Put(Mutation),
    Update { update: Update, is_in_doubt: bool },
}

impl Forwarded {
    fn name(&self) -> &ObjectName {
        match self {
            Self::Put(Mutation { name, .. }) | Self::Update { update: Update { name, .. }, .. } => {
                name
            }
        }
    }

    /// The length of a put's value. The size of an update's result is not known here.
    fn value_bytes(&self) -> usize {
        match self {
            Self::Put(Mutation { content: Content::Value { bytes, .. }, .. }) => bytes.len(),
            Self::Put(Mutation { content: Content::Tombstone, .. }) | Self::Update { .. } => 0,
        }
    }

    fn is_retry(&self) -> bool {
        match self {
            Self::Put(Mutation { retry, .. })
            | Self::Update { update: Update { retry, .. }, .. } => *retry,
        }
    }

    /// The next attempt. Its coordinator learns whether an earlier one `is_in_doubt`.
    fn attempt(&self, retry: bool, mut is_in_doubt: bool) -> Self {
        if planted(PlantedBug::IncrementForwardedAgain) {
            is_in_doubt = false;
        }
        match self.clone() {
            Self::Put(mutation) => Self::Put(Mutation { retry, ..mutation }),
            Self::Update { mut update, .. } => {
                update.retry = retry;
                Self::Update { update, is_in_doubt }
            }
        }
    }

    fn into_message(
        self,
        operation: OperationId,
        remaining_ms: u32,
        extras: RequestExtras,
        settings: Option<Bytes>,
    ) -> PeerMessage {
        match (self, settings) {
            (Self::Put(mutation), None) if extras == RequestExtras::default() => {
                PeerMessage::Forward { operation, remaining_ms, mutation }
            }
            (Self::Put(mutation), None) => {
                PeerMessage::ForwardExtended { operation, remaining_ms, mutation, extras }
            }
            (Self::Put(mutation), Some(settings)) => PeerMessage::ForwardWithSettings {
                operation,
                remaining_ms,
                mutation,
                extras,
                settings,
            },
            (Self::Update { update, is_in_doubt }, None) => {
                PeerMessage::ForwardUpdate { operation, remaining_ms, update, extras, is_in_doubt }
            }
            (Self::Update { update, is_in_doubt }, Some(settings)) => {
                PeerMessage::ForwardUpdateWithSettings {
                    operation,
                    remaining_ms,
                    update,
                    extras,
                    is_in_doubt,
                    settings,
                }
            }
        }
    }
}

impl Requests<'_> {
    /// Hands a request to the first of these candidates, and to the next ones if that fails.
    pub(super) fn forward(
        &mut self,
        origin: Origin,
        request: Forwarded,
        extras: RequestExtras,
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
        let forward = ForwardOperation { machine, origin, request, extras, deadline };
        self.drive_forward(id, Box::new(forward));
    }

    /// Carries out the effects of a forwarded put.
    pub(super) fn drive_forward(&mut self, id: OperationId, mut forward: Box<ForwardOperation>) {
        let ForwardOperation { origin, extras, deadline, .. } = *forward;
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
                    let lane = lane_of(Position::of_object(attempt.name()));
                    let remaining_ms = self.base.remaining_ms(deadline);
                    let settings = self.settings_to_forward(node, lane, &attempt.name().bucket);
                    let message = attempt.into_message(id, remaining_ms, extras, settings);
                    self.base.send(node, lane, message);
                }
                ForwardEffect::Reply(reply) => self.answer(origin, reply),
            }
        }
        self.keep(id, Operation::Forward(forward));
        // Coordinate last: the put may be answered at once, and the answer looks up the operation
        // kept above.
        if let Some(attempt) = here {
            self.coordinate_forwarded(Origin::Forward(id), attempt, extras, deadline);
        }
    }

    fn coordinate_forwarded(
        &mut self,
        origin: Origin,
        request: Forwarded,
        extras: RequestExtras,
        deadline: Instant,
    ) {
        match request {
            Forwarded::Put(mutation) => self.coordinate(origin, mutation, extras, deadline),
            Forwarded::Update { update, is_in_doubt } => {
                self.coordinate_update(origin, update, extras.quorum, is_in_doubt, deadline);
            }
        }
    }

    pub(crate) fn forward_received(
        &mut self,
        from: NodeId,
        operation: OperationId,
        remaining_ms: u32,
        request: Forwarded,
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
        if self.base.is_starting {
            // To hold the request would leave the sender in doubt. After this answer it tries the
            // next coordinator at once, as it did while this node was away.
            return self.fail(origin, Failure::NotEnoughReplicas { reached: 0, needed: 1 });
        }
        // Only a former home forwards a request again. Any other node that is no replica of the key
        // stands in for one.
        let deadline = self.base.deadline_in(remaining_ms);
        self.coordinate_forwarded(origin, request, extras, deadline);
    }

    /// A candidate, which may be this node, answered a forwarded put.
    pub(crate) fn forward_replied(&mut self, id: OperationId, from: NodeId, reply: Reply) {
        let Some(mut forward) = self.take_forward(id) else { return };
        forward.machine.handle(self.base.now.monotonic, ForwardEvent::Replied { from, reply });
        self.drive_forward(id, forward);
    }
}

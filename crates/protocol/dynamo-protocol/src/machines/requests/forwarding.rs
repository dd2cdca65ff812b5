//! Forwards writes to the nodes that coordinate them, and tells each what is known of earlier attempts.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::forward::{Forward, ForwardEffect, ForwardEvent, ForwardPlan};
use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_messages::{ATTEMPTS_FROM, Attempt, Failure, OperationId, PeerMessage, Reply};
use dynamo_types::{Instant, NodeId, RegisterTag};
use dynamo_versioning::Hlc;

use super::Requests;
use super::operations::{ForwardOperation, Operation};
use super::rivals::{is_ahead, just_after};
use crate::effect::Lane;
use crate::machines::base::replies::Origin;

impl Requests<'_> {
    /// Hands a write to the first of these candidates, and to the next ones if that fails. With a
    /// configuration, the first attempt is cancellable.
    pub(super) fn forward(
        &mut self,
        origin: Origin,
        request: KeyRequest,
        (candidates, register): (Vec<NodeId>, Option<RegisterTag>),
        needed: u8,
        deadline: Instant,
    ) {
        self.base.counters.puts_forwarded += 1;
        let (usual, retry) = (self.base.config.timing.hop_timeout, request.is_retry);
        let hop_timeout = self.wait_for_value(usual, request.value_bytes(), deadline);
        let (began, cancellable) =
            (self.base.now.monotonic, candidates.first().copied().zip(register));
        let plan = ForwardPlan { candidates, hop_timeout, deadline, retry, needed };
        let forward = ForwardOperation {
            machine: Forward::new(plan, began).waiting_out_hops(self.competes_by_time(&request)),
            age_at_client_ms: match request.attempt {
                Some(Attempt::InDoubt { age_ms }) => Some(age_ms),
                _ => None,
            },
            was_sent_before: retry,
            may_be_withdrawn: false,
            origin,
            request,
            deadline,
            began,
            sent: Hlc::ZERO,
            cancellable,
        };
        let id = self.base.new_operation();
        self.drive_forward(id, Box::new(forward));
    }

    /// Carries out the effects of a forwarded write.
    pub(super) fn drive_forward(&mut self, id: OperationId, mut forward: Box<ForwardOperation>) {
        let (mut here, deadline) = (None, forward.deadline);
        while let Some(effect) = forward.machine.poll_effect() {
            match effect {
                ForwardEffect::Try { node, retry } => {
                    forward.request.is_retry = retry;
                    forward.request.attempt = forward.next_attempt(node, self.base.now.monotonic);
                    if node == self.base.here {
                        let sent = self.note_sending(&mut forward);
                        let is_timed = self.competes_by_time(&forward.request);
                        let (forwarded_at, request) =
                            (is_timed.then_some(sent), forward.request.clone());
                        here = Some(KeyRequest { entry_answer: None, forwarded_at, ..request });
                    } else {
                        self.send_attempt(id, &mut forward, node);
                    }
                }
                ForwardEffect::Reply(reply) if self.may_start_over(&forward, &reply) => {
                    self.end(id);
                    let is_retry = forward.was_sent_before || forward.may_be_withdrawn;
                    let (attempt, entry_answer) = (None, None);
                    let request = KeyRequest { is_retry, attempt, entry_answer, ..forward.request };
                    return self.begin_write(forward.origin, request, deadline);
                }
                ForwardEffect::Reply(reply) => self.answer(forward.origin, reply),
            }
        }
        self.keep(id, Operation::Forward(forward));
        // Coordinate last: the write may be answered at once, and the answer looks up the operation
        // kept above.
        if let Some(attempt) = here {
            self.coordinate_forwarded(Origin::Forward(id), attempt, deadline);
        }
    }

    /// Whether an update has failed only because its candidates were asked while an attempt was in doubt,
    /// and that attempt has since been refused. Each round takes a `hop_timeout`, so the deadline
    /// bounds their number.
    fn may_start_over(&self, forward: &ForwardOperation, reply: &Reply) -> bool {
        matches!(
            reply,
            Reply::Failed(Failure::Overloaded { .. } | Failure::NotEnoughReplicas { .. })
        ) && matches!(forward.request.action, Action::Update { .. })
            && matches!(forward.request.attempt, Some(Attempt::TakesOver { .. }))
            && matches!(forward.origin, Origin::Client(_))
            && self.base.now.monotonic < forward.deadline
    }

    /// Advances the hybrid clock, so that the envelope tells the coordinator when an attempt was sent.
    fn note_sending(&mut self, forward: &mut ForwardOperation) -> Hlc {
        let wall = self.base.now.wall;
        let now = self.base.replica.next_timestamp(wall, Hlc::ZERO);
        // A hybrid clock that is ahead stands almost still, and so hides every delay (history 171).
        forward.request.forwarded_time = is_ahead(now, wall).then_some(wall);
        if matches!(
            forward.request.attempt,
            None | Some(Attempt::Cancellable(_) | Attempt::Resent { takes_over: None, .. })
        ) {
            forward.sent = now;
        }
        now
    }

    fn send_attempt(&mut self, id: OperationId, forward: &mut ForwardOperation, node: NodeId) {
        self.note_sending(forward);
        let ForwardOperation { request, deadline, .. } = &*forward;
        let (lane, format) =
            (self.base.lane_for(request.payload_bytes()), self.membership.format());
        let settings =
            self.buckets.row_to_forward(self.base, format, (node, lane), &request.name.bucket);
        let message = request.to_message(id, self.base.remaining_ms(*deadline), settings, format);
        self.base.probes.request_sent(node, self.base.now.monotonic);
        self.base.send(node, lane, message);
    }

    /// A candidate, which may be this node, says that the write waits for long work.
    pub(crate) fn forward_waits(&mut self, id: OperationId, from: NodeId) {
        let Some(mut forward) = self.take_forward(id) else { return };
        forward.machine.keep_waiting_for(from);
        let origin = forward.origin;
        self.keep(id, Operation::Forward(forward));
        // A former home has passed the update on.
        self.say_that_it_waits(origin);
    }

    /// Tells the node that has forwarded an update, if any, that the update waits for long work.
    pub(super) fn say_that_it_waits(&mut self, origin: Origin) {
        match origin {
            Origin::Peer { node, operation } if self.membership.format() >= ATTEMPTS_FROM => {
                self.base.send(node, Lane::Foreground(0), PeerMessage::ForwardWaits { operation });
            }
            Origin::Forward(forward) => self.forward_waits(forward, self.base.here),
            Origin::Peer { .. } | Origin::Client(_) | Origin::Deletion(_) | Origin::Repair => {}
        }
    }

    /// A candidate, which may be this node, answered a forwarded write.
    pub(crate) fn forward_replied(&mut self, mut id: OperationId, from: NodeId, reply: Reply) {
        let Some(mut forward) = self.take_forward(id) else { return };
        self.base.probes.request_answered(from, forward.began, self.base.now.monotonic);
        forward.may_be_withdrawn |= matches!(reply, Reply::Failed(Failure::Overloaded { .. }));
        if matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. }))
            && forward.cancellable.take_if(|(node, _)| *node == from).is_some()
        {
            // The coordinator may only lack the answer of another replica. It may do without one now,
            // because no attempt has been made elsewhere, and none will cancel it.
            forward.request.attempt = None;
            // Under its old id, a second copy of this refusal would pass for that of the new attempt.
            self.end(id);
            id = self.base.new_operation();
            self.send_attempt(id, &mut forward, from);
        } else {
            forward.machine.handle(self.base.now.monotonic, ForwardEvent::Replied { from, reply });
        }
        self.drive_forward(id, forward);
    }
}

impl ForwardOperation {
    /// What to tell the coordinator that is tried next.
    fn next_attempt(&mut self, node: NodeId, now: Instant) -> Option<Attempt> {
        if let Some((_, register)) = self.cancellable.filter(|(first, _)| *first == node) {
            return Some(Attempt::Cancellable(register));
        }
        if let Some(Attempt::Resent { salt, takes_over }) = self.request.attempt {
            let takes_over =
                takes_over.or(self.machine.has_attempt_in_doubt().then_some(self.sent));
            return Some(Attempt::Resent { salt, takes_over });
        }
        let cancellable = self.cancellable.take();
        let age_ms =
            u32::try_from(now.saturating_since(self.began).as_millis()).unwrap_or(u32::MAX);
        if let Some(earlier_ms) = self.age_at_client_ms {
            return Some(Attempt::InDoubt { age_ms: age_ms.saturating_add(earlier_ms) });
        }
        // Nothing bounds the timestamp of an application's earlier attempt. An update needs `sent` for
        // its own timestamp.
        let is_update = matches!(self.request.action, Action::Update { .. });
        let sent = if self.was_sent_before && !is_update { Hlc::ZERO } else { self.sent };
        // Each attempt at an update must beat the previous one. A put or delete replaces the writes up to
        // `sent`, so `sent` must not advance past its first attempt's timestamp (history 161).
        if is_update {
            self.sent = just_after(sent);
        }
        self.machine.has_attempt_in_doubt().then_some(Attempt::TakesOver {
            age_ms,
            sent,
            cancellable,
        })
    }
}

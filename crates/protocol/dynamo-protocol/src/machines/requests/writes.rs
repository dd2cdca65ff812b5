//! Puts and deletes as they arrive: checks them, and chooses the node that coordinates them.
//!
//! The next step is in `forwarding` if another node coordinates, else in `minting`. After that,
//! `replication` distributes the copies.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use dynamo_messages::{Failure, Invalid, Mutation, Options, RequestExtras};
use dynamo_types::limits::{CONTENT_TYPE_BYTES_MAX, CONTEXTS_PER_PUT_MAX};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Expiry, Instant, ObjectName, Position, QuorumScope, RequestId};
use dynamo_versioning::{BodyDigest, ClientContext, Content, Dot};

use super::forwarding::Forwarded;
use super::terms::Terms;
use super::updates::Commands;
use super::{Origin, Requests, enough};
use crate::event::ClientId;
use crate::machines::base::invalid;

/// How long clients of an overloaded node should wait before they try again.
pub(super) const RETRY_AFTER_MS: u32 = 200;

/// A put at its coordinator, before its version is minted.
#[derive(Debug)]
pub(super) struct PutIntent {
    pub(super) origin: Origin,
    pub(super) name: ObjectName,
    pub(super) position: Position,
    pub(super) content: Content,
    /// The put's own expiry, which takes the place of the bucket's.
    pub(super) expiry: Option<Expiry>,
    /// The version that a renewal has chosen by its get.
    pub(super) renews: Option<Dot>,
    pub(super) request: RequestId,
    /// Digest of what the client sent. It is equal in all attempts.
    pub(super) digest: BodyDigest,
    pub(super) earlier: EarlierAttempts,
    /// What the put replaces.
    pub(super) context: ClientContext,
    /// Whether a delete came without any context. It then covers what it reads. A delete with the
    /// context of an empty reply covers nothing, because its client saw nothing (Promise 2).
    pub(super) covers_what_is_read: bool,
    /// Whether such a delete has read with fewer than r answers.
    pub(super) has_read_degraded: bool,
    pub(super) options: Options,
    /// Takes the place of the bucket's `quorum`.
    pub(super) scope: Option<QuorumScope>,
    pub(super) deadline: Instant,
    /// Copies needed (w).
    pub(super) needed: u8,
    /// For an update: its commands. The slot then computes the content and the context.
    pub(super) commands: Option<Box<Commands>>,
    /// Set when the version is made, or found.
    pub(super) terms: Terms,
}

/// How far a coordinator has searched for earlier attempts of a put, without finding one.
#[derive(Debug, Default)]
pub(super) struct EarlierAttempts {
    /// Whether a node is not healthy, or was asked and has not ruled an attempt out.
    pub(super) lacks_answers: bool,
    /// Whether the last questions left a node of the cluster out.
    pub(super) has_unasked: bool,
    /// Whether questions go to all nodes, not only to the replicas and their first fallbacks.
    pub(super) asks_all: bool,
}

impl EarlierAttempts {
    pub(super) fn may_exist(&self) -> bool {
        self.lacks_answers || self.has_unasked
    }

    /// Whether a question to all nodes would settle if there was an attempt.
    pub(super) fn needs_wider_search(&self) -> bool {
        self.has_unasked && !self.lacks_answers && !self.asks_all
    }
}

/// What the checks of a put have found out.
struct Checked {
    position: Position,
    context: ClientContext,
    /// Copies needed (w).
    needed: u8,
}

impl Requests<'_> {
    /// Checks a client's put or delete, then coordinates or forwards it.
    pub(crate) fn put_requested(
        &mut self,
        client: ClientId,
        mutation: Mutation,
        extras: RequestExtras,
    ) {
        self.begin_put(Origin::Client(client), mutation, extras);
    }

    pub(super) fn begin_put(&mut self, origin: Origin, mutation: Mutation, extras: RequestExtras) {
        let deadline = self.base.deadline(&mutation.options);
        let checked = deadline.and_then(|deadline| Ok((deadline, self.check_put(&mutation)?)));
        let (deadline, checked) = match checked {
            Ok(checked) => checked,
            Err(failure) => return self.fail(origin, failure),
        };
        let Checked { position, ref context, needed } = checked;
        let holders = self.preference().available_holders(position, mutation.options.strict);
        let leeway = self.leeway(&mutation.name, &mutation.options, extras.quorum);
        if let Err(failure) = enough(holders.len(), leeway.fewest_nodes().unwrap_or(needed)) {
            return self.refuse_put(origin, mutation.retry, needed, failure);
        }
        let mut candidates = self.preference().coordinators(position);
        // If this node's disk has failed, let another node coordinate: the others still accept
        // writes. Without any other, this node reports the failure.
        if self.base.replica.is_stopped() && candidates.len() > 1 {
            candidates.retain(|node| *node != self.base.here);
        }
        // Paper §5: the node that answered the preceding read fastest coordinates the write,
        // unless that takes the put to another site for nothing.
        let is_near = candidates.first().is_some_and(|first| !self.base.is_far(*first));
        let fastest = context.fastest.filter(|node| !(is_near && self.base.is_far(*node)));
        let fastest = fastest.and_then(|f| candidates.iter().position(|node| *node == f));
        if let Some(place) = fastest {
            candidates[..=place].rotate_right(1);
        }
        self.avoid_slow_coordinator(position, &mut candidates);
        if let Some(local) = &leeway.local {
            candidates.sort_by_key(|node| !local.replicas().contains(node));
        }
        if candidates.first() == Some(&self.base.here) {
            return self.coordinate_checked(origin, mutation, extras, checked, deadline);
        }
        self.forward(origin, Forwarded::Put(mutation), extras, candidates, needed, deadline);
    }

    fn check_put(&self, mutation: &Mutation) -> Result<Checked, Failure> {
        let context = self.check_mutation(mutation)?;
        let needed = self.buckets.quorum(&mutation.name.bucket, &mutation.options)?.w();
        Ok(Checked { position: Position::of_object(&mutation.name), context, needed })
    }

    /// Checks what a client sent, and opens its contexts.
    fn check_mutation(&self, mutation: &Mutation) -> Result<ClientContext, Failure> {
        if let Content::Value { bytes, content_type } = &mutation.content {
            let max = self.base.config.limits.value_bytes_max;
            if bytes.len() > max {
                let detail = alloc::format!("a value has at most {max} bytes, not {}", bytes.len());
                return Err(invalid(Invalid::ValueTooLarge, detail));
            }
            if content_type.len() > CONTENT_TYPE_BYTES_MAX {
                let detail = alloc::format!(
                    "a content type has at most {CONTENT_TYPE_BYTES_MAX} bytes, not {}",
                    content_type.len()
                );
                return Err(invalid(Invalid::Option, detail));
            }
        }
        if mutation.contexts.len() > CONTEXTS_PER_PUT_MAX {
            let detail = alloc::format!(
                "a put carries at most {CONTEXTS_PER_PUT_MAX} contexts, not {}",
                mutation.contexts.len()
            );
            return Err(invalid(Invalid::Context, detail));
        }
        let open = |text: &String| {
            ClientContext::open(
                text,
                &self.state.context_key,
                self.base.config.cluster,
                &mutation.name,
            )
        };
        let opened: Result<Vec<ClientContext>, _> = mutation.contexts.iter().map(open).collect();
        opened
            .map(ClientContext::join)
            .map_err(|error| invalid(Invalid::Context, error.to_string()))
    }

    /// Coordinates a put that another node, or a forwarding operation of this node, handed over.
    /// This node is a replica of the key, or stands in for one.
    pub(super) fn coordinate(
        &mut self,
        origin: Origin,
        mutation: Mutation,
        extras: RequestExtras,
        deadline: Instant,
    ) {
        match self.check_put(&mutation) {
            Ok(checked) => self.coordinate_checked(origin, mutation, extras, checked, deadline),
            Err(failure) => {
                self.base.counters.puts_coordinated += 1;
                self.fail(origin, failure);
            }
        }
    }

    fn coordinate_checked(
        &mut self,
        origin: Origin,
        mutation: Mutation,
        extras: RequestExtras,
        Checked { position, context, needed }: Checked,
        deadline: Instant,
    ) {
        self.base.counters.puts_coordinated += 1;
        let digest = BodyDigest::of_put(&mutation.content, extras.expiry, &context.dots);
        let covers_what_is_read =
            mutation.content == Content::Tombstone && mutation.contexts.is_empty();
        let intent = PutIntent {
            origin,
            name: mutation.name,
            position,
            content: mutation.content,
            expiry: extras.expiry,
            renews: None,
            request: mutation.request,
            digest,
            earlier: EarlierAttempts {
                lacks_answers: mutation.retry,
                ..EarlierAttempts::default()
            },
            context,
            covers_what_is_read,
            has_read_degraded: false,
            options: mutation.options,
            scope: self.scope_at_coordinator(origin, extras.quorum),
            deadline,
            needed,
            commands: None,
            terms: Terms::default(),
        };
        if planted(PlantedBug::RetryMintsAgain) {
            return self.cover_and_mint(intent);
        }
        if mutation.retry && !intent.is_renewal() {
            self.check_known(intent, None);
        } else {
            self.cover_and_mint(intent);
        }
    }

    /// Refuses a put that its coordinator has not applied.
    pub(super) fn refuse(&mut self, intent: &PutIntent, failure: Failure) {
        // `Overloaded` speaks for this attempt alone, so it needs no word from distant nodes.
        let may_exist = if matches!(failure, Failure::Overloaded { .. }) {
            intent.earlier.lacks_answers
        } else {
            intent.earlier.may_exist()
        };
        self.refuse_put(intent.origin, may_exist, intent.needed, failure);
    }

    /// Refuses a put that this attempt has not applied. If an earlier attempt may have made the
    /// version, the put as a whole has not failed for certain (protocol rule 7, history 41).
    pub(super) fn refuse_put(
        &mut self,
        origin: Origin,
        mut may_exist: bool,
        needed: u8,
        failure: Failure,
    ) {
        if planted(PlantedBug::RetryFailsForCertain) {
            may_exist = false;
        }
        let failure = if may_exist { refusal_of_retry(failure, needed, origin) } else { failure };
        if matches!(failure, Failure::OutcomeUnknown { .. }) {
            self.base.counters.puts_unknown += 1;
        } else {
            self.base.counters.puts_failed += 1;
        }
        self.fail(origin, failure);
    }
}

/// What to answer if this attempt is refused, and an earlier one may have made the version.
fn refusal_of_retry(failure: Failure, needed: u8, origin: Origin) -> Failure {
    match &failure {
        // The number of siblings changes, so an earlier attempt may have found room.
        Failure::Invalid { reason: Invalid::TooManySiblings, .. } => {
            Failure::OutcomeUnknown { reached: 0, needed }
        }
        // All attempts have the same content, and were refused for the same reason.
        Failure::Invalid { .. } => failure,
        Failure::NotEnoughReplicas { .. }
        | Failure::OutcomeUnknown { .. }
        | Failure::Overloaded { .. }
        | Failure::StorageFull
        | Failure::StorageFailed => match origin {
            Origin::Client(_) | Origin::Deletion(_) => {
                Failure::OutcomeUnknown { reached: 0, needed }
            }
            // The node that forwarded the put tries the next coordinator, which may reach the
            // replica that knows. If none does, that node answers that the outcome is unknown.
            Origin::Peer { .. } | Origin::Forward(_) => {
                Failure::NotEnoughReplicas { reached: 0, needed }
            }
        },
    }
}

//! Writes as they arrive: checks them, and chooses the node that coordinates them.
//!
//! The next step is in `forwarding` if another node coordinates, else in `minting`. After that,
//! `replication` distributes the copies.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use dynamo_messages::{Failure, Invalid, Mutation, Options, RequestExtras};
use dynamo_types::limits::{CONTENT_TYPE_BYTES_MAX, CONTEXTS_PER_PUT_MAX};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, Position, QuorumScope};
use dynamo_versioning::{BodyDigest, ClientContext, Content};

use super::intent::{EarlierAttempts, Write, WriteIntent};
use super::leeway::Leeway;
use super::terms::Terms;
use super::updates::{Commands, digest_of};
use super::write_request::WriteRequest;
use super::{Origin, Requests, enough};
use crate::event::ClientId;
use crate::machines::base::invalid;

/// How long clients of an overloaded node should wait before they try again.
pub(super) const RETRY_AFTER_MS: u32 = 200;

/// What the checks of a write have found out.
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
        let request = WriteRequest::Mutation { mutation, expiry: extras.expiry };
        self.begin_write(Origin::Client(client), request, extras.quorum);
    }

    /// Checks a write, then coordinates or forwards it.
    pub(super) fn begin_write(
        &mut self,
        origin: Origin,
        request: WriteRequest,
        scope: Option<QuorumScope>,
    ) {
        let deadline = self.base.deadline(request.options());
        let checked = deadline.and_then(|deadline| Ok((deadline, self.check_write(&request)?)));
        let (deadline, checked) = match checked {
            Ok(checked) => checked,
            Err(failure) => return self.fail(origin, failure),
        };
        let Checked { position, ref context, needed } = checked;
        let leeway = self.leeway(request.name(), request.options(), scope);
        if let Err(failure) = self.count_holders(position, request.options(), &leeway, needed) {
            return self.refuse_put(origin, request.is_retry(), needed, failure);
        }
        let mut candidates = match request {
            WriteRequest::Mutation { .. } | WriteRequest::Renewal(_) => {
                self.quickest_coordinators(position, context)
            }
            // Commands see each other's results only if one node runs them all.
            WriteRequest::Update { .. } => self.preference().homes(position),
        };
        if let Some(local) = &leeway.local {
            candidates.sort_by_key(|node| !local.replicas().contains(node));
        }
        if candidates.first() == Some(&self.base.here) {
            self.count_coordinated(&request);
            return self.coordinate_checked(origin, request, scope, checked, deadline);
        }
        self.forward(origin, (position, request), scope, candidates, needed, deadline);
    }

    /// The number of nodes that can take a copy now. Fails if they are too few for the write.
    pub(super) fn count_holders(
        &mut self,
        position: Position,
        options: &Options,
        leeway: &Leeway,
        needed: u8,
    ) -> Result<usize, Failure> {
        let holders = self.preference().count_holders(position, options.strict);
        enough(holders, leeway.fewest_nodes().unwrap_or(needed)).map(|()| holders)
    }

    /// The candidates for a write that any replica may coordinate, the best one first.
    fn quickest_coordinators(
        &mut self,
        position: Position,
        context: &ClientContext,
    ) -> Vec<NodeId> {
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
        candidates
    }

    fn check_write(&self, request: &WriteRequest) -> Result<Checked, Failure> {
        let context = match request {
            WriteRequest::Mutation { mutation, .. } => self.check_mutation(mutation)?,
            WriteRequest::Renewal(_) => ClientContext::default(),
            WriteRequest::Update { update, .. } => {
                update.check()?;
                ClientContext::default()
            }
        };
        let name = request.name();
        let needed = self.buckets.quorum(&name.bucket, request.options())?.w();
        Ok(Checked { position: Position::of_object(name), context, needed })
    }

    /// Checks what a client sent, and opens its contexts.
    pub(super) fn check_mutation(&self, mutation: &Mutation) -> Result<ClientContext, Failure> {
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

    /// Coordinates a write that another node, or a forwarding operation of this node, handed over.
    /// This node is a replica of the key, or stands in for one.
    pub(super) fn coordinate(
        &mut self,
        origin: Origin,
        request: WriteRequest,
        scope: Option<QuorumScope>,
        deadline: Instant,
    ) {
        self.count_coordinated(&request);
        match self.check_write(&request) {
            Ok(checked) => self.coordinate_checked(origin, request, scope, checked, deadline),
            Err(failure) => self.fail(origin, failure),
        }
    }

    fn count_coordinated(&mut self, request: &WriteRequest) {
        let counters = &mut self.base.counters;
        counters.puts_coordinated += 1;
        if let WriteRequest::Update { update, .. } = request {
            counters.updates_coordinated += 1;
            counters.update_commands += update.commands.len() as u64;
        }
    }

    fn coordinate_checked(
        &mut self,
        origin: Origin,
        request: WriteRequest,
        scope: Option<QuorumScope>,
        Checked { position, context, needed }: Checked,
        deadline: Instant,
    ) {
        let (is_retry, options) = (request.is_retry(), *request.options());
        let (write, digest, name, request) = match request {
            WriteRequest::Mutation { mutation, expiry } => {
                let digest = BodyDigest::of_put(&mutation.content, expiry, &context.dots);
                let write = match mutation.content {
                    content @ Content::Value { .. } => Write::Put { content, expiry },
                    Content::Tombstone => {
                        Write::Delete { reads_first: mutation.contexts.is_empty() }
                    }
                };
                (write, digest, mutation.name, mutation.request)
            }
            WriteRequest::Renewal(renewal) => {
                let write = Write::Renew { expiry: renewal.expiry, version: None };
                (write, renewal.digest(), renewal.name, renewal.request)
            }
            WriteRequest::Update { update, is_in_doubt } => {
                let (digest, size) = (digest_of(&update), update.size());
                let commands =
                    Commands::new(update.commands, size, update.atomic, is_retry, is_in_doubt);
                (Write::Update(commands), digest, update.name, update.request)
            }
        };
        let mut looks_back = match write {
            Write::Put { .. } | Write::Delete { .. } | Write::Update(_) => is_retry,
            // Two attempts at a renewal do no harm.
            Write::Renew { .. } => false,
        };
        if planted(PlantedBug::RetryMintsAgain) {
            looks_back &= write.commands().is_some();
        }
        let intent = WriteIntent {
            origin,
            name,
            position,
            write,
            request,
            digest,
            earlier: EarlierAttempts { lacks_answers: is_retry, ..EarlierAttempts::default() },
            context,
            has_read_degraded: false,
            options,
            scope: self.scope_at_coordinator(origin, scope),
            deadline,
            needed,
            terms: Terms::default(),
        };
        if looks_back {
            self.check_known(intent, None);
        } else {
            self.read_or_mint(intent);
        }
    }

    /// Refuses a put that its coordinator has not applied.
    pub(super) fn refuse(&mut self, intent: &WriteIntent, failure: Failure) {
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

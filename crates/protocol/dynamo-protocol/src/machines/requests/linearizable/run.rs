//! Runs one request on the latest version of its key. Its result holds only once its batch is decided.

use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;

use dynamo_datatypes::{Command, CommandError, Outcome, State, Writer};
use dynamo_ledger::latest;
use dynamo_messages::{
    Failure, Invalid, KnownRequest, ObjectReply, Precondition, Receipt, Reply, ReplyExtras,
    SiblingReply, Updated,
};
use dynamo_types::limits::LINEARIZABLE_VALUE_BYTES_MAX;
use dynamo_types::{Expiry, ObjectName, PartitionId, Position, RequestId};
use dynamo_versioning::{BodyDigest, ClientContext, Content, Dot, DotSet, Hlc, Record, Sibling};

use super::lifetimes::{End, HomeTime};
use super::reads::KeyState;
use crate::machines::base::invalid;
use crate::machines::requests::Requests;
use crate::machines::requests::gets::sibling_reply;
use crate::machines::requests::minting::request_id_reused;
use crate::machines::requests::replication::Success;
use crate::machines::requests::updates::{lengthened, recalled, unreadable};

/// Bytes of a typed value's state, which are more than its members count. With the rest of an entry
/// they stay far below a frame.
const STATE_BYTES_MAX: usize = 8 * LINEARIZABLE_VALUE_BYTES_MAX;

/// A checked request for one key.
#[derive(Debug)]
pub(super) struct Order {
    pub(super) name: ObjectName,
    pub(super) position: Position,
    pub(super) action: Action,
    pub(super) condition: Option<Precondition>,
    /// What the contexts of a put cover, if it has any. It replaces nothing else, so they are a
    /// condition too.
    pub(super) seen: Option<DotSet>,
    pub(super) identity: Option<Identity>,
}

#[derive(Debug)]
pub(super) enum Action {
    Get,
    /// A put, or a delete.
    Put {
        content: Content,
        expiry: Option<Expiry>,
    },
    Renew(Expiry),
    Update {
        commands: Arc<[Command]>,
        atomic: bool,
    },
}

/// What all attempts at one write have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct Identity {
    pub(super) request: RequestId,
    pub(super) digest: BodyDigest,
    /// Whether any node may have got an earlier attempt.
    pub(super) is_retry: bool,
}

/// What a request's failure may hide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write { is_retry: bool },
}

impl Order {
    pub(super) fn new(name: ObjectName, action: Action) -> Self {
        let position = Position::of_object(&name);
        Self { name, position, action, condition: None, seen: None, identity: None }
    }

    pub(super) fn access(&self) -> Access {
        if self.identity.is_some() || matches!(self.action, Action::Renew(_)) {
            Access::Write { is_retry: self.retried().is_some() }
        } else {
            Access::Read
        }
    }

    pub(super) fn retried(&self) -> Option<RequestId> {
        self.identity.filter(|identity| identity.is_retry).map(|identity| identity.request)
    }

    fn holds(&self, current: Option<Dot>) -> bool {
        let is_as_seen = |seen: &DotSet| current.map_or(seen.is_empty(), |dot| seen.contains(dot));
        self.condition.is_none_or(|condition| condition.holds(current))
            && self.seen.as_ref().is_none_or(is_as_seen)
    }

    /// Whether the request may take space on a disk.
    fn adds_data(&self) -> bool {
        match &self.action {
            Action::Get | Action::Put { content: Content::Tombstone, .. } => false,
            Action::Put { .. } | Action::Renew(_) => true,
            Action::Update { commands, .. } => {
                !commands.iter().all(|one| one.is_read() || one.is_removal())
            }
        }
    }
}

/// The result of a request.
#[derive(Debug)]
pub(super) struct Ran {
    answer: Answer,
    /// The version of the key's value afterwards.
    version: Option<Dot>,
}

#[derive(Debug)]
enum Answer {
    /// The request has changed nothing.
    Unchanged(Reply),
    Written(Success),
}

impl Ran {
    fn unchanged(reply: Reply, version: Option<Dot>) -> Self {
        Self { answer: Answer::Unchanged(reply), version }
    }

    fn written(success: Success, version: Option<Dot>) -> Self {
        Self { answer: Answer::Written(success), version }
    }

    pub(super) fn has_written(&self) -> bool {
        matches!(self.answer, Answer::Written(_))
    }

    pub(super) fn into_reply(self, receipt: Receipt) -> Reply {
        let reply = match self.answer {
            Answer::Unchanged(reply) => reply,
            Answer::Written(success) => success.into_reply(receipt),
        };
        reply.with(ReplyExtras::of_version(self.version))
    }
}

/// The content of a new version, and when it ends.
type Change = (Content, End);

const DELETION: Change = (Content::Tombstone, End { expires_at: None, lifetime: None });

/// What a request finds.
struct Present {
    /// Holds the key's value, if any.
    visible: Record,
    end: End,
    time: HomeTime,
}

/// The name and the timestamp that a request's version would get.
#[derive(Clone, Copy)]
struct Next {
    dot: Dot,
    hlc: Hlc,
}

impl Requests<'_> {
    /// Runs a request, and adds its version to the home's entry. `None` says that the entry has no
    /// room; like a failure, that leaves everything as it was.
    pub(super) fn run(
        &mut self,
        partition: PartitionId,
        order: &Order,
        key: &mut KeyState,
    ) -> Result<Option<Ran>, Failure> {
        let hlc = self.tick(key.record.hlc_max());
        let proposer = &mut self.home(partition).proposer;
        proposer.skip_used(key.record.context());
        let next = Next { dot: proposer.next_dot(), hlc };

        let present = self.present(partition, &key.record);
        let (ran, change) = match self.earlier_attempt(order, key) {
            Some(known) => (self.repeat(order, known, &key.record)?, None),
            None => self.evaluate(order, &present, next)?,
        };

        // Once a client has seen a value expired, no home with a slower clock may show it again.
        let has_expired =
            present.visible.is_empty() && !key.record.siblings().iter().all(Sibling::is_tombstone);
        let identity = order.identity.filter(|_| change.is_some());
        let Some((content, End { expires_at, lifetime })) =
            change.or(has_expired.then_some(DELETION))
        else {
            return Ok(Some(ran));
        };

        let (request, digest) = match identity {
            Some(Identity { request, digest, .. }) => (request, digest),
            None => (self.new_request_id(), BodyDigest(0)),
        };
        if content != Content::Tombstone && order.adds_data() && self.lacks_space(partition) {
            return Err(Failure::StorageFull);
        }
        let home = self.home(partition);
        if !home.proposer.has_room_for(&content) {
            return Ok(None);
        }
        let sibling = Sibling { dot: next.dot, hlc, content, expires_at, request, digest };
        key.record = home.proposer.write_with_lifetime(&order.name, sibling, lifetime, &key.record);
        self.base.replica.sightings.note(self.base.now.monotonic, &key.record);
        key.known.push(KnownRequest { request, digest, dot: next.dot });
        Ok(Some(ran))
    }

    fn present(&mut self, partition: PartitionId, record: &Record) -> Present {
        let time = HomeTime::new(self.time.cluster_time(), self.membership.format());
        let (now, sightings) = (self.base.now.monotonic, &mut self.base.replica.sightings);
        let unexpired = latest(record).filter(|latest| record.is_alive(latest, time.likely()));
        let living = unexpired.and_then(|value| {
            let lifetime = sightings.lifetime_left(now, partition, record, value);
            let end = End { expires_at: value.expires_at, lifetime };
            record.version(value.dot).zip((lifetime != Some(Duration::ZERO)).then_some(end))
        });
        let (visible, end) = living.unwrap_or_default();
        Present { visible, end, time }
    }

    /// The result of a request, and the version that it needs.
    fn evaluate(
        &self,
        order: &Order,
        present: &Present,
        next: Next,
    ) -> Result<(Ran, Option<Change>), Failure> {
        let &Present { ref visible, end, time } = present;
        let value = visible.newest();
        let current = value.map(|value| value.dot);
        if !order.holds(current) {
            return Ok((Ran::unchanged(Reply::ConditionFailed { current }, None), None));
        }
        Ok(match &order.action {
            Action::Get => {
                let shown = |reply| SiblingReply { expires_at: time.shown(end), ..reply };
                let siblings = value
                    .and_then(|value| sibling_reply(visible, value))
                    .map(shown)
                    .into_iter()
                    .collect();
                let context = self.context_of(&order.name, current);
                (Ran::unchanged(Reply::Object(ObjectReply { siblings, context }), current), None)
            }
            // Even the delete of an absent key makes a version, so that its retry is recognised.
            Action::Put { content: Content::Tombstone, .. } => {
                (self.stored(order, None), Some(DELETION))
            }
            Action::Put { content, expiry } => {
                let usual = self.buckets.get(&order.name.bucket).settings.expiry.map(Expiry::After);
                let end = time.of_put(expiry.or(usual).unwrap_or(Expiry::Never));
                (self.stored(order, Some(next.dot)), Some((content.clone(), end)))
            }
            Action::Renew(expiry) => {
                let Some(value) = value else {
                    return Ok((Ran::unchanged(Reply::NotRenewed { values: 0 }, None), None));
                };
                let renewed = time.of_renewal(end, *expiry);
                let expires_at = time.shown(renewed.unwrap_or(end));
                let change = renewed.map(|end| (value.content.clone(), end));
                let version = if change.is_some() { next.dot } else { value.dot };
                (Ran::written(Success::Renewed { version, expires_at }, Some(version)), change)
            }
            Action::Update { commands, atomic } => {
                self.run_commands(commands, *atomic, present, next)?
            }
        })
    }

    fn run_commands(
        &self,
        commands: &Arc<[Command]>,
        atomic: bool,
        present: &Present,
        next: Next,
    ) -> Result<(Ran, Option<Change>), Failure> {
        let &Present { ref visible, end, time } = present;
        let current = visible.dots().next();
        let unchanged = |outcomes| {
            Ok((Ran::unchanged(Reply::Updated(Updated::new(outcomes, None)), current), None))
        };
        let mut state = State::of_record(visible).map_err(unreadable)?;
        let countdown = time.shown(end).zip(end.lifetime);
        if let Some((deadline, _)) = countdown {
            state.move_deadline(deadline);
        }
        let interpreter = self.base.replica.interpreter.as_deref();
        if commands.iter().all(Command::is_read) {
            return unchanged(state.read_with_countdown(
                time.likely(),
                countdown,
                commands,
                interpreter,
            ));
        }
        // No update is concurrent with this one, so it continues the last run, and the state need not
        // remember what it has removed.
        let mut settled = visible.context().clone();
        settled.insert(next.dot);
        let mut writer = Writer::new(next.dot, next.hlc, time.likely());
        writer.previous = current.filter(|dot| dot.actor == next.dot.actor);
        writer.settled = Some(&settled);
        writer.bytes_max =
            self.base.config.limits.value_bytes_max.min(LINEARIZABLE_VALUE_BYTES_MAX);
        (writer.interpreter, writer.clock_doubt) = (interpreter, time.doubt());
        (writer.countdown, writer.counts_lifetimes) = (countdown, time.stores_lifetimes());
        let applied = state.update(writer, &lengthened(commands, writer.clock_doubt));
        let has_failed =
            applied.outcomes.iter().any(|outcome| matches!(outcome, Outcome::Failed(_)));
        if !applied.has_changed || atomic && has_failed {
            return unchanged(applied.outcomes);
        }
        let (change, version) = match state.to_version(time.likely()) {
            (_, Some(State::DELETED_AT)) => (DELETION, None),
            (Content::Value { bytes, .. }, _) if bytes.len() > STATE_BYTES_MAX => {
                let detail =
                    "this value has too many members for a linearizable bucket; remove some";
                return Err(invalid(Invalid::ValueTooLarge, detail.into()));
            }
            (mut content, deadline) => {
                let end = time.of_update(end, deadline, &applied);
                // The stored state must not end before its version does.
                if let Some(expires_at) = end.expires_at.filter(|at| Some(*at) != deadline) {
                    state.move_deadline(expires_at);
                    (content, _) = state.to_version(time.likely());
                }
                ((content, end), Some(next.dot))
            }
        };
        let updated = Updated::new(applied.outcomes, None);
        Ok((Ran::written(Success::Updated(updated), version), Some(change)))
    }

    fn earlier_attempt(&self, order: &Order, key: &KeyState) -> Option<KnownRequest> {
        let request = order.identity?.request;
        let latest = latest(&key.record).map(|s| KnownRequest {
            request: s.request,
            digest: s.digest,
            dot: s.dot,
        });
        let known = key.known.iter().copied().chain(latest).find(|known| known.request == request);
        known.or_else(|| self.base.replica.known_request(order.position, request))
    }

    /// The result of a write that an earlier attempt has made.
    fn repeat(
        &mut self,
        order: &Order,
        known: KnownRequest,
        record: &Record,
    ) -> Result<Ran, Failure> {
        if order.identity.is_some_and(|identity| identity.digest != known.digest) {
            return Err(request_id_reused());
        }
        self.base.counters.retries_recognised += 1;
        Ok(match &order.action {
            Action::Update { commands, atomic } => {
                let mut updated =
                    recalled(record, commands, *atomic, self.time.cluster_time().likely)?;
                let own = record.sibling(known.dot);
                if own.is_none() {
                    // The present value would give this client the results of a later write.
                    updated.outcomes.fill(Outcome::Failed(CommandError::ResultLost));
                }
                let has_deleted = own.is_some_and(Sibling::is_tombstone);
                Ran::written(Success::Updated(updated), (!has_deleted).then_some(known.dot))
            }
            Action::Put { content: Content::Tombstone, .. } => self.stored(order, None),
            Action::Put { .. } => self.stored(order, Some(known.dot)),
            Action::Get | Action::Renew(_) => {
                unreachable!("only puts and updates have request ids")
            }
        })
    }

    fn stored(&self, order: &Order, version: Option<Dot>) -> Ran {
        Ran::written(Success::Stored(self.context_of(&order.name, version)), version)
    }

    /// The context that has seen exactly this version, or no value.
    fn context_of(&self, name: &ObjectName, version: Option<Dot>) -> String {
        self.seal(
            &ClientContext { dots: version.into_iter().collect(), ..ClientContext::default() },
            name,
        )
    }
}

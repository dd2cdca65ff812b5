//! Runs one request on the latest version of its key. Its result holds only once its batch is decided.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_datatypes::{Budget, Command, Outcome, Recap, State, Writer};
use dynamo_ledger::latest;
use dynamo_messages::{
    ATTEMPTS_FROM, Failure, Invalid, KnownRequest, ObjectReply, Receipt, Reply, ReplyExtras,
    SiblingReply, Updated,
};
use dynamo_types::limits::LINEARIZABLE_VALUE_BYTES_MAX;
use dynamo_types::{Expiry, ObjectName, PartitionId};
use dynamo_versioning::{BodyDigest, ClientContext, Content, Dot, Hlc, Record, Sibling};

use super::Homes;
use super::batches::Queued;
use super::lifetimes::{End, HomeTime};
use super::reads::KeyState;
use crate::machines::base::invalid;
use crate::machines::base::replies::{
    OVERLOADED, Success, recalled, request_id_reused, sibling_reply, unreadable,
};
use crate::machines::checks::{Action, Identity, KeyRequest};
use crate::machines::time::lengthened;
use crate::replica::{recap_in, with_recap};

/// Bytes of a typed value's state, which are more than its members count. With the rest of an entry
/// they stay far below a frame.
const STATE_BYTES_MAX: usize = 8 * LINEARIZABLE_VALUE_BYTES_MAX;

/// The steps after which an update's further commands are refused. They run on the state machine's thread,
/// for about 45 ms.
const STEPS_MAX: usize = 3_000_000;

/// The result of a request.
#[derive(Debug)]
pub(super) struct RequestResult {
    answer: Answer,
    /// The version of the key's value afterwards.
    version: Option<Dot>,
    /// For a put that names no expiry: the setting that it has taken from its bucket.
    pub(super) expiry_of_bucket: Option<Option<Duration>>,
}

#[derive(Debug)]
enum Answer {
    /// The request has changed nothing.
    Unchanged(Reply),
    Written(Success),
}

impl RequestResult {
    fn unchanged(reply: Reply, version: Option<Dot>) -> Self {
        Self { answer: Answer::Unchanged(reply), version, expiry_of_bucket: None }
    }

    fn written(success: Success, version: Option<Dot>) -> Self {
        Self { answer: Answer::Written(success), version, expiry_of_bucket: None }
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

impl Homes<'_> {
    /// Runs a request, and adds its version to the home's entry. `None` says that the entry has no
    /// room; like a failure, that leaves everything as it was.
    pub(super) fn run(
        &mut self,
        partition: PartitionId,
        Queued { request, identity, .. }: &Queued,
        key: &mut KeyState,
    ) -> Result<Option<RequestResult>, Failure> {
        let hlc = self.next_timestamp(key.record.hlc_max());
        let proposer = self.home(partition).proposer();
        proposer.skip_used(key.record.context());
        let next = Next { dot: proposer.next_dot(), hlc };

        let present = self.present(partition, &key.record);
        let (result, change) = match identity.and_then(|it| self.earlier_attempt(request, it, key))
        {
            Some(known) => (self.repeat(request, known?, &key.record, &present)?, None),
            None => {
                let budget = Budget::new(STEPS_MAX);
                let evaluated = self.evaluate(request, &present, next, &budget);
                self.base.replica.schedule.spend_at_home(self.base.now.monotonic, &budget);
                self.base.counters.work_steps += budget.spent() as u64;
                evaluated?
            }
        };

        // Once a client has seen a value expired, no home with a slower clock may show it again.
        let has_expired =
            present.visible.is_empty() && !key.record.siblings().iter().all(Sibling::is_tombstone);
        if result.has_written() {
            self.check_zones(partition, |node| self.base.is_reachable(node))?;
        }
        let identity = identity.filter(|_| change.is_some());
        let Some((content, End { expires_at, lifetime })) =
            change.or(has_expired.then_some(DELETION))
        else {
            return Ok(Some(result));
        };

        let (id, digest) = match identity {
            Some(identity) => (identity.request, self.digest_of(request, identity, &result)),
            None => (self.base.new_request_id(), BodyDigest(0)),
        };
        let adds_data = content != Content::Tombstone && adds_data(&request.action);
        if adds_data && self.lacks_space(partition) {
            return Err(Failure::StorageFull);
        }
        let proposer = self.home(partition).proposer();
        if !(proposer.has_room_for(&content) || !adds_data && proposer.has_room_for_removal()) {
            return Ok(None);
        }
        let sibling = Sibling { dot: next.dot, hlc, content, expires_at, request: id, digest };
        key.record = proposer.write_with_lifetime(&request.name, sibling, lifetime, &key.record);
        self.base.replica.sightings.note(self.base.now.monotonic, &key.record);
        key.known.push(KnownRequest { request: id, digest, dot: next.dot });
        Ok(Some(result))
    }

    /// The digest of a request's version. That of an update also holds its outcomes.
    fn digest_of(
        &self,
        request: &KeyRequest,
        identity: Identity,
        result: &RequestResult,
    ) -> BodyDigest {
        match (&request.action, &result.answer) {
            (Action::Update { commands, .. }, Answer::Written(Success::Updated(updated)))
                if self.membership.format() >= ATTEMPTS_FROM =>
            {
                with_recap(identity.digest, Recap::of(commands, &updated.outcomes))
            }
            _ => identity.digest,
        }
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
        request: &KeyRequest,
        present: &Present,
        next: Next,
        budget: &Budget,
    ) -> Result<(RequestResult, Option<Change>), Failure> {
        let &Present { ref visible, end, time } = present;
        let value = visible.newest();
        let current = value.map(|value| value.dot);
        if !condition_holds(request, current) {
            return Ok((RequestResult::unchanged(Reply::ConditionFailed { current }, None), None));
        }
        Ok(match &request.action {
            Action::Get => {
                let shown = |reply| SiblingReply { expires_at: time.shown(end), ..reply };
                let siblings = value
                    .and_then(|value| sibling_reply(visible, value))
                    .map(shown)
                    .into_iter()
                    .collect();
                let context = self.context_of(&request.name, current);
                (
                    RequestResult::unchanged(
                        Reply::Object(ObjectReply { siblings, context }),
                        current,
                    ),
                    None,
                )
            }
            // Even the delete of an absent key makes a version, so that its retry is recognised.
            Action::Delete => (self.stored(request, None), Some(DELETION)),
            Action::Put { content, expiry } => {
                let usual = self.buckets.get(&request.name.bucket).settings.expiry;
                let end = time.of_put(expiry.or(usual.map(Expiry::After)).unwrap_or(Expiry::Never));
                let expiry_of_bucket = expiry.is_none().then_some(usual);
                let result =
                    RequestResult { expiry_of_bucket, ..self.stored(request, Some(next.dot)) };
                (result, Some((content.clone(), end)))
            }
            Action::Renew(expiry) => {
                let Some(value) = value else {
                    return Ok((
                        RequestResult::unchanged(Reply::NotRenewed { values: 0 }, None),
                        None,
                    ));
                };
                let renewed = time.of_renewal(end, *expiry);
                let expires_at = time.shown(renewed.unwrap_or(end));
                let change = renewed.map(|end| (value.content.clone(), end));
                let version = if change.is_some() { next.dot } else { value.dot };
                (
                    RequestResult::written(Success::Renewed { version, expires_at }, Some(version)),
                    change,
                )
            }
            Action::Update { commands, atomic } => {
                self.run_commands(commands, *atomic, present, next, budget)?
            }
        })
    }

    fn run_commands(
        &self,
        commands: &[Command],
        atomic: bool,
        present: &Present,
        next: Next,
        budget: &Budget,
    ) -> Result<(RequestResult, Option<Change>), Failure> {
        let &Present { ref visible, end, time } = present;
        let current = visible.dots().next();
        let held = |mut outcomes: Vec<Outcome>| {
            let has_room = self.base.replica.schedule.hold(&mut outcomes);
            has_room.then(|| Updated::new(outcomes, None)).ok_or(OVERLOADED)
        };
        let unchanged = |outcomes| {
            Ok((RequestResult::unchanged(Reply::Updated(held(outcomes)?), current), None))
        };
        let mut state = State::of_record_within(visible, budget).map_err(unreadable)?;
        let countdown = time.shown(end).zip(end.lifetime);
        if let Some((deadline, _)) = countdown {
            state.move_deadline(deadline);
        }
        let interpreter = self.base.replica.interpreter.as_deref();
        if commands.iter().all(Command::is_read) {
            return unchanged(state.read_within(
                time.likely(),
                countdown,
                commands,
                interpreter,
                budget,
            ));
        }
        // No update is concurrent with this one, so it continues the last run, and the state need not
        // remember what it has removed.
        let mut settled = visible.context().clone();
        settled.insert(next.dot);
        let mut writer = Writer::new(next.dot, next.hlc, time.likely());
        writer.previous = current.filter(|dot| dot.actor == next.dot.actor);
        (writer.settled, writer.budget) = (Some(&settled), Some(budget));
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
        if let Some(limit) = applied.exceeded {
            // The commands may be a transaction, of which no limit may leave one half.
            return unchanged(alloc::vec![Outcome::Failed(limit); commands.len()]);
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
        let updated = held(applied.outcomes)?;
        Ok((RequestResult::written(Success::Updated(updated), version), Some(change)))
    }

    /// The version and the outcomes of an earlier attempt, or a failure if another write has used its id.
    fn earlier_attempt(
        &self,
        request: &KeyRequest,
        identity: Identity,
        key: &KeyState,
    ) -> Option<Result<(KnownRequest, Recap), Failure>> {
        let latest = latest(&key.record).map(|s| KnownRequest {
            request: s.request,
            digest: s.digest,
            dot: s.dot,
        });
        let known =
            key.known.iter().copied().chain(latest).find(|known| known.request == identity.request);
        let known = known
            .or_else(|| self.base.replica.known_request(request.position, identity.request))?;
        let recap = recap_in(&request.name.bucket, known.digest, identity.digest);
        Some(recap.map(|recap| (known, recap)).ok_or_else(request_id_reused))
    }

    /// The result of a write that an earlier attempt has made.
    fn repeat(
        &mut self,
        request: &KeyRequest,
        (known, recap): (KnownRequest, Recap),
        record: &Record,
        present: &Present,
    ) -> Result<RequestResult, Failure> {
        self.base.counters.retries_recognised += 1;
        let own = record.sibling(known.dot);
        let unknown = Failure::OutcomeUnknown { reached: 0, needed: self.majority() };
        Ok(match &request.action {
            Action::Update { commands, atomic } => {
                let updated = recalled(recap, commands, *atomic, own, present.time.likely());
                let has_deleted = own.is_some_and(Sibling::is_tombstone);
                RequestResult::written(
                    Success::Updated(updated),
                    (!has_deleted).then_some(known.dot),
                )
            }
            Action::Delete => self.stored(request, None),
            Action::Put { expiry: Some(_), .. } => self.stored(request, Some(known.dot)),
            Action::Put { expiry: None, .. } => {
                let bucket = &request.name.bucket;
                let usual = self.buckets.get(bucket).settings.expiry;
                let fits = |own: &Sibling| match record.lifetime_of(own.dot) {
                    Some(lifetime) => Some(lifetime) == usual,
                    None => self.buckets.gives_lifetime_of(self.base, bucket, own),
                };
                if !own.is_none_or(fits) {
                    return Err(unknown);
                }
                let expiry_of_bucket = own.map(|_| usual);
                RequestResult { expiry_of_bucket, ..self.stored(request, Some(known.dot)) }
            }
            Action::Renew(_) => {
                // Only the version itself knows its expiry.
                let version = present.visible.sibling(known.dot).ok_or(unknown)?.dot;
                let expires_at = present.time.shown(present.end);
                RequestResult::written(Success::Renewed { version, expires_at }, Some(version))
            }
            Action::Get => unreachable!("a get has no identity"),
        })
    }

    fn stored(&self, request: &KeyRequest, version: Option<Dot>) -> RequestResult {
        RequestResult::written(Success::Stored(self.context_of(&request.name, version)), version)
    }

    /// The context that has seen exactly this version, or no value.
    fn context_of(&self, name: &ObjectName, version: Option<Dot>) -> String {
        self.base.seal(
            &ClientContext { dots: version.into_iter().collect(), ..ClientContext::default() },
            name,
        )
    }
}

/// Whether the key's present version is the one that the request demands. A put replaces nothing that its
/// contexts have not seen, so they are a condition too.
fn condition_holds(request: &KeyRequest, current: Option<Dot>) -> bool {
    let seen = &request.seen.dots;
    request.condition.is_none_or(|condition| condition.holds(current))
        && (request.contexts.is_empty()
            || current.map_or(seen.is_empty(), |dot| seen.contains(dot)))
}

/// Whether a request may take space on a disk.
fn adds_data(action: &Action) -> bool {
    match action {
        Action::Get | Action::Delete => false,
        Action::Put { .. } | Action::Renew(_) => true,
        Action::Update { commands, .. } => {
            !commands.iter().all(|one| one.is_read() || one.is_removal())
        }
    }
}

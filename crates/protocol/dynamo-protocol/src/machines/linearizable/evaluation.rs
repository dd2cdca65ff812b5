//! Runs one request on the latest version of its key. Its result holds only once its batch is decided.

use alloc::string::String;
use core::time::Duration;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_datatypes::Recap;
use dynamo_ledger::latest;
use dynamo_messages::{
    ATTEMPTS_FROM, Failure, KnownRequest, ObjectReply, OperationId, Receipt, Reply, ReplyExtras,
    SiblingReply, Updated,
};
use dynamo_replica::{Trial, recap_in, with_recap};
use dynamo_types::limits::LINEARIZABLE_VALUE_BYTES_MAX;
use dynamo_types::{Expiry, ObjectName, PartitionId};
use dynamo_versioning::{BodyDigest, ClientContext, Content, Dot, Hlc, Record, Sibling};

use super::Linearizable;
use super::batches::Queued;
use super::commands::{Computed, Inputs, LongUpdate};
use super::lifetimes::{End, HomeTime};
use super::reads::KeyState;
use crate::machines::base::replies::{
    OVERLOADED, Success, recalled, request_id_reused, sibling_reply,
};
use crate::machines::checks::Identity;

/// The result of a request.
#[derive(Debug)]
pub(super) struct RequestResult {
    answer: Answer,
    /// The version of the key's value afterwards.
    pub(super) version: Option<Dot>,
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
    pub(super) fn unchanged(reply: Reply, version: Option<Dot>) -> Self {
        Self { answer: Answer::Unchanged(reply), version, expiry_of_bucket: None }
    }

    pub(super) fn written(success: Success, version: Option<Dot>) -> Self {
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
pub(super) type Change = (Content, End);

pub(super) const DELETION: Change = (Content::Tombstone, End { expires_at: None, lifetime: None });

/// What a request finds.
#[derive(Debug, Clone)]
pub(super) struct Present {
    /// Holds the key's value, if any.
    pub(super) visible: Record,
    pub(super) end: End,
    pub(super) time: HomeTime,
}

impl Present {
    /// The version of the key's value.
    pub(super) fn version(&self) -> Option<Dot> {
        self.visible.newest().map(|value| value.dot)
    }

    /// Whether the record needs a tombstone: once a client has seen a value expired, no home with a
    /// slower clock may show it again.
    pub(super) fn has_expired(&self, record: &Record) -> bool {
        self.visible.is_empty() && !record.siblings().iter().all(Sibling::is_tombstone)
    }
}

/// The name and the timestamp that a request's version would get.
#[derive(Debug, Clone, Copy)]
pub(super) struct Next {
    pub(super) dot: Dot,
    pub(super) hlc: Hlc,
}

/// What has become of a request that has not failed.
pub(super) enum Ran {
    With(RequestResult),
    /// The entry has no room for its version.
    WithoutRoom,
    /// Its commands have failed this trial.
    TooLong(Trial, Inputs),
}

impl Linearizable<'_> {
    /// Runs a request, and adds its version to the home's entry. Any other end leaves everything as it was.
    /// `woken` names the wait in the schedule that the request has just ended.
    pub(super) fn run(
        &mut self,
        partition: PartitionId,
        Queued { request, identity, finished, .. }: &mut Queued,
        (key, woken): (&mut KeyState, Option<OperationId>),
    ) -> Result<Ran, Failure> {
        let (request, identity) = (&*request, *identity);
        let hlc = self.next_timestamp(key.record.hlc_max());
        let proposer = self.home(partition).proposer();
        proposer.skip_used(key.record.context());
        let next = Next { dot: proposer.next_dot(), hlc };

        // A long update takes effect by the time at which it began. No other request of the home ran since.
        let (present, next, computed) = match finished.take().map(|it| *it) {
            Some(LongUpdate { inputs, computed }) if inputs.next.dot == next.dot => {
                (inputs.present, inputs.next, computed)
            }
            _ => (self.present(partition, &key.record), next, None),
        };
        let earlier = identity.and_then(|it| self.earlier_attempt(request, it, key));
        let current = present.version();
        let (result, change) = match (earlier, &request.action) {
            (Some(known), _) => {
                self.base.counters.retries_recognised += u64::from(known.is_ok());
                (self.repeat(request, known?, &key.record, &present)?, None)
            }
            _ if !condition_holds(request, current) => {
                (RequestResult::unchanged(Reply::ConditionFailed { current }, None), None)
            }
            (None, Action::Update { commands, atomic }) => {
                let bytes_max =
                    self.base.config.limits.value_bytes_max.min(LINEARIZABLE_VALUE_BYTES_MAX);
                let inputs = Inputs { present: present.clone(), next, atomic: *atomic, bytes_max };
                match computed.map_or_else(
                    || self.try_commands(&inputs, (&request.name.bucket, commands), woken),
                    Ok,
                ) {
                    Ok(computed) => self.result_of_update(computed, current)?,
                    Err(trial) => return Ok(Ran::TooLong(trial, inputs)),
                }
            }
            (None, _) => self.evaluate(request, &present, next),
        };

        if result.has_written() {
            self.check_zones(partition, |node| self.base.is_reachable(node))?;
        }
        let identity = identity.filter(|_| change.is_some());
        let Some(change) = change.or(present.has_expired(&key.record).then_some(DELETION)) else {
            return Ok(Ran::With(result));
        };
        let identity =
            identity.map(|it| Identity { digest: self.digest_of(request, it, &result), ..it });
        let identity = identity.unwrap_or_else(|| self.own_identity());
        if !self.has_room(partition, request, &change)? {
            return Ok(Ran::WithoutRoom);
        }
        self.write(partition, (&request.name, key), change, (next, identity));
        Ok(Ran::With(result))
    }

    /// The identity of a version that no client can retry.
    pub(super) fn own_identity(&mut self) -> Identity {
        Identity { request: self.base.new_request_id(), digest: BodyDigest(0) }
    }

    /// Whether the entry takes this change now. Fails if full disks could not publish it.
    pub(super) fn has_room(
        &mut self,
        partition: PartitionId,
        request: &KeyRequest,
        (content, _): &Change,
    ) -> Result<bool, Failure> {
        let adds_data = *content != Content::Tombstone && adds_data(&request.action);
        if adds_data && self.lacks_space(partition) {
            return Err(Failure::StorageFull);
        }
        let proposer = self.home(partition).proposer();
        Ok(proposer.has_room_for(content) || !adds_data && proposer.has_room_for_removal())
    }

    /// Adds a version to the home's entry, and shows it to the later requests of the batch.
    pub(super) fn write(
        &mut self,
        partition: PartitionId,
        (name, key): (&ObjectName, &mut KeyState),
        (content, End { expires_at, lifetime }): Change,
        (Next { dot, hlc }, Identity { request, digest }): (Next, Identity),
    ) {
        let sibling = Sibling { dot, hlc, content, expires_at, request, digest };
        let proposer = self.home(partition).proposer();
        key.record = proposer.write_with_lifetime(name, sibling, lifetime, &key.record);
        self.base.replica.sightings.note(self.base.now.monotonic, &key.record);
        key.known.push(KnownRequest { request, digest, dot });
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

    pub(super) fn present(&mut self, partition: PartitionId, record: &Record) -> Present {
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

    fn result_of_update(
        &self,
        computed: Computed,
        current: Option<Dot>,
    ) -> Result<(RequestResult, Option<Change>), Failure> {
        let (mut outcomes, change) = computed?;
        if !self.base.replica.hold_outcomes(&mut outcomes) {
            return Err(OVERLOADED);
        }
        let updated = Updated::new(outcomes, None);
        Ok(match change {
            Some((change, version)) => {
                (RequestResult::written(Success::Updated(updated), version), Some(change))
            }
            None => (RequestResult::unchanged(Reply::Updated(updated), current), None),
        })
    }

    /// The result of a request that has no commands, and the version that it needs.
    pub(super) fn evaluate(
        &self,
        request: &KeyRequest,
        present: &Present,
        next: Next,
    ) -> (RequestResult, Option<Change>) {
        let &Present { ref visible, end, time } = present;
        match &request.action {
            Action::Get => {
                let object = self.object_reply(&request.name, present);
                (RequestResult::unchanged(Reply::Object(object), present.version()), None)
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
                let Some(value) = visible.newest() else {
                    return (RequestResult::unchanged(Reply::NotRenewed { values: 0 }, None), None);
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
            Action::Update { .. } | Action::Transaction(_) => {
                unreachable!("the caller runs commands and transactions")
            }
        }
    }

    pub(super) fn object_reply(&self, name: &ObjectName, present: &Present) -> ObjectReply {
        let &Present { ref visible, end, time } = present;
        let value = visible.newest().and_then(|value| sibling_reply(visible, value));
        let shown = value.map(|reply| SiblingReply { expires_at: time.shown(end), ..reply });
        let context = self.context_of(name, present.version());
        ObjectReply { siblings: shown.into_iter().collect(), context }
    }

    /// The version and the outcomes of an earlier attempt, or a failure if another write has used its id.
    pub(super) fn earlier_attempt(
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
    pub(super) fn repeat(
        &self,
        request: &KeyRequest,
        (known, recap): (KnownRequest, Recap),
        record: &Record,
        present: &Present,
    ) -> Result<RequestResult, Failure> {
        let own = record.sibling(known.dot);
        let unknown = Failure::OutcomeUnknown { reached: 0, needed: self.shown_majority() };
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
            Action::Get | Action::Transaction(_) => unreachable!("only a write of one key repeats"),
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
pub(super) fn condition_holds(request: &KeyRequest, current: Option<Dot>) -> bool {
    let seen = &request.seen.dots;
    request.condition.is_none_or(|condition| condition.holds(current))
        && (request.contexts.is_empty()
            || current.map_or(seen.is_empty(), |dot| seen.contains(dot)))
}

/// Whether a request may take space on a disk.
fn adds_data(action: &Action) -> bool {
    match action {
        Action::Get | Action::Delete => false,
        Action::Put { .. } | Action::Renew(_) | Action::Transaction(_) => true,
        Action::Update { commands, .. } => {
            !commands.iter().all(|one| one.is_read() || one.is_removal())
        }
    }
}

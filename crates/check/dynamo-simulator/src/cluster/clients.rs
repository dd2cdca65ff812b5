//! Clients at work: their operations, attempts and retries, and the outcomes that they conclude.

use core::time::Duration;

use dynamo_checker::evidence::RefusedRetry;
use dynamo_checker::history::{
    Attempt, HostIndex, KeyIndex, Outcome, Read, Seen, Write, WriteId, WriteKind, seconds,
};
use dynamo_checker::random::nanoseconds;
use dynamo_checker::typed::End;
use dynamo_checker::value::{self, Provenance};
use dynamo_checker::workload::{Intent, Known, Then, draw_intent};
use dynamo_messages::{
    ATTEMPTS_FROM, Attempt as NamedAttempt, Failure, Invalid, Mutation, ObjectReply, Options,
    Receipt, Reply, Request, RequestExtras, TIME_LIMITS_FROM, TimeLimit,
};
use dynamo_types::{Instant, Key, ObjectName, QuorumMet, QuorumScope};
use dynamo_versioning::{ClientContext, Content};

use super::attempts::Sender;
use super::{Answer, Cluster, Happening, PlacedKey};
use crate::markers::Marker;
use crate::options::{any_host, narrow};
use crate::requests::text;
use crate::theme::Theme;
use crate::workload::{Client, Goal, Operation, Standing};

/// Keys with this index modulo 4 also see deletes without context. The checks cannot judge those
/// keys as strictly.
const UNSEEN_DELETES_REMAINDER: u16 = 3;
/// Keys with this index modulo 4 also see writes with any w, and are never damaged.
const ANY_QUORUM_REMAINDER: u16 = 1;
/// An upper bound on the length of a value without its padding.
const PROVENANCE_BYTES_MAX: usize = 64 << 10;
/// How long the real native client lets a first attempt run as the only one.
const FAILOVER_MIN: Duration = Duration::from_millis(500);

impl Cluster {
    pub(super) fn uses_any_quorum(key: KeyIndex) -> bool {
        key.0 % 4 == ANY_QUORUM_REMAINDER
    }

    pub(super) fn client_wakes(&mut self, client: usize) {
        if !self.clients_work || self.clients[client].current.is_some() {
            return;
        }
        if self.begin_update(client) {
            return;
        }
        let key = self.draw_key(client);
        if self.begin_renewal(client, key) {
            return;
        }
        let random = &mut self.clients[client].random;
        let logs_out = self.options.theme == Some(Theme::Sessions) && random.chance(250);
        let intent = if logs_out { Intent::UnseenDelete } else { draw_intent(random) };
        self.begin_intent(client, key, intent);
    }

    fn draw_key(&mut self, client: usize) -> KeyIndex {
        let random = &mut self.clients[client].random;
        let mut roll = random.below(100);
        let mut bucket = 0;
        for (index, of) in self.buckets.iter().enumerate() {
            bucket = index;
            if roll < of.share {
                break;
            }
            roll -= of.share;
        }
        let count = self.options.workload.keys_per_bucket;
        let hot = random.chance(self.options.workload.hot_per_mille);
        let mut within = if hot { 0 } else { random.below(u64::from(count)) };
        if self.options.theme == Some(Theme::Sessions) {
            // Each key is written for a short while and then left alone, so later writes cannot hide a
            // wrong result. The next key's period overlaps that of the present one.
            let period = nanoseconds(self.options.duration) / u64::from(count);
            within = (self.now.0 + random.below(period)) / period % u64::from(count);
        }
        let bucket = u16::try_from(bucket).expect("few buckets");
        KeyIndex(bucket * count + u16::try_from(within).expect("few keys"))
    }

    fn begin_intent(&mut self, client: usize, key: KeyIndex, intent: Intent) {
        let memory = self.clients[client].memory.entry(key).or_default();
        let known = match intent {
            Intent::Read(then) => return self.begin_read(client, key, then),
            Intent::List => return self.begin_list(client, key),
            Intent::UnseenDelete if key.0 % 4 == UNSEEN_DELETES_REMAINDER => {
                self.markers.hit(Marker::UnseenDelete);
                return self.begin_write(client, key, WriteKind::DeleteUnseen, Vec::new());
            }
            Intent::UnseenDelete => return self.begin_read(client, key, Then::Delete),
            Intent::BlindPut => Vec::new(),
            Intent::StalePut => {
                self.markers.hit_if(Marker::StaleContext, memory.reads.len() > 1);
                memory.reads.front().cloned().into_iter().collect()
            }
            Intent::ChainedPut => {
                self.markers.hit_if(Marker::ChainedPut, memory.put.is_some());
                memory.put.clone().into_iter().collect()
            }
            Intent::TwoContextPut => {
                let latest = memory.put.as_ref().or(memory.reads.back());
                let both = Vec::from_iter(memory.reads.front().into_iter().chain(latest).cloned());
                self.markers.hit_if(Marker::TwoContexts, both.len() == 2);
                both
            }
        };
        self.begin_write(client, key, WriteKind::Value, known);
    }

    pub(super) fn draw_options(&mut self, client: usize, any_quorum: bool) -> Options {
        let n = u64::from(self.shown_replication().get());
        let random = &mut self.clients[client].random;
        let quorum = |random: &mut dynamo_checker::random::Stream| {
            (any_quorum && random.chance(250)).then(|| narrow(random.between(1, n)))
        };
        Options {
            r: quorum(random),
            w: quorum(random),
            strict: random.chance(100),
            timeout_ms: random.chance(300).then(|| narrow(random.magnitude(50, 4_000))),
        }
    }

    fn begin_read(&mut self, client: usize, key: KeyIndex, then: Then) {
        let mut options = self.draw_options(client, true);
        options.strict |= self.clients[client].random.chance(300);
        let PlacedKey { name, bucket, .. } = self.key(key).clone();
        let r = options.r.unwrap_or(self.settings_in_force(bucket).r);
        self.note_read_begun(client, bucket, &options);
        let request = Request::Get { name, options };
        let strict = options.strict;
        self.begin(client, Goal::Read { key, r, strict, then }, request);
    }

    fn begin_list(&mut self, client: usize, key: KeyIndex) {
        if self.options.workload.reads_ranges {
            self.maybe_list_around(&self.history.key(key).name.clone(), 500);
            return self.schedule_next_operation(client);
        }

        let request = Request::List {
            bucket: self.key(key).name.bucket.clone(),
            after: None,
            prefix: bytes::Bytes::new(),
            limit: 100,
            options: Options::default(),
        };
        self.begin(client, Goal::List, request);
    }

    fn begin_write(&mut self, client: usize, key: KeyIndex, kind: WriteKind, known: Vec<Known>) {
        let options = self.draw_options(client, Self::uses_any_quorum(key));
        let PlacedKey { name, bucket, .. } = self.key(key).clone();
        let mut parents: Vec<WriteId> =
            known.iter().flat_map(|known| known.parents.iter().copied()).collect();
        parents.sort_unstable();
        parents.dedup();
        let settings = self.settings_in_force(bucket);
        let w = options.w.unwrap_or(settings.w);
        let id = self.history.begin_write(Write {
            key,
            client: u16::try_from(client).expect("few clients"),
            kind,
            parents: parents.clone(),
            w,
            invoked: self.now,
            ended: None,
            attempts: Vec::new(),
            outcome: Outcome::Pending,
        });
        self.note_write_begun(id, (bucket, settings), &options);
        let content = match kind {
            WriteKind::Value => {
                let large_per_mille =
                    if key == KeyIndex(0) { self.options.workload.large_per_mille } else { 0 };
                let longest = (self.options.limits.value_bytes_max - PROVENANCE_BYTES_MAX) as u64;
                let random = &mut self.clients[client].random;
                let padding = if large_per_mille > 0 && random.chance(large_per_mille) {
                    random.magnitude(longest >> 8, longest)
                } else if random.chance(20) {
                    random.below(20_000)
                } else {
                    random.below(64)
                };

                let bytes = value::encode(&Provenance { write: id, key, parents }, narrow(padding));
                text(if self.options.has_indexes() { value::to_json(id, &bytes) } else { bytes })
            }
            WriteKind::Delete | WriteKind::DeleteUnseen => Content::Tombstone,
        };
        let contexts: Vec<String> = known.into_iter().map(|known| known.context).collect();
        // The client cannot see which tombstones its contexts cover.
        for sealed in &contexts {
            if let Some(context) = self.open_context(&name, sealed) {
                self.contexts.entry(id).or_default().union_with(&context.dots);
            }
        }
        let request = id.request();
        let mutation = Mutation { contexts, options, ..Mutation::new(name, content, request) };
        self.begin(client, Goal::Write(id), Request::Mutate(mutation));
    }

    /// Opens a context that a node has given out. One that does not open is an anomaly.
    pub(super) fn open_context(
        &mut self,
        name: &ObjectName,
        sealed: &str,
    ) -> Option<ClientContext> {
        let opened = ClientContext::open(sealed, &self.context_key, self.config.cluster, name);
        opened
            .map_err(|why| self.report_anomaly(format!("a context of {name} does not open: {why}")))
            .ok()
    }

    pub(super) fn begin(&mut self, client: usize, goal: Goal, request: Request) {
        let now = self.now;
        let state = &mut self.clients[client];
        if state.random.chance(200) {
            state.favourite = any_host(&mut state.random, self.options.nodes);
        }
        let host = state.favourite;
        state.serial += 1;
        let serial = state.serial;
        // An application's retry would excuse a wrong order of its key's writes.
        let may_repeat = self.options.theme != Some(Theme::Sessions) || retries_by_itself(client);
        let attempts_max = narrow(state.random.between(1, 3));
        let attempts_max = if may_repeat { attempts_max } else { 1 };
        let doubles = matches!(goal, Goal::Write(_) | Goal::Update { .. })
            && state.random.chance(self.options.workload.double_per_mille)
            && may_repeat;
        let double_after =
            doubles.then(|| self.random.duration(Duration::ZERO, Duration::from_millis(50)));
        state.current = Some(Operation {
            serial,
            goal,
            request,
            began: now,
            attempts: std::collections::BTreeMap::new(),
            retries: std::collections::BTreeMap::new(),
            attempts_max,
            first_host: host,
            failover_after: double_after
                .unwrap_or(self.options.workload.patience.min(FAILOVER_MIN)),
            time_limit: None,
        });
        if let Some(wait) = double_after {
            self.schedule(wait, Happening::Double { client, serial });
        }
        self.attempt(client);
    }

    /// Sends the client's current request to its favourite node.
    fn attempt(&mut self, client: usize) {
        let Client { serial, favourite: host, .. } = self.clients[client];
        let attempt = self.open_attempt(Sender::Client { client, serial }, host);
        let now = self.now;
        let Some(operation) = self.clients[client].current.as_mut() else { return };
        let (mut request, is_retry) = (operation.request.clone(), !operation.certainly_failed());
        if let Request::Mutate(mutation) = &mut request {
            mutation.retry = is_retry;
            operation.retries.extend(is_retry.then_some((attempt, now)));
            let is_late = now >= operation.began + self.options.timing.retry_window;
            self.markers.hit_if(Marker::RetriedLate, is_late);
        } else if let Request::Update(update) = &mut request {
            update.retry = is_retry;
        }
        operation.attempts.insert(attempt, Standing::Open);
        let (goal, age) = (operation.goal.clone(), now.saturating_since(operation.began));
        if let Goal::Write(id) = goal {
            self.history.writes[id.index()].attempts.push(Attempt { host, sent: now });
            self.observer.asked(now, id, host);
        }
        let is_native = retries_by_itself(client) && self.hosts[host].newest >= ATTEMPTS_FROM;
        let is_write = self.note_attempt(&goal, is_retry && !is_native);
        let scope =
            self.clients[client].current.as_ref().and_then(|current| self.scope_of(current));
        let (request, mut extras) = self.with_extras(request, scope).into_parts();
        let age_ms = u32::try_from(age.as_millis()).unwrap_or(u32::MAX);
        extras.attempt =
            (is_write && is_retry && is_native).then_some(NamedAttempt::InDoubt { age_ms });
        let mut wait = Duration::ZERO;
        if is_native && matches!(goal, Goal::Write(_)) {
            (extras.time_limit, wait) = self.limit_attempt(client, host, is_retry);
        }
        let request = request.with(extras);
        self.trace
            .line(now, || format!("client {client} asks {host}, attempt {attempt}: {request:?}"));
        let (mut latency, patience) = (self.client_latency(), self.options.workload.patience);
        let delayed_per_mille = self.options.workload.delayed_per_mille;
        if is_native && self.storm && delayed_per_mille > 0 && self.random.chance(delayed_per_mille)
        {
            self.markers.hit(Marker::RequestDelayed);
            latency += self.random.duration(patience / 2, 4 * patience);
        }
        self.send_attempt(wait + latency, attempt, request);
        self.schedule(wait + patience, Happening::AttemptTimesOut { attempt });
    }

    /// Notes what may let a write take effect twice. Returns whether the goal is a write.
    fn note_attempt(&mut self, goal: &Goal, is_sent_again: bool) -> bool {
        if let Some(update) = self.client_update(goal) {
            update.was_sent_again |= is_sent_again;
            return true;
        }
        let &Goal::Write(id) = goal else { return false };
        self.evidence.sent_again.extend(is_sent_again.then_some(id));
        if self.hosts.iter().any(|host| host.disk.format < ATTEMPTS_FROM) {
            self.evidence.below_format_5.insert(id);
        }
        if self.hosts.iter().any(|host| host.disk.format < TIME_LIMITS_FROM) {
            self.evidence.below_format_7.insert(id);
        }
        true
    }

    /// Adds to a put the expiry that all puts of its bucket name, and to any request its scope.
    pub(super) fn with_extras(&self, request: Request, scope: Option<QuorumScope>) -> Request {
        let mut extras = RequestExtras::default();
        extras.quorum = scope;
        if let Request::Mutate(put) = &request
            && put.content != Content::Tombstone
        {
            let of = self.buckets.iter().find(|of| of.bucket == put.name.bucket);
            extras.expiry = of.and_then(|of| of.put_expiry);
        }
        request.with(extras)
    }

    /// Notes a get at a node that has lost the bucket's settings with its disk, and can answer without
    /// hearing from a node that has them. That takes N = 1: else its empty copy would not count.
    pub(super) fn note_get_without_settings(&mut self, host: HostIndex, request: &Request) {
        let Request::Get { name: ObjectName { bucket, .. }, .. } = request.plain() else { return };
        let state = &mut self.hosts[host];
        if self.options.replication.get() == 1
            && self.evidence.lost_disks.iter().any(|(_, of)| *of == host)
            && self.buckets.iter().any(|of| of.declared && of.bucket == *bucket)
            && state.machine.as_ref().is_some_and(|node| node.buckets().get(bucket).version == 0)
        {
            // Every get at this node that has begun by now loses its `strict` mark.
            let until = self.now + Duration::from_nanos(1);
            state.settings_unknown_until = state.settings_unknown_until.max(until);
        }
    }

    /// The client whose current operation the attempt belongs to; none if that operation has ended.
    fn operation_of(&mut self, attempt: u64) -> Option<usize> {
        let Sender::Client { client, serial } = self.attempts[&attempt].sender else { return None };
        let current = self.clients[client].current.as_ref()?;
        (current.serial == serial).then_some(client)
    }

    pub(super) fn attempt_times_out(&mut self, attempt: u64) {
        let Some(client) = self.operation_of(attempt) else { return };
        self.settle(client, attempt, Standing::Unknown);
    }

    pub(super) fn double(&mut self, client: usize, serial: u64) {
        let operation = self.clients[client].current.as_ref().filter(|o| o.serial == serial);
        let passes_at = operation.and_then(|it| it.time_limit).map(TimeLimit::passed_at);
        if let Some(at) = passes_at.filter(|at| self.now < *at) {
            // A native client goes on waiting for the first reply until its time limit has passed.
            self.schedule(at.saturating_since(self.now), Happening::Double { client, serial });
        } else if operation.is_some() {
            self.markers.hit(Marker::RequestDoubled);
            self.attempt_at_any_host(client);
        }
    }

    fn attempt_at_any_host(&mut self, client: usize) {
        let state = &mut self.clients[client];
        state.favourite = any_host(&mut state.random, self.options.nodes);
        self.attempt(client);
    }

    pub(super) fn client_answered(&mut self, attempt: u64, host: HostIndex, answer: Answer) {
        let Some(client) = self.operation_of(attempt) else { return };
        match answer {
            Answer::Refused => self.settle(client, attempt, Standing::Failed),
            Answer::Broken => self.settle(client, attempt, Standing::Unknown),
            Answer::Reply(Reply::Failed(failure)) => {
                let standing = self.judge_failure(&failure, host);
                // An overloaded node has not looked at the request, and speaks for this attempt only.
                if standing == Standing::Failed && !matches!(failure, Failure::Overloaded { .. }) {
                    self.note_refusal(client, attempt);
                }
                self.settle(client, attempt, standing);
            }
            Answer::Reply(reply) => self.succeed(client, host, reply),
        }
    }

    /// Records a certain failure if the attempt was a retry, so that the checker can judge that
    /// attempt separately.
    fn note_refusal(&mut self, client: usize, attempt: u64) {
        if let Some(operation) = &self.clients[client].current
            && let Goal::Write(write) = operation.goal
            && let Some(&sent) = operation.retries.get(&attempt)
        {
            self.evidence.refused_retries.push(RefusedRetry { write, sent, answered: self.now });
        }
    }

    fn judge_failure(&mut self, failure: &Failure, host: HostIndex) -> Standing {
        match failure {
            Failure::OutcomeUnknown { .. } => {
                self.markers.hit(Marker::OutcomeUnknown);
                return Standing::Unknown;
            }
            Failure::NotEnoughReplicas { .. } => self.markers.hit(Marker::NotEnoughReplicas),
            Failure::Overloaded { .. } => self.markers.hit(Marker::Overloaded),
            Failure::Invalid { reason: Invalid::TooManySiblings, .. } => {
                self.markers.hit(Marker::TooManySiblings);
            }
            // N may have fallen below the request's own r or w since the client has looked.
            Failure::Invalid { reason: Invalid::Option, detail }
                if self.options.resizes.is_some() && detail.contains("is from 1 to n=") => {}
            Failure::Invalid { reason, detail } => {
                self.report_anomaly(format!(
                    "{host} refuses a valid request: {reason:?}, {detail}"
                ));
            }
            Failure::StorageFull | Failure::StorageFailed => {}
        }
        Standing::Failed
    }

    /// An attempt ended without success: tries again, or concludes the operation.
    fn settle(&mut self, client: usize, attempt: u64, standing: Standing) {
        let Some(operation) = self.clients[client].current.as_mut() else { return };
        match operation.attempts.get_mut(&attempt) {
            Some(open) if *open == Standing::Open => *open = standing,
            // The attempt timed out earlier, and a late reply says that it certainly failed.
            Some(known) if standing == Standing::Failed => *known = standing,
            Some(_) | None => return,
        }
        if operation.attempts.values().any(|standing| *standing == Standing::Open) {
            return;
        }
        if operation.attempts.len() < operation.attempts_max {
            self.markers.hit(Marker::Retried);
            return self.attempt_at_any_host(client);
        }
        let Some(operation) = self.clients[client].current.take() else { return };
        let certainly = operation.certainly_failed();
        match operation.goal {
            Goal::Write(id) => {
                let outcome = if certainly { Outcome::Failed } else { Outcome::Unknown };
                self.conclude(id, outcome);
            }
            Goal::Update { .. } if !certainly => self.operations.unknown += 1,
            Goal::Update { .. } => {
                self.operations.failed += 1;
                if let Some(update) = self.client_update(&operation.goal) {
                    update.end = End::Failed;
                }
            }
            Goal::Read { .. } | Goal::List | Goal::Renew(_) => self.operations.failed += 1,
        }
        self.schedule_next_operation(client);
    }

    fn conclude(&mut self, id: WriteId, outcome: Outcome) {
        match outcome {
            Outcome::Acknowledged(receipt) => {
                self.operations.ok += 1;
                self.markers.hit_if(Marker::AckedUnsynced, receipt.synced == 0);
            }
            Outcome::Failed => self.operations.failed += 1,
            Outcome::Unknown | Outcome::Pending => self.operations.unknown += 1,
        }
        let now = self.now;
        self.trace.line(now, || format!("{id} ends: {outcome:?}"));
        self.note_write_ended(id);
        let write = &mut self.history.writes[id.index()];
        write.outcome = outcome;
        write.ended = Some(now);
    }

    fn schedule_next_operation(&mut self, client: usize) {
        let most = self.options.workload.think_max;
        let think = self.clients[client].random.duration(Duration::from_micros(100), most);
        // Clients sometimes hurry, so that their operations overlap.
        let think = if self.clients[client].random.chance(300) { think / 20 } else { think };
        self.schedule(think, Happening::ClientWakes(client));
    }

    fn succeed(&mut self, client: usize, host: HostIndex, reply: Reply) {
        let Some(operation) = self.clients[client].current.take() else { return };
        let (reply, extras) = reply.into_parts();
        self.note_quorum(&operation, host, extras.quorum);
        self.check_answer_after_start(&operation, host, extras.quorum);
        match (operation.goal, reply) {
            (Goal::Read { key, r, strict, then }, Reply::Object(object)) => {
                self.operations.ok += 1;
                let known =
                    self.note_read((client, host), key, (r, strict, operation.began), object);
                let kind = match then {
                    Then::Nothing => return self.schedule_next_operation(client),
                    Then::Put => WriteKind::Value,
                    Then::Delete => WriteKind::Delete,
                };
                return self.begin_write(client, key, kind, vec![known]);
            }
            (Goal::Write(id), Reply::Stored { context, receipt }) => {
                self.conclude(id, Outcome::Acknowledged(receipt));
                self.note_acknowledgement((client, host), id, (context, receipt), extras.quorum);
            }
            (goal @ Goal::Update { .. }, reply) => self.note_update_answered(host, &goal, reply),
            (Goal::Renew(key), reply) => self.note_renewal(host, key, operation.began, reply),
            (Goal::List, Reply::EmptyPage { .. }) => {}
            (Goal::List, Reply::Page(page)) => {
                self.operations.ok += 1;
                self.markers.hit(Marker::Listed);
                let is_known = |key: &Key| self.keys.iter().any(|it| it.name.key == *key);
                if let Some(key) = page.keys.iter().find(|key| !is_known(key)) {
                    self.report_anomaly(format!("{host} lists {key}, which nobody wrote"));
                }
            }
            (goal, reply) => self.report_anomaly(format!("{host} answers {goal:?} with {reply:?}")),
        }
        self.schedule_next_operation(client);
    }

    /// Checks the answer to an acknowledged write, and lets its client remember the context.
    fn note_acknowledgement(
        &mut self,
        (client, host): (usize, HostIndex),
        id: WriteId,
        (context, receipt): (String, Receipt),
        met: QuorumMet,
    ) {
        self.check_acknowledged(id, met == QuorumMet::Regular);
        let Write { key, kind, w, mut parents, .. } = self.history.write(id).clone();
        let (name, w) = (self.key(key).name.clone(), if met == QuorumMet::Regular { w } else { 1 });
        if receipt.copies < w {
            self.report_anomaly(format!("{host} acknowledges {id} with {receipt:?} and not w={w}"));
        }
        if let Some(opened) = self.open_context(&name, &context) {
            self.evidence.acknowledged_hlc.insert(id, opened.hlc_max);
        }
        parents.push(id);
        self.clients[client].memory.entry(key).or_default().put = Some(Known { context, parents });
        self.maybe_query(key);
        if kind != WriteKind::Value {
            self.maybe_list_around(&name, 300);
        }
    }

    /// Records a read in the history, and returns what its client now knows.
    pub(super) fn note_read(
        &mut self,
        (client, host): (usize, HostIndex),
        key: KeyIndex,
        (r, strict, invoked): (u8, bool, Instant),
        object: ObjectReply,
    ) -> Known {
        let values: Vec<Seen> =
            object.siblings.iter().map(|sibling| value::see(key, &sibling.value)).collect();
        self.markers.hit_if(Marker::Siblings, values.len() > 1);
        let read = Read {
            key,
            client: u16::try_from(client).expect("few clients"),
            host,
            r,
            // A node that does not know the bucket's settings yet shows all siblings, so its reads
            // prove nothing.
            strict: strict && invoked >= self.hosts[host].settings_unknown_until,
            invoked,
            ended: self.now,
            values,
            after_convergence: false,
        };
        let parents: Vec<WriteId> = read.writes().collect();
        self.trace.line(self.now, || {
            format!("client {client} read {:?} asked at {}", read.values, seconds(read.invoked))
        });
        self.history.reads.push(read);
        let known = Known { context: object.context, parents };
        if let Some(state) = self.clients.get_mut(client) {
            state.memory.entry(key).or_default().remember(known.clone());
        }
        known
    }
}

/// Every second client retries by itself, as the native client does.
fn retries_by_itself(client: usize) -> bool {
    client % 2 == 1
}

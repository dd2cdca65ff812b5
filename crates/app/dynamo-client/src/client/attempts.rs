//! The attempts at one request: which node gets each, how long it may take, and when to give up.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_messages::feed::FEED_QUORUMS_FROM;
use dynamo_messages::{Attempt as NamedAttempt, Failure, Reply, Request, RequestExtras, TimeLimit};
use dynamo_types::limits::TIMEOUT_MS_MAX;
use dynamo_types::{BucketKind, NodeId, ObjectName, QuorumScope, WallTime};
use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::debug;

use super::lookups::Lookups;
use super::{Client, Inner, TIMEOUT_MAX};
use crate::clock;
use crate::config::DEFAULT_TIMEOUT;
use crate::connections::NodeLink;
use crate::health::{PROMPT, Status};
use crate::outcome::{AttemptError, Failed, Next};
use crate::retry::{RetryBudgets, pause};
use crate::routing::{Candidate, choose};

/// How long a reply may travel, on top of the time that the node had for the request.
const REPLY_TRANSIT_MAX: Duration = Duration::from_millis(200);

/// A home that has owed a reply for this long, and has sent none, is probably dead. Passing it over
/// by mistake costs one hop, while asking a dead node leaves a write's outcome unknown.
const HOME_SILENCE_MAX: Duration = Duration::from_millis(500);

/// A write is not retried at another node sooner than this after it was sent. The nodes order the
/// two attempts by assuming that much time between them (protocol rule 15).
const WRITE_FAILOVER_MIN: Duration = Duration::from_millis(500);

/// How long any other write waits for a suspected node. Only that node's reply can prevent an unknown
/// outcome, so this is as long as the nodes' default request timeout.
const SUSPECT_WAIT_MAX: Duration = Duration::from_secs(2);

/// A write that can be retried probes its node first if the last reply is older than this.
/// Otherwise it would pay [`WRITE_FAILOVER_MIN`] for a fault that began long ago.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// Such a write is sent anyway after this time, by which a single bad node would be suspected.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(250);

/// Where a request goes, and how long it may take.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallOptions {
    /// The object whose replicas to ask first.
    pub(crate) name: Option<ObjectName>,
    /// The node to ask before all others, if it is connected.
    pub(crate) preferred: Option<NodeId>,
    /// The only node that may be asked.
    pub(crate) only: Option<NodeId>,
    /// The nodes to ask only after all others.
    pub(crate) avoided: Vec<NodeId>,
    /// How long the nodes may hold the request back, in all attempts together. Both timeouts count
    /// from the end of this wait.
    pub(crate) wait: Duration,
    /// How long all attempts together may take. `None` stands for the client's timeout.
    pub(crate) timeout: Option<Duration>,
    /// How long one attempt may take. `None` stands for the client's attempt timeout.
    pub(crate) attempt_timeout: Option<Duration>,
    /// Whether the request changes anything.
    pub(crate) changes: bool,
    /// Whether the request must not be repeated after an attempt that may have taken effect. Its
    /// one attempt may take the whole timeout.
    pub(crate) once: bool,
    /// Whether the conditions of this linearizable write rule out that two attempts both take effect.
    pub(crate) is_safe_to_resend: bool,
    /// Whether this is a read-modify-write update. A retry can only look up its first attempt.
    pub(crate) reads_first: bool,
    /// Whether this is a put or delete.
    pub(crate) is_mutation: bool,
    /// The size of the value or the commands that the request sends.
    pub(crate) bytes: usize,
}

impl CallOptions {
    /// How soon an attempt at a suspected node is abandoned. Administrative changes keep waiting.
    fn abandon_after(&self) -> Option<Duration> {
        if self.only.is_some() {
            None
        } else if !self.changes {
            Some(Duration::ZERO)
        } else if self.is_retryable_write() {
            Some(WRITE_FAILOVER_MIN)
        } else {
            self.name.is_some().then_some(SUSPECT_WAIT_MAX)
        }
    }

    /// Whether another node can safely run this write again.
    fn is_retryable_write(&self) -> bool {
        self.name.is_some() && !self.reads_first && !self.is_linearizable()
    }

    /// Whether the request may be a put or delete in a last-write-wins bucket. The client does not know
    /// the settings of buckets.
    fn needs_time_limit(&self) -> bool {
        self.is_mutation
            && self.name.as_ref().is_some_and(|name| name.bucket.kind() == BucketKind::Plain)
    }

    fn is_linearizable(&self) -> bool {
        self.name.as_ref().is_some_and(|name| name.bucket.is_linearizable())
    }
}

/// What a request needs to know about an attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt {
    /// Whether an earlier attempt may have been applied.
    pub(crate) is_retry: bool,
    /// Milliseconds since the first attempt.
    age_ms: u32,
    /// How long the node may take, in milliseconds.
    pub(crate) timeout_ms: u32,
    /// The rest of [`CallOptions::wait`], in milliseconds.
    pub(crate) wait_ms: u32,
    /// Whether the client has named its zone, and the node is in another one.
    is_abroad: bool,
    /// The latest timestamp that this attempt at a put or delete may get.
    pub(super) time_limit: Option<WallTime>,
    pub(super) began: Instant,
}

impl Attempt {
    /// The extras of a get, put or delete in this attempt. The local quorum of another zone would
    /// promise this client nothing.
    pub(crate) fn extras(self, mut extras: RequestExtras) -> RequestExtras {
        if self.is_abroad {
            extras.quorum = Some(QuorumScope::Any);
        }
        extras
    }

    /// The same attempt, for a write that the application itself may have sent at any earlier time.
    pub(crate) fn of_unknown_age(self) -> Self {
        Self { age_ms: u32::MAX, ..self }
    }

    /// Like [`extras`](Self::extras), for a put, delete or update. The application has sent it once, so
    /// the nodes must not let two of its attempts take effect.
    pub(crate) fn extras_of_write(self, mut extras: RequestExtras) -> RequestExtras {
        extras.attempt = self.is_retry.then_some(NamedAttempt::InDoubt { age_ms: self.age_ms });
        extras.time_limit = self.time_limit;
        self.extras(extras)
    }
}

impl Client {
    /// The end of a call that begins now. `None` stands for the client's timeout.
    pub(crate) fn deadline(&self, timeout: Option<Duration>) -> Instant {
        clock::now() + timeout.unwrap_or(self.inner.timeout).min(TIMEOUT_MAX)
    }

    pub(crate) fn attempt_timeout(&self) -> Duration {
        self.inner.attempt_timeout
    }

    /// Makes attempts at a request until one succeeds. Returns the node that answered, and its
    /// reply.
    pub(crate) async fn call(
        &self,
        options: CallOptions,
        request: impl Fn(Attempt) -> Request,
    ) -> Result<(NodeId, Reply), Failed> {
        let inner = &*self.inner;
        let waits_until = clock::now() + options.wait;
        let mut deadline = self.deadline(options.timeout) + options.wait;
        // A linearizable bucket may take a retry for a second write.
        let once = options.once
            || options.changes && options.is_linearizable() && !options.is_safe_to_resend;
        let attempt_timeout = options.attempt_timeout.unwrap_or(inner.attempt_timeout);
        let mut failed = Failed::none_yet();
        // A write that is sent just before its deadline ends with an unknown outcome, so it leaves the
        // queue earlier, certainly not applied.
        let time_for_attempt = match options.changes {
            true => attempt_timeout.min(deadline.saturating_duration_since(waits_until) / 4),
            false => Duration::ZERO,
        };
        // A long poll takes no permit, because it would keep other requests out for its whole wait.
        let admission = options.wait.is_zero().then(|| inner.in_flight.admit(options.bytes));
        let admission = OptionFuture::from(admission);
        let Ok(_permits) = timeout_at(deadline - time_for_attempt, admission).await else {
            if inner.connections.count() > 0 {
                failed.add(AttemptError::QUEUE_FULL);
            }
            return Err(failed);
        };
        inner.budgets().earn();

        let (mut attempts, mut preferred) = (0, options.preferred);
        let (mut asked, mut first_began) = (options.avoided.clone(), None);
        let (mut limit, mut slowest_refusal) = (None::<TimeLimit>, Duration::ZERO);
        let mut lookups: Option<Lookups> = None;
        loop {
            let Some(link) = self.reach_live(&options, preferred, &asked, deadline).await else {
                return Err(failed);
            };
            attempts += 1;
            let began = clock::now();
            if let Some(lookups) = &lookups {
                deadline = lookups.limit(deadline);
                if began >= deadline {
                    return Err(failed);
                }
            }
            let rest = waits_until.saturating_duration_since(began);
            let left = deadline.saturating_duration_since(began + rest);
            // The node gives up a little before the deadline, so that its reason arrives in time.
            let transit = REPLY_TRANSIT_MAX.min(left / 10);
            let longest = left - transit;
            let allowed = if once { longest } else { longest.min(attempt_timeout) };
            let timeout_ms =
                u32::try_from(allowed.as_millis()).unwrap_or(u32::MAX).clamp(1, TIMEOUT_MS_MAX);
            let age = began.saturating_duration_since(*first_began.get_or_insert(began));
            let node_clock =
                options.needs_time_limit().then(|| inner.connections.clock_of(&link)).flatten();
            let now = inner.connections.origin.until(began);
            if failed.certain {
                // A node may refuse a late attempt at a busy key. The next attempt allows for that delay,
                // which is usual for a large value on a slow link.
                let patience = WRITE_FAILOVER_MIN.min(allowed / 2) + slowest_refusal;
                limit = node_clock.map(|it| TimeLimit::of_first_attempt(it, now, patience));
            } else if let Some((earlier, node_clock)) = limit.zip(node_clock) {
                limit = Some(earlier.of_next_attempt(node_clock, now));
            }
            let attempt = Attempt {
                time_limit: limit.and_then(|limit| node_clock.map(|_| limit.time())),
                began,
                is_retry: !failed.certain,
                age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
                timeout_ms,
                // Rounding down would end the wait just before its time, and cost another request.
                wait_ms: u32::try_from(rest.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX),
                is_abroad: !options.is_linearizable() && self.is_abroad(link.node),
            };
            let wait = left.min(allowed + REPLY_TRANSIT_MAX);
            let abandon_after = options.abandon_after().filter(|_| attempts < inner.attempts_max);
            let result = link.ask_as(self.is_bulk, request(attempt), wait, abandon_after).await;
            let error = match result {
                Ok(Reply::Failed(failure)) => AttemptError::Refused(failure),
                Ok(reply) => return Ok((link.node, reply)),
                Err(error) => error,
            };
            debug!(node = %link.node, attempts, ?error, "an attempt failed");
            let next = error.next(attempt.is_retry);
            let repeatable = error.is_certain() || !once;
            if matches!(error, AttemptError::Refused(Failure::Overloaded { .. })) {
                slowest_refusal = slowest_refusal.max(clock::now() - began);
            }
            failed.add(error);
            let at_least = match next {
                Next::SameFirst if repeatable => Duration::ZERO,
                Next::Elsewhere(at_least) if repeatable => at_least,
                Next::GiveUp | Next::SameFirst | Next::Elsewhere(_) => return Err(failed),
            };
            if !failed.certain && lookups.is_none() {
                lookups = self.lookups_after(&options, &link, began, attempt_timeout);
            }
            preferred = None;
            if !asked.contains(&link.node) {
                asked.push(link.node);
                // The node knows best what became of the change, so it gets one more attempt
                // (protocol rule 7).
                preferred = (next == Next::SameFirst && options.changes).then_some(link.node);
            }
            let was_silent = link.is_silent_since(began) || link.status() == Status::Suspected;
            if attempts >= inner.attempts_max || !inner.budgets().spend(&failed.last, was_silent) {
                return Err(failed);
            }
            let mut again_at = clock::now() + pause(attempts, at_least, rand::random());
            if let Some(limit) = limit.filter(|_| !failed.certain) {
                // Until its limit, the attempt in doubt may run as if it were the only one.
                again_at = again_at.max(began + limit.passed_at().saturating_since(now));
            }
            if again_at >= lookups.as_ref().map_or(deadline, |it| it.limit(deadline)) {
                return Err(failed);
            }
            sleep_until(again_at).await;
        }
    }
}

impl Inner {
    fn budgets(&self) -> MutexGuard<'_, RetryBudgets> {
        self.budgets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Whether a change feed page has a quorum although it does not say so. An older node reports only the
    /// `missing` logs, of which N minus a majority are tolerable. A newer node knows N better than this client.
    pub(crate) fn infers_feed_quorum(&self, node: NodeId, missing: u32) -> bool {
        let link = self.inner.connections.link(node);
        let spare = self.inner.cluster.table().map_or(0, |table| table.spare_replicas());
        missing == 0
            || link.is_some_and(|link| link.format < FEED_QUORUMS_FROM) && missing as usize <= spare
    }

    /// The limit on the attempts that follow this attempt in doubt, if they can only look it up. A caller
    /// who has raised the timeout prefers a late result to an unknown one, and gets no limit.
    fn lookups_after(
        &self,
        options: &CallOptions,
        link: &Arc<NodeLink>,
        began: Instant,
        attempt_timeout: Duration,
    ) -> Option<Lookups> {
        let is_patient = options.timeout.unwrap_or(self.inner.timeout) > DEFAULT_TIMEOUT;
        let name = options.name.as_ref().filter(|_| options.reads_first && !is_patient)?;
        let end = self.deadline(Some(attempt_timeout)).max(began + SUSPECT_WAIT_MAX);
        Some(Lookups::begin(&self.inner, name, link, end))
    }

    fn is_abroad(&self, node: NodeId) -> bool {
        self.zone.as_ref().is_some_and(|zone| !self.inner.cluster.is_in_zone(node, zone))
    }

    /// Like [`reach`](Self::reach), but a write first checks that its node is alive. A write that was
    /// never sent can safely go elsewhere, while one sent to a dead node has an unknown outcome.
    async fn reach_live(
        &self,
        options: &CallOptions,
        preferred: Option<NodeId>,
        asked: &[NodeId],
        deadline: Instant,
    ) -> Option<Arc<NodeLink>> {
        let can_fail_over = options.is_retryable_write();
        loop {
            let link = self.reach(options, preferred, asked, deadline).await?;
            // With one connection, a probe cannot lead to a better node. It only reveals that the node has
            // closed the connection, as it does while this process is blocked or suspended.
            let has_others = self.inner.connections.count() > 1;
            let age_max = if can_fail_over || !has_others { IDLE_MAX } else { PROMPT };
            if options.needs_time_limit() {
                link.refresh_clock();
            }
            if options.changes
                && options.only.is_none()
                && (has_others || !can_fail_over)
                && let Some(replied) = link.probe_if_stale(age_max)
            {
                let now = clock::now();
                let send_anyway_at = now + PROBE_WAIT_MAX.min((deadline - now) / 2);
                tokio::select! {
                    biased;
                    () = sleep_until(deadline) => return None,
                    () = replied => if link.status() == Status::Stopping { continue },
                    () = link.suspicion() => continue,
                    () = sleep_until(send_anyway_at), if can_fail_over => {}
                }
            }
            return Some(link);
        }
    }

    /// Waits until there is a connected node to ask. `None` if there is none before the deadline.
    async fn reach(
        &self,
        options: &CallOptions,
        preferred: Option<NodeId>,
        asked: &[NodeId],
        deadline: Instant,
    ) -> Option<Arc<NodeLink>> {
        if let Some(link) = self.choose(options, preferred, asked) {
            return Some(link);
        }
        loop {
            let connected = self.inner.connections.connected.notified();
            tokio::pin!(connected);
            connected.as_mut().enable();
            if let Some(link) = self.choose(options, preferred, asked) {
                return Some(link);
            }
            timeout_at(deadline, connected).await.ok()?;
        }
    }

    fn choose(
        &self,
        options: &CallOptions,
        preferred: Option<NodeId>,
        asked: &[NodeId],
    ) -> Option<Arc<NodeLink>> {
        if let Some(only) = options.only {
            return self.inner.connections.link(only);
        }
        let best = self.choose_among(options, preferred, asked, |_| true)?;
        if best.status() == Status::Healthy {
            return Some(best);
        }
        let status = |node| self.inner.connections.link(node).map(|link| link.status());
        let is_healthy = |node| status(node) == Some(Status::Healthy);
        let replies = |node| status(node) != Some(Status::Suspected);
        // A recovering node is a better choice than one at which this request has already failed.
        self.choose_among(options, preferred, asked, is_healthy)
            .filter(|link| !asked.contains(&link.node))
            .or_else(|| self.choose_among(options, preferred, asked, replies))
            .or(Some(best))
    }

    fn choose_among(
        &self,
        options: &CallOptions,
        preferred: Option<NodeId>,
        asked: &[NodeId],
        is_eligible: impl Fn(NodeId) -> bool,
    ) -> Option<Arc<NodeLink>> {
        let table = options.name.as_ref().and_then(|_| self.inner.cluster.table());
        let replicas = match (&table, &options.name) {
            (Some(table), Some(name)) => table.replicas(&name.bucket, &name.key),
            _ => &[],
        };
        // Every other node would forward the request to the home, whatever its zone or its speed.
        if options.is_linearizable() {
            let fresh = replicas.iter().filter(|node| !asked.contains(node) && is_eligible(**node));
            let mut links = fresh.filter_map(|node| self.inner.connections.link(*node));
            if let Some(home) = links.find(|link| link.silence() < HOME_SILENCE_MAX) {
                return Some(home);
            }
        }
        // The node that answered the earlier read is preferred only if it is a replica. It may not
        // be one if the table has changed, or if no replica was connected at the time. It must also
        // be in the client's zone. A node that already had an attempt at this request is preferred in
        // any case.
        let preferred = preferred.filter(|node| {
            asked.contains(node) || replicas.contains(node) && !self.is_abroad(*node)
        });
        let passed_over: Vec<NodeId> =
            asked.iter().copied().filter(|node| preferred != Some(*node)).collect();
        // Usually the few replicas are enough, so the cost does not grow with the cluster.
        let mut candidates = self.inner.connections.candidates_among(replicas);
        candidates.retain(|candidate| is_eligible(candidate.node));
        let fresh = |candidate: &Candidate| !asked.contains(&candidate.node);
        let is_preferred = |candidate: &Candidate| preferred == Some(candidate.node);
        if !candidates.iter().any(fresh)
            || preferred.is_some() && !candidates.iter().any(is_preferred)
        {
            candidates = self.inner.connections.candidates();
            candidates.retain(|candidate| is_eligible(candidate.node));
            // A new node, or a removed seed that still runs, is idle and would win by cost. Either may
            // know little of the cluster.
            let cluster = &self.inner.cluster;
            let is_member = |candidate: &Candidate| cluster.is_member(candidate.node);
            let is_best =
                |candidate: &Candidate| cluster.has_joined(candidate.node) && fresh(candidate);
            if candidates.iter().any(is_best) {
                candidates.retain(|candidate| is_best(candidate) || is_preferred(candidate));
            } else if candidates.iter().any(is_member) {
                candidates.retain(|candidate| is_member(candidate) || is_preferred(candidate));
            }
        }
        // A node takes only so many waiting requests, so spread them.
        if !options.wait.is_zero() {
            for Candidate { node, cost } in &mut candidates {
                let held = self.inner.connections.link(*node).map_or(0, |link| link.held());
                *cost = Candidate::new(*node, *cost, held).cost;
            }
        }
        let node =
            choose(&candidates, replicas, preferred, &passed_over, |node| self.is_abroad(node))?;
        self.inner.connections.link(node)
    }
}

//! The clients, which never retry.
//!
//! The fixed-rate clients send every request type without waiting for replies. A session is a
//! sequential client with a key of its own, whose replies are also compared with the model.

use core::time::Duration;
use std::collections::VecDeque;

use dynamo_checker::availability::{Sample, Status};
use dynamo_checker::history::{HostIndex, seconds};
use dynamo_checker::sequential::Operation::{
    Delete, Expire, Get, Increment, Set, SetIfAbsent, TimeToLive,
};
use dynamo_checker::sequential::{self, Call, Operation, Output, Rules, UNKNOWN_WRITES_MAX};
use dynamo_messages::Reply;
use dynamo_messages::range::{Order, RANGES_FROM};
use dynamo_types::{Instant, Position, QuorumMet};

use super::requests::Action;
use super::requests::Target::{self, Linearizable, LinearizableTyped, Redis, Siblings, Timestamp};
use super::{Check, Fault, LOAD_BEGINS, Run, Task};
use crate::cluster::Answer;

/// How long a client waits for a reply: twice the nodes' request timeout.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);
/// The shortest pause in a session, which exceeds the clock skew.
const PAUSE_MIN: Duration = Duration::from_millis(8);
/// Covers the clock skew, and the margin that a node adds when it is unsure of the cluster's time.
const EXPIRY_TOLERANCE: Duration = Duration::from_millis(500);
/// A lifetime that outlasts the run.
const LONG_LIFETIME: Duration = Duration::from_secs(900);
/// The prefixes of the keys that the fixed-rate clients share. Each yields at most two keys per bucket.
const HOT_KEYS: u64 = 2;
/// Bounds the search for a key, because the bad node may be the first replica of no partition.
const KEY_CANDIDATES_MAX: usize = 32;
/// Additional sessions that start just before the fault, so that it interrupts some writes.
const SESSIONS_AT_FAULT: usize = 36;
/// The puts of the longest session: more than the versions that one key can hold.
const OVERWRITES: i64 = 300;

const FIXED_RATE_ACTIONS: [Action; 22] = [
    Action::plain(Timestamp, Set(1, None)),
    Action::keyed(Timestamp, Set(2, None)),
    Action::plain(Timestamp, Delete),
    Action::keyed(Timestamp, Delete),
    Action::plain(Timestamp, Get),
    Action::plain(Siblings, Set(1, None)),
    Action::keyed(Siblings, Set(2, None)),
    Action::plain(Redis, Set(1, None)),
    Action::keyed(Redis, Set(2, None)),
    Action::plain(Redis, Get),
    Action::plain(Redis, Delete),
    Action::plain(Redis, Increment),
    Action::keyed(Redis, Increment),
    Action::plain(Redis, Expire(LONG_LIFETIME)),
    Action::plain(Redis, SetIfAbsent(3)),
    Action::plain(Linearizable, SetIfAbsent(1)),
    Action::keyed(Linearizable, Set(2, None)),
    Action::plain(Linearizable, Get),
    Action::plain(LinearizableTyped, Increment),
    Action::List,
    Action::Scan,
    Action::Feed,
];

/// A request that awaits its reply.
#[derive(Debug)]
pub(super) struct Pending {
    action: Action,
    key: String,
    host: HostIndex,
    sent: Instant,
    session: Option<usize>,
    /// Whether the node is expected to serve the request.
    must_succeed: bool,
}

/// A sequential client and the history of its key.
#[derive(Debug)]
pub(super) struct Session {
    target: Target,
    key: String,
    has_idempotency_keys: bool,
    remaining: VecDeque<Operation>,
    pause_max: Duration,
    /// The earliest time of the second request.
    continues_at: Instant,
    route: Route,
    /// The context of the previous reply, if that was a get.
    context: Option<String>,
    calls: Vec<Call>,
    /// The node, attempt number and status of each call.
    attempts: Vec<(HostIndex, u64, Status)>,
}

/// Where a session sends its next request.
#[derive(Debug, Clone, Copy)]
enum Route {
    /// To any node that must serve it.
    Random,
    /// To the bad node for the call with this index, and otherwise to a random node.
    BadNodeAt(usize),
    /// To this node of the healed cluster.
    Healed(HostIndex),
}

impl Run<'_> {
    pub(super) fn schedule_load(&mut self) {
        let (interval, began) = (self.scenario.interval, self.window.began);
        let reads_ranges = self.scenario.reads_ranges && self.scenario.format >= RANGES_FROM;
        let ranges =
            reads_ranges.then_some([Order::Ascending, Order::Descending].map(Action::Range));
        for action in FIXED_RATE_ACTIONS.into_iter().chain(ranges.into_iter().flatten()) {
            let offset = self.random.duration(Duration::ZERO, interval);
            self.tasks.push(LOAD_BEGINS + offset, Task::SendAtFixedRate(action));
        }
        let mut start = LOAD_BEGINS;
        while start < self.load_ends() {
            self.draw_session(start);
            start = start + if start < self.window.ended { interval / 5 } else { interval };
        }
        for _ in 0..SESSIONS_AT_FAULT {
            let write_time = 4 * self.cluster.options.network.delay_max;
            let lead_max = *self.random.pick(&[write_time, write_time, 5 * PAUSE_MIN]);
            let lead = self.random.duration(Duration::ZERO, lead_max);
            self.draw_session(began - lead);
        }
        if self.random.chance(200) {
            let puts = (0..OVERWRITES).map(|value| Set(value, None));
            let session = self.add_session(began, Timestamp, puts.chain([Delete, Get]).collect());
            (session.has_idempotency_keys, session.pause_max) = (true, PAUSE_MIN);
        }
    }

    /// Sessions are short, because each write can hide the loss of the previous write.
    fn draw_session(&mut self, start: Instant) {
        let (first, second) = (Set(100, None), Set(200, None));
        match self.random.below(11) {
            // The context of the get makes the bad node the preferred coordinator of the put.
            0..3 => {
                let last = *self.random.pick(&[Delete, second]);
                let route =
                    if start < self.window.began { Route::BadNodeAt(0) } else { Route::Random };
                let session =
                    self.add_session(start - 5 * PAUSE_MIN, Timestamp, vec![Get, first, last, Get]);
                (session.route, session.continues_at) = (route, start);
            }
            // A `SET` that runs on two coordinators must keep the expiry.
            3..5 => {
                let route = *self.random.pick(&[Route::BadNodeAt(0), Route::Random]);
                let operations = vec![first, Expire(LONG_LIFETIME), TimeToLive];
                self.add_session(start, Redis, operations).route = route;
            }
            // A slow replica still has the first value when the third command arrives.
            5..8 => {
                let last = *self.random.pick(&[Delete, Increment, Expire(LONG_LIFETIME)]);
                let serves = self.scenario.must_serve(self.scenario.bad);
                let route = if serves { Route::BadNodeAt(2) } else { Route::Random };
                self.add_session(start, Redis, vec![first, second, last, Get]).route = route;
            }
            _ => {
                let target =
                    *self.random.pick(&[Timestamp, Redis, Redis, Linearizable, LinearizableTyped]);
                let length = *self.random.pick(&[3, 5, 10]);
                let operations =
                    (1..=length).map(|step| self.draw_operation(target, step)).collect();
                self.add_session(start, target, operations);
            }
        }
    }

    /// Each step has its own value and long lifetime, so a reply identifies the write that it reflects.
    fn draw_operation(&mut self, target: Target, step: u32) -> Operation {
        let value = 100 * i64::from(step);
        let short = Duration::from_millis(self.random.magnitude(50, 3_000));
        let lifetime = *self.random.pick(&[short, LONG_LIFETIME * step]);
        let mut choices = vec![Get, Set(value, None), Set(value, Some(lifetime)), Delete];
        if target != Timestamp {
            choices.push(SetIfAbsent(value));
        }
        if target.bucket().is_typed() {
            choices.extend([Set(value, None), Increment, Increment, Expire(lifetime), TimeToLive]);
        }
        *self.random.pick(&choices)
    }

    fn add_session(
        &mut self,
        start: Instant,
        target: Target,
        operations: Vec<Operation>,
    ) -> &mut Session {
        let index = self.sessions.len();
        self.tasks.push(start, Task::ContinueSession(index));
        let key = self.draw_key(target, &format!("session{index}"));
        self.sessions.push(Session {
            target,
            key,
            has_idempotency_keys: self.random.chance(if target == Timestamp { 700 } else { 200 }),
            remaining: operations.into(),
            pause_max: PAUSE_MIN * *self.random.pick(&[2, 2, 10, 60]),
            continues_at: start,
            route: Route::Random,
            context: None,
            calls: Vec::new(),
            attempts: Vec::new(),
        });
        &mut self.sessions[index]
    }

    /// Draws a key with this prefix. Most keys have the bad node as their first replica.
    fn draw_key(&mut self, target: Target, prefix: &str) -> String {
        let (bad, accepts_any) =
            (self.cluster.hosts[self.scenario.bad].id, self.random.chance(400));
        let is_suitable = |key: &String| {
            let position = Position::of_object(&target.object(key));
            accepts_any
                || self.cluster.config.layout.replicas_of(position).1.iter().next() == Some(bad)
        };
        let mut keys = (0..KEY_CANDIDATES_MAX).map(|suffix| format!("{prefix}-{suffix}"));
        keys.find(is_suitable).unwrap_or_else(|| prefix.to_owned())
    }

    pub(super) fn send_at_fixed_rate(&mut self, action: Action) {
        if self.cluster.now >= self.load_ends() {
            return;
        }
        self.schedule(self.scenario.interval, Task::SendAtFixedRate(action));
        let key = match action {
            // Puts without a context would fill a hot key with siblings.
            Action::Object { target, .. } if target == Siblings || self.random.chance(300) => {
                let prefix = format!("new{}", self.cluster.attempts.len());
                self.draw_key(target, &prefix)
            }
            Action::Object { target, .. } => {
                let prefix = format!("hot{}", self.random.below(HOT_KEYS));
                self.draw_key(target, &prefix)
            }
            Action::List | Action::Range(_) | Action::Scan | Action::Feed => "*".to_owned(),
        };
        let cursor = if action == Action::Feed { self.cursor.clone() } else { None };
        self.send(action, key, cursor, Route::Random, None);
    }

    pub(super) fn continue_session(&mut self, index: usize) {
        let is_over = self.cluster.now >= self.load_ends();
        let session = &mut self.sessions[index];
        let Some(operation) = session.remaining.pop_front() else { return };
        let unknown = session.calls.iter().filter(|call| call.is_unknown_write()).count();
        if operation.is_write() && (is_over || unknown == UNKNOWN_WRITES_MAX) {
            return;
        }
        let Session { target, has_idempotency_keys: has_idempotency_key, route, .. } = *session;
        let is_other_call = matches!(route, Route::BadNodeAt(call) if call != session.calls.len());
        let route = if is_other_call { Route::Random } else { route };
        // In a linearizable bucket, a context would make the write conditional.
        let context = session.context.take().filter(|_| target == Timestamp);
        let action = Action::Object { target, operation, has_idempotency_key };
        let key = session.key.clone();
        self.send(action, key, context, route, Some(index));
    }

    fn send(
        &mut self,
        action: Action,
        key: String,
        token: Option<String>,
        route: Route,
        session: Option<usize>,
    ) {
        let scenario = self.scenario;
        let (host, must_succeed) = match route {
            Route::Random => {
                let hosts = self.cluster.host_indices().filter(|host| scenario.must_serve(*host));
                (*self.random.pick(&hosts.collect::<Vec<_>>()), true)
            }
            Route::BadNodeAt(_) => (scenario.bad, scenario.must_serve(scenario.bad)),
            Route::Healed(host) => (host, true),
        };
        let request = action.request(&key, token, &mut self.random);
        let (attempt, sent) = (self.cluster.send_request(host, request), self.cluster.now);
        self.cluster.trace.line(sent, || format!("attempt {attempt} at {host}: {key} {action:?}"));
        self.pending.insert(attempt, Pending { action, key, host, sent, session, must_succeed });
        self.schedule(CLIENT_TIMEOUT, Task::TimeOut(attempt));
    }

    /// Ends a request with its answer, or with `None` at its timeout, whichever comes first.
    pub(super) fn conclude(&mut self, attempt: u64, answer: Option<Answer>) {
        let Some(pending) = self.pending.remove(&attempt) else { return };
        let Pending { action, host, sent, .. } = pending;
        let (ended, label) = (self.cluster.now, action.label());
        let latency = ended.saturating_since(sent);
        let describe = || {
            let (sent, key) = (seconds(sent), &pending.key);
            let answer = answer.as_ref().map_or("no reply".to_owned(), |it| format!("{it:?}"));
            format!("{sent} {host} {label} {key}, attempt {attempt}, took {latency:.0?}: {answer}")
        };
        self.cluster.trace.line(ended, || format!("ENDS {}", describe()));
        let (mut context, mut is_degraded) = (None, false);
        let output = match &answer {
            None | Some(Answer::Broken) => Output::Unknown,
            Some(Answer::Refused) => Output::Failed,
            Some(Answer::Reply(reply)) => {
                is_degraded = matches!(reply, Reply::Extended { extras, .. } if extras.quorum == QuorumMet::Degraded);
                if let Reply::Changes(page) = reply.plain() {
                    self.cursor = Some(page.cursor.clone());
                } else if let Reply::Object(object) = reply.plain() {
                    context = Some(object.context.clone());
                }
                action.output(reply.plain()).unwrap_or_else(|| {
                    self.report.add(Check::Anomaly, format!("unexpected reply: {}", describe()));
                    Output::Unknown
                })
            }
        };
        let status = status_of(output, is_degraded);
        if pending.must_succeed {
            let sample =
                Sample { sent, latency, status, is_unrepeatable: action.is_unrepeatable() };
            if let Err(miss) = self.window.check(&sample) {
                let phase = self.window.phase(sent);
                self.report.add(Check::Availability, format!("{phase:?}, {miss}: {}", describe()));
            }
            self.report.tallies.entry(label).or_default().record(&self.window, &sample);
        }
        if let (Some(index), Action::Object { operation, .. }) = (pending.session, action) {
            // A partitioned node may acknowledge a write that the other nodes receive only later.
            let output = if status == Status::Degraded && !pending.must_succeed {
                Output::Unknown
            } else {
                output
            };
            let session = &mut self.sessions[index];
            session.calls.push(Call { operation, output, sent, ended });
            session.attempts.push((host, attempt, status));
            session.context = context;
            let pause = self.random.duration(PAUSE_MIN, session.pause_max);
            self.tasks.push(session.continues_at.max(ended + pause), Task::ContinueSession(index));
        }
    }

    /// Reads the value of every session's key through one node, and the expiry of typed values.
    pub(super) fn read_session_keys(&mut self, host: HostIndex) {
        for (index, session) in self.sessions.iter_mut().enumerate() {
            let expiry = session.target.bucket().is_typed().then_some(TimeToLive);
            session.remaining = [Get].into_iter().chain(expiry).collect();
            (session.route, session.pause_max) = (Route::Healed(host), PAUSE_MIN);
            self.tasks.push(self.cluster.now, Task::ContinueSession(index));
        }
        self.run_tasks();
    }

    pub(super) fn check_sessions(&mut self, repaired_at: Instant) {
        for session in &self.sessions {
            let (bucket, key) = (session.target.bucket(), &session.key);
            let rules = Rules {
                consistent_from: if bucket.is_linearizable() { Instant::ZERO } else { repaired_at },
                delete_may_lose_count: !bucket.is_linearizable()
                    && self.scenario.fault != Fault::None,
                expiry_tolerance: EXPIRY_TOLERANCE,
            };
            match sequential::check(&session.calls, &rules) {
                Ok(compared) => self.report.compared += compared,
                Err(violation) => {
                    let keys =
                        if session.has_idempotency_keys { " with idempotency keys" } else { "" };
                    let text = format!("{bucket}/{key}{keys}: {violation}{}", session.history());
                    self.report.add(Check::Sequential, text);
                }
            }
        }
    }
}

impl Session {
    fn history(&self) -> String {
        let mut text = String::new();
        for (index, (call, (host, attempt, status))) in
            self.calls.iter().zip(&self.attempts).enumerate()
        {
            let Call { operation, output, sent, ended } = *call;
            let (sent, ended) = (seconds(sent), seconds(ended));
            text += &format!("\n  {index:>3} {sent}..{ended} {host} attempt {attempt}: ");
            text += &format!("{operation:?} -> {output:?} ({status:?})");
        }
        text
    }
}

fn status_of(output: Output, is_degraded: bool) -> Status {
    match output {
        Output::Failed => Status::Failed,
        Output::Unknown => Status::Unknown,
        Output::Done | Output::Flag(_) | Output::Value(_) | Output::TimeToLive(_) => {
            if is_degraded { Status::Degraded } else { Status::Succeeded }
        }
    }
}

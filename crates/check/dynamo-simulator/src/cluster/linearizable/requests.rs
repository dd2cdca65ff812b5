//! What clients ask of linearizable keys, as a request for a node and as a call for the checker.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::linearizability::{Action, Call, Condition, Life};
use dynamo_checker::random::Stream;
use dynamo_datatypes::{Command, Comparison, Presence};
use dynamo_messages::{Mutation, Options, Precondition, Request, RequestExtras, Update};
use dynamo_types::{Expiry, Instant, ObjectName, RequestId};
use dynamo_versioning::{Content, Dot};

use crate::options::narrow;
use crate::requests::text;
use crate::toy_scripts;

/// Tells these request ids from all others. The rest of an id is the number of the attempt.
const REQUEST_PREFIX: u128 = 0x11 << 120;
/// How early a value may expire under right clocks: each of two homes may misread them by half a second.
const LIFETIME_ERROR_MAX: Duration = Duration::from_millis(1_100);

/// What the clients use a key for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    Object,
    String,
    Counter,
}

/// What a client has last learned of a key. Each part may be outdated.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) version: Option<Dot>,
    pub(super) value: u64,
    /// A context, and the version that it stands for.
    pub(super) context: Option<(String, Option<Dot>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    Put(Option<Duration>),
    Delete,
    Renew(Duration),
    Increment,
}

/// The ways in which a request can state its condition.
#[derive(Debug, Clone)]
pub(super) enum Guard {
    None,
    Extra(Precondition),
    Context(String, Option<Dot>),
    /// `SET NX` or `SET XX`.
    Presence(Presence),
    /// The comparison with which a script releases or extends a lock.
    Equals(u64),
}

#[derive(Debug)]
pub(super) struct Ask {
    pub(super) verb: Verb,
    pub(super) guard: Guard,
    pub(super) timeout_ms: Option<u32>,
}

pub(super) fn request_id(attempt: u64) -> RequestId {
    RequestId(REQUEST_PREFIX | u128::from(attempt))
}

/// The condition that a key is as a client has seen it.
pub(super) fn unchanged(version: Option<Dot>) -> Precondition {
    version.map_or(Precondition::Absent, Precondition::Version)
}

/// Whether an attempt at a typed value wraps its commands in a script.
pub(super) fn is_scripted(attempt: u64) -> bool {
    attempt.is_multiple_of(3)
}

impl Ask {
    pub(super) fn draw(random: &mut Stream, sort: Sort, known: &Known) -> Self {
        let lifetime = Duration::from_millis(random.magnitude(50, 5_000));
        let verb = match (sort, random.below(20)) {
            (_, 0..6) => Verb::Get,
            (Sort::Counter, 6) | (Sort::Object | Sort::String, 6..9) => Verb::Delete,
            (Sort::Counter, _) => Verb::Increment,
            (_, 9..11) => Verb::Renew(lifetime),
            _ => Verb::Put(random.chance(400).then_some(lifetime)),
        };
        let guard = match (sort, verb, random.below(10)) {
            (_, Verb::Get, _) | (.., 0..2) => Guard::None,
            (.., 2..4) => Guard::Extra(unchanged(known.version)),
            (.., 4) => Guard::Extra(Precondition::Present),
            (Sort::Object, Verb::Put(_), 5..7) => Guard::Extra(Precondition::Absent),
            (Sort::Object, Verb::Put(_) | Verb::Delete, _) => {
                known.context.clone().map_or(Guard::None, |(text, of)| Guard::Context(text, of))
            }
            (Sort::String, Verb::Put(_), 5..8) => Guard::Presence(Presence::Absent),
            (Sort::String, Verb::Put(_), 8) => Guard::Presence(Presence::Present),
            (Sort::String, ..) => Guard::Equals(known.value),
            _ => Guard::None,
        };
        let timeout_ms = narrow(random.magnitude(20, 4_000));
        Self { verb, guard, timeout_ms: random.chance(200).then_some(timeout_ms) }
    }

    /// A put writes the number of its attempt.
    pub(super) fn request(&self, name: ObjectName, attempt: u64) -> Request {
        let options = Options { timeout_ms: self.timeout_ms, ..Options::default() };
        let (id, bytes) = (request_id(attempt), Bytes::from(attempt.to_string()));
        let mut extras = RequestExtras::default();
        let mut contexts = Vec::new();
        match &self.guard {
            Guard::Extra(condition) => extras.condition = Some(*condition),
            Guard::Context(text, _) => contexts.push(text.clone()),
            Guard::None | Guard::Presence(_) | Guard::Equals(_) => {}
        }
        if name.bucket.is_typed() {
            let mut commands = self.commands(bytes);
            if is_scripted(attempt) {
                commands = vec![toy_scripts::script(&commands)];
            }
            let mut update = Update::new(name, commands, id);
            update.options = options;
            return Request::Update(update).with(extras);
        }
        let mutate = |name, content| {
            Request::Mutate(Mutation { contexts, options, ..Mutation::new(name, content, id) })
        };
        let request = match self.verb {
            Verb::Get => Request::Get { name, options },
            Verb::Put(lifetime) => {
                extras.expiry = lifetime.map(Expiry::After);
                mutate(name, text(bytes))
            }
            Verb::Delete => mutate(name, Content::Tombstone),
            Verb::Renew(time) => Request::Renew { name, expiry: Expiry::After(time), options },
            Verb::Increment => unreachable!("counters are typed"),
        };
        request.with(extras)
    }

    fn commands(&self, value: Bytes) -> Vec<Command> {
        let only_if =
            if let Guard::Presence(presence) = self.guard { Some(presence) } else { None };
        let command = match self.verb {
            Verb::Get => Command::Get,
            Verb::Put(lifetime) => {
                let expiry = Some(lifetime.map_or(Expiry::Never, Expiry::After));
                Command::Set { value, expiry, only_if, returns_old: false }
            }
            Verb::Delete => Command::Delete,
            Verb::Renew(time) => Command::Expire {
                expiry: Expiry::After(time),
                only_if: None,
                comparison: Some(Comparison::Greater),
            },
            Verb::Increment => Command::Increment { by: 1 },
        };
        let Guard::Equals(value) = self.guard else { return vec![command] };
        let condition = dynamo_datatypes::Condition::Equals(value.to_string().into());
        vec![Command::If { condition, commands: 1 }, command]
    }

    pub(super) fn call(&self, attempt: u64, now: Instant, clocks_are_right: bool) -> Call {
        let life = |time: Duration| match time.checked_sub(LIFETIME_ERROR_MAX) {
            Some(least) if clocks_are_right => Life::AtLeastUntil(now + least),
            _ => Life::UNCERTAIN,
        };
        let action = match self.verb {
            Verb::Get => Action::Read,
            Verb::Put(lifetime) => Action::Put(attempt, lifetime.map_or(Life::Endless, life)),
            Verb::Delete => Action::Delete,
            Verb::Renew(time) => Action::Renew(life(time)),
            Verb::Increment => Action::Increment,
        };
        let condition = match self.guard {
            Guard::None => Condition::Always,
            Guard::Extra(Precondition::Absent)
            | Guard::Context(_, None)
            | Guard::Presence(Presence::Absent) => Condition::Absent,
            Guard::Extra(Precondition::Present) | Guard::Presence(Presence::Present) => {
                Condition::Present
            }
            Guard::Extra(Precondition::Version(dot)) | Guard::Context(_, Some(dot)) => {
                Condition::Version(dot.counter)
            }
            Guard::Extra(other) => unreachable!("no client draws {other:?}"),
            Guard::Equals(value) => Condition::Value(value),
        };
        Call::new(u32::try_from(attempt).expect("a run has few attempts"), now, action, condition)
    }
}

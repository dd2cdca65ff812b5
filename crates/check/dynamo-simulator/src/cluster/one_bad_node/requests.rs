//! Builds requests as the HTTP and Redis listeners do, and interprets their replies.

use crate::requests::{object, text};
use bytes::Bytes;
use dynamo_checker::random::Stream;
use dynamo_checker::sequential::{Operation, Output};
use dynamo_datatypes::{Command, CommandError, Outcome, Presence};
use dynamo_messages::feed::FeedRequest;
use dynamo_messages::range::{KeyRange, Order, RangeRequest};
use dynamo_messages::{
    Failure, Mutation, Options, Precondition, Reply, Request, RequestExtras, Update,
};
use dynamo_types::{Bucket, Expiry, Key, ObjectName, RequestId};
use dynamo_versioning::Content;

/// The number of keys in the bucket that is listed.
const FIXED_KEYS: usize = 8;
/// The limit of a range read, which is below the number of keys.
const RANGE_KEYS: u32 = 5;

/// The keys of the bucket that is listed, in ascending order.
pub(super) fn fixed_keys() -> impl Iterator<Item = String> {
    (0..FIXED_KEYS).map(|number| format!("fixed{number}"))
}

/// A bucket of the run. All except the timestamp bucket have their default settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Timestamp,
    Siblings,
    Listed,
    Redis,
    Linearizable,
    LinearizableTyped,
}

impl Target {
    pub(super) fn bucket(self) -> Bucket {
        let name = match self {
            Self::Timestamp => "sessions",
            Self::Siblings => "carts",
            Self::Listed => "listed",
            Self::Redis => return Bucket::redis(0),
            Self::Linearizable => ":names",
            Self::LinearizableTyped => "@:counters",
        };
        Bucket::parse(name).expect("the name is valid")
    }

    pub(super) fn object(self, key: &str) -> ObjectName {
        object(self.bucket(), key.to_owned())
    }
}

/// A request without its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Object {
        target: Target,
        operation: Operation,
        has_idempotency_key: bool,
    },
    List,
    Range(Order),
    /// The listing behind `KEYS` and `SCAN`.
    Scan,
    Feed,
}

impl Action {
    pub(super) const fn plain(target: Target, operation: Operation) -> Self {
        Self::Object { target, operation, has_idempotency_key: false }
    }

    /// An HTTP request with `Idempotency-Key` and without `Dynamo-Attempt`.
    pub(super) const fn keyed(target: Target, operation: Operation) -> Self {
        Self::Object { target, operation, has_idempotency_key: true }
    }

    /// The request type in reports.
    pub(super) fn label(self) -> String {
        let (target, operation, is_keyed) = match self {
            Self::Object { target, operation, has_idempotency_key } => {
                (target, operation, has_idempotency_key)
            }
            Self::List => return "list".to_owned(),
            Self::Range(_) => return "range".to_owned(),
            Self::Scan => return "SCAN".to_owned(),
            Self::Feed => return "feed".to_owned(),
        };
        let (method, command) = match operation {
            Operation::Get | Operation::TimeToLive => ("get", "GET/TTL"),
            Operation::Set(..) => ("put", "SET"),
            Operation::SetIfAbsent(_) => ("claim", "SETNX"),
            Operation::Delete => ("delete", "DEL"),
            Operation::Increment => ("increment", "INCR"),
            Operation::Expire(_) => ("renew", "EXPIRE"),
        };
        let suffix = if is_keyed && operation.is_write() { "+key" } else { "" };
        match target {
            Target::Timestamp => format!("{method}{suffix}"),
            Target::Siblings | Target::Listed => format!("sib-{method}{suffix}"),
            Target::Redis => format!("{command}{suffix}"),
            Target::Linearizable | Target::LinearizableTyped => {
                format!("lin-{}{suffix}", if operation.is_write() { "write" } else { "get" })
            }
        }
    }

    pub(super) fn is_unrepeatable(self) -> bool {
        let Self::Object { target, operation, .. } = self else { return false };
        let overwrites = matches!(operation, Operation::Set(..) | Operation::Delete);
        operation.is_write() && (!overwrites || target.bucket().is_linearizable())
    }

    /// `token` is the context of a write, or the cursor of the change feed.
    pub(super) fn request(self, key: &str, token: Option<String>, random: &mut Stream) -> Request {
        let (options, limit) = (Options::default(), 100);
        match self {
            Self::List => {
                let bucket = Target::Listed.bucket();
                Request::List { bucket, after: None, prefix: Bytes::new(), limit, options }
            }
            Self::Range(order) => {
                let (bucket, range) = (Target::Listed.bucket(), KeyRange::new(order));
                Request::ListRange(RangeRequest::new(bucket, range, RANGE_KEYS))
            }
            Self::Scan => {
                let bucket = Target::Redis.bucket();
                Request::ListFrom { bucket, after: None, prefix: Bytes::new(), limit: 10, options }
            }
            Self::Feed => Request::Changes(FeedRequest::new(Target::Timestamp.bucket(), token)),
            Self::Object { target, operation, has_idempotency_key } => {
                let name = target.object(key);
                let id = RequestId((u128::from(random.bits()) << 64) | u128::from(random.bits()));
                // The HTTP listener cannot rule out an earlier attempt with the same idempotency key.
                let retry = has_idempotency_key && operation.is_write();
                if name.bucket.is_typed() {
                    let mut update = Update::new(name, vec![command(operation)], id);
                    (update.retry, update.atomic) = (retry, retry);
                    Request::Update(update)
                } else if operation.is_write() {
                    let (content, extras) = content(operation);
                    let mut mutation = Mutation::new(name, content, id);
                    (mutation.retry, mutation.contexts) = (retry, Vec::from_iter(token));
                    Request::Mutate(mutation).with(extras)
                } else {
                    Request::Get { name, options }
                }
            }
        }
    }

    /// What a reply without extras tells the client; `None` if no correct node sends that reply.
    pub(super) fn output(self, reply: &Reply) -> Option<Output> {
        match (self, reply) {
            (_, Reply::Failed(Failure::OutcomeUnknown { .. })) => Some(Output::Unknown),
            (_, Reply::Failed(_) | Reply::ChangesRefused { .. } | Reply::RangeRefused { .. }) => {
                Some(Output::Failed)
            }
            (Self::List, Reply::Page(page)) => {
                (page.more || page.keys.len() == FIXED_KEYS).then_some(Output::Done)
            }
            (Self::Range(order), Reply::Range(page)) => {
                let mut all: Vec<Key> =
                    fixed_keys().map(|key| Target::Listed.object(&key).key).collect();
                all.sort_by(|a, b| order.compare(a, b));
                (page.keys == all[..RANGE_KEYS as usize]).then_some(Output::Done)
            }
            (Self::List, Reply::EmptyPage { .. })
            | (Self::Scan, Reply::Listed { .. })
            | (Self::Feed, Reply::Changes(_)) => Some(Output::Done),
            (Self::Object { operation, .. }, reply) => object_output(operation, reply),
            (Self::List | Self::Range(_) | Self::Scan | Self::Feed, _) => None,
        }
    }
}

fn command(operation: Operation) -> Command {
    let set = |value: i64, expiry, only_if| Command::Set {
        value: value.to_string().into(),
        expiry: Some(expiry),
        only_if,
        returns_old: false,
    };
    match operation {
        Operation::Get => Command::Get,
        Operation::TimeToLive => Command::Describe,
        Operation::Set(value, lifetime) => {
            set(value, lifetime.map_or(Expiry::Never, Expiry::After), None)
        }
        Operation::SetIfAbsent(value) => set(value, Expiry::Never, Some(Presence::Absent)),
        Operation::Delete => Command::Delete,
        Operation::Increment => Command::Increment { by: 1 },
        Operation::Expire(lifetime) => Command::expire(Expiry::After(lifetime)),
    }
}

fn content(operation: Operation) -> (Content, RequestExtras) {
    let mut extras = RequestExtras::default();
    let value = match operation {
        Operation::Set(value, lifetime) => {
            extras.expiry = lifetime.map(Expiry::After);
            value
        }
        Operation::SetIfAbsent(value) => {
            extras.condition = Some(Precondition::Absent);
            value
        }
        Operation::Delete => return (Content::Tombstone, extras),
        Operation::Get | Operation::TimeToLive | Operation::Increment | Operation::Expire(_) => {
            unreachable!("{operation:?} is not a write to an untyped bucket")
        }
    };
    (text(value.to_string()), extras)
}

fn object_output(operation: Operation, reply: &Reply) -> Option<Output> {
    let value =
        |bytes: &Bytes| Some(Output::Value(Some(str::from_utf8(bytes).ok()?.parse().ok()?)));
    let is_claim = matches!(operation, Operation::SetIfAbsent(_));
    Some(match reply {
        Reply::Stored { .. } if is_claim => Output::Flag(true),
        Reply::ConditionFailed { .. } if is_claim => Output::Flag(false),
        Reply::Stored { .. } => Output::Done,
        Reply::Object(object) => match &object.siblings[..] {
            [] => Output::Value(None),
            [only] => value(&only.value)?,
            _ => return None,
        },
        Reply::Updated(updated) => match &updated.outcomes[..] {
            [Outcome::Flag(true)] if matches!(operation, Operation::Set(..)) => Output::Done,
            [Outcome::Flag(flag)] => Output::Flag(*flag),
            [Outcome::Integer(number)] => Output::Value(Some(*number)),
            [Outcome::Value(Some(bytes))] => value(bytes)?,
            [Outcome::Value(None) | Outcome::Summary(None)] => Output::Value(None),
            [Outcome::Summary(Some(summary))] => Output::TimeToLive(summary.expires_in),
            [Outcome::Failed(CommandError::ResultLost)] => Output::Unknown,
            [Outcome::Failed(_)] => Output::Failed,
            _ => return None,
        },
        _ => return None,
    })
}

//! What a client asks of a key, and how the request ends, in the same terms for all protocols.
//!
//! Values are integers, so that a history can show them and any value can be incremented.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_types::{Bucket, ObjectName, PartitionCount, PartitionId, Position};
use dynamo_versioning::Dot;

use crate::cluster::PARTITIONS;

/// How a client reaches a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http,
    Native,
    Redis,
}

/// What a key holds. An element is its own value in a hash, and its own score in a sorted set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// An object of a plain or linearizable bucket. All other kinds are typed values.
    Object,
    String,
    Counter,
    Set,
    Hash,
    SortedSet,
    /// A counter in a field of a hash.
    FieldCounter,
}

impl Kind {
    pub(crate) fn counts(self) -> bool {
        matches!(self, Self::Counter | Self::FieldCounter)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) name: ObjectName,
    pub(crate) kind: Kind,
    /// The Redis database of a typed value.
    pub(crate) database: u32,
}

impl Key {
    pub(crate) fn object(bucket: &str, key: impl ToString) -> Self {
        Self { name: object(bucket, key), kind: Kind::Object, database: 0 }
    }

    pub(crate) fn typed(database: u32, kind: Kind, key: impl ToString) -> Self {
        let bucket = Bucket::of_redis_database(database).expect("scenarios use valid databases");
        Self { kind, database, ..Self::object(bucket.as_str(), key) }
    }

    /// For each partition of a scenario's cluster, its first object among `prefix-0`, `prefix-1` and so on.
    pub(crate) fn of_each_partition(bucket: &str, prefix: &str) -> BTreeMap<PartitionId, Self> {
        let count = PartitionCount::new(PARTITIONS).expect("a power of two");
        let key_in = |partition| {
            let mut keys = (0..u32::MAX).map(|it| Self::object(bucket, format!("{prefix}-{it}")));
            let found =
                keys.find(|key| count.partition_of(Position::of_object(&key.name)) == partition);
            (partition, found.expect("every partition has keys"))
        };
        count.partitions().map(key_in).collect()
    }
}

/// The name of an object. Panics unless the bucket's name is valid, and the key is short.
pub fn object(bucket: &str, key: impl ToString) -> ObjectName {
    let bucket = Bucket::parse(bucket.to_owned()).expect("runs use valid bucket names");
    let key = dynamo_types::Key::new(key.to_string()).expect("runs use short keys");
    ObjectName { bucket, key }
}

/// A request for one key. Objects take only gets, puts and deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Reads the value, the siblings, or all elements.
    Get,
    /// Writes a value, or adds an element to a collection.
    Put(i64),
    /// A conditional put. Over Redis it is `SETNX`.
    PutIf(i64, Precondition),
    /// `SET NX`, with an optional lease.
    Claim(i64, Option<Duration>),
    /// Deletes the key.
    Delete,
    /// A conditional delete. Over Redis it is `DEL`, which reports whether the key was present.
    DeleteIf(Precondition),
    /// Removes an element. For a string, a script deletes the key if it has this value.
    Remove(i64),
    /// Reads and deletes the key in one transaction, so the reply shows what the delete removes.
    Take,
    /// Adds to a counter, and returns the sum.
    Increment(i64),
    /// Sets the remaining lifetime.
    Expire(Duration),
    /// Reads the remaining lifetime.
    TimeToLive,
}

impl Operation {
    /// The value or element that the operation writes.
    pub(crate) fn value(self) -> Option<i64> {
        let (Self::Put(value) | Self::PutIf(value, _) | Self::Claim(value, _)) = self else {
            return None;
        };
        Some(value)
    }

    pub(crate) fn is_write(self) -> bool {
        !matches!(self, Self::Get | Self::TimeToLive)
    }
}

/// What a write demands of its key, in `If-None-Match` or `If-Match`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The key has exactly this version.
    Version(Dot),
}

/// What a node has answered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reply {
    /// False if a condition failed, or if a Redis command reports that it found nothing to change.
    pub is_applied: bool,
    /// The values or elements that the reply shows.
    pub values: Vec<i64>,
    /// The result of [`Operation::TimeToLive`]; none if the key never expires.
    pub lifetime: Option<Duration>,
    /// The version in the `ETag` of a linearizable object.
    pub version: Option<Dot>,
    /// The context of a get of a plain object.
    pub context: Option<String>,
    /// How many copies a write to a plain object has made.
    pub copies: Option<u8>,
    /// Whether the node answered with less than its quorum.
    pub is_degraded: bool,
}

impl Reply {
    pub(crate) fn applied(is_applied: bool) -> Self {
        Self { is_applied, ..Self::default() }
    }

    pub(crate) fn showing(values: impl Into<Vec<i64>>) -> Self {
        Self { values: values.into(), ..Self::applied(true) }
    }

    /// Parses the values of a reply.
    pub(crate) fn parse(values: impl IntoIterator<Item: AsRef<[u8]>>) -> Outcome {
        let numbers = values.into_iter().map(|value| {
            let text = String::from_utf8_lossy(value.as_ref());
            text.parse().map_err(|_| Failure::Odd(format!("no client wrote the value {text:?}")))
        });
        numbers.collect::<Result<Vec<_>, _>>().map(Self::showing)
    }
}

/// How a request has ended.
pub type Outcome = Result<Reply, Failure>;

/// The problems that promise that nothing was applied: docs/use/redis.md.
const REFUSALS: [&str; 4] = ["not-enough-replicas", "overloaded", "not-ready", "stopping"];
/// The refusal of a request that no node has received.
const NO_CONNECTION: &str = "no connection";

/// Why a call has no answer. Only a refusal rules out that the request was applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// There was no connection, or the node promises that nothing was applied.
    #[error("{0}")]
    Refused(String),
    /// The node says that it does not know the outcome.
    #[error("{0}")]
    Unknown(String),
    /// The connection broke, or the node stayed silent.
    #[error("{0}")]
    Lost(String),
    /// The manual does not allow this answer.
    #[error("unexpected answer: {0}")]
    Odd(String),
}

impl Failure {
    pub(crate) fn no_connection() -> Self {
        Self::Refused(NO_CONNECTION.to_owned())
    }

    pub(crate) fn odd(answer: impl fmt::Debug) -> Self {
        Self::Odd(format!("{answer:?}"))
    }

    /// Classifies an error whose text begins with the name of its problem.
    pub(crate) fn of_problem(text: String) -> Self {
        if REFUSALS.iter().any(|refusal| text.starts_with(refusal)) {
            Self::Refused(text)
        } else if text.starts_with("outcome-unknown") {
            Self::Unknown(text)
        } else {
            Self::Odd(text)
        }
    }
}

/// One request, and its outcome.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) operation: Operation,
    pub(crate) protocol: Protocol,
    pub(crate) node: HostIndex,
    /// Times since the beginning of the run.
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    pub(crate) outcome: Outcome,
}

impl Call {
    pub(crate) fn reply(&self) -> Option<&Reply> {
        self.outcome.as_ref().ok()
    }

    pub(crate) fn is_acknowledged(&self) -> bool {
        self.outcome.is_ok()
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.outcome, Err(Failure::Refused(_)))
    }

    /// Whether the request may or may not have been applied.
    pub(crate) fn is_doubtful(&self) -> bool {
        !self.is_acknowledged() && !self.is_refused()
    }

    pub(crate) fn is_odd(&self) -> bool {
        matches!(self.outcome, Err(Failure::Odd(_)))
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, protocol, node, began, ended, outcome } = self;
        let [began, ended] = [began, ended].map(Duration::as_secs_f64);
        write!(f, "{began:>8.3} to {ended:>8.3} s, {protocol:?} at {node}: {operation:?}: ")?;
        let reply = match outcome {
            Ok(reply) => reply,
            Err(failure) => return write!(f, "{failure:?}"),
        };
        write!(f, "{} {:?}", if reply.is_applied { "done" } else { "not applied" }, reply.values)?;
        reply.lifetime.map_or(Ok(()), |lifetime| write!(f, ", {lifetime:?} to live"))?;
        reply.version.map_or(Ok(()), |dot| write!(f, ", version {}", dot.counter))?;
        reply.copies.map_or(Ok(()), |copies| write!(f, ", {copies} copies"))
    }
}

/// The parts of hand-made histories.
#[cfg(test)]
pub(crate) mod examples {
    use super::*;

    pub(crate) type Step = (Operation, Outcome);

    pub(crate) const REFUSED: Outcome = Err(Failure::Refused(String::new()));
    pub(crate) const UNKNOWN: Outcome = Err(Failure::Unknown(String::new()));
    pub(crate) const LOST: Outcome = Err(Failure::Lost(String::new()));

    pub(crate) fn applied(is_applied: bool) -> Outcome {
        Ok(Reply::applied(is_applied))
    }

    pub(crate) fn read(values: &[i64]) -> Step {
        (Operation::Get, Ok(Reply::showing(values)))
    }

    /// Calls that begin one second apart, take 10 ms, and go to nodes 0, 1, 2 and so on.
    pub(crate) fn calls(protocol: Protocol, steps: &[Step]) -> Vec<Call> {
        let call = |(number, (operation, outcome)): (u8, Step)| {
            let began = Duration::from_secs(number.into());
            let ended = began + Duration::from_millis(10);
            Call { operation, protocol, node: HostIndex(number), began, ended, outcome }
        };
        (0..).zip(steps.iter().cloned()).map(call).collect()
    }
}

//! Linearizable buckets (protocol rule 12).
//!
//! The clusters have one partition. Its replicas are a, b and c in the ring's order, so a is the home.
//! Cutting a from b makes b a second home, and c then votes for both.
//!
//! A history returns a broken promise as its [`Verdict`], and panics if its situation does not occur.
//! So a planted bug counts as caught only if it breaks a promise.

mod backlogs;
mod buckets;
mod conditions;
mod costs;
mod deletions;
mod full_disks;
mod guards;
mod lifetimes;
mod refills;
mod refusals;
mod retries;
mod rig;
pub(crate) mod rivals;
pub(crate) mod takeovers;
pub(crate) mod transfers;

use core::fmt::Debug;
use core::time::Duration;

use dynamo_datatypes::{Command, Outcome};
use dynamo_messages::{
    Failure, Mutation, Options, Precondition, Reply, Request, RequestExtras, Update,
};
use dynamo_types::{Bucket, Expiry, Key, ObjectName, PartitionId, RequestId};
use dynamo_versioning::{Content, Dot};

use super::{MINUTE, SECOND, is_invalid, is_unknown};
use rig::Rig;

const PARTITION: PartitionId = PartitionId(0);

/// [`Rig::ask`] replaces this request id by a new one.
const NEW_ID: RequestId = RequestId(0);

const NO_MAJORITY: Reply = Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });

/// An error says which promise is broken.
type Verdict = Result<(), String>;

fn promised<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Verdict {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, not {expected:?}")) }
}

fn bucket() -> Bucket {
    Bucket::parse(":locks").unwrap()
}

fn name(key: &str) -> ObjectName {
    ObjectName { bucket: bucket(), key: Key::new(key.to_owned()).unwrap() }
}

fn typed_name(key: &str) -> ObjectName {
    ObjectName { bucket: Bucket::parse("@:locks").unwrap(), ..name(key) }
}

fn get(key: &str) -> Request {
    Request::Get { name: name(key), options: Options::default() }
}

fn mutation(key: &str, value: &str) -> Mutation {
    let content =
        Content::Value { bytes: value.to_owned().into(), content_type: "text/plain".into() };
    Mutation::new(name(key), content, NEW_ID)
}

fn put(key: &str, value: &str) -> Request {
    Request::Mutate(mutation(key, value))
}

fn create(key: &str, value: &str) -> Request {
    only_if(Precondition::Absent, put(key, value))
}

fn delete(key: &str) -> Request {
    Request::Mutate(Mutation::new(name(key), Content::Tombstone, NEW_ID))
}

fn renew(key: &str, life: Duration) -> Request {
    Request::Renew { name: name(key), expiry: Expiry::After(life), options: Options::default() }
}

fn update(key: &str, command: Command) -> Request {
    Request::Update(Update::new(typed_name(key), vec![command], NEW_ID))
}

fn increment(key: &str) -> Request {
    update(key, Command::Increment { by: 1 })
}

fn list(bucket: Bucket) -> Request {
    Request::List {
        bucket,
        after: None,
        prefix: "".into(),
        limit: 100,
        options: Options::default(),
    }
}

fn extended(request: Request, change: impl FnOnce(&mut RequestExtras)) -> Request {
    let (request, mut extras) = request.into_parts();
    change(&mut extras);
    request.with(extras)
}

fn only_if(condition: Precondition, request: Request) -> Request {
    extended(request, |extras| extras.condition = Some(condition))
}

fn expiring(life: Duration, request: Request) -> Request {
    extended(request, |extras| extras.expiry = Some(Expiry::After(life)))
}

fn with_options(options: Options, mut request: Request) -> Request {
    *request.options_mut().unwrap() = options;
    request
}

/// Gives a request enough time to outlast the faults of a history.
fn patient(request: Request) -> Request {
    with_options(Options { timeout_ms: Some(30_000), ..Options::default() }, request)
}

fn is_stored(reply: &Reply) -> bool {
    super::is_stored(reply.plain())
}

fn version(reply: &Reply) -> Option<Dot> {
    reply.clone().into_parts().1.version
}

/// The reply to a condition that fails because the key has this version.
fn lost_to(current: Dot) -> Reply {
    Reply::ConditionFailed { current: Some(current) }
}

#[track_caller]
fn value(reply: &Reply) -> Option<&str> {
    let Reply::Object(object) = reply.plain() else { panic!("the get fails: {reply:?}") };
    assert!(object.siblings.len() <= 1, "{object:?}");
    assert_eq!(object.siblings.first().map(|sibling| sibling.dot), version(reply));
    object.siblings.first().map(|sibling| core::str::from_utf8(&sibling.value).unwrap())
}

#[track_caller]
fn outcome(reply: &Reply) -> Outcome {
    let Reply::Updated(updated) = reply.plain() else { panic!("the update fails: {reply:?}") };
    updated.outcomes[0].clone()
}

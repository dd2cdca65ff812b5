//! The identity of a write, by which replicas recognise its retries.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_coordination::key_request::{Action, KeyRequest, Transaction};
use dynamo_datatypes::Command;
use dynamo_messages::{Attempt, Precondition};
use dynamo_replica::with_salt;
use dynamo_types::RequestId;
use dynamo_versioning::{BodyDigest, Content, DotSet};

/// What all attempts at one write have in common. Another write with the same id has another digest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Identity {
    pub(crate) request: RequestId,
    pub(crate) digest: BodyDigest,
}

impl Identity {
    /// `None` unless the request is a write with an id. The digest covers the whole value, so only the node
    /// that makes the version asks for it.
    pub(crate) fn of(request: &KeyRequest) -> Option<Self> {
        Some(Self { request: request.id.filter(|_| request.is_write())?, digest: digest(request) })
    }
}

fn digest(request: &KeyRequest) -> BodyDigest {
    let seen = &request.seen.dots;
    let body = match &request.action {
        Action::Put { content, expiry } => BodyDigest::of_put(content, *expiry, seen),
        Action::Get | Action::Delete => BodyDigest::of_put(&Content::Tombstone, None, seen),
        Action::Renew(expiry) => BodyDigest::of_put(&Content::Tombstone, Some(*expiry), seen),
        Action::Update { commands, atomic } => {
            let content_type = Bytes::from_static(if *atomic { b"atomic" } else { b"" });
            let body = Content::Value { bytes: Command::encode_all(commands), content_type };
            BodyDigest::of(&body, None, &DotSet::new())
        }
        Action::Transaction(transaction) => transaction_digest(transaction),
    };
    if let Some(Attempt::Resent { salt, .. }) = request.attempt {
        return with_salt(body, salt);
    }
    request.condition.map_or(body, |it| with_condition(body, it))
}

/// Covers each operation with its key and its position, which decides its version number.
fn transaction_digest(transaction: &Transaction) -> BodyDigest {
    let mut bytes = Vec::new();
    for operation in &transaction.operations {
        bytes.extend(operation.position.0.to_be_bytes());
        bytes.extend(digest(operation).0.to_be_bytes());
        bytes.push(operation.is_write().into());
    }
    let body = Content::Value { bytes: bytes.into(), content_type: "commit".into() };
    BodyDigest::of(&body, None, &DotSet::new())
}

/// Makes the condition a part of a write's body, so that a write with another one is no retry.
fn with_condition(body: BodyDigest, condition: Precondition) -> BodyDigest {
    let version = if let Precondition::Version(dot) = condition { Some(dot) } else { None };
    // One byte tells `Absent` from the others. A client may name counter 0, which no dot set can hold.
    let bytes = [&body.0.to_be_bytes()[..], &[u8::from(condition.holds(None))]].concat();
    let content = Content::Value { bytes: bytes.into(), content_type: "condition".into() };
    BodyDigest::of(&content, None, &version.into_iter().filter(|dot| dot.counter > 0).collect())
}

//! Samples of the messages of linearizable buckets.

use bytes::Bytes;
use dynamo_messages::*;
use dynamo_types::{ActorId, Bucket, Durability, ObjectName, RegisterTag, RequestId, WallTime};
use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Record, Sibling};

use crate::samples::name;

const VERSION: Dot = Dot { actor: ActorId(0x0a0b), counter: 300 };
const OPERATION: OperationId = OperationId(0x0102);

fn lock() -> ObjectName {
    ObjectName { bucket: Bucket::parse(":locks").unwrap(), ..name() }
}

fn delete_if(condition: Precondition) -> Request {
    let mut extras = RequestExtras::default();
    extras.condition = Some(condition);
    Request::Mutate(Mutation::new(lock(), Content::Tombstone, RequestId(0x2222))).with(extras)
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, register) = (OPERATION, RegisterTag::of_digest(0x0304));
    let record = Record::from_parts(DotSet::from_iter([VERSION]), Hlc(5), Vec::new()).unwrap();
    let forward = PeerMessage::ForwardToHome {
        operation,
        remaining_ms: 5,
        request: Box::new(delete_if(Precondition::Absent)),
        settings: Some(Bytes::from_static(b"row")),
    };
    let ledger = ObjectName { bucket: Bucket::ledgers(), ..name() };
    let mut voted = Voted::new(operation, WriteOutcome::Stored { synced: true });
    (voted.is_complete, voted.report) = (true, Bytes::from_static(b"report"));
    let publication = ReplicaWrite {
        operation: Some(operation),
        name: lock(),
        register: Some(register),
        hint: None,
        pieces: vec![record.clone()],
        durability: Durability::Synced,
        remaining_ms: 5,
    };
    let sibling = Sibling {
        dot: VERSION,
        hlc: Hlc(5),
        content: Content::Value { bytes: "v".into(), content_type: Bytes::new() },
        expires_at: Some(WallTime(6)),
        request: RequestId(7),
        digest: BodyDigest(8),
    };
    let value = Record::from_parts(record.context().clone(), Hlc(5), vec![sibling]).unwrap();
    let pieces = vec![value.with_lifetime(VERSION, core::time::Duration::from_secs(2))];
    vec![
        ("write_with_lifetime", PeerMessage::Write(ReplicaWrite { pieces, ..publication.clone() })),
        ("forward_to_home", forward),
        ("vote", PeerMessage::Vote(Vote::new(operation, ledger, register, record))),
        ("voted", PeerMessage::Voted(voted)),
        ("write_publication", PeerMessage::Write(publication)),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    vec![
        ("request_if_present", delete_if(Precondition::Present)),
        ("request_if_version", delete_if(Precondition::Version(VERSION))),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let stored = Reply::Stored { context: "context".into(), receipt: Receipt::default() };
    vec![
        ("reply_with_version", stored.with(ReplyExtras::of_version(Some(VERSION)))),
        ("reply_condition_failed", Reply::ConditionFailed { current: Some(VERSION) }),
    ]
}

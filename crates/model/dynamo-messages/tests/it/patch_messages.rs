//! Samples of the messages of large collections.

use bytes::Bytes;
use dynamo_messages::datatypes::State;
use dynamo_messages::*;
use dynamo_types::{ActorId, Bucket, Durability, ObjectName, RegisterTag, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Record, Sibling};

use crate::samples::name;

const OPERATION: OperationId = OperationId(0x0102);

fn version(counter: u64, bytes: Bytes) -> Record {
    let (dot, hlc) = (Dot::new(ActorId(0x0a0b), counter), Hlc(counter));
    let content = Content::Value { bytes, content_type: "dynamo/set".into() };
    let (request, digest) = (RequestId(0x2222), BodyDigest(0x33));
    let sibling = Sibling { dot, hlc, content, expires_at: None, request, digest };
    Record::from_parts(DotSet::from_iter([dot]), hlc, vec![sibling]).unwrap()
}

fn write(bucket: Bucket, piece: Record) -> ReplicaWrite {
    ReplicaWrite {
        operation: Some(OPERATION),
        name: ObjectName { bucket, ..name() },
        register: Some(RegisterTag::of_digest(0x0304)),
        hint: None,
        pieces: vec![piece],
        durability: Durability::Synced,
        remaining_ms: 5,
    }
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, bucket) = (OPERATION, Bucket::redis(0));
    let whole = version(300, State::default().encode_patchable());
    let (base, record) = (VersionName::of(&whole.siblings()[0]), version(301, "patch".into()));
    let read = ReplicaRead {
        operation,
        name: ObjectName { bucket: bucket.clone(), ..name() },
        register: None,
        value_bytes_max: 0,
        known: None,
        remaining_ms: 5,
    };
    let patch = write(bucket.clone(), record.clone());
    let outcome = ReadOutcome::Piece { record, without_values: false, at: PiecePlace::ONLY };
    let reply = ReplicaReadReply { operation, outcome, known: None, settings_version: 7, queue: 1 };
    vec![
        ("write_patchable", PeerMessage::Write(write(bucket, whole))),
        ("patch", PeerMessage::Patch { write: patch, base }),
        ("patch_refused", PeerMessage::PatchRefused { operation }),
        ("read_since", PeerMessage::ReadSince { read, base }),
        ("read_patch", PeerMessage::ReadPatch { reply, base }),
    ]
}

#[test]
fn an_object_that_looks_like_a_collection_needs_no_newer_format() {
    let write = write(name().bucket, version(1, State::default().encode_patchable()));
    assert_eq!(PeerMessage::Write(write).needs(), Needs::Cluster(dynamo_types::Format::FIRST));
}

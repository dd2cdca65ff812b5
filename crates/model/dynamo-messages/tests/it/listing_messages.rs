//! Samples of the messages about a bucket's keys and about all buckets.

use bytes::Bytes;
use dynamo_messages::datatypes::{Contents, Outcome, Snapshot};
use dynamo_messages::listing::{ListedObject, ListedValue};
use dynamo_messages::*;
use dynamo_types::{ActorId, PartitionId, Position, WallTime};
use dynamo_versioning::Dot;

use crate::samples::{name, record, register};

fn sizes() -> Vec<BucketSize> {
    vec![BucketSize { bucket: name().bucket, keys: 0x0102, bytes: 0x0003_0405, is_exact: true }]
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, partition) = (OperationId(0x0a0b), PartitionId(513));
    let position = Position::of_object(&name());
    let scan = BucketScan {
        operation,
        bucket: name().bucket,
        prefix: Bytes::from_static(b"cust"),
        after: Some(position),
        partitions: vec![(partition, register())],
        limit: 100,
        remaining_ms: 1600,
    };
    let keys = vec![ScannedKey { key: name().key, record: record().without_values() }];
    let scanned = BucketScanReply { operation, keys, reached: position, refused: vec![partition] };
    let with_sizes = PeerMessage::BucketScannedWithSizes {
        reply: scanned.clone(),
        sizes: vec![(position, 0x0004_0506)],
    };
    let after = Some(name().bucket);
    let census = CensusReply { operation, partitions: vec![partition], sizes: sizes(), more: true };
    vec![
        ("scan_bucket_with_values", PeerMessage::ScanBucketWithValues(scan.clone())),
        ("scan_bucket", PeerMessage::ScanBucket(scan)),
        ("bucket_scanned", PeerMessage::BucketScanned(scanned)),
        ("bucket_scanned_with_sizes", with_sizes),
        ("ask_census", PeerMessage::AskCensus { operation, after, remaining_ms: 1600 }),
        ("census", PeerMessage::Census(census)),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let options = Options { r: Some(1), w: Some(3), strict: true, timeout_ms: Some(1500) };
    let (bucket, after) = (name().bucket, Some(name().key));
    let prefix = Bytes::from_static(b"cust");
    let objects = Request::ListObjects {
        bucket: name().bucket,
        after: after.clone(),
        prefix,
        limit: 100,
        options,
    };
    vec![
        ("request_list_objects", objects),
        ("request_bucket_sizes", Request::BucketSizes { after: Some(name().bucket), options }),
        ("request_delete_keys", Request::DeleteKeys { bucket, after, options }),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let sibling = SiblingReply {
        value: "milk".into(),
        content_type: "text/plain".into(),
        dot: Dot::new(ActorId(3), 4),
        written_at: WallTime(5),
        expires_at: Some(WallTime(6)),
    };
    let snapshot = Snapshot { contents: Contents::String("milk".into()), expires_at: None };
    let typed = ListedValue::Typed(Outcome::Snapshot(Some(snapshot)));
    let values = [Some(ListedValue::Siblings(vec![sibling])), Some(typed), None];
    let objects = values.map(|value| ListedObject::new(name().key, value)).into();
    vec![
        ("reply_objects", Reply::Objects { objects, next: Some(name().key) }),
        ("reply_empty_page", Reply::EmptyPage { next: name().key }),
        ("reply_bucket_sizes", Reply::BucketSizes { sizes: sizes(), next: Some(name().bucket) }),
        ("reply_keys_deleted", Reply::KeysDeleted { deleted: 1000, next: Some(name().key) }),
    ]
}

//! Samples of the messages of range reads, and the law of their bounds.

use bytes::Bytes;
use dynamo_messages::range::*;
use dynamo_messages::{OperationId, PeerMessage, Reply, Request, ScannedKey};
use dynamo_types::{Key, PartitionId, RegisterTag};
use proptest::prelude::*;

use crate::samples::{name, record, register};

fn range() -> KeyRange {
    let mut range = KeyRange::new(Order::Descending);
    range.prefix = Bytes::from_static(b"cust");
    [range.from, range.below, range.after] = ["a", "z", "m"].map(|key| Key::new(key).ok());
    range
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, partition) = (OperationId(0x0a0b), PartitionId(513));
    let partitions = vec![(partition, register())];
    let scan = RangeScan::new(operation, name().bucket, range(), partitions, 100, 1600);
    let keys = vec![ScannedKey { key: name().key, record: record().without_values() }];
    let mut scanned = RangeScanReply::new(operation, keys, Some(name().key));
    (scanned.refused, scanned.lacks_index) = (vec![partition], true);
    let mut compact = scan.clone();
    compact
        .partitions
        .extend([(PartitionId(7), register()), (PartitionId(9), RegisterTag::of_digest(5))]);
    vec![
        ("scan_range_compact", PeerMessage::ScanRangeCompact(compact)),
        ("scan_range", PeerMessage::ScanRange(scan)),
        ("range_scanned", PeerMessage::RangeScanned(scanned)),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let request = |range| Request::ListRange(RangeRequest::new(name().bucket, range, 20));
    vec![
        ("request_list_range", request(range())),
        ("request_list_range_unbounded", request(KeyRange::new(Order::Ascending))),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let reason = RangeRefusal::IndexBuilding;
    vec![
        ("reply_range", Reply::Range(RangePage::new(vec![name().key], Some(name().key)))),
        ("reply_range_refused", Reply::RangeRefused { reason, detail: "why".into() }),
    ]
}

/// Short strings of the bytes at which bounds overflow.
fn edge_bytes(shortest: usize) -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[0, 1, 254, 255][..]), shortest..3)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn the_bounds_of_a_range_enclose_exactly_its_keys(
        order in prop::sample::select(&[Order::Ascending, Order::Descending][..]),
        prefix in edge_bytes(0),
        bounds in prop::array::uniform3(prop::option::of(edge_bytes(1))),
        key in edge_bytes(1),
    ) {
        let mut range = KeyRange::new(order);
        range.prefix = prefix.into();
        [range.from, range.below, range.after] = bounds.map(|it| Key::new(it?).ok());
        let is_enclosed = range
            .bounds()
            .is_some_and(|(lower, upper)| lower <= key && upper.is_none_or(|upper| key < upper));
        prop_assert_eq!(is_enclosed, range.contains(&Key::new(key).unwrap()));
    }
}

//! Samples of the messages of secondary indexes.

use dynamo_messages::index::{
    Candidates, Index, IndexRefusal, IndexScan, IndexScanReply, QueryRequest, RowRange, Search,
};
use dynamo_messages::range::Order;
use dynamo_messages::{OperationId, PeerMessage, Reply, Request};
use dynamo_types::{Bucket, PartitionId, RegisterTag};

fn users() -> Bucket {
    Bucket::new("users").unwrap()
}

fn index() -> Index {
    Index::new(users(), "by-city".into(), vec!["address.city".into(), "tags[]".into()])
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let range = RowRange::new(Order::Descending, "a".into(), "b".into());
    let partitions = vec![(PartitionId(513), RegisterTag(6.try_into().unwrap()))];
    let scan = IndexScan::new(
        OperationId(1),
        (users(), "by-city".into(), 0x0203),
        range,
        partitions,
        4,
        5,
    );
    let mut reply = IndexScanReply::new(OperationId(1), vec!["ab".into()], Some("ac".into()));
    (reply.refused, reply.lacks_index) = (vec![PartitionId(513)], true);
    vec![
        ("scan_index", PeerMessage::ScanIndex(scan)),
        ("index_scanned", PeerMessage::IndexScanned(reply)),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let mut search = Search::new("by-city".into(), "conditions".into());
    (search.order, search.after) = (Order::Descending, Some("cursor".into()));
    vec![
        ("request_put_index", Request::PutIndex(index())),
        ("request_drop_index", Request::DropIndex { bucket: users(), name: "by-city".into() }),
        ("request_list_indexes", Request::ListIndexes { bucket: Some(users()) }),
        ("request_query", Request::Query(QueryRequest::new(users(), search, 20))),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let page = Candidates::new(index().fields, 0x0203, vec!["ab".into()], Some("ac".into()));
    let refused = Reply::IndexRefused { reason: IndexRefusal::Building, detail: "later".into() };
    vec![
        ("reply_indexes", Reply::Indexes(vec![index()])),
        ("reply_candidates", Reply::Candidates(page)),
        ("reply_index_refused", refused),
    ]
}

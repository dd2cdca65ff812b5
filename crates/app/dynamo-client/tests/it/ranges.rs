//! Sorted listings.

use dynamo_client::{Invalid, ListError, Order};
use dynamo_messages::range::{RangePage, RangeRefusal};
use dynamo_messages::{Reply, Request};
use dynamo_types::Format;

use crate::fake_cluster::{Behaviour, FakeCluster, connected, healthy, in_turn, object};

#[tokio::test]
async fn a_range_continues_from_next_after_short_pages_and_errors() {
    let key = |number| object(number).1;
    let replies = [
        Reply::Range(RangePage::new(vec![key(1)], Some(key(2)))),
        Reply::Range(RangePage::new(Vec::new(), Some(key(3)))),
        Reply::RangeRefused { reason: RangeRefusal::IndexBuilding, detail: "wait".into() },
        Reply::Range(RangePage::default()),
    ];
    let (cluster, client) = connected(2, in_turn(replies.map(Behaviour::Answer).into())).await;
    let mut list = client.list(&object(0).0).order(Order::Ascending);
    assert_eq!(list.next_page().await, Ok(Some(vec![key(1)])));
    assert_eq!(list.next_page().await, Err(ListError::IndexBuilding { detail: "wait".into() }));
    assert_eq!(list.next_page().await, Ok(None));
    let cursors = cluster.asked().into_iter().map(|(_, request)| match request {
        Request::ListRange(request) => request.range.after,
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(cursors), [None, Some(key(2)), Some(key(3)), Some(key(3))]);
}

#[tokio::test]
async fn a_node_never_receives_a_listing_that_it_cannot_decode() {
    let cluster = FakeCluster::start_with_format(Format(5), 2, healthy);
    let list = cluster.client().await.list(&object(0).0);
    let sorted = list.clone().order(Order::Descending).next_page().await;
    assert!(matches!(sorted, Err(ListError::Invalid { reason: Invalid::Unsupported, .. })));
    let overlong = list.prefix(vec![0; 1025]).next_page().await;
    assert!(matches!(overlong, Err(ListError::Invalid { reason: Invalid::Option, .. })));
    assert_eq!(cluster.asked(), []);
}

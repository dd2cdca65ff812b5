//! Following changed keys: cursors, refusals, and what a wait does to timeouts and links.

use std::time::Duration;

use dynamo_client::{
    BucketSettings, ChangesError, Client, FeedPage, FeedSetting, Profile, Replication, Retention,
};
use dynamo_messages::feed::{CURSOR_BYTES_MAX, FEED_WAIT_MS_MAX, FeedRefusal, FeedRequest};
use dynamo_messages::{Reply, ReplyExtras, Request};
use dynamo_types::{Format, NodeId};

use crate::fake_cluster::{Behaviour, FakeCluster, connected, healthy, in_turn, object, until};

/// No test outlasts this wait.
const LONG: Duration = Duration::from_secs(40);

fn page(cursor: &str, keys: u32) -> Behaviour {
    let mut page = FeedPage::default();
    (page.cursor, page.keys) = (cursor.into(), (0..keys).map(|number| object(number).1).collect());
    Behaviour::Answer(Reply::Changes(page))
}

/// Two nodes that answer in these turns, and a client that no stall of the machine makes retry.
async fn patient(turns: Vec<Behaviour>) -> (FakeCluster, Client) {
    let cluster = FakeCluster::start(2, in_turn(turns));
    let mut config = cluster.config();
    (config.attempt_timeout, config.timeout) = (LONG, LONG);
    let client = Client::connect(config).await.unwrap();
    until("all nodes are connected", || client.connected_nodes().len() == 2).await;
    (cluster, client)
}

fn asked(cluster: &FakeCluster) -> Vec<(NodeId, FeedRequest)> {
    let of_feed = |(node, request)| match request {
        Request::Changes(request) => Some((node, request)),
        _ => None,
    };
    cluster.asked().into_iter().filter_map(of_feed).collect()
}

fn cursors(cluster: &FakeCluster) -> Vec<String> {
    asked(cluster).into_iter().map(|(_, request)| request.cursor.unwrap_or_default()).collect()
}

#[tokio::test]
async fn a_page_moves_the_cursor_and_a_refusal_does_not() {
    let refused =
        |reason| Behaviour::Answer(Reply::ChangesRefused { reason, detail: String::new() });
    let reasons = [FeedRefusal::InvalidCursor, FeedRefusal::Off, FeedRefusal::Lost];
    let turns = [page("b", 2)].into_iter().chain(reasons.map(refused)).collect();
    let (cluster, client) = patient(turns).await;
    let mut changes = client.changes(&object(0).0).after("a");
    assert_eq!(changes.next_page().await.unwrap().keys.len(), 2);
    assert!(matches!(changes.next_page().await, Err(ChangesError::InvalidCursor { .. })));
    assert!(matches!(changes.next_page().await, Err(ChangesError::Off { .. })));
    assert!(matches!(changes.next_page().await, Err(ChangesError::Lost { .. })));
    assert_eq!(cursors(&cluster), ["a", "b", "b", "b"]);
}

#[tokio::test]
async fn a_request_that_the_node_could_not_decode_is_never_sent() {
    let cluster = FakeCluster::start_with_format(Format(4), 1, healthy);
    let changes = cluster.client().await.changes(&object(0).0);
    let old = changes.clone().next_page().await;
    assert!(matches!(old, Err(ChangesError::Unsupported { .. })), "{old:?}");
    let long = changes.clone().after("a".repeat(CURSOR_BYTES_MAX + 1)).next_page().await;
    assert!(matches!(long, Err(ChangesError::InvalidCursor { .. })), "{long:?}");
    let long = changes.prefix(vec![0; 1025]).next_page().await;
    assert!(matches!(long, Err(ChangesError::Invalid { .. })), "{long:?}");
    assert!(cluster.asked().is_empty());
}

#[tokio::test]
async fn a_first_wait_takes_a_cursor_and_its_retry_waits_only_for_the_rest() {
    let turns = vec![page("now", 0), Behaviour::HangUp, page("later", 1)];
    let (cluster, client) = patient(turns).await;
    assert_eq!(client.changes(&object(0).0).wait(LONG).next_page().await.unwrap().cursor, "later");
    assert_eq!(cursors(&cluster), ["", "now", "now"]);
    let waits = Vec::from_iter(asked(&cluster).iter().map(|(_, request)| request.wait_ms));
    assert!(waits[0] == 0 && waits[1] > waits[2] && waits[2] > 0, "{waits:?}");
}

#[tokio::test]
async fn a_long_wait_takes_several_requests_and_leaves_a_node_that_ends_it_early() {
    let (cluster, client) = connected(2, in_turn(vec![page("b", 0), page("c", 1)])).await;
    client.changes(&object(0).0).after("a").wait(Duration::MAX).next_page().await.unwrap();
    assert_eq!(cursors(&cluster), ["a", "b"]);
    let asked = asked(&cluster);
    assert!(asked.iter().all(|(_, request)| request.wait_ms <= FEED_WAIT_MS_MAX));
    assert_ne!(asked[0].0, asked[1].0);
}

fn page_that_lacks(missing: u32) -> Behaviour {
    let mut page = FeedPage::default();
    (page.cursor, page.missing) = ("b".into(), missing);
    Behaviour::Answer(Reply::Changes(page))
}

#[tokio::test]
async fn a_node_that_lacks_most_logs_is_left_for_good() {
    let complete = std::iter::repeat_with(|| page_that_lacks(0)).take(10);
    let (cluster, client) =
        patient([page_that_lacks(2)].into_iter().chain(complete).collect()).await;
    let mut changes = client.changes(&object(0).0).after("a");
    for _ in 0..10 {
        assert_eq!(changes.next_page().await.unwrap().missing, 0);
    }
    let asked = asked(&cluster);
    assert!(asked[1..].iter().all(|(node, _)| *node != asked[0].0), "{asked:?}");
}

#[tokio::test]
async fn a_page_that_lacks_logs_is_returned_if_no_node_does_better() {
    let (cluster, client) = patient(vec![page_that_lacks(2), page_that_lacks(2)]).await;
    assert_eq!(client.changes(&object(0).0).after("a").next_page().await.unwrap().missing, 2);
    assert_eq!(cursors(&cluster), ["a", "b"]);
}

#[tokio::test]
async fn a_page_with_a_quorum_keeps_its_node_however_many_logs_it_lacks() {
    let mut page = FeedPage::default();
    (page.missing, page.has_quorum) = (10, true);
    let turns = vec![Behaviour::Answer(Reply::Changes(page.clone())), page_that_lacks(0)];
    let (_cluster, client) = patient(turns).await;
    let mut changes = client.changes(&object(0).0).after("a");
    assert_eq!(changes.next_page().await.unwrap(), page);
    assert!(changes.next_page().await.unwrap().has_quorum, "an older node's complete page");
}

#[tokio::test]
async fn the_client_judges_the_quorum_only_for_nodes_that_cannot() {
    for (format, has_quorum) in [(Format(6), true), (Format::NEWEST, false)] {
        let cluster = FakeCluster::start_with_format(format, 3, |_, _| page_that_lacks(1));
        cluster.replicate_everywhere();
        let mut changes = cluster.client().await.changes(&object(0).0).after("a");
        assert_eq!(changes.next_page().await.unwrap().has_quorum, has_quorum, "{format:?}");
    }
}

#[tokio::test]
async fn an_incomplete_page_does_not_hide_a_loss_that_the_next_node_reports() {
    let lost = Reply::ChangesRefused { reason: FeedRefusal::Lost, detail: String::new() };
    let (_cluster, client) = patient(vec![page_that_lacks(2), Behaviour::Answer(lost)]).await;
    let page = client.changes(&object(0).0).after("a").next_page().await;
    assert!(matches!(page, Err(ChangesError::Lost { .. })), "{page:?}");
}

#[tokio::test]
async fn a_silent_node_is_given_up_only_after_the_wait() {
    let (cluster, client) = connected(2, in_turn(vec![Behaviour::Silence, page("b", 0)])).await;
    // The wait is longer than an attempt's timeout and its reply's transit together.
    let mut changes = client.changes(&object(0).0).after("a").wait(Duration::from_millis(600));
    assert_eq!(changes.next_page().await.unwrap().cursor, "b");
    assert_eq!(asked(&cluster)[1].1.wait_ms, 0);
}

#[tokio::test]
async fn a_wait_takes_no_turn_and_leaves_its_node_the_home_of_its_keys() {
    let cluster = FakeCluster::start(2, |node, request| match request {
        Request::Changes(_) => Behaviour::Silence,
        _ => healthy(node, request),
    });
    let mut config = cluster.config();
    config.in_flight_max = 1;
    let client = Client::connect(config).await.unwrap();
    until("all nodes are connected", || client.connected_nodes().len() == 2).await;
    let mut changes = client.changes(&object(0).0).after("a").wait(LONG);
    // A home that has owed a reply for half a second would be passed over.
    let waited = tokio::time::timeout(Duration::from_millis(600), changes.next_page()).await;
    assert!(waited.is_err());
    tokio::spawn(async move { changes.next_page().await });
    until("the second wait has begun", || asked(&cluster).len() == 2).await;

    let locks = dynamo_client::Bucket::parse(":locks").unwrap();
    for (_, key) in (0..16).map(object) {
        client.delete(&locks, &key).await.unwrap();
        assert_eq!(cluster.asked().last().unwrap().0, cluster.home(&locks, &key));
    }
}

#[tokio::test]
async fn a_wait_moves_on_when_its_node_stops() {
    let (mut cluster, client) = connected(2, in_turn(vec![Behaviour::Silence, page("b", 1)])).await;
    let mut changes = client.changes(&object(0).0).after("a").wait(LONG);
    let waiting = tokio::spawn(async move { changes.next_page().await });
    until("the wait has begun", || asked(&cluster).len() == 1).await;
    cluster.stop(asked(&cluster)[0].0).await;
    assert_eq!(waiting.await.unwrap().unwrap().cursor, "b");
    assert!(asked(&cluster)[1].1.wait_ms > 0);
}

#[tokio::test]
async fn turning_a_feed_on_keeps_the_other_settings() {
    let (bucket, retention) = (object(0).0, Retention::new(LONG).ok());
    let settings = BucketSettings {
        r: 1,
        ..BucketSettings::of_profile(Profile::default(), Replication::new(2).unwrap())
    };
    let described = Reply::Bucket { bucket: bucket.clone(), settings, version: 1 };
    let changed = described.clone().with(ReplyExtras::default().with_retentions([retention]));
    let turns = [described, changed].map(Behaviour::Answer).into();
    let (cluster, client) = patient(turns).await;
    assert_eq!(client.keep_changes(&bucket, retention).await.unwrap().retention, retention);
    let (request, extras) = cluster.asked().pop().unwrap().1.into_parts();
    assert_eq!(request, Request::PutBucket { bucket, settings });
    assert_eq!(extras.feed, Some(FeedSetting::new(retention)));
}

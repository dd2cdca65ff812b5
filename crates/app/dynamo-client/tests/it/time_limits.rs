//! The time limits that keep a delayed attempt from winning against later writes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use dynamo_client::{Client, ClientConfig, PutError};
use dynamo_messages::{Failure, Invalid, Receipt, Reply, ReplyExtras, Request};
use dynamo_types::{Format, RequestId, WallTime};

use crate::fake_cluster::{
    Behaviour, FakeCluster, connected, failed, healthy, in_turn, node_time, object, until,
};

/// Puts a value with the default attempt timeout. Returns each attempt's limit, and the time of its arrival.
async fn attempts(format: Format, behaviours: Vec<Behaviour>) -> Vec<(Option<WallTime>, WallTime)> {
    let (arrivals, mut script) = (Arc::new(Mutex::new(Vec::new())), in_turn(behaviours));
    let noted = arrivals.clone();
    let cluster = FakeCluster::start_with_format(format, 3, move |node, request| {
        noted.lock().unwrap().push((request.clone().into_parts().1.time_limit, node_time()));
        script(node, request)
    });
    let config = ClientConfig { attempt_timeout: Duration::from_secs(2), ..cluster.config() };
    let (bucket, key) = object(1);
    Client::connect(config).await.unwrap().put(&bucket, &key, "v").await.unwrap();
    arrivals.lock().unwrap().clone()
}

#[tokio::test]
async fn after_a_broken_connection_the_next_attempt_waits_until_the_first_limit_has_passed() {
    let unknown = failed(Failure::OutcomeUnknown { reached: 0, needed: 2 });
    for doubt in [Behaviour::HangUp, unknown] {
        let began = node_time();
        let seen = attempts(Format::NEWEST, vec![doubt]).await;
        let [(Some(first), _), (Some(second), arrived)] = seen[..] else { panic!("{seen:?}") };
        assert!(began < first && first <= second && second <= arrived, "{began:?} {seen:?}");
    }
}

#[tokio::test]
async fn an_attempt_after_a_refusal_gets_a_new_limit() {
    let refusal = failed(Failure::Overloaded { retry_after_ms: 10 });
    let seen = attempts(Format::NEWEST, vec![refusal]).await;
    let [(Some(_), refused), (Some(second), _)] = seen[..] else { panic!("{seen:?}") };
    assert!(second.0 >= refused.0 + 500_000, "{seen:?}");
}

#[tokio::test]
async fn a_node_of_an_older_release_gets_no_limit() {
    let seen = attempts(Format(6), vec![Behaviour::HangUp]).await;
    assert!(matches!(seen[..], [(None, _), (None, _)]), "{seen:?}");
}

#[tokio::test]
async fn a_linearizable_put_has_no_limit() {
    let cluster = FakeCluster::start(3, healthy);
    let (bucket, key) = (dynamo_client::Bucket::parse(":locks").unwrap(), object(1).1);
    cluster.client().await.put(&bucket, &key, "v").await.unwrap();
    let limits = cluster.asked().into_iter().map(|(_, it)| it.into_parts().1.time_limit);
    assert_eq!(Vec::from_iter(limits), [None]);
}

#[tokio::test]
async fn a_client_that_does_not_write_keeps_reading_the_time() {
    let cluster = FakeCluster::start(1, healthy);
    let config = ClientConfig { refresh_interval: Duration::from_millis(100), ..cluster.config() };
    let _client = Client::connect(config).await.unwrap();
    until("the client has asked again", || cluster.time_questions() > 1).await;
}

fn stored_late(by_ms: u32) -> Behaviour {
    let mut extras = ReplyExtras::default();
    extras.late_by_ms = Some(by_ms);
    let reply = Reply::Stored { context: "late".into(), receipt: Receipt::default() };
    Behaviour::Answer(reply.with(extras))
}

#[tokio::test]
async fn history_169_a_write_whose_limit_passed_before_it_began_is_written_once_more() {
    // The node's answers to `Time` stay a minute behind, as those of a node that was paused too.
    let (cluster, client) = connected(1, |_, _| stored_late(60_000)).await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    let asked = cluster.asked_plain();
    let [(_, Request::Mutate(first)), (_, Request::Mutate(second))] = &asked[..] else {
        panic!("{asked:?}")
    };
    assert!(first.request != second.request && first.content == second.content && !second.retry);
    let limits = cluster.asked().into_iter().map(|(_, it)| it.into_parts().1.time_limit);
    let limits = Vec::from_iter(limits);
    let [Some(first), Some(second)] = limits[..] else { panic!("{limits:?}") };
    assert!(second.0 >= first.0 + 60_000_000, "{limits:?}");
}

#[tokio::test]
async fn concurrent_writes_that_are_written_again_all_have_a_limit() {
    let (cluster, client) = connected(1, |_, _| stored_late(60_000)).await;
    let (bucket, key) = object(1);
    let (a, b, c) = tokio::join!(
        client.put(&bucket, &key, "a"),
        client.put(&bucket, &key, "b"),
        client.put(&bucket, &key, "c")
    );
    a.and(b).and(c).unwrap();
    let limits = cluster.asked().into_iter().map(|(_, it)| it.into_parts().1.time_limit);
    assert_eq!(Vec::from_iter(limits.map(|it| it.is_some())), [true; 6]);
}

#[tokio::test]
async fn a_late_write_is_written_again_although_its_node_has_stopped_answering() {
    let (cluster, client) = connected(3, in_turn(vec![stored_late(60_000)])).await;
    let (bucket, key) = object(1);
    cluster.pause_after_next_answer();
    client.put(&bucket, &key, "v").await.unwrap();
    let asked = cluster.asked_plain();
    assert_ne!(asked[0].0, asked[asked.len() - 1].0, "{asked:?}");
}

#[tokio::test]
async fn a_write_that_was_only_delayed_is_not_written_again() {
    let unknown = failed(Failure::OutcomeUnknown { reached: 0, needed: 2 });
    assert_eq!(attempts(Format::NEWEST, vec![unknown, stored_late(10)]).await.len(), 2);
}

#[tokio::test]
async fn the_outcome_is_unknown_if_the_reply_cannot_say_how_late_the_write_was() {
    let (_cluster, client) = connected(1, in_turn(vec![stored_late(u32::MAX)])).await;
    let (bucket, key) = object(1);
    let error = client.put(&bucket, &key, "v").await.unwrap_err();
    assert!(matches!(error, PutError::OutcomeUnknown { .. }), "{error:?}");
}

#[tokio::test]
async fn the_outcome_is_unknown_if_the_second_write_is_rejected() {
    let rejection = Failure::Invalid { reason: Invalid::ValueTooLarge, detail: String::new() };
    let (_cluster, client) =
        connected(3, in_turn(vec![stored_late(60_000), failed(rejection)])).await;
    let (bucket, key) = object(1);
    let error = client.put(&bucket, &key, "v").request_id(RequestId(7)).await.unwrap_err();
    assert!(matches!(error, PutError::OutcomeUnknown { request: RequestId(7), .. }), "{error:?}");
}

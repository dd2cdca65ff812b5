//! Requests while one node is connected but answers nothing. No attempt of a patient client times out,
//! so only the failure detector can move its requests.

use std::time::Duration;

use dynamo_client::{Bucket, Client};
use dynamo_messages::{Attempt, Failure, Request};

use crate::fake_cluster::{Behaviour, FakeCluster, failed, healthy, in_turn, object, until};

async fn patient_client(cluster: &FakeCluster) -> Client {
    let mut config = cluster.config();
    (config.timeout, config.attempt_timeout) = (Duration::from_secs(20), Duration::MAX);
    // A reply to a refresh would also show that a node has recovered.
    config.refresh_interval = Duration::from_secs(3600);
    let client = Client::connect(config).await.unwrap();
    until("all nodes are connected", || client.connected_nodes().len() == 3).await;
    client
}

#[tokio::test]
async fn a_read_leaves_a_paused_node_which_is_avoided_until_it_recovers() {
    let cluster = FakeCluster::start(3, healthy);
    let client = patient_client(&cluster).await;
    let (bucket, key) = (Bucket::parse(":locks").unwrap(), object(1).1);
    let primary = cluster.home(&bucket, &key);
    cluster.set_paused(Some(primary));
    for _ in 0..10 {
        client.get(&bucket, &key).await.unwrap();
    }
    assert_eq!(cluster.asked().iter().filter(|(node, _)| *node == primary).count(), 1);

    cluster.set_paused(None);
    let returns = async {
        while cluster.asked().last().unwrap().0 != primary {
            client.get(&bucket, &key).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), returns).await.unwrap();
}

#[tokio::test]
async fn a_put_is_retried_elsewhere_but_not_within_half_a_second() {
    let cluster = FakeCluster::start(3, in_turn(vec![Behaviour::Silence]));
    let (bucket, key) = object(1);
    let put = tokio::spawn(patient_client(&cluster).await.put(&bucket, &key, "v").send());
    until("the put has arrived", || cluster.asked().len() == 1).await;
    cluster.set_paused(Some(cluster.asked()[0].0));
    put.await.unwrap().unwrap();
    let asked = cluster.asked();
    let [(first, _), (second, Request::Extended { extras, .. })] = &asked[..] else {
        panic!("{asked:?}");
    };
    assert_ne!(first, second);
    assert!(matches!(extras.attempt, Some(Attempt::InDoubt { age_ms: 500.. })), "{extras:?}");
}

#[tokio::test]
async fn a_linearizable_write_is_never_sent_to_a_node_that_paused_while_idle() {
    let cluster = FakeCluster::start(3, healthy);
    let client = patient_client(&cluster).await;
    let (bucket, key) = (Bucket::parse(":locks").unwrap(), object(1).1);
    let primary = cluster.home(&bucket, &key);
    // These replies establish that the node is nearby, even if the handshake was slow.
    for _ in 0..20 {
        client.cluster_at(primary).await.unwrap();
    }
    cluster.set_paused(Some(primary));
    let paused_at = tokio::time::Instant::now();
    until("the last reply is stale", || paused_at.elapsed() > Duration::from_millis(50)).await;
    client.put(&bucket, &key, "v").await.unwrap();
    assert!(matches!(cluster.asked()[..], [(node, _)] if node != primary));
}

#[tokio::test]
async fn a_linearizable_write_at_a_suspected_node_ends_as_unknown_without_a_retry() {
    let cluster = FakeCluster::start(3, in_turn(vec![Behaviour::Silence]));
    let (bucket, key) = (Bucket::parse(":locks").unwrap(), object(1).1);
    let put = patient_client(&cluster).await.put(&bucket, &key, "v").timeout(Duration::MAX);
    let put = tokio::spawn(put.send());
    until("the put has arrived", || cluster.asked().len() == 1).await;
    cluster.set_paused(Some(cluster.asked()[0].0));
    until("the put has ended", || put.is_finished()).await;
    assert!(!put.await.unwrap().unwrap_err().is_not_applied());
    assert_eq!(cluster.asked().len(), 1);
}

/// Counts the attempts at an increment that no node answers. After the first, one node pauses: the node
/// that was asked, or another replica.
async fn attempts_at_increment(timeout: Duration, pauses_asked: bool) -> usize {
    let cluster = FakeCluster::start(3, |_, _| Behaviour::Silence);
    cluster.replicate_everywhere();
    let mut config = cluster.config();
    (config.timeout, config.attempt_timeout) = (timeout, Duration::from_secs(1));
    let client = Client::connect(config).await.unwrap();
    until("all nodes are connected", || client.connected_nodes().len() == 3).await;
    let counter = client.typed(&Bucket::plain_or_typed("@stats").unwrap(), &object(1).1);
    let increment = tokio::spawn(counter.increment(1).send());
    until("the increment has arrived", || !cluster.asked().is_empty()).await;
    let asked = cluster.asked()[0].0;
    let paused = client.connected_nodes().into_iter().find(|node| (*node == asked) == pauses_asked);
    cluster.set_paused(paused);
    assert!(!increment.await.unwrap().unwrap_err().is_not_applied());
    let attempts = cluster.asked();
    // Only a probe can reveal that another replica has paused before an attempt is spent on it.
    assert!(pauses_asked || attempts.iter().all(|(node, _)| Some(*node) != paused));
    attempts.len()
}

#[tokio::test]
async fn an_increment_gives_up_on_a_suspected_replica_unless_its_timeout_was_raised() {
    let (usual, raised) = (Duration::from_secs(5), Duration::from_secs(60));
    let (at_asked, at_other, when_raised) = tokio::join!(
        attempts_at_increment(usual, true),
        attempts_at_increment(usual, false),
        attempts_at_increment(raised, true),
    );
    assert!(at_asked < 4 && at_other < 4, "{at_asked} and {at_other} attempts");
    assert_eq!(when_raised, 4);
}

#[tokio::test]
async fn a_stopping_node_gets_no_further_write_until_it_has_restarted() {
    let stopping = failed(Failure::Overloaded { retry_after_ms: 0 });
    let mut cluster = FakeCluster::start(3, in_turn(vec![stopping]));
    let client = patient_client(&cluster).await;
    let (bucket, key) = (Bucket::parse(":locks").unwrap(), object(1).1);
    for _ in 0..10 {
        client.put(&bucket, &key, "v").await.unwrap();
    }
    let primary = cluster.asked()[0].0;
    assert_eq!(cluster.asked().iter().filter(|(node, _)| *node == primary).count(), 1);

    cluster.stop(primary).await;
    cluster.restart(primary).await;
    let returns = async {
        while cluster.asked().last().unwrap().0 != primary {
            client.get(&bucket, &key).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), returns).await.unwrap();
}

#[tokio::test]
async fn a_linearizable_write_is_not_sent_on_the_only_connection_if_that_died_while_idle() {
    let cluster = FakeCluster::start(1, healthy);
    let client = cluster.client().await;
    // These replies establish that the node is nearby, even if the handshake was slow.
    for _ in 0..20 {
        client.cluster().await.unwrap();
    }
    cluster.set_paused(client.connected_nodes().pop());
    let paused_at = tokio::time::Instant::now();
    until("the last reply is stale", || paused_at.elapsed() > Duration::from_secs(1)).await;
    let put = client.put(&Bucket::parse(":locks").unwrap(), &object(1).1, "v");
    assert!(put.timeout(Duration::from_millis(100)).await.unwrap_err().is_not_applied());
    assert_eq!(cluster.asked(), []);
}

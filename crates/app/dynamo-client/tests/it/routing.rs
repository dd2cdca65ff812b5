//! Which nodes the client asks.

use std::time::Duration;

use dynamo_client::{Client, ConnectError};
use dynamo_messages::Request;
use dynamo_types::NodeId;
use tokio::task::JoinSet;

use crate::fake_cluster::{Behaviour, FakeCluster, connected, healthy, object, until};

#[tokio::test]
async fn requests_go_to_a_replica_of_their_key() {
    let (cluster, client) = connected(4, healthy).await;
    for number in 0..40 {
        let (bucket, key) = object(number);
        let before = cluster.asked().len();
        client.get(&bucket, &key).await.unwrap();
        client.put(&bucket, &key, "v").await.unwrap();
        let replicas = cluster.replicas(&bucket, &key);
        for (node, _) in &cluster.asked()[before..] {
            assert!(replicas.contains(node), "{node} is no replica of {key}");
        }
    }
}

#[tokio::test]
async fn a_put_goes_to_the_replica_that_answered_the_get_and_carries_its_context() {
    let (cluster, client) = connected(3, healthy).await;
    for number in 0..20 {
        let (bucket, key) = object(number);
        let seen = client.get(&bucket, &key).await.unwrap();
        client.put(&bucket, &key, "v").context(seen.context).await.unwrap();
        let asked = cluster.asked_plain();
        let [.., (reader, _), (writer, Request::Mutate(mutation))] = &asked[..] else {
            panic!("a get and a put were asked");
        };
        assert_eq!(reader, writer);
        assert_eq!(mutation.contexts, ["seen"]);
        assert!(!mutation.retry);
    }
}

#[tokio::test]
async fn a_delete_without_context_reads_first_and_covers_what_it_saw() {
    let (cluster, client) = connected(3, healthy).await;
    let (bucket, key) = object(1);
    client.delete(&bucket, &key).await.unwrap();
    let asked = cluster.asked_plain();
    let [(_, Request::Get { .. }), (_, Request::Mutate(mutation))] = &asked[..] else {
        panic!("{asked:?}");
    };
    assert_eq!(mutation.contexts, ["seen"]);
    assert_eq!(mutation.content, dynamo_versioning::Content::Tombstone);
}

#[tokio::test]
async fn a_request_for_one_node_only_goes_there() {
    let (cluster, client) = connected(4, healthy).await;
    let (bucket, key) = object(1);
    for number in 1..=4 {
        client.get(&bucket, &key).only_at(NodeId(number)).await.unwrap();
        assert_eq!(cluster.asked().last().unwrap().0, NodeId(number));
    }
}

#[tokio::test]
async fn the_client_keeps_working_while_a_node_is_down_and_reconnects_later() {
    let (mut cluster, client) = connected(3, healthy).await;
    let down = NodeId(2);
    cluster.stop(down).await;
    until("the lost node is noticed", || !client.connected_nodes().contains(&down)).await;
    for number in 0..30 {
        let (bucket, key) = object(number);
        client.put(&bucket, &key, "v").await.unwrap();
    }
    cluster.restart(down).await;
    until("the node is connected again", || client.connected_nodes().contains(&down)).await;
    let (bucket, key) = object(1);
    client.get(&bucket, &key).only_at(down).await.unwrap();
}

#[tokio::test]
async fn a_node_that_owes_a_reply_for_long_gets_no_further_requests() {
    let (bucket, key) = object(1);
    let mut dead = None;
    let cluster = FakeCluster::start(2, move |node, request| match *dead.get_or_insert(node) {
        dead if dead == node => Behaviour::Silence,
        _ => healthy(node, request),
    });
    let mut config = cluster.config();
    (config.timeout, config.attempt_timeout) = (Duration::MAX, Duration::MAX);
    let client = Client::connect(config).await.unwrap();
    until("both nodes are connected", || client.connected_nodes().len() == 2).await;
    tokio::spawn(client.get(&bucket, &key).send());
    until("the first get has arrived", || cluster.asked().len() == 1).await;
    let dead = cluster.asked()[0].0;
    let living = NodeId(3 - dead.0);

    // Queues give the living node the worse average. The silence lasts longer than any of them.
    for _ in 0..20 {
        let gets = (0..50).map(|_| client.get(&bucket, &key).only_at(living).send());
        assert!(gets.collect::<JoinSet<_>>().join_all().await.iter().all(Result::is_ok));
    }
    tokio::spawn(client.get(&bucket, &key).send());
    until("the last get has arrived", || cluster.asked().len() == 1002).await;
    assert_eq!(cluster.asked()[1001].0, living);
}

#[tokio::test]
async fn listing_asks_for_pages_until_there_are_no_more() {
    use dynamo_client::Key;
    use dynamo_messages::{ListPage, Reply};
    let (_cluster, client) = connected(2, |node, request| {
        let Request::List { after, .. } = request else { return healthy(node, request) };
        let from = after.as_ref().map_or(0, |key| key.as_bytes()[0] + 1);
        let keys = (from..from + 3).map(|byte| Key::new(vec![byte]).unwrap()).collect();
        Behaviour::Answer(Reply::Page(ListPage { keys, more: from < 6 }))
    })
    .await;
    let (bucket, _) = object(1);
    let mut list = client.list(&bucket).page_size(3);
    let mut bytes = Vec::new();
    while let Some(page) = list.next_page().await.unwrap() {
        bytes.extend(page.iter().map(|key| key.as_bytes()[0]));
    }
    assert_eq!(bytes, (0..9).collect::<Vec<u8>>());
}

#[tokio::test]
async fn a_client_reaches_nodes_over_ipv4_and_ipv6() {
    let listen = "[::1]:0".parse().unwrap();
    if std::net::UdpSocket::bind(listen).is_err() {
        println!("not checked: this machine has no IPv6");
        return;
    }
    let mut cluster = FakeCluster::start(2, healthy);
    cluster.add(NodeId(3), listen);
    let client = cluster.client().await;
    until("all nodes are connected", || client.connected_nodes().len() == 3).await;
}

#[tokio::test]
async fn one_seed_that_answers_is_enough_and_names_the_others() {
    let mut cluster = FakeCluster::start(3, healthy);
    cluster.stop(NodeId(1)).await;
    let client = cluster.client().await;
    let (bucket, key) = object(1);
    client.get(&bucket, &key).await.unwrap();

    let mut config = cluster.config();
    config.seeds = vec!["127.0.0.1:1".to_owned(), config.seeds.remove(2)];
    let client = Client::connect(config).await.unwrap();
    until("the other node is found", || client.connected_nodes().len() == 2).await;
}

#[tokio::test]
async fn a_removed_seed_leads_to_the_members_and_is_not_believed_afterwards() {
    let mut cluster = FakeCluster::start(3, healthy);
    let mut config = cluster.config();
    config.seeds.truncate(1);
    (config.connect_timeout, config.refresh_interval) = (Duration::MAX, Duration::from_millis(5));
    cluster.remove(NodeId(1));
    cluster.add(NodeId(4), "127.0.0.1:0".parse().unwrap());
    let client = Client::connect(config).await.unwrap();
    until("the later member is found", || client.connected_nodes().contains(&NodeId(4))).await;
    for _ in 0..50 {
        assert_ne!(client.cluster().await.unwrap().answered_by, NodeId(1));
    }
}

#[tokio::test]
async fn a_client_that_reaches_only_a_removed_node_keeps_trying_its_seeds() {
    let mut cluster = FakeCluster::start(2, healthy);
    let mut config = cluster.config();
    cluster.remove(NodeId(1));
    cluster.add(NodeId(3), "127.0.0.1:0".parse().unwrap());
    config.seeds.extend(cluster.config().seeds);
    cluster.stop(NodeId(2)).await;
    cluster.stop(NodeId(3)).await;
    (config.connect_timeout, config.refresh_interval) =
        (Duration::from_secs(4), Duration::from_millis(200));
    let client = Client::connect(config).await.unwrap();
    cluster.restart(NodeId(3)).await;
    until("the later member is found", || client.connected_nodes().contains(&NodeId(3))).await;
}

#[tokio::test]
async fn a_joining_node_is_not_asked_about_the_cluster_while_a_member_answers() {
    for joining in [1, 2].map(NodeId) {
        let cluster = FakeCluster::start(2, healthy);
        cluster.list_as_joining(joining);
        let client = Client::connect(cluster.config()).await.unwrap();
        until("both nodes are connected", || client.connected_nodes().len() == 2).await;
        for _ in 0..20 {
            assert_ne!(client.cluster().await.unwrap().answered_by, joining);
        }
    }
}

#[tokio::test]
async fn connecting_fails_if_no_seed_answers() {
    let cluster = FakeCluster::start(1, healthy);
    let mut config = cluster.config();
    config.seeds = vec!["127.0.0.1:1".to_owned()];
    config.connect_timeout = Duration::from_millis(300);
    let error = Client::connect(config).await.unwrap_err();
    assert!(matches!(error, ConnectError::Unreachable { tried: 1, .. }), "{error:?}");

    let mut config = cluster.config();
    config.seeds.clear();
    assert!(matches!(Client::connect(config).await, Err(ConnectError::NoSeed)));
}

#[tokio::test]
async fn a_wrong_ca_and_a_bad_address_are_not_reported_as_timeouts() {
    let (cluster, other) = (FakeCluster::start(1, healthy), FakeCluster::start(1, healthy));
    let mut config = cluster.config();
    config.trust = other.config().trust;
    let said = Client::connect(config).await.unwrap_err().to_string();
    assert!(said.contains("certificate") && !said.contains("in time"), "{said}");

    let mut config = cluster.config();
    config.seeds = vec!["127.0.0.1".to_owned()];
    let said = Client::connect(config).await.unwrap_err().to_string();
    assert!(said.contains("HOST:PORT") && !said.contains("in time"), "{said}");
}

#[tokio::test]
async fn spaces_around_a_seed_are_ignored() {
    let cluster = FakeCluster::start(1, healthy);
    let mut config = cluster.config();
    config.seeds[0] += " \n";
    Client::connect(config).await.unwrap();
}

#[tokio::test]
async fn a_first_node_with_an_empty_disk_does_not_make_the_client_forget_the_others() {
    let mut cluster = FakeCluster::start(2, healthy);
    let mut config = cluster.config();
    config.seeds.truncate(1);
    config.refresh_interval = Duration::from_millis(5);
    let client = Client::connect(config).await.unwrap();
    until("both nodes are connected", || client.connected_nodes().len() == 2).await;
    cluster.stop(NodeId(2)).await;
    until("the client notices the stop", || client.connected_nodes().len() == 1).await;
    cluster.lose_disk(NodeId(1));
    let before = cluster.ring_questions();
    until("the client has the empty node's view", || cluster.ring_questions() > before + 1).await;
    cluster.restart(NodeId(2)).await;
    until("the other node is found again", || client.connected_nodes().len() == 2).await;
}

//! Histories in which a node claims too much: that a retried put was not applied, that it has
//! stored settings which it cannot read, or that a value which lost against a delete must stay.

use std::time::Duration;

use dynamo_membership::BucketEntry;
use dynamo_messages::{
    Envelope, Failure, Invalid, Mutation, OperationId, PeerMessage, Reply, Request,
};
use dynamo_protocol::{Column, Event};
use dynamo_types::{Bucket, BucketSettings, NodeId, Profile, Replication};
use dynamo_versioning::{Hlc, Record};

use crate::cluster::{Cluster, name, node};

const MINUTE: Duration = Duration::from_secs(60);

fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed(Failure::OutcomeUnknown { .. }))
}

fn too_many_siblings(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed(Failure::Invalid { reason: Invalid::TooManySiblings, .. }))
}

/// Five nodes. The first replica of "k" has stored a put, and none of its messages has arrived, so
/// the client was told that the outcome is unknown. Also returns the retry, and all other nodes:
/// first the replicas, then the fallbacks.
fn stored_by_one() -> (Cluster, Mutation, NodeId, Vec<NodeId>) {
    let mut cluster = Cluster::new(5, 3);
    let (replicas, fallbacks) = cluster.replicas_of("k");
    let (first, others) = (replicas[0], [&replicas[1..], &fallbacks].concat());
    cluster.cut_links.extend(others.iter().map(|to| (first, *to)));
    let put = cluster.mutation("k", Some("v"), "");
    let client = cluster.ask(first, Request::Mutate(put.clone()));
    cluster.pass(Duration::from_secs(3));
    assert!(cluster.answer(client).is_some_and(is_unknown), "{:?}", cluster.answer(client));
    assert!(cluster.holds(first, "k"));
    (cluster, Mutation { retry: true, ..put }, first, others)
}

/// Heals the network, and checks that the first attempt takes effect.
fn takes_effect(mut cluster: Cluster, cut_off: &[NodeId]) {
    cluster.cut_links.clear();
    cut_off.iter().for_each(|at| cluster.rejoin(*at));
    cluster.pass(MINUTE);
    for at in (1..=5).map(node) {
        assert!(cluster.get(at, "k").0.contains(&"v".into()), "the first attempt was applied");
    }
}

#[test]
fn history_41_a_retry_at_a_node_that_reaches_nobody_has_an_unknown_outcome() {
    let (mut cluster, retry, _, others) = stored_by_one();
    for at in [others[0], others[3]] {
        cluster.isolate(at);
        let reply = cluster.request(at, Request::Mutate(retry.clone()));
        assert!(is_unknown(&reply), "{at}: {reply:?}");
    }
    takes_effect(cluster, &[others[0], others[3]]);
}

#[test]
fn history_41_a_retry_whose_question_is_not_answered_has_an_unknown_outcome() {
    let (mut cluster, retry, _, others) = stored_by_one();
    // A second replica is silent too, so no coordinator hears from a majority.
    cluster.cut_links.extend(others.iter().map(|to| (others[1], *to)));
    // A replica coordinates the retry itself, and a fallback forwards it to one.
    for at in [others[0], others[2]] {
        let client = cluster.ask(at, Request::Mutate(retry.clone()));
        cluster.pass(Duration::from_secs(3));
        let reply = cluster.answer(client);
        assert!(reply.is_some_and(is_unknown), "{at}: {reply:?}");
    }
    assert!((0..2).all(|at| !cluster.holds(others[at], "k")), "and no second version was made");
    takes_effect(cluster, &[]);
}

#[test]
fn history_41_a_retry_that_finds_no_room_has_an_unknown_outcome_while_a_node_is_away() {
    let (mut cluster, retry, first, others) = stored_by_one();
    cluster.isolate(first);
    // The key reaches its sibling limit before the retry.
    for _ in 0..4 {
        cluster.put(others[0], "k", "w", "");
    }
    let reply = cluster.request(others[0], Request::Mutate(retry.clone()));
    assert!(is_unknown(&reply), "{reply:?}");
    let reply = cluster.request(others[3], Request::Mutate(retry));
    assert!(is_unknown(&reply), "through another node: {reply:?}");
    takes_effect(cluster, &[first]);
}

/// The only node with the first attempt connects while the others' answers are under way (seed 7007).
#[test]
pub(crate) fn history_41_a_node_that_returns_during_the_questions_is_asked_too() {
    let (mut cluster, retry, first, others) = stored_by_one();
    cluster.isolate(first);
    for _ in 0..4 {
        cluster.put(others[0], "k", "w", "");
    }
    cluster.held_loads.insert(others[1]);
    let client = cluster.ask(others[0], Request::Mutate(retry));
    cluster.cut_links.clear();
    cluster.rejoin(first);
    cluster.release_loads();
    let reply = cluster.answer(client);
    assert!(matches!(reply, Some(Reply::Stored { .. })), "{reply:?}");
}

/// A coordinator first asks three of the five fallbacks. The tests try all five, so they also meet
/// the two distant ones.
const FALLBACKS: usize = 5;

/// Eight nodes, all healthy. A fallback of "k" took a put while it was cut off, and still has the
/// hint. The key has this many other versions. Also returns the retry and a replica.
fn stored_by_a_fallback(fallback: usize, siblings: usize) -> (Cluster, Mutation, NodeId) {
    let mut cluster = Cluster::new(8, 3);
    let (replicas, fallbacks) = cluster.replicas_of("k");
    let distant = fallbacks[fallback];
    cluster.isolate(distant);
    let mut put = cluster.mutation("k", Some("v"), "");
    put.options.w = Some(1);
    assert!(matches!(cluster.request(distant, Request::Mutate(put.clone())), Reply::Stored { .. }));
    for _ in 0..siblings {
        cluster.put(replicas[0], "k", "w", "");
    }
    // The hint is for the first replica, so it stays while only the second one is connected.
    cluster.rejoin_pair(distant, replicas[1]);
    assert_eq!(cluster.stored(replicas[1], "k").siblings().len(), siblings);
    (cluster, Mutation { retry: true, ..put }, replicas[1])
}

#[test]
pub(crate) fn history_41_a_retry_at_a_full_key_finds_the_attempt_at_a_distant_fallback() {
    for fallback in 0..FALLBACKS {
        let (mut cluster, retry, at) = stored_by_a_fallback(fallback, 4);
        let reply = cluster.request(at, Request::Mutate(retry));
        assert!(matches!(reply, Reply::Stored { .. }), "{reply:?}");
        assert!(cluster.get(at, "k").0.contains(&"v".into()));
        let new = Mutation { retry: true, ..cluster.mutation("k", Some("x"), "") };
        let reply = cluster.request(at, Request::Mutate(new));
        assert!(too_many_siblings(&reply), "a put that no node knows: {reply:?}");
    }
}

#[test]
pub(crate) fn history_41_full_disks_do_not_rule_out_an_attempt_at_a_distant_fallback() {
    for fallback in 0..FALLBACKS {
        let (mut cluster, retry, at) = stored_by_a_fallback(fallback, 1);
        cluster.full_disks.extend((1..=8).map(node));
        let reply = cluster.request(at, Request::Mutate(retry));
        // A fallback that is asked can confirm the put with the hint that it has.
        assert!(is_unknown(&reply) || matches!(reply, Reply::Stored { .. }), "{reply:?}");
    }
}

/// Each retry asks the fallback to stand in for further replicas, and its full disk refuses that.
#[test]
pub(crate) fn history_41_a_fallback_remembers_its_hint_when_a_second_copy_is_refused() {
    let mut cluster = Cluster::new(4, 3);
    let (replicas, fallbacks) = cluster.replicas_of("k");
    cluster.isolate(fallbacks[0]);
    let mut put = cluster.mutation("k", Some("v"), "");
    put.options.w = Some(1);
    let first = cluster.request(fallbacks[0], Request::Mutate(put.clone()));
    assert!(matches!(first, Reply::Stored { .. }), "{first:?}");
    cluster.full_disks.extend((1..=4).map(node));
    cluster.rejoin(fallbacks[0]);
    for at in [replicas[1], replicas[2], replicas[1]] {
        let reply = cluster.request(at, Request::Mutate(Mutation { retry: true, ..put.clone() }));
        assert!(matches!(reply, Reply::Stored { .. }) || is_unknown(&reply), "{at}: {reply:?}");
    }
    cluster.full_disks.clear();
    cluster.pass(MINUTE);
    assert_eq!(cluster.get(replicas[0], "k").0, ["v"], "the first attempt was applied");
}

#[test]
pub(crate) fn history_41_a_failed_disk_may_hold_the_first_attempt() {
    let mut cluster = Cluster::new(1, 1);
    cluster.failing_disks.insert(node(1));
    let put = cluster.mutation("k", Some("v"), "");
    for retry in [false, true] {
        let reply = cluster.request(node(1), Request::Mutate(Mutation { retry, ..put.clone() }));
        assert!(is_unknown(&reply), "retry: {retry}, {reply:?}");
    }
    let new = Mutation { retry: true, ..cluster.mutation("k", Some("x"), "") };
    let reply = cluster.request(node(1), Request::Mutate(new));
    assert_eq!(reply, Reply::Failed(Failure::StorageFailed), "the disk never saw this put");
}

/// Over HTTP, a put with an `Idempotency-Key` is always marked as a retry. If all nodes say that
/// they have seen no earlier attempt, its client learns the reason of a refusal.
#[test]
fn a_put_that_no_node_has_seen_before_is_refused_for_certain() {
    let mut cluster = Cluster::new(5, 3);
    for _ in 0..4 {
        cluster.put(node(1), "k", "w", "");
    }
    for at in (1..=5).map(node) {
        let put = Mutation { retry: true, ..cluster.mutation("k", Some("v"), "") };
        let reply = cluster.request(at, Request::Mutate(put));
        assert!(too_many_siblings(&reply), "{at}: {reply:?}");
    }
    cluster.full_disks.extend((1..=5).map(node));
    let put = Mutation { retry: true, ..cluster.mutation("l", Some("v"), "") };
    let reply = cluster.request(cluster.replicas_of("l").0[0], Request::Mutate(put));
    assert_eq!(reply, Reply::Failed(Failure::StorageFull));
}

fn timestamp_bucket(cluster: &mut Cluster) {
    let settings = BucketSettings::of_profile(Profile::Timestamp, Replication::new(3).unwrap());
    let bucket = Bucket::new("carts").unwrap();
    let reply = cluster.request(node(1), Request::PutBucket { bucket, settings });
    assert!(matches!(reply, Reply::Bucket { .. }), "{reply:?}");
}

/// A session is refreshed at one node and deleted at another at the same time, and the delete is
/// later. Returns what a replica then holds.
fn refreshed_and_deleted(cluster: &mut Cluster) -> Record {
    let context = cluster.put(node(1), "k", "logged in", "");
    let (_, seen) = cluster.get(node(2), "k");
    // The delete waits for the disk when the other put comes.
    cluster.held_loads.insert(node(2));
    let delete = cluster.mutation("k", None, &seen);
    let delete = cluster.ask(node(2), Request::Mutate(delete));
    cluster.put(node(1), "k", "refreshed", &context);
    cluster.release_loads();
    assert!(matches!(cluster.answer(delete), Some(Reply::Stored { .. })));
    assert!((1..=3).all(|at| cluster.get(node(at), "k").0.is_empty()), "the delete was later");
    cluster.stored(node(3), "k")
}

#[test]
fn history_42_a_value_that_lost_against_a_delete_leaves_the_disks() {
    let mut cluster = Cluster::new(3, 3);
    timestamp_bucket(&mut cluster);
    let raced = refreshed_and_deleted(&mut cluster);
    assert_eq!(raced.siblings().len(), 2);
    let waiting = (1..=3).map(|at| cluster.node(node(at)).dead_records());
    assert_eq!(waiting.collect::<Vec<_>>(), [1; 3], "the metric counts it");
    cluster.pass(10 * MINUTE);
    for at in (1..=3).map(node) {
        assert!(!cluster.has_row(at, &name("k")), "{at} still holds {:?}", cluster.stored(at, "k"));
        assert_eq!(cluster.node(at).dead_records(), 0);
    }
    let before = (cluster.object_writes, cluster.comparisons);
    cluster.pass(10 * MINUTE);
    assert_eq!((cluster.object_writes, cluster.comparisons), before, "and all is silent");
    // Copies that were on their way all the time bring nothing back.
    for at in (1..=3).map(node) {
        let from = if at == node(1) { node(2) } else { node(1) };
        cluster.write_late(from, at, "k", raced.clone());
        assert!(cluster.get(at, "k").0.is_empty(), "at {at}");
    }
}

#[test]
fn history_42_a_value_that_lost_stays_while_a_member_is_away() {
    let mut cluster = Cluster::new(3, 3);
    timestamp_bucket(&mut cluster);
    refreshed_and_deleted(&mut cluster);
    cluster.isolate(node(3));
    cluster.pass(10 * MINUTE);
    assert!((1..=3).all(|at| cluster.holds(node(at), "k")), "nothing is collected without node 3");
    cluster.rejoin(node(3));
    cluster.pass(10 * MINUTE);
    for at in (1..=3).map(node) {
        assert!(!cluster.holds(at, "k"), "{at} still holds it");
        assert!(cluster.get(at, "k").0.is_empty());
    }
}

/// The bucket kept siblings while the two versions were written. After a restart, the nodes find the
/// record when they read all their rows.
#[test]
fn history_42_a_bucket_that_becomes_a_timestamp_bucket_loses_its_hidden_values() {
    let mut cluster = Cluster::new(3, 3);
    let context = cluster.put(node(1), "k", "first", "");
    cluster.put(node(1), "k", "beside", "");
    cluster.delete(node(2), "k", &context);
    assert_eq!(cluster.get(node(3), "k").0, ["beside"]);
    timestamp_bucket(&mut cluster);
    assert!(cluster.get(node(3), "k").0.is_empty(), "the delete is the newest version");
    (1..=3).for_each(|at| cluster.restart(node(at)));
    cluster.pass(30 * MINUTE);
    let rows = |at| cluster.row_keys(node(at), Column::Objects).len();
    assert_eq!((1..=3).map(rows).sum::<usize>(), 0);
}

/// A newer release sets two buckets at once. One entry is of a format that this node cannot read.
#[test]
fn history_43_settings_that_a_node_cannot_read_are_counted_and_not_confirmed() {
    let mut cluster = Cluster::new(3, 3);
    let [readable, newer] = ["readable", "newer"].map(|name| Bucket::new(name).unwrap());
    let settings = BucketSettings::of_profile(Profile::Timestamp, Replication::new(3).unwrap());
    let entry = BucketEntry { settings, version: 1 }.encode();
    let mut unreadable = entry.to_vec();
    unreadable[0] = 2;
    let mut send = |entries| {
        let (at, from) = (node(2), node(3));
        let before = cluster.counters(at).messages_refused;
        let message = PeerMessage::Buckets { acknowledge: Some(OperationId(1)), entries };
        let confirmed = cluster.confirmations;
        cluster.event(at, Event::Received { from, envelope: Envelope { hlc: Hlc::ZERO, message } });
        let refused = cluster.counters(at).messages_refused - before;
        (cluster.confirmations - confirmed, refused)
    };
    let both = [(newer, unreadable.into()), (readable.clone(), entry.clone())];
    assert_eq!(send(both.to_vec()), (0, 1));
    assert_eq!(send(both.into_iter().rev().collect()), (0, 1), "in any order");
    assert_eq!(send(vec![(readable.clone(), entry)]), (1, 0));
    assert!(cluster.stored_settings(node(2), &readable));
}

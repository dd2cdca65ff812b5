//! Histories in which a node claims too much: that a retried put was not applied, that it has
//! stored settings which it cannot read, or that a value which lost against a delete must stay.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::BucketEntry;
use dynamo_messages::{Failure, Invalid, Mutation, OperationId, PeerMessage, Reply, Request};
use dynamo_simulator::script::{Script, name};
use dynamo_types::{Bucket, Profile};
use dynamo_versioning::Record;

use super::{
    MINUTE, comparisons, has_settings, is_invalid, is_stored, is_unknown, messages, node,
    replica_write, settings_of,
};
use crate::steps::stored;

/// Five nodes. The first replica of "k" has stored a put, and none of its messages has arrived, so
/// the client was told that the outcome is unknown. Also returns the retry, and all other nodes:
/// first the replicas, then the fallbacks.
fn stored_by_one() -> (Script, Mutation, HostIndex, Vec<HostIndex>) {
    let mut script = Script::lockstep(5, 3);
    let (replicas, fallbacks) = script.replicas_of("k");
    let (first, others) = (replicas[0], [&replicas[1..], &fallbacks].concat());
    script.faults().silent_links.extend(others.iter().map(|to| (first, *to)));
    let put = script.mutation("k", Some("v"), &[]);
    let client = script.ask(first, Request::Mutate(put.clone()));
    script.wait(Duration::from_secs(3));
    assert!(script.answer(client).is_some_and(is_unknown), "{:?}", script.answer(client));
    assert!(script.has_row(first, "k"));
    (script, Mutation { retry: true, ..put }, first, others)
}

/// Heals the network, and checks that the first attempt takes effect.
fn takes_effect(mut script: Script, cut_off: &[HostIndex]) {
    script.faults().silent_links.clear();
    cut_off.iter().for_each(|at| script.isolate(*at, false));
    script.wait(MINUTE);
    for at in (1..=5).map(node) {
        assert!(script.read(at, "k").values.contains(&"v".into()), "the first attempt was applied");
    }
}

#[test]
fn history_41_a_retry_at_a_node_that_reaches_nobody_has_an_unknown_outcome() {
    let (mut script, retry, _, others) = stored_by_one();
    for at in [others[0], others[3]] {
        script.isolate(at, true);
        let reply = script.request(at, Request::Mutate(retry.clone()));
        assert!(is_unknown(&reply), "{at}: {reply:?}");
    }
    takes_effect(script, &[others[0], others[3]]);
}

#[test]
fn history_41_a_retry_whose_question_is_not_answered_has_an_unknown_outcome() {
    let (mut script, retry, _, others) = stored_by_one();
    // A second replica is silent too, so no coordinator hears from a majority.
    script.faults().silent_links.extend(others.iter().map(|to| (others[1], *to)));
    // A replica coordinates the retry itself, and a fallback forwards it to one.
    for at in [others[0], others[2]] {
        let client = script.ask(at, Request::Mutate(retry.clone()));
        script.wait(Duration::from_secs(3));
        let reply = script.answer(client);
        assert!(reply.is_some_and(is_unknown), "{at}: {reply:?}");
    }
    assert!((0..2).all(|at| !script.has_row(others[at], "k")), "and no second version was made");
    takes_effect(script, &[]);
}

#[test]
fn history_41_a_retry_that_finds_no_room_has_an_unknown_outcome_while_a_node_is_away() {
    let (mut script, retry, first, others) = stored_by_one();
    script.isolate(first, true);
    // The key reaches its sibling limit before the retry.
    for _ in 0..4 {
        script.write(others[0], "k", "w", &[]);
    }
    let reply = script.request(others[0], Request::Mutate(retry.clone()));
    assert!(is_unknown(&reply), "{reply:?}");
    let reply = script.request(others[3], Request::Mutate(retry));
    assert!(is_unknown(&reply), "through another node: {reply:?}");
    takes_effect(script, &[first]);
}

/// The only node with the first attempt connects while the others' answers are under way (seed 7007).
#[test]
fn history_41_a_node_that_returns_during_the_questions_is_asked_too() {
    let (mut script, retry, first, others) = stored_by_one();
    script.isolate(first, true);
    for _ in 0..4 {
        script.write(others[0], "k", "w", &[]);
    }
    script.faults().held_loads.insert(others[1]);
    let client = script.ask(others[0], Request::Mutate(retry));
    script.faults().silent_links.clear();
    script.isolate(first, false);
    script.release_loads();
    let reply = script.answer(client);
    assert!(matches!(reply, Some(Reply::Stored { .. })), "{reply:?}");
}

/// A coordinator first asks three of the five fallbacks. The tests try all five, so they also meet
/// the two distant ones.
const FALLBACKS: usize = 5;

/// Eight nodes, all healthy. A fallback of "k" took a put while it was cut off, and still has the
/// hint. The key has this many other versions. Also returns the retry and a replica.
fn stored_by_a_fallback(fallback: usize, siblings: usize) -> (Script, Mutation, HostIndex) {
    let mut script = Script::lockstep(8, 3);
    let (replicas, fallbacks) = script.replicas_of("k");
    let distant = fallbacks[fallback];
    script.isolate(distant, true);
    let mut put = script.mutation("k", Some("v"), &[]);
    put.options.w = Some(1);
    stored(&script.request(distant, Request::Mutate(put.clone())));
    for _ in 0..siblings {
        script.write(replicas[0], "k", "w", &[]);
    }
    // The hint is for the first replica, so it stays while only the second one is connected.
    script.cut(distant, replicas[1], false);
    assert_eq!(script.record(replicas[1], "k").siblings().len(), siblings);
    (script, Mutation { retry: true, ..put }, replicas[1])
}

#[test]
fn history_41_a_retry_at_a_full_key_finds_the_attempt_at_a_distant_fallback() {
    for fallback in 0..FALLBACKS {
        let (mut script, retry, at) = stored_by_a_fallback(fallback, 4);
        stored(&script.request(at, Request::Mutate(retry)));
        assert!(script.read(at, "k").values.contains(&"v".into()));
        let new = Mutation { retry: true, ..script.mutation("k", Some("x"), &[]) };
        let reply = script.request(at, Request::Mutate(new));
        assert!(
            is_invalid(&reply, Invalid::TooManySiblings),
            "a put that no node knows: {reply:?}"
        );
    }
}

#[test]
fn history_41_full_disks_do_not_rule_out_an_attempt_at_a_distant_fallback() {
    for fallback in 0..FALLBACKS {
        let (mut script, retry, at) = stored_by_a_fallback(fallback, 1);
        script.faults().full_disks.extend((1..=8).map(node));
        let reply = script.request(at, Request::Mutate(retry));
        // A fallback that is asked can confirm the put with the hint that it has.
        assert!(is_unknown(&reply) || matches!(reply, Reply::Stored { .. }), "{reply:?}");
    }
}

/// Each retry asks the fallback to stand in for further replicas, and its full disk refuses that.
#[test]
fn history_41_a_fallback_remembers_its_hint_when_a_second_copy_is_refused() {
    let mut script = Script::lockstep(4, 3);
    let (replicas, fallbacks) = script.replicas_of("k");
    script.isolate(fallbacks[0], true);
    let mut put = script.mutation("k", Some("v"), &[]);
    put.options.w = Some(1);
    stored(&script.request(fallbacks[0], Request::Mutate(put.clone())));
    script.faults().full_disks.extend((1..=4).map(node));
    script.isolate(fallbacks[0], false);
    for at in [replicas[1], replicas[2], replicas[1]] {
        let reply = script.request(at, Request::Mutate(Mutation { retry: true, ..put.clone() }));
        assert!(matches!(reply, Reply::Stored { .. }) || is_unknown(&reply), "{at}: {reply:?}");
    }
    script.faults().full_disks.clear();
    script.wait(MINUTE);
    assert_eq!(script.read(replicas[0], "k").values, ["v"], "the first attempt was applied");
}

#[test]
fn history_41_a_failed_disk_may_hold_the_first_attempt() {
    let mut script = Script::lockstep(1, 1);
    script.faults().failing_disks.insert(node(1));
    let put = script.mutation("k", Some("v"), &[]);
    for retry in [false, true] {
        let reply = script.request(node(1), Request::Mutate(Mutation { retry, ..put.clone() }));
        assert!(is_unknown(&reply), "retry: {retry}, {reply:?}");
    }
    let new = Mutation { retry: true, ..script.mutation("k", Some("x"), &[]) };
    let reply = script.request(node(1), Request::Mutate(new));
    assert_eq!(reply, Reply::Failed(Failure::StorageFailed), "the disk never saw this put");
}

/// Over HTTP, a put with an `Idempotency-Key` is always marked as a retry. If all nodes say that
/// they have seen no earlier attempt, its client learns the reason of a refusal.
#[test]
fn a_put_that_no_node_has_seen_before_is_refused_for_certain() {
    let mut script = Script::lockstep(5, 3);
    for _ in 0..4 {
        script.write(node(1), "k", "w", &[]);
    }
    for at in (1..=5).map(node) {
        let put = Mutation { retry: true, ..script.mutation("k", Some("v"), &[]) };
        let reply = script.request(at, Request::Mutate(put));
        assert!(is_invalid(&reply, Invalid::TooManySiblings), "{at}: {reply:?}");
    }
    script.faults().full_disks.extend((1..=5).map(node));
    let put = Mutation { retry: true, ..script.mutation("l", Some("v"), &[]) };
    let reply = script.request(script.replicas_of("l").0[0], Request::Mutate(put));
    assert_eq!(reply, Reply::Failed(Failure::StorageFull));
}

/// A session is refreshed at one node and deleted at another at the same time, and the delete is
/// later. Returns what a replica then holds.
fn refreshed_and_deleted(script: &mut Script) -> Record {
    let context = script.write(node(1), "k", "logged in", &[]);
    let seen = script.read(node(2), "k").context;
    // The delete waits for the disk when the other put comes.
    script.faults().held_loads.insert(node(2));
    let delete = script.ask_put(node(2), "k", None, &[&seen]);
    script.write(node(1), "k", "refreshed", &[&context]);
    script.release_loads();
    assert!(script.answer(delete).is_some_and(is_stored));
    assert!((1..=3).all(|at| script.read(node(at), "k").values.is_empty()), "the delete was later");
    script.record(node(3), "k")
}

#[test]
fn history_42_a_value_that_lost_against_a_delete_leaves_the_disks() {
    let mut script = Script::lockstep(3, 3);
    script.set_profile(Profile::Timestamp);
    let raced = refreshed_and_deleted(&mut script);
    assert_eq!(raced.siblings().len(), 2);
    let waiting = (1..=3).map(|at| script.node(node(at)).dead_records());
    assert_eq!(waiting.collect::<Vec<_>>(), [1; 3], "the metric counts it");
    script.wait(10 * MINUTE);
    for at in (1..=3).map(node) {
        assert!(!script.has_row(at, "k"), "{at} still holds {:?}", script.record(at, "k"));
        assert_eq!(script.node(at).dead_records(), 0);
    }
    let before = (script.object_rows_written(), comparisons(&mut script));
    script.wait(10 * MINUTE);
    assert_eq!(
        (script.object_rows_written(), comparisons(&mut script)),
        before,
        "and all is silent"
    );
    // Copies that were on their way all the time bring nothing back.
    for at in (1..=3).map(node) {
        let from = if at == node(1) { node(2) } else { node(1) };
        script.receive(at, from, replica_write(name("k"), &raced, None));
        assert!(script.read(at, "k").values.is_empty(), "at {at}");
    }
}

#[test]
fn history_42_a_value_that_lost_stays_while_a_member_is_away() {
    let mut script = Script::lockstep(3, 3);
    script.set_profile(Profile::Timestamp);
    refreshed_and_deleted(&mut script);
    script.isolate(node(3), true);
    script.wait(10 * MINUTE);
    assert!((1..=3).all(|at| script.has_row(node(at), "k")), "nothing is collected without node 3");
    script.isolate(node(3), false);
    script.wait(10 * MINUTE);
    for at in (1..=3).map(node) {
        assert!(!script.has_row(at, "k"), "{at} still holds it");
        assert!(script.read(at, "k").values.is_empty());
    }
}

/// The bucket kept siblings while the two versions were written. After a restart, the nodes find the
/// record when they read all their rows.
#[test]
fn history_42_a_bucket_that_becomes_a_timestamp_bucket_loses_its_hidden_values() {
    let mut script = Script::lockstep(3, 3);
    let context = script.write(node(1), "k", "first", &[]);
    script.write(node(1), "k", "beside", &[]);
    script.delete(node(2), "k", &[&context]);
    assert_eq!(script.read(node(3), "k").values, ["beside"]);
    script.set_profile(Profile::Timestamp);
    assert!(script.read(node(3), "k").values.is_empty(), "the delete is the newest version");
    (1..=3).for_each(|at| script.restart(node(at)));
    script.wait(30 * MINUTE);
    let rows = |at| script.object_rows(node(at));
    assert_eq!((1..=3).map(rows).sum::<usize>(), 0);
}

/// A newer release sets two buckets at once. One entry is of a format that this node cannot read.
#[test]
fn history_43_settings_that_a_node_cannot_read_are_counted_and_not_confirmed() {
    let mut script = Script::lockstep(3, 3);
    let [readable, newer] = ["readable", "newer"].map(|name| Bucket::new(name).unwrap());
    let settings = settings_of(Profile::Timestamp);
    let entry = BucketEntry { settings, version: 1 }.encode();
    let mut unreadable = entry.to_vec();
    unreadable[0] = 2;
    let mut send = |entries| {
        let (at, from) = (node(2), node(3));
        let before = script.counters(at).messages_refused;
        let message = PeerMessage::Buckets { acknowledge: Some(OperationId(1)), entries };
        script.seen().sent.clear();
        script.receive(at, from, message);
        let refused = script.counters(at).messages_refused - before;
        let confirms =
            |message: &&PeerMessage| matches!(message, PeerMessage::BucketsStored { .. });
        (messages(&mut script).filter(confirms).count(), refused)
    };
    let both = [(newer, unreadable.into()), (readable.clone(), entry.clone())];
    assert_eq!(send(both.to_vec()), (0, 1));
    assert_eq!(send(both.into_iter().rev().collect()), (0, 1), "in any order");
    assert_eq!(send(vec![(readable.clone(), entry)]), (1, 0));
    assert!(has_settings(&script, node(2), &readable));
}

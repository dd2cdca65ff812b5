//! Puts and deletes.

use core::time::Duration;

use dynamo_messages::{Failure, Invalid, Mutation, Reply, Request};
use dynamo_simulator::script::{Script, Shown};

use super::{is_invalid, is_stored, node};
use crate::steps::stored;

#[test]
fn a_put_is_answered_after_w_stores_ended_and_not_before() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_disks.extend([node(1), node(2), node(3)]);
    let client = script.ask_put(node(1), "k", Some("v"), &[]);
    assert_eq!(script.answer(client), None, "nothing is on a disk yet");
    script.release_disks();
    assert!(script.answer(client).is_some_and(is_stored));
}

#[test]
fn blind_put_and_stale_context_make_siblings_and_never_overwrite() {
    let mut script = Script::lockstep(3, 3);
    let first = script.write(node(1), "k", "one", &[]);
    script.write(node(2), "k", "two", &[]);
    let Shown { values, context } = script.read(node(3), "k");
    assert_eq!(values.len(), 2);
    script.write(node(3), "k", "three", &[&first]);
    let values = script.read(node(1), "k").values;
    assert_eq!(values.len(), 2, "three replaced one, and two was not seen: {values:?}");
    script.write(node(1), "k", "four", &[&context]);
    let values = script.read(node(2), "k").values;
    assert_eq!(values, ["four", "three"], "four replaced what its context saw");
}

#[test]
fn two_interleaved_writers_never_make_more_than_two_siblings() {
    for coordinator_of_b in [node(1), node(3)] {
        let mut script = Script::lockstep(3, 3);
        let (mut a, mut b) = (String::new(), String::new());
        for _ in 0..50 {
            a = script.write(node(1), "k", "a", &[&a]);
            b = script.write(coordinator_of_b, "k", "b", &[&b]);
            assert!(script.read(node(2), "k").values.len() <= 2);
        }
    }
}

#[test]
fn crossing_writes_of_one_key_both_survive_at_every_replica() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_disks.insert(node(3));
    script.write(node(1), "k", "one", &[]);
    script.write(node(2), "k", "two", &[]);
    script.release_disks();
    for at in 1..=3 {
        assert_eq!(script.record(node(at), "k").siblings().len(), 2, "at node {at}");
    }
}

#[test]
fn a_put_fails_for_certain_if_too_few_replicas_are_reachable() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(2), true);
    script.isolate(node(3), true);
    let reply = script.put(node(1), "k", "v", &[]);
    assert_eq!(reply, Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 }));
    assert!(!script.has_row(node(1), "k"), "nothing is applied");
}

#[test]
fn a_put_that_times_out_has_an_unknown_outcome() {
    let mut script = Script::lockstep(3, 3);
    script.faults().silent_links.extend([(node(1), node(2)), (node(1), node(3))]);
    let client = script.ask_put(node(1), "k", Some("v"), &[]);
    script.wait(Duration::from_secs(3));
    let unknown = Reply::Failed(Failure::OutcomeUnknown { reached: 1, needed: 2 });
    assert_eq!(script.answer(client), Some(&unknown));
    script.faults().silent_links.clear();
    assert_eq!(script.read(node(1), "k").values, ["v"], "it was applied after all");
}

#[test]
fn one_replica_of_three_may_be_gone() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(3), true);
    script.write(node(1), "k", "v", &[]);
    assert_eq!(script.read(node(2), "k").values, ["v"]);
}

#[test]
fn a_full_disk_everywhere_is_a_certain_failure() {
    let mut script = Script::lockstep(3, 3);
    script.faults().full_disks.extend([node(1), node(2), node(3)]);
    let reply = script.put(node(1), "k", "v", &[]);
    assert_eq!(reply, Reply::Failed(Failure::StorageFull));
    script.faults().full_disks.clear();
    script.write(node(1), "k", "again", &[]);
    assert_eq!(script.read(node(2), "k").values, ["again"]);
}

#[test]
fn a_put_survives_a_full_disk_at_its_coordinator() {
    let mut script = Script::lockstep(3, 3);
    script.faults().full_disks.insert(node(1));
    script.write(node(1), "k", "v", &[]);
    script.faults().full_disks.clear();
    // The coordinator has lost its dot of "v", so the interval of the next put must not cover that
    // dot.
    script.write(node(1), "k", "w", &[]);
    assert_eq!(script.read(node(2), "k").values, ["v", "w"]);
}

#[test]
fn put_forwarded_is_coordinated_once() {
    let mut script = Script::lockstep(5, 3);
    let keys = ["a", "b", "c", "d", "e"];
    for (at, key) in (1..=5).zip(keys) {
        script.write(node(at), key, "v", &[]);
        let record = script.read(node(at), key).values;
        assert_eq!(record, ["v"], "one version of one put");
    }
    let coordinated: u64 = (1..=5).map(|at| script.counters(node(at)).puts_coordinated).sum();
    assert_eq!(coordinated, 5);
    let forwarded: u64 = (1..=5).map(|at| script.counters(node(at)).puts_forwarded).sum();
    assert!(forwarded > 0, "some node holds no replica of its key");
}

#[test]
fn a_silent_coordinator_is_passed_over() {
    let mut script = Script::lockstep(5, 3);
    script.write(node(1), "k", "v", &[]);
    let outside = (1..=5).map(node).find(|at| !script.has_row(*at, "k")).unwrap();
    let mutation = script.mutation("k", Some("w"), &[]);
    let replicas: Vec<_> = (1..=5).map(node).filter(|at| script.has_row(*at, "k")).collect();
    // The replica that is tried first does not receive the put.
    script.faults().silent_links.insert((outside, replicas[0]));
    let client = script.ask(outside, Request::Mutate(mutation));
    script.wait(Duration::from_millis(1_200));
    assert!(is_stored(script.answer(client).expect("another replica coordinated")));
}

#[test]
fn history_09_a_retry_after_its_version_was_replaced_brings_nothing_back() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("old"), &[]);
    stored(&script.request(node(1), Request::Mutate(first.clone())));
    let context = script.read(node(2), "k").context;
    script.write(node(2), "k", "new", &[&context]);
    for at in 1..=3 {
        let retry = Mutation { retry: true, ..first.clone() };
        stored(&script.request(node(at), Request::Mutate(retry)));
        assert_eq!(script.read(node(at), "k").values, ["new"], "after a retry at node {at}");
    }
}

#[test]
fn a_retry_sends_the_version_that_exists_again() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("v"), &[]);
    script.request(node(1), Request::Mutate(first.clone()));
    let retry = Mutation { retry: true, ..first };
    script.request(node(2), Request::Mutate(retry));
    assert_eq!(script.record(node(3), "k").siblings().len(), 1);
}

#[test]
fn the_same_request_id_with_another_body_is_refused() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("v"), &[]);
    script.request(node(1), Request::Mutate(first.clone()));
    let other = script.mutation("k", Some("w"), &[]);
    let reused = Mutation { retry: true, request: first.request, ..other };
    let reply = script.request(node(2), Request::Mutate(reused));
    assert!(is_invalid(&reply, Invalid::RequestIdReused), "{reply:?}");
}

#[test]
fn history_25_a_delete_without_context_covers_what_a_get_sees() {
    let mut script = Script::lockstep(5, 3);
    script.write(node(1), "k", "v", &[]);
    for at in 1..=5 {
        script.delete(node(at), "k", &[]);
        assert_eq!(script.read(node(at), "k").values.len(), 0);
        script.write(node(at), "k", "again", &[]);
    }
}

/// The coordinator may itself have nothing: a replica that missed the put, or a fallback.
#[test]
fn history_25_a_delete_without_context_deletes_what_its_coordinator_lacks() {
    let mut script = Script::lockstep(5, 3);
    let (replicas, fallbacks) = script.replicas_of("k");
    let [had, has, missed] = replicas[..] else { panic!("three replicas") };
    script.faults().silent_links.extend(fallbacks.iter().map(|fallback| (*fallback, missed)));
    script.isolate(missed, true);
    script.write(has, "k", "v", &[]);
    script.isolate(missed, false);
    script.isolate(had, true);
    assert!(!script.has_row(missed, "k") && script.has_row(has, "k"));
    script.delete(missed, "k", &[]);
    script.faults().silent_links.clear();
    script.isolate(had, false);
    script.wait(Duration::from_secs(60));
    for at in (1..=5).map(node) {
        assert!(script.read(at, "k").values.is_empty(), "at {at}");
    }

    let context = script.write(has, "k", "w", &[]);
    replicas.iter().for_each(|replica| script.isolate(*replica, true));
    let client = script.ask_put(fallbacks[0], "k", None, &[]);
    script.wait(Duration::from_secs(3));
    let reply = script.answer(client);
    let failed = matches!(reply, Some(Reply::Failed(Failure::NotEnoughReplicas { .. })));
    assert!(failed, "a fallback that knows nothing deletes nothing: {reply:?}");
    // With a context it does, because the tombstone then says what it replaces.
    script.delete(fallbacks[0], "k", &[&context]);
    replicas.iter().for_each(|replica| script.isolate(*replica, false));
    script.wait(Duration::from_secs(60));
    assert!(script.read(has, "k").values.is_empty());
}

#[test]
fn a_delete_without_context_that_cannot_read_applies_nothing() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "v", &[]);
    script.faults().silent_links.extend([(node(1), node(2)), (node(1), node(3))]);
    let client = script.ask_put(node(1), "k", None, &[]);
    script.wait(Duration::from_secs(3));
    let failed = Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
    assert_eq!(script.answer(client), Some(&failed));
    assert_eq!(script.record(node(1), "k").siblings().len(), 1);
    assert!(!script.record(node(1), "k").siblings()[0].is_tombstone());
}

#[test]
fn sibling_cap_refuses_a_blind_put_and_lets_a_merge_through() {
    let mut script = Script::lockstep(3, 3);
    for _ in 0..4 {
        script.write(node(1), "k", "v", &[]);
    }
    let reply = script.put(node(1), "k", "v", &[]);
    assert!(is_invalid(&reply, Invalid::TooManySiblings), "{reply:?}");
    let context = script.read(node(1), "k").context;
    script.write(node(1), "k", "merged", &[&context]);
    assert_eq!(script.read(node(1), "k").values, ["merged"]);
}

#[test]
fn a_context_of_another_key_is_refused() {
    let mut script = Script::lockstep(3, 3);
    let context = script.write(node(1), "k", "v", &[]);
    for bad in [context.as_str(), "garbage!", "AAAA"] {
        let reply = script.put(node(1), "other", "v", &[bad]);
        assert!(is_invalid(&reply, Invalid::Context), "{bad:?} gave {reply:?}");
    }
    assert!(!script.has_row(node(1), "other"));
}

//! What a client is told when attempts fail, clocks jump and records outgrow their limits.

use core::time::Duration;

use dynamo_messages::{Failure, Invalid, Mutation, Options, Reply, Request};
use dynamo_simulator::script::{Script, Shown, name};
use dynamo_versioning::{ClientContext, Content};

use super::{
    HOUR, foreign_version, is_invalid, is_stored, longest_message, node, replica_write, sealed,
};

#[test]
fn history_26_the_answer_covers_all_attempts() {
    let mut script = Script::lockstep(5, 3);
    let (replicas, others) = script.replicas_of("k");
    let (first, second, asked) = (replicas[0], replicas[1], others[0]);
    // The first coordinator stores the put, but none of its messages arrive.
    for to in (1..=5).map(node).filter(|to| *to != first) {
        script.faults().silent_links.insert((first, to));
    }
    script.isolate(replicas[2], true);
    let context = ClientContext { fastest: Some(script.id(first)), ..ClientContext::default() };
    let context = sealed(&mut script, &context);
    let options = Options { strict: true, w: Some(2), ..Options::default() };
    let put = Mutation { options, ..script.mutation("k", Some("v"), &[&context]) };
    let client = script.ask(asked, Request::Mutate(put));
    assert!(script.has_row(first, "k"), "the first attempt was applied");
    assert_eq!(script.answer(client), None);
    script.isolate(first, true);
    // The second coordinator finds too few replicas before it has applied anything.
    assert!(!script.has_row(second, "k"));
    let reply = script.answer(client);
    let unknown = matches!(reply, Some(Reply::Failed(Failure::OutcomeUnknown { needed: 2, .. })));
    assert!(unknown, "{reply:?}");
    script.faults().silent_links.clear();
    replicas.iter().for_each(|replica| script.isolate(*replica, false));
    script.wait(Duration::from_secs(30));
    assert_eq!(script.read(asked, "k").values, ["v"], "it was applied after all");
}

/// Deadlines travel as remaining time, and nodes measure them with clocks that nobody sets.
#[test]
fn history_26_a_clock_that_jumps_drops_no_request() {
    let everybody: Vec<_> = (1..=5).map(node).collect();
    let only: Vec<_> = everybody.iter().map(|at| vec![*at]).collect();
    let but: Vec<Vec<_>> = everybody
        .iter()
        .map(|at| everybody.iter().copied().filter(|other| other != at).collect())
        .collect();
    for ahead in only.into_iter().chain(but) {
        let mut script = Script::lockstep(5, 3);
        for at in &ahead {
            script.set_clock_ahead(*at, HOUR);
        }
        for (at, key) in (1..=5).map(node).zip(["a", "b", "c", "d", "e"]) {
            let context = script.write(at, key, "old", &[]);
            script.write(at, key, "new", &[&context]);
            assert_eq!(script.read(at, key).values, ["new"], "at {at} with {ahead:?} ahead");
            script.delete(at, key, &[]);
            assert!(script.read(at, key).values.is_empty());
        }
        let refused: u64 =
            (1..=5).map(|at| script.counters(node(at)).requests_refused_overload).sum();
        assert_eq!(refused, 0);
    }
}

#[test]
fn history_26_a_clock_that_jumps_ends_no_request_that_waits() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_disks.extend((1..=3).map(node));
    let put = script.mutation("k", Some("v"), &[]);
    let client = script.ask(node(1), Request::Mutate(put));
    (1..=3).for_each(|at| script.set_clock_ahead(node(at), HOUR));
    script.wait(Duration::from_secs(1));
    assert_eq!(script.answer(client), None, "it has two seconds");
    script.release_disks();
    assert!(script.answer(client).is_some_and(is_stored));
    // A put that no replica answers ends when its two seconds are over, and not an hour later.
    script.faults().held_disks.extend((1..=3).map(node));
    let client = script.ask_put(node(1), "l", Some("v"), &[]);
    (1..=3).for_each(|at| script.set_clock_ahead(node(at), Duration::ZERO));
    script.wait(Duration::from_millis(2_100));
    let reply = script.answer(client);
    assert!(matches!(reply, Some(Reply::Failed(Failure::OutcomeUnknown { .. }))), "{reply:?}");
}

#[test]
fn history_30_a_hundred_siblings_of_the_largest_size_heal_one_by_one() {
    const VALUE_BYTES_MAX: usize = 12 << 10;
    let mut script = Script::lockstep(3, 3);
    script.config().limits.value_bytes_max = VALUE_BYTES_MAX;
    // The least that an operator can set. It must exceed the send window of an exchange.
    script.config().bytes_in_flight_max = 1 << 20;
    (1..=3).for_each(|at| script.restart(node(at)));
    script.isolate(node(2), true);
    script.isolate(node(3), true);
    for counter in 1..=100 {
        let bytes = vec![u8::try_from(counter).unwrap(); VALUE_BYTES_MAX].into();
        let content = Content::Value { bytes, content_type: "text/plain".into() };
        let write = replica_write(name("k"), &foreign_version(counter, content), None);
        script.receive(node(1), node(2), write);
    }
    assert_eq!(script.record(node(1), "k").siblings().len(), 100, "no cap applies to merges");

    // Together, the siblings are larger than what a node lets wait, and far larger than what a put
    // may contain.
    script.isolate(node(2), false);
    script.isolate(node(3), false);
    script.wait(Duration::from_secs(60));
    for at in 1..=3 {
        let stored = script.record(node(at), "k");
        assert_eq!(stored.siblings().len(), 100, "at node {at}");
        assert!(stored.siblings().iter().all(|s| s.value_bytes() >= VALUE_BYTES_MAX));
    }
    let longest = longest_message(&mut script);
    assert!(longest < 50 << 10, "a message of {longest} bytes");

    // Clients are told of the limit on siblings, and get below it by merging them.
    let Shown { values, context } = script.read(node(3), "k");
    assert_eq!(values.len(), 100);
    let reply = script.put(node(2), "k", "v", &[]);
    assert!(is_invalid(&reply, Invalid::TooManySiblings), "{reply:?}");
    script.write(node(2), "k", "merged", &[&context]);
    script.wait(Duration::from_secs(30));
    for at in 1..=3 {
        assert_eq!(script.read(node(at), "k").values, ["merged"]);
    }
}

#[test]
fn history_30_a_value_over_the_limit_is_refused_from_clients_but_not_from_replicas() {
    let mut script = Script::lockstep(3, 3);
    let large =
        || Content::Value { bytes: vec![7; 1025].into(), content_type: "text/plain".into() };
    let put = Mutation { content: large(), ..script.mutation("k", None, &[]) };
    let reply = script.request(node(1), Request::Mutate(put));
    assert!(is_invalid(&reply, Invalid::ValueTooLarge), "{reply:?}");
    assert!((1..=3).all(|at| !script.has_row(node(at), "k")), "nothing was applied");
    // A value that was put under a higher limit is still replicated, read and replaced.
    script.receive(node(1), node(2), replica_write(name("k"), &foreign_version(1, large()), None));
    script.wait(Duration::from_secs(30));
    let Shown { values, context } = script.read(node(3), "k");
    assert_eq!(values.iter().map(String::len).collect::<Vec<_>>(), [1025]);
    script.write(node(3), "k", "small", &[&context]);
    assert_eq!(script.read(node(2), "k").values, ["small"]);
}

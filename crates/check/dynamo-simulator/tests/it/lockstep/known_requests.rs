//! Puts whose version an earlier attempt made: what is sent again, and what clients are told.

use core::time::Duration;

use dynamo_messages::{Failure, Mutation, Reply, Request};
use dynamo_simulator::script::Script;
use dynamo_types::ActorId;
use dynamo_versioning::{ClientContext, Dot, DotSet, Hlc, Sibling};

use super::{is_stored, node, sealed};
use crate::steps::stored;

#[test]
fn a_put_with_contexts_that_fill_their_limit_may_be_sent_again() {
    let mut script = Script::lockstep(3, 3);
    // Each context nearly fills 4 KiB, so a reply cannot return a context that covers all of them.
    let contexts = (0..4u64).map(|place| {
        let actors = (1..=200).map(|number| ActorId(1_000 * place + number));
        let dots: DotSet = actors.map(|actor| Dot::new(actor, 1 << 20)).collect();
        let context = ClientContext { dots, hlc_max: Hlc(1), fastest: None };
        sealed(&mut script, &context)
    });
    let first = Mutation { contexts: contexts.collect(), ..script.mutation("k", Some("v"), &[]) };
    stored(&script.request(node(1), Request::Mutate(first.clone())));
    let retry = Request::Mutate(Mutation { retry: true, ..first });
    let Reply::Stored { context, .. } = script.request(node(2), retry) else {
        panic!("the retry was not stored");
    };
    script.write(node(3), "k", "next", &[&context]);
    assert_eq!(script.read(node(1), "k").values, ["next"], "the context covers the version itself");
}

#[test]
fn a_put_that_an_earlier_attempt_applied_is_never_reported_as_refused() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("v"), &[]);
    script.isolate(node(3), true);
    stored(&script.request(node(1), Request::Mutate(first.clone())));
    // The nodes that have the version accept no more writes, and the third node never stores it.
    script.faults().failing_disks.extend([node(1), node(2)]);
    script.ask_put(node(1), "l", Some("v"), &[]);
    script.isolate(node(3), false);
    script.faults().full_disks.insert(node(3));
    let retry = Mutation { retry: true, ..first };
    let client = script.ask(node(3), Request::Mutate(retry));
    let unknown =
        matches!(script.answer(client), Some(Reply::Failed(Failure::OutcomeUnknown { .. })));
    assert!(unknown, "{:?}", script.answer(client));
}

#[test]
fn history_09_a_put_that_waits_for_a_slow_disk_is_withdrawn_by_its_retry() {
    let mut script = Script::lockstep(5, 3);
    script.write(node(1), "k", "before", &[]);
    let (replicas, outside): (Vec<_>, Vec<_>) =
        (1..=5).map(node).partition(|at| script.has_row(*at, "k"));
    let slow = replicas[0];
    let seen = ClientContext { fastest: Some(script.id(slow)), ..ClientContext::default() };
    let seen = sealed(&mut script, &seen);
    script.faults().held_loads.insert(slow);
    let client = script.ask_put(outside[0], "k", Some("v"), &[&seen]);
    script.wait(Duration::from_millis(800));
    assert!(script.answer(client).is_some_and(is_stored), "another replica coordinated it");
    let delete = script.ask_put(replicas[1], "k", None, &[]);
    assert!(script.answer(delete).is_some_and(is_stored));
    script.release_loads();
    for at in replicas {
        let stored = script.record(at, "k");
        assert!(stored.siblings().iter().all(Sibling::is_tombstone), "at {at}: {stored:?}");
    }
}

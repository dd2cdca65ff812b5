//! Objects of many mebibytes: puts keep them below a limit, and objects above it still travel over
//! links that lose what exceeds their queues.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Failure, HintFor, Invalid, Mutation, Options, Reply, Request};
use dynamo_simulator::script::{Script, Shown, name};
use dynamo_types::Limits;
use dynamo_versioning::Content;

use super::{foreign_version, longest_message, node, replica_write};
use crate::steps::stored;

/// Four of these values fit into an object.
const VALUE_BYTES: usize = 4 << 20;
/// This many values exceed the queue of a lane.
const VERSIONS: u64 = 10;

fn value() -> Content {
    Content::Value { bytes: vec![7; VALUE_BYTES].into(), content_type: "text/plain".into() }
}

/// Five nodes that take values of this size.
fn cluster() -> Script {
    Script::lockstep_with(5, 3, |options| {
        options.limits = Limits { value_bytes_max: VALUE_BYTES, siblings_max: 100 };
        options.hint_bytes_max = 1 << 30;
        // A lane has a bounded queue only if it has a rate. At this one, a value takes 4 µs.
        options.network.lane_bytes_per_second = Some(1 << 40);
    })
}

/// Lets a node take versions that another node has minted, as a replica or as a hint.
fn take_versions(script: &mut Script, at: HostIndex, from: HostIndex, intended: Option<HostIndex>) {
    let hint = intended.map(|host| HintFor { intended: script.id(host), acknowledging: true });
    for counter in 1..=VERSIONS {
        script.receive(
            at,
            from,
            replica_write(name("k"), &foreign_version(counter, value()), hint),
        );
    }
}

fn versions(script: &Script, at: HostIndex) -> u64 {
    script.record(at, "k").siblings().len() as u64
}

#[test]
fn a_put_that_makes_its_object_too_large_is_refused_and_a_merge_is_not() {
    let mut script = cluster();
    let at = script.replicas_of("k").0[0];
    let put = |script: &mut Script, context: &str| {
        let put = Mutation { content: value(), ..script.mutation("k", None, &[context]) };
        script.request(at, Request::Mutate(put))
    };
    for _ in 0..4 {
        stored(&put(&mut script, ""));
    }
    match put(&mut script, "") {
        Reply::Failed(Failure::Invalid { reason: Invalid::TooManySiblings, detail }) => {
            assert!(detail.contains("17825792 are allowed"), "{detail}");
        }
        other => panic!("{other:?}"),
    }
    let Shown { values, context } = script.read(at, "k");
    assert_eq!(values.len(), 4, "the refused put changed nothing");
    stored(&put(&mut script, &context));
    assert_eq!(script.read(at, "k").values.len(), 1);
}

#[test]
fn history_30_a_hint_that_is_larger_than_a_lane_is_handed_over() {
    let mut script = cluster();
    let (replicas, fallbacks) = script.replicas_of("k");
    script.isolate(replicas[0], true);
    take_versions(&mut script, fallbacks[0], replicas[1], Some(replicas[0]));
    assert_eq!(script.hints(fallbacks[0]), 1);

    // No time passes, so no piece was lost and sent again.
    script.isolate(replicas[0], false);
    assert_eq!((versions(&script, replicas[0]), script.lane_overflows()), (VERSIONS, 0));
    assert_eq!(script.hints(fallbacks[0]), 0);
}

#[test]
fn an_object_that_is_larger_than_a_lane_is_read_and_deleted_by_nodes_that_do_not_hold_it() {
    let mut script = cluster();
    let (replicas, outsiders) = script.replicas_of("k");
    for replica in &replicas {
        take_versions(&mut script, *replica, outsiders[0], None);
    }
    let values = script.read(outsiders[0], "k").values;
    assert_eq!((values.len() as u64, script.lane_overflows()), (VERSIONS, 0));

    script.seen().sent.clear();
    script.delete(outsiders[1], "k", &[]);
    let longest = longest_message(&mut script);
    assert!(longest < VALUE_BYTES, "a delete needs no values, and a message has {longest} bytes");
    assert_eq!(script.read(outsiders[0], "k").values, [""; 0]);
}

#[test]
fn a_read_repair_that_is_larger_than_a_lane_arrives() {
    let mut script = cluster();
    let (replicas, outsiders) = script.replicas_of("k");
    for replica in &replicas[..2] {
        take_versions(&mut script, *replica, outsiders[0], None);
    }
    let reply = script.get(replicas[0], "k", Some(3));
    assert!(matches!(reply, Reply::Object(_)), "{reply:?}");
    script.wait(Duration::from_millis(500));
    assert_eq!((versions(&script, replicas[2]), script.lane_overflows()), (VERSIONS, 0));
}

#[test]
fn a_replica_that_was_away_gets_an_object_that_is_larger_than_a_lane_by_anti_entropy() {
    let mut script = cluster();
    let (replicas, outsiders) = script.replicas_of("k");
    script.isolate(replicas[2], true);
    take_versions(&mut script, replicas[0], outsiders[0], None);
    script.isolate(replicas[2], false);
    script.wait(Duration::from_secs(40));
    assert_eq!((versions(&script, replicas[2]), script.lane_overflows()), (VERSIONS, 0));
}

/// Puts a large value without a context. Returns the retry of that put.
fn put_large(script: &mut Script, at: HostIndex, retry: bool) -> Request {
    let put = Mutation { content: value(), retry, ..script.mutation("k", None, &[]) };
    stored(&script.request(at, Request::Mutate(put.clone())));
    Request::Mutate(Mutation { retry: true, ..put })
}

#[test]
fn history_30_concurrent_gets_of_a_large_object_share_a_lane() {
    let mut script = cluster();
    let (replicas, outsiders) = script.replicas_of("k");
    for _ in 0..4 {
        put_large(&mut script, replicas[0], false);
    }
    replicas[1..].iter().for_each(|replica| script.isolate(*replica, true));
    let options = Options { r: Some(1), ..Options::default() };
    let get = Request::Get { name: name("k"), options };
    let clients = script.ask_together(outsiders[0], [get.clone(), get.clone(), get]);
    assert_eq!(script.lane_overflows(), 0);
    for client in clients {
        let reply = script.answer(client);
        assert!(matches!(reply, Some(Reply::Object(object)) if object.siblings.len() == 4));
    }
}

#[test]
fn a_node_with_a_full_disk_reads_an_object_that_is_larger_than_a_lane() {
    let mut script = cluster();
    let (replicas, outsiders) = script.replicas_of("k");
    for replica in &replicas {
        take_versions(&mut script, *replica, outsiders[0], None);
    }
    script.faults().full_disks.insert(outsiders[0]);
    assert_eq!(script.read(outsiders[0], "k").values.len() as u64, VERSIONS);
}

#[test]
fn a_retry_that_no_node_knows_fetches_no_large_value() {
    let mut script = cluster();
    let at = script.replicas_of("k").0[0];
    put_large(&mut script, at, true);
    script.seen().sent.clear();
    let put = Mutation { retry: true, ..script.mutation("k", Some("small"), &[]) };
    stored(&script.request(at, Request::Mutate(put)));
    let longest = longest_message(&mut script);
    assert!(longest < VALUE_BYTES, "{longest} bytes");
}

/// A large put that one replica has missed. Returns its retry, that replica and the other two.
fn missed_by_one() -> (Script, Request, HostIndex, [HostIndex; 2]) {
    let mut script = cluster();
    let [first, second, missed] = script.replicas_of("k").0[..] else { panic!("three replicas") };
    script.faults().silent_links.insert((first, missed));
    let retry = put_large(&mut script, first, false);
    script.faults().silent_links.clear();
    assert_eq!(versions(&script, missed), 0);
    (script, retry, missed, [first, second])
}

#[test]
fn a_retry_of_a_large_put_sends_its_version_again_with_the_value() {
    let (mut script, retry, missed, [first, _]) = missed_by_one();
    stored(&script.request(missed, retry));
    assert_eq!(versions(&script, missed), 1);
    assert!(script.record(missed, "k") == script.record(first, "k"));
}

#[test]
fn a_retry_mints_nothing_if_the_replicas_that_know_it_vanish_before_they_send_the_value() {
    let (mut script, retry, missed, others) = missed_by_one();
    script.faults().held_loads.insert(missed);
    let client = script.ask(missed, retry);
    for replica in others {
        // The first attempt is still under way, and must leave no hint behind.
        script.faults().silent_links.extend((1..=5).map(|to| (replica, node(to))));
        script.isolate(replica, true);
    }
    script.release_loads();
    let reply = script.answer(client);
    assert!(matches!(reply, Some(Reply::Failed(Failure::OutcomeUnknown { .. }))), "{reply:?}");
    assert_eq!(versions(&script, missed), 0);
}

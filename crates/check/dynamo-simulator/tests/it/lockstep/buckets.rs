//! Bucket settings: how they spread, and how a coordinator notices that its settings are stale.

use core::time::Duration;

use dynamo_membership::BucketEntry;
use dynamo_messages::{
    Failure, Invalid, Mutation, OperationId, Options, PeerMessage, ReadOutcome, ReplicaReadReply,
    Reply, Request,
};
use dynamo_protocol::Timing;
use dynamo_simulator::script::{Script, name};
use dynamo_types::{BucketSettings, Profile, Replication};

use super::{
    bucket, has_settings, is_invalid, is_stored, leave, messages, node, set, settings_of,
    with_spares,
};

fn version(reply: &Reply) -> u64 {
    match reply {
        Reply::Bucket { version, .. } => *version,
        other => panic!("not a bucket: {other:?}"),
    }
}

/// A replica's answer that it has nothing, with this version of the bucket's settings.
fn missing(settings_version: u64, operation: OperationId) -> PeerMessage {
    let outcome = ReadOutcome::Missing;
    let reply = ReplicaReadReply { operation, outcome, known: None, settings_version, queue: 0 };
    PeerMessage::ReadReply(reply)
}

/// The operation of the last read that a coordinator has sent.
fn last_read(script: &mut Script) -> OperationId {
    let operation = messages(script).rev().find_map(|message| match message {
        PeerMessage::Read(read) => Some(read.operation),
        _ => None,
    });
    operation.expect("a replica was asked")
}

#[test]
fn settings_are_known_everywhere_once_their_put_is_answered() {
    let mut script = Script::lockstep(3, 3);
    assert_eq!(version(&script.request(node(1), set(Profile::Timestamp))), 1);
    for at in 1..=3 {
        let reply = script.request(node(at), Request::GetBucket { bucket: bucket() });
        assert_eq!(version(&reply), 1);
    }
}

#[test]
fn a_timestamp_bucket_shows_the_newer_of_two_concurrent_writes() {
    let mut script = Script::lockstep(3, 3);
    script.request(node(1), set(Profile::Timestamp));
    let context = script.write(node(1), "k", "zero", &[]);
    script.write(node(1), "k", "older", &[&context]);
    script.write(node(2), "k", "newer", &[&context]);
    assert_eq!(script.read(node(3), "k").values, ["newer"]);
}

#[test]
fn settings_survive_a_restart_and_reach_a_node_that_was_away() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(3), true);
    script.request(node(1), set(Profile::ReadEngine));
    script.restart(node(1));
    script.restart(node(2));
    script.isolate(node(3), false);
    for at in 1..=3 {
        let reply = script.request(node(at), Request::GetBucket { bucket: bucket() });
        assert_eq!(version(&reply), 1, "at node {at}");
    }
}

#[test]
fn history_28_a_stale_coordinator_evaluates_w_again() {
    let mut script = Script::lockstep(3, 3);
    // Node 1 has not heard that the bucket uses the read engine, whose w is 3.
    script.faults().silent_links.extend([(node(2), node(1)), (node(3), node(1))]);
    script.request(node(2), set(Profile::ReadEngine));
    script.faults().held_disks.insert(node(3));
    script.faults().silent_links.clear();
    let client = script.ask_put(node(1), "k", Some("v"), &[]);
    assert_eq!(script.answer(client), None, "two copies are not enough any more");
    script.release_disks();
    assert!(script.answer(client).is_some_and(is_stored));
}

#[test]
fn history_28_a_put_that_begins_again_keeps_a_raised_w() {
    let mut script = Script::lockstep(4, 3);
    let [at, slow, leaver] = script.replicas_of("k").0[..] else { panic!("three replicas") };
    script.faults().held_loads.extend([slow, leaver]);
    let options = Options { strict: true, timeout_ms: Some(20_000), ..Options::default() };
    let put = Mutation { options, ..script.mutation("k", Some("v"), &[]) };
    let client = script.ask(at, Request::Mutate(put));
    script.request(at, set(Profile::ReadEngine));
    // The partition's configuration advances, so the waiting replicas answer that the put is stale.
    leave(&mut script, leaver);
    script.wait(Duration::from_secs(5));
    script.faults().held_disks.insert(slow);
    script.release_loads();
    assert!(script.counters(at).requests_stale > 0);
    assert_eq!(script.answer(client), None, "w is 3 now");
    script.release_disks();
    assert!(script.answer(client).is_some_and(is_stored));
}

#[test]
fn settings_that_the_cluster_cannot_have_are_refused() {
    let mut script = Script::lockstep(3, 3);
    let n = Replication::new(7).unwrap();
    let settings = BucketSettings::of_profile(Profile::ReadEngine, n);
    let reply = script.request(node(1), Request::PutBucket { bucket: bucket(), settings });
    assert!(is_invalid(&reply, Invalid::Settings), "{reply:?}");
}

#[test]
fn history_28_a_retry_uses_settings_that_changed_during_its_check() {
    let mut script = Script::lockstep(3, 3);
    // The check of a retry waits a while for the third replica.
    script.faults().silent_links.insert((node(1), node(3)));
    let retry = Mutation { retry: true, ..script.mutation("k", Some("v"), &[]) };
    let client = script.ask(node(1), Request::Mutate(retry));
    script.request(node(1), set(Profile::ReadEngine));
    script.faults().silent_links.clear();
    script.faults().held_disks.insert(node(3));
    script.wait(Duration::from_millis(150));
    assert!(script.has_row(node(1), "k"), "the version was made");
    assert_eq!(script.answer(client), None, "w is 3 now");
    script.release_disks();
    assert!(script.answer(client).is_some_and(is_stored));
}

#[test]
fn history_28_a_coordinator_asks_again_for_settings_that_changed_twice() {
    let mut script = Script::lockstep(3, 3);
    // Node 1 hears of neither the first nor the second change of the settings.
    script.faults().silent_links.extend([(node(2), node(1)), (node(3), node(1))]);
    script.request(node(2), set(Profile::ReadEngine));
    let get = Request::Get { name: name("k"), options: Options::default() };
    let client = script.ask(node(1), get);
    // Node 1's question about the first change is lost, as if it were still on its way.
    let operation = last_read(&mut script);
    script.faults().silent_links.insert((node(1), node(2)));
    script.receive(node(1), node(2), missing(1, operation));
    script.request(node(2), set(Profile::Timestamp));
    script.faults().silent_links.clear();
    script.receive(node(1), node(2), missing(2, operation));
    let known = script.request(node(1), Request::GetBucket { bucket: bucket() });
    assert_eq!(version(&known), 2, "the second answer asked again");
    assert!(matches!(script.answer(client), Some(Reply::Object(_))));
}

#[test]
fn history_28_the_next_request_repeats_a_lost_question_for_settings() {
    let mut script = Script::lockstep(3, 3);
    script.faults().silent_links.extend([(node(2), node(1)), (node(3), node(1))]);
    script.request(node(2), set(Profile::Timestamp));
    let get = Request::Get { name: name("k"), options: Options::default() };
    let first = script.ask(node(1), get.clone());
    let operation = last_read(&mut script);
    script.faults().silent_links.insert((node(1), node(2)));
    script.receive(node(1), node(2), missing(1, operation));
    script.wait(Duration::from_secs(3));
    assert!(matches!(script.answer(first), Some(Reply::Failed(_))));
    script.faults().silent_links.clear();
    script.faults().silent_links.insert((node(1), node(3)));
    let second = script.ask(node(1), get);
    assert!(matches!(script.answer(second), Some(Reply::Object(_))));
}

#[test]
fn settings_that_a_full_disk_refused_are_written_before_they_are_confirmed() {
    let mut script = Script::lockstep(3, 3);
    script.faults().full_disks.insert(node(2));
    script.request(node(1), set(Profile::Timestamp));
    assert!(!has_settings(&script, node(2), &bucket()));
    script.faults().full_disks.clear();
    // The same entry arrives again, and its sender asks for a confirmation.
    let settings = settings_of(Profile::Timestamp);
    let entry = BucketEntry { settings, version: 1 }.encode();
    let acknowledge = Some(OperationId(1));
    let message = PeerMessage::Buckets { acknowledge, entries: vec![(bucket(), entry)] };
    script.receive(node(2), node(3), message);
    assert!(has_settings(&script, node(2), &bucket()));
}

/// Sets a bucket at node 1 while some nodes are away. Nodes 1 to 3 are members, and 4 to 6 have
/// only asked to join.
fn set_without(away: &[u8]) -> Reply {
    let mut script = with_spares(3);
    for number in away {
        script.isolate(node(*number), true);
    }
    let client = script.ask(node(1), set(Profile::Timestamp));
    script.wait(Timing::default().request_timeout);
    script.answer(client).unwrap().clone()
}

#[test]
fn settings_do_not_wait_for_nodes_that_were_never_admitted() {
    assert_eq!(version(&set_without(&[3, 4, 5, 6])), 1);
}

#[test]
fn nodes_that_were_never_admitted_make_no_majority_for_settings() {
    let unknown = Failure::OutcomeUnknown { reached: 1, needed: 2 };
    assert_eq!(set_without(&[2, 3]), Reply::Failed(unknown));
}

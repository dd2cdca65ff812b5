//! Small messages overtake large ones, unless they depend on them. The tests of patches are in
//! `updates::collections`.

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Mutation, Options, PeerMessage, Reply, Request};
use dynamo_protocol::Lane;
use dynamo_simulator::script::{Script, name};

use super::{SECOND, messages, put_with_w};
use crate::steps::stored;

const LARGE_BYTES: usize = 500;

fn cluster(nodes: u8) -> Script {
    let mut script = Script::lockstep_with(nodes, 3, |options| {
        options.large_message_bytes = Some(LARGE_BYTES);
    });
    script.wait(5 * SECOND);
    script
}

fn large() -> String {
    "x".repeat(LARGE_BYTES)
}

/// Holds the lane for large messages on every link.
fn hold_large_lanes(script: &mut Script) {
    for from in script.hosts() {
        let lanes = script.hosts().into_iter().map(|to| (from, to, Lane::Foreground(1)));
        script.faults().held_lanes.extend(lanes);
    }
}

fn get_from_all(key: &str) -> Request {
    Request::Get { name: name(key), options: Options { r: Some(3), ..Options::default() } }
}

/// Puts and gets small values of enough keys to involve every link. No time passes.
fn assert_small_requests_succeed(script: &mut Script, at: HostIndex) {
    for number in 0..16 {
        let key = format!("small {number}");
        let options = Options { w: Some(3), ..Options::default() };
        let put = Mutation { options, ..script.mutation(&key, Some("v"), &[]) };
        stored(&script.request(at, Request::Mutate(put)));
        assert!(matches!(script.request(at, get_from_all(&key)), Reply::Object(_)));
    }
}

#[test]
fn small_requests_overtake_large_writes_and_forwarded_puts() {
    let mut script = cluster(4);
    let (replicas, outsiders) = script.replicas_of("k");
    hold_large_lanes(&mut script);
    let entries = [replicas[0], outsiders[0]];
    let puts = entries.map(|at| script.ask_put(at, "k", Some(&large()), &[]));
    entries.into_iter().for_each(|at| assert_small_requests_succeed(&mut script, at));
    assert_eq!(puts.map(|put| script.answer(put)), [None, None]);
    assert_eq!(script.holders("k"), [replicas[0]]);
    script.release_messages();
    for put in puts {
        stored(script.answer(put).expect("the value has arrived"));
    }
}

#[test]
fn small_requests_overtake_large_read_replies() {
    let mut script = cluster(4);
    let (replicas, outsiders) = script.replicas_of("k");
    stored(&put_with_w(&mut script, replicas[0], "k", &large(), 3));
    hold_large_lanes(&mut script);
    let get = script.ask(outsiders[0], get_from_all("k"));
    assert_small_requests_succeed(&mut script, outsiders[0]);
    assert_eq!(script.answer(get), None);
    script.release_messages();
    assert!(matches!(script.answer(get), Some(Reply::Object(_))));
}

#[test]
fn a_get_follows_a_large_write_of_its_key_instead_of_repairing_the_replicas() {
    let mut script = cluster(3);
    let at = script.replicas_of("k").0[0];
    hold_large_lanes(&mut script);
    script.seen().sent.clear();
    script.ask_put(at, "k", Some(&large()), &[]);
    let get = script.ask(at, get_from_all("k"));
    script.wait(SECOND / 4);
    assert_eq!(script.answer(get), None);
    let writes = messages(&mut script).filter(|message| matches!(message, PeerMessage::Write(_)));
    assert_eq!(writes.count(), 2);
    script.release_messages();
    assert!(matches!(script.answer(get), Some(Reply::Object(_))));
}

#[test]
fn a_delete_that_overtakes_its_large_value_still_removes_it() {
    let mut script = cluster(3);
    let replicas = script.replicas_of("k").0;
    let (at, late) = (replicas[0], replicas[2]);
    script.faults().held_lanes.insert((at, late, Lane::Foreground(1)));
    let context = script.write(at, "k", &large(), &[]);
    assert!(!script.has_row(late, "k"));
    script.delete(at, "k", &[&context]);
    assert!(script.has_row(late, "k"), "the tombstone has arrived first");
    script.release_messages();
    assert_eq!(script.record(late, "k").value_bytes(), 0);

    // The large write is answered, so the key's reads have returned to the lane for small messages.
    hold_large_lanes(&mut script);
    assert!(matches!(script.request(at, get_from_all("k")), Reply::Object(_)));
}

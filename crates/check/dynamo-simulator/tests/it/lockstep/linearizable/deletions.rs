//! A deleted or expired value never returns, and nothing of its key stays on a disk.

use dynamo_messages::{OperationId, PeerMessage};
use dynamo_simulator::script::Traffic::{self, Exchanges, Reads, Writes};

use super::*;

const KEY: &str = "short-lived";

/// Sets all clocks back to before the value's expiry, and waits until the nodes have compared them.
fn set_clocks_back(rig: &mut Rig) {
    let hosts = rig.script.hosts();
    let before = rig.script.node(hosts[0]).cluster_time().likely;
    hosts.iter().for_each(|at| rig.script.shift_clock(*at, -3600));
    rig.script.wait(12 * SECOND);
    assert!(hosts.iter().all(|at| rig.script.node(*at).cluster_time().likely < before));
}

#[test]
fn a_value_that_a_client_saw_expired_stays_away_when_clocks_go_back() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    // No scrub finds the value before the client does.
    rig.script.faults().held_pages.extend([a, b, c]);
    rig.write(a, expiring(SECOND, put(KEY, "v")));
    rig.script.wait(2 * SECOND);
    assert_eq!(rig.holders(KEY), [a, b, c]);
    assert_eq!(value(&rig.send(a, get(KEY))), None);
    set_clocks_back(&mut rig);
    rig.script.isolate(a, true);
    rig.shows(b, KEY, None)
}

#[test]
fn no_replica_drops_an_expired_value_without_a_vote() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    // Only the scrub of a finds the value.
    rig.script.faults().held_pages.extend([b, c]);
    rig.write(a, expiring(5 * SECOND, put(KEY, "v")));
    assert_eq!(rig.holders(KEY), [a, b, c]);
    rig.wait_until("the scrub of a", |rig| !rig.holders(KEY).contains(&a));
    rig.block(&[Exchanges]);
    assert_eq!(value(&rig.send(a, get(KEY))), None);
    set_clocks_back(&mut rig);
    rig.script.isolate(a, true);
    rig.shows(b, KEY, None)
}

#[test]
fn a_late_publication_does_not_bring_a_collected_key_back() -> Verdict {
    let (mut rig, [a, b, _]) = Rig::new();
    rig.write(a, put(KEY, "v"));
    let mut sent = rig.script.seen().sent.iter();
    let (.., publication) = sent
        .find(|(_, to, message)| *to == b && Traffic::of(message) == Some(Writes))
        .unwrap()
        .clone();
    rig.delete(a, KEY);
    rig.wait_until("the collection", |rig| rig.with_trace_of(KEY).is_empty());
    let writes = rig.script.counters(b).replica_writes;
    rig.script.receive(b, a, publication);
    assert_eq!(rig.script.counters(b).replica_writes, writes + 1);
    rig.script.isolate(a, true);
    rig.shows(b, KEY, None)
}

#[test]
fn an_outbid_home_does_not_publish_a_collected_version_to_an_empty_disk() -> Verdict {
    let (mut rig, [a, b]) = Rig::new();
    rig.lose(Writes, a, &[b]);
    rig.write(a, put(KEY, "v"));
    let request = Box::new(rig.identified(delete(KEY)));
    let forwarded = PeerMessage::ForwardToHome {
        operation: OperationId(0),
        remaining_ms: 1_000,
        request,
        settings: None,
    };
    rig.script.receive(b, a, forwarded);
    rig.wait_until("the collection", |rig| rig.with_trace_of(KEY).is_empty());

    rig.block(&[Exchanges]);
    rig.script.lose_disk(b);
    rig.script.wait(10 * SECOND);
    rig.allow(&[Writes]);
    rig.send(a, get("other"));
    promised("the replicas with the deleted value", rig.holders(KEY), vec![])
}

#[test]
fn a_delete_that_is_collected_during_the_read_of_a_home_counts() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::with(|options| options.timing.request_timeout = 2 * MINUTE);
    rig.write(a, put(KEY, "v"));
    rig.block(&[Exchanges]);
    rig.lose(Writes, a, &[b]);
    rig.delete(a, KEY);
    rig.await_rest();
    assert_eq!(rig.holders(KEY), [b]);

    // b answers its own read with the value. c answers once the tombstone is gone.
    rig.script.cut(a, b, true);
    rig.hold(Reads, b, &[a, c]);
    let asked = rig.ask(b, get(KEY));
    assert_eq!(rig.script.counters(b).ledger_quorum_reads, 1);
    rig.script.cut(a, b, false);
    rig.allow(&[Exchanges]);
    rig.wait_until("the collection", |rig| rig.with_trace_of(KEY).is_empty());
    assert_eq!(rig.script.answer(asked), None);
    rig.script.release_messages();
    promised("the get", value(&rig.await_answer(asked)), None)
}

#[test]
fn a_deleted_key_leaves_the_records_and_the_ledgers() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.write(a, put(KEY, "v"));
    rig.delete(a, KEY);
    assert_eq!(rig.unfinished(), [a, b, c]);
    rig.script.wait(MINUTE);
    promised("the disks that know the key", rig.with_trace_of(KEY), vec![])
}

#[test]
fn expired_keys_are_forgotten_without_a_request_and_their_numbers_go_on() {
    let (mut rig, [a, b, _]) = Rig::new();
    rig.write(a, expiring(SECOND, put(KEY, "v")));
    let expiry = Some(Expiry::After(SECOND));
    let set = Command::Set { value: "v".into(), expiry, only_if: None, returns_old: false };
    let last = rig.write(a, update(KEY, set));
    rig.wait_until("the collection", |rig| rig.with_trace_of(KEY).is_empty());
    rig.script.power_cut();
    rig.script.wait(SECOND);
    assert!(rig.write(b, create(KEY, "w")).counter > last.counter);
}

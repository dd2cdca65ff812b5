//! Nodes die, pause or lose rows while partitions are transferred. Most tests replay known bugs of
//! other systems, under the names that those bugs have.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::Reply;
use dynamo_register::Stage;
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::{Script, join, leave, remove};

use crate::steps::{
    AT_REST, COLLECTED, SETTLED, all_are_there, committed, keys, keys_beside, milliseconds,
    one_copy, put_all, rows_are_where_they_belong, shown, stored, value_of,
};

const KEY: &str = "cart";

/// Known bug: a put is lost because its only copy is a hint for a leaving node.
#[test]
fn a_hint_for_a_leaving_replica_reaches_the_new_set() {
    for delay in [0, 30, 100, 300, 1_000, 3_000, 20_000] {
        let mut script = Script::with_spares(4, 1);
        let hosts = script.replicas_first(KEY);
        let (members, fallback, new) = (&hosts[..3], hosts[3], HostIndex(4));
        for member in members {
            script.pause(*member);
        }
        script.wait(SETTLED);
        stored(&script.mutate(fallback, KEY, Some("milk"), &[], one_copy()));
        assert_eq!(script.holders(KEY), [], "nobody else has it");
        let intended = script.hints_of(fallback, KEY);
        let leaver = *intended.first().expect("a hint is kept");
        let other = members.iter().copied().find(|member| *member != leaver).expect("three");
        script.pause(fallback);
        for member in members {
            script.resume(*member);
        }
        script.wait(SETTLED);
        committed(&script.change(other, &[join(new), leave(leaver)]));
        script.wait(milliseconds(delay));
        script.resume(fallback);
        script.await_rest(AT_REST);
        script.wait(SETTLED);
        assert_eq!(script.status(other, leaver), MemberStatus::Removed);
        assert_eq!(script.hints(fallback), 0, "after {delay} ms the hint stays");
        assert_ne!(script.holders(KEY), [], "it is lost after {delay} ms");
        // One member has the value now, and anti-entropy takes it to the others.
        script.wait(COLLECTED);
        for at in script.serving() {
            assert_eq!(script.read(at, KEY).values, ["milk"], "at {at} after {delay} ms");
        }
        rows_are_where_they_belong(&script, &[KEY.to_owned()]);
    }
}

/// Known bug: a node drops its copy of a partition before all new replicas have one, or the
/// transfer is cancelled and only partial copies remain.
#[test]
fn a_source_keeps_its_copy_until_the_transfer_is_done() {
    let mut dropped = 0;
    for cancel_after in [None, Some(10), Some(60), Some(300)] {
        let mut script = Script::with_spares(4, 1);
        let hosts = script.replicas_first(KEY);
        let (leaver, at, new) = (hosts[0], hosts[1], HostIndex(4));
        let keys = keys("key", 150);
        put_all(&mut script, &hosts[..4], &keys);
        script.wait(Duration::from_secs(1));
        script.slow_disk(new, 40);
        committed(&script.change(at, &[join(new), leave(leaver)]));
        let begun = script.elapsed();
        let mut cancel = cancel_after.map(|delay| begun + milliseconds(delay));
        while script.unrest(&hosts).is_some() {
            for key in &keys {
                let holders = script.holders(key);
                assert!(holders.len() >= 3, "{key} is at {holders:?} alone");
                if holders.len() == 3 {
                    let set = script.replica_set(at, script.partition_of(key));
                    dropped += usize::from(!holders.contains(&leaver));
                    assert!(holders.iter().all(|host| set.contains(host)), "{holders:?}, {set:?}");
                }
            }
            if cancel.is_some_and(|due| script.elapsed() >= due) {
                cancel = None;
                script.cancel(hosts[2]);
            }
            script.wait(milliseconds(3));
            assert!(script.elapsed() < AT_REST, "{:?}", script.unrest(&hosts));
        }
        rows_are_where_they_belong(&script, &keys);
        // An empty change plans again what the cancel stopped.
        committed(&script.change(at, &[]));
        script.await_rest(AT_REST);
        all_are_there(&mut script, &keys);
        rows_are_where_they_belong(&script, &keys);
        assert_eq!(script.object_rows(leaver), 0);
    }
    assert!(dropped > 0, "nobody dropped anything");
}

/// The source, the receiver or the driver of a transfer is killed during it. Records that arrived
/// before are not sent again, except those that were in flight.
#[test]
fn a_transfer_resumes_after_a_node_is_killed() {
    for crash in [Crash::Process, Crash::Power] {
        let (mut script, [driver, at, source, new], keys, before) = stream(STREAMED);
        let mut parts = [STREAMED / 4, STREAMED / 2, STREAMED * 3 / 4].into_iter();
        for (killed, part) in [source, new, driver].into_iter().zip(&mut parts) {
            let arrived = |script: &Script| script.object_rows(new) >= part;
            assert!(script.wait_for(AT_REST, milliseconds(1), arrived), "{part} came");
            let there = script.object_rows(new);
            assert!(there < STREAMED, "{killed} is killed too late: {there} records came");
            let stage = script.register(at, script.partition_of(KEY)).stage();
            assert_eq!(stage, Some(Stage::Fenced), "{killed} is killed during the transfer");
            script.crash(killed, crash);
        }
        let arrived = |script: &Script| script.object_rows(new) == STREAMED;
        assert!(script.wait_for(AT_REST, milliseconds(100), arrived));
        script.cut(new, driver, false);
        script.cut(new, at, false);
        script.await_rest(AT_REST);
        let sent = usize::try_from(script.records_sent() - before).expect("a few thousand");
        assert!(sent <= STREAMED + 3 * WINDOW, "{crash:?}: {sent} records were sent");
        // Wait until the links to the node that was killed last are up again.
        script.wait(Duration::from_secs(2));
        for by in script.serving() {
            for key in &keys {
                assert_eq!(script.read(by, key).values, [streamed(key)], "{key} at {by}");
            }
        }
        rows_are_where_they_belong(&script, &keys);
    }
}

/// The link between source and receiver is cut twenty times during one transfer. Each cut costs at
/// most the records in flight.
#[test]
fn a_transfer_resumes_after_its_link_is_cut() {
    const CUTS: usize = 20;
    let (mut script, [driver, at, source, new], keys, before) = stream(LONG_STREAM);
    for cut in 1..=CUTS {
        let part = LONG_STREAM * cut / (CUTS + 1);
        let arrived = |script: &Script| script.object_rows(new) >= part;
        assert!(script.wait_for(AT_REST, milliseconds(1), arrived), "{part} came");
        let there = script.object_rows(new);
        assert!(there < LONG_STREAM, "cut {cut} is too late: {there} records came");
        script.cut(new, source, true);
        // Wait until both sides have noticed the cut.
        script.wait(Duration::from_secs(4));
        script.cut(new, source, false);
    }
    let arrived = |script: &Script| script.object_rows(new) == LONG_STREAM;
    assert!(script.wait_for(AT_REST, milliseconds(100), arrived));
    script.cut(new, driver, false);
    script.cut(new, at, false);
    script.await_rest(AT_REST);
    let sent = usize::try_from(script.records_sent() - before).expect("a few thousand");
    assert!(sent <= LONG_STREAM + CUTS * WINDOW, "{sent} records were sent");
    for by in script.serving() {
        for key in &keys {
            assert_eq!(script.read(by, key).values, [streamed(key)], "{key} at {by}");
        }
    }
    rows_are_where_they_belong(&script, &keys);
}

/// All nodes restart after a partition's new set was committed, and before the leaving node has
/// compared its copy with anyone. It still hands over what it has, and gets no newer writes.
#[test]
fn a_leaving_node_hands_over_after_all_nodes_restart() {
    for crash in [Crash::Process, Crash::Power] {
        let mut script = Script::with_spares(3, 1);
        let hosts = script.replicas_first(KEY);
        let (leaver, at, new) = (hosts[0], hosts[1], hosts[3]);
        let partition = script.partition_of(KEY);
        let keys = keys_beside(&script, KEY, 20);
        put_all(&mut script, &hosts[..3], &keys);
        script.wait(Duration::from_secs(1));
        committed(&script.change(at, &[join(new), leave(leaver)]));
        let is_committed = |script: &Script| {
            script.register(at, partition).stage() == Some(Stage::Committed)
                && script.register(leaver, partition).stage() == Some(Stage::Committed)
        };
        assert!(script.wait_for(AT_REST, Duration::from_micros(50), is_committed));
        script.isolate(leaver, true);
        for key in &keys {
            script.write(at, key, "later", &[]);
        }
        for host in &hosts {
            script.crash(*host, crash);
        }
        script.wait(Duration::from_secs(1));
        script.isolate(leaver, false);
        script.await_rest(AT_REST);
        for by in script.serving() {
            for key in &keys {
                let values = script.read(by, key).values;
                assert!(values.contains(&"later".to_owned()), "{key} at {by}: {values:?}");
            }
        }
        assert_eq!(
            script.node(leaver).anti_entropy().pieces_stored,
            0,
            "{crash:?}: nothing is sent to it"
        );
        rows_are_where_they_belong(&script, &keys);
        assert_eq!(script.object_rows(leaver), 0);
    }
}

/// How many records a partition has if its transfer must take long.
const LONG_STREAM: usize = 2_500;
/// The value of a key in these partitions.
fn streamed(key: &str) -> String {
    format!("{key:x>STREAMED_BYTES$}")
}

/// Begins to transfer a partition of this many records to a node with a slow disk. Returns the
/// driver (which leaves), the node that got the commit, the source and the new node, then the keys,
/// and how many records had been sent before.
///
/// The new node can reach only the source. With several sources, it would get some records more
/// than once anyway.
fn stream(records: usize) -> (Script, [HostIndex; 4], Vec<String>, u64) {
    let mut script = Script::with_spares(3, 1);
    let hosts: [HostIndex; 4] = script.replicas_first(KEY).try_into().expect("four");
    let [driver, at, _, new] = hosts;
    let keys = keys_beside(&script, KEY, records);
    for key in &keys {
        script.write(at, key, &streamed(key), &[]);
    }
    script.cut(new, driver, true);
    script.cut(new, at, true);
    script.wait(Duration::from_secs(30));
    let before = script.records_sent();
    script.slow_disk(new, 20);
    committed(&script.change(at, &[join(new), leave(driver)]));
    (script, hosts, keys, before)
}

/// How many records the transferred partition has.
const STREAMED: usize = 600;
/// The length of each record's value.
const STREAMED_BYTES: usize = 4_000;
/// The most records in flight in one exchange: its window and one message.
const WINDOW: usize = ((256 + 32) << 10) / STREAMED_BYTES;

/// Known bug: an unreadable row stops a transfer, or is lost in it.
#[test]
fn a_corrupt_row_holds_up_no_transfer() {
    for damaged in 0..3 {
        let mut script = Script::with_spares(4, 1);
        let hosts = script.replicas_first(KEY);
        let new = HostIndex(4);
        let keys = keys_beside(&script, KEY, 40);
        put_all(&mut script, &hosts[..4], &keys);
        script.wait(Duration::from_secs(1));
        for key in [&keys[0], &keys[20], &keys[39]] {
            assert!(script.damage(hosts[damaged], key), "{key} is there");
        }
        committed(&script.change(hosts[1], &[join(new), leave(hosts[0])]));
        script.await_rest(AT_REST);
        script.wait(COLLECTED);
        assert_eq!(script.status(hosts[1], hosts[0]), MemberStatus::Removed);
        all_are_there(&mut script, &keys);
        rows_are_where_they_belong(&script, &keys);
    }
}

/// Known bug: a node leaves before all others have heard of it, and tells them that keys are
/// missing.
#[test]
fn a_leaving_node_waits_until_all_nodes_know_of_it() {
    let mut script = Script::with_spares(4, 2);
    let hosts = script.replicas_first(KEY);
    // The unaware node holds no partitions, so it must not delay the leave.
    let (leaver, at, new, unaware) = (hosts[0], hosts[1], HostIndex(4), HostIndex(5));
    let keys = keys_beside(&script, KEY, 60);
    put_all(&mut script, &hosts[..4], &keys);
    script.wait(Duration::from_secs(1));
    script.isolate(unaware, true);
    script.wait(SETTLED);
    script.slow_disk(new, 20);
    committed(&script.change(at, &[join(new), leave(leaver)]));
    let aware: Vec<HostIndex> =
        script.hosts().into_iter().filter(|host| *host != unaware).collect();
    while script.unrest(&aware).is_some() {
        assert!(script.elapsed() < AT_REST, "{:?}", script.unrest(&aware));
        if script.status(at, leaver) == MemberStatus::Removed {
            assert_eq!(script.object_rows(leaver), 0, "it went before it was done");
            for partition in script.partitions() {
                assert!(!script.replica_set(leaver, partition).contains(&leaver), "{partition}");
            }
        }
        script.wait(milliseconds(5));
    }
    assert_eq!(script.status(at, leaver), MemberStatus::Removed);
    assert!(script.replica_set(unaware, script.partition_of(KEY)).contains(&leaver));
    script.isolate(unaware, false);
    let mut answered = 0;
    for round in 0..200 {
        let key = &keys[round % keys.len()];
        for r in [Some(1), None] {
            if let Some(values) = shown(&script.get(unaware, key, r)) {
                assert_eq!(values, [value_of(key)], "in round {round}");
                answered += 1;
            }
        }
        script.wait(milliseconds(10));
    }
    assert!(answered > 100, "{answered} gets were answered");
    script.await_rest(AT_REST);
    all_are_there(&mut script, &keys);
}

/// Known bug: a replaced node starts again, takes part, and brings back what was deleted since.
#[test]
fn a_replaced_node_that_returns_takes_no_part() {
    let mut script = Script::with_spares(4, 1);
    let hosts = script.replicas_first(KEY);
    let (replaced, others, new) = (hosts[2], [hosts[0], hosts[1], hosts[3]], HostIndex(4));
    let deleted = keys_beside(&script, KEY, 10);
    let mut seen = Vec::new();
    for key in &deleted {
        seen.push(script.write(hosts[0], key, "old", &[]));
    }
    script.wait(Duration::from_secs(2));
    assert!(deleted.iter().all(|key| script.has_row(replaced, key)));
    script.isolate(replaced, true);
    // Only the replaced node ever has this key.
    let unseen = keys_beside(&script, KEY, 11).pop().expect("eleven");
    script.wait(SETTLED);
    stored(&script.mutate(replaced, &unseen, Some("unseen"), &[], one_copy()));
    committed(&script.change(others[0], &[join(new), remove(replaced)]));
    let staying = [others[0], others[1], others[2], new];
    script.await_rest_of(&staying, AT_REST);
    for (key, context) in deleted.iter().zip(&seen) {
        script.delete(others[1], key, &[context]);
    }
    script.wait(COLLECTED * 2);
    for key in &deleted {
        assert_eq!(script.holders(key), [replaced], "collected by all that count");
    }

    script.crash(replaced, Crash::Process);
    script.wait(SETTLED);
    script.isolate(replaced, false);
    script.await_rest(AT_REST);
    script.wait(COLLECTED);
    for by in script.hosts() {
        assert_eq!(script.status(by, replaced), MemberStatus::Removed, "in the eyes of {by}");
        for partition in script.partitions() {
            assert!(!script.replica_set(by, partition).contains(&replaced), "{by}, {partition}");
        }
    }
    assert_eq!(script.object_rows(replaced), 0, "it keeps nothing");
    for at in staying {
        assert_eq!(script.read(at, &unseen).values, ["unseen"], "{at} lacks the orphaned key");
        for key in &deleted {
            assert!(script.read(at, key).values.is_empty(), "{key} is back at {at}");
        }
    }
    rows_are_where_they_belong(&script, &[unseen]);
    let reply = script.change(others[0], &[join(replaced)]);
    assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
}

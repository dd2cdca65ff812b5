//! Hints after restarts, without room, and beside rows that cannot be read (Paper §4.6).

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Failure, Reply};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::script::Script;

use super::{SECOND, node, put_with_w, row_keys};
use crate::steps::{keys, stored};

/// Puts a value of 300 bytes.
fn put(script: &mut Script, at: HostIndex, key: &str, w: u8) -> Reply {
    let reply = put_with_w(script, at, key, &value(), w);
    script.wait(3 * SECOND);
    reply
}

fn value() -> String {
    "v".repeat(300)
}

/// Keys with the same replicas, these replicas, and the other nodes.
fn keys_of_one_set(script: &Script, count: usize) -> (Vec<String>, Vec<HostIndex>, Vec<HostIndex>) {
    let (replicas, others) = script.replicas_of("k0");
    let names = (0..).map(|number| format!("k{number}"));
    let of_set = names.filter(|key| script.replicas_of(key).0 == replicas);
    (of_set.take(count).collect(), replicas, others)
}

fn hints(script: &Script, at: HostIndex) -> u64 {
    script.node(at).hints().map(|(_, count)| count.rows).sum()
}

#[test]
fn a_fallback_hands_its_hints_over_after_a_restart() {
    let mut script = Script::lockstep(5, 3);
    let (replicas, fallbacks) = script.replicas_of("k");
    replicas.iter().for_each(|replica| script.isolate(*replica, true));
    // Only the two fallbacks have the value.
    stored(&put(&mut script, fallbacks[0], "k", 2));
    for at in &fallbacks {
        assert_eq!(hints(&script, *at), 1, "at {at}");
        script.restart(*at);
        script.await_start(*at);
        assert_eq!(hints(&script, *at), 1, "a restart neither loses a hint nor makes one");
    }
    // A replica that returns gets the value, although the fallback has restarted since the put.
    for fallback in &fallbacks {
        let target = script.hints_of(*fallback, "k")[0];
        script.isolate(target, false);
        assert!(script.has_row(target, "k"), "{fallback} has handed nothing to {target}");
        assert_eq!((hints(&script, *fallback), script.node(*fallback).hint_bytes()), (0, 0));
    }
}

#[test]
fn a_fallback_without_room_refuses_new_hints_and_keeps_the_old_ones() {
    let mut script = Script::lockstep(5, 3);
    script.config().hint_bytes_max = 4 << 10;
    (1..=5).for_each(|number| script.restart(node(number)));
    let (keys, replicas, fallbacks) = keys_of_one_set(&script, 40);
    replicas.iter().for_each(|replica| script.isolate(*replica, true));

    let (mut kept, mut refused) = (Vec::new(), None);
    for key in &keys {
        match put(&mut script, fallbacks[0], key, 2) {
            Reply::Stored { .. } => kept.push(key),
            Reply::Failed(Failure::StorageFull) => {
                refused = Some(key);
                break;
            }
            other => panic!("{key}: {other:?}"),
        }
    }
    let refused = refused.expect("4 KiB are soon full");
    assert!(kept.len() > 2, "{kept:?}");
    for at in &fallbacks {
        assert!(script.node(*at).hint_bytes() <= 4 << 10, "at {at}");
        assert!(script.node(*at).is_idle(), "{at} waits for room that does not come");
    }

    // The values in hints can be read, and puts that need no hint still succeed.
    for key in &kept {
        assert_eq!(script.read(fallbacks[1], key).values, [value()]);
    }
    let mut names = (0..).map(|number| format!("own{number}"));
    let own = names.find(|key| script.replicas_of(key).0.contains(&fallbacks[0]));
    let own = &own.expect("some partition is its own");
    stored(&put(&mut script, fallbacks[0], own, 1));
    assert!(script.has_row(fallbacks[0], own));

    // The intended nodes take their hints while the fallbacks' disks are full too. The fallbacks
    // can remove the hints only once there is room.
    script.faults().full_disks.extend(fallbacks.iter().copied());
    replicas.iter().for_each(|replica| script.isolate(*replica, false));
    script.wait(Duration::from_secs(5));
    for key in &kept {
        let copies = replicas.iter().filter(|at| script.has_row(**at, key)).count();
        assert!(copies >= 2, "{key} reached {copies}");
    }
    assert!(fallbacks.iter().all(|at| hints(&script, *at) > 0), "there is no room to remove one");
    script.faults().full_disks.clear();
    script.wait(Duration::from_secs(5));
    for at in &fallbacks {
        assert_eq!((hints(&script, *at), script.node(*at).hint_bytes()), (0, 0), "at {at}");
    }
    assert!((1..=5).all(|number| !script.has_row(node(number), refused)), "it was not applied");
    stored(&put(&mut script, fallbacks[0], refused, 3));
}

#[test]
fn a_corrupt_hint_holds_up_no_other_hint() {
    let mut script = Script::lockstep(5, 3);
    let (keys, replicas, fallbacks) = keys_of_one_set(&script, 12);
    replicas.iter().for_each(|replica| script.isolate(*replica, true));
    for key in &keys {
        stored(&put(&mut script, fallbacks[0], key, 2));
    }
    let sender = fallbacks[0];
    let hint_rows = row_keys(&script, sender, Column::Hints);
    assert_eq!(hint_rows.len(), keys.len());
    let unreadable = hint_rows[5].clone();
    let (target, _, name) = rows::parse_hint_key(&unreadable).unwrap();
    assert!(script.damage_row(sender, Column::Hints, unreadable));
    let key = name.key.to_string();
    let key_of = |row| rows::parse_hint_key(row).unwrap();

    replicas.iter().for_each(|replica| script.isolate(*replica, false));
    // No time has passed, so hinted handoff has brought the records, and not anti-entropy.
    for (to, _, name) in hint_rows.iter().map(key_of).filter(|(_, _, other)| *other != name) {
        assert!(
            script.has_row(script.host_of(to), &name.key.to_string()),
            "{name} did not reach {to}"
        );
    }
    assert!(!script.has_row(script.host_of(target), &key), "nobody could read it");
    // The corrupt hint is gone, so it is neither read again nor counted.
    assert_eq!(row_keys(&script, sender, Column::Hints).len(), 0);
    assert_eq!((hints(&script, sender), script.node(sender).hint_bytes()), (0, 0));
    let damaged = script.counters(sender).rows_damaged;
    assert!(damaged > 0, "the damage is counted");
    // The other fallback had a hint of the object too, and the replicas exchange what they
    // received.
    script.wait(Duration::from_secs(40));
    assert!(replicas.iter().all(|replica| script.has_row(*replica, &key)));
    assert_eq!(script.counters(sender).rows_damaged, damaged);
}

/// The same for anti-entropy: the readable rows get through, and the other replicas replace the
/// corrupt one.
#[test]
fn a_corrupt_row_holds_up_no_other_row_in_anti_entropy() {
    let mut script = Script::lockstep(3, 3);
    let keys = keys("k", 12);
    for key in &keys[..6] {
        put(&mut script, node(1), key, 3);
    }
    script.isolate(node(3), true);
    for key in &keys[6..] {
        put(&mut script, node(1), key, 2);
    }
    assert!(script.damage(node(1), &keys[7]));
    script.isolate(node(2), true);
    script.cut(node(1), node(3), false);
    script.wait(Duration::from_secs(60));
    let missing: Vec<_> = keys.iter().filter(|key| !script.has_row(node(3), key)).collect();
    assert_eq!(missing, [&keys[7]], "one row holds nobody else up");
    script.isolate(node(2), false);
    script.wait(Duration::from_secs(60));
    assert!((1..=3).all(|at| script.incomplete_partitions(node(at)) == 0));
    for at in 1..=3 {
        assert!(keys.iter().all(|key| script.has_row(node(at), key)), "at node {at}");
    }
}

/// A start counts the bytes on disk, and a running node adds up their changes.
#[test]
fn a_hint_that_changes_is_counted_with_the_size_of_its_row() {
    let mut script = Script::lockstep(5, 3);
    let (replicas, fallbacks) = script.replicas_of("k");
    for replica in replicas {
        script.isolate(replica, true);
    }
    script.write(fallbacks[0], "k", "first", &[]);
    // The second put loads the hint, and the third one finds it in the slot.
    script.faults().held_disks.extend(&fallbacks);
    for value in ["second", "third"] {
        script.ask_put(fallbacks[0], "k", Some(value), &[]);
    }
    script.release_disks();
    assert_eq!(script.read(fallbacks[0], "k").values, ["first", "second", "third"]);

    for fallback in fallbacks {
        let counted = script.node(fallback).hint_bytes();
        script.restart(fallback);
        assert_eq!(counted, script.node(fallback).hint_bytes());
    }
}

//! A deleted value does not come back after all replicas have garbage-collected its tombstone,
//! whatever was still on its way by then.
//!
//! Each history needs a coincidence that random runs do not meet: a late hint, a lost write and a
//! collection in the one harmful order.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::Reply;
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::{Script, name};

use crate::lockstep::replica_write;
use crate::steps::{COLLECTED, SETTLED, all_are_there, keys_beside, put_all};

const KEY: &str = "cart";
/// The first value, which is deleted.
const DELETED: &str = "milk";

/// Puts the value while one replica is cut off. Returns the context of the put, and the node that
/// keeps the hint.
fn put_with_hint(
    script: &mut Script,
    hosts: &[HostIndex],
    missing: HostIndex,
) -> (String, HostIndex) {
    script.isolate(missing, true);
    script.wait(SETTLED);
    let context = script.write(hosts[0], KEY, DELETED, &[]);
    script.wait(Duration::from_secs(1));
    let keeper = hosts.iter().copied().find(|host| script.hints(*host) > 0);
    (context, keeper.expect("somebody keeps a hint"))
}

/// Checks that a read of this many replicas shows no value.
fn shows_nothing(script: &mut Script, at: HostIndex, r: u8) -> Result<(), String> {
    match script.get(at, KEY, Some(r)) {
        Reply::Object(object) if object.siblings.is_empty() => Ok(()),
        reply => Err(format!("{at}, asked for {r} replies, shows {reply:?}")),
    }
}

fn holders(script: &Script, replicas: &[HostIndex]) -> usize {
    replicas.iter().filter(|host| script.has_row(**host, KEY)).count()
}

/// A fallback keeps a hint whose data the target already got from anti-entropy. By the
/// time the fallback wakes up, only the replicas' horizons remember the delete. Then the target is
/// unreachable again, and a read asks the fallback in its place.
#[test]
fn history_13_a_hint_is_not_shown_after_its_delete_was_collected() -> Result<(), String> {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    let replicas = &hosts[..3];
    let (context, keeper) = put_with_hint(&mut script, &hosts, hosts[1]);
    script.pause(keeper);
    script.isolate(hosts[1], false);
    script.wait(COLLECTED);
    assert!(script.has_row(hosts[1], KEY), "anti-entropy brought it");
    script.delete(hosts[0], KEY, &[&context]);
    script.wait(COLLECTED);
    assert_eq!(holders(&script, replicas), 0, "the tombstone was collected");
    script.isolate(hosts[1], true);
    script.resume(keeper);
    script.wait(SETTLED);
    assert!(script.hints(keeper) > 0);
    shows_nothing(&mut script, hosts[0], 3)
}

/// A replica gets a delete, but not yet the value that the delete replaced.
#[test]
pub(crate) fn history_2_a_tombstone_stays_while_what_it_replaced_is_on_its_way()
-> Result<(), String> {
    let mut script = Script::without_anti_entropy(5);
    let hosts = script.replicas_first(KEY);
    let (context, keeper) = put_with_hint(&mut script, &hosts, hosts[2]);
    script.pause(keeper);
    script.isolate(hosts[2], false);
    script.wait(SETTLED);
    assert!(!script.has_row(hosts[2], KEY), "only the hint would bring it");
    script.delete(hosts[0], KEY, &[&context]);
    script.wait(COLLECTED);
    script.resume(keeper);
    script.wait(COLLECTED);
    assert_eq!(script.hints(keeper), 0, "it was handed over");
    shows_nothing(&mut script, hosts[2], 1)
}

/// A replica incorporates a delete into its clock, and loses it before syncing it. Had
/// the replica reported that clock earlier, the others would have collected the delete.
#[test]
fn history_12_a_delete_that_one_replica_may_lose_is_not_collected() -> Result<(), String> {
    let mut script = Script::new(4);
    script.buffer_writes();
    let hosts = script.replicas_first(KEY);
    // The third replica syncs the puts that the first one coordinates, so the loser only buffers
    // them.
    let (loser, others) = (hosts[1], [hosts[0], hosts[2]]);
    let context = script.write(hosts[0], KEY, DELETED, &[]);
    // Wait until just after a checkpoint, ten seconds before the next one.
    script.wait_until(Duration::from_millis(50_500));
    assert_eq!(holders(&script, &hosts[..3]), 3);
    script.delete(hosts[0], KEY, &[&context]);
    script.wait(Duration::from_millis(50));
    // After a restart, the other replicas have no clock to report yet. A report would make the
    // loser sync.
    for other in others {
        script.crash(other, Crash::Process);
    }
    script.wait(Duration::from_secs(6));
    script.crash(loser, Crash::PowerAtWorst);
    script.isolate(loser, true);
    script.wait(SETTLED);
    assert!(shows_nothing(&mut script, loser, 1).is_err(), "the delete is lost there");
    script.wait(COLLECTED);
    script.isolate(loser, false);
    script.wait(COLLECTED);
    if script.rollbacks_noticed() > 0 {
        return Err("a power cut was taken for a disk that was set back".to_owned());
    }
    shows_nothing(&mut script, loser, 1)
}

/// All replicas lose a row of another key at once, and therefore forget their clocks. Only their
/// horizons still know what they had collected, and a fallback still keeps an older hint.
#[test]
fn damage_to_all_copies_at_once_brings_no_collected_value_back() -> Result<(), String> {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    let replicas = &hosts[..3];
    let others = keys_beside(&script, KEY, replicas.len());
    put_all(&mut script, replicas, &others);
    let (context, keeper) = put_with_hint(&mut script, &hosts, hosts[1]);
    script.pause(keeper);
    script.isolate(hosts[1], false);
    script.wait(COLLECTED);
    script.delete(hosts[0], KEY, &[&context]);
    script.wait(COLLECTED);
    assert_eq!(holders(&script, replicas), 0, "the tombstone was collected");
    for (replica, other) in replicas.iter().zip(&others) {
        script.isolate(*replica, true);
        assert!(script.damage(*replica, other));
    }
    // Longer than a scrub takes to find the damage, while no replica can repair another.
    script.wait(COLLECTED);
    assert!(replicas.iter().all(|replica| script.incomplete_partitions(*replica) > 0));
    for replica in replicas {
        script.isolate(*replica, false);
    }
    script.wait(COLLECTED);
    assert!(replicas.iter().all(|replica| script.incomplete_partitions(*replica) == 0));
    script.resume(keeper);
    script.wait(COLLECTED);
    assert_eq!(script.hints(keeper), 0, "it was handed over");
    all_are_there(&mut script, &others);
    shows_nothing(&mut script, hosts[0], 3)
}

/// An incomplete copy has no clock by which to refuse a late write. The write arrives at each moment
/// of the copy's last exchange, and just after it.
#[test]
fn a_late_write_at_an_incomplete_member_brings_no_collected_value_back() {
    const STEP: Duration = Duration::from_micros(250);
    for steps in 0.. {
        let mut script = Script::new(3);
        let [first, second, damaged] = script.hosts()[..] else { panic!("three nodes") };
        let other = keys_beside(&script, KEY, 1);
        put_all(&mut script, &[first], &other);
        let context = script.write(first, KEY, DELETED, &[]);
        script.wait(SETTLED);
        let late = script.record(first, KEY);
        script.delete(first, KEY, &[&context]);
        assert!(script.wait_for(COLLECTED, SETTLED, |script| script.holders(KEY).is_empty()));
        script.cut(second, damaged, true);
        assert!(script.damage(damaged, &other[0]));
        script.get(damaged, &other[0], None);
        script.wait(SETTLED);
        assert_eq!(script.incomplete_partitions(damaged), 1);
        script.cut(second, damaged, false);
        let is_connected = |script: &Script| script.node(damaged).unreachable_members().is_empty();
        assert!(script.wait_for(SETTLED, STEP, is_connected));
        script.wait(steps * STEP);
        let was_complete = script.incomplete_partitions(damaged) == 0;
        script.receive(damaged, first, replica_write(name(KEY), &late, None));
        let is_back = |script: &Script| {
            script.incomplete_partitions(damaged) == 0 && script.has_row(damaged, KEY)
        };
        assert!(!script.wait_for(400 * STEP, STEP, is_back), "a complete copy has the value");
        script.wait(COLLECTED);
        assert_eq!(script.incomplete_partitions(damaged), 0);
        assert_eq!(script.holders(KEY), [], "the write arrived after {steps} steps");
        if was_complete {
            return assert!(steps > 1, "no write arrived during the exchange");
        }
        assert!(steps < 100, "the exchange takes longer than a few round trips");
    }
}

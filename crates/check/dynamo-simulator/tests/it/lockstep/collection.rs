//! Garbage collection keeps up with deletes and expiry. All times are virtual.

use bytes::Bytes;
use dynamo_messages::{Options, Reply};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::script::Script;
use dynamo_types::PartitionCount;
use dynamo_versioning::ClientContext;

use super::{SECOND, node};

fn put_and_delete(script: &mut Script, number: usize) {
    let key = &format!("key{number}");
    let context = script.write(node(1), key, "v", &[]);
    script.delete(node(1), key, &[&context]);
}

fn objects(script: &Script) -> usize {
    script.object_rows(node(1))
}

/// The bytes of all checkpoints on the disk.
fn checkpoint_bytes(script: &Script) -> usize {
    let row = |id| script.disk(node(1)).peek(Column::Meta, &rows::checkpoint_key(id));
    script.partitions().into_iter().filter_map(row).map(Bytes::len).sum()
}

#[test]
fn steady_deletes_are_collected_in_every_partition() {
    let mut script = Script::lockstep(1, 1);
    // 200 deletes a second. A checkpoint makes them causally stable every ten seconds.
    for tick in 0..230 {
        (0..20).for_each(|number| put_and_delete(&mut script, tick * 20 + number));
        script.wait(SECOND / 10);
    }
    assert_eq!(objects(&script), 600, "only the deletes since the last checkpoint are left");
}

#[test]
fn deletes_that_a_member_has_not_reported_are_not_read() {
    let mut script = Script::lockstep(3, 3);
    (0..50).for_each(|number| put_and_delete(&mut script, number));
    script.wait(30 * SECOND);
    assert_eq!(objects(&script), 0);
    script.isolate(node(3), true);
    (50..100).for_each(|number| put_and_delete(&mut script, number));
    script.seen().loads_in_background.clear();
    script.wait(30 * SECOND);
    assert_eq!(script.node(node(1)).dead_records(), 50);
    assert!(!script.seen().loads_in_background.contains(&true));
    script.isolate(node(3), false);
    script.wait(60 * SECOND);
    assert_eq!((objects(&script), script.node(node(1)).dead_records()), (0, 0));
}

#[test]
fn a_large_backlog_is_collected_faster_than_a_small_one() {
    let mut script = Script::lockstep(1, 1);
    (0..10_000).for_each(|number| put_and_delete(&mut script, number));
    script.wait(11 * SECOND);
    // The ten ticks since the checkpoint would collect 256 records each of a small backlog.
    assert!(objects(&script) < 10_000 - 10 * 256, "{} rows", objects(&script));
}

#[test]
fn deletes_from_before_a_restart_are_found_faster_than_the_scrub_reads() {
    let mut script = Script::lockstep(1, 1);
    (0..3000).for_each(|number| put_and_delete(&mut script, number));
    script.restart(node(1));
    script.wait(SECOND / 2);
    assert_eq!(script.node(node(1)).dead_records(), 3000);
    script.wait(13 * SECOND);
    assert_eq!(objects(&script), 0);
}

#[test]
fn sessions_that_expire_faster_than_the_scrub_reads_do_not_pile_up() {
    let mut script = Script::lockstep_with(1, 1, |options| options.settling_period = SECOND / 10);
    script.expire_after(SECOND);
    // 1,200 sessions a second.
    for tick in 0..160 {
        for number in 0..120 {
            script.write(node(1), &format!("key{tick}-{number}"), "v", &[]);
        }
        script.wait(SECOND / 10);
    }
    // Those of the six seconds since the last checkpoint are not causally stable yet.
    assert!(objects(&script) < 8 * 1200, "{} rows", objects(&script));
}

#[test]
fn a_refused_delete_leaves_no_dead_record() {
    let mut script = Script::lockstep(1, 1);
    let context = script.write(node(1), "k", "v", &[]);
    script.faults().full_disks.insert(node(1));
    let reply = script.mutate(node(1), "k", None, &[&context], Options::default());
    assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
    assert_eq!(script.node(node(1)).dead_records(), 0);
}

#[test]
fn a_refused_collection_is_repeated() {
    let mut script = Script::lockstep(1, 1);
    (0..600).for_each(|number| put_and_delete(&mut script, number));
    script.wait(10 * SECOND);
    script.faults().full_disks.insert(node(1));
    script.wait(SECOND);
    assert!(objects(&script) > 0);
    assert_eq!(script.node(node(1)).dead_records(), objects(&script));
    script.faults().full_disks.clear();
    script.wait(SECOND / 2);
    assert_eq!(objects(&script), 0);
}

/// The rate that the limits in docs/internals/anti-entropy.md state.
#[test]
fn a_horizon_takes_about_two_bytes_for_each_living_record_between_collected_ones() {
    let mut script = Script::lockstep(1, 1);
    let mut grow = |numbers: std::ops::Range<usize>| {
        for number in numbers {
            script.write(node(1), &format!("key{}", 2 * number), "v", &[]);
            put_and_delete(&mut script, 2 * number + 1);
        }
        script.wait(21 * SECOND);
        checkpoint_bytes(&script)
    };
    let (before, after) = (grow(0..100), grow(100..1100));
    assert!(after - before < 2200, "{} bytes for 1,000 living records", after - before);
}

#[test]
fn the_replaced_versions_of_a_living_key_do_not_fragment_the_horizon() {
    let mut script =
        Script::lockstep_with(3, 3, |it| it.partitions = PartitionCount::new(1).unwrap());
    let mut context = String::new();
    let mut churn = |numbers: std::ops::Range<usize>| {
        for number in numbers {
            context = script.write(node(1), "visits", &number.to_string(), &[&context]);
            put_and_delete(&mut script, number);
        }
        script.wait(41 * SECOND);
        checkpoint_bytes(&script)
    };
    let (before, after) = (churn(0..200), churn(200..700));
    assert!(after < before + 50, "a checkpoint has grown from {before} to {after} bytes");
    assert_eq!(script.read(node(2), "visits").values, ["699"]);
}

/// The rates that the limits in docs/internals/anti-entropy.md state.
#[test]
fn a_restart_adds_a_few_bytes_to_clocks_and_contexts_and_the_key_stays_writable() {
    let mut script = Script::lockstep(1, 1);
    script.wait(11 * SECOND);
    let mut context = String::new();
    for _ in 0..400 {
        context = script.write(node(1), "k", "v", &[&context]);
        assert!(context.len() <= ClientContext::ISSUED_TEXT_BYTES_MAX);
        script.restart(node(1));
    }
    assert_eq!(script.read(node(1), "k").values, ["v"]);
    assert!(script.record(node(1), "k").context().encoded_len() <= 400 * 12);
    script.wait(31 * SECOND);
    assert_eq!(script.record(node(1), "k").context().interval_count(), 1);
    assert!(checkpoint_bytes(&script) <= 400 * 24);
}

/// The key is written about twice a minute, each time by a new process.
#[test]
fn the_context_of_a_key_in_use_does_not_grow_with_restarts() {
    let mut script = Script::lockstep(3, 3);
    for round in 0..40 {
        let context = script.read(node(1), "k").context;
        script.write(node(1), "k", "v", &[&context]);
        script.wait(25 * SECOND);
        script.restart(node(1));
        let intervals = (1..=3).map(|at| script.record(node(at), "k").context().interval_count());
        assert!(intervals.max() <= Some(8), "after {round} restarts");
    }
}

#[test]
fn the_context_of_a_client_that_never_reads_does_not_grow_with_restarts() {
    let mut script = Script::lockstep(3, 3);
    let mut context = String::new();
    for round in 0..40 {
        // The second put must not get back what the reply to the first has left out.
        for _ in 0..2 {
            context = script.write(node(1), "k", "v", &[&context]);
        }
        assert!(context.len() < 200, "{} bytes after {round} restarts", context.len());
        script.wait(25 * SECOND);
        script.restart(node(1));
        assert!((1..=3).all(|at| script.record(node(at), "k").siblings().len() == 1));
    }
}

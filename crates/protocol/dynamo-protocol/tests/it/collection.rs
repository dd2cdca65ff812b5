//! Garbage collection keeps up with deletes and expiry. All times are virtual.

use std::time::Duration;

use dynamo_messages::{Reply, Request};
use dynamo_protocol::Column;
use dynamo_types::{Bucket, BucketSettings, Profile, Replication};

use crate::cluster::{Cluster, node};

const SECOND: Duration = Duration::from_secs(1);

fn key(number: usize) -> &'static str {
    format!("key{number}").leak()
}

fn put_and_delete(cluster: &mut Cluster, number: usize) {
    let key = key(number);
    let context = cluster.put(node(1), key, "v", "");
    cluster.delete(node(1), key, &context);
}

fn rows(cluster: &Cluster) -> usize {
    cluster.row_keys(node(1), Column::Objects).len()
}

#[test]
fn steady_deletes_are_collected_in_every_partition() {
    let mut cluster = Cluster::new(1, 1);
    // 200 deletes a second. A checkpoint makes them causally stable every ten seconds.
    for tick in 0..230 {
        (0..20).for_each(|number| put_and_delete(&mut cluster, tick * 20 + number));
        cluster.pass(SECOND / 10);
    }
    assert_eq!(rows(&cluster), 600, "only the deletes since the last checkpoint are left");
}

#[test]
fn deletes_that_a_member_has_not_reported_are_not_read() {
    let mut cluster = Cluster::new(3, 3);
    (0..50).for_each(|number| put_and_delete(&mut cluster, number));
    cluster.pass(30 * SECOND);
    assert_eq!(rows(&cluster), 0);
    cluster.isolate(node(3));
    (50..100).for_each(|number| put_and_delete(&mut cluster, number));
    cluster.loads_in_background.clear();
    cluster.pass(30 * SECOND);
    assert_eq!(cluster.node(node(1)).dead_records(), 50);
    assert!(!cluster.loads_in_background.contains(&true));
    cluster.rejoin(node(3));
    cluster.pass(60 * SECOND);
    assert_eq!((rows(&cluster), cluster.node(node(1)).dead_records()), (0, 0));
}

#[test]
fn a_large_backlog_is_collected_faster_than_a_small_one() {
    let mut cluster = Cluster::new(1, 1);
    (0..10_000).for_each(|number| put_and_delete(&mut cluster, number));
    cluster.pass(11 * SECOND);
    // The ten ticks since the checkpoint would collect 256 records each of a small backlog.
    assert!(rows(&cluster) < 10_000 - 10 * 256, "{} rows", rows(&cluster));
}

#[test]
fn deletes_from_before_a_restart_are_found_faster_than_the_scrub_reads() {
    let mut cluster = Cluster::new(1, 1);
    (0..3000).for_each(|number| put_and_delete(&mut cluster, number));
    cluster.restart(node(1));
    cluster.pass(SECOND / 2);
    assert_eq!(cluster.node(node(1)).dead_records(), 3000);
    cluster.pass(13 * SECOND);
    assert_eq!(rows(&cluster), 0);
}

#[test]
fn sessions_that_expire_faster_than_the_scrub_reads_do_not_pile_up() {
    let mut cluster = Cluster::new(1, 1);
    let n = Replication::new(1).unwrap();
    let mut settings = BucketSettings::of_profile(Profile::BusinessLogic, n);
    settings.expiry = Some(SECOND);
    let bucket = Bucket::new("carts").unwrap();
    let reply = cluster.request(node(1), Request::PutBucket { bucket, settings });
    assert!(matches!(reply, Reply::Bucket { .. }), "{reply:?}");
    // 1,200 sessions a second.
    for tick in 0..160 {
        for number in 0..120 {
            cluster.put(node(1), key(tick * 120 + number), "v", "");
        }
        cluster.pass(SECOND / 10);
    }
    // Those of the six seconds since the last checkpoint are not causally stable yet.
    assert!(rows(&cluster) < 8 * 1200, "{} rows", rows(&cluster));
}

#[test]
fn a_refused_delete_leaves_no_dead_record() {
    let mut cluster = Cluster::new(1, 1);
    let context = cluster.put(node(1), "k", "v", "");
    cluster.full_disks.insert(node(1));
    let delete = cluster.mutation("k", None, &context);
    let reply = cluster.request(node(1), Request::Mutate(delete));
    assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
    assert_eq!(cluster.node(node(1)).dead_records(), 0);
}

#[test]
fn a_refused_collection_is_repeated() {
    let mut cluster = Cluster::new(1, 1);
    (0..600).for_each(|number| put_and_delete(&mut cluster, number));
    cluster.pass(10 * SECOND);
    cluster.full_disks.insert(node(1));
    cluster.pass(SECOND);
    assert!(rows(&cluster) > 0);
    assert_eq!(cluster.node(node(1)).dead_records(), rows(&cluster));
    cluster.full_disks.clear();
    cluster.pass(SECOND / 2);
    assert_eq!(rows(&cluster), 0);
}

/// The rate that the limits in docs/internals/anti-entropy.md state.
#[test]
fn a_horizon_takes_about_two_bytes_for_each_living_record_between_collected_ones() {
    let mut cluster = Cluster::new(1, 1);
    let mut grow = |numbers: std::ops::Range<usize>| {
        for number in numbers {
            cluster.put(node(1), key(2 * number), "v", "");
            put_and_delete(&mut cluster, 2 * number + 1);
        }
        cluster.pass(21 * SECOND);
        cluster.checkpoint_bytes(node(1))
    };
    let (before, after) = (grow(0..100), grow(100..1100));
    assert!(after - before < 2200, "{} bytes for 1,000 living records", after - before);
}

/// The rates that the limits in docs/internals/anti-entropy.md state.
#[test]
fn a_restart_adds_a_few_bytes_to_clocks_and_contexts_and_the_key_stays_writable() {
    let mut cluster = Cluster::new(1, 1);
    cluster.pass(11 * SECOND);
    let mut context = String::new();
    for _ in 0..400 {
        context = cluster.put(node(1), "k", "v", &context);
        cluster.restart(node(1));
    }
    assert_eq!(cluster.get(node(1), "k").0, ["v"]);
    assert!(cluster.stored(node(1), "k").context().encoded_len() <= 400 * 12);
    cluster.pass(31 * SECOND);
    assert_eq!(cluster.stored(node(1), "k").context().interval_count(), 1);
    assert!(cluster.checkpoint_bytes(node(1)) <= 400 * 24);
}

/// The key is written about twice a minute, each time by a new process.
#[test]
fn the_context_of_a_key_in_use_does_not_grow_with_restarts() {
    let mut cluster = Cluster::new(3, 3);
    for round in 0..40 {
        let (_, context) = cluster.get(node(1), "k");
        cluster.put(node(1), "k", "v", &context);
        cluster.pass(25 * SECOND);
        cluster.restart(node(1));
        let intervals = (1..=3).map(|at| cluster.stored(node(at), "k").context().interval_count());
        assert!(intervals.max() <= Some(8), "after {round} restarts");
    }
}

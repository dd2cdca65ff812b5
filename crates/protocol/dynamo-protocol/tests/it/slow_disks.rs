//! Puts while disks have fallen behind, and the bookkeeping of refused stores.

use std::time::Duration;

use dynamo_messages::{Failure, Options, Reply, Request};

use crate::cluster::{Cluster, node};

const LONG: Duration = Duration::from_secs(5);

fn slow_down(cluster: &mut Cluster, slow: u64, delay: Duration) {
    cluster.call(node(1), |machine, now| machine.note_disk_delay(now, node(slow), delay));
}

fn is_refused(cluster: &mut Cluster, options: Options) -> bool {
    let mut put = cluster.mutation("k", Some("v"), "");
    put.options = options;
    cluster.call(node(1), |machine, now| machine.are_disks_too_slow_for(now, &put))
}

#[test]
fn a_put_is_refused_only_while_fewer_than_w_disks_are_quick_enough_for_its_timeout() {
    let mut cluster = Cluster::new(3, 3);
    let usual = Options::default();
    slow_down(&mut cluster, 2, LONG);
    assert!(!is_refused(&mut cluster, usual));
    assert!(is_refused(&mut cluster, Options { w: Some(3), ..usual }));
    slow_down(&mut cluster, 3, LONG);
    assert!(is_refused(&mut cluster, usual));
    assert!(!is_refused(&mut cluster, Options { w: Some(1), ..usual }));
    assert!(is_refused(&mut cluster, Options { timeout_ms: Some(10_000), ..usual }));
    assert!(!is_refused(&mut cluster, Options { timeout_ms: Some(10_002), ..usual }));
    slow_down(&mut cluster, 3, Duration::ZERO);
    assert!(!is_refused(&mut cluster, usual));
    slow_down(&mut cluster, 3, LONG);
    cluster.pass(Duration::from_secs(1));
    assert!(!is_refused(&mut cluster, usual), "delays that nobody repeats expire");
}

#[test]
fn a_fallback_counts_for_a_slow_replica_unless_the_quorum_is_strict() {
    let mut cluster = Cluster::new(4, 3);
    let (replicas, _) = cluster.replicas_of("k");
    replicas[..2].iter().for_each(|slow| slow_down(&mut cluster, slow.0, LONG));
    let usual = Options { timeout_ms: Some(8_000), ..Options::default() };
    assert!(!is_refused(&mut cluster, usual));
    assert!(is_refused(&mut cluster, Options { strict: true, ..usual }));
}

#[test]
fn a_node_with_a_slow_disk_lets_another_replica_coordinate() {
    let mut cluster = Cluster::new(3, 3);
    cluster.held_disks.insert(node(1));
    slow_down(&mut cluster, 1, LONG);
    // At this node, the second put would wait for the store of the first.
    let context = cluster.put(node(1), "k", "first", "");
    cluster.put(node(1), "k", "second", &context);
    assert_eq!(cluster.counters(node(1)).puts_forwarded, 2);
}

#[test]
fn a_put_stays_where_it_is_while_all_disks_are_about_as_slow() {
    let mut cluster = Cluster::new(3, 3);
    for (slow, ms) in [(1, 620), (2, 600), (3, 300)] {
        slow_down(&mut cluster, slow, Duration::from_millis(ms));
    }
    cluster.put(node(1), "k", "v", "");
    assert_eq!(cluster.counters(node(1)).puts_forwarded, 0);
}

#[test]
fn a_full_queue_is_no_full_disk() {
    let mut cluster = Cluster::new(3, 3);
    cluster.full_queues.extend((1..=3).map(node));
    let put = Request::Mutate(cluster.mutation("k", Some("v"), ""));
    let reply = cluster.request(node(1), put);
    assert!(matches!(reply, Reply::Failed(Failure::Overloaded { .. })), "{reply:?}");
    cluster.full_queues = [node(2)].into();
    cluster.put(node(1), "k", "v", "");
}

#[test]
fn a_refused_store_leaves_the_count_of_deleted_records_as_it_was() {
    let mut cluster = Cluster::new(3, 3);
    let refuse = |cluster: &mut Cluster, value, context: &str| {
        cluster.full_disks.extend((1..=3).map(node));
        let request = Request::Mutate(cluster.mutation("k", value, context));
        assert_eq!(cluster.request(node(1), request), Reply::Failed(Failure::StorageFull));
        cluster.full_disks.clear();
        [1, 2, 3].map(|number| cluster.node(node(number)).dead_records())
    };
    let context = cluster.put(node(1), "k", "v", "");
    assert_eq!(refuse(&mut cluster, None, &context), [0; 3]);
    cluster.delete(node(1), "k", &context);
    assert_eq!(refuse(&mut cluster, Some("again"), ""), [1; 3]);
}

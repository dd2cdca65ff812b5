//! Histories in which one node's wall clock is wrong. Versions expire by the median of all clocks
//! (protocol rule 5).

use std::time::Duration;

use dynamo_messages::{Mutation, Options, Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_types::{Bucket, BucketSettings, NodeId, Profile, Replication};

use crate::cluster::{Cluster, name, node};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Five nodes with a bucket of sessions, which last this long.
fn cluster(expiry: Duration) -> Cluster {
    cluster_of(5, 3, expiry)
}

fn cluster_of(nodes: u64, n: u8, expiry: Duration) -> Cluster {
    let mut cluster = Cluster::new(nodes, n);
    let mut settings = BucketSettings::of_profile(Profile::Timestamp, Replication::new(n).unwrap());
    settings.expiry = Some(expiry);
    let bucket = Bucket::new("carts").unwrap();
    let reply = cluster.request(node(1), Request::PutBucket { bucket, settings });
    assert!(matches!(reply, Reply::Bucket { .. }), "{reply:?}");
    cluster.pass(2 * MINUTE);
    cluster
}

/// Sessions last half an hour, and one node's clock is an hour behind, as after a pause of its
/// machine. By that clock, the node would make sessions that have expired already.
#[test]
fn history_44_a_session_that_a_node_with_a_slow_clock_acknowledged_is_there() {
    let mut cluster = cluster(30 * MINUTE);
    let (replicas, _) = cluster.replicas_of("k");
    let slow = replicas[0];
    for at in (1..=5).map(node).filter(|at| *at != slow) {
        cluster.wall_ahead.insert(at, HOUR);
    }
    cluster.pass(MINUTE);
    cluster.put(slow, "k", "logged in", "");
    cluster.pass(28 * MINUTE);
    for at in (1..=5).map(node) {
        assert_eq!(cluster.get(at, "k").0, ["logged in"], "at {at}");
    }
    cluster.pass(5 * MINUTE);
    assert!((1..=5).all(|at| cluster.get(node(at), "k").0.is_empty()), "it has expired");
    assert!(!replicas.iter().any(|at| cluster.holds(*at, "k")));
    let offset = cluster.node(slow).clock_offset(slow).unwrap();
    assert!((offset.0 + 3_600_000_000).abs() < 10_000, "it is off by {offset} s");
}

/// A replica whose clock is a day ahead must not take a living value for an expired one: it would
/// drop the only copy that is left after the other disks were replaced.
#[test]
fn history_45_a_value_outlives_two_disks_beside_a_clock_that_is_a_day_ahead() {
    let mut cluster = cluster(10 * MINUTE);
    let (replicas, _) = cluster.replicas_of("k");
    let [ahead, others @ ..] = &replicas[..] else { panic!("three replicas") };
    cluster.wall_ahead.insert(*ahead, DAY);
    let old_disks: Vec<_> = others.iter().map(|at| (*at, cluster.image(*at))).collect();
    cluster.put(others[0], "k", "logged in", "");
    cluster.pass(MINUTE);
    for (at, disk) in old_disks {
        cluster.set_back(at, disk);
        cluster.pass(2 * MINUTE);
    }
    for at in &replicas {
        assert!(cluster.holds(*at, "k"), "{at} has lost it");
    }
    for at in (1..=5).map(node) {
        assert_eq!(cluster.get(at, "k").0, ["logged in"], "at {at}");
    }
    cluster.pass(10 * MINUTE);
    assert!(!replicas.iter().any(|at| cluster.holds(*at, "k")), "it has expired");
}

/// A node restarts and reaches nobody, and its clock is an hour behind. Its journal says that the
/// time is later.
#[test]
fn history_46_a_session_made_by_a_slow_clock_alone_after_a_restart_is_there() {
    let (mut cluster, slow) = cluster_with_a_slow_clock();
    cluster.put(slow, "k", "logged out", "");
    a_session_made_alone_is_there(cluster, slow);
}

/// Seeds 13784 and 17436: the node has no journal row that would tell it the time.
#[test]
pub(crate) fn history_46_an_idle_node_with_a_slow_clock_recalls_the_time() {
    let (cluster, slow) = cluster_with_a_slow_clock();
    a_session_made_alone_is_there(cluster, slow);
}

/// Seed 34136: the node has read only one other clock, and cannot tell which of the two is right.
#[test]
fn a_slow_clock_beside_one_other_clock_recalls_the_later_time() {
    for nodes in [2, 3] {
        let mut cluster = cluster_of(nodes, 2, 30 * MINUTE);
        let slow = node(1);
        cluster.wall_ahead.extend([(node(2), HOUR), (node(3), HOUR)]);
        cluster.pass(MINUTE);
        cluster.isolate(slow);
        cluster.restart(slow);
        cluster.rejoin_pair(slow, node(2));
        cluster.pass(MINUTE);
        let right = cluster.node(node(2)).cluster_time().latest;
        cluster.isolate(slow);
        cluster.restart(slow);
        cluster.pass(MINUTE / 2);
        assert!(cluster.node(slow).cluster_time().latest >= right, "of {nodes} nodes");
    }
}

#[test]
fn only_a_node_whose_clock_is_behind_keeps_the_time_on_disk() {
    let keepers = |cluster: &Cluster| -> Vec<NodeId> {
        let keeps = |at: &NodeId| cluster.row_keys(*at, Column::Meta).contains(&rows::time_key());
        (1..=5).map(node).filter(keeps).collect()
    };
    let (mut cluster, slow) = cluster_with_a_slow_clock();
    assert_eq!(keepers(&cluster), [slow]);
    cluster.wall_ahead.insert(slow, HOUR);
    cluster.restart(slow);
    cluster.pass(MINUTE);
    assert_eq!(keepers(&cluster), []);
}

/// Sessions last half an hour, and the returned replica of `k` is an hour behind.
fn cluster_with_a_slow_clock() -> (Cluster, NodeId) {
    let mut cluster = cluster(30 * MINUTE);
    let slow = cluster.replicas_of("k").0[0];
    for at in (1..=5).map(node).filter(|at| *at != slow) {
        cluster.wall_ahead.insert(at, HOUR);
    }
    cluster.pass(MINUTE);
    (cluster, slow)
}

fn a_session_made_alone_is_there(mut cluster: Cluster, slow: NodeId) {
    cluster.isolate(slow);
    cluster.restart(slow);
    let options = Options { w: Some(1), ..Options::default() };
    let put = Mutation { options, ..cluster.mutation("k", Some("logged in"), "") };
    let reply = cluster.request(slow, Request::Mutate(put));
    assert!(matches!(reply, Reply::Stored { .. }), "{reply:?}");
    cluster.rejoin(slow);
    cluster.pass(MINUTE);
    for at in (1..=5).map(node) {
        assert_eq!(cluster.get(at, "k").0, ["logged in"], "at {at}");
    }
}

/// The same with a clock that is a day ahead. If the node hid the value, its client would replace
/// what it never saw.
#[test]
fn history_46_a_fast_clock_alone_after_a_restart_hides_nothing() {
    let mut cluster = cluster(30 * MINUTE);
    let fast = cluster.replicas_of("k").0[0];
    cluster.wall_ahead.insert(fast, DAY);
    cluster.pass(MINUTE);
    cluster.put(fast, "k", "logged in", "");
    cluster.isolate(fast);
    cluster.restart(fast);
    let options = Options { r: Some(1), ..Options::default() };
    let reply = cluster.request(fast, Request::Get { name: name("k"), options });
    assert!(matches!(&reply, Reply::Object(object) if object.siblings.len() == 1), "{reply:?}");
}

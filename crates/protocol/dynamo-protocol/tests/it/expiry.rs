//! Values that expire: views hide them, and only the causally stable set lets them be removed
//! (protocol rule 5).

use std::time::Duration;

use dynamo_membership::{Member, MemberStatus, Members};
use dynamo_messages::{Envelope, Mutation, Options, PeerMessage, Reply, Request};
use dynamo_protocol::{Column, Event};
use dynamo_types::{Bucket, BucketSettings, Format, NodeId, Profile, Replication};
use dynamo_versioning::Hlc;

use crate::cluster::{Cluster, node};

const MINUTE: Duration = Duration::from_secs(60);

/// Five nodes with a bucket whose values expire after a minute, the replicas of "k", and the other
/// nodes.
fn cluster(format: Format) -> (Cluster, Vec<NodeId>, Vec<NodeId>) {
    let mut cluster = Cluster::at_format(5, 3, format);
    let n = Replication::new(3).unwrap();
    let mut settings = BucketSettings::of_profile(Profile::BusinessLogic, n);
    settings.expiry = Some(MINUTE);
    let bucket = Bucket::new("carts").unwrap();
    let reply = cluster.request(node(1), Request::PutBucket { bucket, settings });
    assert!(matches!(reply, Reply::Bucket { .. }), "{reply:?}");
    cluster.pass(Duration::from_secs(2));
    // After this, every partition has a causally stable set and no rows.
    for number in 0..40 {
        cluster.put(node(1), format!("before{number}").leak(), "v", "");
    }
    cluster.pass(3 * MINUTE);
    assert_eq!(rows(&cluster), 0);
    let (replicas, others) = cluster.replicas_of("k");
    (cluster, replicas, others)
}

fn rows(cluster: &Cluster) -> usize {
    let kept = |at| {
        let objects = cluster.row_keys(node(at), Column::Objects).len();
        objects + cluster.row_keys(node(at), Column::Hints).len()
    };
    (1..=5).map(kept).sum()
}

#[test]
fn history_15_a_replica_an_hour_ahead_removes_nothing_before_its_time() {
    let (mut cluster, replicas, _) = cluster(Format::NEWEST);
    let [right, _, ahead] = replicas[..] else { panic!("three replicas") };
    cluster.wall_ahead.insert(ahead, Duration::from_secs(3600));
    cluster.put(right, "k", "v", "");
    cluster.pass(Duration::from_secs(15));
    let written = cluster.object_writes;
    cluster.pass(Duration::from_secs(40));
    assert_eq!(cluster.object_writes, written, "replicas that do not agree on the time are silent");
    assert!(replicas.iter().all(|at| cluster.holds(*at, "k")), "a wrong clock has removed it");
    assert_eq!(cluster.get(ahead, "k").0, ["v"], "nor is it hidden");
    // The value has expired now. All nodes remove it, and it does not come back.
    cluster.pass(2 * MINUTE);
    assert_eq!(rows(&cluster), 0);
    let before = (cluster.object_writes, cluster.comparisons);
    cluster.pass(MINUTE);
    assert_eq!((cluster.object_writes, cluster.comparisons), before);
}

#[test]
fn history_15_a_hint_that_comes_after_its_value_expired_brings_nothing_back() {
    let (mut cluster, replicas, others) = cluster(Format::NEWEST);
    let away = replicas[2];
    cluster.isolate(away);
    cluster.cut_links.extend(others.iter().map(|other| (*other, away)));
    let all = Options { w: Some(3), ..Options::default() };
    let put = Mutation { options: all, ..cluster.mutation("k", Some("v"), "") };
    let client = cluster.ask(replicas[0], Request::Mutate(put));
    cluster.pass(Duration::from_secs(1));
    assert!(matches!(cluster.answer(client), Some(Reply::Stored { .. })));
    let hints = |cluster: &Cluster| -> usize {
        others.iter().map(|at| cluster.row_keys(*at, Column::Hints).len()).sum()
    };
    assert_eq!(hints(&cluster), 1);
    cluster.pass(2 * MINUTE);
    assert!(cluster.holds(replicas[0], "k"), "one member has not seen it: it is hidden, and kept");
    assert!(cluster.get(replicas[0], "k").0.is_empty());

    cluster.rejoin(away);
    cluster.pass(2 * MINUTE);
    assert!(replicas.iter().all(|at| !cluster.holds(*at, "k")), "all have seen it");
    assert_eq!(hints(&cluster), 1, "the hint is still on its way");
    let before = cluster.object_writes;
    cluster.cut_links.clear();
    cluster.pass(MINUTE);
    assert_eq!(rows(&cluster), 0);
    assert_eq!(cluster.object_writes, before, "nothing was stored again");
    assert!((1..=5).all(|at| cluster.get(node(at), "k").0.is_empty()));
}

/// Puts a value, and checks that all replicas keep it for its minute and then remove it.
fn assert_lives_and_expires(cluster: &mut Cluster, at: NodeId) {
    cluster.put(at, "k", "v", "");
    cluster.pass(Duration::from_secs(55));
    assert_eq!(cluster.get(at, "k").0, ["v"]);
    assert_eq!(rows(cluster), 3);
    cluster.pass(2 * MINUTE);
    assert_eq!(rows(cluster), 0);
}

/// Format 1 has no questions for clocks, so nodes know only when the others started.
#[test]
fn values_expire_on_time_at_format_1_beside_a_clock_that_is_ahead() {
    let (mut cluster, replicas, _) = cluster(Format::FIRST);
    cluster.wall_ahead.insert(replicas[2], 60 * MINUTE);
    assert_lives_and_expires(&mut cluster, replicas[0]);
}

#[test]
fn nodes_that_announced_themselves_and_vanished_hold_up_no_expiry() {
    let (mut cluster, replicas, _) = cluster(Format::NEWEST);
    let template = cluster.node(node(1)).members().get(node(1)).unwrap();
    let mut announced = Members::new();
    for number in 6..=10 {
        let mut member = Member { status: MemberStatus::Joining, ..template.clone() };
        member.details.name = format!("node-{number}");
        announced.merge_member(node(number), &member);
    }
    let message = PeerMessage::Gossip { bytes: announced.encode() };
    let envelope = Envelope { hlc: Hlc::ZERO, message };
    cluster.event(node(1), Event::Received { from: node(2), envelope });
    assert_lives_and_expires(&mut cluster, replicas[0]);
    assert_eq!(cluster.node(replicas[0]).members().iter().count(), 10);
}

//! A node restarts with an empty disk, and knows only the genesis (protocol rules 11, 14 and 19).

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_datatypes::Command;
use dynamo_messages::feed::{FeedRequest, FeedSetting};
use dynamo_messages::{
    Failure, Invalid, Options, PeerMessage, Reply, Request, RequestExtras, Update,
};
use dynamo_simulator::script::{self, Script, Traffic, name};
use dynamo_types::{Bucket, BucketSettings, ObjectName, Profile, Retention};

use super::listings::{LATENCY_MAX, listing};
use super::{DAY, MINUTE, SECOND, bucket, is_invalid, node, set, with_spares};
use crate::steps::{AT_REST, committed, keys, milliseconds};

/// How long the membership check of a node with an empty disk takes.
const DIAL_TIME: Duration = Duration::from_secs(6);

#[track_caller]
fn reply_within(script: &mut Script, at: HostIndex, limit: Duration, request: Request) -> Reply {
    let asked = script.ask(at, request.clone());
    script.wait_for(limit, milliseconds(10), |script| script.answer(asked).is_some());
    script.answer(asked).unwrap_or_else(|| panic!("no reply to {request:?}")).clone()
}

fn enable_feed(script: &mut Script) {
    let mut extras = RequestExtras::default();
    extras.feed = Some(FeedSetting::new(Some(Retention::new(DAY).unwrap())));
    let first = script.node(node(1));
    let settings = BucketSettings::of_profile(Profile::default(), first.replication());
    let request = Request::PutBucket { bucket: bucket(), settings }.with(extras);
    let reply = reply_within(script, node(1), SECOND, request);
    assert!(matches!(reply.plain(), Reply::Bucket { .. }), "{reply:?}");
}

/// Disconnects node 1, and restarts it with an empty disk.
fn wipe_first_node(script: &mut Script) {
    script.isolate(node(1), true);
    script.lose_disks(&[node(1)]);
    script.wait(Duration::ZERO);
    script.call(node(1), |it, _| it.set_dial_time(DIAL_TIME));
}

/// Node 4 has joined three members. Node 1 has been away for a while, and has just reconnected with an
/// empty disk. Also returns a feed request with a cursor from before the loss.
fn unaware_of_a_member(away: Duration) -> (Script, Request) {
    let mut script = with_spares(1);
    committed(&script.change(node(1), &[script::join(node(4))]));
    script.await_rest(AT_REST);
    enable_feed(&mut script);
    let first = Request::Changes(FeedRequest::new(bucket(), None));
    let Reply::Changes(page) = reply_within(&mut script, node(4), SECOND, first) else { panic!() };
    wipe_first_node(&mut script);
    script.wait(away);
    script.isolate(node(1), false);
    (script, Request::Changes(FeedRequest::new(bucket(), Some(page.cursor))))
}

/// A write and a read of this key in each kind of bucket.
fn requests_for(script: &mut Script, key: &str) -> Vec<Request> {
    let in_bucket = |bucket| ObjectName { bucket: Bucket::parse(bucket).unwrap(), ..name(key) };
    let mut requests = Vec::new();
    for name in ["plain", ":locks"].map(in_bucket) {
        let mut put = script.mutation(key, Some("v"), &[]);
        put.name = name.clone();
        requests.extend([Request::Mutate(put), Request::Get { name, options: Options::default() }]);
    }
    for name in ["@counters", "@:counters"].map(in_bucket) {
        let id = script.mutation(key, None, &[]).request;
        requests.push(Request::Update(Update::new(name, vec![Command::Increment { by: 1 }], id)));
    }
    requests
}

#[test]
fn no_request_at_a_later_member_waits_for_a_node_that_does_not_know_it() {
    // After five seconds, node 1 has ended its start, and answers the probes of the original members.
    for away in [Duration::ZERO, 5 * SECOND] {
        let (mut script, feed) = unaware_of_a_member(away);
        // The requests continue until after the membership check.
        for key in keys("key", 40) {
            let mut requests = requests_for(&mut script, &key);
            requests.push(listing("plain", "", None));
            requests.push(Request::BucketSizes { after: None, options: Options::default() });
            requests.push(feed.clone());
            for request in requests {
                let reply = reply_within(&mut script, node(4), LATENCY_MAX, request.clone());
                let has_failed = matches!(reply, Reply::Failed(_) | Reply::ChangesRefused { .. });
                assert!(!has_failed, "after {away:?} away, {request:?}: {reply:?}");
            }
            script.wait(milliseconds(200));
        }
        assert!(script.node(node(1)).members().get(script.id(node(4))).is_some());
    }
}

#[test]
fn a_node_refuses_the_forwarded_write_of_a_member_that_it_does_not_know() {
    let (mut script, _) = unaware_of_a_member(Duration::ZERO);
    // Node 4 has to use node 1 for some keys if it reaches no other node.
    for other in [2, 3] {
        script.cut(node(4), node(other), true);
    }
    script.seen().sent.clear();
    for key in keys("key", 20) {
        let mut put = script.mutation(&key, Some("v"), &[]);
        put.name.bucket = Bucket::parse(":locks").unwrap();
        let reply = reply_within(&mut script, node(4), 3 * SECOND, Request::Mutate(put));
        if script.seen().sent.iter().any(|(_, to, it)| *to == node(1) && it.forwarded().is_some()) {
            assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
            let mut sent = script.seen().sent.iter();
            assert!(sent.any(|(.., it)| matches!(it, PeerMessage::ForwardReply { .. })));
            return;
        }
    }
    panic!("no write was forwarded to node 1");
}

/// Node 1 began alone with N = 1, and the cluster has grown to three nodes with N = 3.
fn grown() -> Script {
    let mut script = Script::lockstep_with(3, 1, |options| options.founders = 1);
    script.wait(3 * SECOND);
    committed(&script.resize(node(1), &[script::join(node(2)), script::join(node(3))], 3));
    script.await_rest(AT_REST);
    script
}

/// Asserts that node 1 refuses all requests about settings and plans, in a way that clients retry.
#[track_caller]
fn assert_refuses_settings(script: &mut Script) {
    for request in [
        Request::Changes(FeedRequest::new(bucket(), None)),
        Request::GetBucket { bucket: bucket() },
        Request::ListBuckets,
        set(Profile::Timestamp),
        Request::RemoveBucket { bucket: bucket() },
        Request::Revocations,
        Request::Revoke { key: [9; 32], holder: "shop.client.dynamo".into() },
        Request::PlanChange { changes: vec![script::reweight(node(1), 9)] },
        Request::CancelMoves,
    ] {
        let reply = reply_within(script, node(1), 3 * SECOND, request.clone());
        let is_retried = matches!(
            reply,
            Reply::Failed(Failure::Overloaded { .. } | Failure::NotEnoughReplicas { .. })
        );
        assert!(is_retried, "{request:?}: {reply:?}");
    }
}

#[test]
fn a_node_answers_nothing_from_lost_settings_until_a_member_has_sent_them() {
    for (mut script, has_seeds) in
        [(Script::lockstep(3, 3), false), (grown(), false), (grown(), true)]
    {
        enable_feed(&mut script);
        let settings = script.request(node(1), Request::ListBuckets);
        if has_seeds {
            script.give_seeds(node(1));
        }
        wipe_first_node(&mut script);
        script.wait(MINUTE);
        assert_refuses_settings(&mut script);
        // The disk is no longer empty at the second start.
        script.restart(node(1));
        script.wait(MINUTE);
        assert_refuses_settings(&mut script);
        assert!(matches!(script.request(node(1), Request::Cluster), Reply::Cluster(_)));

        script.isolate(node(1), false);
        script.wait(MINUTE);
        assert_eq!(script.request(node(1), Request::ListBuckets), settings);
        let feed = Request::Changes(FeedRequest::new(bucket(), None));
        assert!(matches!(reply_within(&mut script, node(1), SECOND, feed), Reply::Changes(_)));
    }
}

#[test]
fn the_first_node_of_a_grown_cluster_refuses_data_requests_until_a_member_has_briefed_it() {
    let mut script = grown();
    enable_feed(&mut script);
    script.give_seeds(node(1));
    wipe_first_node(&mut script);
    script.wait(MINUTE);
    assert!(script.node(node(1)).awaits_any_member());
    // This r would be invalid for the N of the genesis.
    let options = Options { r: Some(2), ..Options::default() };
    let get = Request::Get { name: name("k"), options };
    let reply = reply_within(&mut script, node(1), 3 * SECOND, get.clone());
    assert!(matches!(reply, Reply::Failed(Failure::Overloaded { .. })), "{reply:?}");
    assert!(is_invalid(&script.force(node(1), &[]), Invalid::Change));

    // The members arrive before the partition configurations.
    let links = [2, 3].map(|from| (node(from), node(1), Traffic::Configurations));
    script.faults().held_messages.extend(links);
    script.isolate(node(1), false);
    assert!(script.wait_for(MINUTE, milliseconds(10), |it| !it.node(node(1)).awaits_any_member()));
    let asked = script.ask(node(1), get);
    script.wait(milliseconds(200));
    assert_eq!(script.answer(asked), None);
    assert!(script.node(node(1)).is_starting());
    script.release_messages();
    assert!(script.wait_for(SECOND, milliseconds(10), |it| it.answer(asked).is_some()));
    assert!(matches!(script.answer(asked), Some(Reply::Object(_))), "{:?}", script.answer(asked));
    let reply = script.request(node(1), Request::GetBucket { bucket: bucket() });
    assert!(matches!(reply.plain(), Reply::Bucket { version: 1, .. }), "{reply:?}");
}

#[test]
fn a_single_node_keeps_its_settings_available_with_seeds_and_after_force() {
    let mut script = Script::lockstep(1, 1);
    wipe_first_node(&mut script);
    script.wait(MINUTE);
    assert_refuses_settings(&mut script);
    committed(&script.force(node(1), &[]));
    assert!(script.wait_for(MINUTE, SECOND, |it| it.incomplete_partitions(node(1)) == 0));
    enable_feed(&mut script);

    // The node is about to grow. No member has ever confirmed its settings.
    script.give_seeds(node(1));
    script.restart(node(1));
    let reply = script.request(node(1), Request::GetBucket { bucket: bucket() });
    assert!(matches!(reply.plain(), Reply::Bucket { version: 1, .. }), "{reply:?}");
}

/// Partitions some nodes from the others, and empties their disks. Node 1 must refuse requests about settings until the
/// network heals, and all of them must then have the real settings.
fn assert_settings_survive(mut script: Script, wiped: &[HostIndex], new: &[HostIndex]) {
    enable_feed(&mut script);
    let settings = script.request(node(1), Request::ListBuckets);
    let empty = [wiped, new].concat();
    script.split(&empty, true);
    script.lose_disks(wiped);
    for host in new {
        script.lose_disk_unnoticed(*host);
    }
    script.wait(MINUTE);
    assert_refuses_settings(&mut script);

    script.split(&empty, false);
    script.wait(10 * SECOND);
    for host in empty {
        assert_eq!(script.request(host, Request::ListBuckets), settings);
    }
}

#[test]
fn two_empty_nodes_do_not_confirm_each_others_settings() {
    for nodes in [3, 5] {
        assert_settings_survive(Script::lockstep(nodes, 3), &[node(1), node(2)], &[]);
    }
}

#[test]
fn a_node_that_waits_to_join_does_not_confirm_lost_settings() {
    assert_settings_survive(with_spares(1), &[node(1), node(3)], &[node(4)]);
}

#[test]
fn force_makes_the_settings_available_after_the_loss_of_all_disks() {
    let mut script = Script::lockstep(3, 3);
    enable_feed(&mut script);
    let hosts = script.hosts();
    script.lose_disks(&hosts);
    script.wait(MINUTE);
    assert_refuses_settings(&mut script);
    committed(&script.force(node(1), &[]));
    script.await_rest(AT_REST);
    for host in hosts {
        assert_eq!(script.request(host, Request::ListBuckets), Reply::Buckets(Vec::new()));
    }
    enable_feed(&mut script);
}

//! What the nodes sample of a bucket with an SLA.

use core::time::Duration;

use dynamo_messages::samples::NearbyPut;
use dynamo_messages::{Options, PeerMessage, Reply, Request, RequestExtras};
use dynamo_simulator::script::{Script, name};
use dynamo_types::{BucketPolicy, BucketSettings, Profile, Sla};

use super::{MINUTE, SECOND, bucket, id, is_stored, node, put_with_w, settings_of};

fn set_sla(script: &mut Script, sla: Option<Sla>) {
    let settings = BucketSettings { r: 1, ..settings_of(Profile::BusinessLogic) };
    let mut extras = RequestExtras::default();
    extras.policy = Some(BucketPolicy::default().with_sla(sla));
    let reply =
        script.request(node(1), Request::PutBucket { bucket: bucket(), settings }.with(extras));
    assert!(matches!(reply.plain(), Reply::Bucket { .. }), "{reply:?}");
}

/// A cluster whose bucket has r = 1, w = 2 and an SLA.
fn measured(nodes: u8) -> Script {
    let mut script = Script::lockstep(nodes, 3);
    set_sla(&mut script, Some(Sla::new(99.0, 300.0).unwrap()));
    script
}

/// The gets of node 3 that were compared, and the stale ones among them.
fn stale_gets(script: &Script) -> (u64, u64) {
    let trade_offs = script.node(node(3)).trade_offs(&bucket());
    (trade_offs.gets_compared, trade_offs.gets_stale)
}

#[test]
fn a_get_is_stale_only_if_the_write_that_it_lacks_was_acknowledged() {
    let mut script = measured(3);
    script.faults().held_disks.extend([node(2), node(3)]);
    let unacknowledged = script.ask_put(node(1), "k", Some("a"), &[]);
    script.get(node(3), "k", None);
    assert_eq!((script.answer(unacknowledged), stale_gets(&script)), (None, (1, 0)));

    assert!(is_stored(&put_with_w(&mut script, node(1), "other", "b", 1)));
    script.wait(SECOND / 10);
    script.get(node(3), "other", None);
    assert_eq!(stale_gets(&script), (2, 1));
    let gets = script.node(node(3)).samples(&bucket(), 10).gets;
    let put = |age| Some(NearbyPut { coordinator: id(1), age });
    assert_eq!((gets[0].acknowledged, gets[0].under_way), (None, put(0)));
    assert_eq!((gets[1].acknowledged, gets[1].under_way), (put(100_000), None));

    script.release_disks();
    script.get(node(3), "other", None);
    assert_eq!(stale_gets(&script), (3, 1));
}

#[test]
fn a_clock_that_is_behind_hides_no_stale_get() {
    let mut script = measured(3);
    script.shift_clock(node(3), -60);
    script.faults().held_disks.insert(node(3));
    script.write(node(1), "k", "a", &[]);
    script.get(node(3), "k", None);
    assert_eq!(stale_gets(&script), (1, 1));
}

#[test]
fn a_get_that_lacks_an_old_write_is_stale_and_names_the_replica() {
    let mut script = measured(3);
    script.faults().held_disks.insert(node(3));
    script.write(node(1), "k", "a", &[]);
    script.wait(3 * SECOND);
    script.get(node(3), "k", None);
    assert_eq!(stale_gets(&script), (1, 1));
    let reads = script.node(node(3)).samples(&bucket(), 10).gets.remove(0).reads;
    let lagging: Vec<_> = reads.iter().filter(|read| read.lags).map(|read| read.node).collect();
    assert_eq!((reads.len(), lagging), (3, vec![id(3)]));
    assert_eq!(script.node(node(1)).trade_offs(&bucket()).puts_incomplete, 1);
}

#[test]
fn a_put_is_timed_until_its_last_replica_and_names_the_node_that_forwarded_it() {
    let mut script = measured(4);
    let (replicas, others) = script.replicas_of("k");
    script.faults().held_disks.insert(replicas[2]);
    script.write(others[0], "k", "a", &[]);
    script.wait(SECOND / 10);
    script.release_disks();
    let sampled = |at: &_| script.node(*at).samples(&bucket(), 10).puts;
    let entries: Vec<_> = replicas.iter().flat_map(sampled).map(|put| put.entry).collect();
    assert_eq!(entries, [script.id(others[0])]);
    let spread = replicas.iter().flat_map(|at| script.node(*at).trade_offs(&bucket()).spread);
    assert_eq!(spread.collect::<Vec<_>>(), [SECOND / 10]);
}

#[test]
fn siblings_are_counted_and_forgotten_after_ten_minutes() {
    let mut script = measured(3);
    for value in ["a", "b"] {
        script.write(node(1), "k", value, &[]);
        script.get(node(1), "k", None);
    }
    let counted = |script: &Script| {
        let (trade_offs, samples) = (
            script.node(node(1)).trade_offs(&bucket()),
            script.node(node(1)).samples(&bucket(), 10),
        );
        (trade_offs.gets, trade_offs.gets_with_siblings, samples.gets.len())
    };
    script.wait(6 * MINUTE);
    assert_eq!(counted(&script), (2, 1, 2));
    script.wait(5 * MINUTE);
    assert_eq!(counted(&script), (0, 0, 0));
}

#[test]
fn the_listeners_add_what_gets_take_longer_there_in_the_last_minute() {
    let mut script = measured(3);
    for _ in 0..20 {
        script.faults().held_loads.extend([1, 2, 3].map(node));
        script.ask(node(1), Request::Get { name: name("k"), options: Options::default() });
        script.wait(SECOND / 100);
        script.release_loads();
    }
    let added = |script: &Script| {
        script.node(node(1)).time_at_listeners(&bucket(), [12, 13, 50].map(Duration::from_millis))
    };
    assert_eq!(added(&script), Duration::from_millis(2));
    script.wait(2 * MINUTE);
    assert_eq!(added(&script), Duration::ZERO);
}

#[test]
fn without_an_sla_nothing_is_asked_or_kept() {
    let mut script = measured(3);
    let asks = |script: &mut Script| {
        script.seen().sent.clear();
        script.write(node(1), "k", "a", &[]);
        script.get(node(1), "k", None);
        script
            .seen()
            .sent
            .iter()
            .any(|(.., sent)| matches!(sent, PeerMessage::AskRecentPuts { .. }))
    };
    assert!(asks(&mut script));
    set_sla(&mut script, None);
    script.wait(MINUTE);
    assert!(!asks(&mut script));
    assert_eq!(script.node(node(1)).samples(&bucket(), 10), Default::default());
}

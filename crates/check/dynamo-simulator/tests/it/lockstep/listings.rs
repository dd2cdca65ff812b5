//! The index of names, and what rests on it: listings, the sizes of buckets, and their deletion.

use core::time::Duration;
use std::collections::BTreeSet;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::{BucketSize, Failure, Invalid, Options, PeerMessage, Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::network::Sites;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script, Traffic, name};
use dynamo_types::{
    Bucket, BucketSettings, Format, Key, ObjectName, PartitionCount, Position, Profile,
};

use super::{
    MINUTE, SECOND, bucket, is_invalid, is_stored, messages, node, row_keys, settings_of,
    with_spares,
};
use crate::steps::{committed, keys, milliseconds};

/// The longest that a request may take while one node is faulty.
pub(super) const LATENCY_MAX: Duration = Duration::from_millis(300);

/// A cluster whose nodes have their index.
pub(super) fn indexed(nodes: u8, n: u8) -> Script {
    let mut script = Script::lockstep_with(nodes, n, |options| options.requests_max = 1000);
    script.wait(SECOND);
    assert!(script.hosts().iter().all(|host| script.node(*host).is_indexed()));
    assert!(script.hosts().iter().all(|host| script.node(*host).has_sorted_index()));
    script
}

pub(super) fn fill(script: &mut Script, bucket: &'static str, keys: &[String]) {
    for key in keys {
        let mut put = script.mutation(key, Some("value"), &[]);
        put.name = ObjectName { bucket: Bucket::parse(bucket).unwrap(), ..put.name };
        assert!(is_stored(script.request(node(1), Request::Mutate(put)).plain()));
    }
}

fn list(script: &mut Script, at: HostIndex, r: Option<u8>) -> BTreeSet<String> {
    listed(script.request(at, listing("plain", "", r)))
}

pub(super) fn listing(bucket: &'static str, prefix: &'static str, r: Option<u8>) -> Request {
    let (bucket, options) = (Bucket::parse(bucket).unwrap(), Options { r, ..Options::default() });
    Request::List { bucket, after: None, prefix: Bytes::from(prefix), limit: 1000, options }
}

pub(super) fn listed(reply: Reply) -> BTreeSet<String> {
    let Reply::Page(page) = reply else { panic!("not a page: {reply:?}") };
    assert!(!page.more);
    page.keys.iter().map(|key| String::from_utf8(key.as_bytes().to_vec()).unwrap()).collect()
}

pub(super) fn set_of(keys: &[String]) -> BTreeSet<String> {
    keys.iter().cloned().collect()
}

fn ask_sizes(script: &mut Script, r: Option<u8>) -> Reply {
    let options = Options { r, ..Options::default() };
    script.request(node(1), Request::BucketSizes { after: None, options })
}

fn sizes(script: &mut Script) -> Vec<(String, u64, bool)> {
    let Reply::BucketSizes { sizes, next: None } = ask_sizes(script, None) else { panic!() };
    let brief = |size: BucketSize| (size.bucket.to_string(), size.keys, size.is_exact);
    sizes.into_iter().map(brief).collect()
}

fn delete_page(script: &mut Script, after: Option<Key>) -> Reply {
    script
        .request(node(1), Request::DeleteKeys { bucket: bucket(), after, options: <_>::default() })
}

/// The number of rows in each of the two indexes, which must be equal.
fn index_rows(script: &Script, at: HostIndex) -> usize {
    let meta = row_keys(script, at, Column::Meta);
    let count = meta.iter().filter_map(rows::parse_index_key).count();
    assert_eq!(meta.iter().filter_map(rows::parse_sorted_index_key).count(), count, "{at}");
    count
}

/// Sends a request to node 1, which must answer within `limit`.
#[track_caller]
pub(super) fn reply_within(script: &mut Script, limit: Duration, request: Request) -> Reply {
    let asked = script.ask(node(1), request);
    script.wait_for(limit, milliseconds(10), |script| script.answer(asked).is_some());
    script.answer(asked).expect("the reply comes in time").clone()
}

/// Drops all traffic of a node. Unlike a pause in lockstep, this leaves its connections open.
pub(super) fn silence(script: &mut Script, bad: HostIndex) {
    let links = script.hosts().into_iter().flat_map(|other| [(bad, other), (other, bad)]);
    script.faults().silent_links.extend(links);
}

/// Runs `check` once for each node and each fault that keeps its answers from node 1 without closing
/// a connection. Every run gets a new cluster from `prepare`.
pub(super) fn with_each_silent_node<T>(
    prepare: impl Fn(u8) -> (Script, T),
    check: impl Fn(&mut Script, T),
) {
    let faults: [fn(&mut Script, HostIndex); 3] = [
        |script, bad| _ = script.faults().held_pages.insert(bad),
        |script, bad| _ = script.faults().silent_links.insert((bad, node(1))),
        silence,
    ];
    for nodes in [3, 5] {
        for bad in 1..=nodes {
            // Only the disk of the coordinator can fail while it still serves clients.
            for fault in if bad == 1 { &faults[..1] } else { &faults[..] } {
                let (mut script, prepared) = prepare(nodes);
                fault(&mut script, node(bad));
                check(&mut script, prepared);
            }
        }
    }
}

/// Three replicas, of which node 2 is in another site.
pub(super) fn with_remote_node(round_trip: Duration) -> Script {
    in_sites(3, Sites { count: 2, round_trip })
}

fn in_sites(nodes: u8, sites: Sites) -> Script {
    let mut script =
        Script::lockstep_with(nodes, nodes, |options| options.network.sites = Some(sites));
    script.wait(10 * SECOND);
    script
}

fn scans_sent(script: &mut Script) -> usize {
    messages(script).filter(|message| matches!(message, PeerMessage::ScanBucket(_))).count()
}

#[test]
fn a_listing_asks_each_node_once_and_reads_only_its_own_bucket() {
    let mut script = Script::lockstep_with(3, 3, |options| {
        options.partitions = PartitionCount::new(64).unwrap();
    });
    script.wait(SECOND);
    let few = keys("few", 10);
    fill(&mut script, "plain", &few);
    fill(&mut script, "plain-neighbour", &keys("many", 100));
    script.seen().sent.clear();
    script.seen().loads_in_background.clear();
    assert_eq!(list(&mut script, node(1), Some(3)), set_of(&few));
    assert_eq!(messages(&mut script).count(), 4, "a question and an answer for each other node");
    assert_eq!(script.seen().loads_in_background.len(), 30);
}

#[test]
fn a_listing_reads_a_bucket_in_passing_only_if_that_has_most_records() {
    let mut script = indexed(1, 1);
    let loads_of_listing = |script: &mut Script, all: &[String]| {
        script.seen().loads_in_background.clear();
        assert_eq!(list(script, node(1), None), set_of(all));
        script.seen().loads_in_background.len()
    };
    let all = keys("k", 150);
    fill(&mut script, "plain", &all);
    assert_eq!(loads_of_listing(&mut script, &all), 48);
    fill(&mut script, "plain-neighbour", &keys("many", 600));
    assert_eq!(loads_of_listing(&mut script, &all), 150);
}

#[test]
fn older_nodes_are_asked_about_each_partition() {
    let mut script =
        Script::lockstep_with(4, 3, |options| options.programs = Programs::Old(Format(2)));
    let all = keys("k", 40);
    fill(&mut script, "plain", &all);
    script.wait(SECOND);
    assert_eq!(list(&mut script, node(2), None), set_of(&all));
    assert!(messages(&mut script).any(|message| matches!(message, PeerMessage::Scan(_))));
    assert_eq!(index_rows(&script, node(1)), 0);
    assert!(is_invalid(&ask_sizes(&mut script, None), Invalid::Unsupported));
}

#[test]
fn a_row_of_the_index_lives_as_long_as_its_record() {
    let mut script = indexed(3, 3);
    script.write(node(1), "k", "v", &[]);
    script.delete(node(1), "k", &[]);
    assert_eq!(index_rows(&script, node(2)), 1, "a tombstone hides stale copies");
    assert_eq!(list(&mut script, node(1), None), BTreeSet::new());
    assert_eq!(sizes(&mut script), []);
    assert!(script.wait_for(2 * MINUTE, SECOND, |script| !script.has_row(node(2), "k")));
    assert_eq!(index_rows(&script, node(2)), 0);
}

#[test]
fn a_damaged_index_is_noticed_and_rebuilt_while_listings_stay_whole() {
    for is_listed_first in [true, false] {
        let mut script = indexed(1, 1);
        let all = keys("k", 20);
        fill(&mut script, "plain", &all);
        let victim = name(&all[7]);
        let row = rows::index_key(&victim.bucket, Position::of_object(&victim), &victim.key);
        assert!(script.damage_row(node(1), Column::Meta, row.clone()));
        if is_listed_first {
            assert_eq!(list(&mut script, node(1), None), set_of(&all));
        }
        let is_mended = |script: &Script| {
            script.disk(node(1)).has(Column::Meta, &row) && script.node(node(1)).is_indexed()
        };
        assert!(script.wait_for(MINUTE, SECOND, is_mended));
        assert_eq!(list(&mut script, node(1), None), set_of(&all));
        assert_eq!(script.counters(node(1)).index_rebuilds, 1);
    }
}

#[test]
fn a_build_waits_for_a_full_disk_and_goes_on_after_a_restart() {
    let mut script = indexed(1, 1);
    let all = keys("k", 1500);
    fill(&mut script, "plain", &all[..900]);
    fill(&mut script, "other", &all[900..]);
    assert!(script.damage_row(node(1), Column::Meta, rows::index_build_key()));
    script.restart(node(1));
    let has_begun = |script: &Script| script.counters(node(1)).rows_indexed > 0;
    assert!(script.wait_for(MINUTE, SECOND / 100, has_begun));
    script.faults().full_disks.insert(node(1));
    script.wait(10 * SECOND);
    assert!(!script.node(node(1)).is_indexed());
    assert_eq!(list(&mut script, node(1), None), set_of(&all[..900]));
    assert_eq!(sizes(&mut script), [("other".into(), 600, true), ("plain".into(), 900, true)]);

    script.faults().full_disks.clear();
    script.restart(node(1));
    assert!(script.wait_for(MINUTE, SECOND, |script| script.node(node(1)).is_indexed()));
    assert_eq!(script.counters(node(1)).rows_indexed, 1500 - 1024);
}

#[test]
fn the_names_of_partitions_that_leave_a_node_are_purged() {
    let mut script = with_spares(1);
    let all = keys("k", 60);
    fill(&mut script, "plain", &all);
    committed(&script.change(node(1), &[script::join(node(4))]));
    script.await_rest(10 * MINUTE);
    script.wait(MINUTE);
    assert!(script.hosts().iter().any(|host| script.counters(*host).copies_wiped > 0));
    for host in script.hosts() {
        assert_eq!(index_rows(&script, host), script.object_rows(host), "{host}");
        assert!(!script.disk(host).has(Column::Meta, &rows::index_purge_key()), "{host}");
    }
    assert_eq!(list(&mut script, node(4), None), set_of(&all));
}

#[test]
fn small_buckets_are_counted_and_large_ones_estimated_also_when_half_deleted() {
    let mut script = indexed(1, 1);
    fill(&mut script, "plain", &keys("k", 2400));
    fill(&mut script, "a", &keys("k", 200));
    fill(&mut script, "b", &keys("k", 100));
    fill(&mut script, "z", &keys("k", 1));
    let mut after = None;
    for expected in [2400, 1400] {
        let [a, b, (_, keys, is_exact), z] = sizes(&mut script).try_into().unwrap();
        assert_eq!([a, b, z], [("a", 200), ("b", 100), ("z", 1)].map(|(b, n)| (b.into(), n, true)));
        assert!(!is_exact && keys.abs_diff(expected) < 300, "{keys} for {expected}");
        let Reply::KeysDeleted { deleted: 1000, next } = delete_page(&mut script, after) else {
            panic!("a page has 1,000 keys")
        };
        after = next;
    }
    assert_eq!(delete_page(&mut script, after), Reply::KeysDeleted { deleted: 400, next: None });
    assert_eq!(list(&mut script, node(1), None), BTreeSet::new());
}

#[test]
fn sizes_count_each_key_once_and_need_r_replicas() {
    let mut script = indexed(5, 3);
    fill(&mut script, "plain", &["ab".into(), "cd".into()]);
    let size = BucketSize { bucket: bucket(), keys: 2, bytes: 14, is_exact: true };
    assert_eq!(ask_sizes(&mut script, None), Reply::BucketSizes { sizes: vec![size], next: None });
    script.isolate(node(5), true);
    let refused = Failure::NotEnoughReplicas { reached: 2, needed: 3 };
    assert_eq!(ask_sizes(&mut script, Some(3)), Reply::Failed(refused));
    assert_eq!(sizes(&mut script).len(), 1);
}

#[test]
fn a_deletion_covers_values_that_lost_against_a_delete() {
    let mut script = indexed(3, 3);
    let context = script.write(node(1), "k", "first", &[]);
    script.write(node(2), "k", "concurrent", &[]);
    script.delete(node(1), "k", &[&context]);
    script.set_profile(Profile::Timestamp);
    assert_eq!(list(&mut script, node(1), None), BTreeSet::new());
    assert_eq!(delete_page(&mut script, None), Reply::KeysDeleted { deleted: 1, next: None });
    script.set_profile(Profile::BusinessLogic);
    assert_eq!(script.read(node(1), "k").values, [""; 0]);
}

#[test]
fn a_deletion_that_finds_no_quorum_says_so_and_keeps_the_keys() {
    let mut script = indexed(3, 3);
    fill(&mut script, "plain", &keys("k", 5));
    script.isolate(node(3), true);
    let options = Options { w: Some(3), ..Options::default() };
    let reply =
        script.request(node(1), Request::DeleteKeys { bucket: bucket(), after: None, options });
    assert_eq!(reply, Reply::Failed(Failure::NotEnoughReplicas { reached: 2, needed: 3 }));
    assert_eq!(list(&mut script, node(1), None).len(), 5);
}

#[test]
fn a_deletion_finds_a_put_that_its_coordinator_has_missed() {
    let mut script = indexed(3, 3);
    script.set_bucket(BucketSettings { r: 1, w: 1, ..settings_of(Profile::BusinessLogic) });
    script.faults().full_disks.insert(node(1));
    script.write(node(2), "k", "v", &[]);
    script.faults().full_disks.clear();
    assert!(!script.has_row(node(1), "k"));
    assert_eq!(delete_page(&mut script, None), Reply::KeysDeleted { deleted: 1, next: None });
}

#[test]
fn a_higher_w_does_not_make_a_deletion_ask_fewer_replicas() {
    let mut script = indexed(3, 3);
    script.set_bucket(BucketSettings { r: 1, w: 1, ..settings_of(Profile::BusinessLogic) });
    script.faults().full_disks.insert(node(1));
    script.write(node(2), "k", "v", &[]);
    script.faults().full_disks.clear();
    let options = Options { w: Some(3), ..Options::default() };
    let reply =
        script.request(node(1), Request::DeleteKeys { bucket: bucket(), after: None, options });
    assert_eq!(reply, Reply::KeysDeleted { deleted: 1, next: None });
}

#[test]
fn a_put_that_the_listing_has_not_seen_survives_the_deletion() {
    let mut script = indexed(3, 3);
    script.write(node(1), "k", "listed", &[]);
    script.faults().held_disks.extend([1, 2, 3].map(node));
    script.ask_put(node(2), "k", Some("concurrent"), &[]);
    let options = Options::default();
    let asked = script.ask(node(1), Request::DeleteKeys { bucket: bucket(), after: None, options });
    script.release_disks();
    assert_eq!(script.answer(asked), Some(&Reply::KeysDeleted { deleted: 1, next: None }));
    assert_eq!(script.read(node(3), "k").values, ["concurrent"]);
}

#[test]
fn a_slow_deletion_stops_in_time_and_says_where_to_go_on() {
    let mut script = indexed(1, 1);
    script.config().bytes_in_flight_max = 1 << 20;
    script.restart(node(1));
    fill(&mut script, "plain", &keys("k", 150));
    script.faults().held_disks.insert(node(1));
    let options = Options::default();
    let asked = script.ask(node(1), Request::DeleteKeys { bucket: bucket(), after: None, options });
    script.wait(SECOND * 3 / 2);
    script.release_disks();
    let Some(Reply::KeysDeleted { deleted: 128, next }) = script.answer(asked).cloned() else {
        panic!("{:?}", script.answer(asked))
    };
    assert!(next.is_some());
    assert_eq!(delete_page(&mut script, next), Reply::KeysDeleted { deleted: 22, next: None });
}

/// A cluster with `count` values whose rows take just under 2 MiB, and one copy of each.
fn with_large_values(nodes: u8, count: usize, programs: Programs) -> Script {
    let mut script = Script::lockstep_with(nodes, 1, |options| {
        options.programs = programs;
        options.limits.value_bytes_max = 2 << 20;
    });
    script.wait(SECOND);
    let value = "v".repeat((2 << 20) - 1000);
    for key in keys("k", count) {
        script.write(node(1), &key, &value, &[]);
    }
    script
}

#[test]
fn a_deletion_begins_only_16_mib_of_large_values_whichever_node_holds_them() {
    let mut script = with_large_values(3, 12, Programs::New);
    script.faults().held_disks.extend([1, 2, 3].map(node));
    let options = Options::default();
    let asked = script.ask(node(1), Request::DeleteKeys { bucket: bucket(), after: None, options });
    script.wait(SECOND * 11 / 10);
    script.release_disks();
    let Some(Reply::KeysDeleted { deleted: 8, next }) = script.answer(asked).cloned() else {
        panic!("{:?}", script.answer(asked))
    };
    assert_eq!(delete_page(&mut script, next), Reply::KeysDeleted { deleted: 4, next: None });
}

#[test]
fn a_deletion_of_large_values_lists_only_one_answer_ahead() {
    let mut script = with_large_values(1, 35, Programs::New);
    // A replica's answer ends after 64 MiB.
    let Reply::KeysDeleted { deleted: 33, next } = delete_page(&mut script, None) else { panic!() };
    assert_eq!(delete_page(&mut script, next), Reply::KeysDeleted { deleted: 2, next: None });
    assert_eq!(list(&mut script, node(1), None), BTreeSet::new());
}

#[test]
fn large_values_are_deleted_in_a_format_that_cannot_report_their_sizes() {
    let mut script = with_large_values(3, 4, Programs::Old(Format(5)));
    assert_eq!(delete_page(&mut script, None), Reply::KeysDeleted { deleted: 4, next: None });
}

#[test]
fn a_bucket_whose_settings_cannot_be_removed_yet_keeps_its_keys() {
    let mut script =
        Script::lockstep_with(3, 3, |options| options.programs = Programs::Old(Format(2)));
    script.set_profile(Profile::Timestamp);
    script.write(node(1), "k", "v", &[]);
    assert!(is_invalid(&delete_page(&mut script, None), Invalid::Unsupported));
    assert_eq!(script.read(node(1), "k").values, ["v"]);
}

#[test]
fn a_node_that_has_lost_rows_distrusts_its_index_also_after_another_restart() {
    let mut script = indexed(3, 3);
    script.restart_after_loss(node(1));
    assert!(!script.has_unrecorded_loss(node(1)));
    script.restart(node(1));
    assert!(!script.node(node(1)).is_indexed());
}

#[test]
fn listings_hedge_around_one_silent_node() {
    let all = keys("k", 30);
    let prepare = |nodes| {
        let mut script = indexed(nodes, 3);
        fill(&mut script, "plain", &all);
        fill(&mut script, ":locks", &all);
        (script, ())
    };
    with_each_silent_node(prepare, |script, ()| {
        for (bucket, r) in [("plain", None), ("plain", Some(1)), (":locks", None)] {
            let reply = reply_within(script, LATENCY_MAX, listing(bucket, "", r));
            assert_eq!(listed(reply), set_of(&all));
        }
    });
}

#[test]
fn bucket_sizes_do_not_wait_long_for_one_silent_node() {
    let prepare = |nodes| {
        let mut script = indexed(nodes, 3);
        fill(&mut script, "plain", &keys("k", 5));
        (script, ())
    };
    with_each_silent_node(prepare, |script, ()| {
        let request = Request::BucketSizes { after: None, options: Options::default() };
        let reply = reply_within(script, LATENCY_MAX, request);
        assert!(matches!(reply, Reply::BucketSizes { sizes, .. } if sizes.len() == 1));
    });
}

#[test]
fn a_linearizable_listing_waits_only_once_for_the_publications_of_a_silent_leader() {
    for (nodes, leader) in [(3, 2), (3, 3), (5, 2), (5, 3), (5, 4), (5, 5)] {
        let mut script = indexed(nodes, 3);
        let publications = (1..=nodes).map(|to| (node(leader), node(to), Traffic::Writes));
        script.faults().lost_messages.extend(publications);
        let all = keys("k", 20);
        fill(&mut script, ":locks", &all);
        silence(&mut script, node(leader));
        let reply = reply_within(&mut script, SECOND, listing(":locks", "", None));
        assert_eq!(listed(reply), set_of(&all));
    }
}

#[test]
fn equally_slow_replicas_cause_no_hedge() {
    let mut script = indexed(3, 3);
    script.faults().held_pages.extend([1, 2, 3].map(node));
    let asked = script.ask(node(1), listing("plain", "", None));
    script.wait(SECOND);
    script.deliver_pages();
    assert!(matches!(script.answer(asked), Some(Reply::Page(_))));
    assert_eq!(scans_sent(&mut script), 1);
}

#[test]
fn a_long_scan_of_a_single_replica_causes_no_hedge() {
    let mut script = indexed(3, 3);
    fill(&mut script, "plain", &keys("k", 1100));
    script.faults().held_pages.insert(node(1));
    let asked = script.ask(node(1), listing("plain", "absent", Some(1)));
    while script.answer(asked).is_none() {
        script.wait(milliseconds(45));
        script.deliver_pages();
    }
    assert_eq!(listed(script.answer(asked).unwrap().clone()), BTreeSet::new());
    assert_eq!(scans_sent(&mut script), 0);
}

#[test]
fn a_remote_site_causes_no_hedge() {
    let mut script = in_sites(4, Sites { count: 2, round_trip: milliseconds(150) });
    listed(reply_within(&mut script, LATENCY_MAX, listing("plain", "", Some(3))));
    assert_eq!(scans_sent(&mut script), 2);
}

#[test]
fn a_replica_that_refused_is_asked_again_while_the_spare_is_silent() {
    let mut script = indexed(3, 3);
    let all = keys("k", 10);
    fill(&mut script, "plain", &all);
    silence(&mut script, node(3));
    script.faults().failing_loads.insert(node(2));
    let asked = script.ask(node(1), listing("plain", "", None));
    script.wait(SECOND);
    assert!(scans_sent(&mut script) < 20, "retries pause");
    script.faults().failing_loads.clear();
    script.wait(LATENCY_MAX);
    assert_eq!(listed(script.answer(asked).unwrap().clone()), set_of(&all));
}

/// Calls `check` at every founder in turn, for as long as two nodes take to join.
pub(super) fn during_joins(all: &[String], check: impl Fn(&mut Script, HostIndex)) {
    let mut script = Script::with_spares(3, 2);
    fill(&mut script, "plain", all);
    for joiner in [4, 5] {
        committed(&script.change(node(1), &[script::join(node(joiner))]));
        let members = Vec::from_iter((1..=joiner).map(node));
        let limit = script.elapsed() + MINUTE;
        while script.unrest(&members).is_some() {
            assert!(script.elapsed() < limit, "the join ends");
            (1..=3).for_each(|at| check(&mut script, node(at)));
        }
    }
}

#[test]
fn no_listing_fails_during_a_join() {
    let all = keys("k", 20);
    for r in [2, 3] {
        during_joins(&all, |script, at| assert_eq!(list(script, at, Some(r)), set_of(&all)));
    }
}

#[test]
fn bucket_sizes_do_not_fail_during_a_join() {
    during_joins(&keys("k", 20), |script, at| {
        let options = Options { r: Some(3), ..Options::default() };
        let reply = script.request(at, Request::BucketSizes { after: None, options });
        assert!(matches!(reply, Reply::BucketSizes { .. }), "{reply:?}");
    });
}

//! The index of names, and what rests on it: listings, the sizes of buckets, and their deletion.

use std::collections::BTreeSet;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::{BucketSize, Failure, Invalid, Options, PeerMessage, Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script, name};
use dynamo_types::{
    Bucket, BucketSettings, Format, Key, ObjectName, PartitionCount, Position, Profile,
};

use super::{
    MINUTE, SECOND, bucket, is_invalid, is_stored, messages, node, row_keys, settings_of,
    with_spares,
};
use crate::steps::{committed, keys};

/// A cluster whose nodes have their index.
fn indexed(nodes: u8, n: u8) -> Script {
    let mut script = Script::lockstep_with(nodes, n, |options| options.requests_max = 1000);
    script.wait(SECOND);
    assert!(script.hosts().iter().all(|host| script.node(*host).is_indexed()));
    script
}

fn fill(script: &mut Script, bucket: &str, keys: &[String]) {
    for key in keys {
        let mut put = script.mutation(key, Some("value"), &[]);
        put.name = ObjectName { bucket: Bucket::new(bucket.to_owned()).unwrap(), ..put.name };
        assert!(is_stored(&script.request(node(1), Request::Mutate(put))));
    }
}

fn list(script: &mut Script, at: HostIndex, r: Option<u8>) -> BTreeSet<String> {
    let (prefix, options) = (Bytes::new(), Options { r, ..Options::default() });
    let request = Request::List { bucket: bucket(), after: None, prefix, limit: 1000, options };
    let Reply::Page(page) = script.request(at, request) else { panic!("not a page") };
    assert!(!page.more);
    page.keys.iter().map(|key| String::from_utf8(key.as_bytes().to_vec()).unwrap()).collect()
}

fn set_of(keys: &[String]) -> BTreeSet<String> {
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

fn index_rows(script: &Script, at: HostIndex) -> usize {
    row_keys(script, at, Column::Meta).iter().filter_map(rows::parse_index_key).count()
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

//! Sorted range reads, and the sorted index behind them.

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_messages::range::Order::{self, Ascending, Descending};
use dynamo_messages::range::{KeyRange, RangePage, RangeRefusal, RangeRequest};
use dynamo_messages::{Failure, Invalid, Options, PeerMessage, Reply, Request};
use dynamo_protocol::{Column, StoreWrite, rows};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{Script, name};
use dynamo_types::{Bucket, Format, Key, PartitionCount, Position};

use super::listings::{
    LATENCY_MAX, during_joins, fill, indexed, listed, listing, reply_within, set_of,
    with_each_silent_node,
};
use super::{MINUTE, SECOND, bucket, is_invalid, is_stored, messages, node};
use crate::steps::{keys, milliseconds};

const ORDERS: [Order; 2] = [Ascending, Descending];

fn whole_bucket(order: Order, limit: u32) -> RangeRequest {
    RangeRequest::new(bucket(), KeyRange::new(order), limit)
}

/// Follows the cursor to the end of the range.
fn pages(mut request: RangeRequest, mut send: impl FnMut(Request) -> Reply) -> Vec<RangePage> {
    let mut pages = Vec::new();
    loop {
        let reply = send(Request::ListRange(request.clone()));
        let Reply::Range(page) = reply else { panic!("{request:?} fails: {reply:?}") };
        assert!(page.keys.len() <= request.limit as usize && pages.len() < 1000, "{page:?}");
        request.range.after.clone_from(&page.next);
        pages.push(page);
        if request.range.after.is_none() {
            return pages;
        }
    }
}

/// The keys of all pages.
pub(super) fn read_range(request: RangeRequest, send: impl FnMut(Request) -> Reply) -> Vec<Key> {
    pages(request, send).into_iter().flat_map(|page| page.keys).collect()
}

fn sorted(keys: &[String], order: Order) -> Vec<Key> {
    let ascending = set_of(keys).into_iter().map(|key| name(&key).key);
    if order == Ascending { ascending.collect() } else { ascending.rev().collect() }
}

#[track_caller]
fn assert_lists(script: &mut Script, at: HostIndex, all: &[String]) {
    for order in ORDERS {
        let found = read_range(whole_bucket(order, 7), |request| script.request(at, request));
        assert_eq!(found, sorted(all, order));
    }
}

fn first_page(script: &mut Script, order: Order) -> Reply {
    reply_within(script, 3 * SECOND, Request::ListRange(whole_bucket(order, 100)))
}

#[track_caller]
fn assert_is_building(reply: &Reply) {
    let is_building =
        matches!(reply, Reply::RangeRefused { reason: RangeRefusal::IndexBuilding, .. });
    assert!(is_building, "{reply:?}");
}

fn block_index_build(script: &mut Script, host: HostIndex) {
    let is_sorted_row: fn(&StoreWrite) -> bool = |write| matches!(write, StoreWrite::Put { column: Column::Meta, key, .. } if key[0] == rows::SORTED_INDEX);
    script.faults().refused_writes.insert(host, is_sorted_row);
}

#[track_caller]
fn finish_index_build(script: &mut Script, host: HostIndex) {
    script.faults().refused_writes.remove(&host);
    assert!(script.wait_for(MINUTE, SECOND, |script| script.node(host).has_sorted_index()));
}

/// Few distinct bytes make many keys prefixes of each other.
fn binary_key(random: &mut Stream, length_max: u64) -> Key {
    let bytes = (0..random.between(1, length_max)).map(|_| *random.pick(&[0, 1, 0x80, 0xff]));
    Key::new(bytes.collect::<Vec<u8>>()).unwrap()
}

#[test]
fn random_ranges_of_binary_keys_match_a_model_although_replicas_have_missed_writes() {
    let (mut script, mut random) = (indexed(3, 3), Stream::new(1, "ranges"));
    fill(&mut script, "plai", &keys("n", 3));
    fill(&mut script, "plain-", &keys("k", 3));
    let mut model: Vec<Key> = Vec::new();
    for round in 0..=u8::MAX {
        let key = binary_key(&mut random, 4);
        let place = model.iter().position(|other| *other == key);
        let mut write = script.mutation("any", place.is_none().then_some("v"), &[]);
        write.name.key = key.clone();
        script.faults().full_disks = [node(2 + round % 2)].into();
        assert!(is_stored(&script.request(node(1), Request::Mutate(write))));
        match place {
            Some(place) => _ = model.remove(place),
            None => model.push(key),
        }
    }
    assert!([2, 3].iter().all(|it| script.object_rows(node(*it)) < script.object_rows(node(1))));
    script.isolate(node(1), true);
    for _ in 0..100 {
        let mut request = whole_bucket(*random.pick(&ORDERS), *random.pick(&[1, 3, 20, 1000]));
        let range = &mut request.range;
        let mut draw = |length| random.chance(300).then(|| binary_key(&mut random, length));
        (range.from, range.below, range.after) = (draw(4), draw(4), draw(4));
        range.prefix = draw(2).map_or_else(Bytes::new, |key| key.as_bytes().to_vec().into());
        let mut expected: Vec<Key> =
            model.iter().filter(|key| range.contains(key)).cloned().collect();
        expected.sort_by(|a, b| range.order.compare(a, b));
        let send = |request| script.request(node(*random.pick(&[2, 3])), request);
        assert_eq!(read_range(request.clone(), send), expected, "{request:?}");
    }
}

#[test]
fn a_range_names_each_configuration_once_unless_the_cluster_has_an_older_format() {
    for is_old in [false, true] {
        let mut script = Script::lockstep_with(4, 3, |options| {
            options.partitions = PartitionCount::new(256).unwrap();
            if is_old {
                options.programs = Programs::Old(Format(6));
            }
        });
        script.wait(SECOND);
        let all = keys("k", 10);
        fill(&mut script, "plain", &all);
        script.seen().sent.clear();
        assert_lists(&mut script, node(1), &all);
        let is_short = |message: &PeerMessage| match message {
            PeerMessage::ScanRange(scan) => Some(is_old && scan.partitions.is_sorted()),
            PeerMessage::ScanRangeCompact(scan) => {
                let tags = || scan.partitions.iter().map(|(_, tag)| *tag);
                let runs = scan.partitions.chunk_by(|a, b| a.1 == b.1).count();
                Some(!is_old && runs == std::collections::BTreeSet::from_iter(tags()).len())
            }
            _ => None,
        };
        let scans: Vec<bool> = messages(&mut script).filter_map(is_short).collect();
        assert!(!scans.is_empty() && !scans.contains(&false), "{is_old}: {scans:?}");
    }
}

#[test]
fn a_copy_that_has_served_a_range_refuses_the_next_one_once_it_is_incomplete() {
    let (mut script, all) = (indexed(3, 3), keys("k", 5));
    fill(&mut script, "plain", &all);
    assert_lists(&mut script, node(1), &all);
    script.isolate(node(1), true);
    assert!(script.damage(node(1), &all[2]));
    let mut request = whole_bucket(Ascending, 10);
    request.options.r = Some(1);
    let reply = reply_within(&mut script, 3 * SECOND, Request::ListRange(request));
    assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
}

#[test]
fn no_page_fails_during_a_join() {
    let all = keys("k", 20);
    for (order, r) in [(Ascending, 2), (Descending, 3)] {
        during_joins(&all, |script, at| {
            let mut request = whole_bucket(order, 12);
            request.options.r = Some(r);
            assert_eq!(read_range(request, |it| script.request(at, it)), sorted(&all, order));
        });
    }
}

#[test]
fn no_page_fails_or_waits_long_while_one_node_is_silent() {
    let all = keys("k", 30);
    let prepare = |nodes| {
        let mut script = indexed(nodes, 3);
        fill(&mut script, "plain", &all);
        fill(&mut script, ":locks", &all);
        (script, ())
    };
    with_each_silent_node(prepare, |script, ()| {
        for (bucket, order, r) in [
            ("plain", Ascending, None),
            ("plain", Descending, Some(1)),
            (":locks", Descending, None),
        ] {
            let mut request = whole_bucket(order, 20);
            (request.bucket, request.options.r) = (Bucket::parse(bucket).unwrap(), r);
            let found = read_range(request, |it| reply_within(script, LATENCY_MAX, it));
            assert_eq!(found, sorted(&all, order));
        }
    });
}

#[test]
fn a_page_fails_instead_of_skipping_a_partition_without_a_quorum() {
    let mut script = indexed(5, 3);
    script.write(node(1), "k", "v", &[]);
    let others = script.replicas_of("k").0.into_iter().filter(|host| *host != node(1));
    others.take(2).for_each(|host| script.isolate(host, true));
    let reply = first_page(&mut script, Ascending);
    assert_eq!(reply, Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 }));
}

#[test]
fn after_an_upgrade_ranges_are_refused_until_a_quorum_has_built_the_index() {
    let mut script = Script::lockstep_with(3, 3, |options| {
        (options.programs, options.timing.return_window) = (Programs::Old(Format(5)), SECOND);
    });
    let all = keys("k", 20);
    fill(&mut script, "plain", &all);
    script.wait(SECOND);
    assert!(is_invalid(&first_page(&mut script, Ascending), Invalid::Unsupported));

    script.hosts().into_iter().for_each(|host| block_index_build(&mut script, host));
    script.upgrade();
    for host in [1, 3].map(node) {
        assert_is_building(&first_page(&mut script, Ascending));
        assert!(script.node(host).is_indexed(), "the ring index stays in use");
        assert_eq!(listed(script.request(host, listing("plain", "k", None))), set_of(&all));
        finish_index_build(&mut script, host);
    }
    assert!(!script.node(node(2)).has_sorted_index());
    assert_lists(&mut script, node(2), &all);
}

#[test]
fn a_damaged_row_refuses_ranges_until_the_index_is_rebuilt() {
    // `None` stands for a prefix listing in ring order, which must succeed without the index.
    for first_reader in [Some(Ascending), Some(Descending), None] {
        let mut script = indexed(1, 1);
        let all = [keys("k", 15), keys("other", 80)].concat();
        fill(&mut script, "plain", &all);
        let row = rows::sorted_index_key(&bucket(), &name(&all[12]).key);
        assert!(script.damage_row(node(1), Column::Meta, row));
        block_index_build(&mut script, node(1));
        if let Some(order) = first_reader {
            assert_is_building(&first_page(&mut script, order));
        }
        assert_eq!(
            listed(script.request(node(1), listing("plain", "k", None))),
            set_of(&all[..15])
        );
        assert!(!script.node(node(1)).has_sorted_index());
        finish_index_build(&mut script, node(1));
        assert_lists(&mut script, node(1), &all);
    }
}

#[test]
fn a_long_run_of_tombstones_gives_empty_pages_that_advance() {
    let mut script = indexed(3, 3);
    let ends = ["a", "z"].map(String::from);
    fill(&mut script, "plain", &ends);
    // The absent replica prevents garbage collection.
    script.isolate(node(3), true);
    for key in keys("k", 300) {
        let context = script.write(node(1), &key, "v", &[]);
        script.delete(node(1), &key, &[&context]);
    }
    assert_lists(&mut script, node(1), &ends);

    script.faults().held_pages.extend([1, 2].map(node));
    for order in ORDERS {
        let mut request = whole_bucket(order, 10);
        request.options.timeout_ms = Some(30);
        let pages = pages(request, |request| {
            let asked = script.ask(node(1), request);
            while script.answer(asked).is_none() {
                script.wait(milliseconds(20));
                script.deliver_pages();
            }
            script.answer(asked).unwrap().clone()
        });
        assert!(pages.iter().any(|page| page.keys.is_empty() && page.next.is_some()));
        assert_eq!(
            Vec::from_iter(pages.into_iter().flat_map(|page| page.keys)),
            sorted(&ends, order)
        );
    }
}

#[test]
fn a_listing_with_a_prefix_reads_only_the_records_of_that_prefix() {
    let mut script = indexed(1, 1);
    let (few, many) = (keys("few", 10), keys("many", 1100));
    for keys in [&keys("a", 2200), &few, &many] {
        fill(&mut script, "plain", keys);
    }
    let take_reads = |script: &mut Script| {
        let seen = core::mem::take(script.seen());
        (seen.rows_scanned, seen.loads_in_background.len())
    };
    take_reads(&mut script);
    assert_eq!(listed(script.request(node(1), listing("plain", "few", None))), set_of(&few));
    assert_eq!(take_reads(&mut script), (48 + 10, 10), "a sample of the ring index comes first");
    for order in ORDERS {
        let mut request = whole_bucket(order, 100);
        request.range.prefix = "few".into();
        assert_eq!(read_range(request, |it| script.request(node(1), it)), sorted(&few, order));
        assert_eq!(take_reads(&mut script), (10, 10));
    }

    // This prefix has too many rows to be sorted by position, so the ring index serves it.
    assert_ring_pages(&mut script, "many", 1000, &many);
}

#[test]
fn pages_of_a_rare_prefix_follow_ring_order_across_nodes() {
    let mut script = indexed(5, 3);
    let few = keys("few", 25);
    fill(&mut script, "plain", &[keys("a", 250), few.clone()].concat());
    script.faults().full_disks.insert(node(1));
    few[20..].iter().for_each(|key| script.delete(node(2), key, &[]));
    for limit in [1, 7, 100] {
        assert_ring_pages(&mut script, "few", limit, &few[..20]);
    }
}

#[track_caller]
fn assert_ring_pages(script: &mut Script, prefix: &'static str, limit: u32, all: &[String]) {
    let mut expected = sorted(all, Ascending);
    expected.sort_by_key(|key| Position::of(&bucket(), key));
    let (mut found, mut more) = (Vec::new(), true);
    while more && found.len() <= all.len() {
        let (after, prefix, options) = (found.last().cloned(), prefix.into(), Options::default());
        let reply = script
            .request(node(1), Request::List { bucket: bucket(), after, prefix, limit, options });
        let Reply::Page(page) = reply else { panic!("not a page: {reply:?}") };
        more = page.more;
        found.extend(page.keys);
    }
    assert_eq!(found, expected);
}

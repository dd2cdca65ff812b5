//! Ranges, listings and sizes of grouped buckets.

use dynamo_checker::history::HostIndex;
use dynamo_messages::range::{KeyRange, Order, RangeRequest};
use dynamo_messages::{Options, PeerMessage, Reply, Request};
use dynamo_simulator::script::Script;
use dynamo_types::{Bucket, PartitionCount, Position};

use super::listings::{fill, listed, listing, set_of};
use super::ranges::read_range;
use super::{SECOND, is_stored, node};
use crate::steps::{keys, milliseconds};

fn cluster(nodes: u8, n: u8) -> (Script, PartitionCount) {
    let count = PartitionCount::new(16).unwrap();
    let mut script = Script::lockstep_with(nodes, n, |options| options.partitions = count);
    script.wait(SECOND);
    (script, count)
}

fn sorted_keys(script: &mut Script, at: HostIndex, request: RangeRequest) -> Vec<String> {
    let order = request.range.order;
    let found = read_range(request, |request| script.request(at, request));
    assert!(found.is_sorted_by(|a, b| order.compare(a, b).is_lt()));
    found.iter().map(ToString::to_string).collect()
}

#[test]
fn a_group_is_listed_by_its_replicas_alone() {
    for (name, order) in [("+a", Order::Ascending), (":+a", Order::Descending)] {
        let ((mut script, count), bucket) = (cluster(6, 3), Bucket::parse(name).unwrap());
        let group = keys("g/", 20);
        let all = [group.clone(), keys("g", 9), keys("g-/", 20), keys("h/", 20)].concat();
        fill(&mut script, name, &all);
        script.wait(SECOND);
        let mut request = RangeRequest::new(bucket.clone(), KeyRange::new(order), 3);
        assert_eq!(set_of(&sorted_keys(&mut script, node(1), request.clone())), set_of(&all));

        request.range.prefix = "g/".into();
        let partition = count.partition_of(*Position::of_group(&bucket, b"g").start());
        let replicas = script.replica_set(node(1), partition);
        let outsider = script.hosts().into_iter().find(|it| !replicas.contains(it)).unwrap();
        script.seen().sent.clear();
        for at in [outsider, replicas[0]] {
            assert_eq!(set_of(&sorted_keys(&mut script, at, request.clone())), set_of(&group));
            assert_eq!(listed(script.request(at, listing(name, "g/", None))), set_of(&group));
            script.split(&replicas, true);
        }
        let is_scan =
            |it: &_| matches!(it, PeerMessage::ScanRangeCompact(_) | PeerMessage::ScanBucket(_));
        let asked: Vec<_> = script.seen().sent.iter().filter(|it| is_scan(&it.2)).collect();
        assert!(!asked.is_empty() && asked.iter().all(|(_, to, _)| replicas.contains(to)));
    }
}

#[test]
fn pages_that_time_out_among_the_deleted_keys_of_a_group_make_progress() {
    let ((mut script, _), bucket) = (cluster(1, 1), Bucket::parse("+a").unwrap());
    fill(&mut script, "+a", &keys("g/", 6));
    for key in keys("g/", 6) {
        let mut delete = script.mutation(&key, None, &[]);
        delete.name.bucket = bucket.clone();
        assert!(is_stored(&script.request(node(1), Request::Mutate(delete))));
    }
    script.faults().held_pages.insert(node(1));
    let options = Options { timeout_ms: Some(200), ..Options::default() };
    let mut cursors = Vec::new();
    while cursors.len() <= 6 {
        let (bucket, after) = (bucket.clone(), cursors.last().cloned());
        let asked = script
            .ask(node(1), Request::List { bucket, after, prefix: "".into(), limit: 9, options });
        // A scan that gets its rows after half of its time answers with the first key only.
        script.wait(milliseconds(120));
        script.deliver_pages();
        script.wait_for(SECOND, milliseconds(10), |script| script.answer(asked).is_some());
        match script.answer(asked).cloned().unwrap() {
            Reply::EmptyPage { next } => cursors.push(next),
            last => return assert_eq!((listed(last).len(), cursors.len()), (0, 6)),
        }
    }
    panic!("the listing repeats itself: {cursors:?}");
}

#[test]
fn a_large_group_is_counted_until_its_time_ends_and_leaves_other_buckets_exact() {
    let (mut script, _) = cluster(1, 1);
    fill(&mut script, "+a", &keys("g/", 1280));
    fill(&mut script, "+b", &keys("g/", 7));
    fill(&mut script, "plain", &keys("k", 9));
    script.faults().held_pages.insert(node(1));
    // Each read takes 100 ms, and a bucket gets an eighth of the timeout.
    for (timeout_ms, counted) in [(20_000, 1280), (2000, 384)] {
        let options = Options { timeout_ms: Some(timeout_ms), ..Options::default() };
        let asked = script.ask(node(1), Request::BucketSizes { after: None, options });
        while script.answer(asked).is_none() {
            script.wait(milliseconds(100));
            script.deliver_pages();
        }
        let Some(Reply::BucketSizes { sizes, next: None }) = script.answer(asked) else { panic!() };
        let found: Vec<_> = sizes.iter().map(|size| (size.keys, size.is_exact)).collect();
        assert_eq!(found, [(counted, false), (7, true), (9, true)]);
    }
}

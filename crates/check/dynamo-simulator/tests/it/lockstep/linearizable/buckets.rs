//! Listings, sizes, settings and the deletion of whole buckets.

use std::collections::BTreeSet;

use dynamo_messages::range::{KeyRange, Order, RangeRequest};
use dynamo_simulator::script::Traffic::Writes;
use dynamo_types::{BucketSettings, Profile};

use super::*;
use crate::lockstep::ranges::read_range;
use crate::lockstep::settings_of;
use crate::steps::keys;

#[track_caller]
fn listed(reply: &Reply) -> Vec<Key> {
    let Reply::Page(page) = reply.plain() else { panic!("the listing fails: {reply:?}") };
    page.keys.clone()
}

#[test]
fn a_listing_waits_for_the_publication_of_an_acknowledged_delete() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.write(a, put("deleted", "v"));
    rig.hold(Writes, a, &[b, c]);
    rig.script.faults().held_disks.insert(a);
    rig.write(a, put("k", "v"));
    rig.delete(a, "deleted");
    let asked = rig.ask(b, list(bucket()));
    rig.script.wait(SECOND / 10);
    assert_eq!(rig.holders("k"), []);
    rig.script.release_messages();
    rig.script.release_disks();
    promised("the listing", listed(&rig.await_answer(asked)), vec![name("k").key])
}

#[test]
fn a_listing_shows_a_key_whose_publication_never_comes() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.decide_unpublished(a, c);
    rig.script.isolate(a, true);
    let both = BTreeSet::from(["first", "k"].map(|key| name(key).key));
    promised(
        "the listing",
        BTreeSet::from_iter(listed(&rig.send(b, list(bucket())))),
        both.clone(),
    )?;
    rig.script.restart(c);
    rig.script.await_start(c);
    promised(
        "the listing after a start",
        BTreeSet::from_iter(listed(&rig.send(c, list(bucket())))),
        both,
    )
}

#[test]
fn a_range_shows_an_unpublished_key_once_and_in_its_place() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.write(a, put("last", "v"));
    rig.decide_unpublished(a, c);
    rig.script.isolate(a, true);
    let [first, k, last] = ["first", "k", "last"].map(|key| name(key).key);
    for (order, below, expected) in [
        (Order::Ascending, None, vec![&first, &k, &last]),
        (Order::Descending, None, vec![&last, &k, &first]),
        (Order::Descending, Some(k.clone()), vec![&first]),
    ] {
        let mut request = RangeRequest::new(bucket(), KeyRange::new(order), 1);
        request.range.below = below;
        assert_eq!(Vec::from_iter(&read_range(request, |it| rig.send(b, it))), expected);
    }
    assert_eq!(rig.holders("k"), [a], "the key is still unpublished");
}

#[test]
fn listings_and_sizes_show_neither_ledgers_nor_deleted_keys() {
    let (mut rig, [a, b, _]) = Rig::new();
    for request in [put("k", "v"), put("deleted", "v"), increment("k")] {
        rig.write(a, request);
    }
    rig.delete(a, "deleted");
    assert_eq!(rig.script.object_rows(b), 4, "three keys and the ledger");
    assert_eq!(listed(&rig.send(b, list(bucket()))), [name("k").key]);
    let reply = rig.send(b, Request::BucketSizes { after: None, options: Options::default() });
    let Reply::BucketSizes { sizes, next: None } = reply else { panic!("{reply:?}") };
    let sizes: Vec<_> = sizes.into_iter().map(|size| (size.bucket, size.keys)).collect();
    assert_eq!(sizes, [(bucket(), 1), (typed_name("k").bucket, 1)]);
    assert_eq!(rig.send(b, Request::ListBuckets), Reply::Buckets(vec![]));
}

#[test]
fn deleting_a_bucket_leaves_only_the_ledger_and_numbers_go_on() {
    let (mut rig, [a, b, c]) = Rig::new();
    for key in keys("k", 20) {
        rig.write(a, put(&key, "v"));
        rig.write(a, increment(&key));
    }
    let last = rig.write(a, put("k-0", "w"));
    for (at, bucket) in [(a, bucket()), (c, typed_name("k").bucket)] {
        let request = Request::DeleteKeys {
            bucket: bucket.clone(),
            after: None,
            options: Options::default(),
        };
        assert_eq!(rig.send(at, request), Reply::KeysDeleted { deleted: 20, next: None });
        assert_eq!(listed(&rig.send(b, list(bucket))), []);
    }
    rig.wait_until("the collection", |rig| rig.with_trace_of("locks").is_empty());
    assert_eq!([a, b, c].map(|at| rig.script.object_rows(at)), [1; 3]);
    assert!(rig.write(b, create("k-0", "v")).counter > last.counter);
}

#[test]
fn the_expiry_of_a_bucket_applies_unless_a_put_has_its_own() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    let settings = BucketSettings { expiry: Some(SECOND), ..settings_of(Profile::default()) };
    let reply = rig.send(c, Request::PutBucket { bucket: bucket(), settings });
    assert!(matches!(reply.plain(), Reply::Bucket { .. }), "{reply:?}");
    rig.write(c, put("usual", "v"));
    rig.write(b, expiring(MINUTE, put("own", "v")));
    rig.shows(a, "usual", Some("v"))?;
    rig.script.wait(2 * SECOND);
    rig.shows(a, "usual", None)?;
    rig.shows(a, "own", Some("v"))
}

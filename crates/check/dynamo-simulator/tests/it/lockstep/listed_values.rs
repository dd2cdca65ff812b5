//! Listings that bring small values.

use std::collections::BTreeSet;

use dynamo_messages::datatypes::Command;
use dynamo_messages::listing::{ListedObject, ListedValue};
use dynamo_messages::{Options, PeerMessage, Reply, Request, Update};
use dynamo_protocol::Lane;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::Script;
use dynamo_types::{Bucket, Format, Key, ObjectName, Profile, RequestId};

use super::listings::{fill, indexed, set_of};
use super::{SECOND, bucket, messages, node};
use crate::steps::keys;

/// Lists a bucket, and compares each value with a get. Returns the keys with a value, and those without.
#[track_caller]
fn listed(script: &mut Script, bucket: &'static str, r: u8) -> [BTreeSet<String>; 2] {
    let bucket = Bucket::parse(bucket).unwrap();
    let options = Options { r: Some(r), strict: true, ..Options::default() };
    let (mut all, mut after) = (Vec::new(), None);
    script.seen().sent.clear();
    loop {
        let (bucket, prefix) = (bucket.clone(), "".into());
        let request = Request::ListObjects { bucket, after, prefix, limit: 1000, options };
        let reply = script.request(node(1), request);
        let Reply::Objects { objects, next } = reply else { panic!("{reply:?}") };
        all.extend(objects);
        after = next;
        if after.is_none() {
            break;
        }
    }
    assert!(!messages(script).any(|message| matches!(message, PeerMessage::Read(_))));
    let mut found = [BTreeSet::new(), BTreeSet::new()];
    for ListedObject { key, value, .. } in all {
        found[usize::from(value.is_none())].insert(String::from_utf8_lossy(key.as_bytes()).into());
        if let Some(value) = value {
            assert_eq!(value, get(script, ObjectName { bucket: bucket.clone(), key }, options));
        }
    }
    found
}

fn get(script: &mut Script, name: ObjectName, options: Options) -> ListedValue {
    let request = if name.bucket.is_typed() {
        let mut update = Update::new(name, vec![Command::Read], RequestId(0));
        update.options = options;
        Request::Update(update)
    } else {
        Request::Get { name, options }
    };
    match script.request(node(1), request) {
        Reply::Object(object) => ListedValue::Siblings(object.siblings),
        Reply::Updated(mut updated) => ListedValue::Typed(updated.outcomes.remove(0)),
        other => panic!("{other:?}"),
    }
}

fn for_large_values(nodes: u8) -> Script {
    let mut script =
        Script::lockstep_with(nodes, 3, |options| options.limits.value_bytes_max = 4096);
    script.wait(SECOND);
    script
}

fn sets(with: &[&str], without: &[&str]) -> [BTreeSet<String>; 2] {
    [with, without].map(|keys| keys.iter().map(ToString::to_string).collect())
}

#[test]
fn a_value_comes_with_its_key_only_if_a_get_has_nothing_to_decide() {
    let mut script = for_large_values(5);
    let old = script.write(node(1), "replaced", "old", &[]);
    script.write(node(2), "replaced", "new", &[&old]);
    let old = script.write(node(1), "deleted", "old", &[]);
    script.delete(node(2), "deleted", &[&old]);
    for (key, value) in [
        ("small", "v"),
        ("empty", ""),
        ("large", &"v".repeat(4096)),
        ("siblings", "a"),
        ("siblings", "b"),
    ] {
        script.write(node(1), key, value, &[]);
    }
    let expected = sets(&["replaced", "small"], &["empty", "large", "siblings"]);
    for r in 1..=3 {
        assert_eq!(listed(&mut script, "plain", r), expected);
    }
    script.set_profile(Profile::Timestamp);
    script.write(node(3), "small", "later", &[]);
    assert_eq!(listed(&mut script, "plain", 2), expected);
}

#[test]
fn replicas_that_differ_leave_the_value_to_a_get() {
    let mut script = indexed(3, 3);
    let [stale, deleted, _] =
        ["stale", "deleted", "same"].map(|key| script.write(node(2), key, "old", &[]));
    script.faults().full_disks.insert(node(1));
    script.write(node(2), "stale", "new", &[&stale]);
    script.write(node(2), "missing", "new", &[]);
    script.delete(node(2), "deleted", &[&deleted]);
    assert_eq!(listed(&mut script, "plain", 3), sets(&["same"], &["missing", "stale"]));
}

#[test]
fn a_listed_value_has_its_expiry_and_is_gone_afterwards() {
    let mut script = indexed(3, 3);
    script.expire_after(5 * SECOND);
    script.write(node(1), "k", "v", &[]);
    assert_eq!(listed(&mut script, "plain", 2), sets(&["k"], &[]));
    script.wait(6 * SECOND);
    assert_eq!(listed(&mut script, "plain", 2), sets(&[], &[]));
}

#[test]
fn a_slow_page_shows_the_values_of_its_start() {
    let mut script = indexed(3, 3);
    script.expire_after(5 * SECOND);
    script.write(node(1), "k", "v", &[]);
    script.wait(4 * SECOND);
    script.faults().held_lanes.insert((node(2), node(1), Lane::Background));
    let options = Options { r: Some(3), timeout_ms: Some(10_000), ..Options::default() };
    let request = Request::ListObjects {
        bucket: bucket(),
        after: None,
        prefix: "".into(),
        limit: 9,
        options,
    };
    let asked = script.ask(node(1), request);
    script.wait(SECOND * 3 / 2);
    assert_eq!(script.answer(asked), None);
    script.release_messages();
    let Some(Reply::Objects { objects, .. }) = script.answer(asked) else { panic!("no page") };
    assert!(objects[0].value.is_some());
}

#[test]
fn typed_values_are_listed_as_snapshots() {
    let mut script = indexed(3, 3);
    let (bucket, counters) = (Bucket::parse("@b").unwrap(), keys("counter", 1000));
    let add = Command::AddMembers { members: vec!["a".into(), "b".into()] };
    let commands = [("set", add.clone()), ("gone", add), ("gone", Command::Delete)];
    let increments = counters.iter().map(|key| (key.as_str(), Command::Increment { by: 1 }));
    for ((key, command), id) in increments.chain(commands).zip(1..) {
        let name = ObjectName { bucket: bucket.clone(), key: Key::new(key.to_owned()).unwrap() };
        let reply = script
            .request(node(1), Request::Update(Update::new(name, vec![command], RequestId(id))));
        assert!(matches!(reply, Reply::Updated(_)), "{reply:?}");
    }
    let mut expected = [set_of(&counters), BTreeSet::new()];
    expected[0].insert("set".into());
    assert_eq!(listed(&mut script, "@b", 2), expected);
}

#[test]
fn values_beyond_the_size_of_one_answer_all_arrive() {
    let (mut script, all) = (for_large_values(3), keys("k", 400));
    all.iter().for_each(|key| _ = script.write(node(1), key, &"v".repeat(3500), &[]));
    assert_eq!(listed(&mut script, "plain", 2), [set_of(&all), BTreeSet::new()]);
}

#[test]
fn linearizable_buckets_and_older_formats_list_no_values() {
    let old = Script::lockstep_with(3, 3, |options| options.programs = Programs::Old(Format(6)));
    for (mut script, bucket) in [(indexed(3, 3), ":b"), (old, "plain")] {
        script.wait(SECOND);
        fill(&mut script, bucket, &["k".into()]);
        script.wait(SECOND);
        assert_eq!(listed(&mut script, bucket, 2), sets(&[], &["k"]));
    }
}

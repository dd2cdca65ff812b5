//! Series of incremental backups, in a directory and in S3.

use std::collections::BTreeMap;

use dynamo_bulk::clock;
use dynamo_types::Position;

use super::*;
use crate::files::chain::{self, Chain, Scope};
use crate::files::merge::Merge;
use crate::files::plan::{self, Plan};
use crate::files::segments::{self, ResumedSegment, Segment};
use crate::files::series::{self, folder_name};
use crate::files::{folder, prune};
use crate::restore::samples::Samples;
use crate::s3::test_server::TestServer;

const CLUSTER: ClusterId = ClusterId(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn in_both_places(test: impl Fn(&dyn Folder)) {
    let directory = tempdir().unwrap();
    test(&*folder(&directory.path().join("root")));
    test(&*folder::at_server("s3://b/shop/root", &TestServer::with_objects()));
}

fn in_days(days: i64) -> WallTime {
    WallTime(clock::wall().0.saturating_add_signed(days * 24 * 3_600_000_000))
}

fn plan_of(root: &dyn Folder) -> Plan {
    plan::plan(root, CLUSTER, &[], DAY, clock::wall()).unwrap()
}

fn begin(root: &dyn Folder, full_every: Duration) -> (manifest::Link, Writer) {
    let link = plan::plan(root, CLUSTER, &[], full_every, clock::wall()).unwrap().link;
    let folder = root.inside(&folder_name(link.number));
    (link.clone(), Writer::open(folder, CLUSTER, &[], vec![], Some(link)).unwrap())
}

/// Takes a text such as `a x=1 y=`, where `y` is deleted. `a!` is saved in full. A part has two keys.
fn add_bucket(writer: &mut Writer, text: &str) {
    let mut words = text.split(' ');
    let name = words.next().unwrap();
    let bucket = bucket(name.trim_end_matches('!'));
    let (cursor, full) = (Some(text.to_owned()), name.ends_with('!').then(|| "why".to_owned()));
    writer.begin_bucket(Heading { cursor, full, ..Heading::of(&bucket) }).unwrap();
    let mut objects = Vec::from_iter(words.map(|word| {
        let (key, value) = word.split_once('=').unwrap();
        let mut object = SavedObject::deleted(Key::new(key.to_owned()).unwrap());
        let version = Value { bytes: value.to_owned().into(), content_type: "t".into() };
        object.versions.extend((!value.is_empty()).then_some((version, None)));
        object
    }));
    objects.sort_by_key(|object| Position::of(&bucket, &object.key));
    objects.chunks(2).for_each(|part| writer.add_part(draft(part.to_vec())).unwrap());
}

fn add_after(root: &dyn Folder, full_every: Duration, buckets: &[&str]) -> manifest::Link {
    let (link, mut writer) = begin(root, full_every);
    buckets.iter().for_each(|text| add_bucket(&mut writer, text));
    writer.finish(Vec::new()).unwrap();
    link
}

fn add(root: &dyn Folder, buckets: &[&str]) -> manifest::Link {
    add_after(root, DAY, buckets)
}

fn add_full(root: &dyn Folder, buckets: &[&str]) -> manifest::Link {
    add_after(root, Duration::ZERO, buckets)
}

fn chain_of(root: &dyn Folder, number: u64, scope: Scope) -> Chain {
    chain::check(root.inside(&folder_name(number)), &[], Depth::Checksums, scope, drop).unwrap()
}

/// What a restore writes, in the form of [`add_bucket`].
fn merged(chain: &Chain) -> Vec<String> {
    let text = |(bucket, saved)| {
        let (mut merge, mut words) = (Merge::new(bucket, saved), vec![]);
        while let Some(objects) = merge.next().unwrap() {
            let mut objects = objects.unwrap();
            while let Some(SavedObject { key, versions }) = objects.next().unwrap() {
                let (key, value) = (key.as_bytes().escape_ascii(), &versions[0].0.bytes);
                words.push(format!(" {key}={}", value.escape_ascii()));
            }
        }
        words.sort();
        format!("{bucket}{}", words.concat())
    };
    chain.buckets.iter().map(text).collect()
}

#[track_caller]
fn restored(root: &dyn Folder, number: u64) -> Vec<String> {
    let chain = chain_of(root, number, Scope::Needed);
    assert_eq!(chain.defect(), None);
    merged(&chain)
}

fn prune_at(root: &dyn Folder, cluster: ClusterId, keep: Duration, now: WallTime) {
    prune::prune(root, &cluster.to_string(), keep, Depth::Checksums, now).unwrap();
}

fn remove(root: &dyn Folder, number: u64) {
    let folder = root.inside(&folder_name(number));
    let parts = part::stored(&*folder).unwrap().into_keys().map(part::file_name);
    parts.chain([manifest::FILE_NAME.to_owned()]).for_each(|file| folder.remove(&file).unwrap());
    folder.remove_if_empty().unwrap();
}

#[test]
fn each_backup_has_the_newest_entries_and_no_deleted_key_or_bucket() {
    in_both_places(|root| {
        add(root, &["a w=1 x=1 y=1 z=1", "b x=1", "c x=1"]);
        add(root, &["a x=2 y= v=2", "b! y=2"]);
        add(root, &["a y=3 v= z=", "b", "c! z=3"]);
        assert_eq!(restored(root, 1), ["a w=1 x=1 y=1 z=1", "b x=1", "c x=1"]);
        assert_eq!(restored(root, 2), ["a v=2 w=1 x=2 z=1", "b y=2"]);
        assert_eq!(restored(root, 3), ["a w=1 x=2 y=3", "b y=2", "c z=3"]);
        assert_eq!(plan_of(root).cursors[&bucket("a")].as_deref(), Ok("a y=3 v= z="));
        let fallbacks = chain_of(root, 2, Scope::Whole).fallbacks;
        assert_eq!(fallbacks, ["b is saved in full in 000002: why"]);
    });
}

fn objects_in_parts(chain: &Chain) -> u64 {
    let layers = chain.buckets.values().flat_map(|bucket| &bucket.layers);
    layers.flat_map(|layer| &layer.parts).map(|part| part.objects).sum()
}

/// The remaining objects of a chain, in the order of a restore.
fn in_restore_order(chain: &Chain) -> anyhow::Result<Vec<(Bucket, SavedObject)>> {
    let mut all = Vec::new();
    for (bucket, saved) in &chain.buckets {
        let mut merge = Merge::new(bucket, saved);
        while let Some(objects) = merge.next()? {
            let mut objects = objects?;
            while let Some(object) = objects.next()? {
                all.push((bucket.clone(), object));
            }
        }
    }
    all.sort_by(|(a, _), (b, _)| chain::restore_order(a, b));
    Ok(all)
}

#[test]
fn skipping_through_any_object_leaves_exactly_the_later_ones() {
    in_both_places(|root| {
        add(root, &["a s=1 t=1 u=1 v=1 w=1 x=1 y=1", "b x=1 y=1 z=1"]);
        add(root, &["a s=2 u= w=2 y= z=2", "b! p=2 q=2 r=2"]);
        let whole = || chain_of(root, 2, Scope::Needed);
        let all = in_restore_order(&whole()).unwrap();
        assert_eq!(all.len(), 9);
        for (index, (bucket, object)) in all.iter().enumerate() {
            let mut chain = whole();
            chain.skip_through(bucket, object.key.clone(), &[].into()).unwrap();
            assert_eq!(in_restore_order(&chain).unwrap(), all[index + 1..]);
            assert!(index < 8 || objects_in_parts(&chain) == 1, "only the last part is read");
        }

        let (mut chain, deleted) = (whole(), Key::new("u").unwrap());
        assert!(chain.skip_through(&bucket("c"), deleted.clone(), &[].into()).is_err());
        chain.skip_through(&bucket("a"), deleted, &[].into()).unwrap();
        assert!(in_restore_order(&chain).unwrap_err().to_string().contains("lacks the key"));
    });
}

fn objects_of(segment: &Segment) -> Vec<SavedObject> {
    let (mut merge, mut all) = (Merge::new(&bucket("a"), &segment.saved), Vec::new());
    while let Some(objects) = merge.next().unwrap() {
        let mut objects = objects.unwrap();
        all.extend(std::iter::from_fn(|| objects.next().unwrap()));
    }
    all
}

/// The segments of the bucket `a` after an interruption with these finished keys.
fn resumed(
    mut chain: Chain,
    segments: &[Segment],
    done: &[Key],
) -> anyhow::Result<Vec<Vec<SavedObject>>> {
    chain.skip_through(&bucket("a"), done[0].clone(), &[].into())?;
    let mut saved = chain.buckets.remove(&bucket("a")).unwrap();
    saved.resumed_segments.extend(segments.iter().zip(done).skip(1).map(|(segment, done)| {
        ResumedSegment { start: segment.start.clone().unwrap(), done: done.clone() }
    }));
    Ok(segments::split(&bucket("a"), saved, 1)?.iter().map(objects_of).collect())
}

#[test]
fn segments_hold_each_newest_object_once_and_resume_after_any_of_them() {
    let directory = tempdir().unwrap();
    let root = &*folder(&directory.path().join("root"));
    add(root, &["a k=1 l=1 m=1 n=1 o=1 p=1 q=1 r=1 s=1 t=1 u=1 v=1 w=1 x=1 y=1"]);
    add(root, &["a a=2 b=2 k=2 l= o= q=2 s=2 u= w=2 y= z=2"]);
    add(root, &["a a= l=3 q=3 x="]);
    for (number, wanted) in [1, 3].into_iter().flat_map(|it| [2, 3, 7].map(|count| (it, count))) {
        let whole = || chain_of(root, number, Scope::Needed);
        let saved = whole().buckets.remove(&bucket("a")).unwrap();
        let segments = segments::split(&bucket("a"), saved, wanted).unwrap();
        let objects = Vec::from_iter(segments.iter().map(objects_of));
        let all = in_restore_order(&whole()).unwrap().into_iter().map(|(_, object)| object);
        assert_eq!((segments.len(), objects.concat()), (wanted, Vec::from_iter(all)));
        assert_eq!(segments.iter().map(|it| it.objects).sum::<u64>(), objects_in_parts(&whole()));

        // In each round, every segment is one object further. The first segment has always begun.
        for round in 0..10 {
            let (mut done, mut remaining) = (Vec::new(), Vec::new());
            for (segment, objects) in segments.iter().zip(&objects) {
                let count = round + usize::from(segment.start.is_none());
                let (finished, rest) = objects.split_at(count.min(objects.len()));
                let last = finished.last().map(|it| it.key.clone()).or(segment.start.clone());
                done.push(segment.end.clone().filter(|_| count > objects.len()).or(last).unwrap());
                remaining.push(rest.to_vec());
            }
            assert_eq!(resumed(whole(), &segments, &done).unwrap(), remaining, "round {round}");
        }

        let beyond_its_segment = vec![objects.concat().pop().unwrap().key; wanted];
        let error = resumed(whole(), &segments, &beyond_its_segment).unwrap_err();
        assert!(error.to_string().contains("do not fit the backup"), "{error}");
    }
}

#[test]
fn a_resumed_restore_samples_only_what_its_segments_have_restored() {
    let directory = tempdir().unwrap();
    let root = &*folder(&directory.path().join("root"));
    add(root, &["a k=1 l=1 m=1 n=1 o=1 p=1"]);
    let objects = in_restore_order(&chain_of(root, 1, Scope::Needed)).unwrap();
    let keys = Vec::from_iter(objects.into_iter().map(|(_, it)| it.key));
    // The key at which the first segment ends is deleted.
    add(root, &[&format!("a {}=", String::from_utf8_lossy(keys[1].as_bytes()))]);
    let chain = chain_of(root, 2, Scope::Needed);
    let later = [ResumedSegment { start: keys[3].clone(), done: keys[4].clone() }];
    let is_sampled = |key: &Key| {
        let (a, prefix) = (bucket("a"), std::str::from_utf8(key.as_bytes()).unwrap());
        let samples = Samples::of_backup((&a, &chain.buckets[&a]), prefix, Some(&keys[1]), &later);
        serde_json::to_value(samples.unwrap()).unwrap()["offered"] == 1
    };
    assert_eq!(
        Vec::from_iter(keys.iter().map(is_sampled)),
        [true, false, false, false, true, false]
    );
}

#[test]
fn parts_that_are_large_only_when_unpacked_get_fewer_segments() {
    let directory = tempdir().unwrap();
    let root = &*folder(&directory.path().join("root"));
    let (_, mut writer) = begin(root, DAY);
    writer.begin_bucket(Heading::of(&bucket("a"))).unwrap();
    let mut objects = ["1", "2", "3", "4", "5", "6", "7", "8"].map(object);
    objects.sort_by_key(|object| Position::of(&bucket("a"), &object.key));
    objects[0].versions[0].0.bytes = vec![0; 16 << 20].into();
    objects.into_iter().for_each(|object| writer.add_part(draft([object])).unwrap());
    writer.finish(Vec::new()).unwrap();
    let saved = chain_of(root, 1, Scope::Needed).buckets.remove(&bucket("a")).unwrap();
    assert_eq!(segments::split(&bucket("a"), saved, 8).unwrap().len(), 5);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn a_chain_equals_its_changes_applied_in_order(
        backups in prop::collection::vec(prop::collection::btree_map(0..9u8, any::<bool>(), 0..9), 1..5),
    ) {
        let directory = tempdir().unwrap();
        let (root, mut held) = (folder(directory.path()), BTreeMap::new());
        add(&*root, &["a"]);
        for (number, changes) in (2..).zip(backups) {
            let mut text = "a".to_owned();
            for (key, is_put) in changes {
                let word = if is_put { format!(" {key}={number}") } else { format!(" {key}=") };
                text += &word;
                held.insert(key, if is_put { word } else { String::new() });
            }
            add(&*root, &[&text]);
            let expected = format!("a{}", String::from_iter(held.values().cloned()));
            prop_assert_eq!(restored(&*root, number), [expected]);
        }
    }
}

#[test]
fn only_an_increment_has_a_format_that_released_programs_refuse() {
    let directory = tempdir().unwrap();
    for (name, format) in [("000001", 3), ("000002", 5)] {
        add(&*folder(directory.path()), &["a x=1"]);
        for file in [manifest::FILE_NAME, "00000001.lz4"] {
            let bytes = fs::read(directory.path().join(name).join(file)).unwrap();
            assert!(String::from_utf8_lossy(&bytes).contains(&format!("\"format\":{format},")));
        }
    }
}

#[test]
fn a_removed_or_replaced_parent_is_a_defect_and_begins_a_new_chain() {
    in_both_places(|root| {
        add(root, &["a x=1 y=1"]);
        add(root, &["a x=2"]);
        let third = add(root, &["a z=3"]);
        plan::ensure_still_linked(root, &third).unwrap();
        let second = chain_of(root, 2, Scope::Whole).newest.link;
        remove(root, 2);
        let chain = chain_of(root, 3, Scope::Needed);
        assert!(chain.defect().unwrap().contains("needs the backup 000002"));
        assert_eq!(merged(&chain), ["a x=1 y=1 z=3"], "--salvage");
        assert_refused(plan::ensure_still_linked(root, &third), "removed or changed");

        let mut other = Writer::open(root.inside("000002"), CLUSTER, &[], vec![], second).unwrap();
        add_bucket(&mut other, "a x=9");
        other.finish(Vec::new()).unwrap();
        let defect = chain_of(root, 3, Scope::Needed).defect().unwrap();
        assert_eq!(defect, "000002 is not the parent of the backup after it");
        assert_eq!(plan_of(root).link, manifest::Link { number: 4, first: 4, parent: None });
    });
}

#[test]
fn a_check_covers_the_parts_that_a_restore_does_not_need() {
    in_both_places(|root| {
        add(root, &["a x=1"]);
        add(root, &["a! x=2"]);
        root.inside("000001").remove("00000001.lz4").unwrap();
        assert_eq!(restored(root, 2), ["a x=2"]);
        assert!(chain_of(root, 2, Scope::Whole).defect().unwrap().contains("000001 is not whole"));
        assert_eq!(plan_of(root).link.parent, None);
    });
}

#[test]
fn an_increment_without_its_manifest_is_salvaged_by_its_labels_and_not_passed_over() {
    in_both_places(|root| {
        add(root, &["a x=1 y=1", "b x=1", "c x=1"]);
        add(root, &["a x=", "b", "c! y=2"]);
        root.inside("000002").remove(manifest::FILE_NAME).unwrap();
        let newest = series::newest(root.inside("000001").parent()).unwrap();
        let chain = chain::check(newest, &[], Depth::Checksums, Scope::Needed, drop).unwrap();
        assert!(chain.defect().is_some());
        assert_eq!(merged(&chain), ["a y=1", "b x=1", "c y=2"]);
        assert_eq!(plan_of(root).link.first, 3);
    });
}

#[test]
fn an_interrupted_increment_begins_its_last_bucket_again_or_gives_way_to_a_full_backup() {
    let directory = tempdir().unwrap();
    let root = &*folder(directory.path());
    add(root, &["a x=1", "b x=1"]);
    let (link, mut writer) = begin(root, DAY);
    add_bucket(&mut writer, "a x=2");
    add_bucket(&mut writer, "b x=2 y=2 z=2");
    let rival = Writer::open(root.inside("000002"), CLUSTER, &[], vec![], Some(plan_of(root).link));
    assert_refused(rival, "another backup is writing");
    drop(writer);
    assert!(series::newest(folder(directory.path())).unwrap().name_of("").contains("000001"));
    assert_refused(open(&directory.path().join("000002")), "began with --incremental");

    let (resumed, mut writer) = begin(root, DAY);
    let saved = writer.saved().clone();
    assert_eq!((resumed, saved.bucket, saved.buckets), (link, None, [bucket("a")].into()));
    add_bucket(&mut writer, "b y=3");
    writer.finish(Vec::new()).unwrap();
    assert_eq!(restored(root, 2), ["a x=2", "b x=1 y=3"]);

    add_bucket(&mut begin(root, DAY).1, "a x=4 y=4 z=4");
    add_bucket(&mut begin(root, Duration::ZERO).1, "a v=5");
    let (link, mut writer) = begin(root, DAY);
    assert_eq!((link.first, writer.saved().heading.cursor.as_deref()), (3, Some("a v=5")));
    writer.finish(Vec::new()).unwrap();
    assert_eq!(restored(root, 3), ["a v=5"]);
}

#[test]
fn a_root_with_other_backups_is_refused() {
    let plan = |root: &Path, cluster, only: &[Bucket]| {
        plan::plan(&*folder(root), cluster, only, DAY, clock::wall())
    };
    assert_refused(plan(finished().path(), CLUSTER, &[]), "a single backup");
    let directory = tempdir().unwrap();
    let root = directory.path();
    add(&*folder(root), &["a x=1"]);
    assert_refused(plan(root, ClusterId(2), &[]), "another cluster");
    assert_refused(plan(root, CLUSTER, &[bucket("a")]), "buckets that this one leaves out");
    open(&root.join("202612")).unwrap().finish(Vec::new()).unwrap();
    assert_refused(plan(root, CLUSTER, &[]), "202612 was not written there by --incremental");
    assert_refused(
        series::newest(folder(root)).map(drop),
        "202612 was not written by --incremental",
    );
}

#[test]
fn a_chain_ends_when_the_clock_is_far_from_its_beginning_in_either_direction() {
    let directory = tempdir().unwrap();
    let root = &*folder(directory.path());
    add(root, &["a x=1"]);
    let first = |days| plan::plan(root, CLUSTER, &[], 7 * DAY, in_days(days)).unwrap().link.first;
    assert_eq!([-8, -1, 6, 8].map(first), [2, 1, 1, 2]);
}

#[test]
fn pruning_removes_only_whole_old_chains_and_only_their_files() {
    in_both_places(|root| {
        add(root, &["a x=1"]);
        add(root, &["a x=2"]);
        add_full(root, &["a x=3"]);
        add_full(root, &["a x=4 y=4"]);
        add(root, &["a x=5"]);
        root.inside("000002").create("notes.txt", "mine".into()).unwrap();
        let left_after = |days| {
            prune_at(root, CLUSTER, 30 * DAY, in_days(days));
            series::numbers(root).unwrap()
        };
        assert_eq!(left_after(29), [1, 2, 3, 4, 5]);
        assert_eq!(left_after(-400), [1, 2, 3, 4, 5]);
        assert_eq!(left_after(4000), [2, 4, 5]);
        assert_eq!(root.inside("000002").read("notes.txt", 9).unwrap().unwrap(), b"mine");
        assert!(series::read(&*root.inside("000002")).unwrap().is_none());
        assert_eq!(restored(root, 5), ["a x=5 y=4"]);
    });
}

#[test]
fn pruning_leaves_a_backup_that_it_does_not_recognise_and_its_possible_parents() {
    let directory = tempdir().unwrap();
    let root = &*folder(directory.path());
    add(root, &["a x=1"]);
    add(root, &["a x=2"]);
    add_full(root, &["a x=3"]);
    add_full(root, &["a x=4"]);
    root.inside("000002").remove(manifest::FILE_NAME).unwrap();
    prune_at(root, ClusterId(2), DAY, in_days(2));
    assert_eq!(series::numbers(root).unwrap(), [1, 2, 3, 4]);
    prune_at(root, CLUSTER, DAY, in_days(2));
    assert_eq!(series::numbers(root).unwrap(), [1, 2, 4]);
}

#[test]
fn an_incomplete_or_unfinished_backup_does_not_replace_an_expired_chain() {
    let directory = tempdir().unwrap();
    let root = &*folder(directory.path());
    add(root, &["a x=1"]);
    add_full(root, &["a x=2"]);
    let (mut writer, mut incomplete) = (begin(root, Duration::ZERO).1, Draft::default());
    add_bucket(&mut writer, "a");
    incomplete.add_missing(Key::new("x").unwrap());
    writer.add_part(incomplete).unwrap();
    writer.finish(Vec::new()).unwrap();
    add_bucket(&mut begin(root, Duration::ZERO).1, "a x=4");
    prune_at(root, CLUSTER, DAY, in_days(2));
    assert_eq!(series::numbers(root).unwrap(), [2, 3, 4]);
}

#[test]
fn only_an_unfinished_backup_that_nobody_is_writing_is_discarded() {
    let directory = tempdir().unwrap();
    let root = &*folder(directory.path());
    add(root, &["a x=1"]);
    let mut writer = begin(root, DAY).1;
    add_bucket(&mut writer, "a x=2");
    let refusal = prune::discard_unfinished(root).unwrap_err();
    assert_eq!(refusal.to_string(), "another backup is writing to it");
    drop(writer);
    for _ in 0..2 {
        prune::discard_unfinished(root).unwrap();
        assert_eq!(series::numbers(root).unwrap(), [1]);
    }
    assert_eq!(restored(root, 1), ["a x=1"]);
}

#[test]
fn a_resumed_backup_keeps_the_final_cursors_of_its_parts() {
    let directory = tempdir().unwrap();
    let root = &*folder(directory.path());
    let mut interrupted = begin(root, DAY).1;
    add_bucket(&mut interrupted, "a");
    interrupted.set_final_cursor(Some("after the reads".to_owned()));
    let part = draft(vec![SavedObject::deleted(Key::new("k").unwrap())]);
    interrupted.add_part(part).unwrap();
    add_bucket(&mut interrupted, "b x=1");
    drop(interrupted);

    begin(root, DAY).1.finish(Vec::new()).unwrap();
    let cursors = plan_of(root).final_cursors;
    assert_eq!(cursors["a"].as_deref(), Some("after the reads"));
    assert_eq!(cursors["b"].as_deref(), Some("b x=1"));
}

#[test]
fn a_resumed_backup_has_no_final_cursor_for_a_bucket_that_ended_without_one() {
    let directory = tempdir().unwrap();
    let root = &*folder(directory.path());
    let mut interrupted = begin(root, DAY).1;
    add_bucket(&mut interrupted, "a x=1");
    interrupted.set_final_cursor(None);
    add_bucket(&mut interrupted, "b");
    add_bucket(&mut interrupted, "c x=1");
    drop(interrupted);

    begin(root, DAY).1.finish(Vec::new()).unwrap();
    let cursors = plan_of(root).final_cursors;
    assert_eq!(cursors["a"], None);
    assert_eq!(cursors["b"].as_deref(), Some("b"), "an empty bucket has no reads to lose");
}

#[test]
fn an_increment_that_does_not_know_the_indexes_keeps_those_of_its_parent() {
    let directory = tempdir().unwrap();
    let root = folder(directory.path());
    let index = r#"[{"name":"i","fields":["a"]}]"#;
    for (saved, restored) in [(index, 1), ("null", 1), ("[]", 0), ("null", 0)] {
        let (link, mut writer) = begin(&*root, DAY);
        let indexes = serde_json::from_str(saved).unwrap();
        writer.begin_bucket(Heading { indexes, ..Heading::of(&bucket("a")) }).unwrap();
        writer.finish(Vec::new()).unwrap();
        let chain = chain_of(&*root, link.number, Scope::Needed);
        assert_eq!(chain.buckets[&bucket("a")].heading.indexes.as_ref().unwrap().len(), restored);
    }
}

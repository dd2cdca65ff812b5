//! The files of a backup: what is written reads back, and no damage goes unnoticed.

mod chains;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dynamo_bulk::ndjson::Value;
use dynamo_client::{Bucket, ClusterId, Key, WallTime};
use proptest::prelude::*;
use tempfile::{TempDir, tempdir};

use super::check::{Depth, Report};
use super::folder::{Folder, Location};
use super::manifest::{self, Entry, Heading, Place, Start};
use super::part::{self, Draft, SavedObject};
use super::writer::Writer;

fn bucket(name: &str) -> Bucket {
    Bucket::parse(name.to_owned()).unwrap()
}

fn object(key: &'static str) -> SavedObject {
    let value = Value { bytes: "v".into(), content_type: "t".into() };
    SavedObject { key: Key::new(key).unwrap(), versions: vec![(value, Some(WallTime(0x0102)))] }
}

fn draft(objects: impl IntoIterator<Item = SavedObject>) -> Draft {
    let mut draft = Draft::default();
    objects.into_iter().for_each(|object| draft.add(object));
    draft
}

fn open(directory: &Path) -> anyhow::Result<Writer> {
    Writer::open(folder(directory), ClusterId(1), &[], Vec::new(), None)
}

fn folder(directory: &Path) -> Box<dyn Folder> {
    Location::Directory(directory.to_owned()).folder(Duration::ZERO).unwrap()
}

fn check(directory: &Path, only: &[Bucket]) -> anyhow::Result<Report> {
    super::check::check(&*folder(directory), only, Depth::Checksums, drop)
}

fn part_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(part::file_name(number))
}

/// Saves the keys 1 and 2 of the bucket `a` and the key 3 of `b`, each in a part of its own.
fn unfinished() -> (TempDir, Writer) {
    let directory = tempdir().unwrap();
    let mut writer = open(directory.path()).unwrap();
    for (name, keys) in [("a", &["1", "2"][..]), ("b", &["3"])] {
        writer.begin_bucket(Heading::of(&bucket(name))).unwrap();
        keys.iter().for_each(|key| writer.add_part(draft([object(key)])).unwrap());
    }
    (directory, writer)
}

fn finished() -> TempDir {
    let (directory, mut writer) = unfinished();
    writer.finish(Vec::new()).unwrap();
    directory
}

fn is_whole(directory: &Path, only: &[Bucket]) -> bool {
    check(directory, only).is_ok_and(|report| report.defect().is_none())
}

fn objects(directory: &Path, only: &[Bucket]) -> Vec<SavedObject> {
    salvaged(directory, only).into_iter().map(|(_, object)| object).collect()
}

/// The objects that a restore with `--salvage` would write, each with the name of its bucket.
fn salvaged(directory: &Path, only: &[Bucket]) -> Vec<(String, SavedObject)> {
    let mut found = Vec::new();
    for (bucket, saved) in check(directory, only).unwrap().buckets {
        for part in saved.parts.values() {
            let mut objects = part.objects(&*folder(directory)).unwrap().unwrap();
            let objects = std::iter::from_fn(|| objects.next().unwrap());
            found.extend(objects.map(|object| (bucket.to_string(), object)));
        }
    }
    found
}

#[track_caller]
fn assert_refused<T>(result: anyhow::Result<T>, words: &str) {
    let message = format!("{:#}", result.err().unwrap());
    assert!(message.contains(words), "{message}");
}

fn any_object() -> impl Strategy<Value = SavedObject> {
    let bytes = |lengths| prop::collection::vec(any::<u8>(), lengths);
    let version = (bytes(0..300), bytes(0..9), prop::option::of(1..=u64::MAX)).prop_map(
        |(bytes, content_type, moment)| {
            (Value { bytes: bytes.into(), content_type: content_type.into() }, moment.map(WallTime))
        },
    );
    (bytes(1..20), prop::collection::vec(version, 1..4))
        .prop_map(|(key, versions)| SavedObject { key: Key::new(key).unwrap(), versions })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn objects_read_back_exactly(saved in prop::collection::vec(any_object(), 0..20)) {
        let directory = tempdir().unwrap();
        let mut writer = open(directory.path()).unwrap();
        writer.begin_bucket(Heading::of(&bucket("a"))).unwrap();
        writer.add_part(draft(saved.clone())).unwrap();
        prop_assert_eq!(objects(directory.path(), &[]), saved);
    }
}

#[test]
fn a_part_is_an_lz4_frame_of_the_documented_bytes() {
    let directory = finished();
    let file = fs::File::open(directory.path().join("00000001.lz4")).unwrap();
    let mut bytes = Vec::new();
    std::io::copy(&mut lz4::Decoder::new(file).unwrap(), &mut bytes).unwrap();
    assert_eq!(bytes, b"\0\0\0\x011\0\0\0\x01\0\0\0\0\0\0\x01\x02\0\0\0\x01t\0\0\0\x01v");
}

#[test]
fn no_damage_to_one_file_is_taken_for_whole_or_loses_another_part() {
    let directory = finished();
    let directory = directory.path();
    for path in [directory.join(manifest::FILE_NAME), part_path(directory, 2)] {
        let intact = fs::read(&path).unwrap();
        let mut others = salvaged(directory, &[]);
        others.retain(|(_, saved)| path != part_path(directory, 2) || *saved != object("2"));
        let changed = (0..intact.len()).map(|at| {
            let mut changed = intact.clone();
            changed[at] ^= 1;
            changed
        });
        let shortened = (0..intact.len()).map(|length| intact[..length].to_vec());
        let lines: Vec<&[u8]> = intact.split_inclusive(|byte| *byte == b'\n').collect();
        let lacking = (0..lines.len()).map(|at| [&lines[..at], &lines[at + 1..]].concat().concat());
        for damaged in changed.chain(shortened).chain(lacking) {
            fs::remove_file(&path).unwrap();
            fs::write(&path, &damaged).unwrap();
            assert!(!is_whole(directory, &[]), "{}", damaged.escape_ascii());
            assert_eq!(salvaged(directory, &[]), others, "{}", damaged.escape_ascii());
        }
        fs::remove_file(&path).unwrap();
        assert!(!is_whole(directory, &[]) && salvaged(directory, &[]) == others);
        fs::write(&path, intact).unwrap();
        assert!(is_whole(directory, &[]));
    }
}

#[test]
fn a_bucket_is_whole_although_another_one_is_not() {
    let directory = finished();
    let directory = directory.path();
    fs::remove_file(part_path(directory, 1)).unwrap();
    assert!(!is_whole(directory, &[bucket("a")]));
    assert!(is_whole(directory, &[bucket("b")]));
    assert_eq!(objects(directory, &[bucket("b")]), [object("3")]);
    assert_refused(check(directory, &[bucket("c")]), "no bucket c");
}

#[test]
fn a_backup_that_lacks_an_object_is_not_whole() {
    let (directory, mut writer) = unfinished();
    let mut draft = Draft::default();
    draft.add_missing(object("4").key);
    writer.add_part(draft).unwrap();
    writer.finish(Vec::new()).unwrap();
    assert!(
        check(directory.path(), &[]).unwrap().defect().unwrap().contains("lacks 1 object that")
    );
}

#[test]
fn a_backup_goes_on_before_a_torn_line_or_a_damaged_part() {
    let (directory, _) = unfinished();
    let directory = directory.path();
    let manifest = directory.join(manifest::FILE_NAME);
    let text = fs::read(&manifest).unwrap();
    fs::write(&manifest, &text[..text.len() - 9]).unwrap();
    let saved = open(directory).unwrap().saved().clone();
    assert_eq!((saved.bucket, saved.key, saved.objects), (Some(bucket("b")), None, 2));
    assert!(!part_path(directory, 3).exists());

    fs::write(part_path(directory, 2), "damaged").unwrap();
    let mut writer = open(directory).unwrap();
    let saved = writer.saved().clone();
    assert_eq!((saved.bucket, saved.key), (Some(bucket("a")), Some(object("1").key)));
    writer.add_part(draft([object("5")])).unwrap();
    writer.finish(Vec::new()).unwrap();
    assert!(is_whole(directory, &[]));
    assert_eq!(objects(directory, &[]), [object("1"), object("5")]);
}

#[test]
fn a_backup_never_writes_into_a_directory_that_holds_something_else() {
    let (directory, writer) = unfinished();
    assert_refused(open(directory.path()), "another backup is writing");
    drop(writer);
    assert_refused(
        Writer::open(folder(directory.path()), ClusterId(2), &[], vec![], None),
        "another cluster",
    );
    assert_refused(
        Writer::open(folder(directory.path()), ClusterId(1), &[bucket("a")], vec![], None),
        "other buckets",
    );

    let directory = finished();
    assert_refused(open(directory.path()), "was finished");
    let manifest = directory.path().join(manifest::FILE_NAME);
    let damaged = fs::read_to_string(&manifest).unwrap().replace("\"b\"", "\"c\"");
    fs::write(&manifest, &damaged).unwrap();
    assert_refused(open(directory.path()), "line 5 of manifest.ndjson is damaged");
    assert_eq!(fs::read_to_string(&manifest).unwrap(), damaged);
    fs::remove_file(manifest).unwrap();
    assert_refused(open(directory.path()), "new or empty directory");
}

#[test]
fn a_linearizable_bucket_has_an_entry_of_its_own_and_is_resumed_and_salvaged() {
    let (directory, mut writer) = unfinished();
    writer.begin_bucket(Heading::of(&bucket(":c"))).unwrap();
    writer.add_part(draft([object("4")])).unwrap();
    drop(writer);
    let mut writer = open(directory.path()).unwrap();
    assert_eq!(writer.saved().bucket, Some(bucket(":c")));
    writer.add_part(draft([object("5")])).unwrap();
    writer.finish(Vec::new()).unwrap();
    assert!(is_whole(directory.path(), &[]));

    let manifest = directory.path().join(manifest::FILE_NAME);
    assert!(
        fs::read_to_string(&manifest).unwrap().contains(r#"{"linearizable_bucket":{"name":":c""#)
    );
    assert_eq!(objects(directory.path(), &[bucket(":c")]), [object("4"), object("5")]);
    fs::remove_file(manifest).unwrap();
    assert_eq!(objects(directory.path(), &[bucket(":c")]), [object("4"), object("5")]);
}

#[test]
fn only_a_grouped_bucket_has_the_entry_and_the_label_that_earlier_releases_refuse() {
    for name in ["+c", "@+c", ":+c", "@:+c"] {
        let (directory, mut writer) = unfinished();
        writer.begin_bucket(Heading::of(&bucket(name))).unwrap();
        writer.add_part(draft([object("4")])).unwrap();
        drop(writer);
        let mut writer = open(directory.path()).unwrap();
        assert_eq!(writer.saved().bucket, Some(bucket(name)));
        writer.finish(Vec::new()).unwrap();
        assert!(is_whole(directory.path(), &[]));

        let manifest = directory.path().join(manifest::FILE_NAME);
        let text = fs::read_to_string(&manifest).unwrap();
        assert!(text.contains(&format!(r#"{{"grouped_bucket":{{"name":"{name}""#)), "{text}");
        assert_eq!(text.matches("grouped_bucket").count(), 1, "{text}");
        let file = |number| fs::read(part_path(directory.path(), number)).unwrap();
        let format = |number| super::label::Label::of(&file(number)).unwrap().format;
        assert_eq!([3, 4].map(format), [3, 7]);
        fs::remove_file(manifest).unwrap();
        assert_eq!(objects(directory.path(), &[bucket(name)]), [object("4")]);
    }
}

#[test]
fn a_backup_of_a_later_format_is_refused() {
    let directory = tempdir().unwrap();
    let format = manifest::INCREMENT_FORMAT.next().0;
    let start = Start {
        format,
        cluster: String::new(),
        at: String::new(),
        only: vec![],
        revocations: vec![],
        chain: None,
    };
    let line = Place::default().encode(&Entry::Start(start)).unwrap();
    fs::write(directory.path().join(manifest::FILE_NAME), line).unwrap();
    assert_refused(check(directory.path(), &[]), "a later release");
}

#[test]
fn a_backup_that_has_lost_a_file_is_not_finished_and_one_without_lines_is_not_overwritten() {
    let (directory, mut writer) = unfinished();
    fs::remove_file(part_path(directory.path(), 1)).unwrap();
    assert_refused(writer.finish(Vec::new()), "00000001.lz4 was removed");
    drop(writer);
    fs::write(directory.path().join(manifest::FILE_NAME), "").unwrap();
    assert_refused(open(directory.path()), "has lost its manifest");
    assert_eq!(objects(directory.path(), &[]), [object("2"), object("3")]);
}

/// Release 0.1.2 wrote these files, and no labels.
#[test]
fn parts_without_labels_are_salvaged_behind_a_damaged_line_but_never_into_another_bucket() {
    let directory = tempdir().unwrap();
    let (directory, mut place) = (directory.path(), Place::default());
    let (mut entries, mut number) = (Vec::new(), 0);
    for name in ["a", "b", "c"] {
        entries.push(Entry::Bucket(Heading::of(&bucket(name))));
        let mut keys: Vec<Key> = (0..40).map(|it| Key::new(format!("{it}")).unwrap()).collect();
        keys.sort_by_key(|key| dynamo_types::Position::of(&bucket(name), key));
        for keys in keys.chunks(20) {
            number += 1;
            let objects = keys.iter().map(|key| SavedObject { key: key.clone(), ..object("any") });
            let (file, summary) = draft(objects).compress(number).unwrap().unwrap();
            entries.push(Entry::Part(part::Part::new(summary, file.len(), blake3::hash(&file))));
            fs::write(part_path(directory, number), file).unwrap();
        }
    }
    entries.push(Entry::End {
        final_cursors: Default::default(),
        at: String::new(),
        revocations: Vec::new(),
        chain: None,
        replication: None,
    });
    let lines: Vec<Vec<u8>> = entries.iter().map(|entry| place.encode(entry).unwrap()).collect();
    // The damage is in the entry or in the checksum of a part's line, or in the line of `b`.
    for (line, from_end, expected) in
        [(1, 90, [20, 40, 40]), (2, 9, [20, 40, 40]), (3, 90, [40, 0, 40])]
    {
        let mut damaged = lines.clone();
        damaged[line][lines[line].len() - from_end] ^= 1;
        fs::write(directory.join(manifest::FILE_NAME), damaged.concat()).unwrap();
        let found = salvaged(directory, &[]);
        let count = |name| found.iter().filter(|(bucket, _)| bucket == name).count();
        assert_eq!(["a", "b", "c"].map(count), expected, "line {line}");
    }
}

#[test]
fn a_check_by_sizes_finds_an_absent_or_short_part_and_leaves_other_damage_to_the_reading() {
    let directory = finished();
    let (folder, path) = (folder(directory.path()), part_path(directory.path(), 1));
    let by_sizes = || super::check::check(&*folder, &[], Depth::Sizes, drop).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[20] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let report = by_sizes();
    assert_eq!(report.defect(), None);
    let mut parts = report.buckets.values().flat_map(|bucket| bucket.parts.values());
    assert!(parts.any(|part| part.objects(&*folder).unwrap().is_err()));
    fs::write(&path, &bytes[1..]).unwrap();
    fs::remove_file(part_path(directory.path(), 2)).unwrap();
    assert_eq!(by_sizes().defect().unwrap(), "it has 2 damaged or absent files");
}

#[test]
fn a_backup_whose_manifest_was_removed_replaced_or_truncated_does_not_finish() {
    let changes: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| {
            let copy = fs::read(path).unwrap();
            fs::remove_file(path).unwrap();
            fs::write(path, copy).unwrap();
        },
        |path| fs::write(path, "").unwrap(),
    ];
    for change in changes {
        let (directory, mut writer) = unfinished();
        change(&directory.path().join(manifest::FILE_NAME));
        assert_refused(writer.finish(Vec::new()), "its manifest was removed or changed");
    }
}

//! `dynamo restore --resume` after interruptions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;

const PUTS: &str = "dynamo_puts_coordinated_total";
const GETS: &str = "dynamo_gets_coordinated_total";

/// Restores one object at a time, so that each checkpoint is saved before the next write.
fn restore<'a>(backup: &'a Path, file: &'a Path) -> [&'a str; 6] {
    ["restore", text(backup), "--resume", text(file), "--concurrency", "1"]
}

/// Whether the resume file has a position in this bucket.
fn is_in(file: &Path, bucket: &str) -> bool {
    let Ok(saved) = fs::read(file) else { return false };
    serde_json::from_slice::<serde_json::Value>(&saved).unwrap()["position"]["bucket"] == bucket
}

#[test]
fn a_restore_that_is_interrupted_at_90_percent_resumes_there() {
    let (source, target) = (Cluster::start_with_replication(1), Cluster::start_with_replication(1));
    with_client(&source, async |client| {
        for number in 0..21 {
            client.put(&bucket("a"), &key(number.into()), vec![number; LARGE_BYTES]).await.unwrap();
        }
    });
    let (backup, file) = (source.path("backup"), target.path("progress"));
    dynamo(&source, ["backup", text(&backup)]);
    let restore = restore(&backup, &file);
    // The first part has 19 objects. Its end is a checkpoint, which is saved before the next put.
    interrupt(&target, &restore, || target.metric(1, PUTS) >= 20);
    until("the last put has ended", || contents(&target).len() as u64 == target.metric(1, PUTS));

    let before = fs::read(&file).unwrap();
    assert_fails(try_dynamo(&source, restore), "another cluster");
    assert_fails(try_dynamo(&target, restore.into_iter().chain(["--missing"])), "other options");
    let genesis = target.path("genesis.toml");
    assert_fails(try_dynamo(&target, self::restore(&backup, &genesis)), "choose another file");
    assert_eq!(fs::read(&file).unwrap(), before);

    let requests = || target.metric(1, PUTS) + target.metric(1, GETS);
    // The run also reads back the samples.
    let samples = String::from_utf8(before).unwrap().matches("expires_at").count() as u64;
    let earlier = requests() + samples;
    dynamo(&target, restore);
    assert!(requests() - earlier <= 6, "{} requests", requests() - earlier);
    assert!(contents(&target) == contents(&source));
    assert!(!file.exists());
}

#[test]
fn a_restore_into_several_replica_sets_advances_in_two_segments_and_resumes_in_both() {
    let source = Cluster::start_with_replication(1);
    let target = Cluster::create_with(2, "--replication 1").run_all();
    // Each segment has two parts, so the first checkpoint comes long before the end.
    with_client(&source, async |client| {
        for number in 0..68 {
            client.put(&bucket("a"), &key(number.into()), vec![number; LARGE_BYTES]).await.unwrap();
        }
    });
    let (backup, file) = (source.path("backup"), target.path("progress"));
    dynamo(&source, ["backup", text(&backup)]);
    let finished_in_second_segment = || {
        let state: serde_json::Value = serde_json::from_slice(&fs::read(&file).ok()?).unwrap();
        let segment = &state["segments"][0];
        let done = segment["done_base64"].as_str().filter(|it| segment["start_base64"] != *it)?;
        Some((bucket("a"), Key::new(STANDARD.decode(done).unwrap()).unwrap()))
    };
    let concurrent = ["restore", text(&backup), "--resume", text(&file), "--concurrency", "32"];
    interrupt(&target, &concurrent, || finished_in_second_segment().is_some());
    let finished = finished_in_second_segment().unwrap();
    with_client(&target, async |client| client.put(&finished.0, &finished.1, "newer").await)
        .unwrap();

    // The segments come from the file, although this concurrency would need only one.
    dynamo(&target, restore(&backup, &file));
    let (mut found, mut expected) = (contents(&target), contents(&source));
    assert_eq!(found.remove(&finished).unwrap().len(), 2, "the key was restored exactly once");
    expected.remove(&finished);
    // A put of the interrupted run may arrive after the next run has read its key.
    found.values_mut().for_each(Vec::dedup);
    assert!(found == expected);
}

#[test]
fn a_series_resumes_in_every_kind_of_bucket_without_reading_finished_parts() {
    let (source, target) = (Cluster::start_with_replication(1), Cluster::start_with_replication(1));
    let (root, file) = (source.path("backups"), target.path("progress"));
    let buckets = ["@t", "a", ":l", "@:m"];
    let each_key = |cluster: &Cluster, writes: bool| {
        with_client(cluster, async |client| {
            for name in buckets.map(|name| Bucket::parse(name).unwrap()) {
                for key in (0..5).map(key) {
                    match (name.is_typed(), writes) {
                        (true, true) => client.typed(&name, &key).set("v").await.unwrap(),
                        (false, true) => drop(client.put(&name, &key, "v").await.unwrap()),
                        (true, false) => {
                            assert_eq!(
                                client.typed(&name, &key).get().await.unwrap().unwrap(),
                                "v"
                            );
                        }
                        (false, false) => {
                            assert_eq!(client.get(&name, &key).await.unwrap().siblings.len(), 1);
                        }
                    }
                }
            }
        });
    };
    each_key(&source, true);
    let back_up = || dynamo(&source, ["backup", text(&root), "--incremental"]);
    back_up();
    interrupt(&target, &restore(&root, &file), || is_in(&file, "@t"));

    back_up();
    assert_fails(try_dynamo(&target, restore(&root, &file)), "restore the folder 000001");
    let first = root.join("000001");
    interrupt(&target, &restore(&first, &file), || is_in(&file, "a"));
    interrupt(&target, &restore(&first, &file), || is_in(&file, ":l"));
    // The first two parts belong to the buckets that are not linearizable.
    for part in ["00000001.lz4", "00000002.lz4"].map(|name| first.join(name)) {
        fs::write(&part, vec![0; fs::read(&part).unwrap().len()]).unwrap();
    }
    dynamo(&target, restore(&first, &file));
    each_key(&target, false);
}

#[test]
fn a_resumed_restore_reports_earlier_refusals_and_starts_over_on_a_wiped_cluster() {
    let source = Cluster::start_with_replication(1);
    let mut target = Cluster::create_alone("limits.value_bytes_max = 100", &[]).run_all();
    dynamo(&source, ["put", "a", "large", &"x".repeat(101)]);
    fill(&source, "b", 3);
    fill(&source, "c", 3);
    let (backup, file) = (source.path("backup"), target.path("progress"));
    dynamo(&source, ["backup", text(&backup)]);
    let restore = restore(&backup, &file);
    interrupt(&target, &restore, || is_in(&file, "b"));
    let interrupted = fs::read(&file).unwrap();
    assert_ne!(try_dynamo(&target, restore).unwrap(), ExitCode::SUCCESS);
    assert_eq!((contents(&target).len(), file.exists()), (6, false));

    crate::cluster::replace(&target.path("node-1/dynamo.toml"), "= 100", "= 200");
    fs::write(&file, interrupted).unwrap();
    for is_of_release_0_1_5 in [false, true] {
        target.kill(1);
        fs::remove_dir_all(target.path("node-1/data")).unwrap();
        fs::remove_file(target.path("node-1/identity/has-run")).unwrap();
        target = target.run_all();
        let interrupted = fs::read(&file).unwrap();
        if is_of_release_0_1_5 {
            rewrite_as_release_0_1_5(&file);
        }
        dynamo(&target, restore);
        assert_eq!(contents(&target), contents(&source), "0.1.5: {is_of_release_0_1_5}");
        fs::write(&file, interrupted).unwrap();
    }
}

/// That release kept a single sample. This one has expired, so its absence proves nothing.
fn rewrite_as_release_0_1_5(file: &Path) {
    let mut state: serde_json::Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    state.as_object_mut().unwrap().remove("samples").unwrap();
    state["sample"] = json!({"name": state["position"], "expires_at": 1});
    fs::write(file, state.to_string()).unwrap();
}

#[test]
fn a_resumed_restore_repeats_only_the_buckets_that_were_deleted_meanwhile() {
    let cluster = Cluster::start_with_replication(1);
    let names = ["a", "b", "c", "d"];
    dynamo(&cluster, "bucket set a-empty --expiry-seconds 600".split(' '));
    names.iter().for_each(|name| fill(&cluster, name, 3));
    let (backup, file) = (cluster.path("backup"), cluster.path("progress"));
    dynamo(&cluster, ["backup", text(&backup)]);
    let (saved, restore) = (contents(&cluster), restore(&backup, &file));
    for is_of_release_0_1_5 in [false, true] {
        interrupt(&cluster, &restore, || is_in(&file, "c"));
        if is_of_release_0_1_5 {
            rewrite_as_release_0_1_5(&file);
        }
        for name in ["a", "a-empty", "c"] {
            dynamo(&cluster, ["bucket", "delete", name, "--yes"]);
        }
        // A client writes most keys of `a` again, so a single sample could miss the deletion.
        let last = with_client(&cluster, async |client| {
            let last = client.list(&bucket("b")).next_page().await.unwrap().unwrap().pop().unwrap();
            client.put(&bucket("b"), &last, "newer").await.unwrap();
            for number in 1..3 {
                client.put(&bucket("a"), &key(number), "newer").await.unwrap();
            }
            (bucket("b"), last)
        });
        dynamo(&cluster, restore);
        let (mut found, mut expected) = (contents(&cluster), saved.clone());
        assert_ne!(found.remove(&last), expected.remove(&last), "b is not restored again");
        assert_eq!(found, expected);
        assert_ne!(get(cluster.http(1), "/v1/buckets/a-empty").json()["version"], 0);
    }
}

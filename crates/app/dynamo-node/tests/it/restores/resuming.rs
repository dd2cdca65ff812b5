//! `dynamo restore --resume` after interruptions.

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
    let earlier = requests();
    dynamo(&target, restore);
    assert!(requests() - earlier <= 6, "{} requests", requests() - earlier);
    assert!(contents(&target) == contents(&source));
    assert!(!file.exists());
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
    let mut state: serde_json::Value = serde_json::from_slice(&interrupted).unwrap();
    // The second time, the sample has expired, so its absence proves nothing.
    for expires_at in [None, Some(1)] {
        target.kill(1);
        fs::remove_dir_all(target.path("node-1/data")).unwrap();
        fs::remove_file(target.path("node-1/identity/has-run")).unwrap();
        target = target.run_all();
        state["sample"]["expires_at"] = serde_json::json!(expires_at);
        fs::write(&file, state.to_string()).unwrap();
        dynamo(&target, restore);
        assert_eq!(contents(&target), contents(&source), "expiry {expires_at:?}");
    }
}

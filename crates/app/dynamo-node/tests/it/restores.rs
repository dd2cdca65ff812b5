//! `dynamo backup` and `dynamo restore` between real clusters of different sizes.

mod groups;
mod resuming;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser as _;
use dynamo_cli::arguments::Arguments;
use dynamo_client::{Bucket, Bytes, Client, Expiry, Key, TypedKey, Update, WallTime};
use serde_json::json;

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, make, until};
use crate::http_client::get;

/// The sorted versions of each key: value, content type and expiry time.
type Contents = BTreeMap<(Bucket, Key), Vec<(Bytes, Bytes, Option<WallTime>)>>;

/// 40 such objects fill two parts of a backup, and begin a third.
const LARGE_BYTES: usize = 450_000;
const IN_2100: WallTime = WallTime(4_102_444_800_000_000);

fn bucket(name: &str) -> Bucket {
    Bucket::new(name.to_owned()).unwrap()
}

fn key(number: u16) -> Key {
    Key::new([&[0xff], &number.to_be_bytes()[..]].concat()).unwrap()
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

fn with_client<T>(cluster: &Cluster, work: impl AsyncFnOnce(&Client) -> T) -> T {
    let mut config = dynamo_cli::client_file::load(&cluster.path("client/client.toml")).unwrap();
    config.attempt_timeout = Duration::from_secs(20);
    (config.connect_timeout, config.timeout) = (Duration::from_secs(60), Duration::from_secs(60));
    runtime().block_on(async { work(&Client::connect(config).await.unwrap()).await })
}

fn contents(cluster: &Cluster) -> Contents {
    with_client(cluster, async |client| {
        let mut contents = Contents::new();
        for bucket in client.all_buckets().await.unwrap().into_iter().map(|one| one.info.bucket) {
            let mut list = client.list(&bucket);
            while let Some(keys) = list.next_page().await.unwrap() {
                for key in keys {
                    let siblings = client.get(&bucket, &key).await.unwrap().siblings.into_iter();
                    let mut versions: Vec<_> =
                        siblings.map(|one| (one.value, one.content_type, one.expires_at)).collect();
                    versions.sort();
                    contents.insert((bucket.clone(), key), versions);
                }
            }
        }
        contents
    })
}

/// Writes objects with one to three siblings, each with another kind of expiry.
fn fill(cluster: &Cluster, name: &str, keys: u16) {
    with_client(cluster, async |client| {
        let expiries = [None, Some(Expiry::Never), Some(Expiry::At(IN_2100))];
        for number in 0..keys {
            for expiry in &expiries[..=usize::from(number % 3)] {
                let put = client.put(&bucket(name), &key(number), format!("{number} {expiry:?}"));
                let put = put.content_type(format!("test/{number}"));
                expiry.iter().fold(put, |put, expiry| put.expiry(*expiry)).await.unwrap();
            }
        }
    });
}

/// Runs a command, and abandons it in the midst of its work as soon as `condition` holds.
fn interrupt(cluster: &Cluster, words: &[&str], condition: impl Fn() -> bool) {
    let mut arguments = Arguments::parse_from(["dynamo"].iter().chain(words));
    arguments.config = Some(cluster.path("client/client.toml"));
    runtime().block_on(async {
        let mut command = Box::pin(dynamo_cli::commands::run(arguments));
        // The condition is checked between any two steps of the command.
        std::future::poll_fn(|context| {
            if condition() {
                return std::task::Poll::Ready(());
            }
            command.as_mut().poll(context).map(|ended| panic!("it ended first: {ended:?}"))
        })
        .await;
    });
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[track_caller]
fn assert_fails(result: anyhow::Result<ExitCode>, words: &str) {
    let message = format!("{:#}", result.unwrap_err());
    assert!(message.contains(words), "{message}");
}

#[test]
fn a_backup_restores_objects_and_the_meaning_of_settings_into_one_replica_and_into_five() {
    let mut source = Cluster::start(3);
    dynamo(&source, "bucket set sessions --expiry-seconds 86400".split(' '));
    dynamo(&source, "bucket set empty --profile read-engine".split(' '));
    fill(&source, "sessions", 9);
    fill(&source, "..", 9);
    let (directory, saved) = (source.path("backup"), contents(&source));
    assert_eq!(saved.values().map(Vec::len).sum::<usize>(), 36);
    dynamo(&source, ["backup", text(&directory)]);
    assert_fails(try_dynamo(&source, ["backup", text(&directory)]), "was finished");
    (1..=3).for_each(|node| source.kill(node));
    dynamo(&source, ["restore", "--check", text(&directory)]);

    for (n, majority) in [(1, 1), (5, 3)] {
        let target = Cluster::start_with_replication(n);
        dynamo(&target, ["restore", text(&directory)]);
        assert_eq!(contents(&target), saved);
        let quorums = |bucket| {
            let settings = || get(target.http(1), &format!("/v1/buckets/{bucket}")).json();
            until("the node has the settings", || settings()["version"] != 0);
            json!([settings()["r"], settings()["w"]])
        };
        assert_eq!(quorums("sessions"), json!([majority, majority]));
        assert_eq!(quorums("empty"), json!([1, n]));
    }
}

#[test]
fn a_restore_writes_only_what_differs_and_nothing_of_a_damaged_backup() {
    let cluster = Cluster::start_with_replication(1);
    fill(&cluster, "a", 300);
    fill(&cluster, "b", 1);
    let (directory, saved) = (cluster.path("backup"), contents(&cluster));
    assert_fails(try_dynamo(&cluster, ["backup", text(&directory), "--bucket", "c"]), "its name");
    dynamo(&cluster, ["backup", text(&directory)]);

    dynamo(&cluster, "bucket set a --expiry-seconds 86400".split(' '));
    with_client(&cluster, async |client| {
        let (a, b) = (bucket("a"), bucket("b"));
        for (bucket, number) in [(&a, 0), (&a, 3), (&a, 6), (&b, 0)] {
            client.delete(bucket, &key(number)).await.unwrap();
        }
        // One object differs only in its expiry, and one has another sibling.
        client.put(&a, &key(3), "3 None").content_type("test/3").await.unwrap();
        client.put(&a, &key(9), "later").await.unwrap();
    });
    let changed = contents(&cluster);
    fs::write(directory.join("00000002.lz4"), "damaged").unwrap();
    assert_fails(try_dynamo(&cluster, ["restore", text(&directory)]), "nothing was restored");
    assert_eq!(contents(&cluster), changed);

    let puts = || cluster.metric(1, "dynamo_puts_coordinated_total");
    let before = puts();
    assert_fails(try_dynamo(&cluster, ["restore", text(&directory), "--salvage"]), "only a part");
    dynamo(&cluster, ["restore", text(&directory), "--bucket", "a"]);
    assert_eq!(puts() - before, 4);
    assert_eq!(contents(&cluster), saved.into_iter().filter(|o| o.0.0 == bucket("a")).collect());
    assert_eq!(get(cluster.http(1), "/v1/buckets/a").json()["version"], 0);
}

#[test]
fn an_interrupted_backup_and_restore_go_on_and_make_no_siblings() {
    let (source, target) = (Cluster::start_with_replication(1), Cluster::start_with_replication(1));
    with_client(&source, async |client| {
        for number in 0..40 {
            client.put(&bucket("a"), &key(number.into()), vec![number; LARGE_BYTES]).await.unwrap();
        }
    });
    let directory = source.path("backup");
    let backup = ["backup", text(&directory), "--concurrency", "2"];
    interrupt(&source, &backup, || directory.join("00000001.lz4").exists());
    assert_fails(try_dynamo(&target, ["restore", text(&directory)]), "unfinished");
    let gets = || source.metric(1, "dynamo_gets_coordinated_total");
    let before = gets();
    // The name of this new bucket comes before that of the unfinished one.
    fill(&source, "0", 1);
    dynamo(&source, backup);
    assert!(gets() - before < 40, "the first part was not read again");

    let restore = ["restore", text(&directory), "--concurrency", "2"];
    let puts = || target.metric(1, "dynamo_puts_coordinated_total");
    interrupt(&target, &restore, || puts() >= 20);
    assert_eq!(target.metric(1, "dynamo_gets_coordinated_total"), 0, "the bucket was empty");
    until("the last puts have ended", || contents(&target).len() as u64 == puts());
    dynamo(&target, restore);
    assert!(contents(&target) == contents(&source));
}

#[test]
fn a_backup_and_a_restore_outlast_a_node_and_the_last_node_can_be_saved() {
    let mut cluster = Cluster::start(3);
    dynamo(&cluster, "bucket set a -w 3".split(' '));
    fill(&cluster, "a", 90);
    let (directory, saved) = (cluster.path("backup"), contents(&cluster));
    // Runs a command, and kills node 3 once it has coordinated one of its requests.
    let outlast = |cluster: &mut Cluster, words: &[&str], metric: &str| {
        let mut arguments = Arguments::parse_from(["dynamo"].iter().chain(words));
        arguments.config = Some(cluster.path("client/client.toml"));
        let before = cluster.metric(3, metric);
        let (mut command, mut is_alive) = (Box::pin(dynamo_cli::commands::run(arguments)), true);
        let ended = runtime().block_on(std::future::poll_fn(|context| {
            if is_alive && cluster.metric(3, metric) > before {
                cluster.kill(3);
                is_alive = false;
            }
            command.as_mut().poll(context)
        }));
        assert_eq!((ended.unwrap(), is_alive), (ExitCode::SUCCESS, false));
    };
    let backup = ["backup", text(&directory), "--concurrency", "8"];
    outlast(&mut cluster, &backup, "dynamo_gets_coordinated_total");
    let mut target = Cluster::start(3);
    let restore = ["restore", text(&directory), "--concurrency", "8", "-w", "2"];
    outlast(&mut target, &restore, "dynamo_puts_coordinated_total");
    assert_eq!(contents(&target), saved);

    cluster.kill(2);
    let (last, export) = (cluster.path("last"), cluster.path("export"));
    dynamo(&cluster, ["export", "a", text(&export), "-r", "1", "--timeout", "10m"]);
    assert_eq!(fs::read_to_string(export).unwrap().lines().count(), 180);
    dynamo(&cluster, ["list", "a", "--json", "--limit", "1", "-r", "1", "--timeout", "10m"]);
    dynamo(&cluster, ["backup", text(&last), "-r", "1"]);
    let part = |directory: &Path| fs::read(directory.join("00000001.lz4")).unwrap();
    assert_eq!(part(&last), part(&directory));
}

#[test]
fn a_partial_restore_leaves_newer_writes_and_settings_alone() {
    let cluster = Cluster::start_with_replication(1);
    let run = |line: &str| {
        let directory = cluster.path("backup");
        try_dynamo(
            &cluster,
            line.split(' ').map(|word| if word == "DIR" { text(&directory) } else { word }),
        )
    };
    let must = |lines: &[&str]| {
        lines.iter().for_each(|line| assert_eq!(run(line).unwrap(), ExitCode::SUCCESS))
    };
    let values = |name: &str| {
        let of_bucket =
            contents(&cluster).into_iter().filter(|((bucket, _), _)| bucket.as_str() == name);
        let mut values: Vec<Bytes> =
            of_bucket.flat_map(|(_, versions)| versions).map(|it| it.0).collect();
        values.sort();
        values
    };
    let expiry =
        |name| get(cluster.http(1), &format!("/v1/buckets/{name}")).json()["expiry_ms"].clone();
    must(&[
        "bucket set a --expiry-seconds 86400",
        "put a x1 old1",
        "put a x2 old2",
        "put a y3 old3",
        "backup DIR",
    ]);
    must(&[
        "bucket set a --expiry-seconds 0",
        "delete a x1",
        "put --replace a x2 new2",
        "delete a y3",
    ]);

    must(&["restore DIR --dry-run", "restore DIR --bucket a --into copy --dry-run"]);
    assert_fails(run("restore DIR --prefix z"), "no saved key begins with `z`");
    assert_fails(run("restore DIR --bucket a --into @a"), "both names must begin with @");
    assert_fails(run("restore DIR --bucket a --bucket b --into c"), "exactly one --bucket");
    assert_eq!(
        (contents(&cluster).len(), expiry("a"), expiry("copy")),
        (1, json!(null), json!(null))
    );

    must(&["restore DIR --prefix x --missing"]);
    assert_eq!(values("a"), ["new2", "old1"]);
    must(&["restore DIR --missing"]);
    assert_eq!(values("a"), ["new2", "old1", "old3"]);
    must(&["restore DIR --bucket a --into copy --prefix x", "restore DIR --bucket a --into copy"]);
    assert_eq!(values("copy"), ["old1", "old2", "old3"]);
    must(&["restore DIR --prefix x2"]);
    assert_eq!(values("a"), values("copy"));
    assert_eq!((expiry("a"), expiry("copy")), (json!(null), json!(86_400_000)));
}

#[test]
fn a_restore_goes_on_behind_refused_settings_and_over_the_delete_of_a_full_key() {
    let cluster = Cluster::create_alone("limits.siblings_max = 3", &[]).run_all();
    make("add-client --name shop --role write", &cluster.path(""));
    dynamo(&cluster, "bucket set a --expiry-seconds 86400".split(' '));
    fill(&cluster, "a", 1);
    fill(&cluster, "b", 3);
    let (directory, saved) = (cluster.path("backup"), contents(&cluster));
    dynamo(&cluster, ["backup", text(&directory)]);
    dynamo(&cluster, "bucket set a --expiry-seconds 0".split(' '));
    with_client(&cluster, async |client| {
        for (bucket, key) in saved.keys() {
            client.delete(bucket, key).await.unwrap();
        }
    });
    let as_client = |name: &str, more: &[&str]| {
        let mut arguments =
            Arguments::parse_from(["dynamo", "restore", text(&directory)].iter().chain(more));
        arguments.config = Some(cluster.path(&format!("{name}/client.toml")));
        runtime().block_on(dynamo_cli::commands::run(arguments))
    };
    make("add-client --name backups --role read", &cluster.path(""));
    assert_fails(as_client("backups", &["--keep-settings"]), "role write");
    assert_fails(as_client("shop", &[]), "--keep-settings");
    assert_eq!(contents(&cluster).len(), 3);
    assert_eq!(as_client("shop", &["--keep-settings"]).unwrap(), ExitCode::SUCCESS);
    assert_eq!(contents(&cluster), saved);
}

#[test]
fn only_a_whole_restore_revokes_again_what_the_cluster_has_forgotten() {
    let mut cluster = Cluster::start_with_replication(1);
    make("add-client --name former --role admin", &cluster.path(""));
    let (directory, certificate) = (cluster.path("backup"), cluster.path("former/certificate.pem"));
    fill(&cluster, "a", 1);
    dynamo(&cluster, ["cluster", "revoke", text(&certificate), "--yes"]);
    dynamo(&cluster, ["backup", text(&directory)]);
    cluster.kill(1);
    fs::remove_dir_all(cluster.path("node-1/data")).unwrap();
    fs::remove_file(cluster.path("node-1/identity/has-run")).unwrap();
    cluster.run(1);
    cluster.wait_ready(1);

    let revocations = || with_client(&cluster, async |client| client.revocations().await.unwrap());
    for option in ["--dry-run", "--missing", "--bucket=a"] {
        dynamo(&cluster, ["restore", text(&directory), option]);
        assert_eq!(revocations(), []);
    }
    dynamo(&cluster, ["restore", text(&directory)]);
    assert_eq!(revocations()[0].holder, "former.admin.dynamo");
}

#[test]
fn restoring_missing_typed_values_replaces_no_simultaneous_write() {
    let cluster = Cluster::start_with_replication(1);
    let (typed, directory) = (Bucket::plain_or_typed("@t").unwrap(), cluster.path("backup"));
    let each = |work: &dyn Fn(TypedKey) -> Update<()>| {
        with_client(&cluster, async |client| {
            for number in 0..200 {
                work(client.typed(&typed, &key(number))).await.unwrap();
            }
        });
    };
    each(&|key| key.set("old"));
    dynamo(&cluster, ["backup", text(&directory)]);
    each(&|key| key.delete());
    std::thread::scope(|scope| {
        scope.spawn(|| dynamo(&cluster, ["restore", text(&directory), "--missing"]));
        each(&|key| key.set("new"));
    });
    with_client(&cluster, async |client| {
        for number in 0..200 {
            assert_eq!(client.typed(&typed, &key(number)).get().await.unwrap().unwrap(), "new");
        }
    });
}

#[test]
fn a_restore_into_another_bucket_keeps_its_settings_and_there_the_newest_sibling() {
    let cluster = Cluster::start_with_replication(1);
    let directory = cluster.path("backup");
    fill(&cluster, "a", 3);
    dynamo(&cluster, ["backup", text(&directory)]);
    dynamo(&cluster, "bucket set b --profile timestamp".split(' '));
    dynamo(&cluster, ["restore", text(&directory), "--bucket", "a", "--into", "b"]);
    let versions = &contents(&cluster)[&(bucket("b"), key(2))];
    assert!(matches!(versions[..], [(_, _, Some(IN_2100))]), "{versions:?}");
}

#[test]
fn each_backup_of_a_chain_restores_what_the_buckets_held_then() {
    let source = Cluster::start(3);
    let root = source.path("backups");
    let run = |line: &str| dynamo(&source, line.split(' '));
    let back_up = || {
        dynamo(&source, ["backup", text(&root), "--incremental"]);
        contents(&source)
    };
    for name in ["carts", "gone"] {
        run(&format!("bucket set {name} --changes-seconds 3600"));
        let changes = || get(source.http(1), &format!("/v1/changes/{name}")).json();
        until("all members have a log", || changes()["missing"] == 0);
        fill(&source, name, 6);
    }
    let first = back_up();
    with_client(&source, async |client| {
        let (carts, deleted) = (bucket("carts"), key(2));
        let found = client.get(&carts, &deleted).await.unwrap();
        client.delete(&carts, &deleted).context(found.context).await.unwrap();
        client.delete_bucket(&bucket("gone")).await.unwrap();
    });
    fill(&source, "carts", 2);
    fill(&source, "new", 2);
    let second = back_up();
    let manifest = fs::read_to_string(root.join("000002/manifest.ndjson")).unwrap();
    assert_eq!(manifest.matches("\"full\":").count(), 1, "only the new bucket: {manifest}");
    let lower_r = ["backup", text(&root), "--incremental", "-r", "1"];
    assert_fails(try_dynamo(&source, lower_r), "must read a majority");

    for (backup, held) in [(root.join("000001"), first), (root, second)] {
        let target = Cluster::start_with_replication(1);
        dynamo(&target, ["restore", text(&backup)]);
        assert_eq!(contents(&target), held);
        assert_eq!(get(target.http(1), "/v1/buckets/carts").json()["changes_ms"], 3_600_000);
    }
}

#[test]
fn a_series_refuses_an_empty_backup_after_more_deletes_than_a_size_estimate_samples() {
    let cluster = Cluster::start_with_replication(1);
    let (file, root) = (cluster.path("keys.ndjson"), cluster.path("series"));
    let line = |number| format!("{{\"key\":\"k{number}\",\"value\":1}}\n");
    fs::write(&file, String::from_iter((0..3000).map(line))).unwrap();
    dynamo(&cluster, ["import", "a", text(&file)]);
    let back_up = ["backup", text(&root), "--incremental"];
    dynamo(&cluster, back_up);
    dynamo(&cluster, ["bucket", "delete", "a", "--yes"]);
    assert_fails(try_dynamo(&cluster, back_up), "all buckets are gone");
    assert!(!root.join("000002").exists());
}

#[test]
fn stored_scripts_do_not_count_as_the_data_of_a_series() {
    let cluster = Cluster::start_with_replication(1);
    let root = cluster.path("series");
    let back_up = ["backup", text(&root), "--incremental"];
    dynamo(&cluster, ["put", "@redis-scripts", "sha", "return 1"]);
    dynamo(&cluster, back_up);
    dynamo(&cluster, back_up);
    dynamo(&cluster, ["put", "a", "k", "1"]);
    dynamo(&cluster, back_up);
    dynamo(&cluster, ["delete", "a", "k"]);
    assert_fails(try_dynamo(&cluster, back_up), "all buckets are gone");
    dynamo(&cluster, ["bucket", "set", "a", "--changes-seconds", "60"]);
    assert_fails(try_dynamo(&cluster, back_up), "all objects are gone");
    assert!(!root.join("000004").exists());
}

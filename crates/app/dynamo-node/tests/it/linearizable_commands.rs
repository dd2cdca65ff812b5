//! The native client and the `dynamo` command in the linearizable buckets of real nodes.

use std::process::ExitCode;
use std::time::Duration;

use dynamo_client::{Bucket, Bytes, Client, Expiry, Key, WallTime};
use tokio::task::JoinSet;

use crate::backups::try_dynamo;
use crate::cluster::{Cluster, until};
use crate::http_client::get;

const IN_2100: WallTime = WallTime(4_102_444_800_000_000);

/// Runs a command line. A word that begins with `./` names a file in the cluster's directory.
fn run(cluster: &Cluster, line: &str) -> Result<ExitCode, String> {
    let word = |word: &str| match word.strip_prefix("./") {
        Some(file) => cluster.path(file).display().to_string(),
        None => word.to_owned(),
    };
    let words: Vec<String> = line.split(' ').map(word).collect();
    try_dynamo(cluster, words.iter().map(String::as_str)).map_err(|error| format!("{error:#}"))
}

#[track_caller]
fn expect(cluster: &Cluster, code: u8, lines: &[&str]) {
    for line in lines {
        assert_eq!(run(cluster, line), Ok(ExitCode::from(code)), "{line}");
    }
}

pub(crate) fn with_client<T>(cluster: &Cluster, work: impl AsyncFnOnce(&Client) -> T) -> T {
    let mut config = dynamo_cli::client_file::load(&cluster.path("client/client.toml")).unwrap();
    // Longer than a node accepts for one attempt.
    config.timeout = Duration::from_secs(90);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { work(&Client::connect(config).await.unwrap()).await })
}

/// The string under a key, with its deadline.
fn held(cluster: &Cluster, bucket: &'static str, key: &'static str) -> (Bytes, Option<WallTime>) {
    let (bucket, key) = (Bucket::parse(bucket).unwrap(), Key::new(key).unwrap());
    with_client(cluster, async |client| {
        if bucket.is_typed() {
            let typed = client.typed(&bucket, &key);
            return (
                typed.get().await.unwrap().unwrap(),
                typed.read().await.unwrap().unwrap().expires_at,
            );
        }
        let found = client.get(&bucket, &key).await.unwrap().siblings.remove(0);
        (found.value, found.expires_at)
    })
}

#[test]
fn conditions_hold_and_a_minority_says_why_it_refuses() {
    let mut cluster = Cluster::start(3);
    let stale = with_client(&cluster, async |client| {
        let (bucket, key) = (Bucket::parse(":b").unwrap(), Key::new("k").unwrap());
        let first = client.put(&bucket, &key, "").expiry(Expiry::At(IN_2100)).answer().await;
        let append = |old: Option<&Bytes>| Some([&old?[..], b"x"].concat().into());
        let rivals: JoinSet<_> =
            (0..8).map(|_| client.modify(&bucket, &key, append).send()).collect();
        assert!(rivals.join_all().await.into_iter().all(|done| done.unwrap().is_written));
        first.unwrap().version.unwrap()
    });
    expect(
        &cluster,
        7,
        &[
            "put :b k v --if-absent",
            &format!("delete :b k --if-version {stale}"),
            &format!("renew :b k --expires-at never --if-version {stale}"),
            "increment @:b k --if-present",
        ],
    );
    assert_eq!(held(&cluster, ":b", "k"), ("xxxxxxxx".into(), Some(IN_2100)));
    expect(&cluster, 0, &["increment @:b k --if-absent", "delete :b k --if-present"]);
    for line in ["put plain k v --if-absent", "put :b k v -w 1", "bucket advise :b"] {
        assert!(run(&cluster, line).unwrap_err().contains("linearizable"), "{line}");
    }

    (2..=3).for_each(|node| assert!(cluster.terminate(node).success()));
    for line in ["get :b k", "increment @:b k"] {
        until("the node refuses", || run(&cluster, line).unwrap_err().contains("needs a majority"));
    }
}

#[test]
fn backups_and_exports_carry_both_sorts_and_siblings_are_refused() {
    let cluster = Cluster::start(3);
    expect(
        &cluster,
        0,
        &[
            "put :b kept old",
            "put @:b kept old",
            "bucket set :b --expiry-seconds 3600",
            "put :b lost old --expires-at 2100-01-01T00:00:00Z",
            "put @:b lost old --expires-at 2100-01-01T00:00:00Z",
            "bucket set plain -w 3 --expiry-seconds 7200",
            "put plain one a",
            "put plain two a",
            "put plain two b",
            "backup ./backup -r 3",
            "export plain ./plain.ndjson --settings",
            "export @:b ./typed.ndjson",
            "bucket delete :b --yes",
            "delete @:b lost",
            "put :b kept new",
            "put @:b kept new",
        ],
    );
    for (line, kept) in [("restore ./backup --missing", "new"), ("restore ./backup -w 3", "old")] {
        expect(&cluster, 0, &[line]);
        for bucket in [":b", "@:b"] {
            assert_eq!(held(&cluster, bucket, "kept").0, kept, "{bucket} after {line}");
            assert_eq!(held(&cluster, bucket, "lost"), ("old".into(), Some(IN_2100)), "{bucket}");
        }
    }
    assert_eq!(held(&cluster, ":b", "kept").1, None, "the bucket's expiry does not apply");

    expect(
        &cluster,
        1,
        &[
            "restore ./backup --bucket plain --into :restored --dry-run",
            "restore ./backup --bucket plain --into :restored",
            "import :imported ./plain.ndjson",
        ],
    );
    expect(&cluster, 4, &["get :restored two", "get :imported two"]);
    expect(
        &cluster,
        0,
        &[
            "get :restored one",
            "get :imported one",
            "restore ./backup --bucket :b --into loose",
            "get loose lost",
            "import @:copy ./typed.ndjson",
            "verify @:copy ./typed.ndjson",
        ],
    );
    let expiry = || get(cluster.http(1), "/v1/buckets/:restored").json()["expiry_ms"].as_u64();
    until("the bucket has the saved expiry", || expiry() == Some(7_200_000));
}

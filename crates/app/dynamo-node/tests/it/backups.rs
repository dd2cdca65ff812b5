//! The `dynamo` command copies the buckets of a busy cluster into an empty one.

use std::process::ExitCode;

use clap::Parser as _;
use dynamo_cli::arguments::Arguments;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::hints::PATIENT;
use crate::http_client::{get, request};

const BUCKETS: [(&str, &str); 3] = [
    ("carts", "-w 3"),
    (
        "sessions",
        "--profile timestamp --expiry-seconds 3600 --sla-percentile 99.9 --sla-within-ms 0.5",
    ),
    ("catalogue", "--profile read-engine --durability buffered"),
];
const KEYS: u8 = 18;

pub(crate) fn dynamo<'a>(cluster: &Cluster, words: impl IntoIterator<Item = &'a str>) {
    assert_eq!(try_dynamo(cluster, words).unwrap(), ExitCode::SUCCESS);
}

pub(crate) fn try_dynamo<'a>(
    cluster: &Cluster,
    words: impl IntoIterator<Item = &'a str>,
) -> anyhow::Result<ExitCode> {
    let mut arguments = Arguments::parse_from(["dynamo"].into_iter().chain(words));
    arguments.config = Some(cluster.path("client/client.toml"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(dynamo_cli::commands::run(arguments))
}

/// Half of the keys are not UTF-8.
fn target(bucket: &str, key: u8) -> String {
    format!("/v1/kv/{bucket}/k%{:02x}?{PATIENT}", key * 15)
}

/// A bucket's settings and the sorted versions of its keys, as HTTP shows them.
fn contents(cluster: &Cluster, bucket: &str) -> (Value, Vec<Vec<String>>) {
    let versions = |key| {
        let found = get(cluster.http(2), &target(bucket, key));
        if found.status == 200 {
            return vec![format!("{:?} {:?}", found.header("content-type"), found.body)];
        }
        let version = |sibling: &Value| format!("{} {}", sibling["content_type"], sibling["value"]);
        let mut versions: Vec<_> =
            found.json()["siblings"].as_array().unwrap().iter().map(version).collect();
        versions.sort();
        versions
    };
    (
        get(cluster.http(2), &format!("/v1/buckets/{bucket}")).json(),
        (0..KEYS).map(versions).collect(),
    )
}

#[test]
fn buckets_exported_under_load_and_imported_into_an_empty_cluster_are_equal() {
    let (busy, empty) = (Cluster::start(3), Cluster::start(3));
    let put = |node: u8, target: &str, value: &[u8]| {
        let headers = [("content-type", &*format!("test/{node}"))];
        assert_eq!(
            request(busy.http(node.into()), "PUT", target, &headers, Some(value)).status,
            204
        );
    };
    for (bucket, settings) in BUCKETS {
        dynamo(&busy, ["bucket", "set", bucket].into_iter().chain(settings.split(' ')));
        for key in 0..KEYS {
            (1..=1 + key % 3).for_each(|node| put(node, &target(bucket, key), &[key, node, 0xff]));
        }
        let files = [&busy, &empty].map(|cluster| cluster.path(bucket));
        let [backup, copy] = files.each_ref().map(|file| file.to_str().unwrap());
        std::thread::scope(|scope| {
            let export = scope.spawn(|| dynamo(&busy, ["export", bucket, backup, "--settings"]));
            for number in (0..10_000).take_while(|_| !export.is_finished()) {
                put(1, &format!("/v1/kv/{bucket}/load-{}?{PATIENT}", number / 2), b"twice");
            }
        });
        dynamo(&empty, ["import", bucket, backup]);
        dynamo(&empty, ["verify", bucket, backup]);
        dynamo(&empty, ["export", bucket, copy, "--settings"]);
        assert_eq!(
            std::fs::read_to_string(copy).unwrap(),
            std::fs::read_to_string(backup).unwrap()
        );
        assert_eq!(contents(&empty, bucket), contents(&busy, bucket));
    }
    assert_eq!(contents(&empty, "carts").1[2].len(), 3, "siblings were compared");
}

#[test]
fn a_benchmark_changes_only_the_named_settings_of_a_bucket_in_use() {
    let cluster = Cluster::start_with_replication(1);
    let bench = |bucket: &str, options: &str| {
        let line =
            format!("bench --records 5 --operations 5 --warm-up 0s --bucket {bucket} {options}");
        dynamo(&cluster, line.split_whitespace());
        let shown = get(cluster.http(1), &format!("/v1/buckets/{bucket}")).json();
        ["profile", "durability", "expiry_ms"].map(|field| shown[field].to_string()).join(" ")
    };
    dynamo(&cluster, ["put", "carts", "alice", "milk"]);
    for bucket in ["sessions", "bench"] {
        dynamo(&cluster, ["bucket", "set", bucket, "--expiry-seconds", "600"]);
    }
    assert_eq!(bench("carts", ""), r#""business-logic" "synced" null"#);
    assert_eq!(bench("sessions", "--buffered"), r#""business-logic" "buffered" 600000"#);
    assert_eq!(bench("sessions", "--profile timestamp"), r#""timestamp" "synced" 600000"#);
    for own in ["new", "bench"] {
        assert_eq!(bench(own, ""), r#""timestamp" "synced" null"#);
    }
}

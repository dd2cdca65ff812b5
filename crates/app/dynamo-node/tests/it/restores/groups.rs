//! Backups of grouped buckets.

use std::ops::Range;

use super::*;

const BUCKETS: [&str; 5] = ["+a", "@+a", ":+a", "@:+a", "flat"];

fn single_node(partitions: u32) -> Cluster {
    Cluster::create_with(1, &format!("--replication 1 --partitions {partitions}")).run_all()
}

/// Writes keys of three groups.
fn write(cluster: &Cluster, name: &'static str, numbers: Range<u8>) {
    with_client(cluster, async |client| {
        let bucket = Bucket::parse(name).unwrap();
        for number in numbers {
            let key = Key::new(format!("group-{}/{number}", number % 3)).unwrap();
            if bucket.is_typed() {
                client.typed(&bucket, &key).increment(number.into()).await.unwrap();
            } else {
                client.put(&bucket, &key, format!("value {number}")).await.unwrap();
            }
        }
    });
}

fn values(cluster: &Cluster, name: &'static str) -> BTreeMap<Key, String> {
    with_client(cluster, async |client| {
        let (bucket, mut values) = (Bucket::parse(name).unwrap(), BTreeMap::new());
        let mut list = client.list(&bucket);
        while let Some(keys) = list.next_page().await.unwrap() {
            for key in keys {
                let value = if bucket.is_typed() {
                    let found = client.typed(&bucket, &key).read().await.unwrap();
                    format!("{:?}", found.unwrap().contents)
                } else {
                    let siblings = client.get(&bucket, &key).await.unwrap().siblings;
                    format!("{:?}", Vec::from_iter(siblings.iter().map(|it| &it.value)))
                };
                values.insert(key, value);
            }
        }
        values
    })
}

#[test]
fn a_chain_of_grouped_buckets_restores_into_other_partition_counts_and_other_names() {
    let source = single_node(16);
    let root = source.path("backups");
    for name in ["+a", "flat"] {
        dynamo(&source, ["bucket", "set", name, "--changes-seconds", "3600"]);
        let changes = || get(source.http(1), &format!("/v1/changes/{name}")).json();
        until("the node has a log", || changes()["missing"] == 0);
    }
    BUCKETS.into_iter().for_each(|name| write(&source, name, 0..20));
    dynamo(&source, ["backup", text(&root), "--incremental"]);
    for name in ["+a", "flat"] {
        write(&source, name, 15..30);
        dynamo(&source, ["delete", name, "group-1/1"]);
    }
    dynamo(&source, ["backup", text(&root), "--incremental"]);
    let manifest = fs::read_to_string(root.join("000002/manifest.ndjson")).unwrap();
    assert_eq!(manifest.matches("\"full\":").count(), 3, "the buckets without a feed: {manifest}");
    let saved = BUCKETS.map(|name| values(&source, name));
    assert_eq!(saved.each_ref().map(BTreeMap::len), [29, 20, 20, 20, 29]);

    let target = single_node(64);
    let conversions = [("+a", "b"), ("flat", "+b"), (":+a", ":b"), ("@+a", "@:+b")];
    // The second round finds every key, and must neither add siblings nor count twice.
    for _ in 0..2 {
        dynamo(&target, ["restore", text(&root)]);
        assert_eq!(BUCKETS.map(|name| values(&target, name)), saved);
        for (from, into) in conversions {
            dynamo(&target, ["restore", text(&root), "--bucket", from, "--into", into]);
            assert_eq!(values(&target, into), values(&source, from), "{from} into {into}");
        }
    }

    let smallest = single_node(1);
    dynamo(&smallest, ["restore", text(&root)]);
    assert_eq!(BUCKETS.map(|name| values(&smallest, name)), saved);
}

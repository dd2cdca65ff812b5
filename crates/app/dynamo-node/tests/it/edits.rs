//! The Rust client's read-merge-write of JSON values, connected through a `client.toml`.

use std::time::Duration;

use dynamo_client::{Bucket, ClientFile, Expiry, Key, ModifyError, WallTime};

use crate::cluster::Cluster;

const IN_2100: u64 = 4_102_444_800_000_000;

#[tokio::test]
async fn edits_merge_siblings_and_lose_no_concurrent_change() {
    let cluster = Cluster::create_alone("", &[]).run_all();
    let load = || ClientFile::load(cluster.path("client/client.toml")).unwrap();
    let (mut file, mut elsewhere) = (load(), load());
    elsewhere.zone = Some("nowhere".into());
    assert!(format!("{:?}", elsewhere.connect().await.unwrap_err()).contains("UnknownZone"));
    file.config.timeout = Duration::from_secs(60);
    let (client, key) = (file.connect().await.unwrap(), Key::new("k").unwrap());
    let [plain, linearizable] = ["b", ":b"].map(|name| Bucket::parse(name).unwrap());
    let increment = |bucket| {
        client.edit_json(bucket, &key, |old: Option<u64>| Some(old.unwrap_or(0) + 1), Ord::max)
    };

    for number in [3, 7, 5] {
        let expiry = Expiry::At(WallTime(IN_2100 + number));
        client.put_json(&plain, &key, &number).unwrap().expiry(expiry).await.unwrap();
    }
    assert_eq!(client.edit(&plain, &key, |_| None, Ord::max).await, Ok(None));
    assert_eq!(increment(&plain).await, Ok(Some(8)));
    let merged = client.get(&plain, &key).await.unwrap();
    assert_eq!(merged.json::<u64>().unwrap(), [8]);
    assert_eq!(merged.siblings[0].expires_at, Some(WallTime(IN_2100 + 7)));
    assert_eq!(merged.siblings[0].content_type, "application/json");

    client.put(&plain, &key, "not JSON").await.unwrap();
    assert!(matches!(increment(&plain).await, Err(ModifyError::Decode(_))));
    assert_eq!(client.get(&plain, &key).await.unwrap().siblings.len(), 2);

    let racing = tokio::task::JoinSet::from_iter((0..4).map(|_| increment(&linearizable).send()));
    let mut written = Vec::from_iter(racing.join_all().await.into_iter().map(Result::unwrap));
    written.sort_unstable();
    assert_eq!(written, [1, 2, 3, 4].map(Some));
}

//! What a backup asks of a bucket's feed: a cursor for now, and the keys that have changed since a cursor.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamo_bulk::retries::{Retries, SHORT_PATIENCE};
use dynamo_client::{Bucket, Bytes, Changes, ChangesError, Client, FeedPage, Key, Replication};
use dynamo_types::Position;

/// The keys are sorted in memory, with about 100 bytes beside each.
const KEYS_MAX: usize = 2_000_000;
/// The bytes of all these keys together. This bound matters only if keys average over 128 bytes.
const KEY_BYTES_MAX: usize = 256 << 20;
/// Ends the reading of a feed that grows as fast as it is read. It is enough for tens of millions of writes.
const PAGES_MAX: u32 = 50_000;
/// A cursor forgives a lost log, or takes up a greater N, only on the second page after it has reached the end.
const ENDS_MAX: u32 = 3;

/// The keys that have changed since a cursor.
pub(super) struct ChangedKeys {
    /// In the order of the ring.
    pub(super) keys: Vec<Key>,
    pub(super) cursor: String,
    /// The members whose logs could not be read. Every replica set has a majority without them.
    pub(super) missing: u32,
}

/// A cursor for now. A backup can do without one, so this does not wait long for absent members.
pub(super) async fn cursor(
    client: &Client,
    bucket: &Bucket,
    patience: Duration,
) -> Result<String, ChangesError> {
    Ok(next_page(&mut client.changes(bucket), patience.min(SHORT_PATIENCE)).await?.cursor)
}

/// Checks that the feed can continue from a cursor. The error is the reason to save the bucket in full.
pub(super) async fn check_cursor(
    client: &Client,
    (bucket, cursor): (&Bucket, &str),
    n: Replication,
    patience: Duration,
) -> Result<(), String> {
    let mut changes = client.changes(bucket).after(cursor).page_size(1);
    let mut checked = Ok(());
    // After a page that lacks too many logs, the client asks another node.
    for _ in 0..ENDS_MAX {
        let page = next_page(&mut changes, patience).await.map_err(reason_of)?;
        checked = check_missing(&page, n);
        if checked.is_ok() {
            break;
        }
    }
    checked
}

/// A client without the ring cannot judge the page of an older node, so this also compares with `n`.
fn check_missing(page: &FeedPage, n: Replication) -> Result<(), String> {
    let FeedPage { missing, has_quorum, .. } = *page;
    if !has_quorum && missing > u32::from(n.get() - n.majority()) {
        return Err(format!("its feed lacks the logs of {missing} of the nodes"));
    }
    Ok(())
}

/// Reads a feed to its end. The error is the reason to save the bucket in full.
pub(super) async fn changed_keys(
    client: &Client,
    (bucket, cursor): (&Bucket, &str),
    n: Replication,
    patience: Duration,
) -> Result<ChangedKeys, String> {
    let mut changes = client.changes(bucket).after(cursor);
    let (mut keys, mut key_bytes, mut ends) = (BTreeSet::new(), 0, 0);
    for _ in 0..PAGES_MAX {
        // Any lasting error leads to a full backup.
        let page = next_page(&mut changes, patience).await.map_err(reason_of)?;
        for key in &page.keys {
            // A key shares the memory of its page, which may hold nothing else that is new.
            let key = Key::new(Bytes::copy_from_slice(key.as_bytes())).expect("it was a key");
            let bytes = key.as_bytes().len();
            if keys.insert((Position::of(bucket, &key), key)) {
                key_bytes += bytes;
            }
        }
        if keys.len() > KEYS_MAX || key_bytes > KEY_BYTES_MAX {
            return Err(format!("{} or more of its keys have changed", keys.len()));
        }
        ends += u32::from(!page.more);
        if page.more || ends < ENDS_MAX {
            continue;
        }
        check_missing(&page, n)?;
        let keys = keys.into_iter().map(|(_, key)| key).collect();
        return Ok(ChangedKeys { keys, cursor: page.cursor, missing: page.missing });
    }
    Err(format!("its feed has not ended after {PAGES_MAX} pages"))
}

fn reason_of(error: ChangesError) -> String {
    let text = error.to_string();
    match (error, text.rsplit_once("; ")) {
        // The last clause tells a follower to list the bucket, which the backup does itself.
        (ChangesError::Lost { .. }, Some((reason, _))) => reason.to_owned(),
        _ => text,
    }
}

async fn next_page(changes: &mut Changes, patience: Duration) -> Result<FeedPage, ChangesError> {
    let mut retries = Retries::new(patience);
    loop {
        match changes.next_page().await {
            Ok(page) => return Ok(page),
            Err(error) => retries.after(error).await?,
        }
    }
}

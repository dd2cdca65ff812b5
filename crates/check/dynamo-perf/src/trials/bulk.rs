//! The rows `load`, `uncached-get` and `scan`, whose data is larger than the caches of both stores.

use std::sync::{Arc, Mutex};

use anyhow::{Result, bail, ensure};
use dynamo_testbed::clock;

use super::contender::{Contender, Link, START_WITHIN, bucket};
use super::health;
use super::rows::{Keys, Row};
use crate::callers::{Extent, Traffic};
use crate::store::dynamo::Native;
use crate::store::{Driver, lock};
use crate::tally::Tally;

/// Like [`Contender::play`], but `uncached-get` and `scan` also read the records that `load` has added.
pub(super) async fn play(
    store: &mut Contender<'_>,
    row: Row,
    driver: &Arc<dyn Driver>,
    traffic: Traffic,
) -> Result<Tally> {
    let all = Traffic { records: traffic.records + store.options.bulk_records, ..traffic };
    match (row.keys, traffic.extent) {
        (Keys::Scanned, Extent::For(time)) => {
            let (link, began, mut tally) = (store.link().await?, clock::now(), Tally::default());
            while tally.succeeded == 0 || tally.elapsed < time {
                scan(&link, all).await?;
                let elapsed = clock::now() - began;
                tally.gets.record(elapsed.saturating_sub(tally.elapsed));
                (tally.elapsed, tally.succeeded) = (elapsed, tally.succeeded + all.records);
            }
            Ok(tally)
        }
        (Keys::All, _) => store.play(driver, all).await,
        _ => store.play(driver, traffic).await,
    }
}

/// Fails unless the store returns every record exactly once, with a value of the right length.
async fn scan(link: &Link, Traffic { records, value_bytes, clients, .. }: Traffic) -> Result<()> {
    let unseen = Mutex::new(vec![true; records as usize]);
    let visit = |key: &[u8], value: &[u8]| {
        let record: usize = str::from_utf8(key)?.trim_start_matches("user").parse()?;
        let is_new = lock(&unseen).get_mut(record).is_some_and(std::mem::take);
        ensure!(is_new, "the scan returned record {record} twice, or no put wrote it");
        ensure!(value.len() == value_bytes as usize, "record {record} has the wrong length");
        Ok(())
    };
    match link {
        Link::Dynamo(client) => {
            Native(client.clone(), bucket("bench")).scan(clients, visit).await?
        }
        Link::Cassandra(cql) => cql.scan(clients, value_bytes, visit).await?,
        Link::Etcd(_) | Link::Redis => bail!("this store has no scan"),
    }
    let missed = lock(&unseen).iter().filter(|is_unseen| **is_unseen).count();
    ensure!(missed == 0, "the scan missed {missed} of {records} records");
    Ok(())
}

/// Moves all data from the memtables to files. Dynamo has no command for that, but flushes at startup.
pub(super) async fn flush(store: &mut Contender<'_>) -> Result<()> {
    if let Link::Cassandra(cql) = store.link().await? {
        return cql.flush_continually().await;
    }
    store.disconnect();
    store.servers.stop().await?;
    store.servers.start(START_WITHIN).await?;
    health::wait(store).await
}

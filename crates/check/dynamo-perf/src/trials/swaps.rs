//! Compare-and-set, with one client logic for both stores, and the check of its winners.
//!
//! An attempt names the newest version of its key that any caller has seen. Its answer brings the
//! key's version whether it wins or loses, so no attempt needs a read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_bench::target::put_kind;
use dynamo_client::{Bucket, Client, Condition, Key, PutError, Version};

use super::grpc::Grpc;

/// The record of the hot key, which the load on many keys never chooses.
pub(super) const HOT_RECORD: u64 = u64::MAX;

/// A connection to a store, and what its callers know of the keys.
#[derive(Debug, Clone)]
pub(super) struct Swaps {
    link: Link,
    history: Arc<Mutex<History>>,
}

#[derive(Debug, Clone)]
pub(super) enum Link {
    Native(Client, Bucket),
    Etcd(Grpc),
}

/// A key's version. The default stands for an absent key.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    /// Dynamo's fencing token, or etcd's `mod_revision`.
    number: u64,
    version: Option<Version>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Win {
    record: u64,
    replaced: u64,
    written: u64,
}

/// The maps have one entry for each record.
#[derive(Debug, Default)]
struct History {
    newest: BTreeMap<u64, Seen>,
    /// The wins of one load. Each check empties the list.
    wins: Vec<Win>,
    /// The version that the last checked win wrote.
    last_written: BTreeMap<u64, u64>,
    checked: u64,
}

impl Swaps {
    pub(super) fn new(link: Link) -> Self {
        Self { link, history: Arc::default() }
    }

    /// Makes one attempt, and returns whether it won. An error is returned as its kind.
    pub(super) async fn attempt(
        &self,
        turn: u64,
        record: u64,
        value: Bytes,
    ) -> Result<bool, String> {
        let expected = self.lock().newest.get(&record).copied().unwrap_or_default();
        // etcd has no buckets, so these keys differ from those of the other rows.
        let key = Key::new(format!("swap{record}")).expect("a short key");
        let (has_won, current) = self.link.swap(turn, &key, expected, value).await?;
        let mut history = self.lock();
        if has_won {
            history.wins.push(Win { record, replaced: expected.number, written: current.number });
        }
        let newest = history.newest.entry(record).or_default();
        if current.number > newest.number {
            *newest = current;
        }
        Ok(has_won)
    }

    /// Fails if two swaps won on one version. Returns how many swaps have won in all. No attempt may
    /// be under way.
    pub(super) fn check(&self) -> Result<u64> {
        self.lock().check()
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Link {
    async fn swap(
        &self,
        turn: u64,
        key: &Key,
        expected: Seen,
        value: Bytes,
    ) -> Result<(bool, Seen), String> {
        match self {
            Self::Native(client, bucket) => {
                let put =
                    client.put(bucket, key, value).only_if(Condition::unchanged(expected.version));
                let (has_won, version) = match put.answer().await {
                    Ok(answer) => (true, answer.version),
                    Err(PutError::ConditionFailed { current }) => (false, current),
                    Err(error) => return Err(put_kind(&error).to_owned()),
                };
                Ok((has_won, Seen { number: version.map_or(0, Version::fencing_token), version }))
            }
            Self::Etcd(grpc) => {
                let (has_won, number) =
                    grpc.swap(turn, key.as_bytes(), expected.number, &value).await?;
                Ok((has_won, Seen { number, version: None }))
            }
        }
    }
}

impl History {
    fn check(&mut self) -> Result<u64> {
        self.wins.sort_unstable();
        for Win { record, replaced, written } in self.wins.drain(..) {
            // A gap is no fault: a swap whose answer was lost may lie between two wins.
            let last = self.last_written.insert(record, written).unwrap_or(0);
            ensure!(replaced >= last, "two swaps of record {record} won on version {replaced}");
            ensure!(
                written > replaced,
                "record {record} went from version {replaced} to {written}"
            );
            self.checked += 1;
        }
        Ok(self.checked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_winner_is_found_within_a_load_and_across_loads() {
        let check = |loads: &[&[(u64, u64, u64)]]| {
            let mut history = History::default();
            loads.iter().try_fold(0, |_, wins| {
                let win = |&(record, replaced, written)| Win { record, replaced, written };
                history.wins.extend(wins.iter().map(win));
                history.check().ok()
            })
        };
        assert_eq!(check(&[&[(1, 3, 5), (1, 0, 3), (2, 0, 3)], &[(1, 7, 8)]]), Some(4));
        assert_eq!(check(&[&[(1, 3, 5), (1, 3, 6)]]), None);
        assert_eq!(check(&[&[(1, 3, 5)], &[(1, 3, 6)]]), None);
        assert_eq!(check(&[&[(1, 3, 3)]]), None);
    }
}

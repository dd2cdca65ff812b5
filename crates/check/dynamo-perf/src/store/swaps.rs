//! Compare-and-set, with one client logic for both stores, and the check of its winners.
//!
//! An attempt names the newest version of its key that any caller has seen. Its answer brings the
//! key's version whether it wins or loses, so no attempt needs a read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_bench::target::put_kind;
use dynamo_client::{Bucket, Client, Condition, Key, PutError, Version};

use super::grpc::Grpc;
use super::{Outcome, Store, lock};

/// The failure of a swap whose compare failed.
pub(crate) const LOST: &str = "another swap has won";
/// The record of the hot key, which the load on many keys never chooses.
const HOT_RECORD: u64 = u64::MAX;

/// A connection on which each put is one attempt at a compare-and-set.
pub(crate) struct Swaps {
    pub(crate) peer: Peer,
    /// Whether all callers compete for one key.
    pub(crate) is_hot: bool,
    pub(crate) history: Arc<Mutex<History>>,
}

pub(crate) enum Peer {
    Dynamo(Client, Bucket),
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

/// What the callers know of a store's keys. The maps have one entry for each record.
#[derive(Debug, Default)]
pub(crate) struct History {
    newest: BTreeMap<u64, Seen>,
    /// The wins of one load. Each check empties the list.
    wins: Vec<Win>,
    /// The version that the last checked win wrote.
    last_written: BTreeMap<u64, u64>,
    checked: u64,
}

impl Store for Swaps {
    async fn put(&self, turn: u64, record: u64, value: Bytes) -> Outcome {
        let record = if self.is_hot { HOT_RECORD } else { record };
        let expected = lock(&self.history).newest.get(&record).copied().unwrap_or_default();
        // etcd has no buckets, so these keys differ from those of the other rows.
        let key = Key::new(format!("swap{record}")).expect("a short key");
        let (has_won, current) = match &self.peer {
            Peer::Dynamo(client, bucket) => {
                let unchanged = Condition::unchanged(expected.version);
                let answer = client.put(bucket, &key, value).only_if(unchanged).answer().await;
                let (has_won, version) = match answer {
                    Ok(answer) => (true, answer.version),
                    Err(PutError::ConditionFailed { current }) => (false, current),
                    Err(error) => return Err(put_kind(&error).into()),
                };
                (has_won, Seen { number: version.map_or(0, Version::fencing_token), version })
            }
            Peer::Etcd(grpc) => {
                let swap = grpc.swap(turn, key.as_bytes(), expected.number, &value);
                swap.await.map(|(has_won, number)| (has_won, Seen { number, version: None }))?
            }
        };
        let mut history = lock(&self.history);
        if has_won {
            history.wins.push(Win { record, replaced: expected.number, written: current.number });
        }
        let newest = history.newest.entry(record).or_default();
        if current.number > newest.number {
            *newest = current;
        }
        if has_won { Ok(()) } else { Err(LOST.into()) }
    }
}

impl History {
    /// Fails if two swaps won on one version. Returns how many swaps have won in all. No attempt may
    /// be in progress.
    pub(crate) fn check(&mut self) -> Result<u64> {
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

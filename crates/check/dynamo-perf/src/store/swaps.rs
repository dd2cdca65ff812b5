//! Compare-and-set, with one client logic for both stores, and the check of its winners.
//!
//! An attempt names the newest version of its key that any caller has seen. Its answer brings the
//! key's version whether it wins or loses, so no attempt on one key needs a read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_bench::target::{get_kind, put_kind};
use dynamo_client::{Bucket, Client, CommitEntry, CommitError, Condition, Key, PutError, Version};

use super::grpc::Grpc;
use super::{Outcome, Store, lock};

/// The failure of a swap whose compare failed.
pub(crate) const LOST: &str = "another swap has won";
/// The record of the hot key, which the load on many keys never chooses.
const HOT_RECORD: u64 = u64::MAX;
/// The record of the first pair of keys, above those of single keys.
const FIRST_PAIR: u64 = 1 << 63;

/// A connection on which each put is one attempt at a compare-and-set.
pub(crate) struct Swaps {
    pub(crate) peer: Peer,
    pub(crate) keys: Keys,
    pub(crate) history: Arc<Mutex<History>>,
}

/// What an attempt swaps.
pub(crate) enum Keys {
    /// The key of its record.
    Many,
    /// One key, for which all callers compete.
    Hot,
    /// Two keys of a group that no other attempt in progress uses. The groups share the records.
    Pairs(Vec<tokio::sync::Mutex<()>>),
}

pub(crate) enum Peer {
    Dynamo(Client, Bucket),
    Etcd(Grpc),
}

/// The version of a key, or of a pair of keys. The default stands for an absent key.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    /// The first key's fencing token in Dynamo, or its `mod_revision` in etcd.
    number: u64,
    versions: [Option<Version>; 2],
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
        // etcd has no buckets, so these keys differ from those of the other rows.
        let key = |text| Key::new(text).expect("a short key");
        let (record, keys, _group) = match &self.keys {
            Keys::Many => (record, vec![key(format!("swap{record}"))], None),
            Keys::Hot => (HOT_RECORD, vec![key(format!("swap{HOT_RECORD}"))], None),
            Keys::Pairs(groups) => {
                let count = groups.len() as u64;
                let mut free = (turn..turn + count).filter_map(|it| {
                    Some((it % count, groups[(it % count) as usize].try_lock().ok()?))
                });
                let (group, held) = free.next().ok_or("more callers than groups")?;
                let pair = record / count;
                let keys = ["a", "b"].map(|it| key(format!("group{group}/{pair}{it}")));
                (FIRST_PAIR + pair * count + group, keys.into(), Some(held))
            }
        };
        let expected = lock(&self.history).newest.get(&record).copied().unwrap_or_default();
        let (has_won, current) = match (&self.peer, &keys[..]) {
            (Peer::Dynamo(client, bucket), [key]) => {
                let unchanged = Condition::unchanged(expected.versions[0]);
                let answer = client.put(bucket, key, value).only_if(unchanged).answer().await;
                match answer {
                    Ok(answer) => (true, Seen::of([answer.version, None])),
                    Err(PutError::ConditionFailed { current }) => {
                        (false, Seen::of([current, None]))
                    }
                    Err(error) => return Err(put_kind(&error).into()),
                }
            }
            (Peer::Dynamo(client, bucket), _) => {
                let puts = keys.iter().zip(expected.versions).map(|(key, version)| {
                    CommitEntry::put(key.clone(), value.clone())
                        .only_if(Condition::unchanged(version))
                });
                match client.commit(bucket, puts).await {
                    Ok(done) => (true, Seen::of([0, 1].map(|it| Some(done.versions[it])))),
                    // A refusal has no versions. It happens only after an earlier commit's answer was lost.
                    Err(CommitError::ConditionFailed { .. }) => {
                        let now = client.snapshot(bucket, keys.clone()).answers().await;
                        let now = now.map_err(|error| get_kind(&error))?;
                        (false, Seen::of([0, 1].map(|it| now[it].version)))
                    }
                    Err(CommitError::Invalid { .. }) => return Err("invalid".into()),
                    Err(CommitError::Overloaded { .. }) => return Err("overloaded".into()),
                    Err(CommitError::StorageFull) => return Err("storage full".into()),
                    Err(CommitError::OutcomeUnknown { .. }) => return Err("outcome unknown".into()),
                    Err(error) => return Err(error.into()),
                }
            }
            (Peer::Etcd(grpc), _) => {
                let (has_won, number) = grpc.swap(turn, &keys, expected.number, &value).await?;
                (has_won, Seen { number, ..Seen::default() })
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

impl Seen {
    fn of(versions: [Option<Version>; 2]) -> Self {
        Self { number: versions[0].map_or(0, Version::fencing_token), versions }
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

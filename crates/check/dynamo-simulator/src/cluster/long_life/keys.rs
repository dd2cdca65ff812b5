//! The clients of a long life. Each partition has one plain key and one lock, and most of them are
//! only read for long stretches.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::invariants::healed_cluster_serves;
use dynamo_checker::single_client::{KeyHistory, Outcome};
use dynamo_messages::{Failure as Refusal, Mutation, Options, Reply, Request};
use dynamo_types::{Bucket, ObjectName, RequestId};
use dynamo_versioning::Content;

use super::Life;
use crate::cluster::Cluster;
use crate::cluster::linearizable::LockUse;
use crate::disk::Crash;
use crate::requests::{object, text};
use crate::run::Failure;

/// The bucket of the plain keys.
pub(super) const BUCKET: &str = "carts";
const READS: &str = "reads_show_the_last_writes";
/// Long enough for a new home to take a ledger over.
const TIMEOUT_AT_REST_MS: u32 = 5_000;

/// The plain keys, in the order of their partitions. A lock has the same number as its partition's key.
#[derive(Debug)]
pub(super) struct Keys {
    plain: Vec<(ObjectName, KeyHistory)>,
    /// The number of the last write, which is also its value.
    writes: u64,
}

/// What a get has shown.
#[derive(Debug)]
struct Found {
    key: usize,
    values: Vec<u64>,
    context: String,
}

/// Requests whose answers the clients have not looked at yet.
#[derive(Debug, Default)]
struct UnderWay {
    /// The attempt, the value, and what the write replaces.
    plain: Vec<(u64, Option<u64>, Found)>,
    locks: Vec<u64>,
}

impl Keys {
    pub(super) fn declare(cluster: &mut Cluster) -> Self {
        let mut plain = Vec::new();
        for partition in cluster.options.partitions.partitions() {
            let [key, lock] = [BUCKET, ":locks"].map(|bucket| {
                let bucket = Bucket::parse(bucket).expect("a good name");
                let mut names = (0..).map(|number| object(bucket.clone(), format!("k{number}")));
                names
                    .find(|name| cluster.partition_of(name) == partition)
                    .expect("every partition has keys")
            });
            plain.push((key, KeyHistory::default()));
            cluster.declare_lock(lock, partition);
        }
        Self { plain, writes: 0 }
    }
}

impl Life<'_> {
    pub(super) fn all_keys(&self) -> Vec<usize> {
        (0..self.keys.plain.len()).collect()
    }

    /// The names of the plain keys and the locks.
    pub(super) fn names(&self) -> Vec<ObjectName> {
        let plain = self.keys.plain.iter().map(|(name, _)| name.clone());
        plain.chain(self.cluster.linearizable.names()).collect()
    }

    /// The first key is always busy. Any other one is written once in a while.
    fn draw_busy_keys(&mut self) -> Vec<usize> {
        let mut keys = self.all_keys();
        keys.retain(|key| *key == 0 || self.random.chance(100));
        keys
    }

    pub(super) fn use_busy_keys(&mut self) -> Result<(), Failure> {
        let keys = self.draw_busy_keys();
        self.use_keys(&keys, None).map(drop)
    }

    /// Reads and writes these plain keys, and takes or releases their locks. Requests go to the given
    /// node or to any member, and may fail. Returns how many plain writes were acknowledged.
    pub(super) fn use_keys(
        &mut self,
        keys: &[usize],
        at: Option<HostIndex>,
    ) -> Result<usize, Failure> {
        let under_way = self.begin_writes(keys, at)?;
        self.end_writes(under_way)
    }

    /// Cuts a node's power while writes are under way.
    pub(super) fn crash_under_load(&mut self, host: HostIndex) -> Result<(), Failure> {
        let keys = self.draw_busy_keys();
        let under_way = self.begin_writes(&keys, None)?;
        self.pass_up_to(Duration::from_millis(20));
        self.tell(format!("{host} loses power"));
        self.cluster.crash(host, Crash::Power);
        self.end_writes(under_way).map(drop)
    }

    fn begin_writes(&mut self, keys: &[usize], at: Option<HostIndex>) -> Result<UnderWay, Failure> {
        let mut under_way = UnderWay::default();
        for found in self.get(keys, at, None)?.into_iter().flatten() {
            self.keys.writes += 1;
            let number = self.keys.writes;
            let value = self.random.chance(750).then_some(number);
            let content = value.map_or(Content::Tombstone, |value| text(value.to_string()));
            let name = self.keys.plain[found.key].0.clone();
            let mutation = Mutation {
                contexts: vec![found.context.clone()],
                options: Options { strict: true, ..Options::default() },
                ..Mutation::new(name, content, RequestId(number.into()))
            };
            let host = at.unwrap_or_else(|| self.any_member());
            let attempt = self.cluster.send_request(host, Request::Mutate(mutation));
            under_way.plain.push((attempt, value, found));
        }
        for lock in keys {
            let how = if self.random.chance(600) { LockUse::Take } else { LockUse::Release };
            let host = at.unwrap_or_else(|| self.any_member());
            under_way.locks.push(self.cluster.use_lock(host, *lock, how, None));
        }
        Ok(under_way)
    }

    fn end_writes(&mut self, UnderWay { plain, locks }: UnderWay) -> Result<usize, Failure> {
        let attempts = plain.iter().map(|(attempt, ..)| *attempt).chain(locks);
        let replies = self.await_replies(attempts.collect());
        let mut acknowledged = 0;
        for ((_, value, found), reply) in plain.into_iter().zip(replies) {
            let (name, history) = &mut self.keys.plain[found.key];
            let outcome = match reply {
                Some(Reply::Stored { .. }) => Outcome::Acknowledged,
                None | Some(Reply::Failed(Refusal::OutcomeUnknown { .. })) => Outcome::Unknown,
                Some(Reply::Failed(refusal)) if !matches!(refusal, Refusal::Invalid { .. }) => {
                    Outcome::Failed
                }
                Some(odd) => {
                    let detail = format!("a write of {name} gets {odd:?}");
                    return Err(Failure::new(healed_cluster_serves::NAME, detail));
                }
            };
            self.cluster.trace.line(self.cluster.now, || {
                format!("{value:?} over {:?} in {name} ends: {outcome:?}", found.values)
            });
            acknowledged += usize::from(outcome == Outcome::Acknowledged);
            history.write(value, found.values, outcome);
        }
        Ok(acknowledged)
    }

    fn await_replies(&mut self, attempts: Vec<u64>) -> Vec<Option<Reply>> {
        let replies = self.cluster.await_replies(attempts);
        let counts = &mut self.cluster.operations;
        for reply in &replies {
            match reply {
                None | Some(Reply::Failed(Refusal::OutcomeUnknown { .. })) => counts.unknown += 1,
                Some(Reply::Failed(_)) => counts.failed += 1,
                Some(_) => counts.ok += 1,
            }
        }
        replies
    }

    /// Gets plain keys, and judges the answers. For a get that has failed, returns the text of a finding.
    fn get(
        &mut self,
        keys: &[usize],
        at: Option<HostIndex>,
        timeout_ms: Option<u32>,
    ) -> Result<Vec<Result<Found, String>>, Failure> {
        let hosts: Vec<_> = keys.iter().map(|_| at.unwrap_or_else(|| self.any_member())).collect();
        let attempts = keys.iter().zip(&hosts).map(|(key, host)| {
            let options = Options { strict: true, timeout_ms, ..Options::default() };
            let name = self.keys.plain[*key].0.clone();
            self.cluster.send_request(*host, Request::Get { name, options })
        });
        let attempts = attempts.collect();
        let mut results = Vec::new();
        for ((key, host), reply) in keys.iter().zip(hosts).zip(self.await_replies(attempts)) {
            let (name, history) = &self.keys.plain[*key];
            let asked = format!("{host} answers a get of {name} in partition {key}");
            let Some(Reply::Object(object)) = reply else {
                results.push(Err(format!("{asked} with {reply:?}")));
                continue;
            };
            // No write has the number 0, so the checker reports a value that is no number.
            let number = |bytes: &[u8]| String::from_utf8_lossy(bytes).parse().unwrap_or(0);
            let values: Vec<u64> = object.siblings.iter().map(|it| number(&it.value)).collect();
            let verdict = history.check_read(&values);
            verdict
                .map_err(|why| Failure::new(READS, format!("{asked} with {values:?}: {why}")))?;
            self.cluster.checked.add(READS, 1);
            results.push(Ok(Found { key: *key, values, context: object.context }));
        }
        Ok(results)
    }

    /// Demands an answer for every plain key and every lock.
    pub(super) fn read_every_key(&mut self) -> Result<(), Failure> {
        let (keys, timeout) = (self.all_keys(), Some(TIMEOUT_AT_REST_MS));
        let mut refusal = self.get(&keys, None, timeout)?.into_iter().find_map(Result::err);
        let host = self.any_member();
        let read = |lock: &usize| self.cluster.use_lock(host, *lock, LockUse::Read, timeout);
        let attempts = keys.iter().map(read).collect();
        for (lock, reply) in self.await_replies(attempts).into_iter().enumerate() {
            if !matches!(reply.as_ref().map(Reply::plain), Some(Reply::Object(_))) {
                refusal
                    .get_or_insert(format!("{host} answers a get of lock {lock} with {reply:?}"));
            }
        }
        self.cluster.checked.add(healed_cluster_serves::NAME, 2 * keys.len() as u64);
        refusal.map_or(Ok(()), |detail| Err(Failure::new(healed_cluster_serves::NAME, detail)))
    }

    /// Tells the checks that the only copy of these keys and their locks is gone for good.
    pub(super) fn give_keys_up(&mut self, keys: &[usize]) -> Result<(), Failure> {
        self.cluster.judge_locks()?;
        for key in keys {
            self.keys.plain[*key].1.lose_only_copy();
            self.cluster.forget_lock(*key);
        }
        Ok(())
    }
}

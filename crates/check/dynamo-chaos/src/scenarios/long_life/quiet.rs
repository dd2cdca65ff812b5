//! The keys that are written once, and checked after every later episode.
//!
//! Each episode adds a few, so that every image and every removed node misses some writes and some
//! deletes in partitions that no busy key keeps awake.

use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_checker::random::Stream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout_at;

use super::PATIENCE;
use super::keys::Keys;
use super::plain::PlainClient;
use crate::calls::{Kind, Operation, Precondition};
use crate::clock;
use crate::run::Run;
use crate::scenarios::linearizable::clients::ask_until_answered;

/// Longer than any run.
const LEASE: Duration = Duration::from_secs(86_400);
/// More requests at once would be no light load.
const VISITS_AT_ONCE_MAX: usize = 8;

pub(super) struct QuietKeys {
    /// The clients of the plain keys that are in use. As many locks are held.
    clients: Vec<PlainClient>,
    /// The plain keys from this one on were put by the last visit.
    recent: usize,
    random: Stream,
}

impl QuietKeys {
    pub(super) fn new(seed: u64) -> Self {
        Self { clients: Vec::new(), recent: 0, random: Stream::new(seed, "quiet keys") }
    }

    /// Reads every key in use, lets a rival try each lock, and then writes `more` keys of each kind.
    /// Deletes every other plain key that the last visit has put.
    pub(super) async fn visit(&mut self, run: &Run, keys: &Keys, more: usize) -> Result<()> {
        let (used, seed) = (self.clients.len(), self.random.bits());
        let recent = std::mem::replace(&mut self.recent, used);
        let client = |key: usize| PlainClient::new(run, &keys.quiet_plain[key]);
        self.clients.extend((used..used + more).map(client));
        let (members, deadline) = (run.cluster.members(), clock::now() + PATIENCE);
        let visit = async |(key, client): (usize, &mut PlainClient)| {
            let mut random = Stream::new(seed, &format!("lock {key}"));
            let (member, lock) = (*random.pick(&members), &keys.held_locks[key]);
            let acquire = || match (lock.kind, random.bits().cast_signed()) {
                (Kind::Object, holder) => Operation::PutIf(holder, Precondition::Absent),
                (_, holder) => Operation::Claim(holder, Some(LEASE)),
            };
            let both = async {
                ask_until_answered(run, member, lock, acquire).await?;
                ask_until_answered(run, member, lock, || Operation::Get).await?;
                client.read().await;
                if key >= used {
                    client.put().await;
                } else if key >= recent && key % 2 == 0 {
                    client.write(Operation::Delete).await;
                }
                Ok(())
            };
            let names = [lock, &keys.quiet_plain[key]].map(|key| &key.name);
            timeout_at(deadline, both).await.with_context(|| format!("no node serves {names:?}"))?
        };
        let visits = stream::iter(self.clients.iter_mut().enumerate()).map(visit);
        visits.buffer_unordered(VISITS_AT_ONCE_MAX).try_collect().await
    }
}

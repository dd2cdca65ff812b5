//! Reads the membership, transfers, bucket settings and revocations from a majority of the members.
//!
//! Each node answers these requests from its own state, which is stale during a network partition.
//! A settings change is acknowledged once a majority has stored it, so a value on which a majority
//! agrees is at least that new. Taking the highest version would be wrong, because nodes report
//! removed settings as version 0. `voters` extends this rule to joining nodes.

mod voters;

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use dynamo_client::{
    Bucket, BucketDetails, Client, ClusterView, DescribeError, Index, Invalid, NodeId, Replication,
    TransfersView,
};
use tokio::task::JoinSet;

use crate::retries::{RequestError, Retries, SHORT_PATIENCE, repeat};
use crate::saved_revocation::SavedRevocation;
use crate::{clock, reporter};
use voters::{Replies, View, Voters};

/// A revocation is acknowledged without a majority, so slower members get this long to report theirs.
const REVOCATIONS_GRACE: Duration = Duration::from_secs(1);

/// Slower members get this long to report their transfers, so that they can outvote a stale one.
const TRANSFERS_GRACE: Duration = Duration::from_millis(500);

/// Reads cluster metadata on which a majority of the members agrees.
#[derive(Debug)]
pub struct Metadata {
    /// The cluster as a majority saw it when the command began.
    pub cluster: ClusterView,
    voters: Mutex<Voters>,
    poller: Poller,
}

/// The revoked certificates, by how many members know them.
#[derive(Debug)]
pub struct Revocations {
    /// Those that any member has reported.
    pub known: Vec<SavedRevocation>,
    /// Those that a majority has reported.
    pub in_force: Vec<SavedRevocation>,
}

impl Metadata {
    /// If the operator has lowered `quorum` to 1 or below a majority of N, the members that reply
    /// are enough, with a warning, once a few seconds have passed without a majority.
    pub async fn discover(
        client: &Client,
        quorum: Option<u8>,
        patience: Duration,
    ) -> anyhow::Result<Self> {
        let accepts_minority = match quorum {
            None => false,
            Some(quorum) => {
                let n = repeat(patience, || client.cluster()).await?.replication;
                quorum == 1 || quorum < n.majority()
            }
        };
        let poller =
            Poller { client: client.clone(), patience, accepts_minority, warning: Once::new() };
        let mut agreed = None;
        let is_agreed = |views: &Replies<View>| {
            agreed = View::agreed(views, client.connected_nodes().len());
            agreed.is_some()
        };
        let views = poller.poll(None, Duration::ZERO, View::read, is_agreed).await;
        let views = views.context("cannot read the cluster's membership")?;
        let view = agreed.or_else(|| views.into_values().next());
        let View { voters, cluster, .. } = view.expect("a poll returns at least one reply");
        Ok(Self { cluster, voters: Mutex::new(voters), poller })
    }

    /// Fails unless N is still that of [`Self::cluster`], from which the command derived its r and w.
    pub async fn ensure_same_replication(&self) -> anyhow::Result<()> {
        let before = self.cluster.replication;
        let ask = |client: Client, node| async move {
            client.cluster_at(node).await.map(|view| view.replication)
        };
        let now = self
            .agreed(ask, |n: &Replication| *n == before)
            .await
            .context("cannot read the cluster's N")?;
        ensure!(
            now == before,
            "N has changed from {} to {} meanwhile, and with it the meaning of r and w; run the \
             command again after `dynamo cluster wait`",
            before.get(),
            now.get()
        );
        Ok(())
    }

    /// Whether a majority of the members knows of no unfinished membership change.
    pub async fn are_transfers_done(&self) -> anyhow::Result<bool> {
        let ask = |client: Client, node| async move {
            client.transfers_at(node).await.map(|view| is_settled(&view))
        };
        let is_enough = |replies: &Replies<bool>| self.is_quorum(replies);
        let replies = self.poll_voters(TRANSFERS_GRACE, ask, is_enough).await?;
        Ok(self.voters().is_quorum(&replies, |is_done| *is_done))
    }

    /// A bucket's settings, with r and w for the N of [`Self::cluster`].
    pub async fn settings(&self, bucket: &Bucket) -> anyhow::Result<BucketDetails> {
        let n = Some(self.cluster.replication);
        let ask = |client: Client, node| {
            let bucket = bucket.clone();
            async move { client.bucket_details_at(node, &bucket, n).await }
        };
        let details = self.agreed(ask, |details: &BucketDetails| details.version).await;
        details.with_context(|| format!("cannot read the settings of {bucket}"))
    }

    /// The secondary indexes of all buckets.
    pub async fn indexes(&self) -> anyhow::Result<Vec<Index>> {
        let ask = |client: Client, node| async move {
            match client.indexes_at(node, None).await {
                // A node of an earlier format is a member, so no index can exist.
                Err(DescribeError::Invalid { reason: Invalid::Unsupported, .. }) => Ok(Vec::new()),
                known => known,
            }
        };
        self.agreed(ask, Vec::len).await.context("cannot read the definitions of the indexes")
    }

    /// The buckets that have their own settings.
    pub async fn configured_buckets(&self) -> anyhow::Result<Vec<Bucket>> {
        let ask = |client: Client, node| async move {
            let all = client.all_bucket_details_at(node, None).await?;
            Ok(BTreeSet::from_iter(all.into_iter().map(|details| details.bucket)))
        };
        let is_agreed = |lists: &Replies<BTreeSet<Bucket>>, bucket: &Bucket, is_listed: bool| {
            self.voters().is_quorum(lists, |list| list.contains(bucket) == is_listed)
        };
        let is_decided = |lists: &Replies<BTreeSet<Bucket>>| {
            self.is_quorum(lists)
                && union(lists)
                    .iter()
                    .all(|bucket| is_agreed(lists, bucket, true) || is_agreed(lists, bucket, false))
        };
        let lists = self.poll_voters(Duration::ZERO, ask, is_decided).await;
        let lists = lists.context("cannot list the buckets with settings")?;
        let mut buckets = union(&lists);
        buckets.retain(|bucket| !is_agreed(&lists, bucket, false));
        Ok(buckets)
    }

    /// Collects the revocations of a majority, and of any other members that reply soon afterwards.
    pub async fn revocations(&self) -> anyhow::Result<Revocations> {
        let ask = |client: Client, node| async move {
            match client.revocations_at(node).await {
                // A node of an earlier format is a member, so nothing can have been revoked.
                Err(DescribeError::Invalid { reason: Invalid::Unsupported, .. }) => {
                    Ok(BTreeSet::new())
                }
                known => Ok(BTreeSet::from_iter(known?.into_iter().map(SavedRevocation::from))),
            }
        };
        let is_enough = |lists: &Replies<BTreeSet<SavedRevocation>>| self.is_quorum(lists);
        let lists = self.poll_voters(REVOCATIONS_GRACE, ask, is_enough).await;
        let lists = lists.context("cannot read the revocations")?;
        let known = union(&lists);
        let mut in_force = known.clone();
        in_force.retain(|revocation| {
            lists.values().all(|list| list.contains(revocation))
                || self.voters().is_quorum(&lists, |list| list.contains(revocation))
        });
        Ok(Revocations { known, in_force })
    }

    /// The reply of a quorum. If a minority is accepted instead, the reply with the highest `rank`.
    async fn agreed<T, F, R: Ord>(
        &self,
        ask: impl Fn(Client, NodeId) -> F,
        rank: impl Fn(&T) -> R,
    ) -> anyhow::Result<T>
    where
        T: Clone + PartialEq + Send + 'static,
        F: Future<Output = Result<T, DescribeError>> + Send + 'static,
    {
        let is_agreed = |replies: &Replies<T>| self.voters().agreed(replies).is_some();
        let replies = self.poll_voters(Duration::ZERO, ask, is_agreed).await?;
        let agreed = self.voters().agreed(&replies).cloned();
        let best = agreed.or_else(|| replies.into_values().max_by_key(rank));
        Ok(best.expect("a poll returns at least one reply"))
    }

    /// Polls the members. If they give no majority, some may have left since the command began, so
    /// this polls again if a majority now reports other members.
    async fn poll_voters<T, F>(
        &self,
        grace: Duration,
        ask: impl Fn(Client, NodeId) -> F,
        is_enough: impl Fn(&Replies<T>) -> bool,
    ) -> anyhow::Result<Replies<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, DescribeError>> + Send + 'static,
    {
        loop {
            let voters = self.voters().clone();
            let error = match self.poller.poll(Some(&voters), grace, &ask, &is_enough).await {
                Ok(replies) => return Ok(replies),
                Err(error) => error,
            };
            match Self::discover(&self.poller.client, None, Duration::ZERO).await {
                Ok(now) if *now.voters() != voters => self.voters().clone_from(&now.voters()),
                Ok(_) | Err(_) => return Err(error),
            }
        }
    }

    fn voters(&self) -> MutexGuard<'_, Voters> {
        self.voters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_quorum<T>(&self, replies: &Replies<T>) -> bool {
        self.voters().is_quorum(replies, |_| true)
    }
}

#[derive(Debug)]
struct Poller {
    client: Client,
    patience: Duration,
    accepts_minority: bool,
    warning: Once,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "no majority of the members gave the same answer ({replies} replied); check `dynamo cluster \
     health` for members and joining nodes that are down, or accept possibly stale data with `backup -r 1` (not incremental), `restore -w 1`, \
     `export -r 1`, `delete-prefix -r 2`, `import --blind` or `verify --reachable`"
)]
struct NoMajority {
    replies: usize,
    source: Option<DescribeError>,
}

impl RequestError for NoMajority {
    fn is_refusal(&self) -> bool {
        false
    }
}

impl Poller {
    /// Asks the connected `nodes`, or all connected nodes, until the replies of one round are enough.
    /// It then waits up to `grace` for the other nodes. Returns at least one reply.
    async fn poll<T, F>(
        &self,
        nodes: Option<&Voters>,
        grace: Duration,
        ask: impl Fn(Client, NodeId) -> F,
        mut is_enough: impl FnMut(&Replies<T>) -> bool,
    ) -> anyhow::Result<Replies<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, DescribeError>> + Send + 'static,
    {
        let mut retries = Retries::new(self.patience);
        // Early in a command, the client may still be connecting to the other members.
        let mut before_minority = Retries::new(self.patience.min(SHORT_PATIENCE));
        loop {
            let connected = self.client.connected_nodes().into_iter();
            let asked = connected.filter(|node| nodes.is_none_or(|nodes| nodes.contains(*node)));
            let mut pending = JoinSet::new();
            for node in asked {
                let reply = ask(self.client.clone(), node);
                pending.spawn(async move { reply.await.map(|reply| (node, reply)) });
            }
            let (mut replies, mut source, mut deadline) = (Replies::new(), None, None);
            while let Some(reply) = match deadline {
                None => pending.join_next().await,
                Some(_) if grace.is_zero() => None,
                Some(at) => tokio::time::timeout_at(at, pending.join_next()).await.ok().flatten(),
            } {
                match reply? {
                    Ok((node, reply)) => drop(replies.insert(node, reply)),
                    Err(error) => source = Some(error),
                }
                if deadline.is_none() && is_enough(&replies) {
                    deadline = Some((clock::now() + grace).into());
                }
            }
            if deadline.is_some() {
                return Ok(replies);
            }
            let needs_majority = !self.accepts_minority || replies.is_empty();
            if let Some(refusal) = source.take_if(|error| needs_majority && error.is_refusal()) {
                return Err(refusal.into());
            }
            let error = NoMajority { replies: replies.len(), source };
            if needs_majority {
                retries.after(error).await?;
            } else if self.warning.is_completed() || before_minority.after(error).await.is_err() {
                self.warning.call_once(|| {
                    reporter::note(
                        "warning: no majority of the members gave the same answer, so bucket \
                         settings and revocations may be stale",
                    );
                });
                return Ok(replies);
            }
        }
    }
}

/// Whether, in one node's view, all partitions are in place and no member is leaving.
#[must_use]
pub fn is_settled(view: &TransfersView) -> bool {
    view.transfers.is_empty() && view.settled >= view.partitions && view.leaving.is_empty()
}

/// The items that any node has listed, in order.
fn union<T: Ord + Clone>(lists: &Replies<BTreeSet<T>>) -> Vec<T> {
    lists.values().flatten().collect::<BTreeSet<_>>().into_iter().cloned().collect()
}

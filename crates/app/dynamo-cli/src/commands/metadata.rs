//! Reads the membership, bucket settings and revocations from a majority of the members.
//!
//! Each node answers these requests from its own state, which is stale during a network partition.
//! A settings change is acknowledged once a majority has stored it, so a value on which a majority
//! agrees is at least that new. Taking the highest version would be wrong, because nodes report
//! removed settings as version 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use dynamo_client::{
    Bucket, BucketDetails, Client, ClusterView, DescribeError, Invalid, MemberView, NodeId,
};
use tokio::task::JoinSet;

use crate::backup::manifest::SavedRevocation;
use crate::retries::{RequestError, Retries, repeat};
use crate::{clock, output};

/// A revocation is acknowledged without a majority, so slower members get this long to report theirs.
const REVOCATIONS_GRACE: Duration = Duration::from_secs(1);

pub(super) struct Metadata {
    /// The cluster as a majority saw it when the command began.
    pub(super) cluster: ClusterView,
    voters: Mutex<BTreeSet<NodeId>>,
    poller: Poller,
}

pub(super) struct Revocations {
    /// Those that any member has reported.
    pub(super) known: Vec<SavedRevocation>,
    /// Those that a majority has reported.
    pub(super) in_force: Vec<SavedRevocation>,
}

impl Metadata {
    /// If the operator has lowered `quorum` to 1 or below a majority of N, the members that reply
    /// are enough, with a warning.
    pub(super) async fn discover(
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
        let ask = |client: Client, node| async move {
            client.cluster_at(node).await.map(|view| (voters_of(&view), view))
        };
        let connected = client.connected_nodes().len();
        let is_agreed = |views: &[View]| agreed_view(views, connected).is_some();
        let views = poller.poll(None, Duration::ZERO, ask, is_agreed).await;
        let views = views.context("cannot read the cluster's membership")?;
        let (voters, cluster) = agreed_view(&views, connected).unwrap_or(&views[0]).clone();
        Ok(Self { cluster, voters: Mutex::new(voters), poller })
    }

    /// A bucket's settings, with r and w for the N of [`Self::cluster`].
    pub(super) async fn settings(&self, bucket: &Bucket) -> anyhow::Result<BucketDetails> {
        let n = Some(self.cluster.replication);
        let ask = |client: Client, node| {
            let bucket = bucket.clone();
            async move { client.bucket_details_at(node, &bucket, n).await }
        };
        let agreed = |all: &[BucketDetails]| {
            let votes = |one| all.iter().filter(|other| *other == one).count();
            all.iter().find(|one| votes(*one) >= self.majority()).cloned()
        };
        let all = self.poll_voters(Duration::ZERO, ask, |all| agreed(all).is_some());
        let all = all.await.with_context(|| format!("cannot read the settings of {bucket}"))?;
        let best = agreed(&all).or_else(|| all.into_iter().max_by_key(|details| details.version));
        Ok(best.expect("a poll returns at least one reply"))
    }

    /// The buckets that have their own settings.
    pub(super) async fn configured_buckets(&self) -> anyhow::Result<Vec<Bucket>> {
        let ask = |client: Client, node| async move {
            let all = client.all_bucket_details_at(node, None).await?;
            Ok(Vec::from_iter(all.into_iter().map(|details| details.bucket)))
        };
        let is_decided = |lists: &[Vec<Bucket>]| {
            lists.len() >= self.majority()
                && tally(lists)
                    .into_values()
                    .all(|votes| votes.max(lists.len() - votes) >= self.majority())
        };
        let lists = self.poll_voters(Duration::ZERO, ask, is_decided).await;
        let lists = lists.context("cannot list the buckets with settings")?;
        let mut buckets = tally(&lists);
        buckets.retain(|_, votes| lists.len() - *votes < self.majority());
        Ok(buckets.into_keys().cloned().collect())
    }

    pub(super) async fn revocations(&self) -> anyhow::Result<Revocations> {
        let ask = |client: Client, node| async move {
            match client.revocations_at(node).await {
                // A node of an earlier format is a member, so nothing can have been revoked.
                Err(DescribeError::Invalid { reason: Invalid::Unsupported, .. }) => Ok(Vec::new()),
                known => Ok(Vec::from_iter(known?.into_iter().map(SavedRevocation::from))),
            }
        };
        let is_enough = |lists: &[_]| lists.len() >= self.majority();
        let lists = self.poll_voters(REVOCATIONS_GRACE, ask, is_enough).await;
        let lists = lists.context("cannot read the revocations")?;
        let reported_by = |count| {
            let reported = tally(&lists).into_iter().filter(|(_, votes)| *votes >= count);
            reported.map(|(revocation, _)| revocation.clone()).collect()
        };
        Ok(Revocations {
            known: reported_by(1),
            in_force: reported_by(self.majority().min(lists.len())),
        })
    }

    /// Polls the members. If they give no majority, some may have left since the command began, so
    /// this polls again if a majority now reports other members.
    async fn poll_voters<T, F>(
        &self,
        grace: Duration,
        ask: impl Fn(Client, NodeId) -> F,
        is_enough: impl Fn(&[T]) -> bool,
    ) -> anyhow::Result<Vec<T>>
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

    fn voters(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.voters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn majority(&self) -> usize {
        self.voters().len() / 2 + 1
    }
}

/// A node's view of the cluster, with the members that count towards a majority in that view.
type View = (BTreeSet<NodeId>, ClusterView);

struct Poller {
    client: Client,
    patience: Duration,
    accepts_minority: bool,
    warning: Once,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "no majority of the members gave the same answer ({replies} replied); check `dynamo cluster \
     health`, or accept possibly stale data with `backup -r 1` (not incremental), `restore -w 1`, \
     `export -r 1` or `verify --reachable`"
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
        nodes: Option<&BTreeSet<NodeId>>,
        grace: Duration,
        ask: impl Fn(Client, NodeId) -> F,
        is_enough: impl Fn(&[T]) -> bool,
    ) -> anyhow::Result<Vec<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, DescribeError>> + Send + 'static,
    {
        let mut retries = Retries::new(self.patience);
        loop {
            let connected = self.client.connected_nodes().into_iter();
            let asked = connected.filter(|node| nodes.is_none_or(|nodes| nodes.contains(node)));
            let mut pending: JoinSet<_> =
                asked.map(|node| ask(self.client.clone(), node)).collect();
            let (mut replies, mut source, mut deadline) = (Vec::new(), None, None);
            while let Some(reply) = match deadline {
                None => pending.join_next().await,
                Some(_) if grace.is_zero() => None,
                Some(at) => tokio::time::timeout_at(at, pending.join_next()).await.ok().flatten(),
            } {
                match reply? {
                    Ok(reply) => replies.push(reply),
                    Err(error) => source = Some(error),
                }
                if deadline.is_none() && is_enough(&replies) {
                    deadline = Some((clock::now() + grace).into());
                }
            }
            if deadline.is_some() {
                return Ok(replies);
            }
            if self.accepts_minority && !replies.is_empty() {
                self.warning.call_once(|| {
                    output::note(
                        "warning: no majority of the members gave the same answer, so bucket \
                     settings and revocations may be stale",
                    )
                });
                return Ok(replies);
            }
            if let Some(refusal) = source.take_if(|error| error.is_refusal()) {
                return Err(refusal.into());
            }
            retries.after(NoMajority { replies: replies.len(), source }).await?;
        }
    }
}

/// A joining node without data does not count, because it may have vanished without being admitted.
fn voters_of(view: &ClusterView) -> BTreeSet<NodeId> {
    let counts = |member: &&MemberView| match member.state.as_str() {
        "removed" => false,
        "joining" => member.replicas_held > 0,
        _ => true,
    };
    view.members.iter().filter(counts).map(|member| member.node).collect()
}

/// A view whose members and N are confirmed by a majority of those members, and of the `connected`
/// nodes. On a new disk, the first node of a grown cluster would otherwise be its own majority.
fn agreed_view(views: &[View], connected: usize) -> Option<&View> {
    views.iter().find(|(voters, view)| {
        let same = views
            .iter()
            .filter(|(others, other)| (others, other.replication) == (voters, view.replication));
        let voting = same.clone().filter(|(_, other)| voters.contains(&other.answered_by));
        voting.count() > voters.len() / 2 && same.count() > connected / 2
    })
}

/// How many of the lists contain each item.
fn tally<T: Ord>(lists: &[Vec<T>]) -> BTreeMap<&T, usize> {
    let mut votes = BTreeMap::new();
    for item in lists.iter().flatten() {
        *votes.entry(item).or_default() += 1;
    }
    votes
}

#[cfg(test)]
mod tests {
    use dynamo_client::{ClusterId, Replication};

    use super::*;

    fn view(node: u64, members: u8) -> View {
        let view = ClusterView {
            cluster: ClusterId(1),
            answered_by: NodeId(node),
            replication: Replication::new(members).unwrap(),
            partition_count: 8,
            members: Vec::new(),
        };
        ((1..=members.into()).map(NodeId).collect(), view)
    }

    #[test]
    fn a_node_that_has_forgotten_the_other_members_is_outvoted() {
        let views = [view(1, 1), view(2, 3), view(3, 3)];
        assert_eq!(agreed_view(&views[..2], 3), None);
        assert_eq!(agreed_view(&views, 3), Some(&views[1]));
    }
}

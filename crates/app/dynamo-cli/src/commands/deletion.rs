//! What `bucket delete` and `delete-prefix` share: their quorums, and the report of unavailable members.

use anyhow::{Context as _, ensure};
use dynamo_client::{Bucket, BucketDetails, Client, Degraded, QuorumScope, Replication};
use dynamo_json::unavailable_members;

use crate::output;

pub(super) const QUORUM_REMEDY: &str =
    "if nodes are down, start them, or use fewer replicas with -r and -w";

pub(super) fn check_w(bucket: &Bucket, w: Option<u8>) -> anyhow::Result<()> {
    ensure!(
        w.is_none() || !bucket.is_linearizable(),
        "nothing was deleted: a linearizable bucket always writes to a majority; leave out -w"
    );
    Ok(())
}

/// An r that overlaps every put that w replicas have stored, and the deletes of this command. A local or
/// degraded put may have a single copy.
pub(super) fn listing_quorum(bucket: &BucketDetails, n: Replication, w: Option<u8>) -> u8 {
    let BucketDetails { settings, policy, .. } = bucket;
    let keeps_w = policy.quorum == QuorumScope::Any && policy.degraded == Degraded::Refuse;
    let copies = if keeps_w { settings.w.min(w.unwrap_or(u8::MAX)) } else { 1 };
    settings.r.max((n.get() + 1).saturating_sub(copies))
}

/// The members that were unavailable when a deletion began. A sloppy put may be on a single replica,
/// so even one of them can hold keys that the listing does not find.
pub(super) struct Unavailable(Vec<String>);

impl Unavailable {
    pub(super) async fn at_start(client: &Client) -> anyhow::Result<Self> {
        let cluster = client.cluster().await;
        let cluster = cluster.context("nothing was deleted: cannot check which members are up")?;
        Ok(Self(unavailable_members(&cluster)))
    }

    /// Adds the members that are unavailable now, warns about all of them, and returns their names.
    /// `deleted` is a count such as `3 keys`.
    pub(super) async fn report(
        self,
        client: &Client,
        deleted: &str,
    ) -> anyhow::Result<Vec<String>> {
        let cluster = client.cluster().await.with_context(|| {
            format!("deleted {deleted}, but cannot check which members are up; repeat the command")
        })?;
        let mut names = [self.0, unavailable_members(&cluster)].concat();
        names.sort();
        names.dedup();
        if !names.is_empty() {
            output::note(&output::harmless(format!(
                "warning: the deletion may be incomplete: keys can return from unavailable members \
                 ({}); once they are back, run `dynamo cluster wait` and repeat the command with -r {}",
                names.join(", "),
                cluster.replication.get(),
            )));
        }
        Ok(names)
    }
}

//! The settings and policies of buckets.

use dynamo_messages::feed::FeedSetting;
use dynamo_messages::{Reply, Request, RequestExtras};
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, NodeId, Replication, RequestId, Retention,
};

use super::{CallOptions, Client};
use crate::error::{DescribeError, SettingsError};
use crate::operation::{BucketDetails, BucketInfo};
use crate::outcome::Failed;

impl Client {
    /// Returns the settings of a bucket, or the defaults if it has none.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn bucket(&self, bucket: &Bucket) -> Result<BucketInfo, DescribeError> {
        self.bucket_details(bucket).await.map(BucketInfo::from)
    }

    /// Like [`bucket`](Self::bucket), with the bucket's policy.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn bucket_details(&self, bucket: &Bucket) -> Result<BucketDetails, DescribeError> {
        self.bucket_details_for(bucket, None).await
    }

    /// Like [`bucket_details`](Self::bucket_details). With `replication`, r and w are those for that N.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn bucket_details_for(
        &self,
        bucket: &Bucket,
        replication: Option<Replication>,
    ) -> Result<BucketDetails, DescribeError> {
        self.bucket_details_of(None, bucket, replication).await
    }

    /// Like [`bucket_details_for`](Self::bucket_details_for), but asks only `node`, whose settings may be stale.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn bucket_details_at(
        &self,
        node: NodeId,
        bucket: &Bucket,
        replication: Option<Replication>,
    ) -> Result<BucketDetails, DescribeError> {
        self.bucket_details_of(Some(node), bucket, replication).await
    }

    async fn bucket_details_of(
        &self,
        only: Option<NodeId>,
        bucket: &Bucket,
        replication: Option<Replication>,
    ) -> Result<BucketDetails, DescribeError> {
        let request = Request::GetBucket { bucket: bucket.clone() }.for_replication(replication);
        let reply = self.describe(request, only).await?;
        details(reply).ok_or(DescribeError::Unexpected)
    }

    /// Returns all plain buckets that have settings of their own.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn buckets(&self) -> Result<Vec<BucketInfo>, DescribeError> {
        let all = self.all_bucket_details().await?.into_iter();
        Ok(all.filter(|details| !details.bucket.is_typed()).map(BucketInfo::from).collect())
    }

    /// Like [`buckets`](Self::buckets), with the buckets' policies, and with typed buckets. It leaves
    /// linearizable buckets out.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn all_bucket_details(&self) -> Result<Vec<BucketDetails>, DescribeError> {
        let mut all = self.all_bucket_details_with_linearizable().await?;
        all.retain(|details| !details.bucket.is_linearizable());
        Ok(all)
    }

    /// Like [`all_bucket_details`](Self::all_bucket_details), and with linearizable buckets, whose
    /// names only [`Bucket::parse`] accepts.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn all_bucket_details_with_linearizable(
        &self,
    ) -> Result<Vec<BucketDetails>, DescribeError> {
        self.all_bucket_details_for(None).await
    }

    /// Like [`all_bucket_details_with_linearizable`](Self::all_bucket_details_with_linearizable). With
    /// `replication`, r and w are those that the buckets would have under that N.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn all_bucket_details_for(
        &self,
        replication: Option<Replication>,
    ) -> Result<Vec<BucketDetails>, DescribeError> {
        self.all_bucket_details_of(None, replication).await
    }

    /// Like [`all_bucket_details_for`](Self::all_bucket_details_for), but asks only `node`, whose settings may be stale.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn all_bucket_details_at(
        &self,
        node: NodeId,
        replication: Option<Replication>,
    ) -> Result<Vec<BucketDetails>, DescribeError> {
        self.all_bucket_details_of(Some(node), replication).await
    }

    async fn all_bucket_details_of(
        &self,
        only: Option<NodeId>,
        replication: Option<Replication>,
    ) -> Result<Vec<BucketDetails>, DescribeError> {
        let reply = self.describe(Request::ListBuckets.for_replication(replication), only).await?;
        let (Reply::Buckets(buckets), extras) = reply.into_parts() else {
            return Err(DescribeError::Unexpected);
        };
        let details = |(index, (bucket, settings, version))| BucketDetails {
            bucket,
            settings,
            policy: extras.policy(index),
            retention: extras.retention(index),
            version,
        };
        Ok(buckets.into_iter().enumerate().map(details).collect())
    }

    /// Changes a bucket's settings, and keeps its policy. Returns once a majority of the members has
    /// stored them.
    ///
    /// # Errors
    /// See [`SettingsError`]. Repeating the call does no harm.
    pub async fn set_bucket(
        &self,
        bucket: &Bucket,
        settings: BucketSettings,
    ) -> Result<BucketInfo, SettingsError> {
        let request = Request::PutBucket { bucket: bucket.clone(), settings };
        self.change_settings(request).await.map(BucketInfo::from)
    }

    /// Like [`set_bucket`](Self::set_bucket), and changes the policy in the same step.
    ///
    /// # Errors
    /// See [`SettingsError`]. Any policy but the default is unsupported until the cluster uses
    /// format 3.
    pub async fn set_bucket_with_policy(
        &self,
        bucket: &Bucket,
        settings: BucketSettings,
        policy: BucketPolicy,
    ) -> Result<BucketDetails, SettingsError> {
        self.set_bucket_for(bucket, settings, policy, None).await
    }

    /// Like [`set_bucket_with_policy`](Self::set_bucket_with_policy). With `replication`, r and w refer to
    /// that N, and keep their meaning if N has changed since the caller looked.
    ///
    /// # Errors
    /// See [`SettingsError`].
    pub async fn set_bucket_for(
        &self,
        bucket: &Bucket,
        settings: BucketSettings,
        policy: BucketPolicy,
        replication: Option<Replication>,
    ) -> Result<BucketDetails, SettingsError> {
        self.set_bucket_with_feed(bucket, settings, policy, None, replication).await
    }

    /// Like [`set_bucket_for`](Self::set_bucket_for). With `feed`, the same step turns the bucket's feed
    /// of changed keys on or off. Without it, the bucket keeps its feed.
    ///
    /// # Errors
    /// See [`SettingsError`]. A feed is unsupported until the cluster uses format 5.
    pub async fn set_bucket_with_feed(
        &self,
        bucket: &Bucket,
        settings: BucketSettings,
        policy: BucketPolicy,
        feed: Option<FeedSetting>,
        replication: Option<Replication>,
    ) -> Result<BucketDetails, SettingsError> {
        let mut extras = RequestExtras::default();
        (extras.policy, extras.feed, extras.replication) = (Some(policy), feed, replication);
        let request = Request::PutBucket { bucket: bucket.clone(), settings };
        self.change_settings(request.with(extras)).await
    }

    /// Gives a bucket a feed of [changed keys](Self::changes) that keeps its entries for `retention`.
    /// `None` turns the feed off, which ends all its cursors. The call reads the other settings and
    /// writes them back, so it may undo a concurrent change of them.
    ///
    /// # Errors
    /// See [`set_bucket_with_feed`](Self::set_bucket_with_feed).
    pub async fn keep_changes(
        &self,
        bucket: &Bucket,
        retention: Option<Retention>,
    ) -> Result<BucketDetails, SettingsError> {
        let Reply::Cluster(cluster) = self.read_before_change(Request::Cluster).await? else {
            return Err(SettingsError::Unreachable);
        };
        let n = Some(cluster.replication);
        let request = Request::GetBucket { bucket: bucket.clone() }.for_replication(n);
        let reply = self.read_before_change(request).await?;
        let current = details(reply).ok_or(SettingsError::Unreachable)?;
        let feed = Some(FeedSetting::new(retention));
        self.set_bucket_with_feed(bucket, current.settings, current.policy, feed, n).await
    }

    /// Sends a read that precedes a change of settings. If it fails, the change is certainly not applied.
    async fn read_before_change(&self, request: Request) -> Result<Reply, SettingsError> {
        match self.call(CallOptions::default(), |_| request.clone()).await {
            Ok((_, reply)) => Ok(reply),
            Err(failed) => Err(SettingsError::of(Failed { certain: true, ..failed }, RequestId(0))),
        }
    }

    /// Removes a bucket's settings, policy, feed and indexes, which frees its place among the buckets with
    /// settings. Its objects stay, under the defaults. Returns once a majority of the members has
    /// stored the removal.
    ///
    /// # Errors
    /// See [`SettingsError`]. Repeating the call does no harm. Settings cannot be removed until the
    /// cluster uses format 3.
    pub async fn remove_bucket_settings(&self, bucket: &Bucket) -> Result<(), SettingsError> {
        self.change_settings(Request::RemoveBucket { bucket: bucket.clone() }).await.map(drop)
    }

    /// Returns what all members have measured of a bucket: the JSON document of
    /// `GET /v1/buckets/{bucket}/measurements`. It lists no node unless the bucket has an SLA.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn measurements(&self, bucket: &Bucket) -> Result<String, DescribeError> {
        match self.describe(Request::Measurements { bucket: bucket.clone() }, None).await? {
            Reply::Measurements(json) => Ok(json),
            _ => Err(DescribeError::Unexpected),
        }
    }

    /// A change of settings cannot tell the node how long to try. Half the timeout lets the node report
    /// its own failure, and leaves time for a second attempt.
    pub(super) fn options_for_settings(&self) -> CallOptions {
        let attempt_timeout = Some(self.inner.attempt_timeout.max(self.inner.timeout / 2));
        CallOptions { attempt_timeout, changes: true, ..CallOptions::default() }
    }

    async fn change_settings(&self, request: Request) -> Result<BucketDetails, SettingsError> {
        let id = RequestId(0);
        let answered = self.call(self.options_for_settings(), |_| request.clone()).await;
        let (_, reply) = answered.map_err(|failed| SettingsError::of(failed, id))?;
        details(reply).ok_or(SettingsError::OutcomeUnknown { reached: 0, needed: 0, request: id })
    }
}

fn details(reply: Reply) -> Option<BucketDetails> {
    let (Reply::Bucket { bucket, settings, version }, extras) = reply.into_parts() else {
        return None;
    };
    Some(BucketDetails {
        bucket,
        settings,
        policy: extras.policy(0),
        retention: extras.retention(0),
        version,
    })
}

//! What buckets hold: the list of all buckets with their sizes, and the deletion of a bucket.

use std::collections::BTreeMap;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use dynamo_messages::{BucketSize, Options, Reply, Request};
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Key, Profile, Replication, RequestId, Retention,
};

use super::options::request_options;
use crate::client::{Attempt, CallOptions, Client, unexpected};
use crate::error::{DeleteBucketError, DescribeError, PutError};
use crate::operation::BucketInfo;

/// How long a node may take for a page. It has up to a thousand buckets to count or keys to delete,
/// so the timeouts of single requests are too short.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long all attempts at a page may take.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

fn page_call() -> CallOptions {
    let (timeout, attempt_timeout) = (Some(PAGE_TIMEOUT), Some(ATTEMPT_TIMEOUT));
    CallOptions { timeout, attempt_timeout, ..CallOptions::default() }
}

/// A bucket with its settings and its size.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketUsage {
    /// The bucket's name and settings.
    pub info: BucketInfo,
    /// The bucket's policy.
    pub policy: BucketPolicy,
    /// How long the feed of changed keys keeps its entries; `None` if the bucket has no feed.
    pub retention: Option<Retention>,
    /// Keys that have a value.
    pub keys: u64,
    /// Bytes of these keys and their values, without replication or compression.
    pub bytes: u64,
    /// Whether every key was counted. If not, the figures come from a sample, and the bucket may
    /// hold values although `keys` is 0.
    pub is_exact: bool,
}

impl BucketUsage {
    fn empty(info: BucketInfo, policy: BucketPolicy, retention: Option<Retention>) -> Self {
        Self { info, policy, retention, keys: 0, bytes: 0, is_exact: true }
    }
}

/// A request for all buckets that hold values or have settings. Await it to get them, by name.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct AllBuckets {
    client: Client,
    options: Options,
    call: CallOptions,
    has_linearizable: bool,
}

impl AllBuckets {
    pub(crate) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            options: Options::default(),
            call: page_call(),
            has_linearizable: false,
        }
    }

    /// Also returns linearizable buckets, whose names only [`Bucket::parse`] accepts.
    pub fn with_linearizable(mut self) -> Self {
        self.has_linearizable = true;
        self
    }

    request_options! {
        /// Sets how many replicas of each partition must answer, instead of a majority. All reachable
        /// replicas are asked in any case.
        r,
        /// Sets how long all attempts at a page of 1,000 buckets may take, instead of 30 seconds.
        timeout,
    }

    async fn send(self) -> Result<Vec<BucketUsage>, DescribeError> {
        let n: Replication = self.client.cluster().await?.replication;
        let settings = BucketSettings::of_profile(Profile::default(), n);
        let mut all = BTreeMap::new();
        for details in self.client.all_bucket_details_with_linearizable().await? {
            let (bucket, policy, retention) =
                (details.bucket.clone(), details.policy, details.retention);
            all.insert(bucket, BucketUsage::empty(details.into(), policy, retention));
        }
        let mut after = None;
        loop {
            let request = |attempt: Attempt| {
                let options = Options { timeout_ms: Some(attempt.timeout_ms), ..self.options };
                Request::BucketSizes { after: after.clone(), options }
            };
            let (_, reply) = self.client.call(self.call.clone(), request).await?;
            let Reply::BucketSizes { sizes, next } = reply else {
                return Err(DescribeError::Unexpected);
            };
            for BucketSize { bucket, keys, bytes, is_exact } in sizes {
                let info = BucketInfo { bucket: bucket.clone(), settings, version: 0 };
                let empty = BucketUsage::empty(info, BucketPolicy::default_for(&bucket), None);
                let usage = all.entry(bucket).or_insert(empty);
                (usage.keys, usage.bytes, usage.is_exact) = (keys, bytes, is_exact);
            }
            if next.is_none() {
                all.retain(|bucket, _| self.has_linearizable || !bucket.is_linearizable());
                return Ok(all.into_values().collect());
            }
            after = next;
        }
    }
}

impl IntoFuture for AllBuckets {
    type Output = Result<Vec<BucketUsage>, DescribeError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// The deletion of a bucket: of its objects, page by page, and then of its settings. Await it to do
/// all of that and get the number of deleted keys, or call [`next_batch`](Self::next_batch) to follow
/// the progress.
///
/// Objects that are put meanwhile may survive. A deletion can be repeated.
#[derive(Debug, Clone)]
#[must_use = "nothing is deleted until it is awaited"]
pub struct DeleteBucket {
    client: Client,
    bucket: Bucket,
    options: Options,
    stage: Stage,
}

#[derive(Debug, Clone)]
enum Stage {
    KeysAfter(Option<Key>),
    Settings,
    Done,
}

impl DeleteBucket {
    pub(crate) fn new(client: &Client, bucket: Bucket) -> Self {
        Self {
            client: client.clone(),
            bucket,
            options: Options::default(),
            stage: Stage::KeysAfter(None),
        }
    }

    request_options! {
        /// Sets how many replicas of each partition must list their keys. The default is N - w + 1,
        /// with the lower of the bucket's w and this deletion's, or all if the bucket is local or
        /// degraded. A key survives if only the other replicas have it, as after a put that a fallback
        /// acknowledged.
        r,
        w,
    }

    /// Deletes up to 1,000 keys and returns how many, which may be 0. After the last keys, removes
    /// the settings and returns `None`. After an error, the next call repeats the step.
    ///
    /// # Errors
    /// See [`DeleteBucketError`].
    pub async fn next_batch(&mut self) -> Result<Option<u32>, DeleteBucketError> {
        let after = match &self.stage {
            Stage::KeysAfter(after) => after,
            Stage::Settings => {
                let removed = self.client.remove_bucket_settings(&self.bucket).await;
                removed.map_err(DeleteBucketError::Settings)?;
                self.stage = Stage::Done;
                return Ok(None);
            }
            Stage::Done => return Ok(None),
        };
        let request = |attempt: Attempt| Request::DeleteKeys {
            bucket: self.bucket.clone(),
            after: after.clone(),
            options: Options { timeout_ms: Some(attempt.timeout_ms), ..self.options },
        };
        let error = |failed| DeleteBucketError::Keys(PutError::of(failed, RequestId(0)));
        let once = self.bucket.is_linearizable();
        let call = CallOptions { changes: true, once, ..page_call() };
        let (_, reply) = self.client.call(call, request).await.map_err(error)?;
        let Reply::KeysDeleted { deleted, next } = reply else { return Err(error(unexpected())) };
        self.stage = next.map_or(Stage::Settings, |next| Stage::KeysAfter(Some(next)));
        Ok(Some(deleted))
    }
}

impl IntoFuture for DeleteBucket {
    type Output = Result<u64, DeleteBucketError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            let mut deleted = 0;
            while let Some(batch) = self.next_batch().await? {
                deleted += u64::from(batch);
            }
            Ok(deleted)
        })
    }
}

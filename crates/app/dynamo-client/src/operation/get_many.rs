//! Reading many objects concurrently.

use std::future::{Future, IntoFuture};
use std::pin::Pin;

use dynamo_messages::{Options, RequestExtras};
use dynamo_types::{Bucket, Key, ObjectName};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::batch::{CONCURRENT_REQUESTS_MAX, run_all};
use super::options::request_options;
use super::{Answer, Get, Object};
use crate::client::{CallOptions, Client};
use crate::error::GetError;

/// A read of many keys under construction: see [`Client::get_many`]. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is read until it is awaited"]
pub struct GetMany {
    client: Client,
    bucket: Bucket,
    keys: Vec<Key>,
    options: Options,
    extras: RequestExtras,
    call: CallOptions,
}

impl GetMany {
    pub(crate) fn new(client: &Client, bucket: Bucket, keys: Vec<Key>) -> Self {
        let (options, extras, call) = Default::default();
        Self { client: client.clone(), bucket, keys, options, extras, call }
    }

    request_options! {
        /// Sets how many replies each get waits for, instead of the bucket's r.
        r,
        strict,
        quorum,
        /// Sets how long the get of each key may take, instead of the client's timeout.
        timeout,
    }

    /// Returns one object for each key, in the order of the keys.
    ///
    /// # Errors
    /// The error of the first key whose get failed after all its retries. The detail of
    /// [`GetError::Invalid`] begins with that key. Use [`results`](Self::results) to get past it.
    pub async fn send(self) -> Result<Vec<Object>, GetError> {
        Ok(self.answers().await?.into_iter().map(|answer| answer.result).collect())
    }

    /// Like [`send`](Self::send), with each get's kind of quorum, and its version in a linearizable bucket.
    ///
    /// # Errors
    /// See [`send`](Self::send).
    pub async fn answers(self) -> Result<Vec<Answer<Object>>, GetError> {
        self.in_order().try_collect().await
    }

    /// The results in the order of the keys. Dropping the stream abandons the remaining gets.
    pub(super) fn in_order(self) -> impl Stream<Item = Result<Answer<Object>, GetError>> + Send {
        let answer = |get: Get| async move {
            let key = get.name.key.clone();
            get.answer().await.map_err(|error| match error {
                GetError::Invalid { reason, detail } => {
                    GetError::Invalid { reason, detail: format!("key `{key}`: {detail}") }
                }
                other => other,
            })
        };
        stream::iter(self.gets()).map(answer).buffered(CONCURRENT_REQUESTS_MAX)
    }

    /// Like [`answers`](Self::answers), but each key has its own result, so a key that cannot be read
    /// does not hide the others.
    pub async fn results(self) -> Vec<Result<Answer<Object>, GetError>> {
        run_all(&self.client.clone(), self.gets()).await
    }

    fn gets(self) -> impl Iterator<Item = Get> + Send {
        let Self { client, bucket, keys, options, extras, call } = self;
        keys.into_iter().map(move |key| {
            let mut get = Get::new(&client, ObjectName { bucket: bucket.clone(), key });
            (get.options, get.extras, get.call.timeout) = (options, extras, call.timeout);
            get
        })
    }
}

impl IntoFuture for GetMany {
    type Output = Result<Vec<Object>, GetError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

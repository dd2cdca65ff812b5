//! Reading many objects concurrently.

use std::future::{Future, IntoFuture};
use std::pin::Pin;

use dynamo_messages::{Options, RequestExtras};
use dynamo_types::{Bucket, Key, ObjectName};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::options::request_options;
use super::{Answer, Get, Object};
use crate::client::{CallOptions, Client};
use crate::error::GetError;

/// Enough gets to share packets. A long list must not take all of the client's `in_flight_max`.
const CONCURRENT_GETS_MAX: usize = 64;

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
    /// The error of the first key whose get failed after all its retries.
    pub async fn send(self) -> Result<Vec<Object>, GetError> {
        Ok(self.answers().await?.into_iter().map(|answer| answer.result).collect())
    }

    /// Like [`send`](Self::send), with each get's kind of quorum, and its version in a linearizable bucket.
    ///
    /// # Errors
    /// See [`send`](Self::send).
    pub async fn answers(self) -> Result<Vec<Answer<Object>>, GetError> {
        let Self { client, bucket, keys, options, extras, call } = self;
        let get = move |key| {
            let mut get = Get::new(&client, ObjectName { bucket: bucket.clone(), key });
            (get.options, get.extras, get.call.timeout) = (options, extras, call.timeout);
            get.answer()
        };
        stream::iter(keys).map(get).buffered(CONCURRENT_GETS_MAX).try_collect().await
    }
}

impl IntoFuture for GetMany {
    type Output = Result<Vec<Object>, GetError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

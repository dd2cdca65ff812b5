//! Listing the keys of a bucket.

use bytes::Bytes;
use dynamo_messages::{ListPage, Options, Reply, Request};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Key};

use super::options::request_options;
use crate::client::{Attempt, CallOptions, Client, unexpected};
use crate::error::ListError;

/// A listing of a bucket: pages of keys in the order of the ring, each key once. Keys that are
/// written or deleted meanwhile may or may not be in it.
#[derive(Debug, Clone)]
pub struct List {
    client: Client,
    bucket: Bucket,
    after: Option<Key>,
    prefix: Bytes,
    limit: u32,
    options: Options,
    call: CallOptions,
    ended: bool,
}

impl List {
    pub(crate) fn new(client: &Client, bucket: Bucket) -> Self {
        Self {
            client: client.clone(),
            bucket,
            after: None,
            prefix: Bytes::new(),
            limit: LIST_LIMIT_MAX,
            options: Options::default(),
            call: CallOptions::default(),
            ended: false,
        }
    }

    /// Lists only keys that begin with these bytes.
    #[must_use]
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Starts after this key. The key itself need not exist.
    #[must_use]
    pub fn after(mut self, key: Key) -> Self {
        self.after = Some(key);
        self
    }

    /// Sets how many keys a page has at most, from 1 to 1,000. The default is 1,000; values outside
    /// the range are clamped to it.
    #[must_use]
    pub fn page_size(mut self, keys: u32) -> Self {
        self.limit = keys.clamp(1, LIST_LIMIT_MAX);
        self
    }

    request_options! {
        /// Sets how many replicas of each partition must answer, instead of the bucket's r.
        #[must_use]
        r,
        /// Sets how long all attempts at one page may take, instead of the client's timeout.
        #[must_use]
        timeout,
    }

    /// Returns the next page, or `None` after the last one. After an error, the next call asks for
    /// the same page again. A page is never empty: while the nodes find only deleted keys or keys
    /// with another prefix, the call goes on, and the timeout begins anew with each step.
    ///
    /// # Errors
    /// See [`ListError`].
    pub async fn next_page(&mut self) -> Result<Option<Vec<Key>>, ListError> {
        while !self.ended {
            let request = |attempt: Attempt| Request::List {
                bucket: self.bucket.clone(),
                after: self.after.clone(),
                prefix: self.prefix.clone(),
                limit: self.limit,
                options: Options { timeout_ms: Some(attempt.timeout_ms), ..self.options },
            };
            match self.client.call(self.call.clone(), request).await?.1 {
                Reply::EmptyPage { next } => self.after = Some(next),
                Reply::Page(ListPage { keys, more }) => {
                    self.ended = !more || keys.is_empty();
                    if let Some(last) = keys.last() {
                        self.after = Some(last.clone());
                        return Ok(Some(keys));
                    }
                }
                _ => return Err(unexpected().into()),
            }
        }
        Ok(None)
    }
}

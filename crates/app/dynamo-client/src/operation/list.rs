//! Listing the keys of a bucket.

use bytes::Bytes;
use dynamo_messages::listing::ListedObject;
use dynamo_messages::range::{KeyRange, Order, RangePage, RangeRequest};
use dynamo_messages::{Invalid, ListPage, Options, Reply, Request};
use dynamo_types::limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX};
use dynamo_types::{Bucket, Key};

use super::options::request_options;
use crate::client::{Attempt, CallOptions, Client, unexpected};
use crate::error::ListError;

/// A listing of a bucket: pages of keys in ring order or [sorted](Self::order), each key once. Keys
/// that are written or deleted meanwhile may or may not be in it.
#[derive(Debug, Clone)]
pub struct List {
    client: Client,
    bucket: Bucket,
    /// A listing in ring order uses only `prefix` and `after`.
    range: KeyRange,
    is_sorted: bool,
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
            range: KeyRange::default(),
            is_sorted: false,
            limit: LIST_LIMIT_MAX,
            options: Options::default(),
            call: CallOptions::default(),
            ended: false,
        }
    }

    /// Lists only keys that begin with these bytes.
    #[must_use]
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Self {
        self.range.prefix = prefix.into();
        self
    }

    /// Sorts the keys as unsigned bytes. Each page contacts most nodes of the cluster. The listing is
    /// refused as [`Invalid::Unsupported`] until the cluster uses format 6.
    #[must_use]
    pub fn order(mut self, order: Order) -> Self {
        (self.range.order, self.is_sorted) = (order, true);
        self
    }

    /// Sets the inclusive lower bound, in both orders. Without [`order`](Self::order), the keys ascend.
    #[must_use]
    pub fn from(mut self, key: Key) -> Self {
        (self.range.from, self.is_sorted) = (Some(key), true);
        self
    }

    /// Sets the exclusive upper bound, in both orders. Without [`order`](Self::order), the keys ascend.
    #[must_use]
    pub fn below(mut self, key: Key) -> Self {
        (self.range.below, self.is_sorted) = (Some(key), true);
        self
    }

    /// Starts after this key, in the order of the listing. The key itself need not exist.
    #[must_use]
    pub fn after(mut self, key: Key) -> Self {
        self.range.after = Some(key);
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
        let page = self.next(false).await?;
        Ok(page.map(|objects| objects.into_iter().map(|object| object.key).collect()))
    }

    /// Like [`next_page`](Self::next_page), but most values below 4 KiB come with their keys. Read
    /// the others with gets. No values come in a sorted listing, or before the cluster uses format 7.
    ///
    /// # Errors
    /// See [`ListError`].
    pub async fn next_objects(&mut self) -> Result<Option<Vec<ListedObject>>, ListError> {
        self.next(true).await
    }

    async fn next(&mut self, wants_values: bool) -> Result<Option<Vec<ListedObject>>, ListError> {
        // A node's decoder would reject the request, and close the link.
        if self.range.prefix.len() > KEY_BYTES_MAX {
            let detail = format!("a prefix has at most {KEY_BYTES_MAX} bytes");
            return Err(ListError::Invalid { reason: Invalid::Option, detail });
        }
        while !self.ended {
            let request = |attempt| self.request(attempt, wants_values);
            match self.client.call(self.call.clone(), request).await?.1 {
                Reply::EmptyPage { next } => self.range.after = Some(next),
                Reply::Page(ListPage { keys, more }) => {
                    self.ended = !more || keys.is_empty();
                    if let Some(last) = keys.last() {
                        self.range.after = Some(last.clone());
                        return Ok(Some(without_values(keys)));
                    }
                }
                Reply::Objects { objects, next } => {
                    (self.ended, self.range.after) = (next.is_none(), next);
                    if !objects.is_empty() {
                        return Ok(Some(objects));
                    }
                }
                Reply::Range(RangePage { keys, next, .. }) => {
                    (self.ended, self.range.after) = (next.is_none(), next);
                    if !keys.is_empty() {
                        return Ok(Some(without_values(keys)));
                    }
                }
                Reply::RangeRefused { detail, .. } => {
                    return Err(ListError::IndexBuilding { detail });
                }
                _ => return Err(unexpected().into()),
            }
        }
        Ok(None)
    }

    fn request(&self, attempt: Attempt, wants_values: bool) -> Request {
        let (bucket, range, limit) = (self.bucket.clone(), self.range.clone(), self.limit);
        let options = Options { timeout_ms: Some(attempt.timeout_ms), ..self.options };
        if !self.is_sorted {
            let KeyRange { after, prefix, .. } = range;
            if wants_values {
                return Request::ListObjects { bucket, after, prefix, limit, options };
            }
            return Request::List { bucket, after, prefix, limit, options };
        }
        let mut request = RangeRequest::new(bucket, range, limit);
        request.options = options;
        Request::ListRange(request)
    }
}

fn without_values(keys: Vec<Key>) -> Vec<ListedObject> {
    keys.into_iter().map(|key| ListedObject::new(key, None)).collect()
}

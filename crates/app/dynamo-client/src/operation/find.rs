//! Finding objects by the fields of a secondary index.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use bytes::Bytes;
use dynamo_messages::index::{IndexRefusal, QueryRequest, ROW_BYTES_MAX, Search};
use dynamo_messages::range::Order;
use dynamo_messages::{Invalid, Options, Reply, Request};
use dynamo_terms::{Definition, Query, Scalar, Verifier, check_name};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Key};
use futures_util::StreamExt as _;

use super::Object;
use super::options::request_options;
use crate::client::{Attempt, CallOptions, Client};
use crate::error::FindError;
use crate::version::Version;

/// A page holds the values of all its results, so it is smaller than a page of keys.
const PAGE_SIZE_DEFAULT: u32 = 100;
/// After candidates without a result, the next request asks for this many times as many.
const WIDENING: u32 = 8;
/// Fewer concurrent gets would need too many round trips to pass such candidates.
const PART_KEYS_MIN: usize = 32;

/// A query of a secondary index: pages of objects, ordered by their terms and then by their keys. See
/// [`Client::find`].
#[derive(Debug, Clone)]
#[must_use = "nothing is read until `next_page` is awaited"]
pub struct Find {
    client: Client,
    bucket: Bucket,
    query: Query,
    /// Its conditions are filled in for each request.
    search: Search,
    limit: u32,
    options: Options,
    call: CallOptions,
    ended: bool,
}

/// An object that matches a query. An object with several matching terms is found once for each.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Found {
    /// The object's key.
    pub key: Key,
    /// The matching values of the index's fields. Strings end after 256 bytes.
    pub term: Vec<Scalar>,
    /// The object with all its siblings, of which at least one has the term.
    pub object: Object,
    /// In a linearizable bucket: the version of the value.
    pub version: Option<Version>,
}

impl Find {
    pub(crate) fn new(client: &Client, bucket: Bucket, index: &str) -> Self {
        let (client, search) = (client.clone(), Search::new(index.to_owned(), Bytes::new()));
        let (query, options, call) = Default::default();
        Self {
            client,
            bucket,
            query,
            search,
            limit: PAGE_SIZE_DEFAULT,
            options,
            call,
            ended: false,
        }
    }

    /// Fixes the value of the next field. The bounds apply to the first field that is not fixed.
    pub fn equal(mut self, value: impl Into<Scalar>) -> Self {
        self.query.equal.push(value.into());
        self
    }

    /// Sets the inclusive lower bound, in both orders. A bound matches only values of its own type.
    pub fn from(mut self, value: impl Into<Scalar>) -> Self {
        self.query.from = Some(value.into());
        self
    }

    /// Sets the exclusive upper bound, in both orders.
    pub fn below(mut self, value: impl Into<Scalar>) -> Self {
        self.query.below = Some(value.into());
        self
    }

    /// Finds only strings that begin with this text.
    pub fn prefix(mut self, prefix: &str) -> Self {
        self.query.prefix = Some(prefix.into());
        self
    }

    /// Sets the order of the results. By default they ascend.
    pub fn order(mut self, order: Order) -> Self {
        self.search.order = order;
        self
    }

    /// Continues an earlier query from its [`cursor`](Self::cursor).
    pub fn after(mut self, cursor: impl Into<Bytes>) -> Self {
        self.search.after = Some(cursor.into());
        self
    }

    /// Sets how many objects a page has at most, from 1 to 1,000. The default is 100; values outside the range are
    /// clamped to it.
    pub fn page_size(mut self, objects: u32) -> Self {
        self.limit = objects.clamp(1, LIST_LIMIT_MAX);
        self
    }

    request_options! {
        /// Sets how many replicas of each partition must answer, instead of the bucket's r.
        r,
        /// Sets how long the listing of a page, and the get of each object, may take.
        timeout,
    }

    /// The place after the pages so far, for [`after`](Self::after). `None` before the first page and after the last.
    #[must_use]
    pub fn cursor(&self) -> Option<Bytes> {
        self.search.after.clone()
    }

    /// Returns the next page, which is never empty, or `None` after the last one. After an error, the next call
    /// asks for the same page again.
    ///
    /// # Errors
    /// See [`FindError`].
    pub async fn next_page(&mut self) -> Result<Option<Vec<Found>>, FindError> {
        let mut width = self.limit;
        while !self.ended {
            let Reply::Candidates(page) = self.ask(width).await? else {
                return Err(FindError::Unexpected);
            };
            let (limit, mut found, mut next) =
                (self.limit as usize, Vec::new(), page.next.as_ref());
            // The gets of a widened page go in parts, so that it holds few more values than were asked for.
            let mut parts = page.rows.chunks(limit.max(PART_KEYS_MIN));
            let mut checked = Ok(());
            while found.len() < limit
                && checked.is_ok()
                && let Some(rows) = parts.next()
            {
                checked = self.confirm(&page.fields, rows, &mut found).await;
            }
            // The page ends before a key that cannot be read. The next call reports a lasting failure.
            if found.is_empty() {
                checked.clone()?;
            }
            if found.len() > limit || parts.len() > 0 || checked.is_err() {
                found.truncate(limit);
                next = found.last().map(|(row, _)| *row);
            }
            self.search.after = next.map(|row| page.cursor(row));
            self.ended = next.is_none();
            if !found.is_empty() {
                return Ok(Some(found.into_iter().map(|(_, found)| found).collect()));
            }
            // Expired values may fill many pages, and each costs a round through most nodes.
            width = LIST_LIMIT_MAX.min(width * WIDENING);
        }
        Ok(None)
    }

    /// Whether enough replicas have built the index.
    pub(crate) async fn is_ready(&self) -> Result<bool, FindError> {
        let Reply::Indexes(ready) = self.ask(0).await? else { return Err(FindError::Unexpected) };
        Ok(!ready.is_empty())
    }

    async fn ask(&self, limit: u32) -> Result<Reply, FindError> {
        // A node's decoder would reject what is too long, and close the link.
        let invalid = |detail: String| FindError::Invalid { reason: Invalid::Option, detail };
        check_name(&self.search.index).map_err(|error| invalid(error.to_string()))?;
        let mut search = self.search.clone();
        search.conditions = self.query.encode().map_err(|error| invalid(error.to_string()))?.into();
        if search.after.as_ref().is_some_and(|cursor| cursor.len() > ROW_BYTES_MAX) {
            return Err(invalid("`after` is not the cursor of a query".to_owned()));
        }
        let request = |attempt: Attempt| {
            let mut request = QueryRequest::new(self.bucket.clone(), search.clone(), limit);
            request.options = Options { timeout_ms: Some(attempt.timeout_ms), ..self.options };
            Request::Query(request)
        };
        match self.client.call(self.call.clone(), request).await?.1 {
            Reply::IndexRefused { reason: IndexRefusal::Cursor, detail } => Err(invalid(detail)),
            Reply::IndexRefused { reason: IndexRefusal::Unknown, detail } => {
                Err(FindError::UnknownIndex { detail })
            }
            Reply::IndexRefused { detail, .. } => Err(FindError::IndexBuilding { detail }),
            reply => Ok(reply),
        }
    }

    /// Gets the candidates, and adds those that still have their term to `found`, each with its row. It stops at the
    /// first one that cannot be read.
    async fn confirm<'a>(
        &self,
        fields: &[String],
        rows: &'a [Bytes],
        found: &mut Vec<(&'a Bytes, Found)>,
    ) -> Result<(), FindError> {
        let fields = Definition::new(fields).map_err(|_| FindError::Unexpected)?;
        let verifier = Verifier::new(fields, &self.query).map_err(|_| FindError::Unexpected)?;
        let candidates = rows.iter().map(|row| {
            let candidate = verifier.candidate(row)?;
            Some((Key::new(candidate.key.to_vec()).ok()?, candidate))
        });
        let candidates: Vec<_> = candidates.collect::<Option<_>>().ok_or(FindError::Unexpected)?;
        // An object with an array may be a candidate many times, and its results share one get.
        let mut distinct = BTreeSet::new();
        let keys = candidates.iter().map(|(key, _)| key).filter(|key| distinct.insert(*key));
        let mut gets = self.client.get_many(&self.bucket, keys.cloned());
        if !self.bucket.is_linearizable() {
            gets = self.options.r.into_iter().fold(gets.strict(), |gets, r| gets.r(r));
        }
        gets = self.call.timeout.into_iter().fold(gets, |gets, timeout| gets.timeout(timeout));
        let (mut answers, mut read) = (pin!(gets.in_order()), BTreeMap::new());
        for (row, (key, candidate)) in rows.iter().zip(candidates) {
            if !read.contains_key(&key) {
                read.insert(key.clone(), answers.next().await.expect("each key has an answer")?);
            }
            let (object, version) = (read[&key].result.clone(), read[&key].version);
            let values = object.siblings.iter().map(|sibling| &sibling.value[..]);
            if verifier.confirms(candidate.term, values) {
                found.push((row, Found { key, term: candidate.scalars, object, version }));
            }
        }
        Ok(())
    }
}

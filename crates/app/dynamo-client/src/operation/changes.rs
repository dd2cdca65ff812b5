//! Following the feed of a bucket's changed keys.

use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::feed::{
    CURSOR_BYTES_MAX, FEED_WAIT_MS_MAX, FeedPage, FeedRefusal, FeedRequest,
};
use dynamo_messages::{Invalid, Reply, Request};
use dynamo_types::limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX};
use dynamo_types::{Bucket, Key, NodeId};
use tokio::time::sleep_until;

use super::options::request_options;
use crate::client::{Attempt, CallOptions, Client, invalid, unexpected};
use crate::error::ChangesError;
use crate::{clock, retry};

/// Nodes refuse a request that waits longer.
const REQUEST_WAIT_MAX: Duration = Duration::from_millis(FEED_WAIT_MS_MAX as u64);

/// How many further nodes one call asks because a page lacked too many logs. During an outage, all
/// nodes return such pages.
const FAILOVERS_MAX: usize = 3;

/// A follower of a bucket's feed: pages of the keys that have changed since a cursor. The bucket
/// needs [`Client::keep_changes`].
///
/// Keys come in no order, and one change may name its key several times. To keep a copy of a
/// bucket, take a cursor, list the bucket, and then follow the feed. Get the keys of each page from
/// a majority with [`strict`](crate::Get::strict) before you save its cursor.
///
/// ```no_run
/// # use std::time::Duration;
/// # use dynamo_client::{Bucket, Client};
/// # async fn follow(client: Client, saved: String) -> Result<(), Box<dyn std::error::Error>> {
/// let carts = Bucket::new("carts")?;
/// let mut changes = client.changes(&carts).after(saved).wait(Duration::from_secs(30));
/// loop {
///     let page = changes.next_page().await?;
///     for key in &page.keys {
///         println!("{:?}", client.get(&carts, key).r(2).strict().await?);
///     }
///     println!("continue from {}", page.cursor);
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Changes {
    client: Client,
    request: FeedRequest,
    wait: Duration,
    call: CallOptions,
    /// The nodes whose last page lacked too many logs. It never lists all connected nodes.
    partitioned: Vec<NodeId>,
}

impl Changes {
    pub(crate) fn new(client: &Client, bucket: Bucket) -> Self {
        Self {
            client: client.clone(),
            request: FeedRequest::new(bucket, None),
            wait: Duration::ZERO,
            call: CallOptions::default(),
            partitioned: Vec::new(),
        }
    }

    /// Continues from the [`cursor`](FeedPage::cursor) of an earlier page. Without a cursor, the feed
    /// begins at the first call of [`next_page`](Self::next_page).
    #[must_use]
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.request.cursor = Some(cursor.into());
        self
    }

    /// Lets each page wait this long for its first key. The default is not to wait. A wait of more
    /// than 50 seconds takes several requests.
    #[must_use]
    pub fn wait(mut self, time: Duration) -> Self {
        self.wait = time;
        self
    }

    /// Names only keys that begin with these bytes. The cursor moves past all other keys.
    #[must_use]
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Self {
        self.request.filter.prefix = prefix.into();
        self
    }

    /// Names only this key. With [`wait`](Self::wait), this watches one key.
    #[must_use]
    pub fn key(mut self, key: Key) -> Self {
        self.request.filter.key = Some(key);
        self
    }

    /// Sets how many keys a page has at most, from 1 to 1,000. The default is 1,000; values outside
    /// the range are clamped to it.
    #[must_use]
    pub fn page_size(mut self, keys: u32) -> Self {
        self.request.limit = keys.clamp(1, LIST_LIMIT_MAX);
        self
    }

    request_options! {
        /// Sets how long all attempts at one page may take beyond the wait, instead of the client's
        /// timeout.
        #[must_use]
        timeout,
    }

    /// Returns the next page, and keeps its cursor for the next call. A page may be empty although
    /// [`more`](FeedPage::more) is set. No key is skipped after an error, or if the caller drops the
    /// future.
    ///
    /// If a node cannot read enough of the members' logs, the client moves to another node. It returns
    /// such a page only if the page has keys, or if other nodes do no better.
    ///
    /// # Errors
    /// See [`ChangesError`].
    pub async fn next_page(&mut self) -> Result<FeedPage, ChangesError> {
        self.check()?;
        let ends = self.client.deadline(Some(self.wait));
        let (mut stopping, mut early_answers) = (None, 0);
        loop {
            // Take a cursor before the first wait. Otherwise a retry would begin at a later time, and
            // miss the changes in between.
            let began = clock::now();
            let wait = match self.request.cursor {
                Some(_) => ends.saturating_duration_since(began).min(REQUEST_WAIT_MAX),
                None => Duration::ZERO,
            };
            let (node, page) = self.ask_with_failover(wait, stopping).await?;
            let now = clock::now();
            if !page.keys.is_empty() || now >= ends {
                return Ok(page);
            }
            // A node that is stopping ends every wait at once. Go on at another node, after a pause.
            stopping = (now < began + wait).then_some(node);
            if stopping.is_some() {
                early_answers += 1;
                let pause = retry::pause(early_answers, Duration::ZERO, rand::random());
                sleep_until(ends.min(now + pause)).await;
            }
        }
    }

    /// Fetches a page and keeps its cursor. Asks further nodes while the pages are empty and lack too
    /// many logs, within the time that the first request had.
    async fn ask_with_failover(
        &mut self,
        wait: Duration,
        stopping: Option<NodeId>,
    ) -> Result<(NodeId, FeedPage), ChangesError> {
        let (waits_until, deadline) =
            (clock::now() + wait, self.client.deadline(self.call.timeout) + wait);
        let mut call = CallOptions { wait, ..self.call.clone() };
        let (mut incomplete, mut failovers) = (None, 0);
        loop {
            call.avoided = self.partitioned.iter().copied().chain(stopping).collect();
            let (node, page) = match self.ask(call.clone()).await {
                Ok(answer) => answer,
                Err(error @ (ChangesError::Lost { .. } | ChangesError::Off { .. })) => {
                    return Err(error);
                }
                // An incomplete page is more useful than another node's failure to answer.
                Err(error) => return incomplete.ok_or(error),
            };
            self.request.cursor = Some(page.cursor.clone());
            if !self.moves_on_after(node, &page)
                || !page.keys.is_empty()
                || failovers == FAILOVERS_MAX
            {
                return Ok((node, page));
            }
            let now = clock::now();
            call.wait = waits_until.saturating_duration_since(now);
            call.timeout = Some(deadline.saturating_duration_since(now + call.wait));
            (incomplete, failovers) = (Some((node, page)), failovers + 1);
        }
    }

    /// Notes whether a node's page lacks too many logs. Returns true if it does, and another node may
    /// do better.
    fn moves_on_after(&mut self, node: NodeId, page: &FeedPage) -> bool {
        self.partitioned.retain(|other| *other != node);
        if page.has_quorum {
            return false;
        }
        let connected = self.client.connected_nodes();
        self.partitioned.retain(|other| connected.contains(other));
        self.partitioned.push(node);
        if connected.iter().all(|other| self.partitioned.contains(other)) {
            self.partitioned.clear();
        }
        !self.partitioned.is_empty()
    }

    /// Refuses a request that a node's decoder would reject, which would close the link.
    fn check(&self) -> Result<(), ChangesError> {
        if self.request.cursor.as_ref().is_some_and(|cursor| cursor.len() > CURSOR_BYTES_MAX) {
            let detail =
                format!("the cursor is damaged: it has more than {CURSOR_BYTES_MAX} bytes");
            return Err(ChangesError::InvalidCursor { detail });
        }
        if self.request.filter.prefix.len() > KEY_BYTES_MAX {
            let detail = format!("a prefix has at most {KEY_BYTES_MAX} bytes");
            return Err(invalid(Invalid::Option, detail).into());
        }
        Ok(())
    }

    async fn ask(&self, call: CallOptions) -> Result<(NodeId, FeedPage), ChangesError> {
        let request = |attempt: Attempt| {
            let mut request = self.request.clone();
            request.wait_ms = attempt.wait_ms;
            request.options.timeout_ms = Some(attempt.timeout_ms);
            Request::Changes(request)
        };
        match self.client.call(call, request).await.map_err(ChangesError::from) {
            Ok((node, Reply::Changes(mut page))) => {
                page.has_quorum |= self.client.infers_feed_quorum(node, page.missing);
                Ok((node, page))
            }
            Ok((_, Reply::ChangesRefused { reason, detail })) => Err(match reason {
                FeedRefusal::InvalidCursor => ChangesError::InvalidCursor { detail },
                FeedRefusal::Off => ChangesError::Off { detail },
                FeedRefusal::Lost => ChangesError::Lost { detail },
                _ => ChangesError::Unexpected,
            }),
            Ok(_) => Err(unexpected().into()),
            Err(ChangesError::Invalid { reason: Invalid::Unsupported, detail }) => {
                Err(ChangesError::Unsupported { detail })
            }
            Err(error) => Err(error),
        }
    }
}

//! The feed of a bucket's changed keys (protocol rule 18): what a follower asks, and what its coordinator
//! asks of the members' logs.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Format, Key, Retention, WallTime};

use crate::client::Options;

/// The format that introduced feeds.
pub const FEEDS_FROM: Format = Format(5);
/// The format that introduced [`FeedPage::has_quorum`], and cursors that count lost logs by replica set.
pub const FEED_QUORUMS_FROM: Format = Format(7);
/// The format that introduced [`PeerMessage::WatchLogs`](crate::PeerMessage::WatchLogs).
pub const LOG_WATCHES_FROM: Format = Format(7);
/// The longest wait for a change. Proxies commonly end a silent request after a minute.
pub const FEED_WAIT_MS_MAX: u32 = 50_000;
/// The longest cursor: 34 characters for each of 2,048 members, and some to spare.
pub const CURSOR_BYTES_MAX: usize = 80 << 10;
/// The logs of one node. Nodes that are cut off from each other may each turn on the most feeds.
pub const LOGS_MAX: usize = 128;

/// What a change of settings does to the bucket's feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedSetting(Option<Retention>);

impl FeedSetting {
    /// Keeps the bucket's changes for this long. `None` turns the feed off.
    #[must_use]
    pub fn new(retention: Option<Retention>) -> Self {
        Self(retention)
    }

    /// `None` if the feed is turned off.
    #[must_use]
    pub fn retention(self) -> Option<Retention> {
        self.0
    }
}

/// The keys that a follower wants. The default takes all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct KeyFilter {
    /// Only keys that begin with these bytes.
    pub prefix: Bytes,
    /// Only this key.
    pub key: Option<Key>,
}

impl KeyFilter {
    /// Whether the key meets both conditions.
    #[must_use]
    pub fn takes(&self, key: &Key) -> bool {
        key.as_bytes().starts_with(&self.prefix) && self.key.as_ref().is_none_or(|only| only == key)
    }
}

/// Asks for the keys that have changed since a cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedRequest {
    /// The bucket, which needs a feed.
    pub bucket: Bucket,
    /// [`FeedPage::cursor`] of the last page. Without one, the feed begins now.
    pub cursor: Option<String>,
    /// The cursor moves past the keys that the filter leaves out.
    pub filter: KeyFilter,
    /// At most this many keys, 1 to 1,000.
    pub limit: u32,
    /// How long to wait for a first key, at most [`FEED_WAIT_MS_MAX`].
    pub wait_ms: u32,
    /// Only the timeout applies. It counts from the end of the wait.
    pub options: Options,
}

impl FeedRequest {
    /// Asks for a full page of all keys, and does not wait.
    #[must_use]
    pub fn new(bucket: Bucket, cursor: Option<String>) -> Self {
        let (filter, options) = (KeyFilter::default(), Options::default());
        Self { bucket, cursor, filter, limit: LIST_LIMIT_MAX, wait_ms: 0, options }
    }
}

/// Keys that have changed, and the cursor after them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct FeedPage {
    /// Each key once, in no order. Later pages may name a key again for the same change.
    pub keys: Vec<Key>,
    /// Save it once all keys have been read from a majority. Any node continues from it.
    pub cursor: String,
    /// Whether further entries are ready.
    pub more: bool,
    /// The members that did not answer, or whose log counts as lost.
    pub missing: u32,
    /// Whether the page includes the logs of a majority of every key's replicas. If not, its node may be
    /// partitioned from the others, and another node may report more keys.
    pub has_quorum: bool,
}

/// Why a node gives no page. Repeating the request does not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FeedRefusal {
    /// The cursor is damaged, or belongs to another bucket or cluster.
    InvalidCursor,
    /// The bucket has no feed.
    Off,
    /// Changes since the cursor may be missing. Take a new cursor, and list the bucket.
    Lost,
}

/// A place in one member's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct LogPosition {
    /// A random name. The log begins an epoch at each start of its node.
    pub epoch: u64,
    /// The number of the next entry to read.
    pub number: u64,
}

impl LogPosition {
    /// The place before the entry with this number.
    #[must_use]
    pub fn new(epoch: u64, number: u64) -> Self {
        Self { epoch, number }
    }
}

/// Where a cursor continues in one member's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogStart {
    /// At the present end, because the cursor is being made.
    Now,
    /// At the first entry, because the member has joined since the cursor was made.
    New,
    /// The member was silent when the cursor was made.
    Unknown,
    /// The cursor has read the log up to here.
    At(LogPosition),
}

/// Asks a member for entries of its log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogQuestion {
    /// The bucket of the log.
    pub bucket: Bucket,
    /// The feed's id in the coordinator's settings. A member with another one does not answer.
    pub feed: u64,
    /// A digest of the coordinator's members, and of its replica sets if it counts losses by them. A member
    /// that knows others does not answer.
    pub members: u64,
    /// The first entry to read.
    pub start: LogStart,
    /// The entries to send.
    pub filter: KeyFilter,
    /// At most this many entries.
    pub limit: u32,
    /// Whether the coordinator needs [`LogPage::is_verified`], which costs a look at every partition.
    pub asks_verified: bool,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

impl LogQuestion {
    /// The question for a follower's request, which names no place in the log yet.
    #[must_use]
    pub fn new(request: &FeedRequest, feed: u64, members: u64, remaining_ms: u32) -> Self {
        Self {
            bucket: request.bucket.clone(),
            feed,
            members,
            start: LogStart::Now,
            filter: request.filter.clone(),
            limit: request.limit,
            asks_verified: false,
            remaining_ms,
        }
    }
}

/// One mention of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogEntry {
    /// Ascends within a log, with gaps where the disk has refused a batch.
    pub number: u64,
    /// Serves only to merge the logs, so that the mentions of one change share a page.
    pub time: WallTime,
    /// The key whose record has changed.
    pub key: Key,
}

impl LogEntry {
    /// The entry with this number.
    #[must_use]
    pub fn new(number: u64, time: WallTime, key: Key) -> Self {
        Self { number, time, key }
    }
}

/// A member's answer to a [`LogQuestion`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts about the log")]
pub struct LogPage {
    /// The entries that the filter takes, in order.
    pub entries: Vec<LogEntry>,
    /// The member has looked at all entries before this place.
    pub reached: LogPosition,
    /// Whether the log goes on behind `reached`.
    pub more: bool,
    /// Whether the log may lack entries that follow the question's start.
    pub is_lost: bool,
    /// Whether the reason is that they were trimmed.
    pub is_trimmed: bool,
    /// Whether the member has voted for linearizable writes that it has not logged yet.
    pub awaits_publication: bool,
    /// Whether anti-entropy has compared all of the member's copies since its last loss.
    pub is_verified: bool,
    /// Whether the member is leaving and holds nothing, so that it will log no more.
    pub is_closed: bool,
    /// How many lost logs the smallest replica set since the question's start has tolerated.
    pub tolerated: u8,
}

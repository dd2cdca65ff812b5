//! Serves watchers, which are waiting requests with a `key` or `prefix` filter.
//!
//! Most writes match no watcher. When a member's log grows, the coordinator therefore reads the new
//! entries once, filtered only by the prefix that all watchers share. It wakes the watchers that match
//! an entry, and moves the cursors of all others past the entries.

use alloc::collections::BTreeMap;
use core::ops::Bound;

use bytes::Bytes;
use dynamo_messages::OperationId;
use dynamo_messages::feed::{
    FeedRequest, KeyFilter, LogEntry, LogPage, LogPosition, LogQuestion, LogStart,
};
use dynamo_types::{Bucket, Instant, Key, NodeId};

use super::Feeds;
use super::followers::{Follower, Stage};

/// A read of one member's log on behalf of all watchers of a bucket.
#[derive(Debug)]
pub(super) struct SharedRead {
    pub(super) member: NodeId,
    bucket: Bucket,
    prefix: Bytes,
    start: LogPosition,
    /// The end of the log when the member last reported it.
    end: LogPosition,
    deadline: Instant,
}

impl Follower {
    /// The next entry that this request would read in an epoch of a member's log, if the request is a
    /// watcher and has reached that epoch.
    pub(super) fn watches(&self, member: NodeId, epoch: u64) -> Option<u64> {
        let is_watcher =
            matches!(self.stage, Stage::Waiting(_)) && self.request.filter != KeyFilter::default();
        self.cursor.as_ref().filter(|_| is_watcher)?.number_in(member, epoch)
    }
}

impl Feeds<'_> {
    /// Reads a member's log from the earliest position of any watcher, unless all have reached `end` or
    /// such a read is in progress.
    pub(super) fn begin_shared_read(&mut self, member: NodeId, bucket: &Bucket, end: LogPosition) {
        let followers = self.state.followers.values().filter(|it| it.request.bucket == *bucket);
        let behind = followers.filter_map(|it| {
            let next = it.watches(member, end.epoch).filter(|next| *next < end.number)?;
            Some((next, &least_key(&it.request.filter)[..]))
        });
        let common = behind.reduce(|(first, prefix), (next, key)| {
            let length = prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
            (first.min(next), &prefix[..length])
        });
        let Some((first, prefix)) = common else { return };
        let prefix = Bytes::copy_from_slice(prefix);
        let Some(feed) = self.buckets.table().row(bucket).feed_id() else { return };
        let now = self.base.now.monotonic;
        let reads = &mut self.state.shared_reads;
        reads.retain(|_, read| now < read.deadline);
        if reads.values().any(|read| read.member == member && read.bucket == *bucket) {
            // That read may stop short of `end`.
            return self.state.subscriptions.renew_early(member);
        }
        let deadline = now + self.base.config.timing.request_timeout;
        let (request, start) =
            (FeedRequest::new(bucket.clone(), None), LogPosition::new(end.epoch, first));
        let mut question = LogQuestion::new(
            &request,
            feed,
            self.roster().digest(),
            self.base.remaining_ms(deadline),
        );
        (question.start, question.filter.prefix) = (LogStart::At(start), prefix.clone());
        let operation = self.base.new_operation();
        let read = SharedRead { member, bucket: request.bucket, prefix, start, end, deadline };
        self.state.shared_reads.insert(operation, read);
        self.ask_log(member, operation, question);
    }

    /// Without a page, the member's next report of its log's end starts another read.
    pub(super) fn shared_read_ended(&mut self, id: OperationId, page: Option<LogPage>) {
        let Some(read) = self.state.shared_reads.remove(&id) else { return };
        let Some(page) = page else { return self.state.subscriptions.renew_early(read.member) };
        let SharedRead { member, bucket, prefix, start, end, .. } = read;
        // Only a full round can account for a lost log or a new epoch.
        let needs_round = page.is_lost || page.reached.epoch != start.epoch;
        let last_entries = LastEntries::of(&page.entries);
        for follower in self.state.followers.values_mut().filter(|it| it.request.bucket == bucket) {
            // A watcher that has arrived meanwhile may need earlier entries, or other keys.
            let next = follower.watches(member, start.epoch).filter(|next| {
                *next >= start.number && least_key(&follower.request.filter).starts_with(&prefix)
            });
            let Some(next) = next else { continue };
            if needs_round || last_entries.has_match(&follower.request.filter, next) {
                (follower.stage, self.state.has_news) = (Stage::Due, true);
            } else if let Some(cursor) = &mut follower.cursor {
                cursor.skip_to(member, page.reached);
            }
        }
        if page.more {
            self.begin_shared_read(member, &bucket, end);
        }
    }
}

/// Every key that the filter accepts starts with these bytes.
fn least_key(filter: &KeyFilter) -> &Bytes {
    filter.key.as_ref().map_or(&filter.prefix, Key::as_bytes)
}

/// Each key's last entry in a page, sorted by key.
struct LastEntries<'a>(BTreeMap<&'a [u8], &'a LogEntry>);

impl<'a> LastEntries<'a> {
    fn of(entries: &'a [LogEntry]) -> Self {
        let mut last = BTreeMap::new();
        last.extend(entries.iter().map(|entry| (&entry.key.as_bytes()[..], entry)));
        Self(last)
    }

    /// Whether the filter accepts any entry from number `first` on.
    fn has_match(&self, filter: &KeyFilter, first: u64) -> bool {
        let least = &least_key(filter)[..];
        let candidates = self.0.range::<[u8], _>((Bound::Included(least), Bound::Unbounded));
        candidates
            .take_while(|(_, entry)| filter.takes(&entry.key))
            .any(|(_, entry)| entry.number >= first)
    }
}

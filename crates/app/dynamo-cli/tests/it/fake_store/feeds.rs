//! The fake store's feeds of changed keys. A cursor names a bucket and a place in one common log.

use std::collections::BTreeMap;

use dynamo_messages::feed::{FeedPage, FeedRefusal, FeedRequest, FeedSetting};
use dynamo_messages::{Failure, Reply, ReplyExtras};
use dynamo_types::{Bucket, ObjectName, Retention};

use super::FakeStore;

/// So few that short tests read several pages.
const PAGE_KEYS_MAX: usize = 2;

#[derive(Default)]
pub(super) struct Feeds {
    retentions: BTreeMap<Bucket, Retention>,
    log: Vec<ObjectName>,
    /// Cursors before this place are lost.
    trimmed: usize,
    missing: u32,
    /// How many of the next requests fail.
    failures: u32,
}

impl FakeStore {
    /// Trims all entries, so that every cursor with an unread entry is lost.
    pub(crate) fn trim_feeds(&self) {
        let feeds = &mut self.store.lock().unwrap().feeds;
        feeds.trimmed = feeds.log.len();
    }

    /// Undoes the last entry of the log, as a revert to a snapshot does. Cursors beyond it are lost.
    pub(crate) fn revert_last_feed_entry(&self) {
        self.store.lock().unwrap().feeds.log.pop().unwrap();
    }

    /// Removes a bucket's settings, and with them its feed.
    pub(crate) fn remove_settings(&self, bucket: &str) {
        let (mut store, bucket) =
            (self.store.lock().unwrap(), Bucket::new(bucket.to_owned()).unwrap());
        store.buckets.remove(&bucket);
        store.feeds.retentions.remove(&bucket);
    }

    /// Lets every page report this many missing members.
    pub(crate) fn miss_logs(&self, members: u32) {
        self.store.lock().unwrap().feeds.missing = members;
    }

    /// Lets the next requests for changes fail, as if too few members answered.
    pub(crate) fn fail_feeds(&self, requests: u32) {
        self.store.lock().unwrap().feeds.failures = requests;
    }
}

impl Feeds {
    pub(super) fn set(&mut self, bucket: &Bucket, setting: FeedSetting) {
        match setting.retention() {
            Some(retention) => self.retentions.insert(bucket.clone(), retention),
            None => self.retentions.remove(bucket),
        };
    }

    pub(super) fn log(&mut self, name: &ObjectName) {
        self.log.push(name.clone());
    }

    /// Completes a reply that describes buckets.
    pub(super) fn with_retentions(&self, reply: Reply) -> Reply {
        let buckets = match &reply {
            Reply::Bucket { bucket, .. } => vec![bucket],
            Reply::Buckets(all) => all.iter().map(|(bucket, ..)| bucket).collect(),
            _ => return reply,
        };
        let retentions = buckets.into_iter().map(|bucket| self.retentions.get(bucket).copied());
        let extras = ReplyExtras::default().with_retentions(retentions);
        reply.with(extras)
    }

    /// Answers at once, even if the request may wait.
    pub(super) fn page(&mut self, request: &FeedRequest) -> Reply {
        let refused =
            |reason, detail: &str| Reply::ChangesRefused { reason, detail: detail.into() };
        if let Some(rest) = self.failures.checked_sub(1) {
            self.failures = rest;
            return Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
        }
        if !self.retentions.contains_key(&request.bucket) {
            return refused(FeedRefusal::Off, "the bucket has no feed");
        }
        let label = format!("{}-", request.bucket);
        let start = match &request.cursor {
            Some(cursor) => cursor.strip_prefix(&label).and_then(|place| place.parse().ok()),
            None => Some(self.log.len()),
        };
        let Some(start) = start else {
            return refused(FeedRefusal::InvalidCursor, "the cursor is damaged");
        };
        if start < self.trimmed || start > self.log.len() {
            return refused(FeedRefusal::Lost, "changes may be missing");
        }
        let mut unread = (self.log.iter().enumerate().skip(start))
            .filter(|(_, name)| name.bucket == request.bucket && request.filter.takes(&name.key));
        let mut page = FeedPage::default();
        page.keys = unread.by_ref().take(PAGE_KEYS_MAX).map(|(_, name)| name.key.clone()).collect();
        page.keys.dedup();
        let next = unread.next().map(|(place, _)| place);
        page.cursor = format!("{label}{}", next.unwrap_or(self.log.len()));
        (page.more, page.missing) = (next.is_some(), self.missing);
        Reply::Changes(page)
    }
}

//! This node's logs of changed keys, one for each bucket with a feed (protocol rule 18).
//!
//! An entry is stored in the batch of the record that it names. Logs are never copied. A log that may lack
//! an entry **breaks**: it forgets its epochs, so that every cursor counts it as lost.

mod log;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use dynamo_membership::BucketRow;
use dynamo_messages::feed::{LOGS_MAX, LogPage, LogPosition, LogStart};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{ActorId, Bucket, Instant, Now, ObjectName, WallTime};
use dynamo_versioning::{Record, Sibling};

use super::Replica;
use super::stores::Stores;
use crate::counters::Counters;
use crate::disk::Recovered;
use crate::rows::{self, LogHeader};
use log::Log;

pub(super) use log::LogStore;

/// Whether a turn logs its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mention {
    /// The turn only refills an incomplete copy. Otherwise each join would name most of the bucket.
    Never,
    IfChanged,
    /// The copy counts towards w. A refill may have brought the version before, and logged nothing.
    Always,
}

/// This node's logs of changed keys, one for each bucket with a change feed (protocol rule 18).
#[derive(Debug)]
pub struct Logs {
    /// At most [`LOGS_MAX`], besides those whose deletion is being stored.
    by_bucket: BTreeMap<Bucket, Log>,
    /// Begins at this process's actor, which is random.
    next_epoch: u64,
    /// How many lost logs the cluster's smallest replica set tolerates. `None` until the node knows the
    /// present sets: the genesis or an old disk may show smaller ones.
    tolerated: Option<u8>,
    /// Whether this process has invalidated all its logs.
    was_broken: bool,
    /// Whether this process has seen its node as a joining one. A commit may end that status before the
    /// node has the buckets' settings.
    was_joining: bool,
    /// Whether the disk has lost data, so that the node may have held partitions that it does not know of.
    is_disk_lost: bool,
    /// Whether this node may have done something that a log must record. Until then, a log that opens after the
    /// node's first partition lacks nothing.
    was_needed: bool,
    /// Only later exchanges verify this node. `None` stands for the present turn.
    doubted_at: Option<Instant>,
}

impl Logs {
    /// The logs on the disk. Each begins an epoch, because a power cut may have undone its last entries.
    pub(super) fn recover(
        recovered: &Recovered,
        actor: ActorId,
        wall: WallTime,
        counters: &mut Counters,
    ) -> Self {
        let mut found: BTreeMap<Bucket, (Option<LogHeader>, Option<u64>)> = BTreeMap::new();
        for (key, value) in &recovered.meta {
            let Some(&kind @ (rows::LOG_HEADER | rows::LOG_END)) = key.first() else { continue };
            let Ok(bucket) = Bucket::parse(key.slice(1..)) else {
                counters.meta_rows_damaged += 1;
                continue;
            };
            let ((header, end), value) = (found.entry(bucket).or_default(), value.as_deref());
            if kind == rows::LOG_HEADER {
                *header = value.and_then(LogHeader::decode);
            } else {
                *end = value.and_then(|end| end.try_into().ok()).map(u64::from_be_bytes);
            }
        }
        let mut log_of = |found| match found {
            (Some(header), Some(end)) => Log::recover(header, end),
            (_, end) => {
                counters.meta_rows_damaged += 1;
                Log::closed(end.unwrap_or(0).max(wall.0))
            }
        };
        let by_bucket = found.into_iter().map(|(bucket, found)| (bucket, log_of(found))).collect();
        let mut logs = Self {
            by_bucket,
            next_epoch: actor.0,
            tolerated: None,
            was_broken: false,
            was_joining: false,
            is_disk_lost: recovered.incomplete,
            was_needed: !recovered.meta.is_empty(),
            doubted_at: None,
        };
        if recovered.incomplete {
            logs.break_all(counters);
        }
        logs
    }

    /// Whether no bucket has a log, not even one that is being deleted.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_bucket.is_empty()
    }

    /// The buckets that have a log, or whose log is being deleted.
    pub fn buckets(&self) -> impl Iterator<Item = &Bucket> {
        self.by_bucket.keys()
    }

    /// Records whether this node is joining. Once that was true, the process remembers it.
    pub fn note_own_status(&mut self, is_joining: bool) {
        self.was_joining |= is_joining;
    }

    /// A leaving node may rely on this node's logs from now on.
    pub(super) fn note_exchange(&mut self) {
        self.was_needed = true;
    }

    /// Takes the F of the cluster's smallest replica set. A cursor must learn of a small set even if the set
    /// has grown again before its next page, so each value gets an epoch.
    pub fn set_tolerated(&mut self, tolerated: u8) {
        let is_recorded = || self.by_bucket.values().all(Log::has_settled_epoch);
        if self
            .tolerated
            .is_none_or(|before| tolerated < before || tolerated > before && is_recorded())
        {
            self.tolerated = Some(tolerated);
            self.by_bucket.values_mut().for_each(Log::begin_epoch);
        }
    }

    /// Records that some changes may have one entry too few, because another node has missed them.
    ///
    /// Cursors that pass this point tolerate one lost log less. Unlike invalidated logs, such
    /// reductions do not add up, so an absent node counts once however many nodes have replaced it.
    pub fn reduce_tolerance(&mut self, counters: &mut Counters) {
        // Cursors may already count this node's log as lost, and must not count the node twice.
        if self.was_broken || self.tolerated.is_none_or(|tolerated| tolerated == 0) {
            return self.break_all(counters);
        }
        self.was_needed = true;
        self.by_bucket.values_mut().for_each(Log::reduce_tolerance);
    }

    /// Logs a key with the next batch, if the bucket has a feed and the change calls for it. Returns
    /// whether it does.
    pub(super) fn mention(
        &mut self,
        name: &ObjectName,
        mention: Mention,
        (before, after): (&Record, &Record),
    ) -> bool {
        self.was_needed = self.was_needed || !name.bucket.holds_ledgers();
        let Some(log) = self.by_bucket.get_mut(&name.bucket) else { return false };
        let is_due = match mention {
            Mention::Never => false,
            // The collection of a tombstone changes no get. That of an expired value is its only mention.
            Mention::IfChanged if after.is_empty() => {
                !before.siblings().iter().all(Sibling::is_tombstone)
            }
            Mention::IfChanged => !before.same_versions(after),
            Mention::Always => true,
        };
        is_due && log.append(&name.key)
    }

    /// Logs a key in which a leaving node differs. That node takes no records, so it would never log it.
    pub fn mention_difference(&mut self, name: &ObjectName) {
        self.was_needed = true;
        if let Some(log) = self.by_bucket.get_mut(&name.bucket) {
            log.append_difference(&name.key);
        }
    }

    /// Breaks all logs, because this node may hold a version that it has not logged, or have lost entries.
    pub fn break_all(&mut self, counters: &mut Counters) {
        self.was_needed = true;
        if planted(PlantedBug::FeedSurvivesLoss) {
            return;
        }
        self.was_broken = true;
        self.by_bucket.values_mut().for_each(|log| log.forget_epochs(counters));
    }

    /// Breaks a log that has a damaged row.
    pub fn found_damaged(&mut self, bucket: &Bucket, counters: &mut Counters) {
        counters.rows_damaged += 1;
        if let Some(log) = self.by_bucket.get_mut(bucket) {
            log.forget_epochs(counters);
        }
    }

    /// Notes that a cursor skips all entries of a log so far. It may clear that loss only after
    /// anti-entropy has passed those changes on to the other replicas, which log them.
    pub fn note_skip(&mut self, bucket: &Bucket, now: Instant) {
        if let Some(log) = self.by_bucket.get_mut(bucket) {
            log.note_skip(now);
        }
    }

    /// A refill has ended or a member was removed, so earlier exchanges verify nothing.
    pub fn doubt(&mut self) {
        self.doubted_at = None;
    }

    /// Like [`doubted_at`](Self::doubted_at), but for all logs, and without the entries that outlived their retention.
    pub fn all_doubted_at(&self) -> Option<Instant> {
        self.doubted_at
    }

    /// Exchanges that began after this time make up for all that the bucket's log has lost.
    pub fn doubted_at(&self, bucket: &Bucket) -> Option<Instant> {
        Some(self.doubted_at?.max(self.by_bucket.get(bucket)?.trimmed_at()))
    }

    /// A page as if no entry followed a cursor's start, and the numbers of those that do. `None` if this node cannot answer for that feed now.
    pub fn unread(
        &self,
        bucket: &Bucket,
        feed: u64,
        start: LogStart,
    ) -> Option<(LogPage, Range<u64>)> {
        self.by_bucket.get(bucket)?.unread(feed, start)
    }

    /// The ends of all logs that can be read.
    pub fn ends(&self) -> Vec<(Bucket, LogPosition)> {
        let ends =
            self.by_bucket.iter().filter_map(|(bucket, log)| Some((bucket.clone(), log.end()?)));
        ends.collect()
    }

    /// Whether the disk has recorded every break, and has refused no difference that it still lacks.
    pub(super) fn are_settled(&self) -> bool {
        self.by_bucket.values().all(|log| log.has_settled_epoch() && !log.owes_differences())
    }

    /// Trims the logs, and asks again for the stores that the disk has refused. `earliest` is the earliest
    /// that the cluster's time can be.
    pub fn tick(&mut self, now: Now, earliest: WallTime) {
        self.by_bucket.values_mut().for_each(|log| log.tick(now, earliest));
    }

    /// Adds the new entries and headers to the batch. Call it last before the batch is flushed.
    pub(super) fn add_to_batch(&mut self, stores: &mut Stores, now: Now) {
        if self.is_empty() || stores.is_stopped() {
            return;
        }
        let has_batch = !stores.is_batch_empty() || self.by_bucket.values().any(Log::needs_batch);
        for (bucket, log) in self.by_bucket.iter_mut().filter(|_| has_batch) {
            if log.take_epoch(&mut self.next_epoch, self.tolerated.unwrap_or(u8::MAX)) {
                self.doubted_at = None;
            }
            log.add_to_batch(bucket, stores, now.wall);
        }
        self.doubted_at.get_or_insert(now.monotonic);
    }

    /// Notes the end of a batch that had rows of logs.
    pub(super) fn stored(
        &mut self,
        stores: Vec<LogStore>,
        is_applied: bool,
        counters: &mut Counters,
    ) {
        for store in stores {
            let bucket = store.bucket.clone();
            let Some(log) = self.by_bucket.get_mut(&bucket) else { continue };
            log.stored(store, is_applied, counters);
            if log.is_deleted() {
                self.by_bucket.remove(&bucket);
            }
        }
    }
}

impl Replica {
    /// Begins, continues or deletes a bucket's log, as its settings say.
    pub fn follow_settings(&mut self, bucket: &Bucket, row: &BucketRow, wall: WallTime) {
        let logs = &mut self.logs.by_bucket;
        let Some((id, feed)) = row.feed_id().zip(row.feed) else {
            return logs.get_mut(bucket).map_or((), Log::close);
        };
        let is_open = |log: &&Log| log.is_open();
        if logs.get(bucket).filter(is_open).is_none()
            && logs.values().filter(is_open).count() >= LOGS_MAX
        {
            return;
        }
        let has_held =
            !self.copies.own_partitions().is_empty() || !self.copies.orphaned().is_empty();
        let may_lack_entries = self.logs.is_disk_lost || has_held && self.logs.was_needed;
        // The numbers begin at the time in microseconds, above those of any log whose header was lost.
        let log = logs.entry(bucket.clone()).or_insert_with(|| Log::closed(wall.0));
        // A cursor that predates this member counts its log as lost, unless this process saw the
        // node joining and the log cannot lack entries. Entries may be missing after a disk loss,
        // or if the node has held a partition and has also handled a record or an exchange,
        // invalidated its logs, or restarted.
        log.open(id, feed.retention, self.logs.was_joining && !may_lack_entries);
    }
}

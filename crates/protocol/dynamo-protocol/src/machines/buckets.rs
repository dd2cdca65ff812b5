//! Bucket settings: how they are stored, and how they spread.
//!
//! Every node keeps the settings of all buckets, and settings merge in any order to the same result.
//! A change is sent to all members at once. Each round of gossip also compares digests, and the two
//! nodes exchange what differs.

mod indexes;
mod known;
mod quorums;
mod removals;

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_membership::{BucketEntry, BucketRow, BucketTable};
use dynamo_messages::feed::FeedSetting;
use dynamo_messages::peer::FORWARDED_SETTINGS_FROM;
use dynamo_messages::{Failure, Invalid, OperationId, PeerMessage, Reply, ReplyExtras};
use dynamo_replica::{MetaTag, Registers, put_meta};
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Format, NodeId, Replication, Retention, WallTime,
};
use dynamo_versioning::Sibling;

use crate::config::Recovered;
use crate::effect::{Column, Lane, StoreWrite};
use crate::machines::base::{Base, invalid};
use crate::rows;
use known::Known;
use removals::KnownRemovals;

pub(crate) use quorums::Quorums;

/// A fingerprint that no state has, so that the receiver answers with its digests.
pub(crate) const UNMATCHED: u128 = 0;

/// Settings in one message: far below a frame.
const ENTRIES_PER_MESSAGE: usize = 512;

#[derive(Debug)]
pub(crate) struct BucketsState {
    table: BucketTable,
    /// Whether the disk may lack some of these settings.
    is_unstored: bool,
    known: Known,
    /// The members that have asked for this node's digests while its settings were lost.
    unanswered: BTreeSet<NodeId>,
    known_removals: KnownRemovals,
}

pub(crate) struct Buckets<'a> {
    pub(crate) state: &'a mut BucketsState,
    pub(crate) base: &'a mut Base,
    pub(crate) registers: &'a Registers,
}

impl BucketsState {
    pub(crate) fn new(of_genesis: Replication) -> Self {
        Self {
            table: BucketTable::new(of_genesis),
            is_unstored: false,
            known: Known::Never,
            unanswered: BTreeSet::new(),
            known_removals: KnownRemovals::default(),
        }
    }

    pub(crate) fn table(&self) -> &BucketTable {
        &self.table
    }

    /// A bucket's settings with their version: the defaults, if nobody has set any. Their r and w may be
    /// those of a former N, so requests use [`quorums`](Self::quorums).
    pub(crate) fn get(&self, bucket: &Bucket) -> BucketEntry {
        self.table.get(bucket)
    }

    pub(crate) fn policy(&self, bucket: &Bucket) -> BucketPolicy {
        policy_of(bucket, &self.table.row(bucket))
    }

    /// The row that a forwarded request must carry, if its bucket has one. Under an older format, the row
    /// goes ahead of the request on its lane instead.
    pub(crate) fn row_to_forward(
        &self,
        base: &mut Base,
        format: Format,
        (to, lane): (NodeId, Lane),
        bucket: &Bucket,
    ) -> Option<Bytes> {
        let row = Some(self.table.row(bucket)).filter(|row| row.entry.version > 0)?;
        if format >= FORWARDED_SETTINGS_FROM {
            return Some(row.encode());
        }
        let entries = Vec::from([(bucket.clone(), row.encode())]);
        base.send(to, lane, PeerMessage::Buckets { acknowledge: None, entries });
        None
    }

    /// Sends the settings of all linearizable buckets.
    pub(crate) fn send_linearizable(&self, base: &mut Base, route: (NodeId, Lane)) {
        let rows = self.table.rows().filter(|(bucket, _)| bucket.is_linearizable());
        send_entries(base, route, rows.map(entry_of));
    }

    /// Whether a value that an earlier attempt has made has the lifetime that its bucket gives now. A retry
    /// must not acknowledge what the first attempt could not.
    pub(crate) fn gives_lifetime_of(
        &self,
        base: &Base,
        bucket: &Bucket,
        version: &Sibling,
    ) -> bool {
        let entry = self.get(bucket);
        match (version.expires_at, entry.settings.expiry) {
            (None, None) => true,
            (None, Some(_)) | (Some(_), None) => false,
            // These are the bucket's first settings, so no other lifetime has existed.
            (Some(_), Some(_)) if entry.version == 1 => true,
            (Some(expires_at), Some(lifetime)) => {
                // The timestamp says when the version was made, unless a fast clock has advanced it.
                // The put may have waited for its slot after its lifetime began.
                let (stamped, slack) = (version.hlc.wall(), base.config.timing.request_timeout);
                let life_from =
                    |at: WallTime| Duration::from_micros(expires_at.0.saturating_sub(at.0));
                life_from(stamped.min(base.now.wall)).saturating_add(slack) >= lifetime
                    && life_from(stamped) <= lifetime.saturating_add(slack)
            }
        }
    }

    /// Describes a bucket to a client, with r and w for `n` replicas.
    pub(crate) fn bucket_reply(&self, bucket: &Bucket, n: Replication) -> Reply {
        self.reply_of(bucket.clone(), &self.table.row(bucket), n)
    }

    /// Removed settings look as if they had never been set.
    pub(crate) fn reply_of(&self, bucket: Bucket, row: &BucketRow, n: Replication) -> Reply {
        let version = if row.is_removal { 0 } else { row.entry.version };
        let extras = ReplyExtras::of_policies([policy_of(&bucket, row)])
            .with_retentions([retention_of(row)]);
        Reply::Bucket { bucket, settings: self.table.settings_for(row, n), version }.with(extras)
    }

    pub(crate) fn buckets_reply(&self, n: Replication) -> Reply {
        let all = || self.table.rows().filter(|(_, row)| !row.is_removal);
        let buckets =
            all().map(|(b, row)| (b.clone(), self.table.settings_for(row, n), row.entry.version));
        let policies = ReplyExtras::of_policies(all().map(|(_, row)| row.policy));
        let extras = policies.with_retentions(all().map(|(_, row)| retention_of(row)));
        Reply::Buckets(buckets.collect()).with(extras)
    }

    /// The disk has refused some settings.
    pub(crate) fn store_refused(&mut self) {
        self.is_unstored = true;
        self.known = self.known.min(Known::InMemory);
    }
}

impl Buckets<'_> {
    pub(crate) fn recover_buckets(&mut self, recovered: &Recovered) {
        for (key, value) in &recovered.meta {
            if key.first() != Some(&rows::BUCKET) {
                continue;
            }
            let entry = Bucket::parse(key.slice(1..))
                .ok()
                .zip(value.as_ref().and_then(|value| BucketRow::decode(value).ok()));
            match entry {
                Some((bucket, entry)) => {
                    self.state.table.merge_row(&bucket, entry);
                    self.tell_replica(&bucket);
                }
                None => self.base.counters.meta_rows_damaged += 1,
            }
        }
        // The disk may have a log whose feed is off.
        for bucket in Vec::from_iter(self.base.replica.logs.buckets().cloned()) {
            self.tell_replica(&bucket);
        }
        self.recover_indexes(recovered);
        self.recover_forgotten(recovered);
        self.state.known = Known::recover(recovered);
    }

    /// Tells the replica how the bucket reconciles versions, on which garbage collection depends, and whether
    /// to log its changes.
    fn tell_replica(&mut self, bucket: &Bucket) {
        let row = self.state.table.row(bucket);
        self.base.replica.copies.reconciles_by(bucket, row.entry.settings.reconciliation);
        self.base.replica.follow_settings(bucket, &row, self.base.now.wall);
    }

    /// Changes a bucket's settings in the table. Without a new policy or feed, the bucket keeps its own.
    pub(crate) fn set(
        &mut self,
        bucket: &Bucket,
        (settings, n): (BucketSettings, Replication),
        policy: Option<BucketPolicy>,
        feed: Option<FeedSetting>,
    ) -> Result<BucketRow, Failure> {
        let kept = retention_of(&self.state.table.row(bucket));
        let retention = feed.map_or(kept, FeedSetting::retention);
        if retention.is_some() {
            let room = self.state.table.check_room_for_feed(bucket);
            room.map_err(|error| invalid(Invalid::Settings, error.to_string()))?;
        }
        let policy = policy.unwrap_or(self.state.policy(bucket));
        if policy.sla.is_some() {
            let room = self.state.table.check_room_for_sla(bucket);
            room.map_err(|error| invalid(Invalid::Settings, error.to_string()))?;
        }
        let set = self.state.table.set_with_feed(n, bucket, settings, policy, retention);
        set.map_err(|error| invalid(Invalid::Settings, error.to_string()))
    }

    /// Stores the parts of a bucket that this node has just changed, and asks these members to store them too.
    /// Each store is confirmed under the returned operation.
    pub(crate) fn spread(
        &mut self,
        bucket: &Bucket,
        (has_row, has_indexes): (bool, bool),
        members: Vec<NodeId>,
    ) -> OperationId {
        let (id, changed) = (self.base.new_operation(), self.state.table.row(bucket));
        let (mut writes, mut entries) = (Vec::new(), Vec::new());
        if has_indexes {
            self.tell_indexes(bucket);
            writes.push(self.state.indexes_row(bucket));
            // An empty entry asks the members for the indexes that this node has missed.
            let none = || (bucket.clone(), BucketTable::encode_indexes(&<_>::default()));
            entries.push(self.state.indexes_entry(bucket).unwrap_or_else(none));
        }
        if has_row {
            self.tell_replica(bucket);
            writes.push(row(bucket, &changed));
            entries.push(entry_of((bucket, &changed)));
        }
        self.base.replica.store_meta(writes, MetaTag::BucketSet(id));
        for node in members {
            let message = PeerMessage::Buckets { acknowledge: Some(id), entries: entries.clone() };
            self.base.send(node, Lane::Background, message);
        }
        id
    }

    /// Merges and stores the settings that another node sent. Returns the buckets that changed or
    /// whose removal is forgotten here, each with the version that was sent.
    pub(crate) fn buckets_received(
        &mut self,
        from: NodeId,
        mut acknowledge: Option<OperationId>,
        entries: Vec<(Bucket, Bytes)>,
    ) -> Vec<(Bucket, u64)> {
        if let (Some(operation), []) = (acknowledge, entries.as_slice()) {
            // The sender only asks whether a piece has arrived (`send_windows`). A get waits for
            // the next piece, so the answer waits for neither the disk nor background messages.
            self.base.send(from, Lane::Foreground(0), PeerMessage::BucketsStored { operation });
            return Vec::new();
        }
        let mut writes = Vec::new();
        let mut changed = Vec::new();
        for (bucket, bytes) in entries {
            if let Some(indexes) = BucketTable::decode_indexes(&bytes)
                && let Some(merged) = self.merge_indexes(&bucket, &indexes)
            {
                let current = self.state.indexes_entry(&bucket);
                if merged || acknowledge.is_some() && current.is_some() {
                    writes.push(self.state.indexes_row(&bucket));
                }
                // The sender learns what it has missed before it gets the confirmation.
                let news = current.filter(|(_, known)| acknowledge.is_some() && *known != bytes);
                send_entries(self.base, (from, Lane::Background), news.into_iter());
                continue;
            }
            let Ok(entry) = BucketRow::decode(&bytes) else {
                // A newer release may have written this entry. This node keeps nothing of it, so it
                // must not confirm the message (history 43).
                self.base.counters.messages_refused += 1;
                acknowledge = None;
                continue;
            };
            let merged = self.state.table.merge_row(&bucket, entry);
            let current = self.state.table.row(&bucket);
            let is_forgotten = self.state.table.has_forgotten(&entry);
            if acknowledge.is_some() && current.supersedes(&entry) {
                // The sender's change has lost. It learns that before it gets the confirmation.
                self.ask_bucket_received(from, &bucket);
            }
            if entry.supersedes(&current) && !is_forgotten {
                // The table has no room for this entry, so this node must not confirm it as stored.
                self.base.counters.messages_refused += 1;
                acknowledge = None;
                continue;
            }
            // The disk may have refused the entry that the table has. Write it again before
            // confirming it.
            if merged || acknowledge.is_some() {
                writes.push(row(&bucket, &current));
            }
            if merged && entry.is_removal {
                self.state.known_removals.removal_arrived(entry.entry.version);
            }
            if merged || is_forgotten {
                self.tell_replica(&bucket);
                changed.push((bucket, entry.entry.version));
            }
        }
        if acknowledge.is_some() || !writes.is_empty() {
            let tag = acknowledge.map_or(MetaTag::Buckets, |id| MetaTag::BucketsFrom(from, id));
            self.base.replica.store_meta(writes, tag);
        }
        changed
    }

    /// Stores all settings if the disk has refused some. Gossip would not bring them again, because
    /// it compares the tables in memory.
    pub(crate) fn store_refused_buckets(&mut self) {
        if core::mem::take(&mut self.state.is_unstored) {
            let rows = self.state.table.rows().map(|(bucket, entry)| row(bucket, entry));
            let indexes =
                self.state.table.indexes_in(u64::MAX).map(|it| self.state.indexes_row(it.0));
            let writes = rows.chain(indexes).chain(self.forgotten_row()).collect();
            self.base.replica.store_meta(writes, MetaTag::Buckets);
        }
    }

    pub(crate) fn ask_bucket_received(&mut self, from: NodeId, bucket: &Bucket) {
        let entries = Vec::from([(bucket.clone(), self.state.table.row(bucket).encode())]);
        self.base.send(from, Lane::Background, PeerMessage::Buckets { acknowledge: None, entries });
    }

    pub(crate) fn send_all_buckets(&mut self, node: NodeId) {
        self.send_buckets_in(node, u64::MAX);
    }

    /// Sends the settings of some groups of buckets, given as one bit for each group.
    pub(crate) fn send_buckets_in(&mut self, node: NodeId, groups: u64) {
        self.tell_forgotten(node);
        let table = &self.state.table;
        let indexes = table.indexes_in(groups).filter_map(|it| self.state.indexes_entry(it.0));
        let entries = table.rows_in(groups).map(entry_of).chain(indexes);
        send_entries(self.base, (node, Lane::Background), entries);
    }

    pub(crate) fn send_fingerprint(&mut self, to: NodeId) {
        // The receiver would conclude that this node keeps the removals in its table.
        if self.state.is_unstored {
            return;
        }
        // Lost settings must not confirm those of another empty node, so this node only asks.
        let are_lost = self.state.are_lost(self.registers, self.base.here);
        let fingerprint = if are_lost { UNMATCHED } else { self.state.table.fingerprint() };
        self.base.send(to, Lane::Background, PeerMessage::BucketsFingerprint { fingerprint });
    }

    /// Another node sent a digest of its bucket settings. If it differs from this node's, the
    /// answer has a digest for each group of buckets. A node that has lost its settings answers later.
    pub(crate) fn buckets_fingerprint_received(&mut self, from: NodeId, fingerprint: u128) {
        if fingerprint == self.state.table.fingerprint() {
            self.table_confirmed();
            self.state.known_removals.table_equals(from, self.state.table.greatest_version());
        } else if self.state.are_lost(self.registers, self.base.here) {
            self.state.unanswered.insert(from);
        } else {
            self.send_groups(from);
        }
    }

    fn send_groups(&mut self, to: NodeId) {
        let groups = self.state.table.groups().to_vec();
        self.base.send(to, Lane::Background, PeerMessage::BucketGroups { groups });
    }

    /// Sends the settings of all groups that differ, and asks for the other node's.
    pub(crate) fn bucket_groups_received(&mut self, from: NodeId, groups: &[u128]) {
        let Ok(groups) = groups.try_into() else {
            self.base.counters.messages_refused += 1;
            return;
        };
        let groups = self.state.table.differing_groups(groups);
        if groups == 0 {
            self.table_confirmed();
        } else {
            self.send_buckets_in(from, groups);
            self.base.send(from, Lane::Background, PeerMessage::AskBucketGroups { groups });
        }
    }
}

fn entry_of((bucket, row): (&Bucket, &BucketRow)) -> (Bucket, Bytes) {
    (bucket.clone(), row.encode())
}

fn send_entries(
    base: &mut Base,
    (to, lane): (NodeId, Lane),
    all: impl Iterator<Item = (Bucket, Bytes)>,
) {
    for entries in Vec::from_iter(all).chunks(ENTRIES_PER_MESSAGE) {
        base.send(to, lane, PeerMessage::Buckets { acknowledge: None, entries: entries.to_vec() });
    }
}

fn policy_of(bucket: &Bucket, row: &BucketRow) -> BucketPolicy {
    let has_settings = row.entry.version > 0 && !row.is_removal;
    if has_settings { row.policy } else { BucketPolicy::default_for(bucket) }
}

fn retention_of(row: &BucketRow) -> Option<Retention> {
    row.feed.map(|feed| feed.retention)
}

/// Makes the disk agree with the table, in which version 0 stands for no row.
fn row(bucket: &Bucket, row: &BucketRow) -> StoreWrite {
    let key = rows::bucket_key(bucket);
    if row.entry.version == 0 {
        return StoreWrite::Delete { column: Column::Meta, key };
    }
    put_meta(key, row.encode())
}

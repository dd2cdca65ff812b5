//! Bucket settings: how they change, how they spread, and how requests wait for them.
//!
//! Every node keeps the settings of all buckets, and settings merge. The node that gets a change
//! stores it, sends it to all members, and answers once a majority has stored it.
//!
//! A coordinator that has not heard of a change could answer too early, with the old r or w.
//! Therefore each answer of a replica carries the version of the settings that the replica knows.
//! If that is newer than the coordinator's, the coordinator fetches the settings before it counts
//! the answer (protocol rule 2, history 28).

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_coordination::get::GetEvent;
use dynamo_coordination::put::PutEvent;
use dynamo_membership::BucketEntry;
use dynamo_messages::{Failure, Invalid, OperationId, PeerMessage, Reply};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Bucket, BucketSettings, Instant, NodeId};

use super::operations::{Operation, Origin};
use super::{Node, invalid};
use crate::config::Recovered;
use crate::effect::{Lane, StoreWrite};
use crate::replica::MetaTag;
use crate::rows;

/// Answers that may wait for newer settings. Beyond that the oldest is dropped, as if it had been
/// lost on its way.
pub(super) const GATED_MAX: usize = 4096;
/// Settings in one message: far below a frame.
const ENTRIES_PER_MESSAGE: usize = 512;

/// An answer that waits until this node knows newer settings.
#[derive(Debug)]
pub(super) struct Gated {
    pub(super) from: NodeId,
    operation: OperationId,
    bucket: Bucket,
    version: u64,
    message: PeerMessage,
}

/// A change of settings under way.
#[derive(Debug)]
pub(super) struct SetBucket {
    origin: Origin,
    bucket: Bucket,
    entry: BucketEntry,
    stored: BTreeSet<NodeId>,
    pub(super) deadline: Instant,
}

impl Node {
    pub(super) fn recover_buckets(&mut self, recovered: &Recovered) {
        for (key, value) in &recovered.meta {
            if key.first() != Some(&rows::BUCKET) {
                continue;
            }
            let entry = Bucket::new(key.slice(1..))
                .ok()
                .zip(value.as_ref().and_then(|value| BucketEntry::decode(value).ok()));
            match entry {
                Some((bucket, entry)) => {
                    self.buckets.merge_entry(bucket.clone(), entry);
                    self.reconciliation_known(&bucket);
                }
                None => self.counters.meta_rows_damaged += 1,
            }
        }
    }

    /// Tells the replica how the bucket reconciles versions, on which garbage collection depends.
    fn reconciliation_known(&mut self, bucket: &Bucket) {
        let settings = self.buckets.get(bucket).settings;
        self.replica.reconciles_by(bucket, settings.reconciliation);
    }

    pub(super) fn bucket_reply(&self, bucket: &Bucket) -> Reply {
        let entry = self.buckets.get(bucket);
        Reply::Bucket { bucket: bucket.clone(), settings: entry.settings, version: entry.version }
    }

    pub(super) fn buckets_reply(&self) -> Reply {
        let all = self.buckets.entries();
        Reply::Buckets(all.map(|(b, entry)| (b.clone(), entry.settings, entry.version)).collect())
    }

    pub(super) fn put_bucket_requested(
        &mut self,
        origin: Origin,
        bucket: Bucket,
        settings: BucketSettings,
    ) {
        let entry = match self.buckets.set(&bucket, settings) {
            Ok(entry) => entry,
            Err(error) => {
                return self.fail(origin, invalid(Invalid::Settings, error.to_string()));
            }
        };
        let id = self.new_operation();
        let deadline = self.now.monotonic + self.config.timing.request_timeout;
        let stored = BTreeSet::new();
        let set = SetBucket { origin, bucket: bucket.clone(), entry, stored, deadline };
        self.keep(id, Operation::SetBucket(set));
        self.replica.store_meta(Vec::from([row(&bucket, &entry)]), MetaTag::BucketSet(id));
        let entries = Vec::from([(bucket.clone(), entry.encode())]);
        for node in self.connected_members() {
            let entries = entries.clone();
            let message = PeerMessage::Buckets { acknowledge: Some(id), entries };
            self.send(node, Lane::Background, message);
        }
        self.store_time();
        self.settings_changed(&bucket);
    }

    pub(super) fn set_bucket_timed_out(&mut self, set: SetBucket) {
        let (reached, needed) = self.settings_quorum(&set);
        self.fail(set.origin, Failure::OutcomeUnknown { reached, needed });
    }

    /// How many admitted members have stored a change, and how many make a majority.
    fn settings_quorum(&self, set: &SetBucket) -> (u8, u8) {
        let members = self.admitted_members();
        let count = |nodes: usize| u8::try_from(nodes).unwrap_or(u8::MAX);
        (count(set.stored.intersection(&members).count()), count(members.len() / 2 + 1))
    }

    /// A member, which may be this node, has synced the settings.
    pub(super) fn bucket_stored_at(&mut self, id: OperationId, node: NodeId) {
        match self.take(id) {
            Some(Operation::SetBucket(mut set)) => {
                set.stored.insert(node);
                let (reached, needed) = self.settings_quorum(&set);
                if reached >= needed {
                    self.timers.set(id, None);
                    let (settings, version) = (set.entry.settings, set.entry.version);
                    let reply = Reply::Bucket { bucket: set.bucket, settings, version };
                    self.answer(set.origin, reply);
                } else {
                    self.keep(id, Operation::SetBucket(set));
                }
            }
            Some(other) => self.keep(id, other),
            None => {}
        }
    }

    pub(super) fn buckets_received(
        &mut self,
        from: NodeId,
        mut acknowledge: Option<OperationId>,
        entries: Vec<(Bucket, Bytes)>,
    ) {
        if let (Some(operation), []) = (acknowledge, entries.as_slice()) {
            // The sender only asks whether a piece has arrived (`send_windows`). A get waits for
            // the next piece, so the answer waits for neither the disk nor background messages.
            return self.send(from, Lane::Foreground(0), PeerMessage::BucketsStored { operation });
        }
        let mut writes = Vec::new();
        let mut changed = Vec::new();
        for (bucket, bytes) in entries {
            let Ok(entry) = BucketEntry::decode(&bytes) else {
                // A newer release may have written this entry. This node keeps nothing of it, so it
                // must not confirm the message (history 43).
                self.counters.messages_refused += 1;
                acknowledge = None;
                continue;
            };
            let merged = self.buckets.merge_entry(bucket.clone(), entry);
            let current = self.buckets.get(&bucket);
            if entry.supersedes(&current) {
                // The table has no room for this entry, so this node must not confirm it as stored.
                self.counters.messages_refused += 1;
                acknowledge = None;
                continue;
            }
            // The disk may have refused the entry that the table has. Write it again before
            // confirming it.
            if merged || acknowledge.is_some() {
                writes.push(row(&bucket, &current));
            }
            if merged {
                changed.push(bucket);
            }
        }
        if acknowledge.is_some() || !writes.is_empty() {
            let tag = acknowledge.map_or(MetaTag::Buckets, |id| MetaTag::BucketsFrom(from, id));
            self.replica.store_meta(writes, tag);
        }
        if !changed.is_empty() {
            self.store_time();
        }
        for bucket in changed {
            self.settings_changed(&bucket);
        }
    }

    /// Stores all settings if the disk has refused some. Gossip would not bring them again, because
    /// it compares the tables in memory.
    pub(super) fn store_refused_buckets(&mut self) {
        if core::mem::take(&mut self.buckets_are_unstored)
            && !planted(PlantedBug::RefusedSettingsForgotten)
        {
            let writes = self.buckets.entries().map(|(bucket, entry)| row(bucket, entry)).collect();
            self.replica.store_meta(writes, MetaTag::Buckets);
        }
    }

    pub(super) fn ask_bucket_received(&mut self, from: NodeId, bucket: &Bucket) {
        let entries = Vec::from([(bucket.clone(), self.buckets.get(bucket).encode())]);
        self.send(from, Lane::Background, PeerMessage::Buckets { acknowledge: None, entries });
    }

    pub(super) fn send_all_buckets(&mut self, node: NodeId) {
        self.send_buckets_in(node, u64::MAX);
    }

    /// Sends the settings of some groups of buckets, given as one bit for each group.
    pub(super) fn send_buckets_in(&mut self, node: NodeId, groups: u64) {
        let entries = self.buckets.entries_in(groups);
        let all: Vec<(Bucket, Bytes)> =
            entries.map(|(b, entry)| (b.clone(), entry.encode())).collect();
        for entries in all.chunks(ENTRIES_PER_MESSAGE) {
            let entries = entries.to_vec();
            self.send(node, Lane::Background, PeerMessage::Buckets { acknowledge: None, entries });
        }
    }

    /// The bucket of a get or a put. `None` for all other operations.
    pub(super) fn bucket_of(&self, id: OperationId) -> Option<Bucket> {
        match self.operations.get(&id)? {
            Operation::Get(get) => Some(get.name.bucket.clone()),
            Operation::Put(put) => Some(put.name.bucket.clone()),
            Operation::RetryCheck { intent, .. } | Operation::Minting { intent, .. } => {
                Some(intent.name.bucket.clone())
            }
            Operation::Forward { .. }
            | Operation::List(_)
            | Operation::ListQuestion { .. }
            | Operation::SetBucket(_)
            | Operation::Explain(_) => None,
        }
    }

    /// Holds an answer back until this node knows the settings that the answer refers to.
    pub(super) fn gate(
        &mut self,
        from: NodeId,
        operation: OperationId,
        bucket: Bucket,
        version: u64,
        message: PeerMessage,
    ) {
        // Drop the answers of operations that have ended. If a question for settings was lost, this
        // also allows the next answer to ask again.
        let operations = &self.operations;
        self.gated.retain(|gated| operations.contains_key(&gated.operation));
        // Count only questions for a version at least as new: an earlier question may be answered
        // with older settings.
        let asked = |g: &Gated| g.bucket == bucket && g.from == from && g.version >= version;
        let asked = self.gated.iter().any(asked);
        if !asked {
            let message = PeerMessage::AskBucket { bucket: bucket.clone() };
            self.send(from, Lane::Background, message);
        }
        if self.gated.len() >= GATED_MAX {
            self.gated.pop_front();
        }
        self.gated.push_back(Gated { from, operation, bucket, version, message });
    }

    /// Applies changed settings: counts operations under way against the new r and w, then handles
    /// the answers that waited.
    fn settings_changed(&mut self, bucket: &Bucket) {
        self.reconciliation_known(bucket);
        let of_bucket: Vec<OperationId> = self.operations.keys().copied().collect();
        for id in of_bucket {
            if self.bucket_of(id).as_ref() == Some(bucket) {
                self.evaluate_quorum_again(id);
            }
        }
        let version = self.buckets.get(bucket).version;
        let waiting = core::mem::take(&mut self.gated);
        for gated in waiting {
            if gated.bucket == *bucket && gated.version <= version {
                self.received(gated.from, gated.message);
            } else {
                self.gated.push_back(gated);
            }
        }
    }

    fn evaluate_quorum_again(&mut self, id: OperationId) {
        let now = self.now.monotonic;
        match self.take(id) {
            Some(Operation::Get(mut get)) => {
                if let Ok(quorum) = self.quorum(&get.name.bucket, &get.options) {
                    get.machine.handle(now, GetEvent::Needed(quorum.r()));
                }
                self.drive_get(id, get);
            }
            Some(Operation::Put(mut put)) => {
                if let Ok(quorum) = self.quorum(&put.name.bucket, &put.options) {
                    put.needed = quorum.w();
                    put.machine.handle(PutEvent::Needed(put.needed));
                }
                self.drive_put(id, put);
            }
            Some(Operation::Minting { mut intent, place, register }) => {
                self.renew_quorum(&mut intent);
                self.keep(id, Operation::Minting { intent, place, register });
            }
            Some(other) => self.keep(id, other),
            None => {}
        }
    }
}

fn row(bucket: &Bucket, entry: &BucketEntry) -> StoreWrite {
    StoreWrite::meta(rows::bucket_key(bucket), entry.encode())
}

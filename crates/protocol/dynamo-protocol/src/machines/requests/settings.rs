//! Changes of bucket settings and of secondary indexes, and how other requests wait for them.
//!
//! The node that gets a change stores it, sends it to all members, and answers once a majority has
//! stored it.
//!
//! A coordinator that has not heard of a change could answer too early, with the old r or w.
//! Therefore each answer of a replica carries the version of the settings that the replica knows.
//! If that is newer than the coordinator's, the coordinator fetches the settings before it counts
//! the answer. A forwarded put brings the settings of its entry node along (protocol rule 2,
//! history 28).

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_coordination::get::GetEvent;
use dynamo_membership::BucketRow;
use dynamo_messages::feed::{FEEDS_FROM, FeedSetting};
use dynamo_messages::index::{INDEXES_FROM, Index, IndexRefusal};
use dynamo_messages::{
    EXTRAS_FROM, Failure, Invalid, OperationId, PeerMessage, RESIZING_FROM, ReplicaReadReply,
    ReplicaWriteReply, Reply, RequestExtras,
};
use dynamo_terms::{Definition, IndexError, check_name};
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, Instant, NodeId, Replication, WallTime};

use super::Requests;
use super::gets::Query;
use super::operations::Operation;
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::invalid;
use crate::machines::base::replies::Origin;
use crate::machines::buckets::Buckets;
use crate::machines::membership::UNCONFIRMED;

/// Answers that may wait for newer settings. Beyond that the oldest is dropped, as if it had been
/// lost on its way.
pub(super) const GATED_MAX: usize = 4096;

/// How often a change of settings is made again because it has lost. Beyond that, it competes with
/// a concurrent change, and either may win.
const REDONE_MAX: u8 = 3;

/// An answer that waits until this node knows newer settings.
#[derive(Debug)]
pub(super) struct Gated {
    pub(super) from: NodeId,
    operation: OperationId,
    bucket: Bucket,
    version: u64,
    reply: GatedReply,
}

#[derive(Debug)]
pub(super) enum GatedReply {
    Read(Box<ReplicaReadReply>),
    Write(ReplicaWriteReply),
}

/// A change of settings under way.
#[derive(Debug)]
pub(super) struct SetBucket {
    origin: Origin,
    bucket: Bucket,
    change: Change,
    /// The N to which the r and w of the change and of its reply refer.
    n: Replication,
    /// The row that the change has made.
    row: BucketRow,
    stored: BTreeSet<NodeId>,
    /// How often the change was made again, above a row that this node had missed.
    redone: u8,
    /// Whether a majority has told its indexes, so that the present round stores the change of indexes.
    has_heard: bool,
    /// A change of indexes gets this time, so that a stalled one does not replace a later, acknowledged one.
    began: WallTime,
    pub(super) deadline: Instant,
}

/// What an operator has asked for.
#[derive(Debug)]
enum Change {
    /// Without a policy or a feed, the bucket keeps its own.
    Set(BucketSettings, Option<BucketPolicy>, Option<FeedSetting>),
    /// Also drops the bucket's indexes.
    Remove,
    /// Creates the named index with these fields, or drops it.
    Index(String, Option<Definition>),
}

impl SetBucket {
    /// Whether the change has lost against this row, and must be made again. Between two settings
    /// of one version, the greater w wins instead (history 28).
    fn must_outbid(&self, row: &BucketRow) -> bool {
        let is_tie =
            row.entry.version == self.row.entry.version && !row.is_removal && !self.row.is_removal;
        let is_of_row = !matches!(self.change, Change::Index(..));
        is_of_row && row.supersedes(&self.row) && !is_tie && self.redone < REDONE_MAX
    }
}

impl Requests<'_> {
    /// Changes a bucket's settings, and waits for a majority to store them.
    pub(crate) fn put_bucket_requested(
        &mut self,
        client: ClientId,
        bucket: Bucket,
        (settings, n): (BucketSettings, Replication),
        RequestExtras { policy, feed, .. }: RequestExtras,
    ) -> Result<(), Failure> {
        if feed.and_then(FeedSetting::retention).is_some() {
            self.membership.require(FEEDS_FROM, "a feed of changes")?;
        }
        if n != self.base.config.layout.replication() {
            self.membership.require(RESIZING_FROM, "setting a bucket for another N")?;
        }
        self.change_requested(client, bucket, Change::Set(settings, policy, feed), n);
        Ok(())
    }

    /// Removes a bucket's settings, and answers with the defaults once a majority has stored that.
    pub(crate) fn remove_bucket_requested(
        &mut self,
        client: ClientId,
        bucket: Bucket,
        n: Replication,
    ) {
        let origin = Origin::Client(client);
        match self.membership.require(EXTRAS_FROM, "removing a bucket's settings") {
            Ok(()) => self.change_requested(client, bucket, Change::Remove, n),
            Err(failure) if self.buckets.table().contains(&bucket) => self.fail(origin, failure),
            Err(_) => self.answer(origin, self.buckets.bucket_reply(&bucket, n)),
        }
    }

    /// Creates an index, and answers with the bucket's indexes once a majority has stored them.
    pub(crate) fn put_index_requested(
        &mut self,
        client: ClientId,
        Index { bucket, name, fields, .. }: Index,
    ) -> Result<(), Failure> {
        let fields = Definition::new(fields);
        let fields = fields.map_err(|error| invalid(Invalid::Settings, error.to_string()))?;
        self.index_change_requested(client, bucket, name, Some(fields))
    }

    /// Creates an index, or drops it if there are no fields.
    pub(crate) fn index_change_requested(
        &mut self,
        client: ClientId,
        bucket: Bucket,
        name: String,
        fields: Option<Definition>,
    ) -> Result<(), Failure> {
        self.membership.require(INDEXES_FROM, "a secondary index")?;
        check_name(&name).map_err(|error| invalid(Invalid::Settings, error.to_string()))?;
        let n = self.registers.shown_replication();
        self.change_requested(client, bucket, Change::Index(name, fields), n);
        Ok(())
    }

    fn change_requested(
        &mut self,
        client: ClientId,
        bucket: Bucket,
        change: Change,
        n: Replication,
    ) {
        let origin = Origin::Client(client);
        let row = match self.apply(&bucket, &change, n) {
            Ok(row) => row,
            Err(failure) => return self.fail(origin, failure),
        };
        // The change of an index waits until a majority has told its indexes. A node that is cut off would
        // otherwise make a change that later displaces an acknowledged index.
        if !matches!(change, Change::Index(..))
            && let Err(error) = self.apply_to_indexes(&bucket, &change, self.base.now.wall)
        {
            return self.refuse_index(origin, &error);
        }
        let deadline = self.base.now.monotonic + self.base.config.timing.request_timeout;
        let stored = BTreeSet::new();
        self.await_majority(SetBucket {
            origin,
            bucket: bucket.clone(),
            change,
            n,
            row,
            stored,
            redone: 0,
            has_heard: false,
            began: self.base.now.wall,
            deadline,
        });
        self.settings_changed(&bucket, row.entry.version);
    }

    /// Makes a change in this node's table.
    fn apply(
        &mut self,
        bucket: &Bucket,
        change: &Change,
        n: Replication,
    ) -> Result<BucketRow, Failure> {
        let mut buckets =
            Buckets { state: self.buckets, base: self.base, registers: self.registers };
        match *change {
            Change::Index(..) => Ok(buckets.state.table().row(bucket)),
            Change::Set(settings, policy, feed) => buckets.set(bucket, (settings, n), policy, feed),
            Change::Remove => {
                buckets.remove(bucket, &Vec::from_iter(self.membership.other_members()))
            }
        }
    }

    /// Makes the part of a change that concerns indexes. Returns whether the table lacked it.
    fn apply_to_indexes(
        &mut self,
        bucket: &Bucket,
        change: &Change,
        began: WallTime,
    ) -> Result<bool, IndexError> {
        let mut buckets =
            Buckets { state: self.buckets, base: self.base, registers: self.registers };
        match change {
            Change::Set(..) => Ok(false),
            Change::Remove => Ok(buckets.drop_indexes(bucket, None, began)),
            Change::Index(name, None) => Ok(buckets.drop_indexes(bucket, Some(name), began)),
            Change::Index(name, Some(fields)) => {
                buckets.create_index(bucket, (name, fields), began)
            }
        }
    }

    fn refuse_index(&mut self, origin: Origin, error: &IndexError) {
        let detail = error.to_string();
        match error {
            IndexError::Conflict(_) => {
                self.answer(origin, Reply::IndexRefused { reason: IndexRefusal::Conflict, detail })
            }
            _ => self.fail(origin, invalid(Invalid::Settings, detail)),
        }
    }

    fn await_majority(&mut self, set: SetBucket) {
        let parts = match set.change {
            Change::Set(..) => (true, false),
            Change::Remove => (true, self.membership.format() >= INDEXES_FROM),
            Change::Index(..) => (false, true),
        };
        let members = self.membership.connected(self.base);
        let id = Buckets { state: self.buckets, base: self.base, registers: self.registers }
            .spread(&set.bucket, parts, members);
        self.keep(id, Operation::SetBucket(Box::new(set)));
    }

    /// Merges the row that a forwarded put has brought. Refuses the put if the row is news from a node
    /// that may have been removed, so that the sender tries its next coordinator.
    pub(crate) fn forwarded_settings_received(
        &mut self,
        from: NodeId,
        bucket: &Bucket,
        row: Bytes,
    ) -> Result<(), Failure> {
        let (sent, own) = (BucketRow::decode(&row), self.buckets.table().row(bucket));
        if self.membership.is_unconfirmed(from) && sent.as_ref().is_ok_and(|it| it.supersedes(&own))
        {
            return Err(UNCONFIRMED);
        }
        // Nearly always this node has the same row, and a merge would compute three hashes.
        if sent != Ok(own) {
            self.settings_received(from, None, Vec::from([(bucket.clone(), row)]));
        }
        Ok(())
    }

    /// Merges the rows that another node has sent, and applies them to the operations under way.
    pub(crate) fn settings_received(
        &mut self,
        from: NodeId,
        acknowledge: Option<OperationId>,
        rows: Vec<(Bucket, Bytes)>,
    ) {
        let mut buckets =
            Buckets { state: self.buckets, base: self.base, registers: self.registers };
        for (bucket, version) in buckets.buckets_received(from, acknowledge, rows) {
            self.row_merged(&bucket, version);
        }
    }

    /// Another node has sent a bucket's row of this version. If a change under way has lost against
    /// it, this node had missed that row, and makes the change again above it (history 62).
    fn row_merged(&mut self, bucket: &Bucket, version: u64) {
        let row = self.buckets.table().row(bucket);
        let mut lost = self.base.operations.timed();
        lost.retain(|id| match self.state.operations.get(*id) {
            Some(Operation::SetBucket(set)) => set.bucket == *bucket && set.must_outbid(&row),
            _ => false,
        });
        for id in lost {
            let Some(set) = self.take_set_bucket(id) else { continue };
            self.end(id);
            match self.apply(bucket, &set.change, set.n) {
                Ok(row) => {
                    let (stored, redone) = (BTreeSet::new(), set.redone + 1);
                    self.await_majority(SetBucket { row, stored, redone, ..*set });
                }
                Err(failure) => self.fail(set.origin, failure),
            }
        }
        self.settings_changed(bucket, version);
    }

    pub(super) fn set_bucket_timed_out(&mut self, set: SetBucket) {
        let (reached, needed) = self.settings_quorum(&set);
        self.fail(set.origin, Failure::OutcomeUnknown { reached, needed });
    }

    /// How many admitted members have stored a change, and how many make a majority.
    fn settings_quorum(&self, set: &SetBucket) -> (u8, u8) {
        let members = self.placement.admitted_members(self.membership, self.registers);
        let count = |nodes: usize| u8::try_from(nodes).unwrap_or(u8::MAX);
        (count(set.stored.intersection(&members).count()), count(members.len() / 2 + 1))
    }

    /// A member, which may be this node, has synced the settings.
    pub(crate) fn bucket_stored_at(&mut self, id: OperationId, node: NodeId) {
        let Some(mut set) = self.take_set_bucket(id) else { return };
        set.stored.insert(node);
        let (reached, needed) = self.settings_quorum(&set);
        if reached < needed {
            return self.keep(id, Operation::SetBucket(set));
        }
        self.end(id);
        // The majority has sent the indexes that this node had missed, so it can now change them.
        if !set.has_heard {
            let has_changed = match self.apply_to_indexes(&set.bucket, &set.change, set.began) {
                Ok(has_changed) => has_changed,
                Err(error) => return self.refuse_index(set.origin, &error),
            };
            // An index that exists already may be stored on only one member.
            if has_changed || matches!(set.change, Change::Index(..)) {
                let stored = BTreeSet::new();
                return self.await_majority(SetBucket { stored, has_heard: true, ..*set });
            }
        }
        let Change::Index(name, wanted) = &set.change else {
            return self.answer(set.origin, self.buckets.reply_of(set.bucket, &set.row, set.n));
        };
        let found = self.buckets.table().indexes(&set.bucket).and_then(|it| it.get(name));
        if wanted.is_some() && found != wanted.as_ref() {
            return match found.cloned() {
                Some(other) => self.refuse_index(set.origin, &IndexError::Conflict(other)),
                // A concurrent change has removed the index, perhaps after it took effect.
                None => self.fail(set.origin, Failure::OutcomeUnknown { reached: 0, needed }),
            };
        }
        self.answer(set.origin, self.buckets.indexes_reply(Some(&set.bucket)));
    }

    /// The bucket of a get or a put. `None` for all other operations.
    pub(super) fn bucket_of(&self, id: OperationId) -> Option<&Bucket> {
        match self.state.operations.get(id)? {
            Operation::Get(get) => Some(&get.query.name.bucket),
            Operation::Read(read) => Some(&read.name.bucket),
            Operation::Put(put) => Some(&put.name.bucket),
            Operation::RetryCheck(check) => Some(&check.intent.name.bucket),
            Operation::Minting(minting) => Some(&minting.intent.name.bucket),
            Operation::Takeover(takeover) => Some(&takeover.intent.name.bucket),
            Operation::Forward(_) | Operation::SetBucket(_) => None,
        }
    }

    /// A node's link is broken, so its answers that wait for settings count as lost.
    pub(crate) fn drop_gated(&mut self, node: NodeId) {
        self.state.gated.retain(|gated| gated.from != node);
    }

    /// Holds an answer back until this node knows the settings that the answer refers to.
    pub(super) fn gate(
        &mut self,
        from: NodeId,
        operation: OperationId,
        bucket: Bucket,
        version: u64,
        reply: GatedReply,
    ) {
        // Drop the answers of operations that have ended. If a question for settings was lost, this
        // also allows the next answer to ask again.
        let operations = &self.state.operations;
        self.state.gated.retain(|gated| operations.get(gated.operation).is_some());
        // Count only questions for a version at least as new: an earlier question may be answered
        // with older settings.
        let asked = |g: &Gated| g.bucket == bucket && g.from == from && g.version >= version;
        let asked = self.state.gated.iter().any(asked);
        if !asked {
            let message = PeerMessage::AskBucket { bucket: bucket.clone() };
            self.base.send(from, Lane::Background, message);
        }
        if self.state.gated.len() >= GATED_MAX {
            self.state.gated.pop_front();
        }
        self.state.gated.push_back(Gated { from, operation, bucket, version, reply });
    }

    /// Applies changed settings: counts operations under way against the new r and w, then handles
    /// the answers that waited. `seen` is the version that this node has just learned of. The table
    /// lacks it if it is that of a forgotten removal.
    fn settings_changed(&mut self, bucket: &Bucket, seen: u64) {
        self.promote_short_gets();
        for id in self.base.operations.timed() {
            if self.bucket_of(id) == Some(bucket) {
                self.evaluate_quorum_again(id);
            }
        }
        let version = self.buckets.get(bucket).version.max(seen);
        let waiting = core::mem::take(&mut self.state.gated);
        for gated in waiting {
            if gated.bucket != *bucket || gated.version > version {
                self.state.gated.push_back(gated);
            } else if !self.membership.is_member(gated.from) {
                self.base.counters.messages_refused += 1;
            } else {
                // The answer must not wait again.
                let settings_version = 0;
                match gated.reply {
                    GatedReply::Read(reply) => self.read_reply_received(
                        gated.from,
                        ReplicaReadReply { settings_version, ..*reply },
                    ),
                    GatedReply::Write(reply) => self.write_reply_received(
                        gated.from,
                        ReplicaWriteReply { settings_version, ..reply },
                    ),
                }
            }
        }
    }

    fn evaluate_quorum_again(&mut self, id: OperationId) {
        let now = self.base.now.monotonic;
        match self.take(id) {
            Some(Operation::Get(mut get)) => {
                let Query { name, options, scope, .. } = &get.query;
                let relaxed = self.relaxed_quorum(name, options, *scope);
                if !relaxed.may_degrade {
                    get.machine.forbid_degrading();
                }
                if get.is_local {
                    if let Some(purpose) = get.purpose.take_if(|_| relaxed.local.is_none()) {
                        self.end(id);
                        return self.widen_get(purpose, &get);
                    }
                } else {
                    let needed = self.quorums(name, options).r(get.size);
                    get.machine.handle(now, GetEvent::Needed(needed));
                }
                self.drive_get(id, get);
            }
            Some(Operation::Put(mut put)) => {
                let relaxed = self.relaxed_quorum(&put.name, &put.options, put.scope);
                put.machine.restrict(relaxed.local.is_some(), relaxed.may_degrade);
                let quorums = self.quorums(&put.name, &put.options);
                put.needed = quorums.w(self.read_size(put.position));
                put.machine.need(|size| quorums.w(size));
                self.drive_put(id, put);
            }
            Some(Operation::Minting(mut minting)) => {
                self.refresh_quorum(&mut minting.intent);
                self.keep(id, Operation::Minting(minting));
            }
            Some(other) => self.keep(id, other),
            None => {}
        }
    }
}

//! Changes of bucket settings, and how other requests wait for them.
//!
//! The node that gets a change stores it, sends it to all members, and answers once a majority has
//! stored it.
//!
//! A coordinator that has not heard of a change could answer too early, with the old r or w.
//! Therefore each answer of a replica carries the version of the settings that the replica knows.
//! If that is newer than the coordinator's, the coordinator fetches the settings before it counts
//! the answer (protocol rule 2, history 28).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_coordination::get::GetEvent;
use dynamo_coordination::put::PutEvent;
use dynamo_membership::BucketRow;
use dynamo_messages::{
    EXTRAS_FROM, Failure, OperationId, PeerMessage, ReplicaReadReply, ReplicaWriteReply,
};
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, Instant, NodeId};

use super::operations::{Minting, Operation};
use super::{Origin, Requests};
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::buckets::{Buckets, reply_of};

/// Answers that may wait for newer settings. Beyond that the oldest is dropped, as if it had been
/// lost on its way.
pub(super) const GATED_MAX: usize = 4096;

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
    Read(ReplicaReadReply),
    Write(ReplicaWriteReply),
}

/// A change of settings under way.
#[derive(Debug)]
pub(super) struct SetBucket {
    origin: Origin,
    bucket: Bucket,
    row: BucketRow,
    stored: BTreeSet<NodeId>,
    pub(super) deadline: Instant,
}

impl Requests<'_> {
    /// Changes a bucket's settings, and waits for a majority to store them.
    pub(crate) fn put_bucket_requested(
        &mut self,
        client: ClientId,
        bucket: Bucket,
        settings: BucketSettings,
        policy: Option<BucketPolicy>,
    ) -> Result<(), Failure> {
        let row = self.bucket_settings().set(&bucket, settings, policy)?;
        self.await_majority(Origin::Client(client), bucket, row);
        Ok(())
    }

    pub(crate) fn remove_bucket_requested(&mut self, client: ClientId, bucket: Bucket) {
        self.remove_settings(Origin::Client(client), bucket);
    }

    /// Removes a bucket's settings, and answers with the defaults once a majority has stored that.
    pub(super) fn remove_settings(&mut self, origin: Origin, bucket: Bucket) {
        if let Err(failure) = self.membership.require(EXTRAS_FROM, "removing a bucket's settings") {
            if self.buckets.table().contains(&bucket) {
                return self.fail(origin, failure);
            }
            return self.answer(origin, self.buckets.bucket_reply(&bucket));
        }
        let others: Vec<NodeId> = self.membership.other_members().collect();
        match self.bucket_settings().remove(&bucket, &others) {
            Ok(row) => self.await_majority(origin, bucket, row),
            Err(failure) => self.fail(origin, failure),
        }
    }

    fn bucket_settings(&mut self) -> Buckets<'_> {
        Buckets { state: self.buckets, base: self.base }
    }

    /// Spreads a row that this node has changed, and applies it to the operations under way.
    fn await_majority(&mut self, origin: Origin, bucket: Bucket, row: BucketRow) {
        let members = self.membership.connected(self.base);
        let id = self.bucket_settings().spread(&bucket, members);
        let deadline = self.base.now.monotonic + self.base.config.timing.request_timeout;
        let set =
            SetBucket { origin, bucket: bucket.clone(), row, stored: BTreeSet::new(), deadline };
        self.keep(id, Operation::SetBucket(set));
        self.settings_changed(&bucket);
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
        self.answer(set.origin, reply_of(set.bucket, &set.row));
    }

    /// The bucket of a get or a put. `None` for all other operations.
    pub(super) fn bucket_of(&self, id: OperationId) -> Option<Bucket> {
        match self.state.operations.get(&id)? {
            Operation::Get(get) => Some(get.name.bucket.clone()),
            Operation::Put(put) => Some(put.name.bucket.clone()),
            Operation::RetryCheck { intent, .. } | Operation::Minting(Minting { intent, .. }) => {
                Some(intent.name.bucket.clone())
            }
            Operation::Forward(_)
            | Operation::List(_)
            | Operation::ListQuestion { .. }
            | Operation::Census(_)
            | Operation::Deletion(_)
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
        reply: GatedReply,
    ) {
        // Drop the answers of operations that have ended. If a question for settings was lost, this
        // also allows the next answer to ask again.
        let operations = &self.state.operations;
        self.state.gated.retain(|gated| operations.contains_key(&gated.operation));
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
    /// the answers that waited.
    pub(crate) fn settings_changed(&mut self, bucket: &Bucket) {
        let of_bucket: Vec<OperationId> = self.state.operations.keys().copied().collect();
        for id in of_bucket {
            if self.bucket_of(id).as_ref() == Some(bucket) {
                self.evaluate_quorum_again(id);
            }
        }
        let version = self.buckets.get(bucket).version;
        let waiting = core::mem::take(&mut self.state.gated);
        for gated in waiting {
            if gated.bucket != *bucket || gated.version > version {
                self.state.gated.push_back(gated);
            } else if !self.membership.is_member(gated.from) {
                self.base.counters.messages_refused += 1;
            } else {
                match gated.reply {
                    GatedReply::Read(reply) => self.read_reply_received(gated.from, reply),
                    GatedReply::Write(reply) => self.write_reply_received(gated.from, reply),
                }
            }
        }
    }

    fn evaluate_quorum_again(&mut self, id: OperationId) {
        let now = self.base.now.monotonic;
        match self.take(id) {
            Some(Operation::Get(mut get)) => {
                if let Ok(quorum) = self.buckets.quorum(&get.name.bucket, &get.options) {
                    get.machine.handle(now, GetEvent::Needed(quorum.r()));
                }
                self.drive_get(id, get);
            }
            Some(Operation::Put(mut put)) => {
                if let Ok(quorum) = self.buckets.quorum(&put.name.bucket, &put.options) {
                    put.needed = quorum.w();
                    put.machine.handle(PutEvent::Needed(put.needed));
                }
                self.drive_put(id, put);
            }
            Some(Operation::Minting(mut minting)) => {
                self.renew_quorum(&mut minting.intent);
                self.keep(id, Operation::Minting(minting));
            }
            Some(other) => self.keep(id, other),
            None => {}
        }
    }
}

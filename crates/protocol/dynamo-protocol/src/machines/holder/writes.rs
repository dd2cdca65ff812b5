//! Writes that other nodes send: the versions of puts, read repairs, hints and orphaned data.

use alloc::vec::Vec;

use dynamo_membership::MemberStatus;
use dynamo_messages::{
    KnownRequest, OperationId, PeerMessage, REPAIR_PAUSES_FROM, ReplicaWrite, ReplicaWriteReply,
    VersionName, WriteOutcome,
};
use dynamo_register::requests;
use dynamo_replica::{IncomingWrite, Job, Place, ReplyTo};
use dynamo_types::{Bucket, Durability, NodeId, ObjectName, PartitionId, Position};
use dynamo_versioning::DotSet;

use super::Holder;
use crate::effect::Lane;

impl Holder<'_> {
    pub(crate) fn replica_write_received(&mut self, from: NodeId, mut write: ReplicaWrite) {
        let position = Position::of_object(&write.name);
        // The next message may be a patch of this version, so the cache cannot wait for the slot.
        let is_shared = match (&mut write.pieces[..], write.register) {
            ([piece], Some(_)) => self.base.replica.chains.learn((position, &write.name), piece),
            _ => false,
        };
        self.accept_write(from, position, write, is_shared);
    }

    /// Makes a patch the whole version, which is then a write like any other.
    pub(crate) fn patch_received(
        &mut self,
        from: NodeId,
        mut write: ReplicaWrite,
        base: VersionName,
    ) {
        let position = Position::of_object(&write.name);
        if let [piece] = &mut write.pieces[..]
            && self.base.replica.chains.join((position, &write.name), base, piece)
        {
            return self.accept_write(from, position, write, true);
        }
        self.base.counters.patches_refused += 1;
        if let Some(operation) = write.operation {
            self.base.send(from, Lane::Foreground(0), PeerMessage::PatchRefused { operation });
        }
    }

    /// Passes a coordinator's write to the key's slot, as this node's own copy or as a hint.
    fn accept_write(
        &mut self,
        from: NodeId,
        position: Position,
        write: ReplicaWrite,
        is_shared: bool,
    ) {
        let partition = self.registers.partition_of(position);
        let syncs_late = self.syncs_late(partition, &write);
        let reply_to = match write.operation {
            Some(operation) => ReplyTo::Peer {
                node: from,
                operation,
                bucket: write.name.bucket.clone(),
                syncs_late,
            },
            None => ReplyTo::Nobody,
        };
        let tag = self.registers.tag(partition);
        if write.register.is_some_and(|sent| requests::is_stale(tag, sent)) {
            // Answers take this lane too, so the sender learns the configuration before it reads
            // the answer.
            self.base.send(from, Lane::Foreground(0), self.registers.announcement(partition));
            if let ReplyTo::Peer { node, operation, bucket, .. } = reply_to {
                self.send_write_reply(node, operation, &bucket, WriteOutcome::Stale);
            }
            return;
        }
        let here = self.base.here;
        let status = self.membership.status_of(here);
        // A leaving node accepts no new hints.
        let keeps_hints = status < Some(MemberStatus::Leaving);
        let is_holder = self.registers.is_holder(partition, here);
        let place = match write.hint {
            // A delayed write names no configuration: every current holder accepts it.
            None if is_holder => Some(Place::Own),
            Some(hint)
                if keeps_hints
                    && !is_holder
                    && self.registers.is_holder(partition, hint.intended) =>
            {
                Some(Place::Hint(hint.intended))
            }
            None | Some(_) => None,
        };
        let Some(place) = place else {
            self.base.counters.messages_refused += 1;
            if let ReplyTo::Peer { node, operation, bucket, .. } = reply_to {
                self.send_write_reply(node, operation, &bucket, WriteOutcome::Overloaded);
            }
            return;
        };
        if write.register.is_none() && place != Place::Own {
            self.base.rerouted_hint_at = Some(self.base.now.monotonic);
        }
        // An older release cannot pause. Counting its writes would stall anti-entropy without slowing them.
        if write.register.is_none() && self.membership.may_ask(from, REPAIR_PAUSES_FROM) {
            self.base.count_repair_received(from, &write.pieces);
        }
        let job = IncomingWrite {
            reply_to,
            register: write.register,
            pieces: write.pieces,
            state_of: None,
            acknowledging: write.hint.is_some_and(|hint| hint.acknowledging),
            durability: if syncs_late { Durability::Buffered } else { write.durability },
            deadline: Some(self.base.deadline_in(write.remaining_ms)),
            // A hint is stored whole, and counts so against its space.
            is_shared: is_shared && place == Place::Own,
        };
        self.base.replica.submit_at(position, &write.name, place, Job::Write(job));
    }

    /// Whether this is the copy of a `buffered` put that must be synced, and the other replicas
    /// are enough for the bucket's w.
    fn syncs_late(&self, partition: PartitionId, write: &ReplicaWrite) -> bool {
        if write.durability != Durability::Synced
            || write.operation.is_none()
            || write.hint.is_some()
        {
            return false;
        }
        let (table, replicas) = (self.buckets.table(), self.registers.read_set(partition));
        let settings = table.settings_for(&table.row(&write.name.bucket), replicas.replication());
        let reachable = replicas.iter().filter(|node| self.base.is_reachable(*node));
        settings.durability == Durability::Buffered
            && reachable.count() > usize::from(settings.w)
            && self.base.replica.may_sync_late()
    }

    /// A fallback names versions that it minted, and that were replaced within its hint (history 47).
    pub(crate) fn replaced_received(
        &mut self,
        from: NodeId,
        operation: OperationId,
        name: &ObjectName,
        dots: DotSet,
    ) {
        let reply_to =
            ReplyTo::Peer { node: from, operation, bucket: name.bucket.clone(), syncs_late: false };
        self.base.replica.submit(name, Place::Own, Job::Replaced { dots, reply_to });
    }

    /// A fallback reports which requests created the versions that were replaced within its hint
    /// (history 160).
    pub(crate) fn replaced_requests_received(
        &mut self,
        from: NodeId,
        operation: OperationId,
        name: &ObjectName,
        versions: Vec<KnownRequest>,
    ) {
        let reply_to =
            ReplyTo::Peer { node: from, operation, bucket: name.bucket.clone(), syncs_late: false };
        self.base.replica.submit(name, Place::Own, Job::ReplacedRequests { versions, reply_to });
    }

    pub(crate) fn send_write_reply(
        &mut self,
        node: NodeId,
        operation: OperationId,
        bucket: &Bucket,
        outcome: WriteOutcome,
    ) {
        let settings_version = self.buckets.get(bucket).version;
        let reply = ReplicaWriteReply { operation, outcome, settings_version };
        let lane = Lane::Foreground(0);
        self.base.send(node, lane, PeerMessage::WriteReply(reply));
    }
}

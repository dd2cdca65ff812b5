//! Large collections on their way: a coordinator sends and asks for patches where it can, and for whole
//! values where it must (protocol rule 13).

use dynamo_coordination::put::Placement;
use dynamo_messages::patches::{has_patchable, lone_value};
use dynamo_messages::{
    OperationId, PeerMessage, ReadOutcome, ReplicaRead, ReplicaReadReply, ReplicaWrite, VersionName,
};
use dynamo_replica::Attempt;
use dynamo_types::{Durability, NodeId};
use dynamo_versioning::Record;

use super::Requests;
use super::gets::Query;
use super::operations::{GetOperation, Operation, PutOperation};

/// A copy that a put has sent as a patch.
#[derive(Debug)]
pub(super) struct SentPatch {
    copy: Placement,
    acknowledging: bool,
    durability: Durability,
    is_first: bool,
}

impl Requests<'_> {
    /// Sends a put's write to the holder of a copy, as a patch if possible.
    pub(super) fn send_write(
        &mut self,
        put: &mut PutOperation,
        copy: Placement,
        mut write: ReplicaWrite,
        (attempt, acknowledging): (Attempt, bool),
    ) {
        let (key, now) = ((put.position, &put.name), self.base.now.monotonic);
        let patch = match &write.pieces[..] {
            [piece] => self.base.replica.chains.patch_for(key, (copy.holder, attempt), piece, now),
            _ => None,
        };
        put.patches.retain(|sent| sent.copy.holder != copy.holder);
        let base = patch.map(|(base, patch)| {
            self.base.counters.patches_sent += 1;
            let (durability, is_first) = (write.durability, matches!(attempt, Attempt::First));
            put.patches.push(SentPatch { copy, acknowledging, durability, is_first });
            write.pieces[0] = patch;
            base
        });
        self.base.send_write((copy.holder, put.position), write, base);
    }

    /// A holder lacks the base of a patch, so the put sends its version again.
    pub(crate) fn patch_refused(&mut self, id: OperationId, from: NodeId) {
        let Some(mut put) = self.take_put(id) else { return };
        if let Some(sent) = put.patches.iter().find(|sent| sent.copy.holder == from)
            && let Some(&sent_at) = put.sent.get(&from)
        {
            let &SentPatch { copy, acknowledging, durability, is_first } = sent;
            let now = self.base.now.monotonic;
            self.base.health.request_answered(from, now, now.saturating_since(sent_at));
            // After a second rejection the put sends its whole version. Doing that for every
            // pending patch after the first rejection would fill the connection's queue.
            let attempt = if is_first { Attempt::Second(sent_at) } else { Attempt::Last };
            self.send_copy_as(id, &mut put, copy, (attempt, acknowledging), durability);
        }
        self.keep(id, Operation::Put(put));
    }

    /// Sends a get's question. If this node has a version of the collection, another node answers with
    /// the patches since then, or else with its dots. Only a second question fetches its whole value.
    pub(super) fn send_question(
        &mut self,
        get: &mut GetOperation,
        node: NodeId,
        mut read: ReplicaRead,
    ) {
        let Query { position, ref name, .. } = get.query;
        let (chains, key) = (&self.base.replica.chains, (position, name));
        let Some(mut base) = chains.latest(key).filter(|_| node != self.base.here) else {
            return self.holder().ask_replica(node, position, read);
        };
        // If the replica reports a version that is not cached here, the second request uses the
        // latest cached version before it as the base. With a newer base, the replica would have to
        // send its whole value.
        match get.asked_since.iter().find(|(asked, _)| *asked == node) {
            None => {
                get.asked_since.push((node, None));
                read.value_bytes_max = 0;
            }
            // An earlier get may have met a replica that was ahead of this one.
            Some((_, Some(named))) => base = chains.latest_before(key, *named).unwrap_or(base),
            Some((_, None)) => {}
        }
        let lane = self.base.lane_of(node, position);
        self.base.send(node, lane, PeerMessage::ReadSince { read, base });
    }

    /// Caches the version that a replica has sent as a patch. The get sees an answer without values.
    pub(crate) fn read_patch_received(
        &mut self,
        from: NodeId,
        mut reply: ReplicaReadReply,
        base: VersionName,
    ) {
        let Some(Operation::Get(get)) = self.state.operations.get(reply.operation) else { return };
        if let ReadOutcome::Piece { record, without_values, .. } = &mut reply.outcome {
            self.base.replica.chains.join((get.query.position, &get.query.name), base, record);
            (*record, *without_values) = (record.without_values(), true);
        }
        self.read_reply_received(from, reply);
    }

    /// Gives an answer without values the value that this node has cached.
    pub(super) fn fill_answer(
        &self,
        get: &mut GetOperation,
        from: NodeId,
        outcome: &mut ReadOutcome,
    ) {
        let ReadOutcome::Piece { record, without_values: lacks @ true, .. } = outcome else {
            return;
        };
        *lacks = !self.base.replica.chains.fill((get.query.position, &get.query.name), record);
        let asked = get.asked_since.iter_mut().find(|(node, _)| *node == from);
        if let Some((_, named)) = asked.filter(|_| *lacks) {
            *named = lone_value(record).map(|(version, _)| version);
        }
    }

    /// The read repair of a replica that holds an earlier version of the same chain: its base and its piece.
    pub(super) fn repair_as_patch(
        &self,
        query: &Query,
        held: &Record,
        pieces: &[Record],
    ) -> Option<(VersionName, Record)> {
        let ([piece], (base, _)) = (pieces, lone_value(held)?) else { return None };
        let chains = &self.base.replica.chains;
        Some((base, chains.patch_since((query.position, &query.name), base, piece)?))
    }

    /// Whether a replica has answered with a patchable value.
    pub(crate) fn has_patchable(&self, reply: &ReplicaReadReply) -> bool {
        let ReadOutcome::Piece { record, .. } = &reply.outcome else { return false };
        self.bucket_of(reply.operation).is_some_and(|bucket| has_patchable(bucket, record))
    }
}

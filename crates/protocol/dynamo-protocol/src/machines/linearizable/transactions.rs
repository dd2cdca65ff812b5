//! Runs a commit or a snapshot as one request of a batch, so that all its versions share one Paxos entry.
//!
//! The writes of a commit get consecutive numbers in the order of their operations, and all have the commit's
//! request id and digest. Any one of them therefore identifies a retry, and gives the numbers of the others.

use alloc::format;
use alloc::vec::Vec;

use dynamo_coordination::key_request::{KeyRequest, Transaction};
use dynamo_datatypes::Recap;
use dynamo_messages::{Committed, Failure, Invalid, KnownRequest, Reply};
use dynamo_types::PartitionId;
use dynamo_types::limits::SNAPSHOT_BYTES_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_versioning::{Dot, Hlc};

use super::Linearizable;
use super::batches::Queued;
use super::evaluation::{Change, DELETION, Next, Present, Ran, RequestResult, condition_holds};
use super::reads::Batch;
use crate::machines::base::invalid;
use crate::machines::base::replies::Success;
use crate::machines::checks::Identity;

/// An operation, and what it finds.
type Found<'a> = (&'a KeyRequest, Present);

impl Linearizable<'_> {
    /// Runs a transaction, and adds all its versions to the home's entry. Any other end adds none.
    pub(super) fn run_transaction(
        &mut self,
        partition: PartitionId,
        (queued, transaction): (&Queued, &Transaction),
        batch: &mut Batch,
    ) -> Result<Ran, Failure> {
        let (mut found, mut hlc_max) = (Vec::new(), Hlc::ZERO);
        for operation in &transaction.operations {
            let record = &batch.key(&operation.name)?.record;
            self.home(partition).proposer().skip_used(record.context());
            hlc_max = hlc_max.max(record.hlc_max());
            found.push((operation, self.present(partition, record)));
        }
        let hlc = self.next_timestamp(hlc_max);
        let first = self.home(partition).proposer().next_dot();
        let next = |index: usize| Next { dot: nth_after(first, index), hlc };

        let mut changes: Vec<(&KeyRequest, Change)> = Vec::new();
        let failed = (0..).zip(&found).filter(|(_, (it, now))| !condition_holds(it, now.version()));
        let failed: Vec<u32> = failed.map(|(position, _)| position).collect();
        let result = if transaction.is_snapshot {
            RequestResult::unchanged(self.snapshot(&found), None)
        } else if let Some(result) = self.repeat_commit(queued.identity, &found, batch)? {
            result
        } else if failed.is_empty() {
            result_of_commit(writes(&found).enumerate().map(|(index, (operation, present))| {
                let (result, change) = self.evaluate(operation, present, next(index));
                changes.push((operation, change.expect("a put or a delete makes a version")));
                result
            }))
        } else {
            RequestResult::unchanged(Reply::CommitRejected { failed }, None)
        };
        if result.has_written() {
            self.check_zones(partition, |node| self.base.is_reachable(node))?;
        }
        if planted(PlantedBug::CommitIsSplit) {
            for (operation, _) in changes.split_off(changes.len().min(1)) {
                self.enqueue(None, operation.clone(), queued.deadline);
            }
        }

        // Tombstones for expired values follow, so that they leave no gap in the commit's numbers.
        let written = changes.len();
        for (operation, present) in &found {
            let is_replaced = written > 0 && operation.is_write();
            if !is_replaced && present.has_expired(&batch.known(&operation.name).record) {
                changes.push((operation, DELETION));
            }
        }
        for (operation, change) in &changes {
            if !self.has_room(partition, operation, change)? {
                return Ok(Ran::WithoutRoom);
            }
        }
        // Only full disks let tombstones overtake values here, or commits of deletes could keep all puts waiting.
        let may_overtake = written == 0 || self.lacks_space(partition);
        if !may_overtake && !self.home(partition).proposer().has_room_for_value() {
            return Ok(Ran::WithoutRoom);
        }
        for (index, (KeyRequest { name, .. }, change)) in changes.into_iter().enumerate() {
            let identity = queued.identity.filter(|_| index < written);
            let identity = identity.unwrap_or_else(|| self.own_identity());
            self.write(partition, (name, batch.known(name)), change, (next(index), identity));
        }
        Ok(Ran::With(result))
    }

    /// Even a refusal shows the values' sizes, so it must wait for the round too.
    fn snapshot(&self, found: &[Found<'_>]) -> Reply {
        let objects = found.iter().map(|(get, present)| self.object_reply(&get.name, present));
        let reply = Reply::Snapshot(objects.collect());
        let bytes = reply.value_bytes();
        if bytes <= SNAPSHOT_BYTES_MAX {
            return reply;
        }
        let detail = format!(
            "a snapshot returns at most {SNAPSHOT_BYTES_MAX} bytes, and these values have {bytes}; \
             ask for fewer keys"
        );
        Reply::Failed(invalid(Invalid::ValueTooLarge, detail))
    }

    /// The result of a commit that an earlier attempt has applied, if any written key shows such an attempt.
    fn repeat_commit(
        &mut self,
        identity: Option<Identity>,
        found: &[Found<'_>],
        batch: &mut Batch,
    ) -> Result<Option<RequestResult>, Failure> {
        let earlier = writes(found).enumerate().find_map(|(index, (write, _))| {
            Some((index, self.earlier_attempt(write, identity?, batch.known(&write.name))?))
        });
        let Some((index, earlier)) = earlier else { return Ok(None) };
        let (known, recap): (KnownRequest, Recap) = earlier?;
        self.base.counters.retries_recognised += 1;
        let first = Dot::new(known.dot.actor, known.dot.counter.saturating_sub(index as u64));
        let results = writes(found).enumerate().map(|(index, (write, present))| {
            let known = KnownRequest { dot: nth_after(first, index), ..known };
            self.repeat(write, (known, recap), &batch.known(&write.name).record, present)
        });
        Ok(Some(result_of_commit(results.collect::<Result<Vec<_>, _>>()?.into_iter())))
    }
}

fn writes<'a, 'b>(found: &'a [Found<'b>]) -> impl Iterator<Item = &'a Found<'b>> {
    found.iter().filter(|(operation, _)| operation.is_write())
}

fn nth_after(first: Dot, index: usize) -> Dot {
    Dot::new(first.actor, first.counter + index as u64)
}

/// Joins the results of a commit's puts and deletes.
fn result_of_commit(results: impl Iterator<Item = RequestResult>) -> RequestResult {
    let results: Vec<RequestResult> = results.collect();
    if results.is_empty() {
        return RequestResult::unchanged(Reply::Committed(Committed::new(Vec::new(), None)), None);
    }
    let versions = results.iter().filter_map(|result| result.version).collect();
    let mut result = RequestResult::written(Success::Committed(versions), None);
    result.expiry_of_bucket = results.iter().find_map(|result| result.expiry_of_bucket);
    result
}

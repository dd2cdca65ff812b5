//! Saves the get of a forwarded plain `SET` or `DEL`: the entry node sends its own answer along (protocol rule 15).
//!
//! If the home's record is equal, the home has its two answers. The update is then in the same state as one whose
//! home has asked the entry node at the time of that answer.

use alloc::boxed::Box;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_datatypes::Command;
use dynamo_messages::{BATCHES_FROM, EntryAnswer, Failure};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{NodeId, ObjectName, Position, RegisterTag, RequestId};
use dynamo_versioning::{EncodedRecord, Record};

use super::Requests;
use super::gets::GetResult;
use super::intent::WriteIntent;
use super::read_batches::GetTerms;
use crate::machines::base::replies::Origin;

impl Requests<'_> {
    /// This node's answer for a cancellable update whose get needs two. It can then no longer cancel the update,
    /// so it answers only for one that may run beside an attempt in doubt.
    pub(super) fn entry_answer(
        &mut self,
        request: &KeyRequest,
        home: NodeId,
        register: RegisterTag,
    ) -> Option<EntryAnswer> {
        let overwrites = matches!(&request.action, Action::Update { commands, .. } if Command::only_overwrite(commands));
        if !overwrites || self.membership.format() < BATCHES_FROM {
            return None;
        }
        let (now, id) = (self.base.now.monotonic, request.id?);
        let read_after = self.time.time_reached_at(home, now)?;
        let record = self.resting_record(request.position, &request.name, id)?.without_value()?;
        let is_admitted = self.base.replica.admit_update(now, (id, request.position), home);
        is_admitted.then(|| EntryAnswer::new(register, record, read_after))
    }

    /// Lets an update go on without its get if it can, or refuses it. Returns a write that needs its get.
    pub(super) fn use_entry_answer(
        &mut self,
        mut intent: Box<WriteIntent>,
        terms: &GetTerms,
        may_skip_get: bool,
    ) -> Option<Box<WriteIntent>> {
        let Some(answer) = intent.write.commands_mut().and_then(|it| it.entry_answer.take()) else {
            return Some(intent);
        };
        let (now, patience) = (self.base.now.monotonic, self.base.config.timing.hop_timeout);
        let mut read_after = answer.read_after;
        if planted(PlantedBug::EntryAnswerNeverAges) {
            read_after = now;
        }
        if !(read_after..read_after + patience).contains(&now) {
            // Another coordinator may have answered by now (history 140). If none was asked, the entry node sends the
            // update again.
            self.refuse(&intent, Failure::NotEnoughReplicas { reached: 1, needed: 2 });
            return None;
        }
        let Some(record) =
            may_skip_get.then(|| self.equal_record(&intent, terms, &answer)).flatten()
        else {
            return Some(intent);
        };
        self.base.counters.updates_with_entry_answer += 1;
        intent
            .write
            .commands_mut()
            .into_iter()
            .for_each(|commands| commands.read_begins(read_after));
        self.mint_after_get(*intent, record, &GetResult::of_agreement(terms, self.base.here, true));
        None
    }

    /// This node's record, if it equals the entry node's and these two answers are enough.
    fn equal_record(
        &mut self,
        intent: &WriteIntent,
        terms: &GetTerms,
        answer: &EntryAnswer,
    ) -> Option<Record> {
        let Origin::Peer { node, .. } = intent.origin else { return None };
        if terms.needed > 2
            || terms.register != answer.register
            || ![node, self.base.here].iter().all(|it| terms.replicas.contains(it))
            || self.membership.holds_testimony_of(node)
        {
            return None;
        }
        let own = self.resting_record(intent.position, &intent.name, intent.request)?;
        own.agrees_with(&answer.record).then(|| own.decode().ok()).flatten()
    }

    /// This node's cached record, unless a write is changing it. The update would replace that write unseen.
    fn resting_record(
        &mut self,
        position: Position,
        name: &ObjectName,
        request: RequestId,
    ) -> Option<EncodedRecord> {
        let is_resting = !self.base.replica.is_changing(position);
        is_resting.then(|| self.holder().cached_record(position, name, Some(request))).flatten()
    }
}

//! A turn of a slot: applies the waiting jobs in order to one copy of the record.
//!
//! A record changes nowhere else, though `copies` deletes whole partitions. A turn reaches neither the
//! slots nor the write batch: it returns the new record with a [`TurnResult`], and the slot stores both.
//!
//! # A new kind of write
//!
//! A write that makes a version is a [`Job::Put`], and [`Turn::mint`] has its steps. To decide by
//! the record, as an update does in [`updates`], add a [`PutKind`](super::PutKind).
//! `docs/internals/changing-formats.md` has the steps before and after the slot.
//!
//! Earlier jobs of the turn may have changed the record, and its store may still fail. A job that
//! would answer from that record without making a version goes to `postponed` instead, and runs again
//! after the store. [`LocalUpdate::awaits_store`] marks such an update.
//!
//! Any other change is a new [`Job`], and the compiler names the matches that need an arm.

mod attempts;
mod garbage;
mod twins;
mod updates;
mod writes;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_datatypes::Interpreter;
use dynamo_messages::WriteOutcome;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Durability, Format, NodeId, Now, PartitionId, WallTime};
use dynamo_versioning::{DotSet, HybridClock, Record};
use smallvec::SmallVec;

use super::chains::Chains;
use super::copies::Copies;
use super::hint_space::HintSpace;
use super::logs::Mention;
use super::retries::Retries;
use super::schedule::Schedule;
use super::sightings::Sightings;
use super::slots::{Place, RowContent, SlotKey};
use super::{Effects, IncomingWrite, Job, LocalPut, PutRefusal, Replica, ReplicaEffect, ReplyTo};
use crate::counters::Counters;
use crate::rows::JournalEntry;
use crate::trace::TypeTrace;

pub use updates::LocalUpdate;

/// The answers of a turn. Only a hot key has several.
pub(super) type Awaiting = SmallVec<ReplyTo, 1>;

/// One turn, and all that its jobs may use.
pub(super) struct Turn<'a> {
    now: Now,
    key: &'a SlotKey,
    partition: PartitionId,
    format: Format,
    result: TurnResult,
    /// Jobs that begin the next turn, after this one's store has ended.
    postponed: Vec<Job>,
    /// Whether an update has had its trial.
    has_tried: bool,
    copies: &'a mut Copies,
    chains: &'a mut Chains,
    schedule: &'a mut Schedule,
    retries: &'a mut Retries,
    sightings: &'a mut Sightings,
    hints: &'a HintSpace,
    clock: &'a mut HybridClock,
    traces: Option<&'a mut Vec<TypeTrace>>,
    interpreter: Option<&'a Arc<dyn Interpreter>>,
    effects: &'a mut Effects,
    counters: &'a mut Counters,
}

/// What the slot must do after a turn.
#[derive(Debug)]
pub(super) struct TurnResult {
    /// Whether the record must be stored.
    pub(super) changed: bool,
    /// Whether the key is logged for the bucket's feed, if it has one.
    pub(super) mention: Mention,
    /// Whether a version arrived that this copy had lost.
    pub(super) lost: bool,
    /// The versions for the journal.
    pub(super) entries: SmallVec<JournalEntry, 1>,
    /// The contexts to add to the horizon.
    pub(super) collected: Option<DotSet>,
    pub(super) durability: Durability,
    /// Answers that wait until the record is stored with that durability.
    pub(super) awaiting: Awaiting,
    /// Answers that wait for the checkpoint or the index rows that the turn has asked for.
    pub(super) barriers: Vec<ReplyTo>,
    /// Whether a build asks for the record's rows in the secondary indexes.
    pub(super) is_reindexed: bool,
    /// The steps of the index rows that the turn has added to the batch.
    pub(super) row_steps: usize,
    /// Bytes of the jobs that have run.
    pub(super) bytes: usize,
    /// Whether a job was a part of a client's request.
    pub(super) serves_client: bool,
    /// Whether the first job that is left waits in the schedule.
    pub(super) is_scheduled: bool,
}

impl TurnResult {
    fn answer_when_stored(&mut self, reply_to: ReplyTo, durability: Durability) {
        self.durability = self.durability.max(durability);
        self.awaiting.push(reply_to);
    }
}

impl<'a> Turn<'a> {
    pub(super) fn new(
        replica: &'a mut Replica,
        now: Now,
        key: &'a SlotKey,
        counters: &'a mut Counters,
    ) -> Self {
        let Replica {
            copies,
            chains,
            schedule,
            retries,
            sightings,
            hints,
            clock,
            traces,
            interpreter,
            effects,
            format,
            ..
        } = replica;
        Self {
            now,
            key,
            partition: copies.partition_of(key.position),
            format: *format,
            result: TurnResult {
                changed: false,
                mention: Mention::Never,
                lost: false,
                entries: SmallVec::new(),
                collected: None,
                durability: Durability::Buffered,
                awaiting: Awaiting::new(),
                barriers: Vec::new(),
                is_reindexed: false,
                row_steps: 0,
                bytes: 0,
                serves_client: false,
                is_scheduled: false,
            },
            postponed: Vec::new(),
            has_tried: false,
            copies,
            chains,
            schedule,
            retries,
            sightings,
            hints,
            clock,
            traces: traces.as_mut(),
            interpreter: interpreter.as_ref(),
            effects,
            counters,
        }
    }

    /// Applies the jobs to a copy of the stored row, and returns that copy. Jobs that must wait for
    /// its store stay in the queue.
    pub(super) fn run(
        mut self,
        before: &RowContent,
        queue: &mut VecDeque<Job>,
    ) -> (RowContent, TurnResult) {
        let mut held = RowContent { corrupt: false, ..before.clone() };
        while let Some(job) = queue.pop_front_if(|job| !self.must_wait(job)) {
            self.result.bytes += job.held_bytes();
            self.result.serves_client |= job.serves_client();
            self.apply(before, &mut held, job);
        }
        for job in self.postponed.into_iter().rev() {
            self.result.bytes -= job.held_bytes();
            queue.push_front(job);
        }
        (held, self.result)
    }

    /// A collection check may not report a change that is not stored yet. And after a collection,
    /// the horizon covers the collected versions only once that is stored. A put also waits while the worker
    /// has the dot that it would take.
    fn must_wait(&self, job: &Job) -> bool {
        // A collection check runs in the slot so that it reads the record and the horizon at the
        // same moment.
        let is_check = matches!(job, Job::CheckCollected { .. });
        (is_check && self.result.changed)
            || self.result.collected.is_some()
            || self.result.is_scheduled
            || matches!(job, Job::Put(_)) && self.schedule.has_taken_dot(self.partition, self.key)
    }

    /// Applies one job to `held`, which has the changes of the turn's earlier jobs.
    fn apply(&mut self, before: &RowContent, held: &mut RowContent, job: Job) {
        let bytes = job.held_bytes() as u64;
        self.note_mention(&job);
        let has_no_room = |acknowledging| {
            self.key.place != Place::Own && !self.hints.admits(bytes, acknowledging)
        };
        match job {
            Job::Put(LocalPut { operation, .. }) if has_no_room(true) => {
                self.counters.hints_refused += 1;
                let refusal = PutRefusal::HintsFull;
                self.effects.push_back(ReplicaEffect::Refused { operation, refusal });
            }
            Job::Write(write) if has_no_room(write.acknowledging) => {
                self.counters.hints_refused += 1;
                self.refuse_write(write.reply_to, WriteOutcome::HintsFull);
            }
            Job::Put(put) => self.mint(held, put),
            Job::Write(write) => self.merge(held, write),
            Job::HintTaken { intended, record } => {
                self.hint_taken(held, intended, &record);
                self.result.changed |= before.corrupt;
            }
            Job::CheckCollected { asker, dots, twins } => {
                self.check_collected(held, asker, dots, twins);
            }
            Job::Collect => self.collect(held),
            Job::DropVersions { dots, reply_to } => self.drop_versions(held, dots, reply_to),
            Job::Replaced { dots, reply_to } => {
                self.take_replaced(&before.stored.record, &dots, reply_to)
            }
            Job::ReplacedRequests { versions, reply_to } => {
                self.take_replaced_requests(held, &versions, reply_to);
            }
            Job::Reindex(reply_to) => {
                self.result.is_reindexed = true;
                self.result.barriers.push(reply_to);
            }
            // Delete the row, unless a write has filled it again.
            Job::DropCorrupt => self.result.changed |= held.stored.record.is_empty(),
            Job::DropCorruptHint(_) => self.result.changed |= before.corrupt,
        }
    }

    fn note_mention(&mut self, job: &Job) {
        let mut mention = match job {
            Job::Write(IncomingWrite { register: Some(_), .. }) => Mention::Always,
            Job::Put(_)
            | Job::Write(IncomingWrite { state_of: None, .. })
            | Job::ReplacedRequests { .. } => Mention::IfChanged,
            _ if self.copies.logs_exchanges(self.partition) => Mention::IfChanged,
            _ => Mention::Never,
        };
        if planted(PlantedBug::FeedOmitsRepairs) {
            mention = if matches!(job, Job::Write(it) if it.register.is_none()) {
                Mention::Never
            } else {
                mention
            };
        }
        if planted(PlantedBug::FeedLogsAtCoordinator) {
            mention = if matches!(job, Job::Write(it) if it.register.is_some()) {
                Mention::Never
            } else {
                mention
            };
        }
        self.result.mention = self.result.mention.max(mention);
    }

    /// The clock and the time from which a put's version gets its timestamp.
    fn clock_for(&self, job: &LocalPut) -> (HybridClock, WallTime) {
        let Some(stamp) = job.stamp else { return (self.clock.clone(), self.now.wall) };
        let mut stopped = HybridClock::new();
        stopped.observe(stamp);
        (stopped, WallTime(0))
    }

    fn check_own_dots(&mut self, dots: &DotSet) {
        self.copies.check_own_dots(self.partition, dots, self.effects);
    }

    fn check_reserved_dots(&mut self, dots: &DotSet) {
        self.copies.check_reserved_dots(self.partition, self.key.position, dots, self.effects);
    }

    fn refuse_write(&mut self, reply_to: ReplyTo, outcome: WriteOutcome) {
        self.effects.push_back(ReplicaEffect::Answer { reply_to, outcome });
    }

    /// Removes a hint that its intended node has stored, unless it has changed since it was sent
    /// (history 7).
    fn hint_taken(&mut self, held: &mut RowContent, intended: NodeId, taken: &Record) {
        if held.stored.record.is_empty() {
            return;
        }
        let mut is_unchanged = held.stored.record == *taken;
        if planted(PlantedBug::HintRemovedUnseen) {
            is_unchanged = true;
        }
        if is_unchanged {
            *held = RowContent::default();
            self.result.changed = true;
        } else {
            self.effects.push_back(ReplicaEffect::HintKept { intended });
        }
    }
}

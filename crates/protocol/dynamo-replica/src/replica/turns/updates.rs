//! Runs the commands of an update in the key's slot, on the merge of the row and of what the
//! coordinator has read. The new state becomes an ordinary put that replaces both.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_datatypes::{Command, CommandError, Outcome, Recap, State, Writer};
use dynamo_messages::{ATTEMPTS_FROM, KnownRequest};
use dynamo_types::{Instant, ObjectName, WallTime};
use dynamo_versioning::{Content, Dot, DotMint, DotSet, Hlc, Record, apply_put};

use super::Turn;
use crate::replica::copies::collected_of;
use crate::replica::schedule::{Overflow, Waiter};
use crate::replica::slots::{Place, RowContent, SlotKey};
use crate::replica::task::{self, Computed, Next, Task, TaskKind, UpdateTask, fitted};
use crate::replica::{LocalPut, PutRefusal, ReplicaEffect, with_recap};
use crate::trace::{CommandRun, TypeTrace};

/// What has become of an update's commands.
pub(super) enum Ran {
    /// The job's put is filled in.
    WithVersion,
    WithoutVersion,
    /// They run again once the turn's store has ended.
    NotBeforeStore,
    /// They run again when the schedule wakes the slot.
    NotYet,
}

/// An update that this node coordinates.
#[derive(Debug, Clone)]
pub struct LocalUpdate {
    /// The object that the commands change.
    pub name: ObjectName,
    /// They run in this order, and make at most one version.
    pub commands: Arc<[Command]>,
    /// What the commands and the record hold in memory.
    pub bytes: usize,
    /// If true, one failed command prevents the version.
    pub atomic: bool,
    /// Whether another attempt was made. It must find this one, even if nothing changes.
    pub has_rival: bool,
    /// For a `SET` or `DEL` that its sender no longer waits for: it does not run on a later write than this.
    pub overdue_stamp: Option<Hlc>,
    /// From when the slot refuses the update as stale, because its get is too old.
    pub stale_at: Option<Instant>,
    /// Whether the commands have changed nothing in a record that was not stored yet. They run again
    /// when that store has ended.
    pub awaits_store: bool,
    /// Whether a store before it has failed. The slot then refuses the update as stale, however young its get is.
    pub needs_new_get: bool,
    /// Whether an attempt in doubt may have deleted a value that this one's degraded get has missed.
    pub may_miss_value: bool,
    /// Whether its slot has waited in the schedule.
    pub has_waited: bool,
    /// What the update's get has found.
    pub read: Record,
    /// Whether that get has read a replica. If not, and this copy is incomplete, the commands see a partial state.
    pub has_read_replica: bool,
    /// Whether that get included a majority of the replicas.
    pub has_read_quorum: bool,
    /// The cluster's time.
    pub now: WallTime,
    /// By how much that time may be behind. The commands are lengthened already, but not their scripts' calls.
    pub clock_doubt: Duration,
    /// Commands may not grow the value beyond this many bytes.
    pub value_bytes_max: usize,
    /// Replaces `value_bytes_max` for sets, hashes and sorted sets.
    pub collection_bytes_max: Option<usize>,
}

impl Turn<'_> {
    /// Runs the commands, and fills in the job's put.
    pub(super) fn run_commands(
        &mut self,
        held: &RowContent,
        update: &mut LocalUpdate,
        job: &mut LocalPut,
    ) -> Result<Ran, PutRefusal> {
        let (now, id, &SlotKey { position, place, .. }) = (self.now, self.partition, self.key);
        let is_stale = update.stale_at.is_some_and(|stale_at| now.monotonic >= stale_at);
        // Another get would send a `SET` or `DEL` to the end of the worker's queue, again and again. Its
        // timestamp loses against every later write, so it may run unless it would replace one.
        let may_run_late = update.has_waited
            && self.format >= ATTEMPTS_FROM
            && Command::only_overwrite(&update.commands);
        if update.needs_new_get || is_stale && !may_run_late {
            return Err(PutRefusal::Stale);
        }
        // If this machine was reverted, the get may show versions that this process has forgotten.
        self.check_own_dots(update.read.context());
        let is_complete = place == Place::Own && self.copies.is_complete(id);
        let base =
            self.base_of(&held.stored.record, core::mem::take(&mut update.read), is_complete);
        // An incomplete copy does not build on all of its row, but the new timestamp beats all of it.
        let newest = base.hlc_max().max(held.stored.record.hlc_max());
        // The next coordinator may have answered, and this attempt would replace a later write.
        if update.overdue_stamp.is_some_and(|stamp| newest > stamp) {
            return Err(PutRefusal::Overtaken);
        }
        // A late `SET` or `DEL` keeps its old read only if no later write is visible. Otherwise it
        // reads again, and is rejected if it is overdue by then: the forwarding node may have
        // missed `ForwardWaits` and tried another coordinator.
        if is_stale && job.stamp.is_none_or(|stamp| newest > stamp) {
            return Err(PutRefusal::Stale);
        }
        let writer = self.writer_for(held, (update, job), &base, is_complete);
        let finished = self.take_finished(update, &base, &writer, is_complete);
        let (computed, relied_on) = match finished {
            Some(finished) => finished,
            None => match self.try_commands(held, (update, job), &base, is_complete) {
                Ok(computed) => (computed, None),
                Err(later) => {
                    update.read = base;
                    return Ok(later);
                }
            },
        };
        let (mut outcomes, next) = computed?;
        let makes_version = next.is_some();
        if update.awaits_store && !makes_version {
            return Ok(Ran::NotBeforeStore);
        }
        if !self.schedule.hold(&mut outcomes) {
            return Err(PutRefusal::Overloaded);
        }
        let version = match next {
            Some(Next::Whole(version)) => Some(version),
            Some(Next::Chained(next)) => {
                let version =
                    self.chains.version_after((position, &update.name), &base, next, &writer);
                Some(fitted(version, &update.commands, update.now)?)
            }
            None => None,
        };
        let traced_state = match &version {
            Some((Content::Value { bytes, .. }, _)) if self.traces.is_some() => {
                Some(State::decode(bytes).map_err(PutRefusal::UnreadableState)?)
            }
            Some(_) | None => None,
        };
        if let Some(version) = version {
            (job.put.content, job.put.expires_at) = version;
            // Without this, each update would bring back what a replica has cut from its context.
            let history =
                self.copies.settled_history(id, place, &held.stored.record, base.context());
            job.put.context = base.context().clone();
            job.put.context.subtract(&history);
            job.put.context_hlc = base.hlc_max();
        }
        if let Some(traces) = &mut self.traces {
            let run = CommandRun {
                request: Some(job.put.request),
                commands: update.commands.to_vec(),
                now: update.now,
                has_read_quorum: update.has_read_quorum,
                outcomes: outcomes.clone(),
                version: traced_state.map(|state| (writer.dot, writer.timestamp, state)),
            };
            let settled =
                relied_on.unwrap_or_else(|| self.copies.partition(id).settled_dots().clone());
            let (name, base) = (update.name.clone(), base.dots().collect());
            traces.push(TypeTrace { name, base, settled, is_complete, run: Some(run) });
        }
        if makes_version {
            if update.may_miss_value {
                doubt_first_delete(&update.commands, &mut outcomes);
            }
            if self.format >= ATTEMPTS_FROM {
                job.put.digest = with_recap(job.put.digest, Recap::of(&update.commands, &outcomes));
            }
        }
        let operation = job.operation;
        self.effects.push_back(ReplicaEffect::CommandsRan { operation, outcomes, makes_version });
        Ok(if makes_version { Ran::WithVersion } else { Ran::WithoutVersion })
    }

    /// An update's writer, without what it borrows. `apply_put` will give the version its dot and timestamp.
    fn writer_for(
        &mut self,
        held: &RowContent,
        (update, job): (&LocalUpdate, &LocalPut),
        base: &Record,
        is_complete: bool,
    ) -> Writer<'static> {
        let (mut clock, wall) = self.clock_for(job);
        let timestamp = clock.tick(wall, base.hlc_max().max(held.stored.record.hlc_max()));
        let partition = self.copies.partition(self.partition);
        let mut writer = Writer::new(partition.next_dot(self.key.position), timestamp, update.now);
        writer.generation = Writer::generation_of(job.put.request, &update.commands, writer.dot);
        writer.previous = last_own_write(held, self.key.place, partition.mint());
        // A removal needs the row or the reply of a complete replica. Otherwise it could succeed
        // without removing anything (history 25).
        writer.is_partial = !is_complete && !update.has_read_replica;
        writer.limits_unseen_increments = update.has_read_quorum;
        writer.bytes_max = update.value_bytes_max;
        writer.collection_bytes_max = update.collection_bytes_max;
        writer.patches_above = self.chains.patches_above();
        writer.stores_unchanged = update.has_rival;
        writer.clock_doubt = update.clock_doubt;
        writer
    }

    /// Runs the commands now if they are short. Otherwise they wait, or go to the worker.
    fn try_commands(
        &mut self,
        held: &RowContent,
        (update, job): (&LocalUpdate, &mut LocalPut),
        base: &Record,
        is_complete: bool,
    ) -> Result<Computed, Ran> {
        let (now, slot, key) = (self.now.monotonic, self.key, (self.key.position, &update.name));
        // Being woken entitles a slot to one full trial, however many updates it has.
        let is_first = !core::mem::replace(&mut self.has_tried, true);
        let waiter = (is_first && self.schedule.has_woken()).then(|| Waiter::Slot(slot.clone()));
        let trial = self.schedule.trial(now, waiter);
        let interpreter = task::interpreter_for(self.interpreter, &key.1.bucket, &update.commands);
        let mut writer: Writer<'_> = self.writer_for(held, (update, job), base, is_complete);
        let settled = is_complete.then(|| self.copies.partition(self.partition).settled_dots());
        (writer.settled, writer.interpreter) = (settled, interpreter.as_deref());
        writer.budget = Some(&trial.budget);
        let mut loan = self.chains.lend(key, base);
        let computed = task::update(base, &mut loan, writer, &update.commands, update.atomic);
        self.schedule.spend(now, &trial.budget);
        self.counters.work_steps += trial.budget.spent() as u64;
        // The worker gets only a row that is stored, because its slot will load that again.
        let overflow = (trial.has_failed() && !update.awaits_store)
            .then(|| self.schedule.overflow(&trial, Waiter::Slot(slot.clone())));
        if overflow != Some(Overflow::Delegates) {
            self.chains.take_back(key, &mut loan);
            return match overflow {
                Some(_) => Err(Ran::NotYet),
                None if trial.has_failed() => Err(Ran::NotBeforeStore),
                None => Ok(computed),
            };
        }
        // The result holds the timestamp, so the job's clock stands still from here on.
        let (timestamp, settled) = (writer.timestamp, settled.cloned());
        job.stamp.get_or_insert(timestamp);
        let writer = self.writer_for(held, (update, job), base, is_complete);
        let task = Task {
            key: (key.0, key.1.clone()),
            record: base.clone(),
            loan,
            commands: Arc::clone(&update.commands),
            interpreter: self.interpreter.cloned(),
            kind: TaskKind::Update(Box::new(UpdateTask {
                writer,
                settled,
                atomic: update.atomic,
                computed: None,
            })),
        };
        self.schedule.delegate(Waiter::Slot(slot.clone()), Some(self.partition), task);
        Err(Ran::NotYet)
    }

    /// The worker's result, if the update would compute the same now. Also returns the settled versions on
    /// which it has relied.
    fn take_finished(
        &mut self,
        update: &LocalUpdate,
        base: &Record,
        writer: &Writer<'_>,
        is_complete: bool,
    ) -> Option<(Computed, Option<DotSet>)> {
        let Task { record, commands, kind, .. } = *self.schedule.take_finished(self.key)?;
        let TaskKind::Update(task) = kind else {
            unreachable!("the task of a slot is an update");
        };
        let UpdateTask { writer: then, settled, computed, .. } = *task;
        let inputs = |it: &Writer<'_>| {
            let flags = (it.is_partial, it.limits_unseen_increments, it.stores_unchanged);
            (it.dot, it.timestamp, it.now, it.previous, flags)
        };
        // The partition may have been wiped or transferred while the worker ran, so the result is
        // valid only if the reloaded row gives the same versions, dot and timestamp.
        let is_same = Arc::ptr_eq(&commands, &update.commands)
            && inputs(&then) == inputs(writer)
            && settled.is_some() == is_complete
            && record.dots().eq(base.dots());
        self.counters.long_work_discarded += u64::from(!is_same);
        computed.filter(|_| is_same).map(|computed| (computed, settled))
    }

    /// Replaces settled versions that merge to nothing by the state of an absent key, which is collected
    /// like that of any delete. Returns whether it did.
    ///
    /// The replica cannot just collect them: members send each other single versions, and one that arrives
    /// alone shows its value (history 135).
    pub(super) fn replace_void_versions(&mut self, held: &mut RowContent) -> bool {
        let (id, SlotKey { name, position, .. }) = (self.partition, self.key);
        let record = &held.stored.record;
        let void = self.copies.void_state(id, name, record);
        let Some((mut state, now)) = void.filter(|_| self.is_complete_copy()) else { return false };
        let timestamp = self.clock.clone().tick(self.now.wall, record.hlc_max());
        let partition = self.copies.partition(id);
        let dot = partition.next_dot(*position);
        let mut writer = Writer::new(dot, timestamp, now);
        (writer.settled, writer.stores_unchanged) = (Some(partition.settled_dots()), true);
        let outcomes = state.update(writer, &[]).outcomes;
        let Ok(version) = fitted(state.to_version(now), &[], now) else { return false };
        if let Some(traces) = &mut self.traces {
            let version = Some((dot, timestamp, state));
            let run = Some(CommandRun {
                request: None,
                commands: Vec::new(),
                now,
                has_read_quorum: false,
                outcomes,
                version,
            });
            let (name, base) = (name.clone(), record.dots().collect());
            let settled = partition.settled_dots().clone();
            traces.push(TypeTrace { name, base, settled, is_complete: true, run });
        }
        let put = self.own_put(held, record.context().clone(), version);
        let (request, digest) = (put.request, put.digest);
        let (mint, _) = self.copies.mint_for(id, *position);
        apply_put(&mut held.stored, mint, self.clock, self.now.wall, put, usize::MAX)
            .expect("the put replaces every version");
        self.note_own_version(held, KnownRequest { request, digest, dot });
        true
    }

    /// The versions that an update builds on.
    fn base_of(&mut self, row: &Record, mut read: Record, is_complete: bool) -> Record {
        let partition = self.copies.partition(self.partition);
        if is_complete {
            // The get may be older than a collection here.
            for dot in collected_of(row, partition.clock(), read.dots()) {
                read.forget(dot);
            }
            read.merge(row);
        } else {
            // The rest of such a row may be data that was deleted, and whose delete was collected.
            let own = row.dots().filter(|dot| dot.actor == partition.mint().actor());
            for version in own.filter_map(|dot| row.version(dot)) {
                read.merge(&version);
            }
        }
        read
    }
}

/// "There was no value" would be a guess, because the other attempt may have deleted one (history 138).
fn doubt_first_delete(commands: &[Command], outcomes: &mut [Outcome]) {
    let first_write = commands.iter().zip(outcomes).find(|(command, _)| !command.is_read());
    if let Some((Command::Delete, outcome @ Outcome::Flag(false))) = first_write {
        *outcome = Outcome::Failed(CommandError::ResultLost);
    }
}

/// This process's last version in the row, unless a later one may exist that the row does not show.
fn last_own_write(held: &RowContent, place: Place, mint: &DotMint) -> Option<Dot> {
    let counter = match place {
        Place::Own => held.stored.own.filter(|own| own.actor == mint.actor())?.counter,
        Place::Hint(_) => held.minted.last_interval(mint.actor())?.1,
    };
    (counter > mint.floor()).then(|| Dot::new(mint.actor(), counter))
}

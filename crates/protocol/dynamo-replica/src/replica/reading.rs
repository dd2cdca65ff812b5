//! Runs commands that only read, within the [`schedule`](super::schedule).

use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_datatypes::{Command, DecodeError, Outcome};
use dynamo_messages::OperationId;
use dynamo_types::{Instant, ObjectName, Position, WallTime};
use dynamo_versioning::Record;

use super::Replica;
use super::chains::{Loan, Named};
use super::schedule::{Overflow, Trial, Waiter};
use super::task::{self, Task, TaskKind};
use crate::counters::Counters;

/// Commands, and the record that they read.
#[derive(Debug, Clone, Copy)]
pub struct Reading<'a> {
    /// The object's name and its position, by which the cache finds a decoded collection.
    pub key: (Position, &'a ObjectName),
    /// The versions whose merged state the commands read.
    pub record: &'a Record,
    /// Read-only commands, which run in this order.
    pub commands: &'a [Command],
    /// The time by which values expire.
    pub wall: WallTime,
    /// Whether the record is the key's present value, so that the cache should have it.
    pub is_present: bool,
}

impl Replica {
    /// Runs the commands now if they are short. `id` names a reading that has waited. Hand a failed trial to
    /// [`postpone_reading`](Self::postpone_reading).
    pub fn try_reading(
        &mut self,
        (now, counters): (Instant, &mut Counters),
        id: Option<OperationId>,
        Reading { key, record, commands, wall, is_present }: Reading<'_>,
    ) -> Result<Result<Vec<Outcome>, DecodeError>, Trial> {
        let trial = self.schedule.trial(now, id.map(Waiter::Operation));
        let mut loan = self.lend_for_reading(key, record, is_present);
        let interpreter = task::interpreter_for(self.interpreter.as_ref(), &key.1.bucket, commands);
        let interpreter = interpreter.as_deref();
        let outcomes = task::read(record, &mut loan, wall, commands, interpreter, &trial.budget);
        self.chains.take_back(key, &mut loan);
        self.schedule.spend(now, &trial.budget);
        counters.work_steps += trial.budget.spent() as u64;
        if trial.has_failed() { Err(trial) } else { Ok(outcomes) }
    }

    /// Gives the commands to the worker, or lets them wait until the schedule wakes the operation.
    pub fn postpone_reading(
        &mut self,
        trial: &Trial,
        id: OperationId,
        Reading { key, record, commands, wall, is_present }: Reading<'_>,
    ) -> Overflow {
        let overflow = self.schedule.overflow(trial, Waiter::Operation(id));
        if overflow == Overflow::Delegates {
            let task = Task {
                key: (key.0, key.1.clone()),
                record: record.clone(),
                loan: self.lend_for_reading(key, record, is_present),
                commands: Arc::from(commands),
                interpreter: self.interpreter.clone(),
                kind: TaskKind::Read { now: wall, outcomes: None },
            };
            self.schedule.delegate(Waiter::Operation(id), None, task);
        }
        overflow
    }

    fn lend_for_reading(
        &mut self,
        key: Named<'_>,
        record: &Record,
        is_present: bool,
    ) -> Option<Loan> {
        let is_cacheable = is_present && !self.chains.is_too_small_for(record.value_bytes());
        is_cacheable.then(|| self.chains.lend(key, record)).flatten()
    }
}

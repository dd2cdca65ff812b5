//! Checks the values of a write against the limits of secondary indexes, within the schedule's budget.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::{Command, Interpreter};
use dynamo_messages::OperationId;
use dynamo_terms::{Definition, TooLarge, check_size};
use dynamo_types::{Bucket, Instant, Key};

use super::terms::{parsing_steps, row_steps};
use crate::replica::{Computation, Replica, Trial, Waiter};

/// The values of one write, with the indexes that must be able to hold them.
#[derive(Debug)]
pub struct SizeCheck {
    indexes: Vec<Definition>,
    values: Vec<(Key, Bytes)>,
    outcome: Option<Result<(), TooLarge>>,
}

impl SizeCheck {
    /// Copies the definitions and values, because the worker may need them.
    pub fn new<'a>(
        indexes: impl Iterator<Item = &'a Definition>,
        values: impl Iterator<Item = (&'a Key, &'a Bytes)>,
    ) -> Self {
        let values = values.map(|(key, value)| (key.clone(), value.clone())).collect();
        Self { indexes: indexes.cloned().collect(), values, outcome: None }
    }

    /// The first limit that a value exceeds. This parses the values, unless the worker has done so.
    pub fn outcome(&self) -> Result<(), TooLarge> {
        let check = |(key, value): &(Key, Bytes)| check_size(&self.indexes, key.as_bytes(), value);
        self.outcome.unwrap_or_else(|| self.values.iter().try_for_each(check))
    }
}

impl Computation for SizeCheck {
    fn run(&mut self, _: &[Command], _: Option<&dyn Interpreter>) {
        self.outcome = Some(self.outcome());
    }
}

impl Replica {
    /// Runs a check if this iteration has time for it. Otherwise, pass the trial and the check to
    /// [`postpone_computation`](Self::postpone_computation). `woken` identifies an operation that has waited.
    pub fn try_size_check(
        &mut self,
        now: Instant,
        woken: Option<OperationId>,
        (bucket, check): (&Bucket, &SizeCheck),
    ) -> Result<Result<(), TooLarge>, Trial> {
        // A linearizable write is acknowledged before its rows are made. Charging them here makes the next
        // write wait behind the rows that this node has yet to make.
        let makes_rows = bucket.is_linearizable();
        let steps_of = |(_, value): &(Key, Bytes)| {
            let rows = makes_rows.then(|| row_steps(check.indexes.iter(), value));
            parsing_steps(value) + rows.unwrap_or(0)
        };
        let steps = check.values.iter().map(steps_of).sum();
        let trial = self.schedule.trial_of(now, woken.map(Waiter::Operation), makes_rows);
        if !trial.has_room_for(steps) {
            return Err(trial);
        }
        self.schedule.spend_steps(now, steps);
        Ok(check.outcome())
    }

    /// Takes the check of a linearizable write out of the schedule, where it may wait for the disk.
    pub fn cancel_size_check(&mut self, id: OperationId) {
        self.schedule.cancel(id);
    }
}

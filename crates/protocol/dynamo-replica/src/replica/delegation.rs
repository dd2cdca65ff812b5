//! How the node uses the [`schedule`](super::schedule): it wakes waiting requests, runs its own computations
//! within a budget, and passes tasks to and from the shell's worker (protocol rule 16).

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;

use dynamo_datatypes::{Budget, Command, DecodeError, Interpreter, Outcome};
use dynamo_messages::OperationId;
use dynamo_types::{Bucket, Instant, ObjectName, Position};
use dynamo_versioning::Record;

use super::Replica;
use super::schedule::{Overflow, Trial, Waiter};
use super::task::{Computation, Task, TaskKind, interpreter_for};
use crate::counters::Counters;
use crate::long_work::LongWorkSettings;

/// What the worker has computed for an operation.
#[derive(Debug)]
pub enum TaskResult {
    /// The outcomes of the commands given to [`Replica::postpone_reading`].
    Read(Result<Vec<Outcome>, DecodeError>),
    /// The computation given to [`Replica::postpone_computation`], after it has run.
    Computed(Box<dyn Computation>),
}

impl Replica {
    /// Limits the steps of commands in each event-loop iteration, and offloads longer work. Without this
    /// call, all commands run immediately.
    pub fn delegate_long_work(&mut self, settings: LongWorkSettings) {
        self.chains.discard_with(settings.discard);
        self.schedule.enable(settings);
    }

    /// The task for the shell's worker. No other task follows until [`finish_task`](Self::finish_task) is called.
    #[inline]
    pub fn poll_task(&mut self) -> Option<Box<Task>> {
        self.schedule.poll_task()
    }

    /// Takes back a task that has run. Returns the result if an operation waits for it. If a slot waits,
    /// that slot continues instead.
    ///
    /// # Panics
    /// The task is that of another replica, or has not run.
    pub fn finish_task(&mut self, mut task: Box<Task>) -> Option<(OperationId, TaskResult)> {
        self.chains.take_back((task.key.0, &task.key.1), &mut task.loan);
        match self.schedule.finish(task) {
            (Waiter::Slot(key), task) => {
                let parsed = task.and_then(|task| match task.kind {
                    TaskKind::Other(parsed) => (parsed as Box<dyn Any>).downcast().ok(),
                    TaskKind::Read { .. } | TaskKind::Update(_) => None,
                });
                self.wake_slot_with(&key, parsed);
                None
            }
            (Waiter::Operation(id), task) => match task.map(|it| it.kind) {
                Some(TaskKind::Other(computation)) => Some((id, TaskResult::Computed(computation))),
                Some(TaskKind::Read { outcomes: Some(outcomes), .. }) => {
                    Some((id, TaskResult::Read(outcomes)))
                }
                _ => unreachable!("the finished task of an operation has its result"),
            },
        }
    }

    /// The next request to wake. Pass a slot to [`wake_slot`](Self::wake_slot). Resume an operation, and then
    /// call [`operation_has_run`](Self::operation_has_run).
    #[inline]
    pub fn next_waiter(&mut self, now: Instant) -> Option<Waiter> {
        self.schedule.next(now)
    }

    /// Ends the wake-up of an operation, and frees the worker if the operation has not used it.
    pub fn operation_has_run(&mut self, id: OperationId) {
        self.schedule.has_run(|| Waiter::Operation(id));
    }

    /// Whether decoding a value of this size may exceed the steps that a request gets without waiting.
    #[inline]
    pub fn is_slow_to_decode(&self, value_bytes: usize) -> bool {
        self.schedule.is_large(value_bytes)
    }

    /// Counts outcomes in the shell's memory for results. Returns false if there is no room.
    pub fn hold_outcomes(&self, outcomes: &mut [Outcome]) -> bool {
        self.schedule.hold(outcomes)
    }

    /// Calls `compute` with the commands' interpreter and a budget. `woken` identifies an operation that has
    /// waited. If the budget is exceeded, pass the trial to [`postpone_computation`](Self::postpone_computation).
    pub fn try_computation<T>(
        &mut self,
        (now, counters): (Instant, &mut Counters),
        woken: Option<OperationId>,
        (bucket, commands): (&Bucket, &[Command]),
        compute: impl FnOnce(Option<&dyn Interpreter>, &Budget) -> T,
    ) -> Result<T, Trial> {
        let trial = self.schedule.trial(now, woken.map(Waiter::Operation));
        let interpreter = interpreter_for(self.interpreter.as_ref(), bucket, commands);
        let computed = compute(interpreter.as_deref(), &trial.budget);
        self.schedule.spend(now, &trial.budget);
        counters.work_steps += trial.budget.spent() as u64;
        if trial.has_failed() { Err(trial) } else { Ok(computed) }
    }

    /// Gives a computation to the worker, or lets its operation wait until the schedule wakes it. `prepare`
    /// returns the key's record and the computation, and is called only if the worker takes them.
    pub fn postpone_computation(
        &mut self,
        trial: &Trial,
        id: OperationId,
        (position, name): (Position, &ObjectName),
        commands: &[Command],
        prepare: impl FnOnce() -> (Record, Box<dyn Computation>),
    ) -> Overflow {
        let overflow = self.schedule.overflow(trial, Waiter::Operation(id));
        if overflow == Overflow::Delegates {
            let (record, computation) = prepare();
            let task = Task {
                key: (position, name.clone()),
                record,
                loan: None,
                commands: Arc::from(commands),
                interpreter: self.interpreter.clone(),
                kind: TaskKind::Other(computation),
            };
            self.schedule.delegate(Waiter::Operation(id), None, task);
        }
        overflow
    }
}

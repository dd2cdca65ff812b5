//! Runs the commands of an update at its home: at once if they are short, and else on the worker (protocol
//! rule 16).
//!
//! Only the first request of a batch may wait for that. The batch has changed nothing yet, so it waits as it
//! does for a slow read.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;

use dynamo_coordination::key_request::Action;
use dynamo_datatypes::{Budget, Command, Interpreter, Outcome, State, Writer};
use dynamo_messages::{Failure, Invalid, OperationId};
use dynamo_replica::{Computation, Overflow, Trial};
use dynamo_types::limits::LINEARIZABLE_VALUE_BYTES_MAX;
use dynamo_types::{Bucket, Instant, PartitionId};
use dynamo_versioning::{Content, Dot};

use super::batches::Queued;
use super::evaluation::{Change, DELETION, Next, Present};
use super::reads::Batch;
use super::{Linearizable, Task};
use crate::machines::base::replies::unreadable;
use crate::machines::base::{Base, invalid};
use crate::machines::time::lengthened;

/// Bytes of a typed value's state, which are more than its members count. With the rest of an entry
/// they stay far below a frame.
const STATE_BYTES_MAX: usize = 8 * LINEARIZABLE_VALUE_BYTES_MAX;

/// The outcomes of commands. If they make a version, also its content, and its dot unless it is a delete.
pub(super) type Computed = Result<(Vec<Outcome>, Option<(Change, Option<Dot>)>), Failure>;

/// All that an update's result depends on, besides its commands.
#[derive(Debug, Clone)]
pub(super) struct Inputs {
    pub(super) present: Present,
    pub(super) next: Next,
    pub(super) atomic: bool,
    pub(super) bytes_max: usize,
}

/// An update for the worker, and its result once it has run.
#[derive(Debug)]
pub(super) struct LongUpdate {
    pub(super) inputs: Inputs,
    pub(super) computed: Option<Computed>,
}

impl Computation for LongUpdate {
    fn run(&mut self, commands: &[Command], interpreter: Option<&dyn Interpreter>) {
        self.computed = Some(self.inputs.compute(commands, interpreter, &Budget::default()));
    }
}

/// A batch whose first request waits in the schedule.
#[derive(Debug)]
pub(super) struct Parked {
    partition: PartitionId,
    request: OperationId,
    pub(super) until: Instant,
}

impl Inputs {
    fn compute(
        &self,
        commands: &[Command],
        interpreter: Option<&dyn Interpreter>,
        budget: &Budget,
    ) -> Computed {
        let &Self { present: Present { ref visible, end, time }, next, atomic, .. } = self;
        let current = visible.dots().next();
        let unchanged = |outcomes| Ok((outcomes, None));
        let mut state = State::of_record_within(visible, budget).map_err(unreadable)?;
        let countdown = time.shown(end).zip(end.lifetime);
        if let Some((deadline, _)) = countdown {
            state.move_deadline(deadline);
        }
        if commands.iter().all(Command::is_read) {
            return unchanged(state.read_within(
                time.likely(),
                countdown,
                commands,
                interpreter,
                budget,
            ));
        }
        // No update is concurrent with this one, so it continues the last run, and the state need not
        // remember what it has removed.
        let mut settled = visible.context().clone();
        settled.insert(next.dot);
        let mut writer = Writer::new(next.dot, next.hlc, time.likely());
        writer.previous = current.filter(|dot| dot.actor == next.dot.actor);
        (writer.settled, writer.budget) = (Some(&settled), Some(budget));
        writer.bytes_max = self.bytes_max;
        (writer.interpreter, writer.clock_doubt) = (interpreter, time.doubt());
        (writer.countdown, writer.counts_lifetimes) = (countdown, time.stores_lifetimes());
        let applied = state.update(writer, &lengthened(commands, writer.clock_doubt));
        let has_failed =
            applied.outcomes.iter().any(|outcome| matches!(outcome, Outcome::Failed(_)));
        if !applied.has_changed || atomic && has_failed {
            return unchanged(applied.outcomes);
        }
        if let Some(limit) = applied.exceeded {
            // The commands may be a transaction, of which no limit may leave one half.
            return unchanged(alloc::vec![Outcome::Failed(limit); commands.len()]);
        }
        let (change, version) = match state.to_version(time.likely()) {
            (_, Some(State::DELETED_AT)) => (DELETION, None),
            (Content::Value { bytes, .. }, _) if bytes.len() > STATE_BYTES_MAX => {
                let detail =
                    "this value has too many members for a linearizable bucket; remove some";
                return Err(invalid(Invalid::ValueTooLarge, detail.into()));
            }
            (mut content, deadline) => {
                let end = time.of_update(end, deadline, &applied);
                // The stored state must not end before its version does.
                if let Some(expires_at) = end.expires_at.filter(|at| Some(*at) != deadline) {
                    state.move_deadline(expires_at);
                    (content, _) = state.to_version(time.likely());
                }
                ((content, end), Some(next.dot))
            }
        };
        Ok((applied.outcomes, Some((change, version))))
    }
}

impl Linearizable<'_> {
    /// Runs the commands within a trial. `woken` names the wait that has just ended.
    pub(super) fn try_commands(
        &mut self,
        inputs: &Inputs,
        (bucket, commands): (&Bucket, &[Command]),
        woken: Option<OperationId>,
    ) -> Result<Computed, Trial> {
        let Base { replica, counters, now, .. } = &mut *self.base;
        replica.try_computation(
            (now.monotonic, counters),
            woken,
            (bucket, commands),
            |interpreter, budget| inputs.compute(commands, interpreter, budget),
        )
    }

    /// Lets an update whose trial has failed wait in the schedule, or gives it to the worker.
    pub(super) fn park(
        &mut self,
        id: OperationId,
        (request_id, queued): (OperationId, &Queued),
        (trial, inputs): (Trial, Inputs),
    ) {
        let (request, mut until) = (&queued.request, queued.deadline);
        let Action::Update { commands, .. } = &request.action else {
            unreachable!("only commands have a trial");
        };
        let key = (request.position, &request.name);
        let overflow = self.base.replica.postpone_computation(&trial, id, key, commands, || {
            (inputs.present.visible.clone(), Box::new(LongUpdate { inputs, computed: None }))
        });
        if overflow == Overflow::Waits {
            // The whole partition waits too, and a relay that loses patience starts a takeover. The next turn
            // usually comes at once, so a request that is late already still waits for it.
            let patience = self.base.config.timing.hop_timeout / 2;
            // A request that needs the worker is rejected half a `hop_timeout` after its arrival,
            // or after half of its own timeout. The wait for a later event-loop iteration is also
            // limited to half a `hop_timeout`.
            until = if trial.is_full {
                queued.begins_by().min(queued.arrived + patience)
            } else {
                until.min(self.base.now.monotonic + patience)
            };
        }
        let partition = self.registers.partition_of(request.position);
        self.keep(id, Task::Parked(Parked { partition, request: request_id, until }));
    }

    /// The schedule has woken a batch. It must take its chance now.
    pub(crate) fn resume_batch(&mut self, id: OperationId) {
        if let Some(Task::Parked(Parked { partition, .. })) = self.end(id)
            && let Some(batch) = self.unpark(partition)
        {
            self.run_batch(partition, batch, Some(id));
        }
    }

    /// The worker has run the first request of a batch.
    pub(crate) fn long_update_finished(&mut self, id: OperationId, update: Box<dyn Any>) {
        let Some(Task::Parked(Parked { partition, request, .. })) = self.end(id) else { return };
        if self.continue_batch(partition)
            && let Some(mut queued) = self.take_queued(request)
        {
            queued.finished = Some(update.downcast().expect("a home delegates only updates"));
            self.keep(request, Task::Queued(queued));
        }
    }

    /// Refuses the request that has waited too long, and lets the rest of its batch run.
    pub(super) fn parked_timed_out(&mut self, Parked { partition, request, .. }: Parked) {
        if let Some(Task::Queued(queued)) = self.end(request) {
            self.queued_timed_out(&queued);
        }
        self.continue_batch(partition);
    }

    /// Lets a parked batch run at the home's next step. Returns false if the batch is given up.
    fn continue_batch(&mut self, partition: PartitionId) -> bool {
        let Some(batch) = self.unpark(partition) else { return false };
        self.home(partition).reads_began(batch);
        self.state.ready.insert(partition);
        true
    }

    /// Gives the batch up if the majority is gone: its writes can still be refused, and would else end unknown.
    fn unpark(&mut self, partition: PartitionId) -> Option<Batch> {
        let batch = self.home(partition).unpark();
        if self.check_may_lead(partition).is_ok() {
            return Some(batch);
        }
        self.home(partition).requeue(batch.requests.into());
        self.home_is_free(partition);
        None
    }
}

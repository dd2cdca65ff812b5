//! Commands that only read. They run on what a get has found, on whichever node has received them.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_datatypes::{Command, DecodeError, Outcome, State};
use dynamo_messages::patches::has_patchable;
use dynamo_messages::{OperationId, Reply, Updated};
use dynamo_types::{Instant, ObjectName, Position, QuorumMet, WallTime};
use dynamo_versioning::{DotSet, Record};

use super::Requests;
use super::operations::{GetOperation, Operation};
use crate::machines::base::replies::{OVERLOADED, Origin, unreadable};
use crate::replica::{Overflow, Replica, Task, TaskKind, Waiter, may_merge, task};
use crate::trace::{CommandRun, TypeTrace};

/// Commands whose get has ended.
#[derive(Debug)]
pub(super) struct Read {
    origin: Origin,
    position: Position,
    pub(super) name: ObjectName,
    commands: Vec<Command>,
    record: Record,
    /// The cluster's time when the get ended. By a later one, a value could seem expired that was renewed.
    now: WallTime,
    met: QuorumMet,
    /// Until when the commands may wait. Half of the time stays for their run and the reply.
    pub(super) until: Instant,
    deadline: Instant,
}

impl Requests<'_> {
    /// Answers commands from what their get has found.
    pub(super) fn answer_commands(
        &mut self,
        origin: Origin,
        commands: Vec<Command>,
        record: Record,
        get: &GetOperation,
    ) {
        let (now, deadline) = (self.base.now.monotonic, get.query.deadline);
        let time = self.time.cluster_time();
        let read = Read {
            origin,
            position: get.query.position,
            name: get.query.name.clone(),
            commands,
            record,
            now: time.likely,
            met: get.quorum_met(),
            until: now + deadline.saturating_since(now) / 2,
            deadline,
        };
        if read.record.siblings().len() > 1
            && read.met != QuorumMet::Degraded
            && self.base.replica.schedule.is_large(read.record.value_bytes())
            && has_patchable(&read.name.bucket, &read.record)
            && may_merge(&read.record, State::DELETED_AT, time.latest)
        {
            self.state.merges.want(now, &read.name, read.record.hlc_max());
        }
        self.try_read(None, read);
    }

    /// The schedule has woken a read.
    pub(crate) fn resume_read(&mut self, id: OperationId) {
        if let Some(Operation::Read(read)) = self.end(id) {
            self.try_read(Some(id), *read);
        }
        self.base.replica.schedule.has_run(|| Waiter::Read(id));
    }

    /// Runs the commands now if they are short. Otherwise they wait, or go to the worker.
    fn try_read(&mut self, id: Option<OperationId>, mut read: Read) {
        let (now, key) = (self.base.now.monotonic, (read.position, &read.name));
        let Replica { chains, schedule, interpreter, .. } = &mut self.base.replica;
        let trial = schedule.trial(now, id.map(Waiter::Read));
        let mut loan = chains.lend(key, &read.record);
        let (record, interpreter) = (&read.record, interpreter.as_deref());
        let outcomes =
            task::read(record, &mut loan, read.now, &read.commands, interpreter, &trial.budget);
        schedule.spend(now, &trial.budget);
        self.base.counters.work_steps += trial.budget.spent() as u64;
        if !trial.has_failed() {
            chains.take_back(key, &mut loan);
            return self.answer_read(read, outcomes);
        }
        let id = id.unwrap_or_else(|| self.base.new_operation());
        let Replica { chains, schedule, interpreter, .. } = &mut self.base.replica;
        match schedule.overflow(&trial, Waiter::Read(id)) {
            Overflow::Waits => chains.take_back(key, &mut loan),
            Overflow::Delegates => {
                let task = Task {
                    key: (read.position, read.name.clone()),
                    record: read.record.clone(),
                    loan,
                    commands: Arc::from(read.commands.as_slice()),
                    interpreter: interpreter.clone(),
                    kind: TaskKind::Read { now: read.now, outcomes: None },
                };
                schedule.delegate(Waiter::Read(id), None, task);
                read.until = read.deadline;
            }
        }
        self.keep(id, Operation::Read(Box::new(read)));
    }

    /// The worker has run the commands of a read, which may have timed out meanwhile.
    pub(crate) fn read_finished(&mut self, id: OperationId, kind: TaskKind) {
        let TaskKind::Read { outcomes: Some(outcomes), .. } = kind else {
            unreachable!("the finished task of a read has its outcomes");
        };
        if let Some(Operation::Read(read)) = self.end(id) {
            self.answer_read(*read, outcomes);
        }
    }

    pub(super) fn refuse_read(&mut self, read: &Read) {
        self.base.counters.requests_refused_overload += 1;
        self.fail(read.origin, OVERLOADED);
    }

    fn answer_read(&mut self, read: Read, outcomes: Result<Vec<Outcome>, DecodeError>) {
        let mut outcomes = match outcomes {
            Ok(outcomes) => outcomes,
            Err(error) => return self.fail(read.origin, unreadable(error)),
        };
        if !self.base.replica.schedule.hold(&mut outcomes) {
            return self.refuse_read(&read);
        }
        let Read { origin, name, commands, record, now, met, .. } = read;
        if let Some(traces) = &mut self.base.replica.traces {
            let (base, outcomes) = (record.dots().collect(), outcomes.clone());
            let run = Some(CommandRun { request: None, commands, now, outcomes, version: None });
            traces.push(TypeTrace { name, base, settled: DotSet::new(), is_complete: false, run });
        }
        self.succeed(origin, Reply::Updated(Updated::new(outcomes, None)), met);
    }
}

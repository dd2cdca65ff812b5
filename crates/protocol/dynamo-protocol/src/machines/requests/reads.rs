//! Commands that only read. They run on what a get has found, on whichever node has received them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_datatypes::{Command, DecodeError, Outcome, State};
use dynamo_messages::patches::has_patchable;
use dynamo_messages::{OperationId, Reply, Updated};
use dynamo_replica::{Overflow, Reading, may_merge};
use dynamo_types::{Instant, ObjectName, Position, QuorumMet, WallTime};
use dynamo_versioning::Record;

use super::Requests;
use super::gets::Query;
use super::operations::Operation;
use crate::machines::base::Base;
use crate::machines::base::replies::{OVERLOADED, Origin, unreadable};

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
        (query, met): (&Query, QuorumMet),
    ) {
        let (now, deadline) = (self.base.now.monotonic, query.deadline);
        let time = self.time.cluster_time();
        let read = Read {
            origin,
            position: query.position,
            name: query.name.clone(),
            commands,
            record,
            now: time.likely,
            met,
            until: now + deadline.saturating_since(now) / 2,
            deadline,
        };
        if read.record.siblings().len() > 1
            && read.met != QuorumMet::Degraded
            && self.base.replica.is_slow_to_decode(read.record.value_bytes())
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
    }

    /// Runs the commands now if they are short. Otherwise they wait, or go to the worker.
    fn try_read(&mut self, id: Option<OperationId>, mut read: Read) {
        let reading = Reading {
            key: (read.position, &read.name),
            record: &read.record,
            commands: &read.commands,
            wall: read.now,
            is_present: true,
        };
        let Base { replica, counters, now, .. } = &mut *self.base;
        let trial = match replica.try_reading((now.monotonic, counters), id, reading) {
            Ok(outcomes) => return self.answer_read(read, outcomes),
            Err(trial) => trial,
        };
        let id = id.unwrap_or_else(|| self.base.new_operation());
        if self.base.replica.postpone_reading(&trial, id, reading) == Overflow::Delegates {
            read.until = read.deadline;
        }
        self.keep(id, Operation::Read(Box::new(read)));
    }

    /// The worker has run the commands of a read, which may have timed out meanwhile.
    pub(crate) fn read_finished(
        &mut self,
        id: OperationId,
        outcomes: Result<Vec<Outcome>, DecodeError>,
    ) {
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
        if !self.base.replica.hold_outcomes(&mut outcomes) {
            return self.refuse_read(&read);
        }
        let Read { origin, name, commands, record, now, met, .. } = read;
        self.base.replica.trace_read((name, &record), now, commands, &outcomes);
        self.succeed(origin, Reply::Updated(Updated::new(outcomes, None)), met);
    }
}

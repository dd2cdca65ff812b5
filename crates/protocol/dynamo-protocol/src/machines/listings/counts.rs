//! Counts the members of the typed versions in an explanation. That may be long work (protocol rule 16).

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use dynamo_datatypes::{Command, DecodeError, Kind, Outcome};
use dynamo_messages::{Explanation, OperationId, Reply, ReplyExtras, TypedVersion};
use dynamo_replica::Reading;
use dynamo_types::{Instant, ObjectName, Position, WallTime};
use dynamo_versioning::{Content, Dot, Record};

use super::{Listings, Operation};
use crate::event::ClientId;
use crate::machines::base::Base;

/// An explanation that lacks only the lengths of its versions.
#[derive(Debug)]
pub(super) struct Count {
    pub(super) client: ClientId,
    pub(super) name: ObjectName,
    pub(super) deadline: Instant,
    pub(super) explanation: Explanation,
    pub(super) uncounted: VecDeque<Uncounted>,
    pub(super) counted: Vec<TypedVersion>,
}

/// One version of a typed value.
#[derive(Debug)]
pub(super) struct Uncounted {
    record: Record,
    dot: Dot,
    kind: Kind,
    written_at: WallTime,
}

impl Uncounted {
    /// `None` if the record's only write holds no typed value.
    pub(super) fn of(record: &Record) -> Option<Self> {
        let version = record.writes().next()?;
        let Content::Value { content_type, .. } = &version.content else { return None };
        let kind = Kind::of_content_type(content_type)?;
        Some(Self {
            record: record.clone(),
            dot: version.dot,
            kind,
            written_at: version.hlc.wall(),
        })
    }
}

impl Count {
    /// Takes the length of the first version. One that is no state is shown without a length.
    fn note(&mut self, outcomes: &Result<Vec<Outcome>, DecodeError>) {
        if let Some(Uncounted { dot, kind, .. }) = self.uncounted.pop_front()
            && let Ok([Outcome::Integer(length)]) = outcomes.as_deref()
        {
            self.counted.push(TypedVersion { dot, kind, length: length.unsigned_abs() });
        }
    }
}

impl Listings<'_> {
    /// Counts versions until one must wait, and answers after the last. `woken` is the operation that the
    /// schedule has just woken.
    pub(super) fn count(&mut self, mut woken: Option<OperationId>, mut count: Box<Count>) {
        while let Some(Uncounted { record, kind, written_at, .. }) = count.uncounted.front() {
            let reading = Reading {
                key: (Position::of_object(&count.name), &count.name),
                record,
                commands: &[Command::Length { kind: *kind }],
                wall: *written_at,
                is_present: false,
            };
            let Base { replica, counters, now, .. } = &mut *self.base;
            match replica.try_reading((now.monotonic, counters), woken, reading) {
                Ok(outcomes) => count.note(&outcomes),
                Err(trial) => {
                    let id = woken.unwrap_or_else(|| self.base.new_operation());
                    self.base.replica.postpone_reading(&trial, id, reading);
                    return self.keep(id, Operation::Count(count));
                }
            }
            woken = None;
        }
        self.finish_count(*count);
    }

    /// Answers, also at the deadline: operators need the explanation more than the missing lengths.
    pub(super) fn finish_count(&mut self, count: Count) {
        let mut extras = ReplyExtras::default();
        extras.typed = count.counted;
        self.base.reply(count.client, Reply::Explanation(count.explanation).with(extras));
    }

    pub(crate) fn resume_count(&mut self, id: OperationId) {
        if let Some(Operation::Count(count)) = self.end(id) {
            self.count(Some(id), count);
        }
    }

    /// The worker has counted a version.
    pub(crate) fn count_finished(
        &mut self,
        id: OperationId,
        outcomes: &Result<Vec<Outcome>, DecodeError>,
    ) {
        if let Some(Operation::Count(mut count)) = self.end(id) {
            count.note(outcomes);
            self.count(None, count);
        }
    }
}

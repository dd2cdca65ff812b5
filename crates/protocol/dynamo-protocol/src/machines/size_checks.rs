//! Refuses a write if an index of its bucket would have to leave out one of its values.
//!
//! Only parsing shows the size of an array, and a large value takes milliseconds. So the check may have to wait for a
//! later iteration, or for the worker (protocol rule 16).

use alloc::boxed::Box;
use alloc::format;
use core::any::Any;

use dynamo_coordination::key_request::KeyRequest;
use dynamo_messages::{Invalid, OperationId, Reply};
use dynamo_replica::{Computation, Overflow, SizeCheck};
use dynamo_terms::{Definition, TooLarge, surely_fits};
use dynamo_types::Instant;
use dynamo_versioning::Record;

use crate::machines::base::replies::OVERLOADED;
use crate::machines::base::{Base, Owner, Table, invalid};
use crate::machines::buckets::BucketsState;
use crate::machines::health::HeldWrite;

#[derive(Debug)]
pub(crate) struct SizeChecksState {
    /// The waiting writes count against `NodeConfig::requests_max`.
    waiting: Table<Box<HeldWrite>>,
}

pub(crate) struct SizeChecks<'a> {
    pub(crate) state: &'a mut SizeChecksState,
    pub(crate) base: &'a mut Base,
    pub(crate) buckets: &'a BucketsState,
}

impl SizeChecksState {
    pub(crate) fn new() -> Self {
        Self { waiting: Table::new(Owner::SizeChecks) }
    }
}

impl SizeChecks<'_> {
    /// Whether the request has a value that may exceed a limit, or whose rows may pile up after it is acknowledged.
    #[inline]
    pub(crate) fn must_check(&self, request: &KeyRequest) -> bool {
        self.buckets.table().indexes(&request.name.bucket).is_some_and(|indexes| {
            let definitions = || indexes.iter().map(|(_, fields)| fields);
            let may_pile_up =
                request.name.bucket.is_linearizable() && definitions().any(Definition::has_array);
            request.values().any(|(key, value)| {
                may_pile_up || !surely_fits(definitions(), key.as_bytes(), value)
            })
        })
    }

    /// Returns the write if it has passed. Otherwise it has been answered, or it waits until
    /// [`resume`](Self::resume) or [`finished`](Self::finished) returns it.
    pub(crate) fn begin(&mut self, write: HeldWrite) -> Option<HeldWrite> {
        self.check(None, write)
    }

    pub(crate) fn resume(&mut self, id: OperationId) -> Option<HeldWrite> {
        let (write, wakes_at) = self.take_in_time(id)?;
        self.check(Some((id, wakes_at)), write)
    }

    pub(crate) fn finished(
        &mut self,
        id: OperationId,
        check: Box<dyn Computation>,
    ) -> Option<HeldWrite> {
        let (write, _) = self.take_in_time(id)?;
        let check = (check as Box<dyn Any>).downcast::<SizeCheck>();
        self.conclude(write, check.expect("the worker returns what it was given").outcome())
    }

    /// Refuses a write that has waited too long. A late start could end with an unknown outcome.
    pub(crate) fn operation_timeout(&mut self, id: OperationId) {
        if let Some(write) = self.state.waiting.end(&mut self.base.operations, id) {
            if write.request.name.bucket.is_linearizable() {
                self.base.replica.cancel_size_check(id);
            }
            self.base.counters.requests_refused_overload += 1;
            self.base.answer(write.origin, Reply::Failed(OVERLOADED));
        }
    }

    /// Ends the wait of a write, and returns it with the time of its timer. After a pause of the node, the timer may
    /// be overdue, or the node may have to ask its peers again. The write is refused then.
    fn take_in_time(&mut self, id: OperationId) -> Option<(HeldWrite, Instant)> {
        let wakes_at = self.base.operations.wakes_at(id)?;
        if self.base.now.monotonic >= wakes_at || self.base.is_starting {
            self.operation_timeout(id);
        }
        Some((*self.state.waiting.end(&mut self.base.operations, id)?, wakes_at))
    }

    fn check(
        &mut self,
        woken: Option<(OperationId, Instant)>,
        write: HeldWrite,
    ) -> Option<HeldWrite> {
        let HeldWrite { request, deadline, .. } = &write;
        let indexes = self.buckets.table().indexes(&request.name.bucket);
        let definitions = indexes.into_iter().flat_map(|it| it.iter().map(|(_, fields)| fields));
        let check = SizeCheck::new(definitions, request.values());
        let now = self.base.now.monotonic;
        let trial = match self.base.replica.try_size_check(
            now,
            woken.map(|(id, _)| id),
            (&request.name.bucket, &check),
        ) {
            Ok(outcome) => return self.conclude(write, outcome),
            Err(trial) => trial,
        };
        let halfway = now + deadline.saturating_since(now) / 2;
        let (id, waits_until) = woken.unwrap_or_else(|| (self.base.new_operation(), halfway));
        let Base { replica, operations, .. } = &mut *self.base;
        let prepare = || (Record::new(), Box::new(check) as _);
        let key = (request.position, &request.name);
        let wakes_at = match replica.postpone_computation(&trial, id, key, &[], prepare) {
            Overflow::Waits => waits_until,
            // Under overload, each write reaches the worker just before its timer. Its check must not be wasted.
            Overflow::Delegates => halfway,
        };
        self.state.waiting.keep(operations, id, Box::new(write), Some(wakes_at));
        None
    }

    fn conclude(&mut self, write: HeldWrite, outcome: Result<(), TooLarge>) -> Option<HeldWrite> {
        let Err(error) = outcome else { return Some(write) };
        let bucket = &write.request.name.bucket;
        let detail = format!("in {bucket}, {error}; to store this value, drop the index");
        self.base.answer(write.origin, Reply::Failed(invalid(Invalid::ValueTooLarge, detail)));
        None
    }
}

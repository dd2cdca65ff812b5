//! Gives each job of an update its result.

use std::sync::Arc;
use std::time::Duration;

use dynamo_datatypes::{BATCH_BYTES_MAX, CommandError, Outcome};
use dynamo_messages::{Reply, Updated};
use dynamo_service::Door;
use dynamo_service::problem::ProblemKind;
use dynamo_types::{Bucket, Instant, ObjectName};

use super::job::{Job, not_applied, with_overtaken};
use crate::error::Error;
use crate::metrics::Metrics;
use crate::store::Store;

/// The jobs that an update leaves without their result.
pub(super) enum Delivery {
    /// They lead the next update.
    Unfinished(Vec<Job>),
    /// The same after a pause, because the node has no time for scripts.
    AwaitsInterpreter(Vec<Job>),
}

#[derive(Debug)]
pub(super) struct Updater {
    store: Arc<Store>,
    door: Arc<Door>,
    metrics: Arc<Metrics>,
}

impl Updater {
    pub(super) fn new(store: Arc<Store>, door: Arc<Door>, metrics: Arc<Metrics>) -> Self {
        Self { store, door, metrics }
    }

    pub(super) fn count_update(&self, batch: &[Job]) {
        self.metrics.count_update(batch.iter().map(|job| job.commands.len()).sum());
    }

    /// Checks that a reply has one outcome for each command.
    pub(super) fn outcomes_of(&self, batch: &[Job], reply: Reply) -> Result<Updated, Error> {
        let commands = || batch.iter().flat_map(|job| &job.commands);
        match reply.into_parts().0 {
            Reply::Updated(updated) if updated.outcomes.len() == commands().count() => {
                self.metrics.count_lookups(commands().zip(&updated.outcomes));
                Ok(updated)
            }
            _ => Err(Error::mismatch()),
        }
    }

    /// Answers the jobs that have ended, and returns those whose commands the node has postponed.
    pub(super) fn deliver(
        &self,
        name: &ObjectName,
        batch: Vec<Job>,
        updated: Updated,
        took: Duration,
    ) -> Delivery {
        if updated.is_repeat {
            return Delivery::Unfinished(self.deliver_repeat(batch, updated.outcomes));
        }
        if let Some(limit) = exceeded_limit(&name.bucket, &updated) {
            // The batcher has halved its batches, so the job that exceeds the limit ends up alone.
            return Delivery::Unfinished(match <[Job; 1]>::try_from(batch) {
                Ok([job]) => {
                    let detail = format!("none of the commands was applied, because {limit}");
                    job.fail(Error::problem(ProblemKind::ValueTooLarge, detail));
                    Vec::new()
                }
                Err(batch) => batch,
            });
        }
        let has_run_nothing = updated.outcomes.first().is_some_and(is_postponed);
        if has_run_nothing && batch.iter().any(|job| job.has_script) {
            return Delivery::AwaitsInterpreter(batch);
        }
        let took = (batch.len() == 1).then_some(took);
        // The first outcome always counts, so every update makes progress.
        let has_run = |(index, outcome): &(usize, Outcome)| *index == 0 || !is_postponed(outcome);
        let mut outcomes = updated.outcomes.into_iter().enumerate().take_while(has_run).fuse();
        let mut unfinished = Vec::new();
        for mut job in batch {
            job.take_outcomes(outcomes.by_ref().map(|(_, outcome)| outcome));
            if job.commands.is_empty() {
                job.succeed(&self.door, took);
            } else if name.bucket.is_linearizable() && job.has_outcomes()
                || job.has_script && job.outcome_bytes() > BATCH_BYTES_MAX
            {
                // Another client's write could come between this update and the next, or the replies of
                // scripts would pile up.
                let detail = "the replies are too large for one atomic step, or the scripts too slow; \
                              do less at once";
                job.fail(Error::problem(ProblemKind::ValueTooLarge, detail));
            } else if job.is_read() && job.list_memory() > self.door.list_bytes_max() {
                job.fail(Error::reply_too_large());
            } else {
                unfinished.push(job);
            }
        }
        Delivery::Unfinished(unfinished)
    }

    /// Answers the jobs of an update that an earlier attempt has run, and returns the reads that lack
    /// their outcomes. Those would now see **all** writes of the update, and no write may run again.
    fn deliver_repeat(&self, batch: Vec<Job>, outcomes: Vec<Outcome>) -> Vec<Job> {
        let (mut outcomes, mut unfinished) = (outcomes.into_iter(), Vec::new());
        for (mut job, is_overtaken) in with_overtaken(batch) {
            let own: Vec<Outcome> = outcomes.by_ref().take(job.commands.len()).collect();
            let is_lost = own.contains(&Outcome::Failed(CommandError::ResultLost));
            let is_incomplete = own.iter().any(is_postponed) || is_lost && job.is_read();
            if !job.is_read() && (is_overtaken || is_incomplete) {
                job.fail(CommandError::ResultLost.into());
            } else if is_overtaken {
                job.fail(not_applied());
            } else if is_incomplete {
                unfinished.push(job);
            } else {
                job.take_outcomes(own.into_iter());
                job.succeed(&self.door, None);
            }
        }
        unfinished
    }

    /// Answers the jobs of a failed update, and returns those that get another chance. Reads fail
    /// with `not_applied`.
    pub(super) fn fail(
        &self,
        mut batch: Vec<Job>,
        error: &Error,
        not_applied: &Error,
        now: Instant,
    ) -> Vec<Job> {
        let is_mixed = batch.iter().any(|job| job.class() != batch[0].class());
        if is_mixed && !error.is_uncertain() && !batch[0].is_overdue(now, self.store.patience) {
            // A read must not fail only because it shared its update with a write, nor a write because
            // of a script. Nothing was applied, so each class of jobs can try again by itself.
            batch.iter_mut().for_each(|job| job.is_isolated = true);
            return batch;
        }
        let mut reads = Vec::new();
        for (mut job, is_overtaken) in with_overtaken(batch) {
            if !job.is_read() {
                job.fail(error.clone());
            } else if is_mixed && !is_overtaken && !job.is_isolated && error.is_uncertain() {
                // The update has taken a whole timeout, so even an overdue read gets this one chance.
                job.is_isolated = true;
                reads.push(job);
            } else {
                job.fail(not_applied.clone());
            }
        }
        reads
    }
}

/// The limit for which a linearizable home has undone several commands together, if it has.
pub(super) fn exceeded_limit(bucket: &Bucket, updated: &Updated) -> Option<&'static str> {
    let [Outcome::Failed(error), rest @ ..] = &updated.outcomes[..] else { return None };
    let is_undone = bucket.is_linearizable()
        && !rest.is_empty()
        && rest.iter().all(|outcome| *outcome == Outcome::Failed(*error));
    match error {
        CommandError::OutOfTime => {
            Some("a script was stopped, or the scripts are too slow together")
        }
        CommandError::ResultTooLarge => Some("the replies are too large for one atomic step"),
        CommandError::TooLarge => {
            Some("the value or its counter metadata would grow beyond the size limit")
        }
        _ => None,
    }
    .filter(|_| is_undone)
}

fn is_postponed(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(CommandError::Postponed))
}

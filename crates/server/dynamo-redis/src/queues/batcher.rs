//! Decides how many of a key's waiting jobs share the next update.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_datatypes::{Command, Outcome};
use dynamo_messages::COMMANDS_MAX;
use dynamo_types::Bucket;

use super::Sender;
use super::job::Job;

/// Jobs join an update up to this size. A larger one would hold up the state machine, and save
/// little.
const UPDATE_BYTES_MAX: usize = 1 << 20;

/// An update should list no more bytes of members than this. All other clients wait meanwhile.
const LISTED_BYTES_MAX: usize = 1 << 20;

/// A script runs for 10 ms at most. If its update takes this long, the script has waited for the thread or has
/// listed a large collection.
const LONG_SCRIPT: Duration = Duration::from_millis(100);

/// Serves one queue, and learns from its updates.
pub(super) struct Batcher {
    /// How many jobs of one update may list members.
    listings_max: usize,
    /// How many jobs one update may have.
    jobs_max: usize,
    /// Whose listing has had the last update to itself, because it was long.
    long_lister: Option<Sender>,
    /// Whose script has led the last update, if that was long.
    long_scripter: Option<Sender>,
}

impl Batcher {
    /// Allows one listing in the first update, because the size of a listing is still unknown.
    pub(super) fn new() -> Self {
        Self { listings_max: 1, jobs_max: COMMANDS_MAX, long_lister: None, long_scripter: None }
    }

    /// Takes the jobs that fit into one update from a queue that is not empty: at least the first.
    pub(super) fn take(&self, bucket: &Bucket, queue: &mut VecDeque<Job>) -> Vec<Job> {
        let first = &queue[0];
        let (mut commands, mut bytes, mut listings) = (0, 0, 0);
        let (mut follows_large_outcome, mut follows_script) = (false, false);
        let fits = |job: &&Job| {
            listings += usize::from(job.commands.iter().any(lists_members));
            commands += job.commands.len();
            bytes += job.commands.iter().map(Command::size).sum::<usize>();
            let may_join = !first.is_isolated || job.class() == first.class();
            // The node postpones the commands that follow large outcomes or slow scripts. That must
            // not split an atomic job, so such a job waits and leads the next update.
            let may_be_split = job.commands.len() > 1
                && (follows_script
                    || follows_large_outcome && (bucket.is_linearizable() || job.is_watched()));
            follows_large_outcome |= !job.commands.iter().all(has_small_outcome);
            follows_script |= job.has_script;
            may_join
                && !may_be_split
                && listings <= self.listings_max
                && commands <= COMMANDS_MAX
                && bytes <= UPDATE_BYTES_MAX
        };
        let count = queue.iter().take(self.jobs_max).take_while(fits).count().max(1);
        queue.drain(..count).collect()
    }

    /// Halves the next updates after one that was undone as a whole, and lets them grow again otherwise.
    pub(super) fn note_limit(&mut self, jobs: usize, was_exceeded: bool) {
        self.jobs_max = if was_exceeded { jobs / 2 } else { (self.jobs_max + 1).min(COMMANDS_MAX) };
    }

    /// Expects later listings to be as long as the longest one of this update.
    pub(super) fn note_outcomes(&mut self, batch: &[Job], outcomes: &[Outcome], took: Duration) {
        let script = batch.iter().find(|job| job.has_script).filter(|_| took >= LONG_SCRIPT);
        self.long_scripter = script.map(|job| job.sender);
        let all = batch.iter().flat_map(|job| &job.commands).zip(outcomes);
        let listings = all.filter(|(command, _)| lists_members(command));
        self.long_lister = None;
        if let Some(bytes) = listings.map(|(_, outcome)| outcome.size()).max() {
            self.listings_max = (LISTED_BYTES_MAX / bytes.max(1)).clamp(1, COMMANDS_MAX);
            let lister = batch.iter().find(|job| job.commands.iter().any(lists_members));
            self.long_lister = lister.filter(|_| self.listings_max == 1).map(|job| job.sender);
        }
    }

    /// Whether a job would only list members or run a script, after a long one of another client. A crowd of such
    /// jobs is refused in time, while one client's pipeline is not.
    pub(super) fn follows_other_long_job(&self, job: &Job) -> bool {
        let is_other = |sender| sender != job.sender;
        let lists = || job.is_read() && job.commands.iter().any(lists_members);
        !job.has_outcomes()
            && (self.long_lister.is_some_and(is_other) && lists()
                || self.long_scripter.is_some_and(is_other) && job.has_script)
    }
}

/// Whether a command's outcome may list all members of the value.
fn lists_members(command: &Command) -> bool {
    use Command::{Fields, Members, PopMembers, RandomFields, RandomMembers, Range, Read};
    match command {
        PopMembers { count, .. } => *count > 1,
        RandomMembers { count, .. } | RandomFields { count, .. } => count.unsigned_abs() > 1,
        other => matches!(other, Read | Members { .. } | Fields | Range { .. }),
    }
}

/// Recognizes only the commands of locks and rate limiters, whose keys are the hot ones.
fn has_small_outcome(command: &Command) -> bool {
    use Command::{Delete, Describe, Expire, If, Increment, Set};
    matches!(
        command,
        Delete
            | Describe
            | Expire { .. }
            | If { .. }
            | Increment { .. }
            | Set { returns_old: false, .. }
    )
}

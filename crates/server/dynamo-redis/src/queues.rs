//! One queue for each busy key, shared by all connections.
//!
//! A key has one update in flight, and the steps that wait meanwhile form the next. So a key's
//! commands run in the order of their arrival, and a hot key costs one write for many commands.
//!
//! The queues need no bound of their own: each step has a place of `redis.requests_max`, or is the
//! only one of its connection.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_datatypes::{BATCH_BYTES_MAX, Command, CommandError, Condition, Outcome};
use dynamo_messages::{COMMANDS_MAX, Reply, Request, Update, Updated};
use dynamo_service::Door;
use dynamo_service::problem::ProblemKind;
use dynamo_service::quota::{SMALL_BYTES_MAX, Share};
use dynamo_types::{Instant, ObjectName};
use tokio::sync::oneshot;

use crate::error::Error;
use crate::metrics::Metrics;
use crate::store::{PAUSE_MIN, Store};

/// Steps join an update up to this size. A larger one would hold up the state machine, and save
/// little.
const UPDATE_BYTES_MAX: usize = 1 << 20;

/// An update should list no more bytes of members than this. All other clients wait meanwhile.
const LISTED_BYTES_MAX: usize = 1 << 20;
/// The jobs that may list members in a queue's first update, when their size is still unknown.
const FIRST_LISTINGS: usize = 1;

/// Commands for one key, which run in one update.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) name: ObjectName,
    pub(crate) commands: Vec<Command>,
}

/// Who has submitted a step. One sender's steps must seem to run in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sender(u64);

/// One outcome for each command of a step.
pub(crate) type Outcomes = Result<Vec<Outcome>, Error>;

/// What became of a step.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) outcomes: Outcomes,
    /// The size of the outcomes.
    pub(crate) bytes: usize,
    /// Whether the outcomes may be dropped for lack of memory, because nothing has changed.
    pub(crate) is_read: bool,
    /// Whether they may be dropped all the same. A short script can ask for a reply of any size.
    pub(crate) is_large_of_script: bool,
    /// How long the node took, if the step had an update to itself and succeeded.
    pub(crate) took: Option<Duration>,
    /// The memory of the outcomes, until the connection takes them over.
    pub(crate) share: Share,
}

/// The queues of all keys that have an update in flight.
#[derive(Debug)]
pub(crate) struct Queues {
    store: Arc<Store>,
    door: Arc<Door>,
    metrics: Arc<Metrics>,
    waiting: Mutex<BTreeMap<ObjectName, VecDeque<Job>>>,
    senders: AtomicU64,
}

/// A step in a queue.
#[derive(Debug)]
struct Job {
    /// The commands that have no outcome yet.
    commands: Vec<Command>,
    outcomes: Vec<Outcome>,
    effect: Effect,
    has_script: bool,
    /// Whether the job may share an update only with jobs of the same class.
    is_apart: bool,
    sender: Sender,
    arrived: Instant,
    answer: oneshot::Sender<Answer>,
}

/// A node may refuse one of these and still serve those before it, for example on a full disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Reads,
    Removes,
    Writes,
}

impl Queues {
    pub(crate) fn new(store: Arc<Store>, door: Arc<Door>, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            store,
            door,
            metrics,
            waiting: Mutex::default(),
            senders: AtomicU64::new(0),
        })
    }

    pub(crate) fn new_sender(&self) -> Sender {
        Sender(self.senders.fetch_add(1, Ordering::Relaxed))
    }

    /// Puts the step behind all earlier steps of its key. It runs even if the receiver is dropped.
    pub(crate) fn submit(
        self: &Arc<Self>,
        sender: Sender,
        step: Step,
    ) -> oneshot::Receiver<Answer> {
        let (answer, answered) = oneshot::channel();
        let job = Job::new(step.commands, sender, self.store.clock.monotonic(), answer);
        match self.waiting().entry(step.name) {
            Entry::Occupied(queue) => queue.into_mut().push_back(job),
            Entry::Vacant(queue) => {
                // Unless another thread takes it, the task starts when the connection has queued all
                // that it has read.
                tokio::spawn(Arc::clone(self).serve(queue.key().clone(), vec![job]));
                queue.insert(VecDeque::new());
            }
        }
        answered
    }

    /// Runs one command, and returns its outcome unless that is a failure.
    pub(crate) fn run(
        self: &Arc<Self>,
        name: ObjectName,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, Error>> + use<> {
        let answered = self.submit(self.new_sender(), Step { name, commands: vec![command] });
        async {
            match answered.await.unwrap_or_else(|_| Answer::lost()).outcomes?.pop() {
                Some(Outcome::Failed(error)) => Err(error.into()),
                outcome => outcome.ok_or_else(Error::mismatch),
            }
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<ObjectName, VecDeque<Job>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends one update after the other, until the key's queue is empty.
    async fn serve(self: Arc<Self>, name: ObjectName, mut unfinished: Vec<Job>) {
        let mut listings = FIRST_LISTINGS;
        while let Some(batch) = self.next_batch(&name, unfinished, listings) {
            let began = self.store.clock.monotonic();
            let updated = self.update(&name, &batch).await;
            if let Some(bytes) = updated.as_ref().ok().and_then(|it| longest_listing(&batch, it)) {
                listings = (LISTED_BYTES_MAX / bytes.max(1)).clamp(1, COMMANDS_MAX);
            }
            unfinished = match updated {
                Ok(updated) if updated.is_repeat => self.deliver_repeat(batch, updated.outcomes),
                Ok(updated) if waits_for_interpreter(&batch, &updated) => {
                    self.hold_back(batch).await
                }
                Ok(updated) => self.deliver(&name, batch, updated.outcomes, began),
                Err(error) => self.fail(&name, batch, &error),
            };
        }
    }

    /// Takes the jobs of the next update, beginning with the unfinished ones of the last. At most
    /// `listings` of them list members. Removes an empty queue.
    fn next_batch(
        &self,
        name: &ObjectName,
        unfinished: Vec<Job>,
        listings: usize,
    ) -> Option<Vec<Job>> {
        let mut waiting = self.waiting();
        let queue = waiting.get_mut(name)?;
        if queue.is_empty() && unfinished.len() == 1 {
            return Some(unfinished);
        }
        unfinished.into_iter().rev().for_each(|job| queue.push_front(job));
        let Some(first) = queue.front() else {
            waiting.remove(name);
            return None;
        };
        let (mut commands, mut bytes, mut may_be_full, mut may_be_late) = (0, 0, false, false);
        let mut listed = 0;
        let fits = |job: &&Job| {
            listed += usize::from(job.commands.iter().any(lists_members));
            commands += job.commands.len();
            bytes += job.commands.iter().map(Command::size).sum::<usize>();
            let may_join = !first.is_apart || job.class() == first.class();
            // The node postpones what follows large outcomes or slow scripts, which must not split an
            // atomic job.
            let may_be_split = job.commands.len() > 1
                && (may_be_late
                    || may_be_full && (name.bucket.is_linearizable() || job.is_watched()));
            may_be_full |= !job.commands.iter().all(has_small_outcome);
            may_be_late |= job.has_script;
            may_join
                && !may_be_split
                && listed <= listings
                && commands <= COMMANDS_MAX
                && bytes <= UPDATE_BYTES_MAX
        };
        let count = queue.iter().take_while(fits).count().max(1);
        Some(queue.drain(..count).collect())
    }

    async fn update(&self, name: &ObjectName, batch: &[Job]) -> Result<Updated, Error> {
        let commands = || batch.iter().flat_map(|job| &job.commands);
        let (id, count) = (self.store.request_id(), commands().count());
        let update =
            || Request::Update(Update::new(name.clone(), commands().cloned().collect(), id));
        self.metrics.count_update(count);
        let writes = batch.iter().any(|job| job.effect != Effect::Reads);
        match self.store.ask(writes, update).await? {
            Reply::Updated(updated) if updated.outcomes.len() == count => {
                self.metrics.count_lookups(commands().zip(&updated.outcomes));
                Ok(updated)
            }
            _ => Err(Error::mismatch()),
        }
    }

    /// Pauses, because the node has no time for scripts. Returns the jobs that may still wait.
    async fn hold_back(&self, batch: Vec<Job>) -> Vec<Job> {
        tokio::time::sleep(PAUSE_MIN).await;
        let now = self.store.clock.monotonic();
        let gives_up =
            |job: &Job| job.has_script && now.saturating_since(job.arrived) >= self.store.patience;
        let (overdue, waiting): (Vec<Job>, _) = batch.into_iter().partition(gives_up);
        overdue.into_iter().for_each(|job| job.fail(Error::no_time_for_scripts()));
        waiting
    }

    /// Answers the jobs, and returns those whose commands the node has postponed.
    fn deliver(
        &self,
        name: &ObjectName,
        batch: Vec<Job>,
        outcomes: Vec<Outcome>,
        began: Instant,
    ) -> Vec<Job> {
        let took = (batch.len() == 1).then(|| self.store.clock.monotonic().saturating_since(began));
        // The first outcome always counts, so every update makes progress.
        let has_run = |(place, outcome): &(usize, Outcome)| {
            *place == 0 || !matches!(outcome, Outcome::Failed(CommandError::Postponed))
        };
        let mut outcomes = outcomes.into_iter().enumerate().take_while(has_run).fuse();
        let mut unfinished = Vec::new();
        for mut job in batch {
            let before = job.outcomes.len();
            job.outcomes.extend(outcomes.by_ref().take(job.commands.len()).map(|(_, one)| one));
            job.commands.drain(..job.outcomes.len() - before);
            if job.commands.is_empty() {
                job.succeed(&self.door, took);
            } else if name.bucket.is_linearizable() && !job.outcomes.is_empty()
                || job.has_script && job.outcome_bytes() > BATCH_BYTES_MAX
            {
                // Another client's write could come between this update and the next, or the replies of
                // scripts would pile up.
                let detail = "the replies are too large for one atomic step, or the scripts too slow; \
                              do less at once";
                job.fail(Error::problem(ProblemKind::ValueTooLarge, detail));
            } else {
                unfinished.push(job);
            }
        }
        unfinished
    }

    /// Answers the jobs of an update that an earlier attempt has run, and returns the postponed reads.
    /// The outcomes describe the value after **all** writes, and no write may run again.
    fn deliver_repeat(&self, batch: Vec<Job>, outcomes: Vec<Outcome>) -> Vec<Job> {
        let (mut outcomes, mut unfinished) = (outcomes.into_iter(), Vec::new());
        for (mut job, is_overtaken) in with_overtaken(batch) {
            let own: Vec<Outcome> = outcomes.by_ref().take(job.commands.len()).collect();
            let is_postponed = own.contains(&Outcome::Failed(CommandError::Postponed));
            if job.effect != Effect::Reads && (is_overtaken || is_postponed) {
                job.fail(CommandError::ResultLost.into());
            } else if is_overtaken {
                job.fail(not_applied());
            } else if is_postponed {
                unfinished.push(job);
            } else {
                job.outcomes.extend(own);
                job.succeed(&self.door, None);
            }
        }
        unfinished
    }

    /// Answers the jobs of a failed update, and returns those that get another chance.
    fn fail(&self, name: &ObjectName, mut batch: Vec<Job>, error: &Error) -> Vec<Job> {
        let now = self.store.clock.monotonic();
        let is_overdue = |job: &Job| now.saturating_since(job.arrived) >= self.store.patience;
        let not_applied = if error.is_uncertain() { not_applied() } else { error.clone() };
        // Each update may take a whole timeout to fail, so a long queue would outlast its clients.
        if let Some(queue) = self.waiting().get_mut(name) {
            while let Some(job) = queue.pop_front_if(|job| is_overdue(job)) {
                job.fail(not_applied.clone());
            }
        }
        let is_mixed = batch.iter().any(|job| job.class() != batch[0].class());
        if is_mixed && !error.is_uncertain() && !is_overdue(&batch[0]) {
            // A read must not fail only because it shared its update with a write, nor a write because
            // of a script.
            batch.iter_mut().for_each(|job| job.is_apart = true);
            return batch;
        }
        let mut reads = Vec::new();
        for (mut job, is_overtaken) in with_overtaken(batch) {
            if job.effect != Effect::Reads {
                job.fail(error.clone());
            } else if is_mixed && !is_overtaken && !job.is_apart && error.is_uncertain() {
                // The update has taken a whole timeout, so even an overdue read gets this one chance.
                job.is_apart = true;
                reads.push(job);
            } else {
                job.fail(not_applied.clone());
            }
        }
        reads
    }
}

/// Whether the node has run nothing of an update with a script.
fn waits_for_interpreter(batch: &[Job], updated: &Updated) -> bool {
    updated.outcomes.first() == Some(&Outcome::Failed(CommandError::Postponed))
        && batch.iter().any(|job| job.has_script)
}

/// Whether a command's outcome may have as many members as the collection.
fn lists_members(command: &Command) -> bool {
    use Command::{Fields, Members, PopMembers, RandomFields, RandomMembers, Range, Read};
    match command {
        PopMembers { count, .. } => *count > 1,
        RandomMembers { count, .. } | RandomFields { count, .. } => count.unsigned_abs() > 1,
        other => matches!(other, Read | Members { .. } | Fields | Range { .. }),
    }
}

/// The size of an update's longest list of members, if it has any.
fn longest_listing(batch: &[Job], updated: &Updated) -> Option<usize> {
    let all = batch.iter().flat_map(|job| &job.commands).zip(&updated.outcomes);
    all.filter(|(command, _)| lists_members(command)).map(|(_, outcome)| outcome.size()).max()
}

/// Knows the commands of locks and rate limiters, whose keys are the hot ones.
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

fn not_applied() -> Error {
    let detail = "an update of this key has failed; this command was not applied";
    Error::problem(ProblemKind::NotEnoughReplicas, detail)
}

/// Says of each job whether it has a read that comes before a write of the same sender. After the
/// update, that read would see the write.
fn with_overtaken(batch: Vec<Job>) -> impl Iterator<Item = (Job, bool)> {
    let mut writers = BTreeSet::new();
    let is_overtaken = |job: &Job| {
        let mut is_overtaken = false;
        for command in job.commands.iter().rev() {
            if !command.is_read() {
                writers.insert(job.sender);
            } else if !matches!(command, Command::If { .. }) {
                is_overtaken |= writers.contains(&job.sender);
            }
        }
        is_overtaken
    };
    let backwards: Vec<bool> = batch.iter().rev().map(is_overtaken).collect();
    batch.into_iter().zip(backwards.into_iter().rev())
}

impl Job {
    fn new(
        commands: Vec<Command>,
        sender: Sender,
        arrived: Instant,
        answer: oneshot::Sender<Answer>,
    ) -> Self {
        let effect = commands.iter().map(Effect::of).max().unwrap_or(Effect::Reads);
        let has_script = commands.iter().any(Command::is_script);
        Self {
            commands,
            outcomes: Vec::new(),
            effect,
            has_script,
            is_apart: false,
            sender,
            arrived,
            answer,
        }
    }

    fn is_watched(&self) -> bool {
        let of_watch = |command: &Command| {
            matches!(
                command,
                Command::Digest | Command::If { condition: Condition::Unchanged(_), .. }
            )
        };
        self.commands.iter().any(of_watch)
    }

    /// A node may refuse one class of jobs and serve another. An older format lacks scripts and `WATCH`.
    fn class(&self) -> (Effect, bool) {
        (self.effect, self.has_script || self.is_watched())
    }

    fn outcome_bytes(&self) -> usize {
        self.outcomes.iter().map(Outcome::size).sum()
    }

    fn succeed(self, door: &Door, took: Option<Duration>) {
        let is_read = self.effect == Effect::Reads;
        let bytes = self.outcome_bytes();
        let is_large_of_script = self.has_script && bytes > SMALL_BYTES_MAX;
        let share = match door.reserve_reply(bytes) {
            Err(_) if is_read => return self.fail(Error::no_room("replies")),
            Err(_) if is_large_of_script => {
                let _sent = self.answer.send(Answer::failed(Error::reply_dropped()));
                return;
            }
            // A write has happened, so its client gets the outcome even beyond the bound.
            reserved => reserved.unwrap_or_default(),
        };
        // The client may have gone.
        let _sent = self.answer.send(Answer {
            outcomes: Ok(self.outcomes),
            bytes,
            is_read,
            is_large_of_script,
            took,
            share,
        });
    }

    fn fail(self, error: Error) {
        let has_written = self.effect != Effect::Reads && !self.outcomes.is_empty();
        let error = if has_written { error.after("some of the commands have run") } else { error };
        let _sent = self.answer.send(Answer::failed(error));
    }
}

impl Effect {
    fn of(command: &Command) -> Self {
        if command.is_read() {
            Self::Reads
        } else if command.is_removal() {
            Self::Removes
        } else {
            Self::Writes
        }
    }
}

impl Answer {
    /// The answer of a queue whose task has ended with the process.
    pub(crate) fn lost() -> Self {
        Self::failed(Error::problem(ProblemKind::OutcomeUnknown, "the node has stopped"))
    }

    fn failed(error: Error) -> Self {
        Self {
            outcomes: Err(error),
            bytes: 0,
            is_read: false,
            is_large_of_script: false,
            took: None,
            share: Share::default(),
        }
    }
}

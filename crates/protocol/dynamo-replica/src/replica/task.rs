//! Runs commands on a record, wherever [`schedule`](super::schedule) has put them. Nothing here touches the
//! replica, so another thread can do it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt::Debug;
use core::panic::{RefUnwindSafe, UnwindSafe};

use dynamo_datatypes::{
    Applied, Budget, Command, DecodeError, Interpreter, NextBytes, NextVersion, Outcome, State,
    Writer,
};
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::{Bucket, ObjectName, Position, WallTime};
use dynamo_versioning::{Content, DotSet, Record};

use super::PutRefusal;
use super::chains::Loan;

/// Outcomes may keep a record of up to this size in memory.
const SHORT_RECORD_BYTES: usize = 4 << 10;
/// The longest state that is sure to pass the limit on an object, which counts its version too.
const STATE_BYTES_MAX: usize = OBJECT_BYTES_MAX - 1024;
/// What a state that had to shed shares leaves free for the next updates.
const ROOM_AFTER_SHEDDING: usize = 1 << 20;

/// The content of a new version, and when it expires.
pub(super) type Version = (Content, Option<WallTime>);

/// The version that an update makes.
#[derive(Debug)]
pub(super) enum Next {
    Whole(Version),
    /// It continues or replaces the chain of the loan.
    Chained(NextVersion),
}

/// The outcomes of commands, and the version that they make.
pub(super) type Computed = Result<(Vec<Outcome>, Option<Next>), PutRefusal>;

/// Commands for the worker, with all that they need.
#[derive(Debug)]
pub struct Task {
    pub(crate) key: (Position, ObjectName),
    pub(crate) record: Record,
    pub(crate) loan: Option<Loan>,
    pub(crate) commands: Arc<[Command]>,
    pub(crate) interpreter: Option<Arc<dyn Interpreter>>,
    pub(crate) kind: TaskKind,
}

/// The inputs of one kind, and its result once the task has run.
#[derive(Debug)]
pub(crate) enum TaskKind {
    Read { now: WallTime, outcomes: Option<Result<Vec<Outcome>, DecodeError>> },
    Update(Box<UpdateTask>),
    Other(Box<dyn Computation>),
}

/// The inputs and the result of commands that a machine runs in a way of its own.
pub trait Computation: Any + Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Runs the commands without a trial budget, on any thread, and keeps the result in `self`.
    fn run(&mut self, commands: &[Command], interpreter: Option<&dyn Interpreter>);
}

#[derive(Debug)]
pub(crate) struct UpdateTask {
    /// Lacks what a writer borrows.
    pub(super) writer: Writer<'static>,
    pub(super) settled: Option<DotSet>,
    pub(super) atomic: bool,
    pub(super) computed: Option<Computed>,
}

impl Task {
    /// Runs the commands, and keeps the result in the task. This does no IO, and may take a second.
    pub fn run(&mut self) {
        let Self { record, loan, commands, .. } = self;
        let interpreter = interpreter_for(self.interpreter.as_ref(), &self.key.1.bucket, commands);
        let interpreter = interpreter.as_deref();
        match &mut self.kind {
            TaskKind::Read { now, outcomes } => {
                let budget = Budget::default();
                *outcomes = Some(read(record, loan, *now, commands, interpreter, &budget));
            }
            TaskKind::Update(task) => {
                let UpdateTask { writer, settled, atomic, computed } = &mut **task;
                let mut writer: Writer<'_> = *writer;
                (writer.settled, writer.interpreter) = (settled.as_ref(), interpreter);
                *computed = Some(update(record, loan, writer, commands, *atomic));
            }
            TaskKind::Other(computation) => computation.run(commands, interpreter),
        }
    }
}

/// The interpreter that commands on a key of this bucket need, if they need one.
pub(crate) fn interpreter_for(
    general: Option<&Arc<dyn Interpreter>>,
    bucket: &Bucket,
    commands: &[Command],
) -> Option<Arc<dyn Interpreter>> {
    let general = general.filter(|_| commands.iter().any(Command::is_script))?;
    Some(general.for_bucket(bucket.as_str()).unwrap_or_else(|| Arc::clone(general)))
}

/// Answers commands that only read: from the loan if there is one, and else from a fresh decoding.
pub(crate) fn read(
    record: &Record,
    loan: &mut Option<Loan>,
    now: WallTime,
    commands: &[Command],
    interpreter: Option<&dyn Interpreter>,
    budget: &Budget,
) -> Result<Vec<Outcome>, DecodeError> {
    let outcomes = match loan {
        Some(loan) => {
            loan.run(|it, bytes| it.read_within(bytes, now, commands, interpreter, budget))?
        }
        None => State::of_record_within(record, budget)?.read_within(
            now,
            None,
            commands,
            interpreter,
            budget,
        ),
    };
    detached(outcomes, record)
}

/// Runs an update. It makes a version if it changes the value, unless it is `atomic` and a command fails.
pub(super) fn update(
    base: &Record,
    loan: &mut Option<Loan>,
    writer: Writer<'_>,
    commands: &[Command],
    atomic: bool,
) -> Computed {
    let has_failed = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_));
    let is_wanted = |applied: &Applied| !(atomic && applied.outcomes.iter().any(has_failed));
    let whole = |state: &State| fitted(state.to_version_of(&writer), commands, writer.now);
    let (applied, next) = if let Some(loan) = loan {
        let (applied, next) = loan
            .run(|it, bytes| it.update(bytes, writer, commands, is_wanted))
            .map_err(PutRefusal::UnreadableState)?;
        let next = next.map(|next| match &next.bytes {
            NextBytes::State(state) => whole(state).map(Next::Whole),
            NextBytes::Patch(_) | NextBytes::Compacted(..) => Ok(Next::Chained(next)),
        });
        (applied, next)
    } else {
        let usual = Budget::default();
        let mut state = State::of_record_within(base, writer.budget.unwrap_or(&usual))
            .map_err(PutRefusal::UnreadableState)?;
        let applied = state.update(writer, commands);
        let makes_version = applied.has_changed && is_wanted(&applied);
        (applied, makes_version.then(|| whole(&state).map(Next::Whole)))
    };
    let outcomes = detached(applied.outcomes, base).map_err(PutRefusal::UnreadableState)?;
    Ok((outcomes, next.transpose()?))
}

/// Refuses a version that no message could carry. A removal sheds the shares of removed counters instead,
/// which are all that a deleted key holds (history 122).
pub(super) fn fitted(
    (content, expires_at): Version,
    commands: &[Command],
    now: WallTime,
) -> Result<Version, PutRefusal> {
    let bytes = match &content {
        Content::Value { bytes, .. } if bytes.len() > STATE_BYTES_MAX => bytes,
        Content::Value { .. } | Content::Tombstone => return Ok((content, expires_at)),
    };
    let only_removes = commands.iter().all(|one| one.is_read() || one.is_removal());
    if !only_removes && expires_at != Some(State::DELETED_AT) {
        return Err(PutRefusal::MergedStateTooLarge);
    }
    let mut state = State::decode(bytes).map_err(PutRefusal::UnreadableState)?;
    state.shed_removed_shares(bytes.len() - STATE_BYTES_MAX + ROOM_AFTER_SHEDDING);
    match state.to_version(now) {
        (Content::Value { bytes, .. }, _) if bytes.len() > STATE_BYTES_MAX => {
            Err(PutRefusal::MergedStateTooLarge)
        }
        version => Ok(version),
    }
}

/// Copies short outcomes of a long record. As its slices they would keep all of it in memory, until the
/// last command of a transaction is answered.
fn detached(outcomes: Vec<Outcome>, record: &Record) -> Result<Vec<Outcome>, DecodeError> {
    let bytes = record.value_bytes();
    if bytes <= SHORT_RECORD_BYTES || outcomes.iter().map(Outcome::size).sum::<usize>() > bytes / 4
    {
        return Ok(outcomes);
    }
    Outcome::decode_all(&Outcome::encode_all(&outcomes))
}

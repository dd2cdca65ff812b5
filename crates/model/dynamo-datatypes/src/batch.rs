//! Runs the commands of one update in order: conditions, partial states and the bound on results.

mod scripting;

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::WallTime;
use dynamo_types::limits::OBJECT_BYTES_MAX;

use crate::budget::Budget;
use crate::command::{Access, Command, Condition};
use crate::editor::journal::{Journal, Moment};
use crate::editor::{Editor, Writer};
use crate::outcome::{CommandError, Outcome};
use crate::scripts::Interpreter;
use crate::state::State;
use crate::view::View;

/// The most that the [sizes](Command::size) of an update's commands may add up to, and those of its
/// outcomes. Both then fit into one message.
pub const BATCH_BYTES_MAX: usize = OBJECT_BYTES_MAX;

/// An outcome of up to this size is never postponed. A message has room for hundreds of them beyond
/// [`BATCH_BYTES_MAX`].
const SHORT_BYTES_MAX: usize = 64;

/// The result of [`State::update`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Applied {
    /// One outcome for each command.
    pub outcomes: Vec<Outcome>,
    /// Whether the state has changed, and must be stored. If not, the writer's dot is still unused.
    pub has_changed: bool,
    /// Whether the update has set the key's deadline by a lifetime, which counts from [`Writer::now`].
    pub has_set_lifetime: bool,
    /// The deadline that this lifetime has replaced on the condition that it ends later.
    pub outlasted: Option<WallTime>,
    /// The first limit of this store that has kept a command from running, if any. A refused script or
    /// a spent budget counts as [`OutOfTime`](CommandError::OutOfTime).
    pub exceeded: Option<CommandError>,
}

impl Applied {
    pub(crate) fn postponed(commands: &[Command]) -> Self {
        let (outcomes, exceeded) = (all_postponed(commands), Some(CommandError::OutOfTime));
        Self { outcomes, has_changed: false, has_set_lifetime: false, outlasted: None, exceeded }
    }
}

impl State {
    /// Runs commands in order, as one update.
    pub fn update(&mut self, writer: Writer<'_>, commands: &[Command]) -> Applied {
        let (applied, mut journal, beginning) = self.edit(writer, commands);
        if !applied.has_changed {
            // Only an update that is stored may remove the hidden parts.
            journal.roll_back(self, beginning);
        }
        applied
    }

    /// Runs an update, and returns the way back to its beginning.
    pub(crate) fn edit(
        &mut self,
        writer: Writer<'_>,
        commands: &[Command],
    ) -> (Applied, Journal, Moment) {
        let usual = Budget::default();
        let budget = writer.budget.unwrap_or(&usual);
        let mut editor = Editor::new(self, writer);
        let must_wait = scripting::must_wait(commands, writer.interpreter);
        let mut is_short_of_time = false;
        let outcomes = match must_wait {
            true => all_postponed(commands),
            false => run_all(commands, budget, |command, done| {
                let was_late = command.is_script() && done.is_out_of_time();
                let result = step(&mut editor, command, done);
                is_short_of_time |= was_late || done.has_refused_script;
                result
            }),
        };
        let exceeded = match is_short_of_time || budget.is_exceeded() {
            true => Some(CommandError::OutOfTime),
            false => outcomes.iter().find_map(exceeded_limit),
        };
        let has_failed = commands.iter().zip(&outcomes).any(|(one, its)| is_failed_write(one, its));
        // Such a state would pass for one that knows the key.
        let is_blind = writer.is_partial && editor.view().state.runs.is_empty();
        let must_store = writer.stores_unchanged && !must_wait && !has_failed && !is_blind;
        let (has_set_lifetime, outlasted) = (editor.has_set_lifetime(), editor.outlasted);
        let (has_changed, journal, beginning) = editor.finish(must_store);
        (
            Applied { outcomes, has_changed, has_set_lifetime, outlasted, exceeded },
            journal,
            beginning,
        )
    }

    /// Answers commands without changing the state.
    ///
    /// The answers to commands that write only describe the present value: an increment gives the
    /// counter, and an addition or removal counts the members that are now as it asked. A command that
    /// returns what it has removed fails as [`ResultLost`](CommandError::ResultLost). To answer a retry,
    /// use a [`Recap`](crate::Recap).
    #[must_use]
    pub fn read(&self, now: WallTime, commands: &[Command]) -> Vec<Outcome> {
        self.read_with(now, commands, None)
    }

    /// Like [`read`](Self::read), with an interpreter for the scripts that only read.
    #[must_use]
    pub fn read_with(
        &self,
        now: WallTime,
        commands: &[Command],
        interpreter: Option<&dyn Interpreter>,
    ) -> Vec<Outcome> {
        self.read_with_countdown(now, None, commands, interpreter)
    }

    /// Like [`read_with`](Self::read_with), for a key that may have a [countdown](Writer::countdown).
    #[must_use]
    pub fn read_with_countdown(
        &self,
        now: WallTime,
        countdown: Option<(WallTime, Duration)>,
        commands: &[Command],
        interpreter: Option<&dyn Interpreter>,
    ) -> Vec<Outcome> {
        self.read_within(now, countdown, commands, interpreter, &Budget::default())
    }

    /// Like [`read_with_countdown`](Self::read_with_countdown), within this budget.
    #[must_use]
    pub fn read_within(
        &self,
        now: WallTime,
        countdown: Option<(WallTime, Duration)>,
        commands: &[Command],
        interpreter: Option<&dyn Interpreter>,
        budget: &Budget,
    ) -> Vec<Outcome> {
        let mut state = self.readable(now);
        if state.parts.repays_index(commands.len()) {
            state.to_mut().parts.build_index();
        }
        let view = View { state: &state, now, countdown };
        let is_repeat = !commands.iter().all(Command::is_read);
        if !is_repeat && scripting::must_wait(commands, interpreter) {
            return all_postponed(commands);
        }
        let mut outcomes = run_all(commands, budget, |command, done| match command {
            // The present value cannot tell which of two transactions with the same writes has won.
            Command::If { condition: Condition::Unchanged(_), .. } if is_repeat => {
                Err(CommandError::ResultLost)
            }
            // The earlier attempt has changed what the condition looked at.
            Command::If { condition, .. } if is_repeat && *condition != Condition::Succeeded => {
                Ok(Outcome::Flag(true))
            }
            Command::Script(script) if !is_repeat => {
                scripting::read(view, interpreter, script, done)
            }
            Command::Script(script) if script.is_read => Err(CommandError::Postponed),
            _ => answer(view, command, done),
        });
        // Every other error would say that the write has changed nothing.
        for (command, outcome) in commands.iter().zip(&mut outcomes) {
            if is_failed_write(command, outcome) {
                *outcome = Outcome::Failed(CommandError::ResultLost);
            }
        }
        outcomes
    }
}

fn is_failed_write(command: &Command, outcome: &Outcome) -> bool {
    !command.is_read() && matches!(outcome, Outcome::Failed(_))
}

fn exceeded_limit(outcome: &Outcome) -> Option<CommandError> {
    use CommandError::{OutOfTime, Postponed, ResultTooLarge, TooLarge};
    match *outcome {
        Outcome::Failed(Postponed) => Some(ResultTooLarge),
        Outcome::Failed(error @ (OutOfTime | ResultTooLarge | TooLarge)) => Some(error),
        _ => None,
    }
}

pub(crate) fn all_postponed(commands: &[Command]) -> Vec<Outcome> {
    vec![Outcome::Failed(CommandError::Postponed); commands.len()]
}

/// The outcomes so far.
struct Done<'a> {
    outcomes: Vec<Outcome>,
    size: usize,
    script_time: Duration,
    has_refused_script: bool,
    budget: &'a Budget,
}

fn run_all(
    commands: &[Command],
    budget: &Budget,
    mut run: impl FnMut(&Command, &mut Done<'_>) -> Result<Outcome, CommandError>,
) -> Vec<Outcome> {
    use CommandError::{OutOfTime, Postponed, ResultTooLarge};
    let outcomes = Vec::with_capacity(commands.len());
    let mut done =
        Done { outcomes, size: 0, script_time: Duration::ZERO, has_refused_script: false, budget };
    // Commands before these places are skipped, or depend on a condition.
    let (mut skips_until, mut guards_until) = (0, 0);
    let mut is_full = false;
    for (place, command) in commands.iter().enumerate() {
        let result = match place < skips_until {
            true => Ok(Outcome::Skipped),
            false if is_full => Err(Postponed),
            false => run(command, &mut done).and_then(|outcome| done.admit(command, outcome)),
        };
        is_full |= matches!(result, Err(Postponed | ResultTooLarge));
        if let Command::If { commands, .. } = command
            && !is_full
        {
            let end = place + 1 + usize::from(*commands);
            guards_until = guards_until.max(end);
            if result != Ok(Outcome::Flag(true)) {
                skips_until = skips_until.max(end);
            }
        }
        let final_error =
            if done.is_out_of_time() || budget.is_exceeded() { OutOfTime } else { ResultTooLarge };
        done.outcomes.push(match result {
            Ok(outcome) => outcome,
            // Sent again, the command would run without its condition.
            Err(Postponed) if place < guards_until => Outcome::Failed(final_error),
            Err(error) => Outcome::Failed(error),
        });
    }
    done.outcomes
}

impl Done<'_> {
    /// Counts an outcome, or refuses that of a read if there is no room.
    fn admit(&mut self, command: &Command, outcome: Outcome) -> Result<Outcome, CommandError> {
        let size = outcome.size();
        if command.is_read() && size > BATCH_BYTES_MAX {
            return Err(CommandError::ResultTooLarge);
        }
        if command.is_read() && !self.has_room_for(size) {
            return Err(CommandError::Postponed);
        }
        self.size += size;
        Ok(outcome)
    }

    /// Takes the steps of a command, or postpones it.
    fn begin(&self, view: View<'_>, command: &Command) -> Result<(), CommandError> {
        let is_allowed = self.budget.allows_command(view.steps_for(command));
        is_allowed.then_some(()).ok_or(CommandError::Postponed)
    }

    fn has_room_for(&self, size: usize) -> bool {
        size <= SHORT_BYTES_MAX || self.size == 0 || self.size + size <= BATCH_BYTES_MAX
    }
}

fn answer(view: View<'_>, command: &Command, done: &mut Done<'_>) -> Result<Outcome, CommandError> {
    done.begin(view, command)?;
    match command {
        Command::If { condition, .. } => {
            Ok(Outcome::Flag(view.holds(condition, done.outcomes.last())))
        }
        _ => view.answer(command),
    }
}

fn step(
    editor: &mut Editor<'_>,
    command: &Command,
    done: &mut Done<'_>,
) -> Result<Outcome, CommandError> {
    editor.command_begins();
    let lacks_data = match command.access() {
        Access::Adds => false,
        Access::Reads | Access::Renews => editor.view().state.runs.is_empty(),
        Access::Removes => true,
    };
    if editor.writer.is_partial && lacks_data {
        return Err(CommandError::Unavailable);
    }
    // A write cannot be undone if its result turns out too large, so assume the largest.
    if command.returns_contents() && !done.has_room_for(editor.size()) {
        return Err(CommandError::Postponed);
    }
    match command {
        Command::If { .. } => answer(editor.view(), command, done),
        Command::Script(script) => scripting::edit(editor, script, done),
        _ => done.begin(editor.view(), command).and_then(|()| editor.run(command)),
    }
}

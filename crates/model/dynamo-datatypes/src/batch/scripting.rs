//! Runs one script of an update, and undoes its writes if it is refused.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::WallTime;

use super::{BATCH_BYTES_MAX, Done, answer, run_all, step};
use crate::command::Command;
use crate::editor::Editor;
use crate::outcome::{CommandError, Outcome};
use crate::scripts::{Interpreter, Script, ScriptKey, ScriptRun};
use crate::view::View;

/// An update begins no further script once its scripts have taken this long. They hold the node's only
/// thread, and all other requests wait.
const SCRIPT_TIME_MAX: Duration = Duration::from_millis(10);

/// Whether the commands must wait, because one is a script and the interpreter has no time.
pub(super) fn must_wait(commands: &[Command], interpreter: Option<&dyn Interpreter>) -> bool {
    commands.iter().any(Command::is_script) && interpreter.is_some_and(|it| !it.has_time())
}

/// Runs a script that may write.
pub(super) fn edit(
    editor: &mut Editor<'_>,
    script: &Script,
    done: &mut Done<'_>,
) -> Result<Outcome, CommandError> {
    let (writer, mut savepoint, mut lacks_data) = (editor.writer, None, false);
    let budget = done.budget;
    let run = interpret(script, writer.interpreter, writer.now, done, |commands| {
        if !commands.iter().all(Command::is_read) {
            savepoint.get_or_insert_with(|| editor.savepoint());
        }
        commands.iter_mut().for_each(|command| command.lengthen(writer.clock_doubt));
        let outcomes = run_all(commands, budget, |command, done| {
            step(editor, allowed(script, command)?, done)
        });
        lacks_data |= outcomes.contains(&Outcome::Failed(CommandError::Unavailable));
        outcomes
    })?;
    // Whatever the script has made of that failure, another coordinator may be able to run it.
    let result = if lacks_data { Err(CommandError::Unavailable) } else { outcome_of(&run, done) };
    match savepoint {
        Some(savepoint) if run.is_refused || result.is_err() => editor.roll_back(savepoint),
        Some(savepoint) => editor.release(savepoint),
        None => {}
    }
    result
}

/// Runs a script that only reads.
pub(super) fn read(
    view: View<'_>,
    interpreter: Option<&dyn Interpreter>,
    script: &Script,
    done: &mut Done<'_>,
) -> Result<Outcome, CommandError> {
    let budget = done.budget;
    let run = interpret(script, interpreter, view.now, done, |commands| {
        run_all(commands, budget, |command, done| answer(view, allowed(script, command)?, done))
    })?;
    outcome_of(&run, done)
}

fn interpret(
    script: &Script,
    interpreter: Option<&dyn Interpreter>,
    now: WallTime,
    done: &mut Done<'_>,
    mut call: impl FnMut(&mut [Command]) -> Vec<Outcome>,
) -> Result<ScriptRun, CommandError> {
    let interpreter = interpreter.ok_or(CommandError::NotAllowed)?;
    if done.is_out_of_time() || !done.budget.allows_command(0) {
        return Err(CommandError::Postponed);
    }
    let run = interpreter.run(script, &mut ScriptKey { now, budget: done.budget, run: &mut call });
    done.script_time += run.took;
    done.has_refused_script |= run.is_refused;
    Ok(run)
}

fn allowed<'c>(script: &Script, command: &'c Command) -> Result<&'c Command, CommandError> {
    let is_allowed = !command.is_script() && (command.is_read() || !script.is_read);
    is_allowed.then_some(command).ok_or(CommandError::NotAllowed)
}

fn outcome_of(run: &ScriptRun, done: &Done<'_>) -> Result<Outcome, CommandError> {
    if done.budget.is_exceeded() {
        // Behind other commands, the script may yet fit into the next update.
        let is_alone = done.outcomes.is_empty();
        return Err(if is_alone { CommandError::OutOfTime } else { CommandError::Postponed });
    }
    let outcome = Outcome::Value(Some(run.reply.clone()));
    match outcome.size() {
        size if size > BATCH_BYTES_MAX => Err(CommandError::ResultTooLarge),
        size if !done.has_room_for(size) => Err(CommandError::Postponed),
        _ => Ok(outcome),
    }
}

impl Done<'_> {
    pub(super) fn is_out_of_time(&self) -> bool {
        self.script_time >= SCRIPT_TIME_MAX
    }
}

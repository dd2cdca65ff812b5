//! A language of scripts without an interpreter to build: a text is a list of commands, and the reply
//! is the list of their outcomes.

use core::time::Duration;

use bytes::Bytes;
use dynamo_datatypes::{Command, Interpreter, Outcome, Script, ScriptKey, ScriptRun};

/// The argument that makes the interpreter refuse a script after its commands.
const REFUSE: &str = "refuse";

/// The interpreter of all simulated nodes.
#[derive(Debug)]
pub(crate) struct ToyInterpreter;

impl Interpreter for ToyInterpreter {
    fn has_time(&self) -> bool {
        true
    }

    fn run(&self, script: &Script, key: &mut ScriptKey<'_>) -> ScriptRun {
        let commands = Command::decode_all(&script.text).expect("only this module makes scripts");
        let reply = Outcome::encode_all(&key.call(commands));
        let end = if script.arguments == [REFUSE] { ScriptRun::refused } else { ScriptRun::ended };
        end(reply, Duration::ZERO)
    }
}

/// A script that runs these commands.
#[must_use]
pub fn script(commands: &[Command]) -> Command {
    with_arguments(commands, Vec::new())
}

/// A script that runs these commands, and is then refused.
#[must_use]
pub fn refused_script(commands: &[Command]) -> Command {
    with_arguments(commands, vec![REFUSE.into()])
}

fn with_arguments(commands: &[Command], arguments: Vec<Bytes>) -> Command {
    let mut script = Script::new(Command::encode_all(commands));
    (script.arguments, script.is_read) = (arguments, commands.iter().all(Command::is_read));
    Command::Script(Box::new(script))
}

/// The outcomes of a script's commands; `None` if this is not the outcome of a script.
#[must_use]
pub fn outcomes(of_script: &Outcome) -> Option<Vec<Outcome>> {
    let Outcome::Value(Some(reply)) = of_script else { return None };
    Outcome::decode_all(reply).ok()
}

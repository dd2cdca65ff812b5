//! The entry points: running a script, and checking its text.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;

use crate::interpreter::Interpreter;
use crate::{Resp, TIME_MAX, Value, clock};

/// A script with its input.
#[derive(Debug, Clone, Copy)]
pub struct Script<'a> {
    /// Source text, with or without a shebang line. Bytecode is a syntax error.
    pub text: &'a Bytes,
    /// The script's `KEYS`.
    pub keys: &'a [Bytes],
    /// The script's `ARGV`.
    pub arguments: &'a [Bytes],
    /// Decides the numbers of `math.random`, until the script calls `math.randomseed`.
    pub seed: u64,
    /// The client's protocol. The returned [`Value`] has only its types.
    pub resp: Resp,
}

/// Runs the commands of a script.
pub trait Host {
    /// Runs one command. `words` is never empty. `resp` is what the script chose with
    /// `redis.setresp`, and the host answers in that protocol's types.
    ///
    /// An error of the command is `Ok(Value::Error)`. After a refusal, no further call follows.
    fn call(&mut self, words: Vec<Bytes>, resp: Resp) -> Result<Value, Refusal>;

    /// The time of the last call that does not count against the script, because the host bounds that
    /// work itself.
    fn take_own_time(&mut self) -> Duration {
        Duration::ZERO
    }
}

/// Ends a script so that no `pcall` or `xpcall` catches it. The caller then undoes the script's
/// writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// `ABORTED` for a limit, `UNSUPPORTED` for a missing function, or a code of the [`Host`].
    pub code: &'static str,
    /// What failed, and what to do next.
    pub text: String,
}

/// The outcome of a script.
#[derive(Debug)]
pub struct Run {
    /// A script's own error is `Ok(Value::Error)`.
    pub result: Result<Value, Refusal>,
    /// The thread's CPU time, with compilation, commands and the cleanup afterwards.
    pub took: Duration,
}

/// Runs a script on this thread, within [`TIME_MAX`].
pub fn run(script: Script<'_>, host: &mut dyn Host) -> Run {
    run_within(script, host, TIME_MAX)
}

/// Like [`run`], with another limit on CPU time. With a generous limit, the result of a test does
/// not depend on the machine's speed.
pub fn run_within(script: Script<'_>, host: &mut dyn Host, time: Duration) -> Run {
    with_interpreter(time, script.seed, |interpreter| interpreter.run(script, host))
}

/// Compiles a script without running it, for `SCRIPT LOAD`. The result is the status `OK`, Redis's
/// error, or a refusal. Only the length of the text bounds the time.
pub fn check(text: &Bytes) -> Run {
    with_interpreter(TIME_MAX, 0, |interpreter| interpreter.check(text))
}

thread_local! {
    /// Empty while a script runs, so that a panic drops the interpreter in its unknown state.
    static INTERPRETER: Cell<Option<Box<Interpreter>>> = const { Cell::new(None) };
}

fn with_interpreter(
    time: Duration,
    seed: u64,
    work: impl FnOnce(&mut Interpreter) -> Result<Value, Refusal>,
) -> Run {
    let mut interpreter = INTERPRETER.take().unwrap_or_else(|| {
        Box::new(Interpreter::new().expect("the sandbox is built from constants, without a limit"))
    });
    let started = clock::cpu_time();
    interpreter.reset(started, time, seed);
    let result = work(&mut interpreter);
    let took = || clock::cpu_time().saturating_sub(started);
    // Strings whose hashes collide may be the cause, and would slow every later script of the kind.
    let overran = took() > time.saturating_mul(2);
    INTERPRETER.set((!overran && interpreter.shrink()).then_some(interpreter));
    Run { result, took: took() }
}

//! Scripts: programs that decide which commands to run on their key, atomically.
//!
//! This crate knows no language. The store brings an [`Interpreter`], which turns a script into calls.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::panic::RefUnwindSafe;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::WallTime;

use crate::budget::Budget;
use crate::command::Command;
use crate::outcome::Outcome;

/// A script and its input, as `EVAL` gives them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Script {
    /// The source code.
    pub text: Bytes,
    /// The names by which the script knows its key.
    pub keys: Vec<Bytes>,
    /// The script's other arguments.
    pub arguments: Vec<Bytes>,
    /// Decides every random choice, so that the script depends only on its key and the time.
    pub seed: u64,
    /// Whether the script may only read.
    pub is_read: bool,
    /// Tells the interpreter how to encode the reply.
    pub reply_format: u8,
}

impl Script {
    /// A script without input, which may write.
    #[must_use]
    pub fn new(text: impl Into<Bytes>) -> Self {
        let (keys, arguments) = (Vec::new(), Vec::new());
        Self { text: text.into(), keys, arguments, seed: 0, is_read: false, reply_format: 0 }
    }
}

/// Runs scripts. It keeps nothing of one script for another, and bounds the time and memory of each.
pub trait Interpreter: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Whether scripts may run now. If not, an update with a script postpones all its commands.
    fn has_time(&self) -> bool;

    /// Runs a script to its end. The script reaches its key only through `key`.
    fn run(&self, script: &Script, key: &mut ScriptKey<'_>) -> ScriptRun;

    /// The interpreter for the keys of the bucket with this name, if it differs from this one.
    fn for_bucket(&self, _bucket: &str) -> Option<Arc<dyn Interpreter>> {
        None
    }
}

/// The key of a script that is running.
pub struct ScriptKey<'a> {
    pub(crate) now: WallTime,
    pub(crate) budget: &'a Budget,
    pub(crate) run: &'a mut dyn FnMut(&mut [Command]) -> Vec<Outcome>,
}

impl ScriptKey<'_> {
    /// The time of the update. It stands still while the script runs.
    #[must_use]
    pub fn now(&self) -> WallTime {
        self.now
    }

    /// The [steps](Budget) that the update has taken so far.
    #[must_use]
    pub fn steps(&self) -> usize {
        self.budget.spent()
    }

    /// Runs commands in order, and returns the outcome of each. Later calls see their effects.
    pub fn call(&mut self, mut commands: Vec<Command>) -> Vec<Outcome> {
        (self.run)(&mut commands)
    }
}

impl fmt::Debug for ScriptKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptKey").field("now", &self.now).finish_non_exhaustive()
    }
}

/// How a script has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScriptRun {
    /// What the client gets, which may be an error.
    pub reply: Bytes,
    /// Whether the interpreter has refused to go on. The script's writes are then undone. After an error
    /// of the script itself they stay, as in Redis.
    pub is_refused: bool,
    /// The processor time of the script and its calls.
    pub took: Duration,
}

impl ScriptRun {
    /// A script that has ended by itself.
    #[must_use]
    pub fn ended(reply: Bytes, took: Duration) -> Self {
        Self { reply, is_refused: false, took }
    }

    /// A script that the interpreter has stopped.
    #[must_use]
    pub fn refused(reply: Bytes, took: Duration) -> Self {
        Self { reply, is_refused: true, took }
    }
}

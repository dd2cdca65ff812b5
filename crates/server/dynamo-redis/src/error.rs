//! The errors that clients get.
//!
//! Where Redis has an error for a mistake, the text is that of Redis, because clients compare it.
//! Errors of the cluster begin with the name of their problem, as `docs/use/errors.md` lists it.

use std::borrow::Cow;
use std::fmt;

use dynamo_datatypes::CommandError;
use dynamo_messages::Failure;
use dynamo_service::input::AskError;
use dynamo_service::problem::{ProblemKind, describe, describe_command};
use dynamo_types::{Key, KeyError};

/// Redis quotes at most this much of what a client has sent.
pub(crate) const QUOTED_BYTES_MAX: usize = 128;

/// Says that nothing was applied. Some clients then repeat the command by themselves.
const TRY_AGAIN: &str = "TRYAGAIN";
const GENERAL: &str = "ERR";
/// A script was stopped, and has changed nothing.
pub(crate) const ABORTED: &str = "ABORTED";
/// A script needs something that Dynamo lacks, and has changed nothing.
pub(crate) const UNSUPPORTED: &str = "UNSUPPORTED";
/// A script needs a second key, and has changed nothing.
pub(crate) const CROSS_SLOT: &str = "CROSSSLOT";

/// An error reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Error {
    /// The first word, by which clients choose the class of their exception.
    pub(crate) code: &'static str,
    pub(crate) text: Cow<'static, str>,
    /// How the metrics count the error.
    pub(crate) kind: ProblemKind,
}

impl Error {
    pub(crate) const SYNTAX: Self = Self::mistake("syntax error");
    pub(crate) const NOT_INTEGER: Self = Self::mistake("value is not an integer or out of range");
    pub(crate) const WRONG_TYPE: Self =
        Self::with_code("WRONGTYPE", "Operation against a key holding the wrong kind of value");

    /// A mistake of the client.
    pub(crate) const fn mistake(text: &'static str) -> Self {
        Self::with_code(GENERAL, text)
    }

    /// A mistake of the client, for which Redis has a code of its own.
    pub(crate) const fn with_code(code: &'static str, text: &'static str) -> Self {
        Self { code, text: Cow::Borrowed(text), kind: ProblemKind::InvalidParameter }
    }

    /// A mistake of the client, with a text that names it.
    pub(crate) fn naming(text: String) -> Self {
        Self { text: text.into(), ..Self::SYNTAX }
    }

    pub(crate) fn arity(command: &str) -> Self {
        Self::naming(format!("wrong number of arguments for '{command}' command"))
    }

    /// An error that Redis does not have.
    pub(crate) fn problem(kind: ProblemKind, detail: impl fmt::Display) -> Self {
        use ProblemKind::{NotEnoughReplicas, NotReady, Overloaded, Stopping};
        let will_pass = matches!(kind, NotEnoughReplicas | NotReady | Overloaded | Stopping);
        let code = if will_pass { TRY_AGAIN } else { GENERAL };
        Self { code, text: format!("{} ({detail})", kind.slug()).into(), kind }
    }

    /// The error for a request or reply that finds no memory.
    pub(crate) fn no_room(what: &str) -> Self {
        let detail = format!(
            "the {what} in progress have reached limits.bytes_in_flight_max; nothing was applied"
        );
        Self::problem(ProblemKind::Overloaded, detail)
    }

    /// The error for a connection beyond `redis.connections_max`, in the words of Redis.
    pub(crate) fn too_many_clients() -> Self {
        Self { kind: ProblemKind::Overloaded, ..Self::mistake("max number of clients reached") }
    }

    /// The error for the commands on a connection that makes room for another client.
    pub(crate) fn displaced() -> Self {
        let detail = "the node has reached redis.connections_max, and this client has the most \
                      connections; nothing was applied";
        Self::problem(ProblemKind::Overloaded, detail)
    }

    /// The error for reads whose reply would never find enough memory.
    pub(crate) fn reply_too_large() -> Self {
        let detail = "the reply outgrows limits.bytes_in_flight_max; ask for fewer keys at once";
        Self::problem(ProblemKind::ValueTooLarge, detail)
    }

    /// The error for a command that has run, and whose reply finds no memory.
    pub(crate) fn reply_dropped() -> Self {
        let detail = "the command has run, but the replies in progress have reached \
                      limits.bytes_in_flight_max";
        Self::problem(ProblemKind::OutcomeUnknown, detail)
    }

    /// The error for a script that has waited in vain for its turn.
    pub(crate) fn no_time_for_scripts() -> Self {
        let detail = "scripts take half of the node's time already; nothing was applied";
        Self::problem(ProblemKind::Overloaded, detail)
    }

    pub(crate) fn behind_long_work() -> Self {
        let detail = "other clients' listings or scripts have held this key for longer than \
                      timing.request_timeout; nothing was applied";
        Self::problem(ProblemKind::Overloaded, detail)
    }

    /// Refuses a command that takes several requests, in a database whose clients rely on atomicity.
    pub(crate) fn not_atomic(command: &str) -> Self {
        let detail = format!(
            "'{command}' is refused: in a linearizable database, only commands for one key are \
             atomic; send one command for each key"
        );
        Self::problem(ProblemKind::Unsupported, detail)
    }

    /// A bug: the node's answer does not fit the question.
    pub(crate) fn mismatch() -> Self {
        tracing::error!("the node's reply does not match the command of a Redis client");
        Self::problem(ProblemKind::Internal, "the reply does not match the command")
    }

    /// The error for a request that the node did not answer.
    pub(crate) fn of_ask(error: AskError, writes: bool) -> Self {
        Self::problem(ProblemKind::of_ask(error, writes), error)
    }

    /// Whether the command may have changed something.
    pub(crate) fn is_uncertain(&self) -> bool {
        matches!(self.kind, ProblemKind::OutcomeUnknown | ProblemKind::Internal)
    }

    /// Names the key of a command that has several.
    pub(crate) fn at(self, key: &Key) -> Self {
        Self { text: format!("{} at key '{}'", self.text, quoted(key.as_bytes())).into(), ..self }
    }

    /// The same error for a command of which other parts may have been applied.
    pub(crate) fn after(self, what_happened: &str) -> Self {
        Self::problem(ProblemKind::OutcomeUnknown, format!("{what_happened}: {}", self.text))
    }

    /// The same error of the cluster under a code that no library hides. phpredis turns `ERR` into
    /// `false`, which the caller of a script or of `EXEC` takes for a result. `TRYAGAIN` would become
    /// `ERR` in a pipeline, and a client that repeated only a transaction would drop its `WATCH`.
    pub(crate) fn loud(self) -> Self {
        let code = match self.kind {
            _ if ![GENERAL, TRY_AGAIN].contains(&self.code) => self.code,
            _ if self.is_uncertain() => "UNKNOWN",
            ProblemKind::Unsupported => UNSUPPORTED,
            _ => ABORTED,
        };
        Self { code, ..self }
    }

    /// The same error without the invitation to repeat the command.
    pub(crate) fn without_retry(self) -> Self {
        Self { code: if self.code == TRY_AGAIN { GENERAL } else { self.code }, ..self }
    }
}

/// The beginning of a client's word, as text.
pub(crate) fn quoted(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(QUOTED_BYTES_MAX)])
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::problem(ProblemKind::of_failure(&failure), describe(&failure))
    }
}

impl From<KeyError> for Error {
    fn from(error: KeyError) -> Self {
        Self::problem(ProblemKind::InvalidKey, error)
    }
}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::WrongKind => Self::WRONG_TYPE,
            CommandError::TooLarge | CommandError::ResultTooLarge => {
                Self::problem(ProblemKind::ValueTooLarge, describe_command(error))
            }
            CommandError::Postponed => Self::problem(ProblemKind::Overloaded, error),
            CommandError::NotAllowed | CommandError::OutOfTime => {
                Self::problem(ProblemKind::Unsupported, error).loud()
            }
            CommandError::Unavailable => Self::problem(ProblemKind::NotEnoughReplicas, error),
            CommandError::ResultLost => Self::problem(ProblemKind::OutcomeUnknown, error),
            // The other errors have the texts of Redis.
            _ => Self::naming(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_changed_nothing_is_told_to_try_again() {
        let refused = Error::from(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
        let unknown = Error::from(Failure::OutcomeUnknown { reached: 1, needed: 2 });
        assert_eq!((refused.code, refused.is_uncertain()), (TRY_AGAIN, false));
        for error in [unknown, refused.after("half done"), Error::of_ask(AskError::Abandoned, true)]
        {
            assert_eq!((error.code, error.is_uncertain()), (GENERAL, true));
            assert!(error.text.starts_with("outcome-unknown ("), "{}", error.text);
        }
    }
}

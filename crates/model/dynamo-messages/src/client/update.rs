//! Requests and replies for typed values, which live in buckets whose names begin with `@`.

use alloc::format;
use alloc::vec::Vec;

use dynamo_datatypes::{BATCH_BYTES_MAX, Command, CommandError, Kind, Outcome};
use dynamo_types::{Format, Key, ObjectName, RequestId};

use super::{Failure, Invalid, Options, Receipt};

/// The format that introduced typed buckets.
pub const TYPES_FROM: Format = Format(3);
/// The commands of one update. They run without a break on the node's only thread.
pub const COMMANDS_MAX: usize = 256;

/// Commands for one key of a typed bucket. They run in order, with no other command between them,
/// and make at most one version. If all of them are reads, the update is only a get.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The key, in a bucket that [is typed](dynamo_types::Bucket::is_typed).
    pub name: ObjectName,
    /// From 1 to [`COMMANDS_MAX`] commands, whose [sizes](Command::size) add up to at most
    /// [`BATCH_BYTES_MAX`].
    pub commands: Vec<Command>,
    /// The same in all attempts at one update, and different for all other updates of the key.
    pub request: RequestId,
    /// Whether any node may have got an earlier attempt. This costs one more round.
    pub retry: bool,
    /// Whether the update writes nothing if any command fails. Otherwise only that command has no
    /// effect.
    pub atomic: bool,
    /// Options that replace the bucket's settings.
    pub options: Options,
}

/// The format that introduced scripts and `WATCH`.
pub const SCRIPTS_FROM: Format = Format(4);

impl Update {
    /// The first attempt at an update, under the settings of its bucket.
    #[must_use]
    #[inline]
    pub fn new(name: ObjectName, commands: Vec<Command>, request: RequestId) -> Self {
        Self { name, commands, request, retry: false, atomic: false, options: Options::default() }
    }

    /// Whether no command can change the key.
    #[must_use]
    pub fn is_read(&self) -> bool {
        self.commands.iter().all(Command::is_read)
    }

    /// Whether any command is a script.
    #[must_use]
    pub fn has_script(&self) -> bool {
        self.commands.iter().any(Command::is_script)
    }

    /// Whether a command belongs to scripts or to `WATCH`, and so needs [`SCRIPTS_FROM`].
    #[must_use]
    pub fn scripts_or_watches(&self) -> bool {
        use dynamo_datatypes::Condition::Unchanged;
        self.commands.iter().any(|command| {
            matches!(
                command,
                Command::Script(_) | Command::Digest | Command::If { condition: Unchanged(_), .. }
            )
        })
    }

    /// The sum of the commands' [sizes](Command::size), in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.commands.iter().map(Command::size).sum()
    }

    /// Checks the bucket and the bounds. A native client must do so before it sends the update,
    /// because a node closes the link on a frame beyond the bounds.
    ///
    /// # Errors
    /// The failure with which a node refuses the update.
    pub fn check(&self) -> Result<(), Failure> {
        let (bucket, count, size) = (&self.name.bucket, self.commands.len(), self.size());
        let (reason, detail) = if !bucket.is_typed() {
            let detail =
                format!("commands need a typed bucket, whose name begins with `@`, not {bucket}");
            (Invalid::Option, detail)
        } else if !(1..=COMMANDS_MAX).contains(&count) {
            (Invalid::Option, format!("an update has 1 to {COMMANDS_MAX} commands, not {count}"))
        } else if size > BATCH_BYTES_MAX {
            let detail = format!("an update has at most {BATCH_BYTES_MAX} bytes, not {size}");
            (Invalid::ValueTooLarge, detail)
        } else {
            return Ok(());
        };
        Err(Failure::Invalid { reason, detail })
    }
}

/// The results of an [`Update`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Updated {
    /// One outcome for each command, in their order.
    pub outcomes: Vec<Outcome>,
    /// What the new version had reached when the node answered; `None` if nothing was written.
    pub receipt: Option<Receipt>,
    /// Whether an earlier attempt has run the commands. Each outcome is then that attempt's own, or
    /// [`ResultLost`](CommandError::ResultLost).
    pub is_repeat: bool,
}

impl Updated {
    /// The results of a first attempt.
    #[must_use]
    pub fn new(outcomes: Vec<Outcome>, receipt: Option<Receipt>) -> Self {
        Self { outcomes, receipt, is_repeat: false }
    }

    /// In a repeat: the place of the first command whose outcome was not kept.
    #[must_use]
    pub fn first_lost(&self) -> Option<usize> {
        let lost = Outcome::Failed(CommandError::ResultLost);
        self.outcomes.iter().position(|outcome| self.is_repeat && *outcome == lost)
    }

    /// The place and the error of the first command that failed. A repeat has none: its version
    /// proves that no command of an atomic update has failed.
    #[must_use]
    pub fn first_failure(&self) -> Option<(usize, CommandError)> {
        self.outcomes.iter().enumerate().find_map(|(place, outcome)| match outcome {
            Outcome::Failed(error) if !self.is_repeat => Some((place, *error)),
            _ => None,
        })
    }
}

/// A key in [`Reply::Listed`](super::Reply::Listed).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedKey {
    /// The key.
    pub key: Key,
    /// The kind of its newest version; `None` in a plain bucket.
    pub kind: Option<Kind>,
}

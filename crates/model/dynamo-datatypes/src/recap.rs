//! The outcomes of an update in ten bytes, which are stored with its version.
//!
//! A replica that recognises a retry answers from them. Most updates have one short outcome, such as a flag
//! or a count. An outcome that does not fit is lost, and never guessed.
//!
//! ```text
//! header: 1 if a command has failed or was skipped, else 2
//! for each command, except the plain `SET`s after header 2:
//!   0: lost      0x40 + flag      0x80 + an integer below 128      or the outcome's own bytes
//!   0x42 and a score's 8 bytes      0x43 and the 8 bytes of an integer whose own bytes are more
//! ```

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::{Field, Reader, size_of};
use crate::command::Command;
use crate::contents::Score;
use crate::outcome::{CommandError, Outcome};

const BYTES: usize = 10;
const SOME_FAILED: u8 = 1;
const ALL_SUCCEEDED: u8 = 2;
const LOST: u8 = 0;
const FLAG: u8 = 0x40;
const SCORE: u8 = 0x42;
const LARGE_INTEGER: u8 = 0x43;
const SMALL_INTEGER: u8 = 0x80;

/// As many outcomes of one update as fit into [`Recap::BITS`] bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recap([u8; BYTES]);

impl Recap {
    /// The size of a recap.
    pub const BITS: u32 = 8 * BYTES as u32;

    /// Keeps the outcomes in their order, and leaves a byte for each later write.
    #[must_use]
    pub fn of(commands: &[Command], outcomes: &[Outcome]) -> Self {
        let has_succeeded = |it: &Outcome| !matches!(it, Outcome::Failed(_) | Outcome::Skipped);
        let all_succeeded = outcomes.iter().all(has_succeeded);
        let is_kept = |command: &Command| !(all_succeeded && has_fixed_outcome(command));
        let kept = || commands.iter().zip(outcomes).filter(|(command, _)| is_kept(command));
        let mut later_writes = kept().filter(|(command, _)| !command.is_read()).count();
        let mut bytes = Vec::with_capacity(BYTES);
        bytes.push(if all_succeeded { ALL_SUCCEEDED } else { SOME_FAILED });
        for (command, outcome) in kept().take(BYTES - 1) {
            later_writes -= usize::from(!command.is_read());
            let is_alone = bytes.len() == 1 && later_writes == 0;
            match *outcome {
                Outcome::Flag(flag) => bytes.push(FLAG + u8::from(flag)),
                Outcome::Integer(number @ 0..128) => bytes.push(SMALL_INTEGER + number as u8),
                _ if bytes.len() + size_of(outcome) + later_writes <= BYTES => {
                    outcome.write(&mut bytes);
                }
                Outcome::Score(Some(score)) if is_alone => {
                    bytes.extend([SCORE].into_iter().chain(score.to_bytes()));
                }
                Outcome::Integer(number) if is_alone => {
                    bytes.extend([LARGE_INTEGER].into_iter().chain(number.to_be_bytes()));
                }
                _ => bytes.push(LOST),
            }
        }
        bytes.resize(BYTES, LOST);
        Self(*bytes.first_chunk().expect("it has that length"))
    }

    /// The recap in the lowest bits of a number; `None` if a higher bit is set. Zero stands for a
    /// version without a recap.
    #[must_use]
    pub fn from_bits(bits: u128) -> Option<Self> {
        (bits >> Self::BITS == 0).then(|| Self(core::array::from_fn(|at| (bits >> (8 * at)) as u8)))
    }

    /// The reverse of [`from_bits`](Self::from_bits).
    #[must_use]
    pub fn to_bits(self) -> u128 {
        self.0.iter().rev().fold(0, |bits, byte| bits << 8 | u128::from(*byte))
    }

    /// Whether it is certain that no command has failed or was skipped. Without a recap, the mere
    /// version proves that for an `atomic` update and for a single command, unless they have conditions.
    #[must_use]
    pub fn all_succeeded(self, commands: &[Command], atomic: bool) -> bool {
        let has_guards = commands.iter().any(|command| matches!(command, Command::If { .. }));
        match self.0[0] {
            ALL_SUCCEEDED => true,
            SOME_FAILED => false,
            _ => (atomic || commands.len() == 1) && !has_guards,
        }
    }

    /// One outcome for each command. Those that did not fit are [`ResultLost`](CommandError::ResultLost).
    #[must_use]
    pub fn outcomes(self, commands: &[Command], atomic: bool) -> Vec<Outcome> {
        let all_succeeded = self.all_succeeded(commands, atomic);
        let source = Bytes::copy_from_slice(&self.0[1..]);
        let mut reader = Reader::new(&source);
        let outcome_of = |command| match all_succeeded && has_fixed_outcome(command) {
            true => Outcome::Flag(true),
            false => next_outcome(&mut reader).unwrap_or(Outcome::Failed(CommandError::ResultLost)),
        };
        commands.iter().map(outcome_of).collect()
    }
}

/// Whether the command answers `true` whenever it succeeds.
fn has_fixed_outcome(command: &Command) -> bool {
    matches!(
        command,
        Command::Set { only_if: None, returns_old: false, .. }
            | Command::Replace { only_if: None, .. }
    )
}

fn next_outcome(reader: &mut Reader<'_>) -> Option<Outcome> {
    if (LOST + 1..FLAG).contains(reader.cursor.rest().first()?) {
        return Outcome::read(reader).ok();
    }
    match u8::read(reader).ok()? {
        LOST => None,
        SCORE => Some(Outcome::Score(Some(Score::from_bytes(reader.cursor.take(8).ok()?)?))),
        LARGE_INTEGER => Some(Outcome::Integer(i64::from_be_bytes(reader.cursor.array().ok()?))),
        byte @ SMALL_INTEGER.. => Some(Outcome::Integer((byte - SMALL_INTEGER).into())),
        byte => Some(Outcome::Flag(byte != FLAG)),
    }
}

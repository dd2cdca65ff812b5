//! Tells which writes of an earlier attempt have had their effect.
//!
//! The version of an update that is not atomic proves only that one of its writes did not fail.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{Expiry, WallTime};

use crate::command::Command;
use crate::contents::Kind;
use crate::outcome::{CommandError, Outcome};
use crate::state::State;
use crate::view::View;

/// A lifetime counts from the attempt that ran it. Attempts are seldom further apart than this.
const ATTEMPTS_APART_MICROS: u64 = 5_000_000;

impl State {
    /// Like [`read`](Self::read), for an earlier attempt in which single commands may have failed.
    /// Of several writes, each fails as [`ResultLost`](CommandError::ResultLost) unless the present
    /// value shows its effect, or that of a later command that overwrites it.
    #[must_use]
    #[deprecated(note = "the present value only suggests the outcomes; store a `Recap` instead")]
    pub fn confirm(&self, now: WallTime, commands: &[Command]) -> Vec<Outcome> {
        let mut outcomes = self.read(now, commands);
        let view = View { state: &self.visible(now), now, countdown: None };
        let is_alone = commands.iter().filter(|command| !command.is_read()).count() == 1;
        let has_guards = commands.iter().any(|command| matches!(command, Command::If { .. }));
        let (mut is_overwritten, mut is_renewed) = (false, false);
        let writes = commands.iter().zip(&mut outcomes).filter(|(command, _)| !command.is_read());
        for (command, outcome) in writes.rev() {
            let is_expire = matches!(command, Command::Expire { .. });
            let is_plain_expire =
                matches!(command, Command::Expire { only_if: None, comparison: None, .. });
            let overwrites = matches!(
                command,
                Command::Delete | Command::Set { only_if: None, expiry: Some(_), .. }
            );
            if (is_alone && is_expire == is_plain_expire)
                || (is_overwritten && (overwrites || is_plain_expire))
                || view.shows(command, is_renewed)
            {
                is_overwritten |= overwrites && !has_guards;
                is_renewed |= is_expire;
            } else {
                *outcome = Outcome::Failed(CommandError::ResultLost);
            }
        }
        outcomes
    }
}

impl View<'_> {
    /// Whether the key is as the command would leave it. If it `is_renewed`, any deadline fits.
    fn shows(self, command: &Command, is_renewed: bool) -> bool {
        let has_expiry = |expiry: &Expiry| is_renewed || self.has_expiry(*expiry);
        match command {
            Command::Delete => !self.exists(),
            Command::Expire { expiry, .. } => !self.exists() || has_expiry(expiry),
            Command::GetAndExpire { expiry } => has_expiry(expiry),
            Command::Set { value, expiry, .. } => {
                self.value(Kind::String, &Bytes::new()).as_ref() == Some(value)
                    && expiry.as_ref().is_none_or(has_expiry)
            }
            Command::Replace { contents, expiry, .. } => {
                self.snapshot().is_some_and(|now| now.contents == *contents) && has_expiry(expiry)
            }
            Command::Remove { kind, members } => {
                members.iter().all(|name| self.value(*kind, name).is_none())
            }
            Command::AddMembers { members } => {
                members.iter().all(|name| self.value(Kind::Set, name).is_some())
            }
            Command::SetFields { fields, .. } => {
                fields.iter().all(|(name, new)| self.value(Kind::Hash, name).as_ref() == Some(new))
            }
            Command::SetScores { members, .. } => {
                members.iter().all(|(name, score)| self.score(name) == Some(*score))
            }
            _ => false,
        }
    }

    fn has_expiry(self, expiry: Expiry) -> bool {
        let slack = if matches!(expiry, Expiry::After(_)) { ATTEMPTS_APART_MICROS } else { 0 };
        self.deadline().0.abs_diff(self.moment(expiry).0) <= slack
    }
}

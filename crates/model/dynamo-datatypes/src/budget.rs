//! Bounds the work of one update or read, before that work begins.

use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicUsize};

use crate::batch::BATCH_BYTES_MAX;
use crate::codec::ELEMENT_BYTES;
use crate::command::{Command, Condition, Range};
use crate::contents::{Contents, Kind};
use crate::reads::saturated;
use crate::view::View;

/// The steps to put a member into an outcome, or into a state's bytes.
pub(crate) const LIST: usize = 4;
/// The steps to decode, copy, sort, index or look up a member.
pub(crate) const COPY: usize = 24;
/// The steps to add or remove a member.
pub(crate) const CHANGE: usize = 96;
/// The fewest bytes that a member takes in a state's bytes.
pub(crate) const PART_BYTES_MIN: usize = 16;
/// The steps of any command.
const COMMAND: usize = 16;
/// The bytes of a string that one step copies or hashes.
const BYTES_PER_STEP: usize = 32;
/// More than the longest string.
const STRING_BYTES_MAX: usize = BATCH_BYTES_MAX;

/// The steps to copy a state's bytes. They count in whole units of 256 KiB, so a shorter value is never
/// postponed for its length.
pub(crate) fn steps_to_copy(bytes: usize) -> usize {
    const UNIT_BYTES: usize = 256 << 10;
    bytes / UNIT_BYTES * (UNIT_BYTES / BYTES_PER_STEP)
}

/// The work that one update or read may do, in *steps*. A step is the visit of one member, and takes about
/// 15 ns. A budget serves once.
///
/// ```
/// use dynamo_datatypes::*;
///
/// let mut set = Replica::new(ActorId(1));
/// let members = (0..1000).map(|name| name.to_string().into()).collect();
/// set.run(WallTime(1), Command::AddMembers { members });
///
/// let trial = Budget::trial(100);
/// let _ = set.state().read_within(WallTime(1), None, &[Command::Read], None, &trial);
/// assert!(trial.is_exceeded(), "run it again where it holds up nobody");
/// ```
#[derive(Debug)]
pub struct Budget {
    steps_max: usize,
    is_trial: bool,
    /// The steps of commands, and those of decoding, indexing and encoding.
    of_commands: AtomicUsize,
    of_others: AtomicUsize,
    is_exceeded: AtomicBool,
}

/// About half a second: enough to replace a collection of the default size several times.
impl Default for Budget {
    fn default() -> Self {
        Self::new(40_000_000)
    }
}

impl Budget {
    /// Once the commands have taken more than this many steps, the next long one is
    /// [postponed](crate::CommandError::Postponed), with all that follow. So the first command always runs,
    /// and so does an `EXPIRE` behind it.
    #[must_use]
    pub fn new(steps_max: usize) -> Self {
        let (of_commands, of_others, is_exceeded) = Default::default();
        Self { steps_max, is_trial: false, of_commands, of_others, is_exceeded }
    }

    /// Stops before any work beyond this many steps, decoding included. If it
    /// [is exceeded](Self::is_exceeded), **discard the result**: the outcomes, an error, and an updated
    /// [`State`](crate::State). A [`Collection`](crate::Collection) stays valid.
    #[must_use]
    pub fn trial(steps_max: usize) -> Self {
        Self { is_trial: true, ..Self::new(steps_max) }
    }

    /// The steps that were taken.
    #[must_use]
    pub fn spent(&self) -> usize {
        self.of_commands.load(Relaxed).saturating_add(self.of_others.load(Relaxed))
    }

    /// Whether some work was refused.
    #[must_use]
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Relaxed)
    }

    pub(crate) fn has_failed_trial(&self) -> bool {
        self.is_trial && self.is_exceeded()
    }

    /// Takes the steps of work that is no command. Only a trial refuses it.
    pub(crate) fn allows(&self, steps: usize) -> bool {
        self.take(&self.of_others, steps, true)
    }

    pub(crate) fn allows_command(&self, steps: usize) -> bool {
        let fits = steps <= COMMAND + CHANGE || self.of_commands.load(Relaxed) <= self.steps_max;
        self.take(&self.of_commands, steps, fits)
    }

    fn take(&self, sum: &AtomicUsize, steps: usize, fits_otherwise: bool) -> bool {
        let fits_trial =
            !self.is_exceeded() && self.spent().saturating_add(steps) <= self.steps_max;
        let fits = if self.is_trial { fits_trial } else { fits_otherwise };
        if fits {
            sum.store(sum.load(Relaxed).saturating_add(steps), Relaxed);
        } else {
            self.is_exceeded.store(true, Relaxed);
        }
        fits
    }
}

impl View<'_> {
    /// About how many steps a command will take. The match names every command, so a new one must say what
    /// it costs.
    pub(crate) fn steps_for(self, command: &Command) -> usize {
        let (parts, is_indexed) = (self.state.parts.len(), self.state.parts.index().is_some());
        let walk = if is_indexed { 0 } else { parts };
        let clear = || if !is_indexed || self.exists() { parts * COPY } else { 0 };
        let string = || self.value(Kind::String, &bytes::Bytes::new()).map_or(0, |it| it.len());
        let own = match command {
            Command::Describe
            | Command::Get
            | Command::GetRange { .. }
            | Command::Increment { .. }
            | Command::IncrementField { .. }
            | Command::IncrementFieldFloat { .. }
            | Command::IncrementScore { .. } => 0,
            // Each of its calls is judged by itself.
            Command::Script(_) => 0,
            Command::Read => parts * COPY,
            Command::Digest | Command::If { condition: Condition::Unchanged(_), .. } => {
                let bytes = self.state.parts.index().map_or_else(string, |index| index.value_bytes);
                parts * COPY + bytes / BYTES_PER_STEP
            }
            Command::If { condition: Condition::Equals(value), .. } => value.len() / BYTES_PER_STEP,
            Command::If { .. } => 0,
            Command::Members { .. } => parts * LIST,
            Command::Fields => parts * COPY,
            Command::Length { .. } | Command::Rank { .. } => walk,
            Command::Delete
            | Command::GetAndDelete
            | Command::Set { .. }
            | Command::IncrementFloat { .. } => clear(),
            Command::Append { value } => clear() + (string() + value.len()) / BYTES_PER_STEP,
            Command::SetRange { offset, value } => {
                let end = saturated(*offset).min(STRING_BYTES_MAX) + value.len();
                clear() + string().max(end) / BYTES_PER_STEP
            }
            Command::Replace { contents, .. } => clear() + contents.element_count() * CHANGE,
            Command::Expire { expiry, .. } | Command::GetAndExpire { expiry } => {
                if self.moment(*expiry) <= self.now { clear() } else { 0 }
            }
            Command::Contains { members: names, .. }
            | Command::GetFields { fields: names }
            | Command::GetScores { members: names } => names.len() * COPY,
            Command::Remove { members, .. } | Command::AddMembers { members } => {
                members.len() * CHANGE
            }
            Command::SetFields { fields, .. } => fields.len() * CHANGE,
            Command::SetScores { members, .. } => members.len() * CHANGE,
            Command::PopMembers { count, .. } => walk + saturated(*count).min(parts) * CHANGE,
            Command::RandomMembers { count, .. } | Command::RandomFields { count, .. } => {
                let most = if *count < 0 { BATCH_BYTES_MAX / ELEMENT_BYTES } else { parts };
                walk + saturated(count.unsigned_abs()).min(most) * 2 * COPY
            }
            Command::CountRange { range } => self.steps_for_range(range, 0, None),
            Command::Range { range, limit, .. } => self.steps_for_range(range, COPY, *limit),
            Command::RemoveRange { range } => self.steps_for_range(range, CHANGE, None),
        };
        COMMAND + own
    }

    fn steps_for_range(self, range: &Range, of_member: usize, limit: Option<u64>) -> usize {
        let parts = self.state.parts.len();
        let (walk, members) = match self.has_index_for(range) {
            true => (0, self.count_range(range).unwrap_or(0)),
            false => (parts * LIST, parts),
        };
        walk + members.min(limit.map_or(usize::MAX, saturated)) * of_member
    }
}

impl Contents {
    pub(crate) fn element_count(&self) -> usize {
        match self {
            Self::String(_) => 1,
            Self::Set(members) => members.len(),
            Self::Hash(fields) => fields.len(),
            Self::SortedSet(members) => members.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::{ActorId, Replica, State, WallTime};

    #[test]
    fn a_long_string_takes_steps_whatever_the_commands_are() {
        let fits = [255 << 10, 256 << 10].map(|length| {
            let mut string = Replica::new(ActorId(1));
            string.run(WallTime(1), Command::set(vec![0; length]));
            State::decode_within(&string.state().encode(), &Budget::trial(6_000)).is_ok()
        });
        assert_eq!(fits, [true, false]);
    }
}

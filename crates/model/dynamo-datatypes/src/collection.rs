//! A large set, hash or sorted set that stays decoded while its versions follow each other.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::WallTime;
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::planted::{PlantedBug, planted};

use crate::batch::{Applied, all_postponed};
use crate::budget::{Budget, CHANGE, COPY, PART_BYTES_MIN};
use crate::codec::DecodeError;
use crate::command::Command;
use crate::editor::Writer;
use crate::editor::sizes::encoded_bytes;
use crate::outcome::Outcome;
use crate::scripts::Interpreter;
use crate::state::State;
use crate::state::patch::Patch;

/// The entries of all patches that can be undone: those of about a thousand small updates. No more are
/// under way on one key, and a read of an older version decodes it again.
const UNDO_ENTRIES_MAX: usize = 4096;
/// Even a short value has room for a few patches.
const PATCH_BYTES_MIN: usize = 256;
/// The memory of an entry in a state and its index, besides its name and value.
const ENTRY_BYTES: usize = 384;
/// Builds with debug assertions compare values up to this length with a fresh decoding at each use.
const CHECKED_BYTES_MAX: usize = 2048;

/// Runs commands on the versions of one value, at a cost that does not grow with the value.
///
/// The bytes of a [patchable](State::is_patchable) version are those of the version before it, followed
/// by a patch. Each call names a version by its bytes, and **of any two such arguments, one must begin
/// with the other**. Only the patches between them are read.
///
/// ```
/// use dynamo_datatypes::*;
///
/// let add = |names: std::ops::Range<u32>| {
///     [Command::AddMembers { members: names.map(|name| name.to_string().into()).collect() }]
/// };
/// let writer = |number| {
///     let mut writer = Writer::new(Dot::new(ActorId(1), number), Hlc(number), WallTime(0));
///     writer.patches_above = 4096;
///     writer
/// };
/// let mut state = State::default();
/// state.update(writer(1), &add(0..1000));
/// let first = state.encode_patchable();
///
/// let mut set = Collection::decode(&first)?;
/// let (_, version) = set.update(&first, writer(2), &add(1000..1001), |_| true)?;
/// let Some(NextVersion { bytes: NextBytes::Patch(patch), .. }) = version else { panic!() };
/// assert!(patch.len() < 100);
///
/// let second = Bytes::from([first, patch].concat());
/// let length = [Command::Length { kind: Kind::Set }];
/// assert_eq!(set.read(&second, WallTime(0), &length, None)?, [Outcome::Integer(1001)]);
/// # Ok::<(), DecodeError>(())
/// ```
///
/// The default collection decodes the first version that it is given.
#[derive(Debug, Clone, Default)]
pub struct Collection {
    state: State,
    /// The length of the version that `state` shows; 0 if it shows none.
    length: usize,
    /// The patches that lead back, each with the length that it leads to. The last comes first.
    undo: VecDeque<(usize, Patch)>,
    undo_entries: usize,
    /// The length of the bytes that the names and values were first sliced from.
    decoded_bytes: usize,
    was_used: bool,
}

/// The version that an update of a [`Collection`] makes.
#[derive(Debug)]
#[non_exhaustive]
pub struct NextVersion {
    /// Its value.
    pub bytes: NextBytes,
    /// Its content type, as in [`State::to_version`].
    pub content_type: Bytes,
    /// When it expires, as in [`State::to_version`].
    pub expires_at: Option<WallTime>,
}

/// The value of a [`NextVersion`].
#[derive(Debug)]
pub enum NextBytes {
    /// These bytes follow those of the version that the update has run on.
    Patch(Bytes),
    /// The patches have outgrown the value, so it begins anew with these bytes. The decoded state
    /// moves to their collection, so the present one decodes again if it is used further.
    Compacted(Bytes, Box<Collection>),
    /// The update has changed much of the value, or made it small. Encode this state.
    State(Box<State>),
}

impl Collection {
    /// Decodes a version.
    ///
    /// # Errors
    /// As [`State::decode`].
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        Ok(Self::of(State::decode(bytes)?, bytes.len(), bytes.len()))
    }

    fn of(state: State, length: usize, decoded_bytes: usize) -> Self {
        let undo = VecDeque::new();
        Self { state, length, undo, undo_entries: 0, decoded_bytes, was_used: false }
    }

    /// About how much memory the collection keeps, the bytes that it was decoded from included.
    #[must_use]
    pub fn memory(&self) -> usize {
        let entries = self.state.entries() + self.undo_entries;
        entries * ENTRY_BYTES + self.decoded_bytes + self.length
    }

    /// Like [`State::read_with`], on this version.
    ///
    /// # Errors
    /// If the bytes are no state. Drop the collection then.
    pub fn read(
        &mut self,
        version: &Bytes,
        now: WallTime,
        commands: &[Command],
        interpreter: Option<&dyn Interpreter>,
    ) -> Result<Vec<Outcome>, DecodeError> {
        self.read_within(version, now, commands, interpreter, &Budget::default())
    }

    /// Like [`read`](Self::read), within this budget.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn read_within(
        &mut self,
        version: &Bytes,
        now: WallTime,
        commands: &[Command],
        interpreter: Option<&dyn Interpreter>,
        budget: &Budget,
    ) -> Result<Vec<Outcome>, DecodeError> {
        let is_ready = self.prepare(version, commands, budget)?
            && (self.state.is_absent_by_index(now) || budget.allows(self.steps_to_hide(now)));
        Ok(match is_ready {
            true => self.state.read_within(now, None, commands, interpreter, budget),
            false => all_postponed(commands),
        })
    }

    /// Like [`State::update`], on this version. Makes a new version if the commands change the value,
    /// and `is_wanted` accepts their outcomes. The collection itself follows only the bytes of later
    /// calls, so the caller may discard that version.
    ///
    /// # Errors
    /// If the bytes are no state. Drop the collection then.
    pub fn update(
        &mut self,
        version: &Bytes,
        writer: Writer<'_>,
        commands: &[Command],
        is_wanted: impl FnOnce(&Applied) -> bool,
    ) -> Result<(Applied, Option<NextVersion>), DecodeError> {
        let usual = Budget::default();
        let budget = writer.budget.unwrap_or(&usual);
        if !(self.prepare(version, commands, budget)? && self.may_begin(&writer, budget)) {
            return Ok((Applied::postponed(commands), None));
        }
        let (applied, mut journal, beginning) = self.state.edit(writer, commands);
        if !applied.has_changed || budget.has_failed_trial() || !is_wanted(&applied) {
            journal.roll_back(&mut self.state, beginning);
            return Ok((applied, None));
        }
        let (content_type, expires_at) = self.state.heading(writer.now);
        // With half as many bytes of patches, a decoding still takes about as long as without them.
        let bytes_max =
            (encoded_bytes(&self.state) * 3 / 2 + PATCH_BYTES_MIN).min(OBJECT_BYTES_MAX);
        let patch = journal.patch(&self.state, &beginning);
        let patch = patch.map(|(patch, adds_nothing)| patch.encode(adds_nothing));
        let patch =
            patch.filter(|_| self.state.is_collection() && bytes_max > writer.patches_above);
        let fits = patch.as_ref().is_some_and(|patch| version.len() + patch.len() <= bytes_max);
        let is_allowed = fits || budget.allows(self.state.entries() * COPY);
        let edited = (patch.is_none() && is_allowed).then(|| self.state.without_index());
        journal.roll_back(&mut self.state, beginning);
        if !is_allowed {
            return Ok((applied, None));
        }
        let bytes = match (patch, edited) {
            (Some(patch), _) if fits => NextBytes::Patch(patch),
            (Some(patch), _) => {
                // A copy would take as long as all the rest, and few commands follow on this side.
                let Self { mut state, decoded_bytes, .. } = core::mem::take(self);
                Patch::decode_first(&patch)?.0.swap_with(&mut state);
                let bytes = state.encode_patchable();
                let next = Self::of(state, bytes.len(), decoded_bytes);
                NextBytes::Compacted(bytes, Box::new(next))
            }
            (None, edited) => NextBytes::State(Box::new(edited.expect("kept without a patch"))),
        };
        Ok((applied, Some(NextVersion { bytes, content_type, expires_at })))
    }

    /// The steps to leave out the hidden parts.
    fn steps_to_hide(&self, now: WallTime) -> usize {
        if self.state.hides_nothing_by_index(now) { 0 } else { self.state.entries() * COPY }
    }

    /// Takes the steps of what an update does besides its commands.
    fn may_begin(&self, writer: &Writer<'_>, budget: &Budget) -> bool {
        let forgotten = || self.state.parts.removed_and_due(writer.settled).len();
        budget.allows(self.steps_to_hide(writer.now)) && budget.allows(forgotten() * CHANGE)
    }

    /// Makes the state that of this version. Returns false if the budget does not allow that.
    fn prepare(
        &mut self,
        version: &Bytes,
        commands: &[Command],
        budget: &Budget,
    ) -> Result<bool, DecodeError> {
        let may_decode = || budget.allows(version.len() / PART_BYTES_MIN * COPY);
        if self.length == 0 {
            if !may_decode() {
                return Ok(false);
            }
            *self = Self::decode(version)?;
        }
        let mut length = version.len();
        if planted(PlantedBug::ReadSeesLaterVersion) {
            length = length.max(self.length);
        }
        while self.length > length {
            let Some((earlier, mut patch)) = self.undo.pop_front() else {
                if !may_decode() {
                    return Ok(false);
                }
                *self = Self::decode(version)?;
                break;
            };
            self.undo_entries -= patch.entries();
            patch.swap_with(&mut self.state);
            self.length = earlier;
        }
        if !budget.allows((length - self.length) / PART_BYTES_MIN * CHANGE) {
            return Ok(false);
        }
        while self.length < length {
            let (mut patch, bytes) = Patch::decode_first(&version.slice(self.length..))?;
            patch.swap_with(&mut self.state);
            self.undo_entries += patch.entries();
            self.undo.push_front((self.length, patch));
            self.length += bytes;
            while self.undo_entries > UNDO_ENTRIES_MAX
                && let Some((_, oldest)) = self.undo.pop_back()
            {
                self.undo_entries -= oldest.entries();
            }
        }
        // One command on a value that is never used again would not repay the index.
        if self.state.parts.index().is_none() && (self.was_used || commands.len() > 1) {
            if !budget.allows(self.state.entries() * COPY) {
                return Ok(false);
            }
            self.state.parts.build_index();
        }
        self.was_used = true;
        debug_assert!(
            length > CHECKED_BYTES_MAX || length != version.len() || self.shows(version),
            "a collection equals its decoded bytes, and its index a recount"
        );
        Ok(true)
    }

    fn shows(&self, version: &Bytes) -> bool {
        State::decode(version).as_ref() == Ok(&self.state) && self.state.parts.has_true_index()
    }
}

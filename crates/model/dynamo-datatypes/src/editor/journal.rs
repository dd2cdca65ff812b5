//! What an update has changed so far, so that it can be undone or written as a patch.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::small_map::SmallMap;
use dynamo_versioning::{Dot, Hlc};

use crate::state::parts::Parts;
use crate::state::patch::{Patch, changes};
use crate::state::{Deadline, Part, PartId, Run, State, Tag};

/// The changes of a state's parts, oldest first. Each open [`Moment`] keeps at most one copy of all parts.
#[derive(Default)]
pub(crate) struct Journal {
    undos: Vec<Undo>,
    /// Whether all parts were replaced since the last open moment. That undoes all later changes too.
    is_covered: bool,
}

enum Undo {
    /// What one part was before.
    One(PartId, Option<Part>),
    /// All parts were replaced at once.
    All(Parts),
}

/// A moment of an update: all of the state but its parts, and the length of the journal.
pub(crate) struct Moment {
    runs: SmallMap<Dot, Run>,
    cleared: Hlc,
    deadlines: SmallMap<Tag, Deadline>,
    length: usize,
    was_covered: bool,
}

impl Journal {
    pub(super) fn set(&mut self, state: &mut State, id: &PartId, part: Option<Part>) {
        let old = state.parts.set(id, part);
        if !self.is_covered {
            self.undos.push(Undo::One(id.clone(), old));
        }
    }

    pub(super) fn replace_all(&mut self, state: &mut State, parts: BTreeMap<PartId, Part>) {
        let old = core::mem::replace(&mut state.parts, parts.into());
        if !core::mem::replace(&mut self.is_covered, true) {
            self.undos.push(Undo::All(old));
        }
    }

    /// Drops the index, and keeps one copy of all parts instead of their further changes.
    pub(super) fn cover(&mut self, state: &mut State) {
        if self.is_covered {
            state.parts.unindexed();
        } else {
            self.replace_all(state, BTreeMap::clone(&state.parts));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.undos.len()
    }

    /// Opens a moment. Roll back to it or release it before any earlier one.
    pub(super) fn moment(&mut self, state: &State) -> Moment {
        let State { runs, cleared, deadlines, .. } = state;
        let (runs, deadlines) = (runs.clone(), deadlines.clone());
        let was_covered = core::mem::take(&mut self.is_covered);
        Moment { runs, cleared: *cleared, deadlines, length: self.undos.len(), was_covered }
    }

    /// Keeps the changes since that moment.
    pub(super) fn release(&mut self, moment: &Moment) {
        if moment.was_covered {
            self.undos.truncate(moment.length);
            self.is_covered = true;
        }
    }

    /// Undoes all changes since that moment.
    pub(crate) fn roll_back(&mut self, state: &mut State, moment: Moment) {
        let undone = self.undos.split_off(moment.length);
        self.is_covered = moment.was_covered;
        for undo in undone.into_iter().rev() {
            match undo {
                Undo::One(id, part) => _ = state.parts.set(&id, part),
                Undo::All(parts) => state.parts = parts,
            }
        }
        (state.runs, state.cleared, state.deadlines) =
            (moment.runs, moment.cleared, moment.deadlines);
    }

    /// The patch from the update's beginning to the present state, and whether it
    /// [adds nothing](State::adds_nothing_to). `None` if all parts were replaced.
    pub(crate) fn patch(&self, state: &State, beginning: &Moment) -> Option<(Patch, bool)> {
        let mut originals = BTreeMap::new();
        for undo in &self.undos {
            let Undo::One(id, part) = undo else { return None };
            originals.entry(id).or_insert(part.as_ref());
        }
        let (mut parts, mut adds_nothing) = (Vec::new(), true);
        for (id, old) in originals {
            let new = state.parts.get(id);
            adds_nothing &= new.is_none_or(|new| new.adds_nothing_to(old));
            if new != old {
                parts.push((id.clone(), new.cloned()));
            }
        }
        if planted(PlantedBug::PatchOmitsRemoval) {
            parts.retain(|(_, part)| part.is_some());
        }
        let runs = changes(&beginning.runs, &state.runs);
        let deadlines = changes(&beginning.deadlines, &state.deadlines);
        Some((Patch { cleared: state.cleared, runs, deadlines, parts }, adds_nothing))
    }
}

//! What a state counts towards the size limit.
//!
//! Only what a client can see and remove counts: a counter once, however many runs have a share in
//! it, and a removed counter not at all. The hidden shares have a bound of their own, which keeps the
//! whole state small enough for a message.

use bytes::Bytes;
use dynamo_types::limits::OBJECT_BYTES_MAX;

use super::Writer;
use crate::contents::Kind;
use crate::outcome::CommandError;
use crate::state::{Body, Part, PartId, State};

/// What a member or field counts besides its own bytes: about what the state stores with it.
const ITEM_BYTES: usize = 16;
/// The same for the increments to a field.
const SHARE_BYTES: usize = 32;
/// The digits of the sum of a thousand shares of 64 bits.
const SUM_DIGITS_MAX: usize = 22;
/// Removed counters may take this many times the limit. They pile up while nothing settles, and the
/// state must stay small enough for a message.
const REMOVED_LIMITS_MAX: usize = 4;
/// No share or fold joins a counter if the state would grow beyond this size. The rest of an object is
/// for what the sizes leave out, such as the marks that a delete adds.
const WITH_FOLDS_BYTES_MAX: usize = OBJECT_BYTES_MAX - (1 << 20);
/// A share that folds no other joins a counter only up to this size. A fold takes room before it frees
/// any, so 2 MiB stay reserved for folds.
const WITH_SHARES_BYTES_MAX: usize = WITH_FOLDS_BYTES_MAX - (2 << 20);
/// What clients can see may pass both bounds by itself. So this much of hidden shares is always allowed,
/// and so is this much of unsettled folds while the state fits an object.
const ALLOWANCE_BYTES: usize = 128 << 10;

/// Sizes in bytes. `spare` and `removed` do not follow the changes of an update.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes {
    /// What counts towards the limit.
    pub(super) value: usize,
    /// What the live parts take beyond `value`, such as the shares and folds of a counter beyond its first.
    spare: usize,
    /// The shares of removed counters that cannot be forgotten yet.
    removed: usize,
    /// All runs and parts that cannot be forgotten yet, hidden ones included.
    all: usize,
    /// The folds that have not settled. They are counted only when a state is too large for more.
    unsettled_folds: Option<usize>,
}

impl Sizes {
    pub(super) fn of(state: &State, writer: &Writer<'_>) -> Self {
        let sizes = Self::of_parts(state, writer);
        let all = sizes.value + sizes.spare + sizes.removed + state.runs.len() * SHARE_BYTES;
        Self { all, ..sizes }
    }

    fn of_parts(state: &State, writer: &Writer<'_>) -> Self {
        if let Some(index) = state.parts.index() {
            let due = state.parts.removed_and_due(writer.settled).into_iter();
            let due: usize = due.map(|id| size_of_counter(id.kind, &id.name)).sum();
            let removed = index.removed_bytes - due;
            return Self {
                value: index.value_bytes,
                spare: index.spare_bytes,
                removed,
                ..Self::default()
            };
        }
        let (mut sizes, mut name, mut of_name) = (Self::default(), None, NameSizes::default());
        for (id, part) in state.parts.iter() {
            if name.replace((id.kind, &id.name)) != name {
                sizes.add_name(core::mem::take(&mut of_name));
            }
            match &part.body {
                Body::Share(share) if !part.is_live() => {
                    if share.emptied.is_some_and(|mark| !writer.has_settled(mark)) {
                        sizes.removed += size_of_counter(id.kind, &id.name);
                    }
                }
                Body::Value(_) | Body::Share(_) | Body::Fold(_) => of_name.add(id, part),
            }
        }
        sizes.add_name(of_name);
        sizes
    }

    fn add_name(&mut self, name: NameSizes) {
        let (value, spare) = name.counted_and_spare();
        self.value += value;
        self.spare += spare;
    }

    /// Follows the change of one part.
    pub(super) fn replace_part(&mut self, id: &PartId, old: Option<&Part>, new: Option<&Part>) {
        let [old, new] = [old, new].map(|part| part.map_or(0, |part| size_of_part(id, part)));
        self.all = (self.all + new).saturating_sub(old);
    }

    /// Follows a change of all parts.
    pub(super) fn recount_all(&mut self, state: &State) {
        self.all = encoded_bytes(state);
    }

    /// Whether a counter may get one more share that folds no other.
    pub(super) fn has_room_for_share(&self, kind: Kind, name: &[u8]) -> bool {
        let all = self.all + size_of_counter(kind, name);
        all <= WITH_SHARES_BYTES_MAX || all.saturating_sub(self.value) <= ALLOWANCE_BYTES
    }

    /// Whether a state may grow by this many bytes in order to fold a share.
    pub(super) fn has_room_to_fold(
        &mut self,
        state: &State,
        writer: &Writer<'_>,
        bytes: usize,
    ) -> bool {
        let count = || {
            let is_unsettled = |part: &Part| matches!(part.body, Body::Fold(fold) if !writer.has_settled(fold.update));
            let folds = state.parts.iter().filter(|(_, part)| is_unsettled(part));
            folds.map(|(id, part)| size_of_part(id, part)).sum()
        };
        let all = self.all + bytes;
        all <= WITH_FOLDS_BYTES_MAX
            || all <= OBJECT_BYTES_MAX
                && *self.unsettled_folds.get_or_insert_with(count) < ALLOWANCE_BYTES
    }

    /// Follows the addition of a fold.
    pub(super) fn add_fold(&mut self, bytes: usize) {
        self.unsettled_folds = self.unsettled_folds.map(|earlier| earlier + bytes);
    }

    /// Whether even a counter with few shares should be folded.
    pub(super) fn is_crowded(&self, writer: &Writer<'_>) -> bool {
        self.spare > writer.bytes_max / 2 || self.spare > 0 && self.all > WITH_SHARES_BYTES_MAX / 2
    }

    /// Refuses a new counter while too many removed ones wait to be forgotten.
    pub(super) fn check_room_for_counter(&self, writer: &Writer<'_>) -> Result<(), CommandError> {
        let is_full = self.removed > writer.bytes_max.saturating_mul(REMOVED_LIMITS_MAX);
        if is_full { Err(CommandError::TooLarge) } else { Ok(()) }
    }
}

/// The sizes of the live parts of one member or field.
#[derive(Clone, Copy, Default)]
struct NameSizes {
    values: usize,
    one_share: usize,
    all: usize,
}

impl NameSizes {
    fn add(&mut self, id: &PartId, part: &Part) {
        let size = size_of_part(id, part);
        self.all += size;
        match part.body {
            Body::Value(_) => self.values += size,
            Body::Share(_) | Body::Fold(_) => self.one_share = size,
        }
    }

    /// A field that was set and then incremented has a value and shares, but clients see one number.
    fn counted_and_spare(self) -> (usize, usize) {
        let counted = self.values.max(self.one_share);
        (counted, self.all - counted)
    }
}

/// About the length of a state's bytes.
pub(crate) fn encoded_bytes(state: &State) -> usize {
    let parts = match state.parts.index() {
        Some(index) => index.value_bytes + index.spare_bytes + index.removed_bytes,
        None => state.parts.iter().map(|(id, part)| size_of_part(id, part)).sum(),
    };
    parts + (1 + state.runs.len() + state.deadlines.len()) * SHARE_BYTES
}

fn size_of_part(id: &PartId, part: &Part) -> usize {
    match &part.body {
        Body::Value(value) => size_of_value(id.kind, &id.name, value),
        Body::Share(_) | Body::Fold(_) => size_of_counter(id.kind, &id.name),
    }
}

/// What one member or field counts.
pub(super) fn size_of_name(state: &State, kind: Kind, name: &Bytes) -> usize {
    sizes_of_name(state.parts_of(kind, name).filter(|(_, part)| part.is_live())).0
}

/// What the live parts of one name count towards the limit, and the size of their spare shares.
pub(crate) fn sizes_of_name<'a>(
    parts: impl Iterator<Item = (&'a PartId, &'a Part)>,
) -> (usize, usize) {
    let mut sizes = NameSizes::default();
    parts.for_each(|(id, part)| sizes.add(id, part));
    sizes.counted_and_spare()
}

pub(crate) fn size_of_counter(kind: Kind, name: &[u8]) -> usize {
    if kind == Kind::String { 0 } else { name.len() + SHARE_BYTES }
}

/// A string may take the whole limit, as a plain value may. A field that holds a number counts no more than a
/// counter, because a backup or a copy holds counters as such fields.
pub(super) fn size_of_value(kind: Kind, name: &[u8], value: &[u8]) -> usize {
    if kind == Kind::Hash && value.len() + ITEM_BYTES > SHARE_BYTES && is_sum(value) {
        return size_of_counter(kind, name);
    }
    name.len() + value.len() + if kind == Kind::String { 0 } else { ITEM_BYTES }
}

/// Whether a counter could have this text. Concurrent increments may take it a little beyond 64 bits.
fn is_sum(value: &[u8]) -> bool {
    let digits = value.strip_prefix(b"-").unwrap_or(value);
    digits.len() <= SUM_DIGITS_MAX && digits.iter().all(u8::is_ascii_digit)
}

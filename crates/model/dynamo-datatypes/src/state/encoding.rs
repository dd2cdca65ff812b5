//! The canonical bytes of a state. `docs/internals/storage-format.md` describes them.

mod patches;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Buf, Bytes};
use dynamo_types::small_map::SmallMap;
use dynamo_types::{ActorId, WallTime};
use dynamo_versioning::{Dot, Hlc};
use smallvec::SmallVec;

use super::patch::Patch;
use super::{Body, Deadline, Fold, Life, NEVER, Part, PartId, Run, Share, State, Sum, Tag};
use crate::budget::{Budget, CHANGE, COPY, PART_BYTES_MIN, steps_to_copy};
use crate::codec::{DecodeError, Field, Reader, Sink};
use crate::contents::{Kind, Score};
use crate::reads::saturated;

/// The first byte of a state.
const LAYOUT: u8 = 1;
const PATCHABLE_LAYOUT: u8 = 2;

/// The numbers of a part's bodies.
const VALUE: u8 = 0;
const SHARE: u8 = 1;
const FOLD: u8 = 2;

/// Bytes that most entries stay below, besides their name and value.
const ENTRY_BYTES: usize = 24;
/// One node of a B-tree holds so many entries. Longer maps are built at once, from a list.
const NODE_ENTRIES: u64 = 11;

impl State {
    /// The state's bytes. Equal states have equal bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.encode_as(LAYOUT)
    }

    /// The bytes of a state that [patches](crate::Collection) may follow. Release 0.1.2 cannot read them.
    #[must_use]
    pub fn encode_patchable(&self) -> Bytes {
        self.encode_as(PATCHABLE_LAYOUT)
    }

    /// Whether these bytes begin like those of [`encode_patchable`](Self::encode_patchable).
    #[must_use]
    pub fn is_patchable(bytes: &[u8]) -> bool {
        bytes.starts_with(&[PATCHABLE_LAYOUT])
    }

    fn encode_as(&self, layout: u8) -> Bytes {
        let values = self.parts.iter().map(|(id, part)| match &part.body {
            Body::Value(value) => id.name.len() + value.len(),
            Body::Share(_) | Body::Fold(_) => id.name.len() + ENTRY_BYTES,
        });
        let capacity = values.sum::<usize>() + (self.entries() + 1) * ENTRY_BYTES;
        let mut out = Output { bytes: Vec::with_capacity(capacity), dots: SmallMap::default() };
        out.put(&layout);
        out.timestamp(self.cleared);
        out.put(&(self.runs.len() as u64));
        self.runs.iter().for_each(|(name, run)| out.run(name, run));
        out.put(&(self.deadlines.len() as u64));
        self.deadlines.iter().for_each(|(tag, deadline)| out.deadline(tag, deadline));
        out.put(&(self.parts.len() as u64));
        self.parts.iter().for_each(|(id, part)| out.part(id, part));
        out.bytes.into()
    }

    /// Reads a state from all of `bytes`, slicing names and values out of it.
    ///
    /// # Errors
    /// Refuses everything that [`encode`](Self::encode) would not have written, unless it is
    /// [patchable](Self::is_patchable) and its patches give a valid state.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        Self::decode_within(bytes, &Budget::default())
    }

    pub(crate) fn decode_within(bytes: &Bytes, budget: &Budget) -> Result<Self, DecodeError> {
        // Decoding copies no value, but an update's next version does, however short its commands are.
        spend(budget, steps_to_copy(bytes.len()))?;
        let mut input = Input { reader: Reader::new(bytes), dots: SmallVec::new() };
        match input.get()? {
            LAYOUT | PATCHABLE_LAYOUT => {}
            layout => return Err(DecodeError::Unknown { what: "layout", number: layout }),
        }
        let mut state = Self {
            cleared: input.timestamp()?,
            runs: input.few_entries(Input::run)?,
            deadlines: input.few_entries(Input::deadline)?,
            parts: input.parts(budget)?.into(),
        };
        if Self::is_patchable(bytes) {
            let mut rest = bytes.slice(bytes.len() - input.reader.cursor.rest().len()..);
            spend(budget, rest.len() / PART_BYTES_MIN * CHANGE)?;
            while !rest.is_empty() {
                let (mut patch, length) = Patch::decode_first(&rest)?;
                patch.swap_with(&mut state);
                rest.advance(length);
            }
        } else {
            input.reader.finish()?;
        }
        require(state.deadlines.keys().all(|tag| state.has_seen(*tag)), "a deadline")?;
        for (id, part) in state.parts.iter() {
            require(is_valid(id, part) && (part.is_share() || state.has_seen(id.tag)), "a part")?;
        }
        input.dots.sort_unstable();
        require(input.dots.is_sorted_by(|a, b| a < b), "a dot that is written twice")?;
        Ok(state)
    }
}

/// Each dot is written once, where it first occurs. Later mentions are its number.
struct Output {
    bytes: Vec<u8>,
    dots: SmallMap<Dot, u64>,
}

impl Output {
    fn put(&mut self, field: &impl Field) {
        field.write(&mut self.bytes);
    }

    fn timestamp(&mut self, timestamp: Hlc) {
        self.bytes.bytes(&timestamp.0.to_be_bytes());
    }

    fn dot(&mut self, dot: Dot) {
        let next = self.dots.len() as u64;
        let number = self.dots.get(&dot).copied().unwrap_or(next);
        self.put(&number);
        if number == next {
            self.dots.insert(dot, number);
            self.bytes.bytes(&dot.actor.0.to_be_bytes());
            self.put(&dot.counter);
        }
    }

    fn optional_dot(&mut self, dot: Option<Dot>) {
        self.put(&dot.is_some());
        dot.into_iter().for_each(|dot| self.dot(dot));
    }

    fn tag(&mut self, tag: Tag) {
        self.dot(tag.run);
        self.put(&tag.step);
    }

    fn run(&mut self, name: &Dot, run: &Run) {
        self.dot(*name);
        self.put(&run.step);
        self.put(&run.last.wrapping_sub(name.counter));
        self.optional_dot(run.emptied);
    }

    fn deadline(&mut self, tag: &Tag, Deadline { generation, life }: &Deadline) {
        self.tag(*tag);
        self.dot(*generation);
        self.put(&life.shortenings);
        self.put(&Some(life.until).filter(|until| *until != NEVER));
    }

    fn part(&mut self, id: &PartId, part: &Part) {
        let body = match part.body {
            Body::Value(_) => VALUE,
            Body::Share(_) => SHARE,
            Body::Fold(_) => FOLD,
        };
        self.put(&(body << 4 | id.kind as u8));
        self.put(&id.name);
        self.tag(id.tag);
        self.dot(part.generation);
        self.timestamp(part.written);
        match &part.body {
            Body::Value(value) => self.put(value),
            Body::Share(Share { added, reset, emptied }) => {
                self.put(&(added.step, added.total));
                self.put(&(reset.step, reset.total));
                self.optional_dot(*emptied);
            }
            Body::Fold(Fold { share, amount, update }) => {
                self.tag(*share);
                self.put(amount);
                self.dot(*update);
            }
        }
    }
}

struct Input<'a> {
    reader: Reader<'a>,
    dots: SmallVec<Dot, 4>,
}

impl Input<'_> {
    fn get<T: Field>(&mut self) -> Result<T, DecodeError> {
        T::read(&mut self.reader)
    }

    fn timestamp(&mut self) -> Result<Hlc, DecodeError> {
        self.reader.cursor.u64().map(Hlc)
    }

    fn dot(&mut self) -> Result<Dot, DecodeError> {
        let number = usize::try_from(self.get::<u64>()?).unwrap_or(usize::MAX);
        if number == self.dots.len() {
            let dot = Dot::new(ActorId(self.reader.cursor.u64()?), self.get()?);
            self.dots.push(dot);
        }
        self.dots.get(number).copied().ok_or(DecodeError::Invalid("the number of a dot"))
    }

    fn optional_dot(&mut self) -> Result<Option<Dot>, DecodeError> {
        self.get::<bool>()?.then(|| self.dot()).transpose()
    }

    fn tag(&mut self) -> Result<Tag, DecodeError> {
        Ok(Tag { run: self.dot()?, step: self.get()? })
    }

    fn sum(&mut self) -> Result<Sum, DecodeError> {
        Ok(Sum { step: self.get()?, total: self.get()? })
    }

    /// A count, and that many parts in their order.
    fn parts(&mut self, budget: &Budget) -> Result<BTreeMap<PartId, Part>, DecodeError> {
        let (count, mut map) = (self.get::<u64>()?, BTreeMap::new());
        spend(budget, saturated(count).saturating_mul(COPY))?;
        if count > NODE_ENTRIES {
            let list = (0..count).map(|_| self.part()).collect::<Result<Vec<_>, _>>()?;
            require(list.is_sorted_by(|a, b| a.0 < b.0), "the order of entries")?;
            return Ok(list.into_iter().collect());
        }
        for _ in 0..count {
            let (key, value) = self.part()?;
            let is_last = map.last_key_value().is_none_or(|(last, _)| *last < key);
            require(is_last, "the order of entries")?;
            map.insert(key, value);
        }
        Ok(map)
    }

    /// A count, and that many entries in their order, for a map that seldom has more than two.
    fn few_entries<K: Ord + Copy, V>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<(K, V), DecodeError>,
    ) -> Result<SmallMap<K, V>, DecodeError> {
        let (mut map, mut last) = (SmallMap::default(), None);
        for _ in 0..self.get::<u64>()? {
            let (key, value) = read(self)?;
            require(last.replace(key) < Some(key), "the order of entries")?;
            map.insert(key, value);
        }
        Ok(map)
    }

    fn run(&mut self) -> Result<(Dot, Run), DecodeError> {
        let (name, step) = (self.dot()?, self.get()?);
        let last = name.counter.wrapping_add(self.get()?);
        Ok((name, Run { step, last, emptied: self.optional_dot()? }))
    }

    fn deadline(&mut self) -> Result<(Tag, Deadline), DecodeError> {
        let (tag, generation, shortenings) = (self.tag()?, self.dot()?, self.get()?);
        let until: Option<WallTime> = self.get()?;
        require(until != Some(NEVER), "a deadline")?;
        let life = Life { shortenings, until: until.unwrap_or(NEVER) };
        Ok((tag, Deadline { generation, life }))
    }

    fn part(&mut self) -> Result<(PartId, Part), DecodeError> {
        let number: u8 = self.get()?;
        let unknown = DecodeError::Unknown { what: "part", number };
        let kind = *Kind::ALL.get(usize::from(number & 0xf)).ok_or(unknown)?;
        let id = PartId { kind, name: self.get()?, tag: self.tag()? };
        let (generation, written) = (self.dot()?, self.timestamp()?);
        let body = match number >> 4 {
            VALUE => Body::Value(self.get()?),
            SHARE => {
                let (added, reset) = (self.sum()?, self.sum()?);
                Body::Share(Share { added, reset, emptied: self.optional_dot()? })
            }
            FOLD => {
                Body::Fold(Fold { share: self.tag()?, amount: self.get()?, update: self.dot()? })
            }
            _ => return Err(unknown),
        };
        Ok((id, Part { generation, written, body }))
    }
}

/// Whether a part suits its kind.
fn is_valid(id: &PartId, part: &Part) -> bool {
    match (id.kind, &part.body) {
        (_, Body::Share(share)) if share.reset.step > share.added.step => false,
        (Kind::String, _) => id.name.is_empty(),
        (Kind::Hash, _) => true,
        (Kind::Set, Body::Value(value)) => value.is_empty(),
        (Kind::SortedSet, Body::Value(value)) => Score::from_bytes(value).is_some(),
        (Kind::Set | Kind::SortedSet, Body::Share(_) | Body::Fold(_)) => false,
    }
}

fn spend(budget: &Budget, steps: usize) -> Result<(), DecodeError> {
    budget.allows(steps).then_some(()).ok_or(DecodeError::TooManyElements)
}

fn require(holds: bool, what: &'static str) -> Result<(), DecodeError> {
    if holds { Ok(()) } else { Err(DecodeError::Invalid(what)) }
}

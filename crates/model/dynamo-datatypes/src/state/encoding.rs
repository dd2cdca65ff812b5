//! The canonical bytes of a state. `docs/internals/storage-format.md` describes them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{ActorId, WallTime};
use dynamo_versioning::{Dot, Hlc};

use super::{Body, Deadline, Fold, Life, NEVER, Part, PartId, Run, Share, State, Sum, Tag};
use crate::codec::{DecodeError, Field, Reader, Sink};
use crate::contents::{Kind, Score};

/// The first byte of a state.
const LAYOUT: u8 = 1;

/// The numbers of a part's bodies.
const VALUE: u8 = 0;
const SHARE: u8 = 1;
const FOLD: u8 = 2;

/// Bytes that most entries stay below, besides their name and value.
const ENTRY_BYTES: usize = 24;

impl State {
    /// The state's bytes. Equal states have equal bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let values = self.parts.iter().map(|(id, part)| match &part.body {
            Body::Value(value) => id.name.len() + value.len(),
            Body::Share(_) | Body::Fold(_) => id.name.len() + ENTRY_BYTES,
        });
        let capacity = values.sum::<usize>() + (self.entries() + 1) * ENTRY_BYTES;
        let mut out = Output { bytes: Vec::with_capacity(capacity), dots: BTreeMap::new() };
        out.put(&LAYOUT);
        out.timestamp(self.cleared);
        out.put(&(self.runs.len() as u64));
        for (name, run) in &self.runs {
            out.dot(*name);
            out.put(&run.step);
            out.put(&run.last.wrapping_sub(name.counter));
            out.optional_dot(run.emptied);
        }
        out.put(&(self.deadlines.len() as u64));
        for (tag, Deadline { generation, life }) in &self.deadlines {
            out.tag(*tag);
            out.dot(*generation);
            out.put(&life.shortenings);
            out.put(&Some(life.until).filter(|until| *until != NEVER));
        }
        out.put(&(self.parts.len() as u64));
        for (id, part) in &self.parts {
            out.part(id, part);
        }
        out.bytes.into()
    }

    /// Reads a state from all of `bytes`, slicing names and values out of it.
    ///
    /// # Errors
    /// Refuses everything that [`encode`](Self::encode) would not have written.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut input = Input { reader: Reader::new(bytes), dots: Vec::new() };
        match input.get()? {
            LAYOUT => {}
            layout => return Err(DecodeError::Unknown { what: "layout", number: layout }),
        }
        let mut state = Self { cleared: input.timestamp()?, ..Self::default() };
        for _ in 0..input.get::<u64>()? {
            let (name, step) = (input.dot()?, input.get()?);
            let last = name.counter.wrapping_add(input.get()?);
            append(&mut state.runs, name, Run { step, last, emptied: input.optional_dot()? })?;
        }
        for _ in 0..input.get::<u64>()? {
            let (tag, generation, shortenings) = (input.tag()?, input.dot()?, input.get()?);
            let until: Option<WallTime> = input.get()?;
            require(until != Some(NEVER) && state.has_seen(tag), "a deadline")?;
            let life = Life { shortenings, until: until.unwrap_or(NEVER) };
            append(&mut state.deadlines, tag, Deadline { generation, life })?;
        }
        for _ in 0..input.get::<u64>()? {
            let (id, part) = input.part()?;
            require(is_valid(&id, &part) && (part.is_share() || state.has_seen(id.tag)), "a part")?;
            append(&mut state.parts, id, part)?;
        }
        input.reader.finish()?;
        input.dots.sort_unstable();
        require(input.dots.is_sorted_by(|a, b| a < b), "a dot that is written twice")?;
        Ok(state)
    }
}

/// Each dot is written once, where it first occurs. Later mentions are its number.
struct Output {
    bytes: Vec<u8>,
    dots: BTreeMap<Dot, u64>,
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
        let number = *self.dots.entry(dot).or_insert(next);
        self.put(&number);
        if number == next {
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
    dots: Vec<Dot>,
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

/// Adds an entry that must sort after all others.
fn append<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V) -> Result<(), DecodeError> {
    require(map.last_key_value().is_none_or(|(last, _)| *last < key), "the order of entries")?;
    map.insert(key, value);
    Ok(())
}

fn require(holds: bool, what: &'static str) -> Result<(), DecodeError> {
    if holds { Ok(()) } else { Err(DecodeError::Invalid(what)) }
}

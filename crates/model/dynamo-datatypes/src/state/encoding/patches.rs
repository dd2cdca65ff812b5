//! The bytes of the patches that follow a state of layout 2.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::small_map::SmallMap;
use smallvec::SmallVec;

use super::{Input, Output, is_valid, require};
use crate::codec::{DecodeError, Field, Reader};
use crate::contents::Kind;
use crate::state::patch::{Changes, Patch};
use crate::state::{Body, PartId, State};

impl Patch {
    /// The patch's bytes, with their length in front.
    pub(crate) fn encode(&self, adds_nothing: bool) -> Bytes {
        let mut out = Output { bytes: Vec::new(), dots: SmallMap::default() };
        out.put(&adds_nothing);
        out.timestamp(self.cleared);
        out.changes(&self.runs, |out, name| out.dot(*name), Output::run);
        out.changes(&self.deadlines, |out, tag| out.tag(*tag), Output::deadline);
        let id = |out: &mut Output, id: &PartId| {
            out.put(&id.kind);
            out.put(&id.name);
            out.tag(id.tag);
        };
        out.changes(&self.parts, id, Output::part);
        let mut framed = Vec::with_capacity(out.bytes.len() + 4);
        Bytes::from(out.bytes).write(&mut framed);
        framed.into()
    }

    /// Reads the first patch of `bytes`, and returns it with its length. It holds no slice of `bytes`,
    /// so a state that takes it keeps no buffer alive.
    pub(crate) fn decode_first(bytes: &Bytes) -> Result<(Self, usize), DecodeError> {
        let mut frames = Reader::new(bytes);
        let body = Bytes::read(&mut frames)?;
        let mut input = Input { reader: Reader::new(&body), dots: SmallVec::new() };
        input.get::<bool>()?;
        let cleared = input.timestamp()?;
        let runs = input.changes(Input::dot, Input::run)?;
        let deadlines = input.changes(Input::tag, Input::deadline)?;
        let id = |input: &mut Input<'_>| {
            Ok(PartId { kind: input.get::<Kind>()?, name: input.get()?, tag: input.tag()? })
        };
        let mut parts = input.changes(id, Input::part)?;
        input.reader.finish()?;
        for (id, part) in &mut parts {
            require(part.as_ref().is_none_or(|part| is_valid(id, part)), "a part")?;
            id.name = Bytes::copy_from_slice(&id.name);
            if let Some(Body::Value(value)) = part.as_mut().map(|part| &mut part.body) {
                *value = Bytes::copy_from_slice(value);
            }
        }
        let length = bytes.len() - frames.cursor.rest().len();
        Ok((Self { cleared, runs, deadlines, parts }, length))
    }
}

impl State {
    /// Whether these bytes are whole patches that all hold no new value and no new increment. A store
    /// accepts them even if its disk is nearly full.
    #[must_use]
    pub fn patches_add_nothing(patches: &Bytes) -> bool {
        let mut frames = Reader::new(patches);
        while !frames.cursor.rest().is_empty() {
            if !Bytes::read(&mut frames).is_ok_and(|body| body.starts_with(&[1])) {
                return false;
            }
        }
        true
    }
}

impl Output {
    /// The removed keys, and then the written entries.
    fn changes<K, V>(
        &mut self,
        changes: &Changes<K, V>,
        write_key: impl Fn(&mut Self, &K),
        write_entry: impl Fn(&mut Self, &K, &V),
    ) {
        let removed = || changes.iter().filter(|(_, value)| value.is_none());
        self.put(&(removed().count() as u64));
        removed().for_each(|(key, _)| write_key(self, key));
        self.put(&((changes.len() - removed().count()) as u64));
        for (key, value) in changes {
            value.iter().for_each(|value| write_entry(self, key, value));
        }
    }
}

impl Input<'_> {
    fn changes<K, V>(
        &mut self,
        read_key: impl Fn(&mut Self) -> Result<K, DecodeError>,
        read_entry: impl Fn(&mut Self) -> Result<(K, V), DecodeError>,
    ) -> Result<Changes<K, V>, DecodeError> {
        let mut changes = Vec::new();
        for _ in 0..self.get::<u64>()? {
            changes.push((read_key(self)?, None));
        }
        for _ in 0..self.get::<u64>()? {
            changes.push(read_entry(self).map(|(key, value)| (key, Some(value)))?);
        }
        Ok(changes)
    }
}

//! A multi-value register: a record that needs no mint, clock or request ids.

use bytes::Bytes;
use dynamo_types::{ActorId, RequestId, WallTime};
use thiserror::Error;

use crate::dot::DotMint;
use crate::dot_set::DotSet;
use crate::hybrid_clock::{Hlc, HybridClock};
use crate::put::{Put, TooManySiblings, apply_put};
use crate::record::{DecodeRecordError, Record};
use crate::sibling::{BodyDigest, Content};
use crate::stored_record::StoredRecord;

/// One replica's copy of a value, with all its concurrent versions.
///
/// A *writer* is a number that names the replica, not its client. A writer's counter comes from this
/// copy, so **the copy must know all earlier writes under that number**. A replica that lost data
/// takes a new number. [`WriterReused`] reports some violations of this rule, but cannot find all.
///
/// The size grows with the number of writers and concurrent versions, not with the number of writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Versions {
    stored: StoredRecord,
}

/// Two replicas wrote under one number, or a replica kept its number after it lost data.
///
/// To recover, read the values of both copies, and put what should remain under a new number, with
/// the [union](DotSet::union_with) of both contexts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("writer {writer} made versions that its own copy does not know; write under a new number")]
#[non_exhaustive]
pub struct WriterReused {
    /// The number that must not write again.
    pub writer: u64,
}

/// Why a put or delete was refused. The copy is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WriteVersionError {
    /// The context has versions of this writer that the copy does not know.
    #[error(transparent)]
    WriterReused(#[from] WriterReused),
    /// The write would exceed [`Versions::SIBLINGS_MAX`]. Read, and write with the new context.
    #[error(transparent)]
    TooManySiblings(#[from] TooManySiblings),
    /// This writer's counter is at its maximum, which only a made-up context or record causes.
    #[error("writer {0} has no counter left; write under a new number")]
    CounterExhausted(u64),
}

impl Versions {
    /// With this many concurrent versions, a write must replace at least one. The bound stops a
    /// program that never passes a context. Merges may exceed it.
    pub const SIBLINGS_MAX: usize = 100;

    /// A value that was never written.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The concurrent values, ordered by writer. There are none if the value was deleted.
    pub fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.record().siblings().iter().filter_map(|sibling| match &sibling.content {
            Content::Value { bytes, .. } => Some(bytes),
            Content::Tombstone => None,
        })
    }

    /// Names the versions that a reader sees now. Take it together with the
    /// [`values`](Self::values), and pass it to the write that is based on them. It is valid at
    /// every copy of this value, but at no other value.
    ///
    /// A context travels to a client and back as bytes:
    ///
    /// ```
    /// # use dynamo_versioning::{DotSet, Versions};
    /// # let mut cart = Versions::new();
    /// # cart.put(1, "milk", &DotSet::new())?;
    /// let mut token = Vec::new();
    /// cart.context().encode(&mut token);
    /// let (seen, _length) = DotSet::decode(&token)?;
    /// cart.put(1, "milk, bread", &seen)?;
    /// assert!(cart.values().eq(["milk, bread"]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn context(&self) -> DotSet {
        self.record().context().clone()
    }

    /// Adds a version that replaces those in `seen`. Returns the context for a further write without
    /// a read: `seen` and the new version.
    ///
    /// # Errors
    /// Refuses a writer that has visibly lost data, and a write that adds one sibling too many.
    pub fn put(
        &mut self,
        writer: u64,
        value: impl Into<Bytes>,
        seen: &DotSet,
    ) -> Result<DotSet, WriteVersionError> {
        self.write(writer, Content::Value { bytes: value.into(), content_type: Bytes::new() }, seen)
    }

    /// Replaces the versions in `seen` with a tombstone. Concurrent puts survive. Keep the copy
    /// afterwards: removing it counts as losing data.
    ///
    /// # Errors
    /// As [`put`](Self::put).
    pub fn delete(&mut self, writer: u64, seen: &DotSet) -> Result<DotSet, WriteVersionError> {
        self.write(writer, Content::Tombstone, seen)
    }

    /// Learns the writes of another copy, and returns whether this one changed. Copies that have
    /// learned the same writes hold the same values, whatever the order and repetition of merges.
    ///
    /// # Errors
    /// Changes nothing if the copies hold different versions with the same writer and counter.
    pub fn merge(&mut self, other: &Self) -> Result<bool, WriterReused> {
        for theirs in other.record().siblings() {
            if self.record().sibling(theirs.dot).is_some_and(|ours| ours != theirs) {
                return Err(WriterReused { writer: theirs.dot.actor.0 });
            }
        }
        Ok(self.stored.record.merge(other.record()))
    }

    /// The canonical bytes, for the disk and for other replicas. They carry no checksum.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.record().encode()
    }

    /// Restores a copy from [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// Refuses all bytes that are not a canonical record.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeRecordError> {
        let record = Record::decode(&Bytes::copy_from_slice(bytes))?;
        Ok(Self { stored: StoredRecord { record, ..StoredRecord::default() } })
    }

    /// The record underneath, which also shows tombstones and the writer of each version.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.stored.record
    }

    fn write(
        &mut self,
        writer: u64,
        content: Content,
        seen: &DotSet,
    ) -> Result<DotSet, WriteVersionError> {
        let actor = ActorId(writer);
        let last_in = |dots: &DotSet| dots.last_interval(actor).map_or(0, |(_, last)| last);
        let last = last_in(self.record().context());
        if last_in(seen) > last {
            return Err(WriterReused { writer }.into());
        }
        let counter = last.checked_add(1).ok_or(WriteVersionError::CounterExhausted(writer))?;
        let put = Put {
            digest: BodyDigest::of(&content, None, seen),
            context: seen.clone(),
            context_hlc: Hlc::ZERO,
            content,
            expires_at: None,
            request: RequestId(u128::from(writer) << 64 | u128::from(counter)),
            covers_all_held: false,
            // No other key shares the counter, so its dots form one interval anyway.
            may_extend: false,
        };
        let (mint, clock) = (&mut DotMint::after(actor, last), &mut HybridClock::new());
        let applied =
            apply_put(&mut self.stored, mint, clock, WallTime(0), put, Self::SIBLINGS_MAX)?;
        Ok(applied.reply_context)
    }
}

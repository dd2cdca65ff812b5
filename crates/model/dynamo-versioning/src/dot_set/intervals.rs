//! The sorted intervals of a set: one list, or many short chunks.
//!
//! A refill or a garbage collection adds dots in hash order, so a dot clock or a horizon can have a
//! million intervals. In one list, each insertion would move half of them.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use dynamo_types::ActorId;
use smallvec::SmallVec;

/// An insertion moves at most 12 KiB. Unit tests use short chunks, so that they reach the boundaries.
const CHUNK_MAX: usize = if cfg!(test) { 4 } else { 512 };

/// The counters `lo + 1 ..= hi` of one actor; never empty.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Interval {
    pub(super) actor: ActorId,
    pub(super) lo: u64,
    pub(super) hi: u64,
}

impl Interval {
    pub(super) fn start(&self) -> (ActorId, u64) {
        (self.actor, self.lo)
    }

    pub(super) fn end(&self) -> (ActorId, u64) {
        (self.actor, self.hi)
    }
}

/// The inline part has room for one interval of each of three replicas.
pub(super) type List = SmallVec<Interval, 3>;

/// Sorted, disjoint and never adjacent. Equality and hashes ignore the division into chunks.
pub(super) enum Intervals {
    /// A list of any length. Only an insertion divides a long one.
    Flat(List),
    /// At least two chunks, of which none is empty, with `len` intervals in all.
    Chunked { chunks: Vec<List>, len: usize },
}

impl Intervals {
    #[inline]
    pub(super) fn chunks(&self) -> &[List] {
        match self {
            Self::Flat(list) => core::slice::from_ref(list),
            Self::Chunked { chunks, .. } => chunks,
        }
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = Interval> {
        self.chunks().iter().flatten().copied()
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Flat(list) => list.len(),
            Self::Chunked { len, .. } => *len,
        }
    }

    /// Copies a chunked set, so use it only for work that reads all intervals anyway.
    #[inline]
    pub(super) fn flat(&self) -> Cow<'_, [Interval]> {
        match self {
            Self::Flat(list) => Cow::Borrowed(list),
            Self::Chunked { chunks, .. } => Cow::Owned(chunks.concat()),
        }
    }

    #[inline]
    pub(super) fn first_ending_at_or_above(&self, point: (ActorId, u64)) -> Option<&Interval> {
        let list = match self {
            Self::Flat(list) => list,
            Self::Chunked { chunks, .. } => &chunks[chunk_reaching(chunks, point)],
        };
        list.get(list.partition_point(|i| i.end() < point))
    }

    /// The first interval that has a dot above the point.
    #[inline]
    pub(super) fn first_beyond(&self, (actor, counter): (ActorId, u64)) -> Option<&Interval> {
        self.first_ending_at_or_above(match counter.checked_add(1) {
            Some(next) => (actor, next),
            None => (ActorId(actor.0.checked_add(1)?), 0),
        })
    }

    pub(super) fn last_of(&self, actor: ActorId) -> Option<&Interval> {
        let list = match self {
            Self::Flat(list) => list,
            Self::Chunked { chunks, .. } => {
                chunks[..chunks.partition_point(|chunk| chunk[0].actor <= actor)].last()?
            }
        };
        list[..list.partition_point(|i| i.actor <= actor)].last().filter(|i| i.actor == actor)
    }

    /// Adds an interval, and joins it with all that it overlaps or touches.
    #[inline]
    pub(super) fn insert(&mut self, new: Interval) {
        match self {
            Self::Flat(list) if list.len() < CHUNK_MAX => insert_into(list, new),
            _ => self.insert_into_chunks(new),
        }
    }

    fn insert_into_chunks(&mut self, new: Interval) {
        let mut len = self.len();
        let mut chunks = match core::mem::take(self) {
            Self::Flat(list) => half_full_chunks(&list).collect(),
            Self::Chunked { chunks, .. } => chunks,
        };
        let at = chunk_reaching(&chunks, new.start());
        let after = chunks.partition_point(|chunk| chunk[0].start() <= new.end());
        let mut chunk = core::mem::take(&mut chunks[at]);
        len -= chunk.len();
        // If the new interval reaches later chunks, it covers all but the last of them.
        if after > at + 1 {
            chunk.extend(&chunks[after - 1]);
            len -= chunks.drain(at + 1..after).map(|gone| gone.len()).sum::<usize>();
        }
        insert_into(&mut chunk, new);
        len += chunk.len();
        if chunk.len() >= CHUNK_MAX {
            chunks.splice(at..=at, half_full_chunks(&chunk));
        } else {
            if chunk.len() < chunk.capacity() / 4 {
                chunk.shrink_to_fit();
            }
            chunks[at] = chunk;
        }
        *self = <[List; 1]>::try_from(chunks)
            .map_or_else(|chunks| Self::Chunked { chunks, len }, |[list]| Self::Flat(list));
    }
}

/// The index of the first chunk that ends at or above the point, or of the last chunk.
fn chunk_reaching(chunks: &[List], point: (ActorId, u64)) -> usize {
    chunks[..chunks.len() - 1].partition_point(|chunk| chunk[chunk.len() - 1].end() < point)
}

fn half_full_chunks(list: &[Interval]) -> impl Iterator<Item = List> {
    list.chunks(CHUNK_MAX / 2).map(List::from)
}

fn insert_into(list: &mut List, new: Interval) {
    let first = list.partition_point(|i| i.end() < new.start());
    let after = list.partition_point(|i| i.start() <= new.end());
    if first == after {
        return list.insert(first, new);
    }
    list[first] =
        Interval { lo: new.lo.min(list[first].lo), hi: new.hi.max(list[after - 1].hi), ..new };
    if after > first + 1 {
        list.drain(first + 1..after);
    }
}

impl Default for Intervals {
    fn default() -> Self {
        Self::Flat(List::new())
    }
}

impl Clone for Intervals {
    fn clone(&self) -> Self {
        Self::Flat(match self {
            // A `SmallVec` clones item by item, and rounds its capacity up to a power of two.
            Self::Flat(list) => List::from(&list[..]),
            Self::Chunked { chunks, .. } => List::from_vec(chunks.concat()),
        })
    }
}

impl PartialEq for Intervals {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Flat(left), Self::Flat(right)) => left == right,
            _ => self.len() == other.len() && self.iter().eq(other.iter()),
        }
    }
}

impl Eq for Intervals {}

impl Hash for Intervals {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.flat().hash(state);
    }
}

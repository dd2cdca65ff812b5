//! The state of one key: its parts, and enough of their history to merge.
//!
//! Every change has a [`Tag`]. A state that has seen a tag and lacks its item has removed that item.
//! Shares of counters are the exception: they change in place, so a removal marks them as reset.

mod encoding;
pub(crate) mod parts;
pub(crate) mod patch;
mod ranked;

use alloc::collections::BTreeMap;

use bytes::Bytes;
use dynamo_types::WallTime;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::small_map::SmallMap;
use dynamo_versioning::{Dot, Hlc};

use self::parts::Parts;
use crate::contents::Kind;

/// The deadline of a key that never expires.
pub(crate) const NEVER: WallTime = WallTime(u64::MAX);

/// The fewest bytes that a share takes besides its name.
const SHARE_BYTES_MIN: usize = 16;

/// All that a replica knows of one key. The default is a key that was never written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    /// The runs that the state has seen, by the dot of their first update.
    pub(crate) runs: SmallMap<Dot, Run>,
    /// The timestamp of the last `SET` or `DEL`. It hides older strings, even concurrent ones.
    pub(crate) cleared: Hlc,
    pub(crate) deadlines: SmallMap<Tag, Deadline>,
    pub(crate) parts: Parts,
}

/// One process's unbroken series of updates to the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Run {
    /// The state has seen all steps up to this one.
    pub(crate) step: u64,
    /// The counter in the dot of the run's last update.
    pub(crate) last: u64,
    /// The update that found no item of the run left. Once it is settled, the run is forgotten.
    pub(crate) emptied: Option<Dot>,
}

/// The name of one change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag {
    pub(crate) run: Dot,
    pub(crate) step: u64,
}

/// When the parts of one generation expire. An update that finds the key absent begins a generation,
/// whose name is [`Writer::generation`](crate::Writer::generation).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) generation: Dot,
    pub(crate) life: Life,
}

/// Of concurrent deadlines the greatest counts, so a shortening beats a lengthening.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Life {
    /// Counts from 0, or from the mark [`LIMITING`](crate::lives::LIMITING).
    pub(crate) shortenings: u64,
    pub(crate) until: WallTime,
}

/// Sorts all parts of one member or field next to each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartId {
    pub(crate) kind: Kind,
    /// The member or field; empty in a string.
    pub(crate) name: Bytes,
    /// The change that created the part.
    pub(crate) tag: Tag,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) generation: Dot,
    pub(crate) written: Hlc,
    pub(crate) body: Body,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Body {
    /// A string, the value of a field, the eight bytes of a score, or nothing for a member of a set.
    Value(Bytes),
    Share(Share),
    Fold(Fold),
}

/// One run's increments to one counter. Only that run adds to it, and any update may reset it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Share {
    pub(crate) added: Sum,
    pub(crate) reset: Sum,
    /// The update that found all of the share reset. Once it is settled, the share is forgotten.
    pub(crate) emptied: Option<Dot>,
}

/// The total of a share's increments up to one step of its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Sum {
    pub(crate) step: u64,
    pub(crate) total: i128,
}

/// Balances an amount that an update has copied from an idle share into its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fold {
    pub(crate) share: Tag,
    /// The negative of what was copied.
    pub(crate) amount: i128,
    pub(crate) update: Dot,
}

impl State {
    /// Merges the other state into this one. This is commutative, associative and idempotent, and
    /// looks at no clock.
    pub fn merge(&mut self, other: &Self) {
        self.deadlines.retain(|tag, _| other.deadlines.contains_key(tag) || !other.has_seen(*tag));
        for (tag, deadline) in other.deadlines.iter() {
            if !self.has_seen(*tag) {
                self.deadlines.insert(*tag, *deadline);
            }
        }
        self.parts.unindexed().retain(|id, part| {
            part.is_share() || !other.has_seen(id.tag) || other.parts.contains_key(id)
        });
        for (id, theirs) in other.parts.iter() {
            if let Some(ours) = self.parts.unindexed().get_mut(id) {
                ours.merge(theirs);
            } else if theirs.is_share() || !self.has_seen(id.tag) {
                self.parts.unindexed().insert(id.clone(), theirs.clone());
            }
        }
        for (name, theirs) in other.runs.iter() {
            let ours = self.runs.get(name).copied().unwrap_or_default();
            self.runs.insert(*name, ours.max(*theirs));
        }
        self.cleared = self.cleared.max(other.cleared);
    }

    /// How many runs, deadlines, members, fields and shares the state keeps.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.runs.len() + self.deadlines.len() + self.parts.len()
    }

    /// Whether this state holds no value and no increment that `earlier` lacks. A store accepts such
    /// a state even if its disk is nearly full.
    #[must_use]
    pub fn adds_nothing_to(&self, earlier: &Self) -> bool {
        self.parts.iter().all(|(id, part)| part.adds_nothing_to(earlier.parts.get(id)))
    }

    /// Gives the key another deadline without an update. This suits only a key
    /// whose states are never merged.
    pub fn move_deadline(&mut self, until: WallTime) {
        for (tag, mut deadline) in self.deadlines.clone().iter().map(|(tag, it)| (*tag, *it)) {
            deadline.life.until = until;
            self.deadlines.insert(tag, deadline);
        }
    }

    /// Forgets the shares of removed counters until the state's bytes are about this much shorter, or
    /// no such share is left.
    ///
    /// This is the last resort for a state that no message can carry. An update that is concurrent with
    /// the removal brings the amounts of these shares back.
    pub fn shed_removed_shares(&mut self, bytes: usize) {
        let mut shed = 0;
        self.parts.unindexed().retain(|id, part| {
            let stays = part.is_live() || shed >= bytes;
            shed += if stays { 0 } else { id.name.len() + SHARE_BYTES_MIN };
            stays
        });
    }

    /// Whether the state holds no string. That of a deleted hash may still be large.
    pub(crate) fn is_collection(&self) -> bool {
        let mut of_string = self.parts.iter().take_while(|(id, _)| id.kind == Kind::String);
        !of_string.any(|(_, part)| part.is_live())
    }

    /// A copy for changes of many parts.
    pub(crate) fn without_index(&self) -> Self {
        let Self { runs, cleared, deadlines, parts } = self;
        let parts = BTreeMap::clone(parts).into();
        Self { runs: runs.clone(), cleared: *cleared, deadlines: deadlines.clone(), parts }
    }

    pub(crate) fn newest_timestamp(&self) -> Hlc {
        self.parts.values().map(|part| part.written).fold(self.cleared, Hlc::max)
    }

    pub(crate) fn has_seen(&self, tag: Tag) -> bool {
        self.runs.get(&tag.run).is_some_and(|run| tag.step <= run.step)
    }

    /// All parts but the shares that are wholly reset.
    pub(crate) fn live_parts(&self) -> impl Iterator<Item = (&PartId, &Part)> {
        self.parts.iter().filter(|(_, part)| part.is_live())
    }

    /// All parts of one member or field, reset shares included.
    pub(crate) fn parts_of(
        &self,
        kind: Kind,
        name: &Bytes,
    ) -> impl Iterator<Item = (&PartId, &Part)> {
        self.parts.of_name(kind, name)
    }
}

impl Part {
    pub(crate) fn is_share(&self) -> bool {
        matches!(self.body, Body::Share(_))
    }

    pub(crate) fn is_live(&self) -> bool {
        !matches!(self.body, Body::Share(share) if share.reset.step >= share.added.step)
    }

    pub(crate) fn adds_nothing_to(&self, earlier: Option<&Self>) -> bool {
        !self.is_live() || earlier.is_some_and(|old| old.written >= self.written)
    }

    /// What the part adds to a counter; `None` for a value.
    pub(crate) fn amount(&self) -> Option<i128> {
        match self.body {
            Body::Value(_) => None,
            Body::Share(share) => Some(share.added.total.wrapping_sub(share.reset.total)),
            Body::Fold(fold) => Some(fold.amount),
        }
    }

    /// Removes the part, as far as this state has seen it. Returns whether it must stay in the state:
    /// a share must, or a later sum of its run would bring the removed increments back.
    pub(crate) fn reset(&mut self) -> bool {
        if planted(PlantedBug::ResetDropsShare) {
            return false;
        }
        if let Body::Share(share) = &mut self.body {
            share.reset = share.added;
        }
        self.is_share()
    }

    /// What stays of the part after its [removal](Self::reset).
    pub(crate) fn reset_copy(&self) -> Option<Self> {
        let mut part = self.is_share().then(|| self.clone())?;
        part.reset().then_some(part)
    }

    /// Takes the later sum and the later reset of a share. Other parts never change.
    fn merge(&mut self, theirs: &Self) {
        let (Body::Share(our), Body::Share(their)) = (&self.body, &theirs.body) else { return };
        let reset = our.reset.max(their.reset);
        if (their.added, their.emptied) > (our.added, our.emptied) {
            *self = theirs.clone();
        }
        if let Body::Share(share) = &mut self.body {
            share.reset = reset;
        }
    }
}

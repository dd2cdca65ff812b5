//! The parts of a state, and the index that answers questions about them without a walk.
//!
//! Building the index takes longer than a walk, so only a large state in use has one.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Deref;

use bytes::Bytes;
use dynamo_types::{ActorId, WallTime};
use dynamo_versioning::{Dot, DotSet};

use super::ranked::Ranked;
use super::{Body, NEVER, Part, PartId, Tag};
use crate::contents::{Kind, Score};
use crate::editor::sizes::{size_of_counter, sizes_of_name};
use crate::view::{losers_among, value_of};

/// A walk over fewer parts takes microseconds.
pub(crate) const INDEXED_ABOVE: usize = 512;
/// Building an index takes as long as the walks of a few commands.
const INDEXED_AFTER: usize = 4;
const FIRST_TAG: Tag = Tag { run: Dot { actor: ActorId(0), counter: 0 }, step: 0 };

/// All parts in their order. The index takes no part in comparisons.
#[derive(Clone, Default)]
pub(crate) struct Parts {
    map: BTreeMap<PartId, Part>,
    index: Option<Box<Index>>,
}

/// Tallies of all parts. Reset shares count only where a field says so.
#[derive(Clone, PartialEq)]
pub(crate) struct Index {
    /// The parts of each kind, and of each generation.
    pub(crate) kinds: Tally<Kind>,
    pub(crate) generations: Tally<Dot>,
    /// The values and folds of each run.
    pub(crate) runs: Tally<Dot>,
    /// The names that have a part which loses against another generation's value.
    pub(crate) contested: usize,
    /// What counts towards the size limit, and the spare shares.
    pub(crate) value_bytes: usize,
    pub(crate) spare_bytes: usize,
    /// The reset shares by their mark, and their size.
    removed: BTreeSet<(Option<Dot>, PartId)>,
    pub(crate) removed_bytes: usize,
    pub(crate) names: Ranked<(Kind, Bytes)>,
    pub(crate) scores: Ranked<(Score, Bytes)>,
}

/// Counts that are above zero.
pub(crate) type Tally<K> = BTreeMap<K, usize>;

/// What the parts of one name add to the index together.
#[derive(Default)]
struct NameFacts {
    exists: bool,
    is_contested: bool,
    value_bytes: usize,
    spare_bytes: usize,
    score: Option<Score>,
}

impl Parts {
    pub(crate) fn index(&self) -> Option<&Index> {
        self.index.as_deref()
    }

    /// Whether a new index would make so many commands faster.
    pub(crate) fn repays_index(&self, commands: usize) -> bool {
        self.index.is_none() && commands > INDEXED_AFTER && self.map.len() > INDEXED_ABOVE
    }

    pub(crate) fn build_index(&mut self) {
        self.index.get_or_insert_with(|| Box::new(Index::of(&self.map)));
    }

    /// Whether the index, if there is one, equals a recount.
    pub(crate) fn has_true_index(&self) -> bool {
        self.index().is_none_or(|index| *index == Index::of(&self.map))
    }

    /// The parts for changes of any kind. This drops the index.
    pub(crate) fn unindexed(&mut self) -> &mut BTreeMap<PartId, Part> {
        self.index = None;
        &mut self.map
    }

    /// Writes or removes one part, and returns the old one.
    pub(crate) fn set(&mut self, id: &PartId, part: Option<Part>) -> Option<Part> {
        let Some(index) = &mut self.index else { return set(&mut self.map, id, part) };
        let before = NameFacts::of(of_name(&self.map, id.kind, &id.name));
        part.iter().for_each(|part| index.count_live(id, part, true));
        let mark = part.as_ref().and_then(mark_of);
        let old = set(&mut self.map, id, part);
        old.iter().for_each(|old| index.count_live(id, old, false));
        if let Some(mark) = old.as_ref().and_then(mark_of) {
            index.count_removed(id, mark, false);
        }
        if let Some(mark) = mark {
            index.count_removed(id, mark, true);
        }
        index.rename(id, &before, &NameFacts::of(of_name(&self.map, id.kind, &id.name)));
        old
    }

    /// All parts of one member or field, reset shares included.
    pub(crate) fn of_name(
        &self,
        kind: Kind,
        name: &Bytes,
    ) -> impl Iterator<Item = (&PartId, &Part)> {
        of_name(&self.map, kind, name)
    }

    /// The reset shares that have no mark yet, or a settled one.
    pub(crate) fn removed_and_due(&self, settled: Option<&DotSet>) -> Vec<&PartId> {
        let Some(index) = self.index() else {
            let is_due = |mark: Option<Dot>| {
                mark.is_none_or(|mark| settled.is_some_and(|settled| settled.contains(mark)))
            };
            let due = self.map.iter().filter(|(_, part)| mark_of(part).is_some_and(is_due));
            return due.map(|(id, _)| id).collect();
        };
        let marked = |first: Option<Dot>, last: Option<Dot>| {
            let id = PartId { kind: Kind::String, name: Bytes::new(), tag: FIRST_TAG };
            index.removed.range((first, id)..).take_while(move |(mark, _)| *mark <= last)
        };
        let intervals = settled.into_iter().flat_map(DotSet::intervals);
        let settled = intervals.flat_map(|(actor, below, last)| {
            marked(Some(Dot::new(actor, below + 1)), Some(Dot::new(actor, last)))
        });
        marked(None, None).chain(settled).map(|(_, id)| id).collect()
    }
}

impl Index {
    fn of(parts: &BTreeMap<PartId, Part>) -> Self {
        let mut index = Self {
            kinds: Tally::new(),
            generations: Tally::new(),
            runs: Tally::new(),
            contested: 0,
            value_bytes: 0,
            spare_bytes: 0,
            removed: BTreeSet::new(),
            removed_bytes: 0,
            names: Ranked::of_sorted(Vec::new()),
            scores: Ranked::of_sorted(Vec::new()),
        };
        let all: Vec<_> = parts.iter().collect();
        let (mut names, mut scores) = (Vec::with_capacity(all.len()), Vec::new());
        for group in all.chunk_by(|a, b| (a.0.kind, &a.0.name) == (b.0.kind, &b.0.name)) {
            for (id, part) in group {
                index.count_live(id, part, true);
                mark_of(part).into_iter().for_each(|mark| index.count_removed(id, mark, true));
            }
            let (facts, id) = (NameFacts::of(group.iter().copied()), group[0].0);
            index.add_sums(&NameFacts::default(), &facts);
            names.extend(facts.exists.then(|| (id.kind, id.name.clone())));
            scores.extend(facts.score.map(|score| (score, id.name.clone())));
        }
        // The sort is stable, and the names are in order already.
        scores.sort_by_key(|(score, _)| *score);
        Self { names: Ranked::of_sorted(names), scores: Ranked::of_sorted(scores), ..index }
    }

    fn count_live(&mut self, id: &PartId, part: &Part, is_added: bool) {
        if part.is_live() {
            count(&mut self.kinds, id.kind, is_added);
            count(&mut self.generations, part.generation, is_added);
        }
        if !part.is_share() {
            count(&mut self.runs, id.tag.run, is_added);
        }
    }

    fn count_removed(&mut self, id: &PartId, mark: Option<Dot>, is_added: bool) {
        let (entry, bytes) = ((mark, id.clone()), size_of_counter(id.kind, &id.name));
        if is_added {
            self.removed.insert(entry);
            self.removed_bytes += bytes;
        } else {
            self.removed.remove(&entry);
            self.removed_bytes -= bytes;
        }
    }

    fn add_sums(&mut self, old: &NameFacts, new: &NameFacts) {
        self.contested =
            self.contested + usize::from(new.is_contested) - usize::from(old.is_contested);
        self.value_bytes = self.value_bytes + new.value_bytes - old.value_bytes;
        self.spare_bytes = self.spare_bytes + new.spare_bytes - old.spare_bytes;
    }

    /// Replaces what one name adds.
    fn rename(&mut self, id: &PartId, old: &NameFacts, new: &NameFacts) {
        self.add_sums(old, new);
        match (old.exists, new.exists) {
            (false, true) => self.names.insert((id.kind, id.name.clone())),
            (true, false) => self.names.remove(&(id.kind, id.name.clone())),
            (true, true) | (false, false) => {}
        }
        // 0 and -0 are equal scores, but a range shows which one the member has.
        if old.score.map(Score::to_bytes) != new.score.map(Score::to_bytes) {
            old.score.into_iter().for_each(|score| self.scores.remove(&(score, id.name.clone())));
            new.score.into_iter().for_each(|score| self.scores.insert((score, id.name.clone())));
        }
    }
}

impl NameFacts {
    fn of<'a>(parts: impl Iterator<Item = (&'a PartId, &'a Part)> + Clone) -> Self {
        let live = parts.filter(|(_, part)| part.is_live());
        let Some((id, first)) = live.clone().next() else { return Self::default() };
        let is_contested = id.kind != Kind::Set
            && live.clone().any(|(_, part)| part.generation != first.generation)
            && !losers_among(&Vec::from_iter(live.clone()), |_| NEVER, WallTime(0)).is_empty();
        let (value_bytes, spare_bytes) = sizes_of_name(live.clone());
        let score = (id.kind == Kind::SortedSet).then(|| Score::from_bytes(&value_of(live)?));
        Self { exists: true, is_contested, value_bytes, spare_bytes, score: score.flatten() }
    }
}

fn of_name<'a>(
    parts: &'a BTreeMap<PartId, Part>,
    kind: Kind,
    name: &Bytes,
) -> impl Iterator<Item = (&'a PartId, &'a Part)> + Clone {
    let from = parts.range(PartId { kind, name: name.clone(), tag: FIRST_TAG }..);
    from.take_while(move |(id, _)| id.kind == kind && id.name == *name)
}

/// The mark of a share that is wholly reset; `None` for all other parts.
fn mark_of(part: &Part) -> Option<Option<Dot>> {
    match part.body {
        Body::Share(share) if !part.is_live() => Some(share.emptied),
        Body::Value(_) | Body::Share(_) | Body::Fold(_) => None,
    }
}

/// Writes or removes an entry, and returns the old one.
fn set(map: &mut BTreeMap<PartId, Part>, id: &PartId, part: Option<Part>) -> Option<Part> {
    match part {
        Some(part) => map.insert(id.clone(), part),
        None => map.remove(id),
    }
}

fn count<K: Ord + Copy>(tally: &mut Tally<K>, key: K, is_added: bool) {
    let count = tally.entry(key).or_default();
    *count = if is_added { *count + 1 } else { *count - 1 };
    if *count == 0 {
        tally.remove(&key);
    }
}

impl From<BTreeMap<PartId, Part>> for Parts {
    fn from(map: BTreeMap<PartId, Part>) -> Self {
        Self { map, index: None }
    }
}

impl Deref for Parts {
    type Target = BTreeMap<PartId, Part>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl PartialEq for Parts {
    fn eq(&self, other: &Self) -> bool {
        self.map == other.map
    }
}

impl Eq for Parts {}

impl core::fmt::Debug for Parts {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.map.fmt(f)
    }
}

//! What a state shows at one moment.
//!
//! A merge keeps parts that no reader may see: expired ones, strings below a later `SET` or `DEL`,
//! those of another kind than the newest write, and those that lost against another generation's
//! value. Commands work on a state without them.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::small_map::SmallMap;
use dynamo_types::{Expiry, WallTime};
use dynamo_versioning::Dot;

use crate::contents::{Contents, Kind, Score, Snapshot, Summary};
use crate::editor::is_of_plain_set;
use crate::numbers::parse_integer;
use crate::outcome::CommandError;
use crate::state::parts::Index;
use crate::state::{Body, Life, NEVER, Part, PartId, State};

/// Finding a place in the index takes as long as this many steps of a walk. A few places never take one.
const LOOKUP_STEPS: usize = 32;
const LOOKUPS_MIN: usize = 4;

/// A state without hidden parts, and the time at which they were removed.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: WallTime,
    /// See [`Writer::countdown`](crate::Writer::countdown).
    pub(crate) countdown: Option<(WallTime, Duration)>,
}

impl State {
    /// This state with all parts removed that are hidden at `now`.
    pub(crate) fn visible(&self, now: WallTime) -> Cow<'_, Self> {
        let lives = self.lives();
        if self.parts.index().is_some_and(|index| hides_nothing(index, &lives, now)) {
            return Cow::Borrowed(self);
        }
        let until = |part: &Part| lives.get(&part.generation).map_or(NEVER, |life| life.until);
        // Expired parts compete too. Otherwise a loser would return at the winner's deadline.
        let rivals = || self.uncleared_parts();
        let kind = rivals().max_by_key(|(id, part)| (part.written, id.tag)).map(|(id, _)| id.kind);
        let mut losers = BTreeSet::new();
        // The parts of one generation expire together, and additions to a set do not compete.
        if lives.len() > 1 && kind != Some(Kind::Set) {
            let parts: Vec<_> = rivals().filter(|(id, _)| Some(id.kind) == kind).collect();
            for of_name in parts.chunk_by(|a, b| a.0.name == b.0.name).filter(|all| all.len() > 1) {
                losers.extend(losers_among(of_name, until, now));
            }
        }
        let is_hidden = |id: &PartId, part: &Part| {
            Some(id.kind) != kind
                || until(part) <= now
                || self.is_cleared(id, part)
                || losers.contains(id)
        };
        if !self.live_parts().any(|(id, part)| is_hidden(id, part))
            && lives.keys().all(|generation| self.uses(*generation))
        {
            return Cow::Borrowed(self);
        }
        let mut visible = self.without_index();
        visible.parts.unindexed().retain(|id, part| !is_hidden(id, part) || part.reset());
        visible.drop_unused_deadlines();
        Cow::Owned(visible)
    }

    /// Like [`visible`](Self::visible) for commands that only read, which need no reset shares.
    pub(crate) fn readable(&self, now: WallTime) -> Cow<'_, Self> {
        if self.is_absent_by_index(now) { Cow::Owned(Self::default()) } else { self.visible(now) }
    }

    pub(crate) fn is_absent_by_index(&self, now: WallTime) -> bool {
        self.parts.index().is_some_and(|index| {
            let lives = self.lives();
            index.generations.keys().all(|name| lives.get(name).is_some_and(|it| it.until <= now))
        })
    }

    /// Whether [`visible`](Self::visible) needs no walk.
    pub(crate) fn hides_nothing_by_index(&self, now: WallTime) -> bool {
        self.parts.index().is_some_and(|index| hides_nothing(index, &self.lives(), now))
    }

    /// The live parts, without the strings that a later `SET` or `DEL` hides.
    pub(crate) fn uncleared_parts(&self) -> impl Iterator<Item = (&PartId, &Part)> {
        self.live_parts().filter(|(id, part)| !self.is_cleared(id, part))
    }

    fn is_cleared(&self, id: &PartId, part: &Part) -> bool {
        id.kind == Kind::String && part.amount().is_none() && part.written < self.cleared
    }

    /// Whether the state holds an expired string of which a second coordinator may have a duplicate.
    pub(crate) fn has_expired_plain_set(&self, now: WallTime) -> bool {
        let mut strings = self.uncleared_parts().take_while(|(id, _)| id.kind == Kind::String);
        strings.any(|(_, part)| {
            part.amount().is_none()
                && is_of_plain_set(part.generation)
                && self.lives().get(&part.generation).is_some_and(|life| life.until <= now)
        })
    }

    pub(crate) fn drop_unused_deadlines(&mut self) {
        let mut deadlines = core::mem::take(&mut self.deadlines);
        deadlines.retain(|_, deadline| self.uses(deadline.generation));
        self.deadlines = deadlines;
    }

    fn uses(&self, generation: Dot) -> bool {
        match self.parts.index() {
            Some(index) => index.generations.contains_key(&generation),
            None => self.live_parts().any(|(_, part)| part.generation == generation),
        }
    }
}

impl<'a> View<'a> {
    /// The kind of the key; `None` if it is absent.
    pub(crate) fn kind(self) -> Option<Kind> {
        match self.state.parts.index() {
            Some(index) => index.kinds.keys().next().copied(),
            None => self.state.live_parts().next().map(|(id, _)| id.kind),
        }
    }

    pub(crate) fn exists(self) -> bool {
        self.kind().is_some()
    }

    /// Refuses a key of another kind.
    pub(crate) fn require(self, kind: Kind) -> Result<Self, CommandError> {
        if self.kind().is_none_or(|own| own == kind) {
            Ok(self)
        } else {
            Err(CommandError::WrongKind)
        }
    }

    /// Like [`require`](Self::require), for a command that needs members or fields.
    pub(crate) fn require_collection(self, kind: Kind) -> Result<Self, CommandError> {
        if kind == Kind::String { Err(CommandError::WrongKind) } else { self.require(kind) }
    }

    /// When the last generation expires.
    pub(crate) fn deadline(self) -> WallTime {
        self.state.lives().values().map(|life| life.until).max().unwrap_or(NEVER)
    }

    /// The deadline that an expiry stands for, in whole milliseconds.
    pub(crate) fn moment(self, expiry: Expiry) -> WallTime {
        expiry.moment(self.now).map_or(NEVER, |at| WallTime(at.0 / 1000 * 1000))
    }

    pub(crate) fn summary(self) -> Option<Summary> {
        let expires_at = Some(self.deadline()).filter(|deadline| *deadline != NEVER);
        let left =
            |at: WallTime| Duration::from_millis((at.0 / 1000).saturating_sub(self.now.0 / 1000));
        let countdown = self.countdown.filter(|(deadline, _)| Some(*deadline) == expires_at);
        let most = countdown.map_or(Duration::MAX, |(_, left)| left);
        let expires_in = expires_at.map(|at| left(at).min(most));
        Some(Summary { kind: self.kind()?, expires_at, expires_in })
    }

    pub(crate) fn snapshot(self) -> Option<Snapshot> {
        let Summary { kind, expires_at, .. } = self.summary()?;
        let contents = match kind {
            Kind::String => Contents::String(self.value(kind, &Bytes::new())?),
            Kind::Set => Contents::Set(self.names().cloned().collect()),
            Kind::Hash => Contents::Hash(self.entries()),
            Kind::SortedSet => Contents::SortedSet(self.ranked()),
        };
        Some(Snapshot { contents, expires_at })
    }

    pub(crate) fn string(self) -> Result<Option<Bytes>, CommandError> {
        Ok(self.require(Kind::String)?.value(Kind::String, &Bytes::new()))
    }

    /// The value of one member or field.
    pub(crate) fn value(self, kind: Kind, name: &Bytes) -> Option<Bytes> {
        value_of(self.state.parts_of(kind, name).filter(|(_, part)| part.is_live()))
    }

    pub(crate) fn score(self, member: &Bytes) -> Option<Score> {
        Score::from_bytes(&self.value(Kind::SortedSet, member)?)
    }

    /// The members or fields, in the order of their bytes.
    pub(crate) fn names(self) -> impl Iterator<Item = &'a Bytes> {
        let mut last = None;
        let names = self.state.live_parts().map(|(id, _)| &id.name);
        names.filter(move |name| last.replace(*name) != Some(*name))
    }

    /// How many members or fields there are.
    pub(crate) fn length(self) -> usize {
        self.state.parts.index().map_or_else(|| self.names().count(), |index| index.names.len())
    }

    /// The members or fields at these places of [`names`](Self::names).
    pub(crate) fn names_at(self, places: Vec<usize>) -> Vec<Bytes> {
        match self.state.parts.index() {
            Some(index) if places.len() < index.names.len() / LOOKUP_STEPS + LOOKUPS_MIN => {
                let name = |place| index.names.from(place).next().map(|(_, name)| name.clone());
                places.into_iter().filter_map(name).collect()
            }
            Some(_) | None => {
                let all: Vec<&Bytes> = self.names().collect();
                places.into_iter().map(|place| all[place].clone()).collect()
            }
        }
    }

    /// The members or fields with their values, in the order of their bytes.
    pub(crate) fn entries(self) -> Vec<(Bytes, Bytes)> {
        let parts: Vec<_> = self.state.live_parts().collect();
        let groups = parts.chunk_by(|a, b| a.0.name == b.0.name);
        let entry = |group: &[(&PartId, &Part)]| {
            Some((group[0].0.name.clone(), value_of(group.iter().copied())?))
        };
        groups.filter_map(entry).collect()
    }

    /// The members of a sorted set, by score and then by their bytes.
    pub(crate) fn ranked(self) -> Vec<(Bytes, Score)> {
        let scored = |(name, value): (Bytes, Bytes)| Some((name, Score::from_bytes(&value)?));
        let mut members: Vec<_> = self.entries().into_iter().filter_map(scored).collect();
        members.sort_by_key(|(_, score)| *score);
        members
    }
}

/// Whether the tallies alone prove that no part is hidden, and that each deadline is in use.
fn hides_nothing(index: &Index, lives: &SmallMap<Dot, Life>, now: WallTime) -> bool {
    index.kinds.len() <= 1
        && !index.kinds.contains_key(&Kind::String)
        && index.contested == 0
        && lives.iter().all(|(name, life)| life.until > now && index.generations.contains_key(name))
}

/// The parts of one name that lose against its newest value, and belong to another generation.
pub(crate) fn losers_among<'a>(
    parts: &[(&'a PartId, &'a Part)],
    until: impl Fn(&Part) -> WallTime,
    now: WallTime,
) -> Vec<&'a PartId> {
    let values = parts.iter().filter(|(_, part)| part.amount().is_none());
    let Some((_, winner)) = values.max_by_key(|(id, part)| (part.written, id.tag)) else {
        return Vec::new();
    };
    let is_text = matches!(&winner.body, Body::Value(value) if parse_integer(value).is_none());
    // Text hides increments, unless their counter has gone on counting after the text expired.
    let deadline = until(winner);
    let is_later = |part: &Part| deadline <= now && deadline <= part.written.wall();
    let later = parts.iter().filter(|(_, part)| part.amount().is_some() && is_later(part));
    let survivors: BTreeSet<Dot> = later.map(|(_, part)| part.generation).collect();
    let loses = |part: &Part| {
        part.generation != winner.generation
            && (part.amount().is_none() || is_text && !survivors.contains(&part.generation))
    };
    parts.iter().filter(|(_, part)| loses(part)).map(|(id, _)| *id).collect()
}

/// The newest value among the parts of one name, plus their increments. Text hides increments.
pub(crate) fn value_of<'a>(parts: impl Iterator<Item = (&'a PartId, &'a Part)>) -> Option<Bytes> {
    let (mut newest, mut sum) = (None, None::<i128>);
    for (id, part) in parts {
        if let Body::Value(value) = &part.body {
            newest = newest.max(Some((part.written, id.tag, value)));
        }
        if let Some(amount) = part.amount() {
            sum = Some(sum.unwrap_or(0).wrapping_add(amount));
        }
    }
    let value = newest.map(|(_, _, value)| value);
    match (sum, value.map_or(Some(0), |value| parse_integer(value))) {
        // Concurrent increments may exceed 64 bits together. The text then has the exact sum.
        (Some(sum), Some(base)) => Some(sum.wrapping_add(base.into()).to_string().into()),
        (None, _) | (_, None) => value.cloned(),
    }
}

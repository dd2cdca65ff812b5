//! What a key must show, said as simply as possible, for tests and the simulator.
//!
//! The specification keeps every update for ever, with the facts that it added and those that it saw
//! and removed. It has no runs, shares or merge, and forgets nothing. It knows `Read`, `Delete`,
//! `Expire`, `Set`, `Increment`, `Remove`, `AddMembers`, `SetFields`, `IncrementField` and
//! `SetScores`. Of their options it knows only those of `Set` and `Expire`.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{Expiry, WallTime};
use dynamo_versioning::{Dot, Hlc};

use crate::command::{Command, allows, outranks};
use crate::contents::{Contents, Kind, Score, Snapshot};
use crate::editor::{Writer, is_of_plain_set};
use crate::lives::LIMITING;
use crate::numbers::parse_integer;
use crate::outcome::{CommandError, Outcome};
use crate::state::NEVER;

/// An update and the number of one of its facts.
type FactId = (Dot, usize);

#[derive(Debug, Clone)]
enum Fact {
    Data { kind: Kind, name: Bytes, generation: Dot, written: Hlc, change: Change },
    Deadline { generation: Dot, shortenings: u64, until: WallTime },
}

#[derive(Debug, Clone)]
enum Change {
    Value(Bytes),
    Increment(i64),
}

/// What one update has done.
#[derive(Debug, Clone, Default)]
pub struct Effect {
    added: BTreeMap<FactId, Fact>,
    removed: BTreeSet<FactId>,
    cleared: Hlc,
}

/// A key as some updates leave it.
#[derive(Debug, Clone, Default)]
pub struct Specification {
    facts: BTreeMap<FactId, Fact>,
    cleared: Hlc,
}

impl Specification {
    /// The key after these updates, in whatever order they ran.
    pub fn after<'a>(updates: impl Iterator<Item = &'a Effect> + Clone) -> Self {
        let removed: BTreeSet<&FactId> =
            updates.clone().flat_map(|update| &update.removed).collect();
        let added = updates.clone().flat_map(|update| &update.added);
        let facts = added.filter(|(id, _)| !removed.contains(id));
        Self {
            facts: facts.map(|(id, fact)| (*id, fact.clone())).collect(),
            cleared: updates.map(|update| update.cleared).max().unwrap_or_default(),
        }
    }

    /// What `Read` must give.
    #[must_use]
    pub fn snapshot(&self, now: WallTime) -> Option<Snapshot> {
        let mut key = self.clone();
        key.remove_hidden(now);
        let (kind, values) = (key.kind()?, key.values());
        let contents = match kind {
            Kind::String => Contents::String(values.into_values().next()?),
            Kind::Set => Contents::Set(values.into_keys().collect()),
            Kind::Hash => Contents::Hash(values.into_iter().collect()),
            Kind::SortedSet => {
                let scored =
                    |(name, value): (Bytes, Bytes)| Some((name, Score::from_bytes(&value)?));
                let mut members: Vec<_> = values.into_iter().filter_map(scored).collect();
                members.sort_by(|a, b| (a.1, &a.0).cmp(&(b.1, &b.0)));
                Contents::SortedSet(members)
            }
        };
        Some(Snapshot { contents, expires_at: Some(key.deadline()).filter(|at| *at != NEVER) })
    }

    /// The outcomes that an update must give, and what it does if it makes a version.
    ///
    /// # Panics
    /// On a command that the specification does not know.
    #[must_use]
    pub fn update(
        &self,
        dot: Dot,
        timestamp: Hlc,
        now: WallTime,
        commands: &[Command],
    ) -> (Vec<Outcome>, Effect) {
        self.update_by(&Writer::new(dot, timestamp, now), commands)
    }

    /// Like [`update`](Self::update), with the dot, generation, timestamp and time of a writer.
    ///
    /// # Panics
    /// On a command that the specification does not know.
    #[must_use]
    pub fn update_by(&self, writer: &Writer<'_>, commands: &[Command]) -> (Vec<Outcome>, Effect) {
        let Writer { dot, generation, timestamp, now, .. } = *writer;
        let marks_strings = writer.limits_unseen_increments && !is_of_plain_set(generation);
        let key = self.clone();
        let mut update = Update { key, dot, generation, marks_strings, timestamp, now, facts: 0 };
        let has_expired =
            |generation: &Dot| self.lives().get(generation).is_some_and(|life| life.1 <= now);
        update.key.remove_hidden(now);
        if update.key.kind().is_none()
            && self
                .string_values()
                .iter()
                .any(|(name, _)| is_of_plain_set(*name) && has_expired(name))
        {
            update.key.cleared = writer.beyond_duplicates(self.cleared);
        }
        let run = |command| {
            update.key.remove_hidden(now);
            update.run(command).unwrap_or_else(Outcome::Failed)
        };
        let outcomes = commands.iter().map(run).collect();
        update.key.remove_hidden(now);
        let Self { facts: mut added, cleared } = update.key;
        let removed = self.facts.keys().filter(|id| !added.contains_key(id)).copied().collect();
        added.retain(|id, _| id.0 == dot);
        (outcomes, Effect { added, removed, cleared })
    }

    fn remove_hidden(&mut self, now: WallTime) {
        let lives = self.lives();
        self.remove_cleared();
        let newest = self.kind();
        self.facts
            .retain(|_, fact| !matches!(fact, Fact::Data { kind, .. } if Some(*kind) != newest));
        // Expiry comes last, so a loser stays hidden after the winner has expired.
        self.remove_losers(now);
        self.facts.retain(|_, fact| match fact {
            Fact::Data { generation, .. } => lives.get(generation).is_some_and(|life| life.1 > now),
            Fact::Deadline { .. } => true,
        });
        let used: BTreeSet<Dot> = self.data().map(|(.., generation, _)| generation).collect();
        self.facts.retain(|_, fact| !matches!(fact, Fact::Deadline { generation, .. } if !used.contains(generation)));
    }

    /// Removes what the newest value of each name beats in other generations: older values, and
    /// increments if the value is text. A counter stays if it has changed since the text expired.
    fn remove_losers(&mut self, now: WallTime) {
        let (lives, mut winners, mut counted) = (self.lives(), BTreeMap::new(), BTreeMap::new());
        for (kind, name, generation, change) in self.data() {
            if let (Change::Value(value), true) = (change, kind != Kind::Set) {
                winners.insert(name.clone(), (generation, parse_integer(value).is_none()));
            }
        }
        for fact in self.facts.values() {
            if let Fact::Data { name, generation, written, change: Change::Increment(_), .. } = fact
            {
                let last = counted.entry((name.clone(), *generation)).or_insert(written.wall());
                *last = written.wall().max(*last);
            }
        }
        self.facts.retain(|_, fact| {
            let Fact::Data { name, generation, change, .. } = fact else { return true };
            let Some((winner, is_text)) = winners.get(name) else { return true };
            let deadline = lives.get(winner).map_or(NEVER, |life| life.1);
            match change {
                _ if generation == winner => true,
                Change::Value(_) => false,
                Change::Increment(_) => {
                    !is_text || deadline <= now.min(counted[&(name.clone(), *generation)])
                }
            }
        });
    }

    /// Kind, name, generation and change of all data, the oldest first.
    fn data(&self) -> impl Iterator<Item = (Kind, &Bytes, Dot, &Change)> {
        let mut data = BTreeMap::new();
        for (id, fact) in &self.facts {
            if let Fact::Data { kind, name, generation, written, change } = fact {
                data.insert((*written, *id), (*kind, name, *generation, change));
            }
        }
        data.into_values()
    }

    fn kind(&self) -> Option<Kind> {
        self.data().last().map(|(kind, ..)| kind)
    }

    fn values(&self) -> BTreeMap<Bytes, Bytes> {
        let (mut values, mut sums) = (BTreeMap::new(), BTreeMap::new());
        for (_, name, _, change) in self.data() {
            match change {
                Change::Value(value) => _ = values.insert(name.clone(), value.clone()),
                Change::Increment(by) => *sums.entry(name).or_insert(0) += i128::from(*by),
            }
        }
        for (name, sum) in sums {
            if let Some(base) = values.get(name).map_or(Some(0), |text| parse_integer(text)) {
                values.insert(name.clone(), (i128::from(base) + sum).to_string().into());
            }
        }
        values
    }

    /// The generation and timestamp of each string that no `SET` or `DEL` hides, the oldest first.
    fn string_values(&self) -> Vec<(Dot, Hlc)> {
        let mut values = Vec::new();
        for fact in self.without_cleared().facts.into_values() {
            if let Fact::Data {
                kind: Kind::String,
                change: Change::Value(_),
                generation,
                written,
                ..
            } = fact
            {
                values.push((generation, written));
            }
        }
        values.sort_by_key(|(_, written)| *written);
        values
    }

    fn without_cleared(&self) -> Self {
        let mut key = self.clone();
        key.remove_cleared();
        key
    }

    fn remove_cleared(&mut self) {
        self.facts.retain(|_, fact| match fact {
            Fact::Data { kind: Kind::String, change: Change::Value(_), written, .. } => {
                *written >= self.cleared
            }
            Fact::Data { .. } | Fact::Deadline { .. } => true,
        });
    }

    /// Like `stored_lives`, but a marked generation of a string limits those that were last written before it
    /// and before its deadline. It is that of the newest value, or else the longest counter with an expiry.
    fn lives(&self) -> BTreeMap<Dot, (u64, WallTime)> {
        let mut lives = self.stored_lives();
        if lives.len() < 2 || self.without_cleared().kind() != Some(Kind::String) {
            return lives;
        }
        let mut last_writes = BTreeMap::new();
        for fact in self.without_cleared().facts.into_values() {
            if let Fact::Data { kind: Kind::String, generation, written, .. } = fact {
                let last = last_writes.entry(generation).or_insert(written);
                *last = written.max(*last);
            }
        }
        let limit = match self.string_values().last() {
            Some((name, written)) => (lives.get(name))
                .filter(|life| is_of_plain_set(*name) || life.0 >= LIMITING)
                .filter(|_| *written == self.cleared)
                .map(|life| (life.1, *written)),
            None => (lives.iter())
                .filter(|(_, life)| life.0 > LIMITING.saturating_add(self.cleared.0))
                .filter_map(|(name, life)| Some((life.1, *last_writes.get(name)?)))
                .max(),
        };
        let Some((limit, written)) = limit else { return lives };
        for (name, life) in &mut lives {
            if last_writes.get(name).is_some_and(|last| *last < written && last.wall() < limit) {
                life.1 = life.1.min(limit);
            }
        }
        lives
    }

    /// For each generation, the greatest pair of shortenings and deadline.
    fn stored_lives(&self) -> BTreeMap<Dot, (u64, WallTime)> {
        let mut lives = BTreeMap::new();
        for fact in self.facts.values() {
            if let Fact::Deadline { generation, shortenings, until } = *fact {
                let life = lives.entry(generation).or_insert((shortenings, until));
                *life = (shortenings, until).max(*life);
            }
        }
        lives
    }

    fn deadline(&self) -> WallTime {
        self.lives().values().map(|life| life.1).max().unwrap_or(NEVER)
    }
}

struct Update {
    key: Specification,
    dot: Dot,
    generation: Dot,
    marks_strings: bool,
    timestamp: Hlc,
    now: WallTime,
    facts: usize,
}

impl Update {
    fn run(&mut self, command: &Command) -> Result<Outcome, CommandError> {
        let exists = self.key.kind().is_some();
        Ok(match command {
            Command::Read => Outcome::Snapshot(self.key.snapshot(self.now)),
            Command::Delete => {
                self.clear();
                Outcome::Flag(exists)
            }
            Command::Expire { expiry, only_if, comparison } => {
                let (old, new) = (self.key.deadline(), self.moment(*expiry));
                let holds =
                    exists && allows(*only_if, old != NEVER) && outranks(*comparison, &new, &old);
                if holds && new <= self.now {
                    self.clear();
                }
                for (generation, (shortenings, old)) in
                    self.key.stored_lives().into_iter().filter(|_| holds)
                {
                    self.set_deadline(generation, (shortenings + u64::from(new < old), new));
                }
                Outcome::Flag(holds)
            }
            Command::Set { only_if, .. } if !allows(*only_if, exists) => Outcome::Flag(false),
            Command::Set { value, expiry, .. } => {
                let mark = if self.marks_strings { LIMITING } else { 0 };
                let new = expiry.map(|expiry| (self.generation, (mark, self.moment(expiry))));
                let generation @ (name, life) = new.unwrap_or(self.generation(mark));
                let earlier = self.key.cleared;
                self.clear();
                if exists && new.is_none() && (is_of_plain_set(name) || life.0 >= LIMITING) {
                    self.key.cleared = earlier.max(Hlc(self.timestamp.0.saturating_sub(1)));
                }
                self.add(Kind::String, &Bytes::new(), generation, Change::Value(value.clone()));
                Outcome::Flag(true)
            }
            Command::Increment { by } => {
                self.increment(Kind::String, &Bytes::new(), *by, CommandError::NotInteger)?
            }
            Command::IncrementField { field, by } => {
                self.increment(Kind::Hash, field, *by, CommandError::FieldNotInteger)?
            }
            Command::Remove { kind, members } => {
                self.require(*kind)?;
                Outcome::count(members.iter().filter(|name| self.remove(name)).count())
            }
            Command::AddMembers { members } => {
                self.put(Kind::Set, members.iter().map(|name| (name.clone(), Bytes::new())))?
            }
            Command::SetFields { fields, only_if: None } => {
                self.put(Kind::Hash, fields.iter().cloned())?
            }
            Command::SetScores {
                members,
                only_if: None,
                comparison: None,
                counts_changed: false,
            } => {
                let bytes = |score: &Score| Bytes::copy_from_slice(&score.to_bytes());
                self.put(
                    Kind::SortedSet,
                    members.iter().map(|(name, score)| (name.clone(), bytes(score))),
                )?
            }
            other => panic!("the specification does not know {other:?}"),
        })
    }

    fn moment(&self, expiry: Expiry) -> WallTime {
        expiry.moment(self.now).map_or(NEVER, |at| WallTime(at.0 - at.0 % 1000))
    }

    fn require(&self, kind: Kind) -> Result<(), CommandError> {
        if self.key.kind().unwrap_or(kind) == kind { Ok(()) } else { Err(CommandError::WrongKind) }
    }

    fn increment(
        &mut self,
        kind: Kind,
        name: &Bytes,
        by: i64,
        if_text: CommandError,
    ) -> Result<Outcome, CommandError> {
        self.require(kind)?;
        let old = self.key.values().get(name).map_or(Some(0), |text| parse_integer(text));
        let new = old.ok_or(if_text)?.checked_add(by).ok_or(CommandError::Overflow)?;
        let is_marked = self.marks_strings && kind == Kind::String;
        let mark = if is_marked { LIMITING.saturating_add(self.key.cleared.0) } else { 0 };
        self.add(kind, name, self.generation(mark), Change::Increment(by));
        Ok(Outcome::Integer(new))
    }

    fn put(
        &mut self,
        kind: Kind,
        values: impl Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<Outcome, CommandError> {
        self.require(kind)?;
        let (generation, mut added) = (self.generation(0), 0);
        for (name, value) in values {
            added += usize::from(!self.remove(&name));
            self.add(kind, &name, generation, Change::Value(value));
        }
        Ok(Outcome::count(added))
    }

    fn generation(&self, first_shortenings: u64) -> (Dot, (u64, WallTime)) {
        let (lives, stored) = (self.key.lives().into_iter(), self.key.stored_lives());
        let longest = lives.max_by_key(|(name, life)| (life.1, stored[name] == *life, *name));
        longest.unwrap_or((self.generation, (first_shortenings, NEVER)))
    }

    fn clear(&mut self) {
        self.key = Specification { facts: BTreeMap::new(), cleared: self.timestamp };
    }

    fn remove(&mut self, removed: &Bytes) -> bool {
        let before = self.key.facts.len();
        self.key
            .facts
            .retain(|_, fact| !matches!(fact, Fact::Data { name, .. } if name == removed));
        self.key.facts.len() < before
    }

    fn add(
        &mut self,
        kind: Kind,
        name: &Bytes,
        (generation, life): (Dot, (u64, WallTime)),
        change: Change,
    ) {
        self.set_deadline(generation, life);
        let (name, written) = (name.clone(), self.timestamp);
        self.insert(Fact::Data { kind, name, generation, written, change });
    }

    fn set_deadline(&mut self, of: Dot, (shortenings, until): (u64, WallTime)) {
        self.key.facts.retain(
            |_, fact| !matches!(fact, Fact::Deadline { generation, .. } if *generation == of),
        );
        self.insert(Fact::Deadline { generation: of, shortenings, until });
    }

    fn insert(&mut self, fact: Fact) {
        self.facts += 1;
        self.key.facts.insert((self.dot, self.facts), fact);
    }
}

//! The changes that all writes are made of, and what an update forgets at its end.

mod folding;
pub(crate) mod journal;
pub(crate) mod sizes;

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::small_map::SmallMap;
use dynamo_types::{ActorId, Expiry, Limits, RequestId, WallTime};
use dynamo_versioning::{Dot, DotSet, Hlc};

use self::journal::{Journal, Moment};
use self::sizes::{Sizes, size_of_counter, size_of_name, size_of_value};
use crate::budget::Budget;
use crate::command::Command;
use crate::contents::Kind;
use crate::lives::{LIMITING, is_marked};
use crate::outcome::CommandError;
use crate::scripts::Interpreter;
use crate::state::parts::INDEXED_ABOVE;
use crate::state::{Body, Deadline, Life, NEVER, Part, PartId, Run, Share, State, Sum, Tag};
use crate::view::View;

/// A counter is folded only above this many shares. A share takes about 40 bytes, and a fold makes
/// the counter depend on the promise behind [`Writer::settled`].
const FOLDS_ABOVE: usize = 32;
/// So many single changes take 16 MiB of a journal. One copy of all parts then takes the place of the rest.
const JOURNAL_MAX: usize = 1 << 16;
/// The two runs of a forwarded `SET` get timestamps at most this many microseconds apart. No node's clock
/// is accurate enough to order two different `SET`s that are so close.
const DUPLICATE_WITHIN_MICROS: u64 = 100;

/// What the author of an update knows.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Writer<'a> {
    /// The name of the update. No other update of the key may ever have it.
    pub dot: Dot,
    /// The name of the generation that the update begins, if it begins one. The default is `dot`;
    /// see [`generation_of`](Self::generation_of).
    pub generation: Dot,
    /// Orders concurrent writes. It must exceed the timestamps of all updates in the state.
    pub timestamp: Hlc,
    /// The time by which keys expire.
    pub now: WallTime,
    /// An earlier update of this process, if it is **certain** that no other update has named it
    /// here. The new update continues its run. With `None` it begins a run, which is always safe but
    /// makes the state larger.
    pub previous: Option<Dot>,
    /// Updates that every replica has, and whose concurrent updates this state has all merged. The
    /// update forgets what they have removed. `None` forgets nothing.
    pub settled: Option<&'a DotSet>,
    /// Whether the state may lack most of the key. Commands that remove or rewrite then fail as
    /// [`Unavailable`](CommandError::Unavailable), and so do reads if the state knows nothing.
    pub is_partial: bool,
    /// Whether earlier increments that this update has not seen expire with a string or counter that it
    /// creates. Set this only after a quorum read, or a stray expiry could end an established counter.
    /// A plain `SET` with a [derived generation](Self::generation_of) always has this effect.
    pub limits_unseen_increments: bool,
    /// The size beyond which the value may not grow, in bytes. A member or field counts 16 more
    /// than its own.
    pub bytes_max: usize,
    /// Takes the place of `bytes_max` for sets, hashes and sorted sets.
    pub collection_bytes_max: Option<usize>,
    /// A collection of more than about this many bytes is written so that [patches](crate::Collection)
    /// may follow it. By default none is.
    pub patches_above: usize,
    /// An increment folds the idle shares of a counter that has more than this many. It folds fewer
    /// if the spare shares of all fields take more than half of `bytes_max`.
    pub folds_above: usize,
    /// Whether an update that changes nothing is stored all the same, so that it can be recognised.
    /// This does not hold if a write fails, or if a partial state knows nothing.
    pub stores_unchanged: bool,
    /// Runs the update's scripts. Without one they fail.
    pub interpreter: Option<&'a dyn Interpreter>,
    /// By how much `now` may be behind. It [lengthens](crate::Command::lengthen) the calls of scripts.
    pub clock_doubt: Duration,
    /// The key's deadline and what is left of its lifetime, if the caller counts that lifetime itself.
    /// The time to live is then at most that long.
    pub countdown: Option<(WallTime, Duration)>,
    /// Whether the caller will also count a lifetime that the update sets, without `clock_doubt`.
    pub counts_lifetimes: bool,
    /// Bounds the work of the update. `None` stands for the default budget.
    pub budget: Option<&'a Budget>,
}

impl Writer<'_> {
    /// A writer that begins a run, forgets nothing, and allows values of 1 MiB.
    #[must_use]
    pub fn new(dot: Dot, timestamp: Hlc, now: WallTime) -> Self {
        Self {
            dot,
            generation: dot,
            timestamp,
            now,
            previous: None,
            settled: None,
            is_partial: false,
            limits_unseen_increments: false,
            bytes_max: Limits::default().value_bytes_max,
            collection_bytes_max: None,
            patches_above: usize::MAX,
            folds_above: FOLDS_ABOVE,
            stores_unchanged: false,
            interpreter: None,
            clock_doubt: Duration::ZERO,
            countdown: None,
            counts_lifetimes: false,
            budget: None,
        }
    }

    /// The generation for an update of a store that may run a plain `SET` on two nodes. Both runs begin
    /// the same generation, so a later `EXPIRE` applies to both even if it has seen only one.
    #[must_use]
    pub fn generation_of(request: RequestId, commands: &[Command], dot: Dot) -> Dot {
        if !Command::only_overwrite(commands) {
            return dot;
        }
        // Either half of an id may be a counter, so spread one half before combining them. No update's
        // dot has the counter 0.
        let (high, low) = ((request.0 >> 64) as u64, request.0 as u64);
        Dot::new(ActorId(high.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ low), 0)
    }

    /// The count of shortenings with which this update's generation begins. `cleared` is the state's for a
    /// counter, and zero for a value.
    pub(crate) fn first_shortenings(&self, kind: Kind, cleared: Hlc) -> u64 {
        // Both runs of a plain `SET` must begin with the same count, so its name is its mark.
        let needs_mark = self.limits_unseen_increments && !is_of_plain_set(self.generation);
        if needs_mark && kind == Kind::String { LIMITING.saturating_add(cleared.0) } else { 0 }
    }

    /// The `cleared` that also hides the second run of a `SET` whose timestamp is `cleared`.
    pub(crate) fn beyond_duplicates(&self, cleared: Hlc) -> Hlc {
        let beyond = Hlc::at(WallTime(cleared.wall().0 + DUPLICATE_WITHIN_MICROS));
        beyond.min(self.timestamp).max(cleared)
    }

    fn has_settled(&self, dot: Dot) -> bool {
        self.settled.is_some_and(|settled| settled.contains(dot))
    }
}

/// Whether [`Writer::generation_of`] derived this generation from a request id.
pub(crate) fn is_of_plain_set(generation: Dot) -> bool {
    generation.counter == 0
}

/// One update at work on a state without hidden parts.
pub(crate) struct Editor<'a> {
    state: &'a mut State,
    pub(crate) writer: Writer<'a>,
    run: Dot,
    sizes: Sizes,
    has_changed: bool,
    /// The deadline that a command has set last, if it has named a lifetime.
    end_of_lifetime: Option<WallTime>,
    /// See [`Applied::outlasted`](crate::Applied::outlasted).
    pub(crate) outlasted: Option<WallTime>,
    /// Whether an increment has ended the settled folds of all counters.
    has_ended_folds: bool,
    journal: Journal,
    beginning: Moment,
    commands_run: usize,
}

/// All that an editor can change, at one moment.
pub(crate) struct Savepoint {
    moment: Moment,
    sizes: Sizes,
    has_changed: bool,
    end_of_lifetime: Option<WallTime>,
    outlasted: Option<WallTime>,
    has_ended_folds: bool,
}

impl<'a> Editor<'a> {
    /// Begins an update, and removes the hidden parts.
    pub(crate) fn new(state: &'a mut State, writer: Writer<'a>) -> Self {
        let mut journal = Journal::default();
        let beginning = journal.moment(state);
        if let Cow::Owned(mut visible) = state.visible(writer.now) {
            // This update drops the deadline that would also end a duplicate of the string (history 157).
            if visible.live_parts().next().is_none() && state.has_expired_plain_set(writer.now) {
                state.cleared = writer.beyond_duplicates(state.cleared);
            }
            journal.replace_all(state, core::mem::take(visible.parts.unindexed()));
            state.deadlines = visible.deadlines;
        }
        let ends_at_previous =
            |(name, run): &(&Dot, &Run)| Some(Dot::new(name.actor, run.last)) == writer.previous;
        let mut run = state.runs.iter().find(ends_at_previous).map(|(name, _)| *name);
        if planted(PlantedBug::RunNamedByActor) {
            run = Some(Dot::new(writer.dot.actor, 0));
        }
        if planted(PlantedBug::RunContinuesBlindly) {
            run = state.runs.keys().find(|name| name.actor == writer.dot.actor).copied();
        }
        let sizes = Sizes::of(state, &writer);
        let run = run.unwrap_or(writer.dot);
        Self {
            run,
            state,
            writer,
            sizes,
            has_changed: false,
            end_of_lifetime: None,
            outlasted: None,
            has_ended_folds: false,
            journal,
            beginning,
            commands_run: 0,
        }
    }

    /// Builds an index for a long series of commands on many parts.
    pub(crate) fn command_begins(&mut self) {
        self.commands_run += 1;
        if self.state.parts.repays_index(self.commands_run) {
            self.state.parts.build_index();
        }
    }

    pub(crate) fn view(&self) -> View<'_> {
        let Writer { now, clock_doubt, countdown, counts_lifetimes, .. } = self.writer;
        let new = self.end_of_lifetime.filter(|_| counts_lifetimes).map(|end| {
            (end, Duration::from_micros(end.0.saturating_sub(now.0)).saturating_sub(clock_doubt))
        });
        View { state: self.state, now, countdown: new.or(countdown) }
    }

    pub(crate) fn savepoint(&mut self) -> Savepoint {
        let moment = self.journal.moment(self.state);
        Savepoint {
            moment,
            sizes: self.sizes,
            has_changed: self.has_changed,
            end_of_lifetime: self.end_of_lifetime,
            outlasted: self.outlasted,
            has_ended_folds: self.has_ended_folds,
        }
    }

    /// Keeps all changes since the savepoint.
    pub(crate) fn release(&mut self, savepoint: Savepoint) {
        self.journal.release(&savepoint.moment);
    }

    /// Undoes all changes since the savepoint.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.journal.roll_back(self.state, savepoint.moment);
        (self.sizes, self.has_changed) = (savepoint.sizes, savepoint.has_changed);
        (self.end_of_lifetime, self.outlasted) = (savepoint.end_of_lifetime, savepoint.outlasted);
        self.has_ended_folds = savepoint.has_ended_folds;
    }

    /// Notes the expiry by which a command has just set the key's deadline.
    pub(crate) fn note_expiry(&mut self, expiry: Expiry) {
        self.outlasted = None;
        self.end_of_lifetime =
            matches!(expiry, Expiry::After(_)).then(|| self.view().moment(expiry));
    }

    pub(crate) fn has_set_lifetime(&self) -> bool {
        self.end_of_lifetime.is_some_and(|end| end != NEVER && end == self.view().deadline())
    }

    pub(crate) fn size(&self) -> usize {
        self.sizes.value
    }

    /// Refuses values that are too large for a key that holds nothing else.
    pub(crate) fn check_fits(
        &self,
        kind: Kind,
        values: &[(Bytes, Bytes)],
    ) -> Result<(), CommandError> {
        let sizes = values.iter().map(|(name, value)| size_of_value(kind, name, value));
        self.check_size(kind, sizes.sum())
    }

    pub(crate) fn check_size(&self, kind: Kind, size: usize) -> Result<(), CommandError> {
        let own_limit = self.writer.collection_bytes_max.filter(|_| kind != Kind::String);
        if size > own_limit.unwrap_or(self.writer.bytes_max) {
            Err(CommandError::TooLarge)
        } else {
            Ok(())
        }
    }

    /// Writes members or fields with distinct names, unless the value would grow beyond its limit.
    pub(crate) fn put(
        &mut self,
        kind: Kind,
        values: Vec<(Bytes, Bytes)>,
    ) -> Result<(), CommandError> {
        let (mut added, mut freed) = (0, 0);
        for (name, value) in &values {
            added += size_of_value(kind, name, value);
            freed += size_of_name(self.state, kind, name);
        }
        if added > freed {
            self.check_size(kind, self.size() + added - freed)?;
        }
        self.insert(kind, values, NEVER);
        Ok(())
    }

    /// Deletes the key, and writes values with distinct names as a new generation.
    pub(crate) fn replace(&mut self, kind: Kind, values: Vec<(Bytes, Bytes)>, until: WallTime) {
        self.clear();
        if until > self.writer.now {
            self.insert(kind, values, until);
        }
    }

    /// Replaces a value of any kind by a string that keeps the key's generation and deadline.
    pub(crate) fn rewrite_string(&mut self, value: Bytes) {
        let (generation, life) = self.generation(Kind::String, Hlc::ZERO, NEVER);
        let (earlier, existed) = (self.state.cleared, self.view().exists());
        self.clear();
        if existed && is_marked(generation, life) {
            // Only a value whose timestamp equals `cleared` limits unseen increments.
            self.state.cleared = earlier.max(Hlc(self.writer.timestamp.0.saturating_sub(1)));
        }
        self.set_life(generation, life);
        self.add(Kind::String, Bytes::new(), generation, Body::Value(value));
    }

    /// Removes everything that the state has seen, and hides older strings that it has not seen.
    pub(crate) fn clear(&mut self) {
        // A deleted hash may still have many shares, which are all reset already.
        if self.view().exists() {
            let reset = |(id, part): (&PartId, &Part)| part.reset_copy().map(|it| (id.clone(), it));
            let shares = self.state.parts.iter().filter_map(reset).collect();
            self.journal.replace_all(self.state, shares);
        }
        self.sizes.recount_all(self.state);
        self.state.deadlines = SmallMap::default();
        self.state.cleared = self.state.cleared.max(self.writer.timestamp);
        self.sizes.value = 0;
        self.has_changed = true;
    }

    /// Removes members or fields. Returns how many existed.
    pub(crate) fn remove<'n>(
        &mut self,
        kind: Kind,
        names: impl ExactSizeIterator<Item = &'n Bytes>,
    ) -> usize {
        self.expect_changes(names.len());
        // Even a removal that finds nothing makes a version: an earlier attempt may have removed
        // the member on too few replicas.
        self.has_changed |= !self.state.runs.is_empty();
        let removed = names.filter(|name| self.remove_name(kind, name)).count();
        self.state.drop_unused_deadlines();
        removed
    }

    /// Gives all generations a new deadline, or deletes the key if it has passed.
    pub(crate) fn expire(&mut self, until: WallTime) {
        if until <= self.writer.now {
            return self.clear();
        }
        for (&generation, old) in self.state.stored_lives().iter() {
            let shortenings = old.shortenings.saturating_add(u64::from(until < old.until));
            self.set_life(generation, Life { shortenings, until });
        }
    }

    /// Adds to this run's share of a counter.
    pub(crate) fn increment(
        &mut self,
        kind: Kind,
        name: &Bytes,
        by: i64,
    ) -> Result<(), CommandError> {
        let (generation, life) = self.generation(kind, self.state.cleared, NEVER);
        // A wholly reset share may move to a new generation, so a rate limiter needs only one.
        let is_usable = |(id, part): &(&PartId, &Part)| {
            id.tag.run == self.run
                && part.is_share()
                && (part.generation == generation || !part.is_live())
        };
        let own = self.state.parts_of(kind, name).find(is_usable).map(|(id, _)| id.clone());
        if kind != Kind::String && self.view().value(kind, name).is_none() {
            self.check_size(kind, self.size() + size_of_counter(kind, name))?;
            self.sizes.check_room_for_counter(&self.writer)?;
        }
        if own.is_none() {
            self.make_room_for_share(kind, name, generation)?;
        }
        self.renew(generation, life);
        let now = self.tag();
        // A rollback puts an existing share's id back into the index, where `name` would pin the request's buffer.
        let mut id = own.unwrap_or_else(|| PartId { kind, name: name.clone(), tag: now });
        if planted(PlantedBug::ShareNamedByRun) {
            id.tag.step = 0;
        }
        let folded = self.fold(&id, generation);
        let share = match self.state.parts.get(&id) {
            Some(Part { body: Body::Share(share), .. }) => *share,
            Some(_) | None => Share::default(),
        };
        let total = share.added.total.wrapping_add(by.into()).wrapping_add(folded);
        let share = Share { added: Sum { step: now.step, total }, emptied: None, ..share };
        self.store(id, generation, Body::Share(share));
        Ok(())
    }

    /// Ends the update. Returns whether it has changed the value, and the way back to its beginning.
    pub(crate) fn finish(mut self, must_store: bool) -> (bool, Journal, Moment) {
        if self.has_changed || must_store {
            // The run must end at this update even if it has only removed.
            self.tag();
            self.forget();
        }
        (self.has_changed, self.journal, self.beginning)
    }

    /// Marks runs and shares that hold nothing, and drops those whose mark is settled. Until then, a
    /// concurrent update may still bring the items that they say are removed.
    fn forget(&mut self) {
        let State { runs, deadlines, parts, .. } = &mut *self.state;
        let mut used: BTreeSet<Dot> = BTreeSet::new();
        used.extend(deadlines.keys().map(|tag| tag.run));
        match parts.index() {
            Some(index) => used.extend(index.runs.keys()),
            None => {
                let items = parts.iter().filter(|(_, part)| !part.is_share());
                used.extend(items.map(|(id, _)| id.tag.run));
            }
        }
        let writer = self.writer;
        let must_stay = |emptied: &mut Option<Dot>| {
            let mark = *emptied.get_or_insert(writer.dot);
            if planted(PlantedBug::ForgetsUnsettled) {
                return mark == writer.dot;
            }
            !writer.has_settled(mark)
        };
        runs.retain(|name, run| used.contains(name) || must_stay(&mut run.emptied));
        let mut due = parts.removed_and_due(writer.settled);
        if planted(PlantedBug::ForgetsUnsettled) {
            due = parts.iter().filter(|(_, part)| !part.is_live()).map(|(id, _)| id).collect();
        }
        let due: Vec<PartId> = due.into_iter().cloned().collect();
        self.expect_changes(due.len());
        for id in due {
            let mut part = self.state.parts[&id].clone();
            let Body::Share(share) = &mut part.body else { continue };
            let stays = must_stay(&mut share.emptied);
            self.journal.set(self.state, &id, stays.then_some(part));
        }
    }

    /// Drops the index before so many changes that a new one would be cheaper.
    fn expect_changes(&mut self, count: usize) {
        if count > INDEXED_ABOVE.max(self.state.parts.len() / 8) || self.journal.len() > JOURNAL_MAX
        {
            self.journal.cover(self.state);
        }
    }

    fn insert(&mut self, kind: Kind, values: Vec<(Bytes, Bytes)>, until: WallTime) {
        if values.is_empty() {
            return;
        }
        self.expect_changes(values.len());
        let (generation, life) = self.generation(kind, Hlc::ZERO, until);
        self.renew(generation, life);
        for (name, value) in values {
            self.remove_name(kind, &name);
            self.add(kind, name, generation, Body::Value(value));
        }
        self.state.drop_unused_deadlines();
    }

    /// The generation that takes additions. If the key is absent, this update begins one that lives
    /// `until`; see [`Writer::first_shortenings`] for the other arguments.
    fn generation(&self, kind: Kind, cleared: Hlc, until: WallTime) -> (Dot, Life) {
        let shortenings = self.writer.first_shortenings(kind, cleared);
        self.state.longest_life().unwrap_or((self.writer.generation, Life { shortenings, until }))
    }

    /// Writes the deadline again with every addition. A concurrent `DEL` removes the old deadline,
    /// and the addition that survives it would otherwise live for ever.
    fn renew(&mut self, generation: Dot, life: Life) {
        let mut must_write = true;
        if planted(PlantedBug::AdditionKeepsDeadline) {
            must_write = !self.state.lives().contains_key(&generation);
        }
        if must_write {
            self.set_life(generation, life);
        }
    }

    fn set_life(&mut self, generation: Dot, life: Life) {
        self.state.deadlines.retain(|_, deadline| deadline.generation != generation);
        let tag = self.tag();
        self.state.deadlines.insert(tag, Deadline { generation, life });
    }

    /// Removes all parts of a member or field. Returns whether it existed.
    fn remove_name(&mut self, kind: Kind, name: &Bytes) -> bool {
        let live = self.state.parts_of(kind, name).filter(|(_, part)| part.is_live());
        let ids: Vec<PartId> = live.map(|(id, _)| id.clone()).collect();
        ids.iter().for_each(|id| self.remove_part(id));
        !ids.is_empty()
    }

    fn remove_part(&mut self, id: &PartId) {
        let part = self.state.parts.get(id).and_then(Part::reset_copy);
        self.set(id, part);
    }

    /// Changes one part, and keeps the size of the value up to date.
    fn set(&mut self, id: &PartId, part: Option<Part>) {
        self.sizes.value -= size_of_name(self.state, id.kind, &id.name);
        self.sizes.replace_part(id, self.state.parts.get(id), part.as_ref());
        self.journal.set(self.state, id, part);
        self.sizes.value += size_of_name(self.state, id.kind, &id.name);
    }

    fn add(&mut self, kind: Kind, name: Bytes, generation: Dot, body: Body) {
        let id = PartId { kind, name, tag: self.tag() };
        self.store(id, generation, body);
    }

    fn store(&mut self, id: PartId, generation: Dot, body: Body) {
        let part = Part { generation, written: self.writer.timestamp, body };
        self.set(&id, Some(part));
    }

    /// The next step of this update's run.
    fn tag(&mut self) -> Tag {
        self.has_changed = true;
        let step = self.state.runs.get(&self.run).map_or(0, |run| run.step).saturating_add(1);
        self.state
            .runs
            .insert(self.run, Run { step, last: self.writer.dot.counter, emptied: None });
        Tag { run: self.run, step }
    }
}

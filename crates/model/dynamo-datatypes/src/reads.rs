//! The outcomes of commands that only read, and of writes that an earlier attempt has run.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::batch::BATCH_BYTES_MAX;
use crate::codec::{ELEMENT_BYTES, digest_of};
use crate::command::{Command, Condition, allows};
use crate::contents::Kind;
use crate::numbers::parse_integer;
use crate::outcome::{CommandError, Outcome};
use crate::state::NEVER;
use crate::view::View;

impl View<'_> {
    /// Answers a command without changing anything. `If` is left to the batch.
    pub(crate) fn answer(self, command: &Command) -> Result<Outcome, CommandError> {
        Ok(match command {
            Command::Describe => Outcome::Summary(self.summary()),
            Command::Read => Outcome::Snapshot(self.snapshot()),
            Command::Digest => Outcome::Value(Some(digest_of(&self.snapshot()))),
            Command::Length { kind: Kind::String } => {
                Outcome::count(self.string()?.unwrap_or_default().len())
            }
            Command::Length { kind } => Outcome::count(self.require(*kind)?.length()),
            Command::Get => Outcome::Value(self.string()?),
            Command::GetRange { start, end } => {
                Outcome::Value(Some(substring(&self.string()?.unwrap_or_default(), *start, *end)))
            }
            Command::Members { kind } => {
                Outcome::Members(self.require_collection(*kind)?.names().cloned().collect())
            }
            Command::Contains { kind, members } => {
                self.require_collection(*kind)?;
                Outcome::Flags(
                    members.iter().map(|name| self.value(*kind, name).is_some()).collect(),
                )
            }
            Command::RandomMembers { count, seed } => {
                let places = random(self.require(Kind::Set)?.length(), *count, *seed)?;
                Outcome::Members(self.names_at(places))
            }
            Command::Fields => Outcome::Fields(self.require(Kind::Hash)?.entries()),
            Command::GetFields { fields } => {
                self.require(Kind::Hash)?;
                Outcome::Values(fields.iter().map(|field| self.value(Kind::Hash, field)).collect())
            }
            Command::RandomFields { count, seed } => {
                let places = random(self.require(Kind::Hash)?.length(), *count, *seed)?;
                let field = |name| self.value(Kind::Hash, &name).map(|value| (name, value));
                Outcome::Fields(self.names_at(places).into_iter().filter_map(field).collect())
            }
            Command::GetScores { members } => {
                self.require(Kind::SortedSet)?;
                Outcome::Scores(members.iter().map(|member| self.score(member)).collect())
            }
            Command::Rank { member, reverse } => Outcome::Rank(self.rank(member, *reverse)?),
            Command::Range { range, reverse, offset, limit } => {
                Outcome::Scored(self.range(range, *reverse, *offset, *limit)?)
            }
            Command::CountRange { range } => Outcome::count(self.count_range(range)?),
            _ => return self.recall(command),
        })
    }

    /// What a write has probably answered, judged by the present value.
    fn recall(self, command: &Command) -> Result<Outcome, CommandError> {
        let lost = CommandError::ResultLost;
        let integer =
            |value: Option<Bytes>| value.and_then(|text| parse_integer(&text)).ok_or(lost);
        Ok(match command {
            Command::Delete | Command::Replace { only_if: None, .. } => Outcome::Flag(true),
            Command::Replace { contents, .. } => {
                Outcome::Flag(self.snapshot().is_some_and(|now| now.contents == *contents))
            }
            Command::Expire { expiry, .. } => {
                Outcome::Flag(self.exists() || self.moment(*expiry) <= self.now)
            }
            Command::Set { value, only_if, returns_old: false, .. } => {
                Outcome::Flag(only_if.is_none() || self.string() == Ok(Some(value.clone())))
            }
            Command::GetAndExpire { .. } | Command::IncrementFloat { .. } => {
                Outcome::Value(Some(self.string()?.ok_or(lost)?))
            }
            Command::Append { .. } | Command::SetRange { .. } => {
                Outcome::count(self.string()?.ok_or(lost)?.len())
            }
            Command::Increment { .. } => Outcome::Integer(integer(self.string()?)?),
            Command::IncrementField { field, .. } => {
                Outcome::Integer(integer(self.require(Kind::Hash)?.value(Kind::Hash, field))?)
            }
            Command::IncrementFieldFloat { field, .. } => Outcome::Value(Some(
                self.require(Kind::Hash)?.value(Kind::Hash, field).ok_or(lost)?,
            )),
            Command::IncrementScore { member, .. } => {
                Outcome::Score(self.require(Kind::SortedSet)?.score(member))
            }
            Command::Remove { kind, members } => self.count_named(*kind, members.iter(), false)?,
            Command::AddMembers { members } => self.count_named(Kind::Set, members.iter(), true)?,
            Command::SetFields { fields, only_if } => {
                self.require(Kind::Hash)?;
                let is_set = |(name, value): &&(Bytes, Bytes)| {
                    only_if.is_none() || self.value(Kind::Hash, name).as_ref() == Some(value)
                };
                self.count_named(Kind::Hash, fields.iter().filter(is_set).map(|f| &f.0), true)?
            }
            Command::SetScores { members, .. } => {
                self.count_named(Kind::SortedSet, members.iter().map(|member| &member.0), true)?
            }
            _ => return Err(lost),
        })
    }

    /// How many of these members are present, or absent.
    fn count_named<'n>(
        self,
        kind: Kind,
        names: impl Iterator<Item = &'n Bytes>,
        are_present: bool,
    ) -> Result<Outcome, CommandError> {
        self.require_collection(kind)?;
        let names = names.filter(|name| self.value(kind, name).is_some() == are_present);
        Ok(Outcome::count(names.collect::<BTreeSet<_>>().len()))
    }

    pub(crate) fn holds(self, condition: &Condition, previous: Option<&Outcome>) -> bool {
        match condition {
            Condition::Key(presence) => allows(Some(*presence), self.exists()),
            Condition::NeverExpires => self.exists() && self.deadline() == NEVER,
            Condition::Equals(value) => self.string().ok().flatten().as_ref() == Some(value),
            Condition::Unchanged(digest) => digest_of(&self.snapshot()) == *digest,
            Condition::Succeeded => {
                !matches!(previous, None | Some(Outcome::Skipped | Outcome::Failed(_)))
            }
        }
    }
}

/// An index that counts from the end if it is negative; `None` if it lies before the beginning.
pub(crate) fn from_end(index: i64, length: usize) -> Option<usize> {
    let distance = saturated(index.unsigned_abs());
    if index < 0 { length.checked_sub(distance) } else { Some(distance) }
}

/// Unlike a range of ranks, an `end` before the beginning stands for the first byte.
fn substring(value: &Bytes, start: i64, end: i64) -> Bytes {
    let [first, last] = [start, end].map(|index| from_end(index, value.len()).unwrap_or(0));
    let behind = last.saturating_add(1).min(value.len());
    if first >= behind || (end < start && start < 0) {
        Bytes::new()
    } else {
        value.slice(first..behind)
    }
}

pub(crate) fn saturated(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// At most `count` distinct places below `length`, in random order.
pub(crate) fn sample(length: usize, count: u64, seed: u64) -> Vec<usize> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    // A shuffle of all places, which keeps only those that have moved.
    let mut moved = BTreeMap::new();
    let draw = |place: usize| {
        let chosen = place + saturated(rng.next_u64() % (length - place) as u64);
        let displaced = moved.get(&place).copied().unwrap_or(place);
        moved.insert(chosen, displaced).unwrap_or(chosen)
    };
    (0..saturated(count).min(length)).map(draw).collect()
}

/// Like [`sample`], but a negative count asks for exactly that many places, with repetitions.
fn random(length: usize, count: i64, seed: u64) -> Result<Vec<usize>, CommandError> {
    if count >= 0 || length == 0 {
        return Ok(sample(length, count.unsigned_abs(), seed));
    }
    if saturated(count.unsigned_abs()) > BATCH_BYTES_MAX / ELEMENT_BYTES {
        return Err(CommandError::ResultTooLarge);
    }
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    Ok((count..0).map(|_| saturated(rng.next_u64() % length as u64)).collect())
}

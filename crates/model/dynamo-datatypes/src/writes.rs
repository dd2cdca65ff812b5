//! The meaning of commands that write. Each checks everything before its first change.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use dynamo_types::Expiry;

use crate::command::{Command, Comparison, Presence, allows, outranks};
use crate::contents::{Contents, Kind, Score};
use crate::editor::Editor;
use crate::numbers::{Float, parse_integer};
use crate::outcome::{CommandError, Outcome};
use crate::reads::{sample, saturated};
use crate::state::NEVER;

type Answer = Result<Outcome, CommandError>;

impl Editor<'_> {
    /// Runs any command but `If`.
    pub(crate) fn run(&mut self, command: &Command) -> Answer {
        match command {
            Command::Replace { contents, expiry, only_if } => {
                self.replace_contents(contents, *expiry, *only_if)
            }
            Command::Delete => {
                // An absent key is deleted too: that hides a concurrent, earlier `SET`.
                let existed = self.view().exists();
                self.clear();
                Ok(Outcome::Flag(existed))
            }
            Command::Expire { expiry, only_if, comparison } => {
                self.expire_if(*expiry, *only_if, *comparison).map(Outcome::Flag)
            }
            Command::GetAndDelete => {
                let old = self.view().string()?;
                self.clear();
                Ok(Outcome::Value(old))
            }
            Command::GetAndExpire { expiry } => {
                let value = self.view().string()?;
                self.expire_if(*expiry, None, None)?;
                Ok(Outcome::Value(value))
            }
            Command::Set { value, expiry, only_if, returns_old } => {
                let old = returns_old.then(|| self.view().string()).transpose()?;
                let is_allowed = allows(*only_if, self.view().exists());
                if is_allowed {
                    self.set_string(value.clone(), *expiry)?;
                }
                Ok(old.map_or(Outcome::Flag(is_allowed), Outcome::Value))
            }
            Command::Append { value } => {
                let old = self.view().string()?.unwrap_or_default();
                self.overwrite(&old, old.len(), value)
            }
            Command::SetRange { offset, value } => {
                let old = self.view().string()?.unwrap_or_default();
                if value.is_empty() {
                    return Ok(Outcome::count(old.len()));
                }
                self.overwrite(&old, saturated(*offset), value)
            }
            Command::Increment { by } => {
                self.add_integer(Kind::String, &Bytes::new(), *by, CommandError::NotInteger)
            }
            Command::IncrementFloat { by } => {
                let old = float_or_zero(self.view().string()?).ok_or(CommandError::NotFloat)?;
                let by = Float::parse(by).ok_or(CommandError::NotFloat)?;
                let sum = old.sum(by).ok_or(CommandError::SumNotFinite)?;
                self.set_string(sum.clone(), None)?;
                Ok(Outcome::Value(Some(sum)))
            }
            Command::Remove { kind, members } => {
                self.view().require_collection(*kind)?;
                Ok(Outcome::count(self.remove(*kind, members.iter())))
            }
            Command::AddMembers { members } => {
                self.set_entries(Kind::Set, members.iter().map(as_member), None)
            }
            Command::PopMembers { count, seed } => {
                let view = self.view().require(Kind::Set)?;
                let popped = view.names_at(sample(view.length(), *count, *seed));
                if !popped.is_empty() {
                    self.remove(Kind::Set, popped.iter());
                }
                Ok(Outcome::Members(popped))
            }
            Command::SetFields { fields, only_if } => {
                self.set_entries(Kind::Hash, fields.iter().cloned(), *only_if)
            }
            Command::IncrementField { field, by } => {
                self.add_integer(Kind::Hash, field, *by, CommandError::FieldNotInteger)
            }
            Command::IncrementFieldFloat { field, by } => self.add_float_to_field(field, by),
            Command::SetScores { members, only_if, comparison, counts_changed } => {
                let (added, changed) = self.set_scores(members, *only_if, *comparison)?;
                Ok(Outcome::count(if *counts_changed { added + changed } else { added }))
            }
            Command::IncrementScore { member, by, only_if, comparison } => {
                self.add_score(member, *by, *only_if, *comparison).map(Outcome::Score)
            }
            Command::RemoveRange { range } => {
                let members = self.view().range(range, false, 0, None)?;
                Ok(Outcome::count(self.remove(Kind::SortedSet, members.iter().map(|m| &m.0))))
            }
            _ => self.view().answer(command),
        }
    }

    fn replace_contents(
        &mut self,
        contents: &Contents,
        expiry: Expiry,
        only_if: Option<Presence>,
    ) -> Answer {
        if !allows(only_if, self.view().exists()) {
            return Ok(Outcome::Flag(false));
        }
        let values: BTreeMap<Bytes, Bytes> = match contents {
            Contents::String(value) => BTreeMap::from([(Bytes::new(), value.clone())]),
            Contents::Set(members) => members.iter().map(as_member).collect(),
            Contents::Hash(fields) => fields.iter().cloned().collect(),
            Contents::SortedSet(members) => members.iter().cloned().map(as_scored).collect(),
        };
        let values = Vec::from_iter(values);
        self.check_fits(contents.kind(), &values)?;
        self.replace(contents.kind(), values, self.view().moment(expiry));
        self.note_expiry(expiry);
        Ok(Outcome::Flag(true))
    }

    fn expire_if(
        &mut self,
        expiry: Expiry,
        only_if: Option<Presence>,
        comparison: Option<Comparison>,
    ) -> Result<bool, CommandError> {
        let view = self.view();
        let (old, new) = (view.deadline(), view.moment(expiry));
        if new <= view.now && self.writer.is_partial {
            return Err(CommandError::Unavailable);
        }
        let holds =
            view.exists() && allows(only_if, old != NEVER) && outranks(comparison, &new, &old);
        if holds {
            let outlasted = if self.has_set_lifetime() { self.outlasted } else { Some(old) };
            self.expire(new);
            self.note_expiry(expiry);
            self.outlasted = outlasted.filter(|_| comparison == Some(Comparison::Greater));
        }
        Ok(holds)
    }

    /// Without an expiry, the key keeps its deadline.
    fn set_string(&mut self, value: Bytes, expiry: Option<Expiry>) -> Result<(), CommandError> {
        self.check_size(Kind::String, value.len())?;
        match expiry.map(|expiry| self.view().moment(expiry)) {
            Some(until) => self.replace(Kind::String, Vec::from([(Bytes::new(), value)]), until),
            None => self.rewrite_string(value),
        }
        expiry.into_iter().for_each(|expiry| self.note_expiry(expiry));
        Ok(())
    }

    fn overwrite(&mut self, old: &[u8], offset: usize, bytes: &[u8]) -> Answer {
        let end = offset.saturating_add(bytes.len());
        let length = end.max(old.len());
        self.check_size(Kind::String, length)?;
        let mut value = BytesMut::zeroed(length);
        value[..old.len()].copy_from_slice(old);
        value[offset..end].copy_from_slice(bytes);
        self.rewrite_string(value.freeze());
        Ok(Outcome::count(length))
    }

    fn add_integer(&mut self, kind: Kind, name: &Bytes, by: i64, if_text: CommandError) -> Answer {
        let old = self.view().require(kind)?.value(kind, name);
        let old = old.map_or(Some(0), |text| parse_integer(&text)).ok_or(if_text)?;
        let new = old.checked_add(by).ok_or(CommandError::Overflow)?;
        self.increment(kind, name, by)?;
        Ok(Outcome::Integer(new))
    }

    fn add_float_to_field(&mut self, field: &Bytes, by: &[u8]) -> Answer {
        let by = Float::parse(by).ok_or(CommandError::NotFloat)?;
        if matches!(by, Float::Infinite) {
            return Err(CommandError::AmountNotFinite);
        }
        let old = self.view().require(Kind::Hash)?.value(Kind::Hash, field);
        let old = float_or_zero(old).ok_or(CommandError::FieldNotFloat)?;
        let sum = old.sum(by).ok_or(CommandError::SumNotFinite)?;
        self.put(Kind::Hash, Vec::from([(field.clone(), sum.clone())]))?;
        Ok(Outcome::Value(Some(sum)))
    }

    /// Writes members or fields, and counts the new ones. One that exists is written again, so that
    /// it survives a concurrent removal.
    fn set_entries(
        &mut self,
        kind: Kind,
        entries: impl Iterator<Item = (Bytes, Bytes)>,
        only_if: Option<Presence>,
    ) -> Answer {
        let view = self.view().require(kind)?;
        let (mut values, mut added) = (BTreeMap::new(), 0);
        for (name, value) in entries {
            let exists = values.contains_key(&name) || view.value(kind, &name).is_some();
            if allows(only_if, exists) {
                added += usize::from(!exists);
                values.insert(name, value);
            }
        }
        self.put(kind, values.into_iter().collect())?;
        Ok(Outcome::count(added))
    }

    /// Returns how many members are new, and how many scores have changed.
    fn set_scores(
        &mut self,
        members: &[(Bytes, Score)],
        only_if: Option<Presence>,
        comparison: Option<Comparison>,
    ) -> Result<(usize, usize), CommandError> {
        let view = self.view().require(Kind::SortedSet)?;
        let (mut scores, mut added, mut changed) = (BTreeMap::new(), 0, 0);
        for (member, score) in members {
            let old = scores.get(member).copied().or_else(|| view.score(member));
            if allows(only_if, old.is_some())
                && old.is_none_or(|old| outranks(comparison, score, &old))
            {
                added += usize::from(old.is_none());
                changed += usize::from(old.is_some_and(|old| old != *score));
                // 0 and -0 are equal, and the member keeps the one that it has.
                scores.insert(member.clone(), old.filter(|old| old == score).unwrap_or(*score));
            }
        }
        self.put(Kind::SortedSet, scores.into_iter().map(as_scored).collect())?;
        Ok((added, changed))
    }

    fn add_score(
        &mut self,
        member: &Bytes,
        by: Score,
        only_if: Option<Presence>,
        comparison: Option<Comparison>,
    ) -> Result<Option<Score>, CommandError> {
        let old = self.view().require(Kind::SortedSet)?.score(member);
        if !allows(only_if, old.is_some()) {
            return Ok(None);
        }
        let new = old.map_or(Some(by), |old| Score::new(old.get() + by.get()));
        let new = new.ok_or(CommandError::ScoreNotNumber)?;
        if old.is_some_and(|old| !outranks(comparison, &new, &old)) {
            return Ok(None);
        }
        self.set_scores(&[(member.clone(), new)], None, None)?;
        Ok(Some(new))
    }
}

fn float_or_zero(text: Option<Bytes>) -> Option<Float> {
    text.map_or(Some(Float::ZERO), |text| Float::parse(&text))
}

fn as_member(member: &Bytes) -> (Bytes, Bytes) {
    (member.clone(), Bytes::new())
}

fn as_scored((member, score): (Bytes, Score)) -> (Bytes, Bytes) {
    (member, Bytes::copy_from_slice(&score.to_bytes()))
}

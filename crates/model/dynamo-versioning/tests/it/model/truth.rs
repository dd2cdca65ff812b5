//! What really happened: which writes each write had seen, by write number. Dots only tell which
//! row is judged.

use std::collections::BTreeMap;
use std::fmt::Display;

use dynamo_types::WallTime;
use dynamo_versioning::{Dot, DotSet, Record, Sibling};

/// A set of writes, one bit per write number.
pub(crate) type Writes = u128;

/// The most writes of one history.
pub(crate) const WRITES_MAX: usize = 120;

/// A put that had an effect.
#[derive(Debug)]
struct Write {
    key: usize,
    dot: Dot,
    /// The writes that its client's context covered, and those that the coordinator added.
    seen: Writes,
    /// All writes that it replaces: those that it had seen, and those that these had replaced.
    past: Writes,
    /// Members for which a copy was acknowledged, by the member itself or by a fallback.
    copies: u8,
    /// Members that acknowledged it themselves and have not lost it since.
    rows: u8,
    /// The most members that ever held it so at one time.
    rows_most: u32,
}

/// What disks have lost, which decides what can be promised.
#[derive(Debug)]
pub(crate) struct Losses {
    /// The number of members that must have acknowledged a write for it to survive, if that is
    /// known.
    pub(crate) copies: Option<u32>,
    /// Whether no deleted version may return.
    pub(crate) deletes_hold: bool,
    /// Whether no disk has lost anything.
    pub(crate) nothing_lost: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Truth {
    writes: Vec<Write>,
    by_dot: BTreeMap<Dot, usize>,
    /// The writes that any other write replaces.
    replaced: Writes,
    /// The collected writes, and all writes that they had replaced.
    collected: Writes,
    /// The same without writes that had expired only by the clocks of some members: the other
    /// members keep them.
    gone: Writes,
    /// The writes that collected deletes had replaced. They must not return. The deletes themselves
    /// may, beside a version that was written meanwhile.
    deleted: Writes,
}

impl Truth {
    pub(crate) fn count(&self) -> usize {
        self.writes.len()
    }

    /// Records a write that covers `seen`. That may be less than all that it replaces: where the
    /// last write wins, a write replaces more than its client learns.
    pub(crate) fn add(&mut self, key: usize, dot: Dot, seen: Writes) -> Result<Writes, String> {
        let number = self.writes.len();
        if self.by_dot.insert(dot, number).is_some() {
            return Err(format!("dot {dot} was used twice"));
        }
        let seen_writes = self.writes.iter().enumerate().filter(|(n, _)| seen & (1 << n) != 0);
        let past = seen_writes.fold(seen, |past, (_, write)| past | write.past);
        self.replaced |= past;
        self.writes.push(Write { key, dot, seen, past, copies: 0, rows: 0, rows_most: 0 });
        Ok(1 << number)
    }

    /// The write of a dot. Every dot that any node holds has one.
    fn number(&self, dot: Dot) -> Result<usize, String> {
        self.by_dot.get(&dot).copied().ok_or_else(|| format!("dot {dot} belongs to no write"))
    }

    /// The writes that a client has seen after reading this record.
    pub(crate) fn seen_in(&self, record: &Record) -> Result<Writes, String> {
        record.dots().try_fold(0, |seen, dot| {
            let number = self.number(dot)?;
            Ok(seen | 1 << number | self.writes[number].seen)
        })
    }

    /// The record's versions, and all writes that they replaced.
    fn history_of(&self, record: &Record) -> Result<Writes, String> {
        record.dots().try_fold(0, |history, dot| {
            let number = self.number(dot)?;
            Ok(history | 1 << number | self.writes[number].past)
        })
    }

    /// Records that a member, or a fallback in its place, acknowledged a version.
    pub(crate) fn acknowledged(
        &mut self,
        dot: Dot,
        member: usize,
        by_itself: bool,
    ) -> Result<(), String> {
        let number = self.number(dot)?;
        let write = &mut self.writes[number];
        write.copies |= 1 << member;
        write.rows |= u8::from(by_itself) << member;
        write.rows_most = write.rows_most.max(write.rows.count_ones());
        Ok(())
    }

    /// Records that a member's disk lost its record of a key.
    pub(crate) fn lost(&mut self, key: usize, member: usize) {
        for write in self.writes.iter_mut().filter(|write| write.key == key) {
            write.rows &= !(1 << member);
        }
    }

    /// Records that a record was collected. A version that is dead at `slowest` is dead for all
    /// members.
    pub(crate) fn collected(&mut self, record: &Record, slowest: WallTime) -> Result<(), String> {
        self.collected |= self.history_of(record)?;
        for sibling in record.siblings() {
            let number = self.number(sibling.dot)?;
            let past = self.writes[number].past;
            self.deleted |= past;
            self.gone |= past | Writes::from(is_dead(sibling, slowest)) << number;
        }
        Ok(())
    }

    /// The collected writes of a key among these dots.
    pub(crate) fn collected_among(&self, key: usize, dots: &DotSet) -> Writes {
        let among = self.of_key(key).filter(|(_, write)| dots.contains(write.dot));
        among.fold(0, |writes, (number, _)| writes | 1 << number) & self.collected
    }

    /// The writes that no read may show again.
    pub(crate) fn deleted(&self) -> Writes {
        self.deleted
    }

    fn of_key(&self, key: usize) -> impl Iterator<Item = (usize, &Write)> {
        self.writes.iter().enumerate().filter(move |(_, write)| write.key == key)
    }

    /// The dots of a key's writes.
    pub(crate) fn dots_of(&self, key: usize) -> impl Iterator<Item = Dot> {
        self.of_key(key).map(|(_, write)| write.dot)
    }

    /// Checks that every version that a record calls replaced was seen by some put.
    pub(crate) fn check_claims(
        &self,
        key: usize,
        record: &Record,
        whose: impl Display,
    ) -> Result<(), String> {
        for (_, write) in self.of_key(key).filter(|(number, _)| self.replaced & (1 << number) == 0)
        {
            if record.covers(write.dot) && record.sibling(write.dot).is_none() {
                return Err(format!("{whose} claims that unseen write {} was replaced", write.dot));
            }
        }
        Ok(())
    }

    /// Checks that a context covers only writes that its client has seen or that were replaced.
    pub(crate) fn check_context(
        &self,
        key: usize,
        dots: &DotSet,
        seen: Writes,
    ) -> Result<(), String> {
        let fine = seen | self.replaced;
        match self.of_key(key).find(|(n, w)| dots.contains(w.dot) && fine & (1 << n) == 0) {
            Some((_, write)) => Err(format!("a context covers {}, which nobody saw", write.dot)),
            None => Ok(()),
        }
    }

    /// Checks that no version has a sibling that had seen it.
    pub(crate) fn check_concurrent(
        &self,
        record: &Record,
        whose: impl Display,
    ) -> Result<(), String> {
        let seen = record.dots().map(|dot| self.number(dot).map(|number| self.writes[number].seen));
        let seen = seen.collect::<Result<Vec<_>, _>>()?;
        for dot in record.dots() {
            let number = self.number(dot)?;
            for (other, seen) in record.dots().zip(&seen) {
                if seen & (1 << number) != 0 {
                    return Err(format!("{whose} shows {dot} beside {other}, which replaced it"));
                }
            }
        }
        Ok(())
    }

    /// Checks that a read shows no version that was `deleted` when the read began, and none that
    /// another shown version replaces.
    pub(crate) fn check_shown(&self, shown: &[Dot], deleted: Writes) -> Result<(), String> {
        let numbers = shown.iter().map(|dot| self.number(*dot));
        let numbers = numbers.collect::<Result<Vec<_>, _>>()?;
        for (dot, number) in shown.iter().zip(&numbers) {
            if deleted & (1 << number) != 0 {
                return Err(format!("a read shows {dot} after its delete was collected"));
            }
            if numbers.iter().any(|other| self.writes[*other].seen & (1 << number) != 0) {
                return Err(format!("a read shows {dot} beside what replaced it"));
            }
        }
        Ok(())
    }

    /// Checks that a read which counted `answers` members shows every write that at least one of
    /// them must have, or its replacement. A write that has fewer than the `copies` that it needs
    /// to survive may be missing.
    pub(crate) fn check_fresh(
        &self,
        key: usize,
        shown: &Record,
        answers: u32,
        members: u32,
        copies: u32,
    ) -> Result<(), String> {
        let known = self.history_of(shown)? | self.collected;
        for (number, write) in self.of_key(key) {
            let rows = write.rows_most;
            if rows >= copies && rows + answers > members && known & (1 << number) == 0 {
                return Err(format!("a read of {answers} members misses write {}", write.dot));
            }
        }
        Ok(())
    }

    /// Judges the records of a key at all members after everything has been exchanged. A dead
    /// version may have returned: no read shows it, and it is collected again.
    pub(crate) fn check_end(
        &self,
        key: usize,
        records: &[Record],
        losses: &Losses,
        wall: WallTime,
    ) -> Result<(), String> {
        let Losses { copies, deletes_hold, nothing_lost } = *losses;
        let mut survivors = 0;
        for record in records {
            survivors |= self.history_of(record)?;
        }
        for (number, write) in self.of_key(key) {
            let counts = copies.is_some_and(|copies| write.copies.count_ones() >= copies);
            let bit = 1 << number;
            // A recovering member believes members whose clocks are ahead.
            let kept = if nothing_lost { self.gone } else { self.collected };
            if counts && (survivors | kept) & bit == 0 {
                return Err(format!("write {} is lost with all that replaced it", write.dot));
            }
            let siblings = records.iter().filter_map(|record| record.sibling(write.dot));
            let lives = siblings.into_iter().any(|sibling| !is_dead(sibling, wall));
            if deletes_hold && lives && self.deleted & bit != 0 {
                return Err(format!("write {} is back after its delete was collected", write.dot));
            }
            if deletes_hold && counts {
                for sibling in records.iter().flat_map(Record::siblings) {
                    let dot = sibling.dot;
                    if !is_dead(sibling, wall) && write.seen & (1 << self.number(dot)?) != 0 {
                        return Err(format!("write {dot} is back, {} replaced it", write.dot));
                    }
                }
            }
        }
        Ok(())
    }
}

fn is_dead(sibling: &Sibling, wall: WallTime) -> bool {
    sibling.is_tombstone() || sibling.is_expired(wall)
}

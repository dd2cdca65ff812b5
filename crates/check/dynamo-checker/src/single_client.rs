//! Judges a plain key that one client uses, one request at a time and with strict majorities.
//!
//! Each write carries the context of the read before it. A read must then show every acknowledged
//! value that no write has replaced, and no value that an acknowledged write has replaced. A lost
//! disk excuses nothing, unless the caller says that it held the key's only copy.

use std::collections::BTreeSet;

/// What a client has learned about its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// A majority has stored the write.
    Acknowledged,
    /// The write never takes effect.
    Failed,
    /// The write may take effect at any time, or never.
    Unknown,
}

#[derive(Debug)]
struct Write {
    /// `None` for a delete.
    value: Option<u64>,
    /// The values that the client had read.
    replaces: Vec<u64>,
    outcome: Outcome,
}

/// The writes of one key, in their order. Numbers stand for values, and each put has its own.
#[derive(Debug, Default)]
pub struct KeyHistory {
    writes: Vec<Write>,
}

impl KeyHistory {
    /// Records a put, or a delete if there is no value.
    pub fn write(&mut self, value: Option<u64>, replaces: Vec<u64>, outcome: Outcome) {
        self.writes.push(Write { value, replaces, outcome });
    }

    /// Records that the key's only copy is gone for good, so that any write so far may be lost.
    pub fn lose_only_copy(&mut self) {
        for write in self.writes.iter_mut().filter(|write| write.outcome != Outcome::Failed) {
            write.outcome = Outcome::Unknown;
        }
    }

    /// Checks a read that began after all recorded writes had ended.
    ///
    /// # Errors
    /// The read shows a value that it must not show, or lacks one.
    pub fn check_read(&self, shown: &[u64]) -> Result<(), String> {
        let possible = || self.writes.iter().filter(|write| write.outcome != Outcome::Failed);
        let is_written = |value: u64| possible().any(|write| write.value == Some(value));
        if let Some(value) = shown.iter().find(|value| !is_written(**value)) {
            return Err(format!("{value} is shown, but no such put can have taken effect"));
        }
        let (mut must_be_gone, mut may_be_gone) = (BTreeSet::new(), BTreeSet::new());
        // A write replaces only earlier ones, so one pass from the end settles both sets.
        for write in possible().rev() {
            let is_in = |set: &BTreeSet<u64>| write.value.is_some_and(|value| set.contains(&value));
            let is_shown = write.value.is_some_and(|value| shown.contains(&value));
            let is_acknowledged = write.outcome == Outcome::Acknowledged;
            let is_explained = write.value.is_none() || is_shown || is_in(&may_be_gone);
            match write.value {
                Some(value) if is_shown && is_in(&must_be_gone) => {
                    return Err(format!("{value} is shown, although it was replaced or deleted"));
                }
                Some(value) if is_acknowledged && !is_explained => {
                    return Err(format!("{value} was acknowledged, and is missing"));
                }
                _ => {}
            }
            if is_acknowledged || is_shown || is_in(&must_be_gone) {
                must_be_gone.extend(&write.replaces);
            }
            if is_explained {
                may_be_gone.extend(&write.replaces);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Acknowledged, Failed, Unknown};
    use super::*;

    /// Which of the reads `[]`, `[1]`, `[2]` and `[1, 2]` pass.
    fn passing(history: &KeyHistory) -> [bool; 4] {
        [&[][..], &[1], &[2], &[1, 2]].map(|shown| history.check_read(shown).is_ok())
    }

    fn after_put(value: Option<u64>, replaces: &[u64], outcome: Outcome) -> KeyHistory {
        let mut history = KeyHistory::default();
        history.write(Some(1), Vec::new(), Acknowledged);
        history.write(value, replaces.to_vec(), outcome);
        history
    }

    #[test]
    fn a_read_shows_what_the_outcome_of_the_last_write_allows() {
        assert_eq!(passing(&after_put(Some(2), &[1], Acknowledged)), [false, false, true, false]);
        assert_eq!(passing(&after_put(Some(2), &[], Acknowledged)), [false, false, false, true]);
        assert_eq!(passing(&after_put(Some(2), &[1], Failed)), [false, true, false, false]);
        assert_eq!(passing(&after_put(Some(2), &[1], Unknown)), [false, true, true, false]);
        assert_eq!(passing(&after_put(None, &[1], Acknowledged)), [true, false, false, false]);
        assert_eq!(passing(&after_put(None, &[1], Unknown)), [true, true, false, false]);
    }

    #[test]
    fn a_value_stays_replaced_when_its_successor_is_deleted() {
        let mut history = after_put(Some(2), &[1], Unknown);
        history.write(None, vec![2], Acknowledged);
        assert_eq!(passing(&history), [true, false, false, false]);
    }

    #[test]
    fn the_loss_of_the_only_copy_excuses_only_earlier_writes() {
        let mut history = KeyHistory::default();
        history.write(Some(1), Vec::new(), Acknowledged);
        history.lose_only_copy();
        assert_eq!(passing(&history), [true, true, false, false]);
        history.write(Some(2), Vec::new(), Acknowledged);
        assert_eq!(passing(&history), [false, false, true, true]);
    }
}

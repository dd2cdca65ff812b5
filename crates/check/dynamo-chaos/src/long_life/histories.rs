//! The four kinds of keys, each with a history and a check of its own.

use anyhow::{Context as _, Result};
use dynamo_types::limits::LINEARIZABLE_REDIS_DATABASES_FROM as DATABASE;
use dynamo_types::{Bucket, ObjectName};

use super::plain;
use crate::clock::RunClock;
use crate::linearizable::history::{History, Key, Kind};
use crate::run;
use crate::verdict::Judgement;

const LINEARIZABLE: &str = "linearizable";
const WRITES_STAY: &str = "acknowledged_writes_stay";
const LOCKS_STAY: &str = "held_locks_stay_held";
const QUIET_KEYS_STAY: &str = "quiet_keys_stay";
/// Busy keys are few, so that most partitions stay quiet.
const BUSY_OBJECTS: usize = 4;

pub(super) struct Histories {
    /// Locks, counters and objects for the clients of the scenario `linearizable`.
    pub(super) busy: History,
    pub(super) busy_plain: History,
    /// Locks that are taken once, and never released: over HTTP and over Redis in turn.
    pub(super) held_locks: History,
    /// Plain keys that are put once. Every other one is deleted later.
    pub(super) quiet_plain: History,
}

impl Histories {
    /// Empty histories, with this many held locks, and as many quiet plain keys.
    pub(super) fn new(clock: RunClock, quiet: usize) -> Result<Self> {
        let key = |bucket: &Bucket, kind, text: String| {
            let key = dynamo_types::Key::new(text).expect("a short key");
            Key { name: ObjectName { bucket: bucket.clone(), key }, kind }
        };
        let plain = |count, prefix: &str| {
            let one = |number| key(&plain::bucket(), Kind::Object, format!("{prefix}-{number}"));
            History::of_keys(clock, DATABASE, (0..count).map(one).collect())
        };
        let typed = Bucket::of_redis_database(DATABASE).context("a linearizable database")?;
        let kinds = [(Bucket::parse(":locks")?, Kind::Object), (typed, Kind::Lock)];
        let locks = (0..quiet).zip(kinds.iter().cycle());
        let locks =
            locks.map(|(number, (bucket, kind))| key(bucket, *kind, format!("held-{number}")));
        Ok(Self {
            busy: History::with_objects(clock, DATABASE, BUSY_OBJECTS)?,
            busy_plain: plain(BUSY_OBJECTS, "busy"),
            held_locks: History::of_keys(clock, DATABASE, locks.collect()),
            quiet_plain: plain(quiet, "quiet"),
        })
    }

    pub(super) fn all(&self) -> [&History; 4] {
        [&self.held_locks, &self.quiet_plain, &self.busy_plain, &self.busy]
    }

    /// Judges the quiet keys, which is cheap enough for the end of each episode.
    pub(super) fn judge_quiet(&self) -> Judgement {
        only(&self.held_locks, LOCKS_STAY).and(only(&self.quiet_plain, QUIET_KEYS_STAY))
    }

    pub(super) fn judge(&self) -> Judgement {
        let busy = only(&self.busy_plain, WRITES_STAY).and(self.busy.judge_as(LINEARIZABLE));
        self.judge_quiet().and(busy)
    }

    /// No verdict if a check has seen too little.
    pub(super) fn lack(&self) -> Option<Judgement> {
        let mut checks = [LOCKS_STAY, QUIET_KEYS_STAY, WRITES_STAY].into_iter().zip(self.all());
        let idle = checks.find(|(_, history)| history.requests()[0] == 0).map(|(check, _)| check);
        let fact = idle.or_else(|| self.busy.missing_answer())?;
        Some(run::unknown(&format!("the histories lack {fact}")))
    }
}

/// Judges a history. Its other facts would hide those of the busy keys, which have the same names.
fn only(history: &History, check: &'static str) -> Judgement {
    let mut judgement = history.judge_as(check);
    judgement.checked.retain(|name, _| *name == check);
    judgement
}

#[cfg(test)]
mod tests {
    use dynamo_checker::history::HostIndex;
    use dynamo_checker::linearizability::{Action, Call, Condition, End, Life, Shown};
    use dynamo_types::Instant;

    use super::*;
    use crate::verdict::Verdict;

    /// A call that succeeds, and the value that its answer shows.
    type Step = (Action, Condition, Option<u64>);

    fn put(value: u64, condition: Condition) -> Step {
        (Action::Put(value, Life::Endless), condition, Some(value))
    }

    fn read(value: Option<u64>) -> Step {
        (Action::Read, Condition::Always, value)
    }

    /// The check that these successive calls break, in one of [`Histories::all`].
    fn broken(which: usize, steps: &[Step]) -> Option<&'static str> {
        let histories = Histories::new(RunClock::start(), 1).unwrap();
        let history = histories.all()[which];
        for (at, (action, condition, shown)) in (0..).step_by(10).zip(steps) {
            let place =
                history.begin(HostIndex(0), 0, Call::new(0, Instant(at), *action, *condition));
            history.end(place, &Ok(End::done(Instant(at + 5), Shown::of_value(*shown))));
        }
        match histories.judge().verdict {
            Verdict::Broken { invariant, .. } => Some(invariant),
            Verdict::Held => None,
            Verdict::Unknown(why) => panic!("{why}"),
        }
    }

    #[test]
    fn a_second_holder_a_lost_write_and_a_revived_value_break_the_check_of_their_keys() {
        let [one, two] = [1, 2].map(|value| put(value, Condition::Always));
        let deleted = (Action::Delete, Condition::Always, None);
        let checks = [LOCKS_STAY, QUIET_KEYS_STAY, WRITES_STAY, LINEARIZABLE];
        for (which, check) in checks.into_iter().enumerate() {
            assert_eq!(broken(which, &[one, read(Some(1)), deleted, read(None)]), None);
            for bad in [
                &[put(1, Condition::Absent), put(2, Condition::Absent)][..],
                &[one, read(None)],
                &[one, two, read(Some(1))],
                &[one, deleted, read(Some(1))],
            ] {
                assert_eq!(broken(which, bad), Some(check), "{bad:?}");
            }
        }
    }

    #[test]
    fn histories_without_answers_get_no_verdict() {
        let lack = Histories::new(RunClock::start(), 1).unwrap().lack().unwrap();
        assert_eq!(lack.verdict, Verdict::Unknown(format!("the histories lack {LOCKS_STAY}")));
    }
}

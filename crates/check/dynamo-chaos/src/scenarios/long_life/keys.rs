//! The four kinds of keys, each with a check of its own.

use dynamo_types::limits::LINEARIZABLE_REDIS_DATABASES_FROM as DATABASE;

use super::plain::BUCKET;
use crate::calls::{Key, Kind};
use crate::history::History;
use crate::scenarios::linearizable::clients;
use crate::scenarios::linearizable::judgement::{LINEARIZABLE, judge, require_facts};
use crate::verdict::Judgement;

const WRITES_STAY: &str = "acknowledged_writes_stay";
const LOCKS_STAY: &str = "held_locks_stay_held";
const QUIET_KEYS_STAY: &str = "quiet_keys_stay";
pub(crate) const CHECKS: &[(&str, u64)] =
    &[(LOCKS_STAY, 1), (QUIET_KEYS_STAY, 1), (WRITES_STAY, 1), (LINEARIZABLE, 1)];
/// Busy keys are few, so that most partitions stay quiet.
const BUSY_OBJECTS: usize = 4;

pub(super) struct Keys {
    /// Locks, counters and objects for the clients of the scenario `linearizable`.
    pub(super) busy: Vec<Key>,
    pub(super) busy_plain: Vec<Key>,
    /// Locks that are taken once, and never released: over HTTP and over Redis in turn.
    pub(super) held_locks: Vec<Key>,
    /// Plain keys that are put once. Every other one is deleted later.
    pub(super) quiet_plain: Vec<Key>,
}

impl Keys {
    /// Keys with this many held locks, and as many quiet plain keys.
    pub(super) fn new(quiet: usize) -> Self {
        let plain = |count, prefix: &str| {
            (0..count).map(|number| Key::object(BUCKET, format!("{prefix}-{number}"))).collect()
        };
        let lock = |number: usize| match number % 2 {
            0 => Key::object(":locks", format!("held-{number}")),
            _ => Key::typed(DATABASE, Kind::String, format!("held-{number}")),
        };
        Self {
            busy: clients::keys(DATABASE, BUSY_OBJECTS),
            busy_plain: plain(BUSY_OBJECTS, "busy"),
            held_locks: (0..quiet).map(lock).collect(),
            quiet_plain: plain(quiet, "quiet"),
        }
    }

    /// Judges the quiet keys, which is cheap enough for the end of each episode.
    pub(super) fn judge_quiet(&self, history: &History, judgement: &mut Judgement) {
        judge(history, &self.held_locks, LOCKS_STAY, judgement);
        judge(history, &self.quiet_plain, QUIET_KEYS_STAY, judgement);
    }

    pub(super) fn judge(&self, history: &History, judgement: &mut Judgement) {
        self.judge_quiet(history, judgement);
        judge(history, &self.busy_plain, WRITES_STAY, judgement);
        judge(history, &self.busy, LINEARIZABLE, judgement);
        require_facts(history, &self.busy, judgement);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::Operation::{Delete, Put, PutIf};
    use crate::calls::examples::{Step, applied, calls, read};
    use crate::calls::{Precondition, Protocol};
    use crate::clock::RunClock;
    use crate::verdict::Verdict;

    /// The check that these successive calls break, at a key of the kind that has this check.
    fn broken(check: usize, steps: &[Step]) -> Option<&'static str> {
        let (keys, history) = (Keys::new(1), History::new(RunClock::start()));
        let key = &[&keys.held_locks, &keys.quiet_plain, &keys.busy_plain, &keys.busy][check][0];
        history.calls.lock().insert(key.clone(), calls(Protocol::Http, steps));
        let mut judgement = Judgement::default();
        keys.judge(&history, &mut judgement);
        judgement.broken()
    }

    #[test]
    fn a_second_holder_a_lost_write_and_a_revived_value_break_the_check_of_their_keys() {
        let done = |operation| (operation, applied(true));
        for (which, (check, _)) in CHECKS.iter().enumerate() {
            assert_eq!(broken(which, &[done(Put(1)), read(&[1]), done(Delete), read(&[])]), None);
            for bad in [
                &[1, 2].map(|holder| done(PutIf(holder, Precondition::Absent)))[..],
                &[done(Put(1)), read(&[])],
                &[done(Put(1)), done(Put(2)), read(&[1])],
                &[done(Put(1)), done(Delete), read(&[1])],
            ] {
                assert_eq!(broken(which, bad), Some(*check), "{bad:?}");
            }
        }
    }

    #[test]
    fn histories_without_answers_get_no_verdict() {
        let (history, mut judgement) = (History::new(RunClock::start()), Judgement::default());
        Keys::new(1).judge_quiet(&history, &mut judgement);
        judgement.require(CHECKS, &[].into());
        assert!(matches!(judgement.verdict(), Verdict::Unknown(why) if why.contains(LOCKS_STAY)));
    }
}

//! The keys of a run, all calls for them, and their judgement.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};
use dynamo_checker::history::HostIndex;
use dynamo_checker::linearizability::{self, Action, Call, Condition, End, Finding};
use dynamo_types::{Bucket, ObjectName, PartitionCount, Position};

use crate::calls::{self, Failure};
use crate::clock::RunClock;
use crate::cluster::PARTITIONS;
use crate::run;
use crate::verdict::{Judgement, Verdict};

const OBJECTS: &str = ":x";
const LOCKS: usize = 3;
const COUNTERS: usize = 2;

/// The fact that a node has refused a request for lack of a majority.
pub(super) const NO_MAJORITY: &str = "refusals_without_majority";
const SWAPS: [&str; 2] = ["if_match_failed", "if_match_held"];
const CREATIONS: [&str; 2] = ["if_none_match_failed", "if_none_match_held"];
const ACQUISITIONS: [&str; 2] = ["set_nx_failed", "set_nx_held"];
const RELEASES: [&str; 2] = ["release_failed", "release_held"];
const INCREMENTS: &str = "increments";
const READS: &str = "reads";

/// How clients use a key: objects over HTTP, the others over Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Object,
    Lock,
    Counter,
}

pub(crate) struct Key {
    pub(crate) name: ObjectName,
    pub(crate) kind: Kind,
}

/// Clones share the calls. The length of a run bounds their number.
#[derive(Clone)]
pub(crate) struct History {
    pub(crate) clock: RunClock,
    pub(super) redis_database: u32,
    keys: Arc<[Key]>,
    recorded: Arc<Mutex<Recorded>>,
}

#[derive(Default)]
struct Recorded {
    /// The calls by the index of their key, each with its node and the reason for a failure.
    calls: BTreeMap<usize, Vec<(Call, String)>>,
    facts: BTreeMap<&'static str, u64>,
    requests: [u64; 3],
    first_odd_answer: Option<String>,
}

impl History {
    /// An empty history of some locks and counters, and of one object in each partition.
    pub(super) fn new(clock: RunClock, redis_database: u32) -> Result<Self> {
        Self::with_objects(clock, redis_database, PARTITIONS as usize)
    }

    /// Like [`Self::new`], with at most this many objects.
    pub(crate) fn with_objects(clock: RunClock, redis_database: u32, most: usize) -> Result<Self> {
        let typed = Bucket::of_redis_database(redis_database)
            .with_context(|| format!("there is no Redis database {redis_database}"))?;
        let (objects, count) = (Bucket::parse(OBJECTS)?, PartitionCount::new(PARTITIONS)?);
        let key = |bucket: &Bucket, kind, number: usize| {
            let key = dynamo_types::Key::new(format!("{kind:?}-{number}")).expect("a short key");
            Key { name: ObjectName { bucket: bucket.clone(), key }, kind }
        };
        let object_in = |partition| {
            let mut keys = (0..usize::MAX).map(|number| key(&objects, Kind::Object, number));
            keys.find(|key| count.partition_of(Position::of_object(&key.name)) == partition)
        };
        let locks = (0..LOCKS).map(|number| key(&typed, Kind::Lock, number));
        let counters = (0..COUNTERS).map(|number| key(&typed, Kind::Counter, number));
        let objects = count.partitions().filter_map(object_in).take(most);
        Ok(Self::of_keys(clock, redis_database, locks.chain(counters).chain(objects).collect()))
    }

    /// An empty history of these keys.
    pub(crate) fn of_keys(clock: RunClock, redis_database: u32, keys: Vec<Key>) -> Self {
        Self { clock, redis_database, keys: keys.into(), recorded: Arc::default() }
    }

    /// In [`Self::new`]: the locks, the counters, and then the objects.
    pub(crate) fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// Only linearizable databases run the script that releases a lock.
    pub(super) fn has_release_script(&self) -> bool {
        self.keys.iter().all(|key| key.name.bucket.is_linearizable())
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a call whose outcome stays unknown until [`Self::end`] gets the returned place.
    pub(crate) fn begin(&self, node: HostIndex, key: usize, call: Call) -> (usize, usize) {
        let mut recorded = self.lock();
        let calls = recorded.calls.entry(key).or_default();
        calls.push((call, format!("via {node}")));
        (key, calls.len() - 1)
    }

    pub(crate) fn end(&self, (key, place): (usize, usize), result: &Result<End, Failure>) {
        let Recorded { calls, facts, requests, first_odd_answer } = &mut *self.lock();
        let (call, note) = &mut calls.entry(key).or_default()[place];
        let fact = match result {
            Ok(end) => {
                call.end = *end;
                fact(self.keys[key].kind, call)
            }
            Err(Failure::Refused(why)) => {
                call.end = End::Refused;
                why.starts_with("not-enough-replicas").then_some(NO_MAJORITY)
            }
            Err(Failure::Unknown(_) | Failure::Lost(_)) => None,
            Err(odd @ Failure::Odd(_)) => {
                let name = &self.keys[key].name;
                first_odd_answer.get_or_insert_with(|| format!("{name} {note}: {call}: {odd}"));
                None
            }
        };
        calls::count(requests, result);
        if let Some(fact) = fact {
            *facts.entry(fact).or_default() += 1;
        }
        if let Err(failure) = result {
            *note = format!("{note}: {failure}");
        }
    }

    /// How many calls were answered, were refused, and have an unknown outcome.
    pub(crate) fn requests(&self) -> [u64; 3] {
        self.lock().requests
    }

    pub(super) fn count(&self, fact: &str) -> u64 {
        self.lock().facts.get(fact).copied().unwrap_or(0)
    }

    /// An outcome that no call has had. Without it, a linearizable history proves too little.
    pub(super) fn missing_fact(&self) -> Option<&'static str> {
        self.missing_answer().or((self.count(NO_MAJORITY) == 0).then_some(NO_MAJORITY))
    }

    /// Like [`Self::missing_fact`], for a run in which no majority is ever lost.
    pub(crate) fn missing_answer(&self) -> Option<&'static str> {
        let releases = self.has_release_script().then_some(RELEASES);
        let conditions = [SWAPS, CREATIONS, ACQUISITIONS].into_iter().chain(releases).flatten();
        conditions.chain([INCREMENTS, READS]).find(|fact| self.count(fact) == 0)
    }

    pub(super) fn judge(&self) -> Judgement {
        self.judge_as("linearizable")
    }

    /// Demands that each key's history is linearizable, in the name of this check.
    pub(crate) fn judge_as(&self, check: &'static str) -> Judgement {
        let recorded = self.lock();
        let mut judgement = Judgement { verdict: Verdict::Held, checked: recorded.facts.clone() };
        for (key, calls) in &recorded.calls {
            let calls: Vec<Call> = calls.iter().map(|(call, _)| *call).collect();
            match linearizability::check(&calls) {
                Ok(answered) => *judgement.checked.entry(check).or_default() += answered,
                Err(finding) => {
                    let detail = format!("{}: {finding}", self.keys[*key].name);
                    judgement = judgement.and(match finding {
                        Finding::NotLinearizable(_) => run::broken(check, &detail),
                        _ => run::unknown(&detail),
                    });
                }
            }
        }
        match &recorded.first_odd_answer {
            Some(odd) => judgement.and(run::broken("answers_follow_the_manual", odd)),
            None => judgement,
        }
    }
}

/// The fact that an answered call counts as.
fn fact(kind: Kind, call: &Call) -> Option<&'static str> {
    let outcome = usize::from(call.answer()?.has_held);
    match (call.action, call.condition) {
        (Action::Read, _) => Some(READS),
        (Action::Increment, _) => Some(INCREMENTS),
        (_, Condition::Version(_)) => Some(SWAPS[outcome]),
        (_, Condition::Value(_)) => Some(RELEASES[outcome]),
        (_, Condition::Absent) if kind == Kind::Object => Some(CREATIONS[outcome]),
        (_, Condition::Absent) => Some(ACQUISITIONS[outcome]),
        _ => None,
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lock().calls.iter().try_for_each(|(key, calls)| {
            writeln!(f, "{}", self.keys[*key].name)?;
            calls.iter().try_for_each(|(call, note)| writeln!(f, "  {call} ({note})"))
        })
    }
}

#[cfg(test)]
mod tests {
    use dynamo_checker::linearizability::{Life, Shown};
    use dynamo_types::Instant;

    use super::*;

    /// The verdict on two successive attempts to take one lock.
    fn broken(results: [Result<End, Failure>; 2]) -> Option<&'static str> {
        let history = History::new(RunClock::start(), 100).unwrap();
        for (value, result) in (1..).zip(results) {
            let put = Action::Put(value, Life::Endless);
            let call = Call::new(0, Instant(10 * value), put, Condition::Absent);
            history.end(history.begin(HostIndex(0), 0, call), &result);
        }
        assert_eq!(history.missing_fact(), Some("if_match_failed"));
        match history.judge().verdict {
            Verdict::Broken { invariant, .. } => Some(invariant),
            Verdict::Held => None,
            Verdict::Unknown(why) => panic!("{why}"),
        }
    }

    #[test]
    fn two_winners_an_applied_refusal_and_an_odd_answer_are_found() {
        let won = |at| Ok(End::done(Instant(at), Shown::Nothing));
        let lost = || Ok(End::condition_failed(Instant(25), Shown::Nothing));
        assert_eq!(broken([won(15), lost()]), None);
        assert_eq!(broken([Err(Failure::Unknown("?".into())), lost()]), None);
        assert_eq!(broken([won(15), won(25)]), Some("linearizable"));
        assert_eq!(broken([Err(Failure::Refused("?".into())), lost()]), Some("linearizable"));
        let odd = Err(Failure::Odd("?".into()));
        assert_eq!(broken([odd, lost()]), Some("answers_follow_the_manual"));
    }
}

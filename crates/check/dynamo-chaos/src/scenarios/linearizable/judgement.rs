//! Gives each key's calls to the checker's search, and counts the outcomes that make them evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_checker::evidence::CLOCK_SKEW_MAX;
use dynamo_checker::linearizability::{self, Action, Condition, End, Finding, Life, Shown};

use crate::calls::{Call, Failure, Key, Operation, Precondition, Protocol};
use crate::clock;
use crate::history::History;
use crate::run::Run;
use crate::verdict::Judgement;

pub(crate) const LINEARIZABLE: &str = "linearizable";
const ANSWERS: &str = "answers_follow_the_manual";

/// The fact that a node has refused a request for lack of a majority.
pub(super) const NO_MAJORITY: &str = "refusals_without_majority";
const SWAPS: [&str; 2] = ["if_match_failed", "if_match_held"];
const CREATIONS: [&str; 2] = ["if_none_match_failed", "if_none_match_held"];
const ACQUISITIONS: [&str; 2] = ["set_nx_failed", "set_nx_held"];
const RELEASES: [&str; 2] = ["release_failed", "release_held"];
const INCREMENTS: &str = "increments";
const READS: &str = "reads";

/// Demands that each key's history is linearizable, in the name of this check.
pub(crate) fn judge(
    history: &History,
    keys: &[Key],
    check: &'static str,
    judgement: &mut Judgement,
) {
    for key in keys {
        let (name, calls) = (&key.name, history.of(key));
        match linearizability::check(&Vec::from_iter(calls.iter().map(translate))) {
            Ok(answered) => judgement.count(check, answered),
            Err(finding @ Finding::NotLinearizable(_)) => {
                judgement.violation(check, format!("{name}: {finding}"), "");
            }
            Err(finding) => judgement.gap(format!("{name}: {finding}")),
        }
        if let Some(odd) = calls.iter().find(|call| call.is_odd()) {
            judgement.violation(ANSWERS, format!("{name}: {odd}"), "");
        }
    }
}

/// Findings show a call's node as its client.
fn translate(call: &Call) -> linearizability::Call {
    let (invoked, at) = (call.began.into(), call.ended.into());
    let put = |value: i64, life| Action::Put(value.cast_unsigned(), life);
    let only_if = |condition| match condition {
        Precondition::Absent => Condition::Absent,
        Precondition::Present => Condition::Present,
        Precondition::Version(dot) => Condition::Version(dot.counter),
    };
    let (action, condition) = match call.operation {
        Operation::Get => (Action::Read, Condition::Always),
        Operation::Put(value) => (put(value, Life::Endless), Condition::Always),
        Operation::PutIf(value, condition) => (put(value, Life::Endless), only_if(condition)),
        Operation::Claim(value, Some(lease)) => {
            let until = invoked + lease.saturating_sub(CLOCK_SKEW_MAX);
            (put(value, Life::AtLeastUntil(until)), Condition::Absent)
        }
        Operation::Delete => (Action::Delete, Condition::Always),
        Operation::DeleteIf(condition) => (Action::Delete, only_if(condition)),
        Operation::Remove(value) => (Action::Delete, Condition::Value(value.cast_unsigned())),
        Operation::Increment(1) => (Action::Increment, Condition::Always),
        other => unreachable!("no client of a linearizable key sends {other:?}"),
    };
    let mut translated = linearizability::Call::new(call.node.0.into(), invoked, action, condition);
    translated.end = match &call.outcome {
        Ok(reply) if reply.is_applied => {
            // The client of a plain key merges siblings by taking the highest.
            let value = call.operation.value().or(reply.values.iter().copied().max());
            let (value, version) =
                (value.map(i64::cast_unsigned), reply.version.map(|it| it.counter));
            End::done(
                at,
                version.map_or(Shown::of_value(value), |_| Shown::Present { value, version }),
            )
        }
        Ok(_) if call.protocol == Protocol::Redis => End::condition_failed(at, Shown::Nothing),
        Ok(reply) => {
            End::condition_failed(at, Shown::of_version(reply.version.map(|it| it.counter)))
        }
        Err(Failure::Refused(_)) => End::Refused,
        Err(Failure::Unknown(_) | Failure::Lost(_) | Failure::Odd(_)) => End::Unknown,
    };
    translated
}

/// How often the calls for these keys have had each outcome.
pub(super) fn facts(history: &History, keys: &[Key]) -> BTreeMap<&'static str, u64> {
    let (all, mut facts) = (history.calls.lock(), BTreeMap::new());
    for fact in keys.iter().filter_map(|key| all.get(key)).flatten().filter_map(fact) {
        *facts.entry(fact).or_default() += 1;
    }
    facts
}

fn fact(call: &Call) -> Option<&'static str> {
    if let Err(Failure::Refused(why)) = &call.outcome {
        return why.starts_with("not-enough-replicas").then_some(NO_MAJORITY);
    }
    let outcome = usize::from(call.reply()?.is_applied);
    match call.operation {
        Operation::Get => Some(READS),
        Operation::Increment(_) => Some(INCREMENTS),
        Operation::PutIf(_, Precondition::Version(_))
        | Operation::DeleteIf(Precondition::Version(_)) => Some(SWAPS[outcome]),
        Operation::Remove(_) => Some(RELEASES[outcome]),
        Operation::PutIf(_, Precondition::Absent) => Some(CREATIONS[outcome]),
        Operation::Claim(..) => Some(ACQUISITIONS[outcome]),
        _ => None,
    }
}

/// An outcome that no call has had. Without it, a linearizable history proves too little.
fn missing_fact(history: &History, keys: &[Key]) -> Option<&'static str> {
    let releases = keys.iter().all(|key| key.name.bucket.is_linearizable()).then_some(RELEASES);
    let conditions = [SWAPS, CREATIONS, ACQUISITIONS].into_iter().chain(releases).flatten();
    let facts = facts(history, keys);
    conditions.chain([INCREMENTS, READS]).find(|fact| !facts.contains_key(fact))
}

/// Lets the clients go on while a fact is missing. On a slow machine, they need longer to meet all.
pub(crate) async fn await_facts(run: &Run, keys: &[Key]) {
    let deadline = run.deadline();
    while missing_fact(&run.history, keys).is_some() && clock::now() < deadline {
        clock::pass(Duration::from_millis(100)).await;
    }
}

/// Adds the facts to the judgement, which proves too little if one is missing.
pub(crate) fn require_facts(history: &History, keys: &[Key], judgement: &mut Judgement) {
    judgement.checked.extend(facts(history, keys));
    if let Some(fact) = missing_fact(history, keys) {
        judgement.gap(format!("the history lacks {fact}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::examples::{REFUSED, UNKNOWN, applied, calls};
    use crate::calls::{Kind, Outcome};
    use crate::clock::RunClock;
    use crate::verdict::Verdict;

    /// The verdict on two successive attempts to take one lock.
    fn broken([first, second]: [Outcome; 2]) -> Option<&'static str> {
        let (history, keys) =
            (History::new(RunClock::start()), [Key::typed(100, Kind::String, "k")]);
        let claim = |value| Operation::Claim(value, Some(Duration::from_secs(60)));
        history.calls.lock().insert(
            keys[0].clone(),
            calls(Protocol::Redis, &[(claim(1), first), (claim(2), second)]),
        );
        assert_eq!(missing_fact(&history, &keys), Some("if_match_failed"));
        let mut judgement = Judgement::default();
        judge(&history, &keys, LINEARIZABLE, &mut judgement);
        assert!(!matches!(judgement.verdict(), Verdict::Unknown(_)));
        judgement.broken()
    }

    #[test]
    fn two_winners_an_applied_refusal_and_an_odd_answer_are_found() {
        assert_eq!(broken([applied(true), applied(false)]), None);
        assert_eq!(broken([UNKNOWN, applied(false)]), None);
        assert_eq!(broken([applied(true), applied(true)]), Some(LINEARIZABLE));
        assert_eq!(broken([REFUSED, applied(false)]), Some(LINEARIZABLE));
        assert_eq!(broken([Err(Failure::odd("?")), applied(false)]), Some(ANSWERS));
    }
}

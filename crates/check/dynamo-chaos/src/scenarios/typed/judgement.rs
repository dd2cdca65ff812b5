//! Compares what a key holds after a round with the commands of that round.
//!
//! Strings, sets, hashes and sorted sets all hold *elements*: a string at most one. An element is a
//! number that only one command ever adds, so a removed element has no right to return. The amounts of
//! increments are random, so no wrong sum of a counter fits by chance.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::calls::Operation::{Increment, Put, Remove, Take};
use crate::calls::{Call, Key, Kind};
use crate::history::describe;
use crate::verdict::Judgement;

/// An acknowledged element stays, unless a command may have removed it.
const ADDITIONS_STAY: &str = "acknowledged_additions_stay";
/// An element is absent if it was removed, refused, or not there when the round began.
const REMOVALS_STAY: &str = "removed_elements_stay_away";
/// A counter has each acknowledged increment once, each doubtful one at most once, and no other.
const COUNTERS_ARE_EXACT: &str = "counters_are_exact";
/// Every reply is one that the manual allows. The addition of a new element counts it.
const REPLIES_ARE_POSSIBLE: &str = "replies_are_possible";
pub(crate) const CHECKS: &[(&str, u64)] =
    &[(REPLIES_ARE_POSSIBLE, 1), (ADDITIONS_STAY, 1), (REMOVALS_STAY, 1), (COUNTERS_ARE_EXACT, 1)];

/// The check tries every subset of a counter's doubtful increments, so clients cause no more of them
/// in one round.
pub(super) const DOUBTFUL_INCREMENTS_MAX: usize = 16;
/// Of two writes to a string that lie further apart, the later one has the later timestamp.
const CLOCKS_AGREE_WITHIN: Duration = Duration::from_millis(100);

/// One key in one round.
pub(super) struct Round<'a> {
    pub(super) key: &'a Key,
    /// What all replicas held when the round began.
    pub(super) start: &'a BTreeSet<i64>,
    pub(super) calls: &'a [Call],
}

impl Round<'_> {
    pub(super) fn judge(&self, found: &BTreeSet<i64>, judgement: &mut Judgement) {
        let Self { key, start, calls } = *self;
        let mut demand = |check, facts: usize, holds: bool, what: String| {
            judgement.count(check, facts as u64);
            if !holds {
                let history = format!("{}from {start:?} to {found:?}\n", describe(key, calls));
                judgement.violation(check, format!("{}: {what}", key.name), history);
            }
        };
        let additions = || calls.iter().filter(|call| matches!(call.operation, Put(_)));
        let uncounted = additions().find(|call| call.reply().is_some_and(|it| !it.is_applied));
        let odd = calls.iter().find(|call| call.is_odd()).or(uncounted);
        demand(REPLIES_ARE_POSSIBLE, calls.len(), odd.is_none(), format!("{odd:?}"));
        if key.kind.counts() {
            let increments = calls.iter().filter(|call| matches!(call.operation, Increment(_)));
            let count = found.iter().sum();
            let what = format!("no choice of its increments gives {count}");
            let is_exact = self.possible_counts().contains(&count);
            return demand(COUNTERS_ARE_EXACT, increments.count(), is_exact, what);
        }
        let added = additions().filter_map(|call| call.operation.value());
        for element in BTreeSet::from_iter(added.chain(start | found)) {
            let is_there = found.contains(&element);
            let addition = calls.iter().find(|call| call.operation == Put(element));
            if self.must_be_absent(element, addition) {
                demand(REMOVALS_STAY, 1, !is_there, format!("{element} must be absent"));
            } else if self.must_be_there(element, addition) {
                demand(ADDITIONS_STAY, 1, is_there, format!("{element} is missing"));
            }
        }
        // Concurrent writes to a string excuse each other above, but one of them must win.
        if key.kind == Kind::String
            && (!start.is_empty() || additions().any(Call::is_acknowledged))
            && !calls.iter().any(|call| call.operation == Take && !call.is_refused())
        {
            demand(ADDITIONS_STAY, 1, !found.is_empty(), "no value is left".to_owned());
        }
    }

    fn possible_counts(&self) -> Vec<i64> {
        let mut counts = vec![self.start.iter().sum::<i64>()];
        let mut acknowledged = 0;
        for call in self.calls {
            let Increment(amount) = call.operation else { continue };
            if call.is_acknowledged() {
                acknowledged += amount;
            } else if call.is_doubtful() {
                counts = counts.iter().flat_map(|n| [*n, n + amount]).collect();
            }
        }
        counts.into_iter().map(|count| count + acknowledged).collect()
    }

    /// The commands that remove this element if they see it, and that were not refused.
    fn removals(&self, element: i64) -> impl Iterator<Item = &Call> {
        let aims_at_it = move |call: &&Call| match call.operation {
            Put(other) => self.key.kind == Kind::String && other != element,
            other => [Remove(element), Take].contains(&other),
        };
        self.calls.iter().filter(aims_at_it).filter(|call| !call.is_refused())
    }

    fn must_be_absent(&self, element: i64, addition: Option<&Call>) -> bool {
        let mut removals = self.removals(element);
        match addition {
            // All replicas had the element when the round began, so every removal sees it.
            None => !self.start.contains(&element) || removals.any(Call::is_acknowledged),
            Some(addition) if addition.is_refused() => true,
            Some(addition) => removals.any(|removal| match removal.operation {
                Put(_) => {
                    addition.is_acknowledged()
                        && removal.is_acknowledged()
                        && precedes(addition, removal)
                }
                _ => reports_removal(removal, element),
            }),
        }
    }

    fn must_be_there(&self, element: i64, addition: Option<&Call>) -> bool {
        // A removal without an answer may take effect at any later time.
        let spares_it = |removal: &Call| match self.key.kind {
            _ if !removal.is_acknowledged() => false,
            Kind::String => addition.is_some_and(|addition| precedes(removal, addition)),
            _ => !reports_removal(removal, element),
        };
        addition.is_none_or(Call::is_acknowledged) && self.removals(element).all(spares_it)
    }
}

fn reports_removal(call: &Call, element: i64) -> bool {
    call.reply().is_some_and(|reply| {
        reply.values.contains(&element) || call.operation == Remove(element) && reply.is_applied
    })
}

fn precedes(first: &Call, second: &Call) -> bool {
    first.ended + CLOCKS_AGREE_WITHIN < second.began
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::Operation::{self, Expire};
    use crate::calls::examples::{LOST, REFUSED, calls};
    use crate::calls::{Protocol, Reply};

    /// How a command ends.
    #[derive(Clone, Copy)]
    enum End {
        Removes(&'static [i64]),
        Slow,
        Refused,
        Lost,
    }
    use End::{Lost, Refused, Removes, Slow};
    const DONE: End = Removes(&[]);

    /// The check that these commands break, if the key then holds `found`.
    fn broken(
        kind: Kind,
        start: &[i64],
        commands: &[(Operation, End)],
        found: &[i64],
    ) -> Option<&'static str> {
        let step = |&(operation, end): &(Operation, End)| {
            let removing = |values: &[i64]| {
                let is_applied = !values.is_empty() || !matches!(operation, Remove(_) | Take);
                let values = if operation == Take { values.to_vec() } else { Vec::new() };
                Ok(Reply { values, ..Reply::applied(is_applied) })
            };
            let outcome = match end {
                Removes(values) => removing(values),
                Slow => removing(&[]),
                Refused => REFUSED,
                Lost => LOST,
            };
            (operation, outcome)
        };
        let mut calls = calls(Protocol::Redis, &Vec::from_iter(commands.iter().map(step)));
        for (call, _) in calls.iter_mut().zip(commands).filter(|(_, (_, end))| matches!(end, Slow))
        {
            call.ended = call.began + Duration::from_millis(700);
        }
        let [start, found] = [start, found].map(|it| BTreeSet::from_iter(it.iter().copied()));
        let (key, mut judgement) = (Key::typed(0, kind, "key"), Judgement::default());
        Round { key: &key, start: &start, calls: &calls }.judge(&found, &mut judgement);
        judgement.broken()
    }

    /// The checks that fail if a set holds the element 1, and if it is empty.
    fn of_set(start: &[i64], commands: &[(Operation, End)]) -> [Option<&'static str>; 2] {
        [&[1][..], &[]].map(|found| broken(Kind::Set, start, commands, found))
    }
    const MUST_STAY: [Option<&str>; 2] = [None, Some(ADDITIONS_STAY)];
    const MUST_GO: [Option<&str>; 2] = [Some(REMOVALS_STAY), None];
    const MAY_STAY_OR_GO: [Option<&str>; 2] = [None, None];

    #[test]
    fn a_missing_acknowledged_member_is_found() {
        assert_eq!(of_set(&[1], &[(Expire(Duration::MAX), DONE)]), MUST_STAY);
        assert_eq!(of_set(&[], &[(Remove(1), Slow), (Put(1), DONE)]), MUST_STAY);
        assert_eq!(of_set(&[], &[(Put(1), Slow), (Remove(2), Lost)]), MUST_STAY);
        assert_eq!(of_set(&[1], &[(Remove(1), Refused), (Take, Refused)]), MUST_STAY);
        // These removals were on the other side of a split.
        assert_eq!(of_set(&[], &[(Put(1), DONE), (Remove(1), DONE), (Take, DONE)]), MUST_STAY);
    }

    #[test]
    fn a_member_that_returns_or_was_refused_is_found() {
        assert_eq!(of_set(&[], &[]), MUST_GO);
        assert_eq!(of_set(&[], &[(Put(1), Refused)]), MUST_GO);
        for removal in [Remove(1), Take] {
            assert_eq!(of_set(&[1], &[(removal, Slow)]), MUST_GO);
            for added in [DONE, Slow, Lost] {
                assert_eq!(of_set(&[], &[(Put(1), added), (removal, Removes(&[1]))]), MUST_GO);
            }
        }
    }

    #[test]
    fn a_doubtful_command_may_or_may_not_count() {
        assert_eq!(of_set(&[], &[(Put(1), Lost)]), MAY_STAY_OR_GO);
        assert_eq!(of_set(&[1], &[(Remove(1), Lost)]), MAY_STAY_OR_GO);
        assert_eq!(of_set(&[], &[(Take, Lost), (Put(1), DONE)]), MAY_STAY_OR_GO);
    }

    #[test]
    fn a_string_must_hold_its_last_write() {
        let verdicts = |commands: &[(Operation, End)]| {
            [&[1][..], &[2], &[3], &[]]
                .map(|found| broken(Kind::String, &[1], commands, found).is_none())
        };
        assert_eq!(verdicts(&[(Put(2), DONE), (Put(3), DONE)]), [false, false, true, false]);
        assert_eq!(verdicts(&[(Put(2), Slow), (Put(3), Lost)]), [false, true, true, false]);
        assert_eq!(verdicts(&[(Take, Removes(&[1])), (Put(3), DONE)]), [false, false, true, false]);
        assert_eq!(verdicts(&[(Put(2), DONE), (Take, Removes(&[2]))]), [false, false, false, true]);
    }

    #[test]
    fn a_lost_doubled_or_refused_increment_is_found() {
        let ends = [(1, DONE), (10, Slow), (100, Lost), (1000, Refused)];
        let commands = ends.map(|(amount, end)| (Increment(amount), end));
        let verdict = |count| broken(Kind::Counter, &[], &commands, &[count]);
        assert_eq!([11, 111].map(verdict), [None; 2]);
        assert_eq!([10, 21, 61, 211, 1011].map(verdict), [Some(COUNTERS_ARE_EXACT); 5]);
    }
}

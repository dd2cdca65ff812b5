//! Compares what a key holds after a round with the commands of that round.
//!
//! The amounts of increments are random, so no wrong sum of a counter fits by chance.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::history::{Change, Command, Contents, Element, KeyHistory, Kind};
use crate::calls::Failure;
use crate::verdict::Verdict;

/// An acknowledged element stays, unless a command may have removed it.
const ADDITIONS_STAY: &str = "acknowledged_additions_stay";
/// An element is absent if it was removed, refused, or not there when the round began.
const REMOVALS_STAY: &str = "removed_elements_stay_away";
/// A counter has each acknowledged increment once, each doubtful one at most once, and no other.
const COUNTERS_ARE_EXACT: &str = "counters_are_exact";
/// Every reply is one that the manual allows. The addition of a new element counts it.
const REPLIES_ARE_POSSIBLE: &str = "replies_are_possible";
pub(super) const CHECKS: [&str; 4] =
    [ADDITIONS_STAY, REMOVALS_STAY, COUNTERS_ARE_EXACT, REPLIES_ARE_POSSIBLE];

/// The check tries every subset of a counter's doubtful increments, so clients cause no more of them
/// in one round.
pub(super) const DOUBTFUL_INCREMENTS_MAX: usize = 16;
/// Of two writes to a string that lie further apart, the later one has the later timestamp.
const CLOCKS_AGREE_WITHIN: Duration = Duration::from_millis(100);

/// Judges one key, and adds the facts that each check has looked at to `checked`.
pub(super) fn judge(
    key: &KeyHistory,
    found: &Contents,
    checked: &mut BTreeMap<&'static str, u64>,
) -> Result<(), Verdict> {
    let mut demand = |invariant, facts: usize, holds: bool, what: String| {
        *checked.entry(invariant).or_default() += facts as u64;
        let detail = format!("{}: {what}", key.name);
        let broken = || Verdict::Broken { invariant, detail, history: format!("{key}{found:?}") };
        if holds { Ok(()) } else { Err(broken()) }
    };
    let odd = key.commands.iter().find(|command| matches!(command.outcome, Err(Failure::Odd(_))));
    demand(REPLIES_ARE_POSSIBLE, key.commands.len(), odd.is_none(), format!("{odd:?}"))?;
    if key.kind.counts() {
        let increments = key.commands.iter().filter(|command| command.request != Change::Renew);
        let what = format!("no choice of its increments gives {}", found.count);
        let is_exact = possible_counts(key).contains(&found.count);
        return demand(COUNTERS_ARE_EXACT, increments.count(), is_exact, what);
    }
    let added = key.commands.iter().filter_map(|command| match command.request {
        Change::Add(element) => Some(element),
        Change::Remove(_) | Change::Delete | Change::Increment(_) | Change::Renew => None,
    });
    let known = key.start.elements.iter().chain(&found.elements).copied();
    for element in added.chain(known).collect::<BTreeSet<Element>>() {
        let is_there = found.elements.contains(&element);
        let addition = key.commands.iter().find(|command| command.request == Change::Add(element));
        if must_be_absent(key, element, addition) {
            demand(REMOVALS_STAY, 1, !is_there, format!("{element} must be absent"))?;
        } else if must_be_there(key, element, addition) {
            demand(ADDITIONS_STAY, 1, is_there, format!("{element} is missing"))?;
        }
    }
    // Concurrent writes to a string excuse each other above, but one of them must win.
    let was_set =
        |command: &Command| matches!(command.request, Change::Add(_)) && command.is_acknowledged();
    let may_delete = |command: &Command| command.request == Change::Delete && !command.is_refused();
    if key.kind == Kind::String
        && (!key.start.elements.is_empty() || key.commands.iter().any(was_set))
        && !key.commands.iter().any(may_delete)
    {
        demand(ADDITIONS_STAY, 1, !found.elements.is_empty(), "no value is left".to_owned())?;
    }
    Ok(())
}

fn possible_counts(key: &KeyHistory) -> Vec<i64> {
    let mut counts = vec![key.start.count];
    let mut acknowledged = 0;
    for command in &key.commands {
        let Change::Increment(amount) = command.request else { continue };
        if command.is_acknowledged() {
            acknowledged += amount;
        } else if command.is_doubtful() {
            counts = counts.iter().flat_map(|n| [*n, n + amount]).collect();
        }
    }
    counts.into_iter().map(|count| count + acknowledged).collect()
}

/// The commands that remove this element if they see it, and that were not refused.
fn removals(key: &KeyHistory, element: Element) -> impl Iterator<Item = &Command> {
    let aims_at_it = move |command: &&Command| match command.request {
        Change::Add(other) => key.kind == Kind::String && other != element,
        Change::Remove(other) => other == element,
        Change::Delete => true,
        Change::Increment(_) | Change::Renew => false,
    };
    key.commands.iter().filter(aims_at_it).filter(|command| !command.is_refused())
}

fn must_be_absent(key: &KeyHistory, element: Element, addition: Option<&Command>) -> bool {
    let mut removals = removals(key, element);
    match addition {
        // All replicas had the element when the round began, so every removal sees it.
        None => !key.start.elements.contains(&element) || removals.any(Command::is_acknowledged),
        Some(addition) if addition.is_refused() => true,
        Some(addition) => removals.any(|removal| match removal.request {
            Change::Add(_) => {
                addition.is_acknowledged()
                    && removal.is_acknowledged()
                    && precedes(addition, removal)
            }
            Change::Remove(_) | Change::Delete | Change::Increment(_) | Change::Renew => {
                removal.reports_removal_of(element)
            }
        }),
    }
}

fn must_be_there(key: &KeyHistory, element: Element, addition: Option<&Command>) -> bool {
    // A removal without an answer may take effect at any later time.
    let spares_it = |removal: &Command| match key.kind {
        _ if !removal.is_acknowledged() => false,
        Kind::String => addition.is_some_and(|addition| precedes(removal, addition)),
        _ => !removal.reports_removal_of(element),
    };
    addition.is_none_or(Command::is_acknowledged) && removals(key, element).all(spares_it)
}

fn precedes(first: &Command, second: &Command) -> bool {
    first.ended + CLOCKS_AGREE_WITHIN < second.began
}

#[cfg(test)]
mod tests {
    use dynamo_checker::history::HostIndex;

    use super::*;
    use Change::{Add, Delete, Increment, Remove, Renew};

    /// How a command ends.
    #[derive(Clone, Copy)]
    enum End {
        Removes(&'static [Element]),
        Slow,
        Refused,
        Lost,
    }
    use End::{Lost, Refused, Removes, Slow};
    const DONE: End = Removes(&[]);

    /// Commands that begin one second apart.
    fn history(kind: Kind, start: &[Element], commands: &[(Change, End)]) -> KeyHistory {
        let mut key = KeyHistory::new("key".to_owned(), kind, true);
        key.start.elements = start.iter().copied().collect();
        for (second, (change, end)) in (0..).zip(commands) {
            let (took, outcome) = match end {
                Removes(removed) => (10, Ok(removed.iter().copied().collect())),
                Slow => (700, Ok(BTreeSet::new())),
                Refused => (10, Err(Failure::Refused(String::new()))),
                Lost => (10, Err(Failure::Lost(String::new()))),
            };
            let began = Duration::from_secs(second);
            let ended = began + Duration::from_millis(took);
            let (request, node) = (*change, HostIndex(0));
            key.commands.push(Command { request, node, began, ended, outcome });
        }
        key
    }

    fn broken(key: &KeyHistory, found: &Contents) -> Option<&'static str> {
        match judge(key, found, &mut BTreeMap::new()) {
            Err(Verdict::Broken { invariant, .. }) => Some(invariant),
            Ok(()) | Err(Verdict::Held | Verdict::Unknown(_)) => None,
        }
    }

    fn holding(elements: &[Element]) -> Contents {
        Contents { elements: elements.iter().copied().collect(), count: 0 }
    }

    /// The checks that fail if a set holds the element 1, and if it is empty.
    fn of_set(start: &[Element], commands: &[(Change, End)]) -> [Option<&'static str>; 2] {
        let key = history(Kind::Set, start, commands);
        [broken(&key, &holding(&[1])), broken(&key, &holding(&[]))]
    }
    const MUST_STAY: [Option<&str>; 2] = [None, Some(ADDITIONS_STAY)];
    const MUST_GO: [Option<&str>; 2] = [Some(REMOVALS_STAY), None];
    const MAY_STAY_OR_GO: [Option<&str>; 2] = [None, None];

    #[test]
    fn a_missing_acknowledged_member_is_found() {
        assert_eq!(of_set(&[1], &[(Renew, DONE)]), MUST_STAY);
        assert_eq!(of_set(&[], &[(Remove(1), Slow), (Add(1), DONE)]), MUST_STAY);
        assert_eq!(of_set(&[], &[(Add(1), Slow), (Remove(2), Lost)]), MUST_STAY);
        assert_eq!(of_set(&[1], &[(Remove(1), Refused), (Delete, Refused)]), MUST_STAY);
        // These removals were on the other side of a split.
        assert_eq!(of_set(&[], &[(Add(1), DONE), (Remove(1), DONE), (Delete, DONE)]), MUST_STAY);
    }

    #[test]
    fn a_member_that_returns_or_was_refused_is_found() {
        assert_eq!(of_set(&[], &[]), MUST_GO);
        assert_eq!(of_set(&[], &[(Add(1), Refused)]), MUST_GO);
        for removal in [Remove(1), Delete] {
            assert_eq!(of_set(&[1], &[(removal, Slow)]), MUST_GO);
            for added in [DONE, Slow, Lost] {
                assert_eq!(of_set(&[], &[(Add(1), added), (removal, Removes(&[1]))]), MUST_GO);
            }
        }
    }

    #[test]
    fn a_doubtful_command_may_or_may_not_count() {
        assert_eq!(of_set(&[], &[(Add(1), Lost)]), MAY_STAY_OR_GO);
        assert_eq!(of_set(&[1], &[(Remove(1), Lost)]), MAY_STAY_OR_GO);
        assert_eq!(of_set(&[], &[(Delete, Lost), (Add(1), DONE)]), MAY_STAY_OR_GO);
    }

    #[test]
    fn a_string_must_hold_its_last_write() {
        let verdicts = |commands: &[(Change, End)]| {
            let key = history(Kind::String, &[1], commands);
            [&[1][..], &[2], &[3], &[]].map(|found| broken(&key, &holding(found)).is_none())
        };
        assert_eq!(verdicts(&[(Add(2), DONE), (Add(3), DONE)]), [false, false, true, false]);
        assert_eq!(verdicts(&[(Add(2), Slow), (Add(3), Lost)]), [false, true, true, false]);
        assert_eq!(
            verdicts(&[(Delete, Removes(&[1])), (Add(3), DONE)]),
            [false, false, true, false]
        );
        assert_eq!(
            verdicts(&[(Add(2), DONE), (Delete, Removes(&[2]))]),
            [false, false, false, true]
        );
    }

    #[test]
    fn a_lost_doubled_or_refused_increment_is_found() {
        let ends = [(1, DONE), (10, Slow), (100, Lost), (1000, Refused)];
        let key = history(Kind::Counter, &[], &ends.map(|(amount, end)| (Increment(amount), end)));
        let verdict = |count| broken(&key, &Contents { count, ..Contents::default() });
        assert_eq!([11, 111].map(verdict), [None; 2]);
        assert_eq!([10, 21, 61, 211, 1011].map(verdict), [Some(COUNTERS_ARE_EXACT); 5]);
    }
}

//! **Promises 1 and 3 in last-write-wins buckets.** The key ends with the last write.
//!
//! Check, for each read after the healed cluster has fallen silent: the write that it shows was not
//! acknowledged before another acknowledged write began. If it shows nothing, the same must hold for some
//! delete, or no write may have been acknowledged at all. A write with an unknown outcome may take effect
//! at any time.
//!
//! An earlier write may win against a later one only if:
//!
//! - the time between them is at most twice the difference between the nodes' clocks;
//! - an application sent a write again, and no replica recognised it;
//! - every copy of the later write was destroyed, which takes two faults with the default settings;
//! - one of the two was sent while the cluster used the format of an older release.

use dynamo_messages::Receipt;
use dynamo_types::Instant;

use super::Violation;
use crate::evidence::Evidence;
use crate::excuses::{BEFORE_TIME_LIMITS, CLOCK_ERROR, DISKS_LOST, SENT_AGAIN};
use crate::history::{KeyIndex, Outcome, Write, WriteId, WriteKind, seconds};

/// The check's name.
pub const NAME: &str = "last_write_wins";

/// An acknowledged write, with the copies that its receipt counted.
type Acknowledged<'a> = (WriteId, &'a Write, Receipt);

/// Looks at the final value of every last-write-wins key.
///
/// # Errors
/// The first key that ends with an earlier write.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let history = &evidence.history;
    let mut checked = 0;
    for key in history.key_indices().filter(|key| history.key(*key).last_write_wins) {
        let reads = history.reads.iter().filter(|read| read.key == key && read.after_convergence);
        let mut shown: Vec<Option<WriteId>> = reads.map(|read| read.writes().next()).collect();
        shown.dedup();
        for value in shown {
            if value.is_none() && evidence.times_to_live.contains_key(&key) {
                continue;
            }
            checked += 1;
            check_end(evidence, key, value).map_err(|it| Violation::at_key(NAME, key, it))?;
        }
    }
    Ok(checked)
}

fn check_end(evidence: &Evidence, key: KeyIndex, value: Option<WriteId>) -> Result<(), String> {
    let history = &evidence.history;
    // Of all deletes that could explain an absent key, the one that ends last is the most plausible.
    let deletes = history.writes_to(key).filter(|(_, it)| it.kind != WriteKind::Value);
    let applied = deletes.filter(|(_, it)| it.outcome != Outcome::Failed);
    let winner = value.or_else(|| Some(applied.max_by_key(|(_, it)| acknowledged_at(it))?.0));
    let end = winner.map_or(Instant::ZERO, |id| acknowledged_at(history.write(id)));
    let later = history.acknowledged().filter(|(_, it, _)| it.key == key && it.invoked > end);
    let Some((id, write, _)) = later.filter(|it| !is_excused(evidence, (winner, end), *it)).last()
    else {
        return Ok(());
    };
    let began = seconds(write.invoked);
    Err(match winner {
        Some(winner) => format!(
            "the key ends with {winner}, which was acknowledged at {}, although {id} began at {began} \
             and was acknowledged too",
            seconds(end)
        ),
        None => format!("the key has no value and was never deleted, but {id} was acknowledged"),
    })
}

/// The end of time for a write that was not acknowledged.
fn acknowledged_at(write: &Write) -> Instant {
    let is_acknowledged = matches!(write.outcome, Outcome::Acknowledged(_));
    write.ended.filter(|_| is_acknowledged).unwrap_or(Instant(u64::MAX))
}

fn is_excused(
    evidence: &Evidence,
    (winner, end): (Option<WriteId>, Instant),
    (id, later, receipt): Acknowledged<'_>,
) -> bool {
    let excuses = &evidence.excuses;
    let is_old = |write: WriteId| evidence.below_format_7.contains(&write);
    // One clock's error moves the earlier write's timestamp, and another's decides when an attempt is late.
    let is_within_error = winner.is_some() && later.invoked <= end + 2 * evidence.clock_error;
    // Either the winner itself has run again, or an older write that took the later one with it when it was outlived.
    let ran_again = |(other, write): (WriteId, &Write)| {
        let mut versions = evidence.minted.get(&other).into_iter().flatten();
        evidence.sent_again.contains(&other)
            && (winner.is_none() || write.invoked <= end)
            && evidence.has_second_version(other)
            && (evidence.minted_unseen.contains(&other)
                || versions.any(|it| it.at >= later.invoked))
    };
    excuses.allow(CLOCK_ERROR, is_within_error)
        || excuses.allow(BEFORE_TIME_LIMITS, is_old(id) || winner.is_some_and(is_old))
        || excuses.allow(DISKS_LOST, evidence.may_be_lost(later, receipt))
        || excuses.allow(SENT_AGAIN, evidence.history.writes_to(later.key).any(ran_again))
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::super::examples::{Example, REPLICAS};
    use super::*;

    fn ending_with(mut example: Example, shown: &[WriteId]) -> Evidence {
        example.history.keys[0].last_write_wins = true;
        example.read(shown);
        example.history.reads[0].after_convergence = true;
        example.evidence(shown)
    }

    fn two_puts_ending_with_the_first() -> (Evidence, [WriteId; 2]) {
        let mut example = Example::new();
        let writes = [example.acknowledged(&[]), example.acknowledged(&[])];
        (ending_with(example, &writes[..1]), writes)
    }

    #[test]
    fn only_the_last_of_sequential_writes_may_stay() {
        for (kinds, shown, is_fine) in [
            ("pp", Some(1), true),
            ("pp", Some(0), false),
            ("pp", None, false),
            ("pd", None, true),
            ("pd", Some(0), false),
            ("dp", None, false),
            ("", None, true),
        ] {
            let mut example = Example::new();
            for kind in kinds.chars() {
                if kind == 'p' {
                    example.acknowledged(&[])
                } else {
                    example.deleted(&[])
                };
            }
            let evidence = ending_with(example, &Vec::from_iter(shown.map(WriteId)));
            assert_eq!(check(&evidence).is_ok(), is_fine, "{kinds}, {shown:?}");
        }
    }

    #[test]
    fn a_concurrent_write_may_win_and_so_may_one_with_an_unknown_outcome() {
        let (mut evidence, [first, second]) = two_puts_ending_with_the_first();
        evidence.history.writes[second.index()].invoked = evidence.history.write(first).invoked;
        assert_eq!(check(&evidence), Ok(1));

        for (outcome, is_fine) in [(Outcome::Unknown, true), (Outcome::Failed, false)] {
            let mut example = Example::new();
            example.write(WriteKind::Delete, &[], outcome);
            example.acknowledged(&[]);
            assert_eq!(check(&ending_with(example, &[])).is_ok(), is_fine);
        }
    }

    #[test]
    fn clock_error_excuses_only_writes_that_are_close() {
        for (milliseconds, is_fine) in [(400, false), (600, true)] {
            let (mut evidence, _) = two_puts_ending_with_the_first();
            evidence.clock_error = Duration::from_millis(milliseconds);
            assert_eq!(check(&evidence).is_ok(), is_fine);
        }
    }

    #[test]
    fn a_second_version_excuses_only_an_applications_retry_that_ran_after_the_later_write_began() {
        let (mut evidence, [first, second]) = two_puts_ending_with_the_first();
        evidence.minted.get_mut(&first).unwrap().extend_from_within(..);
        evidence.sent_again.insert(first);
        assert!(check(&evidence).is_err());
        evidence.minted.get_mut(&first).unwrap()[1].at = evidence.history.write(second).invoked;
        assert_eq!(check(&evidence), Ok(1));
        evidence.sent_again.clear();
        assert!(check(&evidence).is_err());
    }

    #[test]
    fn one_lost_disk_excuses_nothing() {
        for (disks, is_fine) in [(1, false), (2, true)] {
            let (mut evidence, _) = two_puts_ending_with_the_first();
            evidence.lost_disks =
                REPLICAS[..disks].iter().map(|it| (Instant(u64::MAX), *it)).collect();
            assert_eq!(check(&evidence).is_ok(), is_fine);
        }
    }
}

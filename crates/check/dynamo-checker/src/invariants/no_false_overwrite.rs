//! **Promise 2.** A put replaces exactly the versions that its context covers, never one that its
//! client did not see.
//!
//! There are two checks against true causality. Where the last write wins, a write with a later timestamp
//! counts as a descendant in both.
//!
//! - At the end, every replica's claims are true. If a record's context covers a write that the
//!   record does not hold, a descendant of that write is in the same context or record. Otherwise
//!   the record claims a replacement that no client made, and would delete the write wherever it
//!   still exists.
//! - A read that [must reflect](Evidence::must_reflect) a write shows the write or a descendant. It
//!   may miss the write if that may have expired, or if a client tried a delete that covers it.

use super::Violation;
use crate::evidence::Evidence;
use crate::history::{KeyIndex, Outcome, Read, WriteId, WriteKind};

/// The check's name.
pub const NAME: &str = "no_false_overwrite";

/// Looks at the claims of every record and at every read.
///
/// # Errors
/// The first false claim, or the first read that misses a write.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for ((key, host), record) in &evidence.disks {
        // A record may still claim what a garbage-collected delete replaced, although no replica
        // holds the delete itself.
        let collected = evidence.collected.iter().copied();
        let here = record.writes().chain(record.claims_replaced.iter().copied());
        let known: Vec<WriteId> = here.chain(collected).collect();
        for claimed in &record.claims_replaced {
            checked += 1;
            let replaces = |other: &WriteId| {
                let write = evidence.history.write(*other);
                // A context also covers what had expired before its client read.
                let may_have_expired = *other != *claimed
                    && write.key == *key
                    && evidence.may_have_expired(
                        evidence.history.write(*claimed),
                        write.ended.unwrap_or(write.invoked),
                    );
                supersedes(evidence, *other, *claimed) || may_have_expired
            };
            if !known.iter().any(replaces) && !evidence.may_take_effect_twice(*claimed) {
                let detail = format!(
                    "{host} claims that {claimed} was replaced, and nothing it has or claims \
                     descends from it: {known:?}"
                );
                return Err(Violation::at_key(NAME, *key, detail));
            }
        }
    }
    for key in evidence.history.key_indices() {
        checked += check_reads(evidence, key)?;
    }
    Ok(checked)
}

fn check_reads(evidence: &Evidence, key: KeyIndex) -> Result<u64, Violation> {
    let mut checked = 0;
    let acknowledged: Vec<_> =
        evidence.history.acknowledged().filter(|(_, write, _)| write.key == key).collect();
    let deletes = deletes_of(evidence, key);
    for read in evidence.history.reads.iter().filter(|read| read.key == key && read.strict) {
        for (id, write, receipt) in &acknowledged {
            if write.kind != WriteKind::Value
                || !evidence.must_reflect(read, write, *receipt)
                || evidence.may_have_expired(write, read.ended)
            {
                continue;
            }
            checked += 1;
            if !shows(evidence, read, *id, &deletes) {
                let detail = format!(
                    "a read of r={} via {} at {:?} misses {id}, acknowledged before it with \
                     {receipt:?}: {:?}",
                    read.r, read.host, read.invoked, read.values
                );
                return Err(Violation::at_key(NAME, key, detail));
            }
        }
    }
    Ok(checked)
}

/// The deletes of a key that may have been applied.
pub(crate) fn deletes_of(evidence: &Evidence, key: KeyIndex) -> Vec<WriteId> {
    evidence
        .history
        .writes_to(key)
        .filter(|(_, write)| write.kind != WriteKind::Value && write.outcome != Outcome::Failed)
        .map(|(id, _)| id)
        .collect()
}

/// Whether a read shows a write or a descendant, or may miss it because of a delete that covers it.
pub(crate) fn shows(evidence: &Evidence, read: &Read, write: WriteId, deletes: &[WriteId]) -> bool {
    let has_expired_winner = |(id, other)| {
        evidence.may_win_against(id, write) && evidence.may_have_expired(other, read.ended)
    };
    read.writes().any(|shown| shown == write || supersedes(evidence, shown, write))
        || deletes.iter().any(|delete| {
            supersedes(evidence, *delete, write)
                && evidence.history.write(*delete).invoked < read.ended
        })
        || evidence.history.writes_to(read.key).any(has_expired_winner)
}

/// Whether `later` has replaced `earlier`, or may have won against it.
pub(super) fn supersedes(evidence: &Evidence, later: WriteId, earlier: WriteId) -> bool {
    evidence.ancestry.descends(later, earlier) || evidence.may_win_against(later, earlier)
}

#[cfg(test)]
mod tests {
    use super::super::examples::{Example, KEY, REPLICAS};
    use super::*;

    #[test]
    fn reads_of_the_write_or_of_what_replaced_it_are_fine() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        example.read(&[a]);
        let b = example.acknowledged(&[a]);
        example.read(&[b]);
        assert_eq!(check(&example.evidence(&[b])), Ok(3));
    }

    #[test]
    fn a_read_that_misses_an_unseen_write_is_found() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[]);
        example.read(&[b]);
        assert!(check(&example.evidence(&[a, b])).is_err());
    }

    #[test]
    fn a_read_of_too_few_replicas_may_miss() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        example.read(&[]);
        example.history.reads[0].r = 1;
        assert_eq!(check(&example.evidence(&[a])), Ok(0));
    }

    /// A read of all replicas misses a write with two copies, of which this many are hints.
    fn missed_by_all_replicas(hints: u8) -> (Evidence, WriteId) {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        example.read(&[]);
        example.history.reads[0].r = 3;
        if let Outcome::Acknowledged(receipt) = &mut example.history.writes[a.index()].outcome {
            (receipt.copies, receipt.hints) = (2, hints);
        }
        (example.evidence(&[a]), a)
    }

    #[test]
    fn a_read_may_miss_a_write_that_survives_only_in_hints() {
        for (hints, found) in [(0, true), (1, false)] {
            let (mut evidence, a) = missed_by_all_replicas(hints);
            let ended = evidence.history.writes[a.index()].ended.unwrap();
            evidence.lost_disks.push((ended, REPLICAS[0]));
            assert_eq!(check(&evidence).is_err(), found, "{hints} hints");
        }
    }

    #[test]
    fn a_transfer_may_leave_a_write_behind_only_if_a_minority_of_the_replicas_had_it() {
        for (hints, moved, found) in [(0, true, true), (1, false, true), (1, true, false)] {
            let (mut evidence, _) = missed_by_all_replicas(hints);
            evidence.moved_keys.extend(moved.then_some(KEY));
            assert_eq!(check(&evidence).is_err(), found, "{hints} hints, moved: {moved}");
        }
    }

    #[test]
    fn a_delete_hides_what_it_covers_and_nothing_else() {
        for (covers, fine) in [(true, true), (false, false)] {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            let parents = if covers { vec![a] } else { Vec::new() };
            let delete = example.deleted(&parents);
            example.read(&[]);
            assert_eq!(check(&example.evidence(&[delete])).is_ok(), fine);
        }
    }

    #[test]
    fn a_claim_that_nobody_made_is_found() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[]);
        let mut evidence = example.evidence(&[b]);
        let record = evidence.disks.get_mut(&(KEY, REPLICAS[1])).unwrap();
        record.claims_replaced.push(a);
        assert!(check(&evidence).is_err());
    }

    #[test]
    fn a_claim_of_something_replaced_is_fine() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[a]);
        let mut evidence = example.evidence(&[b]);
        let record = evidence.disks.get_mut(&(KEY, REPLICAS[1])).unwrap();
        record.claims_replaced.push(a);
        assert_eq!(check(&evidence), Ok(1));
    }
}

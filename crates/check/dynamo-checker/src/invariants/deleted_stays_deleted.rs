//! **Promise 3.** Once a delete has reached the replicas, the value does not come back, whatever
//! arrives late.
//!
//! Check: after the healed cluster has fallen silent, no disk holds and no read shows a value that
//! an acknowledged delete covers. During the faults the same holds for each read that
//! [must reflect](Evidence::must_reflect) the delete: at least one replica that it asked had the
//! tombstone or had garbage-collected it. Such a read may still show a value that only one of two
//! coordinators saw, if both minted the same delete without context.
//!
//! Always exempt are:
//!
//! - values that [may take effect twice](Evidence::may_take_effect_twice), and before convergence
//!   [twins](Evidence::may_show_twin);
//! - deletes whose every copy a power loss or lost disks may have destroyed;
//! - with N=1, deleted values, once damage has made the replica
//!   [forget the delete](Evidence::is_replacement_forgotten).

use dynamo_types::Instant;

use super::Violation;
use crate::evidence::Evidence;
use crate::excuses::DISKS_LOST;
use crate::history::{Read, WriteId, WriteKind};

/// The check's name.
pub const NAME: &str = "deleted_stays_deleted";

/// Looks at every acknowledged delete.
///
/// # Errors
/// The first value that came back.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for (id, write, receipt) in evidence.history.acknowledged() {
        let facts = evidence.history.key(write.key);
        if write.kind == WriteKind::Value {
            continue;
        }
        checked += 1;
        let came_back = |value: WriteId, by: Instant| {
            evidence.ancestry.descends(id, value)
                && !evidence.excuses.allow(DISKS_LOST, evidence.may_be_lost(write, receipt))
                && !evidence.may_take_effect_twice(value)
                && !evidence.is_replacement_forgotten(value, by)
        };
        for host in &facts.replicas {
            let held = evidence.held(write.key, *host);
            if let Some(value) = held.writes().find(|v| came_back(*v, Instant(u64::MAX))) {
                let detail = format!("{host} holds {value}, which {id} deleted");
                return Err(Violation::at_key(NAME, write.key, detail));
            }
        }
        let reads = evidence.history.reads.iter().filter(|read| read.key == write.key);
        let must =
            |read: &&Read| read.after_convergence || evidence.must_reflect(read, write, receipt);
        for read in reads.filter(must) {
            let was_deleted = |value| read.after_convergence || evidence.surely_descends(id, value);
            if let Some(value) = read.writes().find(|v| {
                was_deleted(*v)
                    && came_back(*v, read.ended)
                    && (read.after_convergence || !evidence.may_show_twin(*v))
            }) {
                let detail = format!("{} answered {value}, which {id} deleted", read.host);
                return Err(Violation::at_key(NAME, write.key, detail));
            }
        }
    }
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::examples::{Example, REPLICAS};
    use super::*;
    use crate::causality::Ancestry;

    #[test]
    fn a_tombstone_alone_or_beside_an_unseen_value_is_fine() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let unseen = example.acknowledged(&[]);
        let delete = example.deleted(&[a]);
        assert_eq!(check(&example.evidence(&[delete, unseen])), Ok(1));
    }

    #[test]
    fn a_value_that_came_back_is_found_on_disks_and_in_late_reads() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        example.deleted(&[a]);
        assert!(check(&example.evidence(&[a])).is_err());

        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let delete = example.deleted(&[a]);
        example.read(&[a]);
        example.history.reads[0].after_convergence = true;
        assert!(check(&example.evidence(&[delete])).is_err());
    }

    #[test]
    fn a_second_version_is_excused_only_if_the_application_sent_its_write_again() {
        for last_write_wins in [false, true] {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            example.deleted(&[a]);
            example.history.keys[0].last_write_wins = last_write_wins;
            let mut evidence = example.evidence(&[a]);
            evidence.minted.get_mut(&a).unwrap().extend_from_within(..);
            assert!(check(&evidence).is_err());
            evidence.replaced_unlisted.insert(a);
            assert!(check(&evidence).is_err(), "the replicas connect the twins by the end");
            evidence.sent_again.insert(a);
            assert_eq!(check(&evidence), Ok(1));
            assert_eq!(evidence.excuses.counts(), [(crate::excuses::SENT_AGAIN.name, 3)]);
        }
    }

    #[test]
    fn a_forgotten_delete_excuses_no_other_delete() {
        let mut example = Example::new();
        let (a, b) = (example.acknowledged(&[]), example.acknowledged(&[]));
        let (of_a, of_b) = (example.deleted(&[a]), example.deleted(&[b]));
        let mut evidence = example.evidence(&[a]);
        evidence.stored = [of_a, of_b].map(|delete| ((delete, REPLICAS[0]), Instant(1))).into();
        evidence.uncovered_at_damage = [(a, REPLICAS[0], Instant(2))].into();
        assert_eq!(check(&evidence), Ok(2));
        evidence.uncovered_at_damage = [(b, REPLICAS[0], Instant(2))].into();
        assert!(check(&evidence).is_err());
    }

    #[test]
    fn a_read_during_the_faults_may_show_it_only_if_it_missed_the_delete() {
        for (r, strict, fine) in [(2, true, false), (1, true, true), (2, false, true)] {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            let delete = example.deleted(&[a]);
            example.read(&[a]);
            (example.history.reads[0].r, example.history.reads[0].strict) = (r, strict);
            let outcome = check(&example.evidence(&[delete]));
            assert_eq!(outcome.is_ok(), fine, "r={r}, strict: {strict}: {outcome:?}");
        }
    }

    /// Seed 15274: during a network split, one side deletes while the other side writes a value. A
    /// late attempt of the same delete covers that value on the other side. The next delete on the
    /// first side has seen only the first tombstone.
    #[test]
    fn a_read_during_faults_may_show_a_value_that_only_a_second_tombstone_covers() {
        for (converged, fine) in [(false, true), (true, false)] {
            let mut example = Example::new();
            let value = example.acknowledged(&[]);
            let twice = example.deleted(&[]);
            let next = example.deleted(&[twice]);
            example.read(&[value]);
            example.history.reads[0].after_convergence = converged;
            let mut evidence = example.evidence(&[next]);
            let covered = [(twice, vec![value])].into();
            evidence.ancestry = Ancestry::new(&evidence.history, &covered);
            evidence.sure_ancestry = Some(Ancestry::new(&evidence.history, &BTreeMap::new()));
            assert_eq!(check(&evidence).is_ok(), fine, "converged: {converged}");
        }
    }

    #[test]
    fn a_read_asked_before_the_delete_was_acknowledged_may_show_it() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let delete = example.deleted(&[a]);
        example.read(&[a]);
        example.history.reads[0].invoked = example.history.write(delete).invoked;
        assert_eq!(check(&example.evidence(&[delete])), Ok(1));
    }
}

//! **Siblings are concurrent**, so their number never exceeds that of concurrent writes. In every
//! read and in every record at the end, no version stands beside one that replaced it. If the last
//! write wins in a bucket, its replies show at most one version. No reply shows a write twice.
//!
//! Exceptions:
//!
//! - A write that [may take effect twice](Evidence::may_take_effect_twice), and before convergence
//!   [a twin](Evidence::may_show_twin).
//! - A key whose replicas have all lost their disks or returned to an earlier state: possibly no
//!   replica remembers that a version was replaced.
//! - With N=1, a replaced value, once damage has made the replica
//!   [forget the replacement](Evidence::is_replacement_forgotten).
//! - A key with a row that vanished without a trace. Its node answers for versions that it no
//!   longer has, and the other replicas then forget what a version had replaced. If the node gets
//!   that version again, the replaced one may return
//!   (docs/internals/decisions/0010-recovery-and-collection.md, "What may still happen").

use dynamo_types::Instant;

use super::Violation;
use crate::evidence::Evidence;
use crate::history::{KeyIndex, WriteId};

/// The check's name.
pub const NAME: &str = "siblings_bounded";

/// Looks at strict reads, reads after convergence, and every record on a disk.
///
/// # Errors
/// The first version that stands beside one that replaced it, or the first reply with too many
/// versions.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    // Skip other reads: if only fallbacks answered, none of them knew that a version in a hint had
    // been replaced.
    for read in evidence.history.reads.iter().filter(|r| r.strict || r.after_convergence) {
        checked += 1;
        let writes: Vec<WriteId> = read.writes().collect();
        let place = format!("a read via {}", read.host);
        if !may_be_forgotten(evidence, read.key, read.ended) {
            check_antichain(
                evidence,
                read.key,
                &writes,
                read.ended,
                read.after_convergence,
                &place,
            )?;
        }
        let one_only = evidence.history.key(read.key).last_write_wins;
        let mut distinct = writes.clone();
        distinct.sort_unstable();
        distinct.dedup();
        if (one_only && writes.len() > 1) || distinct.len() < writes.len() {
            let detail = format!("{place} shows {writes:?}");
            return Err(Violation::at_key(NAME, read.key, detail));
        }
    }
    for ((key, host), record) in &evidence.disks {
        let end = Instant(u64::MAX);
        if may_be_forgotten(evidence, *key, end) {
            continue;
        }
        checked += 1;
        let writes: Vec<WriteId> = record.writes().collect();
        check_antichain(evidence, *key, &writes, end, true, &format!("the record on {host}"))?;
    }
    Ok(checked)
}

/// Whether all replicas of a key may have forgotten, by this time, that a version was replaced.
fn may_be_forgotten(evidence: &Evidence, key: KeyIndex, by: Instant) -> bool {
    let facts = evidence.history.key(key);
    facts.has_vanished
        || facts.replicas.iter().all(|replica| {
            let mut losses = evidence.rollbacks.iter().chain(&evidence.lost_disks);
            losses.any(|(at, host)| host == replica && *at <= by)
        })
}

fn check_antichain(
    evidence: &Evidence,
    key: KeyIndex,
    writes: &[WriteId],
    by: Instant,
    converged: bool,
    place: &str,
) -> Result<(), Violation> {
    for earlier in writes {
        let replaced = |later: &&WriteId| {
            evidence.ancestry.descends(**later, *earlier)
                && (converged || evidence.surely_descends(**later, *earlier))
        };
        if let Some(later) = writes.iter().find(replaced)
            && !evidence.is_replacement_forgotten(*earlier, by)
            && !evidence.may_take_effect_twice(*earlier)
            && (converged || !evidence.may_show_twin(*earlier))
        {
            let detail = format!("{place} has {earlier} beside {later}, which replaced it");
            return Err(Violation::at_key(NAME, key, detail));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::examples::{Example, REPLICAS};
    use super::*;

    #[test]
    fn a_key_is_exempt_if_all_its_replicas_were_rolled_back() {
        for (losses, broken) in [(0, true), (2, true), (3, false)] {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            let b = example.acknowledged(&[a]);
            example.read(&[a, b]);
            let mut evidence = example.evidence(&[a, b]);
            let ended = evidence.history.reads[0].ended;
            evidence.rollbacks = REPLICAS[..losses].iter().map(|host| (ended, *host)).collect();
            assert_eq!(check(&evidence).is_err(), broken, "{losses} were set back");
        }
    }

    #[test]
    fn damage_excuses_only_what_the_damaged_replica_had_replaced_before() {
        for (host, stored, broken) in [(0, 1, false), (0, 3, true), (1, 1, true)] {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            let b = example.acknowledged(&[a]);
            let mut evidence = example.evidence(&[a, b]);
            evidence.stored = [((b, REPLICAS[host]), Instant(stored))].into();
            evidence.uncovered_at_damage = [(a, REPLICAS[0], Instant(2))].into();
            assert_eq!(check(&evidence).is_err(), broken, "stored by {host} at {stored}");
        }
    }

    #[test]
    fn damage_excuses_no_earlier_read() {
        for (later_by, broken) in [(0, false), (1, true)] {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            let b = example.acknowledged(&[a]);
            example.read(&[a, b]);
            let mut evidence = example.evidence(&[b]);
            let damaged = Instant(evidence.history.reads[0].ended.0 + later_by);
            evidence.stored = [((b, REPLICAS[0]), Instant(0))].into();
            evidence.uncovered_at_damage = [(a, REPLICAS[0], damaged)].into();
            assert_eq!(check(&evidence).is_err(), broken);
        }
    }

    #[test]
    fn concurrent_siblings_are_fine() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[]);
        example.read(&[a, b]);
        assert_eq!(check(&example.evidence(&[a, b])), Ok(4));
    }

    #[test]
    fn a_version_beside_what_replaced_it_is_found_in_reads_and_on_disks() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[a]);
        example.read(&[a, b]);
        assert!(check(&example.evidence(&[b])).is_err());

        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[a]);
        assert!(check(&example.evidence(&[a, b])).is_err());
    }

    #[test]
    fn a_write_shown_twice_is_found() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        example.read(&[a, a]);
        assert!(check(&example.evidence(&[a])).is_err());
    }

    #[test]
    fn two_versions_where_the_last_write_wins_are_found() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[]);
        example.history.keys[0].last_write_wins = true;
        example.read(&[a, b]);
        assert!(check(&example.evidence(&[])).is_err());
    }
}

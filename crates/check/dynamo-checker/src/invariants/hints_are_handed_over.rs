//! **A fallback removes an acknowledging hint only when the target has its data** (protocol rule 7,
//! history 7).
//!
//! Check: for each version of a removed acknowledging hint, one of these holds:
//!
//! - the target had the version on its disk, or a record that covered it;
//! - the target had stored the version, or something that replaced it, earlier;
//! - what replaced the version was garbage-collected.
//!
//! Where members change, it is also enough that N nodes have had the version in one of these
//! ways, or that the fallback keeps it in another row (histories 35 to 38).
//!
//! Versions that may have expired are exempt: their target refuses what it would remove at once.
//! So are `buffered` buckets after a power loss. Where the last write wins, a greater timestamp replaces.

use std::collections::BTreeSet;

use dynamo_types::Durability;

use super::Violation;
use super::no_false_overwrite::supersedes;
use crate::evidence::{Evidence, RemovedHint, ReroutableHint};
use crate::history::{HostIndex, WriteId};

/// The check's name.
pub const NAME: &str = "hints_are_handed_over";

/// Looks at every version of every removed acknowledging hint.
///
/// # Errors
/// The first version that its target did not have.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    let fixed = evidence.hints_removed.iter().map(|hint| (hint, None));
    let reroutable = evidence.reroutable_hints.iter().map(|hint| (&hint.removed, Some(hint)));
    for (hint, reroutable) in fixed.chain(reroutable) {
        let key = evidence.history.write(hint.write).key;
        let facts = evidence.history.key(key);
        let buffered = facts.durability == Durability::Buffered;
        let write = evidence.history.write(hint.write);
        if (buffered && !evidence.power_losses.is_empty())
            || evidence.may_have_expired(write, hint.at)
        {
            continue;
        }
        checked += 1;
        if hint.there || covering_writes(evidence, hint).any(|id| evidence.collected.contains(&id))
        {
            continue;
        }
        let earlier = earlier_holders(evidence, hint);
        let is_rerouted = reroutable.is_some_and(|ReroutableHint { holders, replicas, .. }| {
            holders.contains(&hint.by) || holders.union(&earlier).count() >= *replicas
        });
        if !earlier.contains(&hint.target) && !is_rerouted {
            let detail = format!(
                "{} removed its hint of {} for {}, which had not stored it",
                hint.by, hint.write, hint.target
            );
            return Err(Violation::at_key(NAME, key, detail));
        }
    }
    Ok(checked)
}

/// The nodes that had stored the version, or what replaced it, before the hint was removed. The
/// hint itself does not count.
fn earlier_holders(evidence: &Evidence, hint: &RemovedHint) -> BTreeSet<HostIndex> {
    let stores = covering_writes(evidence, hint).flat_map(|write| {
        evidence.stored.range((write, HostIndex(0))..).take_while(move |((of, _), _)| *of == write)
    });
    let earlier = stores.filter(|(copy, at)| **at <= hint.at && **copy != (hint.write, hint.by));
    earlier.map(|((_, host), _)| *host).collect()
}

/// The write of the hint's version, and all writes that replace it.
fn covering_writes(evidence: &Evidence, hint: &RemovedHint) -> impl Iterator<Item = WriteId> {
    let writes = evidence.history.writes_to(evidence.history.write(hint.write).key);
    writes.map(|(id, _)| id).filter(|id| *id == hint.write || supersedes(evidence, *id, hint.write))
}

#[cfg(test)]
mod tests {
    use super::super::examples::{Example, REPLICAS};
    use super::*;
    use dynamo_types::Instant;

    fn removed(evidence: &mut Evidence, write: WriteId, at: u64) {
        let (by, target) = (HostIndex(3), REPLICAS[0]);
        evidence.hints_removed.push(RemovedHint {
            at: Instant(at),
            by,
            target,
            write,
            there: false,
        });
    }

    #[test]
    fn the_target_must_already_have_the_version_or_its_replacement() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[a]);
        let mut evidence = example.evidence(&[b]);
        evidence.stored.clear();
        removed(&mut evidence, a, 10);
        assert!(check(&evidence).is_err(), "it has nothing");
        evidence.stored.insert((b, REPLICAS[0]), Instant(11));
        assert!(check(&evidence).is_err(), "it came later");
        evidence.stored.insert((b, REPLICAS[0]), Instant(9));
        assert_eq!(check(&evidence), Ok(1));
        evidence.stored.clear();
        evidence.stored.insert((b, REPLICAS[1]), Instant(9));
        assert!(check(&evidence).is_err(), "another one has it");
    }

    #[test]
    fn a_rerouted_hint_needs_n_other_nodes_or_another_row_of_its_fallback() {
        let holds = |earlier: &[u8], now: &[u8]| {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            let mut evidence = example.evidence(&[a]);
            evidence.stored = earlier.iter().map(|at| ((a, HostIndex(*at)), Instant(9))).collect();
            removed(&mut evidence, a, 10);
            let removed = evidence.hints_removed.remove(0);
            let holders = now.iter().copied().map(HostIndex).collect();
            evidence.reroutable_hints.push(ReroutableHint { removed, holders, replicas: 3 });
            check(&evidence).is_ok()
        };
        assert!(!holds(&[1, 2, 3], &[1, 2]), "the removed hint is no copy");
        assert!(holds(&[1, 2, 3], &[4]));
        assert!(holds(&[3], &[3]));
    }

    #[test]
    fn what_was_collected_needs_no_hint() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let delete = example.deleted(&[a]);
        let mut evidence = example.evidence(&[]);
        evidence.stored.clear();
        evidence.collected.insert(delete);
        removed(&mut evidence, a, 10);
        assert_eq!(check(&evidence), Ok(1));
    }
}

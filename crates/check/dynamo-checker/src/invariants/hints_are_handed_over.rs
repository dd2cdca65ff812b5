//! **A fallback removes an acknowledging hint only when the target has its data** (protocol rule 7,
//! history 7).
//!
//! Check: for each version of a removed acknowledging hint, one of these holds:
//!
//! - the target had the version on its disk, or a record that covered it;
//! - the target had stored the version, or something that replaced it, earlier;
//! - what replaced the version was garbage-collected.
//!
//! Versions that may have expired are exempt: their target refuses what it would remove at once.
//! So are two kinds of buckets: those where the last write wins, because a greater timestamp
//! replaces a version without having seen it, and `buffered` ones after a power loss.

use dynamo_types::Durability;

use super::Violation;
use crate::evidence::Evidence;

/// The check's name.
pub const NAME: &str = "hints_are_handed_over";

/// Looks at every version of every removed acknowledging hint.
///
/// # Errors
/// The first version that its target did not have.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for hint in &evidence.hints_removed {
        let key = evidence.history.write(hint.write).key;
        let facts = evidence.history.key(key);
        let buffered = facts.durability == Durability::Buffered;
        let write = evidence.history.write(hint.write);
        if facts.last_write_wins
            || (buffered && !evidence.power_losses.is_empty())
            || evidence.may_have_expired(write, hint.at)
        {
            continue;
        }
        checked += 1;
        let writes = evidence.history.writes_to(key).map(|(id, _)| id);
        let known = writes.filter(|write| {
            let stored = evidence.stored.get(&(*write, hint.target));
            stored.is_some_and(|at| *at <= hint.at) || evidence.collected.contains(write)
        });
        if !hint.there && !evidence.ancestry.any_covers(known, hint.write) {
            let detail = format!(
                "{} removed its hint of {} for {}, which had not stored it",
                hint.by, hint.write, hint.target
            );
            return Err(Violation::at_key(NAME, key, detail));
        }
    }
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use super::super::examples::{Example, REPLICAS};
    use super::*;
    use crate::evidence::RemovedHint;
    use crate::history::{HostIndex, WriteId};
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

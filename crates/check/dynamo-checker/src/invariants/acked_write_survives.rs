//! **Promise 1.** An acknowledged write survives: either the write itself, or something that
//! replaced it. Where the last write wins, a version that won over it is enough.
//!
//! Check, at *every* replica of the key, after the healed cluster has fallen silent: each
//! acknowledged value is present, or is an ancestor of something present or of a garbage-collected
//! delete. Where the last write wins, a present version with a greater timestamp is enough. A
//! delete survives if nothing that it covered is present
//! ([`deleted_stays_deleted`](super::deleted_stays_deleted)).
//!
//! Two losses are allowed. A `buffered` write without synced copies may be lost if a node lost
//! power after the write began: its receipt said that no copy was synced. And each lost disk may
//! destroy one of the copies that the receipt counted.
//!
//! A value that expires during the run must stay until then: no replica removes it earlier, unless a
//! write that replaces it has begun.
//!
//! The simulator damages rows only within the limits of promise 1, so damaged rows excuse nothing
//! here.

use super::Violation;
use super::no_false_overwrite::supersedes;
use crate::evidence::{Evidence, HeldRecord, RemovedValue};
use crate::excuses::DISKS_LOST;
use crate::history::{Write, WriteId, WriteKind, seconds};

/// The check's name.
pub const NAME: &str = "acked_write_survives";

/// Looks at every acknowledged value at every replica.
///
/// # Errors
/// The first value that is gone.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for (id, write, receipt) in evidence.history.acknowledged() {
        if write.kind != WriteKind::Value {
            continue;
        }
        let facts = evidence.history.key(write.key);
        let may_be_lost =
            || evidence.excuses.allow(DISKS_LOST, evidence.may_be_lost(write, receipt));
        if evidence.times_to_live.contains_key(&write.key) {
            for removed in evidence.removed_values.iter().filter(|removed| removed.write == id) {
                checked += 1;
                if is_early(evidence, removed) && !may_be_lost() {
                    let (by, at) = (removed.by, seconds(removed.at));
                    let detail = format!("{by} removed {id} at {at}, before its expiry");
                    return Err(Violation::at_key(NAME, write.key, detail));
                }
            }
            continue;
        }
        for host in &facts.replicas {
            checked += 1;
            let held = evidence.held(write.key, *host);
            if !survives(evidence, id, write, &held) && !may_be_lost() {
                let have: Vec<WriteId> = held.writes().collect();
                let detail = format!(
                    "{id} was acknowledged ({receipt:?}), and {host} has neither it nor anything \
                     that replaced it; it has {have:?}"
                );
                return Err(Violation::at_key(NAME, write.key, detail));
            }
        }
    }
    Ok(checked)
}

fn is_early(evidence: &Evidence, removed: &RemovedValue) -> bool {
    let write = evidence.history.write(removed.write);
    let replaces = |(id, other): (WriteId, &Write)| {
        other.invoked <= removed.at && supersedes(evidence, id, removed.write)
    };
    !evidence.may_have_expired(write, removed.at)
        && !evidence.history.writes_to(write.key).any(replaces)
}

fn survives(evidence: &Evidence, id: WriteId, write: &Write, held: &HeldRecord) -> bool {
    let collected = || evidence.collected.iter().copied();
    let won_over = || {
        let later = |hlc| {
            let of_key = |other: &WriteId| evidence.history.write(*other).key == write.key;
            let deletes = collected().filter(of_key).filter_map(|other| evidence.hlc_of(other));
            held.versions.iter().any(|v| v.hlc >= hlc) || deletes.into_iter().any(|d| d >= hlc)
        };
        evidence.history.key(write.key).last_write_wins
            && evidence.least_hlc_of(id).is_some_and(later)
    };
    let deleted = || evidence.ancestry.any_covers(collected(), id);
    evidence.ancestry.any_covers(held.writes(), id) || deleted() || won_over()
}

#[cfg(test)]
mod tests {
    use super::super::examples::{Example, KEY, REPLICAS};
    use super::*;
    use crate::history::HostIndex;
    use core::time::Duration;
    use dynamo_types::{Durability, Instant, WallTime};

    #[test]
    fn present_or_replaced_is_fine() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let b = example.acknowledged(&[a]);
        let c = example.acknowledged(&[]);
        assert_eq!(check(&example.evidence(&[b, c])), Ok(9));
    }

    #[test]
    fn a_write_that_one_replica_lost_is_found() {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let mut evidence = example.evidence(&[a]);
        evidence.disks.insert((KEY, REPLICAS[2]), HeldRecord::default());
        assert!(check(&evidence).is_err());
    }

    #[test]
    fn only_the_disks_of_nodes_with_the_key_excuse_its_loss() {
        for (hosts, fine) in [([0, 1], true), ([0, 4], false)] {
            let mut example = Example::new();
            example.acknowledged(&[]);
            let mut evidence = example.evidence(&[]);
            evidence.lost_disks = hosts.map(|host| (Instant(u64::MAX), HostIndex(host))).into();
            assert_eq!(check(&evidence).is_ok(), fine, "{hosts:?}");
        }
    }

    #[test]
    fn a_value_with_an_expiry_stays_until_then() {
        for (second, fine) in [(30, false), (70, true)] {
            let mut example = Example::new();
            let write = example.acknowledged(&[]);
            let mut evidence = example.evidence(&[]);
            evidence.times_to_live.insert(KEY, Duration::from_secs(60));
            let (at, expired_at) = (Duration::from_secs(second).into(), WallTime(0));
            evidence.removed_values.push(RemovedValue { write, by: REPLICAS[0], at, expired_at });
            assert_eq!(check(&evidence).is_ok(), fine, "{second}");
        }
    }

    #[test]
    fn a_concurrent_write_does_not_replace() {
        let mut example = Example::new();
        example.acknowledged(&[]);
        let b = example.acknowledged(&[]);
        assert!(check(&example.evidence(&[b])).is_err());
    }

    #[test]
    fn where_the_last_write_wins_a_later_one_will_do_and_an_earlier_one_will_not() {
        for (kept, fine) in [(1, true), (0, false)] {
            let mut example = Example::new();
            let writes = [example.acknowledged(&[]), example.acknowledged(&[])];
            example.history.keys[0].last_write_wins = true;
            assert_eq!(check(&example.evidence(&[writes[kept]])).is_ok(), fine);
        }
    }

    #[test]
    fn a_buffered_write_may_be_lost_only_as_its_receipt_says() {
        for (synced, power_lost, fine) in [(0, true, true), (0, false, false), (1, true, false)] {
            let mut example = Example::new();
            let a = example.acknowledged(&[]);
            example.history.keys[0].durability = Durability::Buffered;
            if let crate::history::Outcome::Acknowledged(receipt) =
                &mut example.history.writes[a.index()].outcome
            {
                receipt.synced = synced;
            }
            let mut evidence = example.evidence(&[]);
            if power_lost {
                evidence.power_losses.push((Instant(u64::MAX), REPLICAS[0]));
            }
            assert_eq!(check(&evidence).is_ok(), fine, "synced {synced}, power {power_lost}");
        }
    }
}

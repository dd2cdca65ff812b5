//! **A retried put stays one version** (protocol rule 7): a client that retries under the same
//! request id gets the existing version, unless the retry reached no replica that had seen the
//! first attempt.
//!
//! The same holds for a node that forwards a put, gets no answer from the coordinator and tries the
//! next one. This check only saves work: a second version excuses nothing in the other checks, unless its
//! write [may take effect twice](Evidence::may_take_effect_twice).
//!
//! Check: a write may be minted again, unless *every* replica of its key had stored the first
//! version before a client or node handed the write to the second minter. In that case the second
//! minter had the version on its own disk, so no fault can be the reason. If the same node minted
//! both versions, its first request for the write does not count, because that one made the first
//! version.
//!
//! Exceptions:
//!
//! - A fallback may mint again: it coordinates only when no replica can be reached.
//! - A power loss may make replicas of a `buffered` key forget the first version.
//! - A wall clock that jumps ahead by minutes ends the time for which puts are remembered.
//! - A retry that comes after the retry window is a new put.
//! - A node that lost its disk, or the journal row of the put, no longer remembers the put.
//! - Where the last write wins, a replica mints a delete again with the same timestamp, to replace
//!   values that lost against it.

use dynamo_types::{Durability, Instant};

use super::Violation;
use crate::evidence::{Evidence, Minted};
use crate::history::{HostIndex, Write, WriteId, WriteKind};

/// The check's name.
pub const NAME: &str = "one_version_per_put";

/// Checks every write that was minted more than once. The count is that of writes with several
/// attempts.
///
/// # Errors
/// The first write that was minted again without an excuse.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for (id, write) in evidence.history.writes_with_ids() {
        let minted = evidence.minted.get(&id).map_or(&[][..], Vec::as_slice);
        if write.attempts.len() > 1 {
            checked += 1;
        }
        for again in minted.iter().skip(1) {
            if let Some(detail) = unexcused(evidence, id, write, again) {
                return Err(Violation::at_key(NAME, write.key, detail));
            }
        }
    }
    Ok(checked)
}

fn unexcused(evidence: &Evidence, id: WriteId, write: &Write, again: &Minted) -> Option<String> {
    let minted = evidence.minted.get(&id)?;
    let first = minted.first()?;
    // Only a client's retry gets another timestamp (history 42).
    let repeats = |earlier: &Minted| earlier.dot != again.dot && earlier.hlc == again.hlc;
    let newest_wins = evidence.history.key(write.key).last_write_wins;
    if newest_wins && write.kind != WriteKind::Value && minted.iter().any(repeats) {
        return None;
    }
    let used = usize::from(first.by == again.by);
    let asked = evidence.asked.get(&(id, again.by))?.get(used).filter(|at| **at <= again.at)?;
    let replicas = &evidence.history.key(write.key).replicas;
    // A fallback coordinates only when no replica can be reached, so no replica can tell it about
    // the first version.
    if !replicas.contains(&again.by) {
        return None;
    }
    let known_everywhere = replicas
        .iter()
        .all(|host| evidence.stored.get(&(id, *host)).is_some_and(|stored| stored < asked));
    let buffered = evidence.history.key(write.key).durability == Durability::Buffered;
    let struck = |faults: &[(Instant, HostIndex)], hosts: &[HostIndex]| {
        let meanwhile = write.invoked..=again.at;
        faults.iter().any(|(at, host)| hosts.contains(host) && meanwhile.contains(at))
    };
    let forgotten = buffered && struck(&evidence.power_losses, replicas);
    // A restarted node measures the retry window by the wall clock.
    let expired = struck(&evidence.forgetting_jumps, replicas);
    let outlived = evidence.outlived_window(write, again.at);
    // A node remembers puts on its disk.
    let lost = struck(&evidence.lost_disks, &[again.by])
        || evidence.forgotten_writes.get(&(id, again.by)).is_some_and(|at| *at <= again.at);
    (known_everywhere && !forgotten && !expired && !lost && !outlived).then(|| {
        format!("{id} was minted again as {again:?} although all of {replicas:?} had stored it")
    })
}

#[cfg(test)]
mod tests {
    use super::super::examples::{Example, REPLICAS, dot, hlc};
    use super::*;
    use crate::history::Attempt;
    use dynamo_types::ActorId;
    use dynamo_versioning::Dot;

    fn retried(known_by: usize) -> Evidence {
        let mut example = Example::new();
        let a = example.acknowledged(&[]);
        let again = example.tick();
        let write = &mut example.history.writes[a.index()];
        let sent = write.invoked;
        write.attempts.push(Attempt { host: HostIndex(1), sent: again });
        let mut evidence = example.evidence(&[a]);
        evidence.minted.get_mut(&a).unwrap().push(Minted {
            dot: Dot { actor: ActorId(2), ..dot(a) },
            hlc: hlc(a),
            at: Instant(again.0 + 1),
            by: HostIndex(1),
        });
        evidence.asked.insert((a, HostIndex(1)), vec![again]);
        for host in &REPLICAS[..known_by] {
            evidence.stored.insert((a, *host), sent);
        }
        evidence
    }

    #[test]
    fn minting_again_where_some_replica_had_not_seen_the_first_is_excused() {
        assert_eq!(check(&retried(2)), Ok(1));
    }

    #[test]
    fn minting_again_what_every_replica_knew_is_found() {
        assert!(check(&retried(3)).is_err());
    }

    #[test]
    fn a_destroyed_journal_row_excuses_only_later_versions_of_its_own_node() {
        for (host, at, fine) in [(1, 0, true), (0, 0, false), (1, u64::MAX, false)] {
            let mut evidence = retried(3);
            let id = *evidence.minted.keys().next().unwrap();
            evidence.forgotten_writes.insert((id, HostIndex(host)), Instant(at));
            assert_eq!(check(&evidence).is_ok(), fine, "n{host} at {at}");
        }
    }

    #[test]
    fn a_delete_that_replaces_what_lost_against_it_is_no_retry() {
        let mut evidence = retried(3);
        let id = *evidence.minted.keys().next().unwrap();
        evidence.history.writes[id.index()].kind = WriteKind::Delete;
        assert!(check(&evidence).is_err(), "nothing loses where siblings are kept");
        evidence.history.keys[0].last_write_wins = true;
        assert_eq!(check(&evidence), Ok(1));
        evidence.minted.get_mut(&id).unwrap()[1].hlc.0 += 1;
        assert!(check(&evidence).is_err());
    }

    #[test]
    fn a_node_that_minted_the_first_version_is_judged_by_the_second_time_it_was_asked() {
        for (asked_again, fine) in [(true, false), (false, true)] {
            let mut evidence = retried(3);
            let (id, minted) =
                evidence.minted.first_entry().map(|e| (*e.key(), e.get().clone())).unwrap();
            let again = minted[1].at;
            let asked = evidence.asked.entry((id, minted[0].by)).or_default();
            asked.push(minted[0].at);
            if asked_again {
                asked.push(Instant(again.0 - 1));
            }
            evidence.minted.get_mut(&id).unwrap()[1].by = minted[0].by;
            assert_eq!(check(&evidence).is_ok(), fine, "asked again: {asked_again}");
        }
    }
}

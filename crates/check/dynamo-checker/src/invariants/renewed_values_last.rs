//! **No renewed value expires early** (protocol rule 5).
//!
//! Check, for each acknowledged renewal:
//!
//! - No replica removes the value by an earlier expiry, if the renewal was acknowledged before that.
//! - If the new expiry outlasts the run, every read after convergence shows the value, provided that
//!   the replicas hold it.
//!
//! Exempt are values that [may take effect twice](Evidence::may_take_effect_twice), and renewals whose copies on replicas a fault or a
//! transfer may have cost. So is a value once a write with a later timestamp has begun, which may
//! have replaced it.
//!
//! [`deleted_stays_deleted`](super::deleted_stays_deleted) checks that no renewal brings a value back.

use dynamo_types::{Durability, Instant, WallTime};

use super::Violation;
use crate::evidence::{CLOCK_SKEW_MAX, Evidence, Renewal};
use crate::history::{Outcome, Write, WriteId, seconds};

/// The check's name.
pub const NAME: &str = "renewed_values_last";

/// Looks at every renewal with the removals and the last reads of its value.
///
/// # Errors
/// The first value that was removed or hidden before its time.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for renewal in evidence.renewals.iter().filter(|renewal| must_last(evidence, renewal)) {
        let (id, asked) = (renewal.write, seconds(renewal.invoked));
        let key = evidence.history.write(id).key;
        let outlasts = |time: WallTime| renewal.until.is_none_or(|until| until > time);
        for removed in evidence.removed_values.iter().filter(|removed| removed.write == id) {
            if removed.expired_at < with_skew(renewal.ended)
                || may_be_replaced(evidence, id, removed.at)
            {
                continue;
            }
            checked += 1;
            if outlasts(removed.expired_at) && !evidence.may_take_effect_twice(id) {
                let (by, at) = (removed.by, seconds(removed.at));
                let detail = format!("{by} removed {id} at {at}, without its renewal of {asked}");
                return Err(Violation::at_key(NAME, key, detail));
            }
        }
        let is_held = |host| evidence.held(key, host).writes().any(|held| held == id);
        if !evidence.ended.map(with_skew).is_some_and(outlasts)
            || !evidence.history.key(key).replicas.iter().copied().all(is_held)
            || may_be_replaced(evidence, id, Instant(u64::MAX))
        {
            continue;
        }
        for read in evidence.history.reads.iter().filter(|r| r.key == key && r.after_convergence) {
            checked += 1;
            if !read.writes().any(|shown| shown == id) && !evidence.may_take_effect_twice(id) {
                let detail = format!("a read via {} hides {id}, renewed at {asked}", read.host);
                return Err(Violation::at_key(NAME, key, detail));
            }
        }
    }
    Ok(checked)
}

/// Whether some replica has certainly held the renewal ever since it was acknowledged.
fn must_last(evidence: &Evidence, renewal: &Renewal) -> bool {
    let Renewal { invoked, receipt, .. } = *renewal;
    let value = evidence.history.write(renewal.write).clone();
    let write =
        Write { invoked, w: receipt.copies, outcome: Outcome::Acknowledged(receipt), ..value };
    let facts = evidence.history.key(write.key);
    let has_lost_power = evidence.power_losses.iter().any(|(at, _)| *at >= invoked);
    facts.damaged_rows == 0
        && (facts.durability == Durability::Synced || !has_lost_power)
        && !evidence.replicas_may_have_lost(&write, receipt)
        && !evidence.may_have_moved_past(&write, u8::MAX)
}

fn may_be_replaced(evidence: &Evidence, value: WriteId, by: Instant) -> bool {
    let (key, own) = (evidence.history.write(value).key, evidence.least_hlc_of(value));
    let mut others = evidence.history.writes_to(key).filter(|(id, _)| *id != value);
    others.any(|(id, other)| other.invoked <= by && evidence.hlc_of(id) >= own)
}

fn with_skew(time: WallTime) -> WallTime {
    WallTime(time.0 + CLOCK_SKEW_MAX.as_secs() * 1_000_000)
}

#[cfg(test)]
mod tests {
    use dynamo_messages::Receipt;

    use super::*;
    use crate::evidence::RemovedValue;
    use crate::history::HostIndex;
    use crate::invariants::examples::Example;

    fn wall(seconds: u64) -> WallTime {
        WallTime(seconds * 1_000_000)
    }

    /// A value that is renewed at second 10 until second 100, and that the last read shows or not.
    fn renewed(is_shown: bool) -> Evidence {
        let mut example = Example::new();
        let write = example.acknowledged(&[]);
        let invoked = example.tick();
        example.read(&[write][..usize::from(is_shown)]);
        example.history.reads[0].after_convergence = true;
        let mut evidence = example.evidence(&[write]);
        let receipt = Receipt { copies: 2, synced: 2, nodes: 2, zones: 1, hints: 0 };
        let (ended, until) = (wall(10), Some(wall(100)));
        evidence.renewals.push(Renewal { write, invoked, ended, until, receipt });
        evidence
    }

    #[test]
    fn a_replica_must_know_the_renewals_from_before_the_expiry_by_which_it_removes_a_value() {
        for (expired_at, is_right) in [(11, true), (20, false), (100, true)] {
            let mut evidence = renewed(false);
            let (write, by, expired_at) = (WriteId(0), HostIndex(0), wall(expired_at));
            evidence.removed_values.push(RemovedValue { write, by, at: Instant(1), expired_at });
            assert_eq!(check(&evidence).is_ok(), is_right, "{expired_at:?}");
        }
    }

    #[test]
    fn the_last_reads_show_a_value_whose_renewal_outlasts_the_run() {
        for (is_shown, ended, is_right) in [(true, 50, true), (false, 50, false), (false, 99, true)]
        {
            let evidence = Evidence { ended: Some(wall(ended)), ..renewed(is_shown) };
            assert_eq!(check(&evidence).is_ok(), is_right, "{is_shown}, {ended}");
        }
    }
}

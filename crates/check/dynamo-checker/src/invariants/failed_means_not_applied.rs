//! **Promise 6.** "Failed" means not applied: if every attempt at a write certainly failed, no read
//! shows the write and no disk holds it, at any time.
//!
//! Check: no node ever stored such a write, and no read shows it. Writes in messages that the
//! network delivered twice are exempt, because no real connection delivers a message twice.
//!
//! Each refusal of a retry is also judged by itself: no replica may have stored the write before the
//! client sent that attempt. A replica is exempt if it may have forgotten the request.

use super::Violation;
use crate::evidence::{Evidence, RefusedRetry};
use crate::history::{HostIndex, Outcome};

/// The check's name.
pub const NAME: &str = "failed_means_not_applied";

/// Looks at every failed write.
///
/// # Errors
/// The first failed write that was applied.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for (id, write) in evidence.history.writes_with_ids() {
        if write.outcome != Outcome::Failed || evidence.doubled.contains(&id) {
            continue;
        }
        checked += 1;
        if let Some((_, host)) = evidence.stored.keys().find(|(stored, _)| *stored == id) {
            let detail = format!("{id} was answered as failed, and {host} stored it");
            return Err(Violation::at_key(NAME, write.key, detail));
        }
    }
    for read in &evidence.history.reads {
        if let Some(id) = read.writes().find(|id| {
            let write = evidence.history.writes.get(id.index());
            write.is_some_and(|write| write.outcome == Outcome::Failed)
                && !evidence.doubled.contains(id)
        }) {
            let detail = format!("{id} was answered as failed, and a read shows it");
            return Err(Violation::at_key(NAME, read.key, detail));
        }
    }
    for retry in &evidence.refused_retries {
        checked += 1;
        if let Some(host) = replica_that_knew(evidence, retry) {
            let id = retry.write;
            let detail = format!("a retry of {id} was answered as failed after {host} stored it");
            return Err(Violation::at_key(NAME, evidence.history.write(id).key, detail));
        }
    }
    Ok(checked)
}

/// A replica that had stored the write before the retry began, and must still have remembered it.
fn replica_that_knew(evidence: &Evidence, retry: &RefusedRetry) -> Option<HostIndex> {
    let write = evidence.history.write(retry.write);
    if evidence.outlived_window(write, retry.answered) {
        return None;
    }
    let knew = |host: &HostIndex| {
        // A disk is only ever lost together with the power.
        let mut losses = evidence.power_losses.iter().chain(&evidence.forgetting_jumps);
        let meanwhile = write.invoked..=retry.answered;
        evidence.stored.get(&(retry.write, *host)).is_some_and(|at| *at < retry.sent)
            && !losses.any(|(at, of)| of == host && meanwhile.contains(at))
    };
    evidence.history.key(write.key).replicas.iter().copied().find(knew)
}

#[cfg(test)]
mod tests {
    use super::super::examples::{Example, REPLICAS};
    use super::*;
    use crate::history::WriteKind;
    use dynamo_types::Instant;

    #[test]
    fn a_failed_write_that_is_nowhere_is_fine() {
        let mut example = Example::new();
        example.write(WriteKind::Value, &[], Outcome::Failed);
        example.read(&[]);
        assert_eq!(check(&example.evidence(&[])), Ok(1));
    }

    #[test]
    fn a_refused_retry_of_a_stored_write_is_found_within_the_retry_window() {
        let mut example = Example::new();
        let write = example.write(WriteKind::Value, &[], Outcome::Unknown);
        let [stored, sent, answered] = [(); 3].map(|()| example.tick());
        let mut evidence = example.evidence(&[write]);
        evidence.refused_retries.push(RefusedRetry { write, sent, answered });
        assert_eq!(check(&evidence), Ok(1));
        evidence.stored.insert((write, REPLICAS[1]), stored);
        assert!(check(&evidence).is_err());
        evidence.retry_window = Some(core::time::Duration::from_secs(1));
        assert_eq!(check(&evidence), Ok(1));
    }

    #[test]
    fn a_failed_write_that_was_stored_or_read_is_found() {
        let mut example = Example::new();
        let a = example.write(WriteKind::Value, &[], Outcome::Failed);
        let mut evidence = example.evidence(&[]);
        evidence.stored.insert((a, REPLICAS[1]), Instant(1));
        assert!(check(&evidence).is_err());

        let mut example = Example::new();
        let a = example.write(WriteKind::Value, &[], Outcome::Failed);
        example.read(&[a]);
        assert!(check(&example.evidence(&[])).is_err());
    }

    #[test]
    fn an_unknown_outcome_may_go_either_way() {
        let mut example = Example::new();
        let a = example.write(WriteKind::Value, &[], Outcome::Unknown);
        example.read(&[a]);
        assert_eq!(check(&example.evidence(&[a])), Ok(0));
    }
}

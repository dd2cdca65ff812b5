//! **Liveness.** After healing, every request succeeds. At any time, each request gets at most one
//! answer, and no valid request is refused as invalid.
//!
//! The simulator also reports here every row, and every message on an open link, whose format is too
//! new. In seeds with large values, its gets after healing may take five seconds.
//!
//! It also reports a key that a node calls divergent although each of its dots has only one write.

use super::Violation;
use crate::evidence::Evidence;

/// The check's name.
pub const NAME: &str = "healed_cluster_serves";

/// Looks for failed requests after healing, and for odd replies at any time.
///
/// # Errors
/// The first odd reply, or else the first failure after healing.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let odd = evidence.odd_replies.first().or(evidence.failures_after_healing.first());
    match odd {
        Some(what) => Err(Violation { invariant: NAME, key: None, detail: what.clone() }),
        None => Ok(evidence.requests_after_healing),
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::Example;
    use super::*;

    #[test]
    fn a_failure_after_healing_or_an_odd_reply_is_found() {
        let mut evidence = Example::new().evidence(&[]);
        assert_eq!(check(&evidence), Ok(1));
        evidence.failures_after_healing.push("n1: overloaded".into());
        assert!(check(&evidence).is_err());
        evidence.failures_after_healing.clear();
        evidence.odd_replies.push("answered twice".into());
        assert!(check(&evidence).is_err());
    }
}

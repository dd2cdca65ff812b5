//! **A dot names one version** (protocol rule 1): no dot ever appears with two different versions,
//! in a store or in a message.
//!
//! The observer compares every version in stores and messages with the first one that it saw under
//! the same dot.

use super::Violation;
use crate::evidence::Evidence;

/// The check's name.
pub const NAME: &str = "no_dot_twice";

/// Looks at the conflicts that the observer recorded.
///
/// # Errors
/// The first dot that was seen with two versions.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    match evidence.dot_conflicts.first() {
        Some(conflict) => Err(Violation { invariant: NAME, key: None, detail: conflict.clone() }),
        None => Ok(evidence.minted.values().map(|dots| dots.len() as u64).sum()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::Example;
    use super::*;

    #[test]
    fn a_dot_with_two_versions_is_found() {
        let mut example = Example::new();
        example.acknowledged(&[]);
        let mut evidence = example.evidence(&[]);
        assert_eq!(check(&evidence), Ok(1));
        evidence.dot_conflicts.push("a7 is w1 and w2".into());
        assert!(check(&evidence).is_err());
    }
}

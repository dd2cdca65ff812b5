//! What must hold after every run, one file per promise.
//!
//! | promise | file |
//! |---|---|
//! | an acknowledged write survives | [`acked_write_survives`] |
//! | a put replaces only what its client saw | [`no_false_overwrite`] |
//! | no value is invented or damaged | [`no_invention`] |
//! | "failed" means not applied | [`failed_means_not_applied`] |
//! | replicas converge, then fall silent | [`replicas_converge`] |
//! | siblings are concurrent | [`siblings_bounded`] |
//! | a retried put stays one version | [`one_version_per_put`] |
//! | a dot names one version | [`no_dot_twice`] |
//! | a deleted value stays deleted | [`deleted_stays_deleted`] |
//! | a last-write-wins key ends with the last write | [`last_write_wins`] |
//! | no renewed value expires early | [`renewed_values_last`] |
//! | typed values merge as specified, and lose no update | [`typed_values_merge`] |
//! | at rest, one node orders the updates of a key | [`one_home_at_rest`] |
//! | a site reads its own writes | [`local_reads_see_local_writes`] |
//! | no put is acknowledged under old settings | [`settings_are_current`] |
//! | a healed cluster serves every request | [`healed_cluster_serves`] |
//! | a fallback removes a hint only when its target has the data | [`hints_are_handed_over`] |
//! | nodes agree on members, settings and liveness | [`members_agree`] |
//!
//! Each check returns how many facts it looked at, so that a batch that checked nothing is noticed.

use core::fmt;

use crate::evidence::Evidence;
use crate::history::{History, KeyIndex};

pub mod acked_write_survives;
pub mod deleted_stays_deleted;
#[cfg(test)]
pub(crate) mod examples;
pub mod failed_means_not_applied;
pub mod healed_cluster_serves;
pub mod hints_are_handed_over;
pub mod last_write_wins;
pub mod local_reads_see_local_writes;
pub mod members_agree;
pub mod no_dot_twice;
pub mod no_false_overwrite;
pub mod no_invention;
pub mod one_home_at_rest;
pub mod one_version_per_put;
pub mod renewed_values_last;
pub mod replicas_converge;
pub mod settings_are_current;
pub mod siblings_bounded;
pub mod typed_values_merge;

/// How many lines [`Violation::describe`] shows from the beginning of a key's history, and how many
/// from its end.
const HISTORY_LINES: usize = 20;

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name of the broken invariant.
    pub invariant: &'static str,
    /// The affected key, if there is one; its history is worth printing.
    pub key: Option<KeyIndex>,
    /// What was found.
    pub detail: String,
}

impl Violation {
    fn at_key(invariant: &'static str, key: KeyIndex, detail: String) -> Self {
        Self { invariant, key: Some(key), detail }
    }

    /// The key's history, reduced to the lines about writes that `detail` names.
    #[must_use]
    pub fn describe(&self, history: &History) -> String {
        let Some(key) = self.key else { return String::new() };
        let is_gap = |c: char| !c.is_ascii_alphanumeric();
        let is_write =
            |word: &&str| word.strip_prefix('w').is_some_and(|id| id.parse::<u32>().is_ok());
        let named: Vec<&str> = self.detail.split(is_gap).filter(is_write).collect();
        let is_about =
            |line: &&str| named.is_empty() || line.split(is_gap).any(|word| named.contains(&word));
        let all = history.describe_key(key);
        let mut lines = all.lines();
        let heading = lines.next().unwrap_or_default();
        let mut kept: Vec<&str> = lines.filter(is_about).collect();
        if kept.len() > 2 * HISTORY_LINES {
            kept.splice(HISTORY_LINES..kept.len() - HISTORY_LINES, ["  …"]);
        }
        [heading].into_iter().chain(kept).flat_map(|line| [line, "\n"]).collect()
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

/// A promise and its check.
#[derive(Clone, Copy)]
pub struct Invariant {
    /// Its name.
    pub name: &'static str,
    /// Returns the first violation, or how many facts the check looked at.
    pub check: fn(&Evidence) -> Result<u64, Violation>,
}

impl fmt::Debug for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// All invariants, in the order in which a run checks them.
pub const ALL: [Invariant; 18] = [
    Invariant { name: no_dot_twice::NAME, check: no_dot_twice::check },
    Invariant { name: typed_values_merge::NAME, check: typed_values_merge::check },
    Invariant { name: no_invention::NAME, check: no_invention::check },
    Invariant { name: failed_means_not_applied::NAME, check: failed_means_not_applied::check },
    Invariant { name: one_version_per_put::NAME, check: one_version_per_put::check },
    Invariant { name: settings_are_current::NAME, check: settings_are_current::check },
    Invariant { name: healed_cluster_serves::NAME, check: healed_cluster_serves::check },
    Invariant { name: hints_are_handed_over::NAME, check: hints_are_handed_over::check },
    Invariant { name: members_agree::NAME, check: members_agree::check },
    Invariant { name: replicas_converge::NAME, check: replicas_converge::check },
    Invariant { name: acked_write_survives::NAME, check: acked_write_survives::check },
    Invariant { name: no_false_overwrite::NAME, check: no_false_overwrite::check },
    Invariant { name: deleted_stays_deleted::NAME, check: deleted_stays_deleted::check },
    Invariant { name: last_write_wins::NAME, check: last_write_wins::check },
    Invariant { name: renewed_values_last::NAME, check: renewed_values_last::check },
    Invariant {
        name: local_reads_see_local_writes::NAME,
        check: local_reads_see_local_writes::check,
    },
    Invariant { name: siblings_bounded::NAME, check: siblings_bounded::check },
    Invariant { name: one_home_at_rest::NAME, check: one_home_at_rest::check },
];

#[cfg(test)]
mod tests {
    use super::examples::{Example, KEY};
    use super::*;

    #[test]
    fn a_description_shows_the_named_writes_or_both_ends_of_the_history() {
        let mut example = Example::new();
        for _ in 0..50 {
            example.acknowledged(&[]);
        }
        let describe =
            |detail: &str| Violation::at_key("test", KEY, detail.into()).describe(&example.history);
        let named = describe("w4 was lost");
        assert!(named.lines().count() == 2 && named.contains("writes w4 "), "{named}");

        let all = describe("replicas differ");
        let lines: Vec<&str> = all.lines().collect();
        assert_eq!((lines.len(), lines[21]), (42, "  …"));
        assert!(lines[20].contains("writes w19 ") && lines[22].contains("writes w30 "), "{all}");
    }
}

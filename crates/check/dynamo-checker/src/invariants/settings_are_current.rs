//! No put is acknowledged under settings that its entry node, or a holder that counted towards w, knew
//! to be old (protocol rule 2).
//!
//! A receipt does not name its holders. But if it counts k copies, one of them knew at least the k-th
//! lowest version that any holder knew. Each property of the put must fit some settings of that
//! version or a later one: its copies, their syncs, its expiry and what it has replaced.
//!
//! A retry may acknowledge a version that has replaced unseen ones, because nothing can undo that. A
//! version that was replaced has no expiry to judge.

use core::time::Duration;

use dynamo_messages::Receipt;
use dynamo_types::{
    BucketPolicy, BucketSettings, Degraded, Durability, QuorumMet, QuorumScope, Reconciliation,
};

use super::Violation;
use crate::evidence::Evidence;

/// The check's name.
pub const NAME: &str = "settings_are_current";

/// How far a measured lifetime may be off, because the clocks of nodes are. The expiries of the judged
/// buckets must differ by more.
pub const LIFETIME_ERROR_MAX: Duration = Duration::from_secs(10 * 24 * 3600);

/// One state of a bucket's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Concurrent changes may have the same version.
    pub version: u64,
    /// Quorums, durability, expiry and reconciliation.
    pub settings: BucketSettings,
    /// Whether a local or degraded quorum is enough.
    pub policy: BucketPolicy,
}

/// A put that names no options, in a bucket whose settings change.
#[derive(Debug, Clone)]
pub struct AcknowledgedPut {
    /// Describes the put for people.
    pub name: String,
    /// All settings that any node had known by the time of the answer.
    pub settings: Vec<Settings>,
    /// A version of the settings that the entry node knew when it began the put.
    pub entry_knew: u64,
    /// The same for each node that may have counted as a holder. Empty if those are not known.
    pub holders_knew: Vec<u64>,
    /// The copies that the answer counted.
    pub receipt: Receipt,
    /// The quorum that the answer named.
    pub quorum: QuorumMet,
    /// The lifetime of each version that the put has made and that no other version has replaced.
    pub lifetimes: Vec<Option<Duration>>,
    /// Whether the only attempt at the put has replaced a version that its client had not seen.
    pub has_replaced_unseen: bool,
}

/// Judges every acknowledged put.
///
/// # Errors
/// The first put that only older settings allow.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    for put in &evidence.puts_under_changing_settings {
        if let Some(finding) = put.outdated_property() {
            let detail = format!("{} was acknowledged with {finding}: {put:?}", put.name);
            return Err(Violation { invariant: NAME, key: None, detail });
        }
    }
    Ok(evidence.puts_under_changing_settings.len() as u64)
}

impl AcknowledgedPut {
    fn oldest_allowed_version(&self) -> u64 {
        let mut versions = self.holders_knew.clone();
        versions.sort_unstable();
        let counted = usize::from(self.receipt.copies).checked_sub(1).and_then(|k| versions.get(k));
        self.entry_knew.max(counted.copied().unwrap_or(0))
    }

    fn outdated_property(&self) -> Option<&'static str> {
        let oldest = self.oldest_allowed_version();
        let none_allows = |allows: &dyn Fn(&Settings) -> bool| {
            !self.settings.iter().filter(|known| known.version >= oldest).any(allows)
        };
        let Receipt { copies, synced, .. } = self.receipt;
        let has_enough = |known: &Settings| match self.quorum {
            QuorumMet::Regular => copies >= known.settings.w,
            QuorumMet::Local => known.policy.quorum == QuorumScope::Local,
            QuorumMet::Degraded => known.policy.degraded == Degraded::Serve,
        };
        let has_lifetime = |known: &Settings| {
            self.lifetimes.iter().any(|lifetime| match (lifetime, known.settings.expiry) {
                (Some(lifetime), Some(expiry)) => lifetime.abs_diff(expiry) <= LIFETIME_ERROR_MAX,
                (lifetime, expiry) => *lifetime == expiry,
            })
        };
        let is_buffered = |known: &Settings| known.settings.durability == Durability::Buffered;
        let lets_last_win =
            |known: &Settings| known.settings.reconciliation == Reconciliation::LastWriteWins;
        if none_allows(&has_enough) {
            Some("an old quorum")
        } else if synced < copies && none_allows(&is_buffered) {
            Some("an old durability")
        } else if !self.lifetimes.is_empty() && none_allows(&has_lifetime) {
            Some("an old expiry")
        } else if self.has_replaced_unseen && none_allows(&lets_last_win) {
            Some("an old reconciliation")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::{Profile, Replication};

    use super::*;

    /// A put that fits the second settings of its bucket. The first ones are looser in every way.
    fn put(entry_knew: u64, holders_knew: &[u64]) -> AcknowledgedPut {
        let strict =
            BucketSettings::of_profile(Profile::BusinessLogic, Replication::new(3).unwrap());
        let loose = BucketSettings {
            w: 1,
            durability: Durability::Buffered,
            expiry: Some(Duration::from_secs(1)),
            reconciliation: Reconciliation::LastWriteWins,
            ..strict
        };
        let policy = BucketPolicy::default();
        let degrading = policy.with_degraded(Degraded::Serve);
        AcknowledgedPut {
            name: "a put".into(),
            settings: vec![
                Settings { version: 1, settings: loose, policy: degrading },
                Settings { version: 2, settings: strict, policy },
            ],
            entry_knew,
            holders_knew: holders_knew.to_vec(),
            receipt: Receipt { copies: 2, synced: 2, ..Receipt::default() },
            quorum: QuorumMet::Regular,
            lifetimes: vec![None],
            has_replaced_unseen: false,
        }
    }

    #[test]
    fn each_old_property_is_found_only_if_a_node_that_counts_knew_better() {
        let changes: [fn(&mut AcknowledgedPut); 5] = [
            |put| (put.receipt.copies, put.receipt.synced) = (1, 1),
            |put| put.quorum = QuorumMet::Degraded,
            |put| put.receipt.synced = 1,
            |put| put.lifetimes = vec![Some(Duration::from_secs(2))],
            |put| put.has_replaced_unseen = true,
        ];
        let verdict = |put| {
            check(&Evidence { puts_under_changing_settings: vec![put], ..Evidence::default() })
        };
        assert_eq!(verdict(put(2, &[2, 2, 2])), Ok(1));
        for change in changes {
            for (entry, holders, is_fine) in
                [(1, [1, 1, 2], true), (2, [1, 1, 1], false), (1, [2, 2, 2], false)]
            {
                let mut put = put(entry, &holders);
                change(&mut put);
                assert_eq!(verdict(put).is_ok(), is_fine, "{entry}, {holders:?}");
            }
        }
    }
}

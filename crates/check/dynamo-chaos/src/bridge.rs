//! Turns what clients saw and what replicas report into the evidence that the checks need.
//!
//! The simulator reads its nodes' disks, but real nodes have to be asked. `explain` reports which
//! versions every replica holds. Contexts, opened with the cluster's secret, show what else the
//! nodes have seen:
//!
//! - The context of an acknowledgement covers more than those of its request: the dot of the new
//!   version.
//! - The context of a read of all replicas covers more than the read shows: versions that the
//!   replicas claim were replaced.
//!
//! Some dots stay unknown: those of writes with an unknown outcome, and of first attempts whose
//! answer was lost, if another version replaced them before any reply showed them. This matters for
//! deletes, because no reply shows those. The module `hidden` handles them.

mod dots;
mod held;
mod hidden;
mod second_versions;

use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::causality::Ancestry;
use dynamo_checker::evidence::{Evidence, KnownOfCluster, Minted, Quiet};
use dynamo_checker::history::{HostIndex, KeyIndex, Outcome, WriteId, WriteKind};
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::DotSet;

use crate::http::Explained;
use crate::observations::{NATIVE, Observations};

use dots::Dots;

/// Stands for the node that minted a version, which no reply names.
const MINTER_UNKNOWN: HostIndex = HostIndex(u8::MAX);

/// What the audit of the healed cluster found.
#[derive(Debug, Default)]
pub struct Audit {
    /// What every replica of every key held before the audit sent writes again.
    pub explained: BTreeMap<KeyIndex, Explained>,
    /// When all replicas had converged; none if they did not.
    pub settled_at: Option<Instant>,
    /// The dots that the contexts of the audit's reads cover.
    pub covered: BTreeMap<KeyIndex, DotSet>,
    /// Writes that the audit sent again after all replicas held them, with the time, and the dots
    /// that the reply's context covers beyond the request's.
    pub retried: Vec<(WriteId, Instant, DotSet)>,
    /// What each node knows of the cluster.
    pub known_of_cluster: BTreeMap<HostIndex, KnownOfCluster>,
    /// Whether the cluster fell silent after healing.
    pub quiet: Quiet,
    /// How many requests were sent after healing.
    pub requests: u64,
    /// A description of each of these requests that failed.
    pub failures: Vec<String>,
    /// When processes were killed. They may have lost what they had not synced.
    pub kills: Vec<(Instant, HostIndex)>,
    /// Whether nodes of the last release have taken part.
    pub had_old_programs: bool,
    /// When all nodes had begun the new format, if the run has upgraded them.
    pub upgraded_at: Option<Instant>,
}

/// Builds the evidence. `nodes` are the nodes' ids in order.
#[must_use]
pub fn gather(mut observations: Observations, audit: Audit, nodes: &[NodeId]) -> Evidence {
    let dots = Dots::learn(&observations, &audit);
    let (disks, strays) = held::disks(&observations, &audit, &dots, nodes);
    let visible: BTreeSet<WriteId> = disks.values().flat_map(|record| record.writes()).collect();
    let hidden = hidden::parents(&observations, &dots);
    let collected = hidden::collected(&observations, &visible);
    let mut evidence = Evidence {
        ancestry: Ancestry::new(&observations.history, &hidden),
        minted: dots.minted(&observations),
        dot_conflicts: dots.conflicts,
        collected,
        known_of_cluster: audit.known_of_cluster,
        disks,
        strays,
        power_losses: audit.kills,
        quiet: audit.quiet,
        failures_after_healing: audit.failures,
        requests_after_healing: audit.requests,
        odd_replies: core::mem::take(&mut observations.odd),
        ..Evidence::default()
    };
    for (write, (_, hlc)) in &observations.acknowledged {
        evidence.acknowledged_hlc.insert(*write, *hlc);
    }
    for delete in &evidence.collected {
        if let Some(hlc) = hidden::winning_hlc(&observations, *delete) {
            evidence.minted.remove(delete);
            evidence.acknowledged_hlc.insert(*delete, hlc);
        }
    }
    for ((_, host), record) in &evidence.disks {
        for write in record.writes() {
            let at = audit.settled_at.unwrap_or(Instant(u64::MAX));
            evidence.stored.insert((write, *host), at);
        }
    }
    evidence.minted_unseen = second_versions::find(&observations, &evidence.minted, &visible);
    for (id, write) in (0u32..).map(WriteId).zip(&observations.history.writes) {
        let by_application = write.attempts.iter().filter(|attempt| attempt.host != NATIVE);
        evidence.sent_again.extend((by_application.count() > 1).then_some(id));
        let is_old =
            audit.had_old_programs && audit.upgraded_at.is_none_or(|at| write.invoked < at);
        evidence.below_format_7.extend(is_old.then_some(id));
    }
    evidence.history = observations.history;
    add_retries(&mut evidence, &audit.retried, &audit.covered);
    evidence
}

/// Adds the versions that the audit's retries minted. There should be none, because all replicas
/// held the first version. If the replicas had already seen the dot in a reply, it is not new, but
/// belongs to a second version from the time of the faults.
fn add_retries(
    evidence: &mut Evidence,
    retried: &[(WriteId, Instant, DotSet)],
    covered: &BTreeMap<KeyIndex, DotSet>,
) {
    for (write, asked, named) in retried {
        let key = evidence.history.write(*write).key;
        // Any replica can stand for the minter, because all of them know the write.
        let Some(by) = evidence.history.key(key).replicas.first().copied() else { continue };
        evidence.asked.insert((*write, by), vec![*asked]);
        let minted = evidence.minted.entry(*write).or_default();
        let Some(dot) = dots::new_dot(named) else { continue };
        let is_seen = covered.get(&key).is_some_and(|covered| covered.contains(dot));
        if !is_seen && !minted.iter().any(|known| known.dot == dot) {
            let hlc = minted.last().map_or_else(Default::default, |known| known.hlc);
            minted.push(Minted { dot, hlc, at: *asked, by });
        }
    }
}

/// The keys with a delete without context: no observer can tell what such a delete covered.
#[must_use]
pub fn blurred_keys(evidence: &Evidence) -> BTreeSet<KeyIndex> {
    let writes = evidence.history.writes.iter();
    let unseen = writes
        .filter(|write| write.kind == WriteKind::DeleteUnseen && write.outcome != Outcome::Failed);
    unseen.map(|write| write.key).collect()
}

/// Removes these keys from the evidence that the checks of causality use.
pub fn forget(evidence: &mut Evidence, keys: &BTreeSet<KeyIndex>) {
    for write in &mut evidence.history.writes {
        if keys.contains(&write.key) {
            write.outcome = Outcome::Unknown;
        }
    }
    evidence.history.reads.retain(|read| !keys.contains(&read.key));
    evidence.disks.retain(|(key, _), _| !keys.contains(key));
}

#[cfg(test)]
mod tests;

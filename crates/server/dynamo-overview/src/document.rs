//! The overview as clients get it. `docs/operate/admin-api.md` describes its fields.

use std::sync::Arc;
use std::time::Duration;

use dynamo_membership::MemberStatus;
use dynamo_types::{Instant, NodeId};
use serde::Serialize;
use utoipa::ToSchema;

use crate::facts::{Event, Facts, Time};
use crate::fills::{self, Fill};
use crate::findings::{Finding, Judge, Level};
use crate::reach::BUCKET_NAMES_MAX;
use crate::sites::{self, Site};
use crate::slas;
use crate::summary::Summary;
use crate::words::{clause, count};

/// Larger clusters are asked less often, since a round costs two messages for each member.
const SMALL_CLUSTER_MAX: usize = 50;
/// While the cluster has not settled, commands get this many overviews in a page's interval.
const ROUNDS_WHILE_PENDING: u32 = 4;

/// The state of the whole cluster, as one node sees and judges it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ClusterState)]
pub struct Overview {
    pub answered_by: String,
    pub time: Time,
    pub refresh_seconds: u64,
    /// The worst finding, or the all-clear.
    pub verdict: Finding,
    /// The worst first.
    pub findings: Vec<Finding>,
    /// Why a rolling restart must not go on yet.
    pub(crate) pending: Vec<String>,
    #[serde(flatten)]
    pub summary: Summary,
    pub sites: Vec<Site>,
    /// The nodes that are receiving partitions or missed writes, sorted by name.
    pub fills: Vec<Fill>,
    pub transfer_seconds_left: Option<u64>,
    pub events: Vec<Event>,
    /// The nodes that may be running behind a cut in the network.
    #[serde(skip)]
    pub beyond_cut: Vec<NodeId>,
    /// The names of the nodes that have lost data, if only force lets them count again.
    #[serde(skip)]
    pub awaiting_force: Vec<String>,
    #[serde(skip)]
    pub facts: Arc<Facts>,
}

/// An overview with the age of the members' reports.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Overview)]
pub struct AgedOverview<'a> {
    age_ms: u128,
    #[serde(flatten)]
    overview: &'a Overview,
}

impl Overview {
    /// Sums the facts up and judges them.
    pub fn of(facts: Facts) -> Self {
        let summary = Summary::of(&facts);
        Self::judge(Arc::new(facts), summary)
    }

    /// The overview for a reader who may know only some buckets. It names no other bucket, but the
    /// findings and `may_stop` still take all buckets into account.
    #[must_use]
    pub fn naming_only(&self, is_known: impl Fn(&str) -> bool) -> Self {
        self.restricted(is_known, true, false)
    }

    /// Like [`naming_only`](Self::naming_only), for a reader who may also lack the permission to see keys.
    /// `shows_clients` is for a reader who may know every bucket.
    #[must_use]
    pub fn restricted(
        &self,
        is_known: impl Fn(&str) -> bool,
        shows_keys: bool,
        shows_clients: bool,
    ) -> Self {
        let mut summary = Summary { shows_clients, ..Summary::of(&self.facts) };
        summary.divergent_keys.retain(|name| {
            shows_keys && name.split_once('/').is_some_and(|(bucket, _)| is_known(bucket))
        });
        let builds = self.facts.reports().flat_map(|(_, figures)| &figures.index_builds);
        let built = builds.map(|build| &build.bucket);
        summary.hidden_builds = built.filter(|name| !is_known(name)).cloned().collect();
        let mut counts = vec![0];
        // The default quorum comes first, and the others follow in the order of the facts.
        for (quorum, names) in summary.quorums[1..].iter_mut().zip(self.facts.buckets.values()) {
            let known = names.iter().filter(|name| is_known(name));
            counts.push(known.clone().count());
            quorum.buckets = known.take(BUCKET_NAMES_MAX).cloned().collect();
        }
        (summary.slas, summary.hidden_slas) =
            summary.slas.into_iter().partition(|status| is_known(&status.bucket));
        let mut overview = Self::judge(Arc::clone(&self.facts), summary);
        let quorums = &mut overview.summary.quorums;
        quorums.iter_mut().zip(counts).for_each(|(quorum, count)| quorum.bucket_count = count);
        quorums.retain(|quorum| quorum.is_default || quorum.bucket_count > 0);
        overview
    }

    fn judge(facts: Arc<Facts>, summary: Summary) -> Self {
        let judge = Judge { facts: &facts, summary: &summary };
        let findings = judge.findings();
        let (lost, _) = judge.without_voters().unwrap_or_default();
        let awaiting_force: Vec<String> = lost.into_iter().map(String::from).collect();
        let fills = fills::of(&facts, &awaiting_force);
        Self {
            answered_by: facts.name(facts.own),
            time: facts.time,
            refresh_seconds: if summary.nodes.len() <= SMALL_CLUSTER_MAX { 2 } else { 5 },
            verdict: findings.first().cloned().unwrap_or_else(|| judge.all_clear(&fills)),
            pending: pending(&facts, &summary, &findings),
            findings,
            beyond_cut: judge.beyond_cut().iter().map(|member| member.id).collect(),
            awaiting_force,
            sites: sites::of(&facts, &summary),
            transfer_seconds_left: fills::transfer_seconds_left(&facts, &summary.transfers, &fills),
            fills,
            summary,
            events: facts.events.clone(),
            facts,
        }
    }

    /// Whether the overview is so recent that nobody needs to be asked again.
    pub fn is_current(&self, now: Instant) -> bool {
        now < self.facts.asked_at + Duration::from_secs(self.refresh_seconds)
    }

    /// Like [`is_current`](Self::is_current), for a command that may be waiting until nothing is
    /// pending. It should learn of that moment sooner than a page does.
    pub fn is_current_for_command(&self, now: Instant) -> bool {
        let rounds = if self.pending.is_empty() { 1 } else { ROUNDS_WHILE_PENDING };
        now < self.facts.asked_at + Duration::from_secs(self.refresh_seconds) / rounds
    }

    /// Whether the answering node was removed, so that it knows nothing about the members' state.
    pub fn is_of_removed_node(&self) -> bool {
        self.facts.is_own_removed()
    }

    /// The overview with the time that has passed since the members were asked.
    pub fn aged(&self, now: Instant) -> AgedOverview<'_> {
        AgedOverview {
            age_ms: now.saturating_since(self.facts.asked_at).as_millis(),
            overview: self,
        }
    }
}

fn pending(facts: &Facts, summary: &Summary, findings: &[Finding]) -> Vec<String> {
    if facts.is_own_removed() {
        return vec![format!("{} was removed, so a member must answer", facts.name(facts.own))];
    }
    let joining = MemberStatus::Joining.name();
    let absent = summary.names(|n| !n.is_up() && (n.state != joining || n.partitions > 0));
    let unlinked = summary.names(|node| {
        node.is_up() && facts.reports().any(|(_, f)| f.unlinked.contains_key(&node.node.0))
    });
    let incomplete = facts.reporting(|figures| figures.incomplete_partitions.count > 0);
    // A node that stops before it is removed stays a leaving member, for which all others wait.
    let leaving = summary.names(|node| node.state == MemberStatus::Leaving.name());
    let reasons = [
        (absent, "is not up", "are not up"),
        (leaving, "is still leaving", "are still leaving"),
        (unlinked, "lacks a link", "lack links"),
        (facts.reporting(|f| f.storage_stopped), "takes no writes", "take no writes"),
        (
            facts.reporting(|f| !f.hints.is_empty()),
            "keeps writes for others",
            "keep writes for others",
        ),
        (incomplete, "still fills partitions", "still fill partitions"),
        (
            facts.reporting(|f| !f.index_builds.is_empty()),
            "still builds an index",
            "still build indexes",
        ),
        (
            facts.reporting(|f| f.uncompared_partitions > 0 || f.has_unverified_feeds),
            "still compares its copies",
            "still compare their copies",
        ),
    ];
    let reasons = reasons.iter().filter(|(names, ..)| !names.is_empty());
    let mut reasons: Vec<_> = reasons.map(|(names, one, many)| clause(names, one, many)).collect();
    if !facts.transfers.is_empty() {
        reasons.push(format!("{} in transfer", count(facts.transfers.len() as u64, "partition")));
    } else if facts.reports().any(|(_, figures)| figures.unsettled_partitions.count > 0) {
        // This node may not have heard of the plan yet, or the next replicas may be unhealthy.
        reasons.push("transfers have yet to begin or end".into());
    }
    // No further node may stop while clients are hurt, whatever the cause. An SLA may be out of
    // reach for good, and must not stop an upgrade.
    if reasons.is_empty() {
        let hurting = findings
            .iter()
            .filter(|finding| finding.level == Level::Act && finding.kind != slas::MISSED);
        reasons.extend(hurting.map(|finding| finding.title.clone()));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, kill};

    #[test]
    fn only_a_command_gets_a_new_overview_sooner_and_only_while_something_is_pending() {
        let later = Instant::ZERO + Duration::from_millis(500);
        let mut facts = cluster(3, 8);
        assert!(Overview::of(cluster(3, 8)).is_current_for_command(later));
        kill(&mut facts, 2);
        let unsettled = Overview::of(facts);
        assert!(unsettled.is_current(later) && unsettled.is_current_for_command(Instant::ZERO));
        assert!(!unsettled.is_current_for_command(later));
    }
}

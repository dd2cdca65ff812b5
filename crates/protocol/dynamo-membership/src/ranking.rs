//! Ranks the members by their [health reports](HealthReport), so that all nodes choose the same primary.
//!
//! The ranking only orders nodes, and never excludes one. If all nodes are equally bad, as under
//! uniform overload, they all have the same rank and no primary moves.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use dynamo_messages::HealthReport;
use dynamo_types::{Instant, NodeId};

/// How long a suspicion may remain unconfirmed before the link takes the blame. The other nodes need
/// 450 ms to probe both ends, and usually find one of them impaired.
const BAD_LINK_AFTER: Duration = Duration::from_millis(600);

/// How well a node would serve as a primary. Less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rank {
    /// Nothing is known against the node.
    Healthy,
    /// The node is an end of this many bad links, of which neither end is impaired.
    BadLinks(usize),
    /// The node reports itself as impaired, or most other nodes suspect it.
    Impaired,
}

/// The rank of every member, including this node. It keeps entries only for nodes in the last reports.
#[derive(Debug, Default)]
pub struct Ranking {
    demoted: BTreeMap<NodeId, Rank>,
    /// For each end of a reported link, the other ends.
    partners: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// When each end of a reported link is demoted.
    link_ends: BTreeMap<NodeId, Instant>,
    due: Option<Instant>,
    hop_timeout: Duration,
}

impl Ranking {
    /// A ranking that waits for the slower probes of [`Probes::with_hop_timeout`](crate::Probes::with_hop_timeout).
    #[must_use]
    pub fn with_hop_timeout(hop_timeout: Duration) -> Self {
        Self { hop_timeout, ..Self::default() }
    }

    /// The rank as of the last [`update`](Self::update).
    #[must_use]
    pub fn rank(&self, node: NodeId) -> Rank {
        self.demoted.get(&node).copied().unwrap_or(Rank::Healthy)
    }

    /// Whether a demoted node's bad links keep it from reaching a majority of these replicas.
    #[must_use]
    pub fn is_cut_off(&self, node: NodeId, replicas: &[NodeId]) -> bool {
        let partners = self.partners.get(&node).filter(|_| self.demoted.contains_key(&node));
        partners.is_some_and(|partners| {
            2 * replicas.iter().filter(|it| partners.contains(it)).count() >= replicas.len()
        })
    }

    /// When [`update`](Self::update) is due even if no report changes.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    /// Ranks the members again, and returns whether any rank has changed. Pass the report of this node,
    /// `here`, and of every peer that still answers. The report of a silent peer may be outdated.
    pub fn update(
        &mut self,
        now: Instant,
        here: NodeId,
        reports: &BTreeMap<NodeId, &HealthReport>,
    ) -> bool {
        let impaired = impaired(reports);
        let mut demoted: BTreeMap<NodeId, Rank> =
            impaired.iter().map(|node| (*node, Rank::Impaired)).collect();
        let mut partners: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        let mut urgent = BTreeSet::new();
        for (reporter, report) in reports {
            // A node that suspects most of its peers is probably the cause itself.
            let suspected = report.suspects.iter().filter(|node| reports.contains_key(node));
            if impaired.contains(reporter) || 2 * suspected.count() >= reports.len() {
                continue;
            }
            for suspect in report.suspects.iter().filter(|node| !impaired.contains(node)) {
                // A recovering node stays demoted until the last suspicion has ended.
                if *reporter == here || self.demoted.contains_key(suspect) {
                    urgent.insert(*suspect);
                }
                partners.entry(*reporter).or_default().insert(*suspect);
                partners.entry(*suspect).or_default().insert(*reporter);
            }
        }
        let blamed_at = now + BAD_LINK_AFTER.max(self.hop_timeout);
        let mut link_ends = BTreeMap::new();
        for (&node, partners) in &partners {
            let at = self.link_ends.get(&node).copied().unwrap_or(blamed_at);
            link_ends.insert(node, at);
            if at <= now || urgent.contains(&node) {
                demoted.insert(node, Rank::BadLinks(partners.len()));
            }
        }
        self.due = link_ends.values().copied().filter(|at| *at > now).min();
        (self.link_ends, self.partners) = (link_ends, partners);
        core::mem::replace(&mut self.demoted, demoted) != self.demoted
    }
}

fn impaired(reports: &BTreeMap<NodeId, &HealthReport>) -> BTreeSet<NodeId> {
    let mut votes: BTreeMap<NodeId, usize> = BTreeMap::new();
    for suspect in reports.values().flat_map(|report| &report.suspects) {
        *votes.entry(*suspect).or_default() += 1;
    }
    votes
        .retain(|node, votes| 2 * *votes > reports.len() - usize::from(reports.contains_key(node)));
    let by_own_report = reports.iter().filter(|(_, report)| report.is_impaired);
    by_own_report.map(|(node, _)| *node).chain(votes.into_keys()).collect()
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::Rank::{BadLinks, Healthy, Impaired};
    use super::*;

    /// The ranks of nodes 1 to 3 as `here` sees them: immediately, and a second later.
    fn ranks(here: u64, suspects: &[(u64, &[u64])]) -> [[Rank; 3]; 2] {
        let report = |nodes: &[u64]| HealthReport::new(false, nodes.iter().copied().map(NodeId));
        let owned: Vec<_> = suspects.iter().map(|(by, nodes)| (*by, report(nodes))).collect();
        let reports = owned.iter().map(|(by, report)| (NodeId(*by), report)).collect();
        let mut ranking = Ranking::default();
        [0, 1].map(|seconds| {
            ranking.update(Instant::ZERO + Duration::from_secs(seconds), NodeId(here), &reports);
            [1, 2, 3].map(|node| ranking.rank(NodeId(node)))
        })
    }

    #[test]
    fn all_nodes_blame_the_node_whose_links_are_all_slow() {
        for here in 1..=3 {
            let ranks = ranks(here, &[(1, &[2, 3]), (2, &[1]), (3, &[1])]);
            assert_eq!(ranks, [[Impaired, Healthy, Healthy]; 2]);
        }
    }

    #[test]
    fn all_nodes_prefer_the_node_that_reaches_both_ends_of_a_broken_link() {
        let agreed = [BadLinks(1), BadLinks(1), Healthy];
        assert_eq!(ranks(1, &[(1, &[2]), (3, &[])]), [[Healthy, BadLinks(1), Healthy], agreed]);
        assert_eq!(ranks(3, &[(1, &[2]), (2, &[1]), (3, &[])]), [[Healthy; 3], agreed]);
    }

    #[test]
    fn a_node_with_two_bad_links_ranks_below_their_other_ends() {
        let [_, later] = ranks(4, &[(1, &[2, 3]), (2, &[1]), (3, &[1]), (4, &[]), (5, &[])]);
        assert_eq!(later, [BadLinks(2), BadLinks(1), BadLinks(1)]);
    }

    #[test]
    fn a_node_is_cut_off_only_from_sets_in_which_it_lacks_a_majority() {
        let owned = [(1, &[2, 3][..]), (2, &[1]), (3, &[1]), (4, &[]), (5, &[])]
            .map(|(by, nodes)| (by, HealthReport::new(false, nodes.iter().copied().map(NodeId))));
        let reports = owned.iter().map(|(by, report)| (NodeId(*by), report)).collect();
        let mut ranking = Ranking::default();
        for seconds in [0, 1] {
            ranking.update(Instant::ZERO + Duration::from_secs(seconds), NodeId(4), &reports);
        }
        let is_cut_off = |node, set: [u64; 3]| ranking.is_cut_off(NodeId(node), &set.map(NodeId));
        assert!(is_cut_off(1, [1, 2, 3]));
        assert!(!is_cut_off(2, [1, 2, 3]) && !is_cut_off(1, [1, 2, 5]));
    }

    #[test]
    fn uniform_overload_changes_no_order() {
        assert_eq!(ranks(1, &[(1, &[2, 3]), (2, &[]), (3, &[])]), [[Healthy; 3]; 2]);
        assert_eq!(ranks(1, &[(1, &[2, 3]), (2, &[1, 3]), (3, &[1, 2])]), [[Impaired; 3]; 2]);
    }

    #[test]
    fn a_node_that_hears_nobody_prefers_itself() {
        assert_eq!(ranks(2, &[(2, &[1, 3])]), [[Impaired, Healthy, Impaired]; 2]);
    }
}

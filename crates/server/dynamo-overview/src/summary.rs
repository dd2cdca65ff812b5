//! Sums up the facts: by node, by partition and for the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_membership::MemberStatus;
use dynamo_types::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

use crate::facts::{Facts, Member, Time};
use crate::figures::Traffic;
use crate::reach::{Quorum, Reach};
use crate::slas::{self, SlaStatus};

/// A link that is missing for this long counts as cut. Reconnecting takes a few seconds.
pub(crate) const CUT_SECONDS: u64 = 10;

/// The facts in the form that the rules and the page read.
#[derive(Debug, Serialize, ToSchema)]
pub struct Summary {
    pub totals: Totals,
    pub ring: Ring,
    /// The default quorum first.
    pub quorums: Vec<Quorum>,
    /// Sorted by name, without removed members.
    pub nodes: Vec<NodeSummary>,
    pub transfers: Vec<Transfer>,
    /// The buckets with an SLA, sorted by name.
    pub slas: Vec<SlaStatus>,
    /// Those whose names the reader may not know.
    #[serde(skip)]
    pub(crate) hidden_slas: Vec<SlaStatus>,
    /// The divergent keys that the reader may see, as `bucket/key`.
    #[serde(skip)]
    pub(crate) divergent_keys: BTreeSet<String>,
    /// The buckets with an unfinished index that the reader may not know.
    #[serde(skip)]
    pub(crate) hidden_builds: BTreeSet<String>,
    /// Whether the reader may know the clients of all buckets, and their principals.
    #[serde(skip)]
    pub(crate) shows_clients: bool,
}

/// The figures of all members that answered.
#[derive(Debug, Serialize, ToSchema)]
pub struct Totals {
    pub requests_per_second: f64,
    pub failed_per_second: f64,
    pub p99_ms: Option<f64>,
    pub hints: u64,
    pub least_free_bytes: Option<u64>,
}

/// The partitions, and how many of their copies are within reach.
#[derive(Debug, Serialize, ToSchema)]
pub struct Ring {
    version: u64,
    pub replication: usize,
    pub partitions: u64,
    /// How many partitions have 0, 1, … N copies that count in a read.
    pub(crate) copies_within_reach: Vec<u64>,
    /// In these partitions, too few replicas can vote on the writes of linearizable buckets.
    pub(crate) partitions_without_majority: u64,
}

/// One row of the table of nodes.
#[derive(Debug, Serialize, ToSchema)]
pub struct NodeSummary {
    #[serde(skip)]
    pub node: NodeId,
    pub id: String,
    pub name: String,
    pub zone: String,
    pub http_address: String,
    pub state: &'static str,
    pub presence: Presence,
    pub since: Time,
    /// Whether the keys of this node stay readable and writable without it, in every bucket.
    pub may_stop: bool,
    pub partitions: u64,
    pub incomplete_partitions: Option<u64>,
    /// Hints that the others keep for this node.
    pub hints: u64,
    pub requests_per_second: Option<f64>,
    pub free_bytes: Option<u64>,
    /// `None` if the node reported no figures.
    pub version: Option<String>,
}

/// Whether a node takes part, as the answering node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// The answering node reaches the node.
    Up,
    /// Other members reach the node, and the answering node does not.
    Cut,
    /// The node did not answer, and is not judged down.
    Silent,
    /// The members judge the node down.
    Down,
}

/// The partitions that one node has yet to get.
#[derive(Debug, Serialize, ToSchema)]
pub struct Transfer {
    pub to: String,
    /// The nodes that give these partitions up.
    pub from: Vec<String>,
    pub partitions: u64,
}

impl Summary {
    pub(crate) fn of(facts: &Facts) -> Self {
        let current = facts.members.iter().filter(|member| member.status != MemberStatus::Removed);
        let mut nodes: Vec<_> = current.map(|member| NodeSummary::of(facts, member)).collect();
        let (ring, quorums) = count_copies(facts, &nodes);
        find_needed_nodes(facts, &quorums, &mut nodes);
        Self {
            totals: totals(facts),
            ring,
            quorums,
            nodes,
            transfers: transfers(facts),
            slas: slas::of(facts),
            hidden_slas: Vec::new(),
            hidden_builds: BTreeSet::new(),
            shows_clients: true,
            divergent_keys: facts.reports().flat_map(|(_, f)| f.divergent_keys.clone()).collect(),
        }
    }

    /// The names of the nodes that meet a condition.
    pub fn names(&self, condition: impl Fn(&NodeSummary) -> bool) -> Vec<&str> {
        self.nodes.iter().filter(|node| condition(node)).map(|node| node.name.as_str()).collect()
    }
}

impl Ring {
    /// The fewest copies within reach, and how many partitions have so few.
    pub fn fewest_copies(&self) -> (usize, u64) {
        let mut counts = self.copies_within_reach.iter().copied().enumerate();
        counts.find(|(_, partitions)| *partitions > 0).expect("a ring has partitions")
    }
}

impl NodeSummary {
    /// Whether the presence is [`Presence::Up`].
    pub fn is_up(&self) -> bool {
        self.presence == Presence::Up
    }

    /// [`find_needed_nodes`] completes `partitions` and `may_stop`.
    fn of(facts: &Facts, member: &Member) -> Self {
        let figures = member.figures.as_ref();
        let hints = facts.reports().filter_map(|(_, figures)| figures.hints.get(&member.id.0));
        let presence = presence(facts, member);
        Self {
            node: member.id,
            id: member.id.to_string(),
            name: member.name.clone(),
            zone: member.zone.clone(),
            http_address: member.http_address.clone(),
            state: member.status.name(),
            presence,
            since: member.since,
            may_stop: presence == Presence::Up,
            partitions: 0,
            incomplete_partitions: figures.map(|figures| figures.incomplete_partitions.count),
            hints: hints.map(|hints| hints.count).sum(),
            requests_per_second: figures.map(|f| f.per_second(f.traffic.requests())),
            free_bytes: figures.and_then(|figures| figures.free_bytes),
            version: figures.map(|figures| figures.version.clone()),
        }
    }
}

fn presence(facts: &Facts, member: &Member) -> Presence {
    if member.figures.is_some() || (member.is_too_old && !member.is_judged_down) {
        return Presence::Up;
    }
    if member.is_judged_down {
        return Presence::Down;
    }
    let unlinked = || facts.reports().map(|(by, f)| (by.id, f.unlinked.get(&member.id.0)));
    let is_cut = unlinked().any(|(by, seconds)| by == facts.own && seconds >= Some(&CUT_SECONDS));
    let is_reached = unlinked().any(|(_, seconds)| seconds.is_none());
    if is_cut && is_reached { Presence::Cut } else { Presence::Silent }
}

fn count_copies(facts: &Facts, nodes: &[NodeSummary]) -> (Ring, Vec<Quorum>) {
    // A distant or busy member may miss the short round of questions, and still serve requests.
    let own = facts.reports().find(|(member, _)| member.id == facts.own);
    let answers = |NodeId(id)| {
        own.is_some_and(|(_, own)| {
            !own.unlinked.contains_key(&id) && !own.unanswering.contains(&id)
        })
    };
    let serves = |n: &&NodeSummary| n.is_up() || n.presence == Presence::Silent && answers(n.node);
    let serving: BTreeSet<NodeId> = nodes.iter().filter(serves).map(|n| n.node).collect();
    let reach = Reach::new(facts, |id| serving.contains(&id));
    let (readable, writable) = reach.copies();
    let sets = facts.replica_sets().enumerate();
    let lacking = sets.filter(|(partition, set)| !reach.has_majority(*partition, set, None));
    let replication = usize::from(facts.ring.replication.get());
    let quorums = Quorum::all(facts, &readable, &writable);
    let (version, partitions) = (facts.ring.version, facts.replica_sets().len() as u64);
    let ring = Ring {
        version,
        replication,
        partitions,
        copies_within_reach: readable.all,
        partitions_without_majority: lacking.count() as u64,
    };
    (ring, quorums)
}

fn find_needed_nodes(facts: &Facts, quorums: &[Quorum], nodes: &mut [NodeSummary]) {
    let places: BTreeMap<NodeId, usize> = nodes.iter().map(|node| node.node).zip(0..).collect();
    // A node is not relied on if any copy of it is incomplete, or if any member cannot reach it.
    let mut reliable: BTreeSet<_> = nodes.iter().filter(|n| n.is_up()).map(|n| n.node).collect();
    for (member, figures) in facts.reports() {
        reliable.retain(|id| !figures.unlinked.contains_key(&id.0));
        if figures.incomplete_partitions.count > 0 || figures.storage_stopped {
            reliable.remove(&member.id);
        }
    }
    let reach = Reach::new(facts, |id| reliable.contains(&id));
    let (r, w) = quorums.iter().fold((0, 0), |(r, w), quorum| (quorum.r.max(r), quorum.w.max(w)));
    let needs_votes = facts.uses_linearizable_buckets();
    for (partition, set) in facts.replica_sets().enumerate() {
        for place in set.iter().filter_map(|id| places.get(id)) {
            let node = &mut nodes[*place];
            node.partitions += 1;
            node.may_stop = node.may_stop
                && reach.readable(partition, set, Some(node.node)) >= r
                && reach.writable(partition, set, Some(node.node)) >= w
                && (!needs_votes || reach.has_majority(partition, set, Some(node.node)));
        }
    }
}

pub(crate) fn totals(facts: &Facts) -> Totals {
    let all = || facts.reports().map(|(_, figures)| figures);
    let rate = |count: fn(&Traffic) -> u64| all().map(|f| f.per_second(count(&f.traffic))).sum();
    Totals {
        requests_per_second: rate(Traffic::requests),
        failed_per_second: rate(Traffic::failed),
        p99_ms: facts.traffic().p99_microseconds().map(|bound| bound as f64 / 1e3),
        hints: all().flat_map(|figures| figures.hints.values()).map(|hints| hints.count).sum(),
        least_free_bytes: all().filter_map(|figures| figures.free_bytes).min(),
    }
}

fn transfers(facts: &Facts) -> Vec<Transfer> {
    let mut receivers: BTreeMap<NodeId, (u64, BTreeSet<NodeId>)> = BTreeMap::new();
    for transfer in &facts.transfers {
        for to in transfer.next.iter().filter(|id| !transfer.current.contains(id)) {
            let (partitions, from) = receivers.entry(*to).or_default();
            *partitions += 1;
            from.extend(transfer.current.iter().filter(|id| !transfer.next.contains(id)));
        }
    }
    let transfer = |to: &Member| {
        let (partitions, from) = receivers.remove(&to.id)?;
        let from = facts.members.iter().filter(|member| from.contains(&member.id));
        let from = from.map(|member| member.name.clone()).collect();
        Some(Transfer { to: to.name.clone(), from, partitions })
    };
    facts.members.iter().filter_map(transfer).collect()
}

//! What a request at the answering node would meet: the copies of each partition that count in a
//! read and in a write.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_membership::MemberStatus;
use dynamo_types::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

use crate::facts::{Facts, Member, Needs, majority_of};
use crate::figures::Figures;

/// Names of buckets that one [`Quorum`] lists. A cluster may have thousands.
pub(crate) const BUCKET_NAMES_MAX: usize = 100;

/// The buckets that share an r and a w, and the partitions in which their requests fail.
#[derive(Debug, Serialize, ToSchema)]
pub struct Quorum {
    pub r: usize,
    pub w: usize,
    /// Whether a majority of the replicas in the answering node's zone is enough too.
    pub is_local: bool,
    /// Whether this entry stands for all buckets without settings. It then names none.
    pub is_default: bool,
    pub buckets: Vec<String>,
    pub bucket_count: usize,
    pub unreadable_partitions: u64,
    pub unwritable_partitions: u64,
}

/// How many partitions have 0, 1, … N copies that count.
pub(crate) struct Copies {
    pub(crate) all: Vec<u64>,
    /// Leaves out the partitions that have a majority within the answering node's zone.
    without_local_quorum: Vec<u64>,
}

impl Copies {
    fn fewer_than(&self, needed: u8, is_local: bool) -> u64 {
        let partitions = if is_local { &self.without_local_quorum } else { &self.all };
        partitions.iter().take(needed.into()).sum()
    }
}

impl Quorum {
    /// The default first.
    pub(crate) fn all(facts: &Facts, readable: &Copies, writable: &Copies) -> Vec<Self> {
        let quorum = |Needs { r, w, is_local }, buckets: &[String]| Self {
            r: r.into(),
            w: w.into(),
            is_local,
            is_default: buckets.is_empty(),
            buckets: buckets.iter().take(BUCKET_NAMES_MAX).cloned().collect(),
            bucket_count: buckets.len(),
            unreadable_partitions: readable.fewer_than(r, is_local),
            unwritable_partitions: writable.fewer_than(w, is_local),
        };
        let majority = facts.ring.replication.majority();
        let default = quorum(Needs { r: majority, w: majority, is_local: false }, &[]);
        let set = facts.buckets.iter().map(|(needs, names)| quorum(*needs, names));
        std::iter::once(default).chain(set).collect()
    }

    /// Whether all reads and writes can succeed.
    pub fn is_met(&self) -> bool {
        self.unreadable_partitions == 0 && self.unwritable_partitions == 0
    }
}

/// Some nodes that requests may use.
pub(crate) struct Reach<'a> {
    facts: &'a Facts,
    nodes: BTreeMap<NodeId, &'a Member>,
    /// The nodes that take hints.
    fallbacks: Vec<&'a Member>,
    /// Nodes of releases that do not say which copies are incomplete, if all of them are.
    wholly_incomplete: BTreeSet<NodeId>,
    /// The old and the new replica set of each partition whose transfer has begun.
    moving: BTreeMap<usize, [&'a [NodeId]; 2]>,
}

impl<'a> Reach<'a> {
    pub(crate) fn new(facts: &'a Facts, is_usable: impl Fn(NodeId) -> bool) -> Self {
        let usable = || facts.members.iter().filter(|member| is_usable(member.id));
        let takes_hints = |member: &&Member| {
            let has_room = |f: &Figures| f.hint_bytes == 0 || f.hint_bytes < f.hint_bytes_max;
            member.status < MemberStatus::Leaving
                && facts.is_admitted(member)
                && member.figures.as_ref().is_none_or(|f| stores_puts(f) && has_room(f))
        };
        let is_wholly_incomplete = |(member, figures): &(&Member, &Figures)| {
            let held =
                || facts.replica_sets().filter(|set| set.contains(&member.id)).count() as u64;
            figures.incomplete_copies.is_none() && figures.incomplete_partitions.count >= held()
        };
        let begun = facts.transfers.iter().filter(|transfer| transfer.stage != "planned");
        Self {
            facts,
            moving: begun.map(|t| (t.partition.0.into(), [&t.current[..], &t.next[..]])).collect(),
            nodes: usable().map(|member| (member.id, member)).collect(),
            fallbacks: usable().filter(takes_hints).collect(),
            wholly_incomplete: facts
                .reports()
                .filter(is_wholly_incomplete)
                .map(|(m, _)| m.id)
                .collect(),
        }
    }

    /// The copies of all partitions that count in reads, and those that count in writes.
    pub(crate) fn copies(&self) -> (Copies, Copies) {
        (
            self.count(Self::readable, Self::counts_in_reads),
            self.count(Self::writable, Self::counts_in_writes),
        )
    }

    fn count(
        &self,
        copies: fn(&Self, usize, &[NodeId], Option<NodeId>) -> usize,
        counts: fn(&Self, &Member, usize) -> bool,
    ) -> Copies {
        let zone = self.nodes.get(&self.facts.own).map(|own| &own.zone);
        let in_zone = self.facts.members.iter().filter(|member| Some(&member.zone) == zone);
        let in_zone: BTreeSet<NodeId> = in_zone.map(|member| member.id).collect();
        let none = vec![0; usize::from(self.facts.ring.replication.get()) + 1];
        let mut found = Copies { all: none.clone(), without_local_quorum: none };
        for (partition, set) in self.facts.replica_sets().enumerate() {
            let copies = copies(self, partition, set, None);
            let local = self.replicas(set, None).filter(|member| in_zone.contains(&member.id));
            let local = local.filter(|member| counts(self, member, partition)).count();
            // Requests get no local quorum during a transfer, or where copies count by zone.
            let has_local_quorum = !self.moving.contains_key(&partition)
                && !self.facts.counts_copies_by_zone
                && local > set.iter().filter(|id| in_zone.contains(id)).count() / 2;
            found.all[copies] += 1;
            found.without_local_quorum[copies] += u64::from(!has_local_quorum);
        }
        found
    }

    /// The replicas that can answer a get. A fallback answers only for keys of which it has a hint.
    pub(crate) fn readable(
        &self,
        partition: usize,
        set: &[NodeId],
        without: Option<NodeId>,
    ) -> usize {
        let counted = self.replicas(set, without).filter(|it| self.counts_in_reads(it, partition));
        self.facts.in_ring_size(counted.count(), set)
    }

    /// The copies that a put can store, on replicas and on the fallbacks that stand in for others.
    pub(crate) fn writable(
        &self,
        partition: usize,
        set: &[NodeId],
        without: Option<NodeId>,
    ) -> usize {
        let replicas = self.replicas(set, without).filter(|m| self.counts_in_writes(m, partition));
        let fallbacks = self.fallbacks.iter().copied();
        let fallbacks = fallbacks.filter(|m| !set.contains(&m.id) && Some(m.id) != without);
        let holders = replicas.chain(fallbacks);
        if !self.facts.counts_copies_by_zone {
            return self.facts.in_ring_size(holders.take(set.len()).count(), set);
        }
        // All copies end on replicas, so no more zones count than the replicas are in.
        let members = self.facts.members.iter().filter(|member| set.contains(&member.id));
        self.facts.in_ring_size(count_zones(holders, count_zones(members, set.len())), set)
    }

    /// Whether enough replicas can vote on a write of a linearizable bucket. Fallbacks never vote, and
    /// during a transfer both replica sets need a majority.
    pub(crate) fn has_majority(
        &self,
        partition: usize,
        set: &[NodeId],
        without: Option<NodeId>,
    ) -> bool {
        let voters =
            |set| self.replicas(set, without).filter(|m| self.counts_in_writes(m, partition));
        let mut sets = self.moving.get(&partition).into_iter().flatten();
        voters(set).filter(|member| self.counts_in_reads(member, partition)).count()
            >= majority_of(set)
            && sets.all(|set| voters(set).count() >= majority_of(set))
    }

    fn replicas(
        &self,
        set: &[NodeId],
        without: Option<NodeId>,
    ) -> impl Iterator<Item = &'a Member> {
        let others = set.iter().filter(move |id| Some(**id) != without);
        others.filter_map(|id| self.nodes.get(id).copied())
    }

    fn counts_in_writes(&self, member: &Member, partition: usize) -> bool {
        let figures = member.figures.as_ref();
        figures.is_none_or(|f| stores_puts(f) && !f.forgotten_promises.contains(partition))
    }

    fn counts_in_reads(&self, member: &Member, partition: usize) -> bool {
        let Some(figures) = &member.figures else { return true };
        !self.wholly_incomplete.contains(&member.id)
            && !figures.incomplete_copies.as_ref().is_some_and(|set| set.contains(partition))
            && !figures.forgotten_promises.contains(partition)
    }
}

fn stores_puts(figures: &Figures) -> bool {
    !figures.storage_stopped && !figures.disk_full
}

/// How many zones the members are in, up to `most`.
fn count_zones<'a>(members: impl Iterator<Item = &'a Member>, most: usize) -> usize {
    let mut zones = BTreeSet::new();
    members.filter(|member| zones.insert(&member.zone)).take(most).count()
}

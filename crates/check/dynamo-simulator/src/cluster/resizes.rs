//! Operators change N, and the simulator checks the rules that make this safe (protocol rule 17).
//!
//! A write that a majority has acknowledged must be on the disks of a majority of each set, and of a
//! majority of the next set at each decision. A read overlaps a write if both have asked for a
//! majority, or if their numbers suffice for the key's largest set.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::evidence::Resized;
use dynamo_checker::history::{HostIndex, KeyIndex, Outcome, WriteId, WriteKind};
use dynamo_membership::MemberStatus;
use dynamo_messages::{ClusterChange, Options, Request};
use dynamo_protocol::{Column, Node, rows};
use dynamo_register::requests::write_sets;
use dynamo_register::{AcceptorState, Register};
use dynamo_ring::ReplicaSet;
use dynamo_types::{BucketSettings, Durability, Instant, PartitionId, Profile, Replication};
use dynamo_versioning::{Dot, DotSet};

use super::{Cluster, PlacedKey};
use crate::markers::Marker;
use crate::theme::Theme;

#[derive(Debug, Default)]
pub(super) struct Resizes {
    /// The numbers that commits have named.
    named: BTreeSet<u8>,
    /// The sizes of each partition's stored replica sets, except that of the genesis.
    stored: BTreeMap<PartitionId, BTreeSet<Replication>>,
    /// The w that each write under way has named, if any, and its bucket's settings.
    asked: BTreeMap<WriteId, (Option<u8>, BucketSettings)>,
    /// When a node last stored each partition's configuration.
    stored_at: BTreeMap<PartitionId, Instant>,
    /// The writes that ask for at least a majority, and have not had a relaxed quorum.
    majority_writes: BTreeSet<WriteId>,
    majority_reads: BTreeSet<(u16, Instant)>,
}

impl Cluster {
    /// The greatest N that operators have wanted so far.
    pub(super) fn greatest_replication(&self) -> u8 {
        self.resizes.named.iter().copied().fold(self.options.replication.get(), u8::max)
    }

    /// The N that the serving nodes show; the smallest if they differ.
    pub(super) fn shown_replication(&self) -> Replication {
        if self.resizes.named.is_empty() {
            return self.options.replication;
        }
        let hosts = self.serving_hosts().into_iter();
        let machines = hosts.filter_map(|host| self.machine(host));
        machines.map(|node| node.replication()).min().unwrap_or(self.options.replication)
    }

    /// Settings for the N of the genesis, with the least r and w that they may mean in this run.
    pub(super) fn at_least(&self, settings: BucketSettings) -> BucketSettings {
        least_of(settings, self.options.replication, &self.options.possible_sizes())
    }

    /// Lets the r and w of a request for settings refer to the N of the genesis.
    pub(super) fn for_genesis(&self, request: Request) -> Request {
        request.for_replication(self.options.resizes.is_some().then_some(self.options.replication))
    }

    /// Sometimes a new N, with the joins of all nodes that wait.
    pub(super) fn draw_resize(
        &mut self,
        host: HostIndex,
    ) -> Option<(Vec<ClusterChange>, Replication)> {
        let range = self.options.resizes.clone()?;
        let node = self.hosts[host].machine.as_ref()?;
        let is_overdue = node.replication().get() < *range.start();
        if !is_overdue && !self.fault_random.chance(400) {
            return None;
        }
        let staying = node.members().iter().filter(|(_, it)| it.status < MemberStatus::Leaving);
        let staying: Vec<_> = staying.map(|(id, member)| (id, member.status)).collect();
        let most = u8::try_from(staying.len()).ok()?.min(*range.end());
        let n = (most >= *range.start())
            .then(|| self.fault_random.between((*range.start()).into(), most.into()))?;
        let joining = staying.iter().filter(|(_, status)| *status == MemberStatus::Joining);
        let joins = joining.map(|(id, _)| ClusterChange::Join { node: id.to_string() });
        Some((joins.collect(), Replication::new(u8::try_from(n).ok()?).ok()?))
    }

    /// The N to try for a plan after the faults: none, then each from the greatest down.
    pub(super) fn replications_to_try(&self) -> Vec<Option<Replication>> {
        let sizes = (1..=self.greatest_replication()).rev().map(|n| Replication::new(n).ok());
        let sizes = sizes.filter(|_| !self.resizes.named.is_empty());
        [None].into_iter().chain(sizes).collect()
    }

    pub(crate) fn note_named_replication(&mut self, n: Option<Replication>) {
        self.resizes.named.extend(n.map(Replication::get));
    }

    /// The disk that the theme of growth may lose: that of the first node, once every key has three copies.
    pub(super) fn disk_to_lose(&self, drawn: HostIndex) -> Option<HostIndex> {
        if self.options.theme != Some(Theme::Growth) {
            return Some(drawn);
        }
        let first = self.machine(HostIndex(0))?;
        (first.replication().get() >= 3).then_some(HostIndex(0))
    }

    pub(super) fn note_read_begun(&mut self, client: usize, bucket: usize, options: &Options) {
        if self.asks_majority(options.r, bucket, |settings| settings.r) {
            self.resizes
                .majority_reads
                .insert((u16::try_from(client).expect("few clients"), self.now));
        }
    }

    pub(super) fn note_write_begun(
        &mut self,
        id: WriteId,
        (bucket, settings): (usize, BucketSettings),
        options: &Options,
    ) {
        if self.options.resizes.is_some() {
            self.resizes.asked.insert(id, (options.w, settings));
        }
        if self.asks_majority(options.w, bucket, |settings| settings.w) {
            self.resizes.majority_writes.insert(id);
        }
    }

    /// A write has begun with the w of the genesis. Gives it the least w that it may have meant for the sets
    /// that its key has had until now.
    pub(super) fn note_write_ended(&mut self, id: WriteId) {
        let Some((own, settings)) = self.resizes.asked.remove(&id) else { return };
        let sizes = self.sizes_of(self.key(self.history.write(id).key).partition);
        let least_named = |w: u8| {
            // A request's own number refers to the N that its node has shown, and that may be any.
            let all = self.resizes.stored.values().flatten().chain([&self.options.replication]);
            let least = |shown: &Replication| {
                let usual = BucketSettings::of_profile(Profile::default(), *shown);
                least_of(BucketSettings { r: shown.get(), w, ..usual }, *shown, &sizes).w
            };
            all.filter(|shown| shown.get() >= w).map(least).fold(w, u8::min)
        };
        self.history.writes[id.index()].w =
            own.map_or_else(|| least_of(settings, self.options.replication, &sizes).w, least_named);
    }

    /// The sizes that a partition's sets have had until now.
    fn sizes_of(&self, partition: PartitionId) -> Vec<Replication> {
        let stored = self.resizes.stored.get(&partition).into_iter().flatten();
        stored.copied().chain([self.options.replication]).collect()
    }

    /// The size of the smallest set to which a running node sends a partition's writes.
    pub(super) fn smallest_set_at(&self, host: HostIndex, partition: PartitionId) -> usize {
        let node = self.hosts[host].machine.iter();
        let sets = node.flat_map(|node| write_sets(&node.register_version(partition)));
        sets.map(|set| set.len()).min().unwrap_or(self.options.replication.get().into())
    }

    fn asks_majority(&self, own: Option<u8>, bucket: usize, of: fn(BucketSettings) -> u8) -> bool {
        let (settings, genesis) = (self.buckets[bucket].settings, self.options.replication);
        let asked = |size| own.unwrap_or_else(|| of(settings.translated(genesis, size)));
        self.options.resizes.is_some()
            && self.options.possible_sizes().into_iter().all(|size| asked(size) >= size.majority())
    }

    /// Checks a configuration that a node stores. `is_new_decision` says that no node has stored its next epoch.
    pub(super) fn observe_sizes(
        &mut self,
        partition: PartitionId,
        register: &Register,
        is_new_decision: bool,
    ) {
        self.resizes.stored_at.insert(partition, self.now);
        let next = register.movement.map(|movement| movement.next);
        for size in [register.current].into_iter().chain(next).map(|set| set.replication()) {
            if size != self.options.replication {
                self.resizes.stored.entry(partition).or_default().insert(size);
            }
        }
        let Some(next) = next else { return };
        let size = next.replication();
        if size != self.options.replication && !self.resizes.named.contains(&size.get()) {
            self.report_anomaly(format!("{partition} gets {size:?}, which no plan has named"));
        }
        if is_new_decision && next.len() != register.current.len() {
            self.markers.hit_if(Marker::SetShrunk, register.is_shrinking());
            self.markers.hit_if(Marker::SetGrown, !register.is_shrinking());
            self.check_decision(partition, next);
        }
    }

    /// At a decision, a majority of the next set has every living write that a majority has acknowledged.
    fn check_decision(&mut self, partition: PartitionId, next: ReplicaSet) {
        let is_removed = |node| self.index_of(node).is_some_and(|it| self.is_removed_anywhere(it));
        if next.iter().any(is_removed) {
            return;
        }
        let of_partition =
            |id: &&WriteId| self.key(self.history.write(**id).key).partition == partition;
        let mut writes = self.resizes.majority_writes.iter().filter(of_partition);
        if let Some(id) = writes.find(|id| self.is_short_of_majority(**id, next)) {
            self.report_anomaly(format!(
                "{partition} decides {next:?}, of which no majority has {id}"
            ));
        }
    }

    /// A write that began and ended under one configuration is on a majority of each of its sets.
    pub(super) fn check_acknowledged(&mut self, id: WriteId, is_regular: bool) {
        if !is_regular {
            self.resizes.majority_writes.remove(&id);
        }
        let write = self.history.write(id);
        let partition = self.key(write.key).partition;
        let is_steady =
            self.resizes.stored_at.get(&partition).is_some_and(|at| *at < write.invoked);
        if !is_steady || !self.resizes.majority_writes.contains(&id) {
            return;
        }
        let Some(register) = self.register_of_all(partition) else { return };
        if let Some(set) =
            write_sets(&register).into_iter().find(|set| self.is_short_of_majority(id, *set))
        {
            self.report_anomaly(format!("{id} is acknowledged, but no majority of {set:?} has it"));
        }
    }

    /// A partition's configuration, if it is the same on all disks and in all running nodes.
    fn register_of_all(&self, partition: PartitionId) -> Option<Register> {
        let mut all = BTreeSet::new();
        for host in &self.hosts {
            let row = host.disk.peek(Column::Meta, &rows::register_key(partition))?;
            all.insert(AcceptorState::decode(row).ok()?.register);
            all.extend(host.machine.as_ref().map(|node| node.register_version(partition)));
        }
        all.pop_first().filter(|_| all.is_empty())
    }

    /// Whether a value that replicas have acknowledged without hints still lives, and yet is missing from a
    /// majority of this set. No lost or damaged disk excuses that.
    fn is_short_of_majority(&self, id: WriteId, set: ReplicaSet) -> bool {
        let write = self.history.write(id);
        let is_judged = write.kind == WriteKind::Value
            && matches!(write.outcome, Outcome::Acknowledged(receipt) if receipt.hints == 0)
            && self.history.key(write.key).durability == Durability::Synced
            && self.options.expiry.is_none()
            && !self.media_have_failed();
        let Some([minted]) = self.observer.minted.get(&id).map(Vec::as_slice).filter(|_| is_judged)
        else {
            return false;
        };
        let holders = self.living_holders(write.key, minted.dot);
        let has_it = |node: &_| self.index_of(*node).is_some_and(|host| holders.contains(&host));
        !holders.is_empty()
            && set.iter().filter(has_it).count() < set.replication().majority().into()
    }

    /// The nodes whose own copies hold a version; none if any node has replaced or collected it.
    fn living_holders(&self, key: KeyIndex, dot: Dot) -> Vec<HostIndex> {
        let PlacedKey { name, partition, .. } = self.key(key);
        let mut holders = Vec::new();
        for host in self.host_indices() {
            let record = self.own_record(host, name).unwrap_or_default();
            let has_it = |node: &Node| node.has_incorporated(*partition, &DotSet::from_iter([dot]));
            if record.sibling(dot).is_some() {
                holders.push(host);
            } else if record.covers(dot) || self.machine(host).is_some_and(has_it) {
                return Vec::new();
            }
        }
        holders
    }

    /// No node shows an N above the size of a set that it knows. At rest, all sets have the size of the plan.
    pub(super) fn check_shown_replication(&mut self, is_at_rest: bool) {
        for host in self.serving_hosts() {
            let Some(node) = self.machine(host) else { continue };
            let (shown, planned) = (node.replication(), node.planned_replication());
            let sizes: BTreeSet<Replication> =
                node.read_sets().map(|set| set.replication()).collect();
            let is_uneven = sizes.len() > 1 || planned.is_some_and(|n| !sizes.contains(&n));
            if sizes.first() < Some(&shown) || is_at_rest && is_uneven {
                self.report_anomaly(format!(
                    "{host} shows {shown:?} and plans {planned:?} for sets of {sizes:?}"
                ));
            }
        }
    }

    /// What the checker must know if N has changed.
    pub(super) fn resized(&self) -> Option<Resized> {
        self.resizes.stored.first_key_value()?;
        let most = |key| {
            self.sizes_of(self.key(key).partition).into_iter().map(|it| it.get().into()).max()
        };
        let begun =
            |id: &WriteId| (self.history.write(*id).client, self.history.write(*id).invoked);
        Some(Resized {
            majority_writes: self.resizes.majority_writes.iter().map(begun).collect(),
            majority_reads: self.resizes.majority_reads.clone(),
            most_replicas: self
                .history
                .key_indices()
                .filter_map(|key| Some((key, most(key)?)))
                .collect(),
        })
    }
}

/// Settings for `from` replicas, with the least r and w that they mean for any of these sizes.
pub(super) fn least_of(
    settings: BucketSettings,
    from: Replication,
    sizes: &[Replication],
) -> BucketSettings {
    let all = sizes.iter().map(|size| settings.translated(from, *size));
    all.fold(settings, |least, it| BucketSettings {
        r: least.r.min(it.r),
        w: least.w.min(it.w),
        ..least
    })
}

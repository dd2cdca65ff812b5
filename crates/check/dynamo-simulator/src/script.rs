//! A calm cluster that a test drives by hand, for histories that are worth replaying step by step.

mod overloaded;

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_membership::{Liveness, MemberStatus};
use dynamo_messages::{ClusterChange, Mutation, Options, Reply, Request, TransfersView};
use dynamo_protocol::{
    AntiEntropyCounters, BudgetConfig, Column, Counters, MemberInfo, Node, Timing, rows,
};
use dynamo_register::Register;
use dynamo_ring::{RingMember, Zone, preference_list};
use dynamo_types::limits::VALUE_BYTES_CEILING;
use dynamo_types::{
    Bucket, BucketSettings, Durability, Instant, Key, Limits, NodeId, ObjectName, PartitionCount,
    PartitionId, Position, Profile, Replication, RequestId,
};
use dynamo_versioning::Content;

use crate::cluster::Cluster;
use crate::disk::{Crash, DiskKnobs};
use crate::network::NetworkKnobs;
use crate::options::{Programs, SeedOptions, WorkloadKnobs};

/// A cluster that a test drives step by step. Nothing fails in it except what the script causes.
#[derive(Debug)]
pub struct Script {
    cluster: Cluster,
    requests: u128,
    /// Records sent in exchanges by the processes that [`Script::crash`] has ended.
    sent_before: u64,
    /// Whether transfers were cancelled, and no change was committed since.
    cancelled: bool,
}

/// What a read showed, and the context for the next put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// The values, sorted.
    pub values: Vec<String>,
    /// The context.
    pub context: String,
}

impl Script {
    /// A running cluster of this many nodes, with N = 3.
    ///
    /// # Panics
    /// If there are fewer than three nodes.
    #[must_use]
    pub fn new(nodes: u8) -> Self {
        Self::of(calm(nodes))
    }

    /// Like [`Script::new`], but without anti-entropy: only requests and hints repair replicas.
    ///
    /// # Panics
    /// If there are fewer than three nodes.
    #[must_use]
    pub fn without_anti_entropy(nodes: u8) -> Self {
        let mut options = calm(nodes);
        options.timing.anti_entropy_interval = Duration::from_secs(24 * 3600);
        Self::of(options)
    }

    /// Like [`Script::new`], but with few failure zones, by which copies count. The nodes are dealt
    /// out to the zones in turn.
    ///
    /// # Panics
    /// If there are fewer than three nodes.
    #[must_use]
    pub fn in_zones(nodes: u8, zones: u8) -> Self {
        Self::of(SeedOptions { zones: Some(zones), ..calm(nodes) })
    }

    /// Like [`Script::new`], but with values up to the largest configurable size, and with lanes that
    /// lose what exceeds their queues.
    ///
    /// # Panics
    /// If there are fewer than three nodes.
    #[must_use]
    pub fn with_limited_lanes(nodes: u8) -> Self {
        let mut options = calm(nodes);
        options.limits.value_bytes_max = VALUE_BYTES_CEILING;
        options.network.lane_bytes_per_second = Some(500_000_000);
        Self::of(options)
    }

    /// A running cluster with spare nodes, which have announced themselves and hold nothing.
    ///
    /// # Panics
    /// If there are fewer than three members, or if the members do not hear of the spare nodes.
    #[must_use]
    pub fn with_spares(members: u8, spares: u8) -> Self {
        let mut options = calm(members + spares);
        options.founders = members;
        let mut script = Self::of(options);
        let all = script.hosts();
        let known = |script: &Self| {
            let known = |host: &HostIndex| all.iter().all(|other| script.knows(*host, *other));
            all.iter().all(known)
        };
        let heard = script.wait_for(Duration::from_secs(10), Duration::from_millis(100), known);
        assert!(heard, "the spare nodes did not make themselves known");
        script
    }

    fn of(options: SeedOptions) -> Self {
        assert!(options.nodes >= 3, "N is 3");
        let mut cluster = Cluster::new(options, false);
        cluster.start_all();
        cluster.advance_to(Instant(2_000_000_000));
        Self { cluster, requests: 0, sent_before: 0, cancelled: false }
    }

    /// All nodes, with the key's replicas at genesis first.
    #[must_use]
    pub fn replicas_first(&self, key: &str) -> Vec<HostIndex> {
        let position = Position::of_object(&name(key));
        let (_, set) = self.cluster.config.layout.replicas_of(position);
        let mut hosts: Vec<HostIndex> =
            set.iter().filter_map(|node| self.cluster.index_of(node)).collect();
        let others = self.cluster.host_indices().filter(|host| !hosts.contains(host));
        let others: Vec<HostIndex> = others.collect();
        hosts.extend(others);
        hosts
    }

    /// All nodes in the order in which they are asked to hold a key at genesis, if copies count by
    /// member: the replicas, then the fallbacks.
    #[must_use]
    pub fn preference_list(&self, key: &str) -> Vec<HostIndex> {
        let config = &self.cluster.config;
        let member = |info: &MemberInfo| RingMember {
            node: info.node,
            weight: info.weight,
            zone: Zone::new(info.zone.as_str()),
        };
        let members: Vec<RingMember> = config.members.iter().map(member).collect();
        let list = preference_list(&config.layout, self.partition_of(key), &members);
        list.map(|node| self.host_of(node)).collect()
    }

    /// Puts a value and returns the reply.
    pub fn put(&mut self, at: HostIndex, key: &str, value: &str, contexts: &[&str]) -> Reply {
        self.mutate(at, key, Some(value), contexts, Options::default())
    }

    /// Puts a value, or a tombstone if there is none, with these options. Returns the reply.
    ///
    /// # Panics
    /// If the node does not answer in time.
    pub fn mutate(
        &mut self,
        at: HostIndex,
        key: &str,
        value: Option<&str>,
        contexts: &[&str],
        options: Options,
    ) -> Reply {
        self.requests += 1;
        let request = RequestId(self.requests);
        self.attempt(at, key, value, contexts, options, (request, false))
    }

    /// The request id of the last write.
    #[must_use]
    pub fn last_request(&self) -> RequestId {
        RequestId(self.requests)
    }

    /// Sends a put again under its request id, and returns the reply.
    pub fn retry(
        &mut self,
        at: HostIndex,
        key: &str,
        value: &str,
        contexts: &[&str],
        request: RequestId,
    ) -> Reply {
        self.attempt(at, key, Some(value), contexts, Options::default(), (request, true))
    }

    fn attempt(
        &mut self,
        at: HostIndex,
        key: &str,
        value: Option<&str>,
        contexts: &[&str],
        options: Options,
        (request, retry): (RequestId, bool),
    ) -> Reply {
        let content = value.map_or(Content::Tombstone, |value| Content::Value {
            bytes: Bytes::copy_from_slice(value.as_bytes()),
            content_type: "text/plain".into(),
        });
        let contexts = contexts.iter().map(|context| (*context).to_owned()).collect();
        let mutation =
            Mutation { contexts, retry, options, ..Mutation::new(name(key), content, request) };
        self.cluster.ask_one(at, Request::Mutate(mutation)).expect("a live node answers")
    }

    /// Reads a key and returns the reply. Without `r`, the bucket's r applies.
    ///
    /// # Panics
    /// If the node does not answer in time.
    pub fn get(&mut self, at: HostIndex, key: &str, r: Option<u8>) -> Reply {
        self.get_with(at, key, Options { r, ..Options::default() })
    }

    /// Reads a key with these options, and returns the reply.
    ///
    /// # Panics
    /// If the node does not answer in time.
    pub fn get_with(&mut self, at: HostIndex, key: &str, options: Options) -> Reply {
        let request = Request::Get { name: name(key), options };
        self.cluster.ask_one(at, request).expect("a live node answers")
    }

    /// Reads a key, which must succeed.
    ///
    /// # Panics
    /// If the get fails.
    pub fn read(&mut self, at: HostIndex, key: &str) -> Shown {
        match self.get(at, key, None) {
            Reply::Object(object) => {
                let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
                let mut values: Vec<String> =
                    object.siblings.iter().map(|sibling| text(&sibling.value)).collect();
                values.sort_unstable();
                Shown { values, context: object.context }
            }
            other => panic!("{at} answers a get with {other:?}"),
        }
    }

    /// Makes the bucket of all keys `buffered`: one replica syncs each write, and the others
    /// acknowledge it from memory.
    ///
    /// # Panics
    /// If the node does not accept the settings.
    pub fn buffer_writes(&mut self) {
        let n = self.cluster.config.layout.replication();
        let mut settings = BucketSettings::of_profile(Profile::BusinessLogic, n);
        settings.durability = Durability::Buffered;
        self.set_bucket(settings);
    }

    /// Gives the bucket of all keys the settings of this profile.
    ///
    /// # Panics
    /// If the node does not accept the settings.
    pub fn set_profile(&mut self, profile: Profile) {
        let n = self.cluster.config.layout.replication();
        self.set_bucket(BucketSettings::of_profile(profile, n));
    }

    /// Gives all later puts this time to live.
    ///
    /// # Panics
    /// If the node does not accept the settings.
    pub fn expire_after(&mut self, time_to_live: Duration) {
        let n = self.cluster.config.layout.replication();
        let settings = BucketSettings::of_profile(Profile::BusinessLogic, n);
        self.set_bucket(BucketSettings { expiry: Some(time_to_live), ..settings });
    }

    /// Moves a node's wall clock ahead, or back if the number is negative.
    pub fn shift_clock(&mut self, host: HostIndex, seconds: i64) {
        self.cluster.host(host).wall.offset_microseconds += seconds * 1_000_000;
    }

    /// Restarts a node, and takes a snapshot of its machine with the memory of the new process.
    pub fn take_snapshot(&mut self, host: HostIndex) {
        self.cluster.take_snapshot(host);
    }

    /// Sets a node's disk and memory back to its snapshot.
    ///
    /// # Panics
    /// If no snapshot was taken.
    pub fn revert_to_snapshot(&mut self, host: HostIndex) {
        self.cluster.revert_to_snapshot(host);
    }

    fn set_bucket(&mut self, settings: BucketSettings) {
        let bucket = name("any").bucket;
        let reply = self.cluster.ask_one(HostIndex(0), Request::PutBucket { bucket, settings });
        assert!(matches!(reply, Some(Reply::Bucket { .. })), "{reply:?}");
        self.wait(Duration::from_secs(2));
    }

    /// Lets time pass in steps until a condition holds. Returns whether it did so within the time.
    pub fn wait_for(
        &mut self,
        within: Duration,
        step: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> bool {
        let until = self.cluster.now() + within;
        while !condition(self) {
            if self.cluster.now() >= until {
                return false;
            }
            self.wait(step);
        }
        true
    }

    /// How long the script has run in virtual time.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.cluster.now().saturating_since(Instant::ZERO)
    }

    /// Lets time pass until this long after the beginning.
    pub fn wait_until(&mut self, since_start: Duration) {
        self.cluster.advance_to(Instant::ZERO + since_start);
    }

    /// Lets time pass.
    pub fn wait(&mut self, time: Duration) {
        self.cluster.advance_to(self.cluster.now() + time);
    }

    /// Cuts a node off from all others (`true`), or connects it again.
    pub fn isolate(&mut self, host: HostIndex, cut: bool) {
        for other in self.hosts().into_iter().filter(|other| *other != host) {
            self.cut(host, other, cut);
        }
    }

    /// Cuts two nodes off from each other (`true`), or connects them again.
    pub fn cut(&mut self, one: HostIndex, other: HostIndex, cut: bool) {
        let cluster = &mut self.cluster;
        for link in [(one, other), (other, one)] {
            cluster.network.set_cut(cluster.now, link, cut, &mut cluster.queue);
        }
    }

    /// Cuts a group of nodes off from all others (`true`), or connects it again.
    pub fn split(&mut self, group: &[HostIndex], cut: bool) {
        for other in self.hosts().into_iter().filter(|other| !group.contains(other)) {
            for host in group {
                self.cut(*host, other, cut);
            }
        }
    }

    /// Pauses a node: it handles nothing, and sends and receives nothing.
    pub fn pause(&mut self, host: HostIndex) {
        let cluster = &mut self.cluster;
        cluster.host(host).paused = true;
        cluster.network.set_paused(cluster.now, host, true, &mut cluster.queue);
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, host: HostIndex) {
        self.cluster.resume(host);
    }

    /// Ends a process. It starts again within seconds.
    pub fn crash(&mut self, host: HostIndex, crash: Crash) {
        self.sent_before += self.machine(host).map_or(0, |node| node.anti_entropy().records_sent);
        self.cluster.crash(host, crash);
    }

    /// Makes a node's row of a key unreadable; returns false if the node has no such row.
    pub fn damage(&mut self, host: HostIndex, key: &str) -> bool {
        let row = rows::object_key(&name(key));
        self.cluster.host(host).disk.damage(Column::Objects, row)
    }

    /// Ends a process and empties its disk. It starts again within seconds, and its shell knows of
    /// the loss. Does nothing if this method or [`Script::lose_disks`] has already destroyed a
    /// disk.
    pub fn lose_disk(&mut self, host: HostIndex) {
        self.cluster.lose_disk(host);
    }

    /// Destroys the disks of several nodes at once, as if they shared a machine. The nodes start
    /// again within seconds, and their shells know of the loss.
    pub fn lose_disks(&mut self, hosts: &[HostIndex]) {
        for host in hosts {
            self.cluster.destroy_disk(*host);
        }
    }

    /// Ends a process and empties its disk, and its shell does not know of the loss. This happens
    /// if the identity directory is lost too, and is restored from a copy.
    pub fn lose_disk_unnoticed(&mut self, host: HostIndex) {
        if self.cluster.crash(host, Crash::Power) {
            self.cluster.host(host).disk.wipe();
        }
    }

    /// Makes a disk slower by this factor.
    pub fn slow_disk(&mut self, host: HostIndex, times: u32) {
        self.cluster.host(host).disk.slowness = times;
    }

    /// Cuts the power of all nodes at once. They start again within seconds.
    pub fn power_cut(&mut self) {
        for host in self.cluster.host_indices() {
            self.cluster.crash(host, Crash::Power);
        }
    }

    /// What one node thinks of another node's liveness.
    ///
    /// # Panics
    /// If the observer does not run.
    #[must_use]
    pub fn liveness(&self, observer: HostIndex, subject: HostIndex) -> Liveness {
        self.cluster.liveness(observer, subject).expect("the observer runs")
    }

    /// All nodes.
    #[must_use]
    pub fn hosts(&self) -> Vec<HostIndex> {
        self.cluster.host_indices().collect()
    }

    /// Whether a node's disk has a readable row of a key.
    #[must_use]
    pub fn has_row(&self, host: HostIndex, key: &str) -> bool {
        let row = rows::object_key(&name(key));
        self.cluster.hosts[host.index()].disk.has(Column::Objects, &row)
    }

    /// How often the running processes have noticed that their disk was set back.
    #[must_use]
    pub fn rollbacks_noticed(&self) -> u64 {
        let machines = self.cluster.hosts.iter().filter_map(|host| host.machine.as_ref());
        machines.map(|machine| machine.counters().rollbacks_noticed).sum()
    }

    /// How many hints a node's disk keeps.
    #[must_use]
    pub fn hints(&self, host: HostIndex) -> usize {
        self.cluster.hosts[host.index()].disk.rows(Column::Hints).count()
    }

    /// The counters of a node's current process.
    ///
    /// # Panics
    /// If the node does not run.
    #[must_use]
    pub fn counters(&self, host: HostIndex) -> Counters {
        let machine = self.cluster.hosts[host.index()].machine.as_ref();
        *machine.expect("the node runs").counters()
    }

    /// Whether a node's process runs.
    #[must_use]
    pub fn runs(&self, host: HostIndex) -> bool {
        self.cluster.hosts[host.index()].machine.is_some()
    }

    /// How many of a node's copies of partitions are incomplete.
    ///
    /// # Panics
    /// If the node does not run.
    #[must_use]
    pub fn incomplete_partitions(&self, host: HostIndex) -> usize {
        let machine = self.cluster.hosts[host.index()].machine.as_ref();
        machine.expect("the node runs").incomplete_partitions()
    }

    /// How often the nodes have stored a record or a hint, or deleted a record.
    #[must_use]
    pub fn object_rows_written(&self) -> u64 {
        self.cluster.object_rows_written
    }

    /// The nodes whose disks have a readable row of a key.
    #[must_use]
    pub fn holders(&self, key: &str) -> Vec<HostIndex> {
        self.hosts().into_iter().filter(|host| self.has_row(*host, key)).collect()
    }

    /// How many object rows a node's disk has.
    #[must_use]
    pub fn object_rows(&self, host: HostIndex) -> usize {
        self.cluster.hosts[host.index()].disk.rows(Column::Objects).count()
    }

    /// How many bytes a node's object rows have, with their keys.
    #[must_use]
    pub fn object_bytes(&self, host: HostIndex) -> usize {
        let rows = self.cluster.hosts[host.index()].disk.rows(Column::Objects);
        rows.map(|(key, value)| key.len() + value.map_or(0, Bytes::len)).sum()
    }

    /// Whether a node has handed over its data and only serves the clients that it still has.
    ///
    /// # Panics
    /// If the node does not run.
    #[must_use]
    pub fn is_retiring(&self, host: HostIndex) -> bool {
        self.machine(host).expect("the node runs").is_retiring()
    }

    /// The targets of a node's hints for a key.
    #[must_use]
    pub fn hints_of(&self, host: HostIndex, key: &str) -> Vec<HostIndex> {
        let rows = self.cluster.hosts[host.index()].disk.rows(Column::Hints);
        let targets = rows.filter_map(|(row, _)| rows::parse_hint_key(row));
        let targets = targets.filter(|(.., of)| *of == name(key));
        targets.filter_map(|(target, ..)| self.cluster.index_of(target)).collect()
    }

    /// The anti-entropy counters of a node's current process.
    ///
    /// # Panics
    /// If the node does not run.
    #[must_use]
    pub fn exchanges_of(&self, host: HostIndex) -> AntiEntropyCounters {
        self.machine(host).expect("it runs").anti_entropy()
    }

    /// How many records all nodes have sent in exchanges, including processes that
    /// [`Script::crash`] has ended. Other faults discard a process's count.
    #[must_use]
    pub fn records_sent(&self) -> u64 {
        let machines = self.hosts().into_iter().filter_map(|host| self.machine(host));
        self.sent_before + machines.map(|node| node.anti_entropy().records_sent).sum::<u64>()
    }
}

/// Changes of the members.
impl Script {
    /// Plans a change at a node and commits it there. Returns the reply to the commit, or that to
    /// the plan if planning failed.
    ///
    /// # Panics
    /// If the node does not answer.
    pub fn change(&mut self, at: HostIndex, changes: &[ClusterChange]) -> Reply {
        match self.plan(at, changes) {
            Reply::Plan(view) => self.commit(at, changes, view.plan),
            failed => failed,
        }
    }

    /// Plans a change without committing it.
    ///
    /// # Panics
    /// If the node does not answer.
    pub fn plan(&mut self, at: HostIndex, changes: &[ClusterChange]) -> Reply {
        self.operate(at, Request::PlanChange { changes: changes.to_vec() })
    }

    /// Commits a planned change.
    ///
    /// # Panics
    /// If the node does not answer.
    pub fn commit(&mut self, at: HostIndex, changes: &[ClusterChange], plan: u128) -> Reply {
        self.cancelled = false;
        self.operate(at, Request::CommitChange { changes: changes.to_vec(), plan })
    }

    /// Cancels all transfers that are not decided yet.
    ///
    /// # Panics
    /// If the node does not answer.
    pub fn cancel(&mut self, at: HostIndex) -> Reply {
        self.cancelled = true;
        self.operate(at, Request::CancelMoves)
    }

    /// Forces the transfers through without the nodes that are given up.
    ///
    /// # Panics
    /// If the node does not answer.
    pub fn force(&mut self, at: HostIndex, given_up: &[HostIndex]) -> Reply {
        self.cancelled = false;
        let given_up = given_up.iter().map(|host| node_name(*host)).collect();
        self.operate(at, Request::ForceMoves { given_up, commit: true })
    }

    /// The transfers under way, as a node knows them.
    ///
    /// # Panics
    /// If the node does not answer with its transfers.
    pub fn transfers(&mut self, at: HostIndex) -> TransfersView {
        match self.operate(at, Request::Transfers) {
            Reply::Transfers(view) => view,
            other => panic!("{at} answers {other:?}"),
        }
    }

    fn operate(&mut self, at: HostIndex, request: Request) -> Reply {
        self.cluster.ask_one(at, request).expect("a live node answers")
    }

    /// The node with this id.
    ///
    /// # Panics
    /// If no node of the cluster has the id.
    #[must_use]
    pub fn host_of(&self, node: NodeId) -> HostIndex {
        self.cluster.index_of(node).expect("a node of the cluster")
    }

    fn machine(&self, host: HostIndex) -> Option<&Node> {
        self.cluster.hosts[host.index()].machine.as_ref()
    }

    fn knows(&self, observer: HostIndex, subject: HostIndex) -> bool {
        self.known_status(observer, subject).is_some()
    }

    fn known_status(&self, observer: HostIndex, subject: HostIndex) -> Option<MemberStatus> {
        let members = self.machine(observer)?.members();
        let mut all = members.iter();
        let found = all.find(|(node, _)| self.cluster.index_of(*node) == Some(subject));
        found.map(|(_, member)| member.status)
    }

    /// A node's membership status, as another node knows it.
    ///
    /// # Panics
    /// If the observer does not run, or does not know the node.
    #[must_use]
    pub fn status(&self, observer: HostIndex, subject: HostIndex) -> MemberStatus {
        self.known_status(observer, subject).expect("known there")
    }

    /// The nodes that can serve requests: they run, are not paused, and no running node knows them
    /// as removed.
    #[must_use]
    pub fn serving(&self) -> Vec<HostIndex> {
        let awake = self.awake();
        let removed = |host: &HostIndex| {
            let mut seen = awake.iter().filter_map(|by| self.known_status(*by, *host));
            seen.any(|status| status == MemberStatus::Removed)
        };
        awake.iter().copied().filter(|host| !removed(host)).collect()
    }

    fn awake(&self) -> Vec<HostIndex> {
        let is_awake = |host: &HostIndex| {
            self.machine(*host).is_some() && !self.cluster.hosts[host.index()].paused
        };
        self.hosts().into_iter().filter(is_awake).collect()
    }

    /// All partitions.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.cluster.config.layout.partition_count().partitions().collect()
    }

    /// The partition of a key.
    #[must_use]
    pub fn partition_of(&self, key: &str) -> PartitionId {
        let count = self.cluster.config.layout.partition_count();
        count.partition_of(Position::of_object(&name(key)))
    }

    /// A partition's configuration, as a node knows it.
    ///
    /// # Panics
    /// If the node does not run.
    #[must_use]
    pub fn register(&self, at: HostIndex, partition: PartitionId) -> Register {
        self.machine(at).expect("the node runs").register_version(partition)
    }

    /// The replica set of a partition, as far as a node knows it to be decided.
    #[must_use]
    pub fn replica_set(&self, at: HostIndex, partition: PartitionId) -> Vec<HostIndex> {
        self.register(at, partition).settled_set().iter().map(|node| self.host_of(node)).collect()
    }

    /// The replica set that a partition is being transferred to, as a node knows it; none without a
    /// transfer.
    #[must_use]
    pub fn next_set(&self, at: HostIndex, partition: PartitionId) -> Option<Vec<HostIndex>> {
        let movement = self.register(at, partition).movement?;
        Some(movement.next.iter().map(|node| self.host_of(node)).collect())
    }

    /// Waits until all nodes that are not paused know of no unfinished transfer. Nodes that died
    /// start again meanwhile.
    ///
    /// # Panics
    /// If a transfer is still unfinished after this time.
    pub fn await_rest(&mut self, within: Duration) {
        let mut hosts = self.hosts();
        hosts.retain(|host| !self.cluster.hosts[host.index()].paused);
        self.await_rest_of(&hosts, within);
    }

    /// Waits until these nodes know of no unfinished transfer.
    ///
    /// # Panics
    /// If a transfer is still unfinished after this time.
    pub fn await_rest_of(&mut self, hosts: &[HostIndex], within: Duration) {
        let step = Duration::from_millis(100);
        if !self.wait_for(within, step, |script| script.unrest(hosts).is_none()) {
            panic!("after {within:?}: {}", self.unrest(hosts).unwrap_or_default());
        }
    }

    /// What is still unfinished for these nodes; none if they are at rest.
    #[must_use]
    pub fn unrest(&self, hosts: &[HostIndex]) -> Option<String> {
        let serving: Vec<HostIndex> = self.serving();
        for host in hosts {
            let Some(machine) = self.machine(*host) else { return Some(format!("{host} is down")) };
            if machine.unsettled_partitions() > 0 && serving.contains(host) {
                return Some(format!("{host} knows of transfers: {}", machine.moves_told()));
            }
            if machine.leftover_partitions() > 0 {
                return Some(format!("{host} still has orphaned data"));
            }
            if machine.incomplete_partitions() > 0 && serving.contains(host) {
                return Some(format!("{host} is incomplete"));
            }
        }
        let asked: Vec<HostIndex> = hosts.iter().copied().filter(|h| serving.contains(h)).collect();
        for partition in self.partitions() {
            let mut known = asked.iter().map(|host| self.register(*host, partition));
            let first = known.next()?;
            if known.any(|register| register != first) {
                return Some(format!("nodes disagree on the configuration of {partition}"));
            }
        }
        let first = *asked.first()?;
        let holds = |host: HostIndex| {
            self.partitions().into_iter().any(|id| self.replica_set(first, id).contains(&host))
        };
        for host in self.hosts() {
            let status = self.known_status(first, host);
            // Joining and leaving nodes finish by themselves, unless their transfers were
            // cancelled.
            let can_finish = !self.cancelled && hosts.contains(&host);
            let is_unfinished = match status {
                Some(MemberStatus::Joining) => holds(host) && can_finish,
                Some(MemberStatus::Leaving) => !holds(host) && can_finish,
                Some(MemberStatus::Removed) => holds(host),
                Some(MemberStatus::Active) | None => false,
            };
            if is_unfinished {
                return Some(format!("{host} is {status:?}, and holds something: {}", holds(host)));
            }
        }
        None
    }
}

/// The change that admits a joining node.
#[must_use]
pub fn join(host: HostIndex) -> ClusterChange {
    ClusterChange::Join { node: node_name(host) }
}

/// The change that makes a node hand over its data and leave.
#[must_use]
pub fn leave(host: HostIndex) -> ClusterChange {
    ClusterChange::Leave { node: node_name(host) }
}

/// The change that removes a node that is gone for good.
#[must_use]
pub fn remove(host: HostIndex) -> ClusterChange {
    ClusterChange::Remove { node: node_name(host) }
}

/// The change of a node's weight.
#[must_use]
pub fn reweight(host: HostIndex, weight: u32) -> ClusterChange {
    ClusterChange::Reweight { node: node_name(host), weight }
}

fn node_name(host: HostIndex) -> String {
    format!("n{}", host.0)
}

fn name(key: &str) -> ObjectName {
    ObjectName {
        bucket: Bucket::new("plain").expect("a good name"),
        key: Key::new(key.to_owned()).expect("a short key"),
    }
}

fn calm(nodes: u8) -> SeedOptions {
    let milliseconds = Duration::from_millis;
    SeedOptions {
        seed: 0,
        duration: Duration::ZERO,
        nodes,
        founders: nodes,
        zones: None,
        replication: Replication::new(3).expect("from 1 to 7"),
        partitions: PartitionCount::new(8).expect("a power of two"),
        timing: Timing {
            request_timeout: milliseconds(1_000),
            hop_timeout: milliseconds(200),
            ..Timing::default()
        },
        limits: Limits::default(),
        requests_max: 1_000,
        hint_bytes_max: 64 << 20,
        background: BudgetConfig::default(),
        tree_depth: 1,
        network: NetworkKnobs {
            delay_min: Duration::from_micros(100),
            delay_max: milliseconds(1),
            straggling_per_mille: 0,
            loss_per_mille: 0,
            duplicate_per_mille: 0,
            reorder: false,
            datagram_loss_per_mille: 0,
            lane_bytes_per_second: None,
        },
        disk: DiskKnobs {
            cached_per_mille: 500,
            load_max: Duration::from_micros(200),
            sync_max: milliseconds(1),
            group_max: 16,
        },
        workload: WorkloadKnobs {
            clients: 0,
            think_max: Duration::ZERO,
            patience: milliseconds(5_000),
            reply_loss_per_mille: 0,
            double_per_mille: 0,
            hot_per_mille: 0,
            keys_per_bucket: 1,
            large_per_mille: 0,
        },
        faults: Vec::new(),
        fault_pause_max: Duration::ZERO,
        drain_each_event: false,
        check_encoding: true,
        clock_offset_max: Duration::ZERO,
        programs: Programs::New,
        expiry: None,
        theme: None,
    }
}

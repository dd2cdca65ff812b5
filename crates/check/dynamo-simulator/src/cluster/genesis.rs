//! Builds a seed's cluster: members, layout, keys and clients.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dynamo_checker::evidence::Evidence;
use dynamo_checker::history::{History, HostIndex, KeyFacts, KeyIndex};
use dynamo_checker::random::{Stream, nanoseconds};
use dynamo_checker::workload::{WorkloadBucket, buckets};
use dynamo_membership::{Formats, Genesis, GenesisMember};
use dynamo_messages::{Reply, Request, RequestExtras};
use dynamo_protocol::rows::object_key;
use dynamo_protocol::{MemberInfo, NodeConfig};
use dynamo_ring::Zone;
use dynamo_types::{BucketPolicy, ClusterId, Expiry, Format, NodeId, Position};
use dynamo_versioning::ContextKey;

use super::changing::Changing;
use super::lockstep::Lockstep;
use super::{Cluster, Host, OperationCounts, PlacedKey};
use crate::disk::Disk;
use crate::markers::{Marker, Markers};
use crate::network::Network;
use crate::observer::Observer;
use crate::options::{SeedOptions, narrow};
use crate::queue::EventQueue;
use crate::requests::object;
use crate::theme::Theme;
use crate::trace::Trace;
use crate::wall_clock::WallClock;
use crate::workload::{Client, expire, keep_last_write_wins, spread_over_sites, state_slas};

impl Cluster {
    /// Builds the cluster that a seed decides. `readable` keeps the trace as text.
    #[must_use]
    pub fn new(options: SeedOptions, readable: bool) -> Self {
        let seed = options.seed;
        let mut random = Stream::new(seed, "cluster");
        let id = |index: u8| if options.lockstep { u64::from(index) + 1 } else { random.bits() };
        let nodes: Vec<NodeId> = (0..options.nodes).map(id).map(NodeId).collect();
        let (config, spares) = configure(&options, &nodes, &mut random);
        let mut buckets = buckets(options.replication, &mut random);
        buckets.iter_mut().for_each(|of| of.bucket = options.bucket(&of.bucket.to_string()));
        if options.theme == Some(Theme::Sessions) {
            keep_last_write_wins(&mut buckets);
        }
        let retry_window = Some(options.timing.retry_window);
        let mut evidence = Evidence { retry_window, ..Evidence::default() };
        let mut markers = Markers::default();
        if let Some(knobs) = &options.expiry {
            expire(&mut buckets, knobs, &mut Stream::new(seed, "expiry of puts"));
            if knobs.offset_microseconds != 0 {
                markers.hit(Marker::WrongClock);
            }
        }
        if options.network.sites.is_some() {
            spread_over_sites(&mut buckets, &mut Stream::new(seed, "policies"));
        }
        if options.has_slas {
            state_slas(&mut buckets);
        }
        let keys = name_keys(&options, &buckets);
        for (index, PlacedKey { bucket, .. }) in (0u16..).zip(&keys) {
            let time_to_live = match buckets[*bucket].put_expiry {
                Some(Expiry::After(duration)) => Some(duration),
                Some(Expiry::At(_) | Expiry::Never) => None,
                None => buckets[*bucket].settings.expiry,
            };
            let short = options.expiry.map(|knobs| knobs.short);
            evidence.times_to_live.extend(
                time_to_live.filter(|_| time_to_live == short).map(|l| (KeyIndex(index), l)),
            );
        }
        let history = History {
            keys: facts(&options, &keys, &buckets, &config, &nodes),
            ..History::default()
        };
        let hosts = nodes.iter().enumerate().map(|(i, id)| host(&options, i, *id)).collect();
        let clients = (0..options.workload.clients).map(|i| client(&options, i)).collect();
        let key_of_row = (0u16..).zip(&keys).map(|(i, key)| (object_key(&key.name), KeyIndex(i)));
        Self {
            now: dynamo_types::Instant::ZERO,
            queue: EventQueue::default(),
            hosts,
            network: Network::new(options.network.clone(), Stream::new(seed, "network"), nodes),
            shells: Vec::new(),
            lockstep: Lockstep::default(),
            clients,
            key_of_row: key_of_row.collect(),
            buckets,
            keys,
            attempts: BTreeMap::new(),
            turn_buffers: Default::default(),
            process_counter: 0,
            answers: BTreeMap::new(),
            fault_random: Stream::new(seed, "faults"),
            format_random: Stream::new(seed, "formats"),
            context_key: ContextKey::derive(&config.cluster_secret),
            storm: false,
            has_plain_admission: false,
            clients_work: false,
            raised: BTreeMap::new(),
            changing: options
                .workload
                .changes_settings
                .then(|| Changing::new(seed, options.possible_sizes())),
            linearizable: Default::default(),
            followers: Default::default(),
            range_random: Stream::new(seed, "ranges"),
            queries: super::queries::Queries::new(seed),
            node_clocks: Default::default(),
            healed_at: dynamo_types::Instant::ZERO,
            meta_damaged_at: None,
            rows_damaged_in: BTreeMap::new(),
            rows_vanished_in: BTreeMap::new(),
            object_rows_written: 0,
            typed_contents: BTreeMap::new(),
            restored_versions: BTreeSet::new(),
            contexts: BTreeMap::new(),
            observer: Observer::default(),
            spares,
            departures: 0,
            resizes: Default::default(),
            epochs: BTreeMap::new(),
            history,
            evidence,
            markers,
            operations: OperationCounts::default(),
            machine_counters: Default::default(),
            checked: Default::default(),
            trace: Trace::new(readable),
            random,
            config,
            options,
        }
    }

    /// Puts the settings of all buckets, and waits until every node has them.
    pub(super) fn declare_buckets(&mut self) {
        let declared: Vec<WorkloadBucket> =
            self.buckets.iter().filter(|bucket| bucket.declared).cloned().collect();
        let hosts: Vec<HostIndex> = self.host_indices().collect();
        for (index, of) in declared.iter().enumerate() {
            let host = hosts[index % hosts.len()];
            let (bucket, settings) = (of.bucket.clone(), of.settings);
            let mut extras = RequestExtras::default();
            extras.policy = Some(of.policy).filter(|policy| *policy != BucketPolicy::default());
            let request = Request::PutBucket { bucket, settings }.with(extras);
            match self.ask_one(host, request).as_ref().map(Reply::plain) {
                Some(Reply::Bucket { .. }) => {}
                other => self
                    .report_anomaly(format!("{host} answers the settings of a bucket: {other:?}")),
            }
        }
        for host in hosts {
            for of in &declared {
                self.await_settings(host, of);
            }
        }
    }

    /// Waits until a node has a bucket's settings. A majority stored them before the put was
    /// answered, and gossip takes them to the others.
    fn await_settings(&mut self, host: HostIndex, of: &WorkloadBucket) {
        let mut last = None;
        for _ in 0..20 {
            let request = Request::GetBucket { bucket: of.bucket.clone() };
            last = self.ask_one(host, request);
            if let Some((Reply::Bucket { settings, .. }, extras)) =
                last.clone().map(Reply::into_parts)
                && (settings, extras.policy(0)) == (of.settings, of.policy)
            {
                return;
            }
            self.pass(core::time::Duration::from_millis(500));
        }
        self.report_anomaly(format!("{host} lacks a bucket's new settings: {last:?}"));
    }
}

fn configure(
    options: &SeedOptions,
    nodes: &[NodeId],
    random: &mut Stream,
) -> (NodeConfig, Vec<MemberInfo>) {
    // In lockstep, all nodes have the same weight and a zone of their own.
    let (zones_min, weight_max) = if options.lockstep { (options.nodes, 1) } else { (1, 3) };
    let drawn = random.between(zones_min.into(), options.nodes.into());
    let zone_count =
        options.zones.or(options.network.sites.map(|sites| sites.count)).map_or(drawn, u64::from);
    let mut genesis_members: Vec<GenesisMember> = (0u64..)
        .zip(nodes)
        .map(|(index, node)| GenesisMember {
            node: *node,
            name: format!("n{index}"),
            address: format!("n{index}:7100"),
            http_address: format!("n{index}:8100"),
            weight: narrow(random.between(1, weight_max)),
            zone: Zone::new(format!("z{}", index % zone_count)),
        })
        .collect();
    let spares = genesis_members.split_off(usize::from(options.founders));
    let spares = spares.iter().map(MemberInfo::from).collect();
    let members = genesis_members.iter().map(MemberInfo::from).collect();
    let genesis = Genesis {
        cluster: ClusterId(u128::from(random.bits())),
        replication: options.replication,
        partition_count: options.partitions,
        members: genesis_members,
        ca_fingerprint: [7; 32],
    };
    let layout = genesis.layout();
    let config = NodeConfig {
        node: nodes[0],
        cluster: genesis.cluster,
        cluster_secret: [9; 32],
        members,
        // Each node gets its own at its start.
        joins: None,
        announcement: None,
        layout,
        limits: options.limits,
        timing: options.timing,
        requests_max: options.requests_max,
        bytes_in_flight_max: 64 << 20,
        retries_remembered_max: 100_000,
        hint_bytes_max: options.hint_bytes_max,
        background: options.background,
        // Each node gets its own at its start.
        formats: Formats { in_use: Format::FIRST, newest: Format::FIRST },
        tree_depth: options.tree_depth,
    };
    (config, spares)
}

fn name_keys(options: &SeedOptions, buckets: &[WorkloadBucket]) -> Vec<PlacedKey> {
    let mut keys = Vec::new();
    for (index, of) in buckets.iter().enumerate() {
        for number in 0..options.workload.keys_per_bucket {
            let name = object(of.bucket.clone(), options.key("k", number.into()));
            let partition = options.partitions.partition_of(Position::of_object(&name));
            keys.push(PlacedKey { name, bucket: index, partition });
        }
    }
    keys
}

fn facts(
    options: &SeedOptions,
    keys: &[PlacedKey],
    buckets: &[WorkloadBucket],
    config: &NodeConfig,
    nodes: &[NodeId],
) -> Vec<KeyFacts> {
    let index_of =
        |node| (0..options.nodes).map(HostIndex).find(|host| nodes[host.index()] == node);
    keys.iter()
        .map(|PlacedKey { name, bucket, partition }| KeyFacts {
            name: name.clone(),
            last_write_wins: buckets[*bucket].settings.reconciliation
                == dynamo_types::Reconciliation::LastWriteWins,
            durability: buckets[*bucket].settings.durability,
            // The replicas at genesis. `await_transfers` replaces them after the last transfer.
            replicas: config.layout.replica_set(*partition).iter().filter_map(index_of).collect(),
            damaged_rows: 0,
            has_vanished: false,
        })
        .collect()
}

fn host(options: &SeedOptions, index: usize, id: NodeId) -> Host {
    let mut random = Stream::new(options.seed, &format!("host {index}"));
    let most = i64::try_from(nanoseconds(options.clock_offset_max) / 1000).expect("hours");
    let drawn = random.below(u64::try_from(2 * most + 1).expect("positive"));
    let wrong = options.expiry.filter(|knobs| usize::from(knobs.wrong_host) == index);
    let wrong = wrong.map_or(0, |knobs| knobs.offset_microseconds);
    let drift = i64::try_from(random.below(400)).expect("small") - 200;
    // With exact clocks, nothing excuses a wrong order of writes.
    let is_exact = options.theme == Some(Theme::Sessions) && most == 0;
    Host {
        id,
        machine: None,
        gate: None,
        process: 0,
        inbox: VecDeque::new(),
        finished_work: None,
        turn_pending: false,
        paused: false,
        armed: None,
        disk: Disk::new(options.disk.clone(), Stream::new(options.seed, &format!("disk {index}"))),
        wall: WallClock {
            offset_microseconds: i64::try_from(drawn).expect("hours") - most + wrong,
            drift_per_million: if is_exact { 0 } else { drift },
        },
        seed: 0,
        snapshot: None,
        monotonic_base: 0,
        dies_mid_turn: false,
        disk_lost: false,
        has_lost_marker: false,
        settings_unknown_until: dynamo_types::Instant::ZERO,
        address_changes: 0,
        journal_trimmed: None,
        addresses: BTreeMap::new(),
        newest: Format::FIRST,
        started_at: dynamo_types::Instant::ZERO,
        started_before: dynamo_types::Instant::ZERO,
    }
}

fn client(options: &SeedOptions, index: u16) -> Client {
    Client {
        random: Stream::new(options.seed, &format!("client {index}")),
        memory: BTreeMap::new(),
        current: None,
        serial: 0,
        favourite: HostIndex(u8::try_from(index % u16::from(options.nodes)).expect("few nodes")),
    }
}

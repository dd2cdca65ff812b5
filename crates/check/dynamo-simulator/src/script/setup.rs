//! The clusters that a script can begin with.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_protocol::{BudgetConfig, MemberInfo, NodeConfig, Timing};
use dynamo_types::limits::VALUE_BYTES_CEILING;
use dynamo_types::{Instant, Limits, PartitionCount, Replication};

use super::Script;
use crate::cluster::Cluster;
use crate::disk::DiskKnobs;
use crate::network::{NetworkKnobs, Sites};
use crate::options::{Programs, SeedOptions, WorkloadKnobs};
use crate::wall_clock::WallClock;

impl Script {
    /// A running cluster of this many nodes, with N = 3.
    #[must_use]
    pub fn new(nodes: u8) -> Self {
        Self::of(calm(nodes))
    }

    /// Like [`Script::new`], but without anti-entropy: only requests and hints repair replicas.
    #[must_use]
    pub fn without_anti_entropy(nodes: u8) -> Self {
        let mut options = calm(nodes);
        options.timing.anti_entropy_interval = Duration::from_secs(240 * 3600);
        Self::of(options)
    }

    /// Like [`Script::new`], but with few failure zones, by which copies count. The nodes are dealt
    /// out to the zones in turn.
    #[must_use]
    pub fn in_zones(nodes: u8, zones: u8) -> Self {
        Self::of(SeedOptions { zones: Some(zones), ..calm(nodes) })
    }

    /// Like [`Script::new`], but with values up to the largest configurable size, and with lanes that
    /// lose what exceeds their queues.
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
            all.iter().all(|at| all.iter().all(|host| script.known_status(*at, *host).is_some()))
        };
        let heard = script.wait_for(Duration::from_secs(10), Duration::from_millis(100), known);
        assert!(heard, "the spare nodes did not make themselves known");
        script
    }

    /// Three members and one spare node, with hash trees as deep as those of real nodes. Their
    /// share of background work stays at its minimum, as if requests were always slow.
    ///
    /// # Panics
    /// If `partitions` is not a power of two.
    #[must_use]
    pub fn overloaded(partitions: u32) -> Self {
        let mut options = calm(4);
        options.founders = 3;
        options.partitions = PartitionCount::new(partitions).expect("a power of two");
        options.tree_depth = 2;
        options.background.start = 1;
        options.background.window = Duration::MAX;
        Self::of(options)
    }

    /// Three nodes that are this round trip apart, with hash trees as deep as those of real nodes.
    ///
    /// # Panics
    /// If `partitions` is not a power of two.
    #[must_use]
    pub fn far_apart(partitions: u32, round_trip: Duration) -> Self {
        let mut options = calm(3);
        options.partitions = PartitionCount::new(partitions).expect("a power of two");
        options.tree_depth = 2;
        options.check_encoding = false;
        (options.network.delay_min, options.network.delay_max) = (round_trip / 2, round_trip / 2);
        Self::of(options)
    }

    /// Two sites that are this round trip apart, with N = 4 and the settings of real nodes. Each
    /// site has two members; the even nodes are in the first. A fifth node is a spare.
    ///
    /// # Panics
    /// If `partitions` is not a power of two.
    #[must_use]
    pub fn in_two_sites(partitions: u32, round_trip: Duration) -> Self {
        let mut options = SeedOptions {
            founders: 4,
            replication: Replication::new(4).expect("from 1 to 7"),
            partitions: PartitionCount::new(partitions).expect("a power of two"),
            timing: Timing::default(),
            tree_depth: 2,
            check_encoding: false,
            ..calm(5)
        };
        options.network.sites = Some(Sites { count: 2, round_trip });
        options.network.lane_bytes_per_second = Some(500_000_000);
        Self::of(options)
    }

    /// A cluster in lockstep with N = `n`: messages, disks, connections and restarts take no time,
    /// and all clocks are right. The limits are small, so that a few requests reach them.
    #[must_use]
    pub fn lockstep(nodes: u8, n: u8) -> Self {
        Self::lockstep_with(nodes, n, |_| {})
    }

    /// Like [`Script::lockstep`], after a change of its options.
    ///
    /// # Panics
    /// If `n` is not from 1 to 7.
    #[must_use]
    pub fn lockstep_with(nodes: u8, n: u8, change: impl FnOnce(&mut SeedOptions)) -> Self {
        let mut options = SeedOptions {
            lockstep: true,
            check_encoding: false,
            replication: Replication::new(n).expect("from 1 to 7"),
            timing: Timing::default(),
            limits: Limits { value_bytes_max: 1024, siblings_max: 4 },
            requests_max: 64,
            hint_bytes_max: 64 << 10,
            ..calm(nodes)
        };
        (options.network.delay_min, options.network.delay_max) = (Duration::ZERO, Duration::ZERO);
        options.disk.cached_per_mille = 1000;
        change(&mut options);
        let mut cluster = Cluster::new(options, false);
        cluster.config.bytes_in_flight_max = 64 << 10;
        cluster.config.retries_remembered_max = 1000;
        cluster.hosts.iter_mut().for_each(|host| host.wall = WallClock::default());
        Self::running(cluster, Instant::ZERO)
    }

    /// The configuration that nodes use from their next start on.
    pub fn config(&mut self) -> &mut NodeConfig {
        &mut self.cluster.config
    }

    /// Tells a node from its next start on that it has `seeds`. This changes no link.
    pub fn give_seeds(&mut self, host: HostIndex) {
        self.cluster.lockstep.seeded.insert(host);
    }

    /// What a spare node proposes about itself from its next start on.
    ///
    /// # Panics
    /// If the node is a first member.
    pub fn join_settings(&mut self, host: HostIndex) -> &mut MemberInfo {
        let id = self.id(host);
        self.cluster.spares.iter_mut().find(|spare| spare.node == id).expect("a spare node")
    }

    pub(crate) fn of(options: SeedOptions) -> Self {
        assert!(options.nodes >= 3, "N is 3");
        Self::running(Cluster::new(options, false), Instant(2_000_000_000))
    }

    fn running(mut cluster: Cluster, until: Instant) -> Self {
        cluster.start_all();
        cluster.advance_to(until);
        let mut script = Self { cluster, requests: 0, sent_before: 0, cancelled: false };
        script.finish_step();
        script
    }
}

/// A cluster with a healthy network and healthy disks, and without clients or faults.
pub(crate) fn calm(nodes: u8) -> SeedOptions {
    let milliseconds = Duration::from_millis;
    SeedOptions {
        seed: 0,
        duration: Duration::ZERO,
        nodes,
        founders: nodes,
        zones: None,
        replication: Replication::new(3).expect("from 1 to 7"),
        resizes: None,
        partitions: PartitionCount::new(8).expect("a power of two"),
        timing: Timing {
            request_timeout: milliseconds(1_000),
            hop_timeout: milliseconds(200),
            ..Timing::default()
        },
        settling_period: milliseconds(1_000),
        limits: Limits::default(),
        requests_max: 1_000,
        hint_bytes_max: 64 << 20,
        record_cache_bytes: 0,
        collection_cache_bytes: None,
        long_work_time: None,
        has_slas: false,
        admission: None,
        large_message_bytes: None,
        recent_writes_bytes: 1 << 20,
        background: BudgetConfig::default(),
        tree_depth: 1,
        network: NetworkKnobs {
            delay_min: Duration::from_micros(100),
            delay_max: milliseconds(1),
            ..NetworkKnobs::default()
        },
        disk: DiskKnobs {
            cached_per_mille: 500,
            load_max: Duration::from_micros(200),
            sync_max: milliseconds(1),
            group_max: 16,
        },
        workload: WorkloadKnobs {
            patience: milliseconds(5_000),
            keys_per_bucket: 1,
            ..WorkloadKnobs::default()
        },
        faults: Vec::new(),
        fault_pause_max: Duration::ZERO,
        drain_each_event: false,
        lockstep: false,
        check_encoding: true,
        clock_offset_max: Duration::ZERO,
        programs: Programs::New,
        expiry: None,
        theme: None,
    }
}

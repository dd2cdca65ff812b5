//! Everything that a seed decides before its run begins.
//!
//! Each seed switches off whole classes of faults at random (swarm testing): a bug that hides
//! behind one fault shows in seeds without that fault. Limits are drawn by order of magnitude, so
//! tiny ones come as often as usual ones.

use core::fmt;
use core::ops::RangeInclusive;
use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_protocol::{BudgetConfig, Timing};
use dynamo_types::limits::VALUE_BYTES_CEILING;
use dynamo_types::{Bucket, Format, Limits, PartitionCount, Replication};

use crate::disk::DiskKnobs;
use crate::network::NetworkKnobs;
use crate::theme::Theme;

/// A class of faults that the simulator causes. Seeds draw the classes in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum FaultClass {
    /// A process is killed and started again later.
    Crash,
    /// A process dies between two effects of one turn.
    CrashMidTurn,
    /// One machine loses power.
    PowerCut,
    /// All machines lose power at once.
    PowerCutAll,
    /// A machine is paused.
    Pause,
    /// A wall clock jumps.
    ClockJump,
    /// Some links are cut in both directions.
    CutLinks,
    /// One link is cut in one direction.
    CutOneWay,
    /// One node is cut off from all others.
    Isolate,
    /// A disk is slow.
    SlowDisk,
    /// A disk is full.
    FullDisk,
    /// Reads of a disk fail.
    FailingReads,
    /// A sync fails.
    FailedSync,
    /// A row is damaged.
    DamagedRow,
    /// Not a fault, but happens among them: an operator sets a bucket's settings.
    OperatorSetsBucket,
    /// A node comes back with an empty disk.
    LostDisk,
    /// A node comes back with an earlier state of its disk.
    OldDisk,
    /// Two groups cannot reach each other, and one node reaches both.
    SplitGroups,
    /// Links hold messages back while their connections stand, and then deliver them all at once.
    ClogLinks,
    /// A hint is damaged.
    DamagedHint,
    /// An object's row vanishes without a trace.
    VanishedRow,
    /// A checkpoint, a journal row or a clock report is damaged.
    DamagedMeta,
    /// Not a fault, but happens among them: operators change the members, in clusters with spare
    /// nodes.
    OperatorsChangeMembers,
}

impl FaultClass {
    /// Whether the fault takes something from a node's copies, or from its memory of them.
    pub(crate) fn harms_copies(self) -> bool {
        matches!(
            self,
            Self::DamagedRow
                | Self::DamagedMeta
                | Self::VanishedRow
                | Self::LostDisk
                | Self::OldDisk
        )
    }
}

/// Which programs the nodes run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Programs {
    /// All run the release that introduced this format.
    Old(Format),
    /// All know the newest format, with which the cluster began.
    New,
    /// The cluster began with the release that introduced this format. In the storm, each start of
    /// a node takes that program or the new one, as when nodes are upgraded one by one and rolled
    /// back. After healing, all run the new one.
    Mixed(Format),
}

/// What clients do.
#[derive(Debug, Clone, Default)]
pub struct WorkloadKnobs {
    /// Clients at work at the same time.
    pub clients: u16,
    /// The longest pause between two operations of a client.
    pub think_max: Duration,
    /// How long a client waits for an answer.
    pub patience: Duration,
    /// Replies in a thousand that get lost on their way to the client.
    pub reply_loss_per_mille: u32,
    /// Requests in a thousand that the client also sends to a second node soon after.
    pub double_per_mille: u32,
    /// Operations in a thousand on the hot key of their bucket.
    pub hot_per_mille: u32,
    /// Keys of each bucket.
    pub keys_per_bucket: u16,
    /// How many in a thousand values of the first key are large, up to the size limit.
    pub large_per_mille: u32,
    /// Operations in a thousand that renew a value, if values expire.
    pub renewals_per_mille: u32,
    /// Operations in a thousand that send commands for a typed value.
    pub updates_per_mille: u32,
    /// Whether a further client puts values into a bucket whose settings all change.
    pub changes_settings: bool,
    /// Whether listings page through random ranges. Otherwise they read one page in ring order.
    pub reads_ranges: bool,
    /// Forwarded updates in a thousand whose coordinator stalls right after running them.
    pub stalls_per_mille: u32,
    /// Requests of native clients in a thousand that the network delays beyond the client's failover.
    pub delayed_per_mille: u32,
}

/// Values that expire, and one node whose wall clock is wrong during the whole run.
#[derive(Debug, Clone, Copy)]
pub struct ExpiryKnobs {
    /// The time to live in buckets whose values must outlast the run.
    pub long: Duration,
    /// The time to live in buckets whose values must be gone when the run ends.
    pub short: Duration,
    /// The index of the node with the wrong clock.
    pub wrong_host: u8,
    /// That clock's error in microseconds, negative if it is behind. The error exceeds `long`, or is
    /// zero where members change.
    pub offset_microseconds: i64,
}

/// Later seeds have feeds and followers. The followers' reads repair replicas, and so would hide other bugs.
pub const SEEDS_WITHOUT_FOLLOWERS: u64 = 1_000_000;
/// Later seeds write JSON values, and create, drop and query secondary indexes. They have no followers.
/// The number is a multiple of the periods of the themes, so that they follow it as they follow 0.
pub const SEEDS_WITHOUT_INDEXES: u64 = 5_296_000;

/// Everything that a seed decides before its run begins.
#[derive(Debug, Clone)]
pub struct SeedOptions {
    /// The seed.
    pub seed: u64,
    /// How long clients work and faults happen.
    pub duration: Duration,
    /// All nodes, including those that are not members at genesis.
    pub nodes: u8,
    /// How many nodes are members at genesis; these are the first ones. The others announce
    /// themselves, and operators may admit them.
    pub founders: u8,
    /// The number of failure zones by which copies count. Without one, copies count by member, and
    /// the number of zones is drawn with the cluster.
    pub zones: Option<u8>,
    /// N, the number of replicas of each key, at genesis.
    pub replication: Replication,
    /// Set if operators change N too: the numbers that they choose from.
    pub resizes: Option<RangeInclusive<u8>>,
    /// Q, the number of partitions.
    pub partitions: PartitionCount,
    /// The state machines' timing.
    pub timing: Timing,
    /// The state machines' settling period, which is short enough for their points to advance.
    pub settling_period: Duration,
    /// The state machines' limits.
    pub limits: Limits,
    /// How many requests a state machine handles at once.
    pub requests_max: usize,
    /// How many bytes of hints a state machine keeps.
    pub hint_bytes_max: u64,
    /// The memory of each state machine's cache of records; 0 turns it off.
    pub record_cache_bytes: usize,
    /// The memory of its cache of collections, which then all get patches; `None` turns patches off.
    pub collection_cache_bytes: Option<usize>,
    /// If set, nearly all commands are long work, which takes up to this long.
    pub long_work_time: Option<Duration>,
    /// If set, messages with this many bytes of values already take the lane for large messages.
    pub large_message_bytes: Option<usize>,
    /// Each node's memory for the keys of recent writes. In some seeds the lists overflow, or there are none.
    pub recent_writes_bytes: usize,
    /// Whether the declared buckets have an SLA, so that the nodes sample their requests.
    pub has_slas: bool,
    /// Set if the clients' requests pass through admission.
    pub admission: Option<dynamo_admission::Limits>,
    /// The state machines' budget for background work.
    pub background: BudgetConfig,
    /// The depth of the state machines' hash trees.
    pub tree_depth: u8,
    /// The network.
    pub network: NetworkKnobs,
    /// The disks.
    pub disk: DiskKnobs,
    /// The clients.
    pub workload: WorkloadKnobs,
    /// The faults that happen.
    pub faults: Vec<FaultClass>,
    /// The longest pause between two faults.
    pub fault_pause_max: Duration,
    /// Whether the shell takes effects after every event, and not once per turn.
    pub drain_each_event: bool,
    /// Whether turns, disks, clients and restarts take no time. Only scripts run in lockstep.
    pub lockstep: bool,
    /// Whether every message is encoded and decoded on its way.
    pub check_encoding: bool,
    /// The largest error of a wall clock at the start.
    pub clock_offset_max: Duration,
    /// The nodes' programs.
    pub programs: Programs,
    /// Set if values expire in this seed. All clocks but one are then right within half a second.
    pub expiry: Option<ExpiryKnobs>,
    /// The situation that the seed concentrates on.
    pub theme: Option<Theme>,
}

impl SeedOptions {
    /// Every size that a replica set may have in this run.
    pub(crate) fn possible_sizes(&self) -> Vec<Replication> {
        let others = self.resizes.clone().into_iter().flatten();
        others.filter_map(|n| Replication::new(n).ok()).chain([self.replication]).collect()
    }

    /// Whether the clients use grouped buckets.
    pub(crate) fn has_groups(&self) -> bool {
        self.theme == Some(Theme::Transactions)
    }

    /// The bucket with this name, or its grouped form.
    pub(crate) fn bucket(&self, name: &str) -> Bucket {
        let (kind, rest) = name.split_at(name.rfind(['@', ':']).map_or(0, |at| at + 1));
        let plus = if self.has_groups() { "+" } else { "" };
        Bucket::parse([kind, plus, rest].concat()).expect("a good name")
    }

    /// The key with this number. A grouped bucket has two groups.
    pub(crate) fn key(&self, stem: &str, number: usize) -> String {
        let group = if self.has_groups() { ["g/", "g/", "h/"][number % 3] } else { "" };
        format!("{group}{stem}{number}")
    }

    pub(crate) fn remove_faults(&mut self, classes: &[FaultClass]) {
        self.faults.retain(|class| !classes.contains(class));
    }

    /// Draws everything that a seed decides.
    #[must_use]
    pub fn of_seed(seed: u64, duration: Duration) -> Self {
        Self::with_theme(seed, duration, Theme::of_seed(seed))
    }

    /// Whether the buckets have feeds, and followers that mirror them.
    #[must_use]
    pub fn has_followers(&self) -> bool {
        self.seed > SEEDS_WITHOUT_FOLLOWERS && !self.has_indexes()
    }

    /// Whether the plain buckets have secondary indexes, and a client that queries them.
    #[must_use]
    pub fn has_indexes(&self) -> bool {
        self.seed > SEEDS_WITHOUT_INDEXES
    }

    /// Like [`SeedOptions::of_seed`], with this theme in place of the seed's own.
    #[must_use]
    pub fn with_theme(seed: u64, duration: Duration, theme: Option<Theme>) -> Self {
        let mut random = Stream::new(seed, "options");
        let milliseconds = Duration::from_millis;
        let nodes: u8 = narrow(random.between(3, 7));
        let n = if random.chance(700) { 3 } else { random.between(1, u64::from(nodes.min(5))) };
        let replication = Replication::new(u8::try_from(n).expect("small")).expect("1 to 5");
        let partitions = *random.pick(&[1, 8, 64]);
        let harsh = random.chance(400);
        let faults = if random.chance(50) {
            Vec::new()
        } else {
            let odds = |class: &FaultClass| match class {
                // These seeds cost twice as much as others.
                FaultClass::OperatorsChangeMembers => 300,
                _ => 450,
            };
            let all: &[FaultClass] = clap::ValueEnum::value_variants();
            all.iter().copied().filter(|class| random.chance(odds(class))).collect()
        };
        let has_spares = faults.contains(&FaultClass::OperatorsChangeMembers);
        // More members make each step slower, and show little that five do not.
        let nodes = if has_spares { nodes.min(FOUNDERS_MAX) } else { nodes };
        let spares = if has_spares { narrow(random.between(1, 2)) } else { 0 };
        let (programs, return_window) = draw_programs(seed);
        let lane_bytes_per_second = draw_rate_for_large_values(seed);
        let (large_per_mille, value_bytes_max) = match lane_bytes_per_second {
            Some(_) => (300, VALUE_BYTES_CEILING),
            None => (0, Limits::default().value_bytes_max),
        };
        // After leaves, the wrong clock could be one of only two.
        let expiry = if has_spares { None } else { draw_expiry(seed, nodes) };
        let mut options = Self {
            seed,
            duration,
            nodes: nodes + spares,
            founders: nodes,
            zones: if has_spares { None } else { draw_zones(seed, replication, nodes) },
            replication,
            resizes: None,
            partitions: PartitionCount::new(partitions).expect("powers of two"),
            timing: Timing { return_window, ..draw_timing(&mut random) },
            settling_period: milliseconds(Stream::new(seed, "settling").magnitude(300, 5_000)),
            limits: Limits { siblings_max: narrow(random.magnitude(4, 100)), value_bytes_max },
            requests_max: narrow(random.magnitude(16, 4096)),
            hint_bytes_max: random.magnitude(2_000, 64 << 20),
            record_cache_bytes: *Stream::new(seed, "record cache").pick(&RECORD_CACHE_BYTES),
            collection_cache_bytes: *Stream::new(seed, "collections").pick(&COLLECTION_CACHE_BYTES),
            long_work_time: *Stream::new(seed, "long work").pick(&LONG_WORK_TIMES),
            large_message_bytes: large_message_bytes(seed),
            recent_writes_bytes: *Stream::new(seed, "recent writes").pick(&RECENT_WRITES_BYTES),
            has_slas: false,
            admission: None,
            background: draw_background(seed),
            tree_depth: narrow(random.below(3)),
            network: NetworkKnobs {
                delay_min: Duration::from_micros(random.magnitude(20, 2000)),
                delay_max: Duration::from_micros(random.magnitude(200, 40_000)),
                straggling_per_mille: if random.chance(500) { 5 } else { 0 },
                loss_per_mille: odds(&mut random, harsh, 100),
                duplicate_per_mille: odds(&mut random, harsh, 200),
                reorder: harsh && random.chance(500),
                datagram_loss_per_mille: odds(&mut random, harsh, 200),
                lane_bytes_per_second,
                sites: None,
            },
            disk: DiskKnobs {
                cached_per_mille: *random.pick(&[0, 500, 900]),
                load_max: Duration::from_micros(random.magnitude(50, 5_000)),
                sync_max: Duration::from_micros(random.magnitude(200, 50_000)),
                group_max: narrow(random.magnitude(1, 64)),
            },
            workload: WorkloadKnobs {
                clients: narrow(random.between(3, 7)),
                think_max: milliseconds(random.magnitude(150, 600)),
                patience: milliseconds(random.magnitude(300, 4_000)),
                reply_loss_per_mille: *random.pick(&[0, 10, 50]),
                double_per_mille: *random.pick(&[0, 10, 50]),
                hot_per_mille: *random.pick(&[200, 500, 800]),
                keys_per_bucket: narrow(random.between(1, 5)),
                large_per_mille,
                renewals_per_mille: 150,
                reads_ranges: true,
                ..WorkloadKnobs::default()
            },
            faults,
            fault_pause_max: milliseconds(random.magnitude(400, 6_400)),
            drain_each_event: random.chance(500),
            lockstep: false,
            check_encoding: random.chance(100),
            clock_offset_max: milliseconds(*random.pick(&[0, 500, 3_600_000])),
            programs,
            expiry,
            theme,
        };
        if let Some(theme) = options.theme {
            theme.arrange(&mut options);
        }
        if options.has_indexes() {
            // An indexed bucket refuses the largest values.
            options.workload.large_per_mille = 0;
        }
        if options.expiry.is_some() {
            // Programs of format 1 do not tell each other their clocks.
            options.programs = Programs::New;
            options.remove_faults(&[FaultClass::ClockJump]);
            options.clock_offset_max = options.clock_offset_max.min(milliseconds(500));
        }
        if options.theme == Some(Theme::LongLife) {
            return options;
        }
        options.resizes = options.resizes.take().or_else(|| draw_resizes(&options));
        options.has_slas =
            matches!(options.programs, Programs::New) && seed.is_multiple_of(SEEDS_PER_SLA);
        options.admission = seed
            .is_multiple_of(SEEDS_PER_ADMISSION)
            .then(|| draw_admission(seed, options.timing.request_timeout));
        options
    }
}

/// In two of three seeds that change the members, operators change N too. Where copies are harmed, N does not
/// fall below 3, since writes survive that only with a majority beside the harmed copy.
fn draw_resizes(options: &SeedOptions) -> Option<RangeInclusive<u8>> {
    let n = options.replication.get();
    let least = if options.faults.iter().any(|fault| fault.harms_copies()) { n.min(3) } else { 1 };
    let changes_members = options.faults.contains(&FaultClass::OperatorsChangeMembers);
    (changes_members && Stream::new(options.seed, "resizes").chance(667)).then(|| least..=n.max(5))
}

/// Caches that are off, that hold a few records, or that hold all. Without a cache, more requests
/// meet the faults of disks.
const RECORD_CACHE_BYTES: [usize; 5] = [0, 0, 0, 2_000, 1 << 20];

const RECENT_WRITES_BYTES: [usize; 4] = [1 << 20, 1 << 20, 400, 0];

/// Most values have a few dozen bytes, so these thresholds make all, some or none of them large. The
/// number of choices is a prime, so each meets every theme.
fn large_message_bytes(seed: u64) -> Option<usize> {
    const CHOICES: [usize; 11] = [1, 24, 24, 32, 32, 48, 64, 128, 0, 0, 0];
    let place = usize::try_from(seed % CHOICES.len() as u64).expect("small");
    Some(CHOICES[place]).filter(|bytes| *bytes > 0)
}

/// No worker, or one that is quicker or slower than a round trip.
const LONG_WORK_TIMES: [Option<Duration>; 5] =
    [None, None, None, Some(Duration::from_micros(300)), Some(Duration::from_millis(40))];

/// Caches that are off, or that hold no collection, two, or all.
const COLLECTION_CACHE_BYTES: [Option<usize>; 6] =
    [None, Some(0), Some(12_000), Some(12_000), Some(1 << 20), Some(1 << 20)];

/// Samples add reads, so few seeds have SLAs. As a prime, it meets every theme.
const SEEDS_PER_SLA: u64 = 17;

/// Refused requests meet no other fault, so few seeds have admission. As an odd number, it meets every
/// theme.
const SEEDS_PER_ADMISSION: u64 = 9;

/// The most members at genesis in clusters with spare nodes. It must not be below 5, the largest N.
const FOUNDERS_MAX: u8 = 5;

/// The rate of each lane, in seeds with large values. Copying the values costs a hundred times what a usual
/// seed costs, so few seeds have them, and only on one key.
fn draw_rate_for_large_values(seed: u64) -> Option<u64> {
    let mut random = Stream::new(seed, "large values");
    random.chance(10).then(|| random.magnitude(50_000_000, 1_000_000_000))
}

/// Converts a drawn number, whose bounds fit the smaller type.
pub(crate) fn narrow<T: TryFrom<u64>>(drawn: u64) -> T {
    T::try_from(drawn).ok().expect("the bounds of the draw fit the type")
}

/// Draws one of this many nodes.
pub(crate) fn any_host(random: &mut Stream, nodes: u8) -> HostIndex {
    HostIndex(narrow(random.below(nodes.into())))
}

fn odds(random: &mut Stream, harsh: bool, most: u64) -> u32 {
    let drawn = if harsh && random.chance(600) { random.magnitude(2, most) } else { 0 };
    narrow(drawn)
}

/// The newest format that the seed's old program supports.
///
/// Extending the list would change the draw of existing regression seeds and of the planted bugs'
/// likely seeds. Formats 5 and 6 therefore take remainders that affect none of those seeds. The divisors are
/// prime so that each format is combined with every theme.
fn draw_old_format(seed: u64) -> Format {
    match (seed % 43, seed % 13) {
        (15 | 17 | 19 | 26 | 30 | 38 | 40, _) => Format(6),
        (_, 6 | 9 | 10) => Format(5),
        _ => Format(*Stream::new(seed, "old release").pick(&[1, 2, 3, 4])),
    }
}

fn draw_programs(seed: u64) -> (Programs, Duration) {
    let mut random = Stream::new(seed, "programs");
    let old = draw_old_format(seed);
    let programs = match random.below(10) {
        0..2 => Programs::Old(old),
        2..7 => Programs::New,
        _ => Programs::Mixed(old),
    };
    (programs, random.duration_by_magnitude(Duration::from_millis(500), Duration::from_secs(20)))
}

fn draw_expiry(seed: u64, nodes: u8) -> Option<ExpiryKnobs> {
    let mut random = Stream::new(seed, "expiry");
    let hours = i64::try_from(random.between(2, 48)).expect("small");
    let sign = if random.chance(500) { 1 } else { -1 };
    let knobs = ExpiryKnobs {
        long: Duration::from_secs(3600),
        short: Duration::from_millis(random.between(2_000, 10_000)),
        wrong_host: narrow(random.below(u64::from(nodes))),
        offset_microseconds: sign * hours * 3_600_000_000,
    };
    random.chance(170).then_some(knobs)
}

/// Draws the background budget. Simulated clients send few requests, so the windows are long enough
/// to contain some answers.
fn draw_background(seed: u64) -> BudgetConfig {
    let mut random = Stream::new(seed, "background");
    let window = random.duration_by_magnitude(Duration::from_millis(200), Duration::from_secs(2));
    BudgetConfig {
        units_per_second: narrow(random.magnitude(1_000, 20_000)),
        start: narrow(random.magnitude(1, 100)),
        window,
        rest: window * 10,
        learned: narrow(random.magnitude(8, 256)),
    }
}

/// Draws limits under which the usual values, of some tens of bytes, count as large.
fn draw_admission(seed: u64, default_timeout: Duration) -> dynamo_admission::Limits {
    let mut random = Stream::new(seed, "admission");
    let mut up_to = |most| narrow(random.magnitude(1, most));
    let mut limits = dynamo_admission::Limits::new(default_timeout, up_to(64));
    limits.small_object_bytes_max = up_to(64);
    limits.started_bytes_max = 16 * up_to(16);
    limits.waiting_gets_max = up_to(2);
    limits.large_keys_max = 2 * up_to(16);
    (limits.bulk_requests_max, limits.busy_rate) = (1, 1);
    limits.turn_bytes_max = 16 * up_to(16);
    // Few of these requests meet at one node, so they wait only under the smallest limits.
    if !seed.is_multiple_of(2) {
        limits.keyless_per_iteration_max = 1;
        limits.listing_permits_max = 1;
        limits.small_reply_bytes_max = 0;
        limits.pipelined_bytes_max = 1;
    }
    limits
}

/// Draws whether copies count by zone. There are at least N zones then, so that a healed cluster
/// can store every write.
fn draw_zones(seed: u64, replication: Replication, nodes: u8) -> Option<u8> {
    let mut random = Stream::new(seed, "zones");
    let zones = random.between(replication.get().into(), nodes.into());
    random.chance(200).then(|| u8::try_from(zones).expect("few nodes"))
}

fn draw_timing(random: &mut Stream) -> Timing {
    let mut milliseconds = |low, high| Duration::from_millis(random.magnitude(low, high));
    // Probes cause most steps of a calm run, so draw slow periods as often as quick ones.
    let probe_period = milliseconds(300, 3_000);
    Timing {
        request_timeout: milliseconds(500, 4_000),
        hop_timeout: milliseconds(60, 1_000),
        hedge_delay_min: milliseconds(1, 50),
        checkpoint_interval: milliseconds(200, 5_000),
        anti_entropy_interval: milliseconds(500, 10_000),
        anti_entropy_pause: milliseconds(20, 2_000),
        background_interval: milliseconds(20, 500),
        scrub_interval: milliseconds(20, 1_000),
        read_repair_wait: milliseconds(5, 400),
        stand_in_delay: milliseconds(20, 1_000),
        gossip_period: milliseconds(200, 2_000),
        probe_period,
        probe_timeout: probe_period / 3,
        suspicion_min: probe_period * 5,
        news_period: probe_period * 2 / 3,
        ask_down_period: milliseconds(2_000, 15_000),
        move_interval: milliseconds(100, 2_000),
        ..Timing::default()
    }
}

impl fmt::Display for SeedOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{self:#?}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_always_draws_the_same_options() {
        let draw = |seed| SeedOptions::of_seed(seed, Duration::from_secs(1)).to_string();
        assert_eq!(draw(4), draw(4));
        assert_ne!(draw(4), draw(5));
    }

    #[test]
    fn seeds_cover_every_released_format() {
        let drawn: Vec<Programs> = (1..=1000).map(|seed| draw_programs(seed).0).collect();
        for format in (Format::FIRST.0..Format::NEWEST.0).map(Format) {
            for programs in [Programs::Old(format), Programs::Mixed(format)] {
                assert!(drawn.contains(&programs), "no seed draws {programs:?}");
            }
        }
    }

    #[test]
    fn n_never_exceeds_the_nodes() {
        for seed in 0..500 {
            let options = SeedOptions::of_seed(seed, Duration::from_secs(1));
            assert!(options.replication.get() <= options.founders);
        }
    }
}

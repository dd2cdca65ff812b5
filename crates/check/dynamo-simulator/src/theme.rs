//! Situations that independent draws would hardly ever produce. A seed has at most one.

use core::ops::Range;
use core::time::Duration;

use dynamo_checker::random::Stream;
use dynamo_protocol::BudgetConfig;
use dynamo_types::{Limits, PartitionCount, Replication};

use crate::cluster::{GENERATIONS_MAX, MEMBERS_MAX};
use crate::network::Sites;
use crate::options::{ExpiryKnobs, FaultClass as Fault, Programs, SeedOptions};

/// A situation that a seed concentrates on, beside the faults that it has drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Theme {
    /// The cluster has one or two nodes.
    TinyCluster,
    /// N is 5 or 7.
    ManyReplicas,
    /// Two disks are lost, which writes with three copies survive.
    TwoLostDisks,
    /// Retries outlast the time for which nodes remember puts. No journal row may stay at the end.
    ShortRetryWindow,
    /// Only the network fails, so no version is lost. No tombstone may stay at the end.
    NetworkOnly,
    /// Clients go on after the faults, and the cluster has to heal meanwhile.
    HealingUnderLoad,
    /// Operators raise r and w of buckets that clients use, and change all settings of one more.
    RaisedQuorums,
    /// A disk is set back. Other seeds rarely get that far: the fault takes two steps, and any
    /// earlier damage rules it out.
    OlderDisk,
    /// The zones are two or three sites, far apart. Buckets have local quorums, or serve degraded.
    Sites,
    /// Most operations renew values, which would otherwise expire during a cut. Members may change.
    Renewals,
    /// Most operations are commands for typed values, in one site or in several.
    TypedValues,
    /// One node at a time restarts under commands for typed values, once on an old or an empty disk.
    /// Nothing else fails, and settings change meanwhile.
    Restarts,
    /// Most operations are for a few keys of linearizable buckets. The run is short, and its faults dense.
    Linearizable,
    /// A single node grows to three or four nodes with as many copies, and then loses its disk.
    Growth,
    /// All buckets are last-write-wins, and each key is written only for a few seconds. Faults outlast garbage
    /// collection, and the requests of native clients are delayed.
    Sessions,
    /// Faults come one after the other, until every member was replaced several times.
    LongLife,
    /// Operators keep changing N, while lost messages and slow anti-entropy leave replicas behind.
    Resizing,
    /// Like `Linearizable`, with commits and snapshots, and in grouped buckets. No seed draws this theme.
    Transactions,
}

/// Themes take turns, so that a small batch has each. The other seeds of a round have none.
const SEEDS_PER_ROUND: u64 = 16;

/// Seeds with these remainders have a long life, in place of their turn's theme. The divisor is a prime,
/// so all other themes keep their shares. The range spares the first 200 seeds, which must find the
/// planted bugs, and those that tests name.
const LONG_LIFE_REMAINDERS: Range<u64> = 234..302;
const LONG_LIFE_DIVISOR: u64 = 331;
/// Seeds with these remainders of the same division have the theme of resizing.
const RESIZING_REMAINDERS: Range<u64> = 303..309;

impl Theme {
    const ALL: [Self; 15] = [
        Self::TinyCluster,
        Self::ManyReplicas,
        Self::TwoLostDisks,
        Self::ShortRetryWindow,
        Self::NetworkOnly,
        Self::HealingUnderLoad,
        Self::RaisedQuorums,
        Self::OlderDisk,
        Self::Sites,
        Self::Renewals,
        Self::TypedValues,
        Self::Restarts,
        Self::Linearizable,
        Self::Growth,
        Self::Sessions,
    ];

    pub(crate) fn of_seed(seed: u64) -> Option<Self> {
        if LONG_LIFE_REMAINDERS.contains(&(seed % LONG_LIFE_DIVISOR)) {
            return Some(Self::LongLife);
        }
        if RESIZING_REMAINDERS.contains(&(seed % LONG_LIFE_DIVISOR)) {
            return Some(Self::Resizing);
        }
        Self::ALL.get(usize::try_from(seed % SEEDS_PER_ROUND).expect("small")).copied()
    }

    /// Changes what a seed has drawn, so that the situation occurs.
    pub(crate) fn arrange(self, options: &mut SeedOptions) {
        let random = &mut Stream::new(options.seed, "theme");
        match self {
            Self::TinyCluster => {
                let (nodes, n) = *random.pick(&[(1, 1), (1, 1), (2, 1), (2, 2)]);
                resize(options, nodes, n);
                // A wrong clock needs two right ones beside it, and a split needs two groups.
                options.expiry = None;
                options.remove_faults(&[Fault::SplitGroups]);
                if nodes == 1 {
                    // The only disk also has the only copy of the buckets' settings.
                    keep_disks(options);
                }
            }
            Self::ManyReplicas => resize(options, 7, *random.pick(&[5, 7])),
            Self::TwoLostDisks => {
                resize(options, options.founders, options.replication.get().max(3));
                options.remove_faults(&[Fault::OldDisk]);
                options.faults.extend([Fault::LostDisk; 2]);
            }
            Self::ShortRetryWindow => {
                options.timing.retry_window = Duration::from_millis(random.magnitude(200, 5_000));
                // After a restart, wall clocks measure the window.
                options.remove_faults(&[Fault::ClockJump]);
                (options.clock_offset_max, options.expiry) = (Duration::ZERO, None);
            }
            Self::NetworkOnly => {
                resize(options, options.founders, options.replication.get());
                options.programs = Programs::New;
                options.faults =
                    vec![Fault::Isolate, Fault::CutLinks, Fault::SplitGroups, Fault::ClogLinks];
            }
            Self::HealingUnderLoad => {
                resize(options, options.founders, options.replication.get());
                options.faults.extend([Fault::LostDisk; 2]);
                if damages_rows_at_healing(options) {
                    // A lost disk would rule that damage out.
                    keep_disks(options);
                }
            }
            Self::OlderDisk => {
                keep_disks(options);
                options.faults.extend([Fault::OldDisk; 3]);
            }
            Self::Sites => {
                let layouts = [(4, 4, 2), (6, 4, 2), (5, 3, 2), (6, 6, 2), (6, 3, 3)];
                let (nodes, n, count) = *random.pick(&layouts);
                options.zones = None;
                resize(options, nodes, n);
                let round_trip = Duration::from_millis(random.magnitude(10, 150));
                options.network.sites = Some(Sites { count, round_trip });
                // A get with a collection check, after a forward, takes several round trips.
                options.timing.request_timeout =
                    options.timing.request_timeout.max(10 * round_trip);
                options.programs = Programs::New;
                options.faults.extend([Fault::CutLinks, Fault::SplitGroups, Fault::Isolate]);
            }
            Self::Renewals => {
                let (long, short) =
                    (Duration::from_secs(3600), Duration::from_secs(random.between(4, 6)));
                let knobs = ExpiryKnobs { long, short, wrong_host: 0, offset_microseconds: 0 };
                options.expiry = Some(knobs);
                options.workload.renewals_per_mille = 850;
                (options.workload.keys_per_bucket, options.workload.hot_per_mille) = (5, 200);
                // Only the scrub finds expired values, and it reads one partition at a time.
                options.timing.background_interval = Duration::from_millis(20);
                options.timing.scrub_interval = Duration::from_millis(20);
                options.timing.checkpoint_interval = Duration::from_millis(300);
                // A power cut excuses the loss of a buffered renewal.
                options.remove_faults(&[Fault::PowerCut, Fault::PowerCutAll]);
                options.faults.extend([Fault::Isolate, Fault::Isolate, Fault::SplitGroups]);
            }
            Self::TypedValues => {
                if random.chance(350) {
                    Self::Sites.arrange(options);
                }
                use_typed_values(options, random);
                options.workload.stalls_per_mille = 25;
            }
            Self::RaisedQuorums => {
                // A node that lost its disk applies the default quorums until it learns the
                // settings again.
                keep_disks(options);
                options.faults.extend([Fault::OperatorSetsBucket; 4]);
                options.workload.changes_settings = true;
            }
            Self::Linearizable => {
                shape_linearizable_cluster(options, random);
                draw_linearizable_faults(options, random);
                shorten(options);
            }
            Self::Transactions => {
                if random.chance(250) {
                    use_typed_values(options, random);
                }
                Self::Linearizable.arrange(options);
                if options.workload.updates_per_mille > 0 {
                    options.remove_faults(&[Fault::DamagedRow]);
                }
                (options.programs, options.partitions) =
                    (Programs::New, draw_partitions(random, &[16]));
                (options.workload.clients, options.workload.keys_per_bucket) = (2, 4);
            }
            Self::Growth => {
                (options.zones, options.expiry, options.programs) = (None, None, Programs::New);
                resize(options, 1, 1);
                options.nodes = *random.pick(&[3, 3, 4]);
                options.resizes = Some(3..=options.nodes);
                options.faults.retain(|fault| !fault.harms_copies());
                options.faults.extend([Fault::OperatorsChangeMembers; 4]);
                options.faults.extend([Fault::LostDisk; 4]);
                options.fault_pause_max = options.fault_pause_max.min(Duration::from_secs(3));
                options.partitions = draw_partitions(random, &[1, 4, 8]);
            }
            Self::Resizing => {
                (options.zones, options.expiry, options.programs) = (None, None, Programs::New);
                let n = *random.pick(&[3, 3, 5]);
                resize(options, n, n);
                // As in all seeds whose operators change the members, there is a spare node.
                (options.nodes, options.resizes) = (n + 1, Some(1..=n));
                options.faults = vec![Fault::OperatorsChangeMembers; 3];
                options.faults.extend([Fault::CutLinks, Fault::Isolate]);
                options.partitions = draw_partitions(random, &[1, 4, 8]);
                options.network.loss_per_mille = *random.pick(&[0, 30, 100]);
                (options.workload.keys_per_bucket, options.workload.large_per_mille) = (8, 0);
                options.timing.anti_entropy_interval = Duration::from_secs(10);
            }
            Self::Sessions => shape_sessions(options, random),
            Self::LongLife => shape_long_life(options, random),
            Self::Restarts => {
                options.zones = None;
                resize(options, *random.pick(&[3, 3, 5]), 3);
                use_typed_values(options, random);
                let disk = *random.pick(&[Fault::OldDisk, Fault::OldDisk, Fault::LostDisk]);
                options.faults = vec![Fault::Crash, Fault::PowerCut, disk, disk];
                options.fault_pause_max = Duration::from_secs(6);
                options.workload.changes_settings = true;
                let (network, quick) = (&mut options.network, Duration::from_millis(3));
                (network.delay_min, network.delay_max) = (quick / 100, quick);
                (network.straggling_per_mille, network.loss_per_mille) = (0, 0);
                network.reorder = false;
                options.disk.sync_max = options.disk.sync_max.min(quick);
            }
        }
    }
}

/// Makes most operations commands for typed values, and lets settled points advance.
fn use_typed_values(options: &mut SeedOptions, random: &mut Stream) {
    options.workload.updates_per_mille = 800;
    (options.programs, options.expiry) = (Programs::New, None);
    // Deadlines and the order of concurrent writes need clocks that roughly agree.
    options.clock_offset_max = options.clock_offset_max.min(Duration::from_millis(100));
    // The limits on damage to single rows know only plain keys.
    let damage = [Fault::DamagedRow, Fault::DamagedHint, Fault::VanishedRow, Fault::DamagedMeta];
    options.faults.retain(|fault| *fault != Fault::ClockJump && !damage.contains(fault));
    options.faults.extend([Fault::Isolate, Fault::SplitGroups, Fault::Crash]);
    // Settled points advance only between faults, and once in a round of anti-entropy.
    options.fault_pause_max = Duration::from_secs(random.between(2, 16));
    options.settling_period = options.settling_period.min(Duration::from_secs(2));
    let timing = &mut options.timing;
    timing.anti_entropy_interval = timing.anti_entropy_interval.min(Duration::from_millis(1_500));
    timing.anti_entropy_pause = timing.anti_entropy_pause.min(Duration::from_millis(200));
    timing.checkpoint_interval = Duration::from_millis(300);
    // Only the scrub finds expired values, and it reads one partition at a time.
    timing.background_interval = Duration::from_millis(50);
    timing.scrub_interval = Duration::from_millis(20);
}

/// Enough fallbacks to acknowledge writes on their own, quick garbage collection, and mostly exact clocks.
fn shape_sessions(options: &mut SeedOptions, random: &mut Stream) {
    resize(options, *random.pick(&[3, 5, 6, 7]), 3);
    options.programs = Programs::New;
    if let Some(knobs) = &mut options.expiry {
        knobs.wrong_host %= options.nodes;
    }
    options.partitions = draw_partitions(random, &[1, 1, 8]);
    options.clock_offset_max = Duration::from_millis(*random.pick(&[0, 0, 0, 20]));
    options.faults.retain(|fault| *fault != Fault::ClockJump && !fault.harms_copies());
    options.faults.extend([Fault::SplitGroups; 12]);
    options.faults.extend([Fault::ClogLinks; 4]);
    options.faults.extend([Fault::Isolate, Fault::Pause]);
    options.fault_pause_max = Duration::from_secs(random.between(4, 12));
    let workload = &mut options.workload;
    (workload.keys_per_bucket, workload.large_per_mille) = (24, 0);
    workload.patience = Duration::from_millis(random.magnitude(300, 1_200));
    workload.delayed_per_mille = 150;
    options.timing.checkpoint_interval = Duration::from_millis(200);
    options.timing.background_interval = Duration::from_millis(50);
}

/// Few nodes and partitions, so that most faults meet the replicas of a hot key.
fn shape_linearizable_cluster(options: &mut SeedOptions, random: &mut Stream) {
    options.partitions = draw_partitions(random, &[1, 1, 2, 4]);
    options.programs = match options.programs {
        Programs::Mixed(old) if random.chance(400) => Programs::Mixed(old),
        _ => Programs::New,
    };
    let usual = [(3, 3), (4, 3), (4, 3), (5, 3)];
    let layouts = if random.chance(800) { usual } else { [(3, 1), (3, 2), (4, 4), (5, 5)] };
    let (nodes, n) = *random.pick(&layouts);
    resize(options, nodes, n);
    match random.below(10) {
        0 => Theme::Sites.arrange(options),
        1..5 => {
            options.nodes += 1;
            // After leaves, zones could be too few, and the wrong clock could be one of only two.
            (options.zones, options.expiry) = (None, None);
            options.faults.extend([Fault::OperatorsChangeMembers; 6]);
        }
        _ => {}
    }
    if let Some(knobs) = &mut options.expiry {
        knobs.wrong_host %= options.nodes;
        knobs.short = knobs.short.min(Duration::from_secs(4));
    }
}

fn draw_linearizable_faults(options: &mut SeedOptions, random: &mut Stream) {
    // Cuts of single links give a partition two homes.
    options.faults.extend([Fault::CutLinks, Fault::SplitGroups, Fault::CrashMidTurn]);
    let stressed = [Fault::LostDisk, Fault::DamagedRow, Fault::ClogLinks, Fault::Isolate];
    options.faults.extend([*random.pick(&stressed); 2]);
    // The promise covers neither an unnoticed loss, nor one that leaves no majority.
    options.remove_faults(&[Fault::OldDisk, Fault::VanishedRow]);
    if options.replication.get() < 3 {
        options.faults.retain(|fault| !fault.harms_copies());
    }
    options.fault_pause_max = Duration::from_millis(random.magnitude(500, 2_000));
}

/// Makes a run cheap. Refills, transfers, upgrades and collection must still end amid its faults.
fn shorten(options: &mut SeedOptions) {
    options.duration /= 3;
    let workload = &mut options.workload;
    (workload.clients, workload.keys_per_bucket, workload.large_per_mille) = (1, 1, 0);
    options.limits.value_bytes_max = Limits::default().value_bytes_max;
    let timing = &mut options.timing;
    for (time, milliseconds_max) in [
        (&mut workload.patience, 1_500),
        (&mut options.settling_period, 1_000),
        (&mut timing.anti_entropy_interval, 2_000),
        (&mut timing.anti_entropy_pause, 300),
        (&mut timing.checkpoint_interval, 1_000),
        (&mut timing.move_interval, 500),
        (&mut timing.return_window, 1_000),
    ] {
        *time = Duration::from_millis(milliseconds_max).min(*time);
    }
}

/// A small cluster in which nothing fails but what the episodes cause, and which heals within seconds.
fn shape_long_life(options: &mut SeedOptions, random: &mut Stream) {
    let layouts = [(3, 3), (3, 3), (3, 3), (3, 3), (MEMBERS_MAX, 3), (1, 1), (1, 1)];
    let (founders, n) = *random.pick(&layouts);
    (options.zones, options.expiry, options.programs) = (None, None, Programs::New);
    resize(options, founders, n);
    options.resizes = Stream::new(options.seed, "resizes").chance(500).then_some(1..=MEMBERS_MAX);
    options.nodes = MEMBERS_MAX * (GENERATIONS_MAX + 1);
    options.partitions = draw_partitions(random, &[2, 4, 4, 8]);
    options.faults.clear();
    options.clock_offset_max = options.clock_offset_max.min(Duration::from_millis(100));
    (options.workload.clients, options.workload.keys_per_bucket) = (0, 0);
    (options.limits, options.background) = (Limits::default(), BudgetConfig::default());
    (options.requests_max, options.hint_bytes_max) = (1_000, 64 << 20);
    options.network.lane_bytes_per_second = None;
    let timing = &mut options.timing;
    for (time, milliseconds_min, milliseconds_max) in [
        (&mut options.network.delay_min, 0, 1),
        (&mut options.network.delay_max, 1, 5),
        (&mut options.disk.sync_max, 0, 10),
        (&mut timing.request_timeout, 500, 1_000),
        (&mut timing.hop_timeout, 100, 200),
        (&mut timing.checkpoint_interval, 300, 600),
        (&mut timing.anti_entropy_interval, 2_000, 5_000),
        (&mut timing.anti_entropy_pause, 50, 300),
        (&mut timing.background_interval, 100, 300),
        (&mut timing.scrub_interval, 500, 1_000),
        (&mut timing.gossip_period, 500, 1_000),
        (&mut timing.move_interval, 100, 300),
    ] {
        let [least, most] = [milliseconds_min, milliseconds_max].map(Duration::from_millis);
        *time = (*time).clamp(least, most);
    }
}

/// Gives the cluster a fixed number of members, and this N.
fn resize(options: &mut SeedOptions, nodes: u8, n: u8) {
    (options.nodes, options.founders) = (nodes, nodes);
    options.replication = Replication::new(n).expect("1 to 7");
    options.zones = options.zones.map(|zones| zones.clamp(n, nodes));
    options.remove_faults(&[Fault::OperatorsChangeMembers]);
}

/// Whether the last fault of a run damages many rows of one node. Only anti-entropy mends those, whereas a
/// lost disk is refilled by the transfers of a new epoch.
pub(crate) fn damages_rows_at_healing(options: &SeedOptions) -> bool {
    options.theme == Some(Theme::HealingUnderLoad) && options.seed % 5 < 2
}

fn keep_disks(options: &mut SeedOptions) {
    options.remove_faults(&[Fault::LostDisk, Fault::OldDisk]);
}

fn draw_partitions(random: &mut Stream, counts: &[u32]) -> PartitionCount {
    PartitionCount::new(*random.pick(counts)).expect("powers of two")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fifth_of_the_seeds_has_a_long_life_and_every_other_theme_stays() {
        let count = |theme| (1..=10_000).filter(|seed| Theme::of_seed(*seed) == theme).count();
        assert!(count(Some(Theme::LongLife)) >= 2_000);
        assert!(count(Some(Theme::Resizing)) >= 150);
        assert!(count(None) >= 480);
        assert!(Theme::ALL.into_iter().all(|theme| count(Some(theme)) >= 480));
    }
}

//! What a seed decides about a run with one bad node.

use core::fmt;
use core::time::Duration;

use dynamo_checker::history::{HostIndex, seconds};
use dynamo_checker::random::Stream;
use dynamo_protocol::Timing;
use dynamo_types::{Format, PartitionCount};

use super::LOAD_BEGINS;
use crate::options::{Programs, SeedOptions};

/// What goes wrong with the bad node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// Nothing: the control.
    None,
    /// It finishes its requests, closes its links and exits.
    Stop,
    /// Its process dies, and its links are silent until they time out.
    Kill,
    /// It is paused until after its links have timed out.
    Pause,
    /// It is paused for 0.1 to 2.5 s, mostly about 1.3 s, so its links survive.
    ShortPause,
    /// Each sync takes 300 to 1,200 ms.
    SlowDisk,
    /// No sync completes.
    HungDisk,
    /// Its outgoing messages, its incoming messages or both take about 400 ms longer.
    SlowLink,
    /// Its outgoing messages do not arrive.
    OneWayOut,
    /// Its incoming messages do not arrive.
    OneWayIn,
    /// It is partitioned from one other node.
    Partial,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(clap::ValueEnum::to_possible_value(self).expect("no variant is hidden").get_name())
    }
}

/// The direction of the affected links, as seen from the bad node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Outgoing,
    Incoming,
    Both,
}

/// The parameters of one run.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The seed.
    pub seed: u64,
    /// The fault.
    pub fault: Fault,
    /// The cluster size.
    pub nodes: u8,
    /// The cluster's format, at least 5.
    pub format: Format,
    /// Whether clients also read sorted ranges, if the format supports them.
    pub reads_ranges: bool,
    pub(super) bad: HostIndex,
    /// A healthy node, which is the other end of a partial partition.
    pub(super) peer: HostIndex,
    pub(super) warm_up: Duration,
    pub(super) duration: Duration,
    /// The additional delay of a slow disk or link.
    pub(super) delay: Duration,
    pub(super) direction: Direction,
    /// The time between two requests of the same type.
    pub(super) interval: Duration,
}

impl Scenario {
    /// Draws a scenario at the newest format. Unless they are given, consecutive seeds cycle through
    /// the faults and alternate between three and five nodes.
    ///
    /// # Panics
    /// If `nodes` is below 3.
    #[must_use]
    pub fn new(seed: u64, fault: Option<Fault>, nodes: Option<u8>) -> Self {
        let faults: &[Fault] = clap::ValueEnum::value_variants();
        let fault = fault.unwrap_or(faults[(seed % faults.len() as u64) as usize]);
        let nodes = nodes.unwrap_or(if seed.is_multiple_of(2) { 5 } else { 3 });
        assert!(nodes >= 3, "N is 3");
        let mut random = Stream::new(seed, "one bad node");
        let mut hosts: Vec<HostIndex> = (0..nodes).map(HostIndex).collect();
        let bad = hosts.remove(random.index(hosts.len()));
        let (mut duration, mut delay, mut direction) = ((5_000, 8_000), (0, 0), Direction::Both);
        match fault {
            Fault::None => duration = (0, 0),
            Fault::ShortPause if random.chance(600) => duration = (1_200, 1_400),
            Fault::ShortPause => duration = (100, 2_500),
            Fault::SlowDisk => delay = *random.pick(&[(300, 1_200), (1_100, 1_200)]),
            Fault::SlowLink => {
                delay = (350, 450);
                direction = *random.pick(&[Direction::Outgoing, Direction::Incoming, direction]);
            }
            Fault::OneWayOut => direction = Direction::Outgoing,
            Fault::OneWayIn => direction = Direction::Incoming,
            Fault::Stop | Fault::Kill | Fault::Pause | Fault::HungDisk | Fault::Partial => {}
        }
        let [warm_up, duration, delay, interval] = [(1_000, 2_000), duration, delay, (400, 1_000)]
            .map(|(low, high)| Duration::from_millis(random.between(low, high)));
        let (peer, format) = (*random.pick(&hosts), Format::NEWEST);
        Self {
            seed,
            fault,
            nodes,
            format,
            reads_ranges: true,
            bad,
            peer,
            warm_up,
            duration,
            delay,
            direction,
            interval,
        }
    }

    /// Whether the availability target applies to the clients of this node.
    pub(super) fn must_serve(&self, host: HostIndex) -> bool {
        host != self.bad || matches!(self.fault, Fault::None | Fault::SlowDisk | Fault::HungDisk)
    }

    pub(super) fn options(&self) -> SeedOptions {
        let mut random = Stream::new(self.seed, "one bad node: options");
        let timing = Timing::default();
        let mut options = SeedOptions {
            seed: self.seed,
            timing,
            partitions: PartitionCount::new(16).expect("a power of two"),
            // Like the default of ten minutes, this outlasts the fault and the recovery.
            settling_period: Duration::from_secs(60),
            record_cache_bytes: *random.pick(&[0, 1 << 20, 1 << 20]),
            admission: Some(dynamo_admission::Limits::new(timing.request_timeout, 64 << 10)),
            check_encoding: random.chance(100),
            clock_offset_max: Duration::from_millis(2),
            programs: if self.format == Format::NEWEST {
                Programs::New
            } else {
                Programs::Old(self.format)
            },
            ..crate::script::calm(self.nodes)
        };
        options.network.delay_max = Duration::from_micros(random.magnitude(300, 5_000));
        options.disk.sync_max = Duration::from_micros(random.magnitude(500, 5_000));
        options.disk.group_max = usize::MAX;
        options
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, fault, nodes, format, bad, peer, duration, delay, direction, .. } = self;
        let began = seconds(LOAD_BEGINS + self.warm_up);
        write!(
            f,
            "seed {seed}, {nodes} nodes, {format}: {fault} of {bad} at {began} for {duration:?}"
        )?;
        if !delay.is_zero() {
            write!(f, ", delay {delay:?}")?;
        }
        if *fault == Fault::SlowLink {
            write!(f, ", direction {direction:?}")?;
        }
        if *fault == Fault::Partial {
            write!(f, ", from {peer}")?;
        }
        Ok(())
    }
}

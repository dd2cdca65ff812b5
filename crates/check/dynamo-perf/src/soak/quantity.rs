//! The quantities that the soak samples, and how far each may rise.

use super::growth::{Level, Tolerance};
use super::life::{Life, MEBIBYTE};

const MIB: f64 = MEBIBYTE as f64;

/// A quantity of one node. Sizes are in bytes, and times in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quantity {
    Memory,
    OpenFiles,
    DiskUse,
    DiskWrites,
    BusyCpu,
    IdleCpu,
    IdleTraffic,
    Context,
    Records,
    OverlappingDeletes,
    StartCpu,
    StartMemory,
}

impl Quantity {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::OpenFiles => "open files",
            Self::DiskUse => "disk use",
            Self::DiskWrites => "disk writes in a round",
            Self::BusyCpu => "CPU in a round",
            Self::IdleCpu => "idle CPU",
            Self::IdleTraffic => "idle traffic",
            Self::Context => "longest context",
            Self::Records => "records not collected",
            Self::OverlappingDeletes => "overlapping range deletes",
            Self::StartCpu => "CPU of a start",
            Self::StartMemory => "peak memory of a start",
        }
    }

    /// A value with its unit.
    pub(super) fn show(self, value: f64) -> String {
        match self {
            Self::Memory | Self::DiskUse | Self::StartMemory => format!("{:.1} MiB", value / MIB),
            Self::DiskWrites => format!("{:.0} KiB", value / 1024.0),
            Self::BusyCpu | Self::StartCpu => format!("{:.0} ms", value * 1e3),
            Self::IdleCpu => format!("{:.1} %", value * 100.0),
            Self::IdleTraffic => format!("{value:.0} B/s"),
            Self::Context => format!("{value:.0} B"),
            Self::OpenFiles | Self::Records | Self::OverlappingDeletes => format!("{value:.0}"),
        }
    }

    pub(super) fn level(self) -> Level {
        // The floor of the writes would leave out flushes and compactions.
        if self == Self::DiskWrites { Level::Mean } else { Level::Floor }
    }

    pub(super) fn tolerance(self, life: Life, pace: u32) -> Tolerance {
        let buffer = life.write_buffer_bytes() as f64;
        let (amount, share) = match self {
            // The write buffer and the cache of 2 MiB may fill during the whole run, and the
            // allocator grows in steps of 2 to 5 MiB, of which two may fall into a run.
            Self::Memory => (buffer + 12.0 * MIB, 0.0),
            // Each of the columns gathers four tables before it compacts them.
            Self::OpenFiles => (16.0, 0.0),
            // The log holds up to four write buffers, and uncompacted tables as much again.
            Self::DiskUse => (8.0 * buffer, 0.0),
            // A quarter may or may not contain a flush or a compaction, which write about as much
            // as the log does. The amount covers a few log lines of a node without requests.
            Self::DiskWrites => (64.0 * 1024.0, 1.0),
            // Other programs can halve the speed of a core through its caches and its second
            // thread. The amounts cover the scheduler's noise where there is hardly any work.
            Self::BusyCpu => (0.02, 1.0),
            Self::IdleCpu => (0.01, 1.0),
            // A quiet moment may catch more or fewer rounds of gossip and of anti-entropy.
            Self::IdleTraffic => (1024.0, 0.3),
            // Counters take more digits, and each of the three nodes may add an actor.
            Self::Context => (96.0, 0.0),
            // Expiry and collection wait for readings of the clocks, which are 5 s apart.
            Self::Records => (f64::from(10 * life.steps_per_second(pace)), 0.0),
            // Only a process's first trim of the journal and the wipe of a partition may overlap.
            Self::OverlappingDeletes => (8.0, 0.0),
            // A start replays a log of up to four write buffers, at 50 MiB a second or more.
            Self::StartCpu => (0.1 + 4.0 * buffer / (50.0 * MIB), 1.0),
            // It fills the write buffer and the cache, and writes tables from them.
            Self::StartMemory => (2.0 * buffer + 8.0 * MIB, 0.0),
        };
        Tolerance { amount, share }
    }
}

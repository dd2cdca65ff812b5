//! One process and its disk.

use std::collections::BTreeMap;
use std::fmt;

use dynamo_types::WallTime;
use dynamo_versioning::{Dot, DotClock, DotMint, DotSet, HybridClock, StoredRecord};

/// Names a row by its owner and key. A member's own rows have its own number; the rows of a
/// fallback have the number of the member that they are meant for.
pub(super) type RowName = (usize, usize);

#[derive(Clone, Default)]
pub(super) struct Row {
    pub(super) stored: StoredRecord,
    /// A hint that counted as a copy, and may therefore not be dropped.
    pub(super) acknowledging: bool,
}

/// What a member knows of another's durable clock.
#[derive(Clone, Default)]
pub(super) struct Report {
    /// The last reported clock.
    pub(super) dots: DotSet,
    /// The names of all reported checkpoints.
    pub(super) checkpoints: DotSet,
}

/// What a disk holds at one moment.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) rows: BTreeMap<RowName, Row>,
    /// The dot clock at its last checkpoint.
    pub(super) checkpoint: DotClock,
    /// The dots that write batches have brought since then.
    pub(super) journal: DotClock,
    /// The mark of incomplete mode.
    pub(super) incomplete: bool,
    /// What each member reported to this one.
    pub(super) reports: Vec<Report>,
    /// The names of this node's own checkpoints. A report carries the name of its checkpoint.
    pub(super) checkpoints: DotSet,
    /// Whether the disk was set back and the node has not recorded that yet.
    pub(super) rolled_back: bool,
    /// Keys whose records the disk has lost, while the node has not recorded that yet.
    pub(super) unaware: [bool; super::KEYS],
}

/// The progress of an incomplete member.
#[derive(Default)]
pub(super) struct Recovery {
    /// Members that it has exchanged with, as bits.
    pub(super) with: u8,
    /// Its horizon, joined with the clocks of complete members that it has learned.
    pub(super) learned: DotClock,
}

impl Recovery {
    pub(super) fn begin(clock: &DotClock) -> Self {
        let learned = DotClock { dots: DotSet::new(), horizon: clock.horizon.clone() };
        Self { with: 0, learned }
    }
}

pub(super) struct Node {
    pub(super) mint: DotMint,
    pub(super) hybrid: HybridClock,
    /// The live clock. In incomplete mode it has only a horizon.
    pub(super) clock: DotClock,
    /// How many checkpoints this process has taken.
    pub(super) checkpoints: u64,
    pub(super) incomplete: bool,
    pub(super) recovery: Recovery,
    /// Versions that are obsolete here. The next sync answers for them.
    pub(super) obsolete: Vec<Dot>,
    /// Whether the disk holds anything that is not synced.
    pub(super) dirty: bool,
    /// The disk as this process sees it.
    pub(super) disk: Disk,
    /// The disk as it would be after a crash.
    pub(super) synced: Disk,
    /// An older image of the disk.
    pub(super) backup: Option<Disk>,
    /// How far this node's wall clock is ahead.
    pub(super) skew: u64,
}

impl Node {
    pub(super) fn new(mint: DotMint, members: usize, skew: u64) -> Self {
        let disk = Disk { reports: vec![Report::default(); members], ..Disk::default() };
        Self {
            mint,
            hybrid: HybridClock::new(),
            clock: DotClock::new(),
            checkpoints: 0,
            incomplete: false,
            recovery: Recovery::default(),
            obsolete: Vec::new(),
            dirty: false,
            synced: disk.clone(),
            disk,
            backup: None,
            skew,
        }
    }

    /// Checkpoints the clock under a new name.
    pub(super) fn take_checkpoint(&mut self) {
        self.checkpoints += 1;
        self.disk.checkpoints.insert(Dot::new(self.mint.actor(), self.checkpoints));
        self.disk.checkpoint = self.clock.clone();
        self.disk.journal = DotClock::new();
        self.dirty = true;
    }

    /// The clock by which the node judges messages: its own, or the one that an incomplete member
    /// has learned so far.
    pub(super) fn judges_by(&self) -> &DotClock {
        if self.incomplete { &self.recovery.learned } else { &self.clock }
    }

    /// The clock that makes the node's records state. An incomplete member sends no state.
    pub(super) fn published_clock(&self) -> Option<DotClock> {
        (!self.incomplete).then(|| self.clock.clone())
    }

    pub(super) fn wall(&self, now: u64) -> WallTime {
        WallTime(now + self.skew)
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Disk { rows, reports, incomplete, rolled_back, .. } = &self.disk;
        let DotClock { dots, horizon } = &self.clock;
        let reported: Vec<&DotSet> = reports.iter().map(|report| &report.dots).collect();
        writeln!(f, "clock {dots:?}, horizon {horizon:?}, told {reported:?}")?;
        if *incomplete || *rolled_back {
            writeln!(f, "      incomplete: {incomplete}, rolled back: {rolled_back}")?;
        }
        for ((member, key), Row { stored, acknowledging }) in rows {
            write!(f, "      member {member}, key {key}:")?;
            for sibling in stored.record.siblings() {
                let dead = if sibling.is_tombstone() { "T" } else { "" };
                write!(f, " {}{dead}", sibling.dot)?;
                if let Some(WallTime(at)) = sibling.expires_at {
                    write!(f, " until {at}")?;
                }
            }
            let (context, own) = (stored.record.context(), stored.own);
            writeln!(f, ", covers {context:?}, {own:?}, acknowledging: {acknowledging}")?;
        }
        Ok(())
    }
}

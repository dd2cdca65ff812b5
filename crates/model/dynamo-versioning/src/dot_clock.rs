//! The versions that one replica of a partition has incorporated, and those that it has collected.

use alloc::vec::Vec;

use dynamo_types::planted::{PlantedBug, planted};
use thiserror::Error;

use crate::dot::Dot;
use crate::dot_set::{DecodeDotSetError, DotSet};
use crate::record::Record;

/// A replica's dot clock for one partition, over all its keys.
///
/// A dot is in the clock only if its version is a sibling here, is covered by its record's context,
/// or lies in the horizon. The causally stable set relies on that.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DotClock {
    /// Every version that was incorporated.
    pub dots: DotSet,
    /// The whole contexts of records that were collected or shortened: what these replaced is
    /// deleted for good. The horizon lies inside `dots`, unless the replica is or was incomplete:
    /// such a replica may still lack some of the dots that it lost.
    pub horizon: DotSet,
}

/// Why bytes cannot be read as a dot clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeDotClockError {
    /// The dots are malformed.
    #[error("dot clock has malformed dots")]
    Dots(#[source] DecodeDotSetError),
    /// The horizon is malformed.
    #[error("dot clock has a malformed horizon")]
    Horizon(#[source] DecodeDotSetError),
    /// This many bytes are left over after the horizon.
    #[error("{0} bytes follow the dot clock")]
    Trailing(usize),
}

impl DotClock {
    /// A clock that has incorporated nothing.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether the replica has incorporated this version. It may have been replaced since.
    #[must_use]
    pub fn includes(&self, dot: Dot) -> bool {
        self.dots.contains(dot)
    }

    /// Adds the versions of a record or message that was stored. Call it on `Stored`.
    ///
    /// Only the siblings' dots enter the clock. The rest of a context proves nothing, because its
    /// intervals span counters that the same actor gave to *other* keys. These versions may never
    /// have arrived here, and a clock with their dots would let their tombstones be collected too
    /// early. Replaced versions that never arrived themselves enter the clock with the next
    /// complete exchange.
    pub fn incorporate(&mut self, record: &Record) {
        if planted(PlantedBug::ClockTakesContexts) {
            self.dots.union_with(record.context());
        }
        record.dots().for_each(|dot| self.incorporate_version(dot));
    }

    /// Adds one stored version, as a journal row names it: its dot, and no other counter of its
    /// actor. [`incorporate`](Self::incorporate) gives the reason.
    pub fn incorporate_version(&mut self, dot: Dot) {
        self.dots.insert(dot);
    }

    /// Adds the clock of another member. Call it after a complete exchange with that member, with
    /// the clock that the member had before it read its records.
    pub fn join(&mut self, other: &Self) {
        self.dots.union_with(&other.dots);
        self.horizon.union_with(&other.horizon);
    }

    /// Adds the horizon to the dots. Call it for a copy that had forgotten its dots, after complete
    /// exchanges with all other members.
    ///
    /// Every member had incorporated all versions in the horizon. If one of these still lives, some
    /// member holds it, and by now this copy does too. Without this step, copies that were
    /// incomplete at the same time would accept a version that all of them had collected, if a late
    /// message brought it.
    pub fn include_horizon(&mut self) {
        self.dots.union_with(&self.horizon);
    }

    /// Adds to the horizon the whole context that a record had before it was collected or
    /// shortened.
    pub fn collected(&mut self, context: &DotSet) {
        self.horizon.union_with(context);
    }

    /// The horizon with its gaps filled: one interval for each actor.
    ///
    /// The causally stable ones of these dots may join the horizon, although no record was collected,
    /// because the context of any collected record may span them too.
    #[must_use]
    pub fn horizon_span(&self) -> DotSet {
        let (mut span, mut previous) = (DotSet::new(), None);
        for (actor, lo, _) in self.horizon.intervals() {
            if previous.replace(actor) != Some(actor)
                && let Some((_, hi)) = self.horizon.last_interval(actor)
            {
                span.insert_interval(actor, lo, hi);
            }
        }
        span
    }

    /// The clock's bytes: the dots, then the horizon.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // Most intervals take two bytes. The exact length would cost another pass over long sets.
        let intervals = self.dots.interval_count() + self.horizon.interval_count();
        let mut out = Vec::with_capacity(128 + 2 * intervals);
        self.dots.encode(&mut out);
        self.horizon.encode(&mut out);
        out
    }

    /// Reads a clock from all of `bytes`.
    ///
    /// # Errors
    /// Refuses everything that [`DotClock::encode`] would not have written.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeDotClockError> {
        let (dots, first) = DotSet::decode(bytes).map_err(DecodeDotClockError::Dots)?;
        let (horizon, second) =
            DotSet::decode(&bytes[first..]).map_err(DecodeDotClockError::Horizon)?;
        match bytes.len() - first - second {
            0 => Ok(Self { dots, horizon }),
            more => Err(DecodeDotClockError::Trailing(more)),
        }
    }
}

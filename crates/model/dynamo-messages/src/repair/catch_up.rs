//! The messages with which a session brings two replicas up to date before it scans any leaf.
//!
//! ```text
//!   initiator                                  responder
//!   Pull: dots that it lacks       ---------->                both copies are complete
//!                                  <---------- Pull
//!   or Fill: leaves that differ    ---------->                the initiator's copy is incomplete
//!   State, Stored                  <--------->  State, Stored
//!                                  <---------- Pushed
//!   Compare: leaves that differed  ---------->                a few times
//!                                  <---------- Sums
//! ```

use alloc::vec::Vec;

use dynamo_merkle::{NodePath, Sum};
use dynamo_types::{Format, Position};
use dynamo_versioning::DotSet;

/// The format that introduced [`CatchUpStep`]. Only the two ends of a link must know it.
pub const CATCH_UP_FROM: Format = Format(6);

/// A message of a session's catch-up phase.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatchUpStep {
    /// Asks for the records of these versions, as far as the receiver remembers their keys.
    Pull {
        /// The dots in the receiver's opening clock that the sender still lacks.
        dots: DotSet,
    },
    /// Asks for all records in these leaves. The receiver sends none if the sender seems to have most of them.
    Fill {
        /// The leaves that differed at the opening.
        leaves: Vec<NodePath>,
        /// How many records the sender's copy has.
        records: u64,
        /// Where an interrupted fill has stopped. Records before this position are not sent.
        from: Option<Position>,
    },
    /// The responder will send no more records for the `Pull` or `Fill`, and all that it sent were answered.
    Pushed,
    /// Asks for the current sums of these leaves.
    Compare {
        /// The leaves that are not verified yet.
        leaves: Vec<NodePath>,
    },
    /// Answers `Compare`.
    Sums {
        /// Each leaf with its current sum, and with other sums that it has had since the opening.
        sums: Vec<(NodePath, Sum)>,
    },
}

//! The messages by which two members of a partition find the records that differ, and exchange them
//! (Paper §4.7; protocol rule 4).
//!
//! ```text
//!   initiator                                  responder
//!   Roots of all shared partitions ---------->                one for all partitions
//!                                  <---------- RootsAnswer    those that differ
//!
//!   Open: clock, root              ---------->                for each that differs, a session:
//!                                  <---------- Opened: clock, sums (or Agreed, or Refused)
//!   Sums                           ---------->                down to the leaves
//!                                  <---------- Sums
//!   Symbols of a differing leaf    ---------->                several leaves at once
//!                                  <---------- Symbols, or List
//!   Solved (or Agrees, or Leave)   ---------->
//!        ... a pause ...
//!   Settle: what still differs     ---------->                names only from here on
//!                                  <---------- Settled
//!   Held: what a member has        <--------->  Held          only to a former member, before State
//!   State: records                 <--------->  State         both ways, as soon as a leaf is settled
//!   Stored                         <--------->  Stored
//!   Close                          ---------->                nothing more differs
//!   Sent                           <--------->  Sent          nothing more to come
//! ```
//!
//! From format 6, the [catch-up phase](CatchUpStep) comes between `Sums` and `Symbols`, and takes over the
//! pause. It usually leaves no leaf to compare by symbols.
//!
//! From format 7, a `leaf` may also be a [part](NodePath::parts) of a leaf that is too large to compare as a whole.
//!
//! `dynamo-repair` decides who sends which message when. [`Question::cost`], [`Answer::cost`] and
//! [`StateMessage::cost`] tell how many bytes a message takes on the wire.

mod catch_up;
mod roots;
mod session;
mod state;

use dynamo_merkle::NodePath;
use dynamo_types::Format;

pub use catch_up::{CATCH_UP_FROM, CatchUpStep};
pub use roots::{ClockDigest, PartitionRoot, RootsAnswer, RootsQuestion};
pub use session::{Answer, LeafTotals, Opening, Question, Refusal, ShortId, Unable};
pub use state::{StateMessage, StateRecord};

/// The format from which a responder accepts questions about parts of leaves. Only the two ends of a link
/// must know it.
pub const LEAF_PARTS_FROM: Format = Format(7);

/// Names a session. The initiator draws it at random, and it is also the salt of the session's
/// items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// A message between two members of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairMessage {
    /// Sends the roots of all partitions that two nodes share.
    Roots(RootsQuestion),
    /// Answers the roots.
    RootsAnswer(RootsAnswer),
    /// A message from a session's initiator to its responder.
    Question {
        /// The session's name.
        session: SessionId,
        /// The message itself.
        question: Question,
    },
    /// A message from a session's responder to its initiator.
    Answer {
        /// The session's name.
        session: SessionId,
        /// The message itself.
        answer: Answer,
    },
    /// A message about the records that differ, from either side.
    State {
        /// The session's name.
        session: SessionId,
        /// Whether the initiator sent it.
        by_initiator: bool,
        /// The message itself.
        state: StateMessage,
    },
}

impl RepairMessage {
    /// Whether the message is about a part below every tree, which a release before [`LEAF_PARTS_FROM`]
    /// cannot decode.
    #[must_use]
    pub fn has_deep_part(&self) -> bool {
        match self {
            Self::Question {
                question:
                    Question::Symbols { leaf, .. }
                    | Question::List { leaf }
                    | Question::Solved { leaf, .. }
                    | Question::Agrees { leaf }
                    | Question::Leave { leaf }
                    | Question::Settle { leaf, .. },
                ..
            }
            | Self::Answer {
                answer:
                    Answer::Symbols { leaf, .. }
                    | Answer::List { leaf, .. }
                    | Answer::Settled { leaf, .. }
                    | Answer::Unable { leaf, .. },
                ..
            } => leaf.depth() > NodePath::DEPTH_MAX,
            _ => false,
        }
    }
}

/// How many bytes a message takes on the wire, without the fixed overhead of its frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Cost {
    /// All bytes except those of names and values.
    pub bytes: u64,
    /// Bytes of names.
    pub name_bytes: u64,
    /// Bytes of values.
    pub value_bytes: u64,
}

impl Cost {
    /// The sum of all bytes.
    #[must_use]
    pub fn total(self) -> u64 {
        self.bytes + self.name_bytes + self.value_bytes
    }
}

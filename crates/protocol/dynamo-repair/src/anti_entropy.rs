//! Anti-entropy between the replicas of a partition (Paper §4.7).
//!
//! Replicas drift apart even where nobody reads them: one misses a write, a hint is dropped, a disk
//! loses a row. Every ten seconds a node therefore compares the roots of its hash trees with those
//! of each peer, in one message for all partitions that they share. Where a root or a dot clock
//! differs, the node opens a session:
//!
//! 1. Both nodes walk down their trees to the leaves that differ.
//! 2. They pause, so that writes on their way can arrive. The first comparison after a link has
//!    returned makes no pause.
//! 3. They *catch up*: each side gets the records of the dots that it lacks, and an almost empty copy
//!    gets whole leaves. Then they compare the sums of the leaves again.
//! 4. They scan each leaf that still differs, to find the records that differ. They *settle* it: they
//!    read it again, and exchange the records that still differ.
//! 5. They join their clocks.
//!
//! A session has no step 3 if the peer's release lacks it, if a side is a former member, or if the
//! responder is incomplete. Its pause then comes between the scan of a leaf and its settling.
//!
//! [`dynamo_messages::repair`] draws the messages of a session.
//!
//! [`AntiEntropy`] is the whole of this as one state machine. Inside it, [`Initiator`] and
//! [`Responder`] find what differs. The exchange of records is the same for both roles.
//!
//! # Large leaves
//!
//! The keys of a group crowd into one leaf, or a few. If a leaf has too many records or differences, the
//! initiator compares its sixteen parts instead, and splits those again if necessary.
//!
//! Step 3 cannot verify such a leaf while one of its keys always has conflicting writes in flight.
//! After an expensive scan, sessions therefore *rest*: they still catch up, but leave
//! out the leaves that keep changing, and so do not join clocks. There is no rest while a write may have been
//! missed, or while a refill or a transfer waits.
//!
//! # Why clocks may be joined
//!
//! A replica's clock makes a promise about every dot in it: the dot names a sibling stored here, or
//! a version that its record's context covers, or one within the horizon. The causally stable set
//! relies on this promise. So a replica may join another member's clock only if, for *every* key,
//! it has incorporated a record at least as new as that member's was when the clock was taken. Each
//! side takes its clock and its tree at one moment, when the session begins, and everything that it
//! compares or sends is of that moment or later. A record's *item* is its salted digest. For each
//! key one of these holds:
//!
//! - The key lies under a tree node with equal sums, or its item is in both sets. Both sides then
//!   hold the same versions, and equal versions mean equal history. The two sums may be of different
//!   moments, as long as neither is older than its side's opening. Step 3 may also choose a different
//!   moment for each key.
//! - Its item is only in the other side's set. When the leaf is settled, either that very item has
//!   arrived here, or the other side sends its record. A record that has *changed* since the leaf
//!   was compared is sent too: each side remembers the names of its own differing items, 8 bytes
//!   each.
//! - The other side has no record any more, because it has collected it. If its horizon has grown
//!   during the session, it sends what it has collected at the end.
//!
//! If anything was left out (a leaf that cannot be read, a record that the disk refused, a lost
//! message), the clocks are not joined, and the next session continues from what was exchanged.
//! Each side judges this for itself.
//!
//! # Incomplete copies
//!
//! An incomplete copy publishes no clock, so its peer treats the records that it sends as delayed.
//! The peer's answer names the versions that the peer has already collected, and the incomplete
//! copy drops them. A node opens sessions about an incomplete partition at once and without a
//! pause, and repeats them instead of comparing roots, until the owner of this machine calls the
//! copy complete.
//!
//! # What is trusted
//!
//! Messages come from members of the cluster, but may be late, duplicated or wrong. They cannot
//! cause a panic, an endless loop or memory use beyond the bounds below. A decoded difference must
//! explain by how much the sums of both sides' items differ. If it does not, the initiator asks for
//! the whole list.
//!
//! # Memory
//!
//! | what | at most |
//! |---|---|
//! | peers and shared partitions | some 100 bytes for each pair of partition and peer |
//! | sessions | [`sessions_max`](AntiEntropyConfig::sessions_max) as the initiator, twice as many as the responder: for each a tree (mostly 4 KiB, at most 1.1 MiB) and two clocks |
//! | items found and not settled | 131,072 a session, 8 bytes each at the initiator and 12 at the responder |
//! | leaves under way | 130 KiB each (at most 1 MiB): [`leaves_max`](AntiEntropyConfig::leaves_max) as the initiator, divided among sessions that begin at the same time; 256 as the responder |
//! | parts of leaves that wait | sixteen for each leaf and for each level of a split in progress, 8 bytes each |
//! | names of settled records | 4,096 a session, or those of one leaf |
//! | versions that a member lists for a former member | 1 KiB a settled record, mostly 100 bytes |
//! | keys sent in the catch-up phase | 8 bytes for each recent write of the partition that the peer lacks |
//! | a page of a refill | 256 KiB and one record a session, besides the records under way |
//! | records under way | 256 KiB and one piece a session, in each direction; as much read ahead, at most 16 records |

mod catch_up;
mod config;
mod counters;
mod event;
mod exchange;
mod finding;
mod initiator;
mod large_leaves;
mod leaf_solver;
mod machine;
mod peers;
mod push;
mod responder;
mod session;
mod sum_history;

pub use config::{AntiEntropyConfig, LargeLeaves};
pub use counters::AntiEntropyCounters;
pub use event::{
    AntiEntropyEffect, AntiEntropyEvent, CatchUpEffect, LeafItem, PartitionState, Partitions,
    ReadId, RecentKeys, StateToken,
};
pub use finding::{
    Differing, Effect, Event, FindingConfig, HeldBy, LEAF_ITEMS_MAX, NameKey, Outcome, Sides,
    Snapshot, Traffic,
};
pub use initiator::Initiator;
pub use machine::AntiEntropy;
pub use responder::Responder;

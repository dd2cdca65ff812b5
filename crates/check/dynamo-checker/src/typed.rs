//! The history of a typed value: what clients asked, and what each node saw when it ran commands.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_datatypes::{Command, Outcome, State};
use dynamo_messages::Updated;
use dynamo_types::{Instant, ObjectName, RequestId, WallTime};
use dynamo_versioning::{Dot, DotSet, Hlc};

use crate::history::HostIndex;

/// All that is known of one key in a typed bucket.
#[derive(Debug, Clone)]
pub struct TypedKey {
    /// The key.
    pub name: ObjectName,
    /// The nodes' settling period.
    pub settling_period: Duration,
    /// The clients' updates that write.
    pub updates: BTreeMap<RequestId, ClientUpdate>,
    /// When the client learned that a majority of the replicas had synced an update.
    pub on_majority_at: BTreeMap<RequestId, Instant>,
    /// What the nodes have done, in order.
    pub steps: Vec<Step>,
    /// The versions in each row that a replica has stored, in order, with the time.
    pub rows: Vec<(Instant, Vec<Dot>)>,
    /// The rows with several versions that complete copies have stored. An incomplete copy may hold
    /// deleted data from an old disk, and nothing reads its row (history 72).
    pub merges: BTreeSet<Vec<Dot>>,
    /// The nodes that have stored the key, as replicas or in hints.
    pub holders: BTreeSet<HostIndex>,
    /// The versions that fallbacks have stored in hints.
    pub hinted: BTreeSet<Dot>,
    /// The versions that were made while a node, cut off from the other replicas, served an outdated
    /// copy: its disk was set back, or they had replaced it.
    pub made_beside_outdated_copy: BTreeSet<Dot>,
    /// When an outdated copy first brought back a replaced version, and was the only copy that its node
    /// could read: either the cluster keeps one copy, or the node updated the key while it was isolated.
    pub revived_in_only_copy_at: Option<Instant>,
    /// What a right clock showed after healing, and the versions that each replica held then.
    pub healed: Option<(WallTime, Vec<Vec<Dot>>)>,
}

impl TypedKey {
    /// The history of a key that nobody has used.
    #[must_use]
    pub fn new(name: ObjectName, settling_period: Duration) -> Self {
        let (updates, steps, rows, merges, hinted, made_beside_outdated_copy) = Default::default();
        Self {
            name,
            settling_period,
            updates,
            on_majority_at: BTreeMap::new(),
            steps,
            rows,
            merges,
            holders: BTreeSet::new(),
            hinted,
            made_beside_outdated_copy,
            revived_in_only_copy_at: None,
            healed: None,
        }
    }
}

/// An update as its client saw it.
#[derive(Debug, Clone)]
pub struct ClientUpdate {
    /// Whether each of its commands sets or deletes the whole key.
    pub only_overwrites: bool,
    /// Whether its application has sent it again while an attempt was in doubt.
    pub was_sent_again: bool,
    /// How it ended.
    pub end: End,
}

/// What a client has learned of an update.
#[derive(Debug, Clone)]
pub enum End {
    /// Nothing.
    Unknown,
    /// All attempts have failed for certain.
    Failed,
    /// A node has answered.
    Answered(Updated),
}

/// A node runs commands on some versions, or collects them.
#[derive(Debug, Clone)]
pub struct Step {
    /// When it does so.
    pub at: Instant,
    /// What a right clock shows then. The node's own time may be behind.
    pub wall: WallTime,
    /// The versions that it has merged.
    pub base: Vec<Dot>,
    /// The settled versions that it relies on.
    pub settled: DotSet,
    /// Whether the base includes the row of a complete copy.
    pub is_complete: bool,
    /// `None` for a collection.
    pub run: Option<Run>,
}

/// Commands, and what became of them.
#[derive(Debug, Clone)]
pub struct Run {
    /// The update's id; `None` if it only reads.
    pub request: Option<RequestId>,
    /// The commands, in their order.
    pub commands: Vec<Command>,
    /// The node's time.
    pub now: WallTime,
    /// Whether this is an update that has read the key from a majority of its replicas.
    pub has_read_quorum: bool,
    /// One outcome for each command.
    pub outcomes: Vec<Outcome>,
    /// The new version, if there is one.
    pub version: Option<(Dot, Hlc, State)>,
}

/// One command for a new key, which every node was sent at the same moment.
#[derive(Debug, Clone)]
pub struct Race {
    /// An increment by 1, or a `SET` on condition that the key is absent.
    pub command: Command,
    /// What each node has answered; `None` for a failure.
    pub outcomes: Vec<Option<Outcome>>,
    /// How long the last answer took.
    pub took: Duration,
    /// How long a node waits for the key's home before it turns to the next replica.
    pub hop_timeout: Duration,
}

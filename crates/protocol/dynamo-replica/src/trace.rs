//! What a node can tell a checker about typed values. See `NodeOptions::trace_types`.

use alloc::vec::Vec;

use dynamo_datatypes::{Command, Outcome, State};
use dynamo_types::{ObjectName, RequestId, WallTime};
use dynamo_versioning::{Dot, DotSet, Hlc};

/// One step in the life of a typed value. Messages and stores do not show all of them: a version
/// that the next one replaces in the same turn may never leave its node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TypeTrace {
    /// The key.
    pub name: ObjectName,
    /// The versions that the node has merged, or collected.
    pub base: Vec<Dot>,
    /// The settled versions that the node has relied on.
    pub settled: DotSet,
    /// Whether the base includes the row of a complete copy.
    pub is_complete: bool,
    /// The commands that ran on the base; `None` if the node has collected it.
    pub run: Option<CommandRun>,
}

/// Commands, and what became of them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CommandRun {
    /// The update's id; `None` if it only reads, or if a replica has made it of its own accord.
    pub request: Option<RequestId>,
    /// The commands, in their order.
    pub commands: Vec<Command>,
    /// The cluster's time, as the node knew it.
    pub now: WallTime,
    /// Whether this is an update that has read the key from a majority of its replicas.
    pub has_read_quorum: bool,
    /// One outcome for each command.
    pub outcomes: Vec<Outcome>,
    /// The new version, if there is one.
    pub version: Option<(Dot, Hlc, State)>,
}

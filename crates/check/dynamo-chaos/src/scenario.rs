//! The scenarios, and the faults of each.

/// What may happen to processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessFault {
    /// SIGKILL to one node, which starts again later.
    Kill,
    /// SIGKILL to two nodes, which start again later.
    KillTwo,
    /// SIGSTOP to one node, for 1 to 20 seconds.
    Pause,
    /// SIGSTOP to two nodes at once.
    PauseTwo,
    /// SIGKILL to all nodes at once, which start again together. Unlike a power loss, this keeps
    /// what the system still has to write.
    KillAll,
    /// SIGKILL to one node after the other. Each starts again before the next one is killed.
    Roll,
    /// SIGKILL to one node, which starts again with an empty disk.
    Wipe,
}

/// What may happen to the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkFault {
    /// Packets from one node to another are lost. The other direction works.
    CutOneWay,
    /// All packets from one node are lost.
    Mute,
    /// All packets to one node are lost.
    Deafen,
    /// Two nodes cannot reach each other. Both reach all others.
    CutPair,
    /// The network splits the nodes into a majority and a minority.
    Split,
    /// 5 to 30 % of all packets are lost, on all links or around one node.
    Lose,
    /// Packets take up to 500 ms, overtake each other and arrive twice.
    Delay,
    /// Loss and delay together.
    Muddle,
}

/// A named set of faults for a run.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    /// A description for the user.
    pub about: &'static str,
    /// Faults of processes. They happen one at a time.
    pub process: &'static [ProcessFault],
    /// Faults of the network. They happen one at a time, in parallel to those of processes.
    pub network: &'static [NetworkFault],
    /// The course of the run, unless it only causes these faults.
    pub procedure: Option<Procedure>,
}

/// Steps in a fixed order, such as the work of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Procedure {
    /// The nodes change between the last release and this tree's program.
    Upgrade,
    /// One node joins and another leaves. Nodes are killed during the transfers.
    Resize,
    /// Two replicas of a key return with empty disks. That loses writes, so only the overviews are
    /// judged.
    LoseDisks,
    /// Redis clients change typed values. Times of faults alternate with calm times, in which the
    /// settled point advances.
    Redis,
    /// Nodes restart in turn on intact, old and empty disks, and clients meet each of them at once.
    Restarts,
    /// Clients use linearizable buckets during a join, the faults, single deaths and a leave.
    Linearizable,
    /// An operator replaces all nodes, and disks are lost and set back, one after the other.
    LongLife,
    /// Clients that never retry write, read and delete new keys, under one fault after the other.
    Once,
    /// One node has one fault at a time, and no request may fail or be slow.
    OneBadNode,
    /// Scheduled incremental backups run under faults, and each one is restored.
    Backups,
}

const MIXED_PROCESS: [ProcessFault; 4] =
    [ProcessFault::Kill, ProcessFault::KillTwo, ProcessFault::Pause, ProcessFault::KillAll];
const CUTS_AND_SPLIT: [NetworkFault; 5] = [
    NetworkFault::CutOneWay,
    NetworkFault::Mute,
    NetworkFault::Deafen,
    NetworkFault::CutPair,
    NetworkFault::Split,
];
const MIXED_NETWORK: [NetworkFault; 8] = [
    NetworkFault::CutOneWay,
    NetworkFault::Mute,
    NetworkFault::Deafen,
    NetworkFault::CutPair,
    NetworkFault::Split,
    NetworkFault::Lose,
    NetworkFault::Delay,
    NetworkFault::Muddle,
];

/// All scenarios.
pub const ALL: [Scenario; 17] = [
    Scenario {
        name: "kill",
        about: "nodes are killed and start again",
        process: &[ProcessFault::Kill, ProcessFault::Kill, ProcessFault::KillTwo],
        network: &[],
        procedure: None,
    },
    Scenario {
        name: "pause",
        about: "nodes are paused for seconds and then resume",
        process: &[ProcessFault::Pause, ProcessFault::Pause, ProcessFault::PauseTwo],
        network: &[],
        procedure: None,
    },
    Scenario {
        name: "cut",
        about: "links are cut, in one direction or in both",
        process: &[],
        network: &[
            NetworkFault::CutOneWay,
            NetworkFault::Mute,
            NetworkFault::Deafen,
            NetworkFault::CutPair,
        ],
        procedure: None,
    },
    Scenario {
        name: "isolate",
        about: "the network splits into a majority and a minority",
        process: &[],
        network: &[NetworkFault::Split],
        procedure: None,
    },
    Scenario {
        name: "lossy",
        about: "packets are lost, late, doubled and out of order",
        process: &[],
        network: &[NetworkFault::Lose, NetworkFault::Delay, NetworkFault::Muddle],
        procedure: None,
    },
    Scenario {
        name: "storm",
        about: "all nodes are killed, at once or one after the other",
        process: &[ProcessFault::KillAll, ProcessFault::KillAll, ProcessFault::Roll],
        network: &[],
        procedure: None,
    },
    Scenario {
        name: "mixed",
        about: "everything, processes and network at the same time",
        process: &MIXED_PROCESS,
        network: &MIXED_NETWORK,
        procedure: None,
    },
    Scenario {
        name: "redis",
        about: "Redis clients change values of all types under mixed faults",
        process: &MIXED_PROCESS,
        network: &MIXED_NETWORK,
        procedure: Some(Procedure::Redis),
    },
    Scenario {
        name: "once",
        about: "clients that never retry write and delete new keys under cuts, pauses and kills",
        process: &[],
        network: &CUTS_AND_SPLIT,
        procedure: Some(Procedure::Once),
    },
    Scenario {
        name: "one-bad-node",
        about: "no request may fail or be slow while one node is down, slow or partitioned",
        process: &[],
        network: &[],
        procedure: Some(Procedure::OneBadNode),
    },
    Scenario {
        name: "linearizable",
        about: "conditional writes and locks under mixed faults, with a join and a leave",
        process: &MIXED_PROCESS,
        network: &MIXED_NETWORK,
        procedure: Some(Procedure::Linearizable),
    },
    Scenario {
        name: "restarts",
        about: "nodes restart in turn on intact, old and empty disks, and a removed one returns",
        process: &[],
        network: &[],
        procedure: Some(Procedure::Restarts),
    },
    Scenario {
        name: "resize",
        about: "a node joins and one leaves, while senders and receivers are killed",
        process: &[],
        network: &[],
        procedure: Some(Procedure::Resize),
    },
    Scenario {
        name: "lost-disks",
        about: "two of three disks are lost, and every node's overview must say so",
        process: &[],
        network: &[],
        procedure: Some(Procedure::LoseDisks),
    },
    Scenario {
        name: "long-life",
        about: "all nodes are replaced as the manual says, and disks are lost and set back",
        process: &[],
        network: &[],
        procedure: Some(Procedure::LongLife),
    },
    Scenario {
        name: "backups",
        about: "50 scheduled backups are restored, after reverted volumes, partitions and kills",
        process: &[],
        network: &[],
        procedure: Some(Procedure::Backups),
    },
    Scenario {
        name: "upgrade",
        about: "nodes change one by one from the last release to this program, back, and again",
        process: &[],
        network: &[],
        procedure: Some(Procedure::Upgrade),
    },
];

impl Scenario {
    /// Whether the scenario needs the programs of the last release.
    #[must_use]
    pub fn upgrades(&self) -> bool {
        self.procedure == Some(Procedure::Upgrade)
    }

    /// Whether this is the scenario `long-life`.
    #[must_use]
    pub fn is_long_life(&self) -> bool {
        self.procedure == Some(Procedure::LongLife)
    }

    /// Whether `all` omits the scenario. `one-bad-node` needs an idle machine, and `backups` takes
    /// several minutes.
    #[must_use]
    pub fn runs_only_by_name(&self) -> bool {
        matches!(self.procedure, Some(Procedure::OneBadNode | Procedure::Backups))
    }

    /// Whether the members change.
    #[must_use]
    pub fn resizes(&self) -> bool {
        self.procedure == Some(Procedure::Resize)
    }

    /// Whether the faults destroy acknowledged writes.
    #[must_use]
    pub fn loses_writes(&self) -> bool {
        self.procedure == Some(Procedure::LoseDisks)
    }

    /// The scenario with this name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        ALL.into_iter().find(|scenario| scenario.name == name)
    }
}

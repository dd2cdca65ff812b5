//! The table of all scenarios. `docs/internals/testing.md` says how to add one.

mod backups;
mod linearizable;
mod long_life;
mod once;
mod one_bad_node;
mod restarts;
pub mod standard;
mod transactions;
mod typed;
mod upgrade;

use std::time::Duration;

use crate::nemesis::NetworkFault::{
    self, CutOneWay, CutPair, Deafen, Delay, Lose, Muddle, Mute, Split,
};
use crate::nemesis::ProcessFault::{self, Kill, KillAll, KillTwo, Pause, PauseTwo, Roll};
use crate::scenario::{Scenario, Schedule};

/// Five nodes and the [`standard`] clients and checks, without any fault.
const DEFAULT: Scenario = Scenario {
    name: "",
    about: "",
    schedule: Schedule::InTurn,
    settings: &[],
    cluster: |options| Box::pin(options.five_nodes()),
    process: &[],
    network: &[],
    script: |run| Box::pin(standard::play(run)),
    variants: &[],
    checks: &[],
    progress: "nodes_run",
    patience: Duration::from_secs(60),
};

const MIXED_PROCESS: &[ProcessFault] = &[Kill, KillTwo, Pause, KillAll];
const MIXED_NETWORK: &[NetworkFault] =
    &[CutOneWay, Mute, Deafen, CutPair, Split, Lose, Delay, Muddle];

/// All scenarios.
pub const ALL: &[Scenario] = &[
    Scenario {
        name: "kill",
        about: "nodes are killed and start again",
        process: &[Kill, Kill, KillTwo],
        ..DEFAULT
    },
    Scenario {
        name: "pause",
        about: "nodes are paused for seconds and then resume",
        process: &[Pause, Pause, PauseTwo],
        ..DEFAULT
    },
    Scenario {
        name: "cut",
        about: "links are cut, in one direction or in both",
        network: &[CutOneWay, Mute, Deafen, CutPair],
        ..DEFAULT
    },
    Scenario {
        name: "isolate",
        about: "the network splits into a majority and a minority",
        network: &[Split],
        ..DEFAULT
    },
    Scenario {
        name: "lossy",
        about: "packets are lost, late, doubled and out of order",
        network: &[Lose, Delay, Muddle],
        ..DEFAULT
    },
    Scenario {
        name: "storm",
        about: "all nodes are killed, at once or one after the other",
        process: &[KillAll, KillAll, Roll],
        ..DEFAULT
    },
    Scenario {
        name: "mixed",
        about: "everything, processes and network at the same time",
        process: MIXED_PROCESS,
        network: MIXED_NETWORK,
        ..DEFAULT
    },
    Scenario {
        name: "redis",
        about: "Redis clients change values of all types under mixed faults",
        settings: typed::SETTINGS,
        process: MIXED_PROCESS,
        network: MIXED_NETWORK,
        script: |run| Box::pin(typed::play(run)),
        checks: typed::CHECKS,
        progress: "nodes_recover",
        ..DEFAULT
    },
    Scenario {
        name: "once",
        about: "clients that never retry write and delete new keys under cuts, pauses and kills",
        settings: once::SETTINGS,
        network: &[CutOneWay, Mute, Deafen, CutPair, Split],
        script: |run| Box::pin(once::play(run)),
        checks: once::CHECKS,
        progress: "nodes_recover",
        patience: Duration::from_secs(180),
        ..DEFAULT
    },
    Scenario {
        name: "one-bad-node",
        about: "no request may fail or be slow while one node is down, slow or partitioned",
        schedule: Schedule::OnlyByName,
        cluster: |options| Box::pin(one_bad_node::cluster(options)),
        script: |run| Box::pin(one_bad_node::play(run)),
        variants: one_bad_node::FAULTS,
        checks: one_bad_node::CHECKS,
        ..DEFAULT
    },
    Scenario {
        name: "linearizable",
        about: "conditional writes and locks under mixed faults, with a join and a leave",
        cluster: |options| Box::pin(options.four_nodes_and_spare()),
        process: MIXED_PROCESS,
        network: MIXED_NETWORK,
        script: |run| Box::pin(linearizable::play(run)),
        checks: linearizable::CHECKS,
        progress: "nodes_recover",
        ..DEFAULT
    },
    Scenario {
        name: "transactions",
        about: "clients transfer money with commits during a join, kills, pauses and partitions",
        cluster: |options| Box::pin(options.four_nodes_and_spare()),
        process: MIXED_PROCESS,
        network: &[CutOneWay, CutPair, Split],
        script: |run| Box::pin(transactions::play(run)),
        checks: transactions::CHECKS,
        progress: "nodes_recover",
        ..DEFAULT
    },
    Scenario {
        name: "restarts",
        about: "nodes restart in turn on intact, old and empty disks, and a removed one returns",
        settings: restarts::SETTINGS,
        cluster: |options| Box::pin(async { restarts::cluster(options) }),
        script: |run| Box::pin(restarts::play(run)),
        checks: restarts::CHECKS,
        progress: "nodes_recover",
        ..DEFAULT
    },
    Scenario {
        name: "resize",
        about: "a node joins and one leaves, while senders and receivers are killed",
        cluster: |options| Box::pin(options.four_nodes_and_spare()),
        script: |run| Box::pin(standard::resize(run)),
        ..DEFAULT
    },
    Scenario {
        name: "lost-disks",
        about: "two of three disks are lost, and every node's overview must say so",
        script: |run| Box::pin(standard::lose_disks(run)),
        ..DEFAULT
    },
    Scenario {
        name: "long-life",
        about: "all nodes are replaced as the manual says, and disks are lost and set back",
        schedule: Schedule::Concurrent,
        cluster: |options| Box::pin(async { long_life::cluster(options) }),
        script: |run| Box::pin(long_life::play(run)),
        checks: long_life::CHECKS,
        progress: long_life::HEALS,
        patience: long_life::PATIENCE,
        ..DEFAULT
    },
    Scenario {
        name: "backups",
        about: "50 scheduled backups are restored, after reverted volumes, partitions and kills",
        schedule: Schedule::OnlyByName,
        cluster: |options| Box::pin(backups::cluster(options)),
        script: |run| Box::pin(backups::play(run)),
        checks: backups::CHECKS,
        progress: "schedule_makes_progress",
        patience: backups::STEP_WITHIN,
        ..DEFAULT
    },
    Scenario {
        name: "upgrade",
        about: "nodes change one by one from the last release to this program, back, and again",
        schedule: Schedule::WithRelease,
        cluster: |options| Box::pin(upgrade::cluster(options)),
        script: |run| Box::pin(upgrade::play(run)),
        progress: "nodes_upgrade",
        ..DEFAULT
    },
];

//! `cargo xtask clients`: runs Redis client libraries against three real nodes, also while nodes die.
//!
//! Each library has a process of its own, which plays *rounds*: it uses the library as an
//! application would, and checks every result. All connect through a [`balancer`]. [`libraries`]
//! installs and starts the programs of `scripts/checks/clients`, and [`player`] talks to one of them.
//!
//! Until the others have noticed that a node is dead, an increment may have an unknown outcome, and
//! a connection to that node breaks. Rounds that fail then are printed. All others must pass.
//!
//! Afterwards, processes contend for [`locks`] during further faults.
//!
//! The session stores without locks must also pass during the first kill. The task needs Python 3.15,
//! Node.js 26, Go 1.27 and PHP 8.1. To try a new release of a library, change its version in
//! `scripts/checks/clients`, and let npm or Go update the lock file. The task also runs
//! `scripts/checks/redis_compare.py` and `scripts/checks/redis_compare_scripts.py` briefly; run them by hand for more
//! rounds.

mod balancer;
mod holdings;
pub(crate) mod libraries;
mod locks;
mod php;
mod player;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::clock;
use crate::console::{progress, say, table};
use crate::programs::{self, NODE};
use crate::scratch_cluster::Cluster;
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, must_succeed};
use libraries::Installed;
use player::Player;

const NODES: [u16; 3] = [1, 2, 3];
/// The balancer prefers node 1. So the first kill hits only replicas, and the second also the
/// clients' connections.
const VICTIMS: [u16; 2] = [2, 1];
/// These libraries increment nothing, so only the death of their own node may disturb them.
const SESSION_STORES: [&str; 2] = ["flask-session", "connect-redis"];
/// The rounds that each library must pass in each state of the cluster. Their keys differ, so they
/// meet every node as a key's home.
const ROUNDS: usize = 3;
/// Only a failing run waits this long for the nodes to agree on who is alive.
const NOTICE_WITHIN: Duration = Duration::from_secs(60);
/// Each comparison with Redis, and its rounds. A round has 300 random commands, or 100 random scripts.
const COMPARISONS: [(&str, u32); 2] =
    [("scripts/checks/redis_compare.py", 6), ("scripts/checks/redis_compare_scripts.py", 4)];

pub(crate) const REDIS: Need = Need {
    name: "Redis",
    why: "to compare it with Dynamo",
    debian_package: "redis-server",
    is_there: || ["redis-server", "redis-benchmark"].map(find_program).iter().all(Option::is_some),
};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run only these libraries, and no comparison with Redis.
    #[arg(value_parser = libraries::names())]
    libraries: Vec<String>,
    /// Format the programs in JavaScript, Go and PHP first.
    #[arg(long)]
    fix: bool,
    /// Run `dynamo-node` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// The faults during the contention for locks. Six kill and pause every node. [default: 3]
    #[arg(long, value_name = "COUNT")]
    lock_faults: Option<usize>,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let installed = Installed::check(workspace, options.fix)?;
    let programs = programs::given_or_built(workspace, options.binaries.as_deref(), &[NODE])?;
    let is_wanted =
        |name: &&str| options.libraries.is_empty() || options.libraries.iter().any(|it| it == name);
    Cluster::with(workspace, &programs, &["--nodes=3", "--partitions=16"], |cluster| {
        let address = balancer::start(NODES.map(|node| cluster.redis(node)).into())?;
        let start = |name| Player::start(name, &mut installed.command(name, address));
        let players = libraries::names().into_iter().filter(is_wanted).map(start);
        play(cluster, &mut players.collect::<Result<Vec<_>>>()?)?;
        let with_locks: Vec<_> = libraries::WITH_LOCKS.into_iter().filter(is_wanted).collect();
        if with_locks.is_empty() {
            return Ok(());
        }
        locks::check(cluster, &installed, &with_locks, options.lock_faults.unwrap_or(NODES.len()))
    })?;
    if options.libraries.is_empty() { compare(workspace, &programs) } else { Ok(()) }
}

fn play(cluster: &Cluster, players: &mut [Player]) -> Result<()> {
    must_pass(cluster, players, None)?;
    for victim in VICTIMS {
        progress(&format!("clients: killing node {victim}"));
        let is_noticed = AtomicBool::new(false);
        let keep_playing = |player: &mut Player| {
            while !is_noticed.load(Ordering::Relaxed) {
                if let Some(failure) = player.play()? {
                    let library = player.library;
                    let is_excused = victim == NODES[0] || !SESSION_STORES.contains(&library);
                    ensure!(is_excused, "{library} fails when node {victim} dies: {failure}");
                    say(&format!("  {library} during the failover: {failure:.160}"));
                }
                clock::pause();
            }
            Ok(())
        };
        side_by_side(players, keep_playing, || {
            // The kill is meant to meet commands in progress.
            clock::pause();
            let noticed = cluster
                .run(&["kill", &victim.to_string()])
                .and_then(|()| wait_until_noticed(cluster, Some(victim)));
            is_noticed.store(true, Ordering::Relaxed);
            noticed
        })?;
        must_pass(cluster, players, Some(victim))?;
        cluster.run(&["restart", &victim.to_string()])?;
        must_pass(cluster, players, None)?;
    }
    let row = |it: &Player| [it.library.to_owned(), it.passed.to_string(), it.failed.to_string()];
    table(["library", "rounds passed", "failed during a failover"], players.iter().map(row));
    Ok(())
}

/// Lets every library play rounds, none of which may fail.
fn must_pass(cluster: &Cluster, players: &mut [Player], dead: Option<u16>) -> Result<()> {
    wait_until_noticed(cluster, dead)?;
    let state = dead.map_or("all nodes run".to_owned(), |node| format!("node {node} is dead"));
    let pass = |player: &mut Player| {
        for _ in 0..ROUNDS {
            if let Some(failure) = player.play()? {
                bail!("{} fails while {state}: {failure}", player.library);
            }
        }
        Ok(())
    };
    side_by_side(players, pass, || Ok(()))?;
    progress(&format!("clients: all libraries work while {state}"));
    Ok(())
}

/// Runs `task` for all players at once, and `meanwhile` on this thread.
fn side_by_side<P: Send>(
    players: &mut [P],
    task: impl Fn(&mut P) -> Result<()> + Sync,
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let threads: Vec<_> = players.iter_mut().map(|it| scope.spawn(|| task(it))).collect();
        meanwhile()?;
        threads.into_iter().try_for_each(|thread| thread.join().expect("a task does not panic"))
    })
}

/// Waits until each living node reaches exactly the living nodes, and considers only those up.
fn wait_until_noticed(cluster: &Cluster, dead: Option<u16>) -> Result<()> {
    let living: Vec<u16> = NODES.into_iter().filter(|node| Some(*node) != dead).collect();
    let knows = |node: &u16| {
        let answer = cluster.get_json(*node, "/v1/cluster").unwrap_or_default();
        let members = answer["members"].as_array().into_iter().flatten();
        let reached = members.clone().filter(|member| member["reachable"] == true).count();
        let up = members.filter(|member| member["liveness"] == "up").count();
        (reached, up) == (living.len(), living.len())
    };
    let noticed = clock::wait_for(NOTICE_WITHIN, || living.iter().all(knows).then_some(()));
    ensure!(
        noticed.is_some(),
        "the nodes do not agree that exactly the nodes {living:?} are alive"
    );
    Ok(())
}

/// Sends random commands and scripts to Redis and to Dynamo, and compares the replies.
fn compare(workspace: &Workspace, programs: &Path) -> Result<()> {
    provide(&[REDIS])?;
    COMPARISONS.into_iter().try_for_each(|(file, rounds)| {
        let mut script = Command::new("python3");
        script.arg(workspace.root().join(file)).arg("--node").arg(programs.join(NODE.1));
        script.env("XTASK", std::env::current_exe().context("cannot find this program")?);
        must_succeed(script.arg(format!("--rounds={rounds}")))
    })
}

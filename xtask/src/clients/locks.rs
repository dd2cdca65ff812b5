//! Lets processes contend for locks while nodes are killed and paused, and fails if a lock has two
//! holders.
//!
//! Each library has a *contender* for each node, and two locks. The contenders pass the *busy* lock
//! around, so faults meet its commands in progress. It expires soon, since a release may get lost.
//! That would hide a failover which forgets a lock, so a further process holds the *kept* lock all
//! the time, and the contenders must never get it.
//!
//! This program reads the clock before each request and after each answer. So a slow machine only
//! shortens the [holdings](super::holdings). A fault lasts until there is enough evidence.
//!
//! The check also fails if, during a fault or after it, a lock does not change nodes or turns no rival
//! away within 90 seconds.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::holdings::{Holding, overlap};
use super::libraries::{Installed, PHPREDIS_SESSION};
use super::player::Player;
use super::{NODES, balancer, side_by_side, wait_until_noticed};
use crate::clock;
use crate::console::{progress, table};
use crate::scratch_cluster::Cluster;

const DATABASE: &str = "100";
/// Each has the subcommands of `cluster` that begin and end it.
const FAULTS: [(&str, &str); 2] = [("kill", "restart"), ("pause", "resume")];
const BUSY_LIFETIME: Duration = Duration::from_secs(2);
/// Longer than any run. phpredis overflows above 24 days.
const KEPT_LIFETIME: Duration = Duration::from_hours(24);
/// The holdings of each busy lock that each state of the cluster must see.
const HOLDINGS_MIN: usize = 3;
/// Only a failing run waits this long for them.
const EVIDENCE_WITHIN: Duration = Duration::from_secs(90);

/// What the contenders of one library have seen.
#[derive(Default)]
struct History {
    holdings: Vec<Holding>,
    /// When the requests began that found the busy lock held.
    busy_refusals: Vec<Instant>,
    /// The same for the kept lock.
    kept_refusals: Vec<Instant>,
    failures: usize,
    last_failure: Option<String>,
    /// Why a contender has given up.
    fatal: Option<String>,
}

impl History {
    /// Whether the busy lock has changed nodes since `start`, and both locks have turned a rival away.
    fn has_evidence(&self, start: Instant) -> bool {
        let holders = self.holdings.iter().filter(|it| it.asked >= start).map(|it| it.node);
        let holders: Vec<u16> = holders.collect();
        let has_refused = |refusals: &[Instant]| refusals.iter().any(|asked| *asked >= start);
        holders.len() >= HOLDINGS_MIN
            && holders.iter().any(|node| *node != holders[0])
            && has_refused(&self.busy_refusals)
            && has_refused(&self.kept_refusals)
    }

    fn verdict(&self) -> Result<()> {
        if let Some(fatal) = &self.fatal {
            bail!("{fatal}");
        }
        if let Some((first, second)) = overlap(&self.holdings) {
            bail!(
                "a lock has two holders: a client of node {} got it {:?} before a client of node {} \
                 lost its right, and {:?} after that client got it",
                second.node,
                first.until - second.from,
                first.node,
                second.from - first.from
            );
        }
        Ok(())
    }
}

struct Library {
    name: &'static str,
    history: Mutex<History>,
}

impl Library {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("a contender does not panic")
    }

    fn row(&self) -> [String; 4] {
        let history = self.history();
        let (held, failed) = (history.holdings.len(), history.failures);
        let refused = history.busy_refusals.len() + history.kept_refusals.len();
        [self.name.to_owned(), held.to_string(), refused.to_string(), failed.to_string()]
    }

    fn take(&self, lock: &str, lifetime: Duration) -> String {
        format!("take {}-{lock} {}", self.name, lifetime.as_secs())
    }
}

struct Contender<'a> {
    library: &'a Library,
    node: u16,
    player: Player,
    start: Box<dyn Fn() -> Result<Player> + Send + 'a>,
}

impl Contender<'_> {
    /// Tries each lock once.
    fn contend(&mut self) -> Result<()> {
        let library = self.library;
        let asked = clock::now();
        match self.ask(&library.take("busy", BUSY_LIFETIME))? {
            Some(true) => {
                let granted = clock::now();
                // Long enough for the rivals to try.
                clock::pause();
                clock::pause();
                let times = [asked, granted, clock::now()];
                library.history().holdings.extend(Holding::new(self.node, times, BUSY_LIFETIME));
                self.ask("release")?;
            }
            Some(false) => library.history().busy_refusals.push(asked),
            None => {}
        }
        let asked = clock::now();
        match self.ask(&library.take("kept", KEPT_LIFETIME))? {
            Some(true) => {
                bail!("a lock has two holders: a client of node {} got the kept lock", self.node)
            }
            Some(false) => library.history().kept_refusals.push(asked),
            None => {}
        }
        clock::pause();
        Ok(())
    }

    /// Returns false if the lock is held, and `None` if the request has failed.
    fn ask(&mut self, request: &str) -> Result<Option<bool>> {
        let answer = self.player.ask(request)?;
        if answer == "ok" || answer == "busy" {
            return Ok(Some(answer == "ok"));
        }
        // phpredis names a holder by its process id. So a failed release that takes effect late would
        // free the next lock of the same process.
        if self.library.name == PHPREDIS_SESSION && request == "release" {
            self.player = (self.start)()?;
        }
        let mut history = self.library.history();
        history.failures += 1;
        history.last_failure = Some(answer);
        Ok(None)
    }
}

/// Checks the locks of these libraries. All nodes must run, and do so again afterwards.
pub(super) fn check(
    cluster: &Cluster,
    installed: &Installed,
    names: &[&'static str],
    faults: usize,
) -> Result<()> {
    let libraries: Vec<Library> =
        names.iter().map(|name| Library { name, history: Mutex::default() }).collect();
    let start =
        |name, address| Player::start(name, installed.lock_command(name, address).arg(DATABASE));
    let (mut keepers, mut contenders) = (Vec::new(), Vec::new());
    for node in NODES {
        let address = balancer_for(cluster, node)?;
        for library in &libraries {
            let start = Box::new(move || start(library.name, address));
            if node == NODES[0] {
                keepers.push((library, start()?));
            }
            contenders.push(Contender { library, node, player: start()?, start });
        }
    }
    for (library, keeper) in &mut keepers {
        let answer = keeper.ask(&library.take("kept", KEPT_LIFETIME))?;
        ensure!(answer == "ok", "{} cannot take a free lock: {answer}", library.name);
    }
    let is_over = AtomicBool::new(false);
    let contend = |contender: &mut Contender<'_>| {
        while !is_over.load(Ordering::Relaxed) {
            if let Err(error) = contender.contend() {
                contender.library.history().fatal.get_or_insert(format!("{error:#}"));
                break;
            }
        }
        Ok(())
    };
    side_by_side(&mut contenders, contend, || {
        let outcome = inject_faults(cluster, &libraries, faults);
        is_over.store(true, Ordering::Relaxed);
        outcome
    })?;
    table(["library", "locks held", "refused", "failed"], libraries.iter().map(Library::row));
    libraries.iter().try_for_each(|it| it.history().verdict().context(it.name))
}

/// Starts a load balancer that prefers this node.
fn balancer_for(cluster: &Cluster, first: u16) -> Result<SocketAddr> {
    let others = NODES.into_iter().filter(|node| *node != first);
    balancer::start([first].into_iter().chain(others).map(|node| cluster.redis(node)).collect())
}

fn inject_faults(cluster: &Cluster, libraries: &[Library], count: usize) -> Result<()> {
    wait_for_evidence(cluster, libraries, None)?;
    for ((begin, end), victim) in FAULTS.iter().cycle().zip(NODES.iter().cycle()).take(count) {
        progress(&format!("clients: contending for locks; {begin} node {victim}"));
        cluster.run(&[begin, &victim.to_string()])?;
        let evidence = wait_for_evidence(cluster, libraries, Some(*victim));
        // Even after a failure, since the contenders of a paused node cannot stop.
        cluster.run(&[end, &victim.to_string()])?;
        evidence?;
        wait_for_evidence(cluster, libraries, None)?;
    }
    Ok(())
}

/// Waits until the nodes know their present state, and each library has used its locks in it.
fn wait_for_evidence(cluster: &Cluster, libraries: &[Library], down: Option<u16>) -> Result<()> {
    let start = clock::now();
    wait_until_noticed(cluster, down)?;
    for library in libraries {
        let outcome = clock::wait_for(EVIDENCE_WITHIN, || {
            let history = library.history();
            let verdict = history.verdict();
            (verdict.is_err() || history.has_evidence(start)).then_some(verdict)
        });
        let lack = || {
            let failure = library.history().last_failure.take().unwrap_or("none".to_owned());
            format!("{} takes too few locks to judge them; last failure: {failure}", library.name)
        };
        outcome.with_context(lack)?.context(library.name)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{History, Holding, clock};

    #[test]
    fn evidence_needs_new_holders_at_two_nodes_and_refusals_of_both_locks() {
        let now = clock::now();
        let history = |nodes: &[u16], busy, kept| History {
            holdings: Vec::from_iter(nodes.iter().map(|&node| Holding {
                node,
                asked: now,
                from: now,
                until: now,
            })),
            busy_refusals: vec![now; busy],
            kept_refusals: vec![now; kept],
            ..History::default()
        };
        assert!(history(&[1, 2, 1], 1, 1).has_evidence(now));
        assert!(!history(&[1, 2, 1], 1, 1).has_evidence(now + Duration::from_secs(1)));
        assert!(!history(&[1, 2], 1, 1).has_evidence(now));
        assert!(!history(&[1, 1, 1], 1, 1).has_evidence(now));
        assert!(!history(&[1, 2, 1], 0, 1).has_evidence(now));
        assert!(!history(&[1, 2, 1], 1, 0).has_evidence(now));
    }
}

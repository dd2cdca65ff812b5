//! The scenario `linearizable`: clients use linearizable buckets over HTTP and Redis, and the whole
//! history of each key must be linearizable. The clients work through all steps:
//!
//! 1. The fifth node joins, as in the scenario `resize`.
//! 2. The network splits, until a node refuses a request for lack of a majority.
//! 3. Rounds of mixed faults follow. After each, the cluster heals, and every key is read.
//! 4. Nodes of the calm cluster are killed one at a time. Every key must soon take a write again.
//! 5. A node leaves, and every key is read.
//!
//! Fencing tokens must grow, and a lock may end up to 3 s early. Each answer must have its `ETag`, and
//! each error must be a refusal or `outcome-unknown`. Within five seconds of a death in the calm
//! cluster, a write of every key must be answered.
//!
//! From `--seconds 120` on, each node dies once, and every death is judged. A shorter run kills one
//! leader. Such a run may share its machine, so it repeats a slow recovery, and fails at the fourth. A
//! run also fails unless conditions of each kind have both held and failed.
//!
//! # Map, in reading order
//! - `history`: keys, calls and their judgement. `clients`: chooses the requests. `caller`: sends
//!   and records them.

pub(crate) mod caller;
pub(crate) mod clients;
pub(crate) mod history;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use futures_util::future::try_join_all;

use crate::clock::{self, RunClock};
use crate::cluster::{Cluster, NodeProgram, SERVE_REDIS};
use crate::http::HttpClient;
use crate::nemesis::{Journal, NetworkNemesis, ResizeNemesis};
use crate::run::{self, RunOptions, RunReport};
use crate::scenario::NetworkFault;
use crate::verdict::{Judgement, Verdict};
use caller::{Request, ask_until_answered};
use history::{History, Kind, NO_MAJORITY};

/// Longer than the three seconds after which both sides notice a split.
const SPLIT_LASTS: Duration = Duration::from_secs(4);
/// How long the faults of a round last, at least and at most.
const FAULTS_LAST: (Duration, Duration) = (Duration::from_secs(6), Duration::from_secs(45));
/// The part of a run's time that is kept for the deaths and the leave.
const LAST_STEPS: Duration = Duration::from_secs(10);
/// How soon after a node's death every key must have taken a write.
const RECOVER_WITHIN: Duration = Duration::from_secs(5);
/// A run of at least this time kills every node once, and judges each death.
const LONG_RUN: Duration = Duration::from_secs(120);
/// A shorter run may share its machine. It repeats a death after which recovery was slow: a stall
/// of the machine spoils one measurement, but a slow takeover spoils all.
const DEATHS_IN_SHORT_RUN_MAX: usize = 4;
/// A healthy cluster needs a few seconds, so a run that waits this long has found something.
const PATIENCE: Duration = Duration::from_secs(60);
/// The pause before a failed request is followed by another.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Runs all steps, even if they take longer than the time of the options.
pub(crate) async fn run(options: &RunOptions) -> Result<RunReport> {
    let clock = RunClock::start();
    let mut random = Stream::new(options.seed, "linearizable");
    let program = NodeProgram::new(options.program.clone()).with_settings([SERVE_REDIS]);
    let mut cluster = run::create_cluster(options, &program, &mut random).await?;
    cluster.keep_spare()?;
    cluster.start_all(PATIENCE).await?;

    let (history, journal) = (History::new(clock, options.redis_database)?, Journal::new(clock));
    let (clients, began) = (clients::start(&history, &cluster, options.seed), clock::now());
    let recovery = Judgement { verdict: Verdict::Held, checked: BTreeMap::new() };
    let mut run = Run { options, cluster, history, journal, random, recovery };
    let played = run.play().await;
    let worked = clock::now() - began;
    clients.stop().await?;
    run.report(played, worked)
}

struct Run<'a> {
    options: &'a RunOptions,
    cluster: Cluster,
    history: History,
    journal: Journal,
    random: Stream,
    /// What the deaths in the calm cluster have shown.
    recovery: Judgement,
}

impl Run<'_> {
    async fn play(&mut self) -> Result<()> {
        let faults_end = clock::now() + self.options.time.saturating_sub(LAST_STEPS);
        // Each partition gets a ledger, which the join must transfer.
        self.ask_all_keys(clients::any_write).await?;
        self.resizer().join().await?;
        self.split().await?;
        loop {
            let left = faults_end.saturating_duration_since(clock::now());
            self.fail_and_heal(left.clamp(FAULTS_LAST.0, FAULTS_LAST.1)).await?;
            if clock::now() >= faults_end {
                break;
            }
        }
        self.kill_in_turn().await?;
        self.resizer().leave().await?;
        self.ask_all_keys(|kind, _| clients::read(kind)).await?;
        // On a slow machine, the clients need longer to meet every outcome.
        let deadline = clock::now() + PATIENCE;
        while self.history.missing_fact().is_some() && clock::now() < deadline {
            clock::pass(ASK_EVERY).await;
        }
        Ok(())
    }

    fn resizer(&mut self) -> ResizeNemesis<'_> {
        ResizeNemesis::new(&mut self.cluster, self.random.bits(), self.journal.clone())
    }

    async fn split(&mut self) -> Result<()> {
        let (proxy, before) = (self.cluster.proxy(), self.history.count(NO_MAJORITY));
        NetworkNemesis::new(proxy.clone(), self.random.bits(), self.journal.clone())
            .cause(NetworkFault::Split);
        clock::pass(SPLIT_LASTS).await;
        let has_refused = async || {
            ensure!(
                self.history.count(NO_MAJORITY) > before,
                "no side of a split refuses requests"
            );
            Ok(())
        };
        self.cluster.retry(clock::now() + PATIENCE, ASK_EVERY, has_refused).await?;
        proxy.heal();
        self.journal.note("the network is healed");
        Ok(())
    }

    async fn fail_and_heal(&mut self, time: Duration) -> Result<()> {
        let faults = RunOptions { seed: self.random.bits(), time, ..self.options.clone() };
        run::cause_faults(&faults, &mut self.cluster, &self.journal).await?;
        self.heal().await
    }

    /// Ends all faults, waits until the cluster is calm, and reads every key.
    async fn heal(&mut self) -> Result<()> {
        run::heal(&mut self.cluster).await?;
        let http = HttpClient::default();
        let is_calm = async |address| {
            http.check_all_up(address).await?;
            // Until an emptied disk is refilled, one more fault would take a majority.
            let incomplete = http.metrics(address).await?.total("dynamo_incomplete_partitions")?;
            ensure!(incomplete == 0.0, "{incomplete} of its partitions are incomplete");
            Ok(())
        };
        self.cluster.wait_for_each(&self.cluster.members(), PATIENCE, is_calm).await?;
        self.ask_all_keys(|kind, _| clients::read(kind)).await?;
        self.journal.note("healed, and every key is read");
        Ok(())
    }

    async fn kill_in_turn(&mut self) -> Result<()> {
        let (victims, deaths_max) = if self.options.time >= LONG_RUN {
            (self.cluster.members(), 1)
        } else {
            (vec![self.draw_home().await?], DEATHS_IN_SHORT_RUN_MAX)
        };
        for victim in victims {
            let is_slow = |times: &[Duration]| times.iter().all(|time| *time > RECOVER_WITHIN);
            let mut times = Vec::new();
            while is_slow(&times) && times.len() < deaths_max {
                times.push(self.measure_recovery(victim).await?);
            }
            if is_slow(&times) {
                let detail = format!(
                    "after the death of {victim}, writes of all keys took {times:.1?}; the limit is \
                     {RECOVER_WITHIN:?}"
                );
                self.recovery.verdict = run::broken("requests_recover", &detail).verdict;
            }
        }
        Ok(())
    }

    /// A node that is the home of some key.
    async fn draw_home(&mut self) -> Result<HostIndex> {
        let name = &self.random.pick(self.history.keys()).name;
        let explained =
            HttpClient::default().explain(self.cluster.address(HostIndex(0))?, name).await?;
        self.cluster.home(&explained)
    }

    /// Kills a node, and returns how long it took until every key had taken a write.
    async fn measure_recovery(&mut self, victim: HostIndex) -> Result<Duration> {
        self.journal.fault("calm death", &format!("{victim} killed in the calm cluster"));
        let died = clock::now();
        self.cluster.kill(&[victim])?;
        self.ask_all_keys(clients::any_write).await?;
        let time = clock::now() - died;
        self.journal.note(&format!("every key has taken a write {time:.2?} later"));
        let slowest = self.recovery.checked.entry("slowest_recovery_ms").or_default();
        *slowest = u64::try_from(time.as_millis())?.max(*slowest);
        self.heal().await?;
        Ok(time)
    }

    /// Sends new requests for each key until one is answered. The running members share the keys.
    async fn ask_all_keys(&mut self, request: fn(Kind, &mut Stream) -> Request) -> Result<()> {
        let mut entries = self.cluster.members();
        entries.retain(|node| self.cluster.is_up(*node));
        let (seed, deadline) = (self.random.bits(), clock::now() + PATIENCE);
        let ask = async |index: usize| {
            let key = &self.history.keys()[index];
            let mut random = Stream::new(seed, &key.name.to_string());
            let node = *random.pick(&entries);
            let next = || request(key.kind, &mut random);
            ask_until_answered((&self.cluster, node), (&self.history, index), deadline, next).await
        };
        try_join_all((0..self.history.keys().len()).map(ask)).await.map(drop)
    }

    fn report(mut self, played: Result<()>, worked: Duration) -> Result<RunReport> {
        let (played, directory) = (self.cluster.conclude(played), &self.options.directory);
        self.cluster.kill(&self.cluster.running())?;
        fs_err::write(directory.join(run::HISTORIES), self.history.to_string())?;
        ensure!(self.cluster.proxy().failure().is_none(), "the network between the nodes broke");
        let mut judgement = self.history.judge();
        if let Err(error) = played {
            self.journal.note(&format!("the run broke off: {error:#}"));
            judgement = judgement.and(run::broken("nodes_recover", &format!("{error:#}")));
        }
        judgement = judgement.and(self.recovery);
        if let Some(fact) = self.history.missing_fact() {
            judgement = judgement.and(run::unknown(&format!("the history lacks {fact}")));
        }
        self.journal.note("judged");
        let (requests, network) = (self.history.requests(), self.cluster.proxy().counters());
        let report = RunReport { requests, network, ..RunReport::new(judgement, worked) };
        report.close(self.options, &self.journal)
    }
}

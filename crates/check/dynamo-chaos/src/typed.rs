//! The scenario `redis`: Redis clients change values of all types while nodes and links fail.
//!
//! A run consists of rounds:
//!
//! 1. The clients work under faults.
//! 2. The faults heal. The clients go on until the settled point has advanced at every node, so that
//!    their updates forget what is settled.
//! 3. The clients stop, and the replicas converge without any read.
//! 4. Every key is read and judged. Its contents are the start of the next round.
//!
//! `--seconds` includes the calm parts. `--wipe` and `--converge` do not apply.
//!
//! # Map, in reading order
//! - `history`: keys, commands and their outcomes. `clients`: chooses the commands. `commands`:
//!   sends them. `judgement`: the checks.

mod clients;
mod commands;
mod history;
mod judgement;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::{Bucket, Key, ObjectName};

use crate::clock::{self, RunClock};
use crate::cluster::{Cluster, NodeProgram, SERVE_REDIS, nodes};
use crate::http::HttpClient;
use crate::nemesis::Journal;
use crate::run::{self, RunOptions, RunReport};
use crate::verdict::{Judgement, Verdict};
use crate::{calls, redis};
use clients::Keys;
use history::{Contents, KeyHistory};

const SETTINGS: [&str; 3] = [
    SERVE_REDIS,
    // Fallbacks must hand over their hints in this time, or removed members may return.
    "timing.settling_period=3s",
    // The settled point advances at most once per interval.
    "timing.anti_entropy_interval=1s",
];
/// How long the faults of a round last.
const FAULTS_LAST: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(15));
/// How often the settled point must advance at every node in each round.
const ADVANCES_PER_ROUND: u64 = 3;
/// A short run goes on until the point has advanced this often.
const ADVANCES_MIN: u64 = 5;
const ADVANCES: &str = "dynamo_settled_advances_total";
/// A healed cluster needs a few seconds, so a run that waits this long has found something.
const SETTLE_WITHIN: Duration = Duration::from_secs(60);
/// Metrics and explanations are costly, so they are asked for less often than other conditions.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Runs the scenario for at least the time of the options, calm times included.
pub(crate) async fn run(options: &RunOptions) -> Result<RunReport> {
    let clock = RunClock::start();
    let mut random = Stream::new(options.seed, "rounds");
    let program = NodeProgram::new(options.program.clone()).with_settings(SETTINGS);
    let mut cluster = run::create_cluster(options, &program, &mut random).await?;
    cluster.start_all(SETTLE_WITHIN).await?;

    let mut run = Run {
        cluster,
        clock,
        random,
        journal: Journal::new(clock),
        keys: history::keys(),
        judgement: Judgement { verdict: Verdict::Held, checked: BTreeMap::new() },
        advances: 0,
        worked: Duration::ZERO,
        requests: [0; 3],
    };
    let end = clock::now() + options.time;
    while run.judgement.verdict == Verdict::Held
        && (clock::now() < end || run.advances < ADVANCES_MIN)
    {
        let played = run.play_round(options).await;
        if let Err(error) = run.cluster.conclude(played) {
            run.judgement.verdict = run::broken("nodes_recover", &format!("{error:#}")).verdict;
        }
    }
    run.report(options)
}

struct Run {
    cluster: Cluster,
    clock: RunClock,
    random: Stream,
    journal: Journal,
    /// The histories of the current round.
    keys: Vec<KeyHistory>,
    judgement: Judgement,
    /// How often the settled point has advanced at every node, at least.
    advances: u64,
    worked: Duration,
    requests: [u64; 3],
}

impl Run {
    async fn play_round(&mut self, options: &RunOptions) -> Result<()> {
        let seed = self.random.bits();
        let time = self.random.duration(FAULTS_LAST.0, FAULTS_LAST.1);
        // A write below its quorum may rest on one disk, so no disk is wiped.
        let faults = RunOptions { seed, time, wipes: false, ..options.clone() };
        let keys = Keys::new(&self.keys);
        let clients = clients::start(&keys, &self.cluster, self.clock, seed);
        let survived = self.fail_and_heal(&faults).await;
        clients.stop().await?;
        self.keys = keys.take_histories();
        self.worked += time;
        for command in self.keys.iter().flat_map(|key| &key.commands) {
            calls::count(&mut self.requests, &command.outcome);
        }
        survived?;

        self.converge().await?;
        let found = self.read_all().await?;
        let histories: String = self.keys.iter().map(KeyHistory::to_string).collect();
        fs_err::write(options.directory.join(run::HISTORIES), histories)?;
        for (key, found) in self.keys.iter_mut().zip(found) {
            if let Err(verdict) = judgement::judge(key, &found, &mut self.judgement.checked) {
                self.judgement.verdict = verdict;
                break;
            }
            key.begin_round(found);
        }
        self.journal.note("the round is judged");
        Ok(())
    }

    async fn fail_and_heal(&mut self, faults: &RunOptions) -> Result<()> {
        run::cause_faults(faults, &mut self.cluster, &self.journal).await?;
        run::heal(&mut self.cluster).await?;
        self.journal.note("healed");
        let (http, deadline) = (HttpClient::default(), clock::now() + SETTLE_WITHIN);
        let advances = async |node: HostIndex| -> Result<f64> {
            http.metrics(self.cluster.address(node)?).await?.total(ADVANCES)
        };
        let mut before = Vec::new();
        for node in nodes() {
            before.push(
                self.cluster.retry(deadline, ASK_EVERY, async || advances(node).await).await?,
            );
        }
        for (node, before) in nodes().zip(before) {
            let has_advanced = async || {
                let times = advances(node).await? - before;
                let is_enough = times >= ADVANCES_PER_ROUND as f64;
                ensure!(is_enough, "the settled point of {node} advances only {times} times");
                Ok(())
            };
            self.cluster.retry(deadline, ASK_EVERY, has_advanced).await?;
        }
        self.advances += ADVANCES_PER_ROUND;
        self.journal.note("the settled point has advanced at every node");
        Ok(())
    }

    /// Waits until the replicas of each key agree, and no hint is left.
    async fn converge(&self) -> Result<()> {
        let (http, deadline) = (HttpClient::default(), clock::now() + SETTLE_WITHIN);
        for (key, node) in self.keys.iter().zip(nodes().cycle()) {
            let name = ObjectName { bucket: Bucket::redis(0), key: Key::new(key.name.clone())? };
            let is_settled = async || {
                let explained = http.explain(self.cluster.address(node)?, &name).await?;
                ensure!(explained.is_settled(), "{} does not converge: {explained:?}", key.name);
                Ok(())
            };
            self.cluster.retry(deadline, ASK_EVERY, is_settled).await?;
        }
        Ok(())
    }

    async fn read_all(&mut self) -> Result<Vec<Contents>> {
        let node = *self.random.pick(&self.cluster.members());
        let address = self.cluster.redis().get(node).context("a running node has an address")?;
        let (mut connection, mut found) = (redis::select(address, 0).await?, Vec::new());
        for key in &self.keys {
            let contents = commands::read(&mut connection, key).await;
            found.push(contents.with_context(|| format!("cannot read {}", key.name))?);
        }
        Ok(found)
    }

    fn report(mut self, options: &RunOptions) -> Result<RunReport> {
        let checked = &mut self.judgement.checked;
        checked.insert("settled_point_advances", self.advances);
        let idle = judgement::CHECKS.iter().find(|name| checked.get(*name).is_none_or(|n| *n == 0));
        if let Some(name) = idle {
            let idle = run::unknown(&format!("{name} found nothing to look at"));
            self.judgement = self.judgement.and(idle);
        }
        self.judgement.checked.extend(self.cluster.starts().early_requests());
        let (requests, proxy) = (self.requests, self.cluster.proxy());
        let report = RunReport::new(self.judgement, self.worked);
        let report = RunReport { requests, network: proxy.counters(), ..report };
        let report = report.close(options, &self.journal);
        ensure!(proxy.failure().is_none(), "the network between the nodes broke");
        report
    }
}

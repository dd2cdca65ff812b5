//! The scenario `long-life`: a cluster outlives its first nodes and disks.
//!
//! An operator plays one episode after the other, with the manual's commands. After each, the cluster
//! must heal without `force`, answer the busy keys' clients, and show every quiet key as it was
//! written. Clients send their requests to all running nodes, removed ones too. Only their histories
//! are judged.
//!
//! Five names and five addresses serve all nodes, in changing pairs. New nodes get `seeds` only if no
//! first member runs. Each step must end within two minutes. After each episode, one `dynamo cluster
//! wait` must succeed, the members must be the intended ones, and an old disk must have been noticed. A
//! lock that is never released must keep its holder and its fencing token.
//!
//! # Map, in reading order
//! - `episodes`: the plan. `operator`: the commands.
//! - `histories`: the keys and their checks. `quiet`: visits the quiet keys. `plain`: the client of an
//!   always-writable key. The other clients are those of the scenario `linearizable`.

mod episodes;
mod histories;
mod operator;
mod plain;
mod quiet;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::random::Stream;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::clock::{self, RunClock};
use crate::cluster::REPLICATION;
use crate::linearizable::clients;
use crate::linearizable::history::History;
use crate::nemesis::Journal;
use crate::run::{self, RunOptions, RunReport};
use crate::verdict::Verdict;
use episodes::Episode;
use histories::Histories;
use operator::Operator;
use plain::PlainClient;
use quiet::QuietKeys;

/// How long any one step may take. A healthy cluster needs seconds.
const PATIENCE: Duration = Duration::from_secs(120);

/// What differs between the short and the full form.
struct Size {
    partitions: u32,
    /// How often every member is replaced.
    generations: usize,
    settings: &'static [&'static str],
    /// How many quiet keys of each kind are written at the beginning, and after each episode.
    quiet_keys: (usize, usize),
}

const SHORT: Size = Size {
    partitions: 64,
    generations: 1,
    settings: &[
        "timing.checkpoint_interval=500ms",
        "timing.anti_entropy_interval=1s",
        "timing.scrub_interval=100ms",
        "timing.gossip_period=300ms",
    ],
    quiet_keys: (8, 2),
};
const FULL: Size = Size { partitions: 1024, generations: 3, settings: &[], quiet_keys: (64, 4) };

/// Plays all episodes, even if they take longer than the time of the options.
pub(crate) async fn run(options: &RunOptions) -> Result<RunReport> {
    let (clock, size) = (RunClock::start(), if options.full { &FULL } else { &SHORT });
    let episodes = episodes::plan(size.generations, &mut Stream::new(options.seed, "episodes"));
    let (first, more) = size.quiet_keys;
    let histories = Histories::new(clock, first + more * episodes.len())?;
    let journal = Journal::new(clock);
    let operator = Operator::new(options, size, journal.clone())?;
    let quiet = QuietKeys::new(options.seed);
    let mut run = Run { options, size, operator, histories, quiet, journal, healed: Vec::new() };
    let played = run.play(&episodes).await;
    run.report(played, clock.elapsed())
}

struct Run<'a> {
    options: &'a RunOptions,
    size: &'static Size,
    operator: Operator,
    histories: Histories,
    quiet: QuietKeys,
    journal: Journal,
    /// How long each episode took from its beginning until the cluster had healed.
    healed: Vec<Duration>,
}

impl Run<'_> {
    async fn play(&mut self, episodes: &[Episode]) -> Result<()> {
        let began = clock::now();
        self.operator.start_cluster().await?;
        self.quiet.visit(&self.operator.cluster, &self.histories, self.size.quiet_keys.0).await?;

        let clients =
            clients::start(&self.histories.busy, &self.operator.cluster, self.options.seed);
        let mut writers: JoinSet<()> = self.plain_clients().map(PlainClient::work).collect();
        let played = self.play_under_load(episodes, began).await;
        ensure!(writers.try_join_next().is_none(), "a client broke off");
        writers.shutdown().await;
        clients.stop().await?;
        played?;

        let reads = self.plain_clients().map(async |mut client| client.read().await);
        timeout(PATIENCE, join_all(reads)).await.context("no node serves the busy keys")?;
        let is_addition =
            |episode: &&Episode| matches!(episode, Episode::Replace(_) | Episode::Join);
        let intended = usize::from(REPLICATION) + episodes.iter().filter(is_addition).count();
        let listed = self.operator.members_ever();
        ensure!(listed == intended, "the cluster has had {listed} members, and not {intended}");
        Ok(())
    }

    fn plain_clients(&self) -> impl Iterator<Item = PlainClient> {
        let (history, cluster) = (&self.histories.busy_plain, &self.operator.cluster);
        (0..history.keys().len())
            .map(|key| PlainClient::new(history, key, cluster, self.options.seed))
    }

    async fn play_under_load(&mut self, episodes: &[Episode], began: Instant) -> Result<()> {
        let count = u32::try_from(episodes.len())?;
        for (number, episode) in (1..).zip(episodes) {
            // Each episode has a share of the time, and the cluster rests for what it leaves over.
            let due = began + self.options.time * (number - 1) / (count - 1);
            clock::pass(due.saturating_duration_since(clock::now())).await;
            let name = format!("episode {number} of {count}, {}", episode.name());
            self.journal.fault(episode.name(), &name);
            let took = self.play_episode(*episode).await.with_context(|| name.clone())?;
            #[expect(clippy::print_stdout, reason = "a full run takes half an hour")]
            if self.options.full {
                println!("{} {name}: healed in {took:.1?}", clock::time_of_day());
            }
        }
        // On a slow machine, the clients need longer to meet every outcome.
        let deadline = clock::now() + PATIENCE;
        while self.histories.lack().is_some() && clock::now() < deadline {
            clock::pause().await;
        }
        Ok(())
    }

    /// Returns how long the cluster took to heal.
    async fn play_episode(&mut self, episode: Episode) -> Result<Duration> {
        let began = clock::now();
        self.operator.play(episode).await?;
        let took = clock::now() - began;
        self.healed.push(took);
        self.journal.note(&format!("healed in {took:.1?}"));

        let cluster = &self.operator.cluster;
        let busy = [&self.histories.busy, &self.histories.busy_plain];
        let before = busy.map(|history| history.requests()[0]);
        self.quiet.visit(cluster, &self.histories, self.size.quiet_keys.1).await?;
        ensure!(self.histories.judge_quiet().verdict == Verdict::Held, "a quiet key is wrong");
        let are_served = async || {
            let has_more = |(history, before): (&History, u64)| history.requests()[0] > before;
            ensure!(busy.into_iter().zip(before).all(has_more), "no busy key is served");
            Ok(())
        };
        cluster.retry(clock::now() + PATIENCE, clock::POLL_INTERVAL, are_served).await?;
        Ok(took)
    }

    fn report(mut self, played: Result<()>, worked: Duration) -> Result<RunReport> {
        let (cluster, directory) = (&mut self.operator.cluster, &self.options.directory);
        let played = cluster.conclude(played);
        cluster.kill(&cluster.running())?;
        let histories = self.histories.all();
        fs_err::write(directory.join(run::HISTORIES), histories.map(ToString::to_string).concat())?;
        // A wrong answer says more than a step that did not end, which says more than missing facts.
        let mut judgement = self.histories.judge();
        if let Err(error) = played {
            self.journal.note(&format!("the run broke off: {error:#}"));
            judgement = judgement.and(run::broken("heals_without_force", &format!("{error:#}")));
        }
        if let Some(lack) = self.histories.lack() {
            judgement = judgement.and(lack);
        }
        self.healed.sort();
        let milliseconds = |time: Option<&Duration>| time.map_or(0, |time| time.as_millis() as u64);
        judgement.checked.extend([
            ("heals_without_force", self.healed.len() as u64),
            ("median_healing_ms", milliseconds(self.healed.get(self.healed.len() / 2))),
            ("slowest_healing_ms", milliseconds(self.healed.last())),
            ("members_ever", self.operator.members_ever() as u64),
        ]);
        let requests = [0, 1, 2].map(|end| histories.iter().map(|it| it.requests()[end]).sum());
        let report = RunReport { requests, ..RunReport::new(judgement, worked) };
        report.close(self.options, &self.journal)
    }
}

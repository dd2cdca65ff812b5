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
//! - `keys`: the keys and their checks. `quiet`: visits the quiet keys. `plain`: the client of an
//!   always-writable key. The other clients are those of the scenario `linearizable`.

mod episodes;
mod keys;
mod operator;
mod plain;
mod quiet;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::linearizable::{clients, judgement};
use crate::calls::Key;
use crate::clock;
use crate::cluster::{Cluster, NodeProgram, REPLICATION};
use crate::run::Run;
use crate::scenario::RunOptions;
use crate::verdict::{Judgement, Verdict};
use episodes::Episode;
pub(super) use keys::CHECKS;
use keys::Keys;
use operator::Operator;
use plain::PlainClient;
use quiet::QuietKeys;

pub(super) const HEALS: &str = "heals_without_force";
/// How long any one step may take. A healthy cluster needs seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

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

fn size(options: &RunOptions) -> &'static Size {
    if options.full { &FULL } else { &SHORT }
}

fn program(options: &RunOptions) -> NodeProgram {
    options.node_program().with_settings(size(options).settings)
}

/// Makes the files of three members.
pub(super) fn cluster(options: &RunOptions) -> Result<Cluster> {
    let (program, count) = (program(options), (REPLICATION, REPLICATION));
    let mut cluster =
        Cluster::create_direct(&program, &options.directory, count, size(options).partitions)?;
    cluster.members().into_iter().for_each(|node| cluster.serve_redis_at_own_port(node, &program));
    Ok(cluster)
}

/// Plays all episodes, even if they take longer than the time of the options.
pub(super) async fn play(run: &mut Run) -> Result<()> {
    let size = size(&run.options);
    let episodes = episodes::plan(size.generations, &mut run.stream("episodes"));
    let keys = Keys::new(size.quiet_keys.0 + size.quiet_keys.1 * episodes.len());
    let quiet = QuietKeys::new(run.options.seed);
    let mut life = Life { operator: Operator::new(run), size, keys, quiet, healed: Vec::new() };
    let played = life.play(&episodes).await;

    let (members_ever, Life { keys, mut healed, .. }) = (life.operator.members_ever(), life);
    let played = played.and(run.shut_down().await);
    keys.judge(&run.history, &mut run.judgement);
    healed.sort();
    let milliseconds = |time: Option<&Duration>| time.map_or(0, |time| time.as_millis() as u64);
    run.judgement.checked.extend([
        (HEALS, healed.len() as u64),
        ("median_healing_ms", milliseconds(healed.get(healed.len() / 2))),
        ("slowest_healing_ms", milliseconds(healed.last())),
        ("members_ever", members_ever as u64),
    ]);
    played
}

struct Life<'a> {
    operator: Operator<'a>,
    size: &'static Size,
    keys: Keys,
    quiet: QuietKeys,
    /// How long each episode took from its beginning until the cluster had healed.
    healed: Vec<Duration>,
}

impl Life<'_> {
    async fn play(&mut self, episodes: &[Episode]) -> Result<()> {
        let (began, count) = (clock::now(), u32::try_from(episodes.len())?);
        self.operator.heal().await?;
        let run = &mut *self.operator.run;
        self.quiet.visit(run, &self.keys, self.size.quiet_keys.0).await?;
        clients::start(run, &self.keys.busy);
        for key in &self.keys.busy_plain {
            let client = PlainClient::new(run, key);
            run.clients.spawn(|stop| client.work(stop));
        }

        let RunOptions { time, full, .. } = run.options;
        for (number, episode) in (1..).zip(episodes) {
            // Each episode has a share of the time, and the cluster rests for what it leaves over.
            let due = began + time * (number - 1) / (count - 1);
            clock::pass(due.saturating_duration_since(clock::now())).await;
            let name = format!("episode {number} of {count}, {}", episode.name());
            self.operator.run.journal.fault(episode.name(), &name);
            let took = self.play_episode(*episode).await.with_context(|| name.clone())?;
            #[expect(clippy::print_stdout, reason = "a full run takes half an hour")]
            if full {
                println!("{} {name}: healed in {took:.1?}", clock::time_of_day());
            }
        }

        let run = &mut *self.operator.run;
        judgement::await_facts(run, &self.keys.busy).await;
        run.clients.stop().await?;
        let reads =
            self.keys.busy_plain.iter().map(async |key| PlainClient::new(run, key).read().await);
        timeout(PATIENCE, join_all(reads)).await.context("no node serves the busy keys")?;
        let is_addition =
            |episode: &&Episode| matches!(episode, Episode::Replace(_) | Episode::Join);
        let intended = usize::from(REPLICATION) + episodes.iter().filter(is_addition).count();
        let listed = self.operator.members_ever();
        ensure!(listed == intended, "the cluster has had {listed} members, and not {intended}");
        Ok(())
    }

    /// Returns how long the cluster took to heal.
    async fn play_episode(&mut self, episode: Episode) -> Result<Duration> {
        let began = clock::now();
        self.operator.play(episode).await?;
        let (run, took) = (&*self.operator.run, clock::now() - began);
        self.healed.push(took);
        run.journal.note(&format!("healed in {took:.1?}"));

        let healed = run.clock.elapsed();
        self.quiet.visit(run, &self.keys, self.size.quiet_keys.1).await?;
        let mut of_quiet = Judgement::default();
        self.keys.judge_quiet(&run.history, &mut of_quiet);
        ensure!(of_quiet.verdict() == Verdict::Held, "a quiet key is wrong");
        let is_served = |keys: &[Key]| {
            let all = run.history.calls.lock();
            let mut calls =
                keys.iter().filter_map(|key| all.get(key)).flat_map(|it| it.iter().rev());
            calls.any(|call| call.is_acknowledged() && call.ended > healed)
        };
        let are_served = || is_served(&self.keys.busy) && is_served(&self.keys.busy_plain);
        run.wait_until(are_served, "no busy key is served").await?;
        Ok(took)
    }
}

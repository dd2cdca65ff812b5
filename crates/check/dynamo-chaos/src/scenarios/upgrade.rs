//! The scenario `upgrade`: nodes change from the last release to this tree's program, back, and again.
//!
//! 1. Every node restarts once with the old program. This shows what restarts alone cost clients.
//! 2. All nodes change to the new program, then back to the old one, then to the new one for good.
//!    The share of failed requests may exceed that of step 1 only by a margin for chance.
//! 3. The cluster begins the next format. Until then, the new program keeps the old one.
//! 4. The old program refuses the data of a node and leaves it unchanged. The new one serves it.
//!
//! Nodes change one at a time, as `docs/operate/deploy.md` asks of operators. Whenever all of them are up,
//! each must answer requests that need every replica of a key, and so must commands of the last
//! release. A large set of the last release changes after each restart, and must stay equal on all nodes.
//! Linearizable keys change through every node, by conditions and by a script. A change feed cursor
//! taken before the first restart must report every later write to its bucket. Sorted ranges and
//! multi-gets must follow retried puts and deletes, and every node must get all activity reports.
//! Once a grouped bucket exists, the old command must still list the other buckets, and must not back up.

mod data_files;
mod feed;
mod groups;
mod linearizable;
mod ranges;
mod requests;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::{Format, Instant};

use super::standard::{Change, Load};
use crate::calls::{Key, Operation};
use crate::clock;
use crate::cluster::{Cluster, NODES, NodeProgram, REPLICATION, SERVE_REDIS, nodes};
use crate::collection::RollingSet;
use crate::http::Query;
use crate::nemesis::draw_nodes;
use crate::observations::Recorder;
use crate::run::Run;
use crate::scenario::RunOptions;
use data_files::DataFiles;
use feed::FeedConsumer;
use linearizable::Lasting;
use ranges::SortedKeys;
use requests::Requests;

/// How often every node restarts: once without a change, then forward, back and forward.
const ROUNDS: u32 = 4;
/// The setting by which the cluster begins a new format soon after the last old program has stopped.
const SHORT_WINDOW: &str = "timing.return_window=2s";
/// The format that only the new program knows.
const NEW_FORMAT: u16 = Format::NEWEST.0;
/// How long a command may take to connect and get its answer.
const COMMAND_WITHIN: Duration = Duration::from_secs(30);
/// The bucket of the requests that must not fail. The other clients do not use it.
const BUCKET: &str = "upgrade";
/// What the last release reports about data of a format that it does not know.
const REFUSAL: [&str; 2] =
    ["the data has format 7 and needs dynamo-node ", "this one knows formats up to 6"];

/// The options of the requests that must not fail.
const STRICT: Query = Query { r: None, w: None, strict: true, timeout_ms: Some(5_000) };
const ALL_REPLICAS: Query = Query { r: Some(REPLICATION), w: Some(REPLICATION), ..STRICT };

/// The options with the programs of the last release.
fn of_last_release(options: &RunOptions) -> Result<RunOptions> {
    let old = options.old_programs.as_ref();
    let old = old.context("an upgrade needs the programs of the last release: set --old")?;
    Ok(RunOptions { program: old.join("dynamo-node"), ..options.clone() })
}

pub(super) async fn cluster(options: &RunOptions) -> Result<Cluster> {
    of_last_release(options)?.five_nodes().await
}

pub(super) async fn play(run: &mut Run) -> Result<()> {
    // Early clients would distort the shares of failed requests.
    let mut load = Load::start(run, []).await?;
    let (old, new) = (of_last_release(&run.options)?, run.options.node_program());
    let (sets, lasting, feed, sorted, upgraded_at) = Default::default();
    let mut upgrade = Upgrade {
        old: old.node_program().with_settings([SERVE_REDIS]),
        old_command: old.dynamo(),
        recorder: load.recorder.clone(),
        random: run.stream("upgrade"),
        restarts: 0,
        upgraded_at,
        sets,
        lasting,
        feed,
        sorted,
        run,
    };
    let upgraded = Box::pin(upgrade.play(new.with_settings([SERVE_REDIS]))).await;
    let change = Change::Upgrade(upgrade.upgraded_at);
    load.conclude(run, upgraded, change).await
}

struct Upgrade<'a> {
    run: &'a mut Run,
    /// The node of the last release, and its `dynamo` command.
    old: NodeProgram,
    old_command: PathBuf,
    recorder: Recorder,
    random: Stream,
    /// How many nodes have restarted so far.
    restarts: u32,
    /// When all nodes had begun the new format.
    upgraded_at: Option<Instant>,
    sets: Vec<RollingSet>,
    lasting: Lasting,
    feed: FeedConsumer,
    sorted: SortedKeys,
}

impl Upgrade<'_> {
    /// The restarts together take at least the time of the run: the rest of it passes between them.
    async fn play(&mut self, new: NodeProgram) -> Result<()> {
        let pace = self.run.options.time / (ROUNDS * u32::from(NODES));
        let (old, last) = (self.old.clone(), new.clone().with_settings([SHORT_WINDOW]));
        for key in ["changing", "resting"] {
            let address = self.run.cluster.address(HostIndex(0))?;
            self.sets.push(RollingSet::create(&self.run.http, address, key).await?);
        }
        self.start_feed().await?;
        self.start_ranges().await?;
        let alone = self.restart_all("restart", &old, pace).await?;
        for (name, program) in [("upgrade", &new), ("return", &old), ("second upgrade", &last)] {
            let requests = self.restart_all(name, program, pace).await?;
            ensure!(
                !requests.fail_more_than(alone),
                "{name}: {requests}; restarts without a change of program: {alone}"
            );
        }
        self.wait_for_new_format().await?;
        self.old_command_omits_no_group_silently().await?;
        for node in nodes() {
            let served = self.serves_linearizable(node, &format!("new-format-{node}")).await;
            served.with_context(|| format!("{node} does not serve linearizable buckets"))?;
            self.old_command_lists_buckets(node).await?;
        }
        self.continue_lasting_keys().await?;
        self.run.journal.note("all nodes serve linearizable buckets");
        for node in nodes() {
            self.change_set(node).await?;
            self.check_ranges(node).await?;
        }
        self.check_activity().await?;
        self.check_feed().await?;
        self.run.journal.note("the feed cursor from the last release still reports every write");
        self.old_program_refuses_data().await
    }

    /// Restarts every node, one after the other, with this program. Returns how clients fared.
    async fn restart_all(
        &mut self,
        name: &'static str,
        program: &NodeProgram,
        pace: Duration,
    ) -> Result<Requests> {
        let before = self.requests();
        for node in draw_nodes(&mut self.random, nodes().count()) {
            let next = clock::now() + pace;
            self.run.journal.fault(name, &format!("{name}: {node} stops"));
            self.restarts += 1;
            let restarted = self.restart(node, program).await;
            restarted.with_context(|| format!("{name} of {node} to {}", program.path.display()))?;
            // Only after the very last restart may the new format begin.
            let is_last = self.restarts == ROUNDS * u32::from(NODES);
            if !is_last {
                let address = self.run.cluster.address(node)?;
                let format: u16 = self.run.http.get_field(address, "/v1/cluster", "format").await?;
                ensure!(format == NEW_FORMAT - 1, "{name}: {node} uses format {format} too early");
            }
            clock::pass(next.saturating_duration_since(clock::now())).await;
        }
        let requests = self.requests().since(before);
        self.run.journal.note(&format!("{name}: done with all nodes, {requests}"));
        Ok(requests)
    }

    fn requests(&self) -> Requests {
        Requests::of_counts(self.recorder.lock().counts)
    }

    async fn restart(&mut self, node: HostIndex, program: &NodeProgram) -> Result<()> {
        self.run.cluster.stop(node).await?;
        self.run.cluster.set_program(node, program);
        self.run.cluster.start(&[node]).await?;
        self.wait_until_calm().await?;
        self.ask_every_node().await?;
        self.change_set(node).await?;
        self.continue_lasting_keys().await?;
        self.check_feed().await?;
        self.check_ranges(node).await?;
        self.check_activity().await?;
        let served = self.serves_linearizable(node, &format!("restart-{}", self.restarts)).await;
        served.context("it does not serve linearizable buckets")?;
        self.ask_with_old_command(node).await
    }

    /// Changes the first set through a node, and reads both through every node.
    async fn change_set(&mut self, node: HostIndex) -> Result<()> {
        self.sets[0].step(&self.run.http, self.run.cluster.address(node)?, 1).await?;
        for (set, node) in self.sets.iter().flat_map(|set| nodes().map(move |node| (set, node))) {
            set.verify(&self.run.http, self.run.cluster.address(node)?).await?;
        }
        Ok(())
    }

    /// Waits until every node serves, considers all others up, and keeps no hints.
    async fn wait_until_calm(&self) -> Result<()> {
        self.run.wait_until_up_and_zero("dynamo_hint_space_bytes").await
    }

    /// Waits until every node gets the activity reports of all others.
    async fn check_activity(&self) -> Result<()> {
        let has_all = async |address| {
            let missing: Vec<String> =
                self.run.http.get_field(address, "/v1/activity", "missing_nodes").await?;
            ensure!(missing.is_empty(), "it gets no activity report from {missing:?}");
            Ok(())
        };
        self.run.wait_for_members(has_all).await
    }

    /// Puts an object through each node and gets it through the next one. Both requests need all
    /// replicas, so old and new nodes must understand each other in every role.
    async fn ask_every_node(&self) -> Result<()> {
        let mut caller = self.run.patient_caller(ALL_REPLICAS);
        for node in nodes() {
            let next = HostIndex((node.0 + 1) % NODES);
            let key = Key::object(BUCKET, format!("{}-{node}", self.restarts));
            let failed =
                || format!("all nodes are up, but a put at {node} or a get at {next} fails");
            let value = 10 * i64::from(self.restarts) + i64::from(node.0);
            caller.call(node, &key, Operation::Put(value)).await.with_context(failed)?;
            let values = caller.call(next, &key, Operation::Get).await.with_context(failed)?.values;
            ensure!(
                values == [value],
                "{next} returns {values:?} for {}, put through {node}",
                key.name
            );
        }
        Ok(())
    }

    /// Puts and gets an object with the command of the last release.
    async fn ask_with_old_command(&self, node: HostIndex) -> Result<()> {
        let (command, key) = (&self.old_command, format!("{}-command", self.restarts));
        let all = REPLICATION.to_string();
        let put = ["put", BUCKET, &key, "value", "--strict", "-w", &all, "--timeout", "5s"];
        self.run.cluster.run_command(command, node, &put, COMMAND_WITHIN).await?;
        // This fails unless there is exactly one value.
        let get = ["get", BUCKET, &key, "--strict", "-r", &all, "--timeout", "5s"];
        self.run.cluster.run_command(command, node, &get, COMMAND_WITHIN).await.map(drop)
    }

    async fn wait_for_new_format(&mut self) -> Result<()> {
        let has_begun = async |address| {
            let format: u16 = self.run.http.get_field(address, "/v1/cluster", "format").await?;
            ensure!(
                format == NEW_FORMAT,
                "no node runs the last release, but its format is {format}"
            );
            Ok(())
        };
        self.run.wait_for_members(has_begun).await?;
        self.upgraded_at = Some(self.run.clock.moment());
        self.run.journal.note(&format!("all nodes have begun format {NEW_FORMAT}"));
        Ok(())
    }

    /// Starts the old program with the data of a node, which must refuse it. Then the new program
    /// continues with the same data.
    async fn old_program_refuses_data(&mut self) -> Result<()> {
        let node = draw_nodes(&mut self.random, 1)[0];
        self.run
            .journal
            .fault("refusal", &format!("{node} stops, and the last release gets its data"));
        self.run.cluster.stop(node).await?;
        let data = self.run.cluster.data(node);
        let before = DataFiles::read(&data)?;
        let refusal = self.run.cluster.refusal(node, &self.old).await;
        let refusal = refusal
            .with_context(|| format!("the last release does not refuse the data of {node}"))?;
        ensure!(
            REFUSAL.iter().all(|part| refusal.contains(part)),
            "the last release refuses the data of {node} for another reason than its format:\n{refusal}"
        );
        let changed = before.differences(&DataFiles::read(&data)?);
        ensure!(
            changed.is_empty(),
            "the last release refuses the data of {node}, but changes {}",
            changed.join(", ")
        );
        self.run.journal.note("the last release refuses the data and leaves it unchanged");
        self.restarts += 1;
        self.run.cluster.start(&[node]).await?;
        self.wait_until_calm().await?;
        self.change_set(node).await?;
        self.continue_lasting_keys().await?;
        self.check_feed().await?;
        self.check_ranges(node).await?;
        self.ask_every_node().await
    }
}

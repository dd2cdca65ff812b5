//! Upgrades a cluster under load: from the last release to this tree's program, back, and again.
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

mod data_files;
mod feed;
mod linearizable;
mod ranges;
mod requests;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::{Bucket, Format, Key, ObjectName};

use super::{Journal, draw_nodes};
use crate::clock;
use crate::cluster::{Cluster, NODES, NodeProgram, REPLICATION, nodes};
use crate::collection::RollingSet;
use crate::http::{Change, HttpClient, Query};
use crate::observations::Recorder;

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
/// How long the cluster may take to begin the new format. It needs the window above and some
/// messages.
const FORMAT_WITHIN: Duration = Duration::from_secs(60);
/// How long nodes may take after a restart until all serve and no hint is left.
const CALM_WITHIN: Duration = Duration::from_secs(60);
/// How long a command may take to connect and get its answer.
const COMMAND_WITHIN: Duration = Duration::from_secs(30);
/// The bucket of the requests that must not fail. The other clients do not use it.
const BUCKET: &str = "upgrade";
/// What the last release reports about data of a format that it does not know.
const REFUSAL: [&str; 2] =
    ["the data has format 7 and needs dynamo-node ", "this one knows formats up to 6"];

/// The programs that an upgrade changes between.
#[derive(Debug, Clone)]
pub struct Releases {
    /// The node of the last release.
    pub old: NodeProgram,
    /// The `dynamo` command of the last release.
    pub old_command: PathBuf,
    /// The node of this tree.
    pub new: NodeProgram,
}

/// Upgrades a cluster.
#[derive(Debug)]
pub struct UpgradeNemesis<'a> {
    cluster: &'a mut Cluster,
    releases: Releases,
    recorder: Recorder,
    journal: Journal,
    random: Stream,
    http: HttpClient,
    /// How many nodes have restarted so far.
    restarts: u32,
    sets: Vec<RollingSet>,
    lasting: Lasting,
    feed: FeedConsumer,
    sorted: SortedKeys,
}

impl<'a> UpgradeNemesis<'a> {
    /// A nemesis for a cluster whose nodes all run the old program.
    #[must_use]
    pub fn new(
        cluster: &'a mut Cluster,
        releases: Releases,
        recorder: Recorder,
        seed: u64,
        journal: Journal,
    ) -> Self {
        let random = Stream::new(seed, "upgrade");
        let http = HttpClient::default();
        let (sets, lasting, feed) = (Vec::new(), Lasting::default(), FeedConsumer::default());
        Self {
            cluster,
            releases,
            recorder,
            journal,
            random,
            http,
            restarts: 0,
            sets,
            lasting,
            feed,
            sorted: SortedKeys::default(),
        }
    }

    /// Upgrades the cluster as the module describes. `time` is the least that the restarts take
    /// together: the rest of it passes between them.
    ///
    /// # Errors
    /// If a node, a request or the new format does not do what it should.
    pub async fn run(mut self, time: Duration) -> Result<()> {
        let pace = time / (ROUNDS * u32::from(NODES));
        let Releases { old, new, .. } = self.releases.clone();
        let mut last = new.clone();
        last.settings.push(SHORT_WINDOW.to_owned());
        for key in ["changing", "resting"] {
            let address = self.cluster.address(HostIndex(0))?;
            self.sets.push(RollingSet::create(&self.http, address, key).await?);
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
        for node in nodes() {
            let served = self.serves_linearizable(node, &format!("new-format-{node}")).await;
            served.with_context(|| format!("{node} does not serve linearizable buckets"))?;
            self.old_command_lists_buckets(node).await?;
        }
        self.continue_lasting_keys().await?;
        self.journal.note("all nodes serve linearizable buckets");
        for node in nodes() {
            self.change_set(node).await?;
            self.check_ranges(node).await?;
        }
        self.check_activity().await?;
        self.check_feed().await?;
        self.journal.note("the feed cursor from the last release still reports every write");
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
            self.journal.fault(name, &format!("{name}: {node} stops"));
            self.restarts += 1;
            let restarted = self.restart(node, program).await;
            restarted.with_context(|| format!("{name} of {node} to {}", program.path.display()))?;
            // Only after the very last restart may the new format begin.
            let is_last = self.restarts == ROUNDS * u32::from(NODES);
            if !is_last {
                let address = self.cluster.address(node)?;
                let format: u16 = self.http.get_field(address, "/v1/cluster", "format").await?;
                ensure!(format == NEW_FORMAT - 1, "{name}: {node} uses format {format} too early");
            }
            clock::pass(next.saturating_duration_since(clock::now())).await;
        }
        let requests = self.requests().since(before);
        self.journal.note(&format!("{name}: done with all nodes, {requests}"));
        Ok(requests)
    }

    fn requests(&self) -> Requests {
        Requests::of_counts(self.recorder.lock().counts)
    }

    async fn restart(&mut self, node: HostIndex, program: &NodeProgram) -> Result<()> {
        self.cluster.stop(node).await?;
        self.cluster.set_program(node, program);
        self.cluster.start(&[node]).await?;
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
        self.sets[0].step(&self.http, self.cluster.address(node)?, 1).await?;
        for (set, node) in self.sets.iter().flat_map(|set| nodes().map(move |node| (set, node))) {
            set.verify(&self.http, self.cluster.address(node)?).await?;
        }
        Ok(())
    }

    /// Waits until every node serves, considers all others up, and keeps no hints.
    async fn wait_until_calm(&self) -> Result<()> {
        let is_calm = async |address| {
            self.http.check_all_up(address).await?;
            let bytes = self.http.metrics(address).await?.total("dynamo_hint_space_bytes")?;
            ensure!(bytes == 0.0, "it keeps {bytes} bytes of hints");
            Ok(())
        };
        self.cluster.wait_for_each(&self.cluster.members(), CALM_WITHIN, is_calm).await
    }

    /// Waits until every node gets the activity reports of all others.
    async fn check_activity(&self) -> Result<()> {
        let has_all = async |address| {
            let missing: Vec<String> =
                self.http.get_field(address, "/v1/activity", "missing_nodes").await?;
            ensure!(missing.is_empty(), "it gets no activity report from {missing:?}");
            Ok(())
        };
        self.cluster.wait_for_each(&self.cluster.members(), CALM_WITHIN, has_all).await
    }

    /// Puts an object through each node and gets it through the next one. Both requests need all
    /// replicas, so old and new nodes must understand each other in every role.
    async fn ask_every_node(&self) -> Result<()> {
        for node in nodes() {
            let next = HostIndex((node.0 + 1) % NODES);
            let key = format!("{}-{node}", self.restarts);
            let name = &ObjectName {
                bucket: Bucket::new(BUCKET).context("a bucket's name")?,
                key: Key::new(key.clone()).context("a key")?,
            };
            let address = |node| self.cluster.address(node);
            let value = Bytes::from(key);
            let query = Query { strict: true, timeout_ms: Some(5_000), ..Query::default() };
            let put = Change::new(name, Some(value.clone()));
            let put = Change { query: Query { w: Some(REPLICATION), ..query }, ..put };
            let failed =
                || format!("all nodes are up, but a put at {node} or a get at {next} fails");
            self.http.must_store(address(node)?, &put).await.with_context(failed)?;
            let get =
                self.http.must_get(address(next)?, name, Query { r: Some(REPLICATION), ..query });
            let (values, _) = get.await.with_context(failed)?;
            ensure!(values == [value], "{next} returns {values:?} for {name}, put through {node}");
        }
        Ok(())
    }

    /// Puts and gets an object with the command of the last release.
    async fn ask_with_old_command(&self, node: HostIndex) -> Result<()> {
        let (command, key) = (&self.releases.old_command, format!("{}-command", self.restarts));
        let all = REPLICATION.to_string();
        let put = ["put", BUCKET, &key, "value", "--strict", "-w", &all, "--timeout", "5s"];
        self.cluster.run_command(command, node, &put, COMMAND_WITHIN).await?;
        // This fails unless there is exactly one value.
        let get = ["get", BUCKET, &key, "--strict", "-r", &all, "--timeout", "5s"];
        self.cluster.run_command(command, node, &get, COMMAND_WITHIN).await.map(drop)
    }

    async fn wait_for_new_format(&self) -> Result<()> {
        let has_begun = async |address| {
            let format: u16 = self.http.get_field(address, "/v1/cluster", "format").await?;
            ensure!(
                format == NEW_FORMAT,
                "no node runs the last release, but its format is {format}"
            );
            Ok(())
        };
        self.cluster.wait_for_each(&self.cluster.members(), FORMAT_WITHIN, has_begun).await?;
        self.journal.lock().upgraded_at = Some(self.journal.clock.moment());
        self.journal.note(&format!("all nodes have begun format {NEW_FORMAT}"));
        Ok(())
    }

    /// Starts the old program with the data of a node, which must refuse it. Then the new program
    /// continues with the same data.
    async fn old_program_refuses_data(&mut self) -> Result<()> {
        let node = draw_nodes(&mut self.random, 1)[0];
        self.journal.fault("refusal", &format!("{node} stops, and the last release gets its data"));
        self.cluster.stop(node).await?;
        let data = self.cluster.data(node);
        let before = DataFiles::read(&data)?;
        let refusal = self.cluster.refusal(node, &self.releases.old).await;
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
        self.journal.note("the last release refuses the data and leaves it unchanged");
        self.restarts += 1;
        self.cluster.start(&[node]).await?;
        self.wait_until_calm().await?;
        self.change_set(node).await?;
        self.continue_lasting_keys().await?;
        self.check_feed().await?;
        self.check_ranges(node).await?;
        self.ask_every_node().await
    }
}

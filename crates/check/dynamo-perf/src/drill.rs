//! Drills: an operator's events on real nodes, at a size that tests do not reach.
//!
//! A drill prints what it measures, and fails if one of its demands is not met. Its nodes have the
//! default settings and, unless the drill needs a slow network, reach each other without the proxy.
//! With `--small` it ends in seconds, and judges only the demands that hold at any speed.
//! `docs/internals/testing.md` lists the drills. This file has the steps that several of them share.

mod advise;
mod clocks;
mod command;
mod dense;
mod elastic;
mod feed;
mod machine;
mod numbers;
mod options;
mod outages;
mod sites;
mod timings;
mod transfers;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_chaos::calls::object;
use dynamo_chaos::clock;
use dynamo_chaos::cluster::{Cluster, NodeProgram, name};
use dynamo_chaos::http::{Change, Explained, HttpClient, Plan, Query};
use dynamo_checker::history::HostIndex;
use dynamo_types::ObjectName;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::console::say;

pub use options::DrillOptions;

use options::Kind;

/// The node that the operator asks. It never leaves.
const FIRST: HostIndex = HostIndex(0);
/// How long a drill waits for one answer.
const PATIENCE: Duration = Duration::from_secs(20);
/// How many requests [`each`] has under way: enough to keep a few cores busy.
const REQUESTS_MAX: usize = 16;
/// A wait checks its condition at most this often. Long waits thus disturb the nodes little, and
/// short ones are precise.
const CHECKS_MAX: u32 = 600;
/// With `--small`, every wait has at least so many seconds, so that a busy machine fails none.
const SMALL_PATIENCE_SECONDS: u32 = 120;
/// The nodes' settings with `--small`. Short periods bring repair and collection within seconds.
/// Long timeouts keep a stall of a busy machine from failing a request or causing a hint. They
/// are no longer because a leaving node waits for two request timeouts.
const SMALL_SETTINGS: [(&str, &str); 8] = [
    ("DYNAMO_TIMING_CHECKPOINT_INTERVAL", "500ms"),
    ("DYNAMO_TIMING_ANTI_ENTROPY_INTERVAL", "1s"),
    ("DYNAMO_TIMING_SCRUB_INTERVAL", "100ms"),
    ("DYNAMO_TIMING_GOSSIP_PERIOD", "300ms"),
    ("DYNAMO_TIMING_REQUEST_TIMEOUT", "5s"),
    ("DYNAMO_TIMING_HOP_TIMEOUT", "2500ms"),
    ("DYNAMO_TIMING_STAND_IN_DELAY", "2500ms"),
    ("DYNAMO_TIMING_SUSPICION_MIN", "5s"),
];
const HINTS: &str = "dynamo_hints";
const INCOMPLETE: &str = "dynamo_incomplete_partitions";
const BYTES_SENT: &str = "dynamo_transport_bytes_sent_total";

/// Runs a drill on a new cluster in `directory`.
///
/// # Errors
/// If a demand is not met, or the drill cannot go on.
pub async fn run(options: &DrillOptions, directory: &Path) -> Result<()> {
    let program = NodeProgram::new(options.binaries.join("dynamo-node"))
        .with_environment(SMALL_SETTINGS.into_iter().filter(|_| options.small))
        // Variables let an operator measure the effect of a setting.
        .with_own_environment();
    say!("{} keys, {} partitions, seed {}", options.keys(), options.partitions(), options.seed);
    let stage = Stage { options, program, directory };
    let unmet = match &options.drill {
        Kind::TwoDown => stage.play(outages::NODES, outages::two_down).await,
        Kind::Wiped => stage.play(outages::NODES, outages::wiped).await,
        Kind::Deletes => stage.play(outages::NODES, outages::deletes).await,
        Kind::Clocks => stage.play(clocks::NODES, clocks::run).await,
        Kind::Elastic(own) => {
            stage.play(elastic::NODES, async |it| elastic::run(it, own).await).await
        }
        Kind::Grow(own) => stage.play_transfers(&own.script(options)).await,
        Kind::Latency(own) => stage.play_transfers(&own.script(options)).await,
        Kind::Feed => stage.play(feed::NODES, async |it| Box::pin(feed::run(it)).await).await,
        Kind::Dense(own) => stage.play(dense::NODES, async |it| dense::run(it, own).await).await,
        Kind::Sites(own) => sites::run(&stage, own).await,
        Kind::Advise(own) => advise::run(&stage, own).await,
    }?;
    ensure!(unmet == 0, "unmet demands: {unmet}");
    say!("every demand was met");
    Ok(())
}

/// What a drill needs to create its clusters.
struct Stage<'a> {
    options: &'a DrillOptions,
    program: NodeProgram,
    directory: &'a Path,
}

impl<'a> Stage<'a> {
    /// Plays a drill on nodes that reach each other directly. `nodes` says how many it begins with,
    /// and how many it uses in all. Returns how many demands were not met.
    async fn play(
        &self,
        nodes: (u8, u8),
        play: impl AsyncFnOnce(&mut Drill<'a>) -> Result<()>,
    ) -> Result<u32> {
        let partitions = self.options.partitions();
        let cluster = Cluster::create_direct(&self.program, self.directory, nodes, partitions)?;
        self.play_on(cluster, play).await
    }

    async fn play_on(
        &self,
        cluster: Cluster,
        play: impl AsyncFnOnce(&mut Drill<'a>) -> Result<()>,
    ) -> Result<u32> {
        let mut drill = Drill::start(self, cluster).await?;
        let outcome = play(&mut drill).await;
        drill.cluster.conclude(outcome)?;
        Ok(drill.unmet)
    }

    async fn play_transfers(&self, script: &transfers::Script) -> Result<u32> {
        self.play(script.nodes(), async |drill| transfers::run(drill, script).await).await
    }
}

struct Drill<'a> {
    options: &'a DrillOptions,
    program: NodeProgram,
    directory: &'a Path,
    cluster: Cluster,
    http: HttpClient,
    /// How many demands were not met so far.
    unmet: u32,
}

/// A change of the members.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Join,
    Leave,
}

impl Step {
    fn name(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Leave => "leave",
        }
    }
}

impl<'a> Drill<'a> {
    /// Starts the members of a cluster, and waits until they are ready.
    async fn start(stage: &Stage<'a>, cluster: Cluster) -> Result<Self> {
        let Stage { options, directory, .. } = *stage;
        let (program, http) = (stage.program.clone(), HttpClient::with_patience(PATIENCE));
        let mut drill = Self { options, program, directory, cluster, http, unmet: 0 };
        let members = drill.cluster.members();
        drill.cluster.start(&members).await?;
        drill.wait_ready(&members).await?;
        Ok(drill)
    }

    /// Notes a demand. If it is not met, the drill goes on measuring and fails at its end.
    fn demand(&mut self, is_met: bool, otherwise: &str) {
        if !is_met {
            self.unmet += 1;
            say!("FAILED: {otherwise}");
        }
    }

    /// Like [`Self::demand`], for a demand that a slow or busy machine can miss. `--small` only
    /// prints it.
    fn demand_speed(&mut self, is_met: bool, otherwise: &str) {
        if !self.options.small {
            self.demand(is_met, otherwise);
        } else if !is_met {
            say!("not judged with --small: {otherwise}");
        }
    }

    /// How many visits of an open loop may be under way, each with a connection. Later ones wait,
    /// which counts as their latency. With `--small` they wait early, so that a machine that cannot
    /// keep up has its backlog in the drill, where no request times out.
    fn visits_max(&self) -> usize {
        self.options.sized(1024, 16)
    }

    /// Waits for at most `seconds` until a check passes. Returns the seconds that this took.
    async fn wait(&self, seconds: u32, check: impl AsyncFnMut() -> Result<()>) -> Result<f64> {
        let pause = Duration::from_secs(seconds.into()) / CHECKS_MAX;
        let seconds = self.options.sized(seconds, seconds.max(SMALL_PATIENCE_SECONDS));
        let (began, within) = (clock::now(), Duration::from_secs(seconds.into()));
        let waited = self.cluster.retry(began + within, pause, check).await;
        waited.with_context(|| format!("gave up after {:.0} s", clock::seconds_since(began)))?;
        Ok(clock::seconds_since(began))
    }

    async fn wait_ready(&self, nodes: &[HostIndex]) -> Result<()> {
        self.cluster.wait_ready(nodes, Duration::from_secs(60)).await
    }

    /// A metric's sum over these nodes.
    async fn total(&self, metric: &str, nodes: &[HostIndex]) -> Result<f64> {
        let mut total = 0.0;
        for node in nodes {
            let metrics = self.http.metrics(self.cluster.address(*node)?).await?;
            total += metrics.sum(metric)?.unwrap_or(0.0);
        }
        Ok(total)
    }

    /// Fails unless these gauges are zero on all running nodes.
    async fn check_zero(&self, gauges: &[&str]) -> Result<()> {
        for gauge in gauges {
            let total = self.total(gauge, &self.cluster.running()).await?;
            ensure!(total == 0.0, "{gauge} is {total}");
        }
        Ok(())
    }

    /// An object's values and context.
    async fn get(
        &self,
        node: HostIndex,
        object: &ObjectName,
        query: Query,
    ) -> Result<(Vec<Bytes>, String)> {
        self.http.must_get(self.cluster.address(node)?, object, query).await.context(name(node))
    }

    async fn write(&self, node: HostIndex, change: Change<'_>) -> Result<()> {
        let stored = self.http.must_store(self.cluster.address(node)?, &change).await;
        stored.map(drop).context(name(node))
    }

    async fn explain(&self, object: &ObjectName) -> Result<Explained> {
        self.http.explain(self.cluster.address(FIRST)?, object).await
    }

    /// Waits until all replicas of these objects agree, and no node keeps a hint of them.
    async fn wait_converged(&self, seconds: u32, objects: &[ObjectName]) -> Result<()> {
        let agrees = async |_, object: &ObjectName| {
            let explained = self.explain(object).await?;
            ensure!(explained.is_settled(), "the replicas of {object} differ: {explained:?}");
            Ok(())
        };
        let took = self.wait(seconds, async || each(objects, &agrees).await.map(drop)).await?;
        say!("all replicas of {} keys agree {took:.1} s later", objects.len());
        Ok(())
    }

    /// Starts new nodes, and waits until all members know that they want to join.
    async fn start_joining(&mut self, nodes: &[HostIndex]) -> Result<()> {
        self.cluster.start(nodes).await?;
        for member in self.cluster.members() {
            self.wait(30, async || self.check_state(member, nodes, "joining").await).await?;
        }
        Ok(())
    }

    /// Lets nodes join or leave in one plan, which node `at` commits.
    async fn commit(&self, at: HostIndex, step: Step, nodes: &[HostIndex]) -> Result<Plan> {
        let changes = nodes.iter().map(|node| json!({ step.name(): name(*node) })).collect();
        self.http.commit(self.cluster.address(at)?, &changes).await
    }

    /// Fails unless node `at` sees these nodes in this state.
    async fn check_state(&self, at: HostIndex, nodes: &[HostIndex], state: &str) -> Result<()> {
        let address = self.cluster.address(at)?;
        let members: Vec<Value> = self.http.get_field(address, "/v1/cluster", "members").await?;
        for node in nodes.iter().copied().map(name) {
            let found =
                members.iter().any(|member| member["name"] == node && member["state"] == state);
            ensure!(found, "{} does not see {node} as {state}", name(at));
        }
        Ok(())
    }

    /// The members once a change has ended.
    fn members_after(&self, step: Step, nodes: &[HostIndex]) -> Vec<HostIndex> {
        let stays = |node: &HostIndex| step == Step::Join || !nodes.contains(node);
        self.cluster.running().into_iter().filter(stays).collect()
    }

    /// Fails until a change has ended for all remaining members.
    async fn check_ended(&self, step: Step, nodes: &[HostIndex]) -> Result<()> {
        let state = if step == Step::Join { "member" } else { "removed" };
        self.check_state(FIRST, nodes, state).await?;
        for member in self.members_after(step, nodes) {
            self.http.check_settled(self.cluster.address(member)?).await?;
        }
        Ok(())
    }

    /// Records a change that has ended, and stops the nodes that have left.
    async fn finish(&mut self, step: Step, nodes: &[HostIndex]) -> Result<()> {
        self.cluster.set_members(self.members_after(step, nodes));
        if step == Step::Leave {
            for node in nodes {
                self.cluster.stop(*node).await?;
            }
        }
        Ok(())
    }
}

/// A put without a context, or a delete if there is no value.
fn blind(name: &ObjectName, value: Option<Bytes>) -> Change<'_> {
    Change { query: Query { w: Some(2), ..Query::default() }, ..Change::new(name, value) }
}

/// Does some work for each object and its index, several at a time, up to the first failure. The
/// results are in any order.
async fn each<T>(
    objects: &[ObjectName],
    work: impl AsyncFn(usize, &ObjectName) -> Result<T>,
) -> Result<Vec<T>> {
    let work = objects.iter().enumerate().map(|(index, object)| work(index, object));
    stream::iter(work).buffer_unordered(REQUESTS_MAX).try_collect().await
}

/// The value below which this share of the values lies, interpolated; not a number if there are none.
fn percentile(values: impl Iterator<Item = f64>, share: f64) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let Some(last) = values.len().checked_sub(1) else { return f64::NAN };
    let rank = last as f64 * share;
    let (below, above) = (values[rank as usize], values[rank.ceil() as usize]);
    below + (above - below) * rank.fract()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_run_from_the_least_value_over_the_median_to_the_greatest() {
        let of = |share| percentile([8.0, 1.0, 4.0, 2.0].into_iter(), share);
        assert_eq!([0.0, 0.5, 1.0].map(of), [1.0, 3.0, 8.0]);
        assert!(percentile([].into_iter(), 0.5).is_nan());
    }
}

//! The steps that scripts share: clients, faults, healing and waits.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use serde_json::Value;
use tokio::time::Instant;

use super::Run;
use crate::caller::Caller;
use crate::calls::Key;
use crate::clock;
use crate::cluster::SETTINGS_WITHIN;
use crate::http::{self, Explained, Query};
use crate::nemesis::{NetworkFault, ProcessFault, network, processes};

/// Longer than a node's timeout of two seconds, so that callers see the nodes' errors.
const HTTP_PATIENCE: Duration = Duration::from_secs(3);
/// Metrics and explanations are costly, so a wait asks for them only this often.
const ASK_EVERY: Duration = Duration::from_millis(100);

impl Run {
    /// A new caller, which records its calls in the run's history.
    pub(crate) fn caller(&self) -> Caller {
        Caller::new(&self.cluster, &self.history, HTTP_PATIENCE)
    }

    /// Like [`Self::caller`], but it also gets the HTTP response of a starting node, which may wait three
    /// seconds for its peers before the request's own timeout begins.
    pub(crate) fn patient_caller(&self, query: Query) -> Caller {
        let mut caller = Caller::new(&self.cluster, &self.history, http::PATIENCE);
        caller.options.query = query;
        caller
    }

    /// The random numbers with this name under the run's seed.
    pub(crate) fn stream(&self, name: impl ToString) -> Stream {
        Stream::new(self.options.seed, &name.to_string())
    }

    /// Puts a bucket's settings, and waits until all running nodes have them.
    pub(crate) async fn configure(&self, bucket: &str, settings: Value) -> Result<()> {
        self.cluster.configure(bucket, settings, SETTINGS_WITHIN).await
    }

    /// Draws the scenario's faults from a seed, for this long. The last ones stay until [`Self::heal`].
    pub(crate) async fn cause_faults(&mut self, seed: u64, time: Duration) -> Result<()> {
        let (scenario, until) = (self.options.scenario, clock::now() + time);
        let mut process_faults = scenario.process.to_vec();
        if self.options.wipes && !process_faults.is_empty() {
            process_faults.push(ProcessFault::Wipe);
        }
        let (proxy, journal) = (self.cluster.proxy(), &self.journal);
        let network = network::cause_until((&proxy, journal), seed, scenario.network, until);
        let nodes = (&mut self.cluster, journal);
        tokio::join!(network, processes::cause_until(nodes, seed, &process_faults, until)).1
    }

    /// Disturbs the network at random nodes, until [`Self::heal`].
    pub(crate) fn disturb(&mut self, fault: NetworkFault) {
        let mut random = network::stream(self.random.bits());
        let (name, what) = network::begin(&self.cluster.proxy(), fault, &mut random);
        self.journal.fault(name, &what);
    }

    pub(crate) fn kill(&mut self, node: HostIndex) -> Result<()> {
        self.journal.fault("kill", &format!("{node} is killed"));
        self.journal.kill(&mut self.cluster, &[node])
    }

    pub(crate) fn pause(&mut self, node: HostIndex) -> Result<()> {
        self.journal.fault("pause", &format!("{node} is paused"));
        self.cluster.set_paused(node, true)
    }

    /// Heals all links, resumes all nodes, and restarts the dead members. Returns when they listen.
    pub(crate) async fn heal(&mut self) -> Result<()> {
        self.cluster.proxy().heal();
        for node in self.cluster.running() {
            self.cluster.set_paused(node, false)?;
        }
        let mut dead = self.cluster.members();
        dead.retain(|node| !self.cluster.is_up(*node));
        self.cluster.start(&dead).await?;
        self.journal.note("healed");
        Ok(())
    }

    /// Stops the clients and kills the nodes, which leaves the processors to a costly check.
    pub(crate) async fn shut_down(&mut self) -> Result<()> {
        self.clients.stop().await?;
        self.cluster.check_running()?;
        self.cluster.kill(&self.cluster.running())
    }

    /// When a wait that begins now must end.
    pub(crate) fn deadline(&self) -> Instant {
        clock::now() + self.options.scenario.patience
    }

    /// Repeats an attempt until it succeeds, or the scenario's patience ends.
    pub(crate) async fn wait<T>(&self, attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        self.cluster.retry(self.deadline(), ASK_EVERY, attempt).await
    }

    /// Waits for a condition of the clients. `otherwise` is the error after the timeout.
    pub(crate) async fn wait_until(&self, holds: impl Fn() -> bool, otherwise: &str) -> Result<()> {
        self.wait(async || holds().then_some(()).with_context(|| otherwise.to_owned())).await
    }

    /// Waits until each member passes a check, which gets the member's HTTP address.
    pub(crate) async fn wait_for_members(
        &self,
        check: impl AsyncFn(SocketAddr) -> Result<()>,
    ) -> Result<()> {
        let (members, patience) = (self.cluster.members(), self.options.scenario.patience);
        self.cluster.wait_for_each(&members, patience, check).await
    }

    /// Waits until each member is ready, reaches all others, and considers them up.
    pub(crate) async fn wait_until_all_up(&self) -> Result<()> {
        self.wait_for_members(async |address| self.http.check_all_up(address).await).await
    }

    /// Waits until each member considers all others up and has a gauge at zero. Both share one timeout.
    pub(crate) async fn wait_until_up_and_zero(&self, gauge: &str) -> Result<()> {
        let is_calm = async |address| {
            self.http.check_all_up(address).await?;
            let value = self.http.metrics(address).await?.total(gauge)?;
            ensure!(value == 0.0, "{gauge} stays {value}");
            Ok(())
        };
        self.wait_for_members(is_calm).await
    }

    /// Waits until a gauge is zero on all members.
    pub(crate) async fn wait_until_zero(&self, gauge: &str) -> Result<()> {
        self.wait(async || {
            for node in self.cluster.members() {
                let value = self.metric(node, gauge).await?;
                ensure!(value == 0.0, "{gauge} stays {value} at {node}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until what the replicas hold of each key meets a condition. The members share the keys.
    pub(crate) async fn wait_explained(
        &self,
        keys: impl IntoIterator<Item = &Key>,
        holds: fn(&Explained) -> bool,
    ) -> Result<()> {
        let deadline = self.deadline();
        let members = self.cluster.members().into_iter().cycle();
        for (Key { name, .. }, node) in keys.into_iter().zip(members) {
            let attempt = async || {
                let explained = self.http.explain(self.cluster.address(node)?, name).await?;
                ensure!(holds(&explained), "{name} stays {explained:?}");
                Ok(())
            };
            self.cluster.retry(deadline, ASK_EVERY, attempt).await?;
        }
        Ok(())
    }

    /// The sum of a metric's samples at one node.
    pub(crate) async fn metric(&self, node: HostIndex, name: &str) -> Result<f64> {
        self.http.metrics(self.cluster.address(node)?).await?.total(name)
    }
}

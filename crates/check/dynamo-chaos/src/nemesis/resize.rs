//! One node joins and another leaves, while nodes that send and receive partitions are killed.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use serde_json::json;

use super::last;
use super::network::set_links;
use crate::clock;
use crate::cluster::{SPARE, name, nodes};
use crate::http::HttpClient;
use crate::proxy::Rule;
use crate::run::Run;

/// The node at which the operator commits and watches. It never leaves.
const OPERATED: HostIndex = HostIndex(0);
/// How long packets take until the kills are done. On a fast network, the few keys of a run would
/// arrive before any kill.
const DELAY: Duration = Duration::from_millis(60);
/// How long a killed node stays down.
const DOWN: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// How long one step of a change may take. A healthy cluster needs a few seconds.
const STEP_WITHIN: Duration = Duration::from_secs(120);

/// Changes the members, and kills nodes half way.
pub(crate) struct ResizeNemesis<'a> {
    run: &'a mut Run,
    random: Stream,
    leaver: HostIndex,
}

/// A node's part in a transfer.
#[derive(Debug, Clone, Copy)]
enum Side {
    Receiver,
    Sender,
}

impl<'a> ResizeNemesis<'a> {
    /// A nemesis for a cluster whose spare node runs.
    pub(crate) fn new(seed: u64, run: &'a mut Run) -> Self {
        let mut random = Stream::new(seed, "resize");
        let founders: Vec<_> = nodes().filter(|node| ![OPERATED, SPARE].contains(node)).collect();
        let leaver = *random.pick(&founders);
        Self { run, random, leaver }
    }

    /// Makes both changes, even if they take longer than `time`.
    ///
    /// # Errors
    /// If a node ends by itself, or a change is refused or does not end.
    pub(crate) async fn run(mut self, time: Duration) -> Result<()> {
        let until = clock::now() + time;
        // Clients first write and delete something that can be lost.
        last(time / 10, until).await;
        self.join().await?;
        self.leave().await?;
        last(time, until).await;
        Ok(())
    }

    /// Lets the spare node join.
    pub(crate) async fn join(&mut self) -> Result<()> {
        self.change("join", SPARE, nodes().collect()).await
    }

    /// Lets one of the first members leave, and then kills it. The spare node must have joined.
    pub(crate) async fn leave(&mut self) -> Result<()> {
        let leaver = self.leaver;
        self.change("leave", leaver, nodes().filter(|node| *node != leaver).collect()).await?;
        self.run.cluster.kill(&[leaver])
    }

    async fn change(&mut self, kind: &str, node: HostIndex, members: Vec<HostIndex>) -> Result<()> {
        let slow = Rule { delay: (DELAY, DELAY), ..Rule::CLEAR };
        set_links(&self.run.cluster.proxy(), slow, |_, _| true);
        let change = json!([{ kind: name(node) }]);
        self.retry_at(OPERATED, async |http, address| http.commit(address, &change).await).await?;
        self.run.journal.note(&format!("{change} committed"));
        for side in [Side::Receiver, Side::Sender] {
            self.kill_half_way(side).await?;
        }
        self.run.cluster.proxy().heal();
        for member in &members {
            let settled = self.retry_at(*member, HttpClient::check_settled).await;
            settled.with_context(|| format!("{change} does not end"))?;
        }
        self.run.cluster.set_members(members);
        self.run.journal.note(&format!("{change} settled"));
        Ok(())
    }

    /// Kills one side of a transfer whose data is on its way, unless all data has arrived.
    async fn kill_half_way(&mut self, side: Side) -> Result<()> {
        let fenced = self.retry_at(OPERATED, async |http, address| {
            let open = http.transfers(address).await?.transfers;
            if open.is_empty() {
                return Ok(None);
            }
            let fenced = open.into_iter().find(|transfer| transfer.stage == "fenced");
            fenced.map(Some).context("transfers are open, but none sends data")
        });
        let Some(transfer) = fenced.await? else { return Ok(()) };
        let (fault, id) = match side {
            Side::Receiver => {
                ("kill receiver", transfer.next.iter().find(|id| !transfer.current.contains(id)))
            }
            // A joining node asks the first member first.
            Side::Sender => ("kill sender", transfer.current.first()),
        };
        let id = id.with_context(|| format!("{transfer:?} has no {side:?}"))?;
        let which = [self.run.cluster.node_of_id(id)?];
        // An exchange takes about four round trips. Strike anywhere in them.
        clock::pass(self.random.duration_by_magnitude(DELAY, DELAY * 8)).await;
        self.run.journal.fault(fault, &format!("{fault} {which:?}"));
        self.run.journal.kill(&mut self.run.cluster, &which)?;
        clock::pass(self.random.duration_by_magnitude(DOWN.0, DOWN.1)).await;
        self.run.cluster.start(&which).await
    }

    /// Asks a node until it gives the wanted answer. Returns the last error if the time runs out.
    async fn retry_at<T>(
        &self,
        node: HostIndex,
        ask: impl AsyncFn(&HttpClient, SocketAddr) -> Result<T>,
    ) -> Result<T> {
        let (address, deadline) = (self.run.cluster.address(node)?, clock::now() + STEP_WITHIN);
        let attempt =
            async || ask(&self.run.http, address).await.with_context(|| format!("at {node}"));
        self.run.cluster.retry(deadline, clock::POLL_INTERVAL, attempt).await
    }
}

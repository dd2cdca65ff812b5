//! Probes every node once a second, and asks it for its overview.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_types::{ObjectName, PartitionId};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::Value;
use tokio::task::JoinSet;

use super::judgement::{Probed, Said, Sample, Samples};
use crate::calls::{Failure, Key, object};
use crate::clock::{self, RunClock};
use crate::cluster::Addresses;
use crate::http::{Answer, Change, HttpClient, Query};
use crate::shared::Shared;

/// The time from one round of probes to the next, unless a round takes longer.
const INTERVAL: Duration = Duration::from_secs(1);
/// The bucket of the probes. It has no settings, and no client uses it.
const BUCKET: &str = "probes";

/// Samples nodes until it is stopped or dropped.
#[derive(Debug)]
pub struct Watch {
    samples: Shared<Samples>,
    tasks: JoinSet<Result<()>>,
}

impl Watch {
    /// Begins to sample these nodes, also those that start later.
    #[must_use]
    pub fn start(nodes: &[HostIndex], addresses: &Addresses, clock: RunClock) -> Self {
        let samples = Shared::default();
        let probe =
            |node: &HostIndex| Prober::new(*node, clock).run(addresses.clone(), samples.clone());
        let tasks = nodes.iter().map(probe).collect();
        Self { samples, tasks }
    }

    /// The samples so far.
    #[must_use]
    pub fn samples(&self) -> Samples {
        self.samples.lock().clone()
    }

    /// Ends the probes, and returns all samples.
    ///
    /// # Errors
    /// If a node gave an overview that lacks a field.
    pub async fn stop(&mut self) -> Result<Samples> {
        self.tasks.abort_all();
        while let Some(ended) = self.tasks.join_next().await {
            match ended {
                Err(error) if error.is_cancelled() => {}
                ended => ended.context("a prober broke off")??,
            }
        }
        Ok(self.samples())
    }
}

struct Prober {
    node: HostIndex,
    clock: RunClock,
    http: HttpClient,
    /// A key in each partition. Nobody writes these, so no fallback can answer for them from a hint.
    read: BTreeMap<PartitionId, Key>,
    written: ObjectName,
    /// The context of the last put, if any.
    contexts: Vec<String>,
}

impl Prober {
    fn new(node: HostIndex, clock: RunClock) -> Self {
        let read = Key::of_each_partition(BUCKET, "read");
        let written = object(BUCKET, format!("written-{}", node.0));
        Self { node, clock, http: HttpClient::default(), read, written, contexts: Vec::new() }
    }

    async fn run(mut self, addresses: Addresses, samples: Shared<Samples>) -> Result<()> {
        loop {
            let next = clock::now() + INTERVAL;
            if let Some(address) = addresses.get(self.node) {
                let sample = self.sample(address).await?;
                samples.lock().entry(self.node).or_default().push(sample);
            }
            clock::pass(next.saturating_duration_since(clock::now())).await;
        }
    }

    async fn sample(&mut self, address: SocketAddr) -> Result<Sample> {
        let began = self.clock.moment();
        let value = Some(Bytes::from_static(b"probe"));
        let change = Change { contexts: &self.contexts, ..Change::new(&self.written, value) };
        let gets = self.read.values().map(|it| self.http.get(address, &it.name, Query::default()));
        let (gets, stored) = tokio::join!(join_all(gets), self.http.change(address, &change));
        let gets = self.read.keys().copied().zip(gets.iter().map(probed)).collect();
        let put = probed(&stored);
        if let Ok(Answer::Stored(context, _)) = stored {
            self.contexts = vec![context];
        }
        // A node that is killed or paused gives no overview.
        let overview = self.http.get_json::<Value>(address, "/v1/overview").await.ok();
        let said = overview.as_ref().map(said).transpose();
        let said = said.with_context(|| format!("cannot read the overview of {}", self.node))?;
        Ok(Sample { began, ended: self.clock.moment(), gets, put, said })
    }
}

/// A put that times out is unclear, because a busy machine may just sync slowly.
fn probed(answer: &Result<Answer, Failure>) -> Probed {
    match answer {
        Ok(Answer::Object(..) | Answer::Stored(..)) => Probed::Served,
        Ok(Answer::Problem(kind)) if kind == "not-enough-replicas" => Probed::Failed,
        Ok(Answer::Problem(_) | Answer::Page(_) | Answer::Odd(_)) | Err(_) => Probed::Unclear,
    }
}

fn said(overview: &Value) -> Result<Said> {
    #[derive(Deserialize)]
    struct Overview {
        verdict: Finding,
        quorums: Vec<Quorum>,
    }
    #[derive(Deserialize)]
    struct Finding {
        level: String,
        title: String,
    }
    #[derive(Deserialize)]
    struct Quorum {
        is_default: bool,
        unreadable_partitions: usize,
    }
    let Overview { verdict, quorums } = Overview::deserialize(overview)?;
    let default = quorums.iter().find(|quorum| quorum.is_default).context("no default quorum")?;
    let unreadable_partitions = default.unreadable_partitions;
    Ok(Said { is_ok: verdict.level == "ok", title: verdict.title, unreadable_partitions })
}

//! The runner: starts a scenario's cluster, plays its script, and reports what the checks have found.
//!
//! In every scenario, no node may exit by itself or panic, and at least one fault must happen.

mod steps;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use dynamo_checker::random::Stream;

use crate::clients::Clients;
use crate::clock::RunClock;
use crate::cluster::Cluster;
use crate::history::{self, History};
use crate::http::HttpClient;
use crate::nemesis::Journal;
use crate::proxy::LinkCounters;
use crate::scenario::RunOptions;
use crate::verdict::{Judgement, Verdict};

/// The file in a run's directory with the histories of all keys.
pub const HISTORIES: &str = "histories";
/// The file in a run's directory that says which promise was broken.
pub const VERDICT: &str = "verdict";

/// The result of a run.
#[derive(Debug, Clone, Default)]
pub struct RunReport {
    /// The verdict, and how many facts it rests on.
    pub judgement: Judgement,
    /// What happened during the run, one event per line.
    pub journal: Vec<String>,
    /// How often each fault happened.
    pub faults: BTreeMap<&'static str, u64>,
    /// How long the run took.
    pub took: Duration,
    /// How many packets the network passed, lost and delayed.
    pub network: LinkCounters,
    /// How many client requests succeeded, failed, and had an unknown outcome.
    pub requests: [u64; 3],
    /// How many keys the checks of causality could not judge.
    pub blurred_keys: usize,
    /// How long after healing all replicas agreed and no hint was left; none if this never
    /// happened.
    pub settled_after: Option<Duration>,
    /// The rows of the scenario's latency tables, by their headings.
    pub tables: BTreeMap<String, Vec<String>>,
}

/// What a script works with. `steps` has the steps that scripts share.
pub(crate) struct Run {
    pub(crate) options: RunOptions,
    /// The variant that is being played; empty if the scenario has none.
    pub(crate) variant: &'static str,
    pub(crate) cluster: Cluster,
    pub(crate) clock: RunClock,
    pub(crate) random: Stream,
    pub(crate) http: HttpClient,
    pub(crate) clients: Clients,
    pub(crate) journal: Journal,
    /// What the run's callers have sent. The file [`HISTORIES`] lists the calls that remain here.
    pub(crate) history: History,
    /// Further text for that file.
    pub(crate) histories: String,
    pub(crate) judgement: Judgement,
    /// For the figures that only the script knows.
    pub(crate) report: RunReport,
}

/// Runs a scenario.
///
/// # Errors
/// If the run itself failed. This says nothing about the nodes.
pub async fn run(options: &RunOptions) -> Result<RunReport> {
    let mut variants = options.scenario.variants.iter().copied().filter(|variant| {
        options.faults.is_empty() || options.faults.iter().any(|chosen| chosen == variant)
    });
    let (clock, variant) = (RunClock::start(), variants.next().unwrap_or_default());
    let mut run = Run {
        options: options.clone(),
        variant,
        cluster: create_cluster(options, variant).await?,
        clock,
        random: Stream::new(options.seed, options.scenario.name),
        http: HttpClient::default(),
        clients: Clients::default(),
        journal: Journal::new(clock),
        history: History::new(clock),
        histories: String::new(),
        judgement: Judgement::default(),
        report: RunReport::default(),
    };
    while run.play().await?
        && let Some(variant) = variants.next()
    {
        (run.variant, run.cluster) = (variant, create_cluster(options, variant).await?);
    }
    run.into_report()
}

/// Each variant has a subdirectory of its own.
async fn create_cluster(options: &RunOptions, variant: &str) -> Result<Cluster> {
    let mut options = options.clone();
    if !variant.is_empty() {
        fs_err::create_dir_all(&options.directory)?;
        options.directory.push(variant);
    }
    (options.scenario.cluster)(&options).await
}

impl Run {
    /// Starts the nodes, and plays the script. Returns whether it reached its end.
    async fn play(&mut self) -> Result<bool> {
        let scenario = self.options.scenario;
        self.cluster.start_all(scenario.patience).await?;
        self.journal.note("all nodes ready");
        let played = (scenario.script)(self).await;
        self.clients.stop().await?;
        if let Some(proxy) = self.cluster.proxy_if_any() {
            if let Some(failure) = proxy.failure() {
                bail!("the network between the nodes broke: {failure}");
            }
            self.report.network = proxy.counters();
        }
        let Err(error) = self.cluster.conclude(played) else { return Ok(true) };
        self.journal.note("the run was aborted");
        self.judgement.violation(scenario.progress, format!("{error:#}"), "");
        Ok(false)
    }

    /// Keeps the histories and a bad verdict with the logs, where they outlast the console.
    fn into_report(self) -> Result<RunReport> {
        let Self { options, journal, history, mut histories, mut judgement, report, .. } = self;
        let faults = journal.counts();
        if faults.is_empty() {
            judgement.gap("no fault happened");
        }
        judgement.require(options.scenario.checks, &faults);
        histories.extend(history.take().iter().map(|(key, calls)| history::describe(key, calls)));
        fs_err::write(options.directory.join(HISTORIES), histories)?;
        if judgement.verdict() != Verdict::Held {
            fs_err::write(options.directory.join(VERDICT), judgement.verdict().to_string())?;
        }
        let (requests, took) = (*history.requests.lock(), self.clock.elapsed());
        Ok(RunReport { judgement, journal: journal.lines(), faults, requests, took, ..report })
    }
}

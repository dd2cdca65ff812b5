//! The drill `sites`: one cluster in two or three data centres, with the proxy between them.
//!
//! The layouts take turns where latency and bytes are measured. Their cuts run side by side.
//!
//! Local requests must have a p99 under 20 ms, and miss none of their own writes. Other puts must take
//! one round trip, as must linearizable writes at their leader, also back to back. During the network
//! partition, no local request may fail, and no degraded request after 3 s. Afterwards the copies must
//! agree and `cluster wait` must end within 10 s, and no item may be lost. Under a tenth of the bytes
//! of a join and of large gets may cross sites.
//!
//! Even with `--small`, three successive linearizable writes must take one round trip each. The drill
//! tries up to 100 keys for that.

mod linearizable;
mod shoppers;
mod slow_requests;
mod traffic;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use dynamo_chaos::clock::{self, seconds_since};
use dynamo_chaos::cluster::Cluster;
use dynamo_chaos::http::{Change, Query};
use dynamo_chaos::proxy::Sites;
use dynamo_types::ObjectName;
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::time::Instant;

use super::machine::Stalls;
use super::numbers::SiteLoad;
use super::timings::{GETS, PUTS, Timings};
use super::{Drill, FIRST, Stage, blind, each, object, say};
use shoppers::{Carts, Tally};

/// The numbers of sites and of replicas.
const LAYOUTS: [(u8, u8); 2] = [(2, 4), (3, 3)];
/// The buckets: one with a local quorum, one that only serves degraded, and one without settings.
const LOCAL: &str = "local";
const DEGRADED: &str = "degraded";
const PLAIN: &str = "plain";
const LOCAL_P99_MS_MAX: f64 = 20.0;
/// How long after a cut requests may fail: a link counts as lost after this time.
const NOTICE_CUT_WITHIN: Duration = Duration::from_secs(3);
const AGREE_WITHIN_SECONDS: f64 = 10.0;
/// How long the drill goes on waiting, to report by how much that is missed.
const HEAL_PATIENCE_SECONDS: u32 = 90;
/// Keys explained at once. Each takes a round trip, so fewer would blur the time of agreement.
const EXPLAINED_AT_ONCE: usize = 64;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Options {
    /// Play only the layout with this many sites.
    #[arg(long, value_parser = clap::value_parser!(u8).range(2..=3))]
    sites: Option<u8>,
    #[command(flatten)]
    load: SiteLoad,
    /// How long a site is cut off [default: 2min].
    #[arg(long, value_parser = humantime::parse_duration)]
    cut: Option<Duration>,
    /// Bytes of a value that the join transfers [default: 393216].
    #[arg(long)]
    size: Option<usize>,
}

/// Plays all trials on the layouts. Returns how many demands were not met.
pub(super) async fn run(stage: &Stage<'_>, options: &Options) -> Result<u32> {
    let only = options.sites.or(stage.options.small.then_some(2));
    let mut layouts = Vec::new();
    for (sites, n) in LAYOUTS {
        if only.is_none_or(|only| only == sites) {
            layouts.push(Layout::start(stage, options, (sites, n)).await?);
        }
    }
    let outcome = play(&mut layouts).await;
    layouts.iter().try_for_each(|layout| layout.drill.cluster.conclude(Ok(())))?;
    outcome?;
    Ok(layouts.iter().map(|layout| layout.drill.unmet).sum())
}

async fn play(layouts: &mut [Layout<'_>]) -> Result<()> {
    for layout in layouts.iter_mut() {
        layout.create_carts().await?;
        layout.local_quorums().await?;
        layout.one_trip().await?;
        layout.linearizable_writes().await?;
    }
    try_join_all(layouts.iter_mut().map(Layout::cut_and_heal)).await?;
    for layout in layouts {
        layout.join().await?;
        layout.large_gets().await?;
        if let Some(failure) = layout.drill.cluster.proxy().failure() {
            bail!("the proxy has failed: {failure}");
        }
    }
    Ok(())
}

/// One cluster with two nodes in each site.
struct Layout<'a> {
    drill: Drill<'a>,
    options: &'a Options,
    sites: u8,
    replication: u8,
    network: Sites,
    carts: Carts,
}

impl<'a> Layout<'a> {
    async fn start(
        stage: &Stage<'a>,
        options: &'a Options,
        (sites, replication): (u8, u8),
    ) -> Result<Self> {
        let directory = stage.directory.join(format!("{sites}-sites"));
        let (shape, partitions) = ((sites, replication), stage.options.partitions());
        let cluster =
            Cluster::create_in_sites(&stage.program, &directory, shape, partitions).await?;
        let of_nodes = (0..=2 * sites).map(|node| u32::from(node % sites)).collect();
        let network = Sites { of_nodes, round_trip: options.load.round_trip, cut: BTreeSet::new() };
        network.apply(&cluster.proxy());
        let (drill, carts) =
            (Drill::start(stage, cluster).await?, Carts::new(stage.options.keys()));
        Ok(Self { drill, options, sites, replication, network, carts })
    }

    fn name(&self) -> String {
        format!("{} sites, N={}", self.sites, self.replication)
    }

    /// Prints a figure, and notes whether it meets its demand.
    fn report(&mut self, figure: &str, is_met: bool, demand: &str) {
        say!("{}: {figure}", self.name());
        self.drill.demand(is_met, &format!("{}: {demand}", self.name()));
    }

    /// Like [`Self::report`], for a figure that depends on the speed of the machine.
    fn report_speed(&mut self, figure: &str, is_met: bool, demand: &str) {
        say!("{}: {figure}", self.name());
        self.drill.demand_speed(is_met, &format!("{}: {demand}", self.name()));
    }

    /// A request that waits for all replicas.
    fn everywhere(&self) -> Query {
        let all = Some(self.replication);
        Query { r: all, w: all, strict: true, timeout_ms: Some(15_000) }
    }

    /// Stores a value of each object on all its replicas. This is no trial, so the sites are close
    /// together meanwhile, and puts are retried.
    async fn store(&self, objects: &[ObjectName], value: &Bytes) -> Result<()> {
        let (members, query) =
            (self.drill.cluster.members(), Query { r: None, ..self.everywhere() });
        let store = async |index: usize, object: &ObjectName| {
            let key = object.to_string();
            let idempotency_key = Some(key.as_str());
            let change = Change { query, idempotency_key, ..blind(object, Some(value.clone())) };
            let put =
                async || self.drill.write(members[index % members.len()], change.clone()).await;
            self.drill.wait(60, put).await
        };
        let proxy = self.drill.cluster.proxy();
        Sites { round_trip: Duration::ZERO, ..self.network.clone() }.apply(&proxy);
        each(objects, store).await?;
        self.network.apply(&proxy);
        // Hints of these puts must not count in the next trial.
        self.cluster_wait().await.map(drop)
    }

    /// Sets up the buckets and their empty carts, so that a cut finds older keys.
    async fn create_carts(&self) -> Result<()> {
        self.cluster_wait().await?;
        let first = self.drill.cluster.address(FIRST)?;
        for (bucket, settings) in [
            (LOCAL, json!({ "quorum": "local", "degraded": "serve" })),
            (DEGRADED, json!({ "degraded": "serve" })),
        ] {
            self.drill.http.put_bucket(first, &object(bucket, 0).bucket, settings).await?;
        }
        self.store(&self.carts.names(&[LOCAL, DEGRADED]), &Bytes::new()).await
    }

    /// Runs `dynamo cluster wait`, and returns when it ended.
    async fn cluster_wait(&self) -> Result<Instant> {
        let within = Duration::from_secs(HEAL_PATIENCE_SECONDS.into());
        self.drill.dynamo(&["cluster", "wait"], within).await?;
        Ok(clock::now())
    }

    /// Shops in one bucket for a window, and watches the machine and the nodes' counters meanwhile.
    async fn measure(&self, bucket: &str) -> Result<(Tally, Stalls)> {
        let window = self.options.load.window.unwrap_or(self.drill.options.sized(10.0, 1.0));
        let before = self.detours().await?;
        let shop = Box::pin(self.shop([bucket], Duration::from_secs_f64(window)));
        let (tally, stalls) = Stalls::during(self.drill.directory, shop).await?;
        say!("{}: bucket `{bucket}`: {stalls}", self.name());
        self.report_detours(before).await?;
        let [tally] = tally?;
        Ok((tally, stalls))
    }

    fn cut_time(&self) -> Duration {
        self.options.cut.unwrap_or(Duration::from_secs(self.drill.options.sized(120, 5)))
    }

    async fn local_quorums(&mut self) -> Result<()> {
        let (tally, stalls) = self.measure(LOCAL).await?;
        for (request, kinds) in [("get", GETS), ("put", PUTS)] {
            let [median, p99] = [0.5, 0.99].map(|share| tally.timings.milliseconds(kinds, share));
            let figure = format!("local {request}: median {median:.1} ms, p99 {p99:.1} ms");
            self.report_speed(&figure, p99 < LOCAL_P99_MS_MAX, "the p99 must be under 20 ms");
            slow_requests::explain(&tally, kinds, LOCAL_P99_MS_MAX, &stalls);
        }
        self.report_local(&tally.timings, "with a local quorum");
        Ok(())
    }

    fn report_local(&mut self, timings: &Timings, when: &str) {
        let (all, failed, missed) = (timings.count(), timings.failed(), timings.stale.get());
        let figure =
            format!("{when}: {failed} of {all} requests failed, {missed} own writes missed");
        self.report(&figure, all > 0 && failed + missed == 0, "none may fail, and none be missed");
    }

    async fn one_trip(&mut self) -> Result<()> {
        let (tally, stalls) = self.measure(PLAIN).await?;
        let [median, p95] = [0.5, 0.95].map(|share| tally.timings.milliseconds(PUTS, share));
        let failed = tally.timings.failed();
        let figure = format!(
            "put with the default quorum: median {median:.1} ms, p95 {p95:.1} ms, {failed} failed"
        );
        // A put that takes two trips cannot end before two round trips have passed.
        let two_trips = 2000.0 * self.network.round_trip.as_secs_f64();
        self.report_speed(&figure, p95 < two_trips, "it must take one trip between sites");
        slow_requests::explain(&tally, PUTS, two_trips, &stalls);
        self.drill.demand(failed == 0, "no request with the default quorum may fail");
        Ok(())
    }

    async fn cut_and_heal(&mut self) -> Result<()> {
        let (proxy, time) = (self.drill.cluster.proxy(), self.cut_time());
        Sites { cut: [0].into(), ..self.network.clone() }.apply(&proxy);
        say!("{} sites: the first is cut off for {}", self.sites, humantime::format_duration(time));
        let [local, degraded] = self.shop([LOCAL, DEGRADED], time).await?.map(|it| it.timings);
        self.network.apply(&proxy);
        let healed = clock::now();
        let names = self.carts.names(&[LOCAL, DEGRADED]);
        let ((differed, agreed), waited) =
            tokio::try_join!(self.wait_for_agreement(&names), self.cluster_wait())?;

        self.report_local(&local, "cut, with a local quorum");
        let (all, failed) = (degraded.count(), degraded.failed());
        let late = degraded.failed_from(NOTICE_CUT_WITHIN);
        let figure =
            format!("cut, served degraded: {failed} of {all} requests failed, {late} after 3 s");
        self.report(&figure, all > 0 && late == 0, "no request may fail after the first 3 s");

        let [agreed_after, waited_for] = [agreed, waited].map(|at| (at - healed).as_secs_f64());
        let figure = format!("healed: all copies agree after {agreed_after:.1} s");
        self.report_speed(
            &figure,
            agreed_after <= AGREE_WITHIN_SECONDS,
            "they must agree within 10 s",
        );
        let figure = format!("healed: `cluster wait` ends after {waited_for:.1} s");
        self.report_speed(&figure, waited_for <= AGREE_WITHIN_SECONDS, "it must end within 10 s");
        let has_waited = differed.is_none_or(|at| at < waited);
        self.drill.demand(has_waited, "`cluster wait` must not end while copies differ");

        let query = Query { w: None, ..self.everywhere() };
        let lost = async |_, name: &ObjectName| {
            Ok(self.carts.lost(name, &self.drill.get(FIRST, name, query).await?.0))
        };
        let lost: usize = each(&names, lost).await?.iter().sum();
        let figure = format!("healed: {lost} of {} items lost", self.carts.items(&names));
        self.report(&figure, lost == 0, "no item may be lost");
        Ok(())
    }

    /// Waits until the copies of all objects agree. Explanations repair nothing. Returns when the
    /// last question began that showed a difference, and when all had agreed.
    async fn wait_for_agreement(&self, names: &[ObjectName]) -> Result<(Option<Instant>, Instant)> {
        let (began, mut differed) = (clock::now(), None);
        let mut open: VecDeque<&ObjectName> = names.iter().collect();
        while !open.is_empty() {
            let is_patient = seconds_since(began) < HEAL_PATIENCE_SECONDS.into();
            ensure!(is_patient, "the copies of up to {} keys still differ", open.len());
            let asked: Vec<_> = open.drain(..open.len().min(EXPLAINED_AT_ONCE)).collect();
            let asked_at = clock::now();
            let answers = try_join_all(asked.iter().map(|name| self.drill.explain(name))).await?;
            let differing = asked.iter().zip(answers).filter(|(_, copies)| !copies.is_settled());
            let differing: Vec<&ObjectName> = differing.map(|(name, _)| *name).collect();
            if !differing.is_empty() {
                differed = Some(asked_at);
                // Questions about keys that differ must not slow their repair down.
                clock::pass(Duration::from_millis(3) * u32::try_from(differing.len())?).await;
            }
            open.extend(differing);
        }
        Ok((differed, clock::now()))
    }
}

//! The drill `elastic`: three nodes grow to six and shrink to four under load, and no promise breaks.
//!
//! This file makes and measures the changes. `clients` is the load, and `verdict` judges it.
//!
//! No request may fail, each plan must move its lower bound, and the nodes' shares must be within 2 %.
//! Each get must also see all earlier acknowledged writes where r is a majority. `--kill` drops that
//! requirement: it kills nodes during each transfer, and clients resend a request whose connection
//! broke.

mod clients;
mod stale_reads;
mod verdict;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::value_parser;
use dynamo_chaos::clock::{self, seconds_since};
use dynamo_chaos::cluster::name;
use dynamo_chaos::http::Plan;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use tokio::time::Instant;

use super::numbers::{Pace, number, positive};
use super::{BYTES_SENT, Drill, FIRST, Step, say};
use crate::console::table;

use clients::Clients;

pub(super) const NODES: (u8, u8) = (3, 6);
const STEPS: [(&str, Step, &[HostIndex]); 3] = [
    ("join 4", Step::Join, &[HostIndex(3)]),
    ("join 5+6", Step::Join, &[HostIndex(4), HostIndex(5)]),
    ("leave 2+5", Step::Leave, &[HostIndex(1), HostIndex(4)]),
];
/// The seconds within which a change must end.
const CHANGE_WITHIN: f64 = 180.0;
/// The seconds within which a killed node must be ready again.
const READY_WITHIN: f64 = 60.0;
/// By how many percent a node's share of the copies may differ from the ideal one.
const IMBALANCE_MAX: f64 = 2.0;
/// All bytes between the nodes, and the records and bytes that anti-entropy sends.
const COUNTERS: [&str; 3] = [
    BYTES_SENT,
    "dynamo_anti_entropy_records_sent_total",
    "dynamo_anti_entropy_record_bytes_sent_total",
];

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Options {
    /// Bytes of a value.
    #[arg(long, default_value_t = 1024)]
    size: usize,
    /// Seconds of one measurement [default: 6].
    #[arg(long, value_parser = positive)]
    window: Option<f64>,
    #[command(flatten)]
    pace: Pace,
    /// How many clients.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..))]
    clients: u16,
    /// Kill and restart nodes during the transfers.
    #[arg(long)]
    kill: bool,
    /// The longest pause before a kill, in seconds.
    #[arg(long, default_value_t = 1.5, value_parser = number)]
    kill_pause: f64,
    /// Send no requests to a node once its leave is committed.
    #[arg(long)]
    drain: bool,
}

pub(super) async fn run(drill: &mut Drill<'_>, options: &Options) -> Result<()> {
    let clients = Clients::start(drill, options).await?;
    let random = Stream::new(drill.options.seed, "drill");
    let (leaving, of_killed, windows) = Default::default();
    Elastic { drill, options, clients, random, leaving, of_killed, windows }.play().await
}

struct Elastic<'a, 'b> {
    drill: &'a mut Drill<'b>,
    options: &'a Options,
    clients: Clients,
    random: Stream,
    /// The nodes of the leave that is under way.
    leaving: &'static [HostIndex],
    /// The last [`COUNTERS`] of killed processes, since a new process counts from zero.
    of_killed: [f64; 3],
    /// The periods whose latencies are reported, with their names.
    windows: Vec<(String, std::ops::Range<Instant>)>,
}

impl Elastic<'_, '_> {
    async fn play(mut self) -> Result<()> {
        let shared = self.drill.options;
        let (window, partitions) =
            (self.options.window.unwrap_or(shared.sized(6.0, 0.5)), shared.partitions());
        self.rest("full speed".to_owned(), shared.sized(4.0, 1.0)).await?;
        // The checker's time grows with the requests, so `--small` takes a quick cluster for a slow one.
        let highest = self.clients.throughput().min(shared.sized(f64::INFINITY, 60.0));
        let rate = self.options.pace.rate(highest);
        say!("{:.0} operations/s at full speed; {rate:.0} from now on", self.clients.throughput());
        self.clients.shared().rate = Some(rate);
        clock::pass(Duration::from_secs_f64(shared.sized(1.0, 0.1))).await;
        let mut usual_before = self.rest("before".to_owned(), window).await?;
        let mut rows = Vec::new();
        for (what, step, nodes) in STEPS {
            if step == Step::Join {
                self.drill.start_joining(nodes).await?;
            }
            let (before, began) = (self.counters().await?, clock::now());
            let (plan, took) = self.change(what, step, nodes).await?;
            let (after, lasted) = (self.counters().await?, seconds_since(began));
            self.drill.finish(step, nodes).await?;

            let Plan { copies, copies_moved: moved, copies_lower_bound: bound, bytes, .. } = plan;
            let imbalance = self.imbalance().await?;
            self.drill.demand(moved <= bound, "the plan transfers more than its lower bound");
            self.drill
                .demand(imbalance <= IMBALANCE_MAX, &format!("a share is off by {imbalance:.2} %"));

            let usual_after = self.rest(format!("after {what}"), window).await?;
            let [links, records, sent] = [0, 1, 2].map(|index| after[index] - before[index]);
            let extra = links - usual_before.midpoint(usual_after) * lasted;
            usual_before = usual_after;
            let share = self.drill.options.keys() * moved as usize / partitions as usize;
            let [planned, sent, extra] = [bytes, sent, extra].map(|bytes| bytes / 1e6);
            rows.push(format!(
                "{what}|{took:.1}|{moved}/{copies}|{bound}|{share}|{planned:.2}|{records}|{sent:.2}|\
                 {:.2}|{extra:.2}|{imbalance:.2} %",
                sent / planned
            ));
        }
        self.clients.stop().await?;
        say!("`sent` is by anti-entropy; `extra` is all traffic between nodes beyond the usual");
        let heading = "change|seconds|copies|bound|planned records|MB|sent records|MB|of plan|\
                       extra MB|imbalance";
        table(heading, &rows);
        self.clients.report(self.drill, &self.windows);
        verdict::judge(self.drill, &self.clients.groups, self.options.kill).await
    }

    /// Measures a window without transfers. Returns the bytes per second between the nodes.
    async fn rest(&mut self, what: String, seconds: f64) -> Result<f64> {
        let ([before, ..], began) = (self.counters().await?, clock::now());
        clock::pass(Duration::from_secs_f64(seconds)).await;
        self.windows.push((what, began..clock::now()));
        Ok((self.counters().await?[0] - before) / seconds_since(began))
    }

    async fn counters(&self) -> Result<[f64; 3]> {
        self.counters_with(&self.drill.cluster.running()).await
    }

    /// The [`COUNTERS`] of all killed processes and of these nodes together.
    async fn counters_with(&self, nodes: &[HostIndex]) -> Result<[f64; 3]> {
        let mut sums = self.of_killed;
        for (sum, counter) in sums.iter_mut().zip(COUNTERS) {
            *sum += self.drill.total(counter, nodes).await?;
        }
        Ok(sums)
    }

    /// Commits a change and waits for its end. Returns its plan, and the seconds since the commit.
    async fn change(
        &mut self,
        what: &str,
        step: Step,
        nodes: &'static [HostIndex],
    ) -> Result<(Plan, f64)> {
        let mut others = self.drill.cluster.members();
        others.retain(|node| !nodes.contains(node));
        let (at, began) = (*self.random.pick(&others), clock::now());
        let plan = self.drill.commit(at, step, nodes).await?;
        let committed = clock::now();
        say!("{what}: committed by {} in {:.2} s", name(at), seconds_since(began));
        match step {
            Step::Join => {
                self.drill.wait_ready(nodes).await?;
                self.clients.shared().serving.extend(nodes);
            }
            Step::Leave if self.options.drain => {
                self.clients.shared().serving = others.into_iter().collect()
            }
            Step::Leave => self.leaving = nodes,
        }
        if self.options.kill {
            self.kill_three(&plan, at).await?;
        }
        loop {
            // Frequent questions would show in the latencies.
            self.balance_load(Duration::from_millis(250)).await?;
            let Err(open) = self.drill.check_ended(step, nodes).await else { break };
            ensure!(seconds_since(committed) < CHANGE_WITHIN, "{what} does not end: {open:#}");
        }
        let took = seconds_since(committed);
        self.windows.push((format!("during {what}"), committed..clock::now()));
        say!("settled on all nodes after {took:.1} s");
        // Clients must have left the removed nodes before these stop.
        self.balance_load(Duration::from_millis(250)).await?;
        Ok((plan, took))
    }

    /// Keeps clients from the leaving nodes that are not ready, as a load balancer does. Then pauses.
    async fn balance_load(&self, pause: Duration) -> Result<()> {
        self.drill.cluster.check_running()?;
        for node in self.leaving {
            if !self.is_ready(*node).await? {
                self.clients.shared().serving.remove(node);
            }
        }
        clock::pass(pause).await;
        Ok(())
    }

    async fn is_ready(&self, node: HostIndex) -> Result<bool> {
        Ok(self.drill.http.is_ready(self.drill.cluster.address(node)?).await)
    }

    /// Kills a sender, a receiver and the node that committed the plan, in random order.
    async fn kill_three(&mut self, plan: &Plan, committer: HostIndex) -> Result<()> {
        let links: Vec<_> = plan.links.iter().filter(|link| link.copies > 0).collect();
        ensure!(!links.is_empty(), "the plan transfers nothing; use more --partitions");
        let link = self.random.pick(&links);
        let mut victims = vec![
            ("a sender", self.drill.cluster.node_of_id(&link.from)?),
            ("a receiver", self.drill.cluster.node_of_id(&link.to)?),
            ("the committing node", committer),
        ];
        while !victims.is_empty() {
            let (role, node) = victims.swap_remove(self.random.index(victims.len()));
            let pause_max = Duration::from_secs_f64(self.options.kill_pause);
            let at = clock::now() + self.random.duration(Duration::ZERO, pause_max);
            while clock::now() < at {
                self.balance_load(Duration::from_millis(100)).await?;
            }
            if !self.is_removed(node).await {
                let settled = self.drill.http.check_settled(self.drill.cluster.address(committer)?);
                let when = if settled.await.is_ok() { "after" } else { "during" };
                say!("killing {} ({role}) {when} the transfers", name(node));
                self.kill_and_restart(node).await?;
            }
        }
        Ok(())
    }

    async fn is_removed(&self, node: HostIndex) -> bool {
        self.drill.check_state(FIRST, &[node], "removed").await.is_ok()
    }

    async fn kill_and_restart(&mut self, node: HostIndex) -> Result<()> {
        self.of_killed = self.counters_with(&[node]).await?;
        self.drill.cluster.kill(&[node])?;
        let (killed, was_serving) = (clock::now(), self.clients.shared().serving.remove(&node));
        self.drill.cluster.start(&[node]).await?;
        while !self.is_ready(node).await? {
            if self.is_removed(node).await {
                say!("it has left after {:.2} s", seconds_since(killed));
                return Ok(());
            }
            ensure!(seconds_since(killed) < READY_WITHIN, "{} is not ready again", name(node));
            self.balance_load(Duration::from_millis(100)).await?;
        }
        self.clients.shared().serving.extend(was_serving.then_some(node));
        say!("it is ready again after {:.2} s", seconds_since(killed));
        Ok(())
    }

    /// By how many percent the worst member's share differs from the ideal one, in any member's view.
    async fn imbalance(&self) -> Result<f64> {
        let Drill { cluster, http, .. } = &*self.drill;
        let (members, ids, mut worst) = (cluster.members(), cluster.secrets().nodes, 0.0_f64);
        for at in &members {
            let ring = http.get_field(cluster.address(*at)?, "/v1/ring", "partitions");
            let ring: Vec<Vec<String>> = ring.await?;
            let holders = ring.concat();
            let ideal = holders.len() as f64 / members.len() as f64;
            for id in members.iter().map(|member| ids[member.index()].to_string()) {
                let held = holders.iter().filter(|holder| **holder == id).count();
                worst = worst.max((held as f64 / ideal - 1.0).abs());
            }
        }
        Ok(100.0 * worst)
    }
}

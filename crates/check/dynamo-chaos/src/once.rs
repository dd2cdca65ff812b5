//! The scenario `once`: a request that was sent once takes effect at most once, and its reply is true.
//!
//! Sixteen clients never retry. Each takes a new key, writes it, reads it and deletes it, at random nodes.
//! Meanwhile one fault follows the other. After healing, every key is read from all its replicas.
//!
//! `visits` has the steps for each key, and what they promise.
//!
//! The first fault is a network partition that outlasts `timing.retry_window`. No deleted value may
//! show, no put may have become two siblings, no reply may be impossible, and deleted keys must leave
//! no record.

mod visits;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_checker::random::Stream;
use dynamo_types::{BucketSettings, Profile, Replication};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::clients::Clients;
use crate::clock::{self, RunClock};
use crate::cluster::{Cluster, NodeProgram, REPLICATION, SERVE_REDIS, nodes};
use crate::http::HttpClient;
use crate::nemesis::{Journal, NetworkNemesis};
use crate::run::{self, RunOptions, RunReport};
use crate::scenario::NetworkFault;
use crate::verdict::{Judgement, Verdict};
use visits::{Kind, Visit, Visitor};

const SETTINGS: [&str; 4] = [
    SERVE_REDIS,
    "timing.retry_window=2s",
    "timing.settling_period=5s",
    "timing.anti_entropy_interval=2s",
];
const CLIENTS: usize = 16;
/// The faults of a full run. Any other run goes by its time.
const FAULTS: u64 = 100;
/// The first fault is a split that outlasts the retry window, and all links across it.
const FIRST_LASTS: Duration = Duration::from_secs(10);
/// On both sides of a link's idle timeout, which is three seconds.
const LASTS: (Duration, Duration) = (Duration::from_millis(600), Duration::from_secs(5));
/// Long enough for the nodes to trust each other again, so that the next fault meets healthy coordinators.
const CALM: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(4));
/// The longest pause between two keys of a client.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A healed cluster needs some settling periods to collect what was deleted.
const SETTLE_WITHIN: Duration = Duration::from_secs(180);
const ASK_EVERY: Duration = Duration::from_millis(500);
/// Counts of what the nodes did about silent coordinators, which the report shows.
const COUNTERS: [&str; 4] = [
    "dynamo_attempts_cancelled_total",
    "dynamo_puts_in_doubt_total",
    "dynamo_retries_recognised_total",
    "dynamo_twins_replaced_total",
];

pub(crate) async fn run(options: &RunOptions) -> Result<RunReport> {
    let clock = RunClock::start();
    let (journal, mut random) = (Journal::new(clock), Stream::new(options.seed, "single faults"));
    let program = NodeProgram::new(options.program.clone()).with_settings(SETTINGS);
    let mut cluster = run::create_cluster(options, &program, &mut random).await?;
    cluster.start_all(SETTLE_WITHIN).await?;
    let sessions = BucketSettings::of_profile(Profile::Timestamp, Replication::new(REPLICATION)?);
    run::declare_bucket(&cluster, &Kind::Session.bucket(), &sessions).await?;

    let (visited, mut received) = mpsc::unbounded_channel();
    let mut clients = Clients::default();
    for number in 0..CLIENTS {
        let mut visitor = Visitor::new(&cluster, clock, options.seed, number).await?;
        let visited = visited.clone();
        clients.spawn(|mut stop| async move {
            while stop.goes_on_after(visitor.pause(PAUSE_MAX)).await {
                // The run's time and the pauses bound the channel.
                let _ended = visited.send(visitor.visit().await);
            }
        });
    }
    let began = clock::now();
    let faults = cause_faults(options, &mut cluster, &mut random, &journal).await;
    clients.stop().await?;
    let worked = clock::now() - began;
    let visits: Arc<[Visit]> = std::iter::from_fn(|| received.try_recv().ok()).collect();
    let mut judgement = run::unknown("the run was not judged");
    let audited = match faults {
        Ok(()) => audit(&cluster, &visits, &journal).await.map(|found| judgement = found),
        Err(error) => Err(error),
    };
    if let Err(error) = cluster.conclude(audited) {
        judgement = run::broken("nodes_recover", &format!("{error:#}"));
    }
    let mut report = RunReport::new(judgement, worked);
    visits.iter().for_each(|visit| visit.count(&mut report.requests));
    RunReport { network: cluster.proxy().counters(), ..report }.close(options, &journal)
}

async fn cause_faults(
    options: &RunOptions,
    cluster: &mut Cluster,
    random: &mut Stream,
    journal: &Journal,
) -> Result<()> {
    let until = clock::now() + options.time;
    for number in 0.. {
        let is_over = if options.full { number == FAULTS } else { clock::now() >= until };
        if is_over {
            break;
        }
        clock::pass(random.duration(CALM.0, CALM.1)).await;
        let (node, cuts) = (*random.pick(&cluster.members()), options.scenario.network);
        let network = NetworkNemesis::new(cluster.proxy(), random.bits(), journal.clone());
        match random.below(4) {
            _ if number == 0 => network.cause(NetworkFault::Split),
            0 => {
                journal.fault("kill", &format!("{node} is killed"));
                cluster.kill(&[node])?;
            }
            1 => {
                journal.fault("pause", &format!("{node} is paused"));
                cluster.set_paused(node, true)?;
            }
            _ => network.cause(*random.pick(cuts)),
        }
        let lasts = random.duration_by_magnitude(LASTS.0, LASTS.1);
        clock::pass(if number == 0 { FIRST_LASTS } else { lasts }).await;
        run::heal(cluster).await?;
        cluster.wait_ready(&cluster.members(), SETTLE_WITHIN).await?;
        journal.note("healed");
    }
    Ok(())
}

/// Judges every visit by its replies, and by what the replicas hold once they agree.
async fn audit(cluster: &Cluster, visits: &Arc<[Visit]>, journal: &Journal) -> Result<Judgement> {
    let mut auditors = JoinSet::new();
    for (number, node) in (0..CLIENTS).zip(nodes().cycle()) {
        let (visits, address) = (Arc::clone(visits), cluster.address(node)?);
        auditors.spawn(async move {
            let (http, deadline) = (HttpClient::default(), clock::now() + SETTLE_WITHIN);
            let mut judgement = Judgement { verdict: Verdict::Held, checked: BTreeMap::new() };
            for visit in visits.iter().skip(number).step_by(CLIENTS) {
                let verdict = loop {
                    match visit.judge(&http, address).await {
                        Err(_) if clock::now() < deadline => clock::pass(ASK_EVERY).await,
                        verdict => break verdict?,
                    }
                };
                visit.checks().for_each(|check| *judgement.checked.entry(check).or_default() += 1);
                if verdict != Verdict::Held {
                    return Ok(Judgement { verdict, ..judgement });
                }
            }
            anyhow::Ok(judgement)
        });
    }
    let mut all = Judgement { verdict: Verdict::Held, checked: BTreeMap::new() };
    while let Some(part) = auditors.join_next().await {
        let Judgement { verdict, checked } = part??;
        checked
            .into_iter()
            .for_each(|(name, facts)| *all.checked.entry(name).or_default() += facts);
        all = all.and(Judgement { verdict, checked: BTreeMap::new() });
    }
    ensure!(all.verdict != Verdict::Held || !all.checked.is_empty(), "no client has ended a visit");
    if all.verdict == Verdict::Held {
        all.verdict = await_collection(cluster, visits).await?;
    }
    for name in COUNTERS {
        let mut total = 0.0;
        for node in nodes() {
            total += HttpClient::default().metrics(cluster.address(node)?).await?.total(name)?;
        }
        journal.note(&format!("{name} since the nodes' last starts: {total}"));
    }
    Ok(all)
}

/// Waits until no replica has a row of a deleted key.
async fn await_collection(cluster: &Cluster, visits: &[Visit]) -> Result<Verdict> {
    let (http, deadline) = (HttpClient::default(), clock::now() + SETTLE_WITHIN);
    let (address, mut left) = (cluster.address(cluster.members()[0])?, Vec::new());
    for visit in visits {
        while visit.is_left_behind(&http, address).await? {
            if clock::now() >= deadline {
                left.push(visit);
                break;
            }
            clock::pass(ASK_EVERY).await;
        }
    }
    let finding = format!("its row stays, like those of {} deleted keys in all", left.len());
    Ok(left
        .first()
        .map_or(Verdict::Held, |visit| visit.broken("deleted_keys_are_collected", &finding)))
}

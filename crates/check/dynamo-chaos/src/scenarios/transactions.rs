//! The scenario `transactions`: clients transfer money within two groups of a `:+` bucket. Each snapshot must
//! have the same total, and each group's history must be strictly serializable. Meanwhile a node joins, the network
//! splits, each group's leader is killed and then paused, and random faults follow. After each step, the cluster
//! heals, and both groups must take transfers again.
//!
//! A client resends a commit after an unknown outcome, if that is safe. It also treats some responses as lost.
//! The checker sees those responses too, so it knows what each retry may return. It never sees a refused
//! attempt, so no order explains a value that such an attempt has written.

use std::time::Duration;

use anyhow::Result;
use dynamo_checker::history::HostIndex;
use dynamo_checker::linearizability::Finding;
use dynamo_checker::random::Stream;
use dynamo_checker::transactions::{History, Teller};
use dynamo_messages::{Reply, Request};
use dynamo_types::{Bucket, RequestId};

use crate::caller::Caller;
use crate::calls::{Failure, Key};
use crate::clients::Stop;
use crate::clock;
use crate::cluster::{NODES, nodes};
use crate::nemesis::NetworkFault;
use crate::nemesis::resize::ResizeNemesis;
use crate::run::Run;
use crate::shared::Shared;
use crate::verdict::Judgement;

const TOTALS: &str = "totals_stay";
const SERIALIZABLE: &str = "strictly_serializable";
const RETRIES: &str = "retries_return_original_etags";
const REFUSALS: &str = "commits_refused_without_majority";
const FULL_ENTRIES: &str = "commits_of_32_large_values";
pub(super) const CHECKS: &[(&str, u64)] =
    &[(TOTALS, 100), (RETRIES, 10), (REFUSALS, 1), (FULL_ENTRIES, 3), (GROUPS[0].name, 50)];

const BUCKET: &str = ":+bank";
/// A transfer among all large accounts has 960 KiB, and a Paxos entry is full at 256 KiB.
const GROUPS: [Group; 2] = [
    Group { name: "transfers", clients: 16, accounts: 8, value_bytes: 0 },
    Group { name: "large_transfers", clients: 4, accounts: 32, value_bytes: 30 << 10 },
];
/// Pauses of all magnitudes make requests overlap, although the load is light.
const PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(1500));
const NO_MAJORITY: &str = "not-enough-replicas";
const ATTEMPTS_MAX: u32 = 3;
const LOST_PER_MILLE: u32 = 200;
/// Longer than the three seconds after which the other nodes replace a leader.
const FAULT_LASTS: Duration = Duration::from_secs(4);

#[derive(Clone, Copy)]
struct Group {
    /// Also the fact that counts the group's acknowledged transfers.
    name: &'static str,
    clients: usize,
    accounts: usize,
    value_bytes: usize,
}

pub(super) async fn play(run: &mut Run) -> Result<()> {
    let (bucket, found) = (Bucket::parse(BUCKET)?, Shared::<Judgement>::default());
    let histories = GROUPS.map(|group| (group, Shared::<History>::default()));
    for &(group @ Group { name, clients, accounts, value_bytes }, ref history) in &histories {
        for node in nodes().cycle().take(clients) {
            let [choices, random] = [(); 2].map(|()| Stream::new(run.random.bits(), name));
            let teller = Teller::new(&bucket, name, accounts, value_bytes, choices);
            let (caller, history, found) = (run.caller(), history.clone(), found.clone());
            let client = Client { teller, random, caller, node, group, history, found };
            run.clients.spawn(|stop| client.run(stop));
        }
    }
    let played = cause_faults(run, &found).await.and(run.shut_down().await);
    run.judgement.merge(found.lock().clone());
    for (Group { name, .. }, history) in histories {
        match history.lock().check() {
            Ok(answered) => run.judgement.count(SERIALIZABLE, answered),
            Err(Finding::Undecided(why)) => run.judgement.gap(format!("{name}: {why}")),
            Err(finding) => run.judgement.violation(SERIALIZABLE, format!("{name}: {finding}"), ""),
        }
    }
    played
}

async fn cause_faults(run: &mut Run, found: &Shared<Judgement>) -> Result<()> {
    let count = |fact: &str| found.lock().checked.get(fact).copied().unwrap_or(0);
    let await_more = async |run: &Run, fact: &str| {
        let before = count(fact);
        run.wait_until(|| count(fact) > before, &format!("`{fact}` stays at {before}")).await
    };
    let heal = async |run: &mut Run| {
        run.heal().await?;
        // Until an emptied disk is refilled, one more fault would take a majority.
        run.wait_until_up_and_zero("dynamo_incomplete_partitions").await?;
        await_more(run, GROUPS[0].name).await?;
        await_more(run, GROUPS[1].name).await
    };
    await_more(run, GROUPS[1].name).await?;
    ResizeNemesis::new(run.random.bits(), run).join().await?;
    heal(run).await?;
    run.disturb(NetworkFault::Split);
    clock::pass(FAULT_LASTS).await;
    await_more(run, REFUSALS).await?;
    heal(run).await?;
    for group in GROUPS {
        let key = Key::object(BUCKET, format!("{}/account-0", group.name));
        for fault in [Run::kill, Run::pause] {
            let address = run.cluster.address(HostIndex(0))?;
            let explain = async || run.cluster.home(&run.http.explain(address, &key.name).await?);
            let leader = run.wait(explain).await?;
            fault(run, leader)?;
            clock::pass(FAULT_LASTS).await;
            heal(run).await?;
        }
    }
    let (seed, time) = (run.random.bits(), run.options.time);
    run.cause_faults(seed, time).await?;
    heal(run).await?;
    // On a slow machine, the clients need longer to meet all facts. The runner reports a missing one.
    let deadline = run.deadline();
    while CHECKS.iter().any(|(fact, least)| count(fact) < *least) && clock::now() < deadline {
        clock::pause().await;
    }
    Ok(())
}

struct Client {
    teller: Teller,
    random: Stream,
    caller: Caller,
    /// Gets all first attempts, so that a paused node holds up only its own clients.
    node: HostIndex,
    group: Group,
    history: Shared<History>,
    found: Shared<Judgement>,
}

impl Client {
    async fn run(mut self, mut stop: Stop) {
        while stop.goes_on_after(self.random.duration_by_magnitude(PAUSE.0, PAUSE.1)).await {
            let request = self.teller.draw(RequestId(self.random.bits().into()));
            let Some(reply) = self.resend_until_answered(&request).await else { continue };
            let (learnt, mut found) = (self.teller.learn(&request, &reply), self.found.lock());
            match (learnt, request, reply) {
                (Err(why), ..) => found.violation(TOTALS, why, ""),
                (_, _, Reply::Snapshot(_)) => found.count(TOTALS, 1),
                (_, Request::Commit(commit), Reply::Committed(committed)) => {
                    let accounts = &self.teller.names()[..self.group.accounts];
                    let is_transfer = accounts.contains(&commit.operations[0].name);
                    found.count(self.group.name, is_transfer.into());
                    found.count(FULL_ENTRIES, (committed.versions.len() == 32).into());
                }
                _ => {}
            }
        }
    }

    /// Returns the first reply to any attempt.
    async fn resend_until_answered(&mut self, request: &Request) -> Option<Reply> {
        let may_resend =
            matches!(request, Request::Commit(it) if it.is_write() && it.is_safe_to_resend());
        let (mut first, mut node) = (None, self.node);
        for attempt in 1..=ATTEMPTS_MAX {
            let outcome = self.send(node, request, attempt).await;
            match (&first, &outcome) {
                (Some(Reply::Committed(done)), Ok(Reply::Committed(retry))) => {
                    let detail = format!("a commit returned {done:?}, and its retry {retry:?}");
                    self.found.lock().demand(RETRIES, done == retry, detail);
                }
                // This error promises that no earlier attempt was applied either.
                (Some(Reply::Committed(_)), Err(Failure::Refused(why))) if why == NO_MAJORITY => {
                    self.found.lock().violation(RETRIES, "an applied commit was refused", "");
                }
                (None, Err(Failure::Refused(why))) if attempt == 1 => {
                    let lacks_majority = may_resend && why == NO_MAJORITY;
                    self.found.lock().count(REFUSALS, lacks_majority.into());
                    break;
                }
                _ => {}
            }
            let is_lost = outcome.is_err() || self.random.chance(LOST_PER_MILLE);
            first = first.or(outcome.ok());
            if !(may_resend && is_lost) {
                break;
            }
            node = HostIndex(self.random.below(NODES.into()) as u8);
        }
        first
    }

    /// Sends a request once, and records it unless it has certainly not been applied.
    async fn send(&self, to: HostIndex, request: &Request, nth: u32) -> Result<Reply, Failure> {
        let (caller, clock) = (&self.caller, self.caller.history.clock);
        let (address, invoked) = (caller.http_address(to)?, clock.moment());
        let outcome = caller.http.send(address, request, nth).await;
        let answer = outcome.as_ref().ok().map(|reply| (clock.moment(), reply));
        caller.history.count(&outcome);
        if let Err(odd @ Failure::Odd(_)) = &outcome {
            self.found.lock().violation("answers_follow_the_manual", format!("{to}: {odd}"), "");
        }
        if !matches!(outcome, Err(Failure::Refused(_)))
            && let Err(finding) = self.history.lock().record(invoked, request, answer)
        {
            self.found.lock().violation(SERIALIZABLE, finding, "");
        }
        outcome
    }
}

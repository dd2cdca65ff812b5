//! The scenario `linearizable`: clients use linearizable buckets over HTTP and Redis, and the whole
//! history of each key must be linearizable. The clients work through all steps:
//!
//! 1. The fifth node joins, as in the scenario `resize`.
//! 2. The network splits, until a node refuses a request for lack of a majority.
//! 3. Rounds of mixed faults follow. After each, the cluster heals, and every key is read.
//! 4. Nodes of the calm cluster are killed one at a time. Every key must soon take a write again.
//! 5. A node leaves, and every key is read.
//!
//! Fencing tokens must grow, and a lock may end up to 3 s early. Each answer must have its `ETag`, and
//! each error must be a refusal or `outcome-unknown`. Within five seconds of a death in the calm
//! cluster, a write of every key must be answered.
//!
//! From `--seconds 120` on, each node dies once, and every death is judged. A shorter run kills one
//! leader. Such a run may share its machine, so it repeats a slow recovery, and fails at the fourth. A
//! run also fails unless conditions of each kind have both held and failed.
//!
//! # Map, in reading order
//! - `clients`: the keys, and the choice of requests. `judgement`: the checks.

pub(super) mod clients;
pub(super) mod judgement;

use std::time::Duration;

use anyhow::Result;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use futures_util::future::try_join_all;

use crate::calls::{Key, Kind, Operation};
use crate::clock;
use crate::cluster::PARTITIONS;
use crate::nemesis::NetworkFault;
use crate::nemesis::resize::ResizeNemesis;
use crate::run::Run;
use judgement::{LINEARIZABLE, NO_MAJORITY};

pub(super) const CHECKS: &[(&str, u64)] = &[(LINEARIZABLE, 1), (NO_MAJORITY, 1)];

/// Longer than the three seconds after which both sides notice a split.
const SPLIT_LASTS: Duration = Duration::from_secs(4);
/// How long the faults of a round last, at least and at most.
const FAULTS_LAST: (Duration, Duration) = (Duration::from_secs(6), Duration::from_secs(45));
/// The part of a run's time that is kept for the deaths and the leave.
const LAST_STEPS: Duration = Duration::from_secs(10);
/// How soon after a node's death every key must have taken a write.
const RECOVER_WITHIN: Duration = Duration::from_secs(5);
/// A run of at least this time kills every node once, and judges each death.
const LONG_RUN: Duration = Duration::from_secs(120);
/// A shorter run may share its machine. It repeats a death after which recovery was slow: a stall
/// of the machine spoils one measurement, but a slow takeover spoils all.
const DEATHS_IN_SHORT_RUN_MAX: usize = 4;

/// Plays all steps, even if they take longer than the time of the options.
pub(super) async fn play(run: &mut Run) -> Result<()> {
    let keys = clients::keys(run.options.redis_database, PARTITIONS as usize);
    clients::start(run, &keys);
    let played = Script { run, keys: &keys }.play().await;
    let played = played.and(run.shut_down().await);
    judgement::judge(&run.history, &keys, LINEARIZABLE, &mut run.judgement);
    judgement::require_facts(&run.history, &keys, &mut run.judgement);
    played
}

struct Script<'a> {
    run: &'a mut Run,
    keys: &'a [Key],
}

impl Script<'_> {
    async fn play(&mut self) -> Result<()> {
        let faults_end = clock::now() + self.run.options.time.saturating_sub(LAST_STEPS);
        // Each partition gets a ledger, which the join must transfer.
        self.ask_all_keys(clients::any_write).await?;
        self.resizer().join().await?;
        self.split().await?;
        loop {
            let (seed, left) =
                (self.run.random.bits(), faults_end.saturating_duration_since(clock::now()));
            self.run.cause_faults(seed, left.clamp(FAULTS_LAST.0, FAULTS_LAST.1)).await?;
            self.heal().await?;
            if clock::now() >= faults_end {
                break;
            }
        }
        self.kill_in_turn().await?;
        self.resizer().leave().await?;
        self.ask_all_keys(|_, _| Operation::Get).await?;
        judgement::await_facts(self.run, self.keys).await;
        Ok(())
    }

    fn resizer(&mut self) -> ResizeNemesis<'_> {
        ResizeNemesis::new(self.run.random.bits(), self.run)
    }

    async fn split(&mut self) -> Result<()> {
        let refusals = |run: &Run| judgement::facts(&run.history, self.keys).remove(NO_MAJORITY);
        let before = refusals(self.run);
        self.run.disturb(NetworkFault::Split);
        clock::pass(SPLIT_LASTS).await;
        let has_refused = || refusals(self.run) > before;
        self.run.wait_until(has_refused, "no side of a split refuses requests").await?;
        self.run.heal().await
    }

    /// Ends all faults, waits until the cluster is calm, and reads every key.
    async fn heal(&mut self) -> Result<()> {
        self.run.heal().await?;
        // Until an emptied disk is refilled, one more fault would take a majority.
        self.run.wait_until_up_and_zero("dynamo_incomplete_partitions").await?;
        self.ask_all_keys(|_, _| Operation::Get).await
    }

    async fn kill_in_turn(&mut self) -> Result<()> {
        let (victims, deaths_max) = if self.run.options.time >= LONG_RUN {
            (self.run.cluster.members(), 1)
        } else {
            (vec![self.draw_home().await?], DEATHS_IN_SHORT_RUN_MAX)
        };
        for victim in victims {
            let is_slow = |times: &[Duration]| times.iter().all(|time| *time > RECOVER_WITHIN);
            let mut times = Vec::new();
            while is_slow(&times) && times.len() < deaths_max {
                times.push(self.measure_recovery(victim).await?);
            }
            if is_slow(&times) {
                let detail = format!(
                    "after the death of {victim}, writes of all keys took {times:.1?}; the limit is \
                     {RECOVER_WITHIN:?}"
                );
                self.run.judgement.violation("requests_recover", detail, "");
            }
        }
        Ok(())
    }

    /// A node that is the home of some key.
    async fn draw_home(&mut self) -> Result<HostIndex> {
        let name = &self.run.random.pick(self.keys).name;
        let explained =
            self.run.http.explain(self.run.cluster.address(HostIndex(0))?, name).await?;
        self.run.cluster.home(&explained)
    }

    /// Kills a node, and returns how long it took until every key had taken a write.
    async fn measure_recovery(&mut self, victim: HostIndex) -> Result<Duration> {
        self.run.journal.fault("calm death", &format!("{victim} killed in the calm cluster"));
        let died = clock::now();
        self.run.cluster.kill(&[victim])?;
        self.ask_all_keys(clients::any_write).await?;
        let time = clock::now() - died;
        self.run.journal.note(&format!("every key has taken a write {time:.2?} later"));
        let slowest = self.run.judgement.checked.entry("slowest_recovery_ms").or_default();
        *slowest = u64::try_from(time.as_millis())?.max(*slowest);
        self.heal().await?;
        Ok(time)
    }

    /// Sends new requests for each key until one is answered. The running members share the keys.
    async fn ask_all_keys(&mut self, choose: fn(Kind, &mut Stream) -> Operation) -> Result<()> {
        let (seed, run) = (self.run.random.bits(), &*self.run);
        let mut entries = run.cluster.members();
        entries.retain(|node| run.cluster.is_up(*node));
        let ask = async |key: &Key| {
            let mut random = Stream::new(seed, &key.name.to_string());
            let node = *random.pick(&entries);
            clients::ask_until_answered(run, node, key, || choose(key.kind, &mut random)).await
        };
        try_join_all(self.keys.iter().map(ask)).await.map(drop)
    }
}

//! Callers in a closed or an open loop. The same seed gives every store the same keys and values.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_bench::arguments::{Distribution, Mix};
use dynamo_bench::recorder::Recorder;
use dynamo_bench::workload::{Class, Workload};
use dynamo_bench::{Load, Turn};
use tokio::task::JoinSet;

use super::driver::{Action, Driver, TIMEOUT};
use super::options::Options;

/// A prime above the largest number of records. Multiples of it visit every record once, out of
/// order, so that no storage engine profits from sorted input.
const STRIDE: u64 = 2_654_435_761;
/// The pause of a caller after a failure. It keeps refusals from taking the processors.
const BACK_OFF: Duration = Duration::from_millis(20);
/// A pass over all records gives up when one record has failed for this long.
const RETRY_FOR: Duration = Duration::from_secs(120);
/// Failures that a retry cannot cure.
const PERMANENT: [&str; 2] = ["invalid", "storage full"];
/// The keys are valid, so a node refuses a put as invalid only for the size of its value.
const SIZE_HINT: &str = "; larger values need --set limits.value_bytes_max=SIZE";
const SWAP_HINT: &str = "; swaps need nodes of format 4, and values of at most 1 MiB";
/// Bounds the memory of a fixed-rate load. Further operations wait, which counts towards their latency.
const IN_FLIGHT_MAX: usize = 16_384;

/// Which operations a load sends.
#[derive(Debug, Clone, Copy)]
pub(super) enum Operations {
    Only(Action),
    /// The gets and puts of YCSB A, B or C. As in YCSB, the keys are always zipfian.
    Ycsb(Mix),
}

impl From<Action> for Operations {
    fn from(action: Action) -> Self {
        Self::Only(action)
    }
}

/// Which records a load touches.
#[derive(Debug, Clone, Copy)]
pub(super) enum Extent {
    /// Each record once. A failed operation is counted and retried, so that no record is left out.
    EveryRecord,
    /// Random records for this long. A failed operation is counted and not retried.
    For(Duration),
    /// Likewise, but so many a second. Latency counts from the moment when an operation was due.
    Paced(Duration, u32),
    /// Like `Paced`, but not limited to `--clients` concurrent operations. A failed operation enters the
    /// percentiles as a timeout, so that a store cannot improve its latency by rejecting requests.
    FixedRate(Duration, u32),
}

/// A load under way. Dropping it ends the load.
#[derive(Debug)]
pub(super) struct Callers {
    shared: Arc<Shared>,
    task: JoinSet<Result<()>>,
}

/// What a load has achieved so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    pub(super) succeeded: u64,
    /// Swaps whose compare failed. They count neither as successes nor as failures.
    pub(super) lost: u64,
    /// From the start of the load to its latest answer.
    pub(super) elapsed: Duration,
    /// Latencies of successful operations in milliseconds, retries included.
    /// [`Extent::FixedRate`] also includes failed operations.
    pub(super) p50_ms: f64,
    pub(super) p999_ms: f64,
    pub(super) max_ms: f64,
    pub(super) failures: Failures,
}

/// Counts of failed operations by kind.
#[derive(Debug, Clone, Default)]
pub(super) struct Failures(pub(super) BTreeMap<String, u64>);

#[derive(Debug)]
struct Shared {
    driver: Driver,
    extent: Extent,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    recorder: Recorder,
    succeeded: u64,
    lost: u64,
    elapsed: Duration,
}

impl Callers {
    pub(super) fn start(
        driver: &Driver,
        (operations, extent): (impl Into<Operations>, Extent),
        options: &Options,
        seed: u64,
    ) -> Self {
        let Options { distribution, records, value_bytes, clients, .. } = *options;
        let (driver, state) = (driver.clone(), Mutex::default());
        let shared = Arc::new(Shared { driver, extent, state });
        let load = match extent {
            Extent::EveryRecord | Extent::For(_) => Load::closed(clients as usize),
            Extent::Paced(_, rate) => Load::even(rate.into(), clients as usize),
            Extent::FixedRate(_, rate) => Load::even(rate.into(), IN_FLIGHT_MAX),
        };
        let goes_on = move |turn: Turn| match extent {
            Extent::EveryRecord => turn.number < records,
            Extent::For(time) | Extent::Paced(time, _) | Extent::FixedRate(time, _) => {
                turn.offset < time
            }
        };
        let operations = operations.into();
        let (mix, distribution) = match operations {
            // Only the records and values of the workload are used, so its mix does not matter.
            Operations::Only(_) => (Mix::Get, distribution),
            Operations::Ycsb(mix) => (mix, Distribution::Zipfian),
        };
        let mut workload = Workload::new(mix, distribution, records, value_bytes as usize, seed);
        let caller = shared.clone();
        let call = move |turn: Turn| {
            let next = workload.next();
            let action = match operations {
                Operations::Only(action) => action,
                Operations::Ycsb(_) if next.class == Class::Read => Action::Get,
                Operations::Ycsb(_) => Action::Put,
            };
            let record = match extent {
                Extent::EveryRecord => scattered(turn.number, records),
                Extent::For(_) | Extent::Paced(..) | Extent::FixedRate(..) => next.record,
            };
            caller.clone().call(turn, action, record, workload.value())
        };
        Self { shared, task: JoinSet::from_iter([load.play(goes_on, call)]) }
    }

    /// Waits for the end of the load. The wait may be cancelled and repeated.
    pub(super) async fn finish(&mut self) -> Result<()> {
        if let Some(ended) = self.task.join_next().await {
            ended.context("a caller panicked")??;
        }
        Ok(())
    }

    pub(super) fn succeeded(&self) -> u64 {
        self.shared.lock().succeeded
    }

    pub(super) fn tally(&self) -> Tally {
        self.shared.lock().tally()
    }
}

impl State {
    fn record(&mut self, extent: Extent, latency: Duration, result: Result<(), String>) {
        // The percentiles cover gets and puts together, so one class holds all latencies.
        if result.is_ok() {
            self.succeeded += 1;
        } else if matches!(extent, Extent::FixedRate(..)) {
            self.recorder.record(Class::Update, latency.max(TIMEOUT), Ok(()));
        }
        self.recorder.record(Class::Update, latency, result);
    }

    fn tally(&self) -> Tally {
        let latencies = self.recorder.latencies.values().next();
        let ms = |quantile| latencies.map_or(0, |it| it.value_at_quantile(quantile)) as f64 / 1e3;
        Tally {
            succeeded: self.succeeded,
            lost: self.lost,
            elapsed: self.elapsed,
            p50_ms: ms(0.5),
            p999_ms: ms(0.999),
            max_ms: ms(1.0),
            failures: Failures(self.recorder.errors.clone()),
        }
    }
}

impl Tally {
    /// Successful operations per second.
    pub(super) fn throughput(&self) -> f64 {
        self.succeeded as f64 / self.elapsed.as_secs_f64()
    }
}

impl Failures {
    pub(super) fn add(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            *self.0.entry(kind.clone()).or_default() += count;
        }
    }

    /// Whether anything failed apart from refusals under overload, which a full-speed load provokes.
    pub(super) fn are_serious(&self) -> bool {
        self.0.keys().any(|kind| kind != "overloaded")
    }
}

impl std::fmt::Display for Failures {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kinds: Vec<_> =
            self.0.iter().map(|(kind, count)| format!("{count} x {kind}")).collect();
        formatter.write_str(&if kinds.is_empty() { "none".to_owned() } else { kinds.join(", ") })
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Performs one operation. Only a pass over all records retries it.
    async fn call(
        self: Arc<Self>,
        turn: Turn,
        action: Action,
        record: u64,
        value: Bytes,
    ) -> Result<()> {
        while let Err(kind) = self.attempt(turn, action, record, value.clone()).await {
            tokio::time::sleep(BACK_OFF).await;
            if !matches!(self.extent, Extent::EveryRecord) {
                break;
            }
            let may_pass = !PERMANENT.contains(&&*kind) && turn.latency() < RETRY_FOR;
            let hint = match self.driver {
                _ if kind != "invalid" => "",
                Driver::Swaps { .. } => SWAP_HINT,
                _ => SIZE_HINT,
            };
            ensure!(may_pass, "gave up on record {record}: {kind}{hint}");
        }
        Ok(())
    }

    async fn attempt(
        &self,
        turn: Turn,
        action: Action,
        record: u64,
        value: Bytes,
    ) -> Result<(), String> {
        let result = self.driver.perform(turn.number, action, record, value).await;
        let (latency, mut state) = (turn.latency(), self.lock());
        state.elapsed = turn.offset + latency;
        if result == Ok(false) {
            state.lost += 1;
            return Ok(());
        }
        let result = result.map(drop);
        state.record(self.extent, latency, result.clone());
        result
    }
}

pub(super) fn scattered(turn: u64, records: u64) -> u64 {
    turn * STRIDE % records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_visits_every_record_once() {
        for records in [1, 2, 1000, 1024, 4097] {
            let mut visited: Vec<u64> = (0..records).map(|turn| scattered(turn, records)).collect();
            visited.sort_unstable();
            assert!(visited.into_iter().eq(0..records), "{records} records");
        }
    }

    #[test]
    fn a_fast_failure_counts_as_a_timeout_only_at_a_fixed_rate() {
        let time = Duration::from_millis(1);
        for (extent, p999_seconds) in [(Extent::FixedRate(time, 1), 15), (Extent::For(time), 0)] {
            let mut state = State::default();
            (0..99).for_each(|_| state.record(extent, time, Ok(())));
            state.record(extent, time, Err("overloaded".to_owned()));
            let tally = state.tally();
            assert_eq!((tally.succeeded, tally.p999_ms as u64 / 1000), (99, p999_seconds));
            assert_eq!(tally.failures.to_string(), "1 x overloaded");
        }
    }

    #[test]
    fn all_failures_are_shown_and_only_overload_is_excused() {
        let one = |kind: &str| Failures(BTreeMap::from([(kind.to_owned(), 1)]));
        let mut failures = one("overloaded");
        failures.add(&one("overloaded"));
        assert!(!failures.are_serious());
        failures.add(&one("outcome unknown"));
        assert!(failures.are_serious());
        assert_eq!(failures.to_string(), "1 x outcome unknown, 2 x overloaded");
    }
}

//! The measurement loop: callers in a closed or an open loop. The same seed gives every store the same
//! keys and values.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::arguments::{Distribution, Mix};
use dynamo_bench::workload::{Class, Workload};
use dynamo_bench::{Load, Turn};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::store::swaps::LOST;
use crate::store::{Action, Driver, Request, TIMEOUT, lock, scattered};
use crate::tally::Tally;

/// The pause of a caller after a failure. It keeps refusals from taking the processors.
const BACK_OFF: Duration = Duration::from_millis(20);
/// A pass over all records gives up when one record has failed for this long.
const RETRY_FOR: Duration = Duration::from_secs(120);
/// Failures that a retry cannot cure.
const PERMANENT: [&str; 2] = ["invalid", "storage full"];
/// The keys are valid, so a node refuses a put as invalid only for these reasons.
const INVALID_HINT: &str = "; larger values need --set limits.value_bytes_max=SIZE, and swaps need \
                            nodes of format 4 (commits: 7) and at most 1 MiB of values";
/// Bounds the memory of a fixed-rate load. Further operations wait, which counts towards their latency.
const IN_FLIGHT_MAX: usize = 16_384;
/// How late a random arrival may begin. This bounds the time of a run on a machine that cannot keep up.
const LATE_MAX: Duration = Duration::from_secs(20);

/// What a load sends, and when.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) operations: Operations,
    pub(crate) extent: Extent,
    pub(crate) distribution: Distribution,
    /// The load uses `records` consecutive records, starting with this number.
    pub(crate) first: u64,
    pub(crate) records: u64,
    pub(crate) value_bytes: u32,
    /// The most operations in progress.
    pub(crate) clients: u32,
    pub(crate) seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operations {
    Only(Action),
    /// The gets and puts of YCSB A, B or C.
    Mix(Mix),
}

impl Operations {
    pub(crate) fn is_mix(self) -> bool {
        matches!(self, Self::Mix(_))
    }
}

/// Which records a load touches, and how fast.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Extent {
    /// Each record once. A failed operation is counted and retried, so that no record is left out.
    EveryRecord,
    /// Random records for this long. A failed operation is counted and not retried.
    For(Duration),
    /// Likewise, but so many a second. Latency counts from the moment when an operation was due.
    Paced(Duration, u32),
    /// Like `Paced`, but not limited by [`Traffic::clients`]. A failed operation enters the
    /// percentiles as a timeout, so that a store cannot improve its latency by rejecting requests.
    FixedRate(Duration, u32),
    /// Like `Paced`, but operations arrive independently of each other, like those of many users. The
    /// seed decides when.
    Poisson(Arrivals, u64),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Arrivals {
    pub(crate) per_second: f64,
    pub(crate) time: Duration,
}

/// A load in progress, on a task of its own. Dropping it ends the load.
pub(crate) struct Callers {
    tally: Arc<Mutex<Tally>>,
    task: JoinSet<Result<()>>,
}

impl Callers {
    pub(crate) fn start(driver: Arc<dyn Driver>, traffic: Traffic) -> Self {
        let Traffic {
            operations, extent, distribution, records, value_bytes, clients, seed, ..
        } = traffic;
        let (load, time) = match extent {
            Extent::EveryRecord => (Load::closed(clients as usize), None),
            Extent::For(time) => (Load::closed(clients as usize), Some(time)),
            Extent::Paced(time, rate) => (Load::even(rate.into(), clients as usize), Some(time)),
            Extent::FixedRate(time, rate) => (Load::even(rate.into(), IN_FLIGHT_MAX), Some(time)),
            Extent::Poisson(Arrivals { per_second, time }, seed) => {
                (Load::poisson(per_second, seed, clients as usize), Some(time))
            }
        };
        let goes_on = move |turn: Turn| time.map_or(turn.number < records, |it| turn.offset < it);
        // With one action, only the records and values of the workload are used.
        let mix = if let Operations::Mix(mix) = operations { mix } else { Mix::Get };
        let mut workload = Workload::new(mix, distribution, records, value_bytes as usize, seed);
        let tally = Arc::<Mutex<Tally>>::default();
        let shared = tally.clone();
        let visit = move |turn: Turn| {
            let next = workload.next();
            let action = match operations {
                Operations::Only(action) => action,
                Operations::Mix(_) if next.class == Class::Read => Action::Get,
                Operations::Mix(_) => Action::Put,
            };
            let record = if time.is_some() { next.record } else { scattered(turn.number, records) };
            let record = traffic.first + record;
            let request = Request { turn: turn.number, action, record, value: workload.value() };
            call(driver.clone(), shared.clone(), extent, turn, request)
        };
        Self { tally, task: JoinSet::from_iter([load.play(goes_on, visit)]) }
    }

    /// Waits for the end of the load. The wait may be cancelled and repeated.
    pub(crate) async fn finish(&mut self) -> Result<Tally> {
        self.task.join_next().await.unwrap_or(Ok(Ok(()))).context("a caller panicked")??;
        Ok(self.tally().clone())
    }

    /// What the load has achieved so far.
    pub(crate) fn tally(&self) -> MutexGuard<'_, Tally> {
        lock(&self.tally)
    }
}

/// Performs one operation. Only a pass over all records retries it.
async fn call(
    driver: Arc<dyn Driver>,
    tally: Arc<Mutex<Tally>>,
    extent: Extent,
    turn: Turn,
    request: Request,
) -> Result<()> {
    if let Extent::Poisson(Arrivals { per_second, .. }, _) = extent {
        ensure!(
            turn.latency() <= LATE_MAX,
            "this machine cannot keep up with {per_second:.0} requests a second; lower --peak"
        );
    }
    loop {
        let outcome = timeout(TIMEOUT, driver.perform(request.clone())).await;
        let failure = outcome.unwrap_or_else(|_| Err("timed out".into())).err();
        let (failure, latency) = (failure.map(|it| it.to_string()), turn.latency());
        lock(&tally).elapsed = turn.offset + latency;
        record(&mut lock(&tally), extent, request.action, latency, failure.as_deref());
        let Some(kind) = failure.filter(|kind| kind != LOST) else { return Ok(()) };
        sleep(BACK_OFF).await;
        if extent != Extent::EveryRecord {
            return Ok(());
        }
        let may_pass = !PERMANENT.contains(&&*kind) && turn.latency() < RETRY_FOR;
        let hint = if kind == "invalid" { INVALID_HINT } else { "" };
        ensure!(may_pass, "gave up on record {}: {kind}{hint}", request.record);
    }
}

fn record(
    tally: &mut Tally,
    extent: Extent,
    action: Action,
    time: Duration,
    failure: Option<&str>,
) {
    let latencies = if action == Action::Get { &mut tally.gets } else { &mut tally.puts };
    match failure {
        None => {
            tally.succeeded += 1;
            latencies.record(time);
        }
        Some(LOST) => tally.lost += 1,
        Some(kind) => {
            *tally.failures.0.entry(kind.to_owned()).or_default() += 1;
            if matches!(extent, Extent::FixedRate(..)) {
                latencies.record(time.max(TIMEOUT));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_failure_counts_as_a_timeout_only_at_a_fixed_rate() {
        let time = Duration::from_millis(1);
        for (extent, p999_seconds) in [(Extent::FixedRate(time, 1), 15), (Extent::For(time), 0)] {
            let mut tally = Tally::default();
            (0..99).for_each(|_| record(&mut tally, extent, Action::Get, time, None));
            record(&mut tally, extent, Action::Put, time, Some("overloaded"));
            let p999_ms = tally.all().quantile_ms(0.999);
            assert_eq!((tally.succeeded, p999_ms as u64 / 1000), (99, p999_seconds));
            assert_eq!(tally.failures.to_string(), "1 x overloaded");
        }
    }
}

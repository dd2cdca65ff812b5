//! The closed and the open loop. Also writes the records that must exist before a measurement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::clock;
use crate::pacer::Pacer;
use crate::recorder::Recorder;
use crate::target::Target;
use crate::workload::{Class, Operation, Workload};

/// A load under way.
#[derive(Debug)]
pub(crate) struct Load {
    target: Target,
    workload: Mutex<Workload>,
    recorder: Mutex<Recorder>,
    /// Only operations that begin or are due from this moment on are recorded.
    measure_from: Instant,
    end: Instant,
    /// How many operations may still begin during the measurement.
    left: AtomicU64,
    turn: AtomicU64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Load {
    pub(crate) fn new(
        target: Target,
        workload: Workload,
        warm_up: Duration,
        duration: Duration,
        operations: Option<u64>,
    ) -> Self {
        let measure_from = clock::now() + warm_up;
        Self {
            target,
            workload: Mutex::new(workload),
            recorder: Mutex::default(),
            measure_from,
            end: measure_from + duration,
            left: AtomicU64::new(operations.unwrap_or(u64::MAX)),
            turn: AtomicU64::new(0),
        }
    }

    pub(crate) fn measure_from(&self) -> Instant {
        self.measure_from
    }

    /// Ends the load and returns what it recorded.
    pub(crate) fn into_recorder(self) -> Recorder {
        self.recorder.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an operation that is due at this time may begin. If so, it counts towards the limit.
    fn may_begin(&self, at: Instant) -> bool {
        if at < self.measure_from {
            return true;
        }
        let one_less = |left: u64| left.checked_sub(1);
        at < self.end
            && self.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_ok()
    }

    /// Performs the next operation. Its latency counts from `since`.
    async fn perform_next(&self, since: Instant) {
        let (Operation { class, record }, value) = {
            let mut workload = lock(&self.workload);
            (workload.next(), workload.value())
        };
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let result = self.target.perform(turn, class, record, value).await;
        if since >= self.measure_from {
            lock(&self.recorder).record(class, clock::now() - since, result);
        }
    }
}

/// Runs this many callers. Each waits for its answer before it sends the next request.
pub(crate) async fn closed_loop(load: &Arc<Load>, callers: u32) {
    let mut tasks = JoinSet::new();
    for _ in 0..callers {
        let load = load.clone();
        tasks.spawn(async move {
            loop {
                let now = clock::now();
                if !load.may_begin(now) {
                    break;
                }
                load.perform_next(now).await;
            }
        });
    }
    while tasks.join_next().await.is_some() {}
}

/// Begins operations at even intervals, but runs at most `at_once_max` at the same time.
pub(crate) async fn open_loop(load: &Arc<Load>, rate: u32, at_once_max: u32) {
    let (began, between) = (clock::now(), Duration::from_secs(1) / rate);
    let mut pacer = Pacer::start((0..).map(move |number| began + between * number));
    let at_once = Arc::new(Semaphore::new(at_once_max as usize));
    let mut tasks = JoinSet::new();
    while let Some(since) = pacer.due().await.filter(|due| load.may_begin(*due)) {
        let turn = at_once.clone().acquire_owned().await.expect("never closed");
        let load = load.clone();
        tasks.spawn(async move {
            load.perform_next(since).await;
            drop(turn);
        });
        while tasks.try_join_next().is_some() {}
    }
    while tasks.join_next().await.is_some() {}
}

/// Writes all records with this many callers. If a write fails, returns the kind of the first
/// error.
pub(crate) async fn write_records(
    target: Target,
    mut workload: Workload,
    records: u64,
    callers: u32,
) -> Result<Target, String> {
    let target = Arc::new(target);
    let mut tasks: JoinSet<Result<(), String>> = JoinSet::new();
    for record in 0..records {
        while tasks.len() >= callers as usize {
            if let Some(ended) = tasks.join_next().await {
                ended.map_err(|error| error.to_string())??;
            }
        }
        let (target, value) = (target.clone(), workload.value());
        tasks.spawn(async move { target.perform(record, Class::Insert, record, value).await });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|error| error.to_string())??;
    }
    Ok(Arc::into_inner(target).expect("all tasks have ended"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_client::Bucket;

    use crate::arguments::{Distribution, Mix};
    use crate::target::Protocol;

    const STALL: Duration = Duration::from_millis(300);

    fn stalling_load(operations: u64) -> Arc<Load> {
        let bucket = Bucket::new("b").expect("a bucket");
        let target = Target { bucket, protocol: Protocol::StallsOnce(STALL), with_contexts: false };
        let workload = Workload::new(Mix::Get, Distribution::Uniform, 10, 10, 1);
        let long = Duration::from_secs(60);
        Arc::new(Load::new(target, workload, Duration::ZERO, long, Some(operations)))
    }

    fn quantile(load: Arc<Load>, quantile: f64) -> Duration {
        let recorder = Arc::into_inner(load).expect("the loop has ended").into_recorder();
        assert_eq!(recorder.succeeded(), 20);
        Duration::from_micros(recorder.latencies[&Class::Read].value_at_quantile(quantile))
    }

    #[tokio::test]
    async fn in_open_loop_a_stall_shows_in_all_operations_that_were_due_meanwhile() {
        let load = stalling_load(20);
        // One operation is due every 5 ms. The first holds all others up, and the last of the
        // twenty is due 95 ms after it.
        open_loop(&load, 200, 1).await;
        let fastest = quantile(load, 0.0);
        assert!(fastest >= STALL - Duration::from_millis(100), "{fastest:?}");
    }

    #[tokio::test]
    async fn in_closed_loop_the_operation_that_stalls_shows_it() {
        let load = stalling_load(20);
        closed_loop(&load, 1).await;
        let slowest = quantile(load, 1.0);
        assert!(slowest >= STALL - Duration::from_millis(5), "{slowest:?}");
    }
}

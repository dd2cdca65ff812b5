//! Loads rows on the storage threads, so that reads of large rows do not delay small loads.
//!
//! Waking a thread costs as much as reading a row from the kernel's cache. So while reads are quick, the loads of
//! an event-loop iteration form batches, which share their wake-ups and their report. While the disk is slow, each
//! load has its own job, so that all threads wait for the disk concurrently.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use dynamo_protocol::{Event, LoadId, LoadedRow};
use dynamo_service::clock::Clock;
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_storage::{Column, ReadPool, StorageEngine};
use tokio::sync::mpsc;

use crate::collections;
use crate::large_rows::LargeRows;
use crate::read_memory::ReadMemory;
use crate::storage_results::report;

/// At 0.1 ms per read and four reads at a time, the last of these loads waits about 25 ms. Beyond that, asking
/// another replica is faster.
const WAITING_MAX: usize = 1024;
/// This many quick reads take about 0.3 ms, which the first result must wait.
const BATCH_LOADS_MAX: usize = 32;
/// If one job is stuck in a slow read, the other one finishes the batch.
const JOBS_PER_BATCH: usize = 2;
/// A read from the kernel's cache takes about 10 µs, and one from a fast SSD about 80 µs.
const SLOW_READ_MIN: Duration = Duration::from_micros(60);
/// The disk counts as slow if more than a fifth of the reads are.
const SLOW_WEIGHT: u32 = 4;
/// Nine slow reads in a row end the batching, and 32 quick ones resume it.
const SLOWNESS_MAX: u32 = 64;

/// What a row is loaded for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The coordinator stops waiting after `time_limit`, if that is known.
    Read {
        time_limit: Option<Duration>,
    },
    Write,
    /// It has no memory limit: a refusal could recur at every attempt, and the work would never end.
    Background,
}

impl Purpose {
    pub(crate) fn is_read(self) -> bool {
        matches!(self, Self::Read { .. })
    }

    fn is_abandoned_after(self, waited: Duration) -> bool {
        matches!(self, Self::Read { time_limit: Some(limit) } if waited >= limit)
    }
}

/// A row to load, and the memory budget that it counts against.
pub(crate) struct RowLoad {
    pub(crate) id: LoadId,
    pub(crate) column: Column,
    pub(crate) key: Bytes,
    pub(crate) purpose: Purpose,
    pub(crate) memory: Option<ReadMemory>,
}

/// What all loads share.
pub(crate) struct RowLoader {
    pub(crate) large_rows: LargeRows,
    clock: Clock,
    results: mpsc::Sender<Vec<Event>>,
    pub(crate) large_results: mpsc::Sender<Vec<Event>>,
    /// The loads of the regular pool that no thread has begun.
    waiting: AtomicUsize,
    /// Rises by [`SLOW_WEIGHT`] with each slow read, and falls by 1 with each quick one.
    slowness: AtomicU32,
}

/// Loads that share their jobs and their report.
struct Batch {
    waiting: VecDeque<RowLoad>,
    results: Vec<Event>,
}

impl RowLoader {
    pub(crate) fn new(
        clock: Clock,
        results: mpsc::Sender<Vec<Event>>,
        large_results: mpsc::Sender<Vec<Event>>,
    ) -> Self {
        let large_rows = LargeRows::default();
        Self { large_rows, clock, results, large_results, waiting: 0.into(), slowness: 0.into() }
    }

    /// Whether a load would get a thread soon: few loads wait, and few wait for the disk.
    pub(crate) fn is_quick(&self) -> bool {
        !self.is_disk_slow() && self.waiting.load(Relaxed) < WAITING_MAX / 4
    }

    fn is_disk_slow(&self) -> bool {
        self.slowness.load(Relaxed) > SLOWNESS_MAX / 2
    }

    /// Queues all `loads`, and returns the failures of those that have found no room.
    ///
    /// Reads of large rows use the `large` pool. Loads for writes always use the `regular` pool, so that they
    /// never wait behind those reads.
    pub(crate) fn submit(
        self: &Arc<Self>,
        loads: &mut Vec<RowLoad>,
        regular: &ReadPool,
        large: &Arc<ReadPool>,
    ) -> Vec<Event> {
        let large_reads = loads.extract_if(.., |load| self.is_large_read(load));
        let mut failures: Vec<_> =
            large_reads.filter_map(|load| self.queue_in(large, load)).collect();
        let room = WAITING_MAX.saturating_sub(self.waiting.load(Relaxed)).min(loads.len());
        failures.extend(loads.drain(room..).map(|load| failure(load.id)));
        self.waiting.fetch_add(loads.len(), Relaxed);
        // Two large rows would occupy both jobs of a batch, so each forms its own.
        let alone =
            Vec::from_iter(loads.extract_if(.., |load| self.large_rows.contains(&load.key)));
        let batch_loads = if self.is_disk_slow() { 1 } else { BATCH_LOADS_MAX };
        let mut loads = loads.drain(..);
        while loads.len() > 0 {
            failures.extend(self.queue_batch(loads.by_ref().take(batch_loads), regular, large));
        }
        for load in alone {
            failures.extend(self.queue_batch([load], regular, large));
        }
        failures
    }

    /// Returns the failures of all `loads` if the regular pool has no room for a job.
    fn queue_batch(
        self: &Arc<Self>,
        loads: impl IntoIterator<Item = RowLoad>,
        regular: &ReadPool,
        large: &Arc<ReadPool>,
    ) -> Vec<Event> {
        let waiting = VecDeque::from_iter(loads);
        let (jobs, results) =
            (waiting.len().min(JOBS_PER_BATCH), Vec::with_capacity(waiting.len()));
        let batch = Arc::new(Mutex::new(Batch { waiting, results }));
        let submit_job = |_: &usize| {
            let (loader, batch, large) = (Arc::clone(self), Arc::clone(&batch), Arc::clone(large));
            regular.submit(Box::new(move |engine| loader.work_on(engine, &batch, &large))).is_ok()
        };
        if (0..jobs).take_while(submit_job).count() > 0 {
            return Vec::new();
        }
        let refused = take(&mut lock(&batch).waiting);
        self.waiting.fetch_sub(refused.len(), Relaxed);
        refused.iter().map(|load| failure(load.id)).collect()
    }

    /// Runs loads of a batch until none waits. It then reports all finished loads, including those of the other
    /// job, which may be stuck in a read.
    fn work_on(
        self: &Arc<Self>,
        engine: &dyn StorageEngine,
        batch: &Mutex<Batch>,
        large: &ReadPool,
    ) {
        let (mut result, mut is_due) = (None, false);
        loop {
            let mut shared = lock(batch);
            shared.results.extend(result);
            let next = shared.waiting.pop_front();
            let due = if is_due || next.is_none() { take(&mut shared.results) } else { Vec::new() };
            drop(shared);
            if !due.is_empty() {
                report(&self.results, due);
            }
            let Some(load) = next else { return };
            self.waiting.fetch_sub(1, Relaxed);
            // Hundreds of reads of a key may be queued before the first one reveals the row's size.
            if self.is_large_read(&load) {
                (result, is_due) = (self.queue_in(large, load), false);
                continue;
            }
            let began = self.clock.monotonic();
            result = self.run(engine, load);
            // The next read is probably slow too, so the results must not wait for it.
            is_due = self.clock.monotonic().saturating_since(began) >= SLOW_READ_MIN;
            self.note_read(is_due);
        }
    }

    /// Concurrent threads may lose an update, which only delays a change of the batch size.
    fn note_read(&self, is_slow: bool) {
        let old = self.slowness.load(Relaxed);
        let new =
            if is_slow { (old + SLOW_WEIGHT).min(SLOWNESS_MAX) } else { old.saturating_sub(1) };
        if new != old {
            self.slowness.store(new, Relaxed);
        }
    }

    fn is_large_read(&self, load: &RowLoad) -> bool {
        load.purpose.is_read() && self.large_rows.contains(&load.key)
    }

    /// A full queue of large rows takes many seconds to load. Reads that time out in it are skipped, so that
    /// they do not delay the reads that arrive after a burst.
    ///
    /// Returns the failure if the queue is full.
    fn queue_in(self: &Arc<Self>, pool: &ReadPool, load: RowLoad) -> Option<Event> {
        let (loader, id, queued_at) = (Arc::clone(self), load.id, self.clock.monotonic());
        let queued = pool.submit(Box::new(move |engine| {
            let waited = loader.clock.monotonic().saturating_since(queued_at);
            let is_abandoned = load.purpose.is_abandoned_after(waited);
            if let Some(result) =
                if is_abandoned { Some(failure(id)) } else { loader.run(engine, load) }
            {
                report(&loader.results, vec![result]);
            }
        }));
        queued.err().map(|_| failure(id))
    }

    /// Reads a row. Returns the result if it is small, and otherwise reports it alone.
    fn run(&self, engine: &dyn StorageEngine, load: RowLoad) -> Option<Event> {
        let (bytes, row) = match collections::load(engine, load.column, &load.key) {
            LoadedRow::Found(value) => (value.len(), admitted(value, load.memory)),
            other => (0, other),
        };
        self.large_rows.note(&load.key, bytes);
        let is_large = matches!(&row, LoadedRow::Found(value) if value.len() > SMALL_BYTES_MAX);
        let result = Event::Loaded { load: load.id, row };
        if !is_large {
            return Some(result);
        }
        report(
            if load.purpose.is_read() { &self.large_results } else { &self.results },
            vec![result],
        );
        None
    }
}

fn lock(batch: &Mutex<Batch>) -> MutexGuard<'_, Batch> {
    batch.lock().unwrap_or_else(PoisonError::into_inner)
}

fn failure(load: LoadId) -> Event {
    Event::Loaded { load, row: LoadedRow::Failed }
}

/// Counts a row against the budget, if there is one. The load fails if the budget has no room.
pub(crate) fn admitted(row: Bytes, memory: Option<ReadMemory>) -> LoadedRow {
    match memory {
        Some(memory) => memory.admit(row),
        None => LoadedRow::Found(row),
    }
}

#[cfg(test)]
mod tests {
    use dynamo_storage::{Batch, Durability, MemoryEngine, ReadPoolLimits, Write};
    use dynamo_types::Format;

    use super::*;
    use crate::database;

    /// Starts a pool whose only thread is busy until the returned sender is dropped.
    fn blocked_pool(engine: &Arc<dyn StorageEngine>) -> (Arc<ReadPool>, mpsc::Sender<()>) {
        let pool = ReadPool::start(engine, ReadPoolLimits { threads: 1, queue_jobs: 16 }).unwrap();
        let (block, mut blocked) = mpsc::channel(1);
        pool.submit(Box::new(move |_| assert!(blocked.blocking_recv().is_none()))).unwrap();
        (Arc::new(pool), block)
    }

    fn loader(
        results: mpsc::Sender<Vec<Event>>,
        large_results: mpsc::Sender<Vec<Event>>,
    ) -> Arc<RowLoader> {
        Arc::new(RowLoader::new(Clock::start(), results, large_results))
    }

    fn loaded_ids(results: &mut mpsc::Receiver<Vec<Event>>) -> Vec<u64> {
        let id = |event| match event {
            Event::Loaded { load, row: LoadedRow::Found(_) } => load.0,
            other => panic!("{other:?}"),
        };
        std::iter::from_fn(|| results.try_recv().ok()).flatten().map(id).collect()
    }

    fn empty_engine() -> Arc<dyn StorageEngine> {
        Arc::new(MemoryEngine::new(&database::columns(Format::FIRST)))
    }

    /// Reads of hints, whose keys are their ids.
    fn reads(count: usize) -> Vec<RowLoad> {
        let column = database::storage_column(dynamo_protocol::Column::Hints);
        let purpose = Purpose::Read { time_limit: None };
        let read = |id: u64| RowLoad {
            id: LoadId(id),
            column,
            key: id.to_string().into(),
            purpose,
            memory: None,
        };
        (0..).take(count).map(read).collect()
    }

    #[test]
    fn loads_share_their_jobs_unless_the_disk_is_slow() {
        for (slow_reads, jobs) in [(0, JOBS_PER_BATCH), (9, 12)] {
            let (results, mut reported) = mpsc::channel(16);
            let loader = loader(results.clone(), results);
            (0..slow_reads).for_each(|_| loader.note_read(true));
            let (pool, block) = blocked_pool(&empty_engine());
            assert_eq!(loader.submit(&mut reads(12), &pool, &pool), []);
            // The job that blocks the pool may still be queued.
            assert!((jobs..=jobs + 1).contains(&pool.queued_jobs()));
            drop(block);
            let mut count = 0;
            while count < 12 {
                count += reported.blocking_recv().unwrap().len();
            }
        }
    }

    #[test]
    fn each_write_of_a_large_row_has_a_job_of_its_own() {
        let (results, _reported) = mpsc::channel(16);
        let (loader, mut loads) = (loader(results.clone(), results), reads(12));
        for load in &mut loads[..3] {
            load.purpose = Purpose::Write;
            loader.large_rows.note(&load.key, 1 << 20);
        }
        let (pool, _block) = blocked_pool(&empty_engine());
        assert_eq!(loader.submit(&mut loads, &pool, &pool), []);
        assert!(pool.queued_jobs() >= JOBS_PER_BATCH + 3);
    }

    #[test]
    fn a_stuck_read_delays_no_other_load_of_its_batch() {
        let (engine, (results, mut reported)) = (empty_engine(), mpsc::channel(16));
        let mut loads = reads(12);
        let (column, key) = (loads[5].column, loads[5].key.clone());
        let value = vec![0; SMALL_BYTES_MAX + 1].into();
        engine
            .write(&[Batch(vec![Write::Put { column, key, value }])], Durability::Buffered)
            .unwrap();
        // The thread that reads this row is stuck until the queue for large results has room.
        let (large_results, mut stuck) = mpsc::channel(1);
        large_results.try_send(Vec::new()).unwrap();
        let limits = ReadPoolLimits { threads: 2, queue_jobs: 16 };
        let pool = Arc::new(ReadPool::start(&engine, limits).unwrap());
        assert_eq!(loader(results, large_results).submit(&mut loads, &pool, &pool), []);
        let mut count = 0;
        while count < 11 {
            count += reported.blocking_recv().unwrap().len();
        }
        assert_eq!([(); 2].map(|()| stuck.blocking_recv().unwrap().len()), [0, 1]);
    }

    #[test]
    fn loads_beyond_the_bounds_fail_and_leave_no_trace() {
        let (engine, (results, mut reported)) = (empty_engine(), mpsc::channel(2 * WAITING_MAX));
        let loader = loader(results.clone(), results);
        // This pool has no room for most of the batches.
        let (pool, block) = blocked_pool(&engine);
        let failures = loader.submit(&mut reads(WAITING_MAX + 1), &pool, &pool);
        assert_eq!(failures[0], failure(LoadId(WAITING_MAX as u64)));
        drop(block);
        let mut count = failures.len();
        while count <= WAITING_MAX {
            count += reported.blocking_recv().unwrap().len();
        }
        assert_eq!((count, loader.waiting.load(Relaxed)), (WAITING_MAX + 1, 0));
    }

    #[test]
    fn a_large_read_is_skipped_if_it_has_timed_out_in_the_queue() {
        let engine = empty_engine();
        let column = database::storage_column(dynamo_protocol::Column::Hints);
        let (results, mut reported) = mpsc::channel(16);
        let loader = loader(results.clone(), results);
        loader.large_rows.note(&"large".into(), 1 << 20);
        let (pool, block) = blocked_pool(&engine);

        for (id, limit) in [(0, Duration::ZERO), (1, Duration::MAX)] {
            let purpose = Purpose::Read { time_limit: Some(limit) };
            let load =
                RowLoad { id: LoadId(id), column, key: "large".into(), purpose, memory: None };
            assert_eq!(loader.submit(&mut vec![load], &pool, &pool), []);
        }
        drop((block, pool));
        for (id, row) in [(0, LoadedRow::Failed), (1, LoadedRow::Absent)] {
            assert_eq!(reported.try_recv().unwrap(), [Event::Loaded { load: LoadId(id), row }]);
        }
    }

    #[test]
    fn small_reads_and_writes_overtake_the_reads_of_a_large_row_whose_size_was_unknown() {
        let engine = empty_engine();
        let column = database::storage_column(dynamo_protocol::Column::Hints);
        let put = |(key, bytes)| Write::Put {
            column,
            key: Bytes::from(key),
            value: vec![0; bytes].into(),
        };
        let rows = Batch([("large", 1 << 20), ("small", 1)].map(put).into());
        engine.write(&[rows], Durability::Buffered).unwrap();
        let (results, mut quick) = mpsc::channel(16);
        let (large_results, mut slow) = mpsc::channel(16);
        let loader = loader(results, large_results);
        let (regular, regular_block) = blocked_pool(&engine);
        let (large, large_block) = blocked_pool(&engine);

        let purpose = Purpose::Read { time_limit: None };
        let read = ("large", purpose);
        let loads = [read, read, read, ("small", purpose), ("large", Purpose::Write)];
        for (id, (key, purpose)) in (0..).zip(loads) {
            let load = RowLoad { id: LoadId(id), column, key: key.into(), purpose, memory: None };
            assert_eq!(loader.submit(&mut vec![load], &regular, &large), []);
        }
        // Dropping a pool runs all its jobs.
        drop((regular_block, regular));
        assert_eq!((loaded_ids(&mut quick), loaded_ids(&mut slow)), (vec![3, 4], vec![0]));
        drop((large_block, large));
        assert_eq!(loaded_ids(&mut slow), [1, 2]);
    }
}

//! Loads rows on the storage threads, so that reads of large rows do not delay small loads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamo_protocol::{Event, LoadId, LoadedRow};
use dynamo_service::clock::Clock;
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_storage::{Column, QueueFull, ReadPool, StorageEngine};
use tokio::sync::mpsc;

use crate::collections;
use crate::large_rows::LargeRows;
use crate::read_memory::ReadMemory;
use crate::storage_results::report;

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
    fn is_read(self) -> bool {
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
    pub(crate) clock: Clock,
    pub(crate) results: mpsc::Sender<Vec<Event>>,
    pub(crate) large_results: mpsc::Sender<Vec<Event>>,
}

impl RowLoader {
    /// Queues a load in the `regular` pool, or in the `large` pool if it reads a large row. A key has only one
    /// load for writes at a time, which must not queue behind the reads, so it always uses the regular pool.
    pub(crate) fn submit(
        self: &Arc<Self>,
        load: RowLoad,
        regular: &ReadPool,
        large: &Arc<ReadPool>,
    ) -> Result<(), QueueFull> {
        if self.is_large_read(&load) {
            return self.queue_in(large, load);
        }
        let (loader, large) = (Arc::clone(self), Arc::clone(large));
        regular.submit(Box::new(move |engine| {
            // Hundreds of reads of a key may be queued before the first one reveals the row's size.
            if !loader.is_large_read(&load) {
                return loader.run(engine, load);
            }
            let id = load.id;
            if loader.queue_in(&large, load).is_err() {
                loader.fail(id);
            }
        }))
    }

    fn is_large_read(&self, load: &RowLoad) -> bool {
        load.purpose.is_read() && self.large_rows.contains(&load.key)
    }

    /// A full queue of large rows takes many seconds to load. Reads that time out in it are skipped, so that
    /// they do not delay the reads that arrive after a burst.
    fn queue_in(self: &Arc<Self>, pool: &ReadPool, load: RowLoad) -> Result<(), QueueFull> {
        let (loader, queued_at) = (Arc::clone(self), self.clock.monotonic());
        pool.submit(Box::new(move |engine| {
            if load.purpose.is_abandoned_after(loader.clock.monotonic().saturating_since(queued_at))
            {
                loader.fail(load.id);
            } else {
                loader.run(engine, load);
            }
        }))
    }

    fn fail(&self, load: LoadId) {
        report(&self.results, vec![Event::Loaded { load, row: LoadedRow::Failed }]);
    }

    fn run(&self, engine: &dyn StorageEngine, load: RowLoad) {
        let (bytes, row) = match collections::load(engine, load.column, &load.key) {
            LoadedRow::Found(value) => (value.len(), admitted(value, load.memory)),
            other => (0, other),
        };
        self.large_rows.note(&load.key, bytes);
        let is_large = load.purpose.is_read()
            && matches!(&row, LoadedRow::Found(value) if value.len() > SMALL_BYTES_MAX);
        let results = if is_large { &self.large_results } else { &self.results };
        report(results, vec![Event::Loaded { load: load.id, row }]);
    }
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
        let (large_rows, clock) = (LargeRows::default(), Clock::start());
        Arc::new(RowLoader { large_rows, clock, results, large_results })
    }

    fn loaded_ids(results: &mut mpsc::Receiver<Vec<Event>>) -> Vec<u64> {
        let id = |event| match event {
            Event::Loaded { load, row: LoadedRow::Found(_) } => load.0,
            other => panic!("{other:?}"),
        };
        std::iter::from_fn(|| results.try_recv().ok()).flatten().map(id).collect()
    }

    #[test]
    fn a_large_read_is_skipped_if_it_has_timed_out_in_the_queue() {
        let engine: Arc<dyn StorageEngine> =
            Arc::new(MemoryEngine::new(&database::columns(Format::FIRST)));
        let column = database::storage_column(dynamo_protocol::Column::Hints);
        let (results, mut reported) = mpsc::channel(16);
        let loader = loader(results.clone(), results);
        loader.large_rows.note(&"large".into(), 1 << 20);
        let (pool, block) = blocked_pool(&engine);

        for (id, limit) in [(0, Duration::ZERO), (1, Duration::MAX)] {
            let purpose = Purpose::Read { time_limit: Some(limit) };
            let load =
                RowLoad { id: LoadId(id), column, key: "large".into(), purpose, memory: None };
            loader.submit(load, &pool, &pool).unwrap();
        }
        drop((block, pool));
        for (id, row) in [(0, LoadedRow::Failed), (1, LoadedRow::Absent)] {
            assert_eq!(reported.try_recv().unwrap(), [Event::Loaded { load: LoadId(id), row }]);
        }
    }

    #[test]
    fn small_reads_and_writes_overtake_the_reads_of_a_large_row_whose_size_was_unknown() {
        let engine: Arc<dyn StorageEngine> =
            Arc::new(MemoryEngine::new(&database::columns(Format::FIRST)));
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
            loader.submit(load, &regular, &large).unwrap();
        }
        // Dropping a pool runs all its jobs.
        drop((regular_block, regular));
        assert_eq!((loaded_ids(&mut quick), loaded_ids(&mut slow)), (vec![3, 4], vec![0]));
        drop((large_block, large));
        assert_eq!(loaded_ids(&mut slow), [1, 2]);
    }
}

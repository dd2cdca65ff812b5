//! Group commit: one thread syncs all waiting batches together.
//!
//! A sync costs about 0.3 ms, however much it covers. Batches that arrive during a sync wait, and
//! the next sync covers all of them. There is no timer: a lone batch is synced at once, and groups
//! grow with the load.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use crate::batch::{Batch, Durability};
use crate::engine::StorageEngine;
use crate::error::WriteError;
use crate::read_pool::QueueFull;

/// The bounds of a [`GroupCommit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupCommitLimits {
    /// Maximum size of the batches that wait or are being written, in bytes. A single larger batch
    /// is accepted if there is no other.
    pub queue_bytes: usize,
    /// Maximum size of a group, in bytes. A larger batch forms a group by itself.
    pub group_bytes: usize,
}

impl Default for GroupCommitLimits {
    /// A queue of 64 MiB, which a disk writes in a fraction of a second, and which is small beside
    /// the caches. Groups of 8 MiB: so large that the fixed cost of a sync does not matter, and so
    /// small that the first batch does not wait long for the last.
    fn default() -> Self {
        Self { queue_bytes: 64 << 20, group_bytes: 8 << 20 }
    }
}

/// The outcome of one submitted batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Done {
    /// The number that the batch was submitted with.
    pub ticket: u64,
    /// Whether the batch was applied.
    pub result: Result<(), WriteError>,
    /// Whether the batch is on disk. For a buffered batch, this is so if it was written together
    /// with a synced one.
    pub synced: bool,
}

/// The commit thread and its queue.
///
/// Batches are applied and reported in the order of submission. Dropping this value first writes
/// and reports all queued batches.
pub struct GroupCommit {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    limits: GroupCommitLimits,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Submitted>,
    /// Size of the batches that wait or are being written.
    bytes: usize,
    closed: bool,
}

struct Submitted {
    ticket: u64,
    batch: Batch,
    durability: Durability,
    bytes: usize,
}

impl GroupCommit {
    /// Starts the commit thread. It calls `done` once per group, and commits nothing while `done`
    /// runs.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub fn start(
        engine: Arc<dyn StorageEngine>,
        limits: GroupCommitLimits,
        done: impl Fn(Vec<Done>) + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            limits,
            state: Mutex::new(State::default()),
            changed: Condvar::new(),
        });
        let for_thread = Arc::clone(&shared);
        let thread = thread::Builder::new().name("storage-commit".into()).spawn(move || {
            let _closes = CloseOnExit(&for_thread);
            while let Some(group) = for_thread.next_group() {
                let bytes = group.iter().map(|submitted| submitted.bytes).sum::<usize>();
                let report = commit(&*engine, group);
                for_thread.lock().bytes -= bytes;
                done(report);
            }
        })?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Queues a batch without waiting. `done` will report its outcome with the same `ticket`.
    ///
    /// # Errors
    /// The queue is full, or the thread has ended because `done` panicked. The batch is dropped and
    /// never reported.
    pub fn submit(
        &self,
        ticket: u64,
        batch: Batch,
        durability: Durability,
    ) -> Result<(), QueueFull> {
        let bytes = batch.encoded_bytes();
        let mut state = self.shared.lock();
        let over = state.bytes > 0 && state.bytes + bytes > self.shared.limits.queue_bytes;
        if over || state.closed {
            return Err(QueueFull);
        }
        state.bytes += bytes;
        state.waiting.push_back(Submitted { ticket, batch, durability, bytes });
        drop(state);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Size of the batches that wait or are being written.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.shared.lock().bytes
    }
}

impl Drop for GroupCommit {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.changed.notify_one();
        let Some(thread) = self.thread.take() else { return };
        // If `done` owned the last handle, this runs on the commit thread, which cannot join
        // itself.
        if thread.thread().id() != thread::current().id() && thread.join().is_err() {
            tracing::error!("the commit thread panicked; what it had queued was not reported");
        }
    }
}

impl fmt::Debug for GroupCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.shared.lock();
        f.debug_struct("GroupCommit")
            .field("limits", &self.shared.limits)
            .field("waiting", &state.waiting.len())
            .field("bytes", &state.bytes)
            .finish()
    }
}

/// Closes the queue when the thread ends, even by a panic.
struct CloseOnExit<'a>(&'a Shared);

impl Drop for CloseOnExit<'_> {
    fn drop(&mut self) {
        self.0.lock().closed = true;
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Changes under the lock are a few plain statements that cannot panic midway, so the state
        // is always consistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for batches and takes as many as fit into a group. `None` once the queue is closed and
    /// empty.
    fn next_group(&self) -> Option<Vec<Submitted>> {
        let mut state = self.lock();
        while state.waiting.is_empty() {
            if state.closed {
                return None;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        let mut group = Vec::with_capacity(state.waiting.len());
        let mut bytes = 0;
        while let Some(next) = state.waiting.front() {
            if !group.is_empty() && bytes + next.bytes > self.limits.group_bytes {
                break;
            }
            bytes += next.bytes;
            group.extend(state.waiting.pop_front());
        }
        Some(group)
    }
}

/// Writes a group atomically, and reports the outcome of each batch.
fn commit(engine: &dyn StorageEngine, group: Vec<Submitted>) -> Vec<Done> {
    let durability =
        group.iter().map(|submitted| submitted.durability).max().unwrap_or(Durability::Buffered);
    let (tickets, batches): (Vec<_>, Vec<_>) =
        group.into_iter().map(|each| ((each.ticket, each.durability), each.batch)).unzip();
    let done = |ticket, durability, result: Result<(), WriteError>| {
        let synced = result.is_ok() && durability == Durability::Synced;
        Done { ticket, result, synced }
    };
    match engine.write(&batches, durability) {
        // The group did not fit, and none of it was applied. Try its batches one by one: a small
        // one, or one that only deletes, may still fit. Any other failure may have left data
        // behind, and a retry could then apply a batch twice or out of order.
        Err(WriteError::DiskFull { .. }) if batches.len() > 1 => {
            let write = |((ticket, durability), batch)| {
                done(ticket, durability, engine.write(std::slice::from_ref(batch), durability))
            };
            tickets.into_iter().zip(&batches).map(write).collect()
        }
        result => {
            tickets.iter().map(|(ticket, _)| done(*ticket, durability, result.clone())).collect()
        }
    }
}

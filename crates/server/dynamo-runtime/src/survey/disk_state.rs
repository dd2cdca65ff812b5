//! Reads the database's statistics on another thread, because a hung disk would block the event loop.

use std::sync::{Arc, Mutex, PoisonError};

use dynamo_storage::StorageEngine;
use tokio::task::JoinHandle;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskState {
    pub(super) free_bytes: Option<u64>,
    pub(super) stopped: bool,
}

#[derive(Debug)]
pub(super) struct DiskStateReader {
    latest: Arc<Mutex<DiskState>>,
    reading: Option<JoinHandle<()>>,
}

impl DiskStateReader {
    /// Blocks for the first reading.
    pub(super) fn new(engine: &dyn StorageEngine) -> Self {
        Self { latest: Arc::new(Mutex::new(read(engine).unwrap_or_default())), reading: None }
    }

    /// Starts a reading, unless the previous one is still in progress.
    pub(super) fn refresh(&mut self, engine: &Arc<dyn StorageEngine>) {
        if self.reading.as_ref().is_none_or(JoinHandle::is_finished) {
            // A queued reading must not keep the database of a stopped node open.
            let (engine, latest) = (Arc::downgrade(engine), Arc::clone(&self.latest));
            self.reading = Some(tokio::task::spawn_blocking(move || {
                if let Some(state) = engine.upgrade().and_then(|engine| read(engine.as_ref())) {
                    *latest.lock().unwrap_or_else(PoisonError::into_inner) = state;
                }
            }));
        }
    }

    pub(super) fn latest(&self) -> DiskState {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `None` after an error. The previous reading then stays, so that a failing disk does not end its findings.
fn read(engine: &dyn StorageEngine) -> Option<DiskState> {
    let all = engine
        .statistics()
        .inspect_err(|error| tracing::warn!(%error, "cannot read the statistics of the database"))
        .ok()?;
    Some(DiskState { free_bytes: all.free_bytes, stopped: all.stopped })
}

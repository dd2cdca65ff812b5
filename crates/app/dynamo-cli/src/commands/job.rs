//! Runs a job for each object of an import file, many at once.
//!
//! A thread of its own reads the file ahead, so that a slow file never delays the connections.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use dynamo_client::Key;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::import_file::{Entry, Object};
use crate::import_source::Source;
use crate::saved_settings::SavedSettings;

/// Bound on the objects that are read ahead: enough to keep all workers busy.
const READ_AHEAD_MAX: usize = 256;
/// Bound on the bytes of all objects that are read and not finished, unless one alone is larger.
/// A link of 20 Mbit/s carries them within the timeout of an attempt.
const BYTES_MAX: usize = 8 << 20;

/// What a command does with the entries of a file.
pub(super) trait Jobs {
    type Outcome: Send + 'static;

    /// Runs before the job of any later object begins.
    async fn settings(&mut self, saved: SavedSettings) -> anyhow::Result<()>;
    fn bad_line(&mut self, message: &str);
    fn job(&self, object: Object) -> impl Future<Output = Self::Outcome> + Send + 'static;
    fn ended(&mut self, object: &Object, outcome: Self::Outcome);
}

/// Reads a source and runs its jobs. Jobs of one key run in the order of the source.
pub(super) async fn run(
    source: Source,
    concurrency: u16,
    jobs: &mut impl Jobs,
) -> anyhow::Result<()> {
    let (sender, mut entries) = mpsc::channel(READ_AHEAD_MAX);
    let reading = tokio::task::spawn_blocking(move || {
        let memory = Arc::new(Memory::default());
        source.read(|entry| {
            let bytes = if let Entry::Object(object) = &entry { object.value_bytes() } else { 0 };
            Ok(sender.blocking_send((entry, memory.share(bytes)))?)
        })
    });
    let (mut running, mut keys) = (JoinSet::new(), BTreeSet::<Key>::new());
    let mut waiting: Option<(Object, Share)> = None;
    loop {
        let has_room = running.len() < usize::from(concurrency);
        if let Some((object, share)) =
            waiting.take_if(|(object, _)| has_room && !keys.contains(&object.key))
        {
            keys.insert(object.key.clone());
            let job = jobs.job(object.clone());
            running.spawn(async move { (job.await, object, share) });
        }
        tokio::select! {
            Some(ended) = running.join_next() => {
                let (outcome, object, _share) = ended?;
                keys.remove(&object.key);
                jobs.ended(&object, outcome);
            }
            Some((entry, share)) = entries.recv(), if waiting.is_none() => match entry {
                Entry::Object(object) => waiting = Some((object, share)),
                Entry::Settings(settings) => jobs.settings(settings).await?,
                Entry::Bad(message) => jobs.bad_line(&message),
            },
            else => break,
        }
    }
    reading.await?
}

/// Counts the bytes of the objects that are read and not finished.
#[derive(Debug, Default)]
struct Memory {
    taken: Mutex<usize>,
    freed: Condvar,
}

/// A share of the memory, given back when dropped.
#[derive(Debug)]
struct Share {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Memory {
    fn lock(&self) -> MutexGuard<'_, usize> {
        // A number is sound even if a thread panicked while it held the lock.
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until there is room for an object.
    fn share(self: &Arc<Self>, bytes: usize) -> Share {
        let is_full = |taken: &mut usize| *taken > 0 && *taken + bytes > BYTES_MAX;
        let waited = self.freed.wait_while(self.lock(), is_full);
        *waited.unwrap_or_else(PoisonError::into_inner) += bytes;
        Share { memory: Arc::clone(self), bytes }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        *self.memory.lock() -= self.bytes;
        self.memory.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_waits_for_memory_until_another_one_is_finished() {
        let memory = Arc::new(Memory::default());
        let alone = memory.share(BYTES_MAX * 2);
        let (waits, next) = (Arc::clone(&memory), std::sync::mpsc::channel());
        let waiting = std::thread::spawn(move || {
            let _share = waits.share(1);
            next.0.send(*waits.lock()).unwrap();
        });
        drop(alone);
        assert_eq!(next.1.recv().unwrap(), 1, "the first one has given its share back");
        waiting.join().unwrap();
        assert_eq!(*memory.lock(), 0);
    }
}

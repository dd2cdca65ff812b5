//! Runs a job for each object of an import file, many at once.
//!
//! A thread of its own reads the file ahead, so that a slow file never delays the connections.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use anyhow::ensure;
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::typed_value::memory_of;
use dynamo_client::{Bucket, Key};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::import_file::{Entry, Object, TypedObject};
use crate::source::Source;

/// Bound on the objects that are read ahead: enough to keep all workers busy.
const READ_AHEAD_MAX: usize = 256;
/// Bound on the bytes of all objects that are read and not finished, unless one alone is larger.
/// A link of 20 Mbit/s carries them within the timeout of an attempt.
const BYTES_MAX: usize = 8 << 20;

/// An object for a plain or a typed bucket.
#[derive(Clone)]
pub(crate) enum Item {
    Plain(Object),
    Typed(Arc<TypedObject>),
}

impl Item {
    pub(crate) fn key(&self) -> &Key {
        match self {
            Self::Plain(object) => &object.key,
            Self::Typed(object) => &object.key,
        }
    }

    /// The number of its first line, unless it comes from a server.
    pub(crate) fn line(&self) -> Option<u64> {
        match self {
            Self::Plain(object) => Some(object.line),
            Self::Typed(object) => object.line,
        }
    }
}

/// What a command does with the entries of a file.
pub(crate) trait Jobs {
    type Outcome: Send + 'static;

    /// Runs before the job of any later object begins.
    async fn settings(&mut self, saved: SavedSettings) -> anyhow::Result<()>;
    fn bad_line(&mut self, message: &str);
    fn skipped(&mut self, count: u64, message: &str);
    fn job(&self, item: Item) -> impl Future<Output = Self::Outcome> + Send + 'static;
    fn ended(&mut self, item: &Item, outcome: Self::Outcome);
}

/// Reads a source and runs its jobs. Jobs of one key run in the order of the source.
pub(crate) async fn run(
    mut source: Source,
    bucket: &Bucket,
    concurrency: u16,
    jobs: &mut impl Jobs,
) -> anyhow::Result<Source> {
    let (sender, mut entries) = mpsc::channel(READ_AHEAD_MAX);
    let reading = tokio::task::spawn_blocking(move || {
        let memory = Arc::new(Memory::default());
        source.read(|entry| {
            let bytes = match &entry {
                Entry::Object(object) => object.value_bytes(),
                Entry::Typed(object) => memory_of(object.value.contents()),
                Entry::Settings(_) | Entry::Bad(_) | Entry::Skipped { .. } => 0,
            };
            Ok(sender.blocking_send((entry, memory.share(bytes)))?)
        })?;
        Ok(source)
    });
    let (mut running, mut keys) = (JoinSet::new(), BTreeSet::<Key>::new());
    let mut waiting: Option<(Item, Share)> = None;
    loop {
        let has_room = running.len() < usize::from(concurrency);
        if let Some((item, share)) =
            waiting.take_if(|(item, _)| has_room && !keys.contains(item.key()))
        {
            keys.insert(item.key().clone());
            let job = jobs.job(item.clone());
            running.spawn(async move { (job.await, item, share) });
        }
        tokio::select! {
            Some(ended) = running.join_next() => {
                let (outcome, item, _share) = ended?;
                keys.remove(item.key());
                jobs.ended(&item, outcome);
            }
            Some((entry, share)) = entries.recv(), if waiting.is_none() => {
                waiting = accept(entry, bucket, jobs).await?.map(|item| (item, share));
            }
            else => break,
        }
    }
    reading.await?
}

/// Returns the entry's object, or else hands the entry to `jobs`.
async fn accept(
    entry: Entry,
    bucket: &Bucket,
    jobs: &mut impl Jobs,
) -> anyhow::Result<Option<Item>> {
    match entry {
        Entry::Object(object) => {
            let line = object.line;
            ensure!(
                !bucket.is_typed(),
                "line {line} has no `type`, so it needs a bucket without @"
            );
            return Ok(Some(Item::Plain(object)));
        }
        Entry::Typed(object) => {
            ensure!(bucket.is_typed(), "typed values need a typed bucket, such as @{bucket}");
            return Ok(Some(Item::Typed(Arc::new(object))));
        }
        Entry::Settings(settings) => jobs.settings(settings).await?,
        Entry::Bad(message) => jobs.bad_line(&message),
        Entry::Skipped { count, message } => jobs.skipped(count, &message),
    }
    Ok(None)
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

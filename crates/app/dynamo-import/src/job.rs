//! Runs a job for each object of an import file, many at once.
//!
//! A thread of its own reads the file ahead, so that a slow file never delays the connections.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use anyhow::anyhow;
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::typed_value::memory_of;
use dynamo_client::{Bucket, Key};
use dynamo_types::Position;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::backlog::Backlog;
use crate::import_file::{Entry, Object, TypedObject};
use crate::source::Source;

/// Bound on the entries between the reading thread and the backlog: enough to keep all workers busy.
const CHANNEL_ENTRIES_MAX: usize = 256;
/// Bound on the objects of a file that are sorted. With 1,024 partitions, a sweep finds about 64 in each.
const BACKLOG_MAX: usize = 32 << 10;
/// The same for a running server, whose values would become outdated in a long backlog.
const LIVE_BACKLOG_MAX: usize = 64;
/// Bound on the keys and values of all objects that are read and not finished, unless one alone is larger.
const BYTES_MAX: usize = 32 << 20;
/// The same for the objects in progress. A link of 20 Mbit/s carries them within the timeout of an attempt.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;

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

    /// Runs after the jobs of all earlier objects, and before the job of any later object.
    async fn settings(&mut self, saved: SavedSettings) -> anyhow::Result<()>;
    fn bad_line(&mut self, message: &str);
    fn skipped(&mut self, count: u64, message: &str);
    fn job(&self, item: Item) -> impl Future<Output = Self::Outcome> + Send + 'static;
    fn ended(&mut self, item: &Item, outcome: Self::Outcome);
}

/// Reads a source and runs its jobs. Only the jobs of one key run in the order of the source.
pub(crate) async fn run(
    mut source: Source,
    bucket: &Bucket,
    concurrency: u16,
    jobs: &mut impl Jobs,
) -> anyhow::Result<Source> {
    let backlog_max = if source.is_live() { LIVE_BACKLOG_MAX } else { BACKLOG_MAX };
    let (sender, mut entries) = mpsc::channel(CHANNEL_ENTRIES_MAX);
    let reading = tokio::task::spawn_blocking(move || {
        let memory = Arc::new(Memory::default());
        source.read(|entry| {
            let bytes = match &entry {
                Entry::Object(it) => it.key.as_bytes().len() + it.value_bytes(),
                Entry::Typed(it) => it.key.as_bytes().len() + memory_of(it.value.contents()),
                Entry::Settings(_) | Entry::Bad(_) | Entry::Skipped { .. } => 0,
            };
            Ok(sender.blocking_send((entry, memory.share(bytes)))?)
        })?;
        Ok(source)
    });
    let (mut running, mut running_bytes) = (JoinSet::new(), 0);
    let mut backlog = Backlog::<(Item, Share)>::new();
    // Settings, and an error that ends the run, take effect once all earlier objects have finished.
    let mut barrier: Option<anyhow::Result<SavedSettings>> = None;
    loop {
        while running.len() < usize::from(concurrency)
            && let Some((position, (item, share))) = backlog.start_if(|(_, share)| {
                running.is_empty() || running_bytes + share.bytes <= IN_FLIGHT_BYTES_MAX
            })
        {
            running_bytes += share.bytes;
            let job = jobs.job(item.clone());
            running.spawn(async move { (job.await, position, item, share) });
        }
        if let Some(settings) = barrier.take_if(|_| running.is_empty()) {
            jobs.settings(settings?).await?;
        }
        let has_room = barrier.is_none() && backlog.len() < backlog_max;
        tokio::select! {
            Some(ended) = running.join_next() => {
                let (outcome, position, item, share) = ended?;
                running_bytes -= share.bytes;
                backlog.finish(position);
                jobs.ended(&item, outcome);
            }
            Some((entry, share)) = entries.recv(), if has_room => match accept(entry, bucket, jobs) {
                Accepted::Item(item) => backlog.push(Position::of(bucket, item.key()), (item, share)),
                Accepted::Barrier(settings) => barrier = Some(settings),
                Accepted::Reported => {}
            },
            else => break,
        }
    }
    reading.await?
}

/// What remains to be done for an entry.
enum Accepted {
    Item(Item),
    Barrier(anyhow::Result<SavedSettings>),
    Reported,
}

fn accept(entry: Entry, bucket: &Bucket, jobs: &mut impl Jobs) -> Accepted {
    match entry {
        Entry::Object(Object { line, .. }) if bucket.is_typed() => Accepted::Barrier(Err(anyhow!(
            "line {line} has no `type`, so it needs a bucket without @"
        ))),
        Entry::Typed(_) if !bucket.is_typed() => {
            Accepted::Barrier(Err(anyhow!("typed values need a typed bucket, such as @{bucket}")))
        }
        Entry::Object(object) => Accepted::Item(Item::Plain(object)),
        Entry::Typed(object) => Accepted::Item(Item::Typed(Arc::new(object))),
        Entry::Settings(settings) => Accepted::Barrier(Ok(settings)),
        Entry::Bad(message) => {
            jobs.bad_line(&message);
            Accepted::Reported
        }
        Entry::Skipped { count, message } => {
            jobs.skipped(count, &message);
            Accepted::Reported
        }
    }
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

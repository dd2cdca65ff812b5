//! Bounds the bytes that the pipelined gets of native clients fetch at once.
//!
//! Admission holds back only the gets of large keys. But 4,096 gets of 60 KiB would fill the links between the
//! nodes too, and a small get would wait behind them. The size of an object is unknown until it is read, so a get
//! counts as much as its client's recent replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dynamo_service::quota::{Quota, SMALL_BYTES_MAX, Share};
use dynamo_types::Instant;

use crate::waitlist::Waitlist;

/// A few rounds of the sockets move this much.
const STARTED_BYTES_MAX: usize = 8 << 20;
/// Smaller gets never wait: `limits.requests_max` of them fit into [`STARTED_BYTES_MAX`].
const FREE_BYTES_MAX: usize = 2 << 10;
/// The memory of the gets that wait: eight clients with 1,024 gets of short keys each.
const WAITING_BYTES_MAX: usize = 10 << 20;
/// What a waiting get takes beyond its frame.
const ENTRY_BYTES: usize = 1 << 10;

/// The size of a client's recent replies. It follows a larger one at once, and smaller ones slowly.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReplySize(Arc<AtomicUsize>);

impl ReplySize {
    pub(super) fn note(&self, bytes: usize) {
        // 0 means that the client has had no reply yet.
        let faded = self.0.load(Ordering::Relaxed) / 8 * 7;
        self.0.store(bytes.max(faded).max(1), Ordering::Relaxed);
    }

    fn bytes(&self) -> usize {
        match self.0.load(Ordering::Relaxed) {
            0 => SMALL_BYTES_MAX,
            bytes => bytes,
        }
    }

    fn is_small(&self) -> bool {
        self.bytes() <= FREE_BYTES_MAX
    }
}

/// The gets that wait, in the order of their arrival.
#[derive(Debug)]
pub(crate) struct Pipelines<Get> {
    started: Quota,
    waiting: Waitlist<Waiting<Get>>,
    waiting_memory: Quota,
    /// Admission holds back the gets of larger objects.
    counted_bytes_max: usize,
}

#[derive(Debug)]
struct Waiting<Get> {
    get: Get,
    size: ReplySize,
    _memory: Share,
}

/// How the wait of a get ends.
#[derive(Debug)]
pub(crate) enum Exit<Get> {
    /// The get keeps its share until it is answered.
    Start(Get, Share),
    Refuse(Get),
}

impl<Get> Pipelines<Get> {
    pub(crate) fn new(counted_bytes_max: usize) -> Self {
        let [started, waiting_memory] = [STARTED_BYTES_MAX, WAITING_BYTES_MAX].map(Quota::new);
        Self { started, waiting: Waitlist::default(), waiting_memory, counted_bytes_max }
    }

    /// Takes a get that follows other requests of its client. Returns a get whose wait has ended, which may
    /// be an earlier one.
    pub(crate) fn admit(
        &mut self,
        get: Get,
        frame_bytes: usize,
        size: &ReplySize,
        (now, wait_max): (Instant, Duration),
    ) -> Option<Exit<Get>> {
        if size.is_small() {
            return Some(Exit::Start(get, Share::default()));
        }
        // A longer frame counts in the memory for requests.
        let bytes = ENTRY_BYTES + frame_bytes.min(SMALL_BYTES_MAX);
        let Some(_memory) = self.waiting_memory.take(bytes) else { return Some(Exit::Refuse(get)) };
        self.waiting.push(Waiting { get, size: size.clone(), _memory }, now + wait_max);
        self.poll(now)
    }

    /// The next get that has room, or has waited too long. While one waits, another is in progress, and
    /// its end causes an iteration.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Exit<Get>> {
        if let Some(late) = self.waiting.pop_late(now) {
            return Some(Exit::Refuse(late.get));
        }
        let bytes = self.waiting.first()?.size.bytes().min(self.counted_bytes_max);
        let share = self.started.take(bytes)?;
        self.waiting.pop_first().map(|first| Exit::Start(first.get, share))
    }

    /// Starts the gets of clients whose replies have turned out to be small, wherever they stand.
    pub(crate) fn start_small(&mut self) -> Vec<Exit<Get>> {
        let small = self.waiting.extract(|it| it.size.is_small());
        small.into_iter().map(|it| Exit::Start(it.get, Share::default())).collect()
    }

    pub(crate) fn refuse_all(&mut self) -> Vec<Exit<Get>> {
        self.waiting.extract(|_| true).into_iter().map(|it| Exit::Refuse(it.get)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);
    const AT_START: (Instant, Duration) = (Instant::ZERO, TIMEOUT);

    /// A client with large replies has taken all room with the returned shares, and its get 0 waits.
    fn crowded() -> (Pipelines<u32>, ReplySize, Vec<Exit<u32>>) {
        let mut pipelines = Pipelines::new(512 << 10);
        let large = ReplySize::default();
        large.note(1 << 20);
        let started = std::iter::from_fn(|| pipelines.admit(0, 100, &large, AT_START));
        let started = Vec::from_iter(started);
        assert_eq!(started.len(), 16);
        (pipelines, large, started)
    }

    #[test]
    fn a_get_starts_when_another_is_answered_or_is_refused_at_its_timeout() {
        let (mut pipelines, large, mut started) = crowded();
        assert!(pipelines.admit(1, 100, &large, AT_START).is_none());
        started.pop();
        let next = pipelines.poll(Instant::ZERO);
        assert!(matches!(next, Some(Exit::Start(0, _))) && pipelines.poll(Instant::ZERO).is_none());
        assert!(matches!(pipelines.poll(Instant::ZERO + TIMEOUT), Some(Exit::Refuse(1))));
    }

    #[test]
    fn a_new_client_passes_the_crowd_once_its_first_reply_is_small() {
        let ((mut pipelines, _, _started), new) = (crowded(), ReplySize::default());
        assert!(pipelines.admit(1, 100, &new, AT_START).is_none());
        assert!(pipelines.start_small().is_empty());
        new.note(0);
        assert!(matches!(pipelines.start_small()[..], [Exit::Start(1, _)]));
        assert!(matches!(pipelines.admit(2, 100, &new, AT_START), Some(Exit::Start(2, _))));
        assert!(matches!(pipelines.refuse_all()[..], [Exit::Refuse(0)]));
    }

    #[test]
    fn long_requests_fill_the_queue_sooner_than_short_ones() {
        let waiting = [100, SMALL_BYTES_MAX].map(|frame_bytes| {
            let (mut pipelines, large, _started) = crowded();
            let waits = |_: &u32| pipelines.admit(1, frame_bytes, &large, AT_START).is_none();
            (0..100_000).take_while(waits).count()
        });
        assert_eq!(waiting, [9327, 157]);
    }
}

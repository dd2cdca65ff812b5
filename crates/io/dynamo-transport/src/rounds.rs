//! Spreads long pieces of work over the rounds of the runtime, so that short frames pass them.
//!
//! The runtime polls all ready tasks in a round. If hundreds of clients connect at once, or send or fetch long
//! frames, one round would take a large part of a second.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::clock;

/// A link moves up to this many bytes at once without waiting for a round.
pub(crate) const FREE_BYTES: usize = 32 << 10;
/// What a paced lane moves in one period: about 0.2 ms of encryption.
pub(crate) const PIECE_BYTES: usize = 256 << 10;

/// A small request needs five to ten rounds. Long work runs in only one round of each *period* of this many
/// rounds, so that the request waits for it less often. An otherwise empty round costs one system call.
pub(crate) const ROUNDS_PER_PERIOD: usize = 3;

/// Pauses must not pile up faster than they pass.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Lets all other ready tasks take this many steps.
pub(crate) async fn pass_rounds(count: usize) {
    for _ in 0..count {
        tokio::task::yield_now().await;
    }
}

/// Admits an amount of work in each period. A task waits for one piece at most, which bounds the queue.
#[derive(Debug, Clone)]
pub(crate) struct Rounds {
    room: Arc<Semaphore>,
    per_period: u32,
    rounds_per_period: usize,
    paused_until: Arc<Mutex<Option<Instant>>>,
}

impl Rounds {
    pub(crate) fn new(per_period: u32) -> Self {
        Self {
            room: Arc::new(Semaphore::new(per_period as usize)),
            per_period,
            rounds_per_period: ROUNDS_PER_PERIOD,
            paused_until: Arc::default(),
        }
    }

    /// Admits this amount in every round. Pauses are shared with `self`.
    pub(crate) fn with_every_round(&self, amount: u32) -> Self {
        Self {
            rounds_per_period: 1,
            paused_until: Arc::clone(&self.paused_until),
            ..Self::new(amount)
        }
    }

    /// Waits for a period with room for this amount, in the order of the calls. A larger amount than any period
    /// has room for gets one to itself.
    pub(crate) async fn admit(&self, amount: usize) {
        let amount = u32::try_from(amount).unwrap_or(u32::MAX).min(self.per_period);
        let _room = self.room.acquire_many(amount).await;
        while let Some(until) = self.end_of_pause() {
            sleep_until(until).await;
        }
        pass_rounds(self.rounds_per_period).await;
    }

    /// Admits nothing for this time, after any earlier pause, but never for more than [`PAUSE_MAX`] from now.
    pub(crate) fn pause(&self, time: Duration) {
        let from = self.end_of_pause().unwrap_or_else(clock::now);
        *self.paused_until() = Some((from + time.min(PAUSE_MAX)).min(clock::now() + PAUSE_MAX));
    }

    fn end_of_pause(&self) -> Option<Instant> {
        let mut until = self.paused_until();
        until.take_if(|until| *until <= clock::now());
        *until
    }

    fn paused_until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.paused_until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn pauses_add_up() {
        let (rounds, began) = (Rounds::new(2), clock::now());
        (0..2).for_each(|_| rounds.pause(Duration::from_millis(10)));
        rounds.admit(1).await;
        assert!(clock::now() >= began + Duration::from_millis(20));
    }

    #[tokio::test]
    async fn a_short_task_passes_a_hundred_long_pieces() {
        let (rounds, done) = (Rounds::new(2), Arc::new(AtomicUsize::new(0)));
        let piece = |_| {
            let (rounds, done) = (rounds.clone(), Arc::clone(&done));
            async move {
                rounds.admit(1).await;
                done.fetch_add(1, Ordering::Relaxed);
            }
        };
        let pieces: JoinSet<()> = (0..100).map(piece).collect();
        let seen = Arc::clone(&done);
        let before_it = tokio::spawn(async move { seen.load(Ordering::Relaxed) }).await.unwrap();
        pieces.join_all().await;
        assert!(before_it <= 2, "{before_it}");
        assert_eq!(done.load(Ordering::Relaxed), 100);
    }
}

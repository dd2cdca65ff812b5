//! Bounds the memory of the long frames that clients are still sending.
//!
//! The reader of a client's lane takes room for a long frame as soon as it knows the length. Until there
//! is room it does not read, and flow control holds the client back. Frames then arrive one after another,
//! not all late.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Frames up to this length need no room: a value of 64 KiB with its envelope never waits behind long ones.
pub(super) const SHORT_BYTES_MAX: usize = 72 << 10;

/// How long a frame may hold its room, so that a client that stops within a frame cannot keep the
/// room from others. The longest frame needs less than 5 Mb/s to arrive in this time.
pub(super) const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The room for arriving frames. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Arrivals {
    room: Arc<Semaphore>,
    bytes_max: u32,
}

impl Arrivals {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let bytes_max = u32::try_from(bytes_max).unwrap_or(u32::MAX).max(1);
        Self { room: Arc::new(Semaphore::new(bytes_max as usize)), bytes_max }
    }

    /// Waits for room, in the order of the calls. A frame beyond the bound arrives alone.
    pub(super) async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.room).acquire_many_owned(self.charge(bytes)).await;
        permit.expect("the semaphore is never closed")
    }

    /// Takes room if that needs no wait. Frames that wait already hold all that is free.
    pub(super) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.room).try_acquire_many_owned(self.charge(bytes)).ok()
    }

    fn charge(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test]
    async fn a_frame_waits_for_room_and_one_beyond_the_bound_arrives_alone() {
        let arrivals = Arrivals::new(100);
        let first = arrivals.reserve(60).await;
        let mut second = pin!(arrivals.reserve(1000));
        assert!(second.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(first);
        assert_eq!(second.await.num_permits(), 100);
    }
}

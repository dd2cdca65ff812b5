//! The bounds on the requests that a client has in flight. Further requests wait here, unsent.

use tokio::sync::{Semaphore, SemaphorePermit};

/// The bytes of large writes in flight. A link's send queue refuses frames beyond 35 MiB, and counts a
/// frame until its whole batch is written, so it needs room for twice this bound.
const BYTES_MAX: u32 = 16 << 20;

/// Writes up to this size never wait behind large ones. The default number of requests bounds their bytes.
const SMALL_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct InFlight {
    requests: Semaphore,
    bytes: Semaphore,
}

/// Dropping the permits admits the next request.
pub(super) struct Permits<'a> {
    _request: SemaphorePermit<'a>,
    _bytes: Option<SemaphorePermit<'a>>,
}

impl InFlight {
    pub(super) fn new(requests_max: usize) -> Self {
        Self {
            requests: Semaphore::new(requests_max.min(Semaphore::MAX_PERMITS)),
            bytes: Semaphore::new(BYTES_MAX as usize),
        }
    }

    /// Waits until a request that sends this many bytes may start. Requests start in the order of arrival.
    pub(super) async fn admit(&self, bytes: usize) -> Permits<'_> {
        const OPEN: &str = "the semaphore is never closed";
        // The bytes come first, so that waiting large writes hold no permit that a small request needs.
        let mut large = None;
        if bytes > SMALL_BYTES_MAX {
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(BYTES_MAX);
            large = Some(self.bytes.acquire_many(bytes).await.expect(OPEN));
        }
        Permits { _request: self.requests.acquire().await.expect(OPEN), _bytes: large }
    }
}

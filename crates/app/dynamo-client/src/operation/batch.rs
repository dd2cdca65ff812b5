//! Runs many independent requests concurrently, and returns a result for each.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{StreamExt as _, stream};
use tokio::sync::Semaphore;

/// Enough requests to share packets and syncs. A long batch must not take all of the client's
/// `in_flight_max`.
pub(super) const CONCURRENT_REQUESTS_MAX: usize = 64;

/// The bytes of the values that a batch writes concurrently. This is half of the large writes that a
/// node runs at a time, so an entry does not spend its timeout in the node's queue.
const CONCURRENT_BYTES_MAX: u32 = 8 << 20;

/// A request that can be part of a batch.
pub(super) trait Batched: Send {
    type Success: Send;
    type Error: Send;

    /// The size of the value that the request sends.
    fn bytes(&self) -> usize {
        0
    }

    fn run(self) -> impl Future<Output = Result<Self::Success, Self::Error>> + Send;

    /// Whether the request has waited in vain for a connection to any node.
    fn is_unreachable(error: &Self::Error) -> bool;

    /// The error of this request if it is never sent.
    fn unsent(self) -> Self::Error;
}

/// Returns the results in the order of the requests. A request's timeout starts when it is sent.
pub(super) async fn run_all<R: Batched>(
    requests: impl Iterator<Item = R> + Send,
) -> Vec<Result<R::Success, R::Error>> {
    let bytes = &Semaphore::new(CONCURRENT_BYTES_MAX as usize);
    // During an outage, every remaining request would otherwise wait for its own timeout.
    let is_offline = &AtomicBool::new(false);
    let run = |(index, request): (usize, R)| async move {
        let size = u32::try_from(request.bytes()).unwrap_or(u32::MAX).min(CONCURRENT_BYTES_MAX);
        let _permits = bytes.acquire_many(size).await.expect("the semaphore is never closed");
        if is_offline.load(Ordering::Relaxed) {
            return (index, Err(request.unsent()));
        }
        let result = request.run().await;
        if result.as_ref().is_err_and(R::is_unreachable) {
            is_offline.store(true, Ordering::Relaxed);
        }
        (index, result)
    };
    // Unordered, so that one slow request does not hold up those behind it.
    let running = stream::iter(requests.enumerate()).map(run);
    let mut results: Vec<_> = running.buffer_unordered(CONCURRENT_REQUESTS_MAX).collect().await;
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

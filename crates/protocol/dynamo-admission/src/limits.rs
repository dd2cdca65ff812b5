//! The bounds of admission.

use core::time::Duration;

use dynamo_messages::{Options, Request};
use dynamo_types::limits::TIMEOUT_MS_MAX;

/// The bounds of admission. [`Limits::new`] gives those of a real node, each with its reason. The
/// simulator shrinks them until its small values count as large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The timeout of a request that names none.
    pub default_timeout: Duration,
    /// Puts up to this size never wait, unless they cause much indexing.
    pub small_put_bytes_max: usize,
    /// Gets of objects up to this size never wait.
    pub small_object_bytes_max: usize,
    /// Bytes of the large puts in progress, and separately of the large gets. A single larger
    /// object may start alone.
    pub started_bytes_max: usize,
    /// Once the large puts, or gets, of one turn copy this many bytes, the next one waits for a later turn.
    pub turn_bytes_max: usize,
    /// How many gets may wait.
    pub waiting_gets_max: usize,
    /// The memory of the small puts that wait because they cause much indexing. The listeners bound the large puts.
    pub waiting_small_put_bytes_max: usize,
    /// How many large keys the node remembers.
    pub large_keys_max: usize,
    /// Small requests of bulk work in progress, while other clients send at least `busy_rate` requests.
    pub bulk_requests_max: usize,
    /// In requests per second. At a lower rate, proportionally more bulk requests may be in progress.
    pub busy_rate: usize,
    /// How many listings, and separately how many administrative requests, start in one iteration.
    pub keyless_per_iteration_max: usize,
    /// How many listings, and separately how many administrative requests, may wait.
    pub waiting_keyless_max: usize,
    /// No listing starts while those in progress hold this many permits. Long pages take several.
    pub listing_permits_max: usize,
    /// Pipelined gets never wait while the replies on their connection are at most this size.
    pub small_reply_bytes_max: usize,
    /// The estimated reply bytes of the other pipelined gets in progress.
    pub pipelined_bytes_max: usize,
    /// The memory of the pipelined gets that wait.
    pub waiting_pipelined_bytes_max: usize,
}

impl Limits {
    /// The limits of a real node. Its listeners count the memory of every put that is longer than
    /// `small_put_bytes_max`.
    #[must_use]
    pub fn new(default_timeout: Duration, small_put_bytes_max: usize) -> Self {
        Self {
            default_timeout,
            small_put_bytes_max,
            // Hundreds of smaller objects fit into the memory for reads.
            small_object_bytes_max: 512 << 10,
            // Under half of a lane's queue, and a quarter of the disk's. More at once would only
            // share the same links and processor.
            started_bytes_max: 16 << 20,
            // Loading and copying so much takes up to 5 ms, and a small get lives through five turns.
            turn_bytes_max: 1 << 20,
            // More than can be served within any usual timeout.
            waiting_gets_max: 256,
            // Indexing so much takes about a second, and longer with arrays.
            waiting_small_put_bytes_max: 32 << 20,
            // A forgotten key only costs one get out of turn.
            large_keys_max: 1024,
            // About a millisecond of work, and still enough to share a sync of the disk.
            bulk_requests_max: 16,
            // A client that waits for each reply exceeds this. Four requests per second allow the default
            // concurrency of a restore.
            busy_rate: 64,
            // Each may walk all partitions, which takes about half a millisecond.
            keyless_per_iteration_max: 2,
            // So many take two seconds, and up to 10 MiB. The limits of the listeners would not
            // suffice, because each native client has its own.
            waiting_keyless_max: 4096,
            // More than the threads that read the pages can serve.
            listing_permits_max: 16,
            // By default, `limits.requests_max` such replies fit into `pipelined_bytes_max`.
            small_reply_bytes_max: 2 << 10,
            // A few rounds of the sockets move this much.
            pipelined_bytes_max: 8 << 20,
            // Eight clients with 1,024 gets of short keys each.
            waiting_pipelined_bytes_max: 10 << 20,
        }
    }

    /// The timeout of a request; `None` if the request names an invalid one.
    pub(crate) fn timeout(&self, options: &Options) -> Option<Duration> {
        let Some(ms) = options.timeout_ms else { return Some(self.default_timeout) };
        (1..=TIMEOUT_MS_MAX).contains(&ms).then(|| Duration::from_millis(ms.into()))
    }

    /// What a pipelined get counts as. The class of large reads limits the gets of larger objects.
    pub(crate) fn pipelined_weight(&self, reply_bytes: usize) -> usize {
        reply_bytes.min(self.small_object_bytes_max)
    }

    /// The timeout of a request, but at most the default. An invalid timeout counts as the default,
    /// so that the request still reaches the state machine, which reports the error.
    pub(crate) fn capped_timeout(&self, request: &mut Request) -> Duration {
        let own = request.options_mut().and_then(|options| self.timeout(options));
        own.map_or(self.default_timeout, |own| own.min(self.default_timeout))
    }
}

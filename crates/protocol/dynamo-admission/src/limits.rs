//! The bounds of admission.

use core::time::Duration;

use dynamo_messages::Options;
use dynamo_types::limits::TIMEOUT_MS_MAX;

/// The bounds of admission. [`Limits::new`] gives those of a real node, each with its reason. The
/// simulator shrinks them until its small values count as large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The timeout of a request that names none.
    pub default_timeout: Duration,
    /// Puts up to this size never wait.
    pub small_put_bytes_max: usize,
    /// Gets of objects up to this size never wait.
    pub small_object_bytes_max: usize,
    /// Bytes of the large puts in progress, and separately of the large gets. A single larger
    /// object may start alone.
    pub started_bytes_max: usize,
    /// Once the large puts, or gets, of one turn copy this many bytes, the next one waits for a later turn.
    pub turn_bytes_max: usize,
    /// How many gets may wait. The listeners bound the puts, by their memory and their requests.
    pub waiting_gets_max: usize,
    /// How many large keys the node remembers.
    pub large_keys_max: usize,
    /// Small requests of bulk work in progress, while other clients send requests.
    pub bulk_requests_max: usize,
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
            // A forgotten key only costs one get out of turn.
            large_keys_max: 1024,
            // About a millisecond of work, and still enough to share a sync of the disk.
            bulk_requests_max: 16,
        }
    }

    /// The timeout of a request; `None` if the request names an invalid one.
    pub(crate) fn timeout(&self, options: &Options) -> Option<Duration> {
        let Some(ms) = options.timeout_ms else { return Some(self.default_timeout) };
        (1..=TIMEOUT_MS_MAX).contains(&ms).then(|| Duration::from_millis(ms.into()))
    }
}

//! Bounds that every layer knows, each with its reason.

/// Bytes of a bucket name. It must fit a path segment and a metric label.
pub const BUCKET_BYTES_MAX: usize = 64;
/// Bytes of a key. With percent-encoding it must fit an HTTP request line.
pub const KEY_BYTES_MAX: usize = 1024;
/// Bytes of a sealed context as text. It must fit an HTTP header, and common servers refuse lines
/// beyond 8 KiB.
pub const CONTEXT_TEXT_BYTES_MAX: usize = 4096;
/// Contexts that one put may carry: one for each reply that the client merged.
pub const CONTEXTS_PER_PUT_MAX: usize = 16;
/// Bytes of a content type. It is a short header value, stored with every sibling.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;
/// The highest setting for [`Limits::value_bytes_max`], in bytes. A frame must hold the value.
pub const VALUE_BYTES_CEILING: usize = 16 << 20;
/// Bytes that all versions of an object may take together. A put that would exceed them is refused;
/// merges never are (protocol rule 7). A reply with all versions then fits into a frame, and a value
/// of the largest configurable size still fits beside small ones.
pub const OBJECT_BYTES_MAX: usize = 17 << 20;
/// Keys in one page of a listing. Such a page stays well below the size of a frame.
pub const LIST_LIMIT_MAX: u32 = 1000;
/// The longest timeout of a request, in milliseconds. After a minute the client has given up.
pub const TIMEOUT_MS_MAX: u32 = 60_000;

/// Bounds that an operator can set. They must be equal on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The largest value of a put, in bytes; at most [`VALUE_BYTES_CEILING`].
    pub value_bytes_max: usize,
    /// A put is refused if its key already holds this many siblings and the put replaces none of
    /// them. Merges are never refused (protocol rule 7).
    pub siblings_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { value_bytes_max: 1 << 20, siblings_max: 100 }
    }
}

/// The databases that Redis clients can select: as many as Redis has by default.
pub const REDIS_DATABASES: u32 = 16;

/// The first of [`REDIS_DATABASES`] further databases, which are linearizable. No program that was set
/// up for a default Redis selects one by accident.
pub const LINEARIZABLE_REDIS_DATABASES_FROM: u32 = 100;

/// Bytes of a value in a linearizable bucket. Replicas write it twice, and the other requests of its
/// partition wait for the vote on it.
pub const LINEARIZABLE_VALUE_BYTES_MAX: usize = 1 << 20;

/// Keys in one commit or snapshot. The leader reads them all for one batch, and each may have 1 MiB.
pub const TRANSACTION_KEYS_MAX: usize = 32;
/// Bytes of all values of a commit. They share one Paxos entry, like the largest single value.
pub const COMMIT_BYTES_MAX: usize = LINEARIZABLE_VALUE_BYTES_MAX;
/// Bytes of all values of a snapshot. It cannot have pages, so this bounds its reply.
pub const SNAPSHOT_BYTES_MAX: usize = 4 << 20;

//! The optional features of a node.

use alloc::sync::Arc;
use core::num::NonZeroUsize;
use core::time::Duration;

use dynamo_datatypes::Interpreter;
use dynamo_repair::budget::RepairRates;
use dynamo_replica::{CollectionSettings, LongWorkSettings};
use dynamo_types::Format;

/// The options of [`Node::with_options`](crate::Node::with_options). By default, each is `None` or `false`.
///
/// ```
/// let mut options = dynamo_protocol::NodeOptions::default();
/// options.record_cache_bytes = Some(64 << 20);
/// ```
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NodeOptions {
    /// Makes w count failure zones in the puts that this node coordinates: copies in one zone count
    /// once, and hints go to zones without a copy. An acknowledged write then survives the loss of
    /// any w - 1 zones, and a put fails if fewer than w zones can be reached.
    ///
    /// Set this on all nodes of the cluster, because it also changes where gets look for hints.
    pub count_copies_by_zone: bool,
    /// Whether the shell looks for members at addresses beyond the genesis. If the node is a lone
    /// replica that has lost its disk, it then neither serves clients nor can be forced before a member
    /// has answered. If it is new, it waits for the [dial time](Self::dial_time) before it believes the
    /// first members.
    pub expect_members_at_seeds: bool,
    /// How long all nodes must stay reachable before this node assumes that it has all their hints
    /// (protocol rule 5). Expired versions stay on disk at least that long. If the period is too short, a
    /// renewal may come too late for its value. `None` means
    /// [`SETTLING_PERIOD_DEFAULT`](crate::SETTLING_PERIOD_DEFAULT).
    pub settling_period: Option<Duration>,
    /// How long a running member may take to dial this node, and this node to ask its seeds. A node
    /// that may have missed a removal waits this long for members that it does not know, before it takes
    /// settings or other decisions from its peers (protocol rule 14). With `None` it waits half a
    /// second, and only while a member that it knows is missing.
    pub dial_time: Option<Duration>,
    /// The format that this node used before it lost its disk. If all nodes have lost theirs, the cluster starts
    /// over in the format of its genesis. It then rises to this one without waiting for the return window.
    pub former_format: Option<Format>,
    /// Caches recently used records of up to 4,000 bytes in about this much memory, at most 1 GiB. A
    /// get or put of such a record then needs no [`Effect::Load`](crate::Effect::Load).
    ///
    /// Set this only if nothing but this node changes its rows.
    pub record_cache_bytes: Option<usize>,
    /// Makes a command on a large set, hash or sorted set cost about as much as on a small one: the node
    /// keeps the collections in use decoded, and sends and stores their changes as patches. It needs the
    /// [record cache](Self::record_cache_bytes) too.
    ///
    /// Once any node of a cluster has set this, **the shells of all nodes must
    /// [join tails](crate::rows::join_tails)**, as [`MemoryDisk`](crate::MemoryDisk) does.
    pub collections: Option<CollectionSettings>,
    /// The size limit for collections outside linearizable buckets. With `None`, the limit on values applies.
    pub collection_bytes_max: Option<usize>,
    /// Gives each event-loop iteration a budget for the commands of typed values, and leaves longer work to
    /// the shell. With `None`, all commands run immediately.
    ///
    /// After the effects of each iteration, the shell must then [poll](crate::Node::poll_long_work) for such
    /// work. It must also give each iteration its own time, and all events of an iteration the same time.
    pub long_work: Option<LongWorkSettings>,
    /// Lets the node run [scripts](dynamo_datatypes::Command::Script). Give all nodes of a cluster the same
    /// kind of interpreter, because a script runs at its key's primary replica.
    pub interpreter: Option<Arc<dyn Interpreter>>,
    /// Makes the node keep a trace of what it does with typed values, for a checker. The trace grows
    /// until the shell [takes it](crate::Node::take_type_traces).
    pub trace_types: bool,
    /// Messages with at least this many bytes of values travel on foreground [lane](crate::Lane) 1. `None`
    /// means 64 KiB. Nodes need not agree on it.
    pub large_message_bytes: Option<NonZeroUsize>,
    /// Limits the rate of repair. [`Node::set_repair_rates`](crate::Node::set_repair_rates) changes the limits
    /// while the node runs.
    pub repair_rates: Option<RepairRates>,
    /// The memory for the names of recently written keys. With these names, a replica that has missed writes
    /// catches up without a scan. A write takes 27 bytes plus its bucket and key, until all replicas have it.
    /// With `None`, the node remembers no names.
    pub recent_writes_bytes: Option<usize>,
    /// Enables range reads in descending order. The I/O driver must then call
    /// [`Node::is_backward_scan`](crate::Node::is_backward_scan) for each scan. Set this on all nodes.
    pub backward_scans: bool,
    /// [Shares](crate::sharing) the limits on requests and change feeds between tenants. The I/O driver must then
    /// make each request's id with [`Tenant::request_id`](crate::sharing::Tenant::request_id).
    pub share_between_tenants: bool,
}

//! What the event loop reports about the node. Its gauges become metrics without further code.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_config::expiry::Expiries;
use dynamo_membership::{ClockOffset, MemberStatus};
use dynamo_overview::figures::ZoneView;
use dynamo_overview::findings::Level;
use dynamo_protocol::{FormatWait, HintCount};
use dynamo_types::{NodeId, WallTime};

use super::DiskReport;
use super::text::TextFormat;

/// Exports each gauge as `dynamo_` and its name, with its doc comment as the help text.
macro_rules! node_status {
    (gauges { $($(#[doc = $help:literal])+ $gauge:ident: $type:ty,)* } other { $($other:tt)* }) => {
        /// The node's state, for health and metrics.
        #[derive(Debug, Clone, Default)]
        pub struct NodeStatus {
            $($(#[doc = $help])+ pub $gauge: $type,)*
            $($other)*
        }

        pub(super) fn render(page: &mut TextFormat, status: &NodeStatus) {
            $(
                let name = concat!("dynamo_", stringify!($gauge));
                page.gauge(name, concat!($($help),+).trim_start(), status.$gauge);
            )*
        }
    };
}

node_status! {
    gauges {
        /// Background work allowed now, in percent. It falls while requests are slow.
        background_share: u8,
        /// How unreliable this node's judgement of others is: 0 is healthy, 8 is worst.
        local_health: u8,
        /// The most steps that commands have taken in one turn of the state machine, since the start.
        turn_steps_max: u64,
        /// Client requests that wait for an answer.
        requests_waiting: usize,
        /// Bytes of the large records that reads in progress hold.
        read_memory_bytes: usize,
        /// Bytes of the large puts and copies from other nodes that are in progress.
        peer_write_bytes: usize,
        /// Connections of native clients.
        client_links: usize,
        /// Copies of partitions on this node that may lack acknowledged writes.
        incomplete_partitions: usize,
        /// Deleted records that this node keeps until every replica has stored the delete.
        deleted_records: usize,
        /// Intervals in the dot clocks of this node's partitions.
        dot_clock_intervals: usize,
        /// Intervals in the horizons, which list the garbage-collected versions of each partition.
        horizon_intervals: usize,
        /// Age of the oldest settled point. What has expired in this time stays on disk.
        settled_age_seconds: u64,
        /// Partitions in transfer, or not where the committed layout wants them.
        unsettled_partitions: usize,
        /// Partitions that this node no longer owns and still holds records of.
        leftover_partitions: usize,
        /// 1 if the index of names covers all records. At 0, listings read all buckets.
        index_complete: u8,
        /// 1 if the sorted index covers all records. At 0, other replicas must answer range reads.
        sorted_index_complete: u8,
        /// Revoked certificates that this node knows.
        revocations: usize,
        /// The format that this node stores and sends.
        format: u16,
    }
    other {
        /// When this process started the node.
        pub started_at: Option<WallTime>,
        /// The kinds of findings in the latest periodic health check. `None` before the first check.
        pub findings: Option<Vec<(&'static str, Level)>>,
        /// The state machine's counters and those of the links, by name.
        pub counters: Vec<(&'static str, u64)>,
        /// CPU time of the state machine's thread, if the system reports it.
        pub thread_cpu: Option<Duration>,
        /// How far the disk has fallen behind, and what was refused because of it.
        pub disk: DiskReport,
        /// The counters of anti-entropy, by name.
        pub anti_entropy: Vec<(&'static str, u64)>,
        /// Other members to which this node has no connection.
        pub unreachable: Vec<NodeId>,
        /// The unreachable members that are not judged down. A starting node is not ready until
        /// there are none.
        pub awaited: Vec<NodeId>,
        /// A member with which the handshake was refused, and why. Set only while no member is
        /// connected.
        pub shut_out: Option<(NodeId, String)>,
        /// The advice for a node that has not found its cluster. `None` for all other nodes.
        pub why_unknown: Option<String>,
        /// The number of members in each state of liveness, this node included.
        pub members_by_liveness: BTreeMap<&'static str, usize>,
        /// How far this node's wall clock is ahead of the cluster's time. `None` until the node has
        /// read the clocks of a majority.
        pub clock_offset: Option<ClockOffset>,
        /// Hints that this node keeps, by the member that they are for. Members without hints are
        /// omitted.
        pub hints: Vec<(NodeId, HintCount)>,
        /// What this node sees of each zone, by name.
        pub zones: BTreeMap<String, ZoneView>,
        /// When the certificates in use expire.
        pub expiries: Option<Expiries>,
        /// Bytes of all hints.
        pub hint_bytes: u64,
        /// This node's membership status, as far as this node knows.
        pub own_status: Option<MemberStatus>,
        /// Whether this process has yet to try its peers. Requests wait meanwhile.
        pub is_starting: bool,
        /// Whether all copies count in quorums, and equal those of the connected replicas.
        pub has_caught_up: bool,
        /// Whether this node has handed over everything. It still serves its clients, but they
        /// should use other nodes.
        pub is_retiring: bool,
        /// What keeps the next format waiting; `None` if this program knows no newer one.
        pub format_wait: Option<FormatWait>,
    }
}

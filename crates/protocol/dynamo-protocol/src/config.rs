//! The configuration of a node, and what its database held at the start.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_membership::{Formats, Genesis, GenesisError, GenesisMember};
use dynamo_repair::budget::BudgetConfig;
use dynamo_replica::ReplicaConfig;
use dynamo_ring::Layout;
use dynamo_types::{ClusterId, Format, Limits, NodeId};

pub use dynamo_replica::Recovered;

/// The default of [`NodeOptions::settling_period`](crate::NodeOptions::settling_period). Fallbacks have
/// this long to hand over their hints.
pub const SETTLING_PERIOD_DEFAULT: Duration = Duration::from_secs(600);

/// What people and other nodes need to know of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// The id by which events and effects name the member.
    pub node: NodeId,
    /// Its name for people.
    pub name: String,
    /// Where it speaks QUIC, `host:port`.
    pub address: String,
    /// Where it speaks HTTP, `host:port`.
    pub http_address: String,
    /// Its capacity, relative to the others.
    pub weight: u32,
    /// Its failure zone.
    pub zone: String,
}

impl From<&GenesisMember> for MemberInfo {
    fn from(member: &GenesisMember) -> Self {
        Self {
            node: member.node,
            name: member.name.clone(),
            address: member.address.clone(),
            http_address: member.http_address.clone(),
            weight: member.weight,
            zone: String::from(member.zone.as_str()),
        }
    }
}

/// The name and addresses that a node announces. If the members list others, the node tells them
/// its own, so that it can start again at another address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// Its name for people.
    pub name: String,
    /// Where it speaks QUIC, `host:port`.
    pub address: String,
    /// Where it speaks HTTP, `host:port`.
    pub http_address: String,
}

impl From<&MemberInfo> for Announcement {
    fn from(member: &MemberInfo) -> Self {
        Self {
            name: member.name.clone(),
            address: member.address.clone(),
            http_address: member.http_address.clone(),
        }
    }
}

/// The configuration of a node. The cluster's identity, secret, members and layout are those of the
/// genesis, and the same on all nodes.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// This node's identity.
    pub node: NodeId,
    /// The cluster's identity.
    pub cluster: ClusterId,
    /// The cluster's secret, from which contexts get their seal.
    pub cluster_secret: [u8; 32],
    /// The members of the genesis file, which are the cluster's seeds. Later changes come from the
    /// database and from other nodes.
    pub members: Vec<MemberInfo>,
    /// This node, if it is no genesis member. It announces itself as joining, and holds nothing
    /// until a committed plan admits it.
    pub joins: Option<MemberInfo>,
    /// What this node announces about itself. With `None`, it keeps what the members list.
    pub announcement: Option<Announcement>,
    /// The partition table of the genesis. Later transfers come from the database and from other
    /// nodes.
    pub layout: Layout,
    /// Bounds on what clients may put.
    pub limits: Limits,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Client requests in progress at once. Further requests are refused before any work: at 100 us
    /// each, 4,096 requests already mean 0.4 s of waiting.
    pub requests_max: usize,
    /// Bytes of values in client requests and replica writes in progress at once.
    pub bytes_in_flight_max: usize,
    /// Recent puts remembered for retries (protocol rule 7). At about 100 bytes each the default
    /// takes 25 MB, and covers ten minutes at 400 puts a second to this replica.
    pub retries_remembered_max: usize,
    /// Bytes of hints kept for other nodes, keys included. Above this bound, hints that count
    /// towards w are refused. Best-effort hints are refused above half of it.
    pub hint_bytes_max: u64,
    /// Bounds on background work.
    pub background: BudgetConfig,
    /// The formats of the node's disk and of its program.
    pub formats: Formats,
    /// Depth of the hash trees: 16^depth leaves for each partition. At 2 a tree takes 4.4 KB, and
    /// leaves stay small up to a million records a partition.
    pub tree_depth: u8,
}

impl NodeConfig {
    /// The configuration of a member of the genesis, with default limits and timing. All members
    /// need the same random secret.
    ///
    /// `format` is the format of the node's rows: [`Format::NEWEST`] in a new cluster. Store it with
    /// the rows, and update it at each [`Effect::FormatRaised`](crate::Effect::FormatRaised).
    ///
    /// # Errors
    /// If no cluster can start with this genesis.
    pub fn new(
        node: NodeId,
        genesis: &Genesis,
        cluster_secret: [u8; 32],
        format: Format,
    ) -> Result<Self, GenesisError> {
        genesis.validate()?;
        Ok(Self {
            node,
            cluster: genesis.cluster,
            cluster_secret,
            members: genesis.members.iter().map(MemberInfo::from).collect(),
            joins: None,
            announcement: None,
            layout: genesis.layout(),
            limits: Limits::default(),
            timing: Timing::default(),
            requests_max: 4096,
            bytes_in_flight_max: 256 << 20,
            retries_remembered_max: 250_000,
            hint_bytes_max: 1 << 30,
            background: BudgetConfig::default(),
            formats: Formats { in_use: format, newest: Format::NEWEST },
            tree_depth: 2,
        })
    }

    pub(crate) fn for_replica(&self) -> ReplicaConfig {
        ReplicaConfig {
            cluster_secret: self.cluster_secret,
            partition_count: self.layout.partition_count(),
            format: self.formats.in_use,
            tree_depth: self.tree_depth,
            bytes_in_flight_max: self.bytes_in_flight_max,
            hint_bytes_max: self.hint_bytes_max,
            retries_remembered_max: self.retries_remembered_max,
            retry_window: self.timing.retry_window,
        }
    }
}

/// Timeouts and intervals. Each field's text ends with the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Timeout of a request that does not bring its own; 2 s.
    pub request_timeout: Duration,
    /// How long a forwarded put waits for its coordinator before the next one is tried; 500 ms.
    pub hop_timeout: Duration,
    /// The shortest time before a get sends a hedge; 1 ms.
    pub hedge_delay_min: Duration,
    /// How long a put is remembered for retries; 10 minutes.
    pub retry_window: Duration,
    /// How often changed dot clocks are checkpointed; 10 s.
    pub checkpoint_interval: Duration,
    /// How long a get waits for late replies before it repairs; 100 ms.
    pub read_repair_wait: Duration,
    /// How long a replica may leave a put or a get unanswered before a fallback stands in for it;
    /// 500 ms.
    pub stand_in_delay: Duration,
    /// How often the roots of hash trees are compared with each other member; 10 s.
    pub anti_entropy_interval: Duration,
    /// Pause between finding a difference and repairing it; 2 s.
    pub anti_entropy_pause: Duration,
    /// Pause between two pieces of background work; 100 ms.
    pub background_interval: Duration,
    /// Pause between two pages of the scrub, unless the scrub is urgent; 1 s. At 1,024 rows a page,
    /// a million rows take a quarter of an hour.
    pub scrub_interval: Duration,
    /// How often the node compares members and bucket settings with one random other node; 1 s.
    pub gossip_period: Duration,
    /// How often one member is probed; 300 ms.
    pub probe_period: Duration,
    /// How long a probed member may take to answer before others are asked to probe it, at most a
    /// third of the period; 100 ms.
    pub probe_timeout: Duration,
    /// The shortest time between suspecting a member and judging it down; 1.5 s. It grows with the
    /// logarithm of the number of members.
    pub suspicion_min: Duration,
    /// How often the node passes on news about liveness while it has any; 200 ms.
    pub news_period: Duration,
    /// How often the node tells one of the members that are down about this verdict, so that a
    /// running one refutes it; 15 s.
    pub ask_down_period: Duration,
    /// How often a stalled transfer is tried again; 1 s.
    pub move_interval: Duration,
    /// How long a node must have seen no program of an older format before it begins the next one;
    /// 72 hours. Until then, every node can go back to the older program.
    pub return_window: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            request_timeout: Duration::from_secs(2),
            hop_timeout: Duration::from_millis(500),
            hedge_delay_min: Duration::from_millis(1),
            retry_window: Duration::from_secs(600),
            checkpoint_interval: Duration::from_secs(10),
            read_repair_wait: Duration::from_millis(100),
            stand_in_delay: Duration::from_millis(500),
            anti_entropy_interval: Duration::from_secs(10),
            anti_entropy_pause: Duration::from_secs(2),
            background_interval: Duration::from_millis(100),
            scrub_interval: Duration::from_secs(1),
            gossip_period: Duration::from_secs(1),
            probe_period: Duration::from_millis(300),
            probe_timeout: Duration::from_millis(100),
            suspicion_min: Duration::from_millis(1500),
            news_period: Duration::from_millis(200),
            ask_down_period: Duration::from_secs(15),
            move_interval: Duration::from_secs(1),
            return_window: Duration::from_secs(72 * 3600),
        }
    }
}

//! The most that a receiver accepts in a field, each with its reason.

use dynamo_types::Replication;

/// A bound on the siblings of a record. Records have at most a few hundred; the bound only rejects
/// absurd lists.
pub(super) const SIBLINGS_MAX: usize = 1 << 16;
/// A bound on lists of buckets or members. A cluster holds at most ten thousand buckets, and always
/// fewer members.
pub(super) const BUCKETS_MAX: usize = 10_000;
pub(super) const MEMBERS_MAX: usize = 10_000;
/// The partitions of the largest ring.
pub(super) const PARTITIONS_MAX: usize = 1 << 16;
/// The replicas in the largest partition table: 65,536 partitions with seven each.
pub(super) const TABLE_MAX: usize = (1 << 16) * Replication::MAX as usize;
/// The longest text for people, such as a name, a zone, an address or an explanation.
pub(super) const TEXT_BYTES_MAX: usize = 4096;
/// The longest name of a node or zone that `dynamo-membership` allows.
pub(super) const NAME_BYTES_MAX: usize = 260;
/// The largest number of nodes in a cluster.
pub(super) const HINT_HOLDERS_MAX: usize = 2048;
/// The longest name of a stage is `committed`.
pub(super) const STAGE_BYTES_MAX: usize = 16;
/// The members of a replica set.
pub(super) const SET_MAX: usize = Replication::MAX as usize;
/// The longest figures of one member: about 100 bytes for each of 2,048 other members.
pub(super) const FIGURES_BYTES_MAX: usize = 256 << 10;
/// The longest overview: 4 KiB for each of 2,048 members.
pub(super) const OVERVIEW_BYTES_MAX: usize = 8 << 20;
/// The largest number of keys in one scan reply. A scan returns a page of a listing, and some more
/// keys to make up for those that turn out to be deleted.
pub(super) const SCANNED_KEYS_MAX: usize = 1 << 14;
/// The longest encoded settings of one bucket. They usually take about twenty bytes.
pub(super) const BUCKET_ENTRY_BYTES_MAX: usize = 4096;
/// The longest gossip message. It lists as many members as a cluster can remember.
pub(super) const GOSSIP_BYTES_MAX: usize = 4 << 20;
/// The largest number of groups into which bucket settings can be divided.
pub(super) const BUCKET_GROUPS_MAX: usize = 256;
/// The largest number of clock reports in one message. The reports for the largest ring take
/// several messages.
pub(super) const CLOCK_REPORTS_MAX: usize = 4096;
/// The longest encoded partition configuration, request or answer. A configuration takes about 250
/// bytes, and a request or an answer contains one.
pub(super) const REGISTER_BYTES_MAX: usize = 4096;
/// The longest encoded layout. The largest one has 65,536 sets of seven nodes, which take less than
/// 4 MiB.
pub(super) const LAYOUT_BYTES_MAX: usize = 8 << 20;
/// The groups of partition configurations. A request for groups has one bit for each.
pub(super) const REGISTER_GROUPS_MAX: usize = u64::BITS as usize;
/// The fields of a secondary index. A node refuses more than three with an explanation, and keeps the link.
pub(super) const INDEX_FIELDS_MAX: usize = 16;
/// The indexes in one reply. A cluster has 256, but the sides of a network partition can each create as many.
pub(super) const INDEXES_MAX: usize = 1 << 14;

//! The target layout: one value for the whole cluster, merged by maximum.
//!
//! Only a commit or a cancel sets it. Every node stores the layout, and reconfigures its own
//! partitions until they match (protocol rule 8). So a commit that reached only one node is still
//! carried out completely in the end. Of two commits on the two sides of a network partition, the
//! later one wins, and neither stays half done.
//!
//! ```text
//! version 1 byte; lamport 8, author 8; those of the last cancel, 16; kind 1: 0 stay, 1 a layout
//! layout: N 1, partitions 4, nodes 2, nodes 8 each in ascending order,
//!         N numbers of nodes, 2 each, for each partition
//! tag 16
//! ```
//!
//! Numbers are big-endian. The tag is a BLAKE3 checksum over all bytes before it, so that a bit
//! that flips in one node's memory does not transfer data everywhere.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;
use dynamo_ring::ReplicaSet;
use dynamo_types::checksummed::{Checksummed, ChecksummedError};
use dynamo_types::cursor::{Cursor, CursorError};
use dynamo_types::{NodeId, PartitionCount, PartitionId, Replication};
use thiserror::Error;

use crate::members::Stamp;

const FORMAT: Checksummed = Checksummed { version: 2, purpose: "dynamo wanted layout 1" };
/// The greatest lamport of a stamp. Operators never make so many changes. Without this bound, one
/// flipped high bit could use up the stamps.
const LAMPORT_MAX: u64 = 1 << 48;
/// A change of N advances the stamp by more than any node commits while it is away. Otherwise that node's
/// change of a weight could win, and bring the former N back.
const RESIZE_STEP: u64 = 1 << 24;

/// The target layout: what operators want of all partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedLayout {
    /// Decides which of several target layouts is the latest.
    pub stamp: Stamp,
    /// The last cancel that the author knew of. It withdraws the admission of nodes that only
    /// earlier layouts admitted.
    pub cancelled: Stamp,
    /// The replica set of each partition, in order. `None` after a cancel: every partition stays
    /// where it is, and reconfigurations that are not decided are cancelled.
    pub sets: Option<Vec<ReplicaSet>>,
}

/// Why bytes cannot be decoded as a target layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeWantedError {
    /// A format of another program version.
    #[error("target layout has format version {0}")]
    Version(u8),
    /// The checksum does not match: the bytes were changed.
    #[error("target layout has a wrong checksum")]
    Tag,
    /// The bytes end inside a field.
    #[error("target layout ends inside a field")]
    Truncated,
    /// The kind is unknown.
    #[error("target layout has the unknown kind {0}")]
    Kind(u8),
    /// A stamp is above the greatest allowed one.
    #[error("target layout has an impossible stamp: {0}")]
    Lamport(u64),
    /// The layout is for another N or Q than this cluster's.
    #[error("target layout has n={replication} and {partitions} partitions, unlike this cluster")]
    Shape {
        /// The number of replicas that the bytes state.
        replication: u8,
        /// The number of partitions that the bytes state.
        partitions: u32,
    },
    /// The nodes do not form a replica set, or are not in order.
    #[error("target layout has an impossible replica set")]
    Set,
    /// More bytes follow the last field.
    #[error("{0} bytes follow the target layout")]
    Trailing(usize),
}

impl CursorError for DecodeWantedError {
    const TRUNCATED: Self = Self::Truncated;
}

impl ChecksummedError for DecodeWantedError {
    const VERSION: fn(u8) -> Self = Self::Version;
    const CHECKSUM: Self = Self::Tag;
    const TRAILING: fn(usize) -> Self = Self::Trailing;
}

type Reader<'a> = Cursor<'a, DecodeWantedError>;

impl WantedLayout {
    /// Creates the target layout that follows `earlier`, if there is one: with these replica sets,
    /// or, for a cancel, with none.
    #[must_use]
    pub fn after(earlier: Option<&Self>, author: NodeId, sets: Option<Vec<ReplicaSet>>) -> Self {
        let lamport = earlier.map_or(0, |earlier| earlier.stamp.lamport).saturating_add(1);
        let stamp = Stamp { lamport, author };
        let never = Stamp { lamport: 0, author: NodeId(0) };
        let before = earlier.map_or(never, |earlier| earlier.cancelled);
        let cancelled = if sets.is_none() { stamp } else { before };
        Self { stamp, cancelled, sets }
    }

    /// Like [`after`](Self::after), for sets that change N. This layout also wins against the later plans of
    /// nodes that have not heard of it.
    #[must_use]
    pub fn resizing(earlier: Option<&Self>, author: NodeId, sets: Vec<ReplicaSet>) -> Self {
        let mut layout = Self::after(earlier, author, Some(sets));
        layout.stamp.lamport = layout.stamp.lamport.saturating_add(RESIZE_STEP - 1);
        layout
    }

    /// The size of the sets; `None` after a cancel.
    #[must_use]
    pub fn replication(&self) -> Option<Replication> {
        self.sets.as_ref()?.first().map(ReplicaSet::replication)
    }

    /// The replica set that a partition is to have; `None` if it stays where it is.
    #[must_use]
    pub fn set_of(&self, partition: PartitionId) -> Option<ReplicaSet> {
        self.sets.as_ref()?.get(usize::from(partition.0)).copied()
    }

    /// Whether a node is to hold any partition.
    #[must_use]
    pub fn names(&self, node: NodeId) -> bool {
        self.sets.iter().flatten().any(|set| set.contains(node))
    }

    /// The canonical bytes: equal values have equal ones.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        FORMAT.encode(|out| {
            for stamp in [self.stamp, self.cancelled] {
                out.extend_from_slice(&stamp.lamport.to_be_bytes());
                out.extend_from_slice(&stamp.author.0.to_be_bytes());
            }
            match &self.sets {
                None => out.push(0),
                Some(sets) => {
                    out.push(1);
                    put_sets(out, sets);
                }
            }
        })
    }

    /// Reads the canonical bytes of a cluster with this Q and N.
    ///
    /// # Errors
    /// Refuses every sequence of bytes that [`encode`](Self::encode) does not write for such a
    /// cluster.
    pub fn decode(
        bytes: &[u8],
        count: PartitionCount,
        replication: Replication,
    ) -> Result<Self, DecodeWantedError> {
        let layout = Self::decode_any_size(bytes, count)?;
        match layout.replication().filter(|n| *n != replication) {
            Some(n) => {
                Err(DecodeWantedError::Shape { replication: n.get(), partitions: count.get() })
            }
            None => Ok(layout),
        }
    }

    /// Like [`decode`](Self::decode), for a cluster whose N may have changed.
    ///
    /// # Errors
    /// See [`decode`](Self::decode).
    pub fn decode_any_size(bytes: &[u8], count: PartitionCount) -> Result<Self, DecodeWantedError> {
        FORMAT.decode(bytes, |reader| {
            let (stamp, cancelled) = (read_stamp(reader)?, read_stamp(reader)?);
            let sets = match reader.byte()? {
                0 => None,
                1 => Some(read_sets(reader, count)?),
                other => return Err(DecodeWantedError::Kind(other)),
            };
            Ok(Self { stamp, cancelled, sets })
        })
    }

    /// A digest of the whole value.
    #[must_use]
    pub fn digest(&self) -> u128 {
        u128::from_be_bytes(FORMAT.checksum(&self.encode()))
    }
}

/// Later stamps are greater. If an author ever used a stamp twice, all nodes would still choose the
/// same value.
impl Ord for WantedLayout {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = self.stamp.cmp(&other.stamp);
        let order = order.then_with(|| self.sets.cmp(&other.sets));
        order.then_with(|| self.cancelled.cmp(&other.cancelled))
    }
}

impl PartialOrd for WantedLayout {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn read_stamp(reader: &mut Reader<'_>) -> Result<Stamp, DecodeWantedError> {
    let lamport = reader.u64()?;
    if lamport > LAMPORT_MAX {
        return Err(DecodeWantedError::Lamport(lamport));
    }
    let author = NodeId(reader.u64()?);
    Ok(Stamp { lamport, author })
}

fn put_sets(out: &mut Vec<u8>, sets: &[ReplicaSet]) {
    let nodes: BTreeSet<NodeId> = sets.iter().flatten().collect();
    let nodes: Vec<NodeId> = nodes.into_iter().collect();
    let n = sets.first().map_or(0, ReplicaSet::len);
    out.push(u8::try_from(n).expect("at most 7"));
    out.extend_from_slice(&u32::try_from(sets.len()).expect("at most 2^16").to_be_bytes());
    out.extend_from_slice(&u16::try_from(nodes.len()).expect("at most 2,048").to_be_bytes());
    for node in &nodes {
        out.extend_from_slice(&node.0.to_be_bytes());
    }
    for node in sets.iter().flatten() {
        let number = nodes.binary_search(&node).expect("all nodes of all sets");
        out.extend_from_slice(&u16::try_from(number).expect("below their count").to_be_bytes());
    }
}

fn read_sets(
    reader: &mut Reader<'_>,
    count: PartitionCount,
) -> Result<Vec<ReplicaSet>, DecodeWantedError> {
    use DecodeWantedError as Error;
    let n = reader.byte()?;
    let partitions = reader.u32()?;
    if Replication::new(n).is_err() || partitions != count.get() {
        return Err(Error::Shape { replication: n, partitions });
    }
    let nodes = reader.u16()?;
    let nodes = (0..nodes).map(|_| reader.u64().map(NodeId));
    let nodes = nodes.collect::<Result<Vec<NodeId>, Error>>()?;
    if !nodes.is_sorted_by(|a, b| a < b) {
        return Err(Error::Set);
    }
    let mut used = BTreeSet::new();
    let mut sets = Vec::with_capacity(partitions as usize);
    for _ in 0..partitions {
        let mut set = Vec::with_capacity(usize::from(n));
        for _ in 0..n {
            let number = reader.u16()?;
            set.push(*nodes.get(usize::from(number)).ok_or(Error::Set)?);
            used.insert(number);
        }
        sets.push(ReplicaSet::new(&set).map_err(|_| Error::Set)?);
    }
    // Refuse nodes that no set contains, or one layout would have two encodings.
    if used.len() != nodes.len() {
        return Err(Error::Set);
    }
    Ok(sets)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(lamport: u64, sets: Option<Vec<ReplicaSet>>) -> WantedLayout {
        let stamp = |lamport| Stamp { lamport, author: NodeId(7) };
        WantedLayout { stamp: stamp(lamport), cancelled: stamp(lamport - 2), sets }
    }

    fn set(nodes: [u64; 3]) -> ReplicaSet {
        ReplicaSet::new(&nodes.map(NodeId)).unwrap()
    }

    fn shape() -> (PartitionCount, Replication) {
        (PartitionCount::new(2).unwrap(), Replication::new(3).unwrap())
    }

    #[test]
    fn a_layout_reads_back_and_a_flipped_bit_is_refused() {
        let (q, n) = shape();
        for sets in [None, Some(Vec::from([set([3, 1, 2]), set([9, 2, 3])]))] {
            let wanted = wanted(5, sets);
            let bytes = wanted.encode();
            assert_eq!(WantedLayout::decode(&bytes, q, n), Ok(wanted));
            for at in 0..bytes.len() {
                let mut flipped = bytes.to_vec();
                flipped[at] ^= 4;
                assert!(WantedLayout::decode(&flipped, q, n).is_err(), "byte {at}");
                assert!(WantedLayout::decode(&bytes[..at], q, n).is_err(), "{at} bytes");
            }
        }
    }

    #[test]
    fn a_layout_for_a_cluster_of_another_size_is_refused() {
        let (_, n) = shape();
        let bytes = wanted(5, Some(Vec::from([set([3, 1, 2]), set([9, 2, 3])]))).encode();
        let refused = WantedLayout::decode(&bytes, PartitionCount::new(4).unwrap(), n);
        assert_eq!(refused, Err(DecodeWantedError::Shape { replication: 3, partitions: 2 }));
    }

    #[test]
    fn every_later_layout_remembers_a_cancel() {
        let sets = Some(Vec::from([set([3, 1, 2]), set([9, 2, 3])]));
        let [first, cancel, last] = [sets.clone(), None, sets]
            .into_iter()
            .scan(None, |before, sets| {
                *before = Some(WantedLayout::after(before.as_ref(), NodeId(1), sets));
                before.clone()
            })
            .collect::<Vec<_>>()
            .try_into()
            .unwrap();
        assert!(first < cancel && cancel < last);
        assert_eq!(last.cancelled, cancel.stamp);
        assert!(first.cancelled < first.stamp);
    }

    #[test]
    fn the_later_layout_is_greater() {
        let sets = Some(Vec::from([set([3, 1, 2]), set([9, 2, 3])]));
        assert!(wanted(6, None) > wanted(5, sets));
    }
}

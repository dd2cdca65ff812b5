//! The bytes of a ring. Numbers are big-endian.
//!
//! ```text
//! version: 1 byte    replicas: 1 byte    partitions: 4 bytes    nodes: 2 bytes
//! per node:          weight: 4 bytes     name and zone, each behind a length of 1 byte
//! per partition:     the place of each replica in the list of nodes: 2 bytes
//! checksum:          the BLAKE3 hash of all bytes before it
//! ```

use alloc::vec;
use alloc::vec::Vec;

use dynamo_types::{NodeId, PartitionCount, Replication};
use thiserror::Error;

use super::{Ring, RingNode, checked};
use crate::layout::Layout;
use crate::replica_set::ReplicaSet;

const VERSION: u8 = 1;

/// Why bytes cannot be read as a ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeRingError {
    /// The bytes were cut short or changed, or never were a ring.
    #[error("ring has a wrong checksum")]
    Checksum,
    /// A later release wrote the bytes.
    #[error("ring has format version {0}, not {VERSION}")]
    Version(u8),
    /// The checksum is right, but [`Ring::to_bytes`] did not write these bytes.
    #[error("ring has impossible nodes or replica sets")]
    Malformed,
}

impl Ring {
    /// The nodes and the placement, with a checksum: about two bytes per replica of a partition.
    /// Equal rings have equal bytes on every platform.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let short = |number| u16::try_from(number).expect("nodes are few").to_be_bytes();
        let mut out = vec![VERSION, self.layout.replication().get()];
        out.extend(self.layout.partition_count().get().to_be_bytes());
        out.extend(short(self.nodes.len()));
        for node in self.nodes() {
            out.extend(node.weight.to_be_bytes());
            for name in [node.name.as_str(), node.zone.as_str()] {
                out.push(u8::try_from(name.len()).expect("names are checked"));
                out.extend(name.as_bytes());
            }
        }
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in self.layout.iter().flat_map(|(_, set)| set) {
            out.extend(short(ids.binary_search(&node).expect("replicas are nodes of the ring")));
        }
        let checksum = blake3::hash(&out);
        out.extend(checksum.as_bytes());
        out
    }

    /// Restores a ring from [`to_bytes`](Self::to_bytes). It does not run the solver, so every
    /// release restores the same placement.
    ///
    /// # Errors
    /// Refuses damaged bytes and those of an unknown format.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeRingError> {
        let parts = bytes.split_last_chunk::<{ blake3::OUT_LEN }>();
        match parts.filter(|(body, checksum)| blake3::hash(body) == **checksum) {
            Some(([VERSION, rest @ ..], _)) => read_ring(rest).ok_or(DecodeRingError::Malformed),
            Some(([version, ..], _)) => Err(DecodeRingError::Version(*version)),
            Some(([], _)) => Err(DecodeRingError::Malformed),
            None => Err(DecodeRingError::Checksum),
        }
    }
}

fn read_ring(mut bytes: &[u8]) -> Option<Ring> {
    let rest = &mut bytes;
    let replication = Replication::new(u8::from_be_bytes(read(rest)?)).ok()?;
    let partition_count = PartitionCount::new(u32::from_be_bytes(read(rest)?)).ok()?;
    let mut nodes = Vec::new();
    for _ in 0..u16::from_be_bytes(read(rest)?) {
        let weight = u32::from_be_bytes(read(rest)?);
        nodes.push(RingNode::new(read_name(rest)?).in_zone(read_name(rest)?).with_weight(weight));
    }
    let ids: Vec<NodeId> = nodes.iter().map(|node| NodeId::named(&node.name)).collect();
    let mut sets = Vec::new();
    for _ in partition_count.partitions() {
        let replica = |_| ids.get(usize::from(u16::from_be_bytes(read(rest)?))).copied();
        let replicas: Vec<NodeId> = (0..replication.get()).map(replica).collect::<Option<_>>()?;
        sets.push(ReplicaSet::new(&replicas).ok()?);
    }
    let layout = Layout::new(partition_count, replication, sets, 1).ok()?;
    rest.is_empty().then_some(Ring { nodes: checked(nodes).ok()?, layout })
}

fn read<const BYTES: usize>(rest: &mut &[u8]) -> Option<[u8; BYTES]> {
    rest.split_off(..BYTES)?.try_into().ok()
}

fn read_name<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let [length] = read(rest)?;
    str::from_utf8(rest.split_off(..usize::from(length))?).ok()
}

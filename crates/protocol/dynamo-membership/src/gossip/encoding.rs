//! The canonical bytes of members, and of the messages that carry them.
//!
//! ```text
//! message: version 1 byte, kind 1 byte, body, tag 16 bytes
//!   0 digest:  fingerprint 16 bytes
//!   1 summary: count 4 bytes, per node: id 8 bytes, fingerprint of its entry 8 bytes
//!   2 entries: count 4 bytes, entries; count 4 bytes, ids that are wanted, 8 bytes each
//! entry: id 8 bytes, status 1 byte, lamport 8 bytes, author 8 bytes, weight 4 bytes,
//!        name, address, HTTP address, zone: length 2 bytes and bytes each
//! ```
//!
//! Numbers are big-endian, and nodes are in ascending order. The tag is a BLAKE3 checksum over all
//! bytes before it, so that a bit that flips in one node's memory does not spread to all nodes.
//! Decoding also checks that values are plausible, as far as one message shows it.
//! [`check_plausible`] compares them with the known members.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_ring::Zone;
use dynamo_types::NodeId;
use dynamo_types::checksummed::{Checksummed, ChecksummedError};
use dynamo_types::cursor::{Cursor, CursorError};
use thiserror::Error;

use crate::genesis::is_text;
use crate::members::{Member, MemberDetails, MemberStatus, Members, Stamp};

const FORMAT: Checksummed = Checksummed { version: 1, purpose: "dynamo gossip 1" };

/// The most nodes that a cluster remembers, removed ones included: twice as many as the largest
/// layout has. At 900 bytes each, a message stays below 4 MiB.
pub const MEMBERS_KNOWN_MAX: usize = 4096;

/// The most changes by which a received stamp may be ahead of all known ones. Operators do not make
/// four billion changes while a node is away, but a flipped high bit can look like that. Accepted,
/// it would use up the stamps for good.
const LAMPORT_JUMP_MAX: u64 = 1 << 32;

/// The digest of all members.
pub type Fingerprint = [u8; 16];

/// The digest of one node's entry.
pub(super) type EntryDigest = [u8; 8];

/// Why a message about members is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeGossipError {
    /// A format of another program version.
    #[error("message has format version {0}")]
    Version(u8),
    /// The checksum does not match: the message was changed on its way.
    #[error("message has a wrong checksum")]
    Tag,
    /// The kind of message is unknown.
    #[error("message has the unknown kind {0}")]
    Kind(u8),
    /// The bytes end inside a field.
    #[error("message ends inside a field")]
    Truncated,
    /// The message counts more nodes than a cluster can have, or than its bytes can hold.
    #[error("message has an impossible node count: {0}")]
    Count(u32),
    /// The nodes are not in ascending order.
    #[error("message does not name nodes in ascending order")]
    Order,
    /// The status is unknown.
    #[error("member has the unknown status {0}")]
    Status(u8),
    /// A name, address or zone is not UTF-8, is empty or too long, or has control characters.
    #[error("member has a malformed name, address or zone")]
    Text,
    /// A member has weight 0, with which it would hold nothing.
    #[error("member has weight 0")]
    Weight,
    /// A stamp is too far ahead of all known ones.
    #[error("member has the stamp {stamp}, far beyond the latest known {known}")]
    Lamport {
        /// The stamp's number.
        stamp: u64,
        /// The latest number known to this node.
        known: u64,
    },
    /// The cluster would have more members than it can.
    #[error("message would raise the number of members to {0}")]
    TooMany(usize),
    /// More bytes follow the last field.
    #[error("{0} bytes follow the message")]
    Trailing(usize),
}

impl CursorError for DecodeGossipError {
    const TRUNCATED: Self = Self::Truncated;
}

impl ChecksummedError for DecodeGossipError {
    const VERSION: fn(u8) -> Self = Self::Version;
    const CHECKSUM: Self = Self::Tag;
    const TRAILING: fn(usize) -> Self = Self::Trailing;
}

type Reader<'a> = Cursor<'a, DecodeGossipError>;

/// A message between two nodes about members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum GossipMessage {
    /// The digest of all members that the sender knows.
    Digest(Fingerprint),
    /// The digest of each member that the sender knows.
    Summary(Vec<(NodeId, EntryDigest)>),
    /// Entries of members, and the nodes whose entries the sender asks for.
    Entries { entries: Vec<(NodeId, Member)>, wanted: Vec<NodeId> },
}

impl GossipMessage {
    pub(super) fn encode(&self) -> Bytes {
        FORMAT.encode(|out| match self {
            Self::Digest(fingerprint) => {
                out.push(0);
                out.extend_from_slice(fingerprint);
            }
            Self::Summary(nodes) => {
                out.push(1);
                put_count(out, nodes.len());
                for (node, digest) in nodes {
                    out.extend_from_slice(&node.0.to_be_bytes());
                    out.extend_from_slice(digest);
                }
            }
            Self::Entries { entries, wanted } => {
                out.push(2);
                put_count(out, entries.len());
                for (node, member) in entries {
                    put_entry(out, *node, member);
                }
                put_count(out, wanted.len());
                for node in wanted {
                    out.extend_from_slice(&node.0.to_be_bytes());
                }
            }
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeGossipError> {
        FORMAT.decode(bytes, Self::read)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeGossipError> {
        Ok(match reader.byte()? {
            0 => Self::Digest(reader.array()?),
            1 => Self::Summary(read_nodes(reader, 16, |reader| {
                Ok((NodeId(reader.u64()?), reader.array()?))
            })?),
            2 => Self::Entries {
                entries: read_nodes(reader, ENTRY_BYTES_MIN, read_entry)?,
                wanted: read_nodes(reader, 8, |reader| Ok((NodeId(reader.u64()?), ())))?
                    .into_iter()
                    .map(|(node, ())| node)
                    .collect(),
            },
            other => return Err(DecodeGossipError::Kind(other)),
        })
    }
}

impl Members {
    /// The canonical bytes of all members, as they are stored on disk: a message with all entries
    /// that asks for none.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let entries = self.iter().map(|(node, member)| (node, member.clone())).collect();
        GossipMessage::Entries { entries, wanted: Vec::new() }.encode()
    }

    /// Reads canonical bytes.
    ///
    /// # Errors
    /// Refuses every sequence of bytes that [`encode`](Self::encode) does not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeGossipError> {
        match GossipMessage::decode(bytes)? {
            GossipMessage::Entries { entries, wanted } if wanted.is_empty() => {
                let mut members = Self::new();
                for (node, member) in &entries {
                    members.merge_member(*node, member);
                }
                Ok(members)
            }
            GossipMessage::Digest(_) => Err(DecodeGossipError::Kind(0)),
            GossipMessage::Summary(_) => Err(DecodeGossipError::Kind(1)),
            GossipMessage::Entries { .. } => Err(DecodeGossipError::Kind(2)),
        }
    }
}

/// The digest of all members: equal members have equal fingerprints.
#[must_use]
pub fn fingerprint(members: &Members) -> Fingerprint {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"dynamo members 1");
    for (node, member) in members.iter() {
        // No separator is needed, since entries contain the lengths of their parts.
        hasher.update(&entry_bytes(node, member));
    }
    *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// The digest of one entry.
pub(super) fn entry_digest(node: NodeId, member: &Member) -> EntryDigest {
    let hash = blake3::hash(&entry_bytes(node, member));
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// Checks entries against the known members. A message may be intact and still come from a node
/// whose memory is faulty.
pub(super) fn check_plausible(
    entries: &[(NodeId, Member)],
    known: &Members,
) -> Result<(), DecodeGossipError> {
    let latest = known.iter().map(|(_, member)| member.stamp.lamport).max().unwrap_or(0);
    for (_, member) in entries {
        let stamp = member.stamp.lamport;
        if stamp > latest.saturating_add(LAMPORT_JUMP_MAX) {
            return Err(DecodeGossipError::Lamport { stamp, known: latest });
        }
    }
    let new = entries.iter().filter(|(node, _)| known.get(*node).is_none()).count();
    let count = known.iter().count() + new;
    if count > MEMBERS_KNOWN_MAX { Err(DecodeGossipError::TooMany(count)) } else { Ok(()) }
}

/// The length of an entry whose texts are all empty.
const ENTRY_BYTES_MIN: usize = 8 + 1 + 8 + 8 + 4 + 4 * 2;

fn entry_bytes(node: NodeId, member: &Member) -> Vec<u8> {
    let mut out = Vec::new();
    put_entry(&mut out, node, member);
    out
}

fn put_entry(out: &mut Vec<u8>, node: NodeId, member: &Member) {
    out.extend_from_slice(&node.0.to_be_bytes());
    out.push(match member.status {
        MemberStatus::Joining => 0,
        MemberStatus::Active => 1,
        MemberStatus::Leaving => 2,
        MemberStatus::Removed => 3,
    });
    out.extend_from_slice(&member.stamp.lamport.to_be_bytes());
    out.extend_from_slice(&member.stamp.author.0.to_be_bytes());
    let details = &member.details;
    out.extend_from_slice(&details.weight.to_be_bytes());
    let zone = details.zone.as_str();
    for text in [&details.name[..], &details.address, &details.http_address, zone] {
        let length = u16::try_from(text.len()).expect("names and addresses were checked");
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(text.as_bytes());
    }
}

fn read_entry(reader: &mut Reader<'_>) -> Result<(NodeId, Member), DecodeGossipError> {
    let node = NodeId(reader.u64()?);
    let status = match reader.byte()? {
        0 => MemberStatus::Joining,
        1 => MemberStatus::Active,
        2 => MemberStatus::Leaving,
        3 => MemberStatus::Removed,
        other => return Err(DecodeGossipError::Status(other)),
    };
    let stamp = Stamp { lamport: reader.u64()?, author: NodeId(reader.u64()?) };
    let weight = reader.u32()?;
    let (name, address, http_address) =
        (read_text(reader)?, read_text(reader)?, read_text(reader)?);
    let zone = Zone::new(read_text(reader)?);
    let details = MemberDetails { name, address, http_address, weight, zone };
    check_sound(&details)?;
    Ok((node, Member { status, stamp, details }))
}

/// Checks the details of one entry by themselves.
pub(super) fn check_sound(details: &MemberDetails) -> Result<(), DecodeGossipError> {
    if details.weight == 0 {
        return Err(DecodeGossipError::Weight);
    }
    let texts = [&details.name, &details.address, &details.http_address];
    let is_sound = texts.iter().all(|text| is_text(text)) && details.zone.is_sound();
    if is_sound { Ok(()) } else { Err(DecodeGossipError::Text) }
}

/// Reads a text with its length in two bytes.
fn read_text(reader: &mut Reader<'_>) -> Result<String, DecodeGossipError> {
    let length = reader.u16()?;
    let text = core::str::from_utf8(reader.take(length.into())?);
    text.map(String::from).map_err(|_| DecodeGossipError::Text)
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    let count = u32::try_from(count).expect("at most the members that can be known");
    out.extend_from_slice(&count.to_be_bytes());
}

/// Reads a count and that many items, each of at least `bytes_min` bytes, in ascending order of
/// their nodes.
fn read_nodes<T>(
    reader: &mut Reader<'_>,
    bytes_min: usize,
    read: impl Fn(&mut Reader<'_>) -> Result<(NodeId, T), DecodeGossipError>,
) -> Result<Vec<(NodeId, T)>, DecodeGossipError> {
    let counted = reader.u32()?;
    let count = usize::try_from(counted).unwrap_or(usize::MAX);
    if count > MEMBERS_KNOWN_MAX || count > reader.rest().len() / bytes_min {
        return Err(DecodeGossipError::Count(counted));
    }
    let mut items: Vec<(NodeId, T)> = Vec::with_capacity(count);
    for _ in 0..count {
        let item = read(reader)?;
        if items.last().is_some_and(|(before, _)| *before >= item.0) {
            return Err(DecodeGossipError::Order);
        }
        items.push(item);
    }
    Ok(items)
}

#[cfg(test)]
mod tests;

//! The canonical bytes of a partition's configuration, and of the row that an acceptor stores.
//!
//! ```text
//! register: version 1 byte; epoch: number 8, force: flag 1 [lamport 8, plan 16]
//!           current set; move: flag 1 [stage 1, ballot, adopts: flag 1 [ballot], next set]; tag 16
//! set:      count 1, nodes 8 each, in their order
//! ballot:   lamport 8, plan 16
//! row:      version 1, register without version and tag; promised: flag 1 [ballot];
//!           whether it may vote 1; memory 1 and its body; tag 16
//! request:  version 1; 1 promise, 2 accept, 3 learn; register without version and tag; tag 16
//! answer:   version 1; vote: 0 none, 1 promised, 2 accepted, 3 barred [ballot]; promised: flag 1
//!           [ballot]; register without version and tag; tag 16
//! memory:   0 whole; 1 asking: a set, which may be empty; 2 abstains: number of the epoch 8
//! ```
//!
//! Numbers are big-endian. Each *tag* is a BLAKE3 checksum over all bytes before it, because
//! configurations travel to every node, and a bit that flips in one node's memory must not spread.
//! A ballot's plan must also be the digest of the proposal beside it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_ring::ReplicaSet;
use dynamo_types::checksummed::{Checksummed, ChecksummedError};
use dynamo_types::cursor::{Cursor, CursorError};
use dynamo_types::{NodeId, Replication};
use thiserror::Error;

use crate::acceptor::{AcceptorState, Answer, Memory, Request, Vote};
use crate::ballot::{Ballot, Epoch, Force, LAMPORT_MAX, PlanHash};
use crate::register::{Move, Register, Stage};

const REGISTER: Checksummed = Checksummed { version: 1, purpose: "dynamo register 1" };
const ROW: Checksummed = Checksummed { version: 1, purpose: "dynamo acceptor 1" };
const REQUEST: Checksummed = Checksummed { version: 1, purpose: "dynamo register request 1" };
const ANSWER: Checksummed = Checksummed { version: 1, purpose: "dynamo register answer 1" };

/// Why bytes cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeRegisterError {
    /// The format of another program version.
    #[error("partition configuration has format version {0}")]
    Version(u8),
    /// The checksum does not match: the bytes were changed.
    #[error("partition configuration has a wrong checksum")]
    Tag,
    /// The bytes end inside a field.
    #[error("partition configuration ends inside a field")]
    Truncated,
    /// A flag that is neither 0 nor 1.
    #[error("partition configuration has an invalid flag: {0}")]
    Flag(u8),
    /// An unknown stage, or an unknown kind of memory or request.
    #[error("partition configuration has the unknown stage {0}")]
    Stage(u8),
    /// Epochs are numbered from 1.
    #[error("partition configuration has epoch 0")]
    Epoch,
    /// A lamport above the largest that is allowed.
    #[error("partition configuration has an impossible ballot number: {0}")]
    Lamport(u64),
    /// The nodes do not form a replica set.
    #[error("partition configuration has an impossible replica set")]
    Set,
    /// The ballot's digest does not match its proposal.
    #[error("partition configuration has a ballot that names another plan")]
    Plan,
    /// More bytes follow the last field.
    #[error("{0} bytes follow the partition configuration")]
    Trailing(usize),
}

impl CursorError for DecodeRegisterError {
    const TRUNCATED: Self = Self::Truncated;
}

impl ChecksummedError for DecodeRegisterError {
    const VERSION: fn(u8) -> Self = Self::Version;
    const CHECKSUM: Self = Self::Tag;
    const TRAILING: fn(usize) -> Self = Self::Trailing;
}

type Reader<'a> = Cursor<'a, DecodeRegisterError>;

impl Register {
    /// The canonical bytes: equal configurations have equal bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        REGISTER.encode(|out| put_register(out, self))
    }

    /// Reads canonical bytes.
    ///
    /// # Errors
    /// Refuses every sequence of bytes that [`encode`](Self::encode) does not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeRegisterError> {
        REGISTER.decode(bytes, read_register)
    }
}

/// The bytes without version and checksum, from which digests are calculated.
pub(crate) fn bytes_of(register: &Register) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    put_register(&mut out, register);
    out
}

impl AcceptorState {
    /// The bytes of the stored row.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        ROW.encode(|out| {
            put_register(out, &self.register);
            put_optional_ballot(out, self.promised);
            out.push(u8::from(self.may_vote));
            match &self.memory {
                Memory::Whole => out.push(0),
                Memory::Asking { told } => {
                    out.push(1);
                    out.push(u8::try_from(told.len()).expect("members of one or two sets"));
                    for node in told {
                        out.extend_from_slice(&node.0.to_be_bytes());
                    }
                }
                Memory::Abstains { through } => {
                    out.push(2);
                    out.extend_from_slice(&through.to_be_bytes());
                }
            }
        })
    }

    /// Reads a row.
    ///
    /// # Errors
    /// Refuses every sequence of bytes that [`encode`](Self::encode) does not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeRegisterError> {
        ROW.decode(bytes, |reader| {
            let register = read_register(reader)?;
            let promised = read_optional_ballot(reader)?;
            let may_vote = read_flag(reader)?;
            let memory = match reader.byte()? {
                0 => Memory::Whole,
                1 => {
                    let nodes = read_nodes(reader)?;
                    let told: BTreeSet<_> = nodes.iter().copied().collect();
                    if !nodes.is_sorted() || told.len() != nodes.len() {
                        return Err(DecodeRegisterError::Set);
                    }
                    Memory::Asking { told }
                }
                2 => Memory::Abstains { through: reader.u64()? },
                other => return Err(DecodeRegisterError::Stage(other)),
            };
            Ok(Self { register, promised, may_vote, memory })
        })
    }
}

impl Request {
    /// The bytes of the request.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let (kind, register) = match self {
            Self::Promise(register) => (1, register),
            Self::Accept(register) => (2, register),
            Self::Learn(register) => (3, register),
        };
        REQUEST.encode(|out| {
            out.push(kind);
            put_register(out, register);
        })
    }

    /// Reads a request.
    ///
    /// # Errors
    /// Refuses every sequence of bytes that [`encode`](Self::encode) does not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeRegisterError> {
        let read = |reader: &mut Reader<'_>| Ok((reader.byte()?, read_register(reader)?));
        let (kind, register) = REQUEST.decode(bytes, read)?;
        match kind {
            1 => Ok(Self::Promise(register)),
            2 => Ok(Self::Accept(register)),
            3 => Ok(Self::Learn(register)),
            other => Err(DecodeRegisterError::Stage(other)),
        }
    }
}

impl Answer {
    /// The bytes of the answer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        ANSWER.encode(|out| {
            let (kind, ballot) = match self.vote {
                None => (0, None),
                Some(Vote::Promised(ballot)) => (1, Some(ballot)),
                Some(Vote::Accepted(ballot)) => (2, Some(ballot)),
                Some(Vote::Barred(ballot)) => (3, Some(ballot)),
            };
            out.push(kind);
            if let Some(ballot) = ballot {
                put_ballot(out, ballot);
            }
            put_optional_ballot(out, self.promised);
            put_register(out, &self.register);
        })
    }

    /// Reads an answer.
    ///
    /// # Errors
    /// Refuses every sequence of bytes that [`encode`](Self::encode) does not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeRegisterError> {
        ANSWER.decode(bytes, |reader| {
            let vote = match reader.byte()? {
                0 => None,
                1 => Some(Vote::Promised(read_ballot(reader)?)),
                2 => Some(Vote::Accepted(read_ballot(reader)?)),
                3 => Some(Vote::Barred(read_ballot(reader)?)),
                other => return Err(DecodeRegisterError::Stage(other)),
            };
            let promised = read_optional_ballot(reader)?;
            let register = read_register(reader)?;
            Ok(Self { vote, register, promised })
        })
    }
}

fn put_register(out: &mut Vec<u8>, register: &Register) {
    out.extend_from_slice(&register.epoch.number.to_be_bytes());
    out.push(u8::from(register.epoch.force.is_some()));
    if let Some(force) = register.epoch.force {
        put_ballot(out, Ballot { lamport: force.lamport, plan: force.plan });
    }
    put_set(out, &register.current);
    out.push(u8::from(register.movement.is_some()));
    if let Some(movement) = register.movement {
        out.push(match movement.stage {
            Stage::Fenced => 1,
            Stage::Synced => 2,
            Stage::Decided => 3,
            Stage::Committed => 4,
        });
        put_ballot(out, movement.ballot);
        put_optional_ballot(out, movement.adopts);
        put_set(out, &movement.next);
    }
}

fn read_register(reader: &mut Reader<'_>) -> Result<Register, DecodeRegisterError> {
    let number = reader.u64()?;
    if number == 0 {
        return Err(DecodeRegisterError::Epoch);
    }
    let force = read_optional_ballot(reader)?;
    let force = force.map(|named| Force { lamport: named.lamport, plan: named.plan });
    let epoch = Epoch { number, force };
    let current = read_set(reader)?;
    let movement =
        if read_flag(reader)? { Some(read_move(reader, epoch, &current)?) } else { None };
    Ok(Register { epoch, current, movement })
}

fn read_move(
    reader: &mut Reader<'_>,
    epoch: Epoch,
    current: &ReplicaSet,
) -> Result<Move, DecodeRegisterError> {
    let stage = match reader.byte()? {
        1 => Stage::Fenced,
        2 => Stage::Synced,
        3 => Stage::Decided,
        4 => Stage::Committed,
        other => return Err(DecodeRegisterError::Stage(other)),
    };
    let ballot = read_ballot(reader)?;
    let adopts = read_optional_ballot(reader)?;
    let next = read_set(reader)?;
    if ballot.plan != PlanHash::of_move(epoch, current, &next, adopts) {
        return Err(DecodeRegisterError::Plan);
    }
    Ok(Move { ballot, next, adopts, stage })
}

fn put_ballot(out: &mut Vec<u8>, ballot: Ballot) {
    out.extend_from_slice(&ballot.lamport.to_be_bytes());
    out.extend_from_slice(&ballot.plan.0.to_be_bytes());
}

fn put_optional_ballot(out: &mut Vec<u8>, ballot: Option<Ballot>) {
    out.push(u8::from(ballot.is_some()));
    if let Some(ballot) = ballot {
        put_ballot(out, ballot);
    }
}

fn put_set(out: &mut Vec<u8>, set: &ReplicaSet) {
    out.push(u8::try_from(set.len()).expect("at most 7"));
    for node in set {
        out.extend_from_slice(&node.0.to_be_bytes());
    }
}

fn read_flag(reader: &mut Reader<'_>) -> Result<bool, DecodeRegisterError> {
    match reader.byte()? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(DecodeRegisterError::Flag(other)),
    }
}

fn read_ballot(reader: &mut Reader<'_>) -> Result<Ballot, DecodeRegisterError> {
    let lamport = reader.u64()?;
    if lamport > LAMPORT_MAX {
        return Err(DecodeRegisterError::Lamport(lamport));
    }
    Ok(Ballot { lamport, plan: PlanHash(reader.u128()?) })
}

fn read_optional_ballot(reader: &mut Reader<'_>) -> Result<Option<Ballot>, DecodeRegisterError> {
    read_flag(reader)?.then(|| read_ballot(reader)).transpose()
}

fn read_nodes(reader: &mut Reader<'_>) -> Result<Vec<NodeId>, DecodeRegisterError> {
    let count = reader.byte()?;
    if count > 2 * Replication::MAX {
        return Err(DecodeRegisterError::Set);
    }
    (0..count).map(|_| reader.u64().map(NodeId)).collect()
}

fn read_set(reader: &mut Reader<'_>) -> Result<ReplicaSet, DecodeRegisterError> {
    ReplicaSet::new(&read_nodes(reader)?).map_err(|_| DecodeRegisterError::Set)
}

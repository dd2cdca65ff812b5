//! The encoding of anti-entropy messages.
//!
//! The archive holds the session and one byte string in a compact encoding. Most of these messages
//! are a few dozen bytes long, and a session sends thousands of them.

pub(super) mod catch_up;
mod sessions;
mod states;

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::PartitionId;

use super::archive::{self, Unpack};
use super::codec::Field;
use super::compact::{Meter, Reader, Sink};
use super::error::DecodeError;
use super::frame::Head;
use crate::repair::{
    Answer, ClockDigest, Cost, PartitionRoot, Question, RepairMessage, RootsAnswer, RootsQuestion,
    SessionId, StateMessage,
};

/// The number of partitions of the largest ring.
const PARTITIONS_MAX: usize = 1 << 16;

mod kind {
    pub(super) const ROOTS: u8 = 24;
    pub(super) const ROOTS_ANSWER: u8 = 25;
    pub(super) const QUESTION: u8 = 26;
    pub(super) const ANSWER: u8 = 27;
    pub(super) const STATE_BY_INITIATOR: u8 = 28;
    pub(super) const STATE_BY_RESPONDER: u8 = 29;
}

/// Whether a kind belongs to anti-entropy.
pub(super) fn is_repair(kind: u8) -> bool {
    (kind::ROOTS..=kind::STATE_BY_RESPONDER).contains(&kind)
}

pub(super) fn encode(head: Head, message: &RepairMessage) -> Bytes {
    let (kind, session) = match message {
        RepairMessage::Roots(_) => (kind::ROOTS, SessionId(0)),
        RepairMessage::RootsAnswer(_) => (kind::ROOTS_ANSWER, SessionId(0)),
        RepairMessage::Question { session, .. } => (kind::QUESTION, *session),
        RepairMessage::Answer { session, .. } => (kind::ANSWER, *session),
        RepairMessage::State { session, by_initiator: true, .. } => {
            (kind::STATE_BY_INITIATOR, *session)
        }
        RepairMessage::State { session, by_initiator: false, .. } => {
            (kind::STATE_BY_RESPONDER, *session)
        }
    };
    let mut body = Vec::with_capacity(usize::try_from(message.cost().total()).unwrap_or_default());
    write(message, &mut body);
    archive::write(head, kind, &(session.0, Bytes::from(body)))
}

pub(super) fn decode(kind: u8, body: &[u8], frame: &Bytes) -> Result<RepairMessage, DecodeError> {
    let name = match kind {
        kind::ROOTS => "repair roots",
        kind::ROOTS_ANSWER => "repair roots answer",
        kind::QUESTION => "repair question",
        kind::ANSWER => "repair answer",
        kind::STATE_BY_INITIATOR | kind::STATE_BY_RESPONDER => "repair state",
        _ => return Err(DecodeError::UnknownKind { kind }),
    };
    let (session, body) = archive::read::<(u64, Bytes)>(name, body)?.unpack();
    let session = SessionId(session.to_native());
    let mut reader = Reader::new(Field::body(name, frame), body);
    let message = match kind {
        kind::ROOTS => RepairMessage::Roots(read_roots(&mut reader)?),
        kind::ROOTS_ANSWER => RepairMessage::RootsAnswer(read_roots_answer(&mut reader)?),
        kind::QUESTION => {
            RepairMessage::Question { session, question: sessions::read_question(&mut reader)? }
        }
        kind::ANSWER => {
            RepairMessage::Answer { session, answer: sessions::read_answer(&mut reader)? }
        }
        _ => RepairMessage::State {
            session,
            by_initiator: kind == kind::STATE_BY_INITIATOR,
            state: states::read(&mut reader)?,
        },
    };
    reader.end()?;
    Ok(message)
}

fn write(message: &RepairMessage, sink: &mut impl Sink) {
    match message {
        RepairMessage::Roots(question) => {
            sink.number(question.number.into());
            sink.count(question.roots.len());
            for root in &question.roots {
                sink.raw(&root.partition.0.to_le_bytes());
                sink.sum(root.root);
                sink.raw(&root.clock.0.to_le_bytes());
            }
        }
        RepairMessage::RootsAnswer(answer) => {
            sink.number(answer.number.into());
            for partitions in [&answer.differing, &answer.not_compared] {
                sink.count(partitions.len());
                for partition in partitions {
                    sink.raw(&partition.0.to_le_bytes());
                }
            }
        }
        RepairMessage::Question { question, .. } => sessions::write_question(question, sink),
        RepairMessage::Answer { answer, .. } => sessions::write_answer(answer, sink),
        RepairMessage::State { state, .. } => states::write(state, sink),
    }
}

fn read_partition(reader: &mut Reader<'_>) -> Result<PartitionId, DecodeError> {
    // Every 16-bit number is a partition for some Q. Code that knows Q checks it.
    Ok(PartitionId(u16::from_le_bytes(reader.array()?)))
}

fn read_roots(reader: &mut Reader<'_>) -> Result<RootsQuestion, DecodeError> {
    let number = reader.number_u32()?;
    let roots = reader.list(PARTITIONS_MAX, |reader| {
        Ok(PartitionRoot {
            partition: read_partition(reader)?,
            root: reader.sum()?,
            clock: ClockDigest(u64::from_le_bytes(reader.array()?)),
        })
    })?;
    Ok(RootsQuestion { number, roots })
}

fn read_roots_answer(reader: &mut Reader<'_>) -> Result<RootsAnswer, DecodeError> {
    Ok(RootsAnswer {
        number: reader.number_u32()?,
        differing: reader.list(PARTITIONS_MAX, read_partition)?,
        not_compared: reader.list(PARTITIONS_MAX, read_partition)?,
    })
}

impl RepairMessage {
    /// The bytes that the frame of each anti-entropy message takes beyond the message's
    /// [cost](Self::cost): kind and clock, the session, and the position of the body.
    pub const OVERHEAD_BYTES: usize = 25;

    /// The bytes that the message takes on the wire, without [`RepairMessage::OVERHEAD_BYTES`].
    #[must_use]
    pub fn cost(&self) -> Cost {
        let mut meter = Meter::default();
        write(self, &mut meter);
        meter.0
    }
}

impl Question {
    /// The bytes that the message takes on the wire, without [`RepairMessage::OVERHEAD_BYTES`].
    #[must_use]
    pub fn cost(&self) -> Cost {
        let mut meter = Meter::default();
        sessions::write_question(self, &mut meter);
        meter.0
    }
}

impl Answer {
    /// The bytes that the message takes on the wire, without [`RepairMessage::OVERHEAD_BYTES`].
    #[must_use]
    pub fn cost(&self) -> Cost {
        let mut meter = Meter::default();
        sessions::write_answer(self, &mut meter);
        meter.0
    }
}

impl StateMessage {
    /// The bytes that the message takes on the wire, without [`RepairMessage::OVERHEAD_BYTES`].
    #[must_use]
    pub fn cost(&self) -> Cost {
        let mut meter = Meter::default();
        states::write(self, &mut meter);
        meter.0
    }
}

//! The encoding of catch-up messages: a tag, the sender's role, then the fields in order.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::Position;

use crate::encoding::archive::{self, Unpack};
use crate::encoding::codec::Field;
use crate::encoding::compact::{Reader, Sink};
use crate::encoding::error::{DecodeError, FieldError};
use crate::encoding::frame::Head;
use crate::peer::PeerMessage;
use crate::repair::{CatchUpStep, SessionId};

pub(in crate::encoding) const KIND: u8 = 214;
const NAME: &str = "catch-up";

/// The leaves of the deepest tree.
const LEAVES_MAX: usize = 1 << 16;
/// One sum for each leaf, and as many earlier ones.
const SUMS_MAX: usize = 2 * LEAVES_MAX;

mod tag {
    pub(super) const PULL: u8 = 1;
    pub(super) const FILL: u8 = 2;
    pub(super) const PUSHED: u8 = 3;
    pub(super) const COMPARE: u8 = 4;
    pub(super) const SUMS: u8 = 5;
    /// Set in the tag of a message from the initiator.
    pub(super) const BY_INITIATOR: u8 = 0x80;
}

pub(in crate::encoding) fn encode(
    head: Head,
    session: SessionId,
    by_initiator: bool,
    step: &CatchUpStep,
) -> Bytes {
    let role = if by_initiator { tag::BY_INITIATOR } else { 0 };
    let mut body = Vec::new();
    match step {
        CatchUpStep::Pull { dots } => {
            body.byte(tag::PULL | role);
            body.dots(dots);
        }
        CatchUpStep::Fill { leaves, records, from } => {
            body.byte(tag::FILL | role);
            body.count(leaves.len());
            leaves.iter().for_each(|leaf| body.node(*leaf));
            body.number(*records);
            body.count(from.iter().len());
            from.iter().for_each(|from| body.raw(&from.0.to_le_bytes()));
        }
        CatchUpStep::Pushed => body.byte(tag::PUSHED | role),
        CatchUpStep::Compare { leaves } => {
            body.byte(tag::COMPARE | role);
            body.count(leaves.len());
            leaves.iter().for_each(|leaf| body.node(*leaf));
        }
        CatchUpStep::Sums { sums } => {
            body.byte(tag::SUMS | role);
            body.count(sums.len());
            for (leaf, sum) in sums {
                body.node(*leaf);
                body.sum(*sum);
            }
        }
    }
    archive::write(head, KIND, &(session.0, Bytes::from(body)))
}

pub(in crate::encoding) fn decode(body: &[u8], frame: &Bytes) -> Result<PeerMessage, DecodeError> {
    let (session, body) = archive::read::<(u64, Bytes)>(NAME, body)?.unpack();
    let mut reader = Reader::new(Field::body(NAME, frame), body);
    let first = reader.byte()?;
    let step = match first & !tag::BY_INITIATOR {
        tag::PULL => CatchUpStep::Pull { dots: reader.dots()? },
        tag::FILL => CatchUpStep::Fill {
            leaves: reader.list(LEAVES_MAX, Reader::node)?,
            records: reader.number()?,
            from: reader
                .list(1, |reader| Ok(Position(u128::from_le_bytes(reader.array()?))))?
                .pop(),
        },
        tag::PUSHED => CatchUpStep::Pushed,
        tag::COMPARE => CatchUpStep::Compare { leaves: reader.list(LEAVES_MAX, Reader::node)? },
        tag::SUMS => CatchUpStep::Sums {
            sums: reader.list(SUMS_MAX, |reader| Ok((reader.node()?, reader.sum()?)))?,
        },
        _ => return Err(reader.refuse(FieldError::Number(first.into()))),
    };
    reader.end()?;
    let (session, by_initiator) = (SessionId(session.to_native()), first & tag::BY_INITIATOR != 0);
    Ok(PeerMessage::CatchUp { session, by_initiator, step })
}

//! The frame of a message: a kind, a number and a validated archive.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_versioning::Hlc;

use super::error::DecodeError;
use super::extras::{decode_reply, decode_request};
use super::layouts::{FIRST_REPLY, FORWARD_REPLY};
use super::{batch, repair};
use crate::client::{Reply, Request};
use crate::peer::{Envelope, OperationId, PeerMessage};

/// The length of kind and number.
pub(super) const HEAD_BYTES: usize = 9;

/// A message between a client and a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientFrame {
    /// A request, from the client.
    Request {
        /// The client chooses this id. It is unique among the client's requests in flight on the
        /// connection.
        id: u64,
        /// The request itself.
        request: Request,
    },
    /// A reply, from the node.
    Reply {
        /// The id of the request.
        id: u64,
        /// The reply itself.
        reply: Reply,
    },
}

/// Set in the id of a request that is part of bulk work, such as a backup. Released clients count
/// their ids from 0, and released nodes only repeat an id, so the bit needs no new format.
pub const BULK_ID_BIT: u64 = 1 << 63;

/// Encodes a message between nodes.
#[must_use]
pub fn encode_peer(envelope: &Envelope) -> Bytes {
    envelope.message.encode(Head::new(envelope.hlc.0))
}

/// Decodes a message between nodes. Its values and records are slices of the frame.
///
/// # Errors
/// Names the message and the field at fault. The caller must then close the link, because the
/// sender does not speak this version.
#[expect(clippy::needless_pass_by_value, reason = "what is decoded keeps the frame alive")]
pub fn decode_peer(frame: Bytes) -> Result<Envelope, DecodeError> {
    let (kind, hlc, body) = split_head(&frame)?;
    let message = match kind {
        FORWARD_REPLY => {
            let truncated = DecodeError::Truncated { length: frame.len() };
            let (&[operation @ .., kind], body) =
                body.split_first_chunk::<HEAD_BYTES>().ok_or(truncated)?;
            let operation = OperationId(u64::from_le_bytes(operation));
            PeerMessage::ForwardReply { operation, reply: decode_reply(kind, body, &frame)? }
        }
        batch::KIND => PeerMessage::Batch(batch::decode(body, &frame)?),
        repair::catch_up::KIND => repair::catch_up::decode(body, &frame)?,
        _ if repair::is_repair(kind) => PeerMessage::Repair(repair::decode(kind, body, &frame)?),
        _ => PeerMessage::decode(kind, body, &frame)?,
    };
    Ok(Envelope { hlc: Hlc(hlc), message })
}

/// Whether a frame between nodes holds a [`PeerMessage::ForwardReply`], whose lists may take long to decode.
#[must_use]
pub fn is_forward_reply(frame: &[u8]) -> bool {
    frame.first() == Some(&FORWARD_REPLY)
}

/// Encodes a message between a client and a node.
#[must_use]
pub fn encode_client(frame: &ClientFrame) -> Bytes {
    match frame {
        ClientFrame::Request { id, request } => request.encode(Head::new(*id)),
        ClientFrame::Reply { id, reply } => reply.encode(Head::new(*id)),
    }
}

/// Decodes a message between a client and a node. Its values are slices of the frame.
///
/// # Errors
/// Names the message and the field at fault. The caller must then close the link, because the
/// sender does not speak this version.
#[expect(clippy::needless_pass_by_value, reason = "what is decoded keeps the frame alive")]
pub fn decode_client(frame: Bytes) -> Result<ClientFrame, DecodeError> {
    let (kind, id, body) = split_head(&frame)?;
    if kind >= FIRST_REPLY {
        let reply = decode_reply(kind, body, &frame)?;
        return Ok(ClientFrame::Reply { id, reply });
    }
    let request = decode_request(kind, body, &frame)?;
    Ok(ClientFrame::Request { id, request })
}

/// The messages of one direction.
pub(super) trait Message: Sized {
    fn encode(&self, head: Head) -> Bytes;

    fn decode(kind: u8, body: &[u8], frame: &Bytes) -> Result<Self, DecodeError>;
}

/// What a frame holds besides the kind and the archive.
pub(super) struct Head {
    number: u64,
    /// Present if the frame carries a client's reply back to the node that forwarded the request.
    forwarded: Option<OperationId>,
    /// The kind of the wrapper and the archive of its extras, if the message has extras.
    extras: Option<(u8, Bytes)>,
}

impl Head {
    #[inline]
    pub(super) fn new(number: u64) -> Self {
        Self { number, forwarded: None, extras: None }
    }

    #[inline]
    pub(super) fn forwarded(self, operation: OperationId) -> Self {
        Self { forwarded: Some(operation), ..self }
    }

    pub(super) fn extended(self, kind: u8, archive: Bytes) -> Self {
        Self { extras: Some((kind, archive)), ..self }
    }

    /// Writes the head into a new buffer with room for the archive.
    pub(super) fn begin(self, kind: u8, archive_bytes: usize) -> Vec<u8> {
        let (message_kind, extras_bytes) = match &self.extras {
            None => (kind, 0),
            Some((wrapper, extras)) => (*wrapper, size_of::<u32>() + extras.len() + 1),
        };
        let (outer_kind, head_bytes) = match self.forwarded {
            None => (message_kind, HEAD_BYTES),
            Some(_) => (FORWARD_REPLY, 2 * HEAD_BYTES),
        };
        let mut buffer = Vec::with_capacity(head_bytes + extras_bytes + archive_bytes);
        buffer.push(outer_kind);
        buffer.extend_from_slice(&self.number.to_le_bytes());
        if let Some(operation) = self.forwarded {
            buffer.extend_from_slice(&operation.0.to_le_bytes());
            buffer.push(message_kind);
        }
        if let Some((_, extras)) = self.extras {
            let length = u32::try_from(extras.len()).expect("an archive is below 2 GiB");
            buffer.extend_from_slice(&length.to_le_bytes());
            buffer.extend_from_slice(&extras);
            buffer.push(kind);
        }
        buffer
    }
}

/// Splits a frame into kind, number and body.
pub(super) fn split_head(frame: &[u8]) -> Result<(u8, u64, &[u8]), DecodeError> {
    match frame.split_first_chunk::<HEAD_BYTES>() {
        Some((&[kind, number @ ..], body)) => Ok((kind, u64::from_le_bytes(number), body)),
        None => Err(DecodeError::Truncated { length: frame.len() }),
    }
}

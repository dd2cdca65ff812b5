//! Frames: how payloads are encoded in a lane's byte stream. This module does no IO.
//!
//! ```text
//! lane stream = lane u8, frame*
//! frame       = payload length u32 | version u8 | flags u8 | crc32 of the payload u32 | payload
//! ```
//! Integers are little-endian. The version is that of the frame format, not of the payload. No
//! flags are defined yet. A frame with an unknown flag is refused, because the flag could mean that
//! the payload is encoded differently.
//!
//! QUIC has already authenticated every byte. The checksum detects errors outside QUIC, such as
//! defective memory or a bug in the framing.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::close::CloseCode;

/// Size of a frame's header, which precedes the payload.
pub const HEADER_BYTES: usize = 10;

/// The version of frames that this release writes and reads.
pub const FRAME_VERSION: u8 = 1;

/// Payloads up to this size are copied next to their headers, so that many small frames form one
/// piece. Larger payloads are not copied. 4 KiB: copying it costs less than two more pieces,
/// which quinn walks through for every packet until the peer has acknowledged them.
pub const COPY_BYTES_MAX: usize = 4096;

/// Why a byte stream is not a sequence of frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The payload is longer than the limit.
    #[error("frame of {length} bytes, at most {max} are allowed")]
    Length {
        /// The length in the header.
        length: usize,
        /// The longest allowed payload.
        max: usize,
    },
    /// The frame has an unknown version or an unknown flag.
    #[error("frame of version {version} with flags {flags:#04x}")]
    Version {
        /// The version in the header.
        version: u8,
        /// The flags in the header.
        flags: u8,
    },
    /// The payload does not match its checksum.
    #[error("frame whose payload has checksum {actual:#010x}, not {stated:#010x}")]
    Checksum {
        /// The checksum in the header.
        stated: u32,
        /// The actual checksum of the payload.
        actual: u32,
    },
}

impl FrameError {
    pub(crate) fn close_code(self) -> CloseCode {
        match self {
            Self::Length { .. } => CloseCode::FrameLength,
            Self::Version { .. } => CloseCode::FrameVersion,
            Self::Checksum { .. } => CloseCode::FrameChecksum,
        }
    }
}

/// The header of a frame with this payload, whose length must fit in 32 bits.
#[must_use]
pub fn header(payload: &[u8]) -> [u8; HEADER_BYTES] {
    let length = u32::try_from(payload.len()).expect("a queue takes no payload beyond its cap");
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4] = FRAME_VERSION;
    header[6..].copy_from_slice(&crc32fast::hash(payload).to_le_bytes());
    header
}

/// Encodes frames as pieces, to be written one after the other. Small frames share a piece. A large
/// payload is not copied: it is taken, and becomes a piece of its own.
pub(crate) fn pack(payloads: &mut [Bytes], pieces: &mut Vec<Bytes>) {
    let copied = |payload: &Bytes| match payload.len() {
        small if small <= COPY_BYTES_MAX => HEADER_BYTES + small,
        _ => HEADER_BYTES,
    };
    let mut piece = BytesMut::with_capacity(payloads.iter().map(copied).sum());
    for payload in payloads {
        piece.put_slice(&header(payload));
        if payload.len() <= COPY_BYTES_MAX {
            piece.put_slice(payload);
        } else {
            pieces.push(piece.split().freeze());
            pieces.push(std::mem::take(payload));
        }
    }
    if !piece.is_empty() {
        pieces.push(piece.freeze());
    }
}

/// Finds the frames in a byte stream that arrives in chunks of any size.
///
/// After an error, the decoder cannot be used any more, because it does not know where the next
/// frame begins.
#[derive(Debug)]
pub struct FrameDecoder {
    /// The beginning of a frame whose rest has not arrived. It grows with the received bytes, not
    /// with the length that the header states, and never exceeds a header and the longest payload.
    partial: Vec<u8>,
    payload_bytes_max: usize,
}

/// A valid header of a frame.
struct Header {
    length: usize,
    checksum: u32,
}

impl FrameDecoder {
    /// A decoder that refuses payloads longer than `payload_bytes_max`.
    #[must_use]
    pub fn new(payload_bytes_max: usize) -> Self {
        Self { partial: Vec::new(), payload_bytes_max }
    }

    /// Takes the next chunk and appends the payloads that it completes. A payload that lies within
    /// one chunk is a slice of it, not a copy, and keeps the whole chunk in memory.
    ///
    /// # Errors
    /// The bytes are not valid frames. Payloads that were completed before the error are still
    /// appended.
    pub fn push(&mut self, mut chunk: Bytes, payloads: &mut Vec<Bytes>) -> Result<(), FrameError> {
        while !self.partial.is_empty() {
            // Complete the header first. Once it states the length, complete the frame.
            let wanted = match self.check_header(&self.partial)? {
                None => HEADER_BYTES,
                Some(header) => HEADER_BYTES + header.length,
            };
            let taken = chunk.split_to(chunk.len().min(wanted - self.partial.len()));
            let received = self.partial.len() + taken.len();
            if received > self.partial.capacity() {
                // Never grow beyond the frame: receivers count a payload's memory by its length.
                self.partial.reserve_exact(wanted.min(4 * received) - self.partial.len());
            }
            self.partial.extend_from_slice(&taken);
            let Some(header) = self.check_header(&self.partial)? else { return Ok(()) };
            if self.partial.len() == HEADER_BYTES + header.length {
                let frame = Bytes::from(std::mem::take(&mut self.partial));
                payloads.push(verify(frame.slice(HEADER_BYTES..), &header)?);
            } else if chunk.is_empty() {
                return Ok(());
            }
        }
        while let Some(header) = self.check_header(&chunk)? {
            if chunk.len() < HEADER_BYTES + header.length {
                break;
            }
            let frame = chunk.split_to(HEADER_BYTES + header.length);
            payloads.push(verify(frame.slice(HEADER_BYTES..), &header)?);
        }
        self.partial.extend_from_slice(&chunk);
        Ok(())
    }

    /// The length of the payload that has begun to arrive, once its header is complete.
    pub(crate) fn arriving_bytes(&self) -> Option<usize> {
        self.check_header(&self.partial).ok().flatten().map(|header| header.length)
    }

    /// The bytes of the incomplete frame that have arrived, with its header.
    pub(crate) fn held_bytes(&self) -> usize {
        self.partial.len()
    }

    /// Whether the stream is between two frames.
    #[must_use]
    pub fn is_at_boundary(&self) -> bool {
        self.partial.is_empty()
    }

    fn check_header(&self, bytes: &[u8]) -> Result<Option<Header>, FrameError> {
        let Some((header, _)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [l0, l1, l2, l3, version, flags, c0, c1, c2, c3] = *header;
        if version != FRAME_VERSION || flags != 0 {
            return Err(FrameError::Version { version, flags });
        }
        let length = usize::try_from(u32::from_le_bytes([l0, l1, l2, l3])).unwrap_or(usize::MAX);
        if length > self.payload_bytes_max {
            return Err(FrameError::Length { length, max: self.payload_bytes_max });
        }
        Ok(Some(Header { length, checksum: u32::from_le_bytes([c0, c1, c2, c3]) }))
    }
}

fn verify(payload: Bytes, header: &Header) -> Result<Bytes, FrameError> {
    let actual = crc32fast::hash(&payload);
    if actual == header.checksum {
        Ok(payload)
    } else {
        Err(FrameError::Checksum { stated: header.checksum, actual })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_from_many_chunks_takes_no_more_memory_than_its_length() {
        let payload = vec![7; 70_000];
        let (mut decoder, mut payloads) = (FrameDecoder::new(payload.len()), Vec::new());
        for chunk in [&header(&payload)[..], &payload].concat().chunks(1000) {
            decoder.push(Bytes::copy_from_slice(chunk), &mut payloads).unwrap();
        }
        assert_eq!(payloads.remove(0).try_into_mut().unwrap().capacity(), payload.len());
    }
}

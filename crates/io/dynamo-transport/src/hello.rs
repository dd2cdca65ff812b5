//! The hello: the first message of each side, before any frame. This module does no IO.
//!
//! The side that dialled opens a bidirectional stream, sends its hello and receives that of the
//! other side. Each side checks the other's name against the certificate, and compares versions and
//! fingerprints.
//!
//! ```text
//! hello = body length u16 | format u8 | crc32 of the body u32 | body
//! body  = version min u16 | version max u16 | name length u8, name | fingerprint length u8, fingerprint | …
//! …     = nothing, or: incarnation u64 | milliseconds linked u32 | flags u8 | …
//! ```
//! Integers are little-endian. Bytes after the known fields are ignored, so that a later release can
//! add fields. The format itself can change only together with the ALPN name.

use std::time::Duration;

use thiserror::Error;

use crate::close::CloseCode;
use crate::identity::PeerName;

/// Size of a hello's header, which precedes the body.
pub const HELLO_HEADER_BYTES: usize = 7;

/// The longest body that is accepted: about twice the longest one that this release sends, which
/// leaves room for more fields.
pub const HELLO_BODY_BYTES_MAX: usize = 272;

/// The longest fingerprint.
pub const FINGERPRINT_BYTES_MAX: usize = 64;

/// The format that this release writes and reads.
const HELLO_FORMAT: u8 = 1;

/// What an endpoint announces about itself, besides its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HelloConfig {
    /// The oldest supported version of the protocol that the frames carry.
    pub version_min: u16,
    /// The newest supported version of that protocol.
    pub version_max: u16,
    /// Identifies the cluster, and must be equal among nodes. At most [`FINGERPRINT_BYTES_MAX`]
    /// bytes. A client with an empty fingerprint accepts any cluster.
    pub fingerprint: Vec<u8>,
}

/// The hello of one side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The oldest version that this side supports.
    pub version_min: u16,
    /// The newest version that this side supports.
    pub version_max: u16,
    /// The name that this side claims.
    pub name: PeerName,
    /// Identifies the cluster of this side.
    pub fingerprint: Vec<u8>,
}

/// Tells two processes with the same identity apart. It follows the fingerprint in a node's hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Incarnation {
    /// Random, and fixed for the life of the process.
    pub(crate) id: u64,
    /// The age of the sender's oldest link to a node.
    pub(crate) linked_for: Duration,
    /// Whether a node has refused the sender as a copy.
    pub(crate) is_refused: bool,
}

impl Incarnation {
    fn encode(self, body: &mut Vec<u8>) {
        body.extend(self.id.to_le_bytes());
        body.extend(u32::try_from(self.linked_for.as_millis()).unwrap_or(u32::MAX).to_le_bytes());
        body.push(u8::from(self.is_refused));
    }

    fn decode(mut rest: &[u8]) -> Option<Self> {
        let id = u64::from_le_bytes(take_array(&mut rest).ok()?);
        let linked_ms = u32::from_le_bytes(take_array(&mut rest).ok()?);
        let [flags] = take_array(&mut rest).ok()?;
        Some(Self {
            id,
            linked_for: Duration::from_millis(linked_ms.into()),
            is_refused: flags & 1 != 0,
        })
    }
}

/// Why bytes are not a hello.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HelloError {
    /// A body longer than [`HELLO_BODY_BYTES_MAX`].
    #[error("hello of {0} bytes")]
    TooLong(usize),
    /// The format is unknown.
    #[error("hello in format {0}")]
    Format(u8),
    /// The body does not match its checksum.
    #[error("hello with a wrong checksum")]
    Checksum,
    /// The body ends too early.
    #[error("hello that ends too early")]
    Truncated,
    /// The claimed name is not a valid peer name.
    #[error("hello with an unusable name")]
    Name,
    /// The fingerprint is longer than [`FINGERPRINT_BYTES_MAX`].
    #[error("hello with a fingerprint of {0} bytes")]
    Fingerprint(usize),
    /// The oldest version is above the newest.
    #[error("hello with versions {min} to {max}")]
    Versions {
        /// The oldest version in the hello.
        min: u16,
        /// The newest version in the hello.
        max: u16,
    },
}

/// A valid header of a hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HelloHeader {
    /// Size of the body that follows the header.
    pub body_bytes: usize,
    checksum: u32,
}

impl HelloHeader {
    /// Reads a header.
    ///
    /// # Errors
    /// The body would be too long, or the format is not known.
    pub fn decode(bytes: [u8; HELLO_HEADER_BYTES]) -> Result<Self, HelloError> {
        let [l0, l1, format, c0, c1, c2, c3] = bytes;
        if format != HELLO_FORMAT {
            return Err(HelloError::Format(format));
        }
        match usize::from(u16::from_le_bytes([l0, l1])) {
            long if long > HELLO_BODY_BYTES_MAX => Err(HelloError::TooLong(long)),
            body_bytes => Ok(Self { body_bytes, checksum: u32::from_le_bytes([c0, c1, c2, c3]) }),
        }
    }

    /// Reads the body that followed.
    ///
    /// # Errors
    /// The body is damaged or invalid.
    pub fn decode_body(self, body: &[u8]) -> Result<Hello, HelloError> {
        self.decode_with_incarnation(body).map(|(hello, _)| hello)
    }

    pub(crate) fn decode_with_incarnation(
        self,
        body: &[u8],
    ) -> Result<(Hello, Option<Incarnation>), HelloError> {
        if crc32fast::hash(body) != self.checksum {
            return Err(HelloError::Checksum);
        }
        let mut rest = body;
        let [min0, min1, max0, max1] = take_array(&mut rest)?;
        let (min, max) = (u16::from_le_bytes([min0, min1]), u16::from_le_bytes([max0, max1]));
        if min > max {
            return Err(HelloError::Versions { min, max });
        }
        let name = std::str::from_utf8(take_short(&mut rest)?).map_err(|_| HelloError::Name)?;
        let name = PeerName::new(name).map_err(|_| HelloError::Name)?;
        let fingerprint = take_short(&mut rest)?;
        if fingerprint.len() > FINGERPRINT_BYTES_MAX {
            return Err(HelloError::Fingerprint(fingerprint.len()));
        }
        let hello =
            Hello { version_min: min, version_max: max, name, fingerprint: fingerprint.to_vec() };
        Ok((hello, Incarnation::decode(rest)))
    }
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], HelloError> {
    let (taken, after) = rest.split_first_chunk().ok_or(HelloError::Truncated)?;
    *rest = after;
    Ok(*taken)
}

/// Takes a length byte and as many bytes as it states.
fn take_short<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], HelloError> {
    let [length] = take_array(rest)?;
    rest.split_off(..usize::from(length)).ok_or(HelloError::Truncated)
}

impl Hello {
    /// Encodes the hello. The fingerprint must not exceed [`FINGERPRINT_BYTES_MAX`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_incarnation(None)
    }

    pub(crate) fn encode_with_incarnation(&self, incarnation: Option<Incarnation>) -> Vec<u8> {
        let short = |bytes: &[u8]| u8::try_from(bytes.len()).expect("checked when it was made");
        let mut body = Vec::with_capacity(HELLO_BODY_BYTES_MAX);
        body.extend(self.version_min.to_le_bytes());
        body.extend(self.version_max.to_le_bytes());
        body.push(short(self.name.as_str().as_bytes()));
        body.extend(self.name.as_str().as_bytes());
        body.push(short(&self.fingerprint));
        body.extend(&self.fingerprint);
        if let Some(incarnation) = incarnation {
            incarnation.encode(&mut body);
        }

        let length = u16::try_from(body.len()).expect("two short fields and a few bytes");
        let mut bytes = Vec::with_capacity(HELLO_HEADER_BYTES + body.len());
        bytes.extend(length.to_le_bytes());
        bytes.push(HELLO_FORMAT);
        bytes.extend(crc32fast::hash(&body).to_le_bytes());
        bytes.extend(body);
        bytes
    }

    /// The newest version that both sides support, if their fingerprints allow a link.
    ///
    /// # Errors
    /// The code with which to refuse the peer: no common version, or different fingerprints.
    pub fn agree(&self, peer: &Self, fingerprints: Fingerprints) -> Result<u16, CloseCode> {
        let same = match fingerprints {
            Fingerprints::Equal => self.fingerprint == peer.fingerprint,
            Fingerprints::EqualOrEmpty => {
                self.fingerprint.is_empty()
                    || peer.fingerprint.is_empty()
                    || self.fingerprint == peer.fingerprint
            }
        };
        if !same {
            return Err(CloseCode::FingerprintMismatch);
        }
        let newest = self.version_max.min(peer.version_max);
        if newest < self.version_min.max(peer.version_min) {
            return Err(CloseCode::VersionMismatch);
        }
        Ok(newest)
    }
}

/// How the fingerprints of two hellos must relate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fingerprints {
    /// Among nodes: equal.
    Equal,
    /// Between a client and a node: equal, or one of them is empty.
    EqualOrEmpty,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(version_min: u16, version_max: u16, fingerprint: &[u8]) -> Hello {
        let name = PeerName::new("n1").expect("a name");
        Hello { version_min, version_max, name, fingerprint: fingerprint.to_vec() }
    }

    #[test]
    fn an_incarnation_follows_the_released_fields_in_fixed_bytes() {
        let hello = hello(1, 3, b"x");
        let linked_for = Duration::from_millis(0x0304);
        let incarnation = Some(Incarnation { id: 0x0102, linked_for, is_refused: true });
        let bytes = hello.encode_with_incarnation(incarnation);
        let (header, body) = bytes.split_first_chunk().expect("a header");
        let added = body.strip_prefix(&hello.encode()[HELLO_HEADER_BYTES..]);
        assert_eq!(added, Some(&[2, 1, 0, 0, 0, 0, 0, 0, 4, 3, 0, 0, 1][..]));
        let header = HelloHeader::decode(*header).expect("a header");
        assert_eq!(header.decode_with_incarnation(body), Ok((hello, incarnation)));
    }

    #[test]
    fn the_newest_common_version_is_agreed() {
        let agree = |a: (u16, u16), b: (u16, u16)| {
            hello(a.0, a.1, b"").agree(&hello(b.0, b.1, b""), Fingerprints::Equal)
        };
        assert_eq!(agree((1, 3), (2, 5)), Ok(3));
        assert_eq!(agree((2, 5), (1, 3)), Ok(3));
        assert_eq!(agree((1, 1), (1, 1)), Ok(1));
        assert_eq!(agree((1, 2), (3, 4)), Err(CloseCode::VersionMismatch));
        assert_eq!(agree((3, 4), (1, 2)), Err(CloseCode::VersionMismatch));
    }

    #[test]
    fn nodes_need_equal_fingerprints_and_clients_may_leave_theirs_out() {
        let agree = |a: &[u8], b: &[u8], how| hello(1, 1, a).agree(&hello(1, 1, b), how).is_ok();
        assert!(agree(b"x", b"x", Fingerprints::Equal));
        assert!(!agree(b"x", b"y", Fingerprints::Equal));
        assert!(!agree(b"x", b"", Fingerprints::Equal));
        assert!(agree(b"x", b"", Fingerprints::EqualOrEmpty));
        assert!(!agree(b"x", b"y", Fingerprints::EqualOrEmpty));
    }
}

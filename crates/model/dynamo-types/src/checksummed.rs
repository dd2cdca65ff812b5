//! Values that spread to every node: a version byte, a body, and a checksum over both. The checksum
//! keeps a bit that flips in one node's memory from spreading with the value.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::cursor::{Cursor, CursorError};

/// The length of the checksum.
pub const CHECKSUM_BYTES: usize = 16;

/// The error type of a [`Checksummed`] format.
pub trait ChecksummedError: CursorError {
    /// The first byte is this other version.
    const VERSION: fn(u8) -> Self;
    /// The checksum does not match.
    const CHECKSUM: Self;
    /// This many bytes follow the last field of the body.
    const TRAILING: fn(usize) -> Self;
}

/// The format of one kind of value.
#[derive(Debug, Clone, Copy)]
pub struct Checksummed {
    /// The first byte.
    pub version: u8,
    /// Enters the checksum first, so that no value passes for one of another kind.
    pub purpose: &'static str,
}

impl Checksummed {
    /// The bytes of a value whose body `write` appends.
    pub fn encode(self, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let mut out = Vec::from([self.version]);
        write(&mut out);
        out.extend(self.checksum(&out));
        out.into()
    }

    /// Checks version and checksum, and then passes the body to `read`.
    ///
    /// # Errors
    /// If a check or `read` fails, or if `read` leaves bytes unread.
    pub fn decode<T, E: ChecksummedError>(
        self,
        bytes: &[u8],
        read: impl FnOnce(&mut Cursor<'_, E>) -> Result<T, E>,
    ) -> Result<T, E> {
        // Check the version first: another version may calculate its checksum differently.
        let version = *bytes.first().ok_or(E::TRUNCATED)?;
        if version != self.version {
            return Err(E::VERSION(version));
        }
        let (covered, found) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(E::TRUNCATED)?;
        if *found != self.checksum(covered) {
            return Err(E::CHECKSUM);
        }
        let mut body = Cursor::new(covered.get(1..).ok_or(E::TRUNCATED)?);
        let value = read(&mut body)?;
        match body.rest().len() {
            0 => Ok(value),
            more => Err(E::TRAILING(more)),
        }
    }

    /// The start of the BLAKE3 hash of the purpose and these bytes.
    #[must_use]
    pub fn checksum(self, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let hash = blake3::Hasher::new().update(self.purpose.as_bytes()).update(bytes).finalize();
        *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
    }
}

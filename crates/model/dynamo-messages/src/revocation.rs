//! A revoked certificate, as clients and nodes exchange it.

use alloc::string::String;

use dynamo_types::{Format, WallTime};

/// The format that introduced revocations.
pub const REVOCATIONS_FROM: Format = Format(3);

/// The most revocations that a node keeps, and that one message carries: at most a megabyte.
pub const REVOCATIONS_MAX: usize = 8192;

/// The longest name of a certificate's holder: a DNS label and the suffix of a role.
pub const HOLDER_BYTES_MAX: usize = 80;

/// Says that nodes refuse all certificates of one key, for good. A renewed certificate has the same
/// key, so it is revoked too.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revocation {
    /// The BLAKE3 digest of the public key.
    pub key: [u8; 32],
    /// When an operator first revoked the key.
    pub revoked_at: WallTime,
    /// The name in the certificate, such as `shop.client.dynamo`. It only informs people.
    pub holder: String,
}

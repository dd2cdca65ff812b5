//! A revoked certificate as the manifest of a backup stores it.

use dynamo_client::Revocation;
use serde::{Deserialize, Serialize};

/// A certificate that the cluster refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SavedRevocation {
    /// The digest of the public key, in hexadecimal.
    pub key: String,
    /// The node or client that the certificate was issued to.
    pub holder: String,
}

impl From<Revocation> for SavedRevocation {
    fn from(Revocation { key, holder, .. }: Revocation) -> Self {
        Self { key: blake3::Hash::from(key).to_string(), holder }
    }
}

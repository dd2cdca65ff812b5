//! Revoked certificates.

use dynamo_messages::Revocation;
use serde::Serialize;
use utoipa::ToSchema;

use crate::timestamp;

/// A key whose certificates all members refuse.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Revocation)]
pub struct RevocationBody {
    /// The name in the certificate.
    pub holder: String,
    /// The BLAKE3 digest of the public key, in 64 hexadecimal digits.
    pub key: String,
    /// When the key was first revoked.
    #[schema(format = DateTime)]
    pub revoked_at: String,
}

impl From<&Revocation> for RevocationBody {
    fn from(Revocation { key, revoked_at, holder }: &Revocation) -> Self {
        let key = key.iter().map(|byte| format!("{byte:02x}")).collect();
        Self { holder: holder.clone(), key, revoked_at: timestamp(*revoked_at) }
    }
}

/// All revocations.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Revocations)]
pub struct RevocationsBody {
    /// Oldest first.
    pub revocations: Vec<RevocationBody>,
}

impl RevocationsBody {
    /// Keeps the order of the list.
    pub fn new(revocations: &[Revocation]) -> Self {
        Self { revocations: revocations.iter().map(RevocationBody::from).collect() }
    }
}

/// The result of revoking a certificate.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Revoked)]
pub struct RevokedBody {
    #[serde(flatten)]
    revocation: RevocationBody,
    /// The members that have not confirmed the revocation. They get it by gossip.
    unconfirmed: Vec<String>,
}

impl RevokedBody {
    /// `unconfirmed` holds names of members.
    pub fn new(revocation: &Revocation, unconfirmed: Vec<String>) -> Self {
        Self { revocation: revocation.into(), unconfirmed }
    }
}

//! Stateless resets that work across restarts.
//!
//! A process that receives a packet for an unknown connection may answer with a stateless reset,
//! and the peer then gives up the connection at once. The peer accepts the reset only if it
//! contains the token that it got for this connection. So tokens are derived from the private key,
//! and a restarted process computes the same ones. Its peers then notice the restart with their
//! next packet, and not only after the idle timeout.

use std::time::Duration;

use quinn::crypto::{CryptoError, HmacKey};
use quinn::{ConnectionId, ConnectionIdGenerator};

use crate::identity::Identity;

/// The key from which the tokens are derived.
pub(crate) struct ResetKey([u8; 32]);

impl ResetKey {
    pub(crate) fn of(identity: &Identity) -> Self {
        Self(identity.derive_secret("dynamo-transport 2026 stateless reset"))
    }
}

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        signature_out.copy_from_slice(blake3::keyed_hash(&self.0, data).as_bytes());
    }

    fn signature_len(&self) -> usize {
        blake3::OUT_LEN
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let signature = <[u8; blake3::OUT_LEN]>::try_from(signature).map_err(|_| CryptoError)?;
        // The hash type compares in constant time.
        if blake3::keyed_hash(&self.0, data) == signature { Ok(()) } else { Err(CryptoError) }
    }
}

/// 64 random bits, so that no two ids of an endpoint collide in practice.
const ID_BYTES: usize = 8;

/// Generates random connection ids.
///
/// Quinn's own generator tags its ids with a key that is lost when the process ends, and quinn
/// sends resets only for tagged ids. After a restart, there would be no resets. Without the tag,
/// any garbage packet can provoke a reset, but quinn sends at most fifty per second.
pub(crate) struct ConnectionIds;

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&random_bytes::<ID_BYTES>())
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Bytes from the system's source of randomness.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    crate::tls::provider()
        .secure_random
        .fill(&mut bytes)
        .expect("the system has randomness: TLS could not have started without");
    bytes
}

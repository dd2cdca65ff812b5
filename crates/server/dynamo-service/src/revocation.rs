//! Turns a certificate into the request that revokes it.

use dynamo_messages::Request;
use dynamo_transport::identity::CertificateError;
use dynamo_transport::{PeerIdentity, public_key_digest};

/// The request that revokes the first certificate of a PEM text.
///
/// # Errors
/// The text holds no certificate of a node or a native client.
pub fn revocation_of(certificate: &[u8]) -> Result<Request, CertificateError> {
    let holder = PeerIdentity::from_pem(certificate)?.dns_name();
    Ok(Request::Revoke { key: public_key_digest(certificate)?, holder })
}

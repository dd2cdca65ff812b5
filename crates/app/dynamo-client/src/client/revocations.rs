//! Revokes certificates, and lists the revoked ones.

use dynamo_messages::{Reply, Request, Revocation};
use dynamo_transport::identity::CertificateError;
use dynamo_transport::{PeerIdentity, public_key_digest};
use dynamo_types::NodeId;

use super::{CallOptions, Client, unexpected};
use crate::error::{ChangeError, DescribeError};

/// The certificate of a node or a native client, as [`Client::revoke`] takes it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revocable {
    /// The role and name in the certificate.
    pub holder: PeerIdentity,
    /// The digest of its public key.
    pub key: [u8; 32],
}

impl Revocable {
    /// Reads the first certificate of a text.
    ///
    /// # Errors
    /// The text holds no certificate of a node or client. That of an authority or for HTTPS cannot
    /// be revoked.
    pub fn from_pem(certificate: &[u8]) -> Result<Self, CertificateError> {
        Ok(Self {
            holder: PeerIdentity::from_pem(certificate)?,
            key: public_key_digest(certificate)?,
        })
    }
}

/// The result of [`Client::revoke`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revoked {
    /// The revocation, which may be older than the call.
    pub revocation: Revocation,
    /// The names of the members that have not confirmed it. They accept the certificate until they
    /// reach a member that has.
    pub unconfirmed: Vec<String>,
}

impl Client {
    /// Makes all members close the links of a certificate, and refuse every certificate of its key
    /// for good. This needs the role `admin`, and a cluster of format 3.
    ///
    /// # Errors
    /// See [`ChangeError`]. Nodes refuse to revoke a member, and this client's own certificate.
    /// Repeating the call does no harm.
    pub async fn revoke(&self, certificate: &Revocable) -> Result<Revoked, ChangeError> {
        self.revoke_key(certificate.key, &certificate.holder.dns_name()).await
    }

    /// Like [`revoke`](Self::revoke), with the `key` and `holder` of an earlier [`Revocation`].
    ///
    /// # Errors
    /// As for `revoke`.
    pub async fn revoke_key(&self, key: [u8; 32], holder: &str) -> Result<Revoked, ChangeError> {
        // The node may wait for a silent member as long as it waits for a replica.
        let attempt_timeout = Some(self.inner.attempt_timeout.max(self.inner.timeout / 2));
        let options = CallOptions { attempt_timeout, changes: true, ..CallOptions::default() };
        let request = |_| Request::Revoke { key, holder: holder.to_owned() };
        match self.call(options, request).await?.1 {
            Reply::Revoked { revocation, unconfirmed } => Ok(Revoked { revocation, unconfirmed }),
            _ => Err(unexpected().into()),
        }
    }

    /// Returns the revocations that the answering node knows, oldest first.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn revocations(&self) -> Result<Vec<Revocation>, DescribeError> {
        self.revocations_of(None).await
    }

    /// Returns the revocations that `node` knows, oldest first.
    ///
    /// # Errors
    /// See [`DescribeError`].
    pub async fn revocations_at(&self, node: NodeId) -> Result<Vec<Revocation>, DescribeError> {
        self.revocations_of(Some(node)).await
    }

    async fn revocations_of(&self, only: Option<NodeId>) -> Result<Vec<Revocation>, DescribeError> {
        match self.describe(Request::Revocations, only).await? {
            Reply::Revocations(revocations) => Ok(revocations),
            _ => Err(DescribeError::Unexpected),
        }
    }
}

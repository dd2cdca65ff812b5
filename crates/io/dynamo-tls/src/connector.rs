//! The client's side of a handshake.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::certificate::{provider, read_certificates};
use crate::{CertificateError, Stream};

/// Turns connected sockets into encrypted streams, and verifies the servers.
#[derive(Debug, Clone)]
pub struct Connector {
    config: Arc<ClientConfig>,
}

impl Connector {
    /// Trusts the authorities in this PEM text, and no others.
    pub fn trusting(authorities: &str) -> Result<Self, CertificateError> {
        let mut roots = RootCertStore::empty();
        for authority in read_certificates(authorities)? {
            roots.add(authority).map_err(CertificateError::Unsupported)?;
        }
        Ok(Self::of(roots))
    }

    fn of(roots: RootCertStore) -> Self {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider speaks TLS 1.2 and 1.3")
            .with_root_certificates(roots)
            .with_no_client_auth();
        Self { config: config.into() }
    }

    /// The server's certificate must name `host`: a DNS name, or an IP address without brackets.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(Arc::clone(&self.config)).connect(name, socket);
        Ok(Stream::encrypted(handshake.await?.into()))
    }
}

/// Trusts no server.
impl Default for Connector {
    fn default() -> Self {
        Self::of(RootCertStore::empty())
    }
}

/// For HTTP libraries that carry out the handshake by themselves.
impl From<Connector> for Arc<ClientConfig> {
    fn from(connector: Connector) -> Self {
        connector.config
    }
}

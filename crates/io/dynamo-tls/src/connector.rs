//! The client's side of a handshake.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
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

    /// Accepts every certificate, so anyone may pose as the server. Send no secrets with it.
    #[must_use]
    pub fn trusting_anyone() -> Self {
        let mut config = Arc::unwrap_or_clone(Self::default().config);
        config.dangerous().set_certificate_verifier(Arc::new(AnyCertificate(provider())));
        Self { config: config.into() }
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

#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

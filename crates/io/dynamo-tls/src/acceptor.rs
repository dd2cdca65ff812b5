//! The server's side of a handshake.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use thiserror::Error;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;

use crate::{Certificate, Stream};

/// The first byte that a TLS client sends (RFC 8446, 5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// Turns accepted sockets into encrypted streams. Clones share the certificate.
///
/// The acceptor bounds the time of a handshake. The caller bounds their number, by counting a
/// socket among its connections before the handshake begins.
#[derive(Debug, Clone)]
pub struct Acceptor {
    certificate: Arc<RwLock<Certificate>>,
}

/// Why a handshake did not succeed.
#[derive(Debug, Error)]
pub enum AcceptError {
    /// The client speaks another protocol. The socket is unread, so the caller can answer in clear.
    #[error("the client does not speak TLS")]
    NotTls(TcpStream),
    /// The client closed the connection without a byte, as the probes of load balancers do.
    #[error("the client sent nothing")]
    Closed,
    /// The handshake took too long.
    #[error("the TLS handshake did not end in time")]
    TimedOut,
    /// One side refused the other, or the connection broke.
    #[error(transparent)]
    Failed(#[from] io::Error),
}

impl Acceptor {
    /// An acceptor that presents this certificate. It negotiates no application protocol.
    #[must_use]
    pub fn new(certificate: Certificate) -> Self {
        Self { certificate: Arc::new(RwLock::new(certificate)) }
    }

    /// Presents another certificate from now on. Open connections stay, but cannot be resumed.
    pub fn replace(&self, certificate: Certificate) {
        *self.certificate.write().unwrap_or_else(PoisonError::into_inner) = certificate;
    }

    /// The certificate that new clients get.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        self.certificate.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Carries out the whole handshake within `timeout`.
    pub async fn accept(
        &self,
        socket: TcpStream,
        timeout: Duration,
    ) -> Result<Stream, AcceptError> {
        // Boxed, so that the task of a connection does not keep this memory after the handshake.
        let handshake = Box::pin(self.handshake(socket));
        tokio::time::timeout(timeout, handshake).await.map_err(|_| AcceptError::TimedOut)?
    }

    async fn handshake(&self, socket: TcpStream) -> Result<Stream, AcceptError> {
        let mut first = [0];
        if socket.peek(&mut first).await? == 0 {
            return Err(AcceptError::Closed);
        }
        if first != [HANDSHAKE_RECORD] {
            return Err(AcceptError::NotTls(socket));
        }
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await?;
        let config = self.certificate().config_for(&start.client_hello());
        Ok(Stream::encrypted(start.into_stream(config).await?.into()))
    }
}

//! A peer that can break the protocol: plain quinn with hand-made hellos and frames, so that tests
//! can send what an endpoint never would.

use std::sync::Arc;

use dynamo_transport::certificates::Issued;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connection, ConnectionError, SendStream};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, version::TLS13};

use crate::world::{Peer, World, loopback, within};

pub(crate) const NODE: &[u8] = b"dynamo-node/1";
pub(crate) const CLIENT: &[u8] = b"dynamo-client/1";

/// Connects to the world's node `a`, with this certificate or with none.
pub(crate) async fn connect(
    world: &World,
    node: &Peer,
    issued: Option<&Issued>,
    alpn: &[u8],
) -> Result<Connection, ConnectionError> {
    let mut roots = RootCertStore::empty();
    let authority = world.authority.certificate_pem().as_bytes();
    roots.add(CertificateDer::from_pem_slice(authority).unwrap()).unwrap();
    #[expect(deprecated, reason = "nodes use this provider")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let mut tls = match issued {
        Some(issued) => builder
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(issued.private_key_pem.as_bytes()).unwrap(),
            )
            .unwrap(),
        None => builder.with_no_client_auth(),
    };
    tls.alpn_protocols = vec![alpn.to_vec()];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let endpoint = quinn::Endpoint::client(loopback()).unwrap();
    let connecting = endpoint.connect_with(config, node.address, "a.node.dynamo").unwrap();
    within("a handshake", connecting).await
}

/// Sends a hello and waits for an answer or for the end of the connection.
pub(crate) async fn greet(connection: &Connection, hello: &[u8]) -> Result<(), ConnectionError> {
    let (mut send, mut receive) = connection.open_bi().await?;
    if send.write_all(hello).await.is_ok() {
        send.finish().unwrap();
    }
    let answer = within("an answer", receive.read_to_end(1000)).await;
    match answer {
        Ok(answer) if !answer.is_empty() => Ok(()),
        _ => Err(within("the end", connection.closed()).await),
    }
}

/// Opens a lane.
pub(crate) async fn lane(connection: &Connection, byte: u8) -> SendStream {
    let mut stream = connection.open_uni().await.unwrap();
    stream.write_all(&[byte]).await.unwrap();
    stream
}

pub(crate) fn hello(version_min: u16, version_max: u16, name: &str, fingerprint: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(version_min.to_le_bytes());
    body.extend(version_max.to_le_bytes());
    body.push(u8::try_from(name.len()).unwrap());
    body.extend(name.bytes());
    body.push(u8::try_from(fingerprint.len()).unwrap());
    body.extend(fingerprint);
    let mut bytes = u16::try_from(body.len()).unwrap().to_le_bytes().to_vec();
    bytes.push(1);
    bytes.extend(crc32fast::hash(&body).to_le_bytes());
    bytes.extend(body);
    bytes
}

pub(crate) fn frame(payload: &[u8]) -> Vec<u8> {
    let mut bytes = u32::try_from(payload.len()).unwrap().to_le_bytes().to_vec();
    bytes.extend([1, 0]);
    bytes.extend(crc32fast::hash(payload).to_le_bytes());
    bytes.extend(payload);
    bytes
}

/// The application code with which the other side closed.
pub(crate) fn code(error: &ConnectionError) -> u64 {
    match error {
        ConnectionError::ApplicationClosed(close) => close.error_code.into_inner(),
        other => panic!("not closed by the application: {other}"),
    }
}

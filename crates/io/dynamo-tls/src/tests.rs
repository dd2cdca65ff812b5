//! Handshakes between an acceptor and a connector on loopback.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::certificate::{provider, read_certificates};
use crate::{AcceptError, Acceptor, Certificate, CertificateError, Connector, Stream};

const PATIENCE: Duration = Duration::from_secs(60);

/// A certificate for `db.test` and its key, as PEM.
fn self_signed() -> (String, String) {
    let made = rcgen::generate_simple_self_signed(["db.test".to_owned()]).unwrap();
    (made.cert.pem(), made.signing_key.serialize_pem())
}

fn server() -> (Certificate, Connector) {
    let (chain, key) = self_signed();
    (Certificate::from_pem(&chain, &key).unwrap(), Connector::trusting(&chain).unwrap())
}

/// The server's end and the client's.
async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (listener.accept().await.unwrap().0, client)
}

async fn connect(server: &Acceptor, client: &Connector, host: &str) -> io::Result<[Stream; 2]> {
    let (accepted, dialled) = sockets().await;
    let (accepted, dialled) =
        tokio::join!(server.accept(accepted, PATIENCE), client.connect(host, dialled));
    dialled.map(|dialled| [accepted.unwrap(), dialled])
}

#[tokio::test]
async fn a_new_certificate_serves_new_clients_and_leaves_open_connections_alone() {
    let ((old, trusts_old), (new, trusts_new)) = (server(), server());
    let acceptor = Acceptor::new(old);
    let [mut accepted, mut dialled] = connect(&acceptor, &trusts_old, "db.test").await.unwrap();
    connect(&acceptor, &trusts_old, "other.test").await.unwrap_err();
    connect(&acceptor, &trusts_new, "db.test").await.unwrap_err();

    acceptor.clone().replace(new);
    connect(&acceptor, &trusts_new, "db.test").await.unwrap();
    connect(&acceptor, &trusts_old, "db.test").await.unwrap_err();
    accepted.write_all(b"still here").await.unwrap();
    accepted.flush().await.unwrap();
    // The server sends no `close_notify`, and the client still reads to an ordinary end.
    drop(accepted);
    let mut text = String::new();
    dialled.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "still here");
}

#[tokio::test]
async fn each_client_gets_the_key_exchange_that_it_prefers_without_a_retry() {
    let (chain, key) = self_signed();
    let acceptor = Acceptor::new(Certificate::from_pem(&chain, &key).unwrap());
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read_certificates(&chain).unwrap());
    let own = provider().kx_groups.clone();
    assert_eq!((own[0].name(), own.len()), (X25519.name(), 3));
    let clients = [own, vec![SECP256R1, SECP384R1], vec![SECP384R1, X25519], vec![SECP384R1]];
    for groups in clients {
        for version in rustls::ALL_VERSIONS {
            let mut provider = Arc::unwrap_or_clone(provider());
            provider.kx_groups.clone_from(&groups);
            let config = ClientConfig::builder_with_provider(provider.into())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_no_client_auth();
            let (accepted, dialled) = sockets().await;
            let client = tokio_rustls::TlsConnector::from(Arc::new(config));
            let dial = client.connect("db.test".try_into().unwrap(), dialled);
            let (_accepted, dialled) = tokio::join!(acceptor.accept(accepted, PATIENCE), dial);
            let (_, tls) = dialled.unwrap().into_inner();
            assert_eq!(tls.negotiated_key_exchange_group().unwrap().name(), groups[0].name());
            assert_eq!(tls.handshake_kind(), Some(HandshakeKind::Full));
        }
    }
}

#[tokio::test]
async fn a_client_in_clear_gets_its_socket_back_unread_and_a_stalled_one_times_out() {
    let acceptor = Acceptor::new(server().0);
    let (accepted, mut client) = sockets().await;
    client.write_all(b"GET").await.unwrap();
    let Err(AcceptError::NotTls(mut socket)) = acceptor.accept(accepted, PATIENCE).await else {
        panic!("the acceptor took plain text for TLS");
    };
    assert_eq!(socket.read_u8().await.unwrap(), b'G');

    for sent in [&[][..], &[22, 3, 1]] {
        let (accepted, mut client) = sockets().await;
        client.write_all(sent).await.unwrap();
        let stalled = acceptor.accept(accepted, Duration::from_millis(20)).await;
        assert!(matches!(stalled, Err(AcceptError::TimedOut)), "{stalled:?}");
    }
}

#[test]
fn wrong_files_are_told_apart_and_no_error_quotes_a_key() {
    let ((chain, key), (_, other_key)) = (self_signed(), self_signed());
    let refused = |chain: &str, key: &str| Certificate::from_pem(chain, key).unwrap_err();
    assert!(matches!(refused(&key, &key), CertificateError::Certificate));
    assert!(matches!(refused(&chain, &chain), CertificateError::Key));
    assert!(matches!(refused(&chain, &other_key), CertificateError::OtherKey));
    assert_eq!(format!("{:?}", refused(&chain, &key.replace('\n', " "))), "Key");
    let both = format!("{key}{chain}");
    let certificate = Certificate::from_pem(&both, &both).unwrap();
    assert!(certificate.valid_from() < certificate.expires_at());
}

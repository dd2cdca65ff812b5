//! Asks a node on this machine whether it has settled, for images without an HTTP client.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use dynamo_tls::{Connector, Stream};
use http::header::HOST;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// A node answers in milliseconds. Docker gives a check 30 seconds.
const PATIENCE: Duration = Duration::from_secs(5);
/// More than any answer of `/readyz`.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Asks the node that listens on this address for `/readyz?settled`.
///
/// # Errors
/// The node does not answer, or says why it has not settled.
pub fn ask_settled(mut address: SocketAddr, is_https: bool) -> io::Result<()> {
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer =
        runtime.block_on(async { tokio::time::timeout(PATIENCE, ask(address, is_https)).await? });
    let (status, body) =
        answer.map_err(|error| io::Error::other(format!("no answer from {address}: {error}")))?;
    if status == StatusCode::OK {
        return Ok(());
    }
    let problem = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
    let detail = problem["detail"].as_str().unwrap_or("it gives no reason");
    Err(io::Error::other(format!("{address} answers {}: {detail}", status.as_u16())))
}

async fn ask(address: SocketAddr, is_https: bool) -> io::Result<(StatusCode, bytes::Bytes)> {
    let socket = TcpStream::connect(address).await?;
    let stream = if is_https {
        // The certificate need not name this address, and the request carries no secret.
        Connector::trusting_anyone().connect("localhost", socket).await?
    } else {
        Stream::plain(socket)
    };
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    // A failure of the connection also fails the request.
    tokio::spawn(connection);
    let request = Request::get("/readyz?settled").header(HOST, address.to_string());
    let request = request.body(String::new()).map_err(io::Error::other)?;
    let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(io::Error::other)?;
    Ok((head.status, body.to_bytes()))
}

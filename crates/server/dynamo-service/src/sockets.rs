//! How the listeners for TCP open and close their connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

/// How long to wait for a silent peer to close its side of a connection.
const CLOSING_TIME: Duration = Duration::from_secs(1);

/// The pause after the system could not accept a connection, for example without a free file
/// descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long a stopping node refuses new requests before it closes their connections. This covers a
/// request in transit from another continent.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(500);

/// The unsent bytes that a socket accepts. By default Linux accepts 4 MiB, and reports the socket as writable
/// only once a third of them is gone, which hides the progress of a slow reader for minutes. Bytes in flight
/// do not count, so the bound does not slow down a distant client.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Listens with room for all clients to connect at once, as they do after a restart. Beyond the
/// backlog, the system drops connections, and their clients try again only after a second.
pub fn listen(address: SocketAddr, backlog: usize) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restarted node must get its port while the old connections are still closing.
    socket.set_reuseaddr(true)?;
    // Accepted connections inherit the option.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.bind(address)?;
    socket.listen(u32::try_from(backlog).unwrap_or(u32::MAX))
}

/// The next connection. Dropping the future loses none.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::warn!(%error, "cannot accept a connection"),
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

/// Waits for the order to stop. A dropped sender counts as this order.
pub async fn stop_requested(stop: &mut watch::Receiver<bool>) {
    let _stopped = stop.wait_for(|stop| *stop).await;
}

/// How long a stopping node keeps idle connections open. A client may have sent a request already, and
/// only a refusal tells it that the request was not applied. Most of `grace` remains for closing.
#[must_use]
pub fn drain_time(grace: Duration) -> Duration {
    DRAIN_TIME_MAX.min(grace / 4)
}

/// Closes the listener, and returns up to `count_max` connections from its backlog. The system would
/// reset them, although their clients may have sent a request.
pub(crate) fn stop_listening(
    listener: TcpListener,
    count_max: usize,
) -> Vec<(TcpStream, SocketAddr)> {
    let mut accepted = Vec::new();
    // The runtime's listener would report only the connections that it has already noticed.
    let ended = listener.into_std().and_then(|listener| {
        while accepted.len() < count_max {
            let (socket, address) = listener.accept()?;
            socket.set_nonblocking(true)?;
            accepted.push((TcpStream::from_std(socket)?, address));
        }
        Ok(())
    });
    if let Err(error) = ended
        && error.kind() != io::ErrorKind::WouldBlock
    {
        tracing::warn!(%error, "cannot accept the last connections");
    }
    accepted
}

/// Logs a connection whose task did not end by itself.
pub(crate) fn report_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "the task of a connection panicked");
    }
}

/// Gives the tasks of the connections this long to end, and then drops them.
pub(crate) async fn finish(mut connections: JoinSet<()>, grace: Duration) {
    let all_end = async {
        while let Some(ended) = connections.join_next().await {
            report_panic(ended);
        }
    };
    if tokio::time::timeout(grace, all_end).await.is_err() {
        tracing::warn!("closing the remaining connections: timing.shutdown_grace has passed");
    }
}

/// Sends the final response and waits for the peer to close its side. Closing a socket with unread
/// bytes resets the connection, and the peer might lose that response. A peer that is still sending
/// gets `upload_time` to finish.
pub async fn close(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    final_response: &[u8],
    upload_time: Duration,
) {
    match tokio::time::timeout(CLOSING_TIME.max(upload_time), linger(socket, final_response)).await
    {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "cannot close a connection cleanly"),
        Err(_) => tracing::debug!("a peer did not close its side"),
    }
}

/// Closes a new connection after this response, if the socket takes the response immediately.
pub fn refuse(socket: TcpStream, response: &[u8]) {
    // The runtime would not write before it has polled the new socket.
    if let Err(error) =
        socket.into_std().and_then(|mut plain| io::Write::write(&mut plain, response))
    {
        tracing::debug!(%error, "cannot send the refusal of a connection");
    }
}

/// Like [`close`], without waiting for the peer. This is for a connection on which no request is expected.
pub async fn close_now(socket: impl AsyncRead + AsyncWrite + Unpin, final_response: &[u8]) {
    // The timeout polls its future before it looks at the time.
    if let Ok(Err(error)) =
        tokio::time::timeout(Duration::ZERO, linger(socket, final_response)).await
    {
        tracing::debug!(%error, "cannot close a connection cleanly");
    }
}

/// Like [`close`], but a stopping node waits for the peer at most one more second.
pub async fn close_until_stop(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    final_response: &[u8],
    upload_time: Duration,
    stop: &mut watch::Receiver<bool>,
) {
    let overdue = async {
        stop_requested(stop).await;
        tokio::time::sleep(CLOSING_TIME).await;
    };
    tokio::select! {
        biased;
        () = close(socket, final_response, upload_time) => {}
        () = overdue => tracing::debug!("a peer did not close its side before the stop"),
    }
}

async fn linger(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    final_response: &[u8],
) -> io::Result<()> {
    socket.flush().await?;
    socket.write_all(final_response).await?;
    socket.shutdown().await?;
    let mut discarded = vec![0; 16 << 10];
    while tokio::time::timeout(CLOSING_TIME, socket.read(&mut discarded)).await?? > 0 {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn more_connections_than_the_usual_backlog_can_wait_to_be_accepted() {
        let listener = listen(([127, 0, 0, 1], 0).into(), 300).unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| std::net::TcpStream::connect_timeout(&address, Duration::from_secs(30));
        (0..300).map(connect).collect::<io::Result<Vec<_>>>().unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_connection_accepts_little_for_a_client_that_does_not_read() {
        let listener = listen(([127, 0, 0, 1], 0).into(), 1).unwrap();
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(64 << 10).unwrap();
        let _client = client.connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = accept(&listener).await;
        socket.writable().await.unwrap();
        let piece = vec![0; 64 << 10];
        let accepted: usize = std::iter::from_fn(|| socket.try_write(&piece).ok()).sum();
        assert!(accepted < 512 << 10, "{accepted}");
    }
}

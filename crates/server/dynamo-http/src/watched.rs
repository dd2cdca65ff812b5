//! A socket wrapper that gives every refusal a problem body, and gives up on slow peers.
//!
//! The HTTP library answers requests that it cannot parse by itself, with a status but no body.
//! [`WatchedIo`] sits between the library and the socket, and replaces such a response by a
//! problem. Such a response is the only one written while no handler has a request, and
//! [`ConnectionPhase`] tracks that.
//!
//! The library does not read while a request is being served, so the wrapper also detects when the
//! client of a long poll closes its connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use dynamo_service::pace::ReaderPace;
use hyper::body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::Sleep;

use crate::problem::{Problem, ProblemKind};

/// What a connection is doing, and the bytes that it has received since its last response.
#[derive(Debug, Default)]
pub(crate) struct ConnectionPhase(AtomicU8, AtomicU64);

/// Between requests: nothing of the next one has arrived.
const IDLE: u8 = 0;
/// A part of a request's head has arrived.
const READING_HEAD: u8 = 1;
/// A request is being served.
const SERVING: u8 = 2;
/// The library has the whole response, and may still be writing it.
const ANSWERED: u8 = 3;
/// The rest of a request's head did not arrive in time.
const TIMED_OUT: u8 = 4;

impl ConnectionPhase {
    /// A request arrived.
    pub(crate) fn request(&self) {
        self.0.store(SERVING, Ordering::Relaxed);
    }

    /// The bytes that have arrived since the previous call. Unlike `Content-Length`, a client cannot overstate them.
    pub(crate) fn take_received_bytes(&self) -> u64 {
        self.1.swap(0, Ordering::Relaxed)
    }

    /// Whether every request that has reached a handler has its whole response.
    pub(crate) fn awaits_request(&self) -> bool {
        matches!(self.0.load(Ordering::Relaxed), IDLE | READING_HEAD)
    }

    /// Whether a request's head has begun but is not complete.
    pub(crate) fn has_partial_head(&self) -> bool {
        matches!(self.0.load(Ordering::Relaxed), READING_HEAD | TIMED_OUT)
    }

    /// Whether a request's head took too long.
    pub(crate) fn timed_out(&self) -> bool {
        self.0.load(Ordering::Relaxed) == TIMED_OUT
    }

    fn is_reading_head(&self) -> bool {
        self.0.load(Ordering::Relaxed) == READING_HEAD
    }

    fn change(&self, from: u8, to: u8) {
        // In any other state than `from` there is nothing to change.
        let _state = self.0.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Tells a long poll that its client has closed the connection, or at least its sending side.
#[derive(Debug, Default)]
pub(crate) struct HangUp {
    is_awaited: AtomicBool,
    noticed: Notify,
}

impl HangUp {
    /// Ends the present or next long poll of a connection that must close.
    pub(crate) fn pretend(&self) {
        self.noticed.notify_one();
    }

    /// Completes once the client has hung up.
    pub(crate) async fn noticed(&self) {
        struct Awaited<'a>(&'a AtomicBool);
        impl Drop for Awaited<'_> {
            fn drop(&mut self) {
                self.0.store(false, Ordering::Relaxed);
            }
        }
        self.is_awaited.store(true, Ordering::Relaxed);
        let _awaited = Awaited(&self.is_awaited);
        self.noticed.notified().await;
    }
}

/// The body of a response. The request counts as being served until the library drops the body:
/// the library also flushes between chunks, and such a flush does not end the response.
pub(crate) struct WatchedBody {
    pub(crate) body: axum::body::Body,
    pub(crate) phase: Arc<ConnectionPhase>,
}

impl Body for WatchedBody {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for WatchedBody {
    fn drop(&mut self) {
        self.phase.change(SERVING, ANSWERED);
    }
}

/// A socket that replaces bare refusals and gives up on slow peers.
pub(crate) struct WatchedIo<T> {
    socket: T,
    phase: Arc<ConnectionPhase>,
    hang_up: Arc<HangUp>,
    /// A byte of the next request, which was read while looking for a hang-up.
    read_ahead: Option<u8>,
    /// The problem to write in place of a bare refusal; empty without one.
    substitute: Vec<u8>,
    substituted: usize,
    /// How long a head may take from its first byte to its last.
    head_timeout: Duration,
    /// Runs while the head of a request is incomplete.
    head_timer: Option<Pin<Box<Sleep>>>,
    /// How fast the peer reads responses.
    pace: ReaderPace,
    /// Whether the HTTP library is done with the connection.
    is_released: bool,
}

impl<T> WatchedIo<T> {
    pub(crate) fn new(
        socket: T,
        phase: Arc<ConnectionPhase>,
        hang_up: Arc<HangUp>,
        head_timeout: Duration,
        pace: ReaderPace,
    ) -> Self {
        Self {
            socket,
            phase,
            hang_up,
            read_ahead: None,
            substitute: Vec::new(),
            substituted: 0,
            head_timeout,
            head_timer: None,
            pace,
            is_released: false,
        }
    }

    /// Takes the connection back from the HTTP library, so that a shutdown reaches the socket.
    pub(crate) fn released(self) -> Self {
        Self { is_released: true, ..self }
    }
}

impl<T: AsyncRead + Unpin> WatchedIo<T> {
    /// Looks for the end of the client's data, if a long poll waits for it. A client that has sent
    /// a further request is taken to be alive.
    fn watch_for_hang_up(&mut self, cx: &mut Context<'_>) {
        if !self.hang_up.is_awaited.load(Ordering::Relaxed) || self.read_ahead.is_some() {
            return;
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        if Pin::new(&mut self.socket).poll_read(cx, &mut buffer).is_ready() {
            // A failed read counts as a hang-up. Writing the response then reports the failure.
            self.read_ahead = buffer.filled().first().copied();
            if self.read_ahead.is_none() {
                self.hang_up.noticed.notify_one();
            }
        }
    }
}

impl<T: AsyncWrite + Unpin> WatchedIo<T> {
    /// Writes the problem that replaces a refusal.
    fn poll_substitute(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.substituted < self.substitute.len() {
            let rest = &self.substitute[self.substituted..];
            let written = Pin::new(&mut self.socket).poll_write(cx, rest);
            let written = ready!(self.watch_pace(cx, written))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.substituted += written;
        }
        Poll::Ready(Ok(()))
    }

    /// If these bytes are a bare refusal, prepares the problem that replaces it and returns true.
    fn substitutes(&mut self, bytes: &[u8]) -> bool {
        let ours = matches!(self.phase.0.load(Ordering::Relaxed), SERVING | ANSWERED);
        if ours || !self.substitute.is_empty() {
            return false;
        }
        match refusal_of(bytes) {
            Some(problem) => {
                self.substitute = closing_response(&problem);
                true
            }
            None => false,
        }
    }

    /// Fails a write if the peer reads too slowly.
    fn watch_pace(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match written {
            Poll::Ready(result) => Poll::Ready(result.inspect(|bytes| self.pace.advance(*bytes))),
            Poll::Pending => {
                self.pace.poll_exhausted(cx, false).map(|()| Err(io::ErrorKind::TimedOut.into()))
            }
        }
    }
}

/// The problem that says the same as a bare refusal of the library.
fn refusal_of(bytes: &[u8]) -> Option<Problem> {
    let status = bytes.strip_prefix(b"HTTP/1.1 ").or_else(|| bytes.strip_prefix(b"HTTP/1.0 "))?;
    let (kind, detail) = match status.get(..3)? {
        b"431" => (ProblemKind::HeadersTooLarge, "the head exceeds 128 KiB or 100 headers"),
        b"414" => (ProblemKind::UriTooLong, "the path and query exceed 64 KiB"),
        b"400" => (
            ProblemKind::MalformedRequest,
            "cannot parse the request; use HTTP/1.1, and https:// only if the node has http.tls",
        ),
        _ => return None,
    };
    Some(Problem::new(kind, detail))
}

/// A complete response that announces the end of the connection.
pub(crate) fn closing_response(problem: &Problem) -> Vec<u8> {
    let status = problem.kind.status();
    let reason = status.canonical_reason().unwrap_or("Error");
    let body = problem.body();
    let retry_after = problem
        .retry_after_seconds()
        .map_or_else(String::new, |seconds| format!("retry-after: {seconds}\r\n"));
    let mut response = format!(
        "HTTP/1.1 {} {reason}\r\ncontent-type: application/problem+json\r\n\
         x-content-type-options: nosniff\r\n{retry_after}\
         content-length: {}\r\nconnection: close\r\n\r\n",
        status.as_u16(),
        body.len()
    )
    .into_bytes();
    response.extend_from_slice(&body);
    response
}

impl<T: AsyncRead + Unpin> AsyncRead for WatchedIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = match self.read_ahead.take_if(|_| buffer.remaining() > 0) {
            Some(byte) => {
                buffer.put_slice(&[byte]);
                Poll::Ready(Ok(()))
            }
            None => Pin::new(&mut self.socket).poll_read(cx, buffer),
        };
        if buffer.filled().len() > before {
            self.phase.change(IDLE, READING_HEAD);
            self.phase.1.fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        }
        if !self.phase.is_reading_head() {
            self.head_timer = None;
        } else if read.is_pending() {
            let timeout = self.head_timeout;
            let sleep =
                self.head_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
            if sleep.as_mut().poll(cx).is_ready() {
                self.phase.change(READING_HEAD, TIMED_OUT);
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        read
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WatchedIo<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.substitutes(bytes) {
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.watch_pace(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let first = slices.iter().find(|slice| !slice.is_empty());
        if first.is_some_and(|first| self.substitutes(first)) {
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.watch_pace(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The library flushes after each poll of a handler, even if it has written nothing.
        self.watch_for_hang_up(cx);
        ready!(self.poll_substitute(cx))?;
        // TLS buffers the end of a response, so a slow peer can also stall the flush.
        let flushed = Pin::new(&mut self.socket).poll_flush(cx).map_ok(|()| 0);
        ready!(self.watch_pace(cx, flushed))?;
        self.phase.change(ANSWERED, IDLE);
        Poll::Ready(Ok(()))
    }

    /// The library's shutdown leaves the socket open, because the server may still write a final response.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        if self.is_released {
            Pin::new(&mut self.socket).poll_shutdown(cx)
        } else {
            Poll::Ready(Ok(()))
        }
    }
}

//! Lets connections with much to move take turns, so that small requests pass them.
//!
//! The runtime polls all ready tasks in a round, and each of 400 uploads may have a millisecond of work.
//! So only a little work is free, and beyond that a connection needs one of the round's *slices*. Work counts
//! in bytes: the time to copy one is about a quarter of a nanosecond.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::turns::Turns;

/// What a connection may do at once after it has waited for its client or the node: about 30 µs.
const FREE_BYTES: usize = 128 << 10;
const SLICE_BYTES: usize = 1 << 20;
/// The slices of one round take a millisecond together, but up to five if their pages of memory are fresh.
const SLICES_PER_ROUND: u32 = 4;

/// The slices of one node. Each connection waits for at most one, which bounds the queue.
#[derive(Debug, Clone)]
pub(crate) struct Slices(Turns);

impl Default for Slices {
    fn default() -> Self {
        Self(Turns::new(SLICES_PER_ROUND))
    }
}

/// What one connection may still do before it needs a slice.
#[derive(Debug)]
pub struct Allowance {
    slices: Slices,
    bytes: usize,
    awaited: Option<oneshot::Receiver<()>>,
}

impl Allowance {
    pub(crate) fn new(slices: Slices) -> Self {
        Self { slices, bytes: FREE_BYTES, awaited: None }
    }

    /// Ready when the connection may do this much. A new slice allows one piece of any size.
    #[inline]
    pub fn poll_allows(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        if bytes <= self.bytes { Poll::Ready(()) } else { self.poll_slice(cx, bytes) }
    }

    /// Ready while the connection has a slice, for work that is known to go on.
    pub fn poll_within_slice(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_allows(cx, FREE_BYTES + 1)
    }

    /// Counts work that was done.
    pub fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// The connection has nothing to do until its client or the node acts. If its socket `is_full`, it keeps the
    /// rest of a slice, or the write would ask for a new one again and again. Otherwise many connections could
    /// save their slices for one round.
    pub fn rest(&mut self, is_full: bool) {
        if self.awaited.is_none() {
            self.bytes = if is_full { self.bytes.max(FREE_BYTES) } else { FREE_BYTES };
        }
    }

    /// A slice is taken for one round.
    fn poll_slice(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        if self.awaited.is_none() {
            if let Some(slice) = self.slices.0.try_acquire() {
                tokio::spawn(async move {
                    tokio::task::yield_now().await;
                    drop(slice);
                });
            } else {
                self.awaited = Some(self.slices.0.take(1, tokio::task::yield_now()));
            }
        }
        if let Some(awaited) = &mut self.awaited {
            // The sender goes away only with the runtime.
            let _granted = ready!(Pin::new(awaited).poll(cx));
        }
        (self.bytes, self.awaited) = (SLICE_BYTES.max(bytes), None);
        Poll::Ready(())
    }
}

/// Limits how much of one kind of work all connections together start in a round.
#[derive(Debug)]
pub struct RoundLimit(Turns);

impl RoundLimit {
    /// Admits this amount in each round.
    #[must_use]
    pub fn new(per_round: u32) -> Self {
        Self(Turns::new(per_round))
    }

    /// Waits for a round with room for this amount. An amount above the limit gets a round to itself.
    pub async fn admit(&self, amount: usize) {
        let amount = u32::try_from(amount).unwrap_or(u32::MAX);
        // The sender goes away only with the runtime.
        let _granted = self.0.take(amount, tokio::task::yield_now()).await;
    }
}

/// A socket whose reads and writes keep to an [`Allowance`].
#[derive(Debug)]
pub struct Sliced<S> {
    socket: S,
    allowance: Allowance,
    /// Whether the last write has found the socket full.
    is_full: bool,
}

impl<S: Unpin> Sliced<S> {
    /// Wraps a socket.
    pub fn new(socket: S, allowance: Allowance) -> Self {
        Self { socket, allowance, is_full: false }
    }

    /// The plain socket.
    pub fn into_inner(self) -> S {
        self.socket
    }

    fn poll_transfer(
        &mut self,
        cx: &mut Context<'_>,
        written_bytes: Option<usize>,
        transfer: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.allowance.poll_allows(cx, written_bytes.unwrap_or(1)));
        let moved = transfer(Pin::new(&mut self.socket), cx);
        if written_bytes.is_some() {
            self.is_full = moved.is_pending();
        }
        match moved {
            Poll::Ready(Ok(bytes)) => self.allowance.spend(bytes.max(TRANSFER_BYTES_MIN)),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => self.allowance.rest(self.is_full),
        }
        moved
    }
}

/// A system call takes as long as copying this much.
const TRANSFER_BYTES_MIN: usize = 16 << 10;

impl<S: AsyncRead + Unpin> AsyncRead for Sliced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = |socket: Pin<&mut S>, cx: &mut Context<'_>| {
            socket.poll_read(cx, buffer).map_ok(|()| buffer.filled().len() - before)
        };
        self.poll_transfer(cx, None, read).map_ok(drop)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Sliced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_transfer(cx, Some(bytes.len()), |socket, cx| socket.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        self.poll_transfer(cx, Some(bytes), |socket, cx| socket.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::task::Waker;

    use super::*;

    fn allows_now(allowance: &mut Allowance, bytes: usize) -> bool {
        allowance.poll_allows(&mut Context::from_waker(Waker::noop()), bytes).is_ready()
    }

    #[tokio::test]
    async fn each_round_admits_only_the_limit_and_an_oversized_amount_still_passes() {
        let limit = Arc::new(RoundLimit::new(10));
        let tasks = Vec::from_iter([5, 5, 5, 5, 5, 5, 1000].map(|amount| {
            let limit = Arc::clone(&limit);
            tokio::spawn(async move { limit.admit(amount).await })
        }));
        let mut admitted = 0;
        while admitted < tasks.len() {
            tokio::task::yield_now().await;
            let now = tasks.iter().filter(|task| task.is_finished()).count();
            assert!(now <= admitted + 2, "{admitted}, then {now}");
            admitted = now;
        }
    }

    #[tokio::test]
    async fn much_work_waits_for_a_later_round_and_little_work_never() {
        let slices = Slices::default();
        let mut all: Vec<_> = (0..100).map(|_| Allowance::new(slices.clone())).collect();
        let allowed = all.iter_mut().map(|it| u32::from(allows_now(it, FREE_BYTES + 1)));
        assert_eq!(allowed.sum::<u32>(), SLICES_PER_ROUND);

        let mut small = Allowance::new(slices);
        for _ in 0..3 {
            assert!(allows_now(&mut small, FREE_BYTES));
            small.spend(FREE_BYTES);
            small.rest(false);
        }
        // The connections before it are not polled again, and still do not hold it up.
        poll_fn(|cx| all[99].poll_allows(cx, 100 * SLICE_BYTES)).await;
        for (is_full, kept) in [(true, 100 * SLICE_BYTES), (false, FREE_BYTES)] {
            all[99].rest(is_full);
            assert_eq!(all[99].bytes, kept);
        }
    }
}

//! The encoded replies of one connection that its socket has not accepted yet.
//!
//! They are kept in chunks. A single buffer would be copied into fresh memory whenever it grows or shrinks,
//! and a client that reads slowly would then block the thread for tens of milliseconds at a time.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::AsyncWrite;

use crate::reply::{Reply, Version};

/// A chunk takes no further reply once it has this size. Short replies then fill most of a 64 KiB allocation.
const CHUNK_BYTES: usize = 48 << 10;
/// One write offers at least 1.5 MiB if so much is waiting, which makes the cost of the system call negligible.
const CHUNKS_PER_WRITE: usize = 32;
/// [`Output::poll_write`] returns after this many bytes, so that other connections can run.
const BURST_BYTES: usize = 1 << 20;

/// A queue of encoded replies. It has no limit of its own: the connection checks [`Self::held_bytes`].
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// The chunks that take no further replies, oldest first.
    full: VecDeque<BytesMut>,
    /// Their total size, including `written`.
    full_bytes: usize,
    /// How much of the first full chunk the socket has accepted.
    written: usize,
    /// Follows the full chunks. Most connections only ever use this buffer.
    last: BytesMut,
}

impl Output {
    pub(crate) fn is_empty(&self) -> bool {
        self.held_bytes() == 0
    }

    /// A full chunk counts until all of it is written, because its memory is only freed then.
    pub(crate) fn held_bytes(&self) -> usize {
        self.full_bytes + self.last.len()
    }

    /// Appends a reply, and returns its encoded size.
    pub(crate) fn push(&mut self, reply: &Reply, version: Version) -> usize {
        self.close_full_chunk();
        let before = self.last.len();
        reply.encode(version, &mut self.last);
        self.last.len() - before
    }

    /// Removes the reply of this size that was just pushed, and frees its memory.
    pub(crate) fn undo_push(&mut self, bytes: usize) {
        self.last = BytesMut::from(&self.last[..self.last.len() - bytes]);
    }

    /// Writes until the socket is full or has accepted [`BURST_BYTES`], and returns how many bytes it has
    /// accepted. A single write would not suffice, because TLS accepts only 64 KiB of a vectored write.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        mut socket: Pin<&mut impl AsyncWrite>,
    ) -> Poll<io::Result<usize>> {
        let mut total: usize = 0;
        while !self.is_empty() && total < BURST_BYTES {
            match self.poll_write_once(cx, socket.as_mut())? {
                Poll::Ready(accepted) => total += accepted,
                Poll::Pending if total == 0 => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready(Ok(total))
    }

    fn poll_write_once(
        &mut self,
        cx: &mut Context<'_>,
        socket: Pin<&mut impl AsyncWrite>,
    ) -> Poll<io::Result<usize>> {
        self.close_full_chunk();
        let accepted = if self.full.is_empty() {
            ready!(socket.poll_write(cx, &self.last))?
        } else {
            let chunks = self.full.iter().chain([&self.last]).take(CHUNKS_PER_WRITE);
            let mut slices: Vec<IoSlice<'_>> = chunks.map(|chunk| IoSlice::new(chunk)).collect();
            slices[0].advance(self.written);
            ready!(socket.poll_write_vectored(cx, &slices))?
        };
        if accepted == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.advance(accepted);
        Poll::Ready(Ok(accepted))
    }

    fn close_full_chunk(&mut self) {
        if self.last.len() >= CHUNK_BYTES {
            self.full_bytes += self.last.len();
            self.full.push_back(mem::take(&mut self.last));
        }
    }

    fn advance(&mut self, bytes: usize) {
        self.written += bytes;
        while let Some(chunk) = self.full.pop_front_if(|chunk| chunk.len() <= self.written) {
            self.written -= chunk.len();
            self.full_bytes -= chunk.len();
        }
        if self.full.is_empty() {
            self.last.advance(mem::take(&mut self.written));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use proptest::prelude::*;

    use super::*;

    /// Accepts `room` bytes in total, and at most 64 KiB in each write, as TLS does.
    struct Socket {
        received: Vec<u8>,
        room: usize,
    }

    impl AsyncWrite for Socket {
        fn poll_write(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            if self.room == 0 {
                return Poll::Pending;
            }
            let (limit, mut accepted) = (self.room.min(64 << 10), 0);
            for slice in slices {
                let count = slice.len().min(limit - accepted);
                self.received.extend_from_slice(&slice[..count]);
                accepted += count;
            }
            self.room -= accepted;
            Poll::Ready(Ok(accepted))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn write(output: &mut Output, received: &mut Vec<u8>, room: usize) {
        let mut socket = Socket { received: Vec::new(), room };
        let written =
            output.poll_write(&mut Context::from_waker(Waker::noop()), Pin::new(&mut socket));
        assert!(matches!(written, Poll::Ready(Ok(bytes)) if bytes == socket.received.len()));
        received.append(&mut socket.received);
    }

    fn value(byte: u8, size: usize) -> Reply {
        Reply::Bulk(vec![byte; size].into())
    }

    #[test]
    fn waiting_replies_stay_in_place_and_count_until_their_chunk_is_freed() {
        let mut output = Output::default();
        let size = output.push(&value(0, 60 << 10), Version::Resp2);
        let address = output.last.as_ptr();
        for _ in 1..100 {
            output.push(&value(1, 60 << 10), Version::Resp2);
        }
        write(&mut output, &mut Vec::new(), size - 1);
        assert_eq!((output.full[0].as_ptr(), output.held_bytes()), (address, 100 * size));
        write(&mut output, &mut Vec::new(), 1);
        assert_eq!(output.held_bytes(), 99 * size);
    }

    #[test]
    fn a_socket_that_accepts_little_in_each_write_gets_a_whole_burst() {
        let (mut output, mut received) = (Output::default(), Vec::new());
        output.push(&value(0, 3 * BURST_BYTES), Version::Resp2);
        write(&mut output, &mut received, usize::MAX);
        assert_eq!(received.len(), BURST_BYTES);
    }

    proptest! {
        #[test]
        fn the_socket_receives_exactly_the_kept_replies_in_order(
            steps in prop::collection::vec(
                (
                    prop_oneof![0..100_usize, 0..3 * CHUNK_BYTES],
                    prop::bool::weighted(0.8),
                    prop::option::weighted(0.3, 1..4 * CHUNK_BYTES),
                ),
                1..100,
            ),
        ) {
            let (mut output, mut expected, mut received) = (Output::default(), BytesMut::new(), Vec::new());
            for (byte, (size, is_kept, room)) in (0..).zip(steps) {
                let reply = value(byte, size);
                let encoded = output.push(&reply, Version::Resp2);
                if is_kept {
                    reply.encode(Version::Resp2, &mut expected);
                } else {
                    output.undo_push(encoded);
                }
                if let Some(room) = room.filter(|_| !output.is_empty()) {
                    write(&mut output, &mut received, room);
                }
                prop_assert!(output.held_bytes() >= expected.len() - received.len());
            }
            while !output.is_empty() {
                write(&mut output, &mut received, usize::MAX);
            }
            prop_assert!(received == expected);
        }
    }
}

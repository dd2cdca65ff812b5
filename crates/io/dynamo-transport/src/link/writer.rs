//! The writer of a lane: takes all waiting frames and writes them together.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{SendStream, VarInt, WriteError};
use tokio::time::timeout;

use super::arrivals::SHORT_BYTES_MAX;
use super::pacer::Pacer;
use super::{ClientBounds, LinkSender, Window};
use crate::close::CloseCode;
use crate::counters;
use crate::frame;
use crate::lane::Lane;
use crate::outbox::{Taken, cost};
use crate::rounds::{FREE_BYTES, PIECE_BYTES};

/// How a writer spreads a batch of more than [`FREE_BYTES`] over time.
pub(super) enum Pacing {
    Off,
    Node(Pacer),
    /// The links of all clients share their budgets.
    Client(ClientBounds),
}

impl Pacing {
    async fn admit(&mut self, bytes: usize, has_long_frame: bool) {
        match self {
            Self::Off => {}
            Self::Node(pacer) => pacer.admit(bytes).await,
            // Each write also wakes a connection and sends its own packets, so a period has eight at most.
            Self::Client(bounds) if has_long_frame => {
                bounds.writes.admit(bytes.max(PIECE_BYTES / 2)).await
            }
            Self::Client(bounds) => bounds.batch_writes.admit(bytes).await,
        }
    }
}

/// Writes a lane's frames until the outbox is closed and empty, then waits for the peer to have
/// received all of them.
///
/// # Errors
/// The connection has ended, or the peer has stopped the stream.
pub(super) async fn run(
    sender: LinkSender,
    lane: Lane,
    mut pacing: Pacing,
    window: Option<Arc<Window>>,
) -> Result<(), WriteError> {
    let LinkSender { connection, outbox, tally, .. } = &sender;
    let impatient = window.as_ref().map(|window| (&sender, window.write_timeout()));
    let mut stream: Option<SendStream> = None;
    let (mut frames, mut pieces) = (Vec::new(), Vec::new());
    while let Taken::Frames(bytes) = outbox.take(lane, &mut frames).await {
        let open = match &mut stream {
            Some(open) => open,
            none => {
                let opened = connection.open_uni().await?;
                opened.set_priority(lane.priority()).expect("a stream just opened is open");
                let byte = u8::try_from(lane.index()).expect("few lanes");
                pieces.push(Bytes::copy_from_slice(&[byte]));
                none.insert(opened)
            }
        };
        let count = frames.len();
        if let Some(window) = &window {
            window.fit_sends(frames.iter().any(|frame| frame.len() > SHORT_BYTES_MAX));
        }
        if bytes > FREE_BYTES && !matches!(pacing, Pacing::Off) {
            // Packing computes the checksums, which would take too long for a whole queue of long frames.
            for group in groups(&mut frames) {
                let group_bytes: usize = group.iter().map(cost).sum();
                write_paced(open, group, &mut pieces, &mut pacing, impatient).await?;
                // A paced batch may take seconds, so each group frees its room for new frames.
                group.fill(Bytes::new());
                outbox.written(lane, group_bytes);
            }
        } else {
            frame::pack(&mut frames, &mut pieces);
            in_time(open.write_all_chunks(&mut pieces), impatient).await?;
            pieces.clear();
            outbox.written(lane, bytes);
        }
        // Frames must outlive their write, because a sender may count their memory until they are dropped.
        frames.clear();
        counters::add(&tally.frames_sent, count as u64);
        counters::add(&tally.bytes_sent, bytes as u64);
    }
    let Some(mut stream) = stream else { return Ok(()) };
    if stream.finish().is_ok() {
        // `None` means that the peer has acknowledged everything. Otherwise it does not want the
        // rest.
        let _stopped: Option<VarInt> = stream.stopped().await.unwrap_or(None);
    }
    Ok(())
}

/// Splits a batch into groups of at least four pieces, followed by the rest.
fn groups(frames: &mut [Bytes]) -> impl Iterator<Item = &mut [Bytes]> {
    let mut bytes: usize = 0;
    frames.split_inclusive_mut(move |frame| {
        bytes += frame.len();
        let is_full = bytes >= 4 * PIECE_BYTES;
        if is_full {
            bytes = 0;
        }
        is_full
    })
}

/// QUIC immediately sends whatever it is given, so it gets only a part in each period.
async fn write_paced(
    stream: &mut SendStream,
    frames: &mut [Bytes],
    pieces: &mut Vec<Bytes>,
    pacing: &mut Pacing,
    impatient: Option<(&LinkSender, Duration)>,
) -> Result<(), WriteError> {
    let has_long_frame = frames.iter().any(|frame| frame.len() > FREE_BYTES);
    frame::pack(frames, pieces);
    let mut unadmitted: usize = pieces.iter().map(Bytes::len).sum();
    let mut room = 0;
    for mut piece in pieces.drain(..) {
        while !piece.is_empty() {
            if room == 0 {
                room = unadmitted.min(PIECE_BYTES);
                unadmitted -= room;
                pacing.admit(room, has_long_frame).await;
            }
            let part = piece.split_to(piece.len().min(room));
            room -= part.len();
            in_time(stream.write_chunk(part), impatient).await?;
        }
    }
    Ok(())
}

/// Closes the `impatient` link, if there is one, once the write takes longer than its time.
async fn in_time(
    write: impl Future<Output = Result<(), WriteError>>,
    impatient: Option<(&LinkSender, Duration)>,
) -> Result<(), WriteError> {
    let Some((sender, patience)) = impatient else { return write.await };
    timeout(patience, write).await.unwrap_or_else(|_| {
        let address = sender.connection.remote_address();
        tracing::warn!(%address, "closing the link of a client that does not read");
        sender.close_with(CloseCode::LaneBroken);
        Err(WriteError::ClosedStream)
    })
}

//! The writer of a lane: takes all waiting frames and writes them together.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{SendStream, VarInt, WriteError};
use tokio::time::timeout;

use super::arrivals::SHORT_BYTES_MAX;
use super::{LinkSender, Window};
use crate::close::CloseCode;
use crate::counters;
use crate::frame;
use crate::lane::Lane;
use crate::outbox::Taken;
use crate::rounds::{FREE_BYTES, PIECE_BYTES, Rounds};

/// Writes a lane's frames until the outbox is closed and empty, then waits for the peer to have
/// received all of them.
///
/// # Errors
/// The connection has ended, or the peer has stopped the stream.
pub(super) async fn run(
    sender: LinkSender,
    lane: Lane,
    rounds: Option<Rounds>,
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
        frame::pack(&mut frames, &mut pieces);
        match &rounds {
            Some(rounds) if bytes > FREE_BYTES => {
                write_in_rounds(open, &mut pieces, rounds, impatient).await?
            }
            _ => in_time(open.write_all_chunks(&mut pieces), impatient).await?,
        }
        pieces.clear();
        // Only now: a sender may count the memory of its payloads until they are dropped.
        frames.clear();
        outbox.written(lane, bytes);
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

/// QUIC sends at once whatever it is given, so it gets only a part in each round.
async fn write_in_rounds(
    stream: &mut SendStream,
    pieces: &mut [Bytes],
    rounds: &Rounds,
    impatient: Option<(&LinkSender, Duration)>,
) -> Result<(), WriteError> {
    let mut room = 0;
    for piece in pieces {
        while !piece.is_empty() {
            if room == 0 {
                rounds.admit(PIECE_BYTES).await;
                room = PIECE_BYTES;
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

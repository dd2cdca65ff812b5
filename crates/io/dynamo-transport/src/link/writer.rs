//! The writer of a lane: takes all waiting frames and writes them together.

use bytes::Bytes;
use quinn::{Connection, SendStream, VarInt, WriteError};

use crate::counters::{self, Tally};
use crate::frame;
use crate::lane::Lane;
use crate::outbox::{Outbox, Taken};
use crate::rounds::{FREE_BYTES, PIECE_BYTES, Rounds};

/// Writes a lane's frames until the outbox is closed and empty, then waits for the peer to have
/// received all of them.
///
/// # Errors
/// The connection has ended, or the peer has stopped the stream.
pub(super) async fn run(
    connection: Connection,
    outbox: std::sync::Arc<Outbox>,
    lane: Lane,
    tally: std::sync::Arc<Tally>,
    rounds: Option<Rounds>,
) -> Result<(), WriteError> {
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
        frame::pack(&mut frames, &mut pieces);
        match &rounds {
            Some(rounds) if bytes > FREE_BYTES => {
                write_in_rounds(open, &mut pieces, rounds).await?
            }
            _ => open.write_all_chunks(&mut pieces).await?,
        }
        pieces.clear();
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
            stream.write_chunk(part).await?;
        }
    }
    Ok(())
}

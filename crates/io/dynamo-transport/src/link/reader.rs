//! The reader of a lane: decodes the frames in its stream and delivers them in batches.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use quinn::{ReadExactError, RecvStream};
use tokio::time::sleep;

use crate::close::CloseCode;
use crate::counters::{self, Tally};
use crate::event::{Event, EventSink};
use crate::frame::{FrameDecoder, HEADER_BYTES};
use crate::lane::Lane;
use crate::link::arrivals::{ARRIVAL_TIMEOUT, SHORT_BYTES_MAX};
use crate::link::pacer::Pacer;
use crate::link::windows::Window;
use crate::link::{ClientBounds, LinkId};
use crate::rounds::FREE_BYTES;

/// Maximum number of pieces to read from a stream at a time. With jumbo packets, they hold less
/// than a quarter of a MiB, so that one batch uses only a small part of the event budget.
const PIECES_MAX: usize = 32;

/// A client's batch of more frames waits for a round, in which each counts as further bytes. So a round has
/// about a thousand of them.
const FREE_FRAMES: usize = 64;
const FRAME_COST_BYTES: usize = 512;

/// Why a reader stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stopped {
    /// The peer finished the lane, or the connection is gone.
    Ended,
    /// The peer violated the protocol. The connection must be closed with this code.
    Violation(CloseCode),
    /// The consumer takes no more events.
    ConsumerGone,
}

/// The lanes that the peer has opened on a link.
#[derive(Debug, Default)]
pub(super) struct OpenLanes(Mutex<BTreeSet<Lane>>);

impl OpenLanes {
    /// Whether the peer opens this lane for the first time.
    fn insert(&self, lane: Lane) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(lane)
    }
}

/// What readers of a link share.
#[derive(Debug, Clone)]
pub(super) struct ReaderContext {
    pub(super) link: LinkId,
    pub(super) open_lanes: Arc<OpenLanes>,
    pub(super) events: EventSink,
    pub(super) tally: Arc<Tally>,
    pub(super) frame_bytes_max: usize,
    /// Set if the peer is a client.
    pub(super) bounds: Option<ClientBounds>,
    pub(super) window: Option<Arc<Window>>,
    pub(super) is_between_nodes: bool,
}

/// Reads a stream from its first byte to its end.
pub(super) async fn run(mut stream: RecvStream, context: ReaderContext) -> Stopped {
    let mut first = [0];
    match stream.read_exact(&mut first).await {
        Ok(()) => {}
        Err(ReadExactError::FinishedEarly(_)) => {
            return Stopped::Violation(CloseCode::LaneInvalid);
        }
        Err(ReadExactError::ReadError(error)) => return broken(&error),
    }
    let Some(lane) = Lane::from_byte(first[0]).filter(|lane| context.open_lanes.insert(*lane))
    else {
        return Stopped::Violation(CloseCode::LaneInvalid);
    };

    let mut decoder = FrameDecoder::new(context.frame_bytes_max);
    let mut pieces: [Bytes; PIECES_MAX] = Default::default();
    // The room of the long frame that is arriving, and the time by which it must be complete.
    let mut arrival = None;
    let mut pacer = Pacer::for_lane(lane).filter(|_| context.is_between_nodes);
    loop {
        if let Some(bounds) = context.bounds.as_ref().filter(|_| arrival.is_none())
            && let Some(bytes) = decoder.arriving_bytes().filter(|bytes| *bytes > SHORT_BYTES_MAX)
        {
            let room = bounds.arrivals.try_reserve(bytes);
            if let Some(window) = context.window.as_ref().filter(|_| room.is_none()) {
                window.note_wait();
            }
            let room = match room {
                Some(room) => room,
                None => bounds.arrivals.reserve(bytes).await,
            };
            arrival = Some((room, Box::pin(sleep(ARRIVAL_TIMEOUT))));
            if let Some(window) = &context.window {
                window.admit_frame((HEADER_BYTES + bytes).saturating_sub(decoder.held_bytes()));
            }
        }
        let read = match &mut arrival {
            None => stream.read_chunks(&mut pieces).await,
            Some((_, timeout)) => tokio::select! {
                biased;
                read = stream.read_chunks(&mut pieces) => read,
                () = timeout => {
                    tracing::warn!(link = %context.link, ?lane, "a client's frame arrives too slowly");
                    return Stopped::Violation(CloseCode::LaneBroken);
                }
            },
        };
        let count = match read {
            Ok(Some(count)) => count,
            Ok(None) if decoder.is_at_boundary() => return Stopped::Ended,
            Ok(None) => return Stopped::Violation(CloseCode::LaneBroken),
            Err(error) => return broken(&error),
        };
        let read_bytes: usize = pieces[..count].iter().map(Bytes::len).sum();
        if let Some(window) = &context.window {
            window.note_read(read_bytes);
        }
        let mut frames = Vec::new();
        let mut decoded = Ok(());
        for piece in &mut pieces[..count] {
            decoded = decoded.and_then(|()| decoder.push(std::mem::take(piece), &mut frames));
        }
        // Deliver the valid frames that came before a bad one.
        if !frames.is_empty() {
            let bytes: usize = frames.iter().map(|frame| HEADER_BYTES + frame.len()).sum();
            counters::add(&context.tally.frames_received, frames.len() as u64);
            counters::add(&context.tally.bytes_received, bytes as u64);
            if let Some(bounds) = &context.bounds {
                let cost = bytes + frames.len() * FRAME_COST_BYTES;
                if frames.iter().any(|frame| frame.len() > FREE_BYTES) {
                    bounds.deliveries.admit(cost).await;
                } else if frames.len() > FREE_FRAMES {
                    bounds.batch_deliveries.admit(cost).await;
                }
            }
            let event = Event::Frames { link: context.link, lane, frames };
            if context.events.send(event).await.is_err() {
                return Stopped::ConsumerGone;
            }
            // From here on, the bound on events covers the frame.
            arrival = None;
        }
        if let Err(error) = decoded {
            tracing::warn!(link = %context.link, ?lane, %error, "peer sent a bad frame");
            return Stopped::Violation(error.close_code());
        }
        // Flow control then slows the sender down. Otherwise its long frames would fill the socket buffer and the
        // event queue, which the short frames of all links share.
        if let Some(pacer) = &mut pacer {
            pacer.admit(read_bytes).await;
        }
    }
}

fn broken(error: &quinn::ReadError) -> Stopped {
    match error {
        // An endpoint never resets a lane on purpose.
        quinn::ReadError::Reset(_) => Stopped::Violation(CloseCode::LaneBroken),
        _ => Stopped::Ended,
    }
}

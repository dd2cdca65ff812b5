//! The events of an endpoint, and the bounded queue that delivers them.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc};

use crate::close::DisconnectReason;
use crate::frame::HEADER_BYTES;
use crate::identity::PeerIdentity;
use crate::lane::Lane;
use crate::link::{Link, LinkId};

/// Something that happened on an endpoint.
///
/// The events of one link come in this order: `Connected`, any number of `Frames` and `Datagram`,
/// `Disconnected`. When a node connects again, the `Disconnected` of its old link comes before the
/// `Connected` of the new one.
#[derive(Debug)]
pub enum Event {
    /// A peer was authenticated, and both sides agreed on a version.
    Connected(Link),
    /// A link has ended. Frames that were queued but not yet sent are lost.
    Disconnected {
        /// The id from the link's `Connected` event.
        link: LinkId,
        /// The peer at the other end.
        peer: PeerIdentity,
        /// The peer's address, as in [`Link::remote_address`].
        remote_address: SocketAddr,
        /// Why it ended.
        reason: DisconnectReason,
    },
    /// Frames arrived, in the order in which they were sent on this lane.
    Frames {
        /// The id from the link's `Connected` event.
        link: LinkId,
        /// The lane on which the peer sent them.
        lane: Lane,
        /// The payloads, at least one. Small payloads may share one block of memory (tens of KiB)
        /// with others that arrived together, so copy those that are kept for long.
        frames: Vec<Bytes>,
    },
    /// A datagram arrived. Datagrams may be lost, duplicated or reordered.
    Datagram {
        /// The id from the link's `Connected` event.
        link: LinkId,
        /// The payload, unchanged.
        bytes: Bytes,
    },
}

/// What every event counts towards the bound, besides its payload.
const ENVELOPE_BYTES: usize = 64;

impl Event {
    fn cost(&self) -> usize {
        ENVELOPE_BYTES
            + match self {
                Self::Connected(_) | Self::Disconnected { .. } => 0,
                Self::Frames { frames, .. } => {
                    frames.iter().map(|frame| HEADER_BYTES + frame.len()).sum()
                }
                Self::Datagram { bytes, .. } => bytes.len(),
            }
    }
}

/// The receiving end of the event queue. Dropping it ends the endpoint's links.
#[derive(Debug)]
pub struct Events {
    queue: mpsc::UnboundedReceiver<Queued>,
    budget: Arc<Semaphore>,
}

/// The sending end of the event queue, which all links share.
#[derive(Debug, Clone)]
pub(crate) struct EventSink {
    /// Not bounded by itself: the budget bounds it.
    queue: mpsc::UnboundedSender<Queued>,
    budget: Arc<Semaphore>,
    budget_bytes: usize,
}

#[derive(Debug)]
struct Queued {
    event: Event,
    /// What to return to the budget when the consumer takes the event.
    charged: u32,
}

/// The event was not queued: the consumer is gone, or the endpoint is shutting down. For
/// [`EventSink::try_send`], there may also be no room.
#[derive(Debug)]
pub(crate) struct SinkClosed;

pub(crate) fn channel(budget_bytes: usize) -> (EventSink, Events) {
    // Stay within what a semaphore can count, and what one acquisition can ask for.
    let budget_bytes = budget_bytes.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
    let budget = Arc::new(Semaphore::new(budget_bytes));
    let (sender, receiver) = mpsc::unbounded_channel();
    let sink = EventSink { queue: sender, budget: budget.clone(), budget_bytes };
    (sink, Events { queue: receiver, budget })
}

impl Events {
    /// Waits for the next event. Returns `None` once the endpoint is gone and all events were
    /// taken. Dropping the future loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        let queued = self.queue.recv().await?;
        Some(self.accept(queued))
    }

    /// The next event, if one is already queued.
    pub fn try_next(&mut self) -> Option<Event> {
        let queued = self.queue.try_recv().ok()?;
        Some(self.accept(queued))
    }

    /// How many events are queued.
    #[must_use]
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether no event is queued.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn accept(&self, queued: Queued) -> Event {
        self.budget.add_permits(queued.charged as usize);
        queued.event
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        // Links that wait for room get an error.
        self.budget.close();
    }
}

impl EventSink {
    fn charge(&self, event: &Event) -> u32 {
        // An event larger than the whole budget counts as the whole budget, so that it passes when
        // nothing else is queued.
        u32::try_from(event.cost().min(self.budget_bytes)).expect("the budget fits in 32 bits")
    }

    /// Queues an event, and waits for room if necessary.
    pub(crate) async fn send(&self, event: Event) -> Result<(), SinkClosed> {
        let charged = self.charge(&event);
        self.budget.acquire_many(charged).await.map_err(|_| SinkClosed)?.forget();
        self.queue.send(Queued { event, charged }).map_err(|_| SinkClosed)
    }

    /// Queues an event if there is room.
    ///
    /// # Errors
    /// There is no room, and the event is dropped.
    pub(crate) fn try_send(&self, event: Event) -> Result<(), SinkClosed> {
        let charged = self.charge(&event);
        self.budget.try_acquire_many(charged).map_err(|_| SinkClosed)?.forget();
        self.queue.send(Queued { event, charged }).map_err(|_| SinkClosed)
    }

    /// Queues a link's last event. Waits for room, but exceeds the budget if the endpoint is
    /// shutting down. Each link has only one such event, which bounds their number.
    pub(crate) async fn send_last(&self, event: Event) {
        let charged = self.charge(&event);
        let charged = match self.budget.acquire_many(charged).await {
            Ok(permit) => {
                permit.forget();
                charged
            }
            Err(_) => 0,
        };
        // If the consumer is gone, nothing needs this event.
        let _told = self.queue.send(Queued { event, charged });
    }

    /// Stops waiting for the consumer. From now on, only the last events of links are queued.
    pub(crate) fn close(&self) {
        self.budget.close();
    }

    /// Waits until the consumer is gone.
    pub(crate) async fn consumer_gone(&self) {
        self.queue.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::LinkId;

    fn frames(length: usize) -> Event {
        let frames = vec![Bytes::from(vec![0; length])];
        Event::Frames { link: LinkId(1), lane: Lane::Bulk, frames }
    }

    #[tokio::test]
    async fn an_event_beyond_the_budget_waits_for_the_consumer() {
        let (sink, mut events) = channel(1000);
        sink.send(frames(800)).await.expect("room");
        sink.try_send(frames(800)).expect_err("no room");
        assert!(matches!(events.next().await, Some(Event::Frames { .. })));
        sink.try_send(frames(800)).expect("room again");
    }

    #[tokio::test]
    async fn an_event_beyond_the_whole_budget_passes_alone() {
        let (sink, mut events) = channel(1000);
        sink.try_send(frames(5000)).expect("nothing else is queued");
        sink.try_send(frames(0)).expect_err("no room beside it");
        assert!(events.try_next().is_some());
        sink.try_send(frames(0)).expect("room again");
    }

    #[tokio::test]
    async fn a_waiting_sender_learns_that_the_consumer_is_gone() {
        let (sink, events) = channel(100);
        sink.send(frames(100)).await.expect("room");
        let waiting = sink.send(frames(100));
        drop(events);
        waiting.await.expect_err("nobody will take it");
    }
}

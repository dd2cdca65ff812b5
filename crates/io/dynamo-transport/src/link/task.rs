//! The task of a link: starts its writers and readers, and ends them in an orderly way.

use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, ConnectionError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::debug;

use crate::close::{CloseCode, DisconnectReason};
use crate::counters::{self, Tally};
use crate::event::{Event, EventSink};
use crate::identity::Role;
use crate::lane::Lane;
use crate::link::pacer::Pacer;
use crate::link::reader::{self, OpenLanes, ReaderContext, Stopped};
use crate::link::windows::Window;
use crate::link::writer::{self, Pacing};
use crate::link::{ClientBounds, Link};

/// A handle for waiting until a link has ended and its last event is queued.
#[derive(Debug, Clone)]
pub(crate) struct Ended(watch::Receiver<()>);

impl Ended {
    /// Returns the sender to drop when the link has ended, and the handle that waits for this.
    pub(crate) fn new() -> (watch::Sender<()>, Self) {
        let (sender, receiver) = watch::channel(());
        (sender, Self(receiver))
    }

    pub(crate) async fn wait(mut self) {
        // Nothing is ever sent, so the loop ends when the sender is dropped.
        while self.0.changed().await.is_ok() {}
    }
}

/// What a link needs to run. Dropping the future of [`LinkTask::run`] ends all tasks of the link.
#[derive(Debug)]
pub(crate) struct LinkTask {
    pub(crate) link: Link,
    pub(crate) events: EventSink,
    pub(crate) tally: Arc<Tally>,
    pub(crate) frame_bytes_max: usize,
    /// Set if the peer is a client.
    pub(crate) bounds: Option<ClientBounds>,
    /// Set if the peer is a client, and the endpoint bounds their windows.
    pub(crate) window: Option<Arc<Window>>,
    pub(crate) is_between_nodes: bool,
    pub(crate) flush_timeout: Duration,
    /// Turns true when the endpoint shuts down.
    pub(crate) closing: watch::Receiver<bool>,
    /// The end of the link that this one replaces.
    pub(crate) predecessor: Option<Ended>,
}

impl LinkTask {
    /// Runs the link until it has ended and its last event is queued.
    pub(crate) async fn run(mut self) {
        if let Some(predecessor) = self.predecessor.take() {
            predecessor.wait().await;
        }
        let link = self.link.clone();
        let connection = link.sender.connection.clone();
        if connection.close_reason().is_some() {
            // The link was replaced or lost before it was announced, so it has no events.
            link.sender.outbox.discard();
            return;
        }
        if self.events.send(Event::Connected(link.clone())).await.is_err() {
            link.sender.close_with(CloseCode::Shutdown);
            link.sender.outbox.discard();
            return;
        }
        debug!(link = %link.id, peer = %link.peer, address = %link.remote_address, "connected");
        counters::add(&self.tally.links_opened, 1);

        let reason = self.serve(&connection).await;

        debug!(link = %link.id, peer = %link.peer, %reason, "disconnected");
        counters::add(&self.tally.links_closed, 1);
        let Link { id, peer, remote_address, .. } = link;
        self.events.send_last(Event::Disconnected { link: id, peer, remote_address, reason }).await;
    }

    /// Sends and receives frames until the connection has ended. On return, everything that was
    /// received has been delivered.
    async fn serve(&mut self, connection: &Connection) -> DisconnectReason {
        let outbox = self.link.sender.outbox.clone();
        let mut writers = JoinSet::new();
        for lane in Lane::ALL {
            let pacing = match &self.bounds {
                Some(bounds) => Pacing::Client(bounds.clone()),
                None if self.is_between_nodes => {
                    Pacer::for_lane(lane).map_or(Pacing::Off, Pacing::Node)
                }
                None => Pacing::Off,
            };
            writers.spawn(writer::run(self.link.sender.clone(), lane, pacing, self.window.clone()));
        }
        let context = ReaderContext {
            link: self.link.id,
            open_lanes: Arc::new(OpenLanes::default()),
            events: self.events.clone(),
            tally: self.tally.clone(),
            frame_bytes_max: self.frame_bytes_max,
            bounds: self.bounds.clone(),
            window: self.window.clone(),
            is_between_nodes: self.is_between_nodes,
        };
        let mut readers = JoinSet::new();
        readers.spawn(read_datagrams(connection.clone(), context.clone()));

        let mut closing = self.closing.clone();
        // `wait_for` returns a guard that keeps the flag locked. Drop it here, so that the flag is
        // free during the flush.
        let shutdown = async { closing.wait_for(|closing| *closing).await.is_ok() };
        tokio::pin!(shutdown);
        let closed_here = loop {
            tokio::select! {
                biased;
                _ = &mut shutdown => {
                    outbox.close();
                    let flushed = async { while writers.join_next().await.is_some() {} };
                    if tokio::time::timeout(self.flush_timeout, flushed).await.is_err() {
                        debug!(link = %self.link.id, "not everything arrived before shutdown");
                    }
                    break Some(CloseCode::Shutdown);
                }
                _ = connection.closed() => break None,
                Some(stopped) = readers.join_next() => match stopped {
                    Ok(Stopped::Ended) => {}
                    Ok(Stopped::Violation(code)) => {
                        self.tally.count_refusal(code);
                        break Some(code);
                    }
                    Ok(Stopped::ConsumerGone) | Err(_) => break Some(CloseCode::Shutdown),
                },
                Ok(stream) = connection.accept_uni() => {
                    readers.spawn(reader::run(stream, context.clone()));
                }
                // The node asks whether this process still runs. The end of the stream says yes.
                Ok((mut answer, _)) = connection.accept_bi(), if self.link.peer.role == Role::Node => {
                    if let Err(error) = answer.set_priority(i32::MAX).and_then(|()| answer.finish()) {
                        debug!(link = %self.link.id, %error, "the peer no longer waits for an answer");
                    }
                }
            }
        };
        if let Some(code) = closed_here {
            self.link.sender.close_with(code);
        }
        outbox.discard();
        // The readers end by themselves, after delivering what is buffered.
        while readers.join_next().await.is_some() {}
        match connection.close_reason() {
            Some(ConnectionError::LocallyClosed) => {
                let code = self.link.sender.closed_with.get().copied();
                DisconnectReason::Local(code.unwrap_or(CloseCode::Dropped))
            }
            Some(error) => DisconnectReason::from_error(&error),
            None => unreachable!("the connection was closed above"),
        }
    }
}

/// Delivers datagrams as events, and drops those for which there is no room.
async fn read_datagrams(connection: Connection, context: ReaderContext) -> Stopped {
    while let Ok(bytes) = connection.read_datagram().await {
        let event = Event::Datagram { link: context.link, bytes };
        let counter = match context.events.try_send(event) {
            Ok(()) => &context.tally.datagrams_received,
            Err(_) => &context.tally.datagrams_dropped,
        };
        counters::add(counter, 1);
    }
    Stopped::Ended
}
